//! The log of a simulated replica: written directly, or made durable by a journal.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rsl_core_protocol::format::{JournalKey, Record};
use rsl_core_protocol::types::Decree;
use rsl_core_storage::{Directory, FullJournal, Journal, LogIndex, LogWriteError, LogWriter};

use super::rng::Rng;

/// The log of a process.
pub(super) struct SimLog {
    log: LogWriter,
    journal: Option<SimJournal>,
}

struct SimJournal {
    journal: Journal,
    key: JournalKey,
    /// The file before the present one. Its logs are synced when the present one is full.
    full: Option<FullJournal>,
}

impl SimLog {
    pub(super) fn new(
        mut log: LogWriter,
        journal: Option<Journal>,
        directory: &Directory,
        rng: &mut Rng,
    ) -> io::Result<SimLog> {
        let Some(journal) = journal else { return Ok(SimLog { log, journal: None }) };
        let mut key = JournalKey([0; 16]);
        key.0[..8].copy_from_slice(&rng.bits().to_le_bytes());
        directory.use_journal(&journal.mark(key, directory.path()))?;
        log.without_zeroes();
        Ok(SimLog { log, journal: Some(SimJournal { journal, key, full: None }) })
    }

    pub(super) const fn index(&self) -> &Arc<LogIndex> {
        self.log.index()
    }

    pub(super) fn append(&mut self, record: &Record, new_log: Option<Decree>) -> Result<(), LogWriteError> {
        self.log.append(record, new_log)
    }

    /// Makes the appended records durable.
    pub(super) fn flush(&mut self) -> Result<(), LogWriteError> {
        let Some(used) = &mut self.journal else { return self.log.flush() };
        self.log.flush_into(&mut used.journal, used.key)?;
        used.commit().map_err(|error| LogWriteError { path: PathBuf::new(), reason: error.to_string() })?;
        self.log.journaled();
        Ok(())
    }

    /// Ends the log in order.
    pub(super) fn close(&mut self, directory: &Directory) -> io::Result<()> {
        self.log.close()?;
        let Some(SimJournal { journal, key, .. }) = &mut self.journal else { return Ok(()) };
        directory.leave_journal()?;
        journal.leave(*key);
        journal.commit()
    }
}

impl SimJournal {
    fn commit(&mut self) -> io::Result<()> {
        self.journal.commit()?;
        if self.journal.is_full() {
            let spare =
                self.full.take().map(|full| full.release().map_err(|(_, error)| error)).transpose()?;
            self.full = Some(self.journal.switch(spare)?);
        }
        Ok(())
    }
}
