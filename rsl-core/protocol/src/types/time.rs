//! The engine's representation of time. The engine reads no clock, so its caller passes the time in as a
//! number.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A time in microseconds, on the monotonic clock of the code that drives the engine. The engine itself never
/// reads a clock.
///
/// Until a replica receives its first vote after a start, the age of its newest vote is measured from time
/// zero [XFER-8] [PROTO-117]. Zero must therefore lie well before the start of the replica. The legacy
/// library uses the boot time of the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The time since `earlier`; zero when `earlier` is later.
    #[must_use]
    #[inline]
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// The earliest of these deadlines. The last instant counts as none. Every turn of the loop computes
    /// several, and `flatten().min()` can compile to more than a thousand instructions.
    #[must_use]
    #[inline]
    pub fn earliest<const N: usize>(deadlines: [Option<Instant>; N]) -> Option<Instant> {
        const NEVER: u64 = u64::MAX;
        let first = deadlines.iter().fold(NEVER, |first, at| first.min(at.map_or(NEVER, |at| at.0)));
        (first < NEVER).then_some(Instant(first))
    }
}

/// Like `Duration::as_micros`, but saturates at 64 bits, which avoids the slower arithmetic with 128.
#[inline]
fn micros(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1_000_000).saturating_add(duration.subsec_micros().into())
}

impl Add<Duration> for Instant {
    type Output = Instant;

    #[inline]
    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    #[inline]
    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(micros(duration)))
    }
}
