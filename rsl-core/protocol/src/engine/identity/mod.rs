//! Which replica set this replica belongs to, and which other replicas may send messages to its engine.
//!
//! This is a state machine beside the engine, also without clock, file and socket. The driver passes it every
//! status message and invitation before the engine gets the message, and asks it about all other messages. The
//! driver also attaches its announcement to every message that can carry one, and performs its steps.

mod agreement;
mod strangers;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use agreement::{Agreement, Kind, Word};
pub use strangers::IdentityAlert;
use strangers::Strangers;

use super::{Direction, Origin, PeerLink, Role};
use crate::types::{Ballot, Configuration, Instant, MemberId, SetClaim, SetId};
use crate::wire::{Announcement, Message, Standing};

/// The pause after a claim could not be stored.
const STORE_PAUSE: Duration = Duration::from_secs(1);

/// What this state machine needs to know about the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Its role.
    pub role: Role,
    /// Its highest promise.
    pub promised: Ballot,
}

impl View {
    const fn leads(self) -> bool {
        matches!(self.role, Role::Primary)
    }

    const fn works(self) -> bool {
        matches!(self.role, Role::Primary | Role::Secondary)
    }
}

/// Something that the driver has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the claim to the identity file. Call [`SetIdentity::stored`] when it is on stable storage, or
    /// [`SetIdentity::not_stored`] if that fails. No other step follows before that.
    Store(SetClaim),
    /// Send a StatusQuery to all peers.
    Ask,
}

/// Whom a message comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// Nothing says that it is another one than the member that it names.
    Member,
    /// A stranger that asks for a status. It gets an answer, so that it learns the reason [PROTO-48].
    Asker,
    /// A stranger. The message is dropped.
    Stranger,
}

/// The identity of a replica and of its set [V7-26] [V7-27].
#[derive(Debug)]
pub struct SetIdentity {
    /// What this replica announces to the others.
    announcement: Announcement,
    member: MemberId,
    agreement: Agreement,
    strangers: Strangers,
    /// The number of the current configuration.
    configuration: u32,
    /// The ports on which the other members listen for packets.
    ports: BTreeMap<MemberId, u16>,
    /// Their addresses in the configuration.
    addresses: BTreeMap<MemberId, Ipv4Addr>,
    /// This replica has been primary or secondary in this run.
    has_worked: bool,
    /// A claim that has to be stored before the next step.
    unstored: Option<SetClaim>,
    /// The driver is storing a claim.
    storing: bool,
    /// After a failure to store a claim: no other attempt before this time.
    store_after: Instant,
}

impl SetIdentity {
    /// Starts from the contents of the identity file, which `announcement` repeats. `seed` determines the new
    /// identity if this replica proposes one.
    #[must_use]
    pub fn new(member: MemberId, announcement: Announcement, seed: u64) -> SetIdentity {
        SetIdentity {
            announcement,
            member,
            agreement: Agreement::new(member, announcement.claim, seed),
            strangers: Strangers::default(),
            configuration: 0,
            ports: BTreeMap::new(),
            addresses: BTreeMap::new(),
            has_worked: false,
            unstored: None,
            storing: false,
            store_after: Instant::default(),
        }
    }

    /// What this replica announces to the others.
    #[must_use]
    pub const fn announcement(&self) -> &Announcement {
        &self.announcement
    }

    /// The identity of the set, if it is settled.
    #[must_use]
    pub const fn settled(&self) -> Option<SetId> {
        self.agreement.claim().settled
    }

    /// Whether a primary has to hold its requests, because a majority does not know the identity of the set yet.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.agreement.is_awaited()
    }

    /// Announces this standing from here on.
    pub const fn set_standing(&mut self, standing: Standing) {
        self.announcement.standing = Some(standing);
    }

    /// Whether an empty directory would fetch records from the sender of this message. It has to [adopt](Self::adopt) its identity first.
    #[must_use]
    pub fn is_source(&self, from: &Origin, message: &Message) -> bool {
        let header = message.header();
        match message {
            Message::StatusResponse(_) => {
                from.direction == Direction::Outbound && self.ports.contains_key(&header.member)
            }
            Message::Join(_) => header.configuration > self.configuration,
            _ => false,
        }
    }

    /// The directory belongs to this set. The caller stores that before the first record.
    pub fn adopt(&mut self, now: Instant, set: SetId) {
        self.unstored = None;
        self.announcement.claim = SetClaim { settled: Some(set), proposal: None };
        self.agreement.stored(now, self.announcement.claim);
    }

    /// The engine works in this configuration from here on.
    pub fn enter(&mut self, configuration: &Configuration) {
        let others = configuration.members.nodes.iter().filter(|node| node.id != self.member);
        self.configuration = configuration.number;
        self.ports = others.clone().map(|node| (node.id, node.rsl_port)).collect();
        self.addresses = others.clone().map(|node| (node.id, node.ip)).collect();
        self.agreement.enter(others);
        self.strangers.enter(|member| self.ports.contains_key(&member));
    }

    /// The member listens on another port than the configuration says, because its host name resolves to that
    /// port.
    pub fn moved(&mut self, member: MemberId, rsl_port: u16) {
        if let Some(port) = self.ports.get_mut(&member) {
            *port = rsl_port;
        }
    }

    /// Takes a message and its announcement before the engine does. Returns whether the engine may get the
    /// message.
    pub fn admits(
        &mut self,
        now: Instant,
        view: View,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> bool {
        self.judge(now, view, from, message, announcement) != Sender::Stranger
    }

    /// Like [`admits`](Self::admits), but tells the queries of strangers from those of members.
    pub fn judge(
        &mut self,
        now: Instant,
        view: View,
        from: &Origin,
        message: &Message,
        announcement: Option<&Announcement>,
    ) -> Sender {
        if view.works() && !self.has_worked {
            self.has_worked = true;
            self.strangers.work();
        }
        let header = message.header();
        let (member, own) = (header.member, self.settled());
        let port = self.ports.get(&member).copied();
        if Announcement::fits(message) {
            self.strangers.hear(from, member, announcement, port);
        }
        if let Message::StatusResponse(response) = message
            && !self.has_worked
            && port.is_some()
        {
            let theirs = announcement.and_then(|announcement| announcement.claim.settled);
            self.strangers.compare(now, member, own, theirs.filter(|_| matches!(response.state, 1 | 2)));
        }
        // In another configuration the member may listen elsewhere.
        let port = port.filter(|_| header.configuration == self.configuration);
        let admitted = member == self.member || self.strangers.admits(now, from, member, own, port);
        if !admitted {
            return if matches!(message, Message::StatusQuery(_)) { Sender::Asker } else { Sender::Stranger };
        }
        let is_member = || self.is_at_its_address(from, member, announcement);
        let kind = match message {
            Message::StatusQuery(_) if header.configuration == self.configuration && is_member() => {
                Kind::Query
            }
            Message::StatusResponse(response) if header.configuration == self.configuration => {
                Kind::Answer(response.max_ballot)
            }
            Message::Join(_) => Kind::Invitation,
            _ => return Sender::Member,
        };
        if member != self.member {
            let claim = announcement.map(|announcement| announcement.claim);
            let heard = self.agreement.hear(&Word { member, claim, kind }, view.promised);
            self.unstored = self.unstored.or(heard.filter(|_| !self.storing));
        }
        Sender::Member
    }

    /// Whether the sender runs where this member does. Another set, or a copy of a directory, may call with the same member id.
    #[must_use]
    pub fn is_at_its_address(&self, from: &Origin, member: MemberId, word: Option<&Announcement>) -> bool {
        from.direction == Direction::Outbound
            || self.addresses.get(&member) == Some(from.address.ip())
            || word.is_some_and(|word| self.strangers.has_reached(member, word.incarnation))
    }

    /// Whether all other members of the configuration have announced this feature.
    #[must_use]
    pub fn all_have(&self, feature: u64) -> bool {
        self.ports.keys().all(|member| self.strangers.has_feature(*member, feature))
    }

    /// The other members, each with the features that it has announced last: 0 for a legacy one, `None` until it has been heard.
    pub fn features(&self) -> impl Iterator<Item = (MemberId, Option<u64>)> + '_ {
        self.ports.keys().map(|member| (*member, self.strangers.features(*member)))
    }

    /// Whether a primary may begin to have several votes in flight: all other members are connected, and have announced that
    /// they know version 7. `links` are the connections to them.
    #[must_use]
    pub fn may_pipeline(&self, links: &[PeerLink]) -> bool {
        self.all_have(Announcement::LINKS) && links.iter().all(|link| link.connected)
    }

    /// Whether the member belongs to this set as far as this replica knows, so that its checkpoints can be
    /// used.
    #[must_use]
    pub fn is_known(&self, member: MemberId) -> bool {
        self.strangers.is_known(member, self.settled())
    }

    /// Whether the member has announced the identity that this replica has. Then it is a source for a state on disk.
    #[must_use]
    pub fn is_of_this_set(&self, member: MemberId) -> bool {
        self.strangers.announced_set(member) == Some(self.settled())
    }

    /// The latest time for the next call of [`step`](Self::step), even without a message.
    #[must_use]
    pub fn deadline(&self, view: View) -> Option<Instant> {
        let due = self.agreement.deadline(view).filter(|_| !self.storing);
        due.map(|due| due.max(self.store_after))
    }

    /// The next step. The driver calls this after every message and every turn of the engine, until there is
    /// none.
    pub fn step(&mut self, now: Instant, view: View) -> Option<Step> {
        if self.storing || now < self.store_after {
            return None;
        }
        let step = self.unstored.take().map(Step::Store).or_else(|| self.agreement.turn(now, view));
        self.storing = matches!(step, Some(Step::Store(_)));
        step
    }

    /// The claim is on stable storage.
    pub fn stored(&mut self, now: Instant, claim: SetClaim) {
        self.storing = false;
        // An identity that was adopted meanwhile has been stored after this claim.
        if self.settled().is_none() {
            self.agreement.stored(now, claim);
            self.announcement.claim = claim;
        }
    }

    /// The claim could not be stored. Nobody has been told about it yet, so nothing is lost. A later step tries
    /// again.
    pub fn not_stored(&mut self, now: Instant) {
        self.storing = false;
        self.store_after = now + STORE_PAUSE;
    }

    /// The alerts for the operator. Each one appears at most once a minute.
    pub fn take_alerts(&mut self) -> Vec<IdentityAlert> {
        self.strangers.take_alerts()
    }
}
