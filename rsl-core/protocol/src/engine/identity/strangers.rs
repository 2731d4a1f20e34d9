//! Whose messages the engine does not get: those of replicas of another set, and of processes that use a
//! member's id but listen at another address [V7-27].

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddrV4;
use std::time::Duration;

use crate::engine::{ConnectionId, Direction, Origin};
use crate::types::{Instant, MemberId, SetId};
use crate::wire::Announcement;

/// The most connections to remember. The oldest are dropped first.
const MAX_CONNECTIONS: usize = 1024;
/// The shortest time between two alerts about the same replica.
const ALERT_PAUSE: Duration = Duration::from_secs(60);
/// The most replicas whose last alert is remembered.
const MAX_ALERTS: usize = 256;

/// A condition that the operator has to correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdentityAlert {
    /// A peer's directory belongs to another set.
    OtherSet {
        /// The member it claims to be.
        member: MemberId,
        /// The remote address of the connection.
        address: SocketAddrV4,
        /// The identity of its set.
        theirs: SetId,
        /// The identity of this replica's set.
        own: SetId,
    },
    /// This replica's directory belongs to another set than the directories of its peers. It does not
    /// participate.
    Outsider {
        /// A member that participates.
        member: MemberId,
        /// The identity of its set.
        theirs: SetId,
        /// The identity of this replica's set.
        own: SetId,
    },
    /// A process uses the id of a member but listens at another address, and the member's configured address
    /// does not lead to that process.
    Elsewhere {
        /// The member it claims to be.
        member: MemberId,
        /// The address where it says that it listens.
        listens: SocketAddrV4,
        /// The port in the configuration.
        configured: u16,
    },
}

impl fmt::Display for IdentityAlert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityAlert::OtherSet { member, address, theirs, own } => write!(
                f,
                "member {member} at {address} runs on the directory of another replica set: its messages are dropped. Its \
                 set is {theirs}, and this replica's set is {own}. Stop that member and start it on its own directory \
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
                "a process at {listens} claims to be member {member}, which the set knows at port {configured}: its \
                 messages are dropped. If it runs on a copy of the member's directory, stop it; if the member has moved, \
                 change the configuration to its new address (see docs/RECOVERY.md#a-member-has-moved)"
            ),
        }
    }
}

/// The remembered part of an announcement.
#[derive(Clone, Copy, Debug)]
struct Known {
    /// The random number of its process.
    incarnation: u64,
    /// The identity of its set, if it is settled.
    settled: Option<SetId>,
    features: u64,
    /// The address where it says that it listens.
    listens: SocketAddrV4,
}

/// The filter between the network and the engine.
#[derive(Debug, Default)]
pub(super) struct Strangers {
    /// The last announcement on each connection; `None` if there was none, as from a legacy replica.
    connections: BTreeMap<ConnectionId, Option<Known>>,
    /// The last announcement of each member, for connections without one.
    members: BTreeMap<MemberId, Option<Known>>,
    /// The process that answers at the configured address of each member.
    reached: BTreeMap<MemberId, u64>,
    /// The members of another set that already participated when this replica did not yet.
    workers: BTreeMap<MemberId, SetId>,
    /// The alerts that the driver has not taken yet.
    alerts: Vec<IdentityAlert>,
    /// When the last alert of each kind about each member appeared.
    alerted: BTreeMap<(MemberId, u8), Instant>,
}

impl Strangers {
    /// Another configuration: forgets the replicas that are not members of it.
    pub(super) fn enter(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.members.retain(|member, _| is_member(*member));
        self.reached.retain(|member, _| is_member(*member));
        self.workers.retain(|member, _| is_member(*member));
    }

    /// Remembers the announcement of a status message or an invitation.
    pub(super) fn hear(
        &mut self,
        from: &Origin,
        member: MemberId,
        word: Option<&Announcement>,
        port: Option<u16>,
    ) {
        let known = word.map(|word| Known {
            incarnation: word.incarnation,
            settled: word.claim.settled,
            features: word.features,
            listens: SocketAddrV4::new(word.ip, word.rsl_port),
        });
        self.connections.insert(from.connection, known);
        if self.connections.len() > MAX_CONNECTIONS {
            self.connections.pop_first();
        }
        if port.is_none() {
            return;
        }
        if from.direction == Direction::Outbound {
            match known {
                Some(known) => self.reached.insert(member, known.incarnation),
                None => self.reached.remove(&member),
            };
        }
        if known.is_none_or(|known| self.is_there(from, member, known, port)) {
            self.members.insert(member, known);
        }
    }

    /// Whether the member's configured address leads to the process that sent the announcement. If ports are
    /// mapped on the way, compares the process that answers at that address.
    fn is_there(&self, from: &Origin, member: MemberId, known: Known, port: Option<u16>) -> bool {
        from.direction == Direction::Outbound
            || port.is_none_or(|port| port == known.listens.port())
            || self.has_reached(member, known.incarnation)
    }

    /// This replica participates, so it belongs to the set.
    pub(super) fn work(&mut self) {
        self.workers.clear();
    }

    /// Whether this replica is the one in the wrong set: more participating members belong to another set than
    /// members are known in its own. A single address that leads to another set by mistake is not enough.
    fn is_outsider(&self, own: Option<SetId>) -> bool {
        let known = self.members.values().flatten();
        let friends = known.filter(|known| own.is_some() && known.settled == own).count();
        self.workers.len() > friends
    }

    /// Compares the sets when a participating member answers and this replica does not participate yet. If they
    /// differ, this replica may be the one in the wrong set.
    pub(super) fn compare(
        &mut self,
        now: Instant,
        member: MemberId,
        own: Option<SetId>,
        theirs: Option<SetId>,
    ) {
        let Some((own, theirs)) = own.zip(theirs).filter(|(own, theirs)| own != theirs) else {
            self.workers.remove(&member);
            return;
        };
        self.workers.insert(member, theirs);
        if self.is_outsider(Some(own)) {
            self.alert(now, member, IdentityAlert::Outsider { member, theirs, own });
        }
    }

    /// Whether the engine may get a message of `member`. `port` is the member's port in the configuration, if
    /// both replicas are in the same one.
    pub(super) fn admits(
        &mut self,
        now: Instant,
        from: &Origin,
        member: MemberId,
        own: Option<SetId>,
        port: Option<u16>,
    ) -> bool {
        if self.is_outsider(own) {
            return false;
        }
        let known = self.connections.get(&from.connection).or_else(|| self.members.get(&member));
        let Some(known) = known.copied().flatten() else { return true };
        if let (Some(own), Some(theirs)) = (own, known.settled)
            && own != theirs
        {
            let address = from.address;
            self.alert(now, member, IdentityAlert::OtherSet { member, address, theirs, own });
            return false;
        }
        let Some(configured) = port.filter(|_| !self.is_there(from, member, known, port)) else {
            return true;
        };
        let listens = SocketAddrV4::new(*from.address.ip(), known.listens.port());
        self.alert(now, member, IdentityAlert::Elsewhere { member, listens, configured });
        false
    }

    /// Whether the member has announced this feature last.
    pub(super) fn has_feature(&self, member: MemberId, feature: u64) -> bool {
        self.members.get(&member).copied().flatten().is_some_and(|known| known.features & feature != 0)
    }

    /// The features that the member has announced last, which are none for a legacy one. `None` if it has not been heard.
    pub(super) fn features(&self, member: MemberId) -> Option<u64> {
        self.members.get(&member).map(|known| known.map_or(0, |known| known.features))
    }

    /// Whether this process answers at the configured address of the member.
    pub(super) fn has_reached(&self, member: MemberId, incarnation: u64) -> bool {
        self.reached.get(&member) == Some(&incarnation)
    }

    /// The identity in the last announcement of the member. `None` if there was no announcement.
    pub(super) fn announced_set(&self, member: MemberId) -> Option<Option<SetId>> {
        self.members.get(&member).copied().flatten().map(|known| known.settled)
    }

    /// Whether nothing indicates that the member belongs to another set.
    pub(super) fn is_known(&self, member: MemberId, own: Option<SetId>) -> bool {
        let settled = self.members.get(&member).copied().flatten().and_then(|known| known.settled);
        !self.is_outsider(own) && (own.is_none() || settled.is_none() || settled == own)
    }

    fn alert(&mut self, now: Instant, member: MemberId, alert: IdentityAlert) {
        let kind = match alert {
            IdentityAlert::OtherSet { .. } => 0,
            IdentityAlert::Outsider { .. } => 1,
            IdentityAlert::Elsewhere { .. } => 2,
        };
        let last = self.alerted.get(&(member, kind));
        let is_due = last.is_none_or(|last| now.since(*last) >= ALERT_PAUSE);
        // An anonymous question names nobody. The other messages of its sender do.
        if is_due && !member.is_empty() && (last.is_some() || self.alerted.len() < MAX_ALERTS) {
            self.alerted.insert((member, kind), now);
            self.alerts.push(alert);
        }
    }

    pub(super) fn take_alerts(&mut self) -> Vec<IdentityAlert> {
        std::mem::take(&mut self.alerts)
    }
}
