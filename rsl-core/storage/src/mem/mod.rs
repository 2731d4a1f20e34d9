//! An in-memory file system for tests and simulations. A simulated power failure loses everything that was not
//! synced. Later syncs do not recover the bytes that a failed sync lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
use crate::format::ReadAt;

/// Files in memory. Clones share the files.
#[derive(Clone, Debug, Default)]
pub struct MemDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The directories. Creating one is durable immediately.
    directories: BTreeSet<PathBuf>,
    /// The current names, and the names after a power failure.
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    /// Files are never removed from this list, so that open handles stay usable.
    files: Vec<Content>,
    locked: BTreeSet<PathBuf>,
    modified: BTreeMap<PathBuf, Duration>,
    /// The number of further changes that succeed before they fail.
    fail_after: Option<u64>,
    /// The number of bytes of the next write that are stored before it fails.
    torn: Option<usize>,
    changes: u64,
    /// The size of the disk, if it tells how much is free.
    capacity: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The changes since the last successful sync, in order.
    unsynced: Vec<Change>,
    /// The number of these changes that a failed sync has lost.
    lost: usize,
}

#[derive(Clone, Debug)]
enum Change {
    Write(u64, Vec<u8>),
    Resize(u64),
}

impl Change {
    /// The number of bytes of the change. Any prefix of them may survive a power failure.
    fn weight(&self) -> usize {
        match self {
            Change::Write(_, bytes) => bytes.len(),
            Change::Resize(_) => 1,
        }
    }

    fn apply(&self, content: &mut Vec<u8>, keep: usize) {
        match self {
            Change::Write(offset, bytes) => write(content, *offset, &bytes[..keep]),
            Change::Resize(size) => content.resize(to_usize(*size), 0),
        }
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory")
}

fn write(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = to_usize(offset);
    if content.len() < start {
        content.resize(start, 0);
    }
    let inside = bytes.len().min(content.len() - start);
    content[start..start + inside].copy_from_slice(&bytes[..inside]);
    content.extend_from_slice(&bytes[inside..]);
}

impl State {
    fn used(&self) -> u64 {
        self.names.values().map(|&id| self.files[id].live.len() as u64).sum()
    }

    fn change(&mut self) -> io::Result<()> {
        self.changes += 1;
        match &mut self.fail_after {
            Some(0) => Err(io::ErrorKind::StorageFull.into()),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }
}

impl MemDisk {
    /// An empty disk with one directory.
    #[must_use]
    pub fn with_directory(path: &Path) -> MemDisk {
        let disk = MemDisk::default();
        disk.state().directories.insert(path.to_owned());
        disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a durable file with these bytes.
    pub fn put(&self, path: &Path, bytes: &[u8]) {
        let mut state = self.state();
        let id = state.files.len();
        let (live, durable) = (bytes.to_vec(), bytes.to_vec());
        state.files.push(Content { live, durable, ..Content::default() });
        state.names.insert(path.to_owned(), id);
        state.durable_names.insert(path.to_owned(), id);
    }

    /// Sets the modification time of a file. The default is zero.
    pub fn set_modified(&self, path: &Path, modified: Duration) {
        self.state().modified.insert(path.to_owned(), modified);
    }

    /// The bytes of a file.
    #[must_use]
    pub fn get(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(path).map(|&id| state.files[id].live.clone())
    }

    /// The paths of all files.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.state().names.keys().cloned().collect()
    }

    /// A copy that shares no files with the original.
    #[must_use]
    pub fn fork(&self) -> MemDisk {
        let state = self.state();
        let state = State {
            directories: state.directories.clone(),
            names: state.names.clone(),
            durable_names: state.durable_names.clone(),
            files: state.files.clone(),
            modified: state.modified.clone(),
            ..State::default()
        };
        MemDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// The disk after a power failure. For each file with unsynced bytes, `keep` gets the number of these bytes and
    /// returns how many survive. Names that were not synced are gone, and all locks are free.
    #[must_use]
    pub fn after_power_failure(&self, mut keep: impl FnMut(&Path, usize) -> usize) -> MemDisk {
        let copy = self.fork();
        {
            let mut state = copy.state();
            let names = state.durable_names.clone();
            for (path, &id) in &names {
                let content = &mut state.files[id];
                let unsynced = std::mem::take(&mut content.unsynced);
                let total = unsynced.iter().map(Change::weight).sum();
                let mut left = if total > 0 { keep(path, total).min(total) } else { 0 };
                let mut bytes = std::mem::take(&mut content.durable);
                for change in &unsynced {
                    let part = change.weight().min(left);
                    left -= part;
                    if part > 0 {
                        change.apply(&mut bytes, part);
                    }
                }
                *content = Content { durable: bytes.clone(), live: bytes, ..Content::default() };
            }
            state.names = names;
        }
        copy
    }

    /// Makes every change after the next `count` fail, as on a full disk. `None` means that no change fails.
    pub fn fail_after(&self, count: Option<u64>) {
        self.state().fail_after = count;
    }

    /// Sizes the disk so that `bytes` are free.
    #[cfg(test)]
    pub(super) fn leave_free(&self, bytes: u64) {
        let mut state = self.state();
        state.capacity = Some(state.used() + bytes);
    }

    /// Makes the next write fail after `bytes` bytes.
    #[cfg(test)]
    pub(super) fn tear_next_write(&self, bytes: usize) {
        self.state().torn = Some(bytes);
    }

    /// The number of changes so far.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.state().changes
    }
}

struct MemFile {
    disk: MemDisk,
    id: usize,
    writable: bool,
}

impl MemFile {
    fn changing(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.disk.state();
        if !self.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        state.change()?;
        Ok(state)
    }
}

impl ReadAt for MemFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.state().files[self.id].live.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.disk.state().files[self.id].live.read_at(offset, into)
    }
}

impl DiskFile for MemFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.changing()?;
        let torn = state.torn.take();
        let bytes = &bytes[..torn.unwrap_or(usize::MAX).min(bytes.len())];
        let content = &mut state.files[self.id];
        write(&mut content.live, offset, bytes);
        content.unsynced.push(Change::Write(offset, bytes.to_vec()));
        if torn.is_some() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        let mut state = self.changing()?;
        let content = &mut state.files[self.id];
        content.live.resize(to_usize(size), 0);
        content.unsynced.push(Change::Resize(size));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let synced = self.changing().map(drop);
        let mut state = self.disk.state();
        let Content { durable, unsynced, lost, .. } = &mut state.files[self.id];
        if synced.is_err() {
            *lost = unsynced.len();
            return synced;
        }
        for change in unsynced.drain(..).skip(std::mem::take(lost)) {
            change.apply(durable, change.weight());
        }
        Ok(())
    }
}

struct MemLock {
    disk: MemDisk,
    directory: PathBuf,
}

impl DirLock for MemLock {}

impl Drop for MemLock {
    fn drop(&mut self) {
        self.disk.state().locked.remove(&self.directory);
    }
}

impl Disk for MemDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        let id = match (mode, state.names.get(path).copied()) {
            (OpenMode::Create, Some(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::Create, None) => {
                if !path.parent().is_some_and(|parent| state.directories.contains(parent)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                state.change()?;
                let id = state.files.len();
                state.files.push(Content::default());
                state.names.insert(path.to_owned(), id);
                id
            }
            (_, found) => found.ok_or(io::ErrorKind::NotFound)?,
        };
        Ok(Arc::new(MemFile { disk: self.clone(), id, writable: mode != OpenMode::Read }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        let id = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), id);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        state.names.remove(path).map(|_| ()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        if !state.directories.contains(directory) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let child = |path: &Path| {
            let name = (path.parent() == Some(directory)).then(|| path.file_name()).flatten()?;
            Some(name.to_string_lossy().into_owned())
        };
        let entry = |path: &Path, is_file, size| {
            let modified = state.modified.get(path).copied().unwrap_or_default();
            Some(DirEntry { name: child(path)?, is_file, size, modified })
        };
        let directories = state.directories.iter().filter_map(|path| entry(path, false, 0));
        let files =
            state.names.iter().filter_map(|(path, &id)| entry(path, true, state.files[id].live.len() as u64));
        Ok(directories.chain(files).collect())
    }

    fn free_space(&self, _: &Path) -> io::Result<u64> {
        let state = self.state();
        Ok(state.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used())))
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        if state.directories.contains(directory) {
            return Ok(());
        }
        if !directory.parent().is_some_and(|parent| state.directories.contains(parent)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change()?;
        state.directories.insert(directory.to_owned());
        Ok(())
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.change()?;
        let inside = |path: &Path| path.parent() == Some(directory);
        let State { names, durable_names, .. } = &mut *state;
        durable_names.retain(|path, _| !inside(path) || names.contains_key(path));
        for (path, &id) in names.iter().filter(|(path, _)| inside(path)) {
            durable_names.insert(path.clone(), id);
        }
        Ok(())
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        if !self.state().locked.insert(directory.to_owned()) {
            return Err(LockError::Held { holder: "another replica".to_owned() });
        }
        Ok(Box::new(MemLock { disk: self.clone(), directory: directory.to_owned() }))
    }
}
