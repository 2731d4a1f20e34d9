//! The pace at which a command asks whether something has happened.

use std::time::Duration;

const SHORTEST_PAUSE: Duration = Duration::from_millis(4);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The pause before the next poll. It grows with the wait, so that short work is not prolonged by much, and
/// long work is not disturbed.
pub(crate) fn pause_after(waited: Duration) -> Duration {
    (waited / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_second_of_a_wait_has_few_polls() {
        let polls = std::iter::successors(Some(Duration::ZERO), |at| Some(*at + pause_after(*at)));
        let count_until = |millis| polls.clone().take_while(|at| at.as_millis() < millis).count();
        assert_eq!([count_until(20), count_until(1000), count_until(2000)], [5, 25, 35]);
    }
}
