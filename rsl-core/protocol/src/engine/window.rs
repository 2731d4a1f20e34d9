//! Several votes in flight (protocol version 7) [V7-11..V7-21].
//!
//! By the rules of versions 1 to 6, a primary proposes a vote when the one before it is chosen, so a vote proves that the
//! one before it has passed. Version 7 separates the two: a vote names the vote before it and the last decree that has
//! passed ([`Link`]). The log is then a chain, as in Raft:
//!
//! - A replica accepts a vote only after the one that it is linked to. So equal last votes mean equal logs, and one
//!   acknowledgement counts for all votes before it.
//! - Votes that have not passed can be replaced by those of a later primary.
//! - The log of a candidate must not be older than that of the acceptor: first the ballot of the last vote counts, then
//!   its decree.
//!
//! The first vote of a configuration that begins this is proposed by the old rules ([`Link::Activation`]). Which rules hold
//! for a replica follows from its newest vote alone.

use std::collections::VecDeque;

use super::core::Engine;
use crate::types::{Ballot, Decree, MemberId, Position, RareBranch};
use crate::wire::{Header, Link, Vote, VoteContent};

/// How many votes a primary may have in flight, once that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The most votes without a majority.
    pub votes: usize,
    /// No further vote follows while those after the first one have this length, in bytes.
    pub bytes: u64,
}

impl Default for Window {
    fn default() -> Window {
        Window { votes: 1024, bytes: 8 << 20 }
    }
}

/// What the engine knows about votes in flight.
#[derive(Debug, Default)]
pub(super) struct Flight {
    /// This replica begins to have several votes in flight when it is primary.
    pub(super) begins: bool,
    pub(super) window: Window,
    /// The accepted votes that have not passed, except the newest. Empty by the rules of versions 1 to 6.
    unpassed: VecDeque<Vote>,
    /// The last vote that was logged for a decree that had passed already.
    repeated: Option<Position>,
    /// The vote that has passed last in this run, if it is linked.
    last_passed: Option<Vote>,
}

/// The newest vote of a replica, as elections and learning compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) position: Position,
    pub(super) is_linked: bool,
}

impl Newest {
    pub(super) fn of(vote: &Vote) -> Newest {
        Newest { position: vote.position(), is_linked: vote.is_linked() }
    }

    /// Whether the linked vote at this position is an earlier one of the same primary. The log then has it, or its value
    /// under another ballot. Only a higher ballot replaces votes [V7-12].
    pub(super) fn includes(&self, vote: Position) -> bool {
        vote.ballot == self.position.ballot && vote.decree < self.position.decree
    }

    /// Whether this vote makes up for one that a damaged log has held.
    pub(super) fn covers(&self, missing: Position) -> bool {
        let own = self.position;
        // A later vote with a link may be older than the missing one.
        let is_newer = own.ballot >= missing.ballot;
        (own.decree > missing.decree && (is_newer || !self.is_linked))
            || (own.decree == missing.decree && is_newer)
    }

    /// Whether a replica with this newest vote must not lead one with `other` [V7-16].
    pub(super) fn is_behind(&self, other: &Newest) -> bool {
        let (own, other_position) = (&self.position, &other.position);
        if self.is_linked && other.is_linked {
            (own.ballot, own.decree) < (other_position.ballot, other_position.decree)
        } else {
            // A linked vote proves that all votes by the old rules have passed.
            own.decree < other_position.decree
        }
    }
}

/// Where a received vote belongs in this replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Before the newest vote, or its ballot is below the promise.
    Old,
    /// The log holds this vote already.
    Known,
    /// It follows the newest vote, or replaces votes that have not passed.
    Next,
    /// The log lacks votes before it.
    Later,
}

impl Engine {
    /// Whether the set has begun to have several votes in flight.
    #[must_use]
    pub fn is_pipelining(&self) -> bool {
        self.accepted.link().is_some()
    }

    /// Takes the accepted votes between the last executed decree and the newest vote, which a restart has found.
    pub(super) fn keep_unpassed(&mut self, votes: Vec<Vote>) {
        let last = votes.last().map_or(self.passed, Vote::decree);
        let first = votes.first().map_or(self.passed.next(), Vote::decree);
        assert!(
            votes.is_empty() || (first.follows(self.passed) && self.accepted.decree().follows(last)),
            "the votes fill the gap"
        );
        self.flight.unpassed = votes.into();
    }

    pub(super) fn newest(&self) -> Newest {
        Newest::of(&self.accepted)
    }

    /// The newest vote as a promise reports it to a candidate. If both have linked votes, the candidate needs only the
    /// position [V7-17], and with the contents the message could exceed the limit: batches leave no room for the link.
    pub(super) fn reported_vote(&self, candidate: &Newest) -> Vote {
        if !(candidate.is_linked && self.accepted.is_linked()) {
            return self.accepted.clone();
        }
        Vote::with_link(*self.accepted.header(), &VoteContent::default(), self.accepted.link())
            .expect("an empty vote can be encoded in the version of the accepted one")
    }

    /// Whether a member with this newest vote has something that this replica needs.
    pub(super) fn is_ahead(&self, other: &Newest) -> bool {
        let own = self.newest();
        if own.is_linked || other.is_linked {
            // A re-proposal of the last passed decree counts: without it, its acceptors would never promise to this replica.
            let first = self.flight.last_passed.as_ref().map_or(self.passed.next(), Vote::decree);
            other.position.decree >= first && own.is_behind(other)
        } else {
            other.position.is_higher(&own.position)
        }
    }

    /// The accepted vote of a decree that has not passed, or the newest one.
    pub(super) fn vote_at(&self, decree: Decree) -> Option<&Vote> {
        if decree == self.accepted.decree() {
            return Some(&self.accepted);
        }
        let first = self.flight.unpassed.front()?.decree();
        self.flight.unpassed.get(usize::try_from(decree.0.checked_sub(first.0)?).ok()?)
    }

    /// Where a received vote belongs [PROTO-77..79] [V7-12].
    pub(super) fn place_of(&self, vote: &Vote) -> Place {
        let (position, current) = (vote.position(), self.accepted.position());
        if !vote.is_linked() {
            return if position.is_lower(&current) || self.accepted.is_linked() {
                Place::Old
            } else if position.is_next(&current) {
                Place::Next
            } else {
                Place::Later
            };
        }
        if position.ballot < self.promised || position.decree < self.passed {
            Place::Old
        } else if self.newest().includes(position) {
            RareBranch::LateVote.reached();
            Place::Known
        } else if position.decree <= current.decree.next() && self.log_matches(vote) {
            Place::Next
        } else {
            Place::Later
        }
    }

    /// Whether the log of this replica, up to the vote before `vote`, is that of the proposer. What has passed is the same
    /// everywhere.
    pub(super) fn log_matches(&self, vote: &Vote) -> bool {
        let before = vote.decree().previous();
        before <= self.passed || self.vote_at(before).is_some_and(|before| vote.is_linked_to(before))
    }

    pub(super) fn note_passed(&mut self, vote: &Vote) {
        self.flight.last_passed = vote.is_linked().then(|| vote.clone());
    }

    /// Whether `vote` is known to have the decree and the value that have passed last.
    pub(super) fn repeats_passed(&self, vote: &Vote) -> bool {
        self.flight
            .last_passed
            .as_ref()
            .is_some_and(|own| own.decree() == vote.decree() && own.same_value(vote))
    }

    /// The ballot under which the log holds the last passed decree, if that is a re-proposal from after it had passed. No record
    /// says that it has, so a replay would refuse a vote with a lower ballot after it [V7-21].
    pub(super) fn repeated_ballot(&self) -> Option<Ballot> {
        self.flight.repeated.filter(|vote| vote.decree == self.passed).map(|vote| vote.ballot)
    }

    /// Makes room for a linked vote: keeps the newest vote if it has not passed, and drops all that `vote` replaces.
    pub(super) fn make_room(&mut self, vote: Position) {
        let decree = vote.decree;
        assert!(decree >= self.passed, "what has passed remains");
        if decree == self.passed {
            self.flight.repeated = Some(vote);
        }
        let newest = self.accepted.decree();
        if decree > newest {
            assert!(decree.follows(newest), "a log has no gaps");
            if newest > self.passed {
                self.flight.unpassed.push_back(self.accepted.clone());
            }
        }
        while self.flight.unpassed.pop_back_if(|vote| vote.decree() >= decree).is_some() {}
    }

    /// Whether a vote of version 7 takes the place of values that this replica has accepted.
    pub(super) fn replaces_values(&self, vote: &Vote) -> bool {
        let (decree, newest) = (vote.decree(), self.accepted.decree());
        vote.link().is_some()
            && self.accepted.ballot() != Ballot::EMPTY
            && (decree < newest || (decree == newest && !vote.same_proposal(&self.accepted)))
    }

    /// Passes the accepted votes before `decree`, which the newest vote follows.
    pub(super) fn pass_before(&mut self, decree: Decree) {
        while let Some(vote) = self.flight.unpassed.pop_front_if(|vote| vote.decree() < decree) {
            self.pass(vote, Vec::new(), None);
        }
    }

    /// A primary passes the vote of `decree` itself, together with its requests.
    pub(super) fn take_unpassed(&mut self, decree: Decree) {
        self.flight.unpassed.pop_front_if(|vote| vote.decree() == decree);
    }

    /// More bytes of votes than a log can hold without a majority: a full window, and the last vote of either end.
    pub(super) const fn most_unpassed(&self) -> u64 {
        self.flight.window.bytes + 2 * self.settings.max_vote_len
    }

    /// What the next vote of this primary says about the newest one.
    pub(super) fn next_link(&self) -> Option<Link> {
        if self.accepted.link().is_some() {
            return Some(Link::to(&self.accepted));
        }
        (self.flight.begins && self.version.has_payload()).then_some(Link::Activation)
    }

    /// Whether this primary may propose another vote now.
    pub(super) fn has_room(&self) -> bool {
        let Some(last) = self.proposer.outstanding.back() else { return true };
        let ends = last.vote.reconfiguration().is_some() || last.vote.relinquish();
        let window = self.flight.window;
        let bytes = last.total - self.proposer.outstanding.front().map_or(0, |first| first.total);
        // The vote after a change of role is alone: the application hears that this replica is primary when it is chosen.
        self.proposer.is_primary
            && self.accepted.is_linked()
            && !ends
            && self.proposer.queue.may_follow()
            && self.proposer.outstanding.len() < window.votes
            && bytes < window.bytes
    }

    /// The number that tells the others in which order to compare the newest vote. A linked vote is named by its ballot: its
    /// number, and the place of its owner among the members. 0: the vote is not linked.
    pub(super) fn mark_of(&self, newest: &Newest) -> u64 {
        if !newest.is_linked {
            return 0;
        }
        let place = self.members().position(|member| member == newest.position.ballot.member);
        (u64::from(newest.position.ballot.id) << 32) | place.map_or(0, |place| place as u64 + 1)
    }

    /// The newest vote of the sender of a Prepare or StatusResponse.
    pub(super) fn newest_in(&self, header: &Header) -> Newest {
        let number = u32::try_from(header.payload >> 32).unwrap_or(u32::MAX);
        let place = usize::try_from(header.payload & u64::from(u32::MAX)).unwrap_or(usize::MAX);
        match place.checked_sub(1).and_then(|place| self.members().nth(place)) {
            Some(member) => Newest {
                position: Position::new(header.decree, Ballot::new(number, member)),
                is_linked: true,
            },
            None => Newest { position: header.position(), is_linked: false },
        }
    }

    /// The members of the configuration in the order of their ids.
    fn members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let me = self.settings.member;
        let (before, after): (Vec<_>, Vec<_>) = self.peers.keys().copied().partition(|member| *member < me);
        before.into_iter().chain([me]).chain(after)
    }
}
