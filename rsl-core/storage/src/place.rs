//! Where the directory of a running replica is, and which of its files are still there [HARD-399].

use std::io;
use std::sync::PoisonError;

use super::directory::{Directory, Listing};
use super::disk::{LockError, LockPlace, OpenMode};
use crate::format::{JOURNAL_FILE, LOCK_FILE};

/// What has become of a directory since its replica has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// The directory is still at its path.
    AtItsPath,
    /// The directory was renamed, or its volume was detached. The replica can still use it.
    Moved,
    /// The directory was deleted, or has moved on a disk that cannot [hold](super::Disk::hold) it.
    Gone,
}

impl Directory {
    /// Finds out where the directory is, and locks it again if its lock file was deleted. It never creates the directory.
    ///
    /// # Errors
    /// When the path leads to the files of another directory, as after a mount, or another process has the lock.
    pub fn place(&self) -> io::Result<Whereabouts> {
        let mut lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        let by_path = self.by_path.as_ref().unwrap_or(&self.disk);
        let (place, disk) = match lock.as_ref().map(|lock| lock.place()) {
            None | Some(LockPlace::Held) => return Ok(Whereabouts::AtItsPath),
            Some(LockPlace::Unlocked) => (Whereabouts::AtItsPath, by_path),
            Some(LockPlace::Elsewhere) => {
                if Listing::read(&**by_path, self.path()).unwrap_or_default().history().next().is_some() {
                    return Err(io::Error::other(
                        "another directory has taken the place of the one that this replica has started on, perhaps by a mount; \
                         start the replica again on the right one",
                    ));
                } else if self.by_path.is_none() {
                    return Ok(Whereabouts::Gone);
                } else if !self.has_lost(LOCK_FILE, 0) {
                    return Ok(Whereabouts::Moved);
                }
                (Whereabouts::Moved, &self.disk)
            }
        };
        match disk.lock(self.path()) {
            Ok(new) => *lock = Some(new),
            Err(LockError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Whereabouts::Gone);
            }
            // This process must still hold the lock itself, because no other process can find the moved directory. On some disks, a lock
            // stays held after its lock file is deleted.
            Err(LockError::Held { .. }) if place == Whereabouts::Moved => {}
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(place)
    }

    /// Locks the directory again if needed, like [`place`](Self::place), but treats a missing directory as an error.
    ///
    /// # Errors
    /// Like [`place`](Self::place), and when the directory is gone.
    pub fn reclaim(&self) -> io::Result<()> {
        if self.place()? == Whereabouts::Gone { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    }

    /// Whether the file of this name was deleted, or cut below `length`. Errors other than `NotFound` do not count as a loss.
    #[must_use]
    pub fn has_lost(&self, name: &str, length: u64) -> bool {
        match self.disk.open(&self.path().join(name), OpenMode::Read) {
            Ok(file) => file.size().is_ok_and(|size| size < length),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Writes `journal.dat` and the legacy guard file again, if they were deleted.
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
