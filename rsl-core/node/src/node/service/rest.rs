//! Tracks the time since the last digest, relative to how long that digest took, so that slow digests are taken less often [V7-49].

use std::time::Duration;

use crate::types::Instant;

/// The pause after a digest, in multiples of its duration, so that digests take a hundredth of the time.
pub(super) const ROUTINE_PAUSE: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Rest {
    /// The sequence number of the last digest, how long the digest took, and when the event loop noticed that it had finished.
    number: u64,
    took: Duration,
    since: Instant,
    /// The time of the last update.
    now: Instant,
}

impl Rest {
    /// Records a digest and its duration, if `number` is higher than that of the last recorded digest.
    pub(super) const fn update(&mut self, number: u64, took: Duration, now: Instant) {
        if number > self.number {
            (self.number, self.since) = (number, now);
        }
        (self.took, self.now) = (took, now);
    }

    /// Whether the time since the last digest is at least `times` times that digest's duration.
    pub(super) fn has_lasted(&self, times: u32) -> bool {
        self.now.since(self.since) >= self.took * times
    }
}
