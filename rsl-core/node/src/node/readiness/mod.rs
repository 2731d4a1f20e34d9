//! Decides whether this replica is ready and, at the primary, whether the other members are.

mod absences;
mod lag;

use std::sync::atomic::Ordering;

pub(super) use self::absences::{AbsenceReport, Absences};
pub(super) use self::lag::Lag;
use super::context::Context;
use super::reports::Reports;
use crate::engine::{Role, Status, Unready, Wait};
use crate::shared::{NodeState, Progress};
use crate::types::{Instant, MemberId};

/// What is wrong with this replica.
#[derive(Debug)]
pub(crate) struct Trouble {
    /// Describes how this replica has diverged from other members. `None` if it has not, or if a majority
    /// agrees with this replica.
    pub(crate) difference: Option<String>,
    pub(crate) has_other_history: bool,
    pub(crate) has_lost_files: bool,
    /// A reason for not being ready that already has its own message in the diagnostic log.
    pub(crate) reported: Option<String>,
    /// Set while the replica waits to learn its set's identity or members. This takes precedence over the
    /// engine's reasons why the replica is not ready.
    pub(crate) awaited_identity: Option<String>,
    /// Set while the state has yet to match an agreed digest. This is reported only if there is no other
    /// reason why the replica is not ready.
    pub(crate) awaited_check: Option<String>,
}

/// Returns why this replica is not ready, or `None` if it is ready. A ready replica can vote, and could lead
/// within an election delay.
pub(super) fn unready(cx: &Context, trouble: Trouble, now: Instant) -> Option<String> {
    let engine_reason =
        || cx.core.unready(now).map(|why| refusal(cx, &why, now).unwrap_or_else(|| why.to_string()));
    let execution_lag = || lagging(&cx.lag, &cx.absences, &cx.state.progress, now);
    // The first reason that applies is shown.
    trouble
        .reported
        .or(trouble.awaited_identity)
        .or_else(engine_reason)
        .or_else(execution_lag)
        .or(trouble.awaited_check)
}

/// Returns a message for the operator if execution lags so far behind the log that the replica is not ready.
pub(super) fn lagging(lag: &Lag, absences: &Absences, progress: &Progress, now: Instant) -> Option<String> {
    lag.exceeds(absences.ack_timeout(), now, progress.finished()).then(|| {
        format!(
            "its execution lags: {} committed log entries wait for the application \
             (see docs/RECOVERY.md#the-application-is-slow-or-hangs)",
            progress.pending()
        )
    })
}

/// Describes the refusal if a member that the engine is waiting for has refused this replica. The engine
/// never sees refusals, so it would wrongly advise the operator to start that member or to vouch.
fn refusal(cx: &Context, why: &Unready, now: Instant) -> Option<String> {
    let (Unready::Waits(Wait::Answers { silent } | Wait::Founders { silent })
    | Unready::NoMajority { silent }) = why
    else {
        return None;
    };
    cx.reports.refusal_by(now, silent)
}

/// Warns about members that have been unavailable or not ready for a while.
pub(super) fn check(cx: &mut Context, trouble: Trouble, now: Instant) {
    // No warning is needed for a replica that is not a member, or that has already logged why it waits for an
    // operator.
    let needs_no_warning = cx.core.role() == Role::Inactive
        || trouble.reported.is_some()
        || cx.core.waits_for().is_some_and(|wait| !wait.ends_by_itself());
    let unready = if needs_no_warning { None } else { unready(cx, trouble, now) };
    report(&mut cx.absences, &cx.state, cx.settings.engine.member, &cx.core.status(), unready, now);
}

/// Publishes whether this replica is ready, and logs which members have become absent or have returned.
pub(super) fn report(
    absences: &mut Absences,
    state: &NodeState,
    own: MemberId,
    status: &Status,
    unready: Option<String>,
    now: Instant,
) {
    let serves_set = status.role == Role::Primary && unready.is_none();
    state.stored.serves_set.store(serves_set, Ordering::Relaxed);
    for report in absences.check(now, unready, status) {
        Reports::tell_absence(own, &report);
    }
}
