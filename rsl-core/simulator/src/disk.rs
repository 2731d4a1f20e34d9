//! A disk in memory that loses what was not synced, tears writes, fails and goes off in the middle of things.
//!
//! It exploits what [`rsl_core::storage::Disk`] allows: of the bytes added to a file since its last sync any prefix may
//! survive a power failure, of those written over others any pages; of the name changes since the last sync of a directory
//! any prefix may survive. The death of a process alone loses nothing, but what it did not sync stays unsynced. A sync that
//! fails loses what was not synced, but the cache still returns it until the power fails: later syncs do not bring it back.
//! What a disk must not do and does: `damage.rs`.

mod damage;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::rng::Rng;
pub(super) use damage::Harm;
use rsl_core::format::ReadAt;
use rsl_core::storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, write_anew};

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
}

/// What a processor writes back at once.
const CACHE_LINE: usize = 64;

#[derive(Clone, Debug, Default)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// What was done since the last sync that succeeded, in order.
    unsynced: Vec<Change>,
    /// So many of these changes a failed sync has lost.
    lost: usize,
    modified: Duration,
}

#[derive(Clone, Debug)]
enum Change {
    Write(u64, Vec<u8>),
    Resize(u64),
}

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

impl Change {
    /// The size that the file has at least then.
    fn end(&self) -> u64 {
        match self {
            Change::Write(offset, bytes) => offset + bytes.len() as u64,
            Change::Resize(size) => *size,
        }
    }

    fn weight(&self) -> u64 {
        match self {
            Change::Write(_, bytes) => bytes.len() as u64,
            Change::Resize(_) => 1,
        }
    }

    fn apply(&self, content: &mut Vec<u8>, keep: u64) {
        match self {
            Change::Write(offset, bytes) => write(content, *offset, &bytes[..to_usize(keep)]),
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

/// The pieces of a write that a disk, or persistent memory, writes at once, and where.
fn pages(mut at: usize, mut bytes: &[u8], size: usize) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let (page, rest) = bytes.split_at(bytes.len().min(size - at % size));
        let start = at;
        (at, bytes) = (at + page.len(), rest);
        (!page.is_empty()).then_some((start, page))
    })
}

impl Content {
    /// Any of the pieces of this size may be lost, in any order.
    fn survive(&mut self, piece: usize, rng: &mut Rng) {
        self.lost = 0;
        let total: u64 = self.unsynced.iter().map(Change::weight).sum();
        let mut left = match rng.below(4) {
            _ if total == 0 => 0,
            0 => 0,
            1 => total,
            2 => rng.below(total + 1),
            _ => rng.below(total + 1) / 512 * 512,
        };
        for change in std::mem::take(&mut self.unsynced) {
            let part = change.weight().min(left);
            left -= part;
            match &change {
                Change::Write(offset, bytes) if to_usize(*offset) + bytes.len() <= self.durable.len() => {
                    let kept = rng.pick(&[0, 500, 900, 1000]);
                    for (at, page) in pages(to_usize(*offset), bytes, piece) {
                        if rng.chance(kept) {
                            self.durable[at..at + page.len()].copy_from_slice(page);
                        }
                    }
                }
                _ if part > 0 => change.apply(&mut self.durable, part),
                _ => {}
            }
        }
        self.live.clone_from(&self.durable);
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

    /// An operator deletes all log files, while no process uses the disk.
    pub(super) fn delete_logs(&self) {
        self.settle();
        let state = &mut *self.state();
        state.names.retain(|path, _| path.extension().is_none_or(|extension| extension != "log"));
        state.durable_names = state.names.clone();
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
                    state.wounds.push(damage::Wound::Holes { file: id, synced });
                }
            } else {
                *content = Content::default();
            }
        }
    }
}

struct SimFile {
    disk: SimDisk,
    id: usize,
    epoch: u64,
    writable: bool,
}

impl SimFile {
    fn reading(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        state.reachable()?;
        if state.epoch != self.epoch {
            return Err(io::Error::other("a handle of a dead process"));
        }
        Ok(state)
    }

    fn writing(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.reading()?;
        if !self.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(state)
    }

    fn put(&self, change: Change) -> io::Result<()> {
        let mut state = self.writing()?;
        // What the power interrupts may yet arrive in part.
        let outcome = state.change();
        let now = state.now;
        let is_full = state.full;
        let content = &mut state.files[self.id];
        // What has its place is written on a full disk as well.
        let full = is_full && change.end() > content.live.len() as u64;
        let weight = change.weight();
        let part = if full { weight / 2 } else { weight };
        if part > 0 {
            change.apply(&mut content.live, part);
            let change = match change {
                Change::Write(offset, mut bytes) => {
                    bytes.truncate(to_usize(part));
                    Change::Write(offset, bytes)
                }
                resize @ Change::Resize(_) => resize,
            };
            content.unsynced.push(change);
            content.modified = now;
        }
        outcome?;
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl ReadAt for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.reading()?.files[self.id].live.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.reading()?.files[self.id].live.read_at(offset, into)
    }
}

impl DiskFile for SimFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.put(Change::Write(offset, bytes.to_vec()))
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.put(Change::Resize(size))
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.writing()?;
        state.change()?;
        let broken = state.broken;
        let content = &mut state.files[self.id];
        if broken {
            // Only who writes the bytes again makes them durable.
            content.lost = content.unsynced.len();
            return Err(io::Error::other("the sync failed"));
        }
        let lost = std::mem::take(&mut content.lost);
        for change in std::mem::take(&mut content.unsynced).into_iter().skip(lost) {
            change.apply(&mut content.durable, change.weight());
        }
        Ok(())
    }

    fn rewrite(&self, from: u64) -> io::Result<()> {
        let modified = self.writing()?.files[self.id].modified;
        let written = write_anew(self, from);
        self.disk.state().files[self.id].modified = modified;
        written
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
                let id = state.files.len();
                let modified = state.now;
                state.files.push(Content { modified, ..Content::default() });
                state.rename_to(NameChange::Set { path: path.to_owned(), id, from: None });
                id
            }
            (OpenMode::Read | OpenMode::Write, found) => found.ok_or(io::ErrorKind::NotFound)?,
        };
        let epoch = state.epoch;
        drop(state);
        Ok(Arc::new(SimFile { disk: self.clone(), id, epoch, writable: mode != OpenMode::Read }))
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
