//! Deletes obsolete checkpoints and logs [STOR-55] [STOR-56].
//!
//! A checkpoint is named after its last decree, and a log after its first. A checkpoint *covers* a log if it
//! includes all decrees of that log. Normally the settings say how many files to keep. When the disk is
//! nearly full, the oldest files go early, as far as a restart can do without them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::checkpoint_writer::{SAVED_BY, state_prefix};
use super::directory::{Directory, Listing};
use super::disk::Disk;
use crate::format::{FileName, copy_mark};
use crate::types::Decree;

/// How many checkpoints and log files to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of checkpoint files to keep, at least 1. Legacy: m_maxCheckpoints, default 4.
    pub max_checkpoints: usize,
    /// The number of log files to keep, at least 1. Older logs are deleted only if every checkpoint covers
    /// them. Legacy: m_maxLogs, default 10.
    pub max_logs: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Retention { max_checkpoints: 4, max_logs: 10 }
    }
}

/// A file that could not be deleted. The replica only reports it [STOR-58].
#[derive(Debug)]
pub struct DeleteError {
    /// The file.
    pub path: PathBuf,
    /// The error of the system.
    pub error: io::Error,
}

/// Selects the files that can be deleted. The decrees of all files are given in ascending order.
#[must_use]
pub(crate) fn superfluous(checkpoints: &[Decree], logs: &[Decree], retention: Retention) -> Vec<FileName> {
    let surplus = checkpoints.len().saturating_sub(retention.max_checkpoints.max(1));
    let mut names: Vec<_> = checkpoints[..surplus].iter().copied().map(FileName::Checkpoint).collect();
    // This is the oldest checkpoint before the deletions, because a restart from it must find its log.
    if let Some(oldest) = checkpoints.first() {
        let surplus = logs.len().saturating_sub(retention.max_logs.max(1));
        // A log is named after its first decree, so the next log's name shows where it ends.
        let covered = logs.windows(2).take(surplus).take_while(|pair| pair[1] <= oldest.next());
        names.extend(covered.map(|pair| FileName::Log(pair[0])));
    }

    let newest =
        [checkpoints.last().copied().map(FileName::Checkpoint), logs.last().copied().map(FileName::Log)];
    assert!(
        !newest.iter().flatten().any(|name| names.contains(name)),
        "a start needs the newest files [STOR-55]"
    );
    names
}

/// Returns the oldest log to keep: `needed`, or the newest non-empty log if that is older. If no log record
/// were left, a restarting replica would conclude that it has lost its logs [HARD-398].
fn oldest_log_to_keep(listing: &Listing, needed: Decree) -> Decree {
    let used = listing.logs.iter().rev().find(|log| listing.size(FileName::Log(**log)) > 0);
    used.map_or(needed, |used| needed.min(*used))
}

impl Directory {
    /// Like [`retain_from`](Self::retain_from), for use when nothing reads the logs that the checkpoints
    /// cover.
    #[cfg(test)]
    pub(crate) fn retain(&self, retention: Retention) -> Vec<DeleteError> {
        self.retain_from(retention, Decree(u64::MAX))
    }

    /// Deletes obsolete files. Call this after a new checkpoint is durable. The log `needed` and all later
    /// logs are kept, because the new checkpoint may have been copied from another member, and the
    /// application may not have reached its decree yet.
    ///
    /// # Errors
    /// This function does not fail. It returns the files that could not be deleted or
    /// listed [STOR-58] [HARD-362].
    pub(crate) fn retain_from(&self, retention: Retention, needed: Decree) -> Vec<DeleteError> {
        self.retain_slowly(retention, needed, &mut || {})
    }

    /// Like [`retain_from`](Self::retain_from), and calls `pause` after each file.
    pub(crate) fn retain_slowly(
        &self,
        retention: Retention,
        needed: Decree,
        pause: &mut dyn FnMut(),
    ) -> Vec<DeleteError> {
        self.retain_beside(retention, needed, &[], pause)
    }

    /// Like [`retain_slowly`](Self::retain_slowly), but keeps the checkpoints in `lent`, which other members
    /// are still copying.
    pub fn retain_beside(
        &self,
        retention: Retention,
        needed: Decree,
        lent: &[Decree],
        pause: &mut dyn FnMut(),
    ) -> Vec<DeleteError> {
        let listing = match Listing::read(&*self.disk, self.path()) {
            Ok(listing) => listing,
            Err(error) => return vec![DeleteError { path: self.path().to_owned(), error }],
        };
        let names = superfluous(&listing.checkpoints, &listing.logs, retention);
        let needed = oldest_log_to_keep(&listing, needed);
        // Delete a copied checkpoint's marker file only if an earlier clean-up has durably deleted all logs
        // before that checkpoint. Always keep the newest checkpoint's marker, because it also records that
        // the checkpoint has been used [V7-48].
        let is_obsolete_mark = |mark: &Decree| {
            let precedes_all_logs = listing.logs.first().is_some_and(|oldest| oldest > mark);
            precedes_all_logs && listing.checkpoints.last() != Some(mark)
        };
        let is_in_use = |name: &FileName| match name {
            FileName::Log(log) => *log >= needed,
            FileName::Checkpoint(decree) => lent.contains(decree),
        };
        let files = names.into_iter().filter(|name| !is_in_use(name)).map(|name| self.file(name));
        let marks =
            listing.copy_marks().filter(is_obsolete_mark).map(|mark| self.path().join(copy_mark(mark)));

        let mut errors = Vec::new();
        for path in files.chain(marks) {
            match self.disk.try_remove(&path) {
                Ok(()) => pause(),
                Err(error) => errors.push(DeleteError { path, error }),
            }
        }
        errors
    }

    /// Deletes the oldest files, whatever the retention settings say, until `wanted` bytes are free. The
    /// checkpoint `current`, later ones, and the logs from `needed` on stay. Returns false if not enough
    /// space can be freed.
    pub fn make_room(&self, wanted: u64, current: Option<Decree>, needed: Decree) -> bool {
        // A file system that does not report its free space is taken to have enough.
        while self.free_space().is_ok_and(|free| free < wanted) {
            let Some(name) = current.and_then(|current| self.next_to_delete(current, needed)) else {
                return false;
            };
            let path = self.file(name);
            // Sync each deletion. Otherwise a deleted checkpoint could reappear after a power failure,
            // without the logs that are deleted next.
            match self.disk.try_remove(&path).and_then(|()| self.disk.sync_dir(self.path())) {
                Ok(()) => {
                    tracing::warn!(path = %path.display(), "the disk is nearly full: an old file was deleted early")
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(_) => return false,
            }
        }
        true
    }

    /// The next file to delete: a log that no checkpoint needs, or else the oldest checkpoint.
    fn next_to_delete(&self, current: Decree, needed: Decree) -> Option<FileName> {
        let listing = Listing::read(&*self.disk, self.path()).ok()?;
        // Without the current checkpoint, the older files are all that a restart has.
        if !listing.checkpoints.contains(&current) {
            return None;
        }
        let oldest = *listing.checkpoints.first()?;
        let covered_logs =
            superfluous(&[oldest], &listing.logs, Retention { max_checkpoints: 1, max_logs: 1 });
        let needed = oldest_log_to_keep(&listing, needed);
        match covered_logs.first() {
            Some(&FileName::Log(log)) if log < needed => Some(FileName::Log(log)),
            _ if oldest < current => Some(FileName::Checkpoint(oldest)),
            _ => None,
        }
    }

    /// Frees disk space before startup, by deleting the oldest files until `wanted` bytes are free. Keeps two
    /// intact checkpoints and their logs, because the application may reject the newer checkpoint. Ignores
    /// errors, because startup will hit and report the same errors.
    pub fn make_room_to_start(disk: &Arc<dyn Disk>, path: &Path, wanted: u64) {
        let lacks_space = disk.free_space(path).is_ok_and(|free| free < wanted);
        if !lacks_space {
            return;
        }
        let Ok(directory) = Directory::lock(Arc::clone(disk), path) else { return };
        let is_usable = |decree: &Decree| {
            let open = || CheckpointReader::open(&**disk, &directory.file(FileName::Checkpoint(*decree)));
            // Do not count a checkpoint that was saved during an upgrade. The service may have been rolled
            // back to an earlier build, which would refuse that checkpoint [V7-63].
            let suits_every_build = open().is_ok_and(|state| !state_prefix(state).starts_with(SAVED_BY));
            let is_intact = || open().is_ok_and(|mut state| io::copy(&mut state, &mut io::sink()).is_ok());
            suits_every_build && is_intact()
        };
        let checkpoints = Listing::read(&**disk, path).unwrap_or_default().checkpoints;
        if checkpoints.len() > 1 {
            let mut usable = checkpoints.into_iter().rev().filter(is_usable);
            let newest = usable.next();
            let second = usable.next();
            let oldest_kept_checkpoint = second.or(newest);
            // Without a second usable checkpoint, the replica may need every log.
            let oldest_needed_log = second.map_or(Decree::ZERO, Decree::next);
            directory.make_room(wanted, oldest_kept_checkpoint, oldest_needed_log);
        }
    }
}
