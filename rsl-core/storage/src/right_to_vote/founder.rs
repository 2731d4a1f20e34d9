//! The mark with which `rsl init` lets a member begin a set from the empty state [V7-69].
//!
//! The mark lasts until the directory has a history, and not only until its member may vote: a founder that
//! restarts before the first entry is empty again, and needs it once more.

use std::io;
use std::path::Path;

use super::identity::read_record;
use super::progress::read_progress;
use crate::directory::{Directory, Listing};
use crate::disk::{Disk, OpenMode};
use crate::format::{FOUNDER_FILE, FileName, LogScanner, Record};
use crate::types::Decree;

impl Directory {
    /// Whether the directory has the mark of `rsl init`.
    #[must_use]
    pub fn has_founder_mark(&self) -> bool {
        match self.disk.open(&self.path().join(FOUNDER_FILE), OpenMode::Read) {
            // The mark may belong to the operator.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Listing::read(&*self.disk, self.path()).is_ok_and(|listing| listing.has(FOUNDER_FILE))
            }
            opened => opened.is_ok(),
        }
    }

    /// Removes that mark, so that it cannot begin another set after a loss of the history.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_founder_mark(&self) -> io::Result<()> {
        self.remove_durably(FOUNDER_FILE)
    }
}

/// Whether the directory holds a state or a log entry. A promise is neither, nor is the checkpoint of
/// decree 0, which has only the members.
///
/// # Errors
/// When the directory or a log cannot be read.
pub fn holds_history(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    let listing = Listing::read(disk, directory)?;
    if listing.checkpoints.iter().any(|decree| *decree > Decree::ZERO) {
        return Ok(true);
    }
    for log in &listing.logs {
        let file = disk.open(&directory.join(FileName::Log(*log).to_string()), OpenMode::Read)?;
        let entry = |_, record: &Record| (!matches!(record, Record::Prepare(_))).then_some(());
        if LogScanner::new(&*file)?.find_from(0, entry)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the directory [holds a history](holds_history), or its small files show that it has held one.
///
/// # Errors
/// When the disk fails.
pub fn has_had_history(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    // A damaged identity file shows nothing.
    let has_voted = matches!(read_record(disk, directory), Ok(Some(record)) if record.past.voted_in > 0);
    Ok(has_voted || holds_history(disk, directory)? || read_progress(disk, directory)?.chosen > Decree::ZERO)
}
