//! Fault injection for the in-memory disk: failing calls, process crashes and power failures.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use super::{Content, MemDisk, State};

/// Chooses what survives a power failure.
pub trait PowerFailure {
    /// Returns how many unsynced file creations, renames and removals survive. The oldest ones are kept.
    fn kept_names(&mut self, unsynced: usize) -> usize;

    /// Returns how many of a file's unsynced bytes survive. The bytes that were written first are kept.
    fn kept_bytes(&mut self, path: &Path, unsynced: usize) -> usize;

    /// Applies the surviving part of an unsynced overwrite at offset `at` of `file`. Any subset of its pages
    /// may survive. `prefix` is the number of bytes of this write that [`kept_bytes`](Self::kept_bytes) chose
    /// to keep.
    fn overwrite(&mut self, path: &Path, file: &mut [u8], at: usize, bytes: &[u8], prefix: usize);
}

/// A power failure that loses all unsynced directory changes. The function `F` chooses how many unsynced
/// bytes of each file survive.
struct Prefixes<F>(F);

impl<F: FnMut(&Path, usize) -> usize> PowerFailure for Prefixes<F> {
    fn kept_names(&mut self, _: usize) -> usize {
        0
    }

    fn kept_bytes(&mut self, path: &Path, unsynced: usize) -> usize {
        self.0(path, unsynced)
    }

    fn overwrite(&mut self, _: &Path, file: &mut [u8], at: usize, bytes: &[u8], prefix: usize) {
        file[at..at + prefix].copy_from_slice(&bytes[..prefix]);
    }
}

/// Counts down the remaining calls. Returns true if the count was already zero.
const fn count_down(calls: &mut Option<u64>) -> bool {
    match calls {
        Some(0) => return true,
        Some(remaining) => *remaining -= 1,
        None => {}
    }
    false
}

impl State {
    /// Counts a call that changes the disk, and fails if an injected fault applies.
    pub(super) fn count_change(&mut self) -> io::Result<()> {
        self.changes += 1;
        self.is_power_off |= count_down(&mut self.changes_until_power_failure);
        self.require_power()?;
        if count_down(&mut self.fail_after) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Counts a sync, and fails if an injected fault applies.
    pub(super) fn count_sync(&mut self) -> io::Result<()> {
        self.count_change()?;
        if self.is_broken { Err(io::Error::other("the sync failed")) } else { Ok(()) }
    }

    pub(super) fn require_power(&self) -> io::Result<()> {
        if self.is_power_off { Err(io::Error::other("the power is off")) } else { Ok(()) }
    }
}

impl MemDisk {
    /// Returns a copy of the disk as it would be after a power failure. `keep` receives each file's number of
    /// unsynced bytes, and returns how many survive. Unsynced directory changes are lost, and all locks are
    /// released.
    #[must_use]
    pub fn after_power_failure(&self, keep: impl FnMut(&Path, usize) -> usize) -> MemDisk {
        let copy = self.fork();
        copy.lose_power(&mut Prefixes(keep));
        copy
    }

    /// Makes every change after the next `count` fail, as on a full disk. `None` means that no change fails.
    pub fn fail_after(&self, count: Option<u64>) {
        self.state().fail_after = count;
    }

    /// Sizes the disk so that `bytes` are free.
    #[cfg(test)]
    pub(crate) fn leave_free(&self, bytes: u64) {
        let mut state = self.state();
        state.capacity = Some(state.used() + bytes);
    }

    /// Makes the next write fail after `bytes` bytes.
    #[cfg(test)]
    pub(crate) fn tear_next_write(&self, bytes: usize) {
        self.state().tear_next_write_at = Some(bytes);
    }

    /// Sets the modification time that files get when they are written.
    pub fn set_now(&self, now: Duration) {
        self.state().now = now;
    }

    /// Sets whether the simulated disk is full. While it is full, a write that extends a file stores half of
    /// its bytes and then fails.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Sets whether the simulated disk is broken. While it is broken, every sync fails.
    pub fn set_broken(&self, broken: bool) {
        self.state().is_broken = broken;
    }

    /// Schedules a power failure: `calls` more changes succeed, and the power goes off during the next
    /// change.
    pub fn arm(&self, calls: u64) {
        self.state().changes_until_power_failure = Some(calls);
    }

    /// Cancels the power failure scheduled by [`arm`](Self::arm).
    pub fn disarm(&self) {
        self.state().changes_until_power_failure = None;
    }

    /// Whether the simulated power failure has happened. If so, all calls fail until the simulated process
    /// has ended.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.state().is_power_off
    }

    /// Makes all earlier writes durable.
    pub fn settle(&self) {
        let state = &mut *self.state();
        state.unsynced_names.clear();
        state.unsynced_moves.clear();
        state.durable_names = state.names.clone();
        for content in &mut state.files {
            content.unsynced.clear();
            content.lost = 0;
            content.durable.clone_from(&content.live);
        }
    }

    /// Simulates the end of the process that used the disk: its handles become invalid, and its locks are
    /// released.
    pub fn end_process(&self) {
        let mut state = self.state();
        state.epoch += 1;
        state.locked.clear();
        state.changes_until_power_failure = None;
        state.is_power_off = false;
    }

    /// Simulates a power failure and a reboot. `failure` chooses which unsynced changes survive.
    pub fn lose_power(&self, failure: &mut dyn PowerFailure) {
        self.end_process();
        let state = &mut *self.state();
        // Undo the renames of directories that do not survive, newest first.
        let unsynced_moves = std::mem::take(&mut state.unsynced_moves);
        for (from, to) in unsynced_moves.iter().skip(failure.kept_names(unsynced_moves.len())).rev() {
            state.move_directory(to, from);
        }
        // Apply the surviving changes of file names, in their original order.
        let changes: BTreeMap<_, _> =
            std::mem::take(&mut state.unsynced_names).into_values().flatten().collect();
        for change in changes.values().take(failure.kept_names(changes.len())) {
            change.apply(&mut state.durable_names);
        }
        state.names = state.durable_names.clone();
        // Decide what each remaining file holds, and free the files that have no name.
        for (path, &id) in &state.names {
            state.files[id].survive(path, failure);
        }
        let used: BTreeSet<&usize> = state.names.values().collect();
        for (_, content) in state.files.iter_mut().enumerate().filter(|(id, _)| !used.contains(id)) {
            *content = Content::default();
        }
    }
}
