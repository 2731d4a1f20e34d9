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
        let known = &self.nodes[node];
        let directory = Path::new(DIRECTORY);
        let is_guarded = known.disk.open(&directory.join(LEGACY_GUARD_FILE), OpenMode::Read).is_ok();
        let may_swap = self.plan.node.swaps && self.plan.models[node] && known.swapped_in < known.incarnation;
        // The operator swaps only a sound directory back, because `rsl check-upgrade` warns about one that
        // has lost data.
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
            // If the legacy library has written nothing, the start cannot tell that it has run, and keeps the
            // directory's identity.
            let files = Listing::read(&self.nodes[node].disk, directory).unwrap_or_default();
            let written = files.logs.last().and_then(|log| files.modified(FileName::Log(*log)));
            let noted = files.entries.iter().find(|entry| entry.name == PROGRESS_FILE);
            let has_run = noted.is_some_and(|noted| written > Some(noted.modified + Duration::from_secs(1)));
            self.identity_is_lost |= !has_run && self.knows_identity(node);
            return;
        }
        // Re-imaging deletes only this library's files. A wiped legacy member is unsafe until it has caught
        // up, and then looks like this.
        if self.rng.chance(400) {
            let disk = &self.nodes[node].disk;
            // On a failing disk the files stay.
            for name in [IDENTITY_FILE, PROGRESS_FILE] {
                drop(disk.remove(&directory.join(name)));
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
