//! Takes the records that a transfer brings from the log of another member [XFER-14].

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

/// The result of handling one learned record.
pub(in crate::engine) enum Learned {
    Continue,
    /// The transfer has reached the votes in the cache.
    Done,
    /// This replica needs the source's checkpoint before it can use the rest of the source's log.
    Unproved,
    Failed(&'static str),
}

impl Learner {
    /// Validates a fetched record. An error ends the transfer, and gives the reason.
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
        // Check plausibility only for promises. A vote comes from an elected primary, but a promised ballot may come from a faulty
        // candidate. Skip the check if this replica has no ballot to compare with [HARD-306].
        let asks = matches!(record, Record::Prepare(_)) && cx.promised != Ballot::EMPTY;
        if position.ballot.id > MAX_BALLOT_ID || asks && !acceptor.is_plausible(cx, position.ballot) {
            return Err("an implausible ballot");
        }
        if !self.resolves_conflict(cx, record) {
            return Err("two values under one ballot");
        }
        Ok(())
    }

    /// Returns false if an earlier fetched vote conflicts with the accepted vote, and `record` builds on that fetched vote. Accepting
    /// `record` would then commit the wrong value [DEC-21].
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

    /// Records that the transfer has delivered a reconfiguration decision. The next fetched vote has to follow the newest accepted vote.
    pub(in crate::engine) fn note_decision(&mut self, cx: &Context) {
        if let Some(learning) = &mut self.learning {
            learning.last = Some(cx.accepted.position());
        }
    }

    /// Handles a fetched vote, and returns the votes to accept. An `Err` says whether the transfer continues or ends instead.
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
            // In a log, votes without a `Link` come before all linked votes, so this vote is old.
            Err(Learned::Continue)
        } else {
            self.take_unlinked(cx, vote)
        }
    }

    fn take_unlinked(&mut self, cx: &Context, vote: Vote) -> Result<VecDeque<Vote>, Learned> {
        let position = vote.position();
        let current = cx.accepted.position();
        let Some(learning) = &mut self.learning else { return Err(Learned::Continue) };
        let follows_zero = current.decree == Decree::ZERO && position.decree == Decree(1);
        let follows = match learning.last {
            None if position.decree == current.decree || follows_zero => true,
            // The source's log starts after the end of the local log. So its first vote must directly follow the newest local vote, just as
            // a vote from the primary must.
            None if cx.settings.stores_state && !position.is_next(&current) => return Err(Learned::Unproved),
            None => cx.settings.stores_state,
            Some(last) => {
                position.is_next(&last)
                    && (position.decree == current.decree || position.decree.follows(current.decree))
            }
        };
        // Detect whether the source has committed this replica's next decree under a ballot below this replica's accepted ballot.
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
            // The next decree has a higher ballot than the log's newest vote. This replica inserts a synthetic vote between the two, to
            // keep the log in order. It never acknowledges that vote [XFER-16].
            RareBranch::SyntheticVote.reached();
            let cookie = vote.cookie().clone();
            let filler = if follows_zero {
                // Decree 0 is empty under every ballot, so it can be logged under the ballot of `vote` [HARD-397].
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

    /// Records that `decree` has been fetched. Returns `Done` once the transfer has reached the cached votes.
    pub(in crate::engine) fn learned(&mut self, acceptor: &Acceptor, decree: Decree) -> Learned {
        let first = acceptor.cache().first_decree();
        let Some(learning) = &mut self.learning else { return Learned::Continue };
        if learning.need.is_none_or(|need| need <= decree) {
            learning.need = first;
            if first.is_some_and(|first| first <= decree) {
                return Learned::Done;
            }
        }
        Learned::Continue
    }
}
