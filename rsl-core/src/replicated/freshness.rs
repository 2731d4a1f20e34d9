//! When this member was last known to be current.
//!
//! Only a consistent read shows that a member is current: a heartbeat may come from a deposed leader, or have waited in the socket of a
//! frozen process. So a member makes such a read at intervals, and local reads and streams use the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Progress;
use crate::replica::Replica;
use crate::replica::timer::Timer;

/// The usual time between two reads, and the shortest one.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORTEST_INTERVAL: Duration = Duration::from_millis(10);
/// The number of background reads within the maximum age that callers accept. With several reads, one slow read fails no caller.
const READS_PER_AGE: u32 = 4;
/// After a caller has asked for a small maximum age, the interval between reads stays short for this long.
const WANTED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Freshness {
    known: Mutex<Known>,
    is_cut_off: AtomicBool,
}

#[derive(Debug, Default)]
struct Known {
    /// A value of `Progress::run`, and a time. The state of that run contains every write that was answered before that time.
    current: Option<(u64, Instant)>,
    /// The smallest age that callers have asked for lately, and when.
    wanted: Option<(Duration, Instant)>,
    /// `None` before the start and after the end.
    reader: Option<Arc<Reader>>,
    timer: Option<Timer>,
}

/// What the periodic reads need.
#[derive(Debug)]
struct Reader {
    replica: Replica,
    progress: watch::Sender<Progress>,
    read_timeout: Duration,
    started: Instant,
    /// Each read that waits for its answer holds a clone.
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
        (known.reader, known.timer) = (None, None);
    }

    /// Records the success of a consistent read that began at `begun`. `run` is the value of `Progress::run` for that read.
    pub(super) fn confirm(&self, run: u64, begun: Instant) {
        let known = &mut *self.known.lock();
        known.current = known.current.max(Some((run, begun)));
        if known.reader.as_ref().is_some_and(|reader| !known.is_overdue(reader)) {
            self.is_cut_off.store(false, Ordering::SeqCst);
        }
    }

    /// If the state was current at most `age` ago, returns the value that `Progress::run` had then.
    pub(super) fn run_within(self: &Arc<Self>, age: Duration) -> Option<u64> {
        let (mut known, now) = (self.known.lock(), Instant::now());
        let run = known.current.filter(|(_, at)| now.duration_since(*at) <= age).map(|(run, _)| run);
        let before = known.wanted_interval();
        if known.wanted.is_none_or(|(smallest, at)| age <= smallest || now.duration_since(at) > WANTED_FOR) {
            known.wanted = Some((age, now));
        }
        if known.wanted_interval() * 2 <= before {
            self.schedule(&mut known, now);
        }
        run
    }

    /// Whether this member has not been current for about as long as a read would wait. Meanwhile the watchers of its progress wake at
    /// intervals.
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
        // The replica may have ended before the start of these reads.
        known.reader.take_if(|reader| reader.progress.borrow().has_ended);
        let Some(reader) = known.reader.clone() else { return };
        let (interval, is_cut_off) = (known.interval(&reader), known.is_overdue(&reader));
        self.is_cut_off.store(is_cut_off, Ordering::SeqCst);
        self.schedule(&mut known, Instant::now() + interval);
        drop(known);
        if is_cut_off {
            reader.progress.send_modify(|_| ());
        }
        self.read(&reader, interval);
    }

    fn read(self: &Arc<Self>, reader: &Arc<Reader>, interval: Duration) {
        let (run, begun) = (reader.progress.borrow().run, Instant::now());
        if reader.replica.is_current() {
            return self.confirm(run, begun);
        } else if Arc::strong_count(&reader.open) > READS_PER_AGE as usize {
            return;
        }
        let (own, open) = (Arc::clone(self), Arc::clone(&reader.open));
        // After a refusal, the next read follows as usual.
        let _ = reader.replica.when_current(reader.read_timeout, move |answer| {
            drop(open);
            if answer.is_ok() {
                own.confirm(run, begun);
                // A read that has waited through an outage says little about the present.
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

    /// Whether, by the next tick, a whole read timeout will have passed since this member was last known to be current.
    fn is_overdue(&self, reader: &Reader) -> bool {
        let last = self.current.map_or(reader.started, |(_, at)| at);
        last.elapsed() + self.interval(reader) >= reader.read_timeout
    }
}
