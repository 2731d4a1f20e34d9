//! Tracks when this member was last known to be up to date.
//!
//! Only a consistent read shows that a member is current: a heartbeat may come from a deposed leader, or have
//! waited in the socket of a frozen process. So a member makes such a read at intervals, and local reads and
//! streams use the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Progress;
use crate::replica::Replica;
use crate::replica::timer::Timer;

/// The usual and the shortest interval between two periodic consistent reads.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);
/// How many background reads run within the `max_age` that a caller passed to `read_recent`. There are
/// several, so that one slow read does not make the state count as stale.
const READS_PER_AGE: u32 = 4;
/// How long the periodic consistent reads keep their shorter interval after a caller has passed a small
/// `max_age` to `read_recent`.
const WANTED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Freshness {
    known: Mutex<Known>,
    is_cut_off: AtomicBool,
}

#[derive(Debug, Default)]
struct Known {
    /// The latest successful consistent read, as a pair: how many times the state had been loaded
    /// (`Progress::run`), and when the read began. Until the state is loaded again, it contains every write
    /// that was acknowledged before that time.
    current: Option<(u64, Instant)>,
    /// The smallest `max_age` that was recently passed to `read_recent`, and the time of that call.
    wanted: Option<(Duration, Instant)>,
    /// The context for the periodic reads. It is `None` before the replica has started and after it has
    /// stopped.
    reader: Option<Arc<Reader>>,
    timer: Option<Timer>,
}

/// The handles and settings that the periodic consistent reads use.
#[derive(Debug)]
struct Reader {
    replica: Replica,
    progress: watch::Sender<Progress>,
    read_timeout: Duration,
    started: Instant,
    /// Counts the pending background reads: each of them holds a clone of this `Arc`.
    open: Arc<()>,
}

impl Freshness {
    pub(super) fn start(
        self: &Arc<Self>,
        replica: Replica,
        progress: watch::Sender<Progress>,
        read_timeout: Duration,
    ) {
        let reader =
            Reader { replica, progress, read_timeout, started: Instant::now(), open: Arc::default() };
        self.known.lock().reader = Some(Arc::new(reader));
        self.tick();
    }

    pub(super) fn end(&self) {
        let known = &mut *self.known.lock();
        known.reader = None;
        known.timer = None;
    }

    /// Records that a consistent read has succeeded. `begun` is its start time, and `run` is how many times
    /// the state had been loaded (`Progress::run`).
    pub(super) fn confirm(&self, run: u64, begun: Instant) {
        let known = &mut *self.known.lock();
        known.current = known.current.max(Some((run, begun)));
        if known.reader.as_ref().is_some_and(|reader| !known.is_overdue(reader)) {
            self.is_cut_off.store(false, Ordering::SeqCst);
        }
    }

    /// If the state was confirmed as up to date within the last `age`, returns how many times it had been
    /// loaded by then (`Progress::run`). Otherwise returns `None`.
    pub(super) fn run_within(self: &Arc<Self>, age: Duration) -> Option<u64> {
        let mut known = self.known.lock();
        let now = Instant::now();
        let run = known.current.filter(|(_, at)| now.duration_since(*at) <= age).map(|(run, _)| run);
        let before = known.wanted_interval();
        if known.wanted.is_none_or(|(smallest, at)| age <= smallest || now.duration_since(at) > WANTED_FOR) {
            known.wanted = Some((age, now));
        }
        // The next read was scheduled with a much longer interval, so read now.
        if known.wanted_interval() * 2 <= before {
            self.schedule(&mut known, now);
        }
        run
    }

    /// Returns true if no consistent read has succeeded for about one read timeout. While this is true, the
    /// progress watchers are woken periodically.
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::SeqCst)
    }

    fn schedule(self: &Arc<Self>, known: &mut Known, at: Instant) {
        let own = Arc::clone(self);
        known.timer = known.reader.is_some().then(|| Timer::start(at, move || own.tick()));
    }

    fn tick(self: &Arc<Self>) {
        let mut known = self.known.lock();
        known.wanted.take_if(|(_, at)| at.elapsed() > WANTED_FOR);
        // Stop the periodic reads if the replica has stopped. It may have stopped even before the first tick.
        known.reader.take_if(|reader| reader.progress.borrow().has_ended);
        let Some(reader) = known.reader.clone() else { return };
        let interval = known.interval(&reader);
        let is_cut_off = known.is_overdue(&reader);
        self.is_cut_off.store(is_cut_off, Ordering::SeqCst);
        self.schedule(&mut known, Instant::now() + interval);
        drop(known);
        if is_cut_off {
            reader.progress.send_modify(|_| ());
        }
        self.read(&reader, interval);
    }

    /// Begins a consistent read, unless a lease makes it needless, or too many are pending.
    fn read(self: &Arc<Self>, reader: &Arc<Reader>, interval: Duration) {
        let (run, begun) = (reader.progress.borrow().run, Instant::now());
        if reader.replica.is_current() {
            return self.confirm(run, begun);
        } else if Arc::strong_count(&reader.open) > READS_PER_AGE as usize {
            return;
        }
        let own = Arc::clone(self);
        let open = Arc::clone(&reader.open);
        // A refusal is ignored, because the next periodic read is already scheduled.
        let _ = reader.replica.when_current(reader.read_timeout, move |answer| {
            drop(open);
            if answer.is_ok() {
                own.confirm(run, begun);
                // A read only proves that the state was current when the read began. So after a slow read,
                // for example during an outage, start the next read immediately.
                if begun.elapsed() > 2 * interval {
                    own.schedule(&mut own.known.lock(), Instant::now());
                }
            }
        });
    }
}

impl Known {
    fn wanted_interval(&self) -> Duration {
        self.wanted.map_or(INTERVAL, |(age, _)| (age / READS_PER_AGE).clamp(SHORTEST_INTERVAL, INTERVAL))
    }

    fn interval(&self, reader: &Reader) -> Duration {
        self.wanted_interval().min(reader.read_timeout / READS_PER_AGE).max(SHORTEST_INTERVAL)
    }

    /// Returns true if the last successful consistent read will be older than the read timeout at the next
    /// tick.
    fn is_overdue(&self, reader: &Reader) -> bool {
        let last = self.current.map_or(reader.started, |(_, at)| at);
        last.elapsed() + self.interval(reader) >= reader.read_timeout
    }
}
