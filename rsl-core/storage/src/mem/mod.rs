//! The file system in memory, for tests and the simulator. It loses what was not synced, tears writes, and
//! fails on demand.
//!
//! It simulates the failures that [`Disk`] allows. A process crash loses no data, but unsynced data stays
//! unsynced. After a failed sync, the unsynced data stays readable until the next power failure, but later
//! syncs do not make it durable.

mod deleted;
mod faults;
mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
pub use faults::PowerFailure;
pub use file::Content;
use file::MemFile;

/// A simulated disk that keeps its files in memory. Clones share the files.
#[derive(Clone, Debug, Default)]
pub struct MemDisk {
    state: Arc<Mutex<State>>,
}

/// The whole state of a disk. The public fields are for a simulator that injects damage.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The directories. Creating one is durable immediately.
    pub directories: BTreeSet<PathBuf>,
    /// Maps the current path of each file to the file's index in `files`.
    pub names: BTreeMap<PathBuf, usize>,
    /// The file names that are durable, each with its index in `files`.
    pub durable_names: BTreeMap<PathBuf, usize>,
    /// The contents of all files. Entries are never removed, so that open handles stay usable.
    pub files: Vec<Content>,
    /// The unsynced name changes in each directory. Each change has a sequence number that orders it across
    /// all directories.
    unsynced_names: BTreeMap<PathBuf, Vec<(u64, NameChange)>>,
    name_change_count: u64,
    /// The unsynced renames of directories, each with the old and the new path.
    unsynced_moves: Vec<(PathBuf, PathBuf)>,
    locked: BTreeSet<PathBuf>,
    /// The modification time that a file gets when it is written. `modified` holds the times that a test has
    /// set for individual files.
    now: Duration,
    modified: BTreeMap<PathBuf, Duration>,
    /// A counter that rises whenever the simulated process ends. Handles and locks from an earlier epoch are
    /// invalid.
    epoch: u64,
    /// The number of calls that have changed the disk.
    changes: u64,
    /// How many more changes to the disk will succeed. All later changes fail.
    fail_after: Option<u64>,
    /// The number of further changes that succeed before the power goes off.
    changes_until_power_failure: Option<u64>,
    is_power_off: bool,
    /// The number of bytes of the next write that are stored before it fails.
    tear_next_write_at: Option<usize>,
    /// If true, writes that extend a file fail.
    full: bool,
    /// If true, syncs fail.
    is_broken: bool,
    /// The size of the disk, if free space is simulated.
    capacity: Option<u64>,
}

/// A change of a file's name. `Set` is a creation, or a rename if it has the old path in `from`.
#[derive(Clone, Debug)]
enum NameChange {
    Set { path: PathBuf, id: usize, from: Option<PathBuf> },
    Remove(PathBuf),
}

impl NameChange {
    /// The directory whose sync makes this change durable.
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
    fn used(&self) -> u64 {
        self.names.values().map(|&id| self.files[id].live.len() as u64).sum()
    }

    /// Moves a directory and its contents to a new path. Unsynced changes in the directory stay unsynced.
    fn move_directory(&mut self, from: &Path, to: &Path) {
        let moved = |path: &PathBuf| {
            path.strip_prefix(from).map_or_else(|_| path.clone(), |relative| to.join(relative))
        };
        self.directories = self.directories.iter().map(moved).collect();
        for names in [&mut self.names, &mut self.durable_names] {
            *names = names.iter().map(|(path, id)| (moved(path), *id)).collect();
        }
        for (directory, mut changes) in std::mem::take(&mut self.unsynced_names) {
            for (_, change) in &mut changes {
                match change {
                    NameChange::Set { path, from, .. } => {
                        *path = moved(path);
                        *from = from.as_ref().map(moved);
                    }
                    NameChange::Remove(path) => *path = moved(path),
                }
            }
            self.unsynced_names.insert(moved(&directory), changes);
        }
    }

    /// Makes a creation, rename or removal visible, and queues it for the next sync of its directory.
    fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_change_count += 1;
        let directory = change.directory().map(Path::to_owned).unwrap_or_default();
        self.unsynced_names.entry(directory).or_default().push((self.name_change_count, change));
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

    /// Locks the simulated disk's mutex, and gives access to the disk's internal state.
    #[doc(hidden)]
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a durable file with these bytes.
    pub fn put(&self, path: &Path, bytes: &[u8]) {
        let mut state = self.state();
        let id = state.files.len();
        let live = bytes.to_vec();
        let durable = bytes.to_vec();
        state.files.push(Content { live, durable, ..Content::default() });
        state.names.insert(path.to_owned(), id);
        state.durable_names.insert(path.to_owned(), id);
        if path.parent().is_some_and(|parent| state.unsynced_names.contains_key(parent)) {
            // Queue this change too, so that the next directory sync does not override it with an older,
            // unsynced change of the same name.
            state.change_name(NameChange::Set { path: path.to_owned(), id, from: None });
        }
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
            unsynced_names: state.unsynced_names.clone(),
            name_change_count: state.name_change_count,
            unsynced_moves: state.unsynced_moves.clone(),
            modified: state.modified.clone(),
            ..State::default()
        };
        MemDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns how many calls have changed the simulated disk so far.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.state().changes
    }
}

struct MemLock {
    disk: MemDisk,
    epoch: u64,
    directory: PathBuf,
}

impl DirLock for MemLock {}

impl Drop for MemLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.epoch == self.epoch {
            state.locked.remove(&self.directory);
        }
    }
}

impl Disk for MemDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        state.require_power()?;
        let id = match (mode, state.names.get(path).copied()) {
            (OpenMode::Create, Some(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::Create, None) => {
                if !path.parent().is_some_and(|parent| state.directories.contains(parent)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                state.count_change()?;
                state.free_deleted();
                let id = state.files.len();
                let modified = state.now;
                state.files.push(Content { modified, ..Content::default() });
                state.change_name(NameChange::Set { path: path.to_owned(), id, from: None });
                id
            }
            (OpenMode::Read | OpenMode::Write, found) => found.ok_or(io::ErrorKind::NotFound)?,
        };
        let epoch = state.epoch;
        let handle = Arc::clone(&state.files[id].handles);
        drop(state);
        let writable = mode != OpenMode::Read;
        Ok(Arc::new(MemFile { disk: self.clone(), id, epoch, writable, syncing: 0.into(), _handle: handle }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.count_change()?;
        if state.directories.contains(from) {
            if state.directories.contains(to) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            state.move_directory(from, to);
            state.unsynced_moves.push((from.to_owned(), to.to_owned()));
            return Ok(());
        }
        let id = state.names.get(from).copied().ok_or(io::ErrorKind::NotFound)?;
        state.change_name(NameChange::Set { path: to.to_owned(), id, from: Some(from.to_owned()) });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.count_change()?;
        if !state.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        state.require_power()?;
        if !state.directories.contains(directory) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let child = |path: &Path| {
            if path.parent() != Some(directory) {
                return None;
            }
            Some(path.file_name()?.to_string_lossy().into_owned())
        };
        let entry = |path: &Path, content: Option<&Content>| {
            let name = child(path)?;
            let (size, written) =
                content.map(|content| (content.live.len() as u64, content.modified)).unwrap_or_default();
            Some(DirEntry {
                name,
                is_file: content.is_some(),
                size,
                modified: state.modified.get(path).copied().unwrap_or(written),
            })
        };
        let directories = state.directories.iter().filter_map(|path| entry(path, None));
        let files = state.names.iter().filter_map(|(path, &id)| entry(path, Some(&state.files[id])));
        Ok(directories.chain(files).collect())
    }

    fn free_space(&self, _: &Path) -> io::Result<u64> {
        let state = self.state();
        state.require_power()?;
        if state.full {
            return Ok(0);
        }
        Ok(state.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used())))
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.require_power()?;
        if state.directories.contains(directory) {
            return Ok(());
        }
        if !directory.parent().is_some_and(|parent| state.directories.contains(parent)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.count_change()?;
        state.directories.insert(directory.to_owned());
        Ok(())
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.count_sync()?;
        state.unsynced_moves.retain(|(_, to)| to.parent() != Some(directory));
        for (_, change) in state.unsynced_names.remove(directory).unwrap_or_default() {
            change.apply(&mut state.durable_names);
        }
        Ok(())
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        let mut state = self.state();
        state.require_power()?;
        if !state.locked.insert(directory.to_owned()) {
            return Err(LockError::Held { holder: "another replica".to_owned() });
        }
        let epoch = state.epoch;
        drop(state);
        Ok(Box::new(MemLock { disk: self.clone(), epoch, directory: directory.to_owned() }))
    }
}
