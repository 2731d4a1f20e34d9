//! Handles the log records that are fetched from another member [XFER-14].
//!
//! A replica that catches up reads the log of another member (the *source*) from its own newest decree on.
//! Each vote must continue the local log, or the fetch ends. This file has the rules for protocol versions 1
//! to 6. The votes of version 7 name their predecessor, are called *linked*, and go to `linked.rs`.

use std::collections::VecDeque;

use super::{Learner, VoteFetch};
use crate::engine::acceptor::{Acceptor, MAX_BALLOT_ID};
use crate::engine::context::Context;
use crate::engine::window::LogWindow;
use crate::format::Record;
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::{EncodeError, Header, Vote, VoteContent};

/// The reason for ending a fetch when the local log and the set's history cannot be reconciled.
const FORGOTTEN_ELECTION: &str = "this log holds an election that the set has never known, because an old directory took part in \
    it. This member has to start with an empty directory (see docs/RECOVERY.md#an-old-directory)";

/// The result of handling one log record that was fetched from another member.
pub(in crate::engine) enum Learned {
    /// The fetch continues with the next record.
    Continue,
    /// The fetch is complete, because it has closed the gap between the log and the cached votes.
    Done,
    /// This replica needs the source's checkpoint before it can use the rest of the source's log.
    NeedsCheckpoint,
    /// The record is invalid or out of order. The text goes to the diagnostic log.
    Failed(&'static str),
}

impl Learner {
    /// Validates a log record that was fetched from another member. An error contains the reason, and ends
    /// the fetch.
    pub(in crate::engine) fn check_record(
        &mut self,
        cx: &Context,
        acceptor: &Acceptor,
        record: &Record,
    ) -> Result<(), &'static str> {
        let position = record.position();
        if record.header().configuration != cx.configuration.number {
            return Err("a record of another configuration");
        }

        // Check only a Prepare for an implausibly high ballot, because it may come from a faulty candidate,
        // whereas a vote comes from an elected primary. Skip the check if this replica has no ballot to
        // compare with [HARD-306].
        let is_prepare = matches!(record, Record::Prepare(_));
        let needs_check = is_prepare && cx.promised != Ballot::EMPTY;
        let is_implausible = needs_check && !acceptor.is_plausible(cx, position.ballot);
        if position.ballot.id > MAX_BALLOT_ID || is_implausible {
            return Err("an implausible ballot");
        }

        // While the source and the local log disagree on the newest vote, a further vote or a decision could
        // commit the wrong value. A Prepare commits nothing [DEC-21].
        self.clear_conflict_if_replaced(cx, record);
        if self.has_conflict() && !is_prepare {
            return Err("two values under one ballot");
        }
        Ok(())
    }

    /// Whether the source has sent another value for the decree and the ballot of the newest local vote.
    fn has_conflict(&self) -> bool {
        self.vote_fetch.as_ref().is_some_and(|fetch| fetch.conflicting_proposer.is_some())
    }

    /// Clears the conflict if `record` replaces both values, as a vote with a higher ballot does.
    fn clear_conflict_if_replaced(&mut self, cx: &Context, record: &Record) {
        let Some(fetch) = &mut self.vote_fetch else { return };
        let Record::Vote(vote) = record else { return };
        if vote.decree() == cx.accepted.decree() && vote.ballot() > cx.accepted.ballot() {
            fetch.conflicting_proposer = None;
        }
    }

    /// Records that the fetch has delivered the log record that commits a configuration change. The next
    /// fetched vote must follow the newest accepted vote.
    pub(in crate::engine) fn note_decision(&mut self, cx: &Context) {
        if let Some(fetch) = &mut self.vote_fetch {
            fetch.last_unlinked = Some(cx.accepted.position());
        }
    }

    /// Handles a fetched vote. Returns the votes to accept now, which may be none, or the reason for ending
    /// the fetch.
    pub(in crate::engine) fn take_vote(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: Vote,
    ) -> Result<VecDeque<Vote>, Learned> {
        let Some(fetch) = &mut self.vote_fetch else { return Ok(VecDeque::new()) };
        if vote.is_linked() {
            fetch.take_linked(cx, window, vote)
        } else if cx.accepted.is_linked() {
            // Unlinked votes always come first in a log, so this vote is old and is skipped.
            Ok(VecDeque::new())
        } else {
            fetch.take_unlinked(cx, vote)
        }
    }

    /// Records that `decree` has been fetched. Returns `Done` once the fetch has closed the gap between the
    /// log and the cached votes.
    pub(in crate::engine) fn check_goal(&mut self, acceptor: &Acceptor, decree: Decree) -> Learned {
        let Some(fetch) = &mut self.vote_fetch else { return Learned::Continue };
        if fetch.goal.is_some_and(|goal| decree < goal) {
            return Learned::Continue;
        }
        // The cache may have dropped its oldest votes during the fetch, so the goal is read again.
        fetch.goal = acceptor.cache().first_decree();
        if fetch.goal.is_some_and(|goal| goal <= decree) { Learned::Done } else { Learned::Continue }
    }
}

impl VoteFetch {
    /// Handles a vote of versions 1 to 6 in three steps:
    ///
    /// 1. The fetch fails unless the vote continues both the fetched votes and the local log.
    /// 2. The vote is skipped if the newest local vote has a higher ballot, or conflicts with it.
    /// 3. Otherwise the vote is accepted, after a filler vote if it raises both the decree and the ballot.
    fn take_unlinked(&mut self, cx: &Context, vote: Vote) -> Result<VecDeque<Vote>, Learned> {
        let position = vote.position();
        let current = cx.accepted.position();
        check_unlinked(cx, self.last_unlinked, position)?;
        self.last_unlinked = Some(position);

        if position.ballot < current.ballot {
            // The vote belongs to an older history than the local log.
            let matches_own = position.decree == current.decree && vote.same_value(&cx.accepted);
            self.matching_decree = if matches_own { Some(position.decree) } else { None };
            return Ok(VecDeque::new());
        }
        self.matching_decree = Some(position.decree);
        if position == current && !vote.same_value(&cx.accepted) {
            self.conflicting_proposer = Some(vote.header().member);
            return Ok(VecDeque::new());
        }

        let mut votes = VecDeque::with_capacity(2);
        if !position.is_next(&current) {
            RareBranch::SyntheticVote.reached();
            let filler =
                filler_before(&vote, current).map_err(|_| Learned::Failed("a vote that cannot be copied"))?;
            votes.push_back(filler);
        }
        votes.push_back(vote);
        Ok(votes)
    }
}

/// Checks that the unlinked vote at `position` continues both the local log and the fetched votes, of which
/// the last is at `previous`.
fn check_unlinked(cx: &Context, previous: Option<Position>, position: Position) -> Result<(), Learned> {
    const OUT_OF_ORDER: Learned = Learned::Failed("a vote that does not follow the previous one");
    let own = cx.accepted.position();
    let repeats_own_decree = position.decree == own.decree;

    if let Some(previous) = previous {
        if !position.is_next(&previous) {
            return Err(OUT_OF_ORDER);
        }
        // This vote proves that the set has committed the decree after this replica's newest vote, under a
        // lower ballot than that vote has. So the set has never known the election of that higher ballot.
        if position.ballot < own.ballot && position.decree > own.decree.next() {
            return Err(Learned::Failed(FORGOTTEN_ELECTION));
        }
        if !repeats_own_decree && !position.decree.follows(own.decree) {
            return Err(OUT_OF_ORDER);
        }
    } else if !repeats_own_decree && !follows_empty_log(position, own) {
        // The first fetched vote normally repeats the newest local decree. A source's log may start later
        // only with a state on disk. Its first vote must then directly follow the newest local vote, as a
        // primary's must.
        if !cx.settings.stores_state {
            return Err(OUT_OF_ORDER);
        }
        if !position.is_next(&own) {
            return Err(Learned::NeedsCheckpoint);
        }
    }

    if position.ballot == Ballot::EMPTY {
        return Err(Learned::Failed("a vote without ballot"));
    }
    Ok(())
}

/// Whether the fetched vote is for decree 1, and the local log ends at decree 0.
fn follows_empty_log(fetched: Position, own: Position) -> bool {
    own.decree == Decree::ZERO && fetched.decree == Decree(1)
}

/// Constructs a filler vote, because `vote` has both a later decree and a higher ballot than the newest local
/// vote at `own`. The filler goes between the two, to keep the log in order. It is never
/// acknowledged [XFER-16].
fn filler_before(vote: &Vote, own: Position) -> Result<Vote, EncodeError> {
    let cookie = vote.cookie().clone();
    if follows_empty_log(vote.position(), own) {
        // Decree 0 is empty under every ballot, so it can be logged under the ballot of `vote` [HARD-397].
        let header = Header { decree: Decree::ZERO, payload: 0, ..*vote.header() };
        Vote::new(header, &VoteContent { cookie, ..VoteContent::default() })
    } else {
        vote.repropose(Header { ballot: own.ballot, ..*vote.header() }, cookie)
    }
}
