//! A replica's disk: a [`MemDisk`], the random effects of its power failures, and a record of the damage that
//! was done to it.
//!
//! A power failure keeps any prefix of the bytes that were appended to a file since its last sync, any of the
//! overwritten pages, and any prefix of a directory's unsynced name changes. `damage.rs` adds the faults that
//! a correct disk never has.

mod copy;
mod damage;
mod describe;
mod loss;
mod place;

use std::collections::BTreeSet;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::rng::Rng;
pub(crate) use damage::Harm;
pub(crate) use loss::Loss;
use parking_lot::Mutex;
pub(crate) use place::ByPath;
use rsl_core_storage::mem::{Content, PowerFailure, State};
use rsl_core_storage::{DirEntry, DirLock, Disk, DiskFile, LockError, MemDisk, OpenMode};

/// The unit in which a processor writes to persistent memory.
const CACHE_LINE: usize = 64;

/// How a replica's machine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process dies; the operating system keeps what was written.
    Kill,
    /// The power fails: what was not synced may be gone.
    Power,
}

/// One replica's disk. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimDisk {
    disk: MemDisk,
    condition: Arc<Mutex<Condition>>,
}

/// A complete copy of a disk at one moment.
#[derive(Debug)]
pub(crate) struct Kept {
    state: State,
    condition: Condition,
}

/// What the simulator knows of a disk besides its contents.
#[derive(Clone, Debug, Default)]
struct Condition {
    /// This directory is in persistent memory.
    memory: Option<PathBuf>,
    /// The next power failure leaves holes in unsynced data.
    may_leave_holes: bool,
    /// What is wrong with the stored bytes.
    wounds: Vec<damage::Wound>,
    /// There has ever been a wound.
    has_been_harmed: bool,
    /// How often a file was opened or a directory was listed.
    uses: u64,
    /// What the path of the member directory leads to after that directory was moved away.
    stand_in: Option<MemDisk>,
}

impl SimDisk {
    pub(crate) fn with_directory(path: &Path) -> SimDisk {
        let disk = SimDisk::default();
        disk.state().directories.extend(path.ancestors().map(Path::to_owned));
        disk
    }

    /// Copies the present contents, for [`put_back`](SimDisk::put_back).
    pub(crate) fn keep(&self) -> Kept {
        Kept { state: self.state().clone(), condition: self.condition.lock().clone() }
    }

    /// Restores the kept contents. No process may be using the disk.
    pub(crate) fn put_back(&self, kept: Kept) {
        *self.state() = kept.state;
        *self.condition.lock() = kept.condition;
    }

    /// Puts this directory in persistent memory, which loses unflushed data by cache lines instead of pages.
    pub(crate) fn put_in_memory(&self, directory: &Path) {
        self.condition.lock().memory = Some(directory.to_owned());
    }

    /// Counts the calls that could wait for the device, except reads of open files.
    pub(crate) fn uses(&self) -> u64 {
        self.condition.lock().uses + self.changes()
    }

    /// Ends the process that used the disk. A power failure also loses unsynced data.
    pub(crate) fn crash(&self, crash: Crash, rng: &mut Rng) {
        // The next process finds a moved directory at its right path again.
        self.condition.lock().stand_in = None;
        if crash == Crash::Kill {
            return self.end_process();
        }
        let mut condition = self.condition.lock();
        let synced_lengths: Vec<usize> =
            self.state().files.iter().map(|content| content.durable.len()).collect();
        self.lose_power(&mut RandomFailure { rng, memory: condition.memory.as_deref() });
        if !condition.may_leave_holes {
            return;
        }

        let state = &mut *self.state();
        let named_files: BTreeSet<usize> = state.names.values().copied().collect();
        for file in named_files {
            let synced = synced_lengths[file];
            let has_holes = damage::make_holes(&mut state.files[file], synced, rng);
            if has_holes {
                condition.has_been_harmed = true;
                condition.wounds.push(damage::Wound::Holes { file, synced });
            }
        }
    }
}

/// Draws what survives a power failure.
struct RandomFailure<'a> {
    rng: &'a mut Rng,
    memory: Option<&'a Path>,
}

impl PowerFailure for RandomFailure<'_> {
    fn kept_names(&mut self, unsynced: usize) -> usize {
        if self.rng.chance(300) { unsynced } else { self.rng.index(unsynced + 1) }
    }

    fn kept_bytes(&mut self, _: &Path, unsynced: usize) -> usize {
        match self.rng.below(4) {
            0 => 0,
            1 => unsynced,
            2 => self.rng.index(unsynced + 1),
            _ => self.rng.index(unsynced + 1) / damage::PAGE_SIZE * damage::PAGE_SIZE,
        }
    }

    fn overwrite(&mut self, path: &Path, file: &mut [u8], offset: usize, bytes: &[u8], _: usize) {
        let is_in_memory = self.memory.is_some_and(|memory| path.starts_with(memory));
        let page_size = if is_in_memory { CACHE_LINE } else { damage::PAGE_SIZE };
        let kept_per_mille = self.rng.pick(&[0, 500, 900, 1000]);
        for (start, page) in pages(offset, bytes, page_size) {
            if self.rng.chance(kept_per_mille) {
                file[start..start + page.len()].copy_from_slice(page);
            }
        }
    }
}

/// Splits a write into the pieces that the device writes atomically, each with its offset.
fn pages(mut offset: usize, mut bytes: &[u8], size: usize) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let (page, rest) = bytes.split_at(bytes.len().min(size - offset % size));
        let start = offset;
        offset += page.len();
        bytes = rest;
        (!page.is_empty()).then_some((start, page))
    })
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("a file in memory")
}

impl Deref for SimDisk {
    type Target = MemDisk;

    fn deref(&self) -> &MemDisk {
        &self.disk
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.condition.lock().uses += 1;
        self.disk.open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        self.condition.lock().uses += 1;
        self.disk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        self.disk.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        self.disk.sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        self.disk.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        self.disk.lock(directory)
    }
}

#[cfg(test)]
mod tests;
