//! The system calls that differ between operating systems.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

#[cfg(windows)]
pub(super) use crate::windows::sharing::{briefly, open, open_lock, remove, rename};

/// The maximum time to wait for a directory lock. A tool that only reads holds it for an instant, to see
/// whether a member runs, and must not fail that member's start.
#[cfg(unix)]
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// The maximum time to wait for a lock. Windows may take a while to release the locks of a process that has
/// ended, and a restarted replica must be able to lock its directory.
#[cfg(windows)]
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads at an offset; may return fewer bytes than asked.
#[cfg(unix)]
pub(super) fn read_some_at(file: &File, offset: u64, into: &mut [u8]) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, into, offset)
}

/// Reads at an offset; may return fewer bytes than asked.
#[cfg(windows)]
pub(super) fn read_some_at(file: &File, offset: u64, into: &mut [u8]) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_read(file, into, offset)
}

/// Writes at an offset; may write fewer bytes than asked.
#[cfg(unix)]
pub(super) fn write_some_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<usize> {
    std::os::unix::fs::FileExt::write_at(file, bytes, offset)
}

/// Writes at an offset; may write fewer bytes than asked.
#[cfg(windows)]
pub(super) fn write_some_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_write(file, bytes, offset)
}

/// Writes with direct I/O. Returns false if the file system or the device rejects direct I/O for this write,
/// for example because the device has 4 KiB sectors.
#[cfg(target_os = "linux")]
pub(super) fn write_direct(file: &File, offset: u64, parts: &[&[u8]]) -> io::Result<bool> {
    use std::cell::RefCell;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::{FileExt, OpenOptionsExt};

    use memmap2::{Advice, MmapMut};

    /// The size of a huge page. A device writes one such page up to twice as fast as the same bytes in
    /// scattered small pages.
    const PIECE: usize = 2 * 1024 * 1024;
    thread_local! {
        /// The buffer for direct writes. It is twice as long as `PIECE`, so that it always contains `PIECE`
        /// bytes that are aligned to a huge page. The rest is never touched, and takes no memory.
        static BUFFER: RefCell<Option<MmapMut>> = RefCell::new(MmapMut::map_anon(2 * PIECE).ok().inspect(|buffer| {
            // This is a hint: small pages work too.
            let _ = buffer.advise(Advice::HugePage);
        }));
    }
    // Open the file again. Readers share `file`, so `O_DIRECT` cannot be set on it.
    let same = format!("/proc/thread-self/fd/{}", file.as_raw_fd());
    let Ok(direct) = File::options().write(true).custom_flags(libc::O_DIRECT).open(same) else {
        return Ok(false);
    };
    let written = BUFFER.with_borrow_mut(|buffer| {
        let Some(buffer) = buffer else { return Ok(false) };
        let start = buffer.as_ptr().align_offset(PIECE);
        for (piece, at) in crate::record_buffers::pieces(parts, PIECE).zip((offset..).step_by(PIECE)) {
            let mut end = start;
            for part in piece {
                buffer[end..end + part.len()].copy_from_slice(part);
                end += part.len();
            }
            direct.write_all_at(&buffer[start..end], at)?;
        }
        Ok::<_, io::Error>(true)
    });
    match written {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(false),
        result => result,
    }
}

/// Writes nothing: direct I/O is used on Linux only.
#[cfg(not(target_os = "linux"))]
pub(super) const fn write_direct(_file: &File, _offset: u64, _parts: &[&[u8]]) -> io::Result<bool> {
    Ok(false)
}

/// Reserves disk blocks up to `end` without changing the file size. Not every file system supports that.
#[cfg(target_os = "linux")]
pub(super) fn reserve(file: &File, end: u64) {
    // This is a hint: if it fails, writes allocate their blocks as usual.
    let _ = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, end);
}

/// Does nothing, because only Linux can reserve disk blocks without changing the file size.
#[cfg(not(target_os = "linux"))]
pub(super) const fn reserve(_file: &File, _end: u64) {}

/// Releases the disk blocks of a range without changing the file size.
#[cfg(target_os = "linux")]
pub(super) fn discard(file: &File, offset: u64, length: u64) {
    use rustix::fs::FallocateFlags;
    // This is a hint: if it fails, the blocks are released when the file is deleted.
    let _ =
        rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length);
}

/// Releases nothing: other systems do that when the file is deleted.
#[cfg(not(target_os = "linux"))]
pub(super) const fn discard(_file: &File, _offset: u64, _length: u64) {}

/// Removes the clean pages of a file after `offset` from the page cache, so that they are read from the
/// device again. Without a length, the range extends to the end of the file.
#[cfg(target_os = "linux")]
pub(super) fn leave_cache(file: &File, offset: u64, length: Option<NonZeroU64>) {
    // Ignore errors, because this call is only a hint. A file system without a backing device has only the
    // cached copy anyway.
    let _ = rustix::fs::fadvise(file, offset, length, rustix::fs::Advice::DontNeed);
}

/// Does nothing, because only Linux can evict a file's pages from the page cache without using direct I/O.
#[cfg(not(target_os = "linux"))]
pub(super) const fn leave_cache(_file: &File, _offset: u64, _length: Option<NonZeroU64>) {}

/// Opens a file.
#[cfg(unix)]
pub(super) fn open(path: &Path, mode: crate::OpenMode) -> io::Result<File> {
    mode.options().open(path)
}

/// Opens or creates a lock file, or the file that names its owner.
#[cfg(unix)]
pub(super) fn open_lock(path: &Path) -> io::Result<File> {
    crate::OsDisk::file_options().read(true).write(true).create(true).truncate(false).open(path)
}

/// Runs an action once, because no other program can keep it from its file.
#[cfg(unix)]
pub(super) fn briefly<T>(action: impl Fn() -> io::Result<T>) -> io::Result<T> {
    action()
}

/// Renames a file and replaces an existing file of the new name.
#[cfg(unix)]
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)
}

/// Removes a file.
#[cfg(unix)]
pub(super) fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)
}

/// The free disk space for files in a directory, in bytes.
pub(super) fn free_space(directory: &Path) -> io::Result<u64> {
    match fs4::available_space(directory) {
        // Unlike std, `fs4` does not add the prefix that a path of more than 260 characters needs.
        Err(_) if cfg!(windows) => fs4::available_space(directory.canonicalize()?),
        result => result,
    }
}

/// How many more files the volume of a directory can hold, if it has a fixed number of inodes.
#[cfg(unix)]
pub(super) fn free_inodes(directory: &Path) -> Option<u64> {
    let volume = rustix::fs::statvfs(directory).ok()?;
    // A file system that makes its inodes on demand, such as btrfs, reports a total of zero.
    if volume.f_files == 0 { None } else { Some(volume.f_favail) }
}

/// Always `None`, because Windows reports no limit on the number of files.
#[cfg(windows)]
pub(super) const fn free_inodes(_directory: &Path) -> Option<u64> {
    None
}

/// Waits until the names in a directory are on stable storage.
#[cfg(unix)]
pub(super) fn sync_dir(directory: &Path) -> io::Result<()> {
    sync_open_dir(&crate::limits::open_reserved(|| File::open(directory))?, directory)
}

/// Like [`sync_dir`], for a directory that is open.
#[cfg(unix)]
pub(super) fn sync_open_dir(open: &File, directory: &Path) -> io::Result<()> {
    match open.sync_all() {
        Err(error) if error.raw_os_error().is_some_and(cannot_sync) => {
            warn_of_names(directory, &error);
            Ok(())
        }
        result => result,
    }
}

/// Whether the error means that the file system cannot sync directories. Any other error is a failure.
#[cfg(unix)]
fn cannot_sync(code: i32) -> bool {
    // `ENOTSUP` and `EOPNOTSUPP` have the same value on some systems.
    [libc::EINVAL, libc::ENOTSUP, libc::EOPNOTSUPP].contains(&code)
}

/// Whether the error means that the file system cannot sync directories. Any other error is a failure.
#[cfg(windows)]
fn cannot_sync(code: i32) -> bool {
    use windows_sys::Win32::Foundation::{ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED};
    u32::try_from(code).is_ok_and(|code| [ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED].contains(&code))
}

/// Warns once that this file system cannot sync directories, and says what can be lost.
fn warn_of_names(directory: &Path, error: &io::Error) {
    static SAID: std::sync::Once = std::sync::Once::new();
    SAID.call_once(|| {
        tracing::warn!(
            directory = %directory.display(),
            %error,
            "this file system cannot sync directories (as shared folders of virtual machines and some network file \
             systems): a power failure may lose a new log or checkpoint, and acknowledged requests with it; use a \
             local disk"
        );
    });
}

/// Waits until the names in a directory are on stable storage. NTFS writes names to its own metadata journal.
/// Flushing the directory flushes that journal, if the file system and the permissions of this process allow
/// it.
#[cfg(windows)]
pub(super) fn sync_dir(directory: &Path) -> io::Result<()> {
    use std::os::windows::fs::OpenOptionsExt;
    /// This flag is needed to open a directory.
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    let mut options = File::options();
    options.read(true).write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    let opened = briefly(|| crate::windows::sharing::open_with(&options, directory));
    match opened.and_then(|directory| directory.sync_all()) {
        // Ignore this error, because NTFS persists directory changes in order even without a flush.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        Err(error) if error.raw_os_error().is_some_and(cannot_sync) => {
            warn_of_names(directory, &error);
            Ok(())
        }
        result => result,
    }
}

/// Returns the device and inode numbers that identify a file. Windows needs no such id: nobody can delete the
/// open lock file there, so its directory can be neither removed nor renamed.
#[cfg(unix)]
#[expect(clippy::unnecessary_wraps, reason = "other systems have none")]
pub(super) fn file_id(metadata: &std::fs::Metadata) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt as _;
    Some((metadata.dev(), metadata.ino()))
}

#[cfg(not(unix))]
pub(super) const fn file_id(_: &std::fs::Metadata) -> Option<(u64, u64)> {
    None
}
