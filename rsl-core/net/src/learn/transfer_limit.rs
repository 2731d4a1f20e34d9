//! The time limit of a transfer: a fixed time plus a minimum rate, so that a slow client cannot occupy a thread
//! forever.

use std::time::{Duration, Instant};

use crate::wire::admin::Request;

/// The time that an application has before the first bytes of its state.
const PREPARING: Duration = Duration::from_secs(300);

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

    /// The same limit for the answer to `request`. An application may prepare the copy of its state for a while.
    pub(super) fn of_answer_to(self, request: &Request) -> TransferLimit {
        let extra = if matches!(request, Request::State(_)) { PREPARING } else { Duration::ZERO };
        TransferLimit { grace: self.grace.saturating_add(extra), ..self }
    }

    /// Whether time is left after `bytes` bytes were transferred.
    pub(super) fn allows(&self, bytes: u64) -> bool {
        self.started.elapsed() < self.grace.saturating_add(Duration::from_secs(bytes / self.rate))
    }
}
