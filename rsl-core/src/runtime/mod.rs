//! What replicas share: event loops, worker threads, journals, trunks, and the list of replicas that the
//! metrics report.
//!
//! A replica uses [`Runtime::process`] unless [`Setup::runtime`](crate::replica::Setup::runtime) names
//! another one.

mod group;
mod journal;
mod log_lines;
mod polling;
pub(crate) mod service_threads;
mod spawner;

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub(crate) use group::{Membership, ThreadGroup};
pub(crate) use journal::{Journaled, OpenJournal};
pub use log_lines::{LogThread, LogWork};
pub(crate) use polling::{Poller, pin};
pub use spawner::{NativeThreads, Priority, ThreadSpawner, ThreadsWithStack};

use crate::net::trunk::Trunks;
use crate::replica::shared::Replicas;
use crate::storage::{Disk, LockError, OsDisk};
use crate::threads::event_loop::EventLoops;
use crate::threads::{Threads, Workers};

/// Whether the replicas of a runtime share their threads. A single replica is fastest with its own threads,
/// and many replicas are fastest with shared threads.
/// [`Setup::shared_threads`](crate::replica::Setup::shared_threads) overrides this choice for an individual
/// replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sharing {
    /// A starting replica gets dedicated threads only if no other replica has dedicated threads.
    #[default]
    AllButFirst,
    /// All replicas share their threads.
    All,
    /// Every replica has its own threads.
    None,
}

/// Owns everything that replicas share. Two runtimes share nothing but the limits of the process. Clones are
/// cheap and refer to the same runtime. Its threads start when they are needed, and end when the last clone
/// and the last replica are dropped.
#[derive(Clone)]
pub struct Runtime(pub(crate) Arc<SharedResources>);

pub(crate) struct SharedResources {
    sharing: Sharing,
    /// The number of replicas that have dedicated threads.
    with_own_threads: AtomicUsize,
    /// The number of replicas that are starting, not counting restarts in place.
    starting: AtomicUsize,
    is_closed: AtomicBool,
    pub(crate) threads: Arc<Threads>,
    pub(crate) event_loops: EventLoops,
    pub(crate) callbacks: Arc<Workers>,
    /// The workers that write the logs. Concurrent syncs take less time than consecutive syncs.
    pub(crate) logs: Arc<Workers>,
    pub(crate) transfers: Arc<Workers>,
    /// The workers that answer requests on the learn ports.
    pub(crate) answers: Arc<Workers>,
    /// The workers that stop replicas. Stopping a replica waits for its callbacks.
    pub(crate) endings: Arc<Workers>,
    journals: Mutex<Vec<Arc<OpenJournal>>>,
    /// The connections that the replicas share, one to each other process. `None` if the operating system
    /// provides no random numbers.
    pub(crate) trunks: Option<Arc<Trunks>>,
    pub(crate) replicas: Replicas,
    /// The default disk of all replicas of this runtime. Replicas can share a journal only if they use the
    /// same disk object.
    pub(crate) disk: Arc<dyn Disk>,
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime").field("sharing", &self.0.sharing).finish_non_exhaustive()
    }
}

impl Runtime {
    /// Creates a runtime that has no replicas yet.
    #[must_use]
    pub fn new(sharing: Sharing) -> Runtime {
        let threads = Arc::default();
        Runtime(Arc::new(SharedResources {
            sharing,
            with_own_threads: AtomicUsize::new(0),
            starting: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            event_loops: EventLoops::new(&threads),
            callbacks: Workers::for_callbacks(&threads, "rsl callbacks", 2),
            logs: Workers::new(&threads, "rsl logs", 16),
            transfers: Workers::new(&threads, "rsl transfers", 4),
            answers: Workers::new(&threads, "rsl-learn", 4),
            endings: Workers::for_callbacks(&threads, "rsl endings", 2),
            threads,
            journals: Mutex::default(),
            trunks: Trunks::new().ok(),
            replicas: Replicas::default(),
            disk: Arc::new(OsDisk),
        }))
    }

    /// The default runtime, which C, C++ and C# always use.
    #[must_use]
    pub fn process() -> Runtime {
        static PROCESS: LazyLock<Runtime> = LazyLock::new(|| Runtime::new(Sharing::default()));
        PROCESS.clone()
    }

    /// Unloads all replicas of the runtime, ends its threads and releases its journals. No replica starts on
    /// it afterwards.
    ///
    /// # Errors
    /// When something is still running after `timeout`, for example because a callback or a disk hangs. The
    /// error lists what is running. The call may be repeated.
    pub fn close(&self, timeout: Duration) -> Result<(), Vec<String>> {
        let parts = &self.0;
        parts.is_closed.store(true, Ordering::SeqCst);
        until_none_left(timeout, || {
            let is_starting = parts.starting.load(Ordering::SeqCst) > 0;
            let mut left = parts.replicas.unload_all();
            left.extend(is_starting.then(|| "a replica that starts".to_owned()));
            if !left.is_empty() {
                return left;
            }
            parts.release();
            parts.threads.join_finished()
        })
    }

    /// Returns a guard that counts a replica as starting until the guard is dropped. Returns `None` if the
    /// runtime is closed.
    pub(crate) fn admit(&self) -> Option<Counted> {
        let (counted, _) = Counted::new(self, |parts| &parts.starting);
        (!self.0.is_closed.load(Ordering::SeqCst)).then_some(counted)
    }

    /// Decides whether a replica gets dedicated threads. Returns a guard that counts the replica if so, and
    /// `None` if it must share threads. `wants` overrides the runtime's policy, and `Some(true)` means
    /// sharing.
    pub(crate) fn own_threads(&self, wants: Option<bool>) -> Option<Counted> {
        let (counted, others) = Counted::new(self, |parts| &parts.with_own_threads);
        let shares = wants.unwrap_or(match self.0.sharing {
            Sharing::AllButFirst => others > 0,
            Sharing::All => true,
            Sharing::None => false,
        });
        // On a 32-bit system, every replica gets dedicated threads, because shared event loops need 64-bit
        // event tokens.
        (!shares || usize::BITS < u64::BITS).then_some(counted)
    }

    /// The shared journal in this directory. The first call opens it, and so does the first call after the
    /// journal has failed.
    pub(crate) fn journal(
        &self,
        disk: &Arc<dyn Disk>,
        directory: &Path,
        repairs: bool,
    ) -> Result<Arc<OpenJournal>, LockError> {
        let directory = std::path::absolute(directory)?;
        let mut journals = self.0.journals.lock();
        journals.retain(|journal| !journal.has_failed());
        if let Some(known) = journals.iter().find(|known| known.is_at(disk, &directory)) {
            return Ok(Arc::clone(known));
        }
        let writer = Workers::new(&self.0.threads, "rsl journal", 1);
        let journal = OpenJournal::open(disk, &directory, repairs, Some(writer), &self.0.transfers)?;
        journals.push(Arc::clone(&journal));
        Ok(journal)
    }
}

impl SharedResources {
    /// Ends the threads that have nothing to do. New work starts them again.
    fn dismiss(&self) {
        for workers in [&self.callbacks, &self.logs, &self.transfers, &self.answers, &self.endings] {
            workers.dismiss();
        }
        self.event_loops.dismiss();
        for journal in self.journals.lock().iter() {
            journal.dismiss();
        }
    }

    /// Releases the threads and the journals, once no replica is left.
    fn release(&self) {
        self.threads.close();
        self.dismiss();
        for journal in std::mem::take(&mut *self.journals.lock()) {
            journal.close();
        }
    }
}

impl Drop for SharedResources {
    fn drop(&mut self) {
        self.release();
    }
}

/// A guard that adds one to a counter of the runtime until the guard is dropped.
pub(crate) struct Counted(Runtime, fn(&SharedResources) -> &AtomicUsize);

impl Counted {
    /// Increments the counter. Returns the guard and the previous count.
    fn new(runtime: &Runtime, number: fn(&SharedResources) -> &AtomicUsize) -> (Counted, usize) {
        (Counted(runtime.clone(), number), number(&runtime.0).fetch_add(1, Ordering::SeqCst))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        (self.1)(&self.0.0).fetch_sub(1, Ordering::SeqCst);
    }
}

/// Ends the threads of [`Runtime::process`], and waits until none is left, so that the library can be
/// unmapped [API-55]. Call it after the last replica has ended. Later replicas start the threads again.
///
/// # Errors
/// The names of the threads that still run after `timeout`: the threads of a replica, or a thread that waits
/// for a disk.
pub fn end_idle_threads(timeout: Duration) -> Result<(), Vec<String>> {
    let runtime = Runtime::process();
    until_none_left(timeout, || {
        runtime.0.dismiss();
        runtime.0.threads.join_finished()
    })
}

fn until_none_left(timeout: Duration, mut left: impl FnMut() -> Vec<String>) -> Result<(), Vec<String>> {
    let begun = Instant::now();
    loop {
        match left() {
            left if left.is_empty() => return Ok(()),
            left if begun.elapsed() >= timeout => return Err(left),
            _ => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

/// A random number. Replicas that start at the same moment must not choose the same delays [HARD-355].
pub(crate) fn random() -> u64 {
    getrandom::u64().unwrap_or_else(|error| {
        tracing::warn!(%error, "no entropy from the system: the clock and the process id are used instead");
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        u64::from(since.subsec_nanos()) ^ u64::from(std::process::id()) << 32
    })
}
