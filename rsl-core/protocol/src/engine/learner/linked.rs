//! Takes linked votes, which name their predecessor, from the log of another member [V7-18].
//!
//! The source's log may hold votes that the source has replaced since, and votes that have not passed. So the learner
//! collects the votes that continue its own log in `pending`. It logs them only when the last of them is newer than its
//! own newest vote.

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
        self.pending_len -= self.pending.drain(range).map(|vote| vote.encoded().len() as u64).sum::<u64>();
    }

    /// Adds a vote of the stream. Returns the votes to accept, or why the transfer ends.
    pub(super) fn follow_stream(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: Vote,
    ) -> Result<VecDeque<Vote>, Learned> {
        let decree = vote.decree();
        let is_newer = cx.newest().is_behind(&Newest::of(&vote));
        let is_held = window.vote_at(cx, decree).is_some_and(|own| own.position() == vote.position());
        let is_first = self.reached.is_none() && self.last.is_none();
        let has_reached = self.reached.replace(decree) >= Some(decree.previous());
        if decree == cx.passed {
            self.base = Some(vote.clone());
        }
        // A newer vote for the last passed decree is a later primary's re-proposal.
        if is_held || (decree <= cx.passed && !(is_newer && window.repeats_passed(&vote))) {
            // The logs have the same values up to here.
            self.drop_pending(..);
            return Ok(VecDeque::new());
        }
        // A vote replaces the pending votes of its own decree and of all later decrees.
        self.drop_pending(self.pending.partition_point(|pending| pending.decree() < decree)..);
        if fits_own_log(cx, window, &vote) {
            self.drop_pending(..);
        } else if is_first && cx.settings.stores_state {
            return Err(Learned::Unproved);
        } else {
            self.check_follows(cx, window, &vote, has_reached)?;
        }
        self.pending_len += vote.encoded().len() as u64;
        self.pending.push_back(vote);
        if !is_newer {
            let is_full = self.pending_len > most_unpassed(cx);
            return if is_full {
                Err(Learned::Failed("more old votes than can be in flight"))
            } else {
                Ok(VecDeque::new())
            };
        }
        self.pending_len = 0;
        let mut taken = mem::take(&mut self.pending);
        if let Some(first) = taken.front().filter(|first| needs_base(cx, window, first)) {
            let is_proved = |base: &Vote| {
                base.decree() == cx.passed && (first.is_linked_to(base) || cx.passed > self.checkpoint)
            };
            taken.push_front(self.base.take().filter(is_proved).ok_or(Learned::Unproved)?);
        }
        Ok(taken)
    }

    /// Checks that `vote` follows the last vote of the stream. `has_reached`: the stream has delivered the decree
    /// before `vote`.
    fn check_follows(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: &Vote,
        has_reached: bool,
    ) -> Result<(), Learned> {
        let before = vote.decree().previous();
        let is_linked = match self.pending.back() {
            Some(last) => vote.is_linked_to(last),
            // The decree before the first linked vote has passed, so that decree has the same value under every later ballot.
            None => self.same_value == Some(before) && vote.chosen_before() == before,
        };
        if is_linked {
            return Ok(());
        }
        // If the source had already passed the previous decree, it did not need that decree's re-proposal. Its log then
        // lacks the vote that the link names.
        let last = self.pending.back().or_else(|| window.vote_at(cx, before));
        if !has_reached || !last.is_some_and(|last| last.decree() == before && vote.may_follow(last)) {
            return Err(Learned::Failed("a vote that does not follow the previous one"));
        }
        if before <= self.checkpoint {
            // The source's checkpoint may be a copy, and the log before it may hold votes that were never chosen.
            return Err(Learned::Unproved);
        }
        RareBranch::LearnedOverReproposal.reached();
        // The pending votes are chosen. This replica's own copies of them may have higher ballots. The replica keeps its own copies, so
        // that a crash while it logs the pending votes does not lower the ballots.
        let own = |pending: &Vote| window.vote_at(cx, pending.decree()).filter(|own| own.same_value(pending));
        let after = self.pending.iter().skip(1).chain([vote]);
        let held = self.pending.iter().map_while(own).zip(after).enumerate();
        let kept = held.filter(|(_, (own, after))| after.may_follow(own)).last().map_or(0, |(at, _)| at + 1);
        self.drop_pending(..kept);
        Ok(())
    }
}

/// Whether `vote` may directly follow this replica's own votes, without a pending vote in between.
fn fits_own_log(cx: &Context, window: &LogWindow, vote: &Vote) -> bool {
    let decree = vote.decree();
    // Compare the link of `vote` with the link of this replica's vote for the same decree. The preceding vote in this log may be a
    // re-proposal, with a different ballot than the two links name.
    let has_same_link = window.vote_at(cx, decree).is_some_and(|own| own.link() == vote.link())
        && window.vote_at(cx, decree.previous()).is_some_and(|before| vote.may_follow(before));
    decree <= cx.accepted.decree().next() && (window.log_matches(cx, vote) || has_same_link)
}

/// Whether the source's vote for the previous decree has to be logged before `first`, so that a replay of the log accepts `first`.
fn needs_base(cx: &Context, window: &LogWindow, first: &Vote) -> bool {
    first.decree().follows(cx.passed)
        && first.chosen_before() < cx.passed
        && window.repeated_ballot(cx).is_some_and(|own| own > first.ballot())
}

/// An upper bound for the bytes of unchosen votes in a log: a full window, plus one vote at each end.
const fn most_unpassed(cx: &Context) -> u64 {
    cx.settings.window.bytes + 2 * cx.settings.max_vote_len
}
