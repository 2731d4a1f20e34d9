//! Says at intervals which long work is running, because much of it prints nothing before its end.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, Weak};
use std::thread;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(20);

/// A step or a test program. It is reported until it is dropped.
pub(crate) struct Work {
    name: String,
    start: Instant,
    ended_tests: AtomicU64,
}

impl Work {
    pub(crate) fn begin(name: &str) -> Arc<Work> {
        static REPORTER: Once = Once::new();
        REPORTER.call_once(|| drop(thread::spawn(report_for_ever)));
        let work = Work { name: name.to_owned(), start: Instant::now(), ended_tests: AtomicU64::new(0) };
        let work = Arc::new(work);
        all_work().push(Arc::downgrade(&work));
        work
    }

    /// Counts a line of a test runner if it has the result of a test.
    pub(crate) fn observe(&self, line: &str) {
        if line.starts_with("test ") && line.contains(" ... ") {
            self.ended_tests.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// `None` while the work is too young to be of interest.
    fn describe(&self, now: Instant) -> Option<String> {
        let age = now.saturating_duration_since(self.start);
        (age >= INTERVAL).then(|| match self.ended_tests.load(Ordering::Relaxed) {
            0 => format!("{} ({} s)", self.name, age.as_secs()),
            tests => format!("{} ({} s, {tests} tests done)", self.name, age.as_secs()),
        })
    }
}

fn all_work() -> MutexGuard<'static, Vec<Weak<Work>>> {
    static ALL: Mutex<Vec<Weak<Work>>> = Mutex::new(Vec::new());
    ALL.lock().expect("nothing panics under this lock")
}

fn long_work(now: Instant) -> Vec<String> {
    all_work().iter().filter_map(|work| work.upgrade()?.describe(now)).collect()
}

fn report_for_ever() {
    loop {
        thread::sleep(INTERVAL);
        let running = long_work(Instant::now());
        if !running.is_empty() {
            println!(".. running: {}", running.join("; "));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_work_is_reported_until_it_ends() {
        let work = Work::begin("sample");
        let start = work.start;
        let line_after = |time| long_work(start + time).into_iter().find(|line| line.starts_with("sample"));
        assert_eq!(line_after(INTERVAL / 2), None);
        assert_eq!(line_after(INTERVAL).unwrap(), "sample (20 s)");
        for line in
            ["running 3 tests", "test a ... ok", "test b ... FAILED", "test c has been running for long"]
        {
            work.observe(line);
        }
        assert_eq!(line_after(INTERVAL).unwrap(), "sample (20 s, 2 tests done)");
        drop(work);
        assert_eq!(line_after(INTERVAL), None);
    }
}
