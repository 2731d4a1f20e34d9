//! The fault model of `docs/GUARANTEES.md`: which members are sound, and when the set has to serve.
//!
//! The simulator tracks this itself. It knows what it has taken from a directory, and does not ask the
//! engine.

use crate::plan::node_of;
use crate::world::World;
use crate::world::process::Process;
use rsl_core_protocol::engine::{Role, Wait};
use rsl_core_protocol::types::{Decree, MemberSet, Position};

/// Whether a directory has all that its member has promised and acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Soundness {
    /// The member has never voted, and so has lost nothing. The set cannot know that.
    New,
    /// The directory has every promise and every acknowledged vote.
    Sound,
    /// The directory has lost data, and the member has not voted since.
    Lost,
}

/// The nodes of a member set.
pub(crate) fn nodes_of(members: &MemberSet) -> Vec<usize> {
    members.nodes.iter().filter_map(|node| node_of(node.id)).collect()
}

/// The voting nodes of a member set.
pub(crate) fn voters_of(members: &MemberSet) -> Vec<usize> {
    members.voters().filter_map(|node| node_of(node.id)).collect()
}

impl World<'_> {
    /// Marks a member as sound once it votes, and would also be allowed to vote after a restart.
    pub(crate) fn note_soundness(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        let Some(process) = &machine.process else { return };
        if !process.state.progress.lacks_state() {
            machine.has_lost_store = false;
        }
        let has_return_mark = process.node.engine().is_some_and(|engine| engine.return_mark().is_some());
        if self.checker.has_voted(node) && !has_return_mark {
            machine.soundness = Soundness::Sound;
        }
    }

    /// Whether a node has lost nothing, has no damage that it may find later, and tells the truth.
    pub(crate) fn is_intact(&self, node: usize) -> bool {
        let machine = &self.nodes[node];
        let has_lost_data = machine.soundness == Soundness::Lost
            || machine.has_lost_store
            || machine.slips.has_deleted_files();
        let is_liar = self.plan.liar == Some(node);
        !has_lost_data && !is_liar && !machine.disk.has_damaged_file()
    }

    /// Whether a node is intact and has voted.
    pub(crate) fn is_sound(&self, node: usize) -> bool {
        self.is_intact(node) && self.nodes[node].soundness == Soundness::Sound
    }

    /// The voters of each configuration that the set depends on. These are the newest one and its
    /// predecessors, back to the latest in which a selected member has voted.
    fn needed_configurations(&self, is_selected: impl Fn(usize) -> bool) -> Vec<Vec<usize>> {
        let mut needed = Vec::new();
        for (number, _, members) in self.checker.history.configurations().rev() {
            let nodes = voters_of(members);
            let has_begun =
                nodes.iter().any(|node| is_selected(*node) && self.checker.voted_in(*node) >= number);
            needed.push(nodes);
            if has_begun {
                break;
            }
        }
        needed
    }

    /// Whether every majority includes a selected member.
    pub(crate) fn meets_every_majority(&self, is_selected: impl Fn(usize) -> bool) -> bool {
        let others = |nodes: &[usize]| nodes.iter().filter(|node| !is_selected(**node)).count();
        self.needed_configurations(&is_selected).iter().all(|nodes| others(nodes) <= nodes.len() / 2)
    }

    /// Whether the selected members are a majority, in every configuration that the set depends on.
    pub(crate) fn has_majority(&self, is_selected: impl Fn(usize) -> bool) -> bool {
        let selected = |nodes: &[usize]| nodes.iter().filter(|node| is_selected(**node)).count();
        self.needed_configurations(&is_selected).iter().all(|nodes| selected(nodes) > nodes.len() / 2)
    }

    /// Whether the plan lets this node lose something now.
    pub(crate) fn may_lose(&self, node: usize) -> bool {
        let stays_within_model = || self.meets_every_majority(|other| other != node && self.is_sound(other));
        !self.is_legacy(node) && (self.plan.exceeds_model || stays_within_model())
    }

    /// Whether every node runs, or will, and tells the truth.
    pub(crate) fn all_answer(&self) -> bool {
        self.absent.is_empty() && self.plan.liar.is_none() && !self.nodes.iter().any(|node| node.is_stranded)
    }

    /// Whether the admission of a member may have to wait until a majority decides something: a change of
    /// members that an intact replica has accepted, or a decree whose vote only that member has held.
    pub(crate) fn returns_need_a_majority(&self) -> bool {
        let intact_nodes = (0..self.nodes.len()).filter(|node| self.is_intact(*node));
        let newest_votes: Vec<Position> = intact_nodes.filter_map(|node| self.newest_vote(node)).collect();
        let has_accepted_change = newest_votes.iter().any(|vote| self.checker.history.is_change(*vote));

        // Journal entries that do not fit their log still prove that the member once had these votes.
        let newest_decree = newest_votes.iter().map(|vote| vote.decree).max();
        let is_only_in_journal = |decree: Decree| {
            let is_beyond_intact_logs = newest_decree.is_some_and(|newest| newest < decree);
            self.plan.journal.is_some()
                && is_beyond_intact_logs
                && decree <= self.checker.history.last_proposed()
        };
        let lacks_a_vote = |process: &Process| {
            let Some(engine) = process.node.engine() else { return false };
            if process.relearns && engine.must_relearn() {
                return true;
            }
            matches!(engine.waits_for(), Some(Wait::History { decree }) if is_only_in_journal(decree))
        };
        has_accepted_change || self.processes().any(lacks_a_vote)
    }

    /// The position of the newest vote of a node. `None` while the node is down.
    fn newest_vote(&self, node: usize) -> Option<Position> {
        Some(self.process_at(node)?.node.status().accepted)
    }

    /// Whether no primary is ready, the sound members are no majority, and only damaged logs have the entries
    /// that the others lack. A member whose log goes bad while it runs keeps its position.
    pub(crate) fn waits_for_damaged_logs(&self) -> bool {
        let mut primaries = self.processes().filter(|process| process.node.role() == Role::Primary);
        if primaries.any(|process| process.is_ready(self.now)) {
            return false;
        }
        if self.has_majority(|node| self.is_sound(node)) {
            return false;
        }
        // A member also fetches a vote for its last decree, if that vote has a higher ballot.
        let log_end = |node: usize| self.newest_vote(node).map(|vote| (vote.decree, vote.ballot));
        let undamaged = (0..self.nodes.len()).filter(|node| !self.nodes[*node].disk.has_damaged_file());
        let Some(most_advanced) = undamaged.max_by_key(|node| log_end(*node)) else { return false };
        let Some(learner) = self.process_at(most_advanced) else { return false };
        let sources: Vec<usize> =
            (0..self.nodes.len()).filter(|node| log_end(*node) > log_end(most_advanced)).collect();
        // A fetch can begin as early as the last entry that the member knows to be committed [WIRE-38].
        let cannot_send = |node: &usize| self.nodes[*node].disk.has_damaged_log_from(learner.node.passed());
        !sources.is_empty() && sources.iter().all(cannot_send)
    }

    /// Whether the set has to serve once nothing fails any more: an intact majority runs, or all members run
    /// and every majority includes an intact one.
    pub(crate) fn must_serve(&self) -> bool {
        let runs = |node: usize| !self.absent.contains(&node) && !self.nodes[node].is_stranded;
        self.has_majority(|node| runs(node) && self.is_intact(node))
            || self.can_admit_without_majority(|node| self.is_intact(node))
    }

    /// Whether the members that `may_vote` selects can bring the others back although they are no majority.
    pub(crate) fn can_admit_without_majority(&self, may_vote: impl Fn(usize) -> bool) -> bool {
        self.all_answer() && !self.returns_need_a_majority() && self.meets_every_majority(may_vote)
    }

    /// Whether these nodes may be the next members. A member that reports wrong values (a *liar*) at worst
    /// counts as silent. If the plan has one, the sound nodes must be a majority.
    pub(crate) fn may_be_next_members(&self, members: &[usize]) -> bool {
        self.plan.liar.is_none()
            || members.iter().filter(|node| self.is_sound(**node)).count() > members.len() / 2
    }

    /// Whether other members would still show that each configuration has a history, if this node lost
    /// everything. Otherwise the members look like a new set. A majority can found the first configuration,
    /// and later ones need all their members.
    pub(crate) fn leaves_a_witness(&self, node: usize, from_configuration: u32) -> bool {
        for (number, first_decree, members) in self.checker.history.configurations() {
            let voters = voters_of(members);
            if number < from_configuration || !voters.contains(&node) {
                continue;
            }
            let is_witness =
                |other: usize| other != node && self.checker.acknowledged_by(other) > first_decree;
            let witnesses = voters.iter().filter(|voter| is_witness(**voter)).count();
            let needed = if number == 1 { voters.len().div_ceil(2) } else { 1 };
            if witnesses < needed {
                return false;
            }
        }
        true
    }
}
