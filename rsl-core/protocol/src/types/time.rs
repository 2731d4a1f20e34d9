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
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }
}
