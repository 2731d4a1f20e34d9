//! Predicts whether a replica can notice by itself that its log was shortened [HARD-398].
//!
//! A replica records in `progress.dat` how far its log reaches, but only a few times a second. This module
//! computes the least that the file must show. A log that ends before that point has to be detected.

use std::time::Duration;

use rsl_core_protocol::types::{Decree, Instant};

/// `progress.dat` must show a chosen decree after a log write that comes this much later, even with a slow
/// clock.
const PROGRESS_LAG: Duration = Duration::from_millis(300);

/// The simulator's own record of what `progress.dat` must show. It has one entry for each turn of a voter
/// whose records are durable: the time of the turn, and the last decree that the voter knew to be chosen.
#[derive(Debug, Default)]
pub(crate) struct Written(Vec<(Instant, Decree)>);

impl Written {
    pub(crate) fn push(&mut self, turn: (Instant, Decree)) {
        self.0.push(turn);
    }

    /// Leaves out the turns whose update of `progress.dat` may still be in a write that has not ended. That
    /// update follows the records of its turn by up to two writes. The first turn is written at once.
    pub(crate) fn forget_unfinished(&mut self) {
        let kept = self.0.len().saturating_sub(2).max(1);
        self.0.truncate(kept);
    }

    /// Whether `progress.dat` must name the newest log.
    pub(crate) const fn shows_log(&self) -> bool {
        !self.0.is_empty()
    }

    /// The decree that `progress.dat` must show at least.
    pub(crate) fn shows_decree(&self) -> Decree {
        let Some((last, _)) = self.0.last() else { return Decree::ZERO };
        self.0
            .iter()
            .rev()
            .find(|(at, _)| *at + PROGRESS_LAG <= *last)
            .map_or(Decree::ZERO, |(_, decree)| *decree)
    }
}
