//! Checks that a restarted replica still has every promise and vote that was durable. One that has lost its
//! disk must instead wait long enough before it votes again.

use super::{Check, Checker, Facts, Pending, Violation};
use crate::checks::history::value_of;
use crate::checks::soundness::voters_of;
use crate::plan::member;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Decree, MemberId, Position};
use rsl_core_protocol::wire::Vote;

impl Facts {
    /// Whether the replica may rightly start with `accepted`, although that is not its last durable vote.
    ///
    /// With pipelining, a later primary's vote replaces the votes from its decree on. A crash may keep such a
    /// vote although it was never synced. `accepted` is then either that vote, or the vote in the header of a
    /// checkpoint. A copied checkpoint may supply any vote that is not older, and the replica's own
    /// checkpoint the first of the replaced votes [V7-20] [V7-21].
    fn has_replaced_votes(&self, accepted: &Vote, loaded: Decree) -> bool {
        let is_own_next_vote =
            accepted.decree().follows(loaded) && self.kept.contains(&(accepted.decree(), accepted.ballot()));
        let replaces = |written: Position| {
            self.kept.last().is_some_and(|(_, ballot)| *ballot < written.ballot)
                && (written.ballot <= accepted.ballot() || (is_own_next_vote && written.decree == loaded))
                && written.decree < accepted.decree()
        };
        let is_written = |pending: &Pending| {
            pending.record.position() == accepted.position()
                || matches!(&pending.record, Record::Vote(vote) if vote.is_linked() && replaces(vote.position()))
        };
        accepted.is_linked() && self.pending.iter().any(is_written)
    }
}

impl Checker {
    /// Checks that a restart has found every durable promise and vote. `loaded` is the decree of the
    /// checkpoint that the application has loaded, or 0 [PROTO-14] [PROTO-17].
    pub(crate) fn recovered(
        &mut self,
        node: usize,
        loaded: Decree,
        accepted: &Vote,
        unpassed: &[Vote],
        promised: Ballot,
        relearn: Option<Position>,
    ) -> Check {
        let facts = &mut self.facts[node];
        let may_be_newest = facts.has_replaced_votes(accepted, loaded);
        facts.pending.clear();
        facts.entered = None;
        facts.has_voted = false;
        facts.tokens.clear();
        let position = accepted.position();
        let configuration = accepted.header().configuration;
        if promised < facts.promised {
            let text = format!("node {node} starts with promise {promised}, durable was {}", facts.promised);
            return Err(Violation::new("PROTO-14", text));
        }
        // A replica may forget *void* votes, which were in flight past the end of their configuration. Once
        // an operator's mistake allows several histories, any linked vote of an earlier configuration may be
        // void.
        let may_be_void =
            |vote: &(Decree, Ballot)| facts.linked.get(vote).is_some_and(|number| *number < configuration);
        while facts.kept.last().is_some_and(|vote| {
            self.history.is_void(vote.0, vote.1) || (self.is_mixed_up && may_be_void(vote))
        }) {
            facts.kept.pop_last();
        }
        let newest = facts.kept.last().copied().unwrap_or_default();
        // A vote may be missing if the replica knows that it has to fetch it before it votes
        // again [HARD-374].
        let missing = relearn.map(|relearn| (relearn.decree, relearn.ballot)).unwrap_or_default();
        if (position.decree, position.ballot).max(missing) < newest && !may_be_newest {
            let text = format!("node {node} starts with {position}, durable was {} {}", newest.0, newest.1);
            return Err(Violation::new("PROTO-26", text));
        }
        // A Decision leaves a promised ballot without an owner, which binds the replica to nobody. Such a
        // ballot is one too high if the Decision is replayed on a checkpoint that was saved after it, so it
        // is not recorded [STOR-59] [PROTO-73].
        if promised.member != MemberId::EMPTY {
            facts.promised = promised;
        }
        // The next vote of a copied checkpoint may have a lower ballot than the last acknowledged vote. That
        // is safe: the acknowledged vote is chosen and part of the state, so every log that reaches the next
        // vote has it too.
        if facts.acked_linked && unpassed.is_empty() && position.decree > facts.acked.decree {
            facts.acked.ballot = facts.acked.ballot.min(position.ballot);
        }
        // The recovered votes are durable from now on. The newest must have the value that it had before.
        facts.held = (position, value_of(accepted));
        if position.ballot != Ballot::EMPTY {
            let before = facts.values.insert((position.decree, position.ballot), value_of(accepted));
            if before.is_some_and(|before| before != value_of(accepted)) {
                return Err(Violation::new(
                    "PROTO-13",
                    format!("node {node} starts with another {position}"),
                ));
            }
            for vote in unpassed.iter().chain([accepted]) {
                facts.keep(vote);
                facts.values.insert((vote.decree(), vote.ballot()), value_of(vote));
            }
        }
        Ok(())
    }

    /// Records that a replica with a journal starts as a voter: the journal has restored whatever its logs
    /// had lost.
    pub(crate) fn journal_has_all(&mut self, node: usize) {
        self.facts[node].forgot_in = 0;
    }

    /// Records that a replica has received the status of `from`.
    pub(crate) fn heard(&mut self, node: usize, from: usize) {
        self.facts[node].heard.insert(from);
    }

    /// Checks the first vote of a replica that has forgotten a vote of this configuration. Any other member
    /// may be a primary that still counts the forgotten vote. So the replica must have heard from all voters,
    /// or two more decrees must be chosen [HARD-395].
    pub(super) fn check_return(&mut self, node: usize, configuration: u32) -> Check {
        let facts = &mut self.facts[node];
        if std::mem::take(&mut facts.forgot_in) != configuration
            || self.history.last_chosen() > facts.forgot_at.next()
        {
            return Ok(());
        }
        let members = self.history.configurations().filter(|(number, ..)| *number == configuration);
        let mut others = members.flat_map(|(.., members)| voters_of(members)).filter(|other| *other != node);
        others.find(|other| !facts.heard.contains(other)).map_or(Ok(()), |silent| {
            Err(Violation::new(
                "HARD-395",
                format!("node {node} votes again without a word from node {silent}"),
            ))
        })
    }

    /// Whether a replica has acknowledged a vote that supersedes all that it has forgotten, and the set has
    /// chosen a decree beyond that too.
    pub(crate) fn has_outgrown_loss(&self, node: usize) -> bool {
        let Facts { acked, forgot_through, .. } = self.facts[node];
        acked.ballot >= forgot_through.ballot
            && acked.decree.min(self.history.last_chosen()) > forgot_through.decree
    }

    /// Records that a replica has lost its disk, and with it its promises and acknowledgements. What was
    /// chosen with its help stays chosen.
    pub(crate) fn lost_disk(&mut self, node: usize) {
        let tokens = std::mem::take(&mut self.facts[node].tokens);
        let owed = self.history.last_chosen_with(member(node));
        let forgot_in = self.facts[node].forgot_in.max(self.facts[node].acked_in);
        let ballot = self.facts[node].spoken.max(self.facts[node].forgot_through.ballot);
        let forgot_through = Position::new(self.history.last_proposed(), ballot);
        self.facts[node] = Facts {
            tokens,
            owed,
            forgot_in,
            forgot_through,
            forgot_at: self.history.last_chosen(),
            ..Facts::default()
        };
        self.history.forgotten(member(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::member_set;
    use rsl_core_protocol::engine::AppendSeq;
    use rsl_core_protocol::types::{Configuration, ProtocolVersion};
    use rsl_core_protocol::wire::{Header, Link, VoteContent};

    fn vote(decree: u64, ballot: u32, before: Option<&Vote>) -> Vote {
        let header =
            Header::new(ProtocolVersion::V6, member(1), Decree(decree), 1, Ballot::new(ballot, member(1)));
        Vote::with_link(header, &VoteContent::default(), before.map(Link::to)).unwrap()
    }

    /// Votes 1 to 5 are durable, and a later primary's vote for `proposed_again` is not. The replica loads a
    /// checkpoint and starts with one of the durable votes. Returns the rule that this breaks.
    fn start(proposed_again: Option<u64>, loaded: u64, accepted: u64) -> Result<(), &'static str> {
        let mut votes = vec![vote(0, 1, None)];
        for decree in 1..=5 {
            votes.push(vote(decree, 1, votes.last()));
        }
        let durable = |decree: u64| &votes[usize::try_from(decree).unwrap()];
        let configuration =
            Configuration { number: 1, initial_decree: Decree::ZERO, members: member_set(0..3) };
        let mut checker = Checker::new(&configuration, 0, false);
        checker.add_machine(false);
        let mut append =
            |seq, vote: Vote| checker.appended(0, AppendSeq(seq), &Record::Vote(vote), false).unwrap();
        (1..=5).for_each(|decree| append(decree, durable(decree).clone()));
        if let Some(decree) = proposed_again {
            append(6, vote(decree, 2, Some(durable(decree - 1))));
        }
        checker.flushed(0, AppendSeq(5)).unwrap();
        let promised = Ballot::new(2, member(1));
        let found = checker.recovered(0, Decree(loaded), durable(accepted), &[], promised, None);
        found.map_err(|violation| violation.rule)
    }

    /// A start may bring back a replaced vote only as the next vote of the checkpoint whose decree was
    /// proposed again [PROTO-26] [V7-20].
    #[test]
    fn a_start_without_the_newest_durable_vote_needs_a_reason() {
        assert_eq!(start(None, 0, 5), Ok(()));
        assert_eq!(start(Some(2), 2, 3), Ok(()));
        assert_eq!(start(None, 2, 3), Err("PROTO-26"), "nothing has replaced the votes");
        assert_eq!(start(Some(2), 0, 3), Err("PROTO-26"), "no checkpoint");
        assert_eq!(start(Some(2), 1, 3), Err("PROTO-26"), "an older checkpoint");
        assert_eq!(start(Some(2), 2, 4), Err("PROTO-26"), "not the next vote");
        assert_eq!(start(Some(1), 2, 3), Err("PROTO-26"), "another decree was proposed again");
    }
}
