//! Opens a journal, and replaces its file when that is full.

use std::path::Path;
use std::sync::Arc;

use rsl_core_storage::{
    Disk, EarlierRuns, FullJournal, Journal, LockError, SpareJournal, set_damaged_journal_aside,
};

/// Opens a journal with files of `size` bytes. A new one takes its id from `random`. With `repairs`, a new one takes the place of a
/// damaged one.
///
/// # Errors
/// When somebody else uses the directory, or the disk fails.
pub fn open_journal(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    size: u64,
    repairs: bool,
    random: u64,
) -> Result<(Journal, EarlierRuns), LockError> {
    if repairs && let Some(damage) = set_damaged_journal_aside(&**disk, directory)? {
        tracing::error!(alert = true, "the journal is set aside: {damage}");
    }
    Journal::open_with_id(Arc::clone(disk), directory, size, (random >> 33) as u32)
}

/// Calls [`FullJournal::release`] while the journal continues. If that fails, it stops the replica whose log cannot be synced.
pub trait Releaser {
    /// Begins to release a file.
    fn begin(&mut self, full: FullJournal);

    /// Waits for the file of the last [`begin`](Self::begin). `None` if there is none, or it could not be released.
    fn finish(&mut self) -> Option<SpareJournal>;
}

/// If the file of the journal in `directory` is full, continues with another one while the logs with records in the full one are
/// synced. The file before that is used again. If a log cannot be synced, the full file stays: the next start of that replica needs it.
pub fn rotate_journal(journal: &mut Journal, directory: &Path, releaser: &mut impl Releaser) {
    if !journal.is_full() {
        return;
    }
    match journal.switch(releaser.finish()) {
        Ok(full) => releaser.begin(full),
        Err(error) => {
            tracing::warn!(%error, journal = %directory.display(), "no other journal file: this one grows");
            journal.grow();
        }
    }
}
