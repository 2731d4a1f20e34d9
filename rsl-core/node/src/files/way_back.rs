//! Keeps the files with which an operator can roll back an upgrade of the service (the *way back*) [V7-63].
//!
//! Suppose that this member already runs version 2 of the service, and the set is still at version 1. A build
//! of version 1 refuses the checkpoints that this member saves now. So the member keeps its newest checkpoint
//! that version 1 can load (the *rollback checkpoint*), and all logs after it. It also offers these files to
//! members that catch up, because those may still run version 1. If there is no such checkpoint, the way back
//! is the whole log.
//!
//! After a rollback, version 1 skips the checkpoints of version 2 at its start. They are then called
//! *withdrawn*.

use std::sync::atomic::Ordering;

use rsl_core_protocol::engine::CheckpointInfo;
use rsl_core_protocol::format::FileName;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::LogRange;
use rsl_core_storage::{CheckpointReader, Listing};

use super::Files;
use crate::service_data::saved_by;
use crate::shared::NodeState;

#[derive(Clone, Copy, Debug)]
pub(super) struct WayBack {
    /// The application version that the set has agreed on. A rollback returns to this version.
    version: u32,
    /// The newest checkpoint that every build of `version` can load.
    pub(super) checkpoint: Option<CheckpointInfo>,
}

/// Whether logs of this size have taken half of the room that they can have. That room ends at the `reserve`,
/// where they are deleted. A second reserve is the margin for a disk that was nearly full from the start.
const fn have_taken_half(logs: u64, free: u64, reserve: u64) -> bool {
    free.saturating_sub(reserve.saturating_mul(2)) < logs
}

impl Files {
    /// Records whether only an operator can let the set rise to the version of this build.
    pub(crate) fn note_held_version(&self, is_held: bool) {
        self.is_version_held.store(is_held, Ordering::Relaxed);
    }

    /// Raises an alert while there is still time to end a hold of the version. Blocks on disk I/O.
    pub(super) fn alert_about_kept_logs(&self) {
        if !self.is_version_held.load(Ordering::Relaxed) {
            return;
        }
        let Ok(free) = self.directory.free_space() else { return };
        let Ok(listing) = Listing::read(&**self.directory.disk(), self.directory.path()) else { return };
        let logs = listing.logs.iter().map(|log| listing.size(FileName::Log(*log))).sum();
        if have_taken_half(logs, free, self.settings.reserve) {
            tracing::warn!(
                alert = true,
                logs,
                free,
                see = "docs/RECOVERY.md#a-held-version-fills-a-disk",
                "the logs that are kept until the upgrade is finished are filling the disk"
            );
        }
    }

    /// Keeps the files that a rollback to this version of the service needs. With `None`, old files are
    /// deleted as usual.
    pub(crate) fn keep_way_back(&self, version: Option<u32>) {
        let known = &mut *self.way_back.lock();
        let checkpoint = known.and_then(|known| known.checkpoint);
        *known = version.map(|version| WayBack { version, checkpoint });
    }

    pub(crate) fn keeps_way_back(&self) -> bool {
        self.way_back.lock().is_some()
    }

    /// Finds the rollback checkpoint again, after files were added or deleted. Blocks on disk I/O.
    pub(crate) fn find_way_back(&self) {
        let Some(WayBack { version, .. }) = *self.way_back.lock() else { return };
        let disk = &**self.directory.disk();
        let path = self.directory.path();
        let Ok(listing) = Listing::read(disk, path) else { return };
        let suits_rollback = |decree: Decree| {
            let reader = CheckpointReader::open(disk, &self.checkpoint_path(decree));
            reader.is_ok_and(|mut state| saved_by(&mut state).is_ok_and(|build| build <= version))
        };
        for &decree in listing.checkpoints.iter().rev() {
            let is_known = self.way_back_checkpoint() == Some(decree);
            // Do not reread the current rollback checkpoint. Otherwise a read error would make it eligible
            // for deletion.
            if is_known || suits_rollback(decree) {
                let size = listing.size(FileName::Checkpoint(decree));
                return self.set_way_back(Some(CheckpointInfo { decree, size }));
            }
        }
        self.set_way_back(None);
    }

    /// Stops offering the rollback checkpoint and its logs if somebody has deleted them. Otherwise a peer
    /// would keep requesting them instead of the newest checkpoint.
    pub(super) fn check_way_back(&self) {
        if self.offered().is_none() {
            return;
        }
        self.forget_deleted_logs();
        let name = self.way_back_checkpoint().map(FileName::Checkpoint);
        if name.is_some_and(|name| self.directory.has_lost(&name.to_string(), 0)) {
            self.find_way_back();
        }
    }

    /// Whether a build with the version of the set could start on this directory. `None` if no rollback is
    /// possible anyway.
    pub(crate) fn has_way_back(&self) -> Option<bool> {
        let WayBack { checkpoint, .. } = (*self.way_back.lock())?;
        // The replica itself runs on these files, even if it has no log to offer yet.
        let is_current = checkpoint.map(|info| info.decree) == self.current_checkpoint();
        Some(is_current || self.offered().is_some())
    }

    /// Raises an alert if the version is held for a rollback of which this member is not capable.
    /// Blocks on disk I/O.
    pub(super) fn alert_about_missing_way_back(&self, state: &NodeState) {
        // An earlier build opens a store as it is. A member that still catches up may not have reached the
        // version of the set, which decides what checkpoint it needs.
        let needs_way_back =
            state.service.is_version_at_its_hold() && !state.stored.is_on() && !state.progress.lacks_state();
        let is_missing = || needs_way_back && self.has_way_back() == Some(false);
        if is_missing() && !self.cannot_go_back() {
            // The version of the set may have risen since the last search.
            self.find_way_back();
        }
        let is_missing = is_missing();
        let was_missing = self.cannot_go_back.swap(is_missing, Ordering::Relaxed);
        if is_missing && !was_missing {
            tracing::error!(
                alert = true,
                see = "docs/RECOVERY.md#a-member-cannot-go-back",
                "the upgrade is not finished, but this member cannot go back to the earlier build: it has no \
                 checkpoint of that build with all later logs. Keep the directories of the members without this alert"
            );
        }
    }

    /// Whether the alert about a missing way back is in force.
    pub(crate) fn cannot_go_back(&self) -> bool {
        self.cannot_go_back.load(Ordering::Relaxed)
    }

    /// Frees disk space by deleting one withdrawn checkpoint. Returns false if none can be deleted.
    ///
    /// The newest skipped checkpoint always stays. The operator may install the newer build again, and the
    /// checkpoint's header may be the only record of a ballot that this member has promised.
    pub(super) fn delete_withdrawn_checkpoint(&self) -> bool {
        let Some((_newest, older)) = self.checkpoints_skipped_at_startup.split_last() else { return false };
        let disk = &**self.directory.disk();
        for &decree in older.iter().filter(|decree| Some(**decree) > self.current_checkpoint()) {
            let path = self.checkpoint_path(decree);
            // A checkpoint that names no version was skipped for another reason than a rollback.
            let names_version = CheckpointReader::open(disk, &path)
                .is_ok_and(|mut state| saved_by(&mut state).is_ok_and(|build| build > 0));
            if names_version && disk.try_remove(&path).is_ok() {
                tracing::warn!(path = %path.display(), "the disk is nearly full: an old file was deleted early");
                return disk.sync_dir(self.directory.path()).is_ok();
            }
        }
        false
    }

    pub(super) fn set_way_back(&self, checkpoint: Option<CheckpointInfo>) {
        if let Some(known) = &mut *self.way_back.lock() {
            known.checkpoint = checkpoint;
        }
    }

    pub(super) fn way_back_checkpoint(&self) -> Option<Decree> {
        Some((*self.way_back.lock())?.checkpoint?.decree)
    }

    /// Returns the rollback checkpoint and its logs, which this replica offers to other members instead of
    /// the newest checkpoint. Returns `None` if one of these files is damaged, or the logs do not reach back
    /// to the checkpoint.
    pub(crate) fn offered(&self) -> Option<LogRange> {
        let way_back = (*self.way_back.lock())?;
        // Without a rollback checkpoint, the way back is the whole log.
        let no_checkpoint = CheckpointInfo { decree: Decree::ZERO, size: 0 };
        let CheckpointInfo { decree, size } = way_back.checkpoint.unwrap_or(no_checkpoint);
        if self.is_damaged(FileName::Checkpoint(decree)) || self.has_damage_from(decree.next()) {
            return None;
        }
        let first = self.index.first_served().filter(|first| *first <= decree.next())?;
        // Offer only the entries after the checkpoint, because older logs may hold entries that were never
        // committed.
        let min_decree_in_log = if decree == Decree::ZERO { first } else { decree.next() };
        Some(LogRange { min_decree_in_log, checkpointed_decree: decree, checkpoint_size: size })
    }
}

#[cfg(test)]
mod tests {
    use super::have_taken_half;

    #[test]
    fn the_alert_comes_long_before_the_kept_logs_are_deleted() {
        let reserve = 64;
        for (logs, free, expected) in [(400, 600, false), (500, 500, true), (1, 128, true), (1, 10, true)] {
            assert_eq!(have_taken_half(logs, free, reserve), expected, "{logs} of logs, {free} free");
        }
    }
}
