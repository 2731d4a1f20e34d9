//! Read leases: a primary reads without a question while a majority has said that it helps to elect nobody else.
//!
//! This is the only rule that relies on clocks. The primary counts from before its heartbeat left, and uses four fifths of the time. So
//! each clock may run a tenth too fast or too slow, but none may stand still. A member that starts has forgotten what it has
//! granted, and so waits for one lease.

use std::time::Duration;

use super::context::Context;
use super::heartbeats::Heartbeats;
use crate::types::Instant;
use crate::wire::HeartbeatResponse;

#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The end of what an earlier run may have granted, and of what this one has.
    forgotten_until: Instant,
    granted_until: Instant,
    /// Answers to heartbeats up to this one grant nothing.
    given_up: Instant,
}

impl Lease {
    pub(super) fn new(length: Option<Duration>, now: Instant) -> Lease {
        Lease { forgotten_until: now + length.unwrap_or_default(), ..Lease::default() }
    }

    /// Until when this replica neither promises nor stands for election, if it is bound at present.
    pub(super) fn bound_until(&self, cx: &Context) -> Option<Instant> {
        let until = self.forgotten_until.max(self.granted_until);
        (cx.now < until && !cx.decides_alone()).then_some(until)
    }

    /// Answers the newest heartbeat, and returns what it grants.
    pub(super) fn grant(&mut self, cx: &Context, is_asked: bool) -> Duration {
        let length = cx.settings.read_lease.filter(|_| is_asked && cx.votes).unwrap_or_default();
        self.granted_until = cx.now + length;
        length
    }

    /// The primary that has decided a change of the configuration has no lease any more.
    pub(super) const fn configuration_changed(&mut self, cx: &Context) {
        self.granted_until = cx.now;
    }

    /// Answers to the heartbeats up to this one grant nothing.
    pub(super) const fn void_until(&mut self, heartbeat: Instant) {
        self.given_up = heartbeat;
    }

    /// Until when the primary may rely on this answer.
    pub(super) fn end_of(
        &self,
        cx: &Context,
        heartbeats: &Heartbeats,
        response: &HeartbeatResponse,
    ) -> Instant {
        let counts = response.at > self.given_up && response.at <= heartbeats.last_sent();
        let length = response.lease.min(cx.settings.read_lease.unwrap_or_default());
        if counts { response.at + length * 4 / 5 } else { Instant(0) }
    }
}

/// The end of the lease that a majority has granted, unless it is over. The primary itself grants `length`.
pub(super) fn majority_lease(cx: &Context, heartbeats: &Heartbeats, length: Duration) -> Option<Instant> {
    let mut ends: Vec<Instant> = heartbeats.lease_ends(cx).collect();
    ends.push(cx.now + length);
    ends.sort_unstable();
    ends.into_iter().rev().nth(cx.others_needed()).filter(|until| cx.now < *until)
}
