//! Handles the log records that are fetched from another member [XFER-14].
//!
//! A replica that catches up reads the log of another member (the *source*) from its own newest decree on.
//! Each vote must continue the local log, or the fetch ends. This file has the rules for protocol versions 1
//! to 6. The votes of version 7 name their predecessor, are called *linked*, and go to `linked.rs`.

use std::collections::VecDeque;

use super::Learner;
use crate::engine::acceptor::{Acceptor, MAX_BALLOT_ID};
use crate::engine::context::Context;
use crate::engine::window::LogWindow;
use crate::format::Record;
use crate::types::{Ballot, Decree, Position, RareBranch};
use crate::wire::{EncodeError, Header, Vote, VoteContent};

const FORGOTTEN_ELECTION: &str = "this log holds an election that the set has never known, because an old directory took part in \
    it. This member has to start with an empty directory (see docs/RECOVERY.md#an-old-directory)";

/// The result of handling one log record that was fetched from another member.
pub(in crate::engine) enum Learned {
    Continue,
    /// The fetch is complete, because it has closed the gap between the log and the cached votes.
    Done,
    /// This replica needs the source's checkpoint before it can use the rest of the source's log.
    NeedsCheckpoint,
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
        let needs_check = matches!(record, Record::Prepare(_)) && cx.promised != Ballot::EMPTY;
        let is_implausible = needs_check && !acceptor.is_plausible(cx, position.ballot);
        if position.ballot.id > MAX_BALLOT_ID || is_implausible {
            return Err("an implausible ballot");
        }
        if !self.resolves_conflict(cx, record) {
            return Err("two values under one ballot");
        }
        Ok(())
    }

    /// Clears a conflict between a fetched vote and the locally accepted vote, if `record` replaces both with
    /// a higher ballot. Returns false if a conflict remains and `record` is not a Prepare. Accepting `record`
    /// would then commit the wrong value [DEC-21].
    fn resolves_conflict(&mut self, cx: &Context, record: &Record) -> bool {
        let Some(learning) = &mut self.learning else { return true };
        if let Record::Vote(vote) = record
            && vote.decree() == cx.accepted.decree()
            && vote.ballot() > cx.accepted.ballot()
        {
            learning.conflicting_proposer = None;
        }
        learning.conflicting_proposer.is_none() || matches!(record, Record::Prepare(_))
    }

    /// Records that the fetch has delivered the log record that commits a configuration change. The next
    /// fetched vote must follow the newest accepted vote.
    pub(in crate::engine) fn note_decision(&mut self, cx: &Context) {
        if let Some(learning) = &mut self.learning {
            learning.last_unlinked = Some(cx.accepted.position());
        }
    }

    /// Handles a fetched vote, and returns the votes to accept. An `Err` means that nothing is accepted, and
    /// says whether the transfer continues.
    pub(in crate::engine) fn take_vote(
        &mut self,
        cx: &Context,
        window: &LogWindow,
        vote: Vote,
    ) -> Result<VecDeque<Vote>, Learned> {
        if vote.is_linked() {
            let learning = self.learning.as_mut().ok_or(Learned::Continue)?;
            learning.follow_stream(cx, window, vote)
        } else if cx.accepted.is_linked() {
            // This vote is not linked to its predecessor, but the newest accepted vote is. Unlinked votes
            // always come first in a log, so this vote is old and is skipped.
            Err(Learned::Continue)
        } else {
            self.take_unlinked(cx, vote)
        }
    }

    /// Handles a vote of versions 1 to 6 in three steps:
    ///
    /// 1. The fetch fails unless the vote continues both the fetched votes and the local log.
    /// 2. The vote is skipped if the newest local vote has a higher ballot, or conflicts with it.
    /// 3. Otherwise the vote is accepted, after a filler vote if it raises both the decree and the ballot.
    fn take_unlinked(&mut self, cx: &Context, vote: Vote) -> Result<VecDeque<Vote>, Learned> {
        let position = vote.position();
        let current = cx.accepted.position();
        let Some(learning) = &mut self.learning else { return Err(Learned::Continue) };
        check_unlinked(cx, learning.last_unlinked, position)?;
        learning.last_unlinked = Some(position);

        if position.ballot < current.ballot {
            // The vote belongs to an older history than the local log.
            let matches_own = position.decree == current.decree && vote.same_value(&cx.accepted);
            learning.matching_decree = if matches_own { Some(position.decree) } else { None };
            return Err(Learned::Continue);
        }
        learning.matching_decree = Some(position.decree);
        if position == current && !vote.same_value(&cx.accepted) {
            learning.conflicting_proposer = Some(vote.header().member);
            return Err(Learned::Continue);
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

    /// Records that `decree` has been fetched. Returns `Done` once the fetch has closed the gap between the
    /// log and the cached votes.
    pub(in crate::engine) fn check_goal(&mut self, acceptor: &Acceptor, decree: Decree) -> Learned {
        let Some(learning) = &mut self.learning else { return Learned::Continue };
        if learning.goal.is_some_and(|goal| decree < goal) {
            return Learned::Continue;
        }
        // The cache may have dropped its oldest votes during the fetch, so the goal is read again.
        learning.goal = acceptor.cache().first_decree();
        if learning.goal.is_some_and(|goal| goal <= decree) { Learned::Done } else { Learned::Continue }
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
        // Detect whether the source has committed the decree after this replica's newest vote, but under a
        // lower ballot than that vote has.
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
