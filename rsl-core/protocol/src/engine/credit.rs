//! Credit keeps a set from committing far more than it can apply. A committed write has to be applied, even
//! if its caller has given up. So writes wait before the log, where they can still be refused [V7-68].
//!
//! | where | what it decides |
//! |---|---|
//! | `credit/gate.rs` | how much the primary admits to the log now |
//! | `credit/yielding.rs` | when the primary pauses, so that a member that is behind catches up |
//! | `credit/order.rs` | whose writes the primary admits next |
//! | `credit/lateness.rs` | which waiting writes can no longer be in time |
//! | `forwarding/window.rs` | how much a secondary sends to the primary |
//! | `admitting.rs` | the step of a turn that puts these together |
//!
//! This file has the measures that they share.

mod gate;
mod lateness;
mod order;
mod yielding;

use std::ops::{Add, Sub};
use std::time::Duration;

pub(super) use self::gate::Gate;
pub(super) use self::lateness::Lateness;
pub(super) use self::order::{Head, Order};
pub(super) use self::yielding::Yielding;
use super::context::Context;
use crate::types::Instant;

/// How much work may wait in the log, beside that which the commit itself keeps under way.
pub(super) const QUEUE_TIME: Duration = Duration::from_millis(500);
/// A write without a timeout has the patience of one with the default timeout.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Credit is spent in this many portions. Smaller ones would waste commits, and larger ones be unfair.
pub(super) const PORTIONS: u32 = 4;
/// The commands of a portion take at least this many times as long as the commit of a store.
const COMMANDS_OVER_COMMIT: u32 = 4;
/// Unused credit halves in this time.
const HALF_LIFE: Duration = Duration::from_secs(1);

/// The queue that writes with this timeout can afford.
pub(super) fn queue_time_for(timeout: Duration) -> Duration {
    (timeout / 4).clamp(QUEUE_TIME / 8, QUEUE_TIME)
}

/// The work in one portion, if the credit covers `work`.
pub(super) fn portion_of(cx: &Context, work: Duration) -> Duration {
    (work / PORTIONS).max(cx.apply_time.per_batch * COMMANDS_OVER_COMMIT)
}

/// The time that `count` commands take at this `cost` each.
pub(super) fn work_of(cost: Duration, count: u64) -> Duration {
    cost.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
}

/// What some writes cost, or the room for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    /// The expected time in `apply`.
    pub(super) work: Duration,
    pub(super) count: u64,
    pub(super) bytes: u64,
}

impl Load {
    pub(super) const UNLIMITED: Load = Load { work: Duration::MAX, count: u64::MAX, bytes: u64::MAX };

    pub(super) const fn is_used_up(self) -> bool {
        self.work.is_zero() || self.count == 0 || self.bytes == 0
    }

    pub(super) fn at_most(self, other: Load) -> Load {
        Load {
            work: self.work.min(other.work),
            count: self.count.min(other.count),
            bytes: self.bytes.min(other.bytes),
        }
    }

    pub(super) fn at_least(self, other: Load) -> Load {
        Load {
            work: self.work.max(other.work),
            count: self.count.max(other.count),
            bytes: self.bytes.max(other.bytes),
        }
    }

    /// The load of the first writes that fit into this room, given their lengths and the `cost` of each. The
    /// very first one always fits.
    #[inline]
    pub(super) fn fill(self, cost: Duration, lengths: impl Iterator<Item = usize>) -> Load {
        let by_work = self.work.as_nanos().checked_div(cost.as_nanos()).unwrap_or(u128::MAX);
        let most = u64::try_from(by_work).unwrap_or(u64::MAX).min(self.count);
        let mut load = Load::default();
        for length in lengths {
            let bytes = load.bytes + length as u64;
            if load.count > 0 && (load.count >= most || bytes > self.bytes) {
                break;
            }
            load.count += 1;
            load.bytes = bytes;
        }
        Load { work: work_of(cost, load.count), ..load }
    }
}

impl Add for Load {
    type Output = Load;

    fn add(self, other: Load) -> Load {
        Load {
            work: self.work.saturating_add(other.work),
            count: self.count + other.count,
            bytes: self.bytes + other.bytes,
        }
    }
}

/// Each part ends at zero.
impl Sub for Load {
    type Output = Load;

    fn sub(self, other: Load) -> Load {
        Load {
            work: self.work.saturating_sub(other.work),
            count: self.count.saturating_sub(other.count),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

/// How often a value has halved in `elapsed`.
fn halvings(elapsed: Duration, half_life: Duration) -> u32 {
    if elapsed < half_life {
        return 0;
    }
    u32::try_from(elapsed.as_micros() / half_life.as_micros()).unwrap_or(u32::MAX)
}

/// A credit in writes, which at most doubles with each trip. It bounds the harm if commands become costlier
/// than the earlier ones were.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ramp {
    peak: u64,
    peak_at: Instant,
}

impl Ramp {
    /// The credit is never lower than this on a short trip.
    const FLOOR: u64 = 32;

    fn peak(self, now: Instant, trip: Duration) -> u64 {
        self.peak.unbounded_shr(halvings(now.since(self.peak_at), HALF_LIFE.max(trip * 2)))
    }

    /// The number of writes that may be under way. Each doubling costs a `trip`, so a long one begins higher.
    pub(super) fn credit(self, now: Instant, trip: Duration) -> u64 {
        let floor = Ramp::FLOOR.saturating_add(u64::try_from(trip.as_millis()).unwrap_or(u64::MAX));
        floor.max(2 * self.peak(now, trip))
    }

    /// Records that `count` writes have made their trip together.
    pub(super) fn on_trip(&mut self, now: Instant, trip: Duration, count: u64) {
        if count >= self.peak(now, trip) {
            *self = Ramp { peak: count, peak_at: now };
        }
    }
}

/// The bytes that may be on a link. Disks play no part, because a delivery is known before it is durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkCredit {
    bytes: u64,
    used_at: Instant,
}

impl Default for LinkCredit {
    fn default() -> LinkCredit {
        LinkCredit { bytes: LinkCredit::INITIAL, used_at: Instant(0) }
    }
}

impl LinkCredit {
    /// Unused credit returns to this value, from above and from below.
    const INITIAL: u64 = 256 << 10;
    const FLOOR: u64 = 8 << 10;

    pub(super) fn credit(self, now: Instant) -> u64 {
        // A link that is in use reports more often than that.
        let steps = halvings(now.since(self.used_at), HALF_LIFE * 2).min(32);
        LinkCredit::INITIAL.clamp(self.bytes >> steps, self.bytes.saturating_mul(1 << steps))
    }

    /// Records that the link has delivered `bytes` in the time `trip`, which should take at most `allowed`.
    pub(super) fn on_trip(&mut self, now: Instant, bytes: u64, trip: Duration, allowed: Duration) {
        let fitting = if trip * 2 <= allowed {
            2 * bytes
        } else {
            u64::try_from(u128::from(bytes) * allowed.as_micros() / trip.as_micros()).unwrap_or(u64::MAX)
        };
        let present = self.credit(now);
        if trip > allowed {
            *self = LinkCredit { bytes: fitting.clamp(LinkCredit::FLOOR, present), used_at: now };
        } else if bytes >= present / 4 {
            *self = LinkCredit { bytes: fitting.max(present), used_at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    fn at(millis: u32) -> Instant {
        Instant(0) + MILLISECOND * millis
    }

    /// [V7-68]
    #[test]
    fn each_part_of_the_room_bounds_a_portion_but_not_its_first_write() {
        let room = Load { work: MILLISECOND * 100, count: 50, bytes: 1000 };
        let count = |cost, length| room.fill(MILLISECOND * cost, std::iter::repeat(length)).count;
        assert_eq!([count(0, 1), count(10, 1), count(0, 300)], [50, 10, 3]);
        assert_eq!([count(5000, 1), count(0, 5000)], [1, 1]);
    }

    /// [V7-68]
    #[test]
    fn the_number_of_writes_doubles_with_a_trip_and_decays_without_use() {
        let mut ramp = Ramp::default();
        assert_eq!(ramp.credit(at(0), MILLISECOND * 500), 532);
        ramp.on_trip(at(0), Duration::ZERO, 1000);
        ramp.on_trip(at(10), Duration::ZERO, 1);
        let credit = [10, 1000, 3000, 100_000].map(|now| ramp.credit(at(now), Duration::ZERO));
        assert_eq!(credit, [2000, 1000, 250, 32]);
    }

    /// [V7-68]
    #[test]
    fn a_link_gets_what_it_delivers_in_the_allowed_time() {
        let mut link = LinkCredit::default();
        link.on_trip(at(0), 1 << 20, MILLISECOND, QUEUE_TIME);
        assert_eq!([0, 2000, 60_000].map(|now| link.credit(at(now))), [2 << 20, 1 << 20, 256 << 10]);
        link.on_trip(at(0), 100_000, MILLISECOND * 2000, QUEUE_TIME);
        assert_eq!([0, 2000, 60_000].map(|now| link.credit(at(now))), [25_000, 50_000, 256 << 10]);
    }
}
