//! Threads for work that may block: callbacks of applications, disks, transfers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::thread::Builder;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{Sleeper, Threads, catch_panic, wake};

/// If work is queued and no thread has taken any for this long, all threads are assumed to be blocked, and
/// more threads are started.
const SPAWN_DELAY: Duration = Duration::from_millis(10);
/// Another thread is started when a job has been queued for this long, because the running callbacks may be
/// blocked.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(100);
/// With this many threads, a slow queue starts no more, because the delay comes from a lack of CPU time.
const MANY_THREADS: usize = 16;
/// If this many jobs remain in the queue after a thread has taken one, that thread wakes another thread.
const WAKE_ANOTHER_AT: usize = 4;
/// A thread without work ends after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of threads in a group whose work waits for disks or the network.
const MAX_THREADS: usize = 1024;

/// A thread pool that grows when all its threads are busy.
#[derive(Debug)]
pub struct Workers {
    threads: Arc<Threads>,
    name: &'static str,
    /// Up to this many threads start as soon as there is work. Further threads start only after a delay.
    core_threads: usize,
    purpose: Purpose,
    state: Mutex<State>,
    /// Wakes an idle worker.
    work: Condvar,
    /// Wakes the *keeper*, a thread that fires the timers, and adds workers when work waits for too long.
    keeper: Condvar,
}

/// What a pool runs, which determines how it grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// The pool grows by one thread at a time, up to [`MAX_THREADS`].
    BlockingIo,
    /// The pool doubles while all its threads are blocked, without a limit.
    Callbacks,
}

#[derive(Default)]
struct State {
    /// Each piece of work, with the time at which it was queued.
    queue: VecDeque<(Instant, Work)>,
    /// When a thread last took work.
    taken_at: Option<Instant>,
    /// The number of worker threads, busy or idle.
    threads: usize,
    /// The number of worker threads that wait for work.
    idle: usize,
    /// The number of worker threads that have been started, and have not looked for work yet.
    starting: usize,
    timers: BTreeMap<Timer, Weak<Task>>,
    next_timer: u64,
    /// Whether the keeper thread runs.
    has_keeper: bool,
    keeper_wakes_at: Option<Instant>,
    /// Whether the last worker thread stays while it has no work.
    keeps_a_thread: bool,
    /// The number of times that the idle threads were told to end.
    dismissals: u64,
}

/// The time of a wake-up, and a number that distinguishes timers with the same time.
type Timer = (Instant, u64);

enum Work {
    Once(Box<dyn FnOnce() + Send>),
    Task(Arc<Task>),
}

impl Sleeper for Workers {
    fn wake_now(self: Arc<Self>) {
        let mut state = self.state.lock();
        if state.queue.is_empty() {
            return;
        }
        let needs_thread = state.idle == 0 && state.threads < self.core_threads;
        if needs_thread && let Err(error) = self.start_thread(&mut state) {
            // The keeper thread, which adds threads when work is waiting, tries again later.
            tracing::warn!(%error, "cannot create a thread for callbacks");
        }
        // Only one thread is woken, and its first job may hang. So the keeper thread, which adds threads when
        // work waits, must watch the rest of the queue.
        if state.idle == 0 || state.queue.len() > 1 {
            self.wake_keeper_by(&mut state, Instant::now() + SPAWN_DELAY);
        }
        drop(state);
        self.work.notify_one();
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queued = self.queue.len();
        let threads = self.threads;
        f.debug_struct("State").field("queued", &queued).field("threads", &threads).finish_non_exhaustive()
    }
}

impl Workers {
    /// Creates a group that has no threads yet. Up to `usual` threads start as soon as there is work for
    /// them.
    pub fn new(threads: &Arc<Threads>, name: &'static str, usual: usize) -> Arc<Workers> {
        Workers::create(threads, name, usual, Purpose::BlockingIo)
    }

    /// Creates a thread pool for application callbacks. Many callbacks may block on a shared lock at once. So
    /// the pool doubles in size while all its threads are blocked, until every callback has a thread.
    pub fn for_callbacks(threads: &Arc<Threads>, name: &'static str, usual: usize) -> Arc<Workers> {
        Workers::create(threads, name, usual, Purpose::Callbacks)
    }

    fn create(
        threads: &Arc<Threads>,
        name: &'static str,
        core_threads: usize,
        purpose: Purpose,
    ) -> Arc<Workers> {
        let threads = Arc::clone(threads);
        let state = Mutex::default();
        let work = Condvar::new();
        let keeper = Condvar::new();
        Arc::new(Workers { threads, name, core_threads, purpose, state, work, keeper })
    }

    /// Stops the idle threads. New threads are started when more work arrives.
    pub fn dismiss(&self) {
        let mut state = self.state.lock();
        state.dismissals += 1;
        state.keeps_a_thread = false;
        drop(state);
        self.work.notify_all();
        self.keeper.notify_one();
    }

    /// Keeps one thread from now until [`dismiss`](Self::dismiss), so that work still runs when the process
    /// can create no further thread.
    ///
    /// # Errors
    /// When there is no thread yet and none can be created.
    pub fn keep_a_thread(self: &Arc<Self>) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.threads == 0 {
            self.start_thread(&mut state)?;
        }
        state.keeps_a_thread = true;
        Ok(())
    }

    /// Runs `body` once.
    ///
    /// # Errors
    /// When there is no thread yet and none can be created. Then `body` does not run.
    pub fn run(self: &Arc<Self>, body: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.threads == 0 {
            self.start_thread(&mut state)?;
        }
        drop(state);
        self.submit(Work::Once(body));
        Ok(())
    }

    fn submit(self: &Arc<Self>, work: Work) {
        self.state.lock().queue.push_back((Instant::now(), work));
        wake(self);
    }

    fn start_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        let workers = Arc::clone(self);
        self.threads.start(Builder::new().name(self.name.to_owned()), move || workers.run_worker())?;
        state.threads += 1;
        state.starting += 1;
        Ok(())
    }

    /// Wakes `wanted` threads, and starts new threads if too few are idle or starting.
    fn add_threads(self: &Arc<Self>, state: &mut State, wanted: usize) {
        for _ in 0..wanted.min(state.idle) {
            self.work.notify_one();
        }
        // On a busy machine, a new thread may wait long for a processor. Replacing it at each look of the
        // keeper would add threads until the process has no memory for another.
        for _ in state.idle + state.starting..wanted {
            if state.threads >= MAX_THREADS && self.purpose == Purpose::BlockingIo {
                return;
            }
            if let Err(error) = self.start_thread(state) {
                return tracing::warn!(%error, "cannot create another thread for callbacks");
            }
        }
    }

    /// Makes the keeper thread, which fires timers and adds threads, wake up by `at`. Starts that thread if
    /// it is not running.
    fn wake_keeper_by(self: &Arc<Self>, state: &mut State, at: Instant) {
        if !state.has_keeper {
            let workers = Arc::clone(self);
            let builder = Builder::new().name(format!("{} keeper", self.name));
            match self.threads.start(builder, move || workers.run_keeper()) {
                Ok(()) => state.has_keeper = true,
                Err(error) => tracing::error!(%error, "cannot create a thread: timers of replicas are late"),
            }
        } else if state.keeper_wakes_at.is_none_or(|wakes_at| at < wakes_at) {
            state.keeper_wakes_at = Some(at);
            self.keeper.notify_one();
        }
    }

    /// The main loop of a worker thread.
    fn run_worker(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.starting -= 1;
        loop {
            if let Some((_, work)) = state.queue.pop_front() {
                state.taken_at = Some(Instant::now());
                // Submitting work wakes only one thread, however much work there is. So this thread wakes
                // another one.
                if state.queue.len() >= WAKE_ANOTHER_AT && state.idle > 0 {
                    self.work.notify_one();
                }
                MutexGuard::unlocked(&mut state, || match work {
                    Work::Once(body) => drop(catch_panic(self.name, body)),
                    Work::Task(task) => task.run(),
                });
                continue;
            }

            // Wait for work. Once the runtime is closed, the wait counts as expired at once.
            state.idle += 1;
            let dismissals_before = state.dismissals;
            let timed_out =
                self.threads.is_closed() || self.work.wait_for(&mut state, IDLE_TIMEOUT).timed_out();
            state.idle -= 1;
            let is_kept = state.keeps_a_thread && state.threads == 1 && !self.threads.is_closed();
            let should_end = !is_kept && (timed_out || state.dismissals > dismissals_before);
            if should_end && state.queue.is_empty() {
                state.threads -= 1;
                return;
            }
        }
    }

    /// The main loop of the keeper thread. It wakes each task when the task's timer is due, and wakes or
    /// starts worker threads when work waits for too long.
    fn run_keeper(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let mut seen_dismissals = state.dismissals;
        loop {
            let now = Instant::now();
            // After a call of `dismiss`, fire all timers early. A live task then sets its timer again, and a
            // task that has ended does not.
            let is_dismissed = state.dismissals > seen_dismissals;
            seen_dismissals = state.dismissals;
            while let Some((&(fires_at, _), _)) = state.timers.first_key_value()
                && (fires_at <= now || is_dismissed)
            {
                if let Some(task) = state.timers.pop_first().and_then(|(_, task)| task.upgrade()) {
                    *task.timer.lock() = None;
                    MutexGuard::unlocked(&mut state, move || task.wake());
                }
            }

            let mut wakes_at = state.timers.first_key_value().map(|((fires_at, _), _)| *fires_at);
            if let Some(&(queued_at, _)) = state.queue.front() {
                self.add_threads_if_stalled(&mut state, now.duration_since(queued_at), now);
                let next_check = now + SPAWN_DELAY;
                wakes_at = Some(wakes_at.map_or(next_check, |timer| timer.min(next_check)));
            }

            state.keeper_wakes_at = wakes_at;
            match wakes_at {
                Some(time) => drop(self.keeper.wait_until(&mut state, time)),
                None if is_dismissed || self.threads.is_closed() => {
                    state.has_keeper = false;
                    return;
                }
                None => self.keeper.wait(&mut state),
            }
        }
    }

    /// Adds threads if all workers seem blocked, or if they take work but the queue moves too slowly.
    /// `waited` is the age of the oldest job in the queue.
    fn add_threads_if_stalled(self: &Arc<Self>, state: &mut State, waited: Duration, now: Instant) {
        let all_are_blocked =
            state.taken_at.is_none_or(|taken_at| now.duration_since(taken_at) >= SPAWN_DELAY);
        let is_stuck = all_are_blocked && waited >= SPAWN_DELAY;
        let is_slow = waited >= MAX_QUEUE_DELAY && state.threads < MANY_THREADS.max(self.core_threads);
        if is_stuck || is_slow {
            let doubles = all_are_blocked && self.purpose == Purpose::Callbacks;
            let wanted = if doubles { state.queue.len().min(state.threads.max(1)) } else { 1 };
            self.add_threads(state, wanted);
        }
    }
}

/// The state of a task that has nothing to do.
const IDLE_TASK: u8 = 0;
/// The task waits for a thread.
const QUEUED: u8 = 1;
const RUNNING: u8 = 2;
/// The task was woken while it was running, and has to run again.
const RUN_AGAIN: u8 = 3;

/// A job that runs on the workers each time it is woken. Only one thread runs it at a time.
pub struct Task {
    workers: Arc<Workers>,
    state: AtomicU8,
    body: Mutex<Option<Box<dyn FnMut() -> bool + Send>>>,
    /// The timer for the task's next wake-up. It changes only while `Workers::state` is locked.
    timer: Mutex<Option<Timer>>,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Task({})", self.state.load(Ordering::Relaxed))
    }
}

impl Task {
    /// Creates a task that calls `body` to do its pending work. When `body` returns true, the task has
    /// finished, and `body` is dropped.
    pub fn new(workers: &Arc<Workers>, body: impl FnMut() -> bool + Send + 'static) -> Arc<Task> {
        let state = AtomicU8::new(IDLE_TASK);
        let body = Mutex::new(Some(Box::new(body) as _));
        Arc::new(Task { workers: Arc::clone(workers), state, body, timer: Mutex::default() })
    }

    /// Schedules the task. If the task is already running, returns false and makes it run once more.
    pub fn wake(self: &Arc<Self>) -> bool {
        let state_after_wake = |state| match state {
            IDLE_TASK => Some(QUEUED),
            RUNNING => Some(RUN_AGAIN),
            _ => None,
        };
        match self.state.try_update(Ordering::AcqRel, Ordering::Acquire, state_after_wake) {
            Ok(IDLE_TASK) => {
                self.submit();
                true
            }
            // The task is running.
            Ok(_) | Err(RUN_AGAIN) => false,
            // The task is already queued.
            Err(_) => true,
        }
    }

    /// Wakes the task at this time, unless it is woken earlier.
    pub(crate) fn wake_at(self: &Arc<Self>, at: Instant) {
        let workers = &self.workers;
        let mut state = workers.state.lock();
        let mut timer = self.timer.lock();
        if timer.is_some_and(|(earlier, _)| earlier <= at) {
            return;
        }
        if let Some(later) = timer.take() {
            state.timers.remove(&later);
        }
        state.next_timer += 1;
        let new = (at, state.next_timer);
        *timer = Some(new);
        drop(timer);
        state.timers.insert(new, Arc::downgrade(self));
        workers.wake_keeper_by(&mut state, at);
    }

    fn submit(self: &Arc<Self>) {
        self.workers.submit(Work::Task(Arc::clone(self)));
    }

    fn run(self: &Arc<Self>) {
        self.state.store(RUNNING, Ordering::Release);
        let mut body = self.body.lock();
        if let Some(run_body) = body.as_mut() {
            let has_finished = run_body();
            if has_finished {
                *body = None;
            }
        }
        drop(body);
        let was_woken_meanwhile =
            self.state.compare_exchange(RUNNING, IDLE_TASK, Ordering::AcqRel, Ordering::Acquire).is_err();
        if was_woken_meanwhile {
            self.state.store(QUEUED, Ordering::Release);
            self.submit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Work runs although everything before it hangs.
    #[test]
    fn work_that_hangs_delays_no_other() {
        let workers = Workers::new(&Arc::default(), "test", 1);
        let (sender, receiver) = mpsc::channel();
        let hanging: Vec<_> = (0..20)
            .map(|_| {
                let (release, hangs) = mpsc::channel::<()>();
                workers.run(Box::new(move || assert!(hangs.recv().is_err()))).unwrap();
                release
            })
            .collect();
        workers.run(Box::new(move || sender.send(()).unwrap())).unwrap();
        assert_eq!(receiver.recv_timeout(LONG), Ok(()));
        drop(hanging);
    }

    /// On a busy machine, new threads may not run before the keeper looks again. The lock stands in for that.
    #[test]
    fn threads_that_have_not_run_yet_count_for_the_waiting_work() {
        const JOBS: usize = 8;
        let workers = Workers::for_callbacks(&Arc::default(), "test", 1);
        let mut state = workers.state.lock();
        state.queue.extend((0..JOBS).map(|_| (Instant::now(), Work::Once(Box::new(|| ())))));
        for _ in 0..2 * JOBS {
            workers.add_threads_if_stalled(&mut state, SPAWN_DELAY, Instant::now());
        }
        assert!((1..=JOBS).contains(&state.threads), "{state:?}");
    }

    /// Threads for callbacks double, so they are enough after few looks of the keeper, and they have no
    /// limit. They end when they are dismissed, and come back for new work.
    #[test]
    fn every_blocked_callback_gets_a_thread() {
        let workers = Workers::for_callbacks(&Arc::default(), "test", 1);
        let all = Arc::new(std::sync::Barrier::new(MAX_THREADS + 2));
        for _ in 0..=MAX_THREADS {
            let all = Arc::clone(&all);
            workers.run(Box::new(move || _ = all.wait())).unwrap();
        }
        all.wait();
        let begun = Instant::now();
        let has_threads = |state: &State| state.threads > 0 || state.has_keeper;
        while has_threads(&workers.state.lock()) {
            assert!(begun.elapsed() < LONG);
            workers.dismiss();
            std::thread::sleep(SPAWN_DELAY);
        }
        let (sender, receiver) = mpsc::channel();
        workers.run(Box::new(move || sender.send(()).unwrap())).unwrap();
        assert_eq!(receiver.recv_timeout(LONG), Ok(()));
    }

    /// One thread is woken for several pieces of work. If the first one hangs, an idle thread takes the next.
    #[test]
    fn work_that_hangs_delays_nothing_that_came_with_it() {
        let workers = Workers::new(&Arc::default(), "test", 1);
        workers.run(Box::new(|| ())).unwrap();
        let is_quiet = |state: &State| state.idle > 0 && state.keeper_wakes_at.is_none();
        while !is_quiet(&workers.state.lock()) {
            std::thread::sleep(2 * SPAWN_DELAY);
        }
        let (release, hangs) = mpsc::channel::<()>();
        let (sender, receiver) = mpsc::channel();
        crate::threads::wake_together(|| {
            workers.run(Box::new(move || assert!(hangs.recv().is_err()))).unwrap();
            workers.run(Box::new(move || sender.send(()).unwrap())).unwrap();
        });
        assert_eq!(receiver.recv_timeout(IDLE_TIMEOUT / 2), Ok(()));
        drop(release);
    }

    /// A task runs once more when it is woken while it runs, and never on two threads at once. It is woken at
    /// its time.
    #[test]
    fn a_task_misses_no_signal() {
        let workers = Workers::new(&Arc::default(), "test", 4);
        static RUNNING_NOW: AtomicUsize = AtomicUsize::new(0);
        let wanted = Arc::new(AtomicUsize::new(0));
        let (sender, receiver) = mpsc::channel();
        let for_task = Arc::clone(&wanted);
        let mut done = 0;
        let task = Task::new(&workers, move || {
            assert_eq!(RUNNING_NOW.fetch_add(1, Ordering::SeqCst), 0);
            let now = for_task.load(Ordering::SeqCst);
            if now > done {
                done = now;
                sender.send(now).unwrap();
            }
            RUNNING_NOW.fetch_sub(1, Ordering::SeqCst);
            now == usize::MAX
        });
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..1000 {
                        wanted.fetch_add(1, Ordering::SeqCst);
                        task.wake();
                    }
                });
            }
        });
        while receiver.recv_timeout(LONG).unwrap() < 4000 {}
        wanted.store(usize::MAX, Ordering::SeqCst);
        task.wake_at(Instant::now() + LONG);
        task.wake_at(Instant::now() + Duration::from_millis(20));
        assert_eq!(receiver.recv_timeout(LONG), Ok(usize::MAX));
        assert!(receiver.recv_timeout(LONG).is_err(), "a task that has ended is dropped");
    }
}
