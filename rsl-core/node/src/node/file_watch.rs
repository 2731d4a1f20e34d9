//! What a node does when its directory is moved, or its files are deleted or damaged while it runs
//! [HARD-399] [XFER-56].
//!
//! The node has its directory checked in the background, and acts on the result:
//!
//! - If a file that a restart needs is lost, it starts a new log and gets a new checkpoint.
//! - If a file is damaged, it stops offering that file to other members.
//! - If the whole directory is deleted, it neither serves nor votes.
//! - If `rsl vouch` has left its marker file, it votes although the directory may lack data.

use std::time::Duration;

use super::context::{Context, Turn};
use super::right_to_vote::IdentityState;
use super::{Action, MetadataWrite};
use crate::engine::{Event, Role, StopReason};
use crate::files::DirectoryCheck;
use crate::format::FileName;
use crate::storage::Whereabouts;
use crate::types::{Decree, Instant, RareBranch};

/// The normal interval between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(1500);
/// The interval between checks while the replica may be waiting for `rsl vouch`.
const VOUCH_INTERVAL: Duration = Duration::from_millis(500);
/// A check of the files can also persist the application's progress. This is the minimum interval between
/// such checks.
const NOTE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct FileWatch {
    /// The start time of the last check.
    checked_at: Instant,
    /// The start time of the last check that persisted new progress of the application.
    noted_at: Option<Instant>,
    is_checking: bool,
    /// The missing files that the replica needs to restart.
    lost: Vec<FileName>,
    /// The whole directory was deleted.
    is_gone: bool,
    /// `Some` while the replica waits for a new checkpoint to replace the lost files. Holds the checkpoint
    /// that was current when the repair began.
    repairs_after: Option<Option<Decree>>,
    /// A repair has begun since the replica started.
    has_repaired: bool,
    /// The engine was last told to offer something in place of a damaged file.
    has_substitute: bool,
}

impl FileWatch {
    pub(super) const fn has_lost(&self) -> bool {
        !self.lost.is_empty() || self.is_gone
    }

    pub(super) const fn is_repairing(&self) -> bool {
        self.repairs_after.is_some()
    }

    /// Returns a message for the operator if the directory, or a file that a restart needs, has been deleted.
    pub(super) fn problem(&self) -> Option<String> {
        let names = || self.lost.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let what = match self.repairs_after {
            _ if self.is_gone => {
                "its directory was deleted while it runs: it neither serves nor votes".to_owned()
            }
            _ if self.lost.is_empty() => return None,
            Some(_) => format!(
                "its files {} were deleted or cut while it runs: it starts another log and needs a new checkpoint, so do not stop it \
                 while its set serves",
                names()
            ),
            None => format!(
                "its files {} were deleted again, and it cannot restart without them or a later checkpoint",
                names()
            ),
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
        let since = now.since(self.checked_at);
        let has_news = self.noted_at.is_none_or(|at| now.since(at) >= NOTE_INTERVAL)
            && cx.state.service.execution_record.has_news();
        let awaits_vouch =
            || !cx.metadata.is_vouched && (cx.core.must_relearn() || identity.is_adrift(&cx.core));
        let is_wanted = (is_periodic && since >= CHECK_INTERVAL)
            || has_news
            || (since >= VOUCH_INTERVAL && awaits_vouch());
        if is_wanted && !self.is_checking && !cx.metadata.is_unwritten() {
            self.checked_at = now;
            self.is_checking = true;
            cx.metadata.has_used_vouch = false;
            self.noted_at = has_news.then_some(now).or(self.noted_at);
            actions.push(Action::CheckDirectory);
        }
    }

    /// Handles an operator's `rsl vouch`. The command's marker is removed as soon as the member's log is
    /// complete.
    pub(super) fn take_vouch(cx: &mut Context) {
        if !std::mem::replace(&mut cx.metadata.is_vouched, true) && cx.core.must_relearn() {
            tracing::warn!(
                "an operator has vouched for this directory: it votes although it may lack something"
            );
            cx.events.insert(0, Event::Vouched);
        }
        cx.wants_links = true;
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
        let Some(DirectoryCheck { place, lost, checkpoint, lacks_identity, is_vouched, free_space }) =
            check.map(|check| *check)
        else {
            return false;
        };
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
            Ok(Whereabouts::Gone) if !std::mem::replace(&mut self.is_gone, true) => {
                cx.events.push(Event::Differs)
            }
            Ok(Whereabouts::Gone | Whereabouts::AtItsPath) => {}
        }
        if cx.settings.engine.spaces_checkpoints {
            cx.events.extend(free_space.map(Event::FreeSpace));
        }
        if is_vouched && !cx.metadata.has_used_vouch {
            FileWatch::take_vouch(cx);
        }
        self.withdraw_damaged_files(cx);
        // `lost` is out of date if another checkpoint has become current during the check.
        let is_current = !self.is_gone && checkpoint == cx.files.current_checkpoint();
        let renews = is_current && (self.repair_files(cx, lost) || lacks_identity);
        if renews {
            cx.metadata.order(MetadataWrite::Renew);
            if let Some(mark) = cx.core.return_mark() {
                cx.metadata.order(MetadataWrite::Returning(Some(mark)));
            }
        }
        if let Some(problem) = self.problem() {
            cx.reports.tell_lost_files(now, &problem);
        }
        renews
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
        // The newest log may contain decrees below the number in its file name [V7-21]. A restart still needs
        // a checkpoint that reaches that number.
        let newest = cx.files.index().files().last().map(|log| log.name);
        let is_news = |name: &FileName| !self.lost.contains(name);
        let has_lost_newest =
            newest.map(FileName::Log).is_some_and(|log| lost.contains(&log) && is_news(&log));
        let begins = has_lost_newest || (!self.has_repaired && lost.iter().any(is_news));
        let has_lost_log = lost.iter().any(|name| matches!(name, FileName::Log(_)));
        if lost.is_empty() && !self.lost.is_empty() {
            tracing::warn!("a new checkpoint has replaced the deleted files");
        }
        // A repair ends when nothing is missing, or when there is a new checkpoint and no log is missing.
        self.repairs_after.take_if(|before| lost.is_empty() || (*before != checkpoint && !has_lost_log));
        self.lost = lost;
        if begins {
            RareBranch::FilesDeleted.reached();
            self.repairs_after = Some(checkpoint);
            self.has_repaired = true;
            cx.events.push(Event::FilesDamaged);
        } else if self.is_repairing() && cx.core.role() == Role::Secondary {
            cx.events.extend(newest.map(|name| Event::SaveCheckpoint(name.previous())));
        }
        begins
    }
}
