//! The internal requests that the library submits at the primary. They make the members compute a digest,
//! write a digest to the log, raise the set's application version, or reset the time of the
//! set [V7-49] [V7-51] [V7-53].

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Service;
use super::state_check::agreement::is_sound;
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::service_data::{Kind, Time};
use crate::shared::{Cookie, Grouping};
use crate::state_check::{AWAITED_PAUSE, Applied, MIN_DIGEST_PAUSE, ROUTINE_PAUSE};
use crate::types::{Decree, Instant, MemberId};
use crate::wire::{Announcement, Checked, ServiceReport};

/// The shortest pause between two requests for a digest.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
/// The delay before the primary resubmits one of the library's own requests, such as a version change or an
/// agreed digest. The first request may have been lost.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The version of the service that all members support, if that is higher than the set's current version.
    higher_version: Option<u32>,
    /// The earliest time for the next request to raise the version.
    next_version_at: Instant,
    /// The decree of the agreed digest that all members must match before the set's version is raised.
    to_reproduce: Option<Decree>,
    /// The next `Digest` or `Readable` record to submit to the log.
    unrecorded: Option<Kind>,
    /// The record that was last submitted to the log.
    last_record: Option<Kind>,
    /// The earliest time at which the same record may be submitted again.
    repeat_record_at: Instant,
    /// The members need another digest, and enough time has passed since the last digest.
    is_check_due: bool,
    /// `Some` while a digest request is pending. Holds the decree of the previous request. No periodic digest
    /// is scheduled meanwhile, because the interval between digests depends on how long the pending one
    /// takes.
    pending_after: Option<Decree>,
    /// Some member has restarted and loaded its state since the members last took a digest.
    has_new_process: bool,
    /// The earliest time for the next routine request for a digest (a *check*).
    next_check_at: Instant,
    /// Some member needs a digest to be taken after this decree.
    awaited_after: Option<Decree>,
    /// The primary has already requested a digest for the members that need one after this decree. This is
    /// the highest `awaited_after` handled so far.
    demanded_after: Option<Decree>,
}

impl Leading {
    pub(super) const fn note_new_process(&mut self) {
        self.has_new_process = true;
        self.to_reproduce = None;
    }
}

fn others(cx: &Context) -> impl Iterator<Item = MemberId> {
    cx.members.nodes.iter().map(|node| node.id).filter(|member| *member != cx.settings.engine.member)
}

/// Whether the sender needs a digest only to become ready. A chosen state is excluded, because an operator
/// waits for its digest.
fn awaits_check(report: &ServiceReport) -> bool {
    report.checked == Some(Checked::Unchecked)
        && report.state.as_ref().is_some_and(|state| state.is_sound && !state.is_chosen)
}

impl Service {
    /// Tells the other threads which features the members have. For a member that is down, its last known
    /// features are used [V7-62].
    pub(super) fn watch_releases(&self, cx: &Context, peers: Peers<'_>) {
        let mut are_all_known = !cx.members.nodes.is_empty();
        let mut missing = 0;
        for member in others(cx) {
            match peers.identity.features_of(member) {
                Some(features) => missing |= !features,
                None => are_all_known = false,
            }
        }
        let shared = &cx.state.service;
        shared.common_features.store(if are_all_known { !missing } else { 0 }, Ordering::Release);
        shared.missing_features.store(missing, Ordering::Release);
        shared.has_earlier_release.store(missing & Announcement::NAMED_POSITIONS != 0, Ordering::Relaxed);
    }

    /// Decides from the members' reports which internal requests are due: a record for the log, a higher
    /// version, and a digest. `submit_own_requests` submits them.
    pub(super) fn watch_versions(&mut self, cx: &Context, peers: Peers<'_>) {
        let shared = &cx.state.service;
        let Some(traits) = shared.traits.get() else { return };
        let version_of = |member| match self.report_of(member) {
            Some(report) => Some(report.version),
            None => (self.connected.contains(&member) && peers.links.is_earlier_release(member)).then_some(0),
        };
        let of_others = others(cx).filter_map(version_of).min();
        *shared.lowest_version.lock() = of_others;
        let lowest = of_others.unwrap_or(u32::MAX).min(traits.version);
        // A member that has sent no report could be running any version.
        let are_all_known =
            others(cx).all(|member| version_of(member).is_some()) && !cx.members.nodes.is_empty();
        // Submit the library's own requests only if no connected member runs one of the oldest releases. Such
        // a member would stop, because these requests contain no application command.
        let may_submit = !self.connected.iter().any(|member| peers.links.is_earlier_release(*member));
        let applied = shared.applied.lock();
        let may_record = may_submit && cx.state.request_queue.is_open();
        self.leading.unrecorded = if may_record { self.due_record(cx, &applied) } else { None };

        let common_version = are_all_known.then_some(lowest);
        let upgrade_needs_digest = self.plan_version(cx, &applied, common_version);
        let can_check = traits.has_digest && may_submit;
        self.plan_digest(cx, &applied, can_check, upgrade_needs_digest);
    }

    fn reports_of_others(&self, cx: &Context) -> impl Iterator<Item = &ServiceReport> {
        others(cx).filter_map(|member| self.report_of(member))
    }

    /// Decides whether the set's version rises to `common_version`, the lowest version of any member. It does
    /// once all members have matched the newest digest that the log had when the last of them was upgraded.
    /// Returns whether that takes another digest.
    fn plan_version(&mut self, cx: &Context, applied: &Applied, common_version: Option<u32>) -> bool {
        let reports = || self.reports_of_others(cx);
        let higher_version = common_version.filter(|version| *version > applied.rules.version);
        let to_reproduce = if higher_version.is_some() {
            Some(self.leading.to_reproduce.unwrap_or(applied.agreement.newest()))
        } else {
            None
        };
        let reproduced = reports().filter_map(|report| report.reproduced).chain(applied.reproduced()).min();
        let is_reproduced = reproduced.is_none() || reproduced >= to_reproduce;
        let has_verdict = applied.agreement.verdict().is_some()
            || reports().any(|report| report.reproduced.is_some() && !is_sound(report));
        let are_all_checked =
            applied.checked().counts() && reports().filter_map(|report| report.checked).all(Checked::counts);

        let may_rise = is_reproduced && are_all_checked && !has_verdict;
        self.leading.to_reproduce = to_reproduce;
        self.leading.higher_version = if may_rise { higher_version } else { None };
        // Another digest cannot help a member whose state has already failed to match the log.
        !is_reproduced && !has_verdict
    }

    /// Decides whether a member waits for a digest, and whether a routine digest is due.
    fn plan_digest(&mut self, cx: &Context, applied: &Applied, can_check: bool, upgrade_needs_digest: bool) {
        let reports = || self.reports_of_others(cx);
        let is_any_unchecked = applied.checked() == Checked::Unchecked || reports().any(awaits_check);
        let has_any_failed =
            applied.failed_digest.is_some() || reports().any(|report| report.failed_digest.is_some());
        let wanted_after = self.unmet_digest_request(cx, applied);
        let leading = &mut self.leading;
        leading.awaited_after = if can_check { wanted_after } else { None };
        leading.pending_after.take_if(|previous| *previous != applied.ended_check);

        // A routine digest needs a reason, and a pause after the last one. The pause is shorter while a
        // member waits to become ready.
        let delays_readiness = leading.has_new_process || is_any_unchecked;
        let is_requested = upgrade_needs_digest || wanted_after.is_some();
        let has_reason = delays_readiness || is_requested || applied.has_new_commands || has_any_failed;
        let pause = if delays_readiness { AWAITED_PAUSE } else { ROUTINE_PAUSE };
        let is_pause_over = self.schedule.has_lasted(pause) && self.delegation.is_pause_over(applied, pause);
        let may_begin = can_check && is_pause_over && leading.pending_after.is_none();
        leading.is_check_due = has_reason && may_begin;
    }

    /// The highest decree after which a member wants a digest that has not been requested yet.
    fn unmet_digest_request(&self, cx: &Context, applied: &Applied) -> Option<Decree> {
        // A store that has just started does not know how long a digest takes. In a crash loop, it would keep
        // all members busy with digests.
        let defers_starts = cx.state.stored.is_on() && !self.schedule.has_lasted(MIN_DIGEST_PAUSE);
        let mut highest = self.wanted_digest(cx, applied);
        for report in self.reports_of_others(cx) {
            let is_deferred = defers_starts && awaits_check(report);
            if !is_deferred {
                highest = highest.max(report.wants_digest_after);
            }
        }
        highest.filter(|decree| *decree >= applied.checked_at.max(Decree(1)))
    }

    /// Submits the library's own requests that are due. Runs in every iteration of the event loop, so that a
    /// new primary raises the set's version immediately.
    pub(super) fn submit_own_requests(&mut self, cx: &Context, now: Instant) {
        if let Some(version) = self.leading.higher_version
            && now >= self.leading.next_version_at
            && self.submit_own(cx, Kind::Version(version), None).is_ok()
        {
            self.leading.higher_version = None;
            self.leading.next_version_at = now + REPEAT_PAUSE;
        }
        if let Some(record) = self.leading.unrecorded.take() {
            let may_submit = Some(record) != self.leading.last_record || now >= self.leading.repeat_record_at;
            if may_submit && self.submit_own(cx, record, None).is_ok() {
                self.leading.last_record = Some(record);
                self.leading.repeat_record_at = now + REPEAT_PAUSE;
            }
        }
        if !cx.state.request_queue.is_open() {
            // Forget the pending digest requests, because they may have been lost when this member stopped
            // leading.
            self.leading.pending_after = None;
            self.leading.demanded_after = None;
            return;
        }
        let is_demanded = self.leading.awaited_after > self.leading.demanded_after;
        if is_demanded || (self.leading.is_check_due && now >= self.leading.next_check_at) {
            self.submit_check(cx, now, is_demanded);
        }
    }

    fn submit_check(&mut self, cx: &Context, now: Instant, is_demanded: bool) {
        let before = cx.state.service.applied.lock().ended_check;
        if self.submit_own(cx, Kind::Check { is_demanded }, None).is_ok() {
            let leading = &mut self.leading;
            leading.is_check_due = false;
            leading.has_new_process = false;
            leading.pending_after = Some(before);
            leading.demanded_after = leading.demanded_after.max(leading.awaited_after);
            leading.next_check_at = now + CHECK_PAUSE;
        }
    }

    fn submit_own(&self, cx: &Context, kind: Kind, time: Option<Time>) -> Result<(), crate::shared::Refused> {
        if !cx.state.request_queue.is_open() {
            return Err(crate::shared::Refused::NotPrimary);
        }
        cx.state.request_queue.submit(kind.bare(time), Cookie::NONE, Grouping::Batched)
    }

    pub(super) fn demand_check(&mut self, cx: &Context, peers: Peers<'_>) -> Result<(), String> {
        if !cx.state.service.traits.get().is_some_and(|traits| traits.has_digest) {
            return Err("its application offers no digest".to_owned());
        } else if let Some(member) =
            self.connected.iter().find(|member| peers.links.is_earlier_release(**member))
        {
            return Err(format!("member {member} runs an earlier release, which takes no digests"));
        }
        self.submit_own(cx, Kind::Check { is_demanded: true }, None).map_err(|why| why.to_string())?;
        self.delegation.suspend(cx);
        Ok(())
    }

    pub(super) fn reset_time(&self, cx: &Context, now: Instant) -> Result<(), String> {
        let shared = &cx.state.service;
        if !shared.has_time() {
            return Err("its application keeps no time".to_owned());
        } else if let Some(member) = others(cx).find(|member| self.report_of(*member).is_none()) {
            return Err(format!(
                "member {member} is silent or runs an earlier release, which would end at this request"
            ));
        }
        let time = shared.time(self.clock.shows(now), now).ok_or("too few clocks are known")?;
        tracing::warn!(
            from = shared.applied.lock().time.0,
            to = time.0,
            "an operator resets the time of the set, in microseconds"
        );
        self.submit_own(cx, Kind::ResetTime, Some(time)).map_err(|why| why.to_string())
    }
}
