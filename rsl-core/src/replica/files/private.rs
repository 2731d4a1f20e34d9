//! Protects backups and other copies of a state from the other users of the machine.
//!
//! As in [`ToolDisk`], owners and permissions are changed through open file handles and not by path, because
//! another user could replace the file at that path with a link.

use std::fs;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::{Arc, OnceLock};

#[cfg(windows)]
use rsl_windows_pipe::create_private;

use crate::storage::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, OsDisk, ToolDisk};

/// A disk that creates files which only their owner can open. A file is private from the moment of its
/// creation, because otherwise another user could open it while it is empty and read its contents later.
#[derive(Debug)]
pub enum PrivateDisk {
    /// Creates a single backup file, owned by the user of this process. The handle is kept, so that the file
    /// is never reopened by name.
    ForBackup(OnceLock<fs::File>),
    /// Creates the files of a member directory, in the same way as [`ToolDisk::Private`].
    ForMembers,
}

impl PrivateDisk {
    /// Returns another handle of the backup file, which must have been created already.
    pub(super) fn reopen(&self) -> io::Result<fs::File> {
        match self {
            PrivateDisk::ForBackup(kept) => kept.get().ok_or(io::ErrorKind::NotFound)?.try_clone(),
            PrivateDisk::ForMembers => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl Disk for PrivateDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        match (self, mode) {
            (PrivateDisk::ForBackup(_), OpenMode::Write) => self.reopen().map(OsDisk::adopt),
            (PrivateDisk::ForBackup(kept), OpenMode::Create) => {
                let file = create_private(path)?;
                drop(kept.set(file.try_clone()?));
                Ok(OsDisk::adopt(file))
            }
            _ => ToolDisk::Private.open(path, mode),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        ToolDisk::Private.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        ToolDisk::Private.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        ToolDisk::Private.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        ToolDisk::Private.create_dir(directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        ToolDisk::Private.sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        ToolDisk::Private.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        ToolDisk::Private.lock(directory)
    }
}

#[cfg(unix)]
fn create_private(path: &Path) -> io::Result<fs::File> {
    OsDisk::without_links().mode(0o600).read(true).write(true).create_new(true).open(path)
}

#[cfg(unix)]
pub(super) fn open_directory(path: &Path) -> io::Result<fs::File> {
    let directory = OsDisk::without_links().read(true).open(path)?;
    if directory.metadata()?.is_dir() { Ok(directory) } else { Err(io::ErrorKind::NotADirectory.into()) }
}

/// Makes a member directory inaccessible to other users, so that the files which its replica writes later are
/// private too.
pub fn make_private(directory: &Path) {
    #[cfg(unix)]
    let closed =
        open_directory(directory).and_then(|open| open.set_permissions(fs::Permissions::from_mode(0o700)));
    #[cfg(not(unix))]
    let closed = io::Result::Ok(());
    // If the permissions cannot be changed, only log a warning. The directory may be the root of a volume,
    // whose owner has decided who may access it.
    if let Err(error) = closed {
        tracing::warn!(%error, directory = %directory.display(), "the directory keeps its permissions");
    }
}

/// Like [`make_private`], for the directory of an archive. On Windows, a restored directory keeps its rights
/// until its service starts, whose account is not known yet. An archive belongs to the account of this
/// process.
pub fn make_archive_private(directory: &Path) {
    make_private(directory);
    #[cfg(windows)]
    if let Err(error) = rsl_windows_pipe::protect(directory) {
        tracing::warn!(%error, directory = %directory.display(), "the directory keeps its permissions");
    }
}

/// Gives a new backup the owner and permissions of the earlier file that it replaces. Only the owner gets
/// access to the new backup if the earlier file was open to all users, or if its group cannot be kept.
#[cfg(unix)]
pub(super) fn inherit(file: &fs::File, earlier: &fs::Metadata) -> io::Result<()> {
    let has_group = crate::storage::copy_owner(file, earlier);
    let was_open_to_all = earlier.mode() & 0o007 != 0;
    let kept_bits = if has_group && !was_open_to_all { 0o770 } else { 0o700 };
    file.set_permissions(fs::Permissions::from_mode(earlier.mode() & kept_bits))
}

/// Gives a new backup the attributes of the one that it replaces.
#[cfg(not(unix))]
pub(super) fn inherit(file: &fs::File, earlier: &fs::Metadata) -> io::Result<()> {
    file.set_permissions(earlier.permissions())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::symlink;

    use super::super::write_state_backup;
    use super::*;
    use crate::format::{LOCK_FILE, OWNER_FILE, TEMP_DIRECTORY};
    use crate::settings::forms::Address;
    use crate::types::{Decree, MemberId, MemberSet};

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_backup_changes_only_the_file_that_it_has_created() {
        let place = tempfile::tempdir().unwrap();
        let [backup, other] = ["backup", "other"].map(|name| place.path().join(name));
        for (file, mode) in [(&backup, 0o660), (&other, 0o600)] {
            fs::write(file, "earlier").unwrap();
            set_mode(file, mode);
        }
        let replace_new_file = |state: &mut dyn io::Write| {
            let mut files = place.path().read_dir()?.map(|entry| entry.unwrap().path());
            let new = files.find(|file| ![&backup, &other].contains(&file)).unwrap();
            fs::remove_file(&new)?;
            symlink(&other, &new)?;
            state.write_all(b"state")
        };
        let node = "127.0.0.1:4000".parse::<Address>().unwrap().node(MemberId::from_number(1));
        let members = MemberSet { nodes: vec![node], ..MemberSet::default() };
        write_state_backup((Decree(1), 1, members), replace_new_file, &backup).unwrap();
        assert_eq!((mode(&other), fs::read(&other).unwrap()), (0o600, b"earlier".to_vec()));
    }

    #[test]
    fn no_link_in_a_member_directory_is_followed() {
        let [own, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, other, disk) = (own.path(), elsewhere.path().join("other"), PrivateDisk::ForMembers);
        fs::write(&other, "kept").unwrap();
        set_mode(elsewhere.path(), 0o755);

        symlink(&other, own.join(OWNER_FILE)).unwrap();
        assert!(disk.open(&own.join(OWNER_FILE), OpenMode::Write).is_err());
        drop(disk.lock(own).unwrap());
        fs::rename(own.join(OWNER_FILE), own.join(LOCK_FILE)).unwrap();
        assert!(disk.lock(own).is_err());
        symlink(elsewhere.path(), own.join(TEMP_DIRECTORY)).unwrap();
        assert!(disk.create_dir(&own.join(TEMP_DIRECTORY)).is_err());
        make_private(&own.join(TEMP_DIRECTORY));
        assert_eq!((mode(elsewhere.path()), fs::read(&other).unwrap()), (0o755, b"kept".to_vec()));
    }
}
