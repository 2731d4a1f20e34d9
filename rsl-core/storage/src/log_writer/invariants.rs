//! The invariants of the log writer. Only the simulator and this project's tests check them.

use super::{Batch, LogWriter, MAX_SINGLE_WRITES};
use crate::MemDisk;
use crate::format::{JournalKey, PAGE};
use crate::journal::Journal;
use crate::types::Decree;

#[doc(hidden)]
impl LogWriter {
    /// Checks the writer and its index, between any two calls. Touches no file.
    pub fn check_invariants(&self) {
        self.index.check_invariants();
        let newest = self.index.newest_first(0).expect("an index has a log");
        assert_eq!(newest.name, self.name, "the index covers the log that is written [STOR-28]");
        assert!(self.end.is_multiple_of(PAGE), "a log ends at a page boundary [STOR-81]");
        match (self.awaiting_journal.first(), self.awaiting_journal.last()) {
            (Some(first), Some(last)) => {
                assert!(newest.len < first.end, "no record is served before it is durable [STOR-19]");
                assert_eq!(self.end, last.end, "appending continues after the journaled records [STOR-22]");
            }
            _ => assert_eq!(self.end, newest.len, "appending continues after the served records [STOR-22]"),
        }
        if let Some(journaled) = &self.journaled_file {
            assert!(journaled.is_around(&self.file), "only the newest log depends on a journal [HARD-63]");
            assert!(!self.preallocation.is_zeroed(), "records without a sync go over no zeroes [DEC-20]");
        }
        if self.failed.is_some() {
            assert!(self.pending.is_empty(), "nothing is appended after a failure [PROTO-30]");
            return;
        }
        if self.preallocation.is_zeroed() {
            assert_eq!(self.pending.len(), self.pending_records, "one record per write over zeroes [DEC-20]");
            assert!(self.pending_records <= MAX_SINGLE_WRITES, "many records are appended together");
        } else {
            let is_one_write_per_file = self.pending.iter().skip(1).all(|batch| batch.new_log.is_some());
            assert!(is_one_write_per_file, "the records of one file share a sync");
        }
        for batch in &self.pending {
            batch.check_invariants();
        }
    }

    /// Checks the writer against the journal, after [`flush_into`](Self::flush_into) and before the commit.
    pub fn check_journaled(&self, journal: &Journal, key: JournalKey) {
        if self.awaiting_journal.is_empty() {
            return;
        }
        let handle = self.journaled_file.as_ref().expect("an unsynced log is synced when it ends [HARD-63]");
        journal.check_added(key, self.name, handle);
    }

    /// Checks the two newest files, after a successful flush. `first` names the log with which this writer
    /// began. The earlier ones may have been written by any program.
    pub fn check_files(&self, disk: &MemDisk, first: Decree) {
        assert!(self.pending.is_empty(), "a flush writes every appended record [STOR-19]");
        if let Some(previous) = self.index.newest_first(1)
            && (first..self.name).contains(&previous.name)
        {
            self.check_finished(disk, previous.name, previous.len);
        }
        let path = self.path(self.name);
        let state = disk.state();
        // Somebody may have deleted the file.
        let Some(&id) = state.names.get(&path) else { return };
        let file = &state.files[id];
        let size = file.live.len() as u64;
        assert_eq!(state.durable_names.get(&path), Some(&id), "the name of a log is durable [HARD-50]");
        assert!(self.journaled_file.is_some() || file.is_durable(), "a flushed record is durable [STOR-19]");
        assert!(size >= self.end, "a log holds all its records [STOR-22]");
        assert!(self.preallocation.is_zeroed() || size == self.end, "a log ends with a record [STOR-10]");
    }

    /// Checks the newest file, after a successful [`close`](Self::close).
    pub fn check_closed(&self, disk: &MemDisk) {
        if self.failed.is_none() {
            self.check_finished(disk, self.name, self.end);
        }
    }

    /// Checks a log that gets no more records. Its last one ends at `end`.
    fn check_finished(&self, disk: &MemDisk, name: Decree, end: u64) {
        let state = disk.state();
        let Some(&id) = state.names.get(&self.path(name)) else { return };
        let file = &state.files[id];
        assert_eq!(file.live.len() as u64, end, "a finished log ends with its last record [DEC-20]");
        assert!(file.is_durable(), "a finished log is durable without a journal [HARD-63]");
    }
}

impl Batch {
    fn check_invariants(&self) {
        assert!((self.bytes.len() as u64).is_multiple_of(PAGE), "records fill whole pages [STOR-10]");
        if let Some(name) = self.new_log {
            assert_eq!(
                self.votes.first(),
                Some(&(name, 0)),
                "a log begins with the vote of its name [STOR-83]"
            );
        }
        for [(decree, offset), (next, next_offset)] in self.votes.array_windows() {
            assert!(next_offset > offset, "records follow each other [STOR-10]");
            assert!(*next <= decree.next(), "votes leave out no decree [STOR-17]");
        }
    }
}
