//! Timers that end calls at their deadlines, even while the replica's threads are busy. The caller's runtime
//! may have no timer, so the process runs one timer thread while any timer is pending.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

static PENDING: Mutex<Pending> = Mutex::new(Pending { actions: BTreeMap::new(), last: 0, has_thread: false });
static CHANGED: Condvar = Condvar::new();

struct Pending {
    actions: BTreeMap<(Instant, u64), Box<dyn FnOnce() + Send>>,
    last: u64,
    has_thread: bool,
}

/// The deadline of a timeout that begins now. The timeout is capped at about 136 years.
pub(crate) fn deadline(timeout: Duration) -> Instant {
    deadline_after(Instant::now(), timeout)
}

/// Like [`deadline`], for a timeout that begins at `begun`.
pub(crate) fn deadline_after(begun: Instant, timeout: Duration) -> Instant {
    begun + timeout.min(Duration::from_secs(u32::MAX.into()))
}

/// A scheduled action. Dropping the timer cancels the action.
#[derive(Debug)]
pub(crate) struct Timer((Instant, u64));

impl Timer {
    /// Schedules `action` for the time `at`. The action must return quickly.
    pub(crate) fn start(at: Instant, action: impl FnOnce() + Send + 'static) -> Timer {
        let mut pending = PENDING.lock();
        pending.last += 1;
        let key = (at, pending.last);
        pending.actions.insert(key, Box::new(action));
        if !pending.has_thread {
            let started = std::thread::Builder::new().name("rsl timeouts".to_owned()).spawn(run);
            pending.has_thread = started.is_ok();
            drop(pending);
            if let Err(error) = started {
                tracing::error!(%error, "no thread for the timeouts of calls: they may take longer");
            }
        } else if pending.actions.first_key_value().is_some_and(|(first, _)| *first == key) {
            CHANGED.notify_one();
        }
        Timer(key)
    }

    #[cfg(feature = "replicated")]
    pub(crate) const fn at(&self) -> Instant {
        self.0.0
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let mut pending = PENDING.lock();
        let action = pending.actions.remove(&self.0);
        if pending.actions.is_empty() {
            CHANGED.notify_one();
        }
        // Unlock first: the action may own another timer, whose `drop` takes the same lock.
        drop(pending);
        drop(action);
    }
}

fn run() {
    let mut pending = PENDING.lock();
    while let Some(first) = pending.actions.first_entry() {
        let at = first.key().0;
        if at <= Instant::now() {
            let action = std::panic::AssertUnwindSafe(first.remove());
            // A panic in one action must not end this thread, which runs the timeouts of all callers.
            MutexGuard::unlocked(&mut pending, || drop(std::panic::catch_unwind(action)));
        } else {
            CHANGED.wait_until(&mut pending, at);
        }
    }
    pending.has_thread = false;
}
