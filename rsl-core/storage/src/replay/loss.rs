//! Detects log files that are missing, emptied or shortened, even if the remaining files show no damage. The
//! replica then votes only when the engine has evidence that nothing is missing [HARD-395] [HARD-398].
//!
//! The main evidence is the progress file, which records a decree that the log has reached. If it says 500
//! and the log ends cleanly at 300, acknowledged votes are missing.

use super::{PeerRepair, Replay};
use crate::format::{FileName, Progress, Promise};
use crate::outcome::Note;
use crate::types::{Ballot, Decree, ProtocolVersion, RareBranch};

impl Replay<'_> {
    /// Passes the contents of the progress file to the replay.
    pub(crate) fn with_progress(mut self, progress: Progress) -> Self {
        self.progress = progress;
        if !self.has_lost_data() {
            // `progress.newest` is used only while the replica recovers from a data loss. No loss is recorded
            // now, so clear any value left over from an earlier recovery.
            self.progress.newest = None;
        }
        self
    }

    /// Whether the member may have lost any of its promises or votes.
    pub(crate) fn has_lost_data(&self) -> bool {
        self.relearn.and_then(Promise::lost_in).is_some()
    }

    /// Ignores the progress file if it belongs to an older configuration than the loaded checkpoint. A tool
    /// may have created that checkpoint from an older state, and the recorded progress then no longer
    /// applies.
    pub(super) fn drop_outdated_progress(&mut self) {
        let is_from_older_configuration = self.state_configuration.number > self.progress.configuration;
        let is_outdated = self.checkpoint.is_some() && is_from_older_configuration;
        if is_outdated && !self.progress.is_damaged {
            self.progress = Progress::default();
        }
    }

    /// Compares the logs with what the other files prove, and records a loss if they fall short. A caller
    /// that cannot fetch from other members gets no such check.
    pub(super) fn detect_data_loss(&mut self) {
        if self.peer_repair == PeerRepair::None || self.has_lost_data() {
            return;
        }
        let checkpoint = self.checkpoint.as_ref().map_or(Decree::ZERO, |loaded| loaded.info.decree);
        let held = self.accepted.decree();
        let proved = self.progress.chosen;

        // The replica may already know that it must fetch all decrees up to the one in the progress file. In
        // that case the logs are missing because the replica itself set them aside, so do not report a new
        // loss. A directory without any log file is not explained by that.
        let is_loss_known = self.relearn.is_some_and(|missing| missing.decree >= proved);
        let may_report_missing_logs = !is_loss_known || self.listing.logs.is_empty();
        let ends_too_early = held < proved && !is_loss_known;
        let note = if may_report_missing_logs && self.lacks_logs(checkpoint) {
            RareBranch::LogsMissing.reached();
            Note::LogsMissing { checkpoint }
        } else if ends_too_early || self.lacks_recorded_log() {
            RareBranch::Shortfall.reached();
            Note::Shortfall { held, proved }
        } else {
            return;
        };
        self.notes.push(note);
        self.require_relearning(Promise::all_lost(self.voting_configuration.number));
    }

    /// Returns whether logs are missing. That is the case if the replica has run before but has no log
    /// record, or if a checkpoint that it saved itself is ahead of the logs. Complete logs would reach past
    /// that checkpoint, because a replica logs the next vote before it saves a checkpoint [XFER-34].
    fn lacks_logs(&self, checkpoint: Decree) -> bool {
        let has_history = checkpoint > Decree::ZERO || self.promised > Ballot::EMPTY;
        if has_history && !self.has_log_from(Decree::ZERO) {
            return true;
        }

        // In protocol versions 1 and 2, the header does not say which member saved the checkpoint. So such a
        // checkpoint never counts as this replica's own.
        let Some(loaded) = &self.checkpoint else { return false };
        let is_own = !loaded.is_copy && loaded.version >= ProtocolVersion::V3;
        // The next vote is rightly absent from the logs if it was replaced, or is only a placeholder.
        let is_absence_explained = self.has_replaced_votes || self.accepted.ballot() == Ballot::EMPTY;
        is_own && self.is_checkpoint_ahead && !is_absence_explained
    }

    /// Whether the log that the progress file names, and every later one, is missing or empty.
    pub(super) fn lacks_recorded_log(&self) -> bool {
        self.progress.log.is_some_and(|name| !self.has_log_from(name))
    }

    /// Whether a non-empty log file is named after the decree `name` or a later decree.
    fn has_log_from(&self, name: Decree) -> bool {
        self.listing.logs.iter().rev().any(|log| *log >= name && self.listing.size(FileName::Log(*log)) > 0)
    }
}
