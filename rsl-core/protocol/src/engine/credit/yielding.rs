//! Lets a member that is behind catch up with a set that works at its full capacity. The primary then admits
//! nothing for a sixth of the time, but only while that member is quick enough to gain. So a frozen or slow
//! minority never holds the set [V7-68].
//!
//! A member's *position* is the time that this replica's application took to get as far. A *cycle* is a
//! stretch of work with the pause after it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::{Gate, QUEUE_TIME};
use crate::engine::context::Context;
use crate::types::{Decree, Instant, MemberId};

/// The least time in `apply` between two entries of the history.
const HISTORY_STEP: Duration = Duration::from_millis(100);
/// How often a member's speed is measured.
const MEASURING_PERIOD: Duration = Duration::from_secs(1);
/// A member gains if it applies more than this share of what this replica could, in percent.
const GAINING_SPEED: u32 = 85;
/// A cycle has this much work for each unit of its pause.
const WORK_OVER_PAUSE: u32 = 5;
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// The wait that allows the next pause rises by this fraction of the time, so that a lasting rise of the load
/// does not end the pauses for ever.
const WAIT_CREEP: u32 = 64;

/// The progress of one member.
#[derive(Clone, Copy, Debug)]
struct Progress {
    measured_at: Instant,
    position: Duration,
    was_behind: bool,
    /// In percent of this replica's speed.
    speed: Option<u32>,
    gains_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Cycle {
    began_at: Instant,
    /// This replica's position at that time.
    position: Duration,
    is_pausing: bool,
}

impl Cycle {
    const fn begin(cx: &Context) -> Cycle {
        Cycle { began_at: cx.now, position: cx.apply_time.all, is_pausing: false }
    }

    /// When the next cycle may begin, if this one has this much work.
    fn ends_at(self, work: Duration) -> Instant {
        self.began_at + work + work / WORK_OVER_PAUSE
    }
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Yielding {
    /// Applied decrees with their positions. Every role keeps it, because the next primary needs it.
    history: VecDeque<(Decree, Duration)>,
    members: BTreeMap<MemberId, Progress>,
    cycle: Option<Cycle>,
    /// When the last pause began, and how long the oldest write had waited then.
    last_pause: Option<(Instant, Duration)>,
}

impl Yielding {
    pub(in crate::engine) fn note_position(&mut self, cx: &Context) {
        let position = cx.apply_time.all;
        let is_due =
            |(decree, last): &(Decree, Duration)| cx.executed > *decree && position >= *last + HISTORY_STEP;
        if !self.history.back().is_none_or(is_due) {
            return;
        }
        // A full history keeps its reach, and becomes coarser.
        if self.history.len() >= cx.settings.limits.lag_samples {
            self.history = self.history.iter().step_by(2).copied().collect();
        }
        self.history.push_back((cx.executed, position));
    }

    /// Returns `None` for a decree that this process has not applied.
    fn position_of(&self, cx: &Context, decree: Decree) -> Option<Duration> {
        if decree >= cx.executed {
            return Some(cx.apply_time.all);
        }
        let after = self.history.partition_point(|(known, _)| *known <= decree);
        let (first, from) = self.history[after.checked_sub(1)?];
        let (last, to) = self.history.get(after).copied().unwrap_or((cx.executed, cx.apply_time.all));
        Some(from + (to - from).mul_f64((decree.0 - first.0) as f64 / (last.0 - first.0) as f64))
    }

    pub(in crate::engine) fn begin_term(&mut self) {
        *self = Yielding { history: std::mem::take(&mut self.history), ..Yielding::default() };
    }

    /// Records the last decree that a member has applied, as of a report that has this `age`.
    pub(in crate::engine) fn on_report(
        &mut self,
        cx: &Context,
        member: MemberId,
        executed: Decree,
        age: Duration,
    ) {
        let Some(position) = self.position_of(cx, executed) else { return };
        let is_behind = cx.apply_time.all - position > QUEUE_TIME + age;
        let mut new = Progress {
            measured_at: cx.now,
            position,
            was_behind: is_behind,
            speed: None,
            gains_until: Instant(0),
        };
        let old = self.members.entry(member).or_insert(new);
        let elapsed = cx.now.since(old.measured_at);
        if elapsed < MEASURING_PERIOD {
            return;
        }
        if old.was_behind && is_behind {
            let percent = position.saturating_sub(old.position).as_micros() * 100 / elapsed.as_micros();
            let speed = u32::try_from(percent.min(200)).unwrap_or_default();
            // Progress comes in whole decrees, so one period says little.
            new.speed = Some(old.speed.map_or(speed, |earlier| earlier.midpoint(speed)));
            if new.speed > Some(GAINING_SPEED) {
                new.gains_until = cx.now + MEASURING_PERIOD * 3 / 2;
            }
        }
        *old = new;
    }

    /// Whether the primary must admit nothing now. The oldest write of the set has `waited` this long, and
    /// some write may be [pressed](super::order).
    pub(in crate::engine) fn pauses(
        &mut self,
        cx: &Context,
        gate: &Gate,
        waited: Duration,
        is_pressed: bool,
    ) -> bool {
        if self.members.values().all(|member| member.gains_until <= cx.now) {
            self.cycle = None;
            self.last_pause = None;
            return false;
        }
        let cycle = self.cycle.get_or_insert(Cycle::begin(cx));
        let applied = cx.apply_time.all - cycle.position;
        if cycle.is_pausing {
            if gate.is_empty() && cx.now >= cycle.ends_at(applied) {
                *cycle = Cycle::begin(cx);
            }
            return cycle.is_pausing;
        }

        // The first commit after a pause is idle time too, so a cycle must be long enough to afford it.
        let open = gate.open_work(cx).min(QUEUE_TIME + gate.last_commit_took());
        if applied + open < MIN_PAUSE.max(gate.last_commit_took()) * WORK_OVER_PAUSE {
            return false;
        }
        let was_idle_enough = cycle.ends_at(applied + open) <= cx.now + open;
        // A load just below the capacity would pile up. So it must first make up for the last pause.
        let has_recovered =
            self.last_pause.is_none_or(|(at, earlier)| waited <= earlier + cx.now.since(at) / WAIT_CREEP);
        if was_idle_enough || !(has_recovered || is_pressed) {
            *cycle = Cycle::begin(cx);
            return false;
        }
        cycle.is_pausing = true;
        self.last_pause = Some((cx.now, waited));
        true
    }
}
