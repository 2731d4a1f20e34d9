//! The threads on which a service's own code runs: their stack size, and how long a thread has been in that
//! code.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::Builder;
use std::time::{Duration, Instant};

/// The stack size in bytes. 0 leaves the choice to the standard library.
static STACK: AtomicUsize = AtomicUsize::new(0);

/// Sets the stack size of new threads that run the service's code. C++ and .NET expect a larger stack than
/// Rust does.
pub fn set_service_stack(bytes: usize) {
    STACK.store(bytes, Ordering::Relaxed);
}

/// A builder for a thread that may call the service.
pub fn service_thread(name: &str) -> Builder {
    let builder = Builder::new().name(name.to_owned());
    match STACK.load(Ordering::Relaxed) {
        0 => builder,
        bytes => builder.stack_size(bytes),
    }
}

/// Measures how long a thread has been in its current call. Other threads can read the measurement.
#[derive(Debug)]
pub struct Stopwatch {
    created: Instant,
    /// When the current call began, in milliseconds since `created`. `u64::MAX` between calls.
    since: AtomicU64,
}

impl Default for Stopwatch {
    fn default() -> Stopwatch {
        Stopwatch { created: Instant::now(), since: AtomicU64::new(u64::MAX) }
    }
}

impl Stopwatch {
    /// Runs `call` with the stopwatch running.
    pub fn time(&self, call: impl FnOnce()) {
        self.since.store(self.now(), Ordering::Relaxed);
        call();
        self.since.store(u64::MAX, Ordering::Relaxed);
    }

    pub(crate) fn running_for(&self) -> Duration {
        Duration::from_millis(self.now().saturating_sub(self.since.load(Ordering::Relaxed)))
    }

    fn now(&self) -> u64 {
        u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopwatch_runs_only_during_a_call() {
        let (stopwatch, pause) = (Stopwatch::default(), Duration::from_millis(20));
        stopwatch.time(|| {
            std::thread::sleep(pause);
            assert!(stopwatch.running_for() >= pause / 2);
        });
        assert_eq!(stopwatch.running_for(), Duration::ZERO);
    }
}
