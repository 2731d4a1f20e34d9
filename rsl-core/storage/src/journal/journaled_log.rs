//! A log file that both its replica and the journal sync.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::DiskFile;
use crate::format::ReadAt;

/// A log file on which every sync fails once one sync has failed.
///
/// Both the replica and the journal sync this file, but the operating system reports lost writes to only one of them. The other would then
/// assume that the log is durable, and discard the journal's copy of the entries [HARD-63].
pub(crate) struct JournaledLog {
    file: Arc<dyn DiskFile>,
    /// The error of the first failed sync. The mutex is held during each sync, so that no other sync can succeed before a failure is
    /// recorded.
    failure: Mutex<Option<String>>,
}

impl JournaledLog {
    pub(crate) fn around(file: &Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(JournaledLog { file: Arc::clone(file), failure: Mutex::default() })
    }
}

impl ReadAt for JournaledLog {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }
}

impl DiskFile for JournaledLog {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(earlier) = &*failure {
            return Err(io::Error::other(format!("an earlier sync failed: {earlier}")));
        }
        self.file.sync().inspect_err(|error| *failure = Some(error.to_string()))
    }
}
