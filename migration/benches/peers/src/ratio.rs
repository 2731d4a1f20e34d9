//! The ratio of two libraries over several rounds, with its uncertainty.

use std::fmt::{self, Display, Formatter};

/// Student's t for a two-sided confidence of 95 %, from one degree of freedom on. The last stands for all
/// further ones.
const STUDENT: [f64; 30] = [
    12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14, 2.13, 2.12, 2.11,
    2.10, 2.09, 2.09, 2.08, 2.07, 2.07, 2.06, 2.06, 2.06, 2.05, 2.05, 2.05, 2.04,
];

/// The geometric mean of the rounds. Unlike the arithmetic one, it does not depend on who is divided by whom.
pub struct Ratio {
    mean: f64,
    /// How far the confidence interval reaches above the mean, as a share of the mean. NaN with fewer than
    /// two rounds.
    error: f64,
}

impl Ratio {
    /// Rounds that have failed are NaN, and do not count.
    pub fn of(rounds: impl Iterator<Item = f64>) -> Ratio {
        let logs: Vec<f64> = rounds.map(f64::ln).filter(|log| log.is_finite()).collect();
        let count = logs.len() as f64;
        let mean = logs.iter().sum::<f64>() / count;
        let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
        let student =
            logs.len().checked_sub(2).map_or(f64::NAN, |place| STUDENT[place.min(STUDENT.len() - 1)]);
        Ratio { mean: mean.exp(), error: (student * (variance / count).sqrt()).exp_m1() }
    }

    pub fn is_within(&self, share: f64) -> bool {
        self.error <= share
    }

    pub const fn mean(&self) -> f64 {
        self.mean
    }

    /// The ends of the confidence interval.
    pub fn interval(&self) -> [f64; 2] {
        [self.mean / (1.0 + self.error), self.mean * (1.0 + self.error)]
    }
}

/// Shows the mean, and the confidence interval in parentheses.
impl Display for Ratio {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2}", self.mean)?;
        if self.error.is_nan() {
            return Ok(());
        }
        let [low, high] = self.interval();
        write!(f, " ({low:.2} to {high:.2})")
    }
}
