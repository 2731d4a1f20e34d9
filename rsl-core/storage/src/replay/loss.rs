//! Detects that a directory has lost records without visible damage: missing, emptied or shortened logs. The replica then votes only when
//! the engine has evidence that nothing is missing [HARD-395] [HARD-398].

use super::{Help, Replay};
use crate::format::{FileName, Progress, Promise};
use crate::outcome::Note;
use crate::types::{Ballot, Decree, RareBranch};

impl Replay<'_> {
    /// Passes the contents of the progress file to the replay.
    pub(crate) fn with_progress(mut self, progress: Progress) -> Self {
        self.progress = progress;
        if !self.is_lost() {
            // `newest` matters only during a repair. No data loss is recorded, so any value is left over from a finished repair.
            self.progress.newest = None;
        }
        self
    }

    /// Whether the member may have lost any of its promises or votes.
    pub(crate) fn is_lost(&self) -> bool {
        self.relearn.and_then(Promise::lost_in).is_some()
    }

    /// Ignores the progress file if it belongs to an older configuration than the loaded checkpoint. A tool may have created that
    /// checkpoint from an older state, and the recorded progress then no longer applies.
    pub(super) fn drop_outdated_progress(&mut self) {
        let is_earlier = self.state_configuration.number > self.progress.configuration;
        if self.checkpoint.is_some() && is_earlier && !self.progress.is_damaged {
            self.progress = Progress::default();
        }
    }

    /// Compares the logs with what the other files prove.
    pub(super) fn look_for_loss(&mut self) {
        if self.help < Help::Checkpoints || self.is_lost() {
            return;
        }
        let checkpoint = self.checkpoint.as_ref().map_or(Decree::ZERO, |loaded| loaded.info.decree);
        let (held, proved) = (self.accepted.decree(), self.progress.chosen);
        // The replica may already know that it must fetch all decrees up to the recorded progress. It has then set the missing logs aside
        // itself, so they are not a new loss.
        let is_explained = self.relearn.is_some_and(|missing| missing.decree >= proved);
        let note = if self.lacks_logs(checkpoint) && (!is_explained || self.listing.logs.is_empty()) {
            RareBranch::LogsMissing.reached();
            Note::LogsMissing { checkpoint }
        } else if (held < proved && !is_explained) || self.lacks_newest_log() {
            RareBranch::Shortfall.reached();
            Note::Shortfall { held, proved }
        } else {
            return;
        };
        self.notes.push(note);
        self.require_relearning(Promise::all_lost(self.voting_configuration.number));
    }

    /// Whether logs are missing: the replica has a history but no log record, or its own checkpoint is ahead of the logs. A replica saves a
    /// checkpoint only after it has logged the next vote [XFER-34].
    fn lacks_logs(&self, checkpoint: Decree) -> bool {
        let has_history = checkpoint > Decree::ZERO || self.promised > Ballot::EMPTY;
        // The header of versions 1 and 2 does not say who has saved the checkpoint.
        let is_own = self
            .checkpoint
            .as_ref()
            .is_some_and(|loaded| !loaded.copied && loaded.version.has_configuration());
        let is_beyond = is_own && self.ahead && !self.has_replaced && self.accepted.ballot() != Ballot::EMPTY;
        is_beyond || (has_history && !self.has_log_from(Decree::ZERO))
    }

    pub(super) fn lacks_newest_log(&self) -> bool {
        self.progress.log.is_some_and(|name| !self.has_log_from(name))
    }

    /// Whether a non-empty log file is named after the decree `name` or a later decree.
    fn has_log_from(&self, name: Decree) -> bool {
        self.listing.logs.iter().rev().any(|log| *log >= name && self.listing.size(FileName::Log(*log)) > 0)
    }
}
