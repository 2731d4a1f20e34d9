//! Whether the set can count on this replica, and on the peers of a primary.

mod absences;
mod lag;

use std::sync::atomic::Ordering;

pub(super) use self::absences::{Absences, News};
pub(super) use self::lag::Lag;
use super::context::Context;
use super::duties::Trouble;
use super::reports::Reports;
use crate::engine::{Consensus, Role, Unready, Wait};
use crate::types::Instant;

/// Why this replica is not ready to vote, or to lead within an election delay. `None` if it is ready.
pub(super) fn unready(cx: &Context<impl Consensus>, trouble: Trouble, now: Instant) -> Option<String> {
    let (lately, progress) = (cx.absences.lately(), &cx.state.progress);
    let of_engine =
        || cx.core.unready(now).map(|why| refusal(cx, &why, now).unwrap_or_else(|| why.to_string()));
    let own = trouble.reported.or(trouble.awaited_identity).or_else(of_engine);
    own.or(trouble.awaited_confirmation).or_else(|| {
        let lags = cx.lag.exceeds(lately, now, progress.finished());
        lags.then(|| {
            format!(
                "its execution lags: {} committed log entries wait for the application \
                     (see docs/RECOVERY.md#the-application-is-slow-or-hangs)",
                progress.pending()
            )
        })
    })
}

/// The refusal by a member that the engine waits for. The engine takes that member for silent, and would advise to start it or to vouch.
fn refusal(cx: &Context<impl Consensus>, why: &Unready, now: Instant) -> Option<String> {
    let (Unready::Waits(Wait::Answers { silent } | Wait::Founders { silent })
    | Unready::NoMajority { silent }) = why
    else {
        return None;
    };
    cx.reports.refusal_by(now, silent)
}

/// Warns about the members that the set has been unable to count on for a while.
pub(super) fn check(cx: &mut Context<impl Consensus>, trouble: Trouble, now: Instant) {
    // No warning is needed for a replica that is not a member, or that has already logged why it waits for an operator.
    let is_told = cx.core.role() == Role::Inactive
        || trouble.reported.is_some()
        || cx.core.waits_for().is_some_and(|wait| !wait.ends_by_itself());
    let unready = unready(cx, trouble, now).filter(|_| !is_told);
    let serves_set = cx.core.role() == Role::Primary && unready.is_none();
    cx.state.stored.serves_set.store(serves_set, Ordering::Relaxed);
    for news in cx.absences.check(now, unready, &cx.core.status()) {
        Reports::tell_absence(cx.settings.engine.member, &news);
    }
}
