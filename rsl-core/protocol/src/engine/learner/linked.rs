//! Handles the linked (pipelined) votes that are fetched from another member's log [V7-18].
//!
//! That log may contain uncommitted votes, and votes that were later replaced. So the fetched votes that
//! extend the local log are first buffered in `pending`. They are logged only once the last buffered vote is
//! newer than the newest local vote.

use std::collections::VecDeque;
use std::mem;

use super::Learning;
use super::records::Learned;
use crate::engine::context::Context;
use crate::engine::window::{LogWindow, Newest};
use crate::types::RareBranch;
use crate::wire::Vote;

impl Learning {
    fn drop_pending(&mut self, range: impl std::ops::RangeBounds<usize>) {
        for vote in self.pending.drain(range) {
            self.pending_len -= vote.encoded().len() as u64;
        }
    }

    /// Handles the next vote fetched from another member. Returns the votes to accept, or the reason for
    /// ending the transfer.
    pub(super) fn follow_stream(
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
            self.source_base = Some(vote.clone());
        }

        // Skip votes that are already held or committed. The exception is a newer vote for the last committed
        // decree, which is a re-proposal by a later primary.
        let is_reproposal = is_newer && window.repeats_passed(&vote);
        let is_committed = decree <= cx.passed && !is_reproposal;
        if is_held || is_committed {
            // Both logs have the same values up to this decree, so the buffered votes are not needed.
            self.drop_pending(..);
            return Ok(VecDeque::new());
        }

        // A vote replaces the pending votes of its own decree and of all later decrees.
        let first_replaced = self.pending.partition_point(|pending| pending.decree() < decree);
        self.drop_pending(first_replaced..);
        // The vote must continue either the local log or the votes fetched before it.
        if fits_own_log(cx, window, &vote) {
            self.drop_pending(..);
        } else if is_first_fetched && cx.settings.stores_state {
            // With a state on disk, the source's log may start later than the local log can continue.
            return Err(Learned::NeedsCheckpoint);
        } else {
            self.check_follows(cx, window, &vote, has_fetched_previous)?;
        }
        self.pending_len += vote.encoded().len() as u64;
        self.pending.push_back(vote);

        if is_newer {
            return self.take_pending(cx, window);
        }
        if self.pending_len > max_uncommitted_bytes(cx) {
            return Err(Learned::Failed("more old votes than can be in flight"));
        }
        Ok(VecDeque::new())
    }

    /// Returns all buffered votes for acceptance, because they now lead beyond the local log.
    fn take_pending(&mut self, cx: &Context, window: &LogWindow) -> Result<VecDeque<Vote>, Learned> {
        self.pending_len = 0;
        let mut votes = mem::take(&mut self.pending);
        if let Some(first) = votes.front()
            && needs_base(cx, window, first)
        {
            let Some(base) = self.source_base.take() else { return Err(Learned::NeedsCheckpoint) };
            // The source's vote for the last committed decree is trusted if `first` links to it, or if it
            // lies after the source's checkpoint.
            let is_trusted = first.is_linked_to(&base) || cx.passed > self.source_checkpoint;
            if base.decree() != cx.passed || !is_trusted {
                return Err(Learned::NeedsCheckpoint);
            }
            votes.push_front(base);
        }
        Ok(votes)
    }

    /// Checks that `vote` follows the previously fetched vote. `has_fetched_previous` is true if the transfer
    /// has delivered the decree before `vote`.
    fn check_follows(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: &Vote,
        has_fetched_previous: bool,
    ) -> Result<(), Learned> {
        let previous_decree = vote.decree().previous();
        let continues_previous = match self.pending.back() {
            Some(last) => vote.is_linked_to(last),
            // The ballots need not match here, only the values. The decree before this vote is committed, so
            // no later ballot can change that decree's value.
            None => self.matching_decree == Some(previous_decree) && vote.chosen_before() == previous_decree,
        };
        if continues_previous {
            return Ok(());
        }

        // If the source had already passed the previous decree, it did not need that decree's re-proposal.
        // Its log then lacks the vote that the link names.
        let last = self.pending.back().or_else(|| window.vote_at(cx, previous_decree));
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
        // The fetched votes in `pending` are committed, but the local log may already hold the same values
        // under higher ballots. In that case, keep the local votes. Otherwise a crash while logging the
        // fetched votes could leave the log with lower ballots than before.
        let held = self.count_held_locally(cx, window, vote);
        self.drop_pending(..held);
        Ok(())
    }

    /// Counts the pending votes, from the oldest on, that the local log can stand in for. It must hold their
    /// values, and the next fetched vote must be able to follow the last of them. `newest` is the vote that
    /// follows all pending ones.
    fn count_held_locally(&self, cx: &Context, window: &LogWindow, newest: &Vote) -> usize {
        let mut count = 0;
        for (index, pending) in self.pending.iter().enumerate() {
            let Some(own) = window.vote_at(cx, pending.decree()) else { break };
            if !own.same_value(pending) {
                break;
            }
            let next = self.pending.get(index + 1).unwrap_or(newest);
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
    decree <= cx.accepted.decree().next() && (window.log_matches(cx, vote) || has_same_link)
}

/// Returns true if the source's vote for the previous decree must be logged before `first`. Without that
/// vote, recovery would reject `first`.
fn needs_base(cx: &Context, window: &LogWindow, first: &Vote) -> bool {
    first.decree().follows(cx.passed)
        && first.chosen_before() < cx.passed
        && window.relogged_ballot(cx).is_some_and(|own| own > first.ballot())
}

/// Returns an upper bound on the bytes of uncommitted votes in a log: a full pipelining window, plus one vote
/// at each end.
const fn max_uncommitted_bytes(cx: &Context) -> u64 {
    cx.settings.window.bytes + 2 * cx.settings.max_vote_len
}
