//! Decides when the full voters of a set with a witness stop waiting for the others [V7-74].
//!
//! Such a set serves without a majority of its full voters. It must then still get ready and delete logs. But
//! a digest of the few binds the others when they return, so a short absence is waited out.

use std::time::Duration;

use super::agreement::is_sound;
use super::recording::digest_kind;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::node::service::rollout::offers_checkpoints;
use crate::state_check::AWAITED_PAUSE;
use crate::types::{Decree, Instant};
use crate::wire::ServiceReport;

/// How long a member is awaited that is down, or cannot compute a comparable digest.
const ABSENCE: Duration = Duration::from_secs(3);
/// How long one is awaited that reports, but gives no digest, apart from the time that digests take. It may
/// be catching up, or its application may hang.
const SILENCE: Duration = Duration::from_secs(30);
/// A member that is alone raises its alert after this time, so that the restart of another raises none.
const ALERT_AFTER: Duration = Duration::from_secs(30);

/// Measures how long a condition has held at every check.
#[derive(Clone, Copy, Debug, Default)]
struct Lasting(Option<Instant>);

impl Lasting {
    fn exceeds(&mut self, holds: bool, limit: Duration, now: Instant) -> bool {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        self.0.is_some_and(|since| now.since(since) >= limit)
    }
}

#[derive(Debug, Default)]
pub(in crate::node::service) struct Solitude {
    too_few_judges: Lasting,
    no_source: Lasting,
    unopposed: Lasting,
    /// This member has a digest that is later than `newest_recorded`.
    unrecorded: Lasting,
    newest_recorded: Decree,
    is_over_waiting: bool,
    saves_alone: bool,
}

impl Solitude {
    /// Whether a digest may enter the log without a majority of the full voters.
    pub(super) const fn is_over_waiting(&self) -> bool {
        self.is_over_waiting
    }

    /// Whether the primary can expect a checkpoint from another member.
    pub(in crate::node::service) const fn expects_checkpoints(&self) -> bool {
        !self.saves_alone
    }
}

impl Service {
    /// Whether this member is the primary that serves on while the log has an open tie.
    pub(crate) fn leads_in_tie(cx: &Context) -> bool {
        cx.state.request_queue.is_open() && cx.state.service.applied.lock().agreement.is_tied()
    }

    pub(in crate::node::service) fn watch_solitude(&mut self, cx: &mut Context, now: Instant) {
        if !cx.members.has_voting_witness() {
            self.solitude = Solitude::default();
            return;
        }
        let own_kind = cx.state.service.digest_kind();
        let can_judge = |report: &&ServiceReport| {
            let is_comparable =
                own_kind.is_none_or(|own| digest_kind(report).is_some_and(|its| own.is_like(its)));
            is_sound(report) && is_comparable && report.failed_digest.is_none()
        };
        let voters = || cx.members.full_voters().filter_map(|node| self.report_of(node.id));
        let has_too_few_judges = voters().filter(can_judge).count() < cx.members.full_voters().count() / 2;
        let has_source = self.reports_of_others(cx).any(offers_checkpoints);
        let slowest_digest = voters().filter_map(|report| report.digest_took).max().unwrap_or_default();

        let applied = cx.state.service.applied.lock();
        let newest_recorded = applied.agreement.newest();
        let has_unrecorded = applied.digests.back().is_some_and(|(decree, _)| *decree > newest_recorded);
        let is_tied = applied.agreement.is_tied();
        drop(applied);

        let solitude = &mut self.solitude;
        let is_same_wait =
            std::mem::replace(&mut solitude.newest_recorded, newest_recorded) == newest_recorded;
        let patience = SILENCE + slowest_digest * AWAITED_PAUSE;
        let is_overdue = solitude.unrecorded.exceeds(has_unrecorded && is_same_wait, patience, now);
        let are_others_away = solitude.too_few_judges.exceeds(has_too_few_judges, ABSENCE, now);
        solitude.is_over_waiting = are_others_away || is_overdue;
        // A member that gives no digest publishes no checkpoint either.
        solitude.saves_alone =
            solitude.no_source.exceeds(!has_source, ABSENCE, now) || (is_overdue && !is_tied);

        let is_unopposed = solitude.is_over_waiting && cx.state.request_queue.is_open();
        let is_alone_for_long = solitude.unopposed.exceeds(is_unopposed, ALERT_AFTER, now);
        if is_tied {
            cx.reports.tell_tie(now);
        } else if is_alone_for_long || (is_unopposed && is_overdue) {
            cx.reports.tell_unopposed(now);
        }
    }
}
