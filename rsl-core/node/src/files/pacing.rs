//! Throttles background file operations, so that they leave enough disk bandwidth for the log.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The minimum sleep durations: the first for rate limiting, the second for yielding to log writes. Shorter
/// delays are added up until they reach the minimum.
const SHORTEST_RATE_PAUSE: Duration = Duration::from_millis(5);
const SHORTEST_YIELD: Duration = Duration::from_millis(1);
/// The longest time that background work sleeps to yield to log writes. It is limited because a shutdown may
/// have to wait for the sleep to end.
const LONGEST_YIELD: Duration = Duration::from_millis(100);

/// A clock for pacing and for metrics. No decision depends on it.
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

/// The time that the writes of a log have taken so far.
#[derive(Debug, Default)]
pub(super) struct LogTime(AtomicU64);

impl LogTime {
    pub(super) fn add(&self, took: Duration) {
        self.0.fetch_add(u64::try_from(took.as_micros()).unwrap_or(0), Ordering::Relaxed);
    }

    fn sum(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

/// Throttles one background task in favour of log writes. The task pauses for as much time as the log spent
/// writing while the task ran. The task therefore runs at full speed while the log is idle, and slows to no
/// less than half speed as the log gets busier or slower.
#[derive(Debug)]
pub struct Pacer {
    log: Arc<LogTime>,
    timer: Arc<dyn Timer>,
    /// When the last pause ended, and the log's total write time at that moment.
    resumed_at: Duration,
    log_time_at_resume: Duration,
}

impl Pacer {
    pub(super) fn new(log: &Arc<LogTime>, timer: &Arc<dyn Timer>) -> Pacer {
        Pacer {
            resumed_at: timer.elapsed(),
            log_time_at_resume: log.sum(),
            log: Arc::clone(log),
            timer: Arc::clone(timer),
        }
    }

    /// Sleeps if necessary to give log writes priority. A background task calls this between two steps of its
    /// work.
    pub(super) fn pause(&mut self) {
        let log_time = self.log.sum().saturating_sub(self.log_time_at_resume);
        if log_time >= SHORTEST_YIELD {
            let run_time = self.timer.elapsed().saturating_sub(self.resumed_at);
            self.timer.sleep(log_time.min(run_time).min(LONGEST_YIELD));
            self.resumed_at = self.timer.elapsed();
            self.log_time_at_resume = self.log.sum();
        }
    }
}

/// A stream that pauses to give log writes priority. Without a `Pacer`, it never pauses.
pub(crate) struct Yielding<T> {
    pub(crate) stream: T,
    pub(crate) pacer: Option<Pacer>,
}

impl<T: Write> Write for Yielding<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(pacer) = &mut self.pacer {
            pacer.pause();
        }
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl<T: Read> Read for Yielding<T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(pacer) = &mut self.pacer {
            pacer.pause();
        }
        self.stream.read(into)
    }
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
        let time_at_rate = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let elapsed = self.timer.elapsed().saturating_sub(self.started);
        let ahead = time_at_rate.saturating_sub(elapsed);
        if elapsed > time_at_rate {
            // Move the start time forward, so that idle time cannot be used for a burst later.
            self.started += elapsed - time_at_rate;
        }
        if self.rate > 0 && ahead >= SHORTEST_RATE_PAUSE {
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

    /// A timer that advances only by sleeping.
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

    #[test]
    fn work_pauses_for_as_long_as_the_log_has_written_beside_it() {
        let (log, timer): (_, Arc<dyn Timer>) = (Arc::new(LogTime::default()), Arc::new(Slept::default()));
        let mut pacer = Pacer::new(&log, &timer);
        let mut pause_after = |work, writing| {
            timer.sleep(Duration::from_millis(work));
            log.add(Duration::from_millis(writing));
            let before = timer.elapsed();
            pacer.pause();
            (timer.elapsed() - before).as_millis()
        };
        // The cases: an idle log, a busy log, a write that began before the step, and a disk that has hung.
        assert_eq!(
            [pause_after(10, 0), pause_after(10, 3), pause_after(10, 50), pause_after(900, 900)],
            [0, 3, 10, 100]
        );
    }

    /// 300 KB at 1 MB/s take 0.3 s in both directions, also after a pause. Without a rate there is no wait.
    /// All bytes arrive.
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
        // The first part after the pause is not delayed, and each stream may end while it still owes a short
        // pause.
        assert!(timer.elapsed() >= Duration::from_millis(790) - 2 * SHORTEST_RATE_PAUSE);
        let mut writer = RateLimited::new(Vec::new(), 0, &timer);
        writer.write_all(&bytes).unwrap();
        assert!(timer.elapsed() <= Duration::from_millis(790));
        assert_eq!(writer.inner, bytes);
    }
}
