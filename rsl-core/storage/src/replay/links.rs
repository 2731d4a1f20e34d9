//! Replays linked votes. A linked vote (protocol version 7) carries a *link* that identifies the previous
//! vote, and names the last chosen decree. The votes after that decree stay *pending* [V7-21].
//!
//! A link may not match the previous vote in the log. That can be harmless: a new primary proposed an already
//! chosen vote again, and this replica did not fetch the new copy. But the previous votes may also come from
//! a deposed primary, and must then not be executed. The replay checks for the two ways in which that
//! happens: the replica has jumped over these votes by *copying* a checkpoint from another member, or the
//! disk has put a page in the wrong place.

use super::records::CurrentLog;
use super::{LoadedCheckpoint, Replay};
use crate::directory::Directory;
use crate::disk::OpenMode;
use crate::format::{FileName, LogScanner, Record};
use crate::outcome::{RestoreError, RestoreReason};
use crate::restore::RestoreTarget;
use crate::types::Decree;
use crate::wire::Vote;

/// How the search for a stale vote ends early.
enum Verdict {
    /// A later record has another proposal for this decree.
    Stale(Decree),
    /// The votes in question are reported as chosen, so no later record can replace them.
    NoneStale,
}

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
            || self.unexecuted_vote(previous_decree).is_some_and(|predecessor| vote.may_follow(predecessor));
        if !has_predecessor {
            return Err(RestoreReason::NotNext { previous: Box::new(previous), found });
        }

        // Drop the pending votes that this vote replaces, and add the previous vote if this one follows it.
        while self.pending_votes.pop_back_if(|pending| pending.decree() >= found.decree).is_some() {}
        if found.decree.follows(previous.decree) && previous.decree > self.executed {
            self.pending_votes.push_back(self.accepted.clone());
        }
        // Execute the votes that this vote reports as chosen.
        let chosen = vote.chosen_before().min(self.last_decree);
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
        let Some(predecessor) = self.unexecuted_vote(vote.decree().previous()) else { return Ok(()) };
        // After a gap nothing is executed, so the link does not matter there.
        if vote.is_linked_to(predecessor) || self.is_past_gap() {
            return Ok(());
        }

        let fail = |reason| RestoreError::at(log.path, offset, reason);
        if let Err(reason) = self.require_no_unloaded_copy(vote) {
            // A sound checkpoint that the application has refused is no damage, and must cost no
            // file [HARD-374].
            self.require_not_refused(|checkpoint| checkpoint >= vote.decree().previous())?;
            return Err(fail(reason));
        }
        let Some(decree) = self.find_stale_vote(vote, log.name, offset)? else { return Ok(()) };
        Err(fail(RestoreReason::Damaged(format!(
            "vote {} is not linked to the votes before it, and the directory holds another value for decree {decree}",
            vote.position()
        ))))
    }

    /// Returns the accepted vote for `decree`, unless that decree is already executed.
    fn unexecuted_vote(&self, decree: Decree) -> Option<&Vote> {
        if decree <= self.executed {
            return None;
        }
        self.pending_votes.iter().chain([&self.accepted]).rfind(|vote| vote.decree() == decree)
    }

    /// Looks for a stale vote among the unexecuted votes before `vote`, and returns its decree. A vote is
    /// stale if the checkpoint or a later record has a different proposal for the same decree. A stale vote
    /// means that a disk page is in the wrong place, and that `vote` is on or after that page. `vote` is at
    /// `offset` in the log named `log`.
    fn find_stale_vote(&self, vote: &Vote, log: Decree, offset: u64) -> Result<Option<Decree>, RestoreError> {
        let previous_decree = vote.decree().previous();
        let differs = |other: &Vote| {
            other.decree() <= previous_decree
                && self.unexecuted_vote(other.decree()).is_some_and(|logged| !logged.same_proposal(other))
        };
        // The checkpoint's header may hold the real predecessor of `vote`.
        if let Some(LoadedCheckpoint { next_vote, .. }) = &self.checkpoint
            && vote.is_linked_to(next_vote)
            && differs(next_vote)
        {
            return Ok(Some(previous_decree));
        }

        let judge = |record: &Record| {
            let Record::Vote(later) = record else { return None };
            // The search begins at `vote` itself, which may also be logged twice.
            if later.position() == vote.position() {
                return None;
            }
            if differs(later) {
                return Some(Verdict::Stale(later.decree()));
            }
            let reports_predecessor_chosen = later.is_linked() && later.chosen_before() >= previous_decree;
            if reports_predecessor_chosen { Some(Verdict::NoneStale) } else { None }
        };
        for &name in self.listing.logs.iter().filter(|name| **name >= log) {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            let start = if name == log { offset } else { 0 };
            match scanner.find_from(start, |_, record| judge(record)).map_err(failed)? {
                Some(Verdict::Stale(decree)) => return Ok(Some(decree)),
                Some(Verdict::NoneStale) => return Ok(None),
                None => {}
            }
        }
        Ok(None)
    }

    /// Fails if `vote`, whose link does not match its predecessor, may follow a checkpoint that was copied
    /// from another member and that this replay has not loaded. The earlier votes in the log may then come
    /// from a deposed primary, and may never have been chosen. Their decrees can still be consecutive, so no
    /// gap reveals this case [V7-21].
    fn require_no_unloaded_copy(&self, vote: &Vote) -> Result<(), RestoreReason> {
        let previous_decree = vote.decree().previous();
        let checkpoints = &self.listing.checkpoints;
        // A marker file outlives the copied checkpoint.
        let mut known = checkpoints.iter().copied().chain(self.listing.copy_marks());
        let adjacent = known.find(|checkpoint| (previous_decree..=vote.decree()).contains(checkpoint));

        // In an old directory, a copy has no marker file. So a copied checkpoint may have existed at any
        // decree before the oldest remaining checkpoint, which matters if the replay has begun before that
        // one.
        let has_skipped_checkpoints = self.ignores_checkpoints || !self.unusable_checkpoints.is_empty();
        let oldest_later = match checkpoints.first() {
            Some(&oldest) if has_skipped_checkpoints && oldest > previous_decree => Some(oldest),
            _ => None,
        };

        let Some(needed) = adjacent.or(oldest_later) else { return Ok(()) };
        Err(RestoreReason::Damaged(format!(
            "without {}, nothing proves that the log entries before {} were committed (see docs/RECOVERY.md#a-damaged-checkpoint)",
            FileName::Checkpoint(needed),
            vote.position()
        )))
    }

    /// Returns the decree of the last checkpoint copied from another member, ignoring checkpoints newer than
    /// the loaded one. Up to that decree, the logs may hold stale linked votes that were never chosen, and
    /// that no later record replaces.
    pub(crate) fn last_copied_checkpoint(&self) -> Option<Decree> {
        let loaded = self.checkpoint.as_ref()?;
        // Only linked votes set `last_chosen`.
        let has_linked_votes = self.last_chosen > Decree::ZERO;
        if !has_linked_votes {
            return None;
        }
        if loaded.is_copy {
            return Some(loaded.info.decree);
        }
        self.listing.copy_marks().filter(|mark| *mark <= loaded.info.decree).max()
    }

    /// Writes a marker file if the loaded checkpoint was copied from another member. The marker lets
    /// `require_no_unloaded_copy` find the checkpoint's decree even after the checkpoint is deleted. Call
    /// this before appending to the log.
    pub(super) fn mark_loaded_copy(&self, directory: &Directory) -> Result<(), RestoreError> {
        let Some(loaded) = &self.checkpoint else { return Ok(()) };
        if loaded.is_copy && loaded.next_vote.is_linked() {
            self.mark_as_copy(directory, loaded.info.decree)?;
        }
        Ok(())
    }
}
