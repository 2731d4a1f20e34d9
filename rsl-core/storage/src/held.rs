//! A directory of the operating system that is reached through an open descriptor, wherever its path leads later [HARD-399].

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
use super::os::OsDisk;
use super::sys;

/// The file system, in which paths below `path` lead into one directory.
#[derive(Debug)]
pub(super) struct Held {
    path: PathBuf,
    /// The name that Linux has for the descriptor. It lets every call of [`OsDisk`] work as it is.
    through: PathBuf,
    _directory: File,
}

impl Held {
    /// `None` if the process has no `/proc`.
    pub(super) fn open(path: &Path) -> Option<Held> {
        let directory = File::open(path).ok()?;
        let through = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
        let is_same =
            sys::file_id(&fs::metadata(&through).ok()?) == sys::file_id(&directory.metadata().ok()?);
        is_same.then(|| Held { path: path.to_owned(), through, _directory: directory })
    }

    fn find(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.path).map_or_else(|_| path.to_owned(), |rest| self.through.join(rest))
    }
}

impl Disk for Held {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        OsDisk.open(&self.find(path), mode)
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        self.find(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(&self.find(from), &self.find(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(&self.find(path))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk::list_as(&self.find(directory), directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.create_dir(&self.find(directory))
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.sync_dir(&self.find(directory))
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        OsDisk.free_space(&self.find(directory))
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk.lock(&self.find(directory))
    }
}
