//! Replays linked votes. A linked vote carries a *link* that identifies the previous vote. This module also
//! handles links that do not match the previous vote in the log [V7-21].
//!
//! A mismatch can be harmless: a new primary proposed an already chosen vote again, and this replica did not
//! fetch the new copy. A mismatch can also mean that the previous votes came from a deposed primary. The
//! replay checks for the second case before it executes those votes.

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
    pub(super) fn linked_vote(
        &mut self,
        vote: Vote,
        target: &mut dyn RestoreTarget,
        save_to: Option<&Directory>,
    ) -> Result<(), RestoreReason> {
        let previous = self.accepted.position();
        let found = vote.position();
        let before = found.decree.previous();
        if before > self.executed && !self.unexecuted(before).is_some_and(|last| vote.may_follow(last)) {
            return Err(RestoreReason::NotNext { previous: Box::new(previous), found });
        }
        // `unpassed` holds the votes before `accepted` that are not yet known to be chosen. Drop those that
        // this vote replaces, and add the previous vote if this one follows it.
        while self.unpassed.pop_back_if(|unpassed| unpassed.decree() >= found.decree).is_some() {}
        if found.decree.follows(previous.decree) && previous.decree > self.executed {
            self.unpassed.push_back(self.accepted.clone());
        }
        // Execute the votes that this vote reports as chosen.
        let chosen = vote.chosen_before().min(self.limit);
        self.accepted = vote;
        while let Some(next) = self.unpassed.pop_front_if(|next| next.decree() <= chosen) {
            let save = self.execute(&next, target);
            let after = self.unpassed.front().unwrap_or(&self.accepted).clone();
            self.save_if_asked(save, &after, target, save_to);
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
        let is_other = self.unexecuted(vote.decree().previous()).is_some_and(|own| !vote.is_linked_to(own));
        if !is_other || !self.logs_after_gap.is_empty() {
            return Ok(());
        }
        let fail = |reason| RestoreError::at(log.path, offset, reason);
        self.check_copies(vote).map_err(fail)?;
        self.replaced_before(vote, log.name, offset)?.map_or(Ok(()), |decree| {
            Err(fail(RestoreReason::Damaged(format!(
                "vote {} is not linked to the votes before it, and the directory holds another value for decree {decree}",
                vote.position()
            ))))
        })
    }

    /// Returns the accepted vote for `decree`, unless that decree is already executed.
    fn unexecuted(&self, decree: Decree) -> Option<&Vote> {
        let mut tail = self.unpassed.iter().chain([&self.accepted]).rev();
        if decree > self.executed { tail.find(|own| own.decree() == decree) } else { None }
    }

    /// Looks for a stale vote among the unexecuted votes before `vote`, and returns its decree. A vote is
    /// stale if the checkpoint or a later record has a different proposal for the same decree. A stale vote
    /// means that a disk page is in the wrong place, and that `vote` is on or after that page.
    fn replaced_before(&self, vote: &Vote, log: Decree, offset: u64) -> Result<Option<Decree>, RestoreError> {
        let before = vote.decree().previous();
        let differs = |other: &Vote| {
            other.decree() <= before
                && self.unexecuted(other.decree()).is_some_and(|own| !own.same_proposal(other))
        };
        let saved = self.checkpoint.as_ref().map(|loaded| &loaded.next_vote);
        if saved.is_some_and(|saved| vote.is_linked_to(saved) && differs(saved)) {
            return Ok(Some(before));
        }
        for &name in self.listing.logs.iter().filter(|name| **name >= log) {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            // `None` continues the search. `Some` ends it, with the stale decree or without one.
            let judge = |_, record: &Record| match record {
                Record::Vote(later) if later.position() == vote.position() => None,
                Record::Vote(later) if differs(later) => Some(Some(later.decree())),
                // A chosen vote is never replaced, so stop once `before` is reported as chosen.
                Record::Vote(later) if later.is_linked() && later.chosen_before() >= before => Some(None),
                _ => None,
            };
            let from = if name == log { offset } else { 0 };
            if let Some(replaced) = scanner.find_from(from, judge).map_err(failed)? {
                return Ok(replaced);
            }
        }
        Ok(None)
    }

    /// Fails if `vote`, which is linked to its predecessor, may follow a checkpoint that was copied from
    /// another member and that this replay has not loaded. The earlier votes in the log may then come from a
    /// deposed primary, and may never have been chosen. Their decrees can still be consecutive, so no gap
    /// reveals this case [V7-21].
    fn check_copies(&self, vote: &Vote) -> Result<(), RestoreReason> {
        let before = vote.decree().previous();
        let checkpoints = &self.listing.checkpoints;
        let mut known = checkpoints.iter().copied().chain(self.listing.copy_marks());
        let adjacent = known.find(|at| (before..=vote.decree()).contains(at));
        // Earlier releases wrote no marker file for a checkpoint that was copied from another member. So such
        // a checkpoint may have existed at any decree before the oldest remaining checkpoint.
        let has_skipped = self.ignores_checkpoints || !self.unusable.is_empty();
        let oldest = checkpoints.first().copied().filter(|at| *at > before && has_skipped);
        adjacent.or(oldest).map_or(Ok(()), |needed| {
            Err(RestoreReason::Damaged(format!(
                "without {}, nothing proves that the log entries before {} were committed (see docs/RECOVERY.md#a-damaged-checkpoint)",
                FileName::Checkpoint(needed),
                vote.position()
            )))
        })
    }

    /// Returns the decree of the last checkpoint copied from another member, ignoring checkpoints newer than
    /// the loaded one. Up to that decree, the logs may hold stale linked votes that were never chosen, and
    /// that no later record replaces.
    pub(crate) fn last_copy(&self) -> Option<Decree> {
        let loaded = self.checkpoint.as_ref()?;
        if self.last_chosen == Decree::ZERO {
            return None;
        }
        let marks = self.listing.copy_marks().filter(|mark| *mark <= loaded.info.decree);
        marks.chain(loaded.copied.then_some(loaded.info.decree)).max()
    }

    /// Writes a marker file if the loaded checkpoint was copied from another member. The marker lets
    /// `check_copies` find the checkpoint's decree even after the checkpoint is deleted. Call this before
    /// appending to the log.
    pub(super) fn mark_copy(&self, directory: &Directory) -> Result<(), RestoreError> {
        let Some(loaded) = &self.checkpoint else { return Ok(()) };
        if loaded.copied && loaded.next_vote.is_linked() {
            self.mark(directory, loaded.info.decree)?;
        }
        Ok(())
    }
}
