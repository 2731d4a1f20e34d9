//! Limits how many runs may be excused. An *excuse* lets a run break a rule for a documented reason (see the
//! parent module). Such a run proves less, so a change that causes many more of them must fail the tests.

use super::Scope;
use crate::plan::Profile;

/// The highest chance that a range of seeds fails although its profile keeps to the ceiling.
const FALSE_ALARM: f64 = 1e-4;

impl Scope {
    /// Every scope.
    pub const ALL: [Scope; 3] = [Scope::Safety, Scope::Service, Scope::Member];

    /// The share of the profile's runs that may need an excuse with this scope, in percent.
    #[must_use]
    pub const fn ceiling(self, profile: Profile) -> f64 {
        let [safety, service, member] = match profile {
            Profile::Ci | Profile::Pipelining => [0.5, 10.0, 40.0],
            Profile::Nightly => [1.0, 20.0, 60.0],
            Profile::Mixed => [0.5, 10.0, 30.0],
            Profile::Damage => [0.5, 25.0, 60.0],
            Profile::Minority => [0.5, 20.0, 20.0],
            Profile::Swarm | Profile::Releases => [3.0, 32.0, 15.0],
            Profile::Overload => [0.5, 0.5, 0.5],
            Profile::Belonging => [10.0, 30.0, 5.0],
        };
        match self {
            Scope::Safety => safety,
            Scope::Service => service,
            Scope::Member => member,
        }
    }

    /// Whether so many excused runs prove that the profile is above its ceiling. A few seeds may be above it
    /// by chance, so a short range gets more room than a long one.
    #[must_use]
    pub fn is_above_ceiling(self, profile: Profile, excused: usize, runs: usize) -> bool {
        chance_of_at_least(excused, runs, self.ceiling(profile) / 100.0) < FALSE_ALARM
    }
}

/// The upper tail of the binomial distribution. The terms are logarithms, because the first ones underflow.
fn chance_of_at_least(count: usize, runs: usize, share: f64) -> f64 {
    let mut term = runs as f64 * (1.0 - share).ln();
    let mut fewer = 0.0;
    for hits in 0..count {
        fewer += term.exp();
        term += ((runs - hits) as f64 / (hits + 1) as f64 * share / (1.0 - share)).ln();
    }
    1.0 - fewer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_range_gets_more_room_than_a_long_one() {
        assert!((chance_of_at_least(2, 3, 0.1) - 0.028).abs() < 1e-9);
        let fails = |excused, runs| chance_of_at_least(excused, runs, 0.1) < FALSE_ALARM;
        assert!(!fails(0, 1) && !fails(4, 12) && !fails(220, 2_000) && !fails(100_000, 1_000_000));
        assert!(fails(8, 12) && fails(260, 2_000) && fails(102_000, 1_000_000));
        assert!(!Scope::Safety.is_above_ceiling(Profile::Ci, 1, 1), "an excused seed can be replayed");
        assert!(Scope::Safety.is_above_ceiling(Profile::Ci, 10, 50));
    }
}
