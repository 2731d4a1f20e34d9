//! Predicts how long a write will take once it is admitted, so that one that would come too late is refused
//! before it costs the set anything [V7-68].
//!
//! A prediction can err. So it counts only under *strain*, which begins when a write has used two thirds of
//! its timeout, and lasts while writes fail. A load that stays away from its timeouts is never refused.

use std::time::Duration;

use crate::engine::context::Context;
use crate::types::{Decree, Instant};

/// How long strain lasts after its last sign.
const STRAIN_LASTS: Duration = Duration::from_secs(2);

/// A committed decree whose wait for the application is being measured.
#[derive(Clone, Copy, Debug)]
struct Probe {
    decree: Decree,
    /// The time in `apply` until its commit.
    applied: Duration,
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Lateness {
    probe: Option<Probe>,
    /// The result of the last probe, and the highest recent one.
    last_lag: Duration,
    recent_lag: Duration,
    /// How long the last own batch took until its commit, without its wait at the primary.
    commit_took: Duration,
    strained_until: Instant,
}

impl Lateness {
    /// Called when a decree with requests is committed.
    pub(in crate::engine) fn on_committed(&mut self, cx: &Context) {
        self.update(cx);
        self.probe.get_or_insert(Probe { decree: cx.passed, applied: cx.apply_time.all });
    }

    pub(in crate::engine) const fn on_own_commit(&mut self, took: Duration) {
        self.commit_took = took;
    }

    pub(in crate::engine) fn update(&mut self, cx: &Context) {
        if let Some(probe) = self.probe.take_if(|probe| probe.decree <= cx.executed) {
            self.last_lag = cx.apply_time.all - probe.applied;
            self.recent_lag = self.last_lag.max(self.recent_lag * 3 / 4);
        }
    }

    /// The time in `apply` from a commit to its answers. A save or a long read does not count, because it may
    /// end at any moment.
    pub(in crate::engine) fn lag(&self, cx: &Context) -> Duration {
        if cx.execution_is_idle() {
            return Duration::ZERO;
        }
        self.probe.map_or(Duration::ZERO, |probe| cx.apply_time.all - probe.applied).max(self.last_lag)
    }

    pub(in crate::engine) fn is_strained(&self, now: Instant) -> bool {
        now < self.strained_until
    }

    /// Records that a write has timed out or was refused.
    pub(in crate::engine) fn on_failure(&mut self, now: Instant) {
        self.strained_until = now + STRAIN_LASTS;
    }

    /// Looks for strain in the first waiting write, which has this `timeout`.
    pub(in crate::engine) fn on_waiting(&mut self, cx: &Context, waited: Duration, timeout: Duration) {
        if waited.max(self.lag(cx)) > timeout / 3 * 2 {
            self.on_failure(cx.now);
        }
    }

    /// The time that a write with this `timeout` must have left at its admission. If writes `are_held`, it
    /// will find the log full. A new write is not refused for that alone, because only a write that is sent
    /// can correct the figures.
    pub(in crate::engine) fn time_needed(&self, cx: &Context, timeout: Duration, are_held: bool) -> Duration {
        if !self.is_strained(cx.now) {
            return Duration::ZERO;
        }
        let lag = self.lag(cx);
        let in_full_log =
            if are_held { (self.commit_took + self.recent_lag.max(lag)) * 5 / 4 } else { Duration::ZERO };
        in_full_log.min(timeout / 4 * 3).max(lag * 9 / 8)
    }
}
