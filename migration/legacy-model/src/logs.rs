//! Legacy's bookkeeping of its log files (transfer.md section 5).

use super::{LegacyModel, PendingSave};
use rsl_core_protocol::engine::{LogFileInfo, Role};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::Decree;
use rsl_core_protocol::wire::Vote;

/// The logs that can be served to learners, oldest first, and the size limit of the newest.
#[derive(Debug)]
pub(super) struct Logs {
    files: Vec<LogFileInfo>,
    limit: u64,
}

impl Logs {
    pub(super) const fn new(files: Vec<LogFileInfo>, limit: u64) -> Logs {
        Logs { files, limit }
    }

    pub(super) fn served(&self) -> Vec<LogFileInfo> {
        self.files.clone()
    }

    /// The first decree of the oldest log [XFER-8], or 0 if that file has no votes [HARD-372].
    pub(super) fn min_decree(&self) -> Decree {
        self.files.first().map_or(Decree::ZERO, first_decree)
    }

    pub(super) fn append(&mut self, record: &Record, new_log: Option<Decree>) {
        if let Some(name) = new_log {
            self.files.push(LogFileInfo { name, votes: None, len: 0 });
        }
        let Some(file) = self.files.last_mut() else { return };
        file.len += record.padded_len();
        if let Record::Vote(vote) = record {
            let first = file.votes.map_or(vote.decree(), |(first, _)| first);
            file.votes = Some((first, vote.decree()));
        }
    }

    /// Drops the logs that are not needed to continue after decree `needed`. Returns the name of
    /// the oldest remaining file [XFER-42].
    pub(super) fn trim(&mut self, needed: Decree) -> Decree {
        // An empty newest file counts as starting at 0 [HARD-373].
        while self.files.get(1).is_some_and(|next| first_decree(next) <= needed.next()) {
            self.files.remove(0);
        }
        self.files.first().map_or(Decree::ZERO, |file| file.name)
    }
}

fn first_decree(file: &LogFileInfo) -> Decree {
    file.votes.map_or(Decree::ZERO, |(first, _)| first)
}

impl LegacyModel {
    /// The name of the log file that this vote begins, if the current file is full or a checkpoint is due
    /// [XFER-28].
    pub(super) fn new_log_for(&mut self, vote: &Vote) -> Option<Decree> {
        if !vote.decree().follows(self.accepted.decree()) {
            return None;
        }
        let current = self.logs.files.last()?;
        let is_interval_over = self.checkpoint_due.is_some_and(|due| self.now > due);
        let covers_older_logs = self.checkpoint.decree.next() >= first_decree(current);
        let is_checkpoint_due = is_interval_over && covers_older_logs;
        let is_full = current.len > self.logs.limit;
        if !is_full && !is_checkpoint_due {
            return None;
        }

        let max_len = self.settings.max_log_len;
        self.logs.limit = self.prng.randomize(max_len, self.settings.log_len_randomize_percent, max_len);
        Some(vote.decree())
    }

    /// Plans a checkpoint at the start of the newest log, if none reaches that far. A primary with peers
    /// copies it from one of them, and any other replica saves it [XFER-29].
    pub(super) fn plan_checkpoint(&mut self) {
        let Some(first) = self.logs.files.last().map(first_decree) else { return };
        let is_covered = first <= self.checkpoint.decree.next();
        let is_planned = self.pending_save.is_some() || self.wanted_copy.is_some();
        if is_covered || is_planned || self.role == Role::Preparing {
            return;
        }

        if self.role == Role::Primary && self.quorum() > 1 {
            self.wanted_copy = Some(first.previous());
            self.query_at = Some(rsl_core_protocol::types::Instant(0));
        } else {
            self.pending_save = Some(PendingSave { decree: first.previous(), by_application: false });
        }
    }
}
