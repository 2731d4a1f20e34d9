//! The internal requests that the library submits at the primary. They make the members compute a digest,
//! write a digest to the log, raise the set's application version, or reset the time of the
//! set [V7-49] [V7-51] [V7-53].
//!
//! `plan_own_requests` decides what is due whenever the members' reports are evaluated, and notes it in
//! `Leading`. `submit_own_requests` submits it. A request for a digest (`Kind::Check`) is either *routine*,
//! which a member may skip to save time, or *demanded*, because a member or an operator waits for it.

use std::time::Duration;

use super::Service;
use super::state_check::agreement::is_sound;
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::service_data::{Kind, Time};
use crate::shared::{Cookie, Grouping, Refused};
use crate::state_check::{AWAITED_PAUSE, Applied, MIN_DIGEST_PAUSE, ROUTINE_PAUSE};
use crate::types::{Decree, Instant, MemberId};
use crate::wire::{Checked, ServiceReport};

/// The shortest pause between two requests for a digest.
const MIN_REQUEST_PAUSE: Duration = Duration::from_secs(2);
/// The delay before the primary resubmits one of the library's own requests, such as a version change or an
/// agreed digest. The first request may have been lost.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Leading {
    // Raising the version.
    /// The version to which the set may rise now.
    due_version: Option<u32>,
    /// The earliest time for the next request to raise the version.
    next_version_at: Instant,
    /// The decree of the agreed digest that all members must match before the set's version is raised.
    to_reproduce: Option<Decree>,

    // Writing a digest to the log.
    /// The next `Digest` or `Readable` record to submit to the log.
    due_record: Option<Kind>,
    /// The record that was last submitted to the log.
    last_record: Option<Kind>,
    /// The earliest time at which the same record may be submitted again.
    repeat_record_at: Instant,

    // Requesting a digest.
    /// The members need a routine digest, and enough time has passed since the last digest.
    is_routine_digest_due: bool,
    /// The earliest time for the next routine request.
    next_routine_digest_at: Instant,
    /// No routine digest is scheduled while a request is pending, because the pause between digests depends
    /// on how long the pending one takes.
    pending_digest: Option<PendingDigest>,
    /// Some member has restarted and loaded its state since the members last took a digest.
    has_new_process: bool,
    /// Some member needs a digest to be taken after this decree.
    awaited_after: Option<Decree>,
    /// The highest `awaited_after` for which the primary has already requested a digest.
    demanded_after: Option<Decree>,
}

/// A digest request that this primary has submitted, and has not finished executing.
#[derive(Clone, Copy, Debug)]
struct PendingDigest {
    /// `Applied::digest_handled_at` when the request was submitted. The request is over once that changes.
    previous_handled_at: Decree,
}

impl Leading {
    pub(super) const fn note_new_process(&mut self) {
        self.has_new_process = true;
        // The process may run a new build, so the digest to match is chosen anew.
        self.to_reproduce = None;
    }
}

/// The other members that run the service.
pub(super) fn others(cx: &Context) -> impl Iterator<Item = MemberId> {
    let full = cx.members.nodes.iter().filter(|node| !node.is_witness());
    full.map(|node| node.id).filter(|member| *member != cx.settings.engine.member)
}

/// Whether the sender needs a digest only to become ready. A state that an operator has chosen as the right
/// one is excluded, because the operator waits for its digest too.
fn needs_digest_for_readiness(report: &ServiceReport) -> bool {
    report.checked == Some(Checked::Unchecked)
        && report.state.as_ref().is_some_and(|state| state.is_sound && !state.is_chosen)
}

impl Service {
    /// Decides from the members' reports which internal requests are due: a record for the log, a higher
    /// version, and a digest.
    pub(super) fn plan_own_requests(&mut self, cx: &Context, peers: Peers<'_>) {
        let shared = &cx.state.service;
        let Some(traits) = shared.traits.get() else { return };
        let lowest_of_others = self.reports_of_others(cx).map(|report| report.version).min();
        *shared.lowest_version.lock() = lowest_of_others;
        let lowest_version = lowest_of_others.unwrap_or(u32::MAX).min(traits.version);
        let maxima = self.reports_of_others(cx).filter_map(|report| report.max_set_version);
        let allowed_version = maxima.chain(self.hold.maximum).fold(lowest_version, u32::min);
        // A member that has sent no report could be running any version, and have any `max_set_version`.
        let knows_members = !cx.members.nodes.is_empty();
        let knows_all_versions = knows_members && others(cx).all(|member| self.report_of(member).is_some());
        let common_version = knows_all_versions.then_some(allowed_version);

        let applied = shared.applied.lock();
        let may_record = cx.state.request_queue.is_open();
        self.leading.due_record = if may_record { self.due_record(cx, peers, &applied) } else { None };

        let upgrade_needs_digest = self.plan_version(cx, &applied, common_version);
        self.plan_digest(cx, &applied, traits.has_digest, upgrade_needs_digest);
    }

    pub(super) fn reports_of_others(&self, cx: &Context) -> impl Iterator<Item = &ServiceReport> {
        others(cx).filter_map(|member| self.report_of(member))
    }

    /// Decides whether the set's version rises to `common_version`, the highest one that every member has and
    /// allows. It does once all members have matched the newest digest that the log had when the last of them
    /// was upgraded. Returns whether that takes another digest.
    fn plan_version(&mut self, cx: &Context, applied: &Applied, common_version: Option<u32>) -> bool {
        let reports = || self.reports_of_others(cx);
        let higher_version = common_version.filter(|version| *version > applied.rules.version);
        let to_reproduce = if higher_version.is_some() {
            // Keep the digest that was chosen first, so that the target does not move with each new one.
            Some(self.leading.to_reproduce.unwrap_or(applied.agreement.newest()))
        } else {
            None
        };
        // A member without a digest reports no `reproduced`, and has nothing to match.
        let reproduced_by_all =
            reports().filter_map(|report| report.reproduced).chain(applied.reproduced()).min();
        let is_reproduced = reproduced_by_all.is_none() || reproduced_by_all >= to_reproduce;
        let has_mismatch = applied.agreement.verdict().is_some()
            || reports().any(|report| report.reproduced.is_some() && !is_sound(report));
        let are_all_checked =
            applied.checked().counts() && reports().filter_map(|report| report.checked).all(Checked::counts);

        let may_rise = is_reproduced && are_all_checked && !has_mismatch;
        self.leading.to_reproduce = to_reproduce;
        self.leading.due_version = if may_rise { higher_version } else { None };
        // Another digest cannot help a member whose state has already failed to match the log.
        !is_reproduced && !has_mismatch
    }

    /// Decides whether a member waits for a digest, and whether a routine digest is due.
    fn plan_digest(
        &mut self,
        cx: &Context,
        applied: &Applied,
        can_request: bool,
        upgrade_needs_digest: bool,
    ) {
        let reports = || self.reports_of_others(cx);
        let is_any_unchecked =
            applied.checked() == Checked::Unchecked || reports().any(needs_digest_for_readiness);
        let has_any_failed =
            applied.failed_digest.is_some() || reports().any(|report| report.failed_digest.is_some());
        let wanted_after = self.unmet_digest_request(cx, applied);
        let leading = &mut self.leading;
        leading.awaited_after = if can_request { wanted_after } else { None };
        if let Some(pending) = leading.pending_digest
            && pending.previous_handled_at != applied.digest_handled_at
        {
            leading.pending_digest = None;
        }

        // A routine digest needs a reason, and a pause after the last one. The pause is shorter while a
        // member waits to become ready.
        let delays_readiness = leading.has_new_process || is_any_unchecked;
        let is_requested = upgrade_needs_digest || wanted_after.is_some();
        let has_reason = delays_readiness || is_requested || applied.has_new_commands || has_any_failed;
        let pause = if delays_readiness { AWAITED_PAUSE } else { ROUTINE_PAUSE };
        let is_pause_over = self.schedule.has_lasted(pause) && self.delegation.is_pause_over(applied, pause);
        let may_begin = can_request && is_pause_over && leading.pending_digest.is_none();
        leading.is_routine_digest_due = has_reason && may_begin;
    }

    /// The highest decree after which a member wants a digest that has not been requested yet.
    fn unmet_digest_request(&self, cx: &Context, applied: &Applied) -> Option<Decree> {
        // A store that has just started does not know how long a digest takes. In a crash loop, it would keep
        // all members busy with digests.
        let defers_starts = cx.state.stored.is_on() && !self.schedule.has_lasted(MIN_DIGEST_PAUSE);
        let mut highest = self.wanted_digest(cx, applied);
        for report in self.reports_of_others(cx) {
            let is_deferred = defers_starts && needs_digest_for_readiness(report);
            if !is_deferred {
                highest = highest.max(report.wants_digest_after);
            }
        }
        // The empty state of decree 0 needs no digest.
        highest.filter(|decree| *decree > Decree::ZERO && *decree >= applied.digest_requested_at)
    }

    /// Submits the library's own requests that are due. Runs in every iteration of the event loop, so that a
    /// new primary raises the set's version immediately.
    pub(super) fn submit_own_requests(&mut self, cx: &Context, now: Instant) {
        self.submit_due_version(cx, now);
        self.submit_due_record(cx, now);
        self.submit_due_digest_request(cx, now);
    }

    fn submit_due_version(&mut self, cx: &Context, now: Instant) {
        let Some(version) = self.leading.due_version else { return };
        if now >= self.leading.next_version_at && submit(cx, Kind::Version(version)).is_ok() {
            self.leading.due_version = None;
            self.leading.next_version_at = now + REPEAT_PAUSE;
        }
    }

    fn submit_due_record(&mut self, cx: &Context, now: Instant) {
        let Some(record) = self.leading.due_record.take() else { return };
        let is_new = Some(record) != self.leading.last_record;
        let may_submit = is_new || now >= self.leading.repeat_record_at;
        if may_submit && submit(cx, record).is_ok() {
            self.leading.last_record = Some(record);
            self.leading.repeat_record_at = now + REPEAT_PAUSE;
        }
    }

    fn submit_due_digest_request(&mut self, cx: &Context, now: Instant) {
        let leading = &mut self.leading;
        if !cx.state.request_queue.is_open() {
            // Forget the pending digest requests, because they may have been lost when this member stopped
            // leading.
            leading.pending_digest = None;
            leading.demanded_after = None;
            return;
        }
        // `None` is lower than any decree.
        let is_demanded = leading.awaited_after > leading.demanded_after;
        let is_routine_due = leading.is_routine_digest_due && now >= leading.next_routine_digest_at;
        if !is_demanded && !is_routine_due {
            return;
        }

        let previous_handled_at = cx.state.service.applied.lock().digest_handled_at;
        if submit(cx, Kind::Check { is_demanded }).is_ok() {
            leading.is_routine_digest_due = false;
            leading.has_new_process = false;
            leading.pending_digest = Some(PendingDigest { previous_handled_at });
            leading.demanded_after = leading.demanded_after.max(leading.awaited_after);
            leading.next_routine_digest_at = now + MIN_REQUEST_PAUSE;
        }
    }

    /// Carries out an operator's order that all members compute a digest.
    pub(super) fn demand_check(&mut self, cx: &Context) -> Result<(), String> {
        if !cx.state.service.traits.get().is_some_and(|traits| traits.has_digest) {
            return Err("its application offers no digest".to_owned());
        }
        submit(cx, Kind::Check { is_demanded: true }).map_err(|why| why.to_string())?;
        self.delegation.suspend(cx);
        Ok(())
    }

    /// Carries out an operator's order to reset the time of the set to the majority's clock.
    pub(super) fn reset_time(&self, cx: &Context, now: Instant) -> Result<(), String> {
        let shared = &cx.state.service;
        let is_heard = |member: &MemberId| {
            let is_running_witness = self.witnesses.contains(member) && self.heard.contains_key(member);
            *member == cx.settings.engine.member || self.present.contains(member) || is_running_witness
        };
        if let Some(member) = cx.members.nodes.iter().map(|node| node.id).find(|member| !is_heard(member)) {
            return Err(format!("member {member} is silent, so its clock is unknown"));
        }
        let time = shared.time(self.clock.time_at(now), now).ok_or("too few clocks are known")?;
        tracing::warn!(
            from = shared.applied.lock().time.0,
            to = time.0,
            "an operator resets the time of the set, in microseconds"
        );
        submit_with_time(cx, Kind::ResetTime, Some(time)).map_err(|why| why.to_string())
    }

    /// The invariants of a rise of the version. `own` is the version of this build.
    pub(super) fn check_due_version(&self, cx: &Context, own: u32) {
        let Some(due) = self.leading.due_version else { return };
        assert!(due <= own, "the set rises to no version that this build lacks [V7-53]");
        let is_allowed = |max: Option<u32>| max.is_none_or(|max| due <= max);
        assert!(is_allowed(self.hold.maximum), "its own maximum holds [V7-53]");
        for report in others(cx).map(|member| self.report_of(member)) {
            assert!(report.is_some_and(|report| due <= report.version), "all have the version [V7-53]");
            let Some(report) = report else { continue };
            assert!(is_allowed(report.max_set_version), "the maximum of each member holds [V7-53]");
            assert!(report.checked.is_none_or(Checked::counts), "all states are checked first [V7-58]");
        }
    }
}

fn submit(cx: &Context, kind: Kind) -> Result<(), Refused> {
    submit_with_time(cx, kind, None)
}

/// Queues a request of the library, which has no command and no caller. Only the primary's queue is open.
fn submit_with_time(cx: &Context, kind: Kind, time: Option<Time>) -> Result<(), Refused> {
    if !cx.state.request_queue.is_open() {
        return Err(Refused::NotPrimary);
    }
    cx.state.request_queue.submit(kind.bare(time), Cookie::NONE, Grouping::Batched)
}
