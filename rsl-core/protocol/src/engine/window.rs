//! Several votes in flight (protocol version 7) [V7-11..V7-21].
//!
//! By the rules of versions 1 to 6, a primary proposes a vote only when the previous vote is chosen, so each vote proves that its
//! predecessor has passed. Version 7 separates the two: a vote names the vote before it and the last decree that has passed ([`Link`]). The
//! log is then a chain, as in Raft:
//!
//! - A replica accepts a vote only after the one that it is linked to. So equal last votes mean equal logs, and one
//!   acknowledgement counts for all votes before it.
//! - Votes that have not passed can be replaced by those of a later primary.
//! - The log of a candidate must not be older than that of the acceptor: first the ballot of the last vote counts, then
//!   its decree.
//!
//! A configuration switches to linked votes with one vote that is still proposed by the old rules
//! ([`Link::Activation`]). A replica's newest vote alone determines which rules hold for that replica.

use std::collections::VecDeque;

use super::context::Context;
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::{Link, Vote};

/// How many votes a primary may have in flight, once the set uses linked votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The most votes without a majority.
    pub votes: usize,
    /// The primary proposes no further vote while the votes in flight, without the oldest, have at least this many
    /// bytes.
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

/// The part of the log between the last passed decree and the newest vote.
#[derive(Debug, Default)]
pub(super) struct LogWindow {
    /// Whether this replica, as primary, may switch the set to linked votes (version 7), which allow several votes in flight.
    begins: bool,
    /// The newest vote that the primary has reported as chosen. This replica may receive the vote itself later.
    chosen: Option<Position>,
    /// The accepted votes that have not passed, except the newest. Empty by the rules of versions 1 to 6.
    unpassed: VecDeque<Vote>,
    /// The last vote that was logged for a decree that had passed already.
    repeated: Option<Position>,
    /// The last vote that has passed since this replica started, if that vote is linked.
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

    /// Whether the linked vote at `vote` comes from the same primary as `self`, and is earlier. If so, the log holds that vote, or its
    /// value under another ballot, because only a higher ballot replaces votes [V7-12].
    pub(super) fn includes(&self, vote: Position) -> bool {
        vote.ballot == self.position.ballot && vote.decree < self.position.decree
    }

    /// Whether a log that ends with this vote has recovered or superseded the lost vote at `missing`.
    pub(super) fn covers(&self, missing: Position) -> bool {
        let own = self.position;
        // A linked vote for a later decree may still have a lower ballot than the missing vote, so its ballot has to be
        // compared too.
        let is_newer = own.ballot >= missing.ballot;
        (own.decree > missing.decree && (is_newer || !self.is_linked))
            || (own.decree == missing.decree && is_newer)
    }

    /// Whether a replica whose newest vote is `self` is behind a replica whose newest vote is `other`. If so, the first replica must not
    /// become the primary of the second [V7-16].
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
    /// The vote comes before the newest vote, or its ballot is below the promise.
    Old,
    /// The log holds this vote already.
    Known,
    /// The vote follows the newest vote, or replaces votes that have not passed.
    Next,
    /// The log lacks votes that precede this vote.
    Later,
}

impl LogWindow {
    /// Takes the accepted votes between the last executed decree and the newest vote, as they were recovered from the log.
    pub(super) fn keep_unpassed(&mut self, cx: &Context, votes: Vec<Vote>) {
        let last = votes.last().map_or(cx.passed, Vote::decree);
        let first = votes.first().map_or(cx.passed.next(), Vote::decree);
        assert!(
            votes.is_empty() || (first.follows(cx.passed) && cx.accepted.decree().follows(last)),
            "the votes fill the gap"
        );
        self.unpassed = votes.into();
    }

    pub(super) const fn permit_pipelining(&mut self, yes: bool) {
        self.begins = yes;
    }

    /// Whether a member with this newest vote has something that this replica needs.
    pub(super) fn is_ahead(&self, cx: &Context, other: &Newest) -> bool {
        let own = cx.newest();
        if own.is_linked || other.is_linked {
            // A member with a re-proposal of the last passed decree is ahead too. Until this replica has that
            // re-proposal, the members that accepted it would never promise this replica's ballot.
            let first = self.last_passed.as_ref().map_or(cx.passed.next(), Vote::decree);
            other.position.decree >= first && own.is_behind(other)
        } else {
            other.position.is_higher(&own.position)
        }
    }

    /// The accepted vote of a decree that has not passed, or the newest one.
    pub(super) fn vote_at<'a>(&'a self, cx: &'a Context, decree: Decree) -> Option<&'a Vote> {
        if decree == cx.accepted.decree() {
            return Some(&cx.accepted);
        }
        let first = self.unpassed.front()?.decree();
        self.unpassed.get(usize::try_from(decree.0.checked_sub(first.0)?).ok()?)
    }

    /// Where a received vote belongs [PROTO-77..79] [V7-12].
    pub(super) fn place_of(&self, cx: &Context, vote: &Vote) -> Place {
        let (position, current) = (vote.position(), cx.accepted.position());
        if !vote.is_linked() {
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

    /// Whether this replica's log equals the proposer's log up to the decree before `vote`. Passed decrees are the same
    /// at all members.
    pub(super) fn log_matches(&self, cx: &Context, vote: &Vote) -> bool {
        let before = vote.decree().previous();
        before <= cx.passed || self.vote_at(cx, before).is_some_and(|before| vote.is_linked_to(before))
    }

    pub(super) fn note_passed(&mut self, vote: &Vote) {
        self.last_passed = vote.is_linked().then(|| vote.clone());
    }

    /// Whether `vote` is known to have the same decree and value as the vote that passed last.
    pub(super) fn repeats_passed(&self, vote: &Vote) -> bool {
        self.last_passed.as_ref().is_some_and(|own| own.decree() == vote.decree() && own.same_value(vote))
    }

    /// The ballot of a re-proposal of the last passed decree, if one was logged after that decree had passed. The log does not show that
    /// the decree had already passed, so recovery would reject a following vote with a lower ballot [V7-21].
    pub(super) fn repeated_ballot(&self, cx: &Context) -> Option<Ballot> {
        self.repeated.filter(|vote| vote.decree == cx.passed).map(|vote| vote.ballot)
    }

    /// Prepares the window for the linked vote at `vote`. Keeps the previous newest vote if it has not passed, and drops the votes that
    /// `vote` replaces.
    pub(super) fn make_room(&mut self, cx: &Context, vote: Position) {
        let decree = vote.decree;
        assert!(decree >= cx.passed, "what has passed remains");
        if decree == cx.passed {
            self.repeated = Some(vote);
        }
        let newest = cx.accepted.decree();
        if decree > newest {
            assert!(decree.follows(newest), "a log has no gaps");
            if newest > cx.passed {
                self.unpassed.push_back(cx.accepted.clone());
            }
        }
        while self.unpassed.pop_back_if(|vote| vote.decree() >= decree).is_some() {}
    }

    /// Takes the oldest vote that has not passed, if it comes before `decree`.
    pub(super) fn take_before(&mut self, decree: Decree) -> Option<Vote> {
        self.unpassed.pop_front_if(|vote| vote.decree() < decree)
    }

    /// Removes the vote of `decree` from the window, because the primary hands that vote to the application directly, together with the
    /// request tokens.
    pub(super) fn take_unpassed(&mut self, decree: Decree) {
        self.unpassed.pop_front_if(|vote| vote.decree() == decree);
    }

    /// The link for this primary's next vote, which names the newest vote. `None` while the set does not use linked
    /// votes.
    pub(super) fn next_link(&self, cx: &Context) -> Option<Link> {
        if cx.accepted.link().is_some() {
            return Some(Link::to(&cx.accepted));
        }
        (self.begins && cx.version.has_payload()).then_some(Link::Activation)
    }

    /// Notes that the owner of the ballot in `chosen` has reported that vote as chosen. Only the owner's report counts,
    /// because a replica that has learned an old vote may hold it under another ballot than the original one [XFER-16].
    pub(super) fn hear_chosen(&mut self, chosen: Position) {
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

    /// The first decree that this replica needs from another member's log. With linked votes that includes its own
    /// unpassed decrees, which may have to be replaced.
    pub(super) fn learns_from(&self, cx: &Context) -> Decree {
        let newest = cx.accepted.decree();
        let first = if self.repeated_ballot(cx).is_some() { cx.passed } else { cx.passed.next() };
        if cx.accepted.is_linked() { newest.min(first) } else { newest }
    }
}

/// Whether a vote of version 7 takes the place of values that this replica has accepted.
pub(super) fn replaces_values(cx: &Context, vote: &Vote) -> bool {
    let (decree, newest) = (vote.decree(), cx.accepted.decree());
    vote.link().is_some()
        && cx.accepted.ballot() != Ballot::EMPTY
        && (decree < newest || (decree == newest && !vote.same_proposal(&cx.accepted)))
}
