//! The file system as the operator's tools use it.
//!
//! Root may run a tool in a directory that another user can write to. That user could replace any file with a
//! symlink at any time. So every change is made through an open descriptor of the parent directory. Symlinks
//! are not followed when a file is written or `Temp` is opened. New files and directories get the owner of
//! their parent directory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode};
use super::os::OsDisk;

/// The real file system, with the safeguards for symlinks and file ownership that a tool needs under `sudo`.
/// On Windows it is like [`OsDisk`], but never waits long for a file that is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolDisk {
    /// Used to modify an existing member directory. New files inherit the directory's permissions, so that
    /// the member can use them.
    InPlace,
    /// Used to write a new copy of the application state. New files are accessible only to their owner.
    Private,
}

impl Disk for ToolDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        match mode {
            OpenMode::Read => OsDisk.open(path, mode),
            OpenMode::Write => guarded::reopen(path).map(OsDisk::adopt),
            OpenMode::Create => guarded::create(*self, path).map(OsDisk::adopt),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        guarded::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        guarded::remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(directory)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        guarded::create_dir(*self, directory)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        OsDisk.sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        OsDisk.free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        if cfg!(windows) {
            return OsDisk.lock(directory);
        }
        OsDisk::lock_with(directory, |path| match guarded::create(*self, path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => guarded::reopen(path),
            created => created,
        })
    }
}

#[cfg(unix)]
pub(crate) mod guarded {
    use std::ffi::OsStr;
    use std::fs::{File, Metadata, Permissions};
    use std::io;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
    use std::path::Path;

    use rustix::fs::{self, AtFlags, Mode, OFlags};

    use super::{Disk as _, OsDisk, ToolDisk};
    use crate::directory::parent;
    use crate::format::TEMP_DIRECTORY;

    /// The flag for opening a directory only to reach the files in it. On Linux, `O_PATH` works even without
    /// permission to list the directory.
    #[cfg(target_os = "linux")]
    const SEARCH: OFlags = OFlags::PATH;
    #[cfg(not(target_os = "linux"))]
    const SEARCH: OFlags = OFlags::RDONLY;

    /// Gives a clear error for a symbolic link that was not followed. The system reports it only as a loop,
    /// or as "not a directory".
    fn explain(path: &Path, error: rustix::io::Errno) -> io::Error {
        if path.is_symlink() && error != rustix::io::Errno::EXIST {
            return io::Error::other(format!(
                "{} is a symbolic link, which the tool does not follow",
                path.display()
            ));
        }
        error.into()
    }

    fn open_directory(path: &Path) -> io::Result<File> {
        let mut flags = SEARCH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        if !path.ends_with(TEMP_DIRECTORY) {
            return Ok(fs::open(path, flags, Mode::empty())?.into());
        }
        // `Temp` must not be a link, because opening a member directory deletes the files in `Temp`.
        flags |= OFlags::NOFOLLOW;
        fs::open(path, flags, Mode::empty()).map(File::from).map_err(|error| explain(path, error))
    }

    /// A path, as its open parent directory and its last component.
    struct Entry<'a> {
        parent: File,
        name: &'a OsStr,
        /// The whole path, for error messages.
        path: &'a Path,
    }

    impl Entry<'_> {
        fn of(path: &Path) -> io::Result<Entry<'_>> {
            let parent = open_directory(parent(path))?;
            Ok(Entry { parent, name: path.file_name().ok_or(io::ErrorKind::InvalidInput)?, path })
        }

        /// Opens the entry, unless it is a symbolic link.
        fn open(&self, flags: OFlags) -> io::Result<File> {
            let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let opened = fs::openat(&self.parent, self.name, flags, Mode::RUSR | Mode::WUSR);
            opened.map(File::from).map_err(|error| explain(self.path, error))
        }
    }

    /// Gives `file` the owner and the group of `model`, as far as this process may. Returns whether `file`
    /// has that group afterwards.
    pub fn copy_owner(file: &File, model: &Metadata) -> bool {
        let Ok(present) = file.metadata() else { return false };
        // Make no call that changes nothing, because a filter of system calls may end the process for it.
        let has_group = present.gid() == model.gid();
        let has_set_both =
            present.uid() != model.uid() && fchown(file, Some(model.uid()), Some(model.gid())).is_ok();
        // Only root may change the owner. If that fails, set only the group.
        has_group || has_set_both || fchown(file, None, Some(model.gid())).is_ok()
    }

    /// Gives a new file or directory the same owner as its parent directory. With `ToolDisk::InPlace`, also
    /// copies the parent's permissions, masked by `inherited`.
    fn inherit_owner(disk: ToolDisk, new: &File, directory: &File, inherited: u32) -> io::Result<()> {
        let above = directory.metadata()?;
        copy_owner(new, &above);
        if disk == ToolDisk::InPlace {
            // The owner keeps its rights, because the parent may be read-only, as `/` is on some systems.
            // Ignore a failure, because some file systems do not support permissions.
            let _ = new.set_permissions(Permissions::from_mode((above.mode() | 0o700) & inherited));
        }
        Ok(())
    }

    pub(super) fn reopen(path: &Path) -> io::Result<File> {
        Entry::of(path)?.open(OFlags::RDWR)
    }

    pub(super) fn create(disk: ToolDisk, path: &Path) -> io::Result<File> {
        let entry = Entry::of(path)?;
        let file = entry.open(OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        inherit_owner(disk, &file, &entry.parent, 0o660)?;
        Ok(file)
    }

    pub(super) fn create_dir(disk: ToolDisk, path: &Path) -> io::Result<()> {
        if let Ok(entry) = Entry::of(path)
            && fs::mkdirat(&entry.parent, entry.name, Mode::RWXU | Mode::RWXG).is_ok()
        {
            let created = entry.open(OFlags::RDONLY | OFlags::DIRECTORY)?;
            return inherit_owner(disk, &created, &entry.parent, 0o2770);
        }
        if path.ends_with(TEMP_DIRECTORY) && path.symlink_metadata().is_ok() {
            // `Temp` exists already. Opening it fails if it is a link.
            return open_directory(path).map(drop);
        }
        // Either the directory exists already, or this call returns the reason why it cannot be created.
        OsDisk.create_dir(path)
    }

    pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
        let source = Entry::of(from)?;
        let target = Entry::of(to)?;
        // Limit the new file's permissions to those of the file that it replaces. Skip this if the new file
        // has a second hard link, because the tool did not create such a file.
        if let Some(old) = to.symlink_metadata().ok().filter(Metadata::is_file)
            && let Ok(new) = source.open(OFlags::RDONLY | OFlags::NONBLOCK)
            && let Some(own) = new.metadata().ok().filter(|own| own.nlink() == 1)
        {
            let _ = new.set_permissions(Permissions::from_mode(own.mode() & (old.mode() | 0o600)));
        }
        Ok(fs::renameat(source.parent, source.name, target.parent, target.name)?)
    }

    pub(super) fn remove(path: &Path) -> io::Result<()> {
        let entry = Entry::of(path)?;
        Ok(fs::unlinkat(entry.parent, entry.name, AtFlags::empty())?)
    }
}

#[cfg(not(unix))]
mod guarded {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    use super::{Disk as _, OpenMode, OsDisk, ToolDisk};
    use crate::format::TEMP_DIRECTORY;
    use crate::sys;
    pub(super) use crate::sys::{remove, rename};

    pub(super) fn reopen(path: &Path) -> io::Result<File> {
        sys::briefly(|| sys::open(path, OpenMode::Write))
    }

    pub(super) fn create(_: ToolDisk, path: &Path) -> io::Result<File> {
        sys::open(path, OpenMode::Create)
    }

    pub(super) fn create_dir(_: ToolDisk, path: &Path) -> io::Result<()> {
        if path.ends_with(TEMP_DIRECTORY) && path.is_symlink() {
            return Err(io::Error::other("it is a symbolic link"));
        }
        OsDisk.create_dir(path)
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

    use super::*;
    use crate::Directory;
    use crate::format::{DEFUNCT_FILE, LOCK_FILE, OWNER_FILE, TEMP_DIRECTORY};

    #[test]
    fn what_a_tool_creates_belongs_to_the_member() {
        let place = tempfile::tempdir().unwrap();
        // Only root can give the directory away. For another user the owner is the same in any case.
        let _ = chown(place.path(), Some(4711), Some(4712));
        fs::set_permissions(place.path(), fs::Permissions::from_mode(0o770)).unwrap();
        Directory::open(Arc::new(ToolDisk::InPlace), place.path()).unwrap().write_defunct(3).unwrap();
        let above = place.path().metadata().unwrap();
        for (name, mode) in
            [(LOCK_FILE, 0o660), (OWNER_FILE, 0o660), (DEFUNCT_FILE, 0o660), (TEMP_DIRECTORY, 0o770)]
        {
            let made = place.path().join(name).metadata().unwrap();
            assert_eq!(
                (made.uid(), made.gid(), made.mode() & 0o777),
                (above.uid(), above.gid(), mode),
                "{name}"
            );
        }
    }

    /// Every `fchown` clears the set-user-id bit, even one that changes nothing.
    #[cfg(target_os = "linux")]
    #[test]
    fn an_owner_that_is_right_already_is_not_set() {
        let [file, model] = [(); 2].map(|()| tempfile::tempfile().unwrap());
        file.set_permissions(fs::Permissions::from_mode(0o4700)).unwrap();
        assert!(guarded::copy_owner(&file, &model.metadata().unwrap()));
        assert_eq!(file.metadata().unwrap().mode() & 0o7777, 0o4700);
    }

    #[test]
    fn a_private_file_stays_private_when_it_is_replaced() {
        let place = tempfile::tempdir().unwrap();
        fs::set_permissions(place.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let (directory, file) = (
            Directory::open(Arc::new(ToolDisk::InPlace), place.path()).unwrap(),
            place.path().join(DEFUNCT_FILE),
        );
        directory.write_defunct(3).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        directory.write_defunct(4).unwrap();
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn no_link_leads_a_change_elsewhere() {
        let [own, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, other, disk) = (own.path(), elsewhere.path().join("other"), ToolDisk::InPlace);
        fs::write(&other, "kept").unwrap();
        symlink(&other, own.join(OWNER_FILE)).unwrap();
        symlink(elsewhere.path(), own.join(TEMP_DIRECTORY)).unwrap();
        let refusal = Directory::open(Arc::new(disk), own).unwrap_err().to_string();
        assert!(refusal.contains("Temp is a symbolic link"), "{refusal}");
        // The link may appear after that check.
        let through_link = own.join(TEMP_DIRECTORY).join("other");
        assert!(
            disk.remove(&through_link).is_err() && disk.rename(&through_link, &own.join("stolen")).is_err()
        );
        assert!(disk.open(&through_link, OpenMode::Write).is_err());
        assert!(disk.open(&own.join(TEMP_DIRECTORY).join("new"), OpenMode::Create).is_err());
        fs::rename(own.join(OWNER_FILE), own.join(LOCK_FILE)).unwrap();
        assert!(disk.lock(own).is_err());
        assert_eq!(
            (fs::read(&other).unwrap(), elsewhere.path().read_dir().unwrap().count()),
            (b"kept".to_vec(), 1)
        );
    }
}
