//! What a node does when its files are deleted or its directory is replaced while it runs [HARD-399].

use std::time::Duration;

use super::{Action, Mark, ReplicaNode};
use crate::engine::{Consensus, Event, Role, StopReason};
use crate::format::{FileName, IDENTITY_FILE};
use crate::types::{Instant, RareBranch};

/// The time between two looks at the files.
const INTERVAL: Duration = Duration::from_millis(1500);

#[derive(Debug, Default)]
pub(super) struct Presence {
    look_at: Instant,
    /// The files that a restart would miss.
    lost: Vec<FileName>,
}

impl Presence {
    pub(super) const fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Why the replica could not restart.
    pub(super) fn problem(&self) -> Option<String> {
        self.has_lost().then(|| {
            let names: Vec<String> = self.lost.iter().map(ToString::to_string).collect();
            format!(
                "its files {} were deleted or cut while it runs: it starts another log and needs a new checkpoint, so do not stop it \
                 while its set serves (see docs/RECOVERY.md#deleted-files-or-a-replaced-volume)",
                names.join(", ")
            )
        })
    }
}

impl<C: Consensus> ReplicaNode<C> {
    /// Returns the reason if the replica has to stop.
    pub(super) fn check_files(&mut self, now: Instant, actions: &mut Vec<Action>) -> Option<StopReason> {
        if now < self.presence.look_at || self.identity.is_none() {
            return None;
        }
        self.presence.look_at = now + INTERVAL;
        let directory = self.files.directory();
        if let Err(error) = directory.reclaim() {
            tracing::error!(
                alert = true,
                path = %directory.path().display(),
                %error,
                see = "docs/RECOVERY.md#deleted-files-or-a-replaced-volume",
                "the member directory is gone: the replica stops"
            );
            return Some(StopReason::LogFailed(format!("{}: {error}", directory.path().display())));
        }
        let (had_lost, lost) = (self.presence.has_lost(), self.files.lost());
        let is_news = !lost.is_empty() && lost != self.presence.lost;
        self.presence.lost = lost;
        if is_news || directory.has_lost(IDENTITY_FILE, 0) {
            actions.push(Action::Mark(Mark::Renew));
            self.service.forget_written_repairs();
            actions.extend(self.core.return_mark().map(|mark| Action::Mark(Mark::Returning(Some(mark)))));
        }
        match self.presence.problem() {
            Some(problem) => self.reports.tell_lost_files(now, &problem),
            None if had_lost => tracing::warn!("a new checkpoint has replaced the deleted files"),
            None => {}
        }
        if is_news {
            RareBranch::FilesDeleted.reached();
            self.events.push(Event::FilesDamaged);
        } else if self.presence.has_lost() && self.core.role() == Role::Secondary {
            // The newest log may begin below its name [V7-21]. A start needs a checkpoint that reaches the name.
            let newest = self.files.index().files().last().map(|log| log.name.previous());
            self.events.extend(newest.map(Event::SaveCheckpoint));
        }
        None
    }
}
