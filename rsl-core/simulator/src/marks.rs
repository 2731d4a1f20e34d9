//! What a replica notes in its directory about its right to vote, and how far its log reaches [HARD-395] [HARD-398].

use std::io;
use std::time::Duration;

use super::process::Process;
use legacy_model::Core;
use rsl_core_protocol::engine::{Engine, Notice};
use rsl_core_protocol::format::Progress;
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

impl Process {
    /// `None` for an old replica.
    pub(super) fn engine(&mut self) -> Option<&mut Engine> {
        match &mut self.core {
            Core::Engine(engine) => Some(engine),
            Core::Model(_) => None,
        }
    }

    /// Whether it knows that it may not vote.
    pub(super) fn must_relearn(&self) -> bool {
        matches!(&self.core, Core::Engine(engine) if engine.must_relearn())
    }

    /// Before a turn: tells the engine if the operator has vouched.
    pub(super) fn look_for_vouch(&mut self) {
        if self.must_relearn() && !self.is_vouched && self.files.directory().is_vouched() {
            self.is_vouched = true;
            self.core.notice(Notice::Vouched);
        }
    }

    /// After a turn, before its effects: stores whether the directory may vote.
    pub(super) fn keep_marks(&mut self) -> io::Result<()> {
        let mark = self.core.return_mark();
        let has_ended = mark.is_none() && self.return_mark.is_some();
        if (self.is_vouched && !self.must_relearn()) || (has_ended && self.files.directory().is_vouched()) {
            self.files.directory().forget_vouch()?;
            self.is_vouched = false;
        }
        if mark != self.return_mark {
            self.files.directory().keep_return_mark(mark)?;
            self.return_mark = mark;
        }
        if !self.has_relearned && !self.must_relearn() {
            self.files.directory().finish_relearning()?;
            self.has_relearned = true;
        }
        Ok(())
    }

    /// After a turn that has appended: takes the progress that goes with the next write.
    pub(super) fn note_progress(&mut self, now: Instant, progress: Option<Progress>) {
        let Some(engine) = self.engine() else { return };
        let votes = !engine.must_relearn();
        let status = engine.status();
        let chosen = status.passed.min(status.accepted.decree.previous());
        self.next_progress = (progress.or(self.next_progress.0), votes.then_some((now, chosen)));
    }
}
