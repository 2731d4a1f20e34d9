//! How the tests of all crates wait for threads and processes: they poll a condition, and fail after two
//! minutes.

#![forbid(unsafe_code)]

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// Only a test that fails waits so long, so the limit has room for a very busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// Waits until the condition holds. A failure names the line of the caller.
#[track_caller]
pub fn until(mut holds: impl FnMut() -> bool) {
    until_ok(|| if holds() { Ok(()) } else { Err("the condition is false") });
}

/// Repeats an attempt until it succeeds, and returns its value. A failure shows the last error.
#[track_caller]
pub fn until_ok<T, E: Display>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let mut wait = Wait::begin();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => thread::sleep(wait.next_pause(error)),
        }
    }
}

/// The limit and the pauses of [`until`], for an async test, which must not put its thread to sleep.
#[derive(Debug)]
pub struct Wait {
    end: Instant,
    attempt_began: Instant,
}

impl Wait {
    /// Call this before the first attempt.
    #[must_use]
    pub fn begin() -> Wait {
        let now = Instant::now();
        Wait { end: now + WAIT_TIMEOUT, attempt_began: now }
    }

    /// The pause after an attempt that has failed for this reason. Panics when the time is up.
    #[track_caller]
    pub fn next_pause(&mut self, reason: impl Display) -> Duration {
        let now = Instant::now();
        assert!(now < self.end, "waited in vain: {reason}");
        // An expensive attempt, such as one that starts a process, leaves most of the processor to the code
        // under test.
        let pause = (4 * now.duration_since(self.attempt_began)).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.attempt_began = now + pause;
        pause
    }
}

/// Whether the thread with this name sleeps.
#[cfg(target_os = "linux")]
#[must_use]
pub fn sleeps(name: &str) -> bool {
    let stat = |task: std::io::Result<std::fs::DirEntry>| {
        std::fs::read_to_string(task.ok()?.path().join("stat")).ok()
    };
    let mut threads = std::fs::read_dir("/proc/self/task").unwrap().filter_map(stat);
    threads.any(|stat| stat.contains(&format!("({name}) S")))
}

/// Writes a secret or a key into a new file that only its owner can read, as a member demands.
///
/// # Errors
/// When the file cannot be written.
pub fn write_private(path: impl AsRef<std::path::Path>, content: impl AsRef<[u8]>) -> std::io::Result<()> {
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    std::io::Write::write_all(
        &mut options.write(true).create(true).truncate(true).open(path)?,
        content.as_ref(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_are_repeated_until_one_succeeds() {
        let mut attempts = [Err("no"), Err("no"), Ok(3), Ok(4)].into_iter();
        assert_eq!(until_ok(|| attempts.next().unwrap()), 3);
    }

    #[test]
    #[should_panic(expected = "waited in vain: no primary")]
    fn a_wait_ends_with_its_reason() {
        Wait { end: Instant::now(), ..Wait::begin() }.next_pause("no primary");
    }
}
