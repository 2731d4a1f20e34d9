//! The operating system's file system.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use super::background_sync::BackgroundSync;
use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, LockPlace, OpenMode};
use super::sys;
use crate::descriptors::NotInherited;
use crate::format::{LOCK_FILE, OWNER_FILE, ReadAt, read_exact_at};
use crate::limits;
use crate::wire::Checksum;

/// The chunk size for rewriting a file, in bytes. It is a multiple of every unit size that the page cache
/// uses.
const PIECE: u64 = 2 * 1024 * 1024;

/// The length with which `sys::leave_cache` evicts everything up to the end of the file.
const TO_THE_END: Option<NonZeroU64> = None;

/// The pause between two attempts to take the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The permissions of a new directory, less the umask. Other users get none, so they reach no file in it. The
/// system adds setgid if the parent has it [STOR-84].
#[cfg(unix)]
pub(super) const DIRECTORY_MODE: u32 = 0o770;
/// The permissions of a new file, less the umask. Its directory may be the operator's, and open to all.
#[cfg(unix)]
pub(super) const FILE_MODE: u32 = 0o660;

/// The file system of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

/// An open file.
#[derive(Debug)]
struct OsFile {
    file: Arc<File>,
    background: Mutex<BackgroundSync>,
    /// Whether the size was changed other than by appending. If so, a sync must include the metadata.
    resized: AtomicBool,
    /// Whether the system has refused direct I/O.
    needs_cache: AtomicBool,
}

impl OsFile {
    fn background(&self) -> MutexGuard<'_, BackgroundSync> {
        self.background.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ReadAt for OsFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < into.len() {
            match sys::read_some_at(&self.file, offset + done as u64, &mut into[done..]) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }
}

impl DiskFile for OsFile {
    fn write_at(&self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match sys::write_some_at(&self.file, offset, bytes) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    offset += count as u64;
                    bytes = &bytes[count..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn write_uncached(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_parts(offset, &[bytes])
    }

    fn write_parts(&self, mut offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        if !self.needs_cache.load(Ordering::Relaxed) {
            let is_written = sys::write_direct(&self.file, offset, parts)?;
            if is_written {
                return Ok(());
            }
        }
        // The system has refused direct I/O, so this write and all later ones go through the cache.
        self.needs_cache.store(true, Ordering::Relaxed);
        for part in parts {
            self.write_at(offset, part)?;
            offset += part.len() as u64;
        }
        Ok(())
    }

    fn discard(&self, offset: u64, length: u64) {
        sys::discard(&self.file, offset, length);
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.resized.store(true, Ordering::Relaxed);
        self.file.set_len(size)
    }

    fn reserve(&self, end: u64) {
        sys::reserve(&self.file, end);
    }

    fn leave_cache(&self) {
        sys::leave_cache(&self.file, 0, TO_THE_END);
    }

    fn leave_cache_before(&self, end: u64) {
        if let Some(length) = NonZeroU64::new(end) {
            sys::leave_cache(&self.file, 0, Some(length));
        }
    }

    fn begin_sync(&self) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        self.background().begin(move || file.sync_data())
    }

    fn sync(&self) -> io::Result<()> {
        // The system reports a failure only once, so the sync below would not repeat it.
        self.background().finish()?;
        if self.resized.swap(false, Ordering::Relaxed) {
            self.file.sync_all()
        } else {
            // `fdatasync` is enough, because it also persists the new file size after an append [STOR-19].
            self.file.sync_data()
        }
    }

    fn rewrite(&self, from: u64) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        let size = metadata.len();
        let start = from / PIECE * PIECE;
        // Sync first, because only clean pages can be evicted from the page cache. Ignore errors, because the
        // affected bytes are rewritten below.
        let _ = self.file.sync_data();
        let mut piece = Vec::new();
        let mut written = Checksum::new();
        let mut offset = start;
        while offset < size {
            piece.resize(usize::try_from(PIECE.min(size - offset)).unwrap_or_default(), 0);
            read_exact_at(self, offset, &mut piece)?;
            written.update(&piece);
            // After a failed write, ext4 may mark a cached page as written. A second write of that page, and
            // later ones to the same block, then succeed but cannot be read after a power failure. Removing
            // the page from the cache first avoids this.
            sys::leave_cache(&self.file, offset, TO_THE_END);
            self.write_at(offset, &piece)?;
            offset += PIECE;
        }
        self.file.set_len(size)?;
        if let Ok(modified) = metadata.modified() {
            // Restore the modification time, because it gives the age of the last log record [XFER-32].
            // Ignore a failure, because only the file's owner may set this time.
            let _ = self.file.set_modified(modified);
        }
        self.file.sync_all()?;
        // Read the bytes back from the device, and compare them with what was written.
        sys::leave_cache(&self.file, start, TO_THE_END);
        let mut stored = Checksum::new();
        let mut offset = start;
        while offset < size {
            piece.resize(usize::try_from(PIECE.min(size - offset)).unwrap_or_default(), 0);
            read_exact_at(self, offset, &mut piece)?;
            stored.update(&piece);
            offset += PIECE;
        }
        if stored.value() == written.value() {
            Ok(())
        } else {
            Err(io::Error::other("the device does not return what was written to it"))
        }
    }
}

/// Returns the metadata of the directory entry `name`. Returns `None` if the entry has been removed, or is
/// another program's dangling symlink.
///
/// `followed` is the result of a `stat`, which follows symlinks. `unfollowed` performs an `lstat`, and also
/// returns whether the entry is a symlink.
///
/// # Errors
/// When the file cannot be examined. It must not be skipped, because it may contain promises [HARD-64]. The
/// error names the path.
pub(super) fn examine<T>(
    directory: &Path,
    name: &str,
    followed: io::Result<T>,
    unfollowed: impl FnOnce() -> io::Result<(bool, T)>,
) -> io::Result<Option<T>> {
    let error = match followed {
        Ok(metadata) => return Ok(Some(metadata)),
        Err(error) => error,
    };
    if error.kind() == io::ErrorKind::NotFound {
        match unfollowed() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            // The directory entry was removed and created again between the two system calls.
            Ok((is_symlink, created)) if !is_symlink => return Ok(Some(created)),
            // Ignore a dangling symlink whose name begins with a dot. Text editors create such links as lock
            // files, and no file of the replica has such a name.
            Ok(_) if name.starts_with('.') => return Ok(None),
            _ => {}
        }
    }
    Err(io::Error::new(
        error.kind(),
        format!("{} cannot be examined: {error}", directory.join(name).display()),
    ))
}

/// Holds the lock on a directory's lock file. The operating system releases the lock when the process ends.
#[derive(Debug)]
struct OsLock {
    _not_inherited: NotInherited,
    file: File,
    /// The path of the locked directory. `directory_id` holds the device and inode that this path referred to
    /// when the lock was taken.
    directory: PathBuf,
    directory_id: Option<(u64, u64)>,
}

impl Drop for OsLock {
    fn drop(&mut self) {
        // Closing the file is not enough on Unix. While another thread starts a child process, the child also
        // holds the file open until it runs its own program. If unlocking fails, closing the file releases
        // the lock.
        let _ = self.file.unlock();
    }
}

impl DirLock for OsLock {
    fn place(&self) -> LockPlace {
        let Some(own) = self.file.metadata().ok().and_then(|found| sys::file_id(&found)) else {
            // Without an id of the file, no change can be detected.
            return LockPlace::Held;
        };
        // Only `NotFound` shows that the path has changed. Other errors are inconclusive.
        let leads_to = |path: &Path, id| match fs::metadata(path) {
            Ok(found) => sys::file_id(&found) == id,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        if leads_to(&self.directory.join(LOCK_FILE), Some(own)) {
            LockPlace::Held
        } else if leads_to(&self.directory, self.directory_id) {
            LockPlace::Unlocked
        } else {
            LockPlace::Elsewhere
        }
    }
}

impl OsDisk {
    /// How many more files the volume of `directory` can hold. `None` if it has no such limit, or does not
    /// tell.
    #[must_use]
    pub fn free_inodes(self, directory: &Path) -> Option<u64> {
        sys::free_inodes(directory)
    }
}

impl Disk for OsDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        sys::briefly(|| self.try_open(path, mode))
    }

    fn try_open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        OsDisk::adopt_unless_directory(limits::open_reserved(|| sys::open(path, mode))?, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        sys::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        sys::remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let unfollowed = || fs::symlink_metadata(&path).map(|own| (own.is_symlink(), own));
            let Some(metadata) = examine(directory, &name, fs::metadata(&path), unfollowed)? else {
                continue;
            };
            let modified = metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            entries.push(DirEntry {
                name,
                is_file: metadata.is_file(),
                size: metadata.len(),
                modified: modified.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO),
            });
        }
        Ok(entries)
    }

    fn create_dir(&self, directory: &Path) -> io::Result<()> {
        match OsDisk::directory_builder().create(directory) {
            // Check whether the directory exists anyway. Some systems report an existing directory with an
            // error other than "already exists", for instance at the root of a volume or in a parent without
            // write permission.
            Err(error) => match fs::metadata(directory) {
                Ok(found) if found.is_dir() => Ok(()),
                // The path could not be examined, so the directory may exist. Report that error instead of
                // the failure to create the directory [HARD-64].
                Err(unknown) if unknown.kind() != io::ErrorKind::NotFound => Err(unknown),
                _ => Err(error),
            },
            Ok(()) => Ok(()),
        }
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        sys::sync_dir(directory)
    }

    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        sys::free_space(directory)
    }

    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk::lock_with(directory, sys::open_lock)
    }

    #[cfg(windows)]
    fn hold(&self, directory: &Path) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(super::windows::waiting::WaitingDisk::new(directory)))
    }

    #[cfg(target_os = "linux")]
    fn hold(&self, directory: &Path) -> Option<Arc<dyn Disk>> {
        super::held::Held::open(directory).map(|held| Arc::new(held) as _)
    }
}

impl OsDisk {
    /// Wraps an open file as a `DiskFile`, or fails if it is a directory. The check is needed because Unix
    /// can open a directory for reading, and even reports a size for it.
    pub(super) fn adopt_unless_directory(file: File, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::Read && file.metadata()?.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        Ok(OsDisk::adopt(file))
    }
}

/// Helpers for other `Disk` implementations that open their files themselves.
#[doc(hidden)]
impl OsDisk {
    /// Wraps an open file as a `DiskFile`.
    #[must_use]
    pub fn adopt(file: File) -> Arc<dyn DiskFile> {
        Arc::new(OsFile {
            file: Arc::new(file),
            background: Mutex::default(),
            resized: AtomicBool::new(false),
            needs_cache: AtomicBool::new(false),
        })
    }

    /// Returns a builder of directories that other users cannot enter.
    #[must_use]
    pub fn directory_builder() -> fs::DirBuilder {
        #[cfg_attr(not(unix), expect(unused_mut, reason = "a directory inherits its rights there"))]
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, DIRECTORY_MODE);
        builder
    }

    /// Returns `OpenOptions` with which a new file is closed to other users [STOR-84].
    #[must_use]
    pub fn file_options() -> fs::OpenOptions {
        #[cfg_attr(not(unix), expect(unused_mut, reason = "a file inherits its rights there"))]
        let mut options = fs::OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, FILE_MODE);
        options
    }

    /// Returns `OpenOptions` that fail if the last component of the path is a symbolic link.
    #[cfg(unix)]
    #[must_use]
    pub fn without_links() -> fs::OpenOptions {
        let mut options = fs::OpenOptions::new();
        std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, libc::O_NOFOLLOW);
        options
    }

    /// Like [`Disk::lock`]. `open` opens a file for writing, and creates it if it is missing.
    ///
    /// # Errors
    /// Like [`Disk::lock`].
    pub(crate) fn lock_with(
        directory: &Path,
        open: impl Fn(&Path) -> io::Result<File>,
    ) -> Result<Box<dyn DirLock>, LockError> {
        OsDisk::lock_in(directory, || fs::metadata(directory), open)
    }

    /// Like [`lock_with`](Self::lock_with). `metadata` returns the metadata of the directory, which may no
    /// longer be at its path.
    pub(super) fn lock_in(
        directory: &Path,
        metadata: impl FnOnce() -> io::Result<fs::Metadata>,
        open: impl Fn(&Path) -> io::Result<File>,
    ) -> Result<Box<dyn DirLock>, LockError> {
        let file = limits::open_reserved(|| open(&directory.join(LOCK_FILE)))?;
        // The lock's holder is recorded in a separate file, because Windows does not allow reading a locked
        // file.
        let owner = directory.join(OWNER_FILE);
        match try_lock_patiently(&file) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let holder = fs::read_to_string(owner).unwrap_or_default();
                let holder = holder.lines().next().filter(|line| !line.is_empty());
                return Err(LockError::Held { holder: holder.unwrap_or("an unnamed process").to_owned() });
            }
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
        let program = std::env::current_exe().unwrap_or_default();
        let text = format!("process {} ({})\n", std::process::id(), program.display());
        // Ignore errors: the owner file only tells an operator who holds the lock when a second replica is
        // refused.
        let _ =
            open(&owner).and_then(|mut file| file.set_len(0).and_then(|()| file.write_all(text.as_bytes())));
        let directory = std::path::absolute(directory)?;
        let directory_id = sys::file_id(&metadata()?);
        Ok(Box::new(OsLock { _not_inherited: NotInherited::new(&file), file, directory, directory_id }))
    }
}

/// Locks a file. Waits out a holder that only looks, and the lock of a process that has just ended.
pub(super) fn try_lock_patiently(file: &File) -> Result<(), TryLockError> {
    patiently(|| file.try_lock())
}

/// Like [`try_lock_patiently`], for any kind of lock.
pub(super) fn patiently(try_lock: impl Fn() -> Result<(), TryLockError>) -> Result<(), TryLockError> {
    let deadline = Instant::now() + sys::LOCK_TIMEOUT;
    let mut tried = try_lock();
    while matches!(tried, Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
        std::thread::sleep(LOCK_PAUSE);
        tried = try_lock();
    }
    tried
}
