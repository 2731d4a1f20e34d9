//! The time since this member's last digest, in multiples of that digest's duration. It keeps slow digests rare [V7-49].

use std::time::Duration;

use crate::shared::Applied;
use crate::types::Instant;

#[derive(Debug, Default)]
pub(super) struct Rest {
    /// The number of the last digest, how long it took, and when the loop noticed its end.
    count: u64,
    took: Duration,
    since: Instant,
    /// The time of the last update.
    now: Instant,
}

impl Rest {
    pub(super) const fn update(&mut self, applied: &Applied, now: Instant) {
        if self.count != applied.digest_count {
            (self.count, self.took, self.since) = (applied.digest_count, applied.digest_took, now);
        }
        self.now = now;
    }

    /// Whether the last digest has been over for `times` as long as it took.
    pub(super) fn has_lasted(&self, times: u32) -> bool {
        self.now.since(self.since) >= self.took * times
    }
}
