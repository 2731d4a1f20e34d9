//! Keeps copies of a state from the other users of the machine. On Windows, a new file has the permissions of its directory.

use std::fs;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;
use std::sync::Arc;

use crate::storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, OsDisk};

/// The disk of the operating system, on which only the owner can open a new file. That holds from its creation on, because somebody
/// who has opened it while it was empty could read it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrivateDisk {
    /// New files belong to this process.
    ForBackups,
    /// New files belong to the owner of their directory, so that root can fill a directory for the user of a service.
    ForMembers,
}

impl Disk for PrivateDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        #[cfg(unix)]
        if mode == OpenMode::Create {
            let file = fs::File::options().write(true).create_new(true).mode(0o600).open(path)?;
            let directory = path.parent().and_then(|directory| directory.metadata().ok());
            if let Some(directory) = directory.filter(|_| *self == PrivateDisk::ForMembers) {
                // Only root may give a file away, and only root needs to.
                let _ = fchown(&file, Some(directory.uid()), Some(directory.gid()));
            }
            return OsDisk.open(path, OpenMode::Write);
        }
        OsDisk.open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        OsDisk.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk.lock(directory)
    }
}

/// Closes a member directory to other users, so that the files which its replica writes later are private too.
pub fn make_private(directory: &Path) {
    #[cfg(unix)]
    let closed = fs::set_permissions(directory, fs::Permissions::from_mode(0o700));
    #[cfg(not(unix))]
    let closed = io::Result::Ok(());
    // The root of a volume may belong to somebody else, who has decided who enters it.
    if let Err(error) = closed {
        tracing::warn!(%error, directory = %directory.display(), "the directory keeps its permissions");
    }
}

/// Gives a new backup the owner and the permissions of the one that it replaces. It stays private if the earlier one was open to
/// everybody, or if the permissions would then apply to another group.
#[cfg(unix)]
pub(super) fn inherit(file: &fs::File, earlier: &fs::Metadata) -> io::Result<()> {
    let has_group = fchown(file, Some(earlier.uid()), Some(earlier.gid()))
        .or_else(|_| fchown(file, None, Some(earlier.gid())))
        .is_ok();
    let kept = if has_group && earlier.mode() & 0o007 == 0 { 0o770 } else { 0o700 };
    file.set_permissions(fs::Permissions::from_mode(earlier.mode() & kept))
}

/// Gives a new backup the attributes of the one that it replaces.
#[cfg(not(unix))]
pub(super) fn inherit(file: &fs::File, earlier: &fs::Metadata) -> io::Result<()> {
    file.set_permissions(earlier.permissions())
}
