//! The invariants of the batching delay, as ADR 0013 states them.

use super::{BatchDelay, MAX_CLIENT_WAIT, MAX_SKIPPED_WAITS, MAX_VOTE_TIMEOUT, Phase};
use crate::engine::Role;
use crate::shared::RequestQueue;
use crate::types::Instant;

impl BatchDelay {
    pub(crate) fn check_invariants(&self, now: Instant, request_queue: &RequestQueue) {
        assert!(self.waits_to_skip <= MAX_SKIPPED_WAITS, "the wait for the clients is tried again");
        let is_stable = matches!(self.role, Role::Primary | Role::Secondary);
        match self.phase {
            Phase::Idle => assert!(request_queue.wakes_at() <= 1, "a single request is proposed at once"),
            Phase::Due => {}
            Phase::Voting { until } => {
                assert!(is_stable, "only a primary or a secondary waits for a commit");
                assert!(until <= now + MAX_VOTE_TIMEOUT, "a vote in flight delays the next one briefly");
                assert!(self.is_pipelining || self.early_send_at.is_none(), "only linked votes overlap");
            }
            Phase::AwaitingClients { wanted, until } => {
                assert!(is_stable, "only a primary or a secondary waits for its clients");
                assert!(until <= now + MAX_CLIENT_WAIT, "the wait for the clients is capped");
                assert!(request_queue.wakes_at() <= wanted, "the awaited clients end the wait");
            }
        }
    }
}
