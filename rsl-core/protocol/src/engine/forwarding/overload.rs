//! Keeps an overloaded set answering. A write that is sent must be committed and applied, even if its caller
//! has given up. So under overload, writes wait at this member, where they can still be refused [V7-68].
//!
//! 1. Nothing is held until this member's own writes have delayed one for longer than the *threshold*, or
//!    this primary throttles its votes. Holding writes cannot shorten a delay that has another cause.
//! 2. The member then keeps only a *window* of writes under way. That is as many as its last trip says cause
//!    the *target* delay, which is usually half the threshold.
//! 3. When its turn comes, a held write is refused if it has less time left than the recent writes have
//!    needed. Otherwise only writes that are about to time out would be sent.
//!
//! Beside long [steps](super::steps), such as those of an import, nothing is held until the overload is
//! *certain*, which takes most of the timeout.
//!
//! The limit ends when no write has been late or held for as long as the threshold. If it has refused none,
//! it also ends as soon as no write is open.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::trips::{Trip, Trips, members};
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
/// A limit is certain once a write is applied that was sent this many thresholds after it began.
const STEADY_THRESHOLDS: u32 = 2;
/// An overload is certain by an estimate only if that is at most this many times the measured work.
const MAX_EXTRAPOLATION: u32 = 8;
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
    /// Whether a caller waits for the commit of the batch that was sent last.
    pub(super) awaits_commit: bool,
    /// This member is the primary, and [throttles](crate::engine::pace) its votes.
    pub(super) is_throttled: bool,
}

/// The lengths of a trip that the limit goes by.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// A longer trip shows that a steady load is too high.
    threshold: Duration,
    /// A longer trip shows an overload, whatever the load is like.
    patience: Duration,
    /// The trip that the member aims at.
    target: Duration,
    /// Commits and batches are so quick that held writes can leave in small portions.
    are_batches_cheap: bool,
}

impl Bounds {
    /// Whether the others have taken more of a trip than they would if they limited their writes too.
    fn is_crowded(self, trip: Trip) -> bool {
        trip.of_others > self.target * 5 / 4
    }

    /// `timeout` is the longest of the open writes, and `commit` the time of a commit without a queue.
    fn new(cx: &Context, timeout: Duration, commit: Duration) -> Bounds {
        let per_batch = cx.apply_time.per_batch;
        let base = commit + per_batch;
        let usual = (timeout / 3 * 2).min(cx.majority_timeout());
        let threshold = usual.max(base * COMMITS_PER_THRESHOLD);
        // On a narrow link, the trip of a secondary is twice the primary's, because the news of a commit
        // queues behind further votes.
        let target = (usual / 2).max(base * COMMITS_PER_TARGET);
        Bounds {
            threshold,
            patience: threshold.max(timeout / 5 * 3),
            target,
            are_batches_cheap: commit.max(per_batch * 2 * members(cx)) < target / CHECKS_PER_TARGET,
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
    /// The set is known to be overloaded, so long steps do not end the limit.
    is_certain: bool,
    next_portion_at: Instant,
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
            is_certain: false,
            next_portion_at: now,
            window: u64::MAX,
            grows_at: now,
            slow_trip: Duration::ZERO,
            slow_trip_at: now,
        }
    }

    /// Sizes the window so that this member's writes cause about the target delay.
    fn estimate_window(&self, trip: Trip) -> u64 {
        let work = u128::from(trip.own_writes) * self.bounds.target.as_micros();
        let took = trip.caused.as_micros().max(1);
        // A small window must be able to grow, and to shrink to the one write that measures the base.
        let window = if trip.caused > self.bounds.target { work / took } else { work.div_ceil(took) };
        u64::try_from(window).unwrap_or(u64::MAX).max(1)
    }

    /// How many of the waiting writes may leave now.
    fn room(&mut self, now: Instant, under_way: u64, demand: Demand) -> u64 {
        let room = self.window.saturating_sub(under_way);
        if room >= demand.waiting {
            return room;
        }
        if room == 0 || room < self.window / PORTIONS_PER_WINDOW || now < self.next_portion_at {
            return 0;
        }
        // A throttle makes the portions itself, and would end if it had none to hold.
        if !self.bounds.are_batches_cheap || demand.is_throttled {
            return room;
        }
        // Portions would merge over time, until they looked like the steps of a job.
        self.next_portion_at = now + self.bounds.target / CHECKS_PER_TARGET;
        room.min(self.window.div_ceil(PORTIONS_PER_WINDOW))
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
        // A save will be over when the next writes are applied.
        let took = trip.without_pauses.min(timeout);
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
    /// The end of the last trip that `note_crowded_trip` has seen.
    checked_trip_at: Instant,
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

    /// Takes a crowded trip for a long step, such as a round of many workers that each await a short write.
    /// That needs a trip within the window, because all trips are crowded when an overload begins.
    fn note_crowded_trip(&mut self, cx: &Context, bounds: Bounds) {
        let Some(trip) = self.trips.last().filter(|trip| bounds.is_crowded(*trip)) else { return };
        let is_new = mem::replace(&mut self.checked_trip_at, trip.ended_at) < trip.ended_at;
        let is_evidence = match self.limit {
            Some(limit) => limit.was_within_window(trip),
            None => self.trips.steps.explain_delay(cx, cx.now),
        };
        if is_new && is_evidence {
            self.trips.steps.note(cx, trip.of_others);
            // The others alone make every write late, so there is no need to wait for further steps.
            self.limit.take_if(|limit| !limit.is_certain && trip.of_others > bounds.threshold);
        }
    }

    /// Whether writes are about to miss their timeouts, or a steady load has needed the limit for a while.
    fn is_overload_certain(&self, cx: &Context, bounds: Bounds) -> bool {
        let has_lasted = |limit: Limit| {
            let steady_at = limit.began_at + bounds.threshold * STEADY_THRESHOLDS;
            limit.is_certain
                || self
                    .trips
                    .last()
                    .is_some_and(|trip| trip.oldest_at > steady_at && !bounds.is_crowded(trip))
        };
        // The first few writes say little about the mean cost.
        let knows_cost = cx.apply_time.own > bounds.patience / MAX_EXTRAPOLATION;
        self.limit.is_some_and(has_lasted)
            || self.trips.is_late(cx, bounds.patience)
            || (knows_cost && self.trips.expected_work(cx).is_some_and(|work| work > bounds.patience))
    }

    /// Decides how many of the waiting writes go to a live primary now.
    pub(super) fn allowance(&mut self, cx: &Context, demand: Demand) -> Allowance {
        self.trips.is_throttled = demand.is_throttled;
        if demand.waiting == 0 || !cx.settings.limits_overload {
            self.relax(cx);
            return Allowance::UNLIMITED;
        }
        let under_way = self.trips.under_way();
        let timeout = self.timeouts.longest(under_way + demand.waiting);
        let bounds = Bounds::new(cx, timeout, self.trips.base());
        self.note_crowded_trip(cx, bounds);
        let is_late = self.trips.is_late(cx, bounds.threshold);
        if self.limit.is_none() && !is_late && !demand.is_throttled {
            return Allowance::UNLIMITED;
        }
        let is_certain = self.is_overload_certain(cx, bounds);
        let late_since = self.limit.map_or(cx.now, |limit| limit.began_at);
        if !is_certain && self.trips.steps.explain_delay(cx, late_since) {
            self.limit = None;
            return Allowance::UNLIMITED;
        }
        let limit = self.limit.get_or_insert(Limit::new(cx.now, bounds));
        limit.is_certain = is_certain;
        limit.bounds = bounds;

        // Without a trip to go by, the writes under way have to end first.
        let mut window = 1;
        if let Some(trip) = self.trips.last() {
            limit.note_trip(trip, timeout);
            // The base may stem from one stall, and on a narrow link no quick commit corrects it. So it is
            // given up if the window that it allows makes writes time out.
            let fills_target = trip.caused > timeout.max(bounds.target * 5 / 6);
            if limit.has_refused && limit.was_within_window(trip) && fills_target {
                self.trips.lower_base(timeout / (2 * COMMITS_PER_THRESHOLD));
            }
            window = limit.estimate_window(trip);
        }
        if demand.is_throttled {
            window = window.min(limit.ceiling(cx.now, under_way));
        }
        limit.window = window;
        let mut room = limit.room(cx.now, under_way, demand);
        // What still counts may be a batch whose placement or refusal was lost. The next placement settles
        // it.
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
        let needed = if room > 0 { limit.time_needed(cx.now, timeout) } else { Duration::ZERO };
        Allowance { writes: usize::try_from(room).unwrap_or(usize::MAX), min_deadline: cx.now + needed }
    }
}
