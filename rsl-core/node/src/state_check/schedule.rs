//! Tracks the time since the last digest, relative to how long that digest took, so that slow digests are
//! taken less often [V7-49].

use std::time::Duration;

use super::MIN_DIGEST_PAUSE;
use crate::types::Instant;

/// The pause between routine digests, as a multiple of the last digest's duration. Digests thus take about 1%
/// of the time.
pub(crate) const ROUTINE_PAUSE: u32 = 100;
/// The pause while a member waits for a digest. It exceeds the members' own minimum pause, so that no member
/// skips the next digest.
pub(crate) const AWAITED_PAUSE: u32 = 2 * MIN_DIGEST_PAUSE;

#[derive(Debug, Default)]
pub(crate) struct DigestSchedule {
    /// `number` is the sequence number of the last digest, `took` is how long it took to compute, and `since`
    /// is when the event loop saw it finish.
    number: u64,
    took: Duration,
    since: Instant,
    /// The time of the last update.
    now: Instant,
}

impl DigestSchedule {
    /// Records how long the last digest took. If its sequence number `number` is new, also records `now` as
    /// the time at which it finished.
    pub(crate) const fn update(&mut self, number: u64, took: Duration, now: Instant) {
        if number > self.number {
            self.number = number;
            self.since = now;
        }
        self.took = took;
        self.now = now;
    }

    /// Whether the time since the last digest is at least `times` times that digest's duration.
    pub(crate) fn has_lasted(&self, times: u32) -> bool {
        self.now.since(self.since) >= self.took * times
    }
}
