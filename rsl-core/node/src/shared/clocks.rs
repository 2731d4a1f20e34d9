//! Computes the time that a majority of the members' clocks has reached.
//!
//! In every release, the time of the set is the latest timestamp in the log. So a wrong clock must be
//! filtered out when a request is stamped: no member uses a timestamp that a majority has not
//! reached [V7-51]. While a member is down, that timestamp may come from a slow clock. Idempotency keys
//! therefore also use an upper bound, the latest plausible time [V7-62].

use std::time::Duration;

use crate::service_data::Time;
use crate::types::Instant;

/// A clock counts as right if it is this close to the majority's. The margin covers the network delay of the
/// other clocks' readings.
pub const CLOCK_TOLERANCE: Duration = Duration::from_millis(500);

/// A correct wall clock may drift ahead of the monotonic clock by 1/`MAX_GAIN` of the elapsed time. This
/// allows for a monotonic clock that runs 10 % slow.
const MAX_GAIN: u32 = 8;

/// Until a majority of the clocks has agreed, a clock is trusted only if it is at most this far ahead of the
/// earliest possible current time. Trusting a fast clock could keep idempotency keys for years, and trusting
/// a slow clock would expire them early.
const MAX_LEAD: Duration = Duration::from_secs(24 * 3600);

/// The offset of a wall clock from this replica's monotonic clock, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Offset(i128);

impl Offset {
    /// The offset of a wall clock that showed `time` at the instant `at`.
    pub(crate) fn of(time: Time, at: Instant) -> Offset {
        Offset(i128::from(time.0) - i128::from(at.0))
    }

    pub(crate) fn shows(self, now: Instant) -> Time {
        Time(u64::try_from((self.0 + i128::from(now.0)).max(0)).unwrap_or(u64::MAX))
    }

    pub(crate) fn distance(self, other: Offset) -> Duration {
        Duration::from_micros(u64::try_from(self.0.abs_diff(other.0)).unwrap_or(u64::MAX))
    }
}

/// A lower and an upper bound derived from the other members' clocks. The majority's time is the local clock,
/// clamped to these bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MajorityClock {
    low: Option<Offset>,
    high: Option<Offset>,
    /// See [`LatestClock`].
    latest: Option<Offset>,
    /// True if the value was taken from another member's report, because this replica lacks clock readings
    /// from a majority.
    pub(crate) is_hearsay: bool,
}

impl MajorityClock {
    /// Computes the bounds for the majority's time from the other voters' clocks. The local clock counts as
    /// `own` clocks. Returns `None` if there are fewer than `quorum` clocks in total.
    pub(crate) fn among(mut others: Vec<Offset>, own: usize, quorum: usize) -> Option<MajorityClock> {
        others.sort_unstable_by(|a, b| b.cmp(a));
        // The latest time that `count` other clocks have reached. A majority has reached `low` without the
        // local clock, and can reach at most `high` with it.
        let reached_by = |count: usize| others.get(count.checked_sub(1)?).copied();
        let low = reached_by(quorum);
        let high = reached_by(quorum.saturating_sub(own));
        (others.len() + own >= quorum).then_some(MajorityClock { low, high, latest: None, is_hearsay: false })
    }

    /// Creates the majority's clock from a value that another member has reported.
    pub(crate) const fn told(clock: Offset) -> MajorityClock {
        MajorityClock { low: Some(clock), high: Some(clock), latest: None, is_hearsay: true }
    }

    pub(crate) const fn with_latest(self, latest: Option<Offset>) -> MajorityClock {
        MajorityClock { latest, ..self }
    }

    /// Returns the latest time that a majority of the clocks has reached. `own` is the local wall-clock time
    /// at `now`.
    pub(crate) fn reached(self, own: Time, now: Instant) -> Time {
        let time = self.low.map_or(own, |low| own.max(low.shows(now)));
        self.high.map_or(time, |high| time.min(high.shows(now)))
    }

    pub(crate) fn time_for_request(self, own: Time, now: Instant) -> Time {
        let reached = self.reached(own, now);
        if Duration::from_micros(reached.0.abs_diff(own.0)) <= CLOCK_TOLERANCE { own } else { reached }
    }

    /// Returns the latest plausible wall-clock time at `now`, but no earlier than the request's timestamp,
    /// `time`. Returns `None` if no clock can be trusted.
    pub(crate) fn latest(self, time: Time, now: Instant) -> Option<Time> {
        let latest = self.latest?.shows(now);
        let lead = Duration::from_micros(latest.0.saturating_sub(time.0));
        Some(if lead > CLOCK_TOLERANCE { latest } else { time })
    }
}

/// Finds the latest plausible wall clock among the voters.
///
/// If two clocks differ, either could be wrong. To decide, this type remembers the last time on which a
/// majority agreed, and extrapolates it with the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct LatestClock {
    /// The clock on which a majority last agreed, and when that was.
    agreed: Option<(Offset, Instant)>,
}

impl LatestClock {
    /// Returns the clocks to compare: `others`, plus `own_count` copies of the local clock `own`. If `others`
    /// has fewer than `quorum` clocks, they may all be slow, so even a non-voting member adds its local
    /// clock.
    pub(crate) fn clocks(others: &[Offset], (own, own_count): (Offset, usize), quorum: usize) -> Vec<Offset> {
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
        // therefore an upper bound for the true time.
        let latest = *clocks.get(quorum - 1).or(clocks.last())?;
        let earliest = clocks.iter().nth_back(quorum - 1);
        // An agreement is recorded only if it involves other voters: the local clock always agrees with
        // itself.
        if quorum > 1 && earliest.is_some_and(|earliest| earliest.distance(latest) <= CLOCK_TOLERANCE) {
            self.agreed = Some((latest, now));
        }
        let advanced = |known: Offset, lead: Duration| Offset(known.0 + lead.as_micros().cast_signed());
        match self.agreed {
            Some((agreed, at)) if quorum > 1 => Some(latest.min(advanced(agreed, now.since(at) / MAX_GAIN))),
            _ => {
                let reached = Offset::of(time_of_set, now).max(*earliest.unwrap_or(&clocks[0]));
                (latest <= advanced(reached, MAX_LEAD)).then_some(latest)
            }
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// The time of a request in seconds, two seconds after the others were read.
    fn time(own: u64, others: &[u64], weight: usize, quorum: usize) -> Option<u64> {
        let (second, at) = (1_000_000, Instant(5));
        let others = others.iter().map(|time| Offset::of(Time(time * second), at)).collect();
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
            let clocks = LatestClock::clocks(others, (Offset(9_000_000), 0), 2);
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
