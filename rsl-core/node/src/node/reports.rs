//! Logs the engine's reports for the operator. A peer can cause the same report with every message, so each report is
//! logged at most once a minute per peer [HARD-101].

use std::time::Duration;

use crate::engine::Report;
use crate::types::{Instant, LogLimit, MemberId};

/// Logs reports of the engine.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The rate limit, by text and peer.
    said: LogLimit<(&'static str, MemberId)>,
    /// Since when a legacy member is connected that cannot read the votes of the set.
    excluded_since: Option<Instant>,
}

/// A member of this release says in its first messages what it is.
const FIRST_MESSAGES: Duration = Duration::from_secs(10);

impl Reports {
    /// Reports that a legacy member is connected although the set has several votes in flight.
    pub(super) fn check_legacy_members(&mut self, now: Instant, is_excluded: bool) {
        let since = *self.excluded_since.get_or_insert(now);
        if !is_excluded {
            self.excluded_since = None;
        } else if now.since(since) >= FIRST_MESSAGES
            && self.said.allows(now, ("legacy member", MemberId::EMPTY)).is_some()
        {
            tracing::error!(
                "a legacy member is connected, but cannot participate: the set has several votes in flight; start this member \
                 with this release"
            );
        }
    }

    pub(super) fn tell(&mut self, now: Instant, report: &Report) {
        let (text, from) = report.text();
        let Some(left_out) = self.said.allows(now, (text, from.unwrap_or(MemberId::EMPTY))) else { return };
        let from = from.map(|from| from.to_string());
        match report {
            Report::NoSuccessor => tracing::warn!("{text}"),
            Report::CannotGain(_) | Report::CopiesAgain => tracing::warn!(member = from, left_out, "{text}"),
            Report::Contradicted { claim, .. } | Report::Unproved { claim, .. } => {
                tracing::warn!(from, %claim, left_out, "{text}");
            }
            Report::VoteOutstandingTooLong(decree) => tracing::error!(decree = decree.0, left_out, "{text}"),
            Report::MajorityLost(time) | Report::LogHangs(time) => {
                tracing::error!(alert = true, seconds = time.as_secs(), left_out, "{text}");
            }
            _ => tracing::error!(from, left_out, "{text}"),
        }
    }
}
