//! Tracks when this member was last known to be up to date.
//!
//! Only a consistent read shows that a member is current: a heartbeat may come from a deposed leader, or have
//! waited in the socket of a frozen process. So a member makes such a read at intervals, and local reads and
//! streams use the result.
//!
//! A successful read is a *confirmation*. It is void once the state is loaded again, so it names its *run*,
//! which is the number of loads so far (`Progress::run`). A caller that needs a very recent state leaves a
//! *demand*, which shortens the interval. A member without a recent confirmation is *cut off*.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
const DEMAND_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Freshness {
    tracker: Mutex<Tracker>,
    is_cut_off: AtomicBool,
    /// The latest run in which any consistent read has succeeded.
    confirmed_run: AtomicU64,
}

#[derive(Debug, Default)]
struct Tracker {
    /// The latest successful consistent read.
    confirmed: Option<Confirmation>,
    /// The smallest `max_age` that was recently passed to `read_recent`.
    demand: Option<Demand>,
    /// The context for the periodic reads. It is `None` before the replica has started and after it has
    /// stopped.
    reader: Option<Arc<Reader>>,
    timer: Option<Timer>,
}

/// A successful consistent read. Until the state is loaded again, it contains every write that was
/// acknowledged before the read began. A later read compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Confirmation {
    /// How many times the state had been loaded (`Progress::run`).
    run: u64,
    begun: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Demand {
    max_age: Duration,
    asked_at: Instant,
}

/// The handles and settings that the periodic consistent reads use.
#[derive(Debug)]
struct Reader {
    replica: Replica,
    progress: watch::Sender<Progress>,
    read_timeout: Duration,
    started: Instant,
    /// Counts the pending background reads: each of them holds a clone of this `Arc`.
    pending_reads: Arc<()>,
}

impl Freshness {
    pub(super) fn start(
        self: &Arc<Self>,
        replica: Replica,
        progress: watch::Sender<Progress>,
        read_timeout: Duration,
    ) {
        let reader = Reader {
            replica,
            progress,
            read_timeout,
            started: Instant::now(),
            pending_reads: Arc::default(),
        };
        self.tracker.lock().reader = Some(Arc::new(reader));
        self.tick();
    }

    pub(super) fn end(&self) {
        let tracker = &mut *self.tracker.lock();
        tracker.reader = None;
        tracker.timer = None;
    }

    /// Records that a consistent read has succeeded. `begun` is its start time, and `run` is how many times
    /// the state had been loaded (`Progress::run`).
    pub(super) fn confirm(&self, run: u64, begun: Instant) {
        self.confirm_run(run);
        let tracker = &mut *self.tracker.lock();
        tracker.confirmed = tracker.confirmed.max(Some(Confirmation { run, begun }));
        // A read that has taken too long does not show that the member is current now.
        if let Some(reader) = &tracker.reader
            && !tracker.is_overdue(reader)
        {
            self.is_cut_off.store(false, Ordering::SeqCst);
        }
    }

    /// Like [`confirm`](Self::confirm), for a read whose start time is not known. It takes no lock.
    #[inline]
    pub(super) fn confirm_run(&self, run: u64) {
        if !self.was_ever_confirmed(run) {
            self.confirmed_run.fetch_max(run, Ordering::SeqCst);
        }
    }

    #[inline]
    pub(super) fn was_ever_confirmed(&self, run: u64) -> bool {
        self.confirmed_run.load(Ordering::SeqCst) >= run
    }

    /// If the state was confirmed as up to date within the last `age`, returns how many times it had been
    /// loaded by then (`Progress::run`). Otherwise returns `None`. A small `age` also makes the periodic
    /// reads more frequent for a while.
    pub(super) fn run_confirmed_within(self: &Arc<Self>, age: Duration) -> Option<u64> {
        let mut tracker = self.tracker.lock();
        let now = Instant::now();
        let recent = tracker.confirmed.filter(|confirmed| now.duration_since(confirmed.begun) <= age);

        let old_interval = tracker.demanded_interval();
        tracker.note_demand(age, now);
        // The next read was scheduled with a much longer interval, so read now.
        if tracker.demanded_interval() * 2 <= old_interval {
            self.schedule_tick(&mut tracker, now);
        }
        recent.map(|confirmed| confirmed.run)
    }

    /// Returns true if no consistent read has succeeded for about one read timeout. While this is true, the
    /// progress watchers are woken periodically.
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::SeqCst)
    }

    fn schedule_tick(self: &Arc<Self>, tracker: &mut Tracker, at: Instant) {
        let this = Arc::clone(self);
        let is_running = tracker.reader.is_some();
        tracker.timer = if is_running { Some(Timer::start(at, move || this.tick())) } else { None };
    }

    /// Runs at each interval: updates `is_cut_off`, schedules the next tick, and begins a read.
    fn tick(self: &Arc<Self>) {
        let mut tracker = self.tracker.lock();
        if tracker.demand.is_some_and(|demand| demand.asked_at.elapsed() > DEMAND_LIFETIME) {
            tracker.demand = None;
        }
        // Stop the periodic reads if the replica has stopped. It may have stopped even before the first tick.
        if tracker.reader.as_ref().is_some_and(|reader| reader.progress.borrow().has_ended) {
            tracker.reader = None;
        }
        let Some(reader) = tracker.reader.clone() else { return };

        let interval = tracker.interval(&reader);
        let is_cut_off = tracker.is_overdue(&reader);
        self.is_cut_off.store(is_cut_off, Ordering::SeqCst);
        self.schedule_tick(&mut tracker, Instant::now() + interval);
        drop(tracker);
        if is_cut_off {
            // Wake the watchers without a change, so that streams can report their timeout.
            reader.progress.send_modify(|_| ());
        }
        self.begin_read(&reader, interval);
    }

    /// Begins a consistent read, unless a lease makes it needless, or too many are pending.
    fn begin_read(self: &Arc<Self>, reader: &Arc<Reader>, interval: Duration) {
        let run = reader.progress.borrow().run;
        let begun = Instant::now();
        let has_lease = reader.replica.is_current();
        if has_lease {
            return self.confirm(run, begun);
        }
        // The reader holds one reference itself.
        let pending_count = Arc::strong_count(&reader.pending_reads) - 1;
        if pending_count >= READS_PER_AGE as usize {
            return;
        }

        let this = Arc::clone(self);
        let pending_reads = Arc::clone(&reader.pending_reads);
        // A refusal is ignored, because the next periodic read is already scheduled.
        let _ = reader.replica.when_current(reader.read_timeout, move |answer| {
            drop(pending_reads);
            if answer.is_ok() {
                this.confirm(run, begun);
                // A read only proves that the state was current when the read began. So after a slow read,
                // for example during an outage, start the next read immediately.
                if begun.elapsed() > 2 * interval {
                    this.schedule_tick(&mut this.tracker.lock(), Instant::now());
                }
            }
        });
    }
}

impl Tracker {
    /// Records a caller's `max_age`, unless a stricter demand is still in force.
    fn note_demand(&mut self, max_age: Duration, now: Instant) {
        if let Some(known) = self.demand {
            let is_stricter = known.max_age < max_age;
            let has_expired = now.duration_since(known.asked_at) > DEMAND_LIFETIME;
            if is_stricter && !has_expired {
                return;
            }
        }
        self.demand = Some(Demand { max_age, asked_at: now });
    }

    fn demanded_interval(&self) -> Duration {
        self.demand
            .map_or(INTERVAL, |demand| (demand.max_age / READS_PER_AGE).clamp(SHORTEST_INTERVAL, INTERVAL))
    }

    /// The interval in use. Several reads must fit into the read timeout too, or the member seems cut off.
    fn interval(&self, reader: &Reader) -> Duration {
        self.demanded_interval().min(reader.read_timeout / READS_PER_AGE).max(SHORTEST_INTERVAL)
    }

    /// Returns true if the last successful consistent read will be older than the read timeout at the next
    /// tick.
    fn is_overdue(&self, reader: &Reader) -> bool {
        let last = self.confirmed.map_or(reader.started, |confirmed| confirmed.begun);
        last.elapsed() + self.interval(reader) >= reader.read_timeout
    }
}
