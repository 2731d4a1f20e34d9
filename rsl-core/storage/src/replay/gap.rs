//! Handles a gap in the logs, and the log records after it, when the only checkpoint that covers the gap is
//! damaged [HARD-374].
//!
//! A gap is normal: a member whose log ended at decree 100 copies checkpoint 500, and continues its log at
//! 501. If that checkpoint is damaged later, a restart can execute only up to 100. It still reads the records
//! from 501 on, to learn what the member has promised and accepted. The member must fetch those decrees again
//! (*relearn* them) before it votes.

use super::Replay;
use super::records::{CurrentLog, promise_of_next_configuration};
use crate::directory::Directory;
use crate::format::{Promise, Record, copy_mark};
use crate::outcome::{RestoreError, RestoreReason};
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::Vote;

impl Replay<'_> {
    /// Sets the newest log aside if it has no votes and directly follows an unusable checkpoint. Otherwise
    /// the replica would treat that log as current and append earlier decrees to it. The checkpoint could
    /// then never be used again [HARD-374] [STOR-17].
    pub(super) fn leave_log_of_unusable_checkpoint(&mut self) -> Result<(), RestoreError> {
        while let [_, .., newest] = &self.logs[..]
            && newest.indexed.last().is_none()
            && newest.indexed.name > self.accepted.decree().next()
            && self.unusable.iter().any(|(decree, _)| newest.indexed.name.follows(*decree))
        {
            self.refusal(|decree| newest.indexed.name.follows(decree), true).map_or(Ok(()), Err)?;
            self.repeating.push(newest.indexed.name);
            self.logs.pop();
        }
        Ok(())
    }

    /// Marks each unusable checkpoint that is ahead of the replayed log as if it were copied from another
    /// member. The replica may load it after a later restart. Like a real copy, it then lacks the promises
    /// stored in the earlier logs [HARD-368].
    pub(super) fn mark_unreached(&self, directory: &Directory) -> Result<(), RestoreError> {
        let is_unreached = |decree: &Decree| self.relearn.is_some() && *decree >= self.accepted.decree();
        self.unusable
            .iter()
            .map(|(decree, _)| *decree)
            .filter(is_unreached)
            .try_for_each(|decree| self.mark(directory, decree))
    }

    /// Marks the checkpoint of `decree` as a copy. The marker file means that the checkpoint was not produced
    /// from this directory's logs.
    pub(super) fn mark(&self, directory: &Directory, decree: Decree) -> Result<(), RestoreError> {
        if self.is_marked(decree) {
            return Ok(());
        }
        let name = copy_mark(decree);
        directory.replace(&name, &[]).map_err(|error| RestoreError::new(self.path.join(name), error))
    }

    pub(super) fn is_marked(&self, decree: Decree) -> bool {
        self.listing.copy_marks().any(|at| at == decree)
    }

    /// Handles a gap in the logs before the vote `found`. If an unusable checkpoint covers the missing
    /// decrees, the replay executes nothing after the gap. Otherwise startup fails [HARD-374] [HARD-375].
    pub(super) fn gap(
        &mut self,
        current: &CurrentLog<'_>,
        offset: u64,
        found: &Vote,
        expected: Decree,
    ) -> Result<(), RestoreError> {
        let accepted = self.vote_after_gap.as_ref().unwrap_or(&self.accepted).decree();
        let decree = found.decree();
        // An unusable checkpoint, given as (decree, promised ballot), covers the gap if it is ahead of the
        // state and reaches the decree before `found`.
        let covers =
            |at: &&(Decree, Ballot)| at.0 > self.executed && decree <= at.0.next() && decree > accepted;
        // If that checkpoint is intact and only the application has refused it, fail and change no file.
        self.refusal(|at| covers(&&(at, Ballot::EMPTY)), true).map_or(Ok(()), Err)?;
        // If this log directly follows an unusable checkpoint, adopt that checkpoint's promised ballot. It is
        // at least as high as any earlier promise.
        if let Some(&(_, promised)) = self.unusable.iter().filter(covers).min()
            && !current.used
        {
            self.promised = self.promised.max(promised);
            RareBranch::GapInLogs.reached();
            self.logs_after_gap.push(current.name);
            self.hidden = None;
            self.require_relearning(found.position());
            self.vote_after_gap = Some(found.clone());
            return Ok(());
        }
        if let Some(hidden) = &self.hidden {
            return Err(RestoreError::at(
                hidden.path.clone(),
                hidden.offset,
                RestoreReason::TornInside(hidden.decree),
            ));
        }
        let found = found.position();
        Err(RestoreError::at(current.path, offset, RestoreReason::Gap { expected, found }))
    }

    /// Reads a record that follows a gap in the logs. The record is not executed; it only shows what the
    /// replica has promised and accepted. The usual ordering rules still apply [HARD-375]. A second gap is
    /// allowed only if another unusable checkpoint covers it.
    pub(super) fn record_after_gap(
        &mut self,
        current: &mut CurrentLog<'_>,
        offset: u64,
        record: Record,
    ) -> Result<(), RestoreError> {
        let fail = |reason| RestoreError::at(current.path, offset, reason);
        let found = record.position();
        let Some(last) = &self.vote_after_gap else { return Ok(()) };
        let previous = last.position();
        match record {
            Record::Prepare(_) => {}
            Record::Decision(_) => {
                let decided = previous.decree == found.decree && previous.ballot >= found.ballot;
                if !decided || last.reconfiguration().is_none() {
                    return Err(fail(RestoreReason::DecisionWithoutVote(found)));
                }
                self.promised = promise_of_next_configuration(self.promised);
                self.vote_after_gap =
                    Some(self.placeholder(found.decree).map_err(|error| fail(error.into()))?);
            }
            Record::Vote(vote) => {
                let goes_back = vote.is_linked() && found.decree < previous.decree;
                if found.decree != previous.decree && !found.decree.follows(previous.decree) && !goes_back {
                    return self.gap(current, offset, &vote, previous.decree.next());
                }
                if !found.is_next(&previous) && !vote.is_linked() {
                    return Err(fail(RestoreReason::NotNext { previous: Box::new(previous), found }));
                }
                current.used = true;
                self.require_relearning(found);
                self.vote_after_gap = Some(vote);
            }
        }
        Ok(())
    }

    /// Records that the replica must fetch the vote at `missing` again, because it accepted that vote but can
    /// no longer read it.
    pub(super) fn require_relearning(&mut self, missing: Position) {
        let wanted = Promise { promised: Ballot::EMPTY, relearn: Some(missing) };
        self.relearn = wanted.merge(Promise { promised: Ballot::EMPTY, relearn: self.relearn }).relearn;
    }
}
