//! Checks that a restarted replica still has every promise and vote that was durable. One that has lost its
//! disk must instead wait long enough before it votes again.
//!
//! Pipelining makes two exceptions. Its votes are *linked*: each names the vote before it, and is proposed
//! before that one is chosen. A linked vote of a later primary *replaces* the logged votes from its decree
//! on. A linked vote is *void* if a change of the members was chosen before it, so that it can never be
//! chosen. A replica may forget replaced and void votes.

use super::{Check, Checker, PendingRecord, ReplicaFacts, Violation};
use crate::checks::history::value_of;
use crate::checks::soundness::voters_of;
use crate::plan::member;
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Decree, MemberId, Position};
use rsl_core_protocol::wire::Vote;

impl ReplicaFacts {
    /// Forgets what was true only of the process that has ended.
    fn end_process(&mut self) {
        self.pending.clear();
        self.entered = None;
        self.has_voted = false;
        self.tokens.clear();
    }

    /// Whether a record that was written but never synced explains a start with `accepted` as the newest
    /// vote. A crash may keep such a record, and it may have replaced durable votes [V7-21].
    fn unsynced_record_explains(&self, accepted: &Vote, checkpoint_decree: Decree) -> bool {
        // Only pipelining replaces votes.
        if !accepted.is_linked() {
            return false;
        }
        for PendingRecord { record, .. } in &self.pending {
            // The start has found the unsynced record itself.
            if record.position() == accepted.position() {
                return true;
            }
            if let Record::Vote(unsynced) = record
                && self.replaces_durable_votes(unsynced)
                && self.may_come_from_checkpoint(accepted, unsynced, checkpoint_decree)
            {
                return true;
            }
        }
        false
    }

    /// Whether `vote` is a linked vote of a later primary than that of the newest durable vote.
    fn replaces_durable_votes(&self, vote: &Vote) -> bool {
        let Some((_, durable_ballot)) = self.unreplaced.last() else { return false };
        vote.is_linked() && vote.ballot() > *durable_ballot
    }

    /// Whether `accepted` may come from a checkpoint, when `replacing` has become the end of the log. A
    /// checkpoint holds the vote that follows its decree, and a start takes that vote if the log ends before
    /// it [V7-20].
    fn may_come_from_checkpoint(&self, accepted: &Vote, replacing: &Vote, checkpoint_decree: Decree) -> bool {
        if accepted.decree() <= replacing.decree() {
            return false;
        }
        // A checkpoint that was copied from another member may hold any vote that is not older.
        let fits_copied_checkpoint = accepted.ballot() >= replacing.ballot();
        // The replica's own checkpoint can only bring back the first of the replaced votes after it.
        let was_durable = self.unreplaced.contains(&(accepted.decree(), accepted.ballot()));
        let log_ends_at_checkpoint = replacing.decree() == checkpoint_decree;
        let fits_own_checkpoint =
            was_durable && log_ends_at_checkpoint && accepted.decree().follows(checkpoint_decree);
        fits_copied_checkpoint || fits_own_checkpoint
    }

    /// Checks that a start has found the newest durable vote. That vote may be missing only if the replica
    /// knows that it must fetch the votes up to `must_fetch` before it votes again [HARD-374].
    fn check_newest_vote(&self, node: usize, found: Position, must_fetch: Option<Position>) -> Check {
        let (decree, ballot) = self.unreplaced.last().copied().unwrap_or_default();
        let reaches_durable_vote = |end: Position| (end.decree, end.ballot) >= (decree, ballot);
        if reaches_durable_vote(found) || must_fetch.is_some_and(reaches_durable_vote) {
            return Ok(());
        }
        let text = format!("node {node} starts with {found}, durable was {decree} {ballot}");
        Err(Violation::new("PROTO-26", text))
    }

    /// Records the promise that a start has found, unless its ballot has no owner.
    ///
    /// The record that ends a configuration (a Decision) leaves such a ballot, which binds the replica to
    /// nobody. It is one too high if the Decision is replayed on a checkpoint that was saved after it, so a
    /// later start may rightly find a lower one [STOR-59] [PROTO-73].
    fn record_recovered_promise(&mut self, promised: Ballot) {
        if promised.member != MemberId::EMPTY {
            self.promised = promised;
        }
    }

    /// Lowers the ballot of the last acknowledged vote if the replica starts beyond that vote, with nothing
    /// uncommitted before `newest`.
    ///
    /// The vote in a copied checkpoint may have a lower ballot than the acknowledged one. That is safe: the
    /// acknowledged vote is chosen and part of the state, so every log that reaches `newest` has it too.
    fn allow_lower_ballot_after_copy(&mut self, newest: Position, uncommitted: &[Vote]) {
        let is_acked_vote_in_state = uncommitted.is_empty() && newest.decree > self.acked.decree;
        if self.is_acked_linked && is_acked_vote_in_state {
            self.acked.ballot = self.acked.ballot.min(newest.ballot);
        }
    }

    /// Records the votes that a start has found as durable. The newest must have the value that it had
    /// before [PROTO-13].
    fn record_recovered_votes(&mut self, node: usize, accepted: &Vote, uncommitted: &[Vote]) -> Check {
        let position = accepted.position();
        self.last_appended = position;
        // A configuration begins with a placeholder, which no primary has proposed.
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
    /// Checks that a restart has found every durable promise and vote [PROTO-14] [PROTO-17].
    ///
    /// `checkpoint_decree` is 0 if the application has loaded no checkpoint. `accepted` is the newest vote
    /// that the start has found, and `uncommitted` are the open votes before it. `must_fetch` is the end of
    /// the log that the replica knows it has lost.
    pub(crate) fn recovered(
        &mut self,
        node: usize,
        checkpoint_decree: Decree,
        accepted: &Vote,
        uncommitted: &[Vote],
        promised: Ballot,
        must_fetch: Option<Position>,
    ) -> Check {
        let facts = &mut self.facts[node];
        // This needs the unsynced records, which `end_process` drops.
        let may_lack_durable_votes = facts.unsynced_record_explains(accepted, checkpoint_decree);
        facts.end_process();

        if promised < facts.promised {
            let text = format!("node {node} starts with promise {promised}, durable was {}", facts.promised);
            return Err(Violation::new("PROTO-14", text));
        }

        self.drop_void_votes(node, accepted.header().configuration);
        let facts = &mut self.facts[node];
        if !may_lack_durable_votes {
            facts.check_newest_vote(node, accepted.position(), must_fetch)?;
        }

        facts.record_recovered_promise(promised);
        facts.allow_lower_ballot_after_copy(accepted.position(), uncommitted);
        facts.record_recovered_votes(node, accepted, uncommitted)
    }

    /// Stops expecting the void votes at the end of a log. Once an operator's mistake allows several
    /// histories, any linked vote from before `configuration` may be void.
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

    /// Records that a replica with a journal starts as a voter. The journal has restored whatever its logs
    /// had lost, so its first vote needs no check.
    pub(crate) fn journal_has_all(&mut self, node: usize) {
        self.facts[node].lost_configuration = 0;
    }

    /// Records that a replica has received the status of `from`.
    pub(crate) fn heard(&mut self, node: usize, from: usize) {
        self.facts[node].heard.insert(from);
    }

    /// Checks a vote in `configuration`, if it is the first since the replica has forgotten a vote of that
    /// configuration. Any other member may be a primary that still counts the forgotten vote. So the replica
    /// must have heard from all voters, or two more decrees must be chosen [HARD-395].
    pub(super) fn check_first_vote_after_loss(&mut self, node: usize, configuration: u32) -> Check {
        let facts = &mut self.facts[node];
        // This leaves 0, which is no configuration, so later votes are not checked.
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
        let supersedes_loss = acked.ballot >= forgot_through.ballot && acked.decree > forgot_through.decree;
        supersedes_loss && self.history.last_chosen() > forgot_through.decree
    }

    /// Records that a replica has lost its disk, and with it its promises and acknowledgements. What was
    /// chosen with its help stays chosen.
    pub(crate) fn lost_disk(&mut self, node: usize) {
        let facts = &mut self.facts[node];
        // The open requests belong to the process, and not to the disk.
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
