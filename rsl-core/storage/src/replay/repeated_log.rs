//! Checks a log that begins with an already executed vote. Such a log may only repeat earlier logs.

use std::path::Path;

use super::Replay;
use crate::format::{LogScanner, ReadAt, Record};
use crate::outcome::{RestoreError, RestoreReason};

impl Replay<'_> {
    /// Checks the rest of a damaged log that duplicates earlier logs. Fails if any record after the damage is
    /// not a duplicate [HARD-374].
    pub(super) fn check_repeated_tail<S: ReadAt + ?Sized>(
        &self,
        path: &Path,
        offset: u64,
        scanner: &mut LogScanner<'_, S>,
    ) -> Result<(), RestoreError> {
        let mut result = Ok(());
        let check = |record_offset, record: &Record| {
            if result.is_ok() {
                result = self
                    .check_repeated_record(record)
                    .map_err(|reason| RestoreError::at(path, record_offset, reason));
            }
        };
        scanner
            .records_from(offset, check)
            .map_err(|error| RestoreError::at(path, offset, RestoreReason::Io(error)))?;
        result
    }

    /// Checks a record in a log that duplicates an earlier log. A record that the replayed state already
    /// includes is skipped, as in the legacy library. A new record is an error.
    pub(super) fn check_repeated_record(&self, record: &Record) -> Result<(), RestoreReason> {
        let found = record.position();
        let is_known = match record {
            Record::Prepare(_) => true,
            Record::Vote(vote) => found == self.accepted.position() && vote.same_value(&self.accepted),
            Record::Decision(_) => false,
        };
        if is_known || found.decree <= self.executed {
            return Ok(());
        }
        Err(RestoreReason::Gap { expected: self.accepted.decree().next(), found })
    }
}
