//! The invariants of the journal. Only the simulator and this project's tests check them.

use std::ops::Bound::{Excluded, Unbounded};
use std::path::Path;
use std::sync::Arc;

use super::{Journal, JournaledLog};
use crate::MemDisk;
use crate::format::{BLOCK_ALIGNMENT, JournalBlock, JournalKey, journal_id};
use crate::types::Decree;

#[doc(hidden)]
impl Journal {
    /// Checks the journal after a commit or a switch, whether or not that has succeeded. Touches no file.
    pub fn check_invariants(&self) {
        assert!(self.has_failed || self.block.is_empty(), "a commit writes all that was added [STOR-19]");
        assert!(self.end.is_multiple_of(BLOCK_ALIGNMENT), "a block starts at a page boundary");
        assert!(self.end > 0, "the first block of a journal file holds its notes");
        assert_ne!(journal_id(self.number), 0, "a journal with notes has an id");
        assert_eq!(journal_id(self.next_number), journal_id(self.number), "a journal keeps its id");
        assert!(self.next_number > self.number, "the number of a journal file is never used again");
    }

    /// Checks the journal after it has got records of the log `name`, whose writer syncs through `handle`.
    pub(crate) fn check_added(&self, key: JournalKey, name: Decree, handle: &Arc<JournaledLog>) {
        assert!(!self.block.is_empty(), "a record without a sync is in the next block [STOR-19]");
        let synced = self.logs.get(&(key, name)).expect("a log is synced before its journal file is reused");
        let is_shared = std::ptr::addr_eq(Arc::as_ptr(synced), Arc::as_ptr(handle));
        assert!(is_shared, "the replica and the journal both learn of a failed sync [HARD-63]");
    }

    /// Checks the current file, after a commit or a switch.
    pub fn check_files(&self, disk: &MemDisk) {
        if self.has_failed {
            return;
        }
        let state = disk.state();
        let has_own_block = |bytes: &[u8], offset: u64| {
            let block = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..));
            block.and_then(JournalBlock::read_head).is_some_and(|(_, number)| number == self.number)
        };
        let names = state.durable_names.range::<Path, _>((Excluded(self.directory.as_path()), Unbounded));
        // An interrupted write or damage can leave the same number in another file, whose checksum is wrong.
        let current: Vec<_> = names
            .take_while(|(path, _)| path.starts_with(&self.directory))
            .map(|(_, &id)| &state.files[id])
            .filter(|file| has_own_block(&file.durable, 0))
            .collect();
        assert!(!current.is_empty(), "a restart finds the current journal file [HARD-50]");
        assert!(current.iter().any(|file| file.is_durable()), "a committed block is durable [STOR-19]");
        let overwrites = current.iter().all(|file| has_own_block(&file.durable, self.end));
        assert!(!overwrites, "the next block overwrites no committed one");
    }
}
