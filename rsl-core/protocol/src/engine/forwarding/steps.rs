//! Tells a steady load from one that comes in long *steps*. A step is one batch in `apply`, or the wait from
//! one commit to the next, or the work of callers that nothing limits.
//!
//! Beside long steps, a delay does not show that the set is overloaded. A job that awaits its answers, such
//! as an import, takes all the time that the other writes leave. Writes that are held back only make it
//! quicker, and may never get their turn. And a slow disk commits no more if it gets less [V7-68].

use std::time::Duration;

use crate::engine::context::Context;
use crate::types::Instant;

/// A step is long if fewer than this many fit into the majority timeout. The portions that a limit releases
/// are shorter.
const STEPS_PER_TIMEOUT: u32 = 8;
/// Each long step earns this many times its length in credit, which runs out with the time.
const CREDIT_PER_STEP: u32 = 8;
/// The steps count once the credit exceeds this many majority timeouts, so a few short ones do not.
const MIN_CREDIT: u32 = 2;
/// They then count for at most this many times the length of the last one.
const MEMORY: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Steps {
    credit_ends_at: Instant,
    /// The first long step since the credit last ran out, and the end of the last one.
    first_began_at: Instant,
    first_ended_at: Instant,
    last_ended_at: Instant,
}

impl Steps {
    /// Records a step that has just ended.
    pub(super) fn note(&mut self, cx: &Context, took: Duration) {
        let timeout = cx.majority_timeout();
        if took <= timeout / STEPS_PER_TIMEOUT {
            return;
        }
        if self.credit_ends_at < cx.now {
            self.first_began_at = cx.now - took;
            self.first_ended_at = cx.now;
        }
        self.last_ended_at = cx.now;
        let earned = self.credit_ends_at.max(cx.now) + took * CREDIT_PER_STEP;
        let most = cx.now + timeout * MIN_CREDIT + took * MEMORY;
        self.credit_ends_at = self.credit_ends_at.max(earned.min(most));
    }

    /// Whether long steps can explain a delay that has lasted `since` then. Later ones must have continued
    /// for a while, because a single stall during an overload causes some too.
    pub(super) fn explain_delay(&self, cx: &Context, since: Instant) -> bool {
        let timeout = cx.majority_timeout();
        let have_continued = self.last_ended_at.since(self.first_ended_at) > timeout;
        self.credit_ends_at > cx.now + timeout * MIN_CREDIT
            && (self.first_began_at <= since || have_continued)
    }
}
