//! Read leases: a primary reads without a question while a majority has said that it helps to elect nobody else.
//!
//! This is the only rule that relies on clocks. The primary counts from before its pulse left, and uses four fifths of the time. So
//! each clock may run a tenth too fast or too slow, but none may stand still. A member that starts has forgotten what it has
//! granted, and so waits for one lease.

use std::time::Duration;

use super::core::Engine;
use crate::types::Instant;
use crate::wire::Follows;

#[derive(Debug, Default)]
pub(super) struct Lease {
    /// What this replica grants. Without it, it asks for none either.
    pub(super) length: Option<Duration>,
    /// The end of what an earlier run may have granted, and of what this one has.
    forgotten_until: Instant,
    pub(super) granted_until: Instant,
    /// Answers to pulses up to this one grant nothing.
    given_up: Instant,
}

impl Lease {
    pub(super) fn new(length: Option<Duration>, now: Instant) -> Lease {
        Lease { length, forgotten_until: now + length.unwrap_or_default(), ..Lease::default() }
    }

    pub(super) const fn is_on(&self) -> bool {
        self.length.is_some()
    }
}

impl Engine {
    /// Until when this replica neither promises nor stands for election, if it is bound at present.
    pub(super) fn bound_until(&self) -> Option<Instant> {
        let until = self.lease.forgotten_until.max(self.lease.granted_until);
        (self.now < until && !self.decides_alone()).then_some(until)
    }

    /// Answers the newest pulse, and returns what it grants.
    pub(super) fn grant_lease(&mut self, is_asked: bool) -> Duration {
        let length = self.lease.length.filter(|_| is_asked && self.votes).unwrap_or_default();
        self.lease.granted_until = self.now + length;
        length
    }

    pub(super) fn asks_for_lease(&self) -> bool {
        self.lease.is_on() && !self.proposer.relinquishing && !self.handover.holds_requests()
    }

    /// Frees the secondaries, so that they can elect a successor. The caller has made `asks_for_lease` false.
    pub(super) fn give_up_lease(&mut self) {
        if self.lease.is_on() {
            self.pulses.subscribers.values_mut().for_each(|known| known.lease_until = Instant(0));
            self.pulse();
            self.lease.given_up = self.pulses.last;
        }
    }

    /// Until when the primary may rely on this answer.
    pub(super) fn lease_end(&self, follows: &Follows) -> Instant {
        let counts = follows.at > self.lease.given_up && follows.at <= self.pulses.last;
        let length = follows.lease.min(self.lease.length.unwrap_or_default());
        if counts { follows.at + length * 4 / 5 } else { Instant(0) }
    }

    /// Until when nothing can be chosen that this replica does not know, if that holds at present.
    pub(super) fn lease_until(&self) -> Option<Instant> {
        let length =
            self.lease.length.filter(|_| self.asks_for_lease() && self.is_established() && !self.stopped)?;
        let voters = self.pulses.subscribers.iter().filter(|(member, _)| self.is_voter(**member));
        let mut ends: Vec<Instant> = voters.map(|(_, known)| known.lease_until).collect();
        ends.push(self.now + length);
        ends.sort_unstable();
        ends.into_iter().rev().nth(self.others_needed()).filter(|until| self.now < *until)
    }
}
