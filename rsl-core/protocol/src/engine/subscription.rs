//! A secondary's subscription to its primary. A legacy primary, or one of an earlier release, does not answer the request for it.
//!
//! A subscriber gets [pulses](super::pulses) that need no disk, hears at once what is chosen, takes turns with the others to save
//! checkpoints, and can [forward](super::forwarding) requests.

use std::time::Duration;

use super::core::{Engine, Role};
use super::effect::{Destination, Effect};
use super::input::Origin;
use super::timers::RESEND_INTERVAL;
use crate::types::{Ballot, Decree, Instant, MemberId, Position};
use crate::wire::{Follows, Parcel, Prepare, Pulse, Signal};

/// The pause after the first request for a subscription. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// A primary that leaves so many requests without an answer is taken for one that does not know them.
const ATTEMPTS: u32 = 7;

/// The time of one primary: a configuration and a ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) configuration: u32,
    pub(super) ballot: Ballot,
}

/// What a secondary knows of one term.
#[derive(Debug, Default)]
pub(super) struct Subscription {
    term: Term,
    /// The newest pulse, and when it came.
    pulse: Option<(Pulse, Instant)>,
    /// The requests since then, and when the next one may leave.
    attempts: u32,
    asks_at: Instant,
    /// The connection to the primary has closed since the last pulse.
    pub(super) is_closed: bool,
}

impl Engine {
    pub(super) const fn term(&self) -> Term {
        Term { configuration: self.configuration.number, ballot: self.promised }
    }

    /// The newest pulse of the present term, and when it came.
    pub(super) fn last_pulse(&self) -> Option<(Pulse, Instant)> {
        self.subscription.pulse.filter(|_| self.subscription.term == self.term())
    }

    /// It tells nothing that a restart could forget, so it does not wait for the log.
    pub(super) fn send_parcel(&mut self, to: MemberId, parcel: &Parcel) {
        let message = parcel.message(&self.own_header(self.promised));
        self.out.push(Effect::Send { to: Destination::Peer(to), message, after: None });
    }

    /// Only a parcel of the present term counts.
    pub(super) fn on_parcel(&mut self, from: &Origin, carrier: &Prepare) {
        let sender = carrier.header.member;
        let Ok((ballot, parcel)) = Parcel::decode(&carrier.cookie) else {
            return self.warn_about(
                from,
                sender,
                "a message was dropped: it is malformed, or of a later release",
            );
        };
        let is_current =
            carrier.header.configuration == self.configuration.number && ballot == self.promised.id;
        if !is_current || !self.is_peer(sender, from) || self.role == Role::Inactive {
            return;
        }
        match parcel {
            Parcel::Follows(follows) if self.role == Role::Primary => self.on_follows(sender, &follows),
            Parcel::Writes(id, requests) if self.role == Role::Primary => {
                self.on_writes(sender, id, requests)
            }
            _ if sender != self.promised.member => {}
            Parcel::Pulse(pulse) => self.on_pulse(pulse),
            Parcel::Chosen(decree) => self.hear_chosen(Position::new(decree, self.promised)),
            receipt => self.on_receipt(receipt),
        }
    }

    fn on_pulse(&mut self, pulse: Pulse) {
        if self.last_pulse().is_some_and(|(last, _)| last.at >= pulse.at) {
            return;
        }
        let asks_at = self.now + 2 * self.pulse_interval();
        self.subscription = Subscription {
            term: self.term(),
            pulse: Some((pulse, self.now)),
            asks_at,
            ..Subscription::default()
        };
        self.heard_primary();
        if pulse.chosen > Decree::ZERO {
            self.hear_chosen(Position::new(pulse.chosen, self.promised));
        }
        self.checkpoints.has_turn = pulse.may_save;
        if self.role != Role::Secondary {
            return;
        }
        let rests = self.accepted.position() == Position::new(pulse.accepted, self.promised)
            && self.log.all_durable()
            && self.acceptor.acknowledged_at.is_some()
            && self.acceptor.accept_messages
            && !self.lacks_state
            && !self.needs_vote();
        if rests {
            self.acceptor.acknowledged_at = Some(self.now);
        }
        let follows = Follows {
            at: pulse.at,
            rests_at: if rests { pulse.accepted } else { Decree::ZERO },
            lease: self.grant_lease(pulse.asks_for_lease),
            wants_to_save: self.wants_turn(),
            payload: self.acceptor.vote_payload,
        };
        self.send_parcel(self.promised.member, &Parcel::Follows(follows));
    }

    /// Whether the primary has been asked in vain, and is still heard.
    pub(super) fn primary_gives_no_pulses(&self) -> bool {
        let Subscription { term, pulse, attempts, .. } = self.subscription;
        term == self.term() && pulse.is_none() && attempts >= ATTEMPTS && self.role == Role::Secondary
    }

    /// When to ask the primary for a subscription: in a new term, and when its pulses have ended.
    pub(super) fn subscription_deadline(&self) -> Option<Instant> {
        let by_setting = self.election.is_fast || self.checkpoints.takes_turns || self.lease.is_on();
        let is_wanted = self.forwarder.has_writes() || (by_setting && !self.primary_gives_no_pulses());
        let follows = self.role == Role::Secondary
            && self.accepted.ballot() == self.promised
            && self.peers.contains_key(&self.promised.member)
            && self.version.has_primary_cookie();
        let is_new = self.subscription.term != self.term();
        (is_wanted && follows).then_some(if is_new { self.now } else { self.subscription.asks_at })
    }

    pub(super) fn run_subscription(&mut self) {
        if self.stopped || self.subscription_deadline().is_none_or(|at| self.now < at) {
            return;
        }
        if self.subscription.term != self.term() {
            self.subscription = Subscription { term: self.term(), ..Subscription::default() };
        }
        let Subscription { attempts, asks_at, .. } = &mut self.subscription;
        *asks_at = self.now + RESEND_INTERVAL.min(FIRST_PAUSE * (1 << ATTEMPTS.min(*attempts)));
        *attempts = attempts.saturating_add(1);
        self.signal(Destination::Peer(self.promised.member), Signal::Subscribe);
    }
}
