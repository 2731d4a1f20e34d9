//! Takes the records that a transfer brings from the log of another member [XFER-14].

use std::collections::VecDeque;

use crate::engine::core::Engine;
use crate::engine::effect::{Effect, FetchId};
use crate::engine::receive::MAX_BALLOT_ID;
use crate::engine::window::Newest;
use crate::format::Record;
use crate::types::{Ballot, Decree, RareBranch};
use crate::wire::{Header, Vote, VoteContent};

/// The result of handling one learned record.
enum Learned {
    Continue,
    /// The transfer has reached the votes in the cache.
    Done,
    /// The rest of the source's log depends on its checkpoint.
    Unproved,
    Failed(&'static str),
}

impl Engine {
    pub(in crate::engine) fn on_fetched(&mut self, fetch: FetchId, records: Vec<Record>) {
        for record in records {
            if self.stopped || self.learner.learning.as_ref().is_none_or(|learning| learning.fetch != fetch) {
                return;
            }
            match self.learn(record) {
                Learned::Continue => {}
                Learned::Done => {
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(true, false);
                }
                Learned::Unproved => {
                    RareBranch::LearnedOverCheckpoint.reached();
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(false, true);
                }
                Learned::Failed(why) => {
                    if let Some(left_out) =
                        self.warning_limit.allows(self.now, (why, std::net::Ipv4Addr::UNSPECIFIED))
                    {
                        tracing::warn!(why, left_out, "learning ends");
                    }
                    self.out.push(Effect::CancelFetch(fetch));
                    self.end_learning(false, false);
                }
            }
        }
    }

    fn learn(&mut self, record: Record) -> Learned {
        let position = record.position();
        if record.header().configuration != self.configuration.number {
            return Learned::Failed("a record of another configuration");
        }
        // A vote was proposed by a primary, so its ballot is valid however high it is. A promised ballot may
        // come from any faulty candidate, so it must be plausible, unless this replica knows no ballot to
        // compare with [HARD-306].
        let asks = matches!(record, Record::Prepare(_)) && self.promised != Ballot::EMPTY;
        if position.ballot.id > MAX_BALLOT_ID || asks && !self.is_plausible(position.ballot) {
            return Learned::Failed("an implausible ballot");
        }
        if !self.resolves_conflict(&record) {
            return Learned::Failed("two values under one ballot");
        }
        match record {
            Record::Prepare(prepare) => {
                if position.ballot > self.promised {
                    self.log_promise(prepare);
                }
                Learned::Continue
            }
            Record::Decision(header) => {
                self.on_decision(&header, false);
                let accepted = self.accepted.position();
                if let Some(learning) = &mut self.learner.learning {
                    learning.last = Some(accepted);
                }
                Learned::Continue
            }
            Record::Vote(vote) if vote.is_linked() => self.learn_linked(vote),
            // Votes by the old rules are before the linked ones.
            Record::Vote(_) if self.accepted.is_linked() => Learned::Continue,
            Record::Vote(vote) => self.learn_vote(vote),
        }
    }

    /// False if the record builds on a vote that contradicts the accepted one: it would pass the wrong value [DEC-21].
    fn resolves_conflict(&mut self, record: &Record) -> bool {
        let Some(learning) = &mut self.learner.learning else { return true };
        if let Record::Vote(vote) = record
            && vote.decree() == self.accepted.decree()
            && vote.ballot() > self.accepted.ballot()
        {
            learning.conflict = None;
        }
        learning.conflict.is_none() || matches!(record, Record::Prepare(_))
    }

    /// Learns a linked vote. The log of the source may hold votes that it has replaced since, and votes that have not
    /// passed. Both are older than what this replica holds, or it may take them like the source [V7-18].
    fn learn_linked(&mut self, vote: Vote) -> Learned {
        let decree = vote.decree();
        let Some(mut learning) = self.learner.learning.take() else { return Learned::Continue };
        // A vote replaces those of its decree and after it.
        while let Some(replaced) = learning.pending.pop_back_if(|pending| pending.decree() >= decree) {
            learning.pending_len -= replaced.encoded().len() as u64;
        }
        let is_known = decree <= self.passed
            || self.vote_at(decree).is_some_and(|own| own.position() == vote.position());
        let before = decree.previous();
        let fits_own_log = is_known || (decree <= self.accepted.decree().next() && self.log_matches(&vote));
        if fits_own_log && learning.pending.back().is_some_and(|last| !vote.is_linked_to(last)) {
            // The source had passed the vote before, so it did not need the re-proposal that this replica holds [V7-12].
            learning.pending.clear();
            learning.pending_len = 0;
        }
        let is_linked = match learning.pending.back() {
            Some(last) => vote.is_linked_to(last),
            // The vote before the first linked one has passed, so a vote under a higher ballot has the same value.
            None => fits_own_log || (learning.same_value == Some(before) && vote.chosen_before() == before),
        };
        // A source that had passed the vote before did not need its re-proposal, so its log lacks what the link names. Up to
        // its checkpoint, which may be a copy, the log may hold votes that were never chosen instead [V7-18].
        let skips =
            !is_linked && learning.reached >= Some(before) && self.follows_passed(&learning.pending, &vote);
        learning.reached = Some(decree);
        if skips && before <= learning.checkpoint {
            self.learner.learning = Some(learning);
            return Learned::Unproved;
        }
        if skips {
            RareBranch::LearnedOverReproposal.reached();
            self.keep_own_ballots(&mut learning.pending, &vote);
        }
        let follows = is_linked || skips;
        let is_newer = self.newest().is_behind(&Newest::of(&vote));
        if follows && !(is_known && learning.pending.is_empty()) {
            learning.pending_len += vote.encoded().len() as u64;
            learning.pending.push_back(vote);
        }
        let taken = if follows && is_newer { std::mem::take(&mut learning.pending) } else { VecDeque::new() };
        if !taken.is_empty() {
            learning.pending_len = 0;
        }
        let is_full = learning.pending_len > self.most_unpassed();
        self.learner.learning = Some(learning);
        if !follows {
            return Learned::Failed("a vote that does not follow the previous one");
        }
        if is_full {
            return Learned::Failed("more old votes than can be in flight");
        }
        if taken.is_empty() {
            return Learned::Continue;
        }
        for vote in taken {
            self.accept(vote, None);
        }
        self.learned(decree)
    }

    /// Whether a replay would take `vote` after the last pending vote, or after this replica's own one [V7-21].
    fn follows_passed(&self, pending: &VecDeque<Vote>, vote: &Vote) -> bool {
        let last = pending.back().or_else(|| self.vote_at(vote.decree().previous()));
        last.is_some_and(|last| vote.may_follow(last))
    }

    /// Drops the first pending votes as far as this replica holds their values. Its own copies may have higher ballots, which
    /// a crash in the middle of the pending votes must not take back.
    fn keep_own_ballots(&self, pending: &mut VecDeque<Vote>, next: &Vote) {
        let own = |vote: &Vote| self.vote_at(vote.decree()).filter(|own| own.same_value(vote));
        let after = pending.iter().skip(1).chain([next]);
        let held = pending.iter().map_while(own).zip(after).enumerate();
        let kept = held.filter(|(_, (own, after))| after.may_follow(own)).last().map_or(0, |(at, _)| at + 1);
        pending.drain(..kept);
    }

    fn learn_vote(&mut self, vote: Vote) -> Learned {
        let position = vote.position();
        let current = self.accepted.position();
        let Some(learning) = &mut self.learner.learning else { return Learned::Continue };
        let follows_zero = current.decree == Decree::ZERO && position.decree == Decree(1);
        let follows = match learning.last {
            None => position.decree == current.decree || follows_zero,
            Some(last) => {
                position.is_next(&last)
                    && (position.decree == current.decree || position.decree.follows(current.decree))
            }
        };
        if !follows {
            return Learned::Failed("a vote that does not follow the previous one");
        }
        if position.ballot == Ballot::EMPTY {
            return Learned::Failed("a vote without ballot");
        }
        learning.last = Some(position);
        if position.ballot < current.ballot {
            let is_same = position.decree == current.decree && vote.same_value(&self.accepted);
            learning.same_value = is_same.then_some(position.decree);
            return Learned::Continue; // Older history than ours.
        }
        if position == current && !vote.same_value(&self.accepted) {
            learning.conflict = Some(vote.header().member);
            return Learned::Continue;
        }
        if !position.is_next(&current) {
            // The next decree comes under a higher ballot than that of the log. A vote in between keeps the log in order.
            // This replica never acknowledges it [XFER-16].
            RareBranch::SyntheticVote.reached();
            let cookie = vote.cookie().clone();
            let filler = if follows_zero {
                // The value of decree 0 is the same under every ballot [HARD-397].
                let header = Header { decree: Decree::ZERO, payload: 0, ..*vote.header() };
                Vote::new(header, &VoteContent { cookie, ..VoteContent::default() })
            } else {
                vote.repropose(Header { ballot: current.ballot, ..*vote.header() }, cookie)
            };
            match filler {
                Ok(filler) => self.accept(filler, None),
                Err(_) => return Learned::Failed("a vote that cannot be copied"),
            }
        }
        self.accept(vote, None);
        self.learned(position.decree)
    }

    /// The vote of this decree was learned. The transfer ends when it has reached the votes in the cache.
    fn learned(&mut self, decree: Decree) -> Learned {
        if self.must_relearn() {
            return Learned::Continue; // Live votes have to wait.
        }
        let first = self.vote_cache.first_decree();
        let Some(learning) = &mut self.learner.learning else { return Learned::Continue };
        if learning.need.is_none_or(|need| need <= decree) {
            learning.need = first;
            if first.is_some_and(|first| first <= decree) {
                return Learned::Done;
            }
        }
        Learned::Continue
    }
}
