//! The log of a simulated replica: written directly, or made durable by a journal.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rsl_core_node::files::{Releaser, open_journal, rotate_journal};
use rsl_core_node::start::StartJournal;
use rsl_core_protocol::format::{JournalKey, JournalMark};
use rsl_core_protocol::types::Decree;
use rsl_core_storage::{
    Directory, Disk, EarlierRuns, FullJournal, Journal, LockError, LogWriteError, LogWriter, MemDisk,
    SpareJournal,
};

use super::process::JOURNAL;
use crate::plan::Plan;

/// The log of a process.
pub(crate) struct SimLog {
    log: LogWriter,
    journal: Option<(Arc<SimJournal>, JournalKey)>,
    /// The disk on which the files are checked. `None` for a legacy replica, whose restart is known to leave
    /// stale bytes in its log [HARD-367].
    checked_disk: Option<MemDisk>,
    /// The name of the log with which the process began.
    first: Decree,
}

impl SimLog {
    pub(crate) fn new(
        log: LogWriter,
        journal: Option<(Arc<SimJournal>, JournalKey)>,
        checked_disk: Option<MemDisk>,
    ) -> SimLog {
        log.check_invariants();
        let first = log.index().files().last().expect("a replica has a log").name;
        SimLog { log, journal, checked_disk, first }
    }

    pub(crate) const fn writer(&mut self) -> &mut LogWriter {
        &mut self.log
    }

    /// Makes the appended records durable.
    pub(crate) fn flush(&mut self) -> Result<(), LogWriteError> {
        self.log.check_invariants();
        let written = self.write();
        self.log.check_invariants();
        if written.is_ok()
            && let Some(disk) = &self.checked_disk
        {
            self.log.check_files(disk, self.first);
            if let Some((journal, _)) = &self.journal {
                journal.journal.lock().check_files(disk);
            }
        }
        written
    }

    fn write(&mut self) -> Result<(), LogWriteError> {
        let Some((journal, key)) = &self.journal else { return self.log.flush() };
        self.log.flush_into(&mut journal.journal.lock(), *key)?;
        self.log.check_invariants();
        self.log.check_journaled(&journal.journal.lock(), *key);
        journal
            .commit()
            .map_err(|error| LogWriteError { path: PathBuf::new(), reason: error.to_string() })?;
        self.log.journaled();
        Ok(())
    }

    /// Closes the log in an orderly stop.
    pub(crate) fn close(&mut self, directory: &Directory) -> io::Result<()> {
        self.log.close()?;
        if let Some(disk) = &self.checked_disk {
            self.log.check_closed(disk);
        }
        let Some((journal, key)) = &self.journal else { return Ok(()) };
        directory.leave_journal()?;
        journal.end_run(*key);
        Ok(())
    }
}

/// The journal of a process.
pub(crate) struct SimJournal {
    journal: Mutex<Journal>,
    earlier: Mutex<EarlierRuns>,
    releaser: Mutex<LateReleaser>,
}

impl SimJournal {
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        path: &Path,
        plan: &Plan,
        random: u64,
    ) -> Result<Arc<SimJournal>, LockError> {
        let size = plan.journal.expect("only a plan with a journal opens one");
        let (journal, earlier) = open_journal(disk, path, size, plan.repairs, random)?;
        Ok(Arc::new(SimJournal {
            journal: journal.into(),
            earlier: earlier.into(),
            releaser: Mutex::default(),
        }))
    }

    fn commit(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        let mut releaser = self.releaser.lock();
        journal.commit()?;
        rotate_journal(&mut journal, Path::new(JOURNAL), &mut *releaser);
        journal.check_invariants();
        releaser.failure.take().map_or(Ok(()), Err)
    }
}

impl StartJournal for SimJournal {
    fn with_earlier_runs<T>(&self, read: impl FnOnce(&mut EarlierRuns) -> T) -> T {
        read(&mut self.earlier.lock())
    }

    fn end_run(&self, key: JournalKey) {
        self.journal.lock().leave(key);
        // After a failure the next commit fails too, and that stops the replica.
        let _ = self.commit();
    }

    fn mark(&self, key: JournalKey, directory: &Path) -> io::Result<JournalMark> {
        Ok(self.journal.lock().mark(key, directory))
    }
}

/// Syncs the logs of a full journal file as late as possible: when the next journal file is full.
#[derive(Default)]
struct LateReleaser {
    full: Option<FullJournal>,
    failure: Option<io::Error>,
}

impl Releaser for LateReleaser {
    fn begin(&mut self, full: FullJournal) {
        self.full = Some(full);
    }

    fn finish(&mut self) -> Option<SpareJournal> {
        match self.full.take()?.release() {
            Ok(spare) => Some(spare),
            Err((_, error)) => {
                self.failure = Some(error);
                None
            }
        }
    }
}
