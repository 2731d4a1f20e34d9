//! The wall clock from which a member takes the time of its set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

/// The machine's clock, unless a test has moved it ahead. Dates that only describe this machine, such as
/// those of files and certificates, do not use it.
#[derive(Clone, Debug, Default)]
pub(crate) struct WallClock {
    /// For tests: the lead over the machine's clock in microseconds, which all members of a set share.
    pub(crate) offset: Option<Arc<AtomicU64>>,
}

impl WallClock {
    #[inline]
    pub(crate) fn now(&self) -> SystemTime {
        let now = SystemTime::now();
        let Some(offset) = &self.offset else { return now };
        std::hint::cold_path();
        now + Duration::from_micros(offset.load(Ordering::Relaxed))
    }
}
