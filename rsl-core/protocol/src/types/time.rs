//! Time in the engine: a number that the driver passes in.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A time on the driver's monotonic clock, in microseconds. The engine never reads a clock. Zero has to be well before the start of the
/// replica; the legacy library uses the start of the machine. If the replica has received no vote since it started, the age of its newest
/// vote is measured from time zero [XFER-8] [PROTO-117].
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
