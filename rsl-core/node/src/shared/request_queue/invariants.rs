//! The invariants of the queue of requests, and the values that those of other parts need.

use super::RequestQueue;

impl RequestQueue {
    pub(in crate::shared) fn check_invariants(&self) {
        let state = self.state.lock();
        assert!(state.open == self.is_open(), "readers see whether the queue is open [PROTO-128]");
        let is_empty = state.requests.is_empty() && state.waiting.is_empty();
        assert!(state.open || is_empty, "a demotion aborts all waiting requests [PROTO-131]");
        assert!(!state.stopped || state.requests.is_empty(), "a shutdown aborts them too [PROTO-168]");
        let has_last = state.requests.last().is_some_and(|request| request.last_decree);
        assert!(!has_last || state.draining, "no request is accepted after the last decree [API-74]");
    }

    /// The number of waiting requests at which a submitter wakes the loop.
    pub(crate) fn wakes_at(&self) -> usize {
        self.state.lock().wanted
    }

    /// The maximum length of a log entry that all members accept.
    pub(crate) fn limit(&self) -> u64 {
        self.state.lock().limit
    }
}
