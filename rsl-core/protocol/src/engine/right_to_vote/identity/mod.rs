//! Tracks which set this replica belongs to, and decides which other replicas may send messages to its
//! engine.
//!
//! Member ids and addresses get reused, so each set has a random *identity*. It is *settled* once the members
//! have agreed on it (`agreement.rs`). A replica's *claim* is what it knows of that agreement. Each replica
//! sends its claim, its port and its member list in an `Announcement`, and the receiver remembers them as a
//! [`Caller`] and checks them (`sender_filter.rs`). A replica whose directory is empty or has lost its
//! identity is *adrift*, until it adopts the identity from a member that it can trust (`adoption.rs`).
//!
//! This state machine runs beside the engine and, like the engine, uses no clock, file or socket. The driver
//! passes it every status message and invitation (Join message) before the engine gets them, and asks it
//! whether to admit any other message. The driver also attaches this replica's `Announcement` to every
//! message that can carry one, and performs each `Step`.

mod adoption;
mod agreement;
mod founding;
mod sender_filter;

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use agreement::{Agreement, AnnouncedClaim, MessageKind};
pub use sender_filter::{Caller, IdentityAlert};
use sender_filter::{Expected, MemberList, SenderFilter};

use crate::engine::{ConnectionId, Direction, Limits, Origin, PeerLink, Role};
use crate::types::{Ballot, Configuration, DirectoryId, Instant, MemberId, MemberMap, SetClaim, SetId};
use crate::wire::{Announcement, Message, Refusal, Release, Statement, Supplement, VotingStatus};

/// How long to wait before retrying a failed write of the identity file.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The part of the engine's state that the state machine for the set's identity needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// The engine's role.
    pub role: Role,
    /// The highest ballot that the engine has promised.
    pub promised: Ballot,
}

impl View {
    const fn leads(self) -> bool {
        matches!(self.role, Role::Primary)
    }
}

/// Something that the driver has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write this `SetClaim` to the identity file. Call [`SetIdentity::stored`] when it is on stable storage,
    /// or [`SetIdentity::not_stored`] if the write fails. No further step is returned until one of the two is
    /// called.
    Store(SetClaim),
    /// Send a StatusQuery to all peers.
    Ask,
}

/// The identity of a replica and of its set [V7-26] [V7-27].
#[derive(Debug)]
pub struct SetIdentity {
    /// What this replica announces to the others.
    announcement: Announcement,
    member: MemberId,
    agreement: Agreement,
    sender_filter: SenderFilter,
    /// The number of the current configuration.
    configuration: u32,
    /// The ports on which the other members listen for packets. The keys also serve as the list of those
    /// members.
    ports: MemberMap<u16>,
    /// The IP addresses of the other members.
    addresses: MemberMap<IpAddr>,
    /// True if the directory is empty or has lost its set identity. A single member's report is then not
    /// enough to adopt an identity.
    belongs_to_no_set: bool,
    /// True while this replica is still waiting for replies from the members in its list.
    awaits_listed_members: bool,
    /// A new `SetClaim` (this replica's view of the set's identity) that the driver must persist before it
    /// performs any other `Step`.
    claim_to_store: Option<SetClaim>,
    /// True while the driver is storing this replica's view of the set's identity (`SetClaim`).
    is_storing: bool,
    /// After a failure to store a `SetClaim`, the earliest time for the next attempt.
    store_after: Instant,
}

impl SetIdentity {
    /// Creates the identity state of `member`. `announcement` must reflect the contents of the identity file.
    /// `seed` determines the set's new identity if this replica proposes one.
    #[must_use]
    pub fn new(member: MemberId, announcement: Announcement, seed: u64) -> SetIdentity {
        SetIdentity {
            announcement,
            member,
            agreement: Agreement::new(member, announcement.claim, seed),
            sender_filter: SenderFilter::default(),
            configuration: 0,
            ports: MemberMap::default(),
            addresses: MemberMap::default(),
            belongs_to_no_set: false,
            awaits_listed_members: false,
            claim_to_store: None,
            is_storing: false,
            store_after: Instant::default(),
        }
    }

    /// Replaces the default limits.
    #[must_use]
    pub const fn with_limits(mut self, limits: Limits) -> SetIdentity {
        self.sender_filter.limits = limits;
        self
    }

    /// What this replica announces to the others.
    #[must_use]
    pub const fn announcement(&self) -> &Announcement {
        &self.announcement
    }

    /// The identity of the set, if the members have agreed on one.
    #[must_use]
    pub const fn settled(&self) -> Option<SetId> {
        self.agreement.claim().settled
    }

    /// Whether a primary has to hold back client requests, because a majority does not know the identity of
    /// the set yet.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.agreement.is_awaited()
    }

    /// Announces `voting_status` from now on.
    pub const fn set_voting_status(&mut self, voting_status: VotingStatus) {
        self.announcement.voting_status = Some(voting_status);
    }

    /// Announces `statement`, which describes this replica's configuration and history, from now on.
    pub const fn set_statement(&mut self, statement: Statement) {
        self.announcement.statement = Some(statement);
    }

    /// Includes `supplement` in this replica's announcements from now on, after the `Statement`.
    pub const fn set_supplement(&mut self, supplement: Supplement) {
        self.announcement.supplement = Some(supplement);
    }

    /// Sets whether the directory is empty or has lost its set identity. If so, the replica waits to get the
    /// identity from a [trusted source](Self::is_source).
    pub const fn set_adrift(&mut self, yes: bool) {
        self.belongs_to_no_set = yes;
    }

    /// Sets whether this replica is still waiting for replies from its configured members. While any of those
    /// replies is pending, it does not adopt the set's identity from a [source](Self::is_source) that is not
    /// in its member list.
    pub const fn set_asking_list(&mut self, yes: bool) {
        self.awaits_listed_members = yes;
    }

    /// Returns true if the directory is empty or has lost its set identity, and no identity has been adopted
    /// since. This replica must then not fetch log entries from a member that has an identity.
    #[must_use]
    pub(crate) const fn is_adrift(&self) -> bool {
        self.belongs_to_no_set && self.settled().is_none()
    }

    /// Returns the id of a replica that has announced a set identity, together with that identity. Always
    /// `None` unless this replica's directory is empty or has lost its own identity.
    #[must_use]
    pub fn doubts(&self) -> Option<(MemberId, SetId)> {
        if self.is_adrift() { self.sender_filter.any_identity() } else { None }
    }

    /// Whether the set has no identity yet. This is the case if this replica has heard from every member, and
    /// no replica has announced an identity.
    #[must_use]
    pub fn is_set_nameless(&self) -> bool {
        self.sender_filter.any_identity().is_none() && self.features().all(|(_, features)| features.is_some())
    }

    /// The id of the data directory that `member` last used at its configured address. `None` unless this
    /// process has heard from `member` as a member of this set.
    #[must_use]
    pub fn directory_of(&self, member: MemberId) -> Option<DirectoryId> {
        if member == self.member {
            return Some(self.announcement.directory);
        }
        let caller = self.sender_filter.last_caller(member)?;
        if caller.settled == self.settled() { Some(caller.directory) } else { None }
    }

    /// This replica's configuration number, and the hash of its member list.
    fn own_list(&self) -> Option<MemberList> {
        self.announcement.statement.as_ref().map(MemberList::of)
    }

    /// The last announcement of each other member of the configuration, for those that have sent one.
    fn announced_peers(&self) -> impl Iterator<Item = &Caller> + Clone {
        self.ports.keys().filter_map(|member| self.sender_filter.last_caller(*member))
    }

    /// Whether `member` is one of the other members of the configuration.
    #[must_use]
    pub fn is_peer(&self, member: MemberId) -> bool {
        self.ports.contains_key(&member)
    }

    /// Returns what the sending process has announced about itself, for a message sent under the id `member`.
    /// Returns `None` if the process has announced nothing.
    #[must_use]
    pub fn caller(&self, from: &Origin, member: MemberId) -> Option<&Caller> {
        self.sender_filter.caller(from, member)
    }

    /// The features of the process on this connection. They are 0 if it has announced none.
    #[must_use]
    pub fn features_on(&self, connection: ConnectionId) -> u64 {
        self.sender_filter.features_on(connection)
    }

    /// Whether a status message has arrived on the connection of this message, so that its sender has been
    /// checked.
    #[must_use]
    pub fn has_checked(&self, from: &Origin) -> bool {
        self.sender_filter.has_status_on(from.connection)
    }

    /// Forgets what the sender has announced on a connection. The driver calls this for each connection,
    /// after its last message.
    pub fn forget_connection(&mut self, connection: ConnectionId) {
        self.sender_filter.forget(connection);
    }

    /// The connections for which this replica remembers the sender's announcement.
    pub fn connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.sender_filter.connections()
    }

    /// Makes this replica belong to `set`. The caller stores the identity before it writes the first log
    /// record.
    pub fn adopt(&mut self, now: Instant, set: SetId) {
        self.claim_to_store = None;
        self.announcement.claim = SetClaim { settled: Some(set), proposal: None };
        self.agreement.stored(now, self.announcement.claim);
    }

    /// Makes this replica belong to no set. The caller must call [`enter`](Self::enter) next.
    pub fn leave(&mut self) {
        self.announcement.claim = SetClaim::default();
        let seed = self.announcement.incarnation;
        self.agreement = Agreement::new(self.member, self.announcement.claim, seed);
    }

    /// Records that the engine has switched to `configuration`.
    pub fn enter(&mut self, configuration: &Configuration) {
        let others = configuration.members.nodes.iter().filter(|node| node.id != self.member);
        self.configuration = configuration.number;
        self.ports = others.clone().map(|node| (node.id, node.rsl_port)).collect();
        self.addresses = others.clone().map(|node| (node.id, node.ip.into())).collect();
        self.agreement.enter(others);
        self.sender_filter.enter(self.ports.keys().copied().collect());
    }

    /// Records that `member` listens on `rsl_port` instead of its configured port, because its host name
    /// resolves to `rsl_port`.
    pub fn moved(&mut self, member: MemberId, rsl_port: u16) {
        if let Some(port) = self.ports.get_mut(&member) {
            *port = rsl_port;
        }
    }

    /// Records the addresses to which the host names of the members resolve.
    pub fn locate(&mut self, links: &[PeerLink]) {
        self.addresses.extend(links.iter().map(|link| (link.member, link.ip)));
    }

    /// Inspects a message and its sender's `Announcement`.
    ///
    /// # Errors
    /// If the sender is not the member that it claims to be.
    pub fn check(
        &mut self,
        now: Instant,
        view: View,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> Result<(), Refusal> {
        // The id in the header is empty in an anonymous message, whose sender is known by its connection.
        let member = message.header().member;
        let (claimed_member, claimed_configuration) = self.claimed_sender(from, message);
        let configured_address = self.address_of(claimed_member);
        if Announcement::fits(message) {
            self.sender_filter.record_announcement(from, member, announcement, configured_address);
        }
        // The checks compare the sender with one of the other members, which this id does not name.
        if member == self.member {
            return Ok(());
        }

        // Check the address only if the sender is in this replica's configuration, because addresses can
        // change between configurations. The sender's statement takes precedence over the message's header.
        let statement = announcement.and_then(|announcement| announcement.statement.as_ref());
        let sender_configuration =
            statement.map_or(claimed_configuration, |statement| statement.configuration);
        let address = if sender_configuration == self.configuration { configured_address } else { None };
        let expected = Expected { set: self.settled(), list: self.own_list(), address };
        self.sender_filter.check(now, from, member, expected)?;

        if let Some(kind) = self.kind_for_agreement(from, message, announcement) {
            let claim = announcement.map(|announcement| announcement.claim);
            self.pass_to_agreement(view, &AnnouncedClaim { member, claim, kind });
        }
        Ok(())
    }

    /// The member id and the configuration number that the sender of `message` claims to have.
    #[inline]
    fn claimed_sender(&self, from: &Origin, message: &Message) -> (MemberId, u32) {
        let header = message.header();
        // Read index queries and `Inquiry` messages carry no member id, so the last `Announcement` on the
        // connection identifies the sender.
        if header.member.is_empty()
            && let Some(caller) = self.caller(from, header.member)
            && let Some(list) = caller.list
        {
            return (caller.member, list.configuration);
        }
        (header.member, header.configuration)
    }

    /// The address at which another member of the configuration listens for packets.
    fn address_of(&self, member: MemberId) -> Option<SocketAddr> {
        Some(SocketAddr::new(*self.addresses.get(&member)?, *self.ports.get(&member)?))
    }

    /// What an admitted message means for the agreement on the set's identity. `None` if it does not count.
    fn kind_for_agreement(
        &self,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> Option<MessageKind> {
        let header = message.header();
        let is_current = header.configuration == self.configuration;
        match message {
            // A query can carry a proposal, so its sender must really be the member that it names.
            Message::StatusQuery(_)
                if is_current && self.is_at_its_address(from, header.member, announcement) =>
            {
                Some(MessageKind::Query)
            }
            Message::StatusResponse(response) if is_current => Some(MessageKind::Answer(response.max_ballot)),
            // Ignore an invitation from another set. Otherwise two members of that set could count as a
            // majority here, if their ids match members of this set.
            Message::Join(_) if !self.is_foreign_invitation(from, message) => Some(MessageKind::Invitation),
            _ => None,
        }
    }

    /// Passes a member's claim to the agreement, and queues the resulting claim of this replica for storage.
    fn pass_to_agreement(&mut self, view: View, announced: &AnnouncedClaim) {
        // Normally, this replica trusts the set identity that the owner of its promised ballot reports.
        // Ignore that ballot while this replica belongs to no set, because the owner may have joined another
        // set.
        let may_be_other_set =
            self.is_adrift() && announced.claim.is_some_and(|claim| claim.settled.is_some());
        let promised = if may_be_other_set { Ballot::EMPTY } else { view.promised };
        let Some(new_claim) = self.agreement.on_announcement(announced, promised) else { return };

        // Do not persist an unconfirmed identity while this replica belongs to no set, because a later
        // primary would propose that identity.
        if may_be_other_set && new_claim.settled.is_none() {
            return;
        }
        // Only one claim is stored at a time. A dropped one arises again from the member's next announcement.
        if !self.is_storing && self.claim_to_store.is_none() {
            self.claim_to_store = Some(new_claim);
        }
    }

    /// Returns true if the sender runs at the configured address of `member`. The member id alone proves
    /// nothing, because a replica of another set or a replica on a copied directory may use the same id.
    /// Without `word`, which is the message's own announcement, the sender's last announcement is used.
    #[must_use]
    pub fn is_at_its_address(&self, from: &Origin, member: MemberId, word: Option<&Announcement>) -> bool {
        // This replica has dialed the member's address, so the process that answers really runs there.
        if from.direction == Direction::Outbound {
            return true;
        }
        let has_its_ip = self.addresses.get(&member) == Some(&from.address.ip());
        let (incarnation, port) = if let Some(announcement) = word {
            (announcement.incarnation, announcement.rsl_port)
        } else if let Some(caller) = self.caller(from, member) {
            (caller.incarnation, caller.port)
        } else {
            // A legacy replica does not announce its port.
            return has_its_ip;
        };
        let has_its_port = self.ports.get(&member) == Some(&port);
        (has_its_ip && has_its_port) || self.sender_filter.answers_at_address(member, incarnation)
    }

    /// Returns the other members, each with the feature bits that it announced last. The value is 0 for a
    /// legacy member, and `None` if this replica has not heard from the member.
    pub fn features(&self) -> impl Iterator<Item = (MemberId, Option<u64>)> + '_ {
        self.ports.keys().map(|&member| match self.sender_filter.last_caller(member) {
            Some(caller) => (member, Some(caller.features)),
            None if self.sender_filter.is_legacy(member) => (member, Some(0)),
            None => (member, None),
        })
    }

    /// Whether a primary may start pipelining. All other members must be connected, and must be known to run
    /// this library. `links` are the connections to those members.
    #[must_use]
    pub fn may_pipeline(&self, links: &[PeerLink]) -> bool {
        // An announcement from a closed connection does not count, because the member may have returned to
        // the legacy library since.
        let is_present = |link: &PeerLink| link.connected && self.sender_filter.is_connected(link.member);
        let has_links = |features| Release::of(features) != Release::Legacy;
        self.features().all(|(_, features)| features.is_some_and(has_links)) && links.iter().all(is_present)
    }

    /// Whether the member belongs to this set as far as this replica knows, so that its checkpoints can be
    /// used.
    #[must_use]
    pub fn is_known(&self, member: MemberId) -> bool {
        self.sender_filter.may_belong_to(member, self.settled())
    }

    /// Whether `member` has announced the same set identity as this replica. A state on disk may be copied
    /// only from such a member.
    #[must_use]
    pub fn is_of_this_set(&self, member: MemberId) -> bool {
        self.sender_filter.last_caller(member).is_some_and(|known| known.settled == self.settled())
    }

    /// The time by which [`step`](Self::step) must be called again, even if no message arrives.
    #[must_use]
    pub fn deadline(&self, view: View) -> Option<Instant> {
        if self.is_storing {
            return None;
        }
        Some(self.agreement.deadline(view)?.max(self.store_after))
    }

    /// The next action for the driver. The driver calls this after every message and every call of the
    /// engine, until it returns `None`.
    pub fn step(&mut self, now: Instant, view: View) -> Option<Step> {
        if self.is_storing || now < self.store_after {
            return None;
        }
        let step = match self.claim_to_store.take() {
            Some(claim) => Some(Step::Store(claim)),
            None => self.agreement.next_step(now, view),
        };
        self.is_storing = matches!(step, Some(Step::Store(_)));
        step
    }

    /// Records that `claim` is now on stable storage.
    pub fn stored(&mut self, now: Instant, claim: SetClaim) {
        self.is_storing = false;
        // Ignore `claim` if this replica adopted a set identity while `claim` was being written. The adopted
        // identity was persisted later, and takes precedence.
        if self.settled().is_none() {
            self.agreement.stored(now, claim);
            self.announcement.claim = claim;
        }
    }

    /// Records that this replica's new view of the set's identity (`SetClaim`) could not be stored. That view
    /// has not been announced yet, so nothing is lost. A later call of `step` tries again.
    pub fn not_stored(&mut self, now: Instant) {
        self.is_storing = false;
        self.store_after = now + STORE_RETRY_DELAY;
    }

    /// The alerts for the operator. Each one appears at most once a minute.
    pub fn take_alerts(&mut self) -> Vec<IdentityAlert> {
        self.sender_filter.take_alerts()
    }
}
