//! The invariants of the log index. Only the simulator and this project's tests check them.

use super::{IndexedLog, LogFile, LogIndex};
use crate::engine::LogFileInfo;
use crate::format::PAGE;
use crate::types::Decree;

/// How many of the newest offsets are checked. Checking all after every write would take quadratic time.
const CHECKED_OFFSETS: usize = 16;

impl LogIndex {
    /// Checks the index of a running replica. Touches no file.
    #[doc(hidden)]
    pub(crate) fn check_invariants(&self) {
        let files = self.read();
        let older = self.older();
        let newest = files.back().expect("at least one log stays [STOR-57]");
        assert!(matches!(newest.file, LogFile::Open(_)), "the newest log is open for writing [STOR-22]");
        let newest_offsets = &newest.offsets[newest.offsets.len().saturating_sub(CHECKED_OFFSETS)..];
        for [offset, next] in newest_offsets.array_windows() {
            assert!(offset < next, "a vote replaces those of the later decrees [V7-21]");
        }
        for log in older.iter().flatten() {
            assert!(!matches!(log.file, LogFile::Protected(..)), "a trimmed log can be deleted [STOR-57]");
        }

        let mut previous = None::<&IndexedLog>;
        let mut last_decree = None::<Decree>;
        for log in older.iter().flatten().chain(&*files) {
            log.check_invariants();
            if let Some(previous) = previous {
                // A log that is still empty may be begun again.
                let is_begun_again = previous.name == log.name && previous.end == 0;
                assert!(
                    previous.name < log.name || is_begun_again,
                    "a later log has a higher name [STOR-23]"
                );
            }
            if let Some(last) = log.last() {
                let has_gap = last_decree.replace(last).is_some_and(|before| log.first > before.next());
                assert!(!has_gap, "the served logs leave out no decree [STOR-17] [XFER-54]");
            }
            previous = Some(log);
        }
    }

    /// Describes the log that has `newer` logs after it.
    pub(crate) fn newest_first(&self, newer: usize) -> Option<LogFileInfo> {
        self.read().iter().nth_back(newer).map(IndexedLog::info)
    }
}

impl IndexedLog {
    fn check_invariants(&self) {
        assert!(self.end.is_multiple_of(PAGE), "whole records are served [HARD-61]");
        if let Some(offset) = self.offsets.last() {
            assert!(offset.is_multiple_of(PAGE), "a vote begins at a page boundary [STOR-10]");
            assert!(*offset < self.end, "an indexed vote is served [STOR-27]");
        }
    }
}
