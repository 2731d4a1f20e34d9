//! What a node does when its directory is moved, or its files are deleted or damaged while it runs
//! [HARD-399] [XFER-56].
//!
//! The node has its directory checked in the background, and acts on the result:
//!
//! - If a file that a restart needs is lost, it starts a new log and gets a new checkpoint.
//! - If a file is damaged, it stops offering that file to other members.
//! - If the whole directory is deleted, it neither serves nor votes.
//! - If `rsl vouch` has left its marker file, it votes although the directory may lack data.
//! - If `rsl init` has left its mark, it may begin a new set.

use std::time::Duration;

use super::context::{Context, Turn};
use super::right_to_vote::IdentityState;
use super::{Action, MetadataWrite};
use crate::engine::{Event, FoundingSigns, Role, StopReason};
use crate::files::DirectoryCheck;
use crate::format::FileName;
use crate::storage::Whereabouts;
use crate::types::{Decree, Instant, RareBranch};

/// The normal interval between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(1500);
/// The interval between checks while the replica may be waiting for `rsl vouch` or `rsl init`.
const VOUCH_INTERVAL: Duration = Duration::from_millis(500);
/// A check of the files can also persist the application's progress. This is the minimum interval between
/// such checks.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);

/// The wait for a new checkpoint that replaces the lost files.
#[derive(Clone, Copy, Debug)]
struct FileRepair {
    /// The checkpoint that was current when the repair began.
    old_checkpoint: Option<Decree>,
}

#[derive(Debug, Default)]
pub(super) struct FileWatch {
    /// The start time of the last check.
    checked_at: Instant,
    /// The start time of the last check that persisted new progress of the application.
    progress_persisted_at: Option<Instant>,
    is_checking: bool,
    /// The missing files that the replica needs to restart.
    lost: Vec<FileName>,
    is_directory_deleted: bool,
    repair: Option<FileRepair>,
    /// A repair has begun since the replica started.
    has_repaired: bool,
    /// The engine was last told to offer something in place of a damaged file.
    has_substitute: bool,
}

impl FileWatch {
    pub(super) const fn has_lost(&self) -> bool {
        !self.lost.is_empty() || self.is_directory_deleted
    }

    pub(super) const fn is_repairing(&self) -> bool {
        self.repair.is_some()
    }

    /// Returns a message for the operator if the directory, or a file that a restart needs, has been deleted.
    pub(super) fn problem(&self) -> Option<String> {
        let names = || self.lost.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let what = if self.is_directory_deleted {
            "its directory was deleted while it runs: it neither serves nor votes".to_owned()
        } else if self.lost.is_empty() {
            return None;
        } else if self.is_repairing() {
            format!(
                "its files {} were deleted or cut while it runs: it starts another log and needs a new checkpoint, so do not stop it \
                 while its set serves",
                names()
            )
        } else {
            format!(
                "its files {} were deleted again, and it cannot restart without them or a later checkpoint",
                names()
            )
        };
        Some(format!("{what} (see docs/RECOVERY.md#deleted-files-or-a-replaced-volume)"))
    }

    /// Starts a background check of the files when one is due. Only one check runs at a time.
    pub(super) fn watch(
        &mut self,
        cx: &mut Context,
        identity: &IdentityState,
        turn: Turn<'_>,
        actions: &mut Vec<Action>,
    ) {
        let Turn { now, is_periodic, .. } = turn;
        let since_check = now.since(self.checked_at);
        let may_persist = self.progress_persisted_at.is_none_or(|at| now.since(at) >= PERSIST_INTERVAL);
        let persists_progress = may_persist && cx.state.service.execution_record.has_unwritten_progress();
        let is_routine_check = is_periodic && since_check >= CHECK_INTERVAL;
        let awaits_vouch =
            || !cx.metadata.is_vouched && (cx.core.must_relearn() || identity.belongs_to_no_set(&cx.core));
        let polls_for_vouch = || since_check >= VOUCH_INTERVAL && awaits_vouch();
        let is_due = is_routine_check || persists_progress || polls_for_vouch();
        let is_busy = self.is_checking || cx.metadata.is_unwritten();
        if !is_due || is_busy {
            return;
        }

        self.checked_at = now;
        self.is_checking = true;
        cx.metadata.has_used_vouch = false;
        if persists_progress {
            self.progress_persisted_at = Some(now);
        }
        actions.push(Action::CheckDirectory);
    }

    /// Handles an operator's `rsl vouch`. The command's marker is removed as soon as the member's log is
    /// complete.
    pub(super) fn take_vouch(cx: &mut Context) {
        let was_vouched = std::mem::replace(&mut cx.metadata.is_vouched, true);
        if !was_vouched && cx.core.must_relearn() {
            tracing::warn!(
                "an operator has vouched for this directory: it votes although it may lack something"
            );
            cx.events.insert(0, Event::Vouched);
        }
        cx.wants_links = true;
    }

    /// Passes on whether the directory is meant to begin a set [V7-69].
    pub(super) fn take_founding_signs(cx: &mut Context, signs: FoundingSigns) {
        cx.events.push(Event::FoundingSigns(Box::new(signs.clone())));
        cx.founding_signs = signs;
    }

    /// Handles the result of a check of the files. Returns whether the metadata files have to be written
    /// again.
    pub(super) fn take_check(
        &mut self,
        cx: &mut Context,
        now: Instant,
        check: Option<Box<DirectoryCheck>>,
        actions: &mut Vec<Action>,
    ) -> bool {
        self.is_checking = false;
        let Some(check) = check else { return false };
        let DirectoryCheck {
            place,
            lost,
            checkpoint,
            lacks_identity,
            is_vouched,
            founding_signs,
            free_space,
        } = *check;
        let path = cx.files.directory().path().display();
        match place {
            Err(error) => {
                let see = "docs/RECOVERY.md#deleted-files-or-a-replaced-volume";
                tracing::error!(alert = true, %path, %error, see, "the member directory is gone: the replica stops");
                actions.push(Action::Stop(StopReason::LogFailed(format!("{path}: {error}"))));
                return false;
            }
            Ok(Whereabouts::Moved) => cx.reports.tell_moved(now, &path),
            // The replica keeps running: after a restart it would find an empty directory, and the state in
            // memory may be the last copy.
            Ok(Whereabouts::Gone) if !self.is_directory_deleted => {
                self.is_directory_deleted = true;
                // This event makes the engine stop serving and voting, as for a diverged replica.
                cx.events.push(Event::Differs)
            }
            Ok(Whereabouts::Gone | Whereabouts::AtItsPath) => {}
        }
        if cx.settings.engine.spaces_checkpoints
            && let Some(free_space) = free_space
        {
            cx.events.push(Event::FreeSpace(free_space));
        }
        // The check may have seen a marker that this replica has used since.
        if is_vouched && !cx.metadata.has_used_vouch {
            FileWatch::take_vouch(cx);
        }
        if founding_signs != cx.founding_signs {
            FileWatch::take_founding_signs(cx, founding_signs);
        }
        self.withdraw_damaged_files(cx);

        // `lost` is out of date if another checkpoint has become current during the check.
        let is_current = !self.is_directory_deleted && checkpoint == cx.files.current_checkpoint();
        let mut renews_metadata = false;
        if is_current {
            // Whatever has deleted logs or checkpoints may have deleted the metadata files too.
            let has_begun_repair = self.repair_files(cx, lost);
            renews_metadata = has_begun_repair || lacks_identity;
        }
        if renews_metadata {
            cx.metadata.order(MetadataWrite::Renew);
            if let Some(mark) = cx.core.return_mark() {
                cx.metadata.order(MetadataWrite::Returning(Some(mark)));
            }
        }
        if let Some(problem) = self.problem() {
            cx.reports.tell_lost_files(now, &problem);
        }
        renews_metadata
    }

    fn withdraw_damaged_files(&mut self, cx: &mut Context) {
        if cx.files.take_need_for_new_log() {
            cx.events.push(Event::FilesDamaged);
        }
        // The event is repeated, because the engine drops its request for a checkpoint when a copy fails.
        let substitute = cx.files.substitute();
        if substitute.is_some() || self.has_substitute {
            cx.events.push(Event::Substitutes(substitute));
        }
        self.has_substitute = substitute.is_some();
    }

    /// Starts to replace the lost files if necessary, and returns whether it did. A loss of the newest log
    /// always starts a repair. A loss of checkpoints or older logs does so only once between restarts,
    /// because the service itself may be moving those files away.
    fn repair_files(&mut self, cx: &mut Context, lost: Vec<FileName>) -> bool {
        let checkpoint = cx.files.current_checkpoint();
        let newest_log = cx.files.index().files().last().map(|log| log.name);
        let is_newly_lost = |name: &FileName| !self.lost.contains(name);
        let has_lost_newest =
            newest_log.map(FileName::Log).is_some_and(|log| lost.contains(&log) && is_newly_lost(&log));
        let begins_repair = has_lost_newest || (!self.has_repaired && lost.iter().any(is_newly_lost));
        let has_lost_log = lost.iter().any(|name| matches!(name, FileName::Log(_)));
        if lost.is_empty() && !self.lost.is_empty() {
            tracing::warn!("a new checkpoint has replaced the deleted files");
        }

        if let Some(repair) = self.repair {
            let is_replaced = checkpoint != repair.old_checkpoint && !has_lost_log;
            if lost.is_empty() || is_replaced {
                self.repair = None;
            }
        }
        self.lost = lost;

        if begins_repair {
            RareBranch::FilesDeleted.reached();
            self.repair = Some(FileRepair { old_checkpoint: checkpoint });
            self.has_repaired = true;
            cx.events.push(Event::FilesDamaged);
        } else if self.is_repairing()
            && cx.core.role() == Role::Secondary
            && let Some(newest_log) = newest_log
        {
            // The newest log may contain decrees below the number in its file name [V7-21]. A restart still
            // needs a checkpoint that reaches that number.
            cx.events.push(Event::SaveCheckpoint(newest_log.previous()));
        }
        begins_repair
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        assert!(!self.is_repairing() || !self.lost.is_empty(), "a repair ends with the loss [HARD-399]");
        let is_gone = self.is_directory_deleted;
        assert!(!is_gone || cx.is_withdrawing(), "a replica without a directory does not vote [HARD-399]");
    }
}
