//! A file on the in-memory disk: its cached bytes, its durable bytes, and the handle for accessing it.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use super::{MemDisk, PowerFailure, State};
use crate::DiskFile;
use crate::disk::write_anew;
use crate::format::ReadAt;

/// One file.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// The bytes that a read returns.
    pub live: Vec<u8>,
    /// The bytes on the device.
    pub durable: Vec<u8>,
    /// The changes since the last successful sync, in order.
    pub(super) unsynced: Vec<Change>,
    /// The number of changes at the start of `unsynced` that were lost in a failed sync.
    pub(super) lost: usize,
    pub(super) modified: Duration,
    /// A reference count of the file's open handles, each of which holds a clone of this `Arc`.
    pub(super) handles: Arc<()>,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Write(u64, Vec<u8>),
    Resize(u64),
}

impl Change {
    /// The minimum size of the file after this change.
    fn end(&self) -> u64 {
        match self {
            Change::Write(offset, bytes) => offset + bytes.len() as u64,
            Change::Resize(size) => *size,
        }
    }

    /// How many unsynced bytes this change counts as. A resize counts as one, so it cannot be torn.
    fn weight(&self) -> usize {
        match self {
            Change::Write(_, bytes) => bytes.len(),
            Change::Resize(_) => 1,
        }
    }

    /// Applies the change. Of a write, only the first `keep` bytes are applied.
    fn apply(&self, content: &mut Vec<u8>, keep: usize) {
        match self {
            Change::Write(offset, bytes) => write(content, *offset, &bytes[..keep]),
            Change::Resize(size) => content.resize(to_usize(*size), 0),
        }
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("a file in memory")
}

fn write(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = to_usize(offset);
    content.resize(content.len().max(start), 0);
    let (inside, beyond) = bytes.split_at(bytes.len().min(content.len() - start));
    content[start..start + inside.len()].copy_from_slice(inside);
    content.extend_from_slice(beyond);
}

impl Content {
    /// Whether a power failure would leave the file as it is.
    pub(crate) fn is_durable(&self) -> bool {
        let keeps_bytes =
            |change: &Change| matches!(change, Change::Resize(size) if *size == self.durable.len() as u64);
        self.unsynced.iter().all(keeps_bytes) && self.live.len() == self.durable.len()
    }

    /// Simulates a power failure: keeps only the unsynced changes that `failure` chooses.
    pub(super) fn survive(&mut self, path: &Path, failure: &mut dyn PowerFailure) {
        self.lost = 0;
        let total = self.unsynced.iter().map(Change::weight).sum();
        let mut remaining = if total > 0 { failure.kept_bytes(path, total) } else { 0 };
        for change in std::mem::take(&mut self.unsynced) {
            let applied_bytes = change.weight().min(remaining);
            remaining -= applied_bytes;
            // Any pages of an overwrite may survive, but only a prefix of an append.
            match &change {
                Change::Write(offset, bytes) if change.end() <= self.durable.len() as u64 => {
                    failure.overwrite(path, &mut self.durable, to_usize(*offset), bytes, applied_bytes);
                }
                _ if applied_bytes > 0 => change.apply(&mut self.durable, applied_bytes),
                _ => {}
            }
        }
        self.live.clone_from(&self.durable);
    }
}

pub(super) struct MemFile {
    pub(super) disk: MemDisk,
    pub(super) id: usize,
    pub(super) epoch: u64,
    pub(super) writable: bool,
    /// How many of the unsynced changes a sync in the background covers. That sync ends as late as it may,
    /// which is when the next one is requested.
    pub(super) syncing: AtomicUsize,
    pub(super) _handle: Arc<()>,
}

impl MemFile {
    /// Locks the disk's state, if this handle may still be used.
    fn lock_for_reading(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        state.require_power()?;
        if state.epoch != self.epoch {
            return Err(io::Error::other("a handle of a dead process"));
        }
        Ok(state)
    }

    fn lock_for_writing(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.lock_for_reading()?;
        if !self.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(state)
    }

    fn end_background_sync(&self) -> io::Result<()> {
        let count = self.syncing.swap(0, Ordering::Relaxed);
        if count > 0 { self.sync_oldest(count) } else { Ok(()) }
    }

    /// Syncs at most `count` changes.
    fn sync_oldest(&self, count: usize) -> io::Result<()> {
        let mut state = self.lock_for_writing()?;
        let synced = state.count_sync();
        // If the simulated process dies during this sync, return early. Its changes stay unsynced, but unlike
        // after a failed sync, a later sync can still make them durable.
        state.require_power()?;
        let content = &mut state.files[self.id];
        let count = count.min(content.unsynced.len());
        if synced.is_err() {
            // After a failed sync, the bytes become durable only if they are written again.
            content.lost = content.lost.max(count);
            return synced;
        }
        for change in content.unsynced.drain(..count).skip(content.lost) {
            change.apply(&mut content.durable, change.weight());
        }
        content.lost = content.lost.saturating_sub(count);
        Ok(())
    }

    /// Applies a change to the cached bytes. An injected fault may apply only a part, and fail the call.
    fn put(&self, change: Change) -> io::Result<()> {
        let mut state = self.lock_for_writing()?;
        // A write that a power failure interrupts may still reach the disk in part. So it is applied, and its
        // error is returned only at the end.
        let outcome = state.count_change();
        let fails_without_effect = outcome.is_err() && !state.is_power_off;
        if fails_without_effect {
            return outcome;
        }
        let torn_at = match change {
            Change::Write(..) => state.tear_next_write_at.take(),
            Change::Resize(_) => None,
        };
        let now = state.now;
        let is_full = state.full;
        let content = &mut state.files[self.id];
        // A write that does not extend the file succeeds even on a full disk.
        let lacks_space = is_full && change.end() > content.live.len() as u64;
        let weight = change.weight();
        let applied_bytes = if lacks_space { weight / 2 } else { torn_at.unwrap_or(weight).min(weight) };
        if applied_bytes > 0 {
            change.apply(&mut content.live, applied_bytes);
            let change = match change {
                Change::Write(offset, mut bytes) => {
                    bytes.truncate(applied_bytes);
                    Change::Write(offset, bytes)
                }
                resize @ Change::Resize(_) => resize,
            };
            content.unsynced.push(change);
            content.modified = now;
        }
        outcome?;
        if lacks_space || torn_at.is_some() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl ReadAt for MemFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.lock_for_reading()?.files[self.id].live.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.lock_for_reading()?.files[self.id].live.read_at(offset, into)
    }
}

impl DiskFile for MemFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.put(Change::Write(offset, bytes.to_vec()))
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.put(Change::Resize(size))
    }

    fn discard(&self, offset: u64, length: u64) {
        let Ok(mut state) = self.lock_for_writing() else { return };
        let index = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        for byte in state.files[self.id].live.iter_mut().skip(index(offset)).take(index(length)) {
            *byte = 0;
        }
    }

    fn begin_sync(&self) -> io::Result<()> {
        self.end_background_sync()?;
        self.syncing.store(self.lock_for_writing()?.files[self.id].unsynced.len(), Ordering::Relaxed);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.end_background_sync()?;
        self.sync_oldest(usize::MAX)
    }

    fn rewrite(&self, from: u64) -> io::Result<()> {
        // A rewrite keeps the modification time, as on a real disk.
        let modified = self.lock_for_writing()?.files[self.id].modified;
        let written = write_anew(self, from);
        self.disk.state().files[self.id].modified = modified;
        written
    }
}
