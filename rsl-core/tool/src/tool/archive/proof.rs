//! Decides which votes in one member's log are chosen, by the rules of a restart [STOR-60] [V7-21].
//!
//! | the later record | proves |
//! |---|---|
//! | an unlinked vote for the next decree, under the same ballot | the vote before it |
//! | a linked vote | the votes up to the decree that it names as chosen, to which its links lead |
//! | a Decision | the change of the members before it |

use std::collections::VecDeque;

use rsl_core::types::{Ballot, Decree};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::wire::{Header, Vote};

/// No primary has more than this in flight, in bytes.
const MAX_UNPROVED: u64 = 4 << 30;

/// The log does not continue the records before, so it proves nothing more. The member has usually jumped
/// over the rest by copying a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Break;

pub(super) struct Prover {
    /// The last decree that is proved, or else the one before the stream.
    proved: Decree,
    /// The votes for the decrees after `proved`, without a hole.
    unproved: VecDeque<Vote>,
    unproved_bytes: u64,
    /// A link may name another vote than the log has before it, if that vote's decree is above this one.
    loose_links_after: Option<Decree>,
}

impl Prover {
    /// For a stream that begins with a vote for `first`.
    ///
    /// A member that had committed a decree may lack the re-proposal to which the next vote is linked. But up
    /// to a copied checkpoint, the vote before such a link may never have been chosen. So the link counts
    /// only after `loose_links_after`, which must be at least the source's checkpoint [V7-18].
    pub(super) const fn new(first: Decree, loose_links_after: Option<Decree>) -> Prover {
        Prover { proved: first.previous(), unproved: VecDeque::new(), unproved_bytes: 0, loose_links_after }
    }

    pub(super) const fn proved(&self) -> Decree {
        self.proved
    }

    pub(super) const fn unproved(&self) -> &VecDeque<Vote> {
        &self.unproved
    }

    /// Takes the next record of the stream, and returns the votes that it proves, in order.
    pub(super) fn take(&mut self, record: Record) -> Result<Vec<Vote>, Break> {
        match record {
            Record::Prepare(_) => Ok(Vec::new()),
            Record::Decision(decision) => self.take_decision(&decision),
            Record::Vote(vote) => self.take_vote(vote),
        }
    }

    fn take_decision(&mut self, decision: &Header) -> Result<Vec<Vote>, Break> {
        if decision.decree <= self.proved && self.unproved.is_empty() {
            return Ok(Vec::new());
        }
        let is_decided = |vote: &Vote| {
            vote.reconfiguration().is_some()
                && vote.decree() == decision.decree
                && vote.ballot() >= decision.ballot
                && vote.header().configuration == decision.configuration
        };
        // A change of the members is the only vote in flight [V7-19].
        if self.unproved.len() != 1 || !is_decided(&self.unproved[0]) {
            return Err(Break);
        }
        Ok(self.prove_through(decision.decree))
    }

    fn take_vote(&mut self, vote: Vote) -> Result<Vec<Vote>, Break> {
        let decree = vote.decree();
        if vote.ballot() == Ballot::EMPTY {
            return Err(Break);
        }
        // A vote replaces those of its own decree and after it.
        while let Some(replaced) = self.unproved.pop_back_if(|earlier| earlier.decree() >= decree) {
            self.unproved_bytes -= replaced.encoded().len() as u64;
        }
        if decree <= self.proved {
            return Ok(Vec::new());
        }
        let continues_log = match self.unproved.back() {
            Some(previous) => self.may_follow(&vote, previous),
            None => decree.follows(self.proved),
        };
        if !continues_log || self.unproved_bytes > MAX_UNPROVED {
            return Err(Break);
        }
        let chosen = if vote.is_linked() { vote.chosen_before() } else { decree.previous() };
        self.unproved_bytes += vote.encoded().len() as u64;
        self.unproved.push_back(vote);
        Ok(self.prove_through(chosen))
    }

    fn may_follow(&self, vote: &Vote, previous: &Vote) -> bool {
        // Only a Decision ends a configuration, and no vote follows a change before that.
        let is_next = vote.decree().follows(previous.decree())
            && vote.header().configuration == previous.header().configuration
            && previous.reconfiguration().is_none();
        let continues = if vote.is_linked() {
            let may_be_loose = self.loose_links_after.is_some_and(|after| previous.decree() > after);
            vote.is_linked_to(previous) || (may_be_loose && vote.may_follow(previous))
        } else {
            !previous.is_linked() && vote.ballot() == previous.ballot()
        };
        is_next && continues
    }

    fn prove_through(&mut self, chosen: Decree) -> Vec<Vote> {
        let mut proved = Vec::new();
        while let Some(vote) = self.unproved.pop_front_if(|vote| vote.decree() <= chosen) {
            self.unproved_bytes -= vote.encoded().len() as u64;
            self.proved = vote.decree();
            proved.push(vote);
        }
        proved
    }
}
