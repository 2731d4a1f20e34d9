//! The clocks of the operating system, for pacing and timing the work on files.

use std::time::{Duration, Instant, SystemTime};

use crate::node::files::Timer;

/// Measures the time since the given instant.
#[derive(Debug)]
pub(crate) struct SystemTimer(pub(crate) Instant);

impl Timer for SystemTimer {
    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    fn date(&self) -> SystemTime {
        SystemTime::now()
    }

    fn sleep(&self, pause: Duration) {
        std::thread::sleep(pause);
    }
}
