//! The invariants of a `Replicated`'s state, which hold after every load and every decree that has succeeded.

use super::Core;
use crate::replicated::ByteApplication;
use crate::shared::ServiceState;

impl<A: ByteApplication> Core<A> {
    /// Checks the state on the thread that has just changed it. Only the simulator and this project's tests
    /// call it.
    ///
    /// # Panics
    /// If an invariant is broken.
    #[doc(hidden)]
    pub fn check_invariants(&self, service: &ServiceState) {
        let state = self.state.read();
        assert!(!state.is_torn, "a complete batch can be read");
        assert!(self.version() >= state.rules.version, "writes may use the version of the set [V7-53]");
        let skipped = &state.rules.skipped;
        assert!(skipped.is_sorted_by(|one, next| one < next), "each skip is recorded once, in order [V7-52]");
        assert!(
            skipped.last().is_none_or(|skip| skip.decree <= state.decree),
            "only a past skip is recorded"
        );
        state.check_notes();
        self.recent.check_invariants(state.decree);
        self.clients.read().check_invariants();

        let applied = service.applied.lock();
        assert!((applied.decree, applied.time) == (state.decree, state.time), "the loop knows the position");
        assert!(applied.rules == state.rules, "the loop knows the version and the skips [V7-53]");
    }
}
