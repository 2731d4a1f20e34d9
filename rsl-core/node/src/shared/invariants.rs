//! The invariants of what the threads of a node share. The other threads may run during the check.

use super::NodeState;

impl NodeState {
    pub(crate) fn check_invariants(&self) {
        let progress = &self.progress;
        // Both decrees only rise, so the one that must be the lower is read first.
        let finished = progress.finished();
        let executed = progress.executed();
        assert!(finished <= executed, "a decree is finished only after it has begun [PROTO-136]");
        assert!(executed <= progress.finished().next(), "one decree is executed at a time [PROTO-137]");
        self.request_queue.check_invariants();
        self.order.lock().check_jobs(self);

        let Some(traits) = self.service.traits.get() else { return };
        let has_state = !progress.lacks_state();
        let applied = self.service.applied.lock();
        assert!(applied.rules.version <= traits.version, "no build applies a later version [V7-53]");
        if has_state {
            let reached = progress.executed().max(self.stored.skips_through());
            assert!(applied.decree <= reached, "the state has only what was executed or loaded");
            applied.check_invariants();
        }
    }
}
