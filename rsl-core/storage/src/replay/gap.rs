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
    /// Sets the newest log aside if it has no votes, and either directly follows an unusable checkpoint or
    /// was emptied. Otherwise the replica would treat that log as current and append earlier decrees to it.
    /// The checkpoint could then never be used again, and a later log would need the name [HARD-374]
    /// [STOR-17] [STOR-83].
    pub(super) fn set_aside_orphaned_logs(&mut self) -> Result<(), RestoreError> {
        // The oldest log always stays.
        while let [_, .., newest] = &self.logs[..] {
            let name = newest.indexed.name;
            let has_votes = newest.indexed.last().is_some();
            let follows_gap = name > self.accepted.decree().next();
            let follows_unusable =
                self.unusable_checkpoints.iter().any(|unusable| name.follows(unusable.decree));
            let is_orphaned = follows_gap && (follows_unusable || newest.end.size == 0);
            if has_votes || !is_orphaned {
                break;
            }
            self.require_not_refused(|checkpoint| name.follows(checkpoint))?;
            self.redundant_logs.push(name);
            self.logs.pop();
        }
        Ok(())
    }

    /// Marks each unusable checkpoint that is ahead of the replayed log as if it were copied from another
    /// member. The replica may load it after a later restart. Like a real copy, it then lacks the promises
    /// stored in the earlier logs [HARD-368].
    pub(super) fn mark_unusable_checkpoints_ahead(&self, directory: &Directory) -> Result<(), RestoreError> {
        if self.relearn.is_none() {
            return Ok(());
        }
        for checkpoint in &self.unusable_checkpoints {
            if checkpoint.decree >= self.accepted.decree() {
                self.mark_as_copy(directory, checkpoint.decree)?;
            }
        }
        Ok(())
    }

    /// Marks the checkpoint of `decree` as a copy. The marker file means that the checkpoint was not produced
    /// from this directory's logs.
    pub(super) fn mark_as_copy(&self, directory: &Directory, decree: Decree) -> Result<(), RestoreError> {
        if self.is_marked_as_copy(decree) {
            return Ok(());
        }
        let name = copy_mark(decree);
        directory.replace(&name, &[]).map_err(|error| RestoreError::new(self.path.join(name), error))
    }

    pub(super) fn is_marked_as_copy(&self, decree: Decree) -> bool {
        self.listing.copy_marks().any(|marked| marked == decree)
    }

    /// Handles a gap in the logs before the vote `found`. If an unusable checkpoint covers the missing
    /// decrees, the replay executes nothing after the gap. Otherwise startup fails [HARD-374] [HARD-375].
    pub(super) fn handle_gap(
        &mut self,
        current: &CurrentLog<'_>,
        offset: u64,
        found: &Vote,
        expected: Decree,
    ) -> Result<(), RestoreError> {
        let decree = found.decree();
        let is_forward_gap = decree > self.newest_vote().decree();
        // A checkpoint covers the gap if it is ahead of the state and reaches the decree before `found`.
        let covers_gap =
            |checkpoint: Decree| is_forward_gap && checkpoint > self.executed && decree <= checkpoint.next();
        // If that checkpoint is intact and only the application has refused it, fail and change no file.
        self.require_not_refused(covers_gap)?;

        // A copied checkpoint begins a new log, so it cannot explain a gap after replayed records of the same
        // log. Its promised ballot is at least as high as any earlier promise.
        let covering = self.unusable_checkpoints.iter().filter(|checkpoint| covers_gap(checkpoint.decree));
        if let Some(checkpoint) = covering.min_by_key(|checkpoint| checkpoint.decree)
            && !current.is_replayed
        {
            self.promised = self.promised.max(checkpoint.promised);
            RareBranch::GapInLogs.reached();
            self.logs_after_gap.push(current.name);
            self.torn_vote = None;
            self.require_relearning(found.position());
            self.vote_after_gap = Some(found.clone());
            return Ok(());
        }

        // Nothing explains the gap. If the previous log has ended in a bad vote, report that as the cause.
        if let Some(torn_vote) = &self.torn_vote {
            return Err(RestoreError::at(
                torn_vote.path.clone(),
                torn_vote.offset,
                RestoreReason::TornInside(torn_vote.decree),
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
        // `handle_gap` has set the first vote after the gap.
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
                // Only a linked (pipelined) vote may go back, or raise the decree and the ballot at once.
                let goes_back = vote.is_linked() && found.decree < previous.decree;
                let is_consecutive = found.decree == previous.decree || found.decree.follows(previous.decree);
                if !is_consecutive && !goes_back {
                    return self.handle_gap(current, offset, &vote, previous.decree.next());
                }
                if !found.is_next(&previous) && !vote.is_linked() {
                    return Err(fail(RestoreReason::NotNext { previous: Box::new(previous), found }));
                }
                current.is_replayed = true;
                self.require_relearning(found);
                self.vote_after_gap = Some(vote);
            }
        }
        Ok(())
    }

    /// Records that the replica must fetch the vote at `missing` again, because it accepted that vote but can
    /// no longer read it. `missing` may also be the marker `Promise::all_lost`.
    pub(super) fn require_relearning(&mut self, missing: Position) {
        // `Promise::merge` knows which of two positions demands more.
        let wanted = Promise { promised: Ballot::EMPTY, relearn: Some(missing) };
        let known = Promise { promised: Ballot::EMPTY, relearn: self.relearn };
        self.relearn = wanted.merge(known).relearn;
    }
}
