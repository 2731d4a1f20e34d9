//! Finds the clock of the majority for new requests, and says when the clock here or the time of the set is wrong [V7-51].

use std::time::Duration;

use super::Service;
use crate::engine::Consensus;
use crate::node::context::Context;
use crate::node::peers::Peers;
use crate::replicated::Time;
use crate::shared::{MajorityClock, Offset};
use crate::types::Instant;

/// A larger distance from the majority is reported.
const WRONG: Duration = Duration::from_secs(2);
/// It has to last for this long first, because one late report looks the same.
const PATIENCE: Duration = Duration::from_secs(15);

/// Since when the clock here, and the time of the set, are wrong.
#[derive(Debug, Default)]
pub(super) struct Skew {
    of_clock: Option<Instant>,
    of_set: Option<Instant>,
}

/// Whether a condition has held at every look for long enough.
fn lasts(since: &mut Option<Instant>, holds: bool, now: Instant) -> bool {
    *since = holds.then(|| since.unwrap_or(now));
    since.is_some_and(|since| now.since(since) >= PATIENCE)
}

impl Service {
    pub(super) fn watch_clocks(&mut self, cx: &mut Context<impl Consensus>, peers: Peers<'_>, now: Instant) {
        let (own, heard) = (cx.settings.engine.member, &self.heard);
        let voters = || cx.members.voters().map(|node| node.id);
        // An earlier release reports no clock, and believes its own.
        let is_as_own = |member| member == own || peers.links.is_earlier_release(member);
        let others = voters().filter(|member| !is_as_own(*member)).filter_map(|member| heard.get(&member));
        let others = others.map(|heard| Offset::of(Time(heard.report.clock), heard.at)).collect();
        let found = MajorityClock::among(
            others,
            voters().filter(|member| is_as_own(*member)).count(),
            voters().count() / 2 + 1,
        );
        // A secondary may reach nobody but its primary.
        let told =
            heard.values().filter(|heard| heard.report.majority_clock > 0).max_by_key(|heard| heard.at);
        *cx.state.service.clock.lock() = found
            .or(told
                .map(|heard| MajorityClock::told(Offset::of(Time(heard.report.majority_clock), heard.at))));

        let (skew, ahead) = self.skew(cx, now).unwrap_or_default();
        if lasts(&mut self.skew.of_clock, skew.abs() > WRONG.as_secs_f64(), now) {
            cx.reports.tell_wrong_clock(now, skew);
        }
        if lasts(&mut self.skew.of_set, ahead > WRONG, now) {
            cx.reports.tell_time_ahead(now, ahead);
        }
    }

    /// By how many seconds the clock here is ahead of the majority, and how far the time of the set is. `None` if the application
    /// keeps no time, or too few clocks are known.
    pub(super) fn skew(&self, cx: &Context<impl Consensus>, now: Instant) -> Option<(f64, Duration)> {
        let (shared, own) = (&cx.state.service, self.clock.shows(now));
        let clock = *shared.clock.lock();
        let reached = clock.filter(|_| shared.has_time())?.reached(own, now);
        let after = |one: Time, other: Time| Duration::from_micros(one.0.saturating_sub(other.0));
        let skew = after(own, reached).as_secs_f64() - after(reached, own).as_secs_f64();
        Some((skew, after(shared.applied.lock().time, reached)))
    }
}
