//! Tells the engine when the application pauses, so that it does not take the backlog for an
//! overload [V7-68].

use std::time::Duration;

use super::context::Context;
use crate::engine::Event;
use crate::types::Instant;

/// The time between two looks at the application, each of which takes locks of its thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// As last reported to the engine.
    is_paused: bool,
    check_at: Instant,
}

impl Pauses {
    pub(super) fn watch(&mut self, cx: &mut Context, now: Instant) {
        if now < self.check_at || !cx.core.has_unapplied_writes() {
            return;
        }
        self.check_at = now + CHECK_INTERVAL;
        let is_paused = is_paused(cx);
        if self.is_paused != is_paused {
            self.is_paused = is_paused;
            cx.events.insert(0, Event::ExecutionPaused(is_paused));
        }
    }
}

fn is_paused(cx: &Context) -> bool {
    let state = &cx.state;
    let is_digesting = || {
        let applied = state.service.applied.lock();
        applied.digest_handled_at < applied.digest_requested_at
    };
    cx.lag.is_catching_up(state.progress.finished()) || state.order.lock().waits_for_save() || is_digesting()
}
