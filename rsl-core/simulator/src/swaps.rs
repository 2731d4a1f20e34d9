//! A legacy member is swapped, goes back, is re-imaged there, and is swapped again [V7-48].

use std::path::Path;
use std::time::Duration;

use super::process::DIRECTORY;
use super::world::World;
use rsl_core_protocol::format::{FileName, IDENTITY_FILE, LEGACY_GUARD_FILE, PROGRESS_FILE};
use rsl_core_storage::{Disk as _, Listing, OpenMode};

impl World<'_> {
    /// Whether the node has the model of the legacy library at present.
    pub(super) fn is_legacy(&self, node: usize) -> bool {
        self.checker.is_legacy(node)
    }

    /// Before a start: the operator may change the program of a node that began with the legacy one, once the last one has run.
    pub(super) fn swap(&mut self, node: usize) {
        let (known, directory) = (&self.nodes[node], Path::new(DIRECTORY));
        let is_guarded = known.disk.open(&directory.join(LEGACY_GUARD_FILE), OpenMode::Read).is_ok();
        let may_swap = self.plan.node.swaps && self.plan.models[node] && known.swapped_in < known.incarnation;
        // `rsl check-upgrade` warns about a directory that has lost something.
        let is_whole = self.is_legacy(node) || (self.is_sound(node) && !known.disk.has_been_harmed());
        if !may_swap || is_guarded || !is_whole || !self.rng.chance(600) {
            return;
        }
        self.nodes[node].swapped_in = known.incarnation;
        self.checker.swap(node);
        let is_legacy = self.is_legacy(node);
        self.trace
            .note(self.now, &[37, node as u64], || format!("node {node} is swapped; legacy: {is_legacy}"));
        if !is_legacy {
            // The directory does not show a legacy program that has written nothing, and keeps its identity then.
            let files = Listing::read(&self.nodes[node].disk, directory).unwrap_or_default();
            let written = files.logs.last().and_then(|log| files.modified(FileName::Log(*log)));
            let noted = files.entries.iter().find(|entry| entry.name == PROGRESS_FILE);
            let has_run = noted.is_some_and(|noted| written > Some(noted.modified + Duration::from_secs(1)));
            self.identity_is_lost |= !has_run && self.knows_identity(node);
            return;
        }
        // An emptied legacy member is unsafe until it has learned everything again. Then it lacks only this library's files.
        if self.rng.chance(400) {
            let disk = &self.nodes[node].disk;
            // On a failing disk they stay.
            [IDENTITY_FILE, PROGRESS_FILE].iter().for_each(|name| drop(disk.remove(&directory.join(name))));
            disk.settle();
        }
        if (0..self.nodes.len()).any(|other| self.knows_identity(other)) {
            self.note_identity_loss();
        } else {
            (self.set_identity, self.identity_is_lost) = (None, false);
        }
    }
}
