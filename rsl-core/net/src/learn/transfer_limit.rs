//! The time limit of a transfer. It starts at a fixed value and grows with the bytes transferred. This
//! enforces a minimum rate, so that a slow client cannot occupy a thread forever.

use std::time::{Duration, Instant};

/// The time limit of a transfer [HARD-18].
#[derive(Clone, Copy, Debug)]
pub(super) struct TransferLimit {
    started: Instant,
    grace: Duration,
    rate: u64,
}

impl TransferLimit {
    /// Starts the time limit: `grace`, plus one second for every `rate` bytes.
    pub(super) fn new(grace: Duration, rate: u64) -> TransferLimit {
        TransferLimit { started: Instant::now(), grace, rate: rate.max(1) }
    }

    /// Extends the time limit by `time`. Use this for delays that were not spent waiting for the peer.
    pub(super) const fn extend(&mut self, time: Duration) {
        self.grace = self.grace.saturating_add(time);
    }

    /// Whether time is left after `bytes` bytes were transferred.
    pub(super) fn allows(&self, bytes: u64) -> bool {
        self.started.elapsed() < self.grace.saturating_add(Duration::from_secs(bytes / self.rate))
    }
}
