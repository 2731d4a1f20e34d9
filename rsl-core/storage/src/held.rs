//! Accesses a directory through an open descriptor, so that it stays reachable even if its path later refers
//! to something else [HARD-399].

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
use super::os::{DIRECTORY_MODE, FILE_MODE, OsDisk, examine};
use super::sys;
use crate::limits;

/// A view of the file system in which paths below `path` always resolve inside the open `directory`.
#[derive(Debug)]
pub(super) struct Held {
    path: PathBuf,
    directory: File,
}

impl Held {
    pub(super) fn open(path: &Path) -> Option<Held> {
        Some(Held { path: path.to_owned(), directory: limits::open_reserved(|| File::open(path)).ok()? })
    }

    /// Splits a path for calls such as `openat`: returns a directory descriptor, and the path relative to
    /// that directory.
    fn resolve<'a>(&self, path: &'a Path) -> (BorrowedFd<'_>, &'a Path) {
        match path.strip_prefix(&self.path) {
            Ok(relative) if relative.as_os_str().is_empty() => (self.directory.as_fd(), Path::new(".")),
            Ok(relative) => (self.directory.as_fd(), relative),
            Err(_) => (fs::CWD, path),
        }
    }

    fn open_with(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        let (from, relative) = self.resolve(path);
        let open = || fs::openat(from, relative, flags | OFlags::CLOEXEC, Mode::from_raw_mode(FILE_MODE));
        limits::open_reserved(|| Ok(rustix::io::retry_on_intr(open)?.into()))
    }
}

impl Disk for Held {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let flags = match mode {
            OpenMode::Read => OFlags::RDONLY,
            OpenMode::Write => OFlags::RDWR,
            OpenMode::Create => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
        };
        OsDisk::adopt_unless_directory(self.open_with(path, flags)?, mode)
    }

    /// Resolves `path` through `/proc/thread-self`. `/proc/self` would refer to the main thread, which may
    /// have exited.
    fn real_path(&self, path: &Path) -> PathBuf {
        let by_descriptor = PathBuf::from(format!("/proc/thread-self/fd/{}", self.directory.as_raw_fd()));
        path.strip_prefix(&self.path)
            .map_or_else(|_| path.to_owned(), |relative| by_descriptor.join(relative))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from_directory, from) = self.resolve(from);
        let (to_directory, to) = self.resolve(to);
        Ok(fs::renameat(from_directory, from, to_directory, to)?)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let (from, relative) = self.resolve(path);
        Ok(fs::unlinkat(from, relative, AtFlags::empty())?)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        let mut names = fs::Dir::new(self.open_with(directory, OFlags::RDONLY | OFlags::DIRECTORY)?)?;
        let mut entries = Vec::new();
        while let Some(entry) = names.read() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == "." || name == ".." {
                continue;
            }
            let inside = names.fd()?;
            let status = |flags| Ok(fs::statat(inside, entry.file_name(), flags)?);
            let kind = |status: &fs::Stat| FileType::from_raw_mode(status.st_mode);
            let unfollowed = || status(AtFlags::SYMLINK_NOFOLLOW).map(|own| (kind(&own).is_symlink(), own));
            let Some(status) = examine(directory, &name, status(AtFlags::empty()), unfollowed)? else {
                continue;
            };
            let nanoseconds = u32::try_from(status.st_mtime_nsec).unwrap_or(0);
            entries.push(DirEntry {
                name,
                is_file: kind(&status).is_file(),
                size: u64::try_from(status.st_size).unwrap_or(0),
                modified: Duration::new(u64::try_from(status.st_mtime).unwrap_or(0), nanoseconds),
            });
        }
        Ok(entries)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        let (from, relative) = self.resolve(directory);
        let Err(error) = fs::mkdirat(from, relative, Mode::from_raw_mode(DIRECTORY_MODE)) else {
            return Ok(());
        };
        match fs::statat(from, relative, AtFlags::empty()) {
            Ok(found) if FileType::from_raw_mode(found.st_mode).is_dir() => Ok(()),
            // The path cannot be examined, so it may exist. Report this error instead of treating the path as
            // missing [HARD-64].
            Err(unknown) if unknown != rustix::io::Errno::NOENT => Err(unknown.into()),
            _ => Err(error.into()),
        }
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        sys::sync_open_dir(&self.open_with(directory, OFlags::RDONLY)?, directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        if !directory.starts_with(&self.path) {
            return OsDisk.free_space(directory);
        }
        let volume = fs::fstatvfs(&self.directory)?;
        Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        let metadata = || self.open_with(directory, OFlags::PATH)?.metadata();
        OsDisk::lock_in(directory, metadata, |path| self.open_with(path, OFlags::RDWR | OFlags::CREATE))
    }
}
