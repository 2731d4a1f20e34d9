//! `rsl init`: marks a member directory, so that its member may begin a set from the empty state [V7-69].

use std::io;
use std::path::{Path, PathBuf};

use super::{UNFINISHED_RESTORE, is_being_restored};
use crate::format::{FOUNDER_FILE, IDENTITY_FILE};
use crate::{Disk, Listing, OpenMode, has_had_history, holds_history};

/// Why a directory was not marked for a new set.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitError {
    /// The directory has a history, or shows that it has had one.
    #[error("it has a history, so its set has begun already")]
    HasHistory,
    /// The directory holds this member directory, so it is not one itself.
    #[error("it is not a member directory, because it holds one: {}", .0.display())]
    HoldsMember(PathBuf),
    /// A restore into the directory has not finished.
    #[error("{UNFINISHED_RESTORE}")]
    UnfinishedRestore,
    /// The directory cannot be created, read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Marks a member directory, which must exist. Its replica may be running.
///
/// # Errors
/// When the directory cannot be that of a new set's founder, or the disk fails.
pub fn init(disk: &dyn Disk, directory: &Path) -> Result<(), InitError> {
    check_init(disk, directory)?;
    match disk.open(&directory.join(FOUNDER_FILE), OpenMode::Create) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error.into()),
        // An interrupted run may have left a mark that is not durable.
        _ => Ok(disk.sync_dir(directory)?),
    }
}

/// Makes the checks of [`init`], and changes nothing.
///
/// # Errors
/// Like [`init`].
pub fn check_init(disk: &dyn Disk, directory: &Path) -> Result<(), InitError> {
    if is_being_restored(disk, directory)? {
        return Err(InitError::UnfinishedRestore);
    }
    if has_had_history(disk, directory)? {
        return Err(InitError::HasHistory);
    }
    member_below(disk, directory)?.map_or(Ok(()), |member| Err(InitError::HoldsMember(member)))
}

/// Finds a member directory inside `directory`, unless a replica has started in `directory` itself.
fn member_below(disk: &dyn Disk, directory: &Path) -> io::Result<Option<PathBuf>> {
    let listing = Listing::read(disk, directory)?;
    if listing.has(IDENTITY_FILE) {
        return Ok(None);
    }
    // A subdirectory that cannot be read, such as `lost+found`, is no member's.
    let is_member = |path: &PathBuf| {
        Listing::read(disk, path).is_ok_and(|inner| inner.has(IDENTITY_FILE) || inner.has(FOUNDER_FILE))
            || holds_history(disk, path).unwrap_or(false)
    };
    let subdirectories = listing.entries.iter().filter(|entry| !entry.is_file);
    Ok(subdirectories.map(|entry| directory.join(&entry.name)).find(is_member))
}
