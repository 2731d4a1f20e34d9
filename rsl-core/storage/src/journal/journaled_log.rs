//! A log file that both its replica and the journal sync.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::DiskFile;
use crate::format::ReadAt;

/// A log file on which every sync fails once one sync has failed.
///
/// Both the replica and the journal sync this file, but the operating system reports lost writes to only one
/// of them. The other would then assume that the log is durable, and discard the journal's copy of the
/// entries [HARD-63].
pub(crate) struct JournaledLog {
    /// `None` after [`close`](Self::close).
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    /// The error of the first failed sync. The mutex is held during each sync, so that no other sync can
    /// succeed before a failure is recorded.
    failure: Mutex<Option<String>>,
}

impl JournaledLog {
    pub(crate) fn around(file: &Arc<dyn DiskFile>) -> Arc<JournaledLog> {
        Arc::new(JournaledLog { file: Mutex::new(Some(Arc::clone(file))), failure: Mutex::default() })
    }

    /// Syncs and closes the file after its last write. On Windows, the journal's handle would keep the
    /// replica from deleting the log, and from opening it again.
    pub(crate) fn close(&self) {
        // The journal gets this result from its own sync.
        let _ = self.sync();
        *self.file.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Whether a sync of this handle is a sync of `file`.
    pub(crate) fn is_around(&self, file: &Arc<dyn DiskFile>) -> bool {
        self.file().is_ok_and(|own| Arc::ptr_eq(&own, file))
    }

    fn file(&self) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner).clone();
        file.ok_or_else(|| io::Error::other("the log is closed"))
    }
}

impl ReadAt for JournaledLog {
    fn size(&self) -> io::Result<u64> {
        self.file()?.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file()?.read_at(offset, into)
    }
}

impl DiskFile for JournaledLog {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file()?.write_at(offset, bytes)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.file()?.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(earlier) = &*failure {
            return Err(io::Error::other(format!("an earlier sync failed: {earlier}")));
        }
        // A file is synced when it is closed.
        let Ok(file) = self.file() else { return Ok(()) };
        file.sync().inspect_err(|error| *failure = Some(error.to_string()))
    }
}
