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

#[derive(Debug, Default)]
pub(in crate::node::service) struct Delegation {
    /// The time since the last digest of the other voters.
    schedule: DigestSchedule,
    /// The decree of the last delegated digest, and when the loop noticed it.
    last: Option<(Decree, Instant)>,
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
        applied.delegated.is_none() || (applied.unrecorded().is_none() && self.schedule.has_lasted(factor))
    }

    /// Makes this member take the next digest itself.
    pub(in crate::node::service) fn suspend(&mut self, cx: &Context) {
        self.ordered_after = Some(cx.core.accepted());
        cx.state.service.may_delegate.store(false, Ordering::Relaxed);
    }
}

/// Returns how many voters can at best agree on the digest at `decree`. Voters that have not reported that
/// digest are assumed to agree.
fn largest_agreement(voters: &[&ServiceReport], decree: Option<Decree>) -> usize {
    let digest_of = |report: &&ServiceReport| {
        report.digests.iter().find(|(at, _)| Some(*at) == decree).map(|(_, digest)| *digest)
    };
    let taken: Vec<u64> = voters.iter().filter_map(digest_of).collect();
    let equal = taken.iter().map(|one| taken.iter().filter(|other| *other == one).count()).max();
    voters.len() - taken.len() + equal.unwrap_or(0)
}

impl Service {
    /// The reports of the other voters that have a sound state, and run the same build as this member.
    fn delegates(&self, cx: &Context) -> Vec<&ServiceReport> {
        let is_able = |report: &&ServiceReport| {
            report.digest_took.is_some()
                && report.failed_digest.is_none()
                && digest_kind(report) == cx.state.service.digest_kind()
                && report
                    .state
                    .as_ref()
                    .is_some_and(|state| state.is_sound && state.applied_by <= report.version)
        };
        cx.members.voters().filter_map(|node| self.report_of(node.id)).filter(is_able).collect()
    }

    /// Returns whether this member must compute digests itself, because an operation is waiting for its
    /// digest or its state may be wrong.
    fn needs_own_digest(&self, cx: &Context, applied: &Applied) -> bool {
        let agreement = &applied.agreement;
        let is_upgrading = agreement.kind.is_none_or(|kind| kind.version != applied.rules.version);
        let has_choice = self.judging.wanted_digest().is_some()
            || cx.members.voters().filter_map(|node| self.state_of(node.id)).any(|state| state.is_chosen);
        let is_in_doubt = !applied.checked().counts()
            || applied.left_out.is_some()
            || applied.failed_digest.is_some()
            || agreement.is_disputed()
            || self.comparison.has_differences();
        let checkpoint_awaits_digest = applied.to_cover.is_some_and(|decree| decree >= agreement.reproduced);
        // A member with a state on disk never delegates its digest to the secondaries. New members and
        // backups copy that member's live state, so the state must be checked.
        cx.state.stored.is_on()
            || is_upgrading
            || has_choice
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
        self.delegation.ordered_after.take_if(|after| newest_own > Some(*after));
        let needs_own = self.needs_own_digest(cx, &applied);
        // Find out whether the other voters can still agree without this member, and how long they take.
        let delegates = self.delegates(cx);
        let unrecorded = applied.unrecorded();
        let can_agree = largest_agreement(&delegates, unrecorded) > cx.members.voters().count() / 2;
        let slowest = delegates.iter().filter_map(|report| report.digest_took).max().unwrap_or_default();
        let newest_of = |report: &ServiceReport| report.digests.last().map(|(decree, _)| *decree);
        let newest_reported = delegates.iter().filter_map(|report| newest_of(report)).max();
        // Base the pause between digests on the fastest member. Otherwise one stalled member could suspend
        // all digests for a long time.
        let finished = delegates.iter().filter(|report| newest_of(report) == newest_reported);
        let quickest = finished.filter_map(|report| report.digest_took).min().unwrap_or_default();
        let recorded = applied.agreement.newest();
        let is_awaited = delegates.iter().any(|report| report.wants_digest_after >= Some(recorded));

        let delegation = &mut self.delegation;
        delegation.schedule.update(newest_reported.unwrap_or_default().0, quickest, now);
        if delegation.last.map(|(decree, _)| decree) != applied.delegated {
            delegation.last = applied.delegated.map(|decree| (decree, now));
        }
        // Each new digest in the log restarts the wait.
        if unrecorded.is_none() {
            delegation.wait = None;
        } else if delegation.wait.is_none_or(|wait| wait.newest_recorded != recorded) {
            delegation.wait = Some(RecordWait { since: now, newest_recorded: recorded });
        }

        // The wait for a delegated digest has a timeout, because a secondary may hang. The timeout is shorter
        // if another secondary has finished its digest and is waiting to publish a checkpoint.
        let waited = delegation.wait.map_or(Duration::ZERO, |wait| now.since(wait.since));
        let has_finished_waiter = is_awaited && newest_reported >= unrecorded;
        let is_late = waited >= slowest * ROUTINE_PAUSE
            || (has_finished_waiter && delegation.schedule.has_lasted(MIN_DIGEST_PAUSE));
        let has_failed = unrecorded.is_some() && (!can_agree || is_late);
        let is_owed = needs_own || has_failed || !cx.state.request_queue.is_open();
        if has_failed && delegation.owed.is_none() {
            RareBranch::DelegationFailed.reached();
        }
        delegation.owed = if is_owed { applied.delegated } else { None };
        let is_worthwhile = can_agree && slowest > QUICK_DIGEST;
        let may_delegate = is_worthwhile && !needs_own && !has_failed;
        shared.may_delegate.store(may_delegate, Ordering::Relaxed);
        drop(applied);

        let excuses_lag =
            delegation.last.is_some_and(|(_, since)| now.since(since) < slowest * CATCH_UP_FACTOR);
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
