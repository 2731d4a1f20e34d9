//! The fault model of `docs/GUARANTEES.md`: which members are sound, and when the set has to serve.
//!
//! The simulator tracks this itself. It knows what it has taken from a directory, and does not ask the
//! engine.

use crate::plan::node_of;
use crate::world::World;
use rsl_core_protocol::engine::{Role, Wait};
use rsl_core_protocol::types::{Decree, MemberSet};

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
        let known = &mut self.nodes[node];
        known.has_lost_store &= known.process.as_ref().is_none_or(|run| run.state.progress.lacks_state());
        if self.checker.has_voted(node)
            && known
                .process
                .as_ref()
                .is_some_and(|run| run.node.engine().and_then(|engine| engine.return_mark()).is_none())
        {
            known.soundness = Soundness::Sound;
        }
    }

    /// Whether a node has lost nothing, has no damage that it may find later, and tells the truth.
    pub(crate) fn is_intact(&self, node: usize) -> bool {
        let known = &self.nodes[node];
        known.soundness != Soundness::Lost
            && !known.has_lost_store
            && !known.slips.has_deleted_files()
            && !known.disk.has_damaged_file()
            && self.plan.liar != Some(node)
    }

    /// Whether a node is intact and has voted.
    pub(crate) fn is_sound(&self, node: usize) -> bool {
        self.is_intact(node) && self.nodes[node].soundness == Soundness::Sound
    }

    /// The voters of each configuration that the set depends on. These are the newest one and its
    /// predecessors, back to the latest in which a member selected by `counts` has voted.
    fn needed_configurations(&self, counts: impl Fn(usize) -> bool) -> Vec<Vec<usize>> {
        let mut needed = Vec::new();
        for (number, _, members) in self.checker.history.configurations().rev() {
            let nodes = voters_of(members);
            let works = nodes.iter().any(|node| counts(*node) && self.checker.voted_in(*node) >= number);
            needed.push(nodes);
            if works {
                break;
            }
        }
        needed
    }

    /// Whether every majority includes a member that `counts` selects.
    pub(crate) fn meets_every_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        let others = |nodes: &[usize]| nodes.iter().filter(|node| !counts(**node)).count();
        self.needed_configurations(&counts).iter().all(|nodes| others(nodes) <= nodes.len() / 2)
    }

    /// Whether the members that `counts` selects are a majority, in every configuration that the set depends
    /// on.
    pub(crate) fn has_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        let counted = |nodes: &[usize]| nodes.iter().filter(|node| counts(**node)).count();
        self.needed_configurations(&counts).iter().all(|nodes| counted(nodes) > nodes.len() / 2)
    }

    /// Whether the plan lets this node lose something now.
    pub(crate) fn may_lose(&self, node: usize) -> bool {
        let stays_within = || self.meets_every_majority(|other| other != node && self.is_sound(other));
        !self.is_legacy(node) && (self.plan.exceeds_model || stays_within())
    }

    /// Whether every node runs, or will, and tells the truth.
    pub(crate) fn all_answer(&self) -> bool {
        self.absent.is_empty() && self.plan.liar.is_none() && !self.nodes.iter().any(|node| node.is_stranded)
    }

    /// Whether the admission of a member may have to wait until a majority decides something: a change of
    /// members that an intact replica has accepted, or a decree whose vote only that member has held.
    pub(crate) fn returns_need_a_majority(&self) -> bool {
        let accepted = |node: usize| Some(self.nodes[node].process.as_ref()?.node.status().accepted);
        let intact = || (0..self.nodes.len()).filter(|node| self.is_intact(*node)).filter_map(accepted);
        // Journal entries that do not fit their log still prove that the member once had these votes.
        let is_only_in_journal = |decree: Decree| {
            self.plan.journal.is_some()
                && decree <= self.checker.history.last_proposed()
                && intact().map(|position| position.decree).max().is_some_and(|newest| newest < decree)
        };
        let lacks_a_vote = self.nodes.iter().flat_map(|node| &node.process).any(|run| {
            let Some(engine) = run.node.engine() else { return false };
            (run.relearns && engine.must_relearn())
                || matches!(engine.waits_for(), Some(Wait::History { decree }) if is_only_in_journal(decree))
        });
        lacks_a_vote || intact().any(|position| self.checker.history.is_change(position))
    }

    /// Whether no primary is ready, the intact members are no majority, and only damaged logs have the
    /// entries that the others lack. A member whose log goes bad while it runs keeps its position.
    pub(crate) fn waits_for_damaged_logs(&self) -> bool {
        let mut primaries = self.processes().filter(|run| run.node.role() == Role::Primary);
        if primaries.any(|run| run.node.unready(run.clock.shows(self.now)).is_none()) {
            return false;
        }
        let is_whole = |node: usize| !self.nodes[node].disk.has_damaged_file();
        let accepted = |node: usize| Some(self.nodes[node].process.as_ref()?.node.status().accepted.decree);
        let nodes = 0..self.nodes.len();
        let Some(reached) = nodes.clone().filter(|node| is_whole(*node)).filter_map(accepted).max() else {
            return false;
        };
        let sources: Vec<usize> = nodes.filter(|node| accepted(*node) > Some(reached)).collect();
        // A fetch begins with the last entry that the member has [WIRE-38].
        let cannot_send = |node: &usize| self.nodes[*node].disk.has_damaged_log_from(reached);
        !self.has_majority(|node| self.is_intact(node))
            && !sources.is_empty()
            && sources.iter().all(cannot_send)
    }

    /// Whether the set has to serve once nothing fails any more: an intact majority runs, or all members run
    /// and every majority includes an intact one.
    pub(crate) fn must_serve(&self) -> bool {
        let runs = |node: usize| !self.absent.contains(&node) && !self.nodes[node].is_stranded;
        self.has_majority(|node| runs(node) && self.is_intact(node))
            || (self.all_answer()
                && !self.returns_need_a_majority()
                && self.meets_every_majority(|node| self.is_intact(node)))
    }

    /// Whether these nodes may be the next members. A member that reports wrong values (a *liar*) at worst
    /// counts as silent. If the plan has one, the sound nodes must be a majority.
    pub(crate) fn can_follow(&self, members: &[usize]) -> bool {
        self.plan.liar.is_none()
            || members.iter().filter(|node| self.is_sound(**node)).count() > members.len() / 2
    }

    /// Whether other members would still show that each configuration has a history, if this node lost
    /// everything. Otherwise the members look like a new set. A majority can found the first configuration,
    /// and later ones need all their members.
    pub(crate) fn leaves_a_witness(&self, node: usize, from_configuration: u32) -> bool {
        let is_witnessed = |(number, first, members): (u32, Decree, &MemberSet)| {
            let nodes = voters_of(members);
            let holds_more =
                |other: &&usize| **other != node && self.checker.acknowledged_by(**other) > first;
            let least = if number == 1 { nodes.len().div_ceil(2) } else { 1 };
            number < from_configuration
                || !nodes.contains(&node)
                || nodes.iter().filter(holds_more).count() >= least
        };
        self.checker.history.configurations().all(is_witnessed)
    }
}
