//! Writes the identity file. Several threads do that, and each writes the newest contents.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rsl_core_protocol::format::DirectoryRecord;
use rsl_core_storage::{Disk, checkpoint_fingerprint};

use super::Files;

#[derive(Debug, Default)]
pub(super) struct IdentityFile {
    /// The newest contents.
    record: Mutex<Option<DirectoryRecord>>,
    /// Held while the file is written, so that older contents never overwrite newer ones.
    writing: Mutex<()>,
    /// A checkpoint was published without the write that precedes it, and the node has not been told.
    is_overdue: AtomicBool,
}

impl Files {
    /// Sets the contents for the next write of the identity file.
    pub(crate) fn set_identity(&self, record: DirectoryRecord) {
        *self.identity.record.lock() = Some(record);
    }

    /// Writes the identity file with its newest contents. Waits while another program has that file open.
    pub fn write_identity(&self) -> io::Result<()> {
        let _writing = self.identity.writing.lock();
        self.write_identity_on(&**self.directory.disk())
    }

    /// Writes the identity file for a checkpoint, or leaves that to the node. This may run on the execution
    /// thread, and no other member takes over from a primary that only stops executing. So it never waits for
    /// another program [V7-48].
    pub(super) fn try_write_identity(&self) {
        let is_written = match self.directory.disk().without_waiting() {
            None => self.write_identity().is_ok(),
            // The thread that has the lock may be waiting for that program.
            Some(disk) => {
                let writing = self.identity.writing.try_lock();
                writing.is_some() && self.write_identity_on(&*disk).is_ok()
            }
        };
        if !is_written {
            self.identity.is_overdue.store(true, Ordering::SeqCst);
        }
    }

    /// Returns true once after a checkpoint has left the write of the identity file to the node.
    pub(crate) fn take_overdue_identity(&self) -> bool {
        self.identity.is_overdue.swap(false, Ordering::SeqCst)
    }

    /// The caller holds the lock `writing`.
    fn write_identity_on(&self, disk: &dyn Disk) -> io::Result<()> {
        let Some(mut record) = self.identity.record.lock().clone() else { return Ok(()) };
        // A provisional identity is tied to the current checkpoint, because the set may still return to the
        // legacy library [V7-48].
        let bound_to = if record.is_provisional { self.current_checkpoint() } else { None };
        record.checkpoint = checkpoint_fingerprint(disk, self.directory.path(), bound_to);
        self.directory.write_record_on(disk, &record)
    }
}

#[cfg(all(test, windows))]
mod tests;
