//! Decides when the full voters of a set with a witness stop waiting for the others [V7-74].
//!
//! Such a set serves without a majority of its full voters. It must then still get ready and delete logs. But
//! a digest of the few binds the others when they return, so a short absence is waited out.

use std::collections::BTreeSet;
use std::time::Duration;

use super::agreement::is_sound;
use super::recording::digest_kind;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::node::service::leading::others;
use crate::node::service::rollout::offers_checkpoints;
use crate::state_check::AWAITED_PAUSE;
use crate::types::{Decree, Instant, MemberId};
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
    /// The members that this primary has awaited in vain. They count as away, or else each digest and each
    /// checkpoint would wait for them again.
    silent: BTreeSet<MemberId>,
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

    /// Updates `silent`. `newest_digest` is the decree of the newest digest that `member` reports.
    fn note_digest(&mut self, member: MemberId, newest_digest: Option<Decree>, is_overdue: bool) {
        if is_overdue && newest_digest <= Some(self.newest_recorded) {
            self.silent.insert(member);
        } else if newest_digest >= Some(self.newest_recorded) {
            self.silent.remove(&member);
        }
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
        let awaited_report =
            |member| self.report_of(member).filter(|_| !self.solitude.silent.contains(&member));
        let judges = cx.members.full_voters().filter_map(|node| awaited_report(node.id)).filter(can_judge);
        let has_too_few_judges = judges.count() < cx.members.full_voters().count() / 2;
        let has_source = others(cx).filter_map(awaited_report).any(offers_checkpoints);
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
        self.watch_silence(cx, is_overdue);
    }

    fn watch_silence(&mut self, cx: &Context, is_overdue: bool) {
        // A secondary cannot tell who delays a record, so a new primary gives every member the whole wait.
        if !cx.state.request_queue.is_open() {
            return self.solitude.silent.clear();
        }
        self.solitude.silent.retain(|member| cx.members.contains(*member));
        for member in others(cx) {
            let Some(report) = self.report_of(member) else { continue };
            let newest_digest = report.digests.iter().map(|(decree, _)| *decree).max();
            self.solitude.note_digest(member, newest_digest, is_overdue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-74]
    #[test]
    fn an_overdue_member_is_away_until_it_gives_a_current_digest() {
        let mut solitude = Solitude::default();
        for (recorded, digest, is_overdue, is_away) in [
            (10, Some(5), false, false),
            (10, Some(15), true, false),
            (10, Some(10), true, true),
            (20, None, false, true),
            (30, Some(20), false, true),
            (30, Some(30), false, false),
        ] {
            solitude.newest_recorded = Decree(recorded);
            solitude.note_digest(MemberId::EMPTY, digest.map(Decree), is_overdue);
            assert_eq!(!solitude.silent.is_empty(), is_away, "{recorded} {digest:?}");
        }
    }
}
