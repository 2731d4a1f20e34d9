//! The ratio of two libraries over several rounds, with its uncertainty.

use std::fmt::{self, Display, Formatter};

/// Student's t for a two-sided confidence of 95 %, from one degree of freedom on. The last stands for all
/// further ones.
const STUDENT: [f64; 30] = [
    12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14, 2.13, 2.12, 2.11,
    2.10, 2.09, 2.09, 2.08, 2.07, 2.07, 2.06, 2.06, 2.06, 2.05, 2.05, 2.05, 2.04,
];

/// The geometric mean of the rounds. Unlike the arithmetic one, it does not depend on who is divided by whom.
/// The highest and the lowest fifth of the rounds are trimmed, because a stall of the machine can change a
/// short round tenfold.
pub struct Ratio {
    mean: f64,
    /// How far the confidence interval reaches above the mean, as a share of the mean. NaN with fewer than
    /// two rounds.
    error: f64,
}

impl Ratio {
    /// Rounds that have failed are NaN, and do not count.
    pub fn of(rounds: impl Iterator<Item = f64>) -> Ratio {
        let mut logs: Vec<f64> = rounds.map(f64::ln).filter(|log| log.is_finite()).collect();
        logs.sort_by(f64::total_cmp);
        let trimmed = logs.len() / 5;
        let kept = &logs[trimmed..logs.len() - trimmed];
        let [lowest, .., highest] = *kept else { return Ratio { mean: mean(kept).exp(), error: f64::NAN } };
        // This is Yuen's standard error of a trimmed mean. The trimmed rounds count like the nearest kept
        // one.
        let clamped = Vec::from_iter(logs.iter().map(|log| log.clamp(lowest, highest)));
        let center = mean(&clamped);
        let squares: f64 = clamped.iter().map(|log| (log - center).powi(2)).sum();
        let standard_error = (squares / (kept.len() * (kept.len() - 1)) as f64).sqrt();
        let student = STUDENT[(kept.len() - 2).min(STUDENT.len() - 1)];
        Ratio { mean: mean(kept).exp(), error: (student * standard_error).exp_m1() }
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

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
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
