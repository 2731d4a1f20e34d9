//! Members that lose their whole disk or a part of their logs, and come back under their old id.

use std::path::Path;
use std::time::Duration;

use super::slips::record_of;
use crate::checks::soundness::{Soundness, nodes_of};
use crate::checks::witnesses::DirectoryProgress;
use crate::checks::written::Written;
use crate::plan::Fault;
use crate::rng::Rng;
use crate::world::World;
use crate::world::disk::{Crash, Loss, SimDisk};
use crate::world::process::{DIRECTORY, Process};
use rsl_core_protocol::types::Decree;

/// Draws one to three losses of files, in a quarter of the runs with three or more members.
pub(crate) fn losses(rng: &mut Rng, members: usize, safety: Duration) -> Vec<(Duration, Fault)> {
    let count = if members >= 3 && rng.chance(250) { 1 + rng.below(3) } else { 0 };
    let mut faults = Vec::new();
    for _ in 0..count {
        let time = rng.between(Duration::ZERO, safety);
        let node = rng.index(members);
        faults.push((time, Fault::Lose { node, down: rng.millis(10, 5_000), loss: rng.pick(&Loss::ALL) }));
    }
    faults
}

impl World<'_> {
    /// Kills a replica and takes files away. The loss is undone if the checks could not judge it.
    pub(crate) fn lose(&mut self, node: usize, loss: Loss, down: Duration) {
        if !self.may_lose(node) {
            return self.count_skipped_fault();
        }
        self.crash(node, Crash::Kill, down);
        if loss == Loss::Disk {
            return self.wipe(node);
        }
        let disk = self.nodes[node].disk.clone();
        let before = disk.keep();
        let generation = record_of(&disk).map_or(0, |record| record.generation);
        let newest_log = disk.lose(loss, &mut self.rng);

        // The file `progress.dat` records how far the log had come, but only from time to time.
        let written = &self.nodes[node].written;
        let progress_file_shows_loss = match loss {
            Loss::EndOfLog => written.shows_decree() > disk.highest_decree(),
            // A log file that only an unfinished write has created holds nothing that was acknowledged.
            Loss::NewestLog | Loss::NewestLogContents => {
                written.shows_log() && newest_log <= self.nodes[node].durable_log
            }
            _ => written.shows_log(),
        };
        let has_lost_acknowledged_vote =
            || self.plan.journal.is_none() && disk.highest_decree() < self.checker.acknowledged_by(node);
        if progress_file_shows_loss {
            self.note_loss(node, loss);
        } else if loss == Loss::AllLogs {
            self.note_loss(node, loss);
            self.note_loss_of_all_logs(node);
        } else if has_lost_acknowledged_vote() {
            // The node's own files do not show the loss, so it is like an old directory of any configuration.
            self.note_loss(node, loss);
            let from_configuration = 0;
            let progress = DirectoryProgress { generation, last_decree: disk.highest_decree() };
            self.note_old_directory(node, from_configuration, progress);
        } else {
            // No file shows the loss, and no acknowledged vote is sure to be gone, so the loss is undone.
            disk.put_back(before);
            self.count_skipped_fault();
        }
    }

    /// Records that a node has lost all its logs, and that its other files may not show it.
    pub(crate) fn note_loss_of_all_logs(&mut self, node: usize) {
        self.account_for_hidden_loss(node);
        let from_configuration = 1;
        if !self.leaves_a_witness(node, from_configuration) {
            self.note_unwitnessed_loss(node);
        }
    }

    /// Counts a fault that was drawn but is not injected.
    pub(crate) const fn count_skipped_fault(&mut self) {
        self.counts.skipped += 1;
    }

    /// Whether the set could notice that this node's disk was wiped. The sole founder of a set that has grown
    /// notices it because the other members connect to it.
    pub(crate) fn would_notice_wipe(&self, node: usize) -> bool {
        let from_configuration = if self.has_grown() { 2 } else { 1 };
        self.leaves_a_witness(node, from_configuration)
    }

    /// Whether the set had a sole founder, and has changed its configuration since.
    fn has_grown(&self) -> bool {
        self.plan.initial == 1 && self.checker.history.configurations().count() > 1
    }

    /// Gives a node that is down an empty disk.
    pub(crate) fn wipe(&mut self, node: usize) {
        if !self.would_notice_wipe(node) {
            self.note_unwitnessed_loss(node);
        }
        self.nodes[node].slips.forget_directory();
        self.nodes[node].disk = SimDisk::with_directory(Path::new(DIRECTORY));
        self.nodes[node].would_found_alone = self.has_grown() && node == 0 && !self.plan.needs_marks;
        self.note_loss(node, Loss::Disk);
        self.account_for_wipe(node);
        if self.is_contested(node) {
            self.nodes[node].list.get_or_insert_with(|| self.plan.members());
        }
        self.note_identity_loss();
        if self.plan.service.stores_state && self.rng.chance(500) {
            self.empty_store(node);
        }
    }

    /// Deletes the store of a node that is down. The member counts as having lost data until it has a state
    /// again.
    pub(crate) fn empty_store(&mut self, node: usize) {
        self.nodes[node].store.wipe();
        self.nodes[node].has_lost_store = true;
        self.trace.note(self.now, &[28, node as u64], || format!("node {node} has lost its store"));
    }

    /// Tells all checks that a node has lost data.
    pub(crate) fn note_loss(&mut self, node: usize, loss: Loss) {
        self.nodes[node].soundness = Soundness::Lost;
        self.nodes[node].was_marked &= loss != Loss::Disk;
        self.nodes[node].was_ever_damaged = true;
        self.nodes[node].has_lost_way_back = loss != Loss::Disk && self.release.has_reached(node);
        self.nodes[node].needs_progress =
            matches!(loss, Loss::NewestLog | Loss::NewestLogContents | Loss::EndOfLog);
        self.nodes[node].written = Written::default();
        self.checker.lost_disk(node);
        self.account_for_damage(node);
        self.counts.lost += 1;
        self.trace.note(self.now, &[24, node as u64], || format!("node {node} has lost: {loss:?}"));
    }

    /// Whether the node is a wiped sole founder that should delay its start until a primary connects to it.
    pub(crate) fn should_wait_for_primary(&self, node: usize) -> bool {
        let machine = &self.nodes[node];
        if !machine.would_found_alone || self.history_may_fork() {
            return false;
        }
        !self.gets_founding_list(node) && machine.disk.highest_decree() == Decree::ZERO
    }

    /// Whether a node starts with the list of the founders. A wiped sole founder gets the list only while a
    /// primary connects to it, because nothing else tells it that its set exists. A frozen primary connects
    /// to nobody.
    pub(crate) fn gets_founding_list(&self, node: usize) -> bool {
        if node >= self.plan.initial || self.plan.bootstrap {
            return false;
        }
        if !self.nodes[node].would_found_alone {
            return true;
        }
        let is_repaired = self.is_healed() && !self.broken_members.contains(&node);
        is_repaired && self.processes().any(|process| self.is_primary_connecting_to(process, node))
    }

    fn is_primary_connecting_to(&self, process: &Process, node: usize) -> bool {
        let status = process.node.status();
        let is_active_primary = process.state.request_queue.is_open() && process.frozen_until <= self.now;
        let has_node_as_peer = status.configuration == status.state_configuration
            && nodes_of(&status.state_members).contains(&node);
        is_active_primary && has_node_as_peer
    }
}
