//! Reads promises from the old logs that the replay skips.

use super::Replay;
use crate::disk::OpenMode;
use crate::format::{FileName, LogScanner, Record};
use crate::outcome::{RestoreError, RestoreReason};
use crate::types::Decree;

/// Which of the logs that are not replayed are searched for promises.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PromiseScope {
    AllLogs,
    /// Only the newest log that has a record. This covers a legacy replica that restarted after its first
    /// checkpoint: it creates an empty log, and never reads the previous log again [HARD-371].
    NewestLog,
}

impl Replay<'_> {
    /// Raises the promised ballot from logs that are not replayed. A promise applies to all
    /// decrees [HARD-368]. Everything else in these logs is ignored [STOR-63].
    pub(super) fn read_promises(&mut self, logs: &[Decree], scope: PromiseScope) -> Result<(), RestoreError> {
        let promised_before = self.promised;
        for &name in logs.iter().rev() {
            let path = self.path.join(FileName::Log(name).to_string());
            let failed = |error| RestoreError::new(&path, RestoreReason::Io(error));
            let file = self.disk.open(&path, OpenMode::Read).map_err(failed)?;
            let mut has_records = false;
            let raise_promise = |_, record: &Record| {
                has_records = true;
                if !matches!(record, Record::Decision(_)) {
                    self.promised = self.promised.max(record.position().ballot);
                }
            };
            let mut scanner = LogScanner::new(&*file).map_err(failed)?;
            scanner.records_from(0, raise_promise).map_err(failed)?;
            if has_records && scope == PromiseScope::NewestLog {
                break;
            }
        }
        if self.promised > promised_before {
            self.promise_only_in_old_logs = true;
        }
        Ok(())
    }
}
