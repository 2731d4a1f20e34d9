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
pub(super) type Noted = Option<(Progress, Instant)>;

impl Admission {
    /// Returns the new contents of the progress file (which records how far the log has reached), if an
    /// update is due. The driver writes the file once all pending appends are durable.
    pub(in crate::engine) fn progress_to_note(&mut self, cx: &Context) -> Option<Progress> {
        let log = cx.log.files().filter(|file| file.len > 0).last().map(|file| file.name);
        let is_recent = |(last, at): (Progress, Instant)| {
            (last.log, last.configuration) == (log, cx.configuration.number) && cx.now.since(at) < INTERVAL
        };
        // Do not overwrite the progress file while the log is incomplete, because the file shows how much is
        // missing.
        if self.is_pending() || self.noted.is_some_and(is_recent) {
            return None;
        }
        // Exclude the newest log record from the stored progress. Recovery drops that record if it was only
        // partly written, and cannot always distinguish a partial write from corruption.
        let chosen = cx.passed.min(cx.accepted.decree().previous());
        let configuration = cx.configuration.number;
        let progress = Progress { configuration, chosen, log, ..Progress::default() };
        self.noted = Some((progress, cx.now));
        Some(progress)
    }
}
