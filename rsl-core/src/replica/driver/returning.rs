//! The driver's part in deciding whether a directory may vote: its mark, an operator's word, and added members [HARD-395].

use std::time::Duration;

use super::Driver;
use crate::engine::{Absence, Consensus, Notice, Probe, StopReason};
use crate::types::{Instant, MemberId, MemberSet, Position};

/// How often a replica that may not vote looks whether an operator has vouched for it.
const VOUCH_INTERVAL: Duration = Duration::from_millis(500);

/// What the directory contains.
#[derive(Debug)]
pub(super) struct Marks {
    return_mark: Option<Position>,
    is_vouched: bool,
    /// The directory no longer names votes that have to be learned again.
    has_relearned: bool,
    /// When the driver has last looked for an operator's word. `None` before the first turn.
    looked_at: Option<Instant>,
}

impl Marks {
    pub(super) const fn new(return_mark: Option<Position>) -> Marks {
        Marks { return_mark, is_vouched: false, has_relearned: false, looked_at: None }
    }
}

impl<C: Consensus> Driver<C> {
    /// Tells the engine if an operator has vouched for the directory. The first turn always looks, so that a word for a sound
    /// directory is removed.
    pub(super) fn look_for_vouch(&mut self, now: Instant) {
        let is_due = |at| self.engine.must_relearn() && now.since(at) >= VOUCH_INTERVAL;
        if self.marks.is_vouched || !self.marks.looked_at.is_none_or(is_due) {
            return;
        }
        self.marks.looked_at = Some(now);
        self.marks.is_vouched = self.files.directory().is_vouched();
        if self.marks.is_vouched && self.engine.must_relearn() {
            tracing::warn!(
                "an operator has vouched for this directory: it votes although it may lack something"
            );
            self.engine.notice(Notice::Vouched);
        }
    }

    /// Stores in the directory whether it may vote. This must happen before the replica writes what it learns, and before it
    /// votes.
    pub(super) fn keep_marks(&mut self) -> Result<(), StopReason> {
        let failed = |error: std::io::Error| StopReason::LogFailed(error.to_string());
        let mark = self.engine.return_mark();
        let has_ended = mark.is_none() && self.marks.return_mark.is_some();
        let is_used = self.marks.is_vouched && !self.engine.must_relearn();
        if is_used || (has_ended && self.files.directory().is_vouched()) {
            self.files.directory().forget_vouch().map_err(failed)?;
            self.marks.is_vouched = false;
        }
        if mark != self.marks.return_mark {
            self.files.keep_return_mark(mark).map_err(failed)?;
            self.marks.return_mark = mark;
        }
        if !self.marks.has_relearned && !self.engine.must_relearn() {
            self.files.directory().finish_relearning().map_err(failed)?;
            self.marks.has_relearned = true;
        }
        Ok(())
    }

    /// Takes the answers of the members of the next change. Returns those that would not take part.
    pub(super) fn introduce(&mut self, members: &MemberSet, probes: &[Probe]) -> Vec<(MemberId, Absence)> {
        for (member, probe) in probes {
            match probe {
                Some((answer, _)) if answer.header.member == *member => {
                    self.engine.notice(Notice::Newcomer(answer))
                }
                _ => {
                    tracing::warn!(%member, "a member of the new set does not answer: if its directory is new, it votes only after all other members have answered it")
                }
            }
        }
        let mut absent = self.engine.absent_from(members, probes);
        // The application hears of a checkpoint before the engine does, and may add a member at once.
        absent.retain(|(_, why)| *why != Absence::NoCheckpoint || self.files.checkpoints().saved == 0);
        absent
    }
}
