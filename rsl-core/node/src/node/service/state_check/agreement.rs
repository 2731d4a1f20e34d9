//! Decides when this member asks for a digest, and notices when waiting for one is futile [V7-58].
//!
//! A *digest* is a hash of the application's state. When a majority has computed the same one, the primary
//! writes it to the log. A member that has started is not ready until its state matches such an *agreed*
//! digest. The members cannot always agree, for example if their builds compute digests differently. This
//! module detects those cases, so that nothing waits for ever.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::recording::digest_kind;
use crate::node::context::Context;
use crate::node::service::Service;
use crate::node::service::rollout::offers_checkpoints;
use crate::state_check::{AWAITED_PAUSE, Applied, MIN_DIGEST_PAUSE};
use crate::types::{Decree, Instant, MemberId};
use crate::wire::{Checked, ServiceReport};

/// How long a first checkpoint or a copy waits for an agreed digest, apart from the time that digests take.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(in crate::node::service) struct Checking {
    /// Whether `Applied::joined_at` is set. This spares most turns a lock.
    has_joined: bool,
    /// The last time at which the set was seen to be serving requests, or else the time of the first check.
    served_at: Option<Instant>,
    /// Since when the state has been unchecked, or has contradicted a digest.
    waits_since: Option<Instant>,
}

impl Checking {
    /// Notes when the member first follows a serving set. Later commands do not delay its readiness.
    pub(in crate::node::service) fn note_joining(&mut self, cx: &Context, now: Instant) {
        if !self.has_joined && cx.core.unready(now).is_none() {
            self.has_joined = true;
            cx.state.service.applied.lock().joined_at = Some(cx.core.passed());
            cx.state.service.wants_evaluation.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the set seems to be stalled for lack of a first checkpoint. New members cannot help to
    /// form a majority until they have one, and meanwhile the set cannot agree on a digest either.
    fn watch_first_checkpoint(&mut self, cx: &Context, now: Instant) -> bool {
        let is_serving = cx.core.unready(now).is_none();
        if is_serving {
            self.served_at = Some(now);
        }
        let served_at = *self.served_at.get_or_insert(now);
        let is_stalled = now.since(served_at) >= AGREEMENT_TIMEOUT;
        let have_members_changed = || cx.state.configuration.lock().number > 1;
        cx.files.current_checkpoint().is_none() && have_members_changed() && is_stalled
    }
}

/// The result of the check, as this member reports it. The last comparison no longer applies if the member
/// has since stopped for a difference, or has dropped its state.
pub(in crate::node::service) fn checked(cx: &Context, applied: &Applied) -> Checked {
    match applied.checked() {
        Checked::NoDigest => Checked::NoDigest,
        _ if cx.state.differs() => Checked::Contradicted,
        _ if cx.state.progress.lacks_state() => Checked::Unchecked,
        checked => checked,
    }
}

/// Whether the sender has a state in which nothing has been found wrong.
pub(in crate::node::service) fn is_sound(report: &ServiceReport) -> bool {
    report.state.as_ref().is_some_and(|state| state.is_sound)
}

impl Service {
    /// Returns a decree if this member needs a digest after that decree, even if the set is idle. Of several
    /// needs, the highest decree covers all.
    pub(in crate::node::service) fn wanted_digest(&self, cx: &Context, applied: &Applied) -> Option<Decree> {
        if !applied.has_digest() {
            return None;
        }
        let missing = self.missing_digest(cx, applied);
        // A digest after each checkpoint lets a restart verify that checkpoint.
        let for_checkpoint = if cx.state.stored.is_on() { None } else { cx.files.current_checkpoint() };
        let needs = [
            missing,
            for_checkpoint,
            applied.awaits_digest_after,
            self.judging.wanted_digest(),
            self.delegation.owed(),
        ];
        needs.into_iter().flatten().max()
    }

    /// The decree after which this member needs a digest because its state is unchecked, or because it has
    /// skipped one. `None` while it is too early to ask.
    fn missing_digest(&self, cx: &Context, applied: &Applied) -> Option<Decree> {
        let is_unchecked = applied.checked() == Checked::Unchecked;
        let is_check_requested = applied.digest_requested_at >= applied.must_match_from;
        // A digest that is requested already will check the state, so no further one is needed for that.
        let for_readiness = if is_unchecked && !is_check_requested {
            applied.joined_at.map(|joined| joined.max(applied.must_match_from))
        } else {
            None
        };
        // A minimum pause keeps a member in a crash loop from causing constant digests. An unchecked primary
        // does not wait for it, because the whole set may have restarted, and then no member is ready.
        let is_unchecked_primary = is_unchecked && cx.state.request_queue.is_open();
        let may_ask = is_unchecked_primary || self.schedule.has_lasted(MIN_DIGEST_PAUSE);
        if may_ask { applied.skipped_digest.max(for_readiness) } else { None }
    }

    /// Tells the other threads whether the members can agree on a digest that checks this state.
    pub(in crate::node::service) fn watch_agreement(&mut self, cx: &Context, now: Instant) {
        let shared = &cx.state.service;
        let Some(kind) = shared.digest_kind() else { return };
        let is_like_own = |report| digest_kind(report).is_some_and(|other| kind.is_like(other));
        let can_judge = |report| is_like_own(report) && is_sound(report);
        // This state can be checked if a majority, with this member, computes digests in the same way. A
        // witness opposes no digest.
        let can_be_judged = cx.members.has_majority(|member| {
            member == cx.settings.engine.member
                || self.witnesses.contains(&member)
                || self.report_of(member).is_some_and(can_judge)
        });
        shared.can_be_judged.store(can_be_judged, Ordering::Relaxed);
        let prevents_agreement = |member: &MemberId| {
            let Some(report) = self.report_of(*member) else { return false };
            // A primary without a digest asks for none.
            let is_primary_without_digest =
                digest_kind(report).is_none() && *member == cx.core.promised().member;
            // A member with another kind of digest matters only if the others are no majority.
            is_primary_without_digest || (!is_like_own(report) && !can_be_judged)
        };
        let is_incomparable = self.connected.iter().any(prevents_agreement);
        let slowest_of_others =
            self.present.iter().filter_map(|member| self.report_of(*member)?.digest_took).max();
        let owes_first_checkpoint = self.checking.watch_first_checkpoint(cx, now);

        let mut applied = shared.applied.lock();
        applied.is_incomparable = is_incomparable;
        applied.owes_first_checkpoint = owes_first_checkpoint;
        let checking = &mut self.checking;
        // Loading another state clears `joined_at`.
        checking.has_joined = applied.joined_at.is_some();

        // Limit the time for which a copy of this state waits for the check.
        if applied.checked().counts() || cx.state.progress.lacks_state() {
            checking.waits_since = None;
        } else {
            checking.waits_since.get_or_insert(now);
        }
        let slowest_digest = applied.digest_took.max(slowest_of_others.unwrap_or_default());
        let timeout = AGREEMENT_TIMEOUT + slowest_digest * AWAITED_PAUSE;
        let is_overdue = checking.waits_since.is_some_and(|since| now.since(since) >= timeout);
        shared.is_check_overdue.store(is_overdue, Ordering::Relaxed);
    }

    /// Returns a message for the operator until the state has passed its check. The member is not ready
    /// meanwhile, so an upgrade or a promotion waits.
    pub(crate) fn awaited_check(&self, cx: &Context) -> Option<String> {
        // A service without digests has no check to wait for.
        cx.state.service.digest_kind()?;
        if Service::leads_in_tie(cx) {
            return None;
        }
        let finished = cx.state.progress.finished();
        let applied = cx.state.service.applied.lock();
        // While the member catches up, an earlier match is not enough, because the digest must also cover the
        // commands that it has yet to apply.
        let has_caught_up = finished >= applied.joined_at.unwrap_or_else(|| cx.core.passed());
        // No digest may be agreed until the newer build is withdrawn, which waits for this member.
        let upholds_objection = applied.agreement.upholds_objection() && applied.failed_digest.is_none();
        if has_caught_up && (applied.checked().counts() || upholds_objection) {
            return None;
        }
        let awaited = "it has yet to reproduce an agreed digest of the state";
        Some(match &applied.failed_digest {
            // The probes show this to anybody, so it leaves out the application's words.
            Some(_) => format!(
                "{awaited}, and its digest fails, for a reason that its log and `rsl check` give \
                 (see docs/RECOVERY.md#a-state-contradicts-the-log)"
            ),
            None if applied.agreement.is_tied() => format!(
                "{awaited}, and there is none until the members that run the service agree, or you run \
                 `rsl choose-state` (see docs/RECOVERY.md#the-full-members-differ)"
            ),
            None => format!("{awaited}, as is normal after a start; `rsl check` asks for one at once"),
        })
    }

    /// Checks the members from which the primary could copy a checkpoint. If all of them have failed to save
    /// one, stores the error, so that a caller that waits for a checkpoint can give up.
    pub(in crate::node::service) fn note_failed_saves(&self, cx: &Context) {
        *cx.state.service.failed_save_of_others.lock() = self.failure_of_all_sources();
    }

    /// The error of the first source of checkpoints, provided that every source reports one.
    fn failure_of_all_sources(&self) -> Option<String> {
        let mut first_failure = None;
        for member in &self.present {
            if let Some(report) = self.report_of(*member)
                && offers_checkpoints(report)
            {
                // One source without a failure is enough.
                let why = report.failed_proof.as_ref()?;
                first_failure.get_or_insert((member, why));
            }
        }
        let (member, why) = first_failure?;
        Some(format!("at member {member}, {}", String::from_utf8_lossy(why)))
    }
}
