//! Remembers what the process at the other end of each connection has announced, and checks that the process
//! is the member that it claims to be. The process must belong to this set, run at that member's address, and
//! have the same list of members [V7-27].
//!
//! Only status messages and invitations carry an `Announcement`, so any other message is checked by the last
//! one on its connection. A process is told from another with the same member id by its *incarnation*, a
//! random number. A legacy replica announces nothing, and passes every check.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::engine::{ConnectionId, Direction, Limits, Origin};
use crate::types::{DirectoryId, Instant, MemberId, SetId};
use crate::wire::{Announcement, ListHash, Refusal, Statement, Supplement, VotingStatus};

/// The shortest time between two alerts about the same replica.
const ALERT_INTERVAL: Duration = Duration::from_secs(60);

/// A condition that the operator has to correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdentityAlert {
    /// A peer's directory belongs to another set.
    OtherSet {
        /// The member that the sender claims to be.
        member: MemberId,
        /// The remote address of the connection.
        address: SocketAddr,
        /// The identity of the sender's set.
        theirs: SetId,
        /// The identity of this replica's set.
        own: SetId,
    },
    /// This replica's directory belongs to a different set than the directories of its peers. This alert is
    /// never raised: a replica cannot tell whether it or its peers have the wrong directory, so it reports
    /// [`OtherSet`](Self::OtherSet).
    Outsider {
        /// An active member of the other set.
        member: MemberId,
        /// The identity of the sender's set.
        theirs: SetId,
        /// The identity of this replica's set.
        own: SetId,
    },
    /// A process uses the id of a member but listens at another address, and the member's configured address
    /// does not lead to that process.
    Elsewhere {
        /// The member that the sender claims to be.
        member: MemberId,
        /// The address at which the sender claims to listen.
        listens: SocketAddr,
        /// The port in the configuration.
        configured: u16,
    },
    /// A peer has the same configuration number as this replica, but a different list of members.
    OtherMembers {
        /// The member that the sender claims to be.
        member: MemberId,
        /// The address at which the sender claims to listen.
        listens: SocketAddr,
    },
}

impl fmt::Display for IdentityAlert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityAlert::OtherSet { member, address, theirs, own } => write!(
                f,
                "member {member} at {address} runs on the directory of another replica set: its messages are dropped. Its \
                 set is {theirs}, and this replica's set is {own}. If the set is being restored, continue with the other \
                 members. Otherwise stop whichever of the two has the wrong directory, and keep that directory \
                 (see docs/RECOVERY.md#a-member-of-another-set)"
            ),
            IdentityAlert::Outsider { member, theirs, own } => write!(
                f,
                "this replica takes no part: its directory belongs to replica set {own}, but member {member} works in \
                 set {theirs}. If the set is being restored, continue with the other members. Otherwise stop this \
                 replica and keep its directory: it may have requests that the set lacks \
                 (see docs/RECOVERY.md#a-member-of-another-set)"
            ),
            IdentityAlert::Elsewhere { member, listens, configured } => write!(
                f,
                "a process at {listens} claims to be member {member}, which the set knows at another address with port {configured}: its \
                 messages are dropped. If it runs on a copy of the member's directory, stop it; if the member has moved, \
                 change the configuration to its new address (see docs/RECOVERY.md#a-member-has-moved)"
            ),
            IdentityAlert::OtherMembers { member, listens } => write!(
                f,
                "member {member} at {listens} has another list of members than this replica, so neither counts the other. A new \
                 member has to be added to the set, and the founders of a new set need equal lists \
                 (see docs/RECOVERY.md#the-lists-of-members-differ)"
            ),
        }
    }
}

/// The variant of an `IdentityAlert`, without its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AlertKind {
    OtherSet,
    Outsider,
    Elsewhere,
    OtherMembers,
}

/// A configuration number, and the hash of that configuration's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberList {
    pub(super) configuration: u32,
    hash: ListHash,
}

impl MemberList {
    pub(super) const fn of(statement: &Statement) -> MemberList {
        MemberList { configuration: statement.configuration, hash: statement.list }
    }

    /// Whether the members are known. Protocol versions 1 and 2 announce none.
    fn has_members(self) -> bool {
        self.hash != ListHash::default()
    }
}

/// What a process has last stated about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The member that the sender claims to be.
    pub member: MemberId,
    /// The random number that identifies the process.
    pub incarnation: u64,
    /// The identity of the process's set, if the members have agreed on one.
    pub settled: Option<SetId>,
    /// The identity of the process's directory.
    pub directory: DirectoryId,
    /// Whether the member may vote, and the generation of its data directory (a counter that exposes stale
    /// copies).
    pub voting_status: Option<VotingStatus>,
    /// The last part of the announcement, which is optional.
    pub supplement: Option<Supplement>,
    pub(super) features: u64,
    /// The port on which the process says that it listens.
    pub(super) port: u16,
    ip: Ipv4Addr,
    /// This field and the next three come from the `Statement`, which is optional.
    pub(super) list: Option<MemberList>,
    /// The last configuration in which the member has accepted a log entry, or 0.
    pub(super) voted_in: u32,
    /// A new set was started from the member's directory, which has accepted no log entry since.
    pub(super) is_founder: bool,
    /// The member knows of another one that has had log entries or a different member list.
    pub(super) has_met_history: bool,
}

impl Caller {
    /// Extracts the information about the sender from an `Announcement`.
    #[must_use]
    pub fn of(member: MemberId, word: &Announcement) -> Caller {
        let statement = word.statement.as_ref();
        Caller {
            member,
            incarnation: word.incarnation,
            settled: word.claim.settled,
            directory: word.directory,
            voting_status: word.voting_status,
            supplement: word.supplement,
            features: word.features,
            port: word.rsl_port,
            ip: word.ip,
            list: statement.map(MemberList::of),
            voted_in: statement.map_or(0, |stated| stated.voted_in),
            has_met_history: statement.is_some_and(|stated| stated.has_met_history),
            is_founder: statement.is_some_and(|stated| stated.is_founder),
        }
    }

    fn identity(&self) -> Option<(MemberId, SetId)> {
        Some((self.member, self.settled?))
    }

    /// Whether `member` is in the process's list of members. Also true if the process has announced no list.
    pub(super) fn lists(&self, member: MemberId) -> bool {
        self.list.is_none_or(|list| !list.has_members() || list.hash.has(member))
    }

    /// Returns true if the process has announced the same configuration number as `own`, but a different
    /// member list.
    pub(super) fn contradicts(&self, own: Option<MemberList>) -> bool {
        let (Some(theirs), Some(own)) = (self.list, own) else { return false };
        let are_comparable =
            theirs.configuration == own.configuration && theirs.has_members() && own.has_members();
        are_comparable && theirs.hash != own.hash
    }
}

/// The set identity, member list and address that a sender is expected to announce.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) set: Option<SetId>,
    pub(super) list: Option<MemberList>,
    /// The configured address of the member that the sender names, if the sender is in this replica's
    /// configuration.
    pub(super) address: Option<SocketAddr>,
}

/// Checks the identity of each message's sender before the message reaches the engine.
#[derive(Debug, Default)]
pub(super) struct SenderFilter {
    pub(super) limits: Limits,
    /// The other members of the configuration.
    peers: BTreeSet<MemberId>,
    /// The remote process on each open connection. `None` if the process sends no identity information, as is
    /// the case for a legacy replica.
    connections: BTreeMap<ConnectionId, Option<Caller>>,
    /// The member id and set identity from the last closed connection that announced an identity. They are
    /// kept as evidence that the set has an identity.
    identity_of_closed_connection: Option<(MemberId, SetId)>,
    /// For each member id, the last process that sent messages under that id. This is the fallback for
    /// connections on which no status message has arrived.
    last_callers: BTreeMap<MemberId, Option<Caller>>,
    /// For each member, the random id of the process that answers at the member's configured address.
    answering_processes: BTreeMap<MemberId, u64>,
    /// The alerts that the driver has not taken yet.
    alerts: Vec<IdentityAlert>,
    /// When the last alert of each kind about each replica was raised. An entry stays for `ALERT_INTERVAL`,
    /// and suppresses repeats of that alert.
    alerted: BTreeMap<(MemberId, AlertKind), Instant>,
}

impl SenderFilter {
    /// Switches to a configuration whose other members are `peers`, and forgets all replicas outside that
    /// configuration.
    pub(super) fn enter(&mut self, peers: BTreeSet<MemberId>) {
        self.last_callers.retain(|member, _| peers.contains(member));
        self.answering_processes.retain(|member, _| peers.contains(member));
        self.peers = peers;
    }

    /// Forgets a connection on which nothing more arrives.
    pub(super) fn forget(&mut self, connection: ConnectionId) {
        let caller = self.connections.remove(&connection).flatten();
        if let Some(identity) = caller.as_ref().and_then(Caller::identity) {
            self.identity_of_closed_connection = Some(identity);
        }
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.connections.keys().copied()
    }

    /// Remembers the `Announcement` that came with a status message or an invitation (a Join message).
    /// `address` is the configured address of `member`, and is `None` for a non-member.
    pub(super) fn record_announcement(
        &mut self,
        from: &Origin,
        member: MemberId,
        announcement: Option<&Announcement>,
        address: Option<SocketAddr>,
    ) {
        let sender = announcement.map(|announcement| Caller::of(member, announcement));
        let previous = self.connections.insert(from.connection, sender);
        let has_changed = previous != Some(sender);
        // A changed announcement also applies to the other connections of the same process.
        if has_changed && let Some(updated) = sender {
            for other in self.connections.values_mut().flatten() {
                if other.member == member && other.incarnation == updated.incarnation {
                    *other = updated;
                }
            }
        }

        // The other tables hold only members.
        let Some(address) = address else { return };
        // This replica has dialed the member's address, so the process that answers really runs there.
        if from.direction == Direction::Outbound {
            match sender {
                Some(sender) => self.answering_processes.insert(member, sender.incarnation),
                None => self.answering_processes.remove(&member),
            };
        }
        // A process at another address must not displace the real member. A legacy sender cannot be checked.
        if sender.is_none_or(|sender| self.listens_at(from, &sender, address)) {
            self.last_callers.insert(member, sender);
        }
    }

    /// Returns true if the sending process listens at the member's configured address. Port mapping can make
    /// a process announce a different port, so this also returns true if the process has replied at the
    /// configured address.
    fn listens_at(&self, from: &Origin, sender: &Caller, address: SocketAddr) -> bool {
        if from.direction == Direction::Outbound || self.answers_at_address(sender.member, sender.incarnation)
        {
            return true;
        }
        let configured_ip = address.ip();
        // An unspecified address in the configuration leaves nothing to compare.
        let has_its_ip = configured_ip.is_unspecified()
            || configured_ip == sender.ip
            || configured_ip == from.address.ip();
        has_its_ip && address.port() == sender.port
    }

    /// The process that sent a message as `member`. `None` if it has announced nothing.
    pub(super) fn caller(&self, from: &Origin, member: MemberId) -> Option<&Caller> {
        match self.connections.get(&from.connection) {
            Some(caller) => caller.as_ref(),
            // No status message has arrived on this connection.
            None => self.last_caller(member),
        }
    }

    /// The features of the process on this connection. They are 0 if it has announced none.
    pub(super) fn features_on(&self, connection: ConnectionId) -> u64 {
        self.connections.get(&connection).copied().flatten().map_or(0, |caller| caller.features)
    }

    /// The id of a replica that has announced a set identity, and that identity. Members are preferred to
    /// other replicas.
    pub(super) fn any_identity(&self) -> Option<(MemberId, SetId)> {
        let mut callers = self.last_callers.values().chain(self.connections.values()).flatten();
        callers.find_map(Caller::identity).or(self.identity_of_closed_connection)
    }

    /// Whether a status message has arrived on this connection.
    pub(super) fn has_status_on(&self, connection: ConnectionId) -> bool {
        self.connections.contains_key(&connection)
    }

    /// Whether the last known process of `member` has announced itself on a connection that is still open.
    pub(super) fn is_connected(&self, member: MemberId) -> bool {
        let Some(known) = self.last_caller(member) else { return false };
        let mut callers = self.connections.values().flatten();
        callers.any(|caller| caller.member == member && caller.incarnation == known.incarnation)
    }

    /// Whether any process has sent a status message as `member`, with or without an announcement.
    pub(super) fn has_heard_from(&self, member: MemberId) -> bool {
        self.last_callers.contains_key(&member)
    }

    /// Whether the last process that sent messages as `member` has sent no announcement.
    pub(super) fn is_legacy(&self, member: MemberId) -> bool {
        self.last_callers.get(&member).is_some_and(Option::is_none)
    }

    /// The last process that sent messages as `member`. `None` if there was none, or if it is a legacy
    /// replica.
    pub(super) fn last_caller(&self, member: MemberId) -> Option<&Caller> {
        self.last_callers.get(&member)?.as_ref()
    }

    /// Checks whether a message from `member` may be passed to the engine. If not, returns the reason as an
    /// error.
    pub(super) fn check(
        &mut self,
        now: Instant,
        from: &Origin,
        member: MemberId,
        expected: Expected,
    ) -> Result<(), Refusal> {
        let Some(sender) = self.caller(from, member) else { return Ok(()) };
        let listens = SocketAddr::new(from.address.ip(), sender.port);
        let (refusal, alert) = if let (Some(own), Some(theirs)) = (expected.set, sender.settled)
            && own != theirs
        {
            (Refusal::OtherSet, IdentityAlert::OtherSet { member, address: from.address, theirs, own })
        } else if let Some(configured) = expected.address
            && !self.listens_at(from, sender, configured)
        {
            (Refusal::Elsewhere, IdentityAlert::Elsewhere { member, listens, configured: configured.port() })
        } else if sender.contradicts(expected.list) {
            (Refusal::OtherMembers, IdentityAlert::OtherMembers { member, listens })
        } else {
            return Ok(());
        };
        self.alert(now, member, alert);
        Err(refusal)
    }

    /// Whether the process with the random id `incarnation` answers at the configured address of `member`.
    pub(super) fn answers_at_address(&self, member: MemberId, incarnation: u64) -> bool {
        self.answering_processes.get(&member) == Some(&incarnation)
    }

    /// Returns true unless there is evidence that `member` belongs to another set.
    pub(super) fn may_belong_to(&self, member: MemberId, own: Option<SetId>) -> bool {
        let settled = self.last_caller(member).and_then(|known| known.settled);
        own.is_none() || settled.is_none() || settled == own
    }

    /// Queues `alert`, unless one of the same kind about `member` was raised recently.
    fn alert(&mut self, now: Instant, member: MemberId, alert: IdentityAlert) {
        let kind = match alert {
            IdentityAlert::OtherSet { .. } => AlertKind::OtherSet,
            IdentityAlert::Outsider { .. } => AlertKind::Outsider,
            IdentityAlert::Elsewhere { .. } => AlertKind::Elsewhere,
            IdentityAlert::OtherMembers { .. } => AlertKind::OtherMembers,
        };
        self.alerted.retain(|_, last| now.since(*last) < ALERT_INTERVAL);

        // Raise no alert for an anonymous query, because it has no member id. The sender's other messages
        // will raise the alert.
        if member.is_empty() || self.alerted.contains_key(&(member, kind)) {
            return;
        }
        let non_members = self.alerted.keys().filter(|(other, _)| !self.peers.contains(other));
        let has_room = self.peers.contains(&member) || non_members.count() < self.limits.non_members;
        if has_room {
            self.alerted.insert((member, kind), now);
            self.alerts.push(alert);
        }
    }

    pub(super) fn take_alerts(&mut self) -> Vec<IdentityAlert> {
        std::mem::take(&mut self.alerts)
    }
}
