//! Pipelining, which lets a primary have several votes in flight (protocol version 7) [V7-11..V7-21].
//!
//! By the rules of versions 1 to 6, a primary proposes a vote only when the previous vote is chosen, so each
//! vote proves that its predecessor has passed. Version 7 separates the two: a vote names the vote before it
//! and the last decree that has passed ([`Link`]). The log is then a chain, as in Raft:
//!
//! - A replica accepts a vote only after the one that it is linked to. So equal last votes mean equal logs,
//!   and one acknowledgement counts for all votes before it.
//! - Votes that have not passed can be replaced by those of a later primary.
//! - The log of a candidate must not be older than that of the acceptor: first the ballot of the last vote
//!   counts, then its decree.
//!
//! A configuration switches to linked votes with one vote that is still proposed by the old rules
//! ([`Link::Activation`]). A replica's newest vote alone determines which rules hold for that replica.

use std::collections::VecDeque;

use super::context::Context;
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::{Link, Vote};

/// How many votes a primary may have in flight, once the set uses pipelining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The maximum number of votes in flight.
    pub votes: usize,
    /// The primary stops proposing while this many bytes or more are in flight. The oldest vote in flight is
    /// not counted.
    pub bytes: u64,
}

impl Window {
    pub(super) const DEFAULT: Window = Window { votes: 1024, bytes: 8 << 20 };
}

impl Default for Window {
    fn default() -> Window {
        Window::DEFAULT
    }
}

/// The uncommitted tail of the log, between the last committed decree and the newest vote.
#[derive(Debug, Default)]
pub(super) struct LogWindow {
    /// Whether this replica, as primary, may switch the set to linked votes (version 7), which allow several
    /// votes in flight.
    may_start_pipelining: bool,
    /// The newest vote that the primary has reported as chosen. This replica may receive the vote itself
    /// later.
    chosen: Option<Position>,
    /// The accepted but uncommitted votes, except the newest one. Always empty without pipelining.
    unpassed: VecDeque<Vote>,
    /// The position of the last re-proposal that was logged for an already committed decree.
    relogged: Option<Position>,
    /// The last committed vote. Set only if it is pipelined, and no loaded checkpoint covers it.
    last_passed: Option<Vote>,
}

/// Describes a replica's newest vote. Elections and catch-up use it to compare logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) position: Position,
    pub(super) is_linked: bool,
}

impl Newest {
    pub(super) fn of(vote: &Vote) -> Newest {
        Newest { position: vote.position(), is_linked: vote.is_linked() }
    }

    /// Returns true if `vote` has the same ballot as this vote and a lower decree. The log then already holds
    /// the value of `vote`, possibly under another ballot, because only a higher ballot replaces
    /// votes [V7-12].
    pub(super) fn includes(&self, vote: Position) -> bool {
        vote.ballot == self.position.ballot && vote.decree < self.position.decree
    }

    /// Returns true if this vote equals or supersedes the lost vote at `missing`.
    pub(super) fn covers(&self, missing: Position) -> bool {
        let own = self.position;
        if own.decree < missing.decree {
            return false;
        }
        // Without pipelining, a later decree is enough. With it, a vote for a later decree may still have a
        // lower ballot than the missing vote, so the ballots must be compared too.
        if own.decree > missing.decree && !self.is_linked {
            return true;
        }
        own.ballot >= missing.ballot
    }

    /// Returns true if a log that ends with `self` is less up to date than a log that ends with `other`. A
    /// member must not help elect a candidate whose log is behind its own [V7-16].
    pub(super) fn is_behind(&self, other: &Newest) -> bool {
        let own = &self.position;
        let other_position = &other.position;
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
    /// The received vote precedes the newest vote in the log, or its ballot is below the promised ballot.
    Old,
    /// The log holds this vote already.
    Known,
    /// The vote follows the newest vote, or replaces uncommitted votes.
    Next,
    /// The log lacks votes that precede this vote.
    Later,
}

impl LogWindow {
    /// Fills the window at startup with the recovered votes between the last executed decree and the newest
    /// vote.
    pub(super) fn restore_unpassed(&mut self, cx: &Context, votes: Vec<Vote>) {
        let last = votes.last().map_or(cx.passed, Vote::decree);
        let first = votes.first().map_or(cx.passed.next(), Vote::decree);
        assert!(
            votes.is_empty() || (first.follows(cx.passed) && cx.accepted.decree().follows(last)),
            "the votes fill the gap"
        );
        self.unpassed = votes.into();
    }

    pub(super) const fn permit_pipelining(&mut self, yes: bool) {
        self.may_start_pipelining = yes;
    }

    /// Returns true if a member whose log ends with `other` has entries that this replica needs.
    pub(super) fn is_ahead(&self, cx: &Context, other: &Newest) -> bool {
        let own = cx.newest();
        if own.is_linked || other.is_linked {
            // The other member also counts as ahead if it holds a newer re-proposal of the last committed
            // decree. Members that accepted the re-proposal would reject this replica as a candidate until
            // this replica holds it too.
            let lowest_useful = self.last_passed.as_ref().map_or(cx.passed.next(), Vote::decree);
            other.position.decree >= lowest_useful && own.is_behind(other)
        } else {
            other.position.is_higher(&own.position)
        }
    }

    /// Returns the accepted vote for `decree`. Only uncommitted votes and the newest vote are available.
    pub(super) fn vote_at<'a>(&'a self, cx: &'a Context, decree: Decree) -> Option<&'a Vote> {
        if decree == cx.accepted.decree() {
            return Some(&cx.accepted);
        }
        let first = self.unpassed.front()?.decree();
        let index = decree.0.checked_sub(first.0)?;
        self.unpassed.get(usize::try_from(index).ok()?)
    }

    /// Classifies a received vote by its position relative to the local log [PROTO-77..79] [V7-12].
    pub(super) fn place_of(&self, cx: &Context, vote: &Vote) -> Place {
        let position = vote.position();
        let current = cx.accepted.position();
        if !vote.is_linked() {
            // Unlinked votes come first in a configuration, so they are old once the log has a linked one.
            return if position.is_lower(&current) || cx.accepted.is_linked() {
                Place::Old
            } else if position.is_next(&current) {
                Place::Next
            } else {
                Place::Later
            };
        }
        if position.ballot < cx.promised || position.decree < cx.passed {
            Place::Old
        } else if cx.newest().includes(position) {
            RareBranch::LateVote.reached();
            Place::Known
        } else if position.decree <= current.decree.next() && self.log_matches(cx, vote) {
            Place::Next
        } else {
            Place::Later
        }
    }

    /// Returns true if the local log matches the proposer's log up to the decree before `vote`. Committed
    /// decrees always match.
    pub(super) fn log_matches(&self, cx: &Context, vote: &Vote) -> bool {
        let previous_decree = vote.decree().previous();
        previous_decree <= cx.passed
            || self.vote_at(cx, previous_decree).is_some_and(|own| vote.is_linked_to(own))
    }

    pub(super) fn note_passed(&mut self, vote: &Vote) {
        self.last_passed = vote.is_linked().then(|| vote.clone());
    }

    /// Returns true if `vote` is known to have the same decree and value as the last committed vote.
    pub(super) fn repeats_passed(&self, vote: &Vote) -> bool {
        self.last_passed.as_ref().is_some_and(|own| own.decree() == vote.decree() && own.same_value(vote))
    }

    /// If the last committed decree was logged again after its commit, returns the ballot of that repeated
    /// vote. Recovery cannot tell that the decree was already committed, so it would reject a following vote
    /// with a lower ballot [V7-21].
    pub(super) fn relogged_ballot(&self, cx: &Context) -> Option<Ballot> {
        self.relogged.filter(|vote| vote.decree == cx.passed).map(|vote| vote.ballot)
    }

    /// Updates the window before a pipelined vote is accepted at position `vote`. Moves the current newest
    /// vote into the window if it is uncommitted, and drops the votes that the new vote replaces.
    pub(super) fn prepare_to_accept(&mut self, cx: &Context, vote: Position) {
        let decree = vote.decree;
        assert!(decree >= cx.passed, "what has passed remains");
        if decree == cx.passed {
            self.relogged = Some(vote);
        }
        let newest = cx.accepted.decree();
        if decree > newest {
            assert!(decree.follows(newest), "a log has no gaps");
            if newest > cx.passed {
                self.unpassed.push_back(cx.accepted.clone());
            }
        }
        while self.unpassed.back().is_some_and(|last| last.decree() >= decree) {
            self.unpassed.pop_back();
        }
    }

    /// Removes and returns the oldest uncommitted vote, if its decree is below `decree`.
    pub(super) fn take_before(&mut self, decree: Decree) -> Option<Vote> {
        self.unpassed.pop_front_if(|vote| vote.decree() < decree)
    }

    /// Removes the vote of `decree` from the window, because the primary hands that vote to the application
    /// directly, together with the request tokens.
    pub(super) fn remove_chosen(&mut self, decree: Decree) {
        self.unpassed.pop_front_if(|vote| vote.decree() == decree);
    }

    /// Returns the `Link` with which this primary's next vote refers to its predecessor, the current newest
    /// vote. Returns `None` while the set does not use pipelining.
    pub(super) fn next_link(&self, cx: &Context) -> Option<Link> {
        if cx.accepted.link().is_some() {
            return Some(Link::to(&cx.accepted));
        }
        // A linked vote carries the last committed decree in its payload.
        if self.may_start_pipelining && cx.version.has_payload() { Some(Link::Activation) } else { None }
    }

    /// Records a primary's report that its vote at `chosen` is committed. Only the ballot's owner may report
    /// this, because a replica that fetched an old vote may hold it under a different ballot [XFER-16].
    pub(super) fn note_reported_chosen(&mut self, chosen: Position) {
        if self.chosen.is_none_or(|known| known.ballot != chosen.ballot || known.decree < chosen.decree) {
            self.set_chosen(chosen);
        }
    }

    pub(super) const fn set_chosen(&mut self, chosen: Position) {
        self.chosen = Some(chosen);
    }

    /// The last vote that the owner of `ballot` has reported as chosen.
    pub(super) fn chosen_under(&self, ballot: Ballot) -> Option<Position> {
        self.chosen.filter(|chosen| chosen.ballot == ballot)
    }

    /// Returns the first decree to fetch from another member. With pipelining, the uncommitted local decrees
    /// are fetched again, because they may have to be replaced.
    pub(super) fn first_decree_to_fetch(&self, cx: &Context) -> Decree {
        let newest = cx.accepted.decree();
        if !cx.accepted.is_linked() {
            return newest;
        }
        // If the last committed decree was logged again, the source's vote for it may be needed too.
        let first_unsettled = if self.relogged_ballot(cx).is_some() { cx.passed } else { cx.passed.next() };
        newest.min(first_unsettled)
    }
}

/// Returns true if `vote` is pipelined (version 7) and overwrites values that this replica has accepted.
pub(super) fn replaces_values(cx: &Context, vote: &Vote) -> bool {
    let decree = vote.decree();
    let newest = cx.accepted.decree();
    if vote.link().is_none() || cx.accepted.ballot() == Ballot::EMPTY {
        return false;
    }
    decree < newest || (decree == newest && !vote.same_proposal(&cx.accepted))
}
