//! Decides how much a secondary sends to the primary: a few batches that have no place in the log yet, each
//! with one portion of the credit. The other writes wait at the secondary [V7-68].

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::credit::{LinkCredit, Load, PORTIONS, QUEUE_TIME, Ramp, portion_of, queue_time_for};

/// What a secondary has learned about the way to its primary, during one term.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The quickest receipt for a batch.
    round_trip: Option<Duration>,
    /// How long the last batch waited from its receipt until it was placed or refused.
    wait_at_primary: Duration,
    ramp: Ramp,
    link: LinkCredit,
}

impl Window {
    /// The size of a batch whose first write has this `timeout`.
    pub(super) fn portion(&self, cx: &Context, timeout: Duration) -> Load {
        let round_trip = self.round_trip.unwrap_or_default();
        Load {
            work: portion_of(cx, queue_time_for(timeout) + round_trip * 2),
            count: self.ramp.credit(cx.now, round_trip),
            bytes: self.link.credit(cx.now) / u64::from(PORTIONS / 2),
        }
    }

    /// Records the first receipt for a batch, which `took` this long. `bytes` were unconfirmed with it.
    pub(super) fn on_receipt(&mut self, cx: &Context, bytes: u64, took: Duration) {
        let round_trip = self.round_trip.map_or(took, |known| known.min(took));
        self.round_trip = Some(round_trip);
        // The batches of a window have twice the link's credit, so that a steady load needs only one.
        self.link.on_trip(cx.now, bytes, took, round_trip * 2 + QUEUE_TIME / 2);
    }

    pub(super) const fn wait_at_primary(&self) -> Duration {
        self.wait_at_primary
    }

    pub(super) const fn on_settled(&mut self, waited: Duration) {
        self.wait_at_primary = waited;
    }

    /// Records the commit of a batch with `count` writes.
    pub(super) fn on_committed(&mut self, cx: &Context, count: u64) {
        self.ramp.on_trip(cx.now, self.round_trip.unwrap_or_default(), count);
    }
}
