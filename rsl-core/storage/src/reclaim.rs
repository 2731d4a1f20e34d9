//! A directory that was deleted or replaced while its replica runs [HARD-399].

use std::io;
use std::sync::PoisonError;

use super::directory::{Directory, Listing};
use super::disk::{LockPlace, OpenMode};
use crate::format::JOURNAL_FILE;
use crate::tools::create_directories;

impl Directory {
    /// Makes sure that the path leads to this replica's directory, before a file is created or deleted there. One that is gone is
    /// created again, and so is its lock.
    ///
    /// # Errors
    /// When the path leads to the files of another directory, as after a mount, or another process has the lock.
    pub fn reclaim(&self) -> io::Result<()> {
        let mut lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        match lock.as_ref().map(|lock| lock.place()) {
            None | Some(LockPlace::Held) => return Ok(()),
            Some(LockPlace::Unlocked) => {}
            Some(LockPlace::Elsewhere) => {
                create_directories(&*self.disk, self.path())?;
                if Listing::read(&*self.disk, self.path())?.history().next().is_some() {
                    return Err(io::Error::other(
                        "another directory has taken the place of the one that this replica has started on, perhaps by a mount; \
                         start the replica again on the right one",
                    ));
                }
            }
        }
        *lock = Some(self.disk.lock(self.path()).map_err(io::Error::other)?);
        Ok(())
    }

    /// Whether the file of this name was deleted, or cut below `length`. Any other error says nothing.
    #[must_use]
    pub fn has_lost(&self, name: &str, length: u64) -> bool {
        match self.disk.open(&self.path().join(name), OpenMode::Read) {
            Ok(file) => file.size().is_ok_and(|size| size < length),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Writes the journal file and the guard again, if they were deleted.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn renew_marks(&self) -> io::Result<()> {
        let journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match journal.filter(|_| self.has_lost(JOURNAL_FILE, 0)) {
            Some(mark) => self.use_journal(&mark),
            None => self.update_guard(),
        }
    }
}
