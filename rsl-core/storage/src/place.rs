//! Detects whether a running replica's directory has been moved or deleted, or has lost files [HARD-399].

use std::io;
use std::sync::PoisonError;

use super::directory::{Directory, Listing};
use super::disk::{LockError, LockPlace, OpenMode};
use crate::format::{JOURNAL_FILE, LOCK_FILE};

/// Whether a member directory has been moved or deleted since its replica started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// The directory is still at its path.
    AtItsPath,
    /// The directory was renamed, or its volume was detached. The replica can still use it.
    Moved,
    /// The directory was deleted, or it was moved and the disk cannot keep access to a moved directory (see
    /// [`hold`](super::Disk::hold)).
    Gone,
}

impl Directory {
    /// Checks whether the directory is still at its path, and locks it again if its lock file was deleted.
    /// Never creates the directory.
    ///
    /// # Errors
    /// When another process holds the lock, or when the path now leads to another directory's files, for
    /// example after a mount.
    pub fn place(&self) -> io::Result<Whereabouts> {
        let mut lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        // `self.disk` follows a moved directory if the system allows that, whereas `by_path` sees whatever is
        // at the path now.
        let by_path = self.by_path.as_ref().unwrap_or(&self.disk);
        let (whereabouts, disk_to_lock) = match lock.as_ref().map(|lock| lock.place()) {
            // `None` means that the caller, which is a tool, holds the lock.
            None | Some(LockPlace::Held) => return Ok(Whereabouts::AtItsPath),
            // Only the lock file is gone.
            Some(LockPlace::Unlocked) => (Whereabouts::AtItsPath, by_path),
            // The path does not lead to the locked directory.
            Some(LockPlace::Elsewhere) => {
                let listing_at_path = Listing::read(&**by_path, self.path()).unwrap_or_default();
                let is_replaced = listing_at_path.history().next().is_some();
                if is_replaced {
                    return Err(io::Error::other(
                        "another directory has taken the place of the one that this replica has started on, perhaps by a mount; \
                         start the replica again on the right one",
                    ));
                }
                let can_follow_move = self.by_path.is_some();
                if !can_follow_move {
                    return Ok(Whereabouts::Gone);
                }
                if !self.is_deleted(LOCK_FILE) {
                    return Ok(Whereabouts::Moved);
                }
                (Whereabouts::Moved, &self.disk)
            }
        };
        // The lock file was deleted, so take the lock again.
        match disk_to_lock.lock(self.path()) {
            Ok(new) => *lock = Some(new),
            Err(LockError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Whereabouts::Gone);
            }
            // The lock's holder can only be this process, because no other process can find the moved
            // directory. On some disks, a lock stays held after its lock file is deleted.
            Err(LockError::Held { .. }) if whereabouts == Whereabouts::Moved => {}
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(whereabouts)
    }

    fn is_deleted(&self, name: &str) -> bool {
        let min_length = 0;
        self.has_lost(name, min_length)
    }

    /// Returns true if the file `name` was deleted, or truncated to fewer than `length` bytes. Errors other
    /// than `NotFound` do not count as a loss.
    #[must_use]
    pub fn has_lost(&self, name: &str, length: u64) -> bool {
        match self.disk.open(&self.path().join(name), OpenMode::Read) {
            Ok(file) => file.size().is_ok_and(|size| size < length),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    /// Recreates two marker files if they were deleted: `journal.dat`, and the guard file that keeps a legacy
    /// replica from starting here.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn renew_marks(&self) -> io::Result<()> {
        let journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match journal {
            // This creates the guard file too.
            Some(mark) if self.is_deleted(JOURNAL_FILE) => self.use_journal(&mark),
            _ => self.update_guard(),
        }
    }
}
