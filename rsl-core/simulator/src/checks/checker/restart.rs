//! Checks that a restarted replica still has every promise and vote that was durable. One that has lost its
//! disk must instead wait long enough before it votes again.

use super::{Check, Checker, PendingRecord, ReplicaFacts, Violation};
use crate::checks::history::value_of;
use crate::checks::soundness::voters_of;
use crate::plan::member;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Decree, MemberId, Position};
use rsl_core_protocol::wire::Vote;

impl ReplicaFacts {
    /// Whether the replica may rightly start with `accepted`, although that is not its last durable vote.
    ///
    /// With pipelining, a later primary's vote replaces the votes from its decree on. A crash may keep such a
    /// vote although it was never synced. `accepted` is then either that vote, or the vote in the header of a
    /// checkpoint. A copied checkpoint may supply any vote that is not older, and the replica's own
    /// checkpoint the first of the replaced votes [V7-20] [V7-21].
    fn has_replaced_votes(&self, accepted: &Vote, loaded: Decree) -> bool {
        if !accepted.is_linked() {
            return false;
        }
        self.pending.iter().any(|PendingRecord { record, .. }| {
            if record.position() == accepted.position() {
                return true;
            }
            let Record::Vote(unsynced) = record else { return false };
            self.allows_vote_of_checkpoint(unsynced, accepted, loaded)
        })
    }

    /// Whether `unsynced` has replaced durable votes, so that `accepted` may come from the header of the
    /// checkpoint of `loaded`.
    fn allows_vote_of_checkpoint(&self, unsynced: &Vote, accepted: &Vote, loaded: Decree) -> bool {
        let Some((_, durable_ballot)) = self.unreplaced.last() else { return false };
        let replaces_durable_votes = unsynced.is_linked() && unsynced.ballot() > *durable_ballot;
        if !replaces_durable_votes || unsynced.decree() >= accepted.decree() {
            return false;
        }
        let fits_copied_checkpoint = accepted.ballot() >= unsynced.ballot();
        let fits_own_checkpoint = unsynced.decree() == loaded
            && accepted.decree().follows(loaded)
            && self.unreplaced.contains(&(accepted.decree(), accepted.ballot()));
        fits_copied_checkpoint || fits_own_checkpoint
    }

    /// Records the votes that a start has found as durable. The newest must have the value that it had
    /// before [PROTO-13].
    fn record_recovered_votes(&mut self, node: usize, accepted: &Vote, uncommitted: &[Vote]) -> Check {
        let position = accepted.position();
        self.last_appended = position;
        if position.ballot == Ballot::EMPTY {
            return Ok(());
        }
        let earlier_value = self.values.insert((position.decree, position.ballot), value_of(accepted));
        if earlier_value.is_some_and(|value| value != value_of(accepted)) {
            return Err(Violation::new("PROTO-13", format!("node {node} starts with another {position}")));
        }
        for vote in uncommitted.iter().chain([accepted]) {
            self.record_durable(vote);
            self.values.insert((vote.decree(), vote.ballot()), value_of(vote));
        }
        Ok(())
    }
}

impl Checker {
    /// Checks that a restart has found every durable promise and vote. `loaded` is the decree of the
    /// checkpoint that the application has loaded, or 0. `accepted` is the newest vote that the start has
    /// found, and `uncommitted` are the open votes before it [PROTO-14] [PROTO-17].
    pub(crate) fn recovered(
        &mut self,
        node: usize,
        loaded: Decree,
        accepted: &Vote,
        uncommitted: &[Vote],
        promised: Ballot,
        relearn: Option<Position>,
    ) -> Check {
        let facts = &mut self.facts[node];
        let has_replaced_votes = facts.has_replaced_votes(accepted, loaded);

        // These facts end with a process.
        facts.pending.clear();
        facts.entered = None;
        facts.has_voted = false;
        facts.tokens.clear();

        if promised < facts.promised {
            let text = format!("node {node} starts with promise {promised}, durable was {}", facts.promised);
            return Err(Violation::new("PROTO-14", text));
        }

        self.drop_void_votes(node, accepted.header().configuration);
        let facts = &mut self.facts[node];
        let position = accepted.position();
        let newest_durable = facts.unreplaced.last().copied().unwrap_or_default();
        // A vote may be missing if the replica knows that it has to fetch it before it votes
        // again [HARD-374].
        let to_fetch = relearn.map(|relearn| (relearn.decree, relearn.ballot)).unwrap_or_default();
        let lacks_durable_vote = (position.decree, position.ballot).max(to_fetch) < newest_durable;
        if lacks_durable_vote && !has_replaced_votes {
            let (decree, ballot) = newest_durable;
            let text = format!("node {node} starts with {position}, durable was {decree} {ballot}");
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
        let is_acked_vote_in_state = uncommitted.is_empty() && position.decree > facts.acked.decree;
        if facts.is_acked_linked && is_acked_vote_in_state {
            facts.acked.ballot = facts.acked.ballot.min(position.ballot);
        }
        facts.record_recovered_votes(node, accepted, uncommitted)
    }

    /// A replica may forget *void* votes, which were in flight past the end of their configuration. Once an
    /// operator's mistake allows several histories, any linked vote of an earlier configuration may be void.
    fn drop_void_votes(&mut self, node: usize, configuration: u32) {
        let facts = &mut self.facts[node];
        while let Some(&(decree, ballot)) = facts.unreplaced.last() {
            let is_of_earlier_configuration =
                facts.linked.get(&(decree, ballot)).is_some_and(|number| *number < configuration);
            let may_be_void = self.history.is_void(decree, ballot)
                || (self.history_may_fork && is_of_earlier_configuration);
            if !may_be_void {
                break;
            }
            facts.unreplaced.pop_last();
        }
    }

    /// Records that a replica with a journal starts as a voter: the journal has restored whatever its logs
    /// had lost.
    pub(crate) fn journal_has_all(&mut self, node: usize) {
        self.facts[node].lost_configuration = 0;
    }

    /// Records that a replica has received the status of `from`.
    pub(crate) fn heard(&mut self, node: usize, from: usize) {
        self.facts[node].heard.insert(from);
    }

    /// Checks the first vote of a replica that has forgotten a vote of this configuration. Any other member
    /// may be a primary that still counts the forgotten vote. So the replica must have heard from all voters,
    /// or two more decrees must be chosen [HARD-395].
    pub(super) fn check_first_vote_after_loss(&mut self, node: usize, configuration: u32) -> Check {
        let facts = &mut self.facts[node];
        let lost_configuration = std::mem::take(&mut facts.lost_configuration);
        let are_two_more_chosen = self.history.last_chosen() > facts.chosen_at_loss.next();
        if lost_configuration != configuration || are_two_more_chosen {
            return Ok(());
        }
        let found = self.history.configurations().find(|(number, ..)| *number == configuration);
        let Some((.., members)) = found else { return Ok(()) };
        for voter in voters_of(members) {
            if voter != node && !facts.heard.contains(&voter) {
                let text = format!("node {node} votes again without a word from node {voter}");
                return Err(Violation::new("HARD-395", text));
            }
        }
        Ok(())
    }

    /// Whether a replica has acknowledged a vote that supersedes all that it has forgotten, and the set has
    /// chosen a decree beyond that too.
    pub(crate) fn has_outgrown_loss(&self, node: usize) -> bool {
        let ReplicaFacts { acked, forgot_through, .. } = self.facts[node];
        acked.ballot >= forgot_through.ballot
            && acked.decree.min(self.history.last_chosen()) > forgot_through.decree
    }

    /// Records that a replica has lost its disk, and with it its promises and acknowledgements. What was
    /// chosen with its help stays chosen.
    pub(crate) fn lost_disk(&mut self, node: usize) {
        let facts = &mut self.facts[node];
        let tokens = std::mem::take(&mut facts.tokens);
        let helped_choose = self.history.last_chosen_with(member(node));
        // An earlier loss may not be overcome yet, so the higher of the old and the new value counts.
        let lost_configuration = facts.lost_configuration.max(facts.acked_configuration);
        let forgotten_ballot = facts.announced_ballot.max(facts.forgot_through.ballot);
        let forgot_through = Position::new(self.history.last_proposed(), forgotten_ballot);
        *facts = ReplicaFacts {
            tokens,
            helped_choose,
            lost_configuration,
            forgot_through,
            chosen_at_loss: self.history.last_chosen(),
            ..ReplicaFacts::default()
        };
        self.history.lost_disk(member(node));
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
