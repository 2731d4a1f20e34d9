//! The call behind `rsl init`, for programs that create sets [V7-69].

use std::path::Path;

use crate::storage::ToolDisk;
pub use crate::storage::tools::InitError;
use crate::storage::tools::{create_directories, init};

/// Lets the member of `directory` begin a new set, as `rsl init` does. A new service needs that at a majority
/// of its founders.
///
/// `directory` is the member directory: by default the subdirectory of the data directory that is named like
/// the member's id. If it is missing, it gets its parent's owner and group, and their rights. The member may
/// be running.
///
/// Call this once, when a set is created, and never at every start: members that have lost their disks would
/// then begin an empty set.
///
/// # Errors
/// When the directory has a history, is not a member directory, or cannot be written.
pub fn init_directory(directory: impl AsRef<Path>) -> Result<(), InitError> {
    let directory = directory.as_ref();
    create_directories(&ToolDisk::InPlace, directory)?;
    init(&ToolDisk::InPlace, directory)
}
