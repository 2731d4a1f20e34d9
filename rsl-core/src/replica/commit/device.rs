//! The two ways in which appended records become durable: a sync of the log file, or a commit of a journal.

use std::io;
use std::sync::Arc;

use super::log::Log;
use crate::engine::StopReason;
use crate::format::JournalKey;
use crate::runtime::{Journaled, OpenJournal};
use crate::storage::{Journal, LogWriteError, LogWriter};

/// Makes the batches of one log durable.
pub(crate) trait Device: Send + Sync {
    /// Makes the queued batches durable. An implementation calls [`Log::append_waiting`], and then calls
    /// [`Log::complete_write`] once the records are durable.
    fn commit(&self, log: &Arc<Log>);

    /// Whether `commit` returns at once, and a thread of the device does the work.
    fn has_writer(&self) -> bool {
        false
    }

    /// Called when the log is created.
    fn attach(&self, _: &Arc<Log>) {}

    /// Called after the log is closed and all its files are synced.
    fn detach(&self, _: &Log) -> io::Result<()> {
        Ok(())
    }
}

/// A `Device` that makes batches durable by syncing the log file.
pub(crate) struct FileDevice;

impl Device for FileDevice {
    fn commit(&self, log: &Arc<Log>) {
        log.append_waiting(LogWriter::flush);
        log.complete_write(Ok(()));
    }
}

/// Writes the log file without a sync, and commits a copy of the records to a journal.
pub(crate) struct JournalDevice {
    pub(crate) journal: Arc<OpenJournal>,
    /// Identifies the replica in the journal, until the replica stops.
    pub(crate) key: JournalKey,
}

impl Device for JournalDevice {
    fn commit(&self, log: &Arc<Log>) {
        self.journal.submit(self.key, Arc::clone(log) as _);
    }

    fn has_writer(&self) -> bool {
        self.journal.is_shared()
    }

    fn attach(&self, log: &Arc<Log>) {
        self.journal.enter(self.key, Arc::downgrade(log) as _);
    }

    fn detach(&self, log: &Log) -> io::Result<()> {
        log.files.directory().leave_journal()?;
        self.journal.leave(self.key);
        Ok(())
    }
}

impl Journaled for Log {
    fn add_to(&self, journal: &mut Journal, key: JournalKey) {
        self.append_waiting(|files| {
            files.flush_into(journal, key)?;
            if crate::CHECKS_INVARIANTS {
                files.check_invariants();
                files.check_journaled(journal, key);
            }
            Ok(())
        });
    }

    fn committed(&self, result: Result<(), &io::Error>) {
        self.complete_write(result.map_err(|error| LogWriteError {
            path: self.files.directory().path().to_owned(),
            reason: format!("its journal cannot be written: {error}"),
        }));
    }

    fn failed(&self, error: &io::Error) {
        self.shared.stop(StopReason::LogFailed(format!("the log cannot be synced: {error}")));
    }
}
