//! Opens, renames and removes files beside other programs. A file in use gives `ResourceBusy`, and is named.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::{FILE_SHARE_READ, FILE_SHARE_WRITE};

use crate::disk::OpenMode;
use crate::format::{FileName, LOCK_FILE};
use crate::journal;

/// Opens a file. Others may only read a log or journal that is open for writing, as with the legacy library.
/// All other handles share everything, because the library renames and deletes files that it has open.
pub(crate) fn open(path: &Path, mode: OpenMode) -> io::Result<File> {
    let mut options = mode.options();
    if mode != OpenMode::Read && holds_records(path) {
        options.share_mode(FILE_SHARE_READ);
    }
    open_with(&options, path)
}

/// Opens a file for reading, and lets others only read it.
pub(super) fn open_protected(path: &Path) -> io::Result<File> {
    open_with(File::options().read(true).share_mode(FILE_SHARE_READ), path)
}

/// Opens or creates a lock file, or the file that names its owner. Nobody can delete it while it is open.
pub(crate) fn open_lock(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
    match open_with(options.clone().write(true).create(true).truncate(false), path) {
        // A backup may be reading the file, and a lock needs no write access.
        Err(error) if is_busy(&error) && path.ends_with(LOCK_FILE) => briefly(|| open_with(&options, path)),
        opened => opened,
    }
}

/// Renames a file and replaces an existing file of the new name.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    change_names(&[to, from], || fs::rename(from, to))
}

/// Removes a file. Without POSIX semantics (on Windows Server 2016, and under Wine) the name stays until the
/// last handle is closed, and opening the file fails meanwhile.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    change_names(&[path], || fs::remove_file(path))
}

/// Repeats an action for about a second while its file is in use, as by an indexer or a virus scanner.
pub(crate) fn briefly<T>(action: impl Fn() -> io::Result<T>) -> io::Result<T> {
    repeat_while(is_busy, action)
}

pub(super) fn is_busy(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ResourceBusy
}

fn holds_records(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| FileName::parse(name.to_str()?));
    matches!(name, Some(FileName::Log(_))) || journal::name_of(path).is_some()
}

pub(crate) fn open_with(options: &OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path).map_err(|error| if is_sharing_violation(&error) { busy(path) } else { error })
}

/// Runs a rename or removal with brief retries, and finds out whether a failure is due to an open file.
/// `paths` begins with the file that is replaced or removed, followed by the source of a rename.
fn change_names(paths: &[&Path], change: impl Fn() -> io::Result<()>) -> io::Result<()> {
    // Windows says "access denied" both for a target that is open and for a missing permission.
    let may_be_in_use =
        |error: &io::Error| is_sharing_violation(error) || error.kind() == io::ErrorKind::PermissionDenied;
    match repeat_while(may_be_in_use, &change) {
        Err(error) if may_be_in_use(&error) => {}
        result => return result,
    }
    // Look before and after the last attempt, because the other program may close or open the file meanwhile.
    let find_open = || paths.iter().find(|path| is_open(path));
    let was_open = find_open();
    change().map_err(|error| match was_open.or_else(find_open) {
        Some(path) if is_sharing_violation(&error) => busy(path),
        // Only an open target explains "access denied". The source may be open in the caller itself.
        Some(path) if may_be_in_use(&error) && *path == paths[0] => busy(path),
        None if is_sharing_violation(&error) => busy(paths[0]),
        _ => error,
    })
}

/// Repeats `action` for about a second, while `may_pass` says that its error may be temporary.
fn repeat_while<T>(
    may_pass: impl Fn(&io::Error) -> bool,
    action: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    for doublings in 0..10 {
        match action() {
            Err(error) if may_pass(&error) => std::thread::sleep(Duration::from_millis(1 << doublings)),
            result => return result,
        }
    }
    action()
}

fn is_open(path: &Path) -> bool {
    File::options().read(true).share_mode(0).open(path).is_err_and(|error| is_sharing_violation(&error))
}

fn is_sharing_violation(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_SHARING_VIOLATION.cast_signed())
}

fn busy(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, FileInUse(path.to_owned()))
}

#[derive(Debug, thiserror::Error)]
#[error("{} is in use by another program", .0.display())]
struct FileInUse(std::path::PathBuf);
