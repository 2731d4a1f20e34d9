//! Limits the rate of reads and writes, so that a checkpoint leaves enough disk bandwidth to the log.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use crate::settings::ByteSize;

/// Shorter pauses are accumulated.
const PAUSE: Duration = Duration::from_millis(5);

/// A stream that sleeps when it exceeds its rate.
pub(crate) struct RateLimited<T> {
    inner: T,
    /// Bytes per second; 0 means no limit.
    rate: u64,
    started: Instant,
    bytes: u64,
}

impl<T> RateLimited<T> {
    pub(crate) fn new(inner: T, rate: ByteSize) -> RateLimited<T> {
        RateLimited { inner, rate: rate.as_bytes(), started: Instant::now(), bytes: 0 }
    }

    fn count(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let nanos = u128::from(self.bytes) * 1_000_000_000 / u128::from(self.rate.max(1));
        let due = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let elapsed = self.started.elapsed();
        let ahead = due.saturating_sub(elapsed);
        if elapsed > due {
            // Idle time does not allow a higher rate later.
            self.started += elapsed - due;
        }
        if self.rate > 0 && ahead >= PAUSE {
            std::thread::sleep(ahead);
        }
    }
}

impl<T: Write> Write for RateLimited<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect(|&count| self.count(count))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for RateLimited<T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.inner.read(into).inspect(|&count| self.count(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 300 KB at 1 MB/s take 0.3 s in both directions, also after a pause. Without a rate there is no wait. All bytes
    /// arrive.
    #[test]
    fn streams_keep_their_rate() {
        let bytes = vec![7; 300_000];
        let rate = ByteSize::bytes(1_000_000);
        let begun = Instant::now();
        let mut writer = RateLimited::new(Vec::new(), rate);
        std::thread::sleep(Duration::from_millis(200));
        bytes.chunks(10_000).for_each(|part| writer.write_all(part).unwrap());
        assert_eq!(writer.inner, bytes);
        let mut read = Vec::new();
        RateLimited::new(&bytes[..], rate).read_to_end(&mut read).unwrap();
        assert_eq!(read, bytes);
        // The first part after the pause is free, and each stream may end with a pause that is not taken yet.
        assert!(begun.elapsed() >= Duration::from_millis(790) - 2 * PAUSE);
        let mut writer = RateLimited::new(Vec::new(), ByteSize::bytes(0));
        writer.write_all(&bytes).unwrap();
        assert_eq!(writer.inner, bytes);
    }
}
