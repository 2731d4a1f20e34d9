//! Computes the time that a majority of the members' clocks has reached.
//!
//! In every release, the time of the set is the latest timestamp in the log. So a wrong clock must be
//! filtered out when a request is stamped: no member uses a timestamp that a majority has not
//! reached [V7-51]. While a member is down, that timestamp may come from a slow clock. Idempotency keys
//! therefore also use an upper bound, the latest plausible time [V7-62].
//!
//! With clocks at 10:00, 10:01 and 17:00, both values are 10:01. If the second member is down, a majority has
//! reached only 10:00, but 17:00 is plausible unless the clocks have agreed before. `MajorityClock` gives the
//! first value, and `LatestClock` the second.

use std::time::Duration;

use crate::service_data::Time;
use crate::types::Instant;

/// A clock counts as right if it is this close to the majority's. The margin covers the network delay of the
/// other clocks' readings.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(500);

/// A correct wall clock may drift ahead of the monotonic clock by the elapsed time divided by this. That
/// allows for a monotonic clock that runs 10 % slow.
const DRIFT_DIVISOR: u32 = 8;

/// Until a majority of the clocks has agreed, a clock is trusted only if it is at most this far ahead of the
/// earliest possible current time. Trusting a fast clock could keep idempotency keys for years, and trusting
/// a slow clock would expire them early.
const MAX_LEAD: Duration = Duration::from_secs(24 * 3600);

/// A wall clock, represented by its offset from this replica's monotonic clock, in microseconds. Offsets can
/// be compared although the clocks were read at different instants. A clock that is ahead has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Offset(i128);

impl Offset {
    /// The offset of a wall clock that showed `time` at the instant `at`.
    pub(crate) fn from_reading(time: Time, at: Instant) -> Offset {
        Offset(i128::from(time.0) - i128::from(at.0))
    }

    pub(crate) fn time_at(self, now: Instant) -> Time {
        Time(u64::try_from((self.0 + i128::from(now.0)).max(0)).unwrap_or(u64::MAX))
    }

    pub(crate) fn distance(self, other: Offset) -> Duration {
        Duration::from_micros(u64::try_from(self.0.abs_diff(other.0)).unwrap_or(u64::MAX))
    }

    const fn plus(self, lead: Duration) -> Offset {
        Offset(self.0 + lead.as_micros().cast_signed())
    }
}

/// The latest clock that at least `count` of the clocks have reached. `ascending` must be sorted. `None` if
/// `count` is 0, or if there are too few clocks.
fn reached_by(count: usize, ascending: &[Offset]) -> Option<Offset> {
    ascending.iter().nth_back(count.checked_sub(1)?).copied()
}

/// The time that a majority of the clocks has reached. It is the local clock, clamped to two bounds that come
/// from the other members' clocks. So each request can use a fresh reading of the local clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MajorityClock {
    /// What a majority has reached without the local clock. `None` if the others are no majority.
    lower_bound: Option<Offset>,
    /// What a majority can at most have reached with the local clock. `None` if that alone is a majority.
    upper_bound: Option<Offset>,
    /// The result of [`LatestClock`], which is published together with the bounds.
    latest_plausible: Option<Offset>,
    /// True if the value was taken from another member's report, because this replica lacks clock readings
    /// from a majority.
    pub(crate) is_reported: bool,
}

impl MajorityClock {
    /// Computes the bounds for the majority's time from the other voters' clocks. The local clock stands for
    /// `own_count` voters. Returns `None` if there are fewer than `quorum` clocks in total.
    pub(crate) fn among(mut others: Vec<Offset>, own_count: usize, quorum: usize) -> Option<MajorityClock> {
        if others.len() + own_count < quorum {
            return None;
        }
        others.sort_unstable();
        Some(MajorityClock {
            lower_bound: reached_by(quorum, &others),
            upper_bound: reached_by(quorum.saturating_sub(own_count), &others),
            latest_plausible: None,
            is_reported: false,
        })
    }

    /// Creates the majority's clock from a value that another member has reported.
    pub(crate) const fn reported(clock: Offset) -> MajorityClock {
        MajorityClock {
            lower_bound: Some(clock),
            upper_bound: Some(clock),
            latest_plausible: None,
            is_reported: true,
        }
    }

    pub(crate) const fn with_latest(self, latest_plausible: Option<Offset>) -> MajorityClock {
        MajorityClock { latest_plausible, ..self }
    }

    /// Returns the latest time that a majority of the clocks has reached. `own` is the local wall-clock time
    /// at `now`.
    pub(crate) fn reached(self, own: Time, now: Instant) -> Time {
        let mut time = own;
        if let Some(lower_bound) = self.lower_bound {
            time = time.max(lower_bound.time_at(now));
        }
        if let Some(upper_bound) = self.upper_bound {
            time = time.min(upper_bound.time_at(now));
        }
        time
    }

    /// The timestamp for a request: the local time `own` if that is close to the majority's, and otherwise
    /// the majority's.
    pub(crate) fn time_for_request(self, own: Time, now: Instant) -> Time {
        let reached = self.reached(own, now);
        if Duration::from_micros(reached.0.abs_diff(own.0)) <= CLOCK_TOLERANCE { own } else { reached }
    }

    /// Returns the latest plausible wall-clock time at `now` if that is clearly after the request's
    /// `timestamp`, and otherwise that timestamp. Returns `None` if no clock can be trusted.
    pub(crate) fn latest(self, timestamp: Time, now: Instant) -> Option<Time> {
        let latest = self.latest_plausible?.time_at(now);
        let lead = Duration::from_micros(latest.0.saturating_sub(timestamp.0));
        Some(if lead > CLOCK_TOLERANCE { latest } else { timestamp })
    }
}

/// Finds the latest plausible wall clock among the voters.
///
/// If two clocks differ, either could be wrong. To decide, this type remembers the last time on which a
/// majority agreed, and extrapolates it with the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct LatestClock {
    last_agreement: Option<ClockAgreement>,
}

/// A clock on which a majority has agreed, within `CLOCK_TOLERANCE`.
#[derive(Clone, Copy, Debug)]
struct ClockAgreement {
    clock: Offset,
    observed_at: Instant,
}

impl LatestClock {
    /// Returns the clocks to compare: `others`, plus `own_count` copies of the local clock `own`. If `others`
    /// has fewer than `quorum` clocks, they may all be slow, so even a non-voting member adds its local
    /// clock.
    pub(crate) fn clocks(others: &[Offset], own: Offset, own_count: usize, quorum: usize) -> Vec<Offset> {
        let count = if others.len() < quorum { own_count.max(1) } else { own_count };
        others.iter().copied().chain(std::iter::repeat_n(own, count)).collect()
    }

    /// Returns the latest plausible clock, or `None` if the clocks are far apart and it is unknown which is
    /// wrong. `clocks` holds the voters' known clocks, and `time_of_set` is the time of the set.
    pub(crate) fn among(
        &mut self,
        mut clocks: Vec<Offset>,
        quorum: usize,
        time_of_set: Time,
        now: Instant,
    ) -> Option<Offset> {
        clocks.sort_unstable();
        // The slowest `quorum` clocks form a majority, so at least one of them is correct. Their maximum is
        // therefore an upper bound for the true time. With fewer clocks, the fastest one has to do.
        let upper_bound = *clocks.get(quorum - 1).or(clocks.last())?;
        let majority_clock = reached_by(quorum, &clocks);

        // An agreement counts only if it involves other voters: the local clock always agrees with itself.
        if quorum > 1 {
            if majority_clock.is_some_and(|clock| clock.distance(upper_bound) <= CLOCK_TOLERANCE) {
                self.last_agreement = Some(ClockAgreement { clock: upper_bound, observed_at: now });
            }
            if let Some(agreement) = self.last_agreement {
                let max_drift = now.since(agreement.observed_at) / DRIFT_DIVISOR;
                return Some(upper_bound.min(agreement.clock.plus(max_drift)));
            }
        }

        // Without an agreement, trust the upper bound only if it is not far ahead of the lower one.
        let slowest = clocks[0];
        let lower_bound = majority_clock.unwrap_or(slowest).max(Offset::from_reading(time_of_set, now));
        (upper_bound <= lower_bound.plus(MAX_LEAD)).then_some(upper_bound)
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// The time of a request in seconds, two seconds after the others were read.
    fn time(own: u64, others: &[u64], weight: usize, quorum: usize) -> Option<u64> {
        let (second, at) = (1_000_000, Instant(5));
        let others = others.iter().map(|time| Offset::from_reading(Time(time * second), at)).collect();
        let clock = MajorityClock::among(others, weight, quorum)?;
        Some(clock.time_for_request(Time(own * second), at + Duration::from_secs(2)).0 / second)
    }

    /// [V7-51]
    #[test]
    fn no_minority_moves_the_time() {
        assert_eq!(time(102, &[100, 9000], 1, 2), Some(102));
        assert_eq!(time(9000, &[100, 90], 1, 2), Some(102));
        assert_eq!(time(1, &[100, 110], 1, 2), Some(102));
        assert_eq!(time(9000, &[9000, 100, 100, 100], 1, 3), Some(102));
        // If only two clocks are known, the one that is behind decides.
        assert_eq!([time(9000, &[100], 1, 2), time(102, &[9000], 1, 2)], [Some(102); 2]);
        assert_eq!([time(9000, &[], 1, 2), time(9000, &[100], 0, 2)], [None; 2]);
        assert_eq!(time(9000, &[100, 90, 9000], 0, 2), Some(102));
        assert_eq!([time(7, &[], 1, 1), time(7, &[100], 2, 2)], [Some(7); 2]);
    }

    /// [V7-62]
    #[test]
    fn a_non_voting_member_does_not_rely_on_one_slow_voter() {
        let latest = |others: &[Offset]| {
            let clocks = LatestClock::clocks(others, Offset(9_000_000), 0, 2);
            LatestClock::default().among(clocks, 2, Time(0), Instant(0))
        };
        assert_eq!(latest(&[Offset(1)]), Some(Offset(9_000_000)));
        assert_eq!(latest(&[Offset(1), Offset(2)]), Some(Offset(2)));
    }

    /// [V7-62]
    #[test]
    fn the_latest_clock_is_no_slow_one_and_after_an_agreement_no_fast_one() {
        let among = |latest: &mut LatestClock, clocks: &[i128], quorum, seconds| {
            let clocks = clocks.iter().map(|seconds| Offset(seconds * 1_000_000)).collect();
            latest.among(clocks, quorum, Time(0), Instant(0) + Duration::from_secs(seconds)).unwrap().0
                / 1_000_000
        };
        for (clocks, quorum, latest) in [
            (&[100, 1][..], 2, 100),
            (&[100, 9000], 2, 9000),
            (&[1, 100, 9000], 2, 100),
            (&[1, 1, 100], 3, 100),
            (&[9000, 1, 100, 100], 3, 100),
            (&[1, 100], 3, 100),
        ] {
            assert_eq!(among(&mut LatestClock::default(), clocks, quorum, 0), latest, "{clocks:?}");
        }
        let far_apart = vec![Offset(1 << 40), Offset(1 << 50)];
        assert_eq!(LatestClock::default().among(far_apart, 2, Time(0), Instant(0)), None);
        // The time in the log shows that the earlier clock is slow.
        let (clocks, time_of_set) = (vec![Offset(0), Offset(1 << 50)], Time((1 << 50) - 9000));
        assert_eq!(LatestClock::default().among(clocks, 2, time_of_set, Instant(0)), Some(Offset(1 << 50)));
        let mut latest = LatestClock::default();
        assert_eq!([among(&mut latest, &[1], 1, 0), among(&mut latest, &[1, 100], 2, 0)], [1, 100]);
        assert_eq!(among(&mut latest, &[100, 100, 9000], 2, 0), 100);
        assert_eq!(among(&mut latest, &[100, 9000], 2, 80), 110);
        // A delayed report looks like a slow clock, and leaves no trace.
        assert_eq!([[1, 70], [1, 100]].map(|clocks| among(&mut latest, &clocks, 2, 80)), [70, 100]);
        assert_eq!(among(&mut latest, &[9000, 9000], 2, 80), 9000);
    }
}
