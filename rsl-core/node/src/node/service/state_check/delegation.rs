//! Lets the primary delegate the computation of a slow digest to the secondaries, so that client writes do
//! not wait for the digest [V7-65].
//!
//! A digest is a hash of the application's state, and a member applies no commands while it computes one. The
//! primary delegates only if the other voters alone can form a majority for the digest. If they disagree or
//! take too long, or if its own state has to be checked, it *owes* a digest and computes the next one itself.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::recording::digest_kind;
use crate::engine::Event;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::state_check::{Applied, DigestSchedule, MIN_DIGEST_PAUSE, QUICK_DIGEST, ROUTINE_PAUSE};
use crate::types::{Decree, Instant, RareBranch};
use crate::wire::ServiceReport;

/// The time that secondaries get to take a digest and catch up again, as a multiple of their last digest's
/// duration.
const CATCH_UP_FACTOR: u32 = 4;

/// The wait for a delegated digest to enter the log.
#[derive(Clone, Copy, Debug)]
struct RecordWait {
    since: Instant,
    /// The decree of the log's newest digest when the wait began.
    newest_recorded: Decree,
}

/// The last digest that this member has delegated.
#[derive(Clone, Copy, Debug)]
struct Delegated {
    decree: Decree,
    noticed_at: Instant,
}

#[derive(Debug, Default)]
pub(in crate::node::service) struct Delegation {
    /// The time since the last digest of the other voters.
    schedule: DigestSchedule,
    last: Option<Delegated>,
    wait: Option<RecordWait>,
    /// An operator is waiting for this member to take a digest itself, at some point after this decree.
    ordered_after: Option<Decree>,
    /// Set if this member delegated the digest at this decree, and must now compute a later digest itself.
    owed: Option<Decree>,
    /// Whether the secondaries are expected to lag because they are computing a digest, as last reported to
    /// the engine with `Event::ExcusesLag`.
    excuses_lag: bool,
}

impl Delegation {
    pub(in crate::node::service) const fn owed(&self) -> Option<Decree> {
        self.owed
    }

    /// Returns whether the pause after a delegated digest is over. The pause starts when the other voters
    /// finish, and lasts for the digest's duration multiplied by `factor`.
    pub(in crate::node::service) fn is_pause_over(&self, applied: &Applied, factor: u32) -> bool {
        if applied.delegated.is_none() {
            return true;
        }
        let is_recorded = applied.unrecorded_delegation().is_none();
        is_recorded && self.schedule.has_lasted(factor)
    }

    /// Makes this member take the next digest itself.
    pub(in crate::node::service) fn suspend(&mut self, cx: &Context) {
        self.ordered_after = Some(cx.core.accepted());
        cx.state.service.may_delegate.store(false, Ordering::Relaxed);
    }

    /// Starts and ends the timers that belong to a delegated digest.
    fn update_timers(&mut self, applied: &Applied, delegates: &Delegates, now: Instant) {
        // The decree serves as the digest's sequence number.
        let digest_number = delegates.newest_digest.unwrap_or_default().0;
        self.schedule.update(digest_number, delegates.quickest, now);
        if self.last.map(|last| last.decree) != applied.delegated {
            self.last = applied.delegated.map(|decree| Delegated { decree, noticed_at: now });
        }
        // Each new digest in the log restarts the wait.
        let newest_recorded = applied.agreement.newest();
        if applied.unrecorded_delegation().is_none() {
            self.wait = None;
        } else if self.wait.is_none_or(|wait| wait.newest_recorded != newest_recorded) {
            self.wait = Some(RecordWait { since: now, newest_recorded });
        }
    }

    /// Whether the delegated digest is not in the log, and further waiting is futile.
    fn has_failed(&self, applied: &Applied, delegates: &Delegates, now: Instant) -> bool {
        let Some(delegated) = applied.unrecorded_delegation() else { return false };
        // The wait has a timeout, because a secondary may hang.
        let waited = self.wait.map_or(Duration::ZERO, |wait| now.since(wait.since));
        let is_timed_out = waited >= delegates.slowest * ROUTINE_PAUSE;
        // The timeout is shorter if a secondary has finished, and one waits to publish a checkpoint.
        let has_any_finished = delegates.newest_digest >= Some(delegated);
        let delays_secondary =
            has_any_finished && delegates.awaits_record && self.schedule.has_lasted(MIN_DIGEST_PAUSE);
        !delegates.can_agree || is_timed_out || delays_secondary
    }

    pub(in crate::node::service) fn check_invariants(&self, cx: &Context) {
        if cx.state.service.may_delegate.load(Ordering::Relaxed) {
            assert!(!cx.state.stored.is_on(), "a store takes its own digests [V7-65]");
            assert!(self.ordered_after.is_none(), "an ordered check is not delegated [V7-65]");
            let voters = cx.members.voters().count();
            let others = cx.members.voters().filter(|node| node.id != cx.settings.engine.member).count();
            assert!(others > voters / 2, "the delegates can form a majority [V7-65]");
        }
    }
}

/// A summary of the reports of the voters to which the primary can delegate a digest.
#[derive(Debug)]
struct Delegates {
    /// They can form a majority without the primary, as far as their digests are known.
    can_agree: bool,
    /// The decree of the newest digest that any of them has computed.
    newest_digest: Option<Decree>,
    /// The longest time that any of them took for its last digest.
    slowest: Duration,
    /// The shortest time that any of them took for `newest_digest`. The pause between digests is based on it,
    /// so that one stalled member cannot suspend all digests for a long time.
    quickest: Duration,
    /// One of them needs a newer digest than the log has.
    awaits_record: bool,
}

/// Returns how many voters can at best agree on the digest at `decree`. Voters that have not reported that
/// digest are assumed to agree.
fn largest_agreement(voters: &[&ServiceReport], decree: Option<Decree>) -> usize {
    let digest_of = |report: &&ServiceReport| {
        report.digests.iter().find(|(at, _)| Some(*at) == decree).map(|(_, digest)| *digest)
    };
    let digests: Vec<u64> = voters.iter().filter_map(digest_of).collect();
    let occurrences = |digest: &u64| digests.iter().filter(|other| *other == digest).count();
    let largest_group = digests.iter().map(occurrences).max().unwrap_or(0);
    let unreported = voters.len() - digests.len();
    largest_group + unreported
}

impl Service {
    /// The reports of the other voters that have a sound state, and run the same build as this member.
    fn reports_of_delegates(&self, cx: &Context) -> Vec<&ServiceReport> {
        let is_able = |report: &&ServiceReport| {
            let Some(state) = &report.state else { return false };
            let has_working_digest = report.digest_took.is_some() && report.failed_digest.is_none();
            // After a rollback, the state may hold the work of a newer build.
            let is_state_trusted = state.is_sound && state.applied_by <= report.version;
            has_working_digest && digest_kind(report) == cx.state.service.digest_kind() && is_state_trusted
        };
        cx.members.voters().filter_map(|node| self.report_of(node.id)).filter(is_able).collect()
    }

    fn delegates(&self, cx: &Context, applied: &Applied) -> Delegates {
        let reports = self.reports_of_delegates(cx);
        let agreeing = largest_agreement(&reports, applied.unrecorded_delegation());
        let newest_of = |report: &ServiceReport| report.digests.last().map(|(decree, _)| *decree);
        let newest_digest = reports.iter().filter_map(|report| newest_of(report)).max();
        let finished = reports.iter().filter(|report| newest_of(report) == newest_digest);
        let newest_recorded = applied.agreement.newest();
        Delegates {
            can_agree: agreeing > cx.members.voters().count() / 2,
            newest_digest,
            slowest: reports.iter().filter_map(|report| report.digest_took).max().unwrap_or_default(),
            quickest: finished.filter_map(|report| report.digest_took).min().unwrap_or_default(),
            awaits_record: reports.iter().any(|report| report.wants_digest_after >= Some(newest_recorded)),
        }
    }

    /// Returns whether this member must compute digests itself, because an operation is waiting for its
    /// digest or its state may be wrong.
    fn needs_own_digest(&self, cx: &Context, applied: &Applied) -> bool {
        let agreement = &applied.agreement;
        let is_upgrading = agreement.kind.is_none_or(|kind| kind.version != applied.rules.version);
        let has_operator_chosen_state = self.judging.wanted_digest().is_some()
            || cx.members.voters().filter_map(|node| self.state_of(node.id)).any(|state| state.is_chosen);
        let is_in_doubt = !applied.checked().counts()
            || applied.skipped_digest.is_some()
            || applied.failed_digest.is_some()
            || agreement.is_disputed()
            || self.comparison.has_differences();
        let checkpoint_awaits_digest =
            applied.awaits_digest_after.is_some_and(|decree| decree >= agreement.last_matched_or_exempt);
        // A member with a state on disk never delegates its digest to the secondaries. New members and
        // backups copy that member's live state, so the state must be checked.
        cx.state.stored.is_on()
            || is_upgrading
            || has_operator_chosen_state
            || is_in_doubt
            || checkpoint_awaits_digest
            || self.delegation.ordered_after.is_some()
    }

    /// Decides whether this primary delegates the next digest to the secondaries. Also decides whether the
    /// primary must compute a digest itself after the last delegated one.
    pub(in crate::node::service) fn watch_delegation(&mut self, cx: &mut Context, now: Instant) {
        let shared = &cx.state.service;
        let applied = shared.applied.lock();
        let newest_own = applied.digests.back().map(|(decree, _)| *decree);
        // An operator's order ends when this member has computed the digest.
        self.delegation.ordered_after.take_if(|after| newest_own > Some(*after));
        let needs_own = self.needs_own_digest(cx, &applied);
        let delegates = self.delegates(cx, &applied);
        let delegation = &mut self.delegation;
        delegation.update_timers(&applied, &delegates, now);

        let has_failed = delegation.has_failed(&applied, &delegates, now);
        if has_failed && delegation.owed.is_none() {
            RareBranch::DelegationFailed.reached();
        }
        let must_compute = needs_own || has_failed;
        let has_stopped_leading = !cx.state.request_queue.is_open();
        delegation.owed = if must_compute || has_stopped_leading { applied.delegated } else { None };
        let is_worthwhile = delegates.can_agree && delegates.slowest > QUICK_DIGEST;
        shared.may_delegate.store(is_worthwhile && !must_compute, Ordering::Relaxed);
        drop(applied);

        let catch_up_time = delegates.slowest * CATCH_UP_FACTOR;
        let excuses_lag = delegation.last.is_some_and(|last| now.since(last.noticed_at) < catch_up_time);
        if delegation.excuses_lag != excuses_lag {
            delegation.excuses_lag = excuses_lag;
            cx.events.insert(0, Event::ExcusesLag(excuses_lag));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-65]
    #[test]
    fn a_voter_without_the_digest_may_still_join_any_other() {
        let largest = |digests: &[Option<u64>]| {
            let report = |digest: &Option<u64>| {
                let mut report = ServiceReport::default();
                report.digests.extend([(Decree(1), 9)].into_iter().chain(digest.map(|it| (Decree(5), it))));
                report
            };
            let reports: Vec<ServiceReport> = digests.iter().map(report).collect();
            largest_agreement(&Vec::from_iter(&reports), Some(Decree(5)))
        };
        assert_eq!(largest(&[None, None]), 2);
        assert_eq!(largest(&[Some(7), None]), 2);
        assert_eq!(largest(&[Some(7), Some(8)]), 1);
        assert_eq!(largest(&[Some(7), Some(8), Some(8), None]), 3);
    }
}
