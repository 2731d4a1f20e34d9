//! Measures for how long committed decrees wait to be executed.

use std::collections::VecDeque;
use std::time::Duration;

use crate::engine::Limits;
use crate::types::{Decree, Instant};

/// The time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// Decrees that wait for execution, and when each was chosen.
    samples: VecDeque<(Decree, Instant)>,
    /// The last committed decree at the time when the replica became primary or secondary. The replica
    /// fetched the decrees up to here while catching up, so their commit times are unknown.
    caught_up_to: Decree,
    limits: Limits,
}

impl Lag {
    pub(crate) fn new(limits: Limits) -> Lag {
        Lag { limits, ..Lag::default() }
    }

    /// Records the committed and the executed decree after a turn of the event loop. `was_stable` is true
    /// if the replica was already primary or secondary before that turn.
    pub(crate) fn note(&mut self, now: Instant, was_stable: bool, passed: Decree, executed: Decree) {
        if !was_stable {
            self.caught_up_to = passed;
        }
        while self.samples.pop_front_if(|(decree, _)| *decree <= executed).is_some() {}
        let needs_sample = self
            .samples
            .back()
            .is_none_or(|(decree, at)| *decree < passed && now.since(*at) >= SAMPLE_INTERVAL);
        if passed > executed && needs_sample && self.samples.len() < self.limits.lag_samples {
            self.samples.push_back((passed, now));
        }
    }

    /// Whether a decree has waited for longer than `limit`, or for an unknown time (see `caught_up_to`).
    pub(crate) fn exceeds(&self, limit: Duration, now: Instant, executed: Decree) -> bool {
        self.is_catching_up(executed) || self.waited(now, executed) > limit
    }

    /// Whether decrees wait that were committed before the replica became primary or secondary.
    fn is_catching_up(&self, executed: Decree) -> bool {
        executed < self.caught_up_to
    }

    /// Returns how long the oldest unexecuted decree has waited since its commit.
    pub(crate) fn waited(&self, now: Instant, executed: Decree) -> Duration {
        let oldest = self.samples.iter().find(|(decree, _)| *decree > executed);
        oldest.map_or(Duration::ZERO, |(_, at)| now.since(*at))
    }

    pub(crate) fn check_invariants(&self, passed: Decree, executed: Decree) {
        let newest = self.samples.back().map(|(decree, _)| *decree);
        assert!(self.samples.len() <= self.limits.lag_samples, "the samples keep their limit");
        assert!(newest <= Some(passed) && self.caught_up_to <= passed, "only chosen decrees wait");
        assert!(newest.is_some() || executed >= passed, "the wait of a chosen decree is measured");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_the_oldest_waiting_decree_counts() {
        let (mut lag, limit, at) =
            (Lag::default(), Duration::from_secs(3), |second| Instant(0) + Duration::from_secs(second));
        lag.note(at(0), false, Decree(50), Decree(10));
        assert!(lag.exceeds(limit, at(0), Decree(49)), "a learned decree may be old");
        for second in 1..=20 {
            lag.note(at(second), true, Decree(50 + second * 1000), Decree(50));
        }
        let exceeds = |executed| lag.exceeds(limit, at(20), Decree(executed));
        assert_eq!([50, 16_049, 16_050, 20_050].map(exceeds), [true, true, false, false]);
    }
}
