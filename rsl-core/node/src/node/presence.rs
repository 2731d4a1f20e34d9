//! What a node does when its directory is moved, or its files are deleted while it runs [HARD-399].

use std::time::Duration;

use super::{Action, Mark, ReplicaNode};
use crate::engine::{Consensus, Event, Role, StopReason};
use crate::files::Sight;
use crate::format::FileName;
use crate::storage::Whereabouts;
use crate::types::{Decree, Instant, RareBranch};

/// The time between two looks at the files: as a rule, while an operator may vouch, and while the application makes progress.
const INTERVAL: Duration = Duration::from_millis(1500);
const VOUCH_INTERVAL: Duration = Duration::from_millis(500);
const NOTE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Presence {
    /// When the last look has begun, and the last one with news of the application.
    looked_at: Instant,
    noted_at: Option<Instant>,
    is_looking: bool,
    /// The files that a restart would miss.
    lost: Vec<FileName>,
    is_gone: bool,
    /// A checkpoint is wanted in their place, and this was the newest one when that began.
    repairs_after: Option<Option<Decree>>,
    has_repaired: bool,
}

impl Presence {
    pub(super) const fn has_lost(&self) -> bool {
        !self.lost.is_empty() || self.is_gone
    }

    pub(super) const fn is_repairing(&self) -> bool {
        self.repairs_after.is_some()
    }

    /// Why the replica could not restart.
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
}

impl<C: Consensus> ReplicaNode<C> {
    /// Has the files looked at beside the loop, one look at a time.
    pub(super) fn watch_files(&mut self, now: Instant, is_due: bool, actions: &mut Vec<Action>) {
        let (presence, Some(identity)) = (&mut self.presence, &self.identity) else { return };
        let since = now.since(presence.looked_at);
        let has_news = presence.noted_at.is_none_or(|at| now.since(at) >= NOTE_INTERVAL)
            && self.state.service.breadcrumb.has_news();
        let awaits_word =
            || !self.marks.is_vouched && (self.core.must_relearn() || identity.is_adrift(&self.core));
        let is_wanted =
            (is_due && since >= INTERVAL) || has_news || (since >= VOUCH_INTERVAL && awaits_word());
        if is_wanted && !presence.is_looking && !self.marks.are_unwritten() {
            (presence.looked_at, presence.is_looking, self.marks.has_used_word) = (now, true, false);
            presence.noted_at = has_news.then_some(now).or(presence.noted_at);
            actions.push(Action::Look);
        }
    }

    /// An operator has vouched for the directory. The word is removed again if that is sound.
    pub(super) fn take_vouch(&mut self) {
        if !std::mem::replace(&mut self.marks.is_vouched, true) && self.core.must_relearn() {
            tracing::warn!(
                "an operator has vouched for this directory: it votes although it may lack something"
            );
            self.events.insert(0, Event::Vouched);
        }
        self.wants_links = true;
    }

    pub(super) fn take_sight(&mut self, now: Instant, sight: Option<Box<Sight>>, actions: &mut Vec<Action>) {
        self.presence.is_looking = false;
        let Some(Sight { place, lost, checkpoint, lacks_identity, is_vouched }) = sight.map(|sight| *sight)
        else {
            return;
        };
        let path = self.files.directory().path().display();
        match place {
            Err(error) => {
                let see = "docs/RECOVERY.md#deleted-files-or-a-replaced-volume";
                tracing::error!(alert = true, %path, %error, see, "the member directory is gone: the replica stops");
                return actions.push(Action::Stop(StopReason::LogFailed(format!("{path}: {error}"))));
            }
            Ok(Whereabouts::Moved) => self.reports.tell_moved(now, &path),
            // It does not end, because a restart would find an empty directory, and its memory may have the last copy of the state.
            Ok(Whereabouts::Gone) if !std::mem::replace(&mut self.presence.is_gone, true) => {
                self.events.push(Event::Differs)
            }
            Ok(Whereabouts::Gone | Whereabouts::AtItsPath) => {}
        }
        if is_vouched && !self.marks.has_used_word {
            self.take_vouch();
        }
        if !self.presence.is_gone && checkpoint == self.files.current_checkpoint() {
            self.repair_files(lost, lacks_identity);
        }
        self.presence.problem().into_iter().for_each(|problem| self.reports.tell_lost_files(now, &problem));
    }

    /// A lost checkpoint or an older log is replaced once in a run, because the service itself may be moving them away. The log that
    /// takes the votes is always replaced.
    fn repair_files(&mut self, lost: Vec<FileName>, lacks_identity: bool) {
        let (presence, checkpoint) = (&mut self.presence, self.files.current_checkpoint());
        // The newest log may begin below its name [V7-21]. A start needs a checkpoint that reaches the name.
        let newest = self.files.index().files().last().map(|log| log.name);
        let is_news = |name: &FileName| !presence.lost.contains(name);
        let has_lost_newest =
            newest.map(FileName::Log).is_some_and(|log| lost.contains(&log) && is_news(&log));
        let begins = has_lost_newest || (!presence.has_repaired && lost.iter().any(is_news));
        let has_lost_log = lost.iter().any(|name| matches!(name, FileName::Log(_)));
        if lost.is_empty() && !presence.lost.is_empty() {
            tracing::warn!("a new checkpoint has replaced the deleted files");
        }
        presence.repairs_after.take_if(|before| lost.is_empty() || (*before != checkpoint && !has_lost_log));
        presence.lost = lost;
        if begins {
            RareBranch::FilesDeleted.reached();
            (presence.repairs_after, presence.has_repaired) = (Some(checkpoint), true);
            self.events.push(Event::FilesDamaged);
        } else if presence.is_repairing() && self.core.role() == Role::Secondary {
            self.events.extend(newest.map(|name| Event::SaveCheckpoint(name.previous())));
        }
        if begins || lacks_identity {
            self.marks.order(Mark::Renew);
            self.service.forget_written_repairs();
            self.core
                .return_mark()
                .into_iter()
                .for_each(|mark| self.marks.order(Mark::Returning(Some(mark))));
        }
    }
}
