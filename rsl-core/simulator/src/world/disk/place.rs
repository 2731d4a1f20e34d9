//! The disk as a process sees it: through paths, which may lead elsewhere after its directory is moved.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::SimDisk;
use crate::world::process::DIRECTORY;
use rsl_core_storage::{DirEntry, DirLock, Disk, DiskFile, LockError, LockPlace, MemDisk, OpenMode};

/// A view of the disk in which the paths of a moved member directory lead to whatever has taken its place.
pub(crate) struct ByPath(pub(crate) SimDisk);

struct Lock {
    _lock: Box<dyn DirLock>,
    /// The disk, if the lock is on the real member directory.
    disk: Option<SimDisk>,
}

impl DirLock for Lock {
    fn place(&self) -> LockPlace {
        if self.disk.as_ref().is_some_and(SimDisk::is_moved) { LockPlace::Elsewhere } else { LockPlace::Held }
    }
}

impl SimDisk {
    /// Renames the member directory, or detaches its volume, which leaves an empty directory. The next start
    /// gets the right path.
    pub(crate) fn move_away(&self, is_unmounted: bool) {
        let stand_in = MemDisk::with_directory(Path::new(""));
        if is_unmounted {
            stand_in.state().directories.insert(DIRECTORY.into());
        }
        self.condition.lock().stand_in.get_or_insert(stand_in);
    }

    fn is_moved(&self) -> bool {
        self.condition.lock().stand_in.is_some()
    }

    /// Whether something was created where the member directory used to be.
    pub(crate) fn is_written_elsewhere(&self) -> bool {
        self.condition.lock().stand_in.as_ref().is_some_and(|stand_in| stand_in.changes() > 0)
    }
}

impl ByPath {
    fn disk_at(&self, path: &Path) -> Arc<dyn Disk> {
        match self.0.condition.lock().stand_in.clone() {
            Some(stand_in) if path.starts_with(DIRECTORY) => Arc::new(stand_in),
            _ => Arc::new(self.0.clone()),
        }
    }
}

impl Disk for ByPath {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.disk_at(path).open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk_at(from).rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk_at(path).remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk_at(directory).list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        self.disk_at(directory).create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        self.disk_at(directory).sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        self.disk_at(directory).free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        let disk = (directory.starts_with(DIRECTORY) && !self.0.is_moved()).then(|| self.0.clone());
        Ok(Box::new(Lock { _lock: self.disk_at(directory).lock(directory)?, disk }))
    }

    fn hold(&self, _: &Path) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(self.0.clone()))
    }
}
