//! Leadership goes to a named member: the primary proposes no request until that member has every vote, and then tells it to stand
//! for election. The election is an ordinary one, so nothing here can affect what is chosen.

use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{Destination, Effect};
use super::input::Origin;
use crate::types::{Instant, MemberId, Position, RareBranch};
use crate::wire::{Header, Message, Signal};

/// The longest time for which requests wait for a successor.
const PATIENCE: Duration = Duration::from_secs(1);
/// A preferred member asks for leadership when it has followed one primary for this long, and again after each further minute.
const STEADY: Duration = Duration::from_secs(10);
const ASK_AGAIN: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The member that an operator has named since the last step.
    pub(super) wanted: Option<MemberId>,
    successor: Option<Successor>,
    /// This replica asks for leadership by itself.
    pub(super) is_preferred: bool,
    /// When it does so next.
    asks_at: Option<Instant>,
}

#[derive(Debug)]
struct Successor {
    member: MemberId,
    until: Instant,
    /// The newest vote when it was last told to stand.
    told: Option<Position>,
}

impl Handover {
    /// Whether queued requests have to wait.
    pub(super) const fn holds_requests(&self) -> bool {
        self.successor.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.successor.as_ref().map(|successor| successor.until)
    }

    pub(super) const fn role_changed(&mut self) {
        (self.successor, self.asks_at) = (None, None);
    }
}

impl Engine {
    /// It tells nothing that a restart could forget, so it does not wait for the log.
    pub(super) fn signal(&mut self, to: Destination, signal: Signal) {
        let message = Message::StatusQuery(signal.mark(self.own_header(self.promised)));
        self.out.push(Effect::Send { to, message, after: None });
    }

    /// Only a signal under the promised ballot counts.
    pub(super) fn on_signal(&mut self, from: &Origin, header: &Header, signal: Signal) {
        let is_current = header.configuration == self.configuration.number && header.ballot == self.promised;
        if !is_current || !self.is_peer(header.member, from) {
            return;
        }
        let is_from_owner = header.member == self.promised.member;
        match signal {
            Signal::Busy if is_from_owner => self.postpone_election(),
            Signal::TakeOver if is_from_owner && header.decree == self.accepted.decree() => {
                RareBranch::TookOver.reached();
                self.attempt_promotion(PATIENCE / 2);
            }
            Signal::Subscribe => self.on_subscribe(header.member),
            Signal::Named => self.hand_over_to(header.member),
            Signal::Preferred if !self.handover.is_preferred => self.hand_over_to(header.member),
            Signal::Busy | Signal::TakeOver | Signal::Preferred => {}
        }
    }

    fn hand_over_to(&mut self, member: MemberId) {
        let leads = self.role == Role::Primary && self.proposer.is_primary && !self.proposer.relinquishing;
        if leads && self.handover.successor.is_none() && self.is_voter(member) && self.follows(member) {
            tracing::info!(%member, "leadership is handed over");
            self.handover.successor = Some(Successor { member, until: self.now + PATIENCE, told: None });
            self.give_up_lease();
        }
    }

    pub(super) fn run_handover(&mut self) {
        match self.handover.wanted.take() {
            Some(member) if member == self.settings.member => self.ask_for_leadership(Signal::Named),
            Some(member) => self.hand_over_to(member),
            None => {}
        }
        if self.handover.is_preferred && self.role == Role::Secondary {
            let asks_at = *self.handover.asks_at.get_or_insert(self.now + STEADY);
            if self.now >= asks_at && self.passed.0 - self.executed.0 <= 1 && !self.checkpoints.is_saving() {
                self.handover.asks_at = Some(self.now + ASK_AGAIN);
                self.ask_for_leadership(Signal::Preferred);
            }
        }
        let Some(successor) = &mut self.handover.successor else { return };
        let (member, newest) = (successor.member, self.accepted.position());
        let acknowledged = self.peers.get(&member).and_then(|peer| peer.vote).map(|vote| vote.decree);
        if self.now >= successor.until {
            self.handover.successor = None;
            tracing::warn!(%member, "this member has not taken over: it is busy, declines to lead, or runs an earlier release");
        } else if self.proposer.outstanding.is_empty()
            && acknowledged == Some(newest.decree)
            && successor.told.replace(newest) != Some(newest)
        {
            self.signal(Destination::Peer(member), Signal::TakeOver);
        }
    }

    pub(super) fn ask_for_leadership(&mut self, signal: Signal) {
        if self.role == Role::Secondary && self.votes && self.peers.contains_key(&self.promised.member) {
            self.signal(Destination::Peer(self.promised.member), signal);
        }
    }
}
