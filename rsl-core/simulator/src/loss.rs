//! Members that lose their whole disk, or all log files, and come back under their old id, while the others keep theirs.

use std::path::Path;
use std::time::Duration;

use super::disk::{Crash, SimDisk};
use super::plan::{Fault, member, node_of};
use super::process::DIRECTORY;
use super::rng::Rng;
use super::world::World;
use rsl_core::types::{Decree, MemberId};

/// Up to here a member has no history that others could take for one.
const BEGINNING: Decree = Decree(1);

/// In one run of four with the same members throughout, one to three such losses.
pub(super) fn losses(rng: &mut Rng, members: usize, safety: Duration) -> Vec<(Duration, Fault)> {
    let count = if members >= 3 && rng.chance(250) { 1 + rng.below(3) } else { 0 };
    let mut loss = || {
        let (at, node) = (rng.between(Duration::ZERO, safety), rng.index(members));
        (at, Fault::LoseDisk { node, down: rng.millis(10, 5_000), logs_only: rng.chance(500) })
    };
    (0..count).map(|_| loss()).collect()
}

impl World<'_> {
    /// Whether a replica runs that knows what it has promised and voted.
    pub(super) fn has_history(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| {
            process.core.return_mark().is_none() && process.core.status().accepted.decree > BEGINNING
        })
    }

    /// How many of these members have voted and kept what they had, without `node` and the absent ones.
    fn sound(&self, members: &[MemberId], node: Option<usize>) -> usize {
        let is_absent = |id: MemberId| self.absent.iter().any(|absent| member(*absent) == id);
        let members = members.iter().filter(|id| node_of(**id) != node && !is_absent(**id));
        members.filter(|id| self.checker.history.has_voted(**id, BEGINNING)).count()
    }

    /// Whether the present set works without anything that this node holds. New members that have not voted yet are of no
    /// help: they have to hear from all others, once these have a history [HARD-395].
    pub(super) fn can_spare(&self, node: usize) -> bool {
        let members = self.checker.history.members();
        !members.contains(&member(node)) || self.sound(&members, Some(node)) > members.len() / 2
    }

    /// Whether these can be the next members: where one says something wrong, as good as silence at worst, the others that
    /// have voted are a majority.
    pub(super) fn can_follow(&self, members: &[usize]) -> bool {
        let ids: Vec<MemberId> = members.iter().copied().map(member).collect();
        self.plan.liar.is_none() || self.sound(&ids, self.plan.liar) > ids.len() / 2
    }

    /// Takes the disk of a replica away, or its log files, unless the set could lose acknowledged requests with it: as many disks as a
    /// majority needs at least, or the only history beside members that have none yet.
    pub(super) fn lose_disk(&mut self, node: usize, down: Duration, logs_only: bool) {
        if self.plan.models[node] || self.nodes[node].process.is_none() {
            return;
        }
        let members = self.nodes.len();
        let frail = usize::from(self.plan.frail.is_some_and(|frail| frail != node));
        let others = (0..members).filter(|other| *other != node);
        let without = others.filter(|other| !self.has_history(*other)).count();
        if without + frail + 1 > (members - 1) / 2 {
            return;
        }
        self.crash(node, Crash::Kill, down);
        if logs_only {
            self.nodes[node].disk.delete_logs();
        } else {
            self.nodes[node].disk = SimDisk::with_directory(Path::new(DIRECTORY));
        }
        self.checker.lost_disk(node);
        self.counts.lost += 1;
        self.trace.note(self.now, &[24, node as u64], || format!("node {node} has lost its disk"));
    }
}
