//! The invariants of the members' reports, and the calls that check the decisions that rest on them.

use super::Service;
use crate::node::context::Context;
use crate::types::Instant;

impl Service {
    pub(crate) fn check_invariants(&self, cx: &Context, now: Instant) {
        let Some(traits) = cx.state.service.traits.get() else {
            assert!(self.heard.is_empty() && self.sent.is_empty(), "only a `Replicated` has reports [V7-49]");
            return;
        };
        self.repairing.check_invariants(cx);
        self.judging.check_invariants(cx, now);
        self.comparison.check_invariants();
        // The other decisions follow a change of the members only in the next turn.
        if self.needs_evaluation {
            return;
        }
        assert!(self.askers.is_empty(), "a member that asks for a report gets one [V7-49]");
        assert!(cx.are_members(self.heard.keys()), "a report of the service ends with its member");
        if cx.settings.engine.is_witness {
            assert!(!cx.core.status().saving, "a witness saves no checkpoint [V7-72]");
            return;
        }
        self.check_due_version(cx, traits.version);
        self.check_rollout(cx, traits.version);
        self.delegation.check_invariants(cx);
    }
}
