//! Takes the records that a transfer brings from the log of another member [XFER-14].

use crate::engine::core::Engine;
use crate::engine::effect::{Effect, FetchId};
use crate::engine::receive::MAX_BALLOT_ID;
use crate::format::Record;
use crate::types::{Ballot, Decree, RareBranch};
use crate::wire::{Header, Vote, VoteContent};

/// The result of handling one learned record.
pub(super) enum Learned {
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
        learning.same_value = Some(position.decree);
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
    pub(super) fn learned(&mut self, decree: Decree) -> Learned {
        if self.must_relearn() {
            return Learned::Continue; // Live votes have to wait.
        }
        let first = self.acceptor.cache.first_decree();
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
