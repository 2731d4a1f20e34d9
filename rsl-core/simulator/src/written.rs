//! How far a directory has to know that its log reaches [HARD-398].

use std::time::Duration;

use rsl_core_protocol::types::{Decree, Instant};

/// `progress.dat` shows a chosen decree once the log has been written this much later, on any clock.
const PROGRESS_LAG: Duration = Duration::from_millis(300);

/// What `progress.dat` has to show, by the simulator's own account: for each turn of a voter whose records are durable, its time
/// and the last decree that it knew to be chosen.
#[derive(Debug, Default)]
pub(super) struct Written(Vec<(Instant, Decree)>);

impl Written {
    pub(super) fn push(&mut self, turn: (Instant, Decree)) {
        self.0.push(turn);
    }

    /// Whether the file names the newest log.
    pub(super) const fn shows_log(&self) -> bool {
        !self.0.is_empty()
    }

    /// A decree that the file shows.
    pub(super) fn shows_decree(&self) -> Decree {
        let Some((last, _)) = self.0.last() else { return Decree::ZERO };
        self.0
            .iter()
            .rev()
            .find(|(at, _)| *at + PROGRESS_LAG <= *last)
            .map_or(Decree::ZERO, |(_, decree)| *decree)
    }
}
