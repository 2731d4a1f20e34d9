//! Takes linked votes from the log of another member [V7-18].
//!
//! That log may hold votes that the source has replaced since, and votes that have not passed. So the learner follows the stream
//! in `pending`, which continues its own log, and logs those votes only when the last one is newer than its own newest.

use std::collections::VecDeque;

use super::Learning;
use super::records::Learned;
use crate::engine::core::Engine;
use crate::engine::window::Newest;
use crate::types::RareBranch;
use crate::wire::Vote;

impl Learning {
    fn drop_pending(&mut self, range: impl std::ops::RangeBounds<usize>) {
        self.pending_len -= self.pending.drain(range).map(|vote| vote.encoded().len() as u64).sum::<u64>();
    }
}

impl Engine {
    pub(super) fn learn_linked(&mut self, vote: Vote) -> Learned {
        let decree = vote.decree();
        let Some(mut learning) = self.learner.learning.take() else { return Learned::Continue };
        let taken = self.follow_stream(&mut learning, vote);
        self.learner.learning = Some(learning);
        match taken {
            Ok(taken) if taken.is_empty() => Learned::Continue,
            Ok(taken) => {
                taken.into_iter().for_each(|vote| self.accept(vote, None));
                self.learned(decree)
            }
            Err(end) => end,
        }
    }

    /// Adds a vote of the stream. Returns the votes to accept, or why the transfer ends.
    fn follow_stream(&self, learning: &mut Learning, vote: Vote) -> Result<VecDeque<Vote>, Learned> {
        let decree = vote.decree();
        let is_newer = self.newest().is_behind(&Newest::of(&vote));
        let is_held = self.vote_at(decree).is_some_and(|own| own.position() == vote.position());
        let has_reached = learning.reached.replace(decree) >= Some(decree.previous());
        if decree == self.passed {
            learning.base = Some(vote.clone());
        }
        // A newer vote for the last passed decree is a later primary's re-proposal.
        if is_held || (decree <= self.passed && !(is_newer && self.repeats_passed(&vote))) {
            // The logs have the same values up to here.
            learning.drop_pending(..);
            return Ok(VecDeque::new());
        }
        // A vote replaces those of its decree and after it.
        learning.drop_pending(learning.pending.partition_point(|pending| pending.decree() < decree)..);
        if self.fits_own_log(&vote) {
            learning.drop_pending(..);
        } else {
            self.check_follows(learning, &vote, has_reached)?;
        }
        learning.pending_len += vote.encoded().len() as u64;
        learning.pending.push_back(vote);
        if !is_newer {
            let is_full = learning.pending_len > self.most_unpassed();
            return if is_full {
                Err(Learned::Failed("more old votes than can be in flight"))
            } else {
                Ok(VecDeque::new())
            };
        }
        learning.pending_len = 0;
        let mut taken = std::mem::take(&mut learning.pending);
        if let Some(first) = taken.front().filter(|first| self.needs_base(first)) {
            let is_proved = |base: &Vote| {
                base.decree() == self.passed
                    && (first.is_linked_to(base) || self.passed > learning.checkpoint)
            };
            taken.push_front(learning.base.take().filter(is_proved).ok_or(Learned::Unproved)?);
        }
        Ok(taken)
    }

    /// Whether `vote` may follow this replica's own votes, without any pending one.
    fn fits_own_log(&self, vote: &Vote) -> bool {
        let decree = vote.decree();
        // The own vote before may be a re-proposal, under another ballot than both links name.
        let has_same_link = self.vote_at(decree).is_some_and(|own| own.link() == vote.link())
            && self.vote_at(decree.previous()).is_some_and(|before| vote.may_follow(before));
        decree <= self.accepted.decree().next() && (self.log_matches(vote) || has_same_link)
    }

    /// Checks that `vote` follows the last vote of the stream. `has_reached`: the stream has had the decree before it.
    fn check_follows(&self, learning: &mut Learning, vote: &Vote, has_reached: bool) -> Result<(), Learned> {
        let before = vote.decree().previous();
        let is_linked = match learning.pending.back() {
            Some(last) => vote.is_linked_to(last),
            // The vote before the first linked one has passed, so it has the same value under every later ballot.
            None => learning.same_value == Some(before) && vote.chosen_before() == before,
        };
        if is_linked {
            return Ok(());
        }
        // A source that had passed the vote before did not need its re-proposal, so its log lacks what the link names.
        let last = learning.pending.back().or_else(|| self.vote_at(before));
        if !has_reached || !last.is_some_and(|last| last.decree() == before && vote.may_follow(last)) {
            return Err(Learned::Failed("a vote that does not follow the previous one"));
        }
        if before <= learning.checkpoint {
            // That checkpoint may be a copy, and the log before it may hold votes that were never chosen.
            return Err(Learned::Unproved);
        }
        RareBranch::LearnedOverReproposal.reached();
        // The pending votes are chosen. Own copies of them may have higher ballots, which a crash in the middle of the pending
        // votes must not take back.
        let own = |pending: &Vote| self.vote_at(pending.decree()).filter(|own| own.same_value(pending));
        let after = learning.pending.iter().skip(1).chain([vote]);
        let held = learning.pending.iter().map_while(own).zip(after).enumerate();
        let kept = held.filter(|(_, (own, after))| after.may_follow(own)).last().map_or(0, |(at, _)| at + 1);
        learning.drop_pending(..kept);
        Ok(())
    }

    /// Whether a replay would take `first` only after the source's vote for the decree before it.
    fn needs_base(&self, first: &Vote) -> bool {
        first.decree().follows(self.passed)
            && first.chosen_before() < self.passed
            && self.repeated_ballot().is_some_and(|own| own > first.ballot())
    }
}
