//! Decides when to record how far the log reaches, so that the replica can detect a shortened log after a
//! restart [HARD-398].

use std::time::Duration;

use super::Admission;
use crate::engine::context::Context;
use crate::format::Progress;
use crate::types::Instant;

/// The shortest time between two writes of the progress file (which records how far the log has reached), as
/// long as the newest log file stays the same.
const INTERVAL: Duration = Duration::from_millis(250);

/// What was last written to the progress file, and when.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgressWrite {
    progress: Progress,
    written_at: Instant,
}

impl Admission {
    /// Returns the new contents of the progress file (which records how far the log has reached), if an
    /// update is due. The driver writes the file once all pending appends are durable.
    pub(in crate::engine) fn progress_to_write(&mut self, cx: &Context) -> Option<Progress> {
        // Do not overwrite the progress file while the log is incomplete, because the file shows how much is
        // missing.
        if self.is_pending() {
            return None;
        }
        let log = cx.log.files().filter(|file| file.len > 0).last().map(|file| file.name);
        let configuration = cx.configuration.number;
        if let Some(ProgressWrite { progress: last, written_at }) = self.last_progress_write {
            let is_same_log = last.log == log && last.configuration == configuration;
            if is_same_log && cx.now.since(written_at) < INTERVAL {
                return None;
            }
        }

        // Exclude the newest log record from the stored progress. Recovery drops that record if it was only
        // partly written, and cannot always distinguish a partial write from corruption.
        let chosen = cx.passed.min(cx.accepted.decree().previous());
        let progress = Progress { configuration, chosen, log, ..Progress::default() };
        self.last_progress_write = Some(ProgressWrite { progress, written_at: cx.now });
        Some(progress)
    }
}
