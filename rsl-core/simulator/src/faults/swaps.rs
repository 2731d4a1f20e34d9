//! Simulates an operator who replaces (*swaps*) a member's legacy library by this one, goes back, and swaps
//! again. In between, the machine may be re-imaged, which loses the files that only this library
//! writes [V7-48].

use std::path::Path;
use std::time::Duration;

use crate::world::World;
use crate::world::process::DIRECTORY;
use rsl_core_protocol::format::{FileName, IDENTITY_FILE, LEGACY_GUARD_FILE, PROGRESS_FILE};
use rsl_core_storage::{Disk as _, Listing, OpenMode};

impl World<'_> {
    /// Whether the node runs the model of the legacy library at present.
    pub(crate) fn is_legacy(&self, node: usize) -> bool {
        self.checker.is_legacy(node)
    }

    /// Before a start, the operator may swap a node that began as legacy, in either direction, if it has run
    /// since its last swap.
    pub(crate) fn swap(&mut self, node: usize) {
        if !self.may_swap(node) || !self.rng.chance(600) {
            return;
        }
        self.nodes[node].swapped_in = self.nodes[node].incarnation;
        self.checker.swap(node);
        let is_legacy = self.is_legacy(node);
        self.trace
            .note(self.now, &[37, node as u64], || format!("node {node} is swapped; legacy: {is_legacy}"));
        if is_legacy {
            self.after_swap_to_legacy(node);
        } else if !self.shows_legacy_run(node) {
            // The start cannot tell that the legacy library has run, and keeps the directory's identity.
            self.identity_is_lost |= self.knows_identity(node);
        }
    }

    fn may_swap(&self, node: usize) -> bool {
        let machine = &self.nodes[node];
        let guard_file = Path::new(DIRECTORY).join(LEGACY_GUARD_FILE);
        let is_guarded = machine.disk.open(&guard_file, OpenMode::Read).is_ok();
        let is_planned = self.plan.node.swaps && self.plan.begins_as_legacy[node];
        if is_guarded || !is_planned {
            return false;
        }
        let has_run_since_swap = machine.swapped_in < machine.incarnation;
        // The operator swaps only a sound directory back, because `rsl check-upgrade` warns about one that
        // has lost data.
        let may_go_back = self.is_sound(node) && !machine.disk.has_been_harmed();
        has_run_since_swap && (self.is_legacy(node) || may_go_back)
    }

    /// Whether the newest log was written well after `progress.dat`, which only this library writes.
    fn shows_legacy_run(&self, node: usize) -> bool {
        let files = Listing::read(&self.nodes[node].disk, Path::new(DIRECTORY)).unwrap_or_default();
        let log_time = files.logs.last().and_then(|log| files.modified(FileName::Log(*log)));
        let progress_file = files.entries.iter().find(|entry| entry.name == PROGRESS_FILE);
        progress_file.is_some_and(|file| log_time > Some(file.modified + Duration::from_secs(1)))
    }

    /// May re-image the machine, and records whether the set still has its identity.
    fn after_swap_to_legacy(&mut self, node: usize) {
        // Re-imaging deletes only this library's files. A wiped legacy member is unsafe until it has caught
        // up, and then looks like this.
        if self.rng.chance(400) {
            let disk = &self.nodes[node].disk;
            // On a failing disk the files stay.
            for name in [IDENTITY_FILE, PROGRESS_FILE] {
                drop(disk.remove(&Path::new(DIRECTORY).join(name)));
            }
            disk.settle();
        }
        if (0..self.nodes.len()).any(|other| self.knows_identity(other)) {
            self.note_identity_loss();
        } else {
            self.set_identity = None;
            self.identity_is_lost = false;
        }
    }
}
