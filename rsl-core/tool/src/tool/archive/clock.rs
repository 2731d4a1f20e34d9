//! The archiver's clock, and how far retention believes it.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rsl_core_node::replicated::Time;
use serde::{Deserialize, Serialize};

/// Clocks that differ by less than this agree.
pub(super) const TOLERANCE: Duration = Duration::from_secs(60);
/// A date is believed when the clock has gone on from it for this long, or for all of `--keep`.
const PROBATION: Duration = Duration::from_secs(86_400);

/// A reading of the wall clock, which may be wrong, and of the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) wall: SystemTime,
    pub(super) steady: Instant,
}

pub(super) type Clock = Arc<dyn Fn() -> Now + Send + Sync>;

pub(super) fn system_clock() -> Clock {
    Arc::new(|| Now { wall: SystemTime::now(), steady: Instant::now() })
}

/// What a [`Calendar`] hands to the next run, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Dates {
    pub(super) believed: u64,
    pub(super) doubted: Option<u64>,
}

/// The date by which bases expire. A clock that leaps ahead for a moment would let all of them expire at
/// once, so a leap counts only when a member's clock or the next day bears it out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Calendar {
    believed: Now,
    /// The first reading after a leap.
    doubted: Option<SystemTime>,
}

impl Calendar {
    /// Without `dates`, nothing speaks against the clock.
    pub(super) fn new(dates: Option<Dates>, now: Now) -> Calendar {
        let wall = dates.map_or(now.wall, |dates| Time(dates.believed).system());
        let doubted = dates.and_then(|dates| dates.doubted).map(|doubted| Time(doubted).system());
        Calendar { believed: Now { wall, ..now }, doubted }
    }

    /// Returns the date, which is never after `now`. A leap that costs less than a quarter of `keep` is
    /// believed, as is the pause between two daily runs.
    pub(super) fn advance(&mut self, now: Now, keep: Duration) -> SystemTime {
        let mut expected = self.believed.wall + now.steady.duration_since(self.believed.steady);
        let probation = PROBATION.min(keep);
        if let Some(doubted) = self.doubted.take_if(|doubted| now.wall >= *doubted + probation) {
            expected = expected.max(doubted + probation);
        }
        if now.wall <= expected + TOLERANCE.max(keep / 4) {
            // A clock that is behind for a moment must not make the right date look like a leap.
            expected = expected.max(now.wall);
            self.doubted = None;
        } else if self.doubted.is_none_or(|doubted| now.wall < doubted) {
            self.doubted = Some(now.wall);
        }
        self.believed = Now { wall: expected, ..now };
        expected.min(now.wall)
    }

    pub(super) const fn is_in_doubt(&self) -> bool {
        self.doubted.is_some()
    }

    /// Believes the clock if that of another machine agrees with it.
    pub(super) fn compare(&mut self, now: Now, other: SystemTime) {
        if now.wall <= other + TOLERANCE && other <= now.wall + TOLERANCE {
            *self = Calendar { believed: now, doubted: None };
        }
    }

    pub(super) fn dates(&self) -> Dates {
        let micros = |time| Time::reaching(time).0;
        Dates { believed: micros(self.believed.wall), doubted: self.doubted.map(micros) }
    }
}
