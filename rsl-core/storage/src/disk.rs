//! The file system operations that storage needs. Real and simulated disks implement them.
//!
//! Every implementation must provide this durability, and a simulated disk may lose everything else:
//! - Bytes and sizes are durable after [`DiskFile::sync`] has returned. A power failure before that may keep
//!   any prefix of the bytes appended since the last sync, down to a single byte, and any 512-byte pages of
//!   overwritten bytes.
//! - A new name, a rename or a removal is durable after [`Disk::sync_dir`] of the directory with the (new)
//!   name has returned. Before that, a power failure may leave the old or the new state. A rename is atomic.
//! - A failed write or sync may have lost its bytes, and nothing reports that later. Reads return the bytes
//!   from the page cache, in this and in later processes, and later syncs succeed without writing them. Only
//!   [`DiskFile::rewrite`] makes them durable [HARD-63].
//! - Names are different: a file system that cannot write names stops working. A successful directory sync
//!   therefore also covers the names of an earlier, failed one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::format::{ReadAt, read_exact_at};

/// How many calls of [`DiskFile::begin_sync`] may wait for the next sync. More let the writer run further
/// ahead of a disk with slow syncs, and lengthen the sync that a log on the same disk may have to wait for.
pub(super) const WAITING_REQUESTS: usize = 7;

/// An open file. Reads and writes take an offset, so that several threads can share one handle.
pub trait DiskFile: ReadAt + Send + Sync {
    /// Writes all of `bytes` at `offset` and extends the file if needed.
    ///
    /// # Errors
    /// When the device fails. Some of the bytes may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Like [`write_at`](Self::write_at), but bypasses the page cache if the system allows that. The bytes
    /// still need a sync.
    ///
    /// # Errors
    /// Like [`write_at`](Self::write_at).
    fn write_uncached(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)
    }

    /// Like [`write_uncached`](Self::write_uncached), for bytes that are split across several buffers.
    ///
    /// # Errors
    /// Like [`write_at`](Self::write_at).
    fn write_parts(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_uncached(offset, &parts.concat())
    }

    /// Releases the disk blocks of bytes that nobody reads again, if the file system supports that. The size
    /// stays, and the contents of the range are undefined afterwards.
    fn discard(&self, offset: u64, length: u64) {
        let _ = (offset, length);
    }

    /// Truncates the file, or extends it with zeroes.
    ///
    /// # Errors
    /// When the device fails.
    fn set_len(&self, size: u64) -> io::Result<()>;

    /// Preallocates disk blocks up to the offset `end` without changing the file size, if the file system
    /// supports that. Later writes are then cheaper. This is only a hint: if the disk is full, the write
    /// reports it. Truncating the file releases the blocks after its end.
    fn reserve(&self, end: u64) {
        let _ = end;
    }

    /// Evicts the file from the page cache if the system allows that, so that later reads come from the
    /// device.
    fn leave_cache(&self) {}

    /// Evicts the synced bytes before `end` from the page cache, because they are unlikely to be read. This
    /// is only a hint.
    fn leave_cache_before(&self, end: u64) {
        let _ = end;
    }

    /// Begins to sync the bytes written so far, and may return before that has ended. Waits if a few
    /// earlier calls still wait for their sync. Only [`sync`](Self::sync) proves durability [XFER-59].
    ///
    /// # Errors
    /// Like [`sync`](Self::sync). A failure after the return is reported by a later call, or by the next
    /// `sync`.
    fn begin_sync(&self) -> io::Result<()> {
        self.sync()
    }

    /// Waits until all bytes and the file size are on stable storage.
    ///
    /// # Errors
    /// When the device fails. The bytes written since the last sync may then be lost, even if a later sync
    /// succeeds.
    fn sync(&self) -> io::Result<()>;

    /// Makes the file's size and all bytes from the offset `from` onwards durable, even if an earlier write
    /// or sync of those bytes failed in this or another process. Writes the same bytes again, then
    /// syncs [HARD-63]. No other thread or process may write meanwhile. The modification time should stay the
    /// same, because it tells the age of the last record [XFER-32].
    ///
    /// # Errors
    /// When the device fails. Then nothing is known to be durable; the contents are unchanged.
    fn rewrite(&self, from: u64) -> io::Result<()> {
        write_anew(self, from)
    }
}

/// [`DiskFile::rewrite`] for files that need no special handling of the page cache.
pub(crate) fn write_anew<F: DiskFile + ?Sized>(file: &F, from: u64) -> io::Result<()> {
    let size = file.size()?;
    let mut piece = vec![0; to_length(size.saturating_sub(from)).min(REWRITTEN_AT_ONCE)];
    let mut offset = from;
    while offset < size {
        let length = to_length(size - offset).min(piece.len());
        read_exact_at(file, offset, &mut piece[..length])?;
        file.write_at(offset, &piece[..length])?;
        offset += length as u64;
    }
    file.set_len(size)?;
    file.sync()
}

/// The number of bytes that [`DiskFile::rewrite`] reads and writes at a time.
const REWRITTEN_AT_ONCE: usize = 1024 * 1024;

fn to_length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing; fails with `AlreadyExists` when the name is taken.
    Create,
}

#[cfg(feature = "os")]
impl OpenMode {
    pub(super) fn options(self) -> std::fs::OpenOptions {
        let mut options = crate::OsDisk::file_options();
        options.read(true).write(self != OpenMode::Read).create_new(self == OpenMode::Create);
        options
    }
}

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The name. A name that is not UTF-8 is converted lossily and matches no file of the replica.
    pub name: String,
    /// Whether the entry is a regular file.
    pub is_file: bool,
    /// The file's size in bytes.
    pub size: u64,
    /// The modification time, relative to an origin that the disk chooses [STOR-25].
    pub modified: Duration,
}

/// A guard that keeps a directory locked until the guard is dropped.
pub trait DirLock: Send + Sync {
    /// Checks what the locked path refers to now. A system that cannot check this reports that nothing has
    /// changed.
    fn place(&self) -> LockPlace {
        LockPlace::Held
    }
}

/// Whether the path of a locked directory still refers to that directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockPlace {
    /// The path still leads to the locked directory.
    Held,
    /// The path still leads to the directory, but the lock file was deleted.
    Unlocked,
    /// The path leads to another directory, or to nothing.
    Elsewhere,
}

/// Why a directory could not be locked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another replica uses the directory [DEC-26].
    #[error("the directory is in use by {holder}")]
    Held {
        /// The process that holds the lock, if it is known.
        holder: String,
    },
    /// An error occurred during the attempt to take the lock.
    #[error("locking failed: {0}")]
    Io(#[from] io::Error),
}

/// A file system. Several threads may call it at the same time.
///
/// On Windows, a program that has a file open can keep others from opening, renaming or removing it. The disk
/// of a [running member](Self::hold) then waits, and any other disk fails with `ResourceBusy`.
pub trait Disk: Send + Sync {
    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound`, `AlreadyExists`, and errors of the device.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Like [`open`](Self::open), for work that is not worth a wait for another program.
    ///
    /// # Errors
    /// Like [`open`](Self::open), and `ResourceBusy`.
    fn try_open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, mode)
    }

    /// Whether nobody can write or delete a log that is open for writing, not even the same process.
    fn protects_open_logs(&self) -> bool {
        false
    }

    /// Opens a log for reading, with the [protection](Self::protects_open_logs) of one that is being written.
    ///
    /// # Errors
    /// Like [`open`](Self::open).
    fn open_protected(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, OpenMode::Read)
    }

    /// Renames a file or a directory within the file system. Replaces an existing file of the new name.
    ///
    /// # Errors
    /// When the device fails.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Open handles stay usable. On some systems the name disappears only when they are
    /// closed.
    ///
    /// # Errors
    /// `NotFound`, and errors of the device.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Like [`remove`](Self::remove), for a file that may as well be removed later.
    ///
    /// # Errors
    /// Like [`remove`](Self::remove), and `ResourceBusy`.
    fn try_remove(&self, path: &Path) -> io::Result<()> {
        self.remove(path)
    }

    /// Lists the names in a directory, in any order.
    ///
    /// # Errors
    /// `NotFound`, and errors of the device. The call also fails if any one entry cannot be examined, so that
    /// the caller does not mistake that file for a missing one [HARD-64].
    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>>;

    /// Creates a directory unless it exists. Its parent must exist. Its name is durable after a sync of the
    /// parent.
    ///
    /// # Errors
    /// When the device fails.
    fn create_dir(&self, directory: &Path) -> io::Result<()>;

    /// Waits until the names in a directory are on stable storage. On file systems that cannot sync
    /// directories, this is only a best effort.
    ///
    /// # Errors
    /// When the device fails.
    fn sync_dir(&self, directory: &Path) -> io::Result<()>;

    /// The free disk space for files in a directory, in bytes. `u64::MAX` means no limit.
    ///
    /// # Errors
    /// When the device fails.
    fn free_space(&self, directory: &Path) -> io::Result<u64> {
        let _ = directory;
        Ok(u64::MAX)
    }

    /// Locks a directory, or reports which process holds the lock [DEC-26].
    ///
    /// # Errors
    /// When the lock is already held, or an error occurs during the attempt to take it.
    fn lock(&self, directory: &Path) -> Result<Box<dyn DirLock>, LockError>;

    /// Returns a view of this disk that pins `directory`. Paths below it keep referring to the same
    /// directory, even after it is renamed, its volume is detached, or the process changes its working
    /// directory. `None` if the disk does not support this.
    ///
    /// On Windows the lock already keeps the directory in place, and the view waits for files that are in
    /// use.
    fn hold(&self, directory: &Path) -> Option<Arc<dyn Disk>> {
        let _ = directory;
        None
    }

    /// Returns a view of this disk that fails instead of waiting for a file that another program has open.
    /// `None` if this disk never waits long for another program.
    fn without_waiting(&self) -> Option<Box<dyn Disk>> {
        None
    }

    /// The path under which the operating system has this file now, for an application that opens the file
    /// itself.
    fn real_path(&self, path: &Path) -> std::path::PathBuf {
        path.to_owned()
    }
}

/// Reads a whole file of at most `limit` bytes.
///
/// # Errors
/// When the device fails, and `InvalidData` when the file is longer.
pub fn read_file(disk: &dyn Disk, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let size = usize::try_from(file.size()?).ok().filter(|&size| size <= limit);
    let mut bytes = vec![0; size.ok_or(io::ErrorKind::InvalidData)?];
    read_exact_at(&*file, 0, &mut bytes)?;
    Ok(bytes)
}
