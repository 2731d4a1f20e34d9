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
use crate::types::{Ballot, Decree, RareBranch};
use crate::wire::{Header, Vote, VoteContent};

const FORGOTTEN_ELECTION: &str = "this log holds an election that the set has never known, because an old directory took part in \
    it. This member has to start with an empty directory (see docs/RECOVERY.md#an-old-directory)";

/// The result of handling one log record that was fetched from another member.
pub(in crate::engine) enum Learned {
    Continue,
    /// The fetch is complete, because it has closed the gap between the log and the cached votes.
    Done,
    /// This replica needs the source's checkpoint before it can use the rest of the source's log.
    Unproved,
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
        let asks = matches!(record, Record::Prepare(_)) && cx.promised != Ballot::EMPTY;
        if position.ballot.id > MAX_BALLOT_ID || asks && !acceptor.is_plausible(cx, position.ballot) {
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
            learning.conflict = None;
        }
        learning.conflict.is_none() || matches!(record, Record::Prepare(_))
    }

    /// Records that the fetch has delivered the log record that commits a configuration change. The next
    /// fetched vote must follow the newest accepted vote.
    pub(in crate::engine) fn note_decision(&mut self, cx: &Context) {
        if let Some(learning) = &mut self.learning {
            learning.last = Some(cx.accepted.position());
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
        let follows_zero = current.decree == Decree::ZERO && position.decree == Decree(1);
        let follows = match learning.last {
            // The first fetched vote normally repeats the newest local decree. An empty log has none.
            None if position.decree == current.decree || follows_zero => true,
            // The source's log starts after the end of the local log, which is allowed only with a state on
            // disk. Its first vote must then directly follow the newest local vote, as a primary's must.
            None if cx.settings.stores_state && !position.is_next(&current) => return Err(Learned::Unproved),
            None => cx.settings.stores_state,
            Some(last) => {
                position.is_next(&last)
                    && (position.decree == current.decree || position.decree.follows(current.decree))
            }
        };
        // Detect whether the source has committed the decree after this replica's newest vote, but under a
        // lower ballot than that vote has.
        let has_passed_by = position.ballot < current.ballot && position.decree > current.decree.next();
        if has_passed_by && learning.last.is_some_and(|last| position.is_next(&last)) {
            return Err(Learned::Failed(FORGOTTEN_ELECTION));
        } else if !follows {
            return Err(Learned::Failed("a vote that does not follow the previous one"));
        }
        if position.ballot == Ballot::EMPTY {
            return Err(Learned::Failed("a vote without ballot"));
        }
        learning.last = Some(position);
        learning.same_value = Some(position.decree);
        if position.ballot < current.ballot {
            let is_same = position.decree == current.decree && vote.same_value(&cx.accepted);
            learning.same_value = is_same.then_some(position.decree);
            return Err(Learned::Continue); // Older history than ours.
        }
        if position == current && !vote.same_value(&cx.accepted) {
            learning.conflict = Some(vote.header().member);
            return Err(Learned::Continue);
        }
        let mut taken = VecDeque::with_capacity(2);
        if !position.is_next(&current) {
            // The fetched vote for the next decree has a higher ballot than the newest vote in the local log.
            // To keep the log in order, this replica constructs a filler vote and inserts it between the two.
            // It never acknowledges the filler vote [XFER-16].
            RareBranch::SyntheticVote.reached();
            let cookie = vote.cookie().clone();
            let filler = if follows_zero {
                // Decree 0 is empty under every ballot, so it can be logged under the ballot of
                // `vote` [HARD-397].
                let header = Header { decree: Decree::ZERO, payload: 0, ..*vote.header() };
                Vote::new(header, &VoteContent { cookie, ..VoteContent::default() })
            } else {
                vote.repropose(Header { ballot: current.ballot, ..*vote.header() }, cookie)
            };
            match filler {
                Ok(filler) => taken.push_back(filler),
                Err(_) => return Err(Learned::Failed("a vote that cannot be copied")),
            }
        }
        taken.push_back(vote);
        Ok(taken)
    }

    /// Records that `decree` has been fetched. Returns `Done` once the fetch has closed the gap between the
    /// log and the cached votes.
    pub(in crate::engine) fn learned(&mut self, acceptor: &Acceptor, decree: Decree) -> Learned {
        let first = acceptor.cache().first_decree();
        let Some(learning) = &mut self.learning else { return Learned::Continue };
        // The cache may have dropped its oldest votes during the fetch, so a reached goal is checked again.
        if learning.need.is_none_or(|need| need <= decree) {
            learning.need = first;
            if first.is_some_and(|first| first <= decree) {
                return Learned::Done;
            }
        }
        Learned::Continue
    }
}
