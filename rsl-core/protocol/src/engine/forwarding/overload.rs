//! Keeps an overloaded set answering. A write that is sent must be committed and applied, even if its caller
//! has given up. So under overload, writes wait at this member, where they can still be refused [V7-68].
//!
//! 1. Nothing is held until a write has been under way for longer than the *threshold*, or this primary
//!    throttles its votes. A limit that always applied would starve a set whose commits are merely slow.
//! 2. The member then keeps only a *window* of writes under way. That is as many as its last trip says can be
//!    applied within the *target*, which is usually half the threshold.
//! 3. When its turn comes, a held write is refused if it has less time left than the recent writes have
//!    needed. Otherwise only writes that are about to time out would be sent.
//!
//! The limit ends when no write has been late or held for as long as the threshold. If it has refused none,
//! it also ends as soon as no write is open.

use std::collections::VecDeque;
use std::time::Duration;

use super::trips::{Trip, Trips};
use crate::engine::context::Context;
use crate::types::{Instant, RareBranch};

/// Without any queue, a write waits for the commit in flight and then for its own. The target must be longer,
/// whatever the timeout is, or the window would shrink with every trip.
const COMMITS_PER_TARGET: u32 = 3;
const COMMITS_PER_THRESHOLD: u32 = 4;
/// While writes are held, the loop looks for applied ones this often within the target.
const CHECKS_PER_TARGET: u32 = 32;
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Held writes leave in portions. If each left alone, its vote could take more of a narrow link than itself.
const PORTIONS_PER_WINDOW: u64 = 8;
/// A slow trip counts for less as it ages. It takes this many times its length to be forgotten.
const SLOW_TRIP_MEMORY: u32 = 16;

/// The longest timeout among the open writes. They end in about the order of their arrival.
#[derive(Debug, Default)]
struct Timeouts {
    arrived: u64,
    /// The value of `arrived` after a write, and its timeout. The timeouts fall from the front to the back.
    longest: VecDeque<(u64, Duration)>,
}

impl Timeouts {
    fn add(&mut self, writes: u64, timeout: Duration) {
        self.arrived += writes;
        while self.longest.pop_back_if(|(_, earlier)| *earlier <= timeout).is_some() {}
        self.longest.push_back((self.arrived, timeout));
    }

    fn longest(&mut self, open: u64) -> Duration {
        while self.longest.pop_front_if(|(through, _)| self.arrived - *through >= open).is_some() {}
        self.longest.front().map_or(Duration::ZERO, |(_, timeout)| *timeout)
    }
}

/// What the member may send now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// The number of further writes.
    pub(super) writes: usize,
    /// A write whose deadline is before this time is refused.
    pub(super) min_deadline: Instant,
}

impl Allowance {
    const UNLIMITED: Allowance = Allowance { writes: usize::MAX, min_deadline: Instant(0) };
}

/// What the forwarder has to send, and the state of the primary.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    /// The number of writes that are not sent yet.
    pub(super) waiting: u64,
    /// Whether a caller waits for the commit of a sent batch.
    pub(super) awaits_commit: bool,
    /// This member is the primary, and [throttles](crate::engine::pace) its votes.
    pub(super) is_throttled: bool,
}

/// The lengths of a trip that the limit goes by.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// A longer trip shows an overload.
    threshold: Duration,
    /// The trip that the member aims at.
    target: Duration,
}

impl Bounds {
    /// `timeout` is the longest of the open writes, and `base` the time of a commit without a queue.
    fn new(cx: &Context, timeout: Duration, base: Duration) -> Bounds {
        let threshold = (timeout / 3 * 2).min(cx.majority_timeout());
        Bounds {
            threshold: threshold.max(base * COMMITS_PER_THRESHOLD),
            // On a narrow link, the trip of a secondary is twice the primary's, because the news of a commit
            // queues behind further votes.
            target: (threshold / 2).max(base * COMMITS_PER_TARGET),
        }
    }
}

/// The state of one period in which the writes are limited.
#[derive(Clone, Copy, Debug)]
struct Limit {
    bounds: Bounds,
    began_at: Instant,
    /// When a write was last late or held.
    needed_at: Instant,
    has_refused: bool,
    window: u64,
    /// When the window of a throttled primary may next grow.
    grows_at: Instant,
    /// The slowest recent trip of a write that was sent within the window, and when it ended.
    slow_trip: Duration,
    slow_trip_at: Instant,
}

impl Limit {
    const fn new(now: Instant, bounds: Bounds) -> Limit {
        Limit {
            bounds,
            began_at: now,
            needed_at: now,
            has_refused: false,
            window: u64::MAX,
            grows_at: now,
            slow_trip: Duration::ZERO,
            slow_trip_at: now,
        }
    }

    /// Sizes the window so that each write takes about the target. A member gets at least an equal share of
    /// what the set applies, because the others would starve it otherwise.
    fn estimate_window(&self, cx: &Context, trip: Trip) -> u64 {
        let members = cx.peers.len() as u64 + 1;
        let writes = trip.own_writes.max(trip.requests / members);
        let work = u128::from(writes) * self.bounds.target.as_micros();
        let took = trip.took.as_micros().max(1);
        // A small window must be able to grow, and to shrink to the one write that measures the base.
        let window = if trip.took > self.bounds.target { work / took } else { work.div_ceil(took) };
        u64::try_from(window).unwrap_or(u64::MAX).max(1)
    }

    /// The largest window of a throttled primary. The throttle alternates between half and twice the pace of
    /// the secondaries, and a window that followed its quick phases would time out in the slow ones.
    fn ceiling(&mut self, now: Instant, under_way: u64) -> u64 {
        let mut ceiling = self.window;
        if now >= self.grows_at {
            self.grows_at = now + (self.bounds.target / 2).max(MIN_CHECK_INTERVAL);
            ceiling = ceiling.saturating_add(ceiling / 4 + 2);
        }
        ceiling.max(under_way)
    }

    /// Earlier writes have waited behind a backlog that the window does not allow.
    fn was_within_window(&self, trip: Trip) -> bool {
        trip.oldest_at >= self.began_at
    }

    fn note_trip(&mut self, trip: Trip, timeout: Duration) {
        let took = trip.ended_at.since(trip.oldest_at).min(timeout);
        if self.was_within_window(trip) && took > self.slow_trip(trip.ended_at) {
            self.slow_trip = took;
            self.slow_trip_at = trip.ended_at;
        }
    }

    fn slow_trip(&self, now: Instant) -> Duration {
        self.slow_trip.saturating_sub(now.since(self.slow_trip_at) / SLOW_TRIP_MEMORY)
    }

    /// The time that a write needs for its trip, with a margin. A new write with the longest `timeout` always
    /// has that much, because only further trips can correct the figure.
    fn time_needed(&self, now: Instant, timeout: Duration) -> Duration {
        (self.slow_trip(now) * 5 / 4).min(timeout / 8 * 7)
    }
}

#[derive(Debug, Default)]
pub(super) struct Overload {
    pub(super) trips: Trips,
    timeouts: Timeouts,
    limit: Option<Limit>,
    /// The application saves, computes a digest or catches up, so its backlog says nothing about the load.
    pub(super) is_execution_paused: bool,
}

impl Overload {
    /// Records that this many writes have arrived, and the longest of their timeouts.
    pub(super) fn on_arrival(&mut self, writes: usize, timeout: Duration) {
        self.timeouts.add(writes as u64, timeout);
    }

    pub(super) const fn is_limiting(&self) -> bool {
        self.limit.is_some()
    }

    pub(super) const fn on_refusal(&mut self) {
        if let Some(limit) = &mut self.limit {
            limit.has_refused = true;
        }
    }

    /// Ends a limit that is not needed. Called while no write waits. Under overload, refusals can leave no
    /// write open for a moment.
    pub(super) fn relax(&mut self, cx: &Context) {
        let is_idle = self.trips.under_way() == 0;
        self.limit.take_if(|limit| {
            let is_burst_over = is_idle && !limit.has_refused;
            is_burst_over || cx.now.since(limit.needed_at) > limit.bounds.threshold
        });
    }

    /// When a member that holds writes next looks for room. Applying a decree does not wake the loop.
    pub(super) fn next_check_at(&self, cx: &Context) -> Option<Instant> {
        let interval = self.limit.as_ref()?.bounds.target / CHECKS_PER_TARGET;
        Some(cx.now + interval.max(MIN_CHECK_INTERVAL))
    }

    /// Decides how many of the waiting writes go to a live primary now.
    pub(super) fn allowance(&mut self, cx: &Context, demand: Demand) -> Allowance {
        if demand.waiting == 0 || !cx.settings.limits_overload {
            self.relax(cx);
            return Allowance::UNLIMITED;
        }
        let under_way = self.trips.under_way();
        let timeout = self.timeouts.longest(under_way + demand.waiting);
        let bounds = Bounds::new(cx, timeout, self.trips.base());
        let is_late = self.trips.is_late(cx.now, bounds.threshold, timeout);
        if self.limit.is_none() && !is_late && !demand.is_throttled {
            return Allowance::UNLIMITED;
        }
        let limit = self.limit.get_or_insert(Limit::new(cx.now, bounds));
        limit.bounds = bounds;

        // Without a trip to go by, the writes under way have to end first.
        let mut window = 1;
        if let Some(trip) = self.trips.last() {
            limit.note_trip(trip, timeout);
            // The base may stem from one stall, and on a narrow link no quick commit corrects it. So it is
            // given up if the window that it allows makes writes time out.
            let fills_target = trip.took > timeout.max(bounds.target * 5 / 6);
            if limit.has_refused && limit.was_within_window(trip) && fills_target {
                self.trips.doubt_base(timeout / (2 * COMMITS_PER_THRESHOLD));
            }
            window = limit.estimate_window(cx, trip);
        }
        if demand.is_throttled {
            window = window.min(limit.ceiling(cx.now, under_way));
        }
        limit.window = window;
        let mut room = window.saturating_sub(under_way);
        if room < demand.waiting.min(window / PORTIONS_PER_WINDOW) {
            room = 0;
        }
        // What still counts may be a batch whose placement was lost. The next placement settles it.
        if !demand.awaits_commit && cx.execution_is_idle() {
            room = room.max(1);
        }

        let holds_writes = room < demand.waiting;
        if holds_writes || is_late {
            limit.needed_at = cx.now;
        }
        if !holds_writes {
            return Allowance::UNLIMITED;
        }
        RareBranch::WritesHeld.reached();
        // A write whose turn has not come may yet find the way free, as at the end of a burst.
        let may_refuse = room > 0 && !self.is_execution_paused;
        let needed = if may_refuse { limit.time_needed(cx.now, timeout) } else { Duration::ZERO };
        Allowance { writes: usize::try_from(room).unwrap_or(usize::MAX), min_deadline: cx.now + needed }
    }
}
