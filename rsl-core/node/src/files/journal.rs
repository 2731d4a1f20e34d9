//! Opens a journal, and rotates its file when the file is full.
//!
//! A *journal* is a file through which many replicas of a process make their log records durable with one
//! sync. A full file can be reused (is *released*) once those replicas' own logs are synced.

use std::path::Path;
use std::sync::Arc;

use rsl_core_storage::{
    Disk, EarlierRuns, FullJournal, Journal, LockError, SpareJournal, set_damaged_journal_aside,
};

/// Opens a journal with files of `size` bytes. A new journal takes its id from `random`. If `repairs` is
/// true, a damaged journal is set aside and replaced.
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

/// Calls [`FullJournal::release`] in the background. If a log cannot be synced, the implementation stops that
/// log's replica.
pub trait Releaser {
    /// Starts to release a full journal file in the background, which syncs the logs that have records in the
    /// file.
    fn begin(&mut self, full: FullJournal);

    /// Waits until the file passed to [`begin`](Self::begin) is released, and returns it for reuse. Returns
    /// `None` if no release was started, or if the release failed.
    fn finish(&mut self) -> Option<SpareJournal>;
}

/// If the journal's file is full, switches to another file, reusing the file from the previous rotation.
/// `releaser` then syncs the logs that have records in the full file. If a log cannot be synced, the full
/// file is kept until that log's replica restarts.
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
