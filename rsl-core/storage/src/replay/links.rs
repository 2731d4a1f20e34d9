//! Replays linked votes. A linked vote carries a *link* that identifies the previous vote. This module also
//! handles links that do not match the previous vote in the log [V7-21].
//!
//! A mismatch can be harmless: a new primary proposed an already chosen vote again, and this replica did not
//! fetch the new copy. A mismatch can also mean that the previous votes came from a deposed primary. The
//! replay checks for the second case before it executes those votes.

use std::ops::ControlFlow;

use super::Replay;
use super::records::CurrentLog;
use crate::directory::Directory;
use crate::disk::OpenMode;
use crate::format::{FileName, LogScanner, Record};
use crate::outcome::{RestoreError, RestoreReason};
use crate::restore::RestoreTarget;
use crate::types::Decree;
use crate::wire::Vote;

impl Replay<'_> {
    /// Replays a linked (pipelined) vote. Such a vote replaces any votes for the same and later decrees, and
    /// states which earlier decrees are committed [V7-21].
    pub(super) fn replay_linked_vote(
        &mut self,
        vote: Vote,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreReason> {
        let previous = self.accepted.position();
        let found = vote.position();
        let previous_decree = found.decree.previous();
        let has_predecessor = previous_decree <= self.executed
            || self.unexecuted(previous_decree).is_some_and(|predecessor| vote.may_follow(predecessor));
        if !has_predecessor {
            return Err(RestoreReason::NotNext { previous: Box::new(previous), found });
        }

        // Drop the pending votes that this vote replaces, and add the previous vote if this one follows it.
        while self.pending_votes.pop_back_if(|pending| pending.decree() >= found.decree).is_some() {}
        if found.decree.follows(previous.decree) && previous.decree > self.executed {
            self.pending_votes.push_back(self.accepted.clone());
        }
        // Execute the votes that this vote reports as chosen.
        let chosen = vote.chosen_before().min(self.limit);
        self.accepted = vote;
        while let Some(next) = self.pending_votes.pop_front_if(|next| next.decree() <= chosen) {
            let asks_for_checkpoint = self.execute(&next, target);
            let following = self.pending_votes.front().unwrap_or(&self.accepted).clone();
            self.save_if_asked(asks_for_checkpoint, &following, target, save_to);
        }
        Ok(())
    }

    /// Refuses the linked vote at `offset` if it would cause the execution of votes that may not have been
    /// chosen.
    pub(super) fn check_link(
        &self,
        vote: &Vote,
        log: &CurrentLog<'_>,
        offset: u64,
    ) -> Result<(), RestoreError> {
        let Some(predecessor) = self.unexecuted(vote.decree().previous()) else { return Ok(()) };
        // After a gap nothing is executed, so the link does not matter there.
        if vote.is_linked_to(predecessor) || self.is_past_gap() {
            return Ok(());
        }
        let fail = |reason| RestoreError::at(log.path, offset, reason);
        self.check_copies(vote).map_err(fail)?;
        let Some(decree) = self.find_stale_vote(vote, log.name, offset)? else { return Ok(()) };
        Err(fail(RestoreReason::Damaged(format!(
            "vote {} is not linked to the votes before it, and the directory holds another value for decree {decree}",
            vote.position()
        ))))
    }

    /// Returns the accepted vote for `decree`, unless that decree is already executed.
    fn unexecuted(&self, decree: Decree) -> Option<&Vote> {
        if decree <= self.executed {
            return None;
        }
        self.pending_votes.iter().chain([&self.accepted]).rfind(|vote| vote.decree() == decree)
    }

    /// Looks for a stale vote among the unexecuted votes before `vote`, and returns its decree. A vote is
    /// stale if the checkpoint or a later record has a different proposal for the same decree. A stale vote
    /// means that a disk page is in the wrong place, and that `vote` is on or after that page.
    fn find_stale_vote(&self, vote: &Vote, log: Decree, offset: u64) -> Result<Option<Decree>, RestoreError> {
        let previous_decree = vote.decree().previous();
        let differs = |other: &Vote| {
            other.decree() <= previous_decree
                && self.unexecuted(other.decree()).is_some_and(|logged| !logged.same_proposal(other))
        };
        let saved = self.checkpoint.as_ref().map(|loaded| &loaded.next_vote);
        if saved.is_some_and(|saved| vote.is_linked_to(saved) && differs(saved)) {
            return Ok(Some(previous_decree));
        }
        for &name in self.listing.logs.iter().filter(|name| **name >= log) {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            // The search ends with the stale decree, or without one.
            let examine = |record: &Record| {
                let Record::Vote(later) = record else { return ControlFlow::Continue(()) };
                if later.position() == vote.position() {
                    return ControlFlow::Continue(());
                }
                if differs(later) {
                    return ControlFlow::Break(Some(later.decree()));
                }
                // A chosen vote is never replaced, so stop once the predecessor is reported as chosen.
                if later.is_linked() && later.chosen_before() >= previous_decree {
                    return ControlFlow::Break(None);
                }
                ControlFlow::Continue(())
            };
            let start = if name == log { offset } else { 0 };
            let outcome = scanner.find_from(start, |_, record| examine(record).break_value());
            if let Some(stale_decree) = outcome.map_err(failed)? {
                return Ok(stale_decree);
            }
        }
        Ok(None)
    }

    /// Fails if `vote`, which is linked to its predecessor, may follow a checkpoint that was copied from
    /// another member and that this replay has not loaded. The earlier votes in the log may then come from a
    /// deposed primary, and may never have been chosen. Their decrees can still be consecutive, so no gap
    /// reveals this case [V7-21].
    fn check_copies(&self, vote: &Vote) -> Result<(), RestoreReason> {
        let previous_decree = vote.decree().previous();
        let checkpoints = &self.listing.checkpoints;
        let mut known = checkpoints.iter().copied().chain(self.listing.copy_marks());
        let adjacent = known.find(|checkpoint| (previous_decree..=vote.decree()).contains(checkpoint));
        // Earlier releases wrote no marker file for a checkpoint that was copied from another member. So such
        // a checkpoint may have existed at any decree before the oldest remaining checkpoint.
        let has_skipped = self.ignores_checkpoints || !self.unusable_checkpoints.is_empty();
        let oldest = checkpoints.first().copied().filter(|oldest| has_skipped && *oldest > previous_decree);
        let Some(needed) = adjacent.or(oldest) else { return Ok(()) };
        Err(RestoreReason::Damaged(format!(
            "without {}, nothing proves that the log entries before {} were committed (see docs/RECOVERY.md#a-damaged-checkpoint)",
            FileName::Checkpoint(needed),
            vote.position()
        )))
    }

    /// Returns the decree of the last checkpoint copied from another member, ignoring checkpoints newer than
    /// the loaded one. Up to that decree, the logs may hold stale linked votes that were never chosen, and
    /// that no later record replaces.
    pub(crate) fn last_copy(&self) -> Option<Decree> {
        let loaded = self.checkpoint.as_ref()?;
        if self.last_chosen == Decree::ZERO {
            return None;
        }
        if loaded.is_copy {
            return Some(loaded.info.decree);
        }
        self.listing.copy_marks().filter(|mark| *mark <= loaded.info.decree).max()
    }

    /// Writes a marker file if the loaded checkpoint was copied from another member. The marker lets
    /// `check_copies` find the checkpoint's decree even after the checkpoint is deleted. Call this before
    /// appending to the log.
    pub(super) fn mark_loaded_copy(&self, directory: &Directory) -> Result<(), RestoreError> {
        let Some(loaded) = &self.checkpoint else { return Ok(()) };
        if loaded.is_copy && loaded.next_vote.is_linked() {
            self.mark_as_copy(directory, loaded.info.decree)?;
        }
        Ok(())
    }
}
