//! Limits the rate of reads and writes, so that a checkpoint leaves enough disk bandwidth to the log.

use std::io::{self, Read, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Shorter pauses are accumulated.
const PAUSE: Duration = Duration::from_millis(5);

/// The time, for pacing and for metrics. No decision depends on it.
pub trait Timer: std::fmt::Debug + Send + Sync {
    /// The time since a fixed moment.
    fn elapsed(&self) -> Duration;

    /// The date and time of day.
    fn date(&self) -> SystemTime;

    /// Blocks the calling thread.
    fn sleep(&self, pause: Duration);
}

/// A timer for simulations: its time stands still, and it never blocks.
#[derive(Clone, Copy, Debug)]
pub struct StoppedTimer;

impl Timer for StoppedTimer {
    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn date(&self) -> SystemTime {
        UNIX_EPOCH
    }

    fn sleep(&self, _: Duration) {}
}

/// A stream that sleeps when it exceeds its rate.
pub(super) struct RateLimited<'a, T> {
    inner: T,
    /// Bytes per second; 0 means no limit.
    rate: u64,
    timer: &'a dyn Timer,
    started: Duration,
    bytes: u64,
}

impl<'a, T> RateLimited<'a, T> {
    pub(super) fn new(inner: T, rate: u64, timer: &'a dyn Timer) -> RateLimited<'a, T> {
        RateLimited { inner, rate, timer, started: timer.elapsed(), bytes: 0 }
    }

    fn count(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let nanos = u128::from(self.bytes) * 1_000_000_000 / u128::from(self.rate.max(1));
        let due = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let elapsed = self.timer.elapsed().saturating_sub(self.started);
        let ahead = due.saturating_sub(elapsed);
        if elapsed > due {
            // Idle time does not allow a higher rate later.
            self.started += elapsed - due;
        }
        if self.rate > 0 && ahead >= PAUSE {
            self.timer.sleep(ahead);
        }
    }
}

impl<T: Write> Write for RateLimited<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect(|&count| self.count(count))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for RateLimited<'_, T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.inner.read(into).inspect(|&count| self.count(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only sleeping advances its time.
    #[derive(Debug, Default)]
    struct Slept(parking_lot::Mutex<Duration>);

    impl Timer for Slept {
        fn elapsed(&self) -> Duration {
            *self.0.lock()
        }

        fn date(&self) -> SystemTime {
            UNIX_EPOCH
        }

        fn sleep(&self, pause: Duration) {
            *self.0.lock() += pause;
        }
    }

    /// 300 KB at 1 MB/s take 0.3 s in both directions, also after a pause. Without a rate there is no wait. All bytes
    /// arrive.
    #[test]
    fn streams_keep_their_rate() {
        let bytes = vec![7; 300_000];
        let rate = 1_000_000;
        let timer = Slept::default();
        let mut writer = RateLimited::new(Vec::new(), rate, &timer);
        timer.sleep(Duration::from_millis(200));
        bytes.chunks(10_000).for_each(|part| writer.write_all(part).unwrap());
        assert_eq!(writer.inner, bytes);
        let mut read = Vec::new();
        RateLimited::new(&bytes[..], rate, &timer).read_to_end(&mut read).unwrap();
        assert_eq!(read, bytes);
        // The first part after the pause is free, and each stream may end with a pause that is not taken yet.
        assert!(timer.elapsed() >= Duration::from_millis(790) - 2 * PAUSE);
        let mut writer = RateLimited::new(Vec::new(), 0, &timer);
        writer.write_all(&bytes).unwrap();
        assert!(timer.elapsed() <= Duration::from_millis(790));
        assert_eq!(writer.inner, bytes);
    }
}
