//! Decides which of the linked votes that are fetched from another member (the *source*) go into the local
//! log [V7-18].
//!
//! A *linked* vote names its predecessor, so a primary can have several in flight. The source's log may
//! therefore hold votes that were never committed, followed by the votes that replaced them. Fetched votes
//! are first *buffered*, and are logged only once the last of them is newer than the newest local vote.
//!
//! `cx.passed` is this replica's last committed decree. A *re-proposal* is a vote with which a new primary
//! proposes a decree's value again, under its own ballot.

use std::collections::VecDeque;
use std::mem;

use super::VoteFetch;
use super::records::Learned;
use crate::engine::context::Context;
use crate::engine::window::{LogWindow, Newest};
use crate::types::RareBranch;
use crate::wire::Vote;

impl VoteFetch {
    fn drop_buffered(&mut self, range: impl std::ops::RangeBounds<usize>) {
        for vote in self.buffered.drain(range) {
            self.buffered_len -= vote.encoded().len() as u64;
        }
    }

    /// Handles the next linked vote from the source. Returns the votes to accept now, which may be none, or
    /// the reason for ending the fetch.
    pub(super) fn take_linked(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: Vote,
    ) -> Result<VecDeque<Vote>, Learned> {
        let decree = vote.decree();
        let is_newer = cx.newest().is_behind(&Newest::of(&vote));
        let is_held = window.vote_at(cx, decree).is_some_and(|own| own.position() == vote.position());
        let is_first_fetched = self.last_linked.is_none() && self.last_unlinked.is_none();
        let has_fetched_previous = self.last_linked >= Some(decree.previous());

        self.last_linked = Some(decree);
        if decree == cx.passed {
            self.source_vote_for_passed = Some(vote.clone());
        }

        // Skip votes that are already held or committed. The exception is a newer vote for the last committed
        // decree, which is a re-proposal by a later primary.
        let is_needed_reproposal = is_newer && window.repeats_passed(&vote);
        let is_obsolete = decree <= cx.passed && !is_needed_reproposal;
        if is_held || is_obsolete {
            // Both logs have the same values up to this decree, so the buffered votes are not needed.
            self.drop_buffered(..);
            return Ok(VecDeque::new());
        }

        // A vote replaces the buffered votes of its own decree and of all later decrees.
        let first_replaced = self.buffered.partition_point(|buffered| buffered.decree() < decree);
        self.drop_buffered(first_replaced..);
        // The vote must continue either the local log or the votes fetched before it.
        if fits_own_log(cx, window, &vote) {
            self.drop_buffered(..);
        } else if is_first_fetched && cx.settings.stores_state {
            // With a state on disk, the source's log may start later than the local log can continue.
            return Err(Learned::NeedsCheckpoint);
        } else {
            self.continue_fetched_votes(cx, window, &vote, has_fetched_previous)?;
        }
        self.buffered_len += vote.encoded().len() as u64;
        self.buffered.push_back(vote);

        if is_newer {
            return self.take_buffered(cx, window);
        }
        if self.buffered_len > max_uncommitted_bytes(cx) {
            return Err(Learned::Failed("more old votes than can be in flight"));
        }
        Ok(VecDeque::new())
    }

    /// Returns all buffered votes for acceptance, because they now lead beyond the local log.
    fn take_buffered(&mut self, cx: &Context, window: &LogWindow) -> Result<VecDeque<Vote>, Learned> {
        self.buffered_len = 0;
        let mut votes = mem::take(&mut self.buffered);
        if let Some(first) = votes.front()
            && needs_source_vote_for_passed(cx, window, first)
        {
            let Some(predecessor) = self.source_vote_for_passed.take() else {
                return Err(Learned::NeedsCheckpoint);
            };
            // Up to its checkpoint, the source's log may hold votes that were never committed. Such a vote is
            // trusted only if `first` links to it.
            let is_trusted = first.is_linked_to(&predecessor) || cx.passed > self.source_checkpoint;
            if predecessor.decree() != cx.passed || !is_trusted {
                return Err(Learned::NeedsCheckpoint);
            }
            votes.push_front(predecessor);
        }
        Ok(votes)
    }

    /// Fails unless `vote` follows the previously fetched vote, and drops the buffered votes that `vote`
    /// shows to be needless. `has_fetched_previous` is true if the source has sent the decree before `vote`.
    fn continue_fetched_votes(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: &Vote,
        has_fetched_previous: bool,
    ) -> Result<(), Learned> {
        let previous_decree = vote.decree().previous();
        let continues_previous = match self.buffered.back() {
            Some(last) => vote.is_linked_to(last),
            // `vote` may follow an unlinked vote whose value the local log holds. The ballots need not match
            // if `vote` reports that decree as committed, because no later ballot can change its value.
            None => self.matching_decree == Some(previous_decree) && vote.chosen_before() == previous_decree,
        };
        if continues_previous {
            return Ok(());
        }

        // The link does not match, which has one harmless cause. If the source had already committed the
        // previous decree, it did not log that decree's re-proposal, which is the vote that the link names.
        let last = self.buffered.back().or_else(|| window.vote_at(cx, previous_decree));
        let may_follow = last.is_some_and(|last| last.decree() == previous_decree && vote.may_follow(last));
        if !has_fetched_previous || !may_follow {
            return Err(Learned::Failed("a vote that does not follow the previous one"));
        }
        if previous_decree <= self.source_checkpoint {
            // The source may have copied its checkpoint from another member. The source's log up to that
            // checkpoint may then hold votes that were never committed.
            return Err(Learned::NeedsCheckpoint);
        }
        RareBranch::LearnedOverReproposal.reached();

        // The buffered votes are committed, but the local log may already hold the same values under higher
        // ballots. In that case, keep the local votes. Otherwise a crash while logging the fetched votes
        // could leave the log with lower ballots than before.
        let held = self.count_held_locally(cx, window, vote);
        self.drop_buffered(..held);
        Ok(())
    }

    /// Counts the buffered votes, from the oldest on, that the local log can stand in for. It must hold their
    /// values, and the next fetched vote must be able to follow the last of them. `newest` is the vote that
    /// follows all buffered ones.
    fn count_held_locally(&self, cx: &Context, window: &LogWindow, newest: &Vote) -> usize {
        let mut count = 0;
        for (index, buffered) in self.buffered.iter().enumerate() {
            let Some(own) = window.vote_at(cx, buffered.decree()) else { break };
            if !own.same_value(buffered) {
                break;
            }
            let next = self.buffered.get(index + 1).unwrap_or(newest);
            if next.may_follow(own) {
                count = index + 1;
            }
        }
        count
    }
}

/// Returns true if `vote` continues the local log directly, so that no buffered vote is needed before it.
fn fits_own_log(cx: &Context, window: &LogWindow, vote: &Vote) -> bool {
    let decree = vote.decree();
    // `vote` also continues the log if the local vote for the same decree has the same `Link` to its
    // predecessor. This matters if the local predecessor was re-proposed, because its ballot then differs
    // from the ballot in the `Link`.
    let has_same_link = window.vote_at(cx, decree).is_some_and(|own| own.link() == vote.link())
        && window.vote_at(cx, decree.previous()).is_some_and(|before| vote.may_follow(before));
    let leaves_no_gap = decree <= cx.accepted.decree().next();
    leaves_no_gap && (window.log_matches(cx, vote) || has_same_link)
}

/// Returns true if the source's vote for the last committed decree must be logged before `first`.
///
/// That is so if the local log ends this decree with a re-proposal under a higher ballot than `first` has.
/// Unless `first` reports the decree as committed, a restart would refuse it after that re-proposal [V7-21].
fn needs_source_vote_for_passed(cx: &Context, window: &LogWindow, first: &Vote) -> bool {
    let directly_follows_passed = first.decree().follows(cx.passed);
    let reports_commit = first.chosen_before() >= cx.passed;
    let has_lower_ballot = window.relogged_ballot(cx).is_some_and(|own| first.ballot() < own);
    directly_follows_passed && has_lower_ballot && !reports_commit
}

/// Returns an upper bound on the bytes of uncommitted votes in a log: a full pipelining window, plus one vote
/// at each end.
const fn max_uncommitted_bytes(cx: &Context) -> u64 {
    cx.settings.window.bytes + 2 * cx.settings.max_vote_len
}
