//! A disk in memory that loses what was not synced, tears writes, fails and goes off in the middle of things.
//!
//! It exploits what [`rsl_core_storage::Disk`] allows: of the bytes added to a file since its last sync any prefix may
//! survive a power failure, of those written over others any pages; of the name changes since the last sync of a directory
//! any prefix may survive. The death of a process alone loses nothing, but what it did not sync stays unsynced. A sync that
//! fails loses what was not synced, but the cache still returns it until the power fails: later syncs do not bring it back.
//! What a disk must not do and does: `damage.rs`.

mod copy;
mod damage;
mod deleted;
mod describe;
mod file;
mod loss;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::rng::Rng;
pub(super) use damage::Harm;
use file::{Content, SimFile, to_usize};
pub(super) use loss::Loss;
use rsl_core_storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};

/// How a replica's machine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    /// The process dies; the operating system keeps what was written.
    Kill,
    /// The power fails: what was not synced may be gone.
    Power,
}

/// One replica's disk. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct SimDisk {
    state: Arc<Mutex<State>>,
}

/// All of a disk, as it was.
#[derive(Debug)]
pub(super) struct Kept(State);

#[derive(Clone, Debug, Default)]
struct State {
    now: Duration,
    /// Handles of an earlier epoch are dead.
    epoch: u64,
    /// This directory is in persistent memory.
    memory: Option<PathBuf>,
    directories: BTreeSet<PathBuf>,
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    /// The unsynced changes of each directory, with their places in the order of all changes.
    renames: BTreeMap<PathBuf, Vec<(u64, NameChange)>>,
    rename_count: u64,
    files: Vec<Content>,
    locked: BTreeSet<PathBuf>,
    /// Calls that change something, counted down to the one at which the power goes off.
    power: Option<u64>,
    off: bool,
    /// Writes fail as on a full disk.
    full: bool,
    /// Syncs fail.
    broken: bool,
    /// The next power failure leaves holes in what was not synced.
    holes: bool,
    /// What is wrong with the stored bytes.
    wounds: Vec<damage::Wound>,
    has_been_harmed: bool,
}

/// What a processor writes back at once.
const CACHE_LINE: usize = 64;

#[derive(Clone, Debug)]
enum NameChange {
    Set { path: PathBuf, id: usize, from: Option<PathBuf> },
    Remove(PathBuf),
}

impl NameChange {
    /// The directory whose sync makes it durable.
    fn directory(&self) -> Option<&Path> {
        match self {
            NameChange::Set { path, .. } | NameChange::Remove(path) => path.parent(),
        }
    }

    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            NameChange::Set { path, id, from } => {
                if let Some(from) = from {
                    names.remove(from);
                }
                names.insert(path.clone(), *id);
            }
            NameChange::Remove(path) => {
                names.remove(path);
            }
        }
    }
}

impl State {
    /// A call that changes something; fails when the power is off or goes off with it.
    fn change(&mut self) -> io::Result<()> {
        self.reachable()?;
        match &mut self.power {
            Some(0) => {
                self.off = true;
                Err(io::Error::other("the power goes off"))
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn reachable(&self) -> io::Result<()> {
        if self.off { Err(io::Error::other("the power is off")) } else { Ok(()) }
    }

    fn rename_to(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.rename_count += 1;
        let directory = change.directory().map(Path::to_owned).unwrap_or_default();
        self.renames.entry(directory).or_default().push((self.rename_count, change));
    }
}

impl SimDisk {
    pub(super) fn with_directory(path: &Path) -> SimDisk {
        let disk = SimDisk::default();
        disk.state().directories.insert(path.to_owned());
        disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time that files get.
    pub(super) fn set_now(&self, now: Duration) {
        self.state().now = now;
    }

    pub(super) fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    pub(super) fn set_broken(&self, broken: bool) {
        self.state().broken = broken;
    }

    /// The power goes off at the call after the next `calls` that change something.
    pub(super) fn arm(&self, calls: u64) {
        self.state().power = Some(calls);
    }

    pub(super) fn disarm(&self) {
        self.state().power = None;
    }

    pub(super) fn is_off(&self) -> bool {
        self.state().off
    }

    /// Everything that was written is on the disk.
    pub(super) fn settle(&self) {
        let state = &mut *self.state();
        state.renames.clear();
        state.durable_names = state.names.clone();
        for content in &mut state.files {
            content.unsynced.clear();
            content.lost = 0;
            content.durable.clone_from(&content.live);
        }
    }

    /// What is on it now, for [`put_back`](SimDisk::put_back).
    pub(super) fn keep(&self) -> Kept {
        Kept(self.state().clone())
    }

    /// The files of this directory are in persistent memory, which loses what was not flushed line by line.
    pub(super) fn put_in_memory(&self, directory: &Path) {
        self.state().memory = Some(directory.to_owned());
    }

    /// Makes everything as it was; nobody uses the disk.
    pub(super) fn put_back(&self, kept: Kept) {
        *self.state() = kept.0;
    }

    /// The process that used it is gone.
    pub(super) fn crash(&self, crash: Crash, rng: &mut Rng) {
        let state = &mut *self.state();
        state.epoch += 1;
        state.locked.clear();
        state.power = None;
        state.off = false;
        if crash == Crash::Kill {
            return;
        }
        let changes: BTreeMap<_, _> = std::mem::take(&mut state.renames).into_values().flatten().collect();
        let kept = if rng.chance(300) { changes.len() } else { rng.index(changes.len() + 1) };
        for change in changes.values().take(kept) {
            change.apply(&mut state.durable_names);
        }
        state.names = state.durable_names.clone();
        let used: BTreeSet<usize> = state.names.values().copied().collect();
        let is_in_memory = |path: &Path| state.memory.as_ref().is_some_and(|memory| path.starts_with(memory));
        let in_memory: BTreeSet<usize> =
            state.names.iter().filter(|(path, _)| is_in_memory(path)).map(|(_, id)| *id).collect();
        for (id, content) in state.files.iter_mut().enumerate() {
            if used.contains(&id) {
                let synced = content.durable.len();
                let piece = if in_memory.contains(&id) { CACHE_LINE } else { damage::PAGE_SIZE };
                content.survive(piece, rng);
                if state.holes && content.tear(synced, rng) {
                    state.has_been_harmed = true;
                    state.wounds.push(damage::Wound::Holes { file: id, synced });
                }
            } else {
                *content = Content::default();
            }
        }
    }
}

struct SimLock {
    disk: SimDisk,
    epoch: u64,
    directory: PathBuf,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.epoch == self.epoch {
            state.locked.remove(&self.directory);
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.reachable()?;
        let id = match (mode, state.names.get(path).copied()) {
            (OpenMode::Create, Some(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::Create, None) => {
                if !path.parent().is_some_and(|parent| state.directories.contains(parent)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                state.change()?;
                state.free_deleted();
                let id = state.files.len();
                let modified = state.now;
                state.files.push(Content { modified, ..Content::default() });
                state.rename_to(NameChange::Set { path: path.to_owned(), id, from: None });
                id
            }
            (OpenMode::Read | OpenMode::Write, found) => found.ok_or(io::ErrorKind::NotFound)?,
        };
        let (epoch, handle) = (state.epoch, Arc::clone(&state.files[id].handles));
        drop(state);
        let writable = mode != OpenMode::Read;
        Ok(Arc::new(SimFile { disk: self.clone(), id, epoch, writable, _handle: handle }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        let id = state.names.get(from).copied().ok_or(io::ErrorKind::NotFound)?;
        state.rename_to(NameChange::Set { path: to.to_owned(), id, from: Some(from.to_owned()) });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        if !state.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.rename_to(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        state.reachable()?;
        if !state.directories.contains(directory) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let child = |path: &Path| {
            let name = (path.parent() == Some(directory)).then(|| path.file_name()).flatten()?;
            Some(name.to_string_lossy().into_owned())
        };
        let directories = state.directories.iter().filter_map(|path| {
            let modified = Duration::ZERO;
            Some(DirEntry { name: child(path)?, is_file: false, size: 0, modified })
        });
        let files = state.names.iter().filter_map(|(path, &id)| {
            let content = &state.files[id];
            let size = content.live.len() as u64;
            Some(DirEntry { name: child(path)?, is_file: true, size, modified: content.modified })
        });
        Ok(directories.chain(files).collect())
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        state.directories.insert(directory.to_owned());
        Ok(())
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        if state.broken {
            return Err(io::Error::other("the sync failed"));
        }
        for (_, change) in state.renames.remove(directory).unwrap_or_default() {
            change.apply(&mut state.durable_names);
        }
        Ok(())
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        let mut state = self.state();
        state.reachable()?;
        if !state.locked.insert(directory.to_owned()) {
            return Err(LockError::Held { holder: "another replica".to_owned() });
        }
        let epoch = state.epoch;
        drop(state);
        Ok(Box::new(SimLock { disk: self.clone(), epoch, directory: directory.to_owned() }))
    }
}

#[cfg(test)]
mod tests;
