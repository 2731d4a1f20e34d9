//! Members that lose their whole disk or a part of their logs, and come back under their old id.

use std::path::Path;
use std::time::Duration;

use super::disk::{Crash, Loss, SimDisk};
use super::plan::Fault;
use super::process::DIRECTORY;
use super::rng::Rng;
use super::soundness::{Standing, nodes_of};
use super::world::World;
use super::written::Written;
use rsl_core_protocol::types::Decree;

/// In one run of four, one to three losses.
pub(super) fn losses(rng: &mut Rng, members: usize, safety: Duration) -> Vec<(Duration, Fault)> {
    let count = if members >= 3 && rng.chance(250) { 1 + rng.below(3) } else { 0 };
    let mut loss = || {
        let (at, node) = (rng.between(Duration::ZERO, safety), rng.index(members));
        (at, Fault::Lose { node, down: rng.millis(10, 5_000), loss: rng.pick(&Loss::ALL) })
    };
    (0..count).map(|_| loss()).collect()
}

impl World<'_> {
    /// Kills a replica and takes files away, unless nobody could detect that.
    pub(super) fn lose(&mut self, node: usize, loss: Loss, down: Duration) {
        if !self.may_lose(node) {
            return;
        }
        self.crash(node, Crash::Kill, down);
        if loss == Loss::Disk {
            self.wipe(node);
            return;
        }
        let disk = self.nodes[node].disk.clone();
        let before = disk.keep();
        let newest = disk.lose(loss, &mut self.rng);
        let written = &self.nodes[node].written;
        let shows = if loss == Loss::EndOfLog {
            written.shows_decree() > disk.highest_decree()
        } else if matches!(loss, Loss::NewestLog | Loss::NewestLogContents) {
            // A log that an unfinished write has begun holds nothing that was acknowledged.
            written.shows_log() && newest <= self.nodes[node].durable_log
        } else {
            written.shows_log()
        };
        if shows || (loss == Loss::AllLogs && self.leaves_a_witness(node, 1)) {
            self.note_loss(node, loss);
        } else {
            disk.put_back(before);
        }
    }

    /// Gives a node that is down an empty disk, unless nobody could detect that. True if it is done.
    pub(super) fn wipe(&mut self, node: usize) -> bool {
        // The sole founder of a set that has grown notices that the others call it.
        let has_grown = self.plan.initial == 1 && self.checker.history.configurations().count() > 1;
        let is_noticed = self.leaves_a_witness(node, if has_grown { 2 } else { 1 });
        if is_noticed {
            self.nodes[node].slips.forget_directory();
            self.nodes[node].disk = SimDisk::with_directory(Path::new(DIRECTORY));
            self.nodes[node].would_found_alone = has_grown && node == 0;
            self.note_loss(node, Loss::Disk);
            self.note_identity_loss();
            if self.plan.service.stores_state && self.rng.chance(500) {
                self.empty_store(node);
            }
        }
        is_noticed
    }

    /// Deletes the store of a node that is down. That is a loss like any other, until the member has a state again.
    pub(super) fn empty_store(&mut self, node: usize) {
        self.nodes[node].store.wipe();
        self.nodes[node].has_lost_store = true;
        self.trace.note(self.now, &[28, node as u64], || format!("node {node} has lost its store"));
    }

    pub(super) fn note_loss(&mut self, node: usize, loss: Loss) {
        self.nodes[node].standing = Standing::Lost;
        self.nodes[node].has_suffered = true;
        self.nodes[node].needs_progress =
            matches!(loss, Loss::NewestLog | Loss::NewestLogContents | Loss::EndOfLog);
        self.nodes[node].written = Written::default();
        self.checker.lost_disk(node);
        self.counts.lost += 1;
        self.trace.note(self.now, &[24, node as u64], || format!("node {node} has lost: {loss:?}"));
    }

    /// Whether a wiped sole founder would get its list if its start were put off.
    pub(super) fn awaits_call(&self, node: usize) -> bool {
        let known = &self.nodes[node];
        known.would_found_alone
            && !self.gets_founding_list(node)
            && known.disk.highest_decree() == Decree::ZERO
    }

    /// Whether a node is started with the list of the founders. A wiped sole founder gets it only while a primary calls it,
    /// because nothing else can tell it that its set exists. A frozen primary calls nobody.
    pub(super) fn gets_founding_list(&self, node: usize) -> bool {
        let calls = |other: &super::world::Node| {
            other.process.as_ref().is_some_and(|run| {
                let status = run.core().status();
                run.state.admission.is_open()
                    && run.frozen_until <= self.now
                    && status.configuration == status.state_configuration
                    && nodes_of(&status.state_members).contains(&node)
            })
        };
        let is_called = || self.is_healed() && self.nodes.iter().any(calls);
        node < self.plan.initial
            && !self.plan.bootstrap
            && (!self.nodes[node].would_found_alone || is_called())
    }
}
