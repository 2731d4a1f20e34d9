//! When the directory notes how far its log reaches, so that a later start sees a shortfall [HARD-398].

use std::time::Duration;

use super::Admission;
use crate::engine::context::Context;
use crate::format::Progress;
use crate::types::Instant;

/// The shortest time between two notes about the same log file.
const INTERVAL: Duration = Duration::from_millis(250);

/// The last note, and its time.
pub(super) type Noted = Option<(Progress, Instant)>;

impl Admission {
    /// What the driver writes to the progress file once all appends so far are durable.
    pub(in crate::engine) fn progress_to_note(&mut self, cx: &Context) -> Option<Progress> {
        let log = cx.log.files().filter(|file| file.len > 0).last().map(|file| file.name);
        let is_recent = |(last, at): (Progress, Instant)| {
            (last.log, last.configuration) == (log, cx.configuration.number) && cx.now.since(at) < INTERVAL
        };
        // While something is missing, the file must keep its old contents, which say how much is missing.
        if self.is_pending() || self.noted.is_some_and(is_recent) {
            return None;
        }
        // The newest record does not count: a start drops a torn one, and cannot always tell it from a damaged one.
        let chosen = cx.passed.min(cx.accepted.decree().previous());
        let configuration = cx.configuration.number;
        let progress = Progress { configuration, chosen, log, ..Progress::default() };
        self.noted = Some((progress, cx.now));
        Some(progress)
    }
}
