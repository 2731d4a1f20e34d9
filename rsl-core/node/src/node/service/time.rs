//! Finds the majority's clock for new requests, and warns when this machine's clock or the time of the set is
//! wrong [V7-51].
//!
//! The *majority's clock* is the latest time that the clocks of a majority of the voters have reached. Of
//! 10:00, 10:01 and 17:00 it is 10:01, so one wrong clock does no harm. Requests are stamped with it, and the
//! latest stamp in the log is the *time of the set*.

use std::time::Duration;

use super::{REPORT_LIFETIME, Service};
use crate::node::context::Context;
use crate::service_data::Time;
use crate::shared::{LatestClock, MajorityClock};
use crate::types::Instant;

/// A clock is reported if it differs from the majority's clock by more than this.
const MAX_SKEW: Duration = Duration::from_secs(2);
/// Clock skew is reported only after it has lasted this long, because a single delayed message from a peer
/// also looks like skew.
const SKEW_ALERT_DELAY: Duration = Duration::from_secs(15);

/// How far two clocks are ahead of the majority's clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leads {
    /// The lead of this machine's clock. It is negative if the clock is behind.
    pub(super) own_clock_seconds: f64,
    pub(super) time_of_set: Duration,
}

/// The state for detecting clock skew.
#[derive(Debug, Default)]
pub(super) struct Skew {
    latest: LatestClock,
    /// The time at which the local clock started to differ from the majority's clock.
    clock_wrong_since: Option<Instant>,
    /// When the time of the set was first found to be wrong.
    set_ahead_since: Option<Instant>,
}

/// Returns whether a condition has held at every check for at least `SKEW_ALERT_DELAY`. `holds` is the result
/// of the current check.
fn has_persisted(since: &mut Option<Instant>, holds: bool, now: Instant) -> bool {
    if !holds {
        *since = None;
        return false;
    }
    let began_at = *since.get_or_insert(now);
    now.since(began_at) >= SKEW_ALERT_DELAY
}

impl Service {
    pub(super) fn watch_clocks(&mut self, cx: &mut Context, now: Instant) {
        self.update_majority_clock(cx, now);
        self.report_skew(cx, now);
    }

    /// Computes the majority's clock from the members' reports, and passes it to the other threads.
    fn update_majority_clock(&mut self, cx: &Context, now: Instant) {
        let own = cx.settings.engine.member;
        let readings = || self.readings.recent(now, REPORT_LIFETIME);
        let voters = || cx.members.voters().map(|node| node.id);
        let of_other_voters =
            readings().filter(|(member, _)| *member != own && voters().any(|id| id == *member));
        let other_clocks: Vec<_> = of_other_voters.map(|(_, reading)| reading.clock).collect();
        let own_clock_count = usize::from(voters().any(|member| member == own));
        let quorum = voters().count() / 2 + 1;
        let clocks = LatestClock::clocks(&other_clocks, self.clock, own_clock_count, quorum);
        let time_of_set = cx.state.service.applied.lock().time;
        let latest = self.skew.latest.among(clocks, quorum, time_of_set, now);
        let measured = MajorityClock::among(other_clocks, own_clock_count, quorum);
        // A secondary may be unable to reach any member but the primary. It then relies on the primary's
        // report of the majority's clock.
        let reports = readings().filter_map(|(_, reading)| Some((reading.at, reading.majority_clock?)));
        let reported = reports.max_by_key(|(at, _)| *at).map(|(_, clock)| MajorityClock::reported(clock));
        *cx.state.service.clock.lock() = measured.or(reported).map(|clock| clock.with_latest(latest));
    }

    fn report_skew(&mut self, cx: &mut Context, now: Instant) {
        let leads = self.clock_leads(cx, now).unwrap_or_default();
        let is_clock_wrong = leads.own_clock_seconds.abs() > MAX_SKEW.as_secs_f64();
        if has_persisted(&mut self.skew.clock_wrong_since, is_clock_wrong, now) {
            cx.reports.tell_wrong_clock(now, leads.own_clock_seconds);
        }
        if has_persisted(&mut self.skew.set_ahead_since, leads.time_of_set > MAX_SKEW, now) {
            cx.reports.tell_time_ahead(now, leads.time_of_set);
        }
    }

    /// Returns `None` if too few clocks are known.
    pub(super) fn clock_leads(&self, cx: &Context, now: Instant) -> Option<Leads> {
        let shared = &cx.state.service;
        let own = self.clock.time_at(now);
        let clock = (*shared.clock.lock())?;
        let reached = clock.reached(own, now);
        let lead = |one: Time, other: Time| Duration::from_micros(one.0.saturating_sub(other.0));
        Some(Leads {
            own_clock_seconds: lead(own, reached).as_secs_f64() - lead(reached, own).as_secs_f64(),
            time_of_set: lead(shared.applied.lock().time, reached),
        })
    }

    pub(super) fn is_time_ahead(&self, cx: &Context, now: Instant) -> bool {
        self.clock_leads(cx, now).is_some_and(|leads| leads.time_of_set > MAX_SKEW)
    }
}
