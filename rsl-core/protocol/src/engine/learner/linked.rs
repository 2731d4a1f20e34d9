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
        self.pending_len -= self.pending.drain(range).map(|vote| vote.encoded().len() as u64).sum::<u64>();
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
        let is_first = self.reached.is_none() && self.last.is_none();
        let has_reached = self.reached.replace(decree) >= Some(decree.previous());
        if decree == cx.passed {
            self.base = Some(vote.clone());
        }
        // Skip votes that are already held or committed. The exception is a newer vote for the last committed
        // decree, which is a re-proposal by a later primary.
        if is_held || (decree <= cx.passed && !(is_newer && window.repeats_passed(&vote))) {
            // Both logs have the same values up to this decree, so the buffered votes are not needed.
            self.drop_pending(..);
            return Ok(VecDeque::new());
        }
        // A vote replaces the pending votes of its own decree and of all later decrees.
        self.drop_pending(self.pending.partition_point(|pending| pending.decree() < decree)..);
        // The vote must continue either the local log or the votes fetched before it.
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
        // The buffered votes now lead beyond the local log, so they are all accepted.
        self.pending_len = 0;
        let mut taken = mem::take(&mut self.pending);
        if let Some(first) = taken.front().filter(|first| needs_base(cx, window, first)) {
            // The source's vote for the last committed decree is trusted if `first` links to it, or if it
            // lies after the source's checkpoint.
            let is_proved = |base: &Vote| {
                base.decree() == cx.passed && (first.is_linked_to(base) || cx.passed > self.checkpoint)
            };
            taken.push_front(self.base.take().filter(is_proved).ok_or(Learned::Unproved)?);
        }
        Ok(taken)
    }

    /// Checks that `vote` follows the previously fetched vote. `has_reached` is true if the transfer has
    /// delivered the decree before `vote`.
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
            // The ballots need not match here, only the values. The decree before this vote is committed, so
            // no later ballot can change that decree's value.
            None => self.same_value == Some(before) && vote.chosen_before() == before,
        };
        if is_linked {
            return Ok(());
        }
        // If the source had already passed the previous decree, it did not need that decree's re-proposal.
        // Its log then lacks the vote that the link names.
        let last = self.pending.back().or_else(|| window.vote_at(cx, before));
        if !has_reached || !last.is_some_and(|last| last.decree() == before && vote.may_follow(last)) {
            return Err(Learned::Failed("a vote that does not follow the previous one"));
        }
        if before <= self.checkpoint {
            // The source may have copied its checkpoint from another member. The source's log up to that
            // checkpoint may then hold votes that were never committed.
            return Err(Learned::Unproved);
        }
        RareBranch::LearnedOverReproposal.reached();
        // The fetched votes in `pending` are committed, but the local log may already hold the same values
        // under higher ballots. In that case, keep the local votes. Otherwise a crash while logging the
        // fetched votes could leave the log with lower ballots than before.
        let own = |pending: &Vote| window.vote_at(cx, pending.decree()).filter(|own| own.same_value(pending));
        let after = self.pending.iter().skip(1).chain([vote]);
        let held = self.pending.iter().map_while(own).zip(after).enumerate();
        let kept = held.filter(|(_, (own, after))| after.may_follow(own)).last().map_or(0, |(at, _)| at + 1);
        self.drop_pending(..kept);
        Ok(())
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
        && window.repeated_ballot(cx).is_some_and(|own| own > first.ballot())
}

/// Returns an upper bound on the bytes of uncommitted votes in a log: a full pipelining window, plus one vote
/// at each end.
const fn most_unpassed(cx: &Context) -> u64 {
    cx.settings.window.bytes + 2 * cx.settings.max_vote_len
}
