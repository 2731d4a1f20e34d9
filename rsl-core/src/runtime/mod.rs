//! What replicas share: event loops, worker threads, journals, trunks, and the list of replicas that the
//! metrics report.
//!
//! A replica uses [`Runtime::process`] unless [`Setup::runtime`](crate::replica::Setup::runtime) names
//! another one.

mod group;
mod journal;
mod log_lines;
mod log_output;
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
#[cfg(feature = "log")]
pub(crate) use log_output::{LINE_WAIT, LogOutput};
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
pub struct Runtime {
    pub(crate) resources: Arc<SharedResources>,
}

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
        f.debug_struct("Runtime").field("sharing", &self.resources.sharing).finish_non_exhaustive()
    }
}

impl Runtime {
    /// Creates a runtime that has no replicas yet.
    #[must_use]
    pub fn new(sharing: Sharing) -> Runtime {
        // The unit tests provoke thousands of warnings, which would bury their results.
        if !cfg!(test) {
            log_output::show_warnings();
        }
        let threads = Arc::default();
        let resources = Arc::new(SharedResources {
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
        });
        Runtime { resources }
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
        let resources = &self.resources;
        resources.is_closed.store(true, Ordering::SeqCst);
        wait_until_none_runs(timeout, || {
            // Read the count first. A replica that finishes its start after that is in `replicas`.
            let is_starting = resources.starting.load(Ordering::SeqCst) > 0;
            let mut running = resources.replicas.unload_all();
            if is_starting {
                running.push("a replica that starts".to_owned());
            }
            if !running.is_empty() {
                return running;
            }
            resources.release();
            resources.threads.join_finished()
        })
    }

    /// Returns a guard that counts a replica as starting until the guard is dropped. Returns `None` if the
    /// runtime is closed.
    pub(crate) fn admit(&self) -> Option<CountGuard> {
        // Count first, so that `close` either sees this replica or has already set `is_closed`.
        let (guard, _) = CountGuard::new(self, |resources| &resources.starting);
        if self.resources.is_closed.load(Ordering::SeqCst) { None } else { Some(guard) }
    }

    /// Decides whether a replica gets dedicated threads. Returns a guard that counts the replica if so, and
    /// `None` if it shares threads. `must_share` overrides the runtime's policy.
    pub(crate) fn own_threads(&self, must_share: Option<bool>) -> Option<CountGuard> {
        let (guard, others_with_own_threads) = CountGuard::new(self, |resources| &resources.with_own_threads);
        let shares = must_share.unwrap_or(match self.resources.sharing {
            Sharing::AllButFirst => others_with_own_threads > 0,
            Sharing::All => true,
            Sharing::None => false,
        });
        // On a 32-bit system, every replica gets dedicated threads, because shared event loops need 64-bit
        // event tokens.
        let can_share = usize::BITS >= u64::BITS;
        if shares && can_share { None } else { Some(guard) }
    }

    /// The shared journal in this directory. The first call opens it, and so does the first call after the
    /// journal has failed.
    pub(crate) fn journal(
        &self,
        disk: &Arc<dyn Disk>,
        directory: &Path,
        repairs_damage: bool,
    ) -> Result<Arc<OpenJournal>, LockError> {
        let directory = std::path::absolute(directory)?;
        let mut journals = self.resources.journals.lock();
        journals.retain(|journal| !journal.has_failed());
        if let Some(known) = journals.iter().find(|known| known.is_at(disk, &directory)) {
            return Ok(Arc::clone(known));
        }
        let writer = Workers::new(&self.resources.threads, "rsl journal", 1);
        let journal =
            OpenJournal::open(disk, &directory, repairs_damage, Some(writer), &self.resources.transfers)?;
        journals.push(Arc::clone(&journal));
        Ok(journal)
    }
}

impl SharedResources {
    /// Ends the threads that have nothing to do. New work starts them again.
    fn dismiss_idle_threads(&self) {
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
        self.dismiss_idle_threads();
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
pub(crate) struct CountGuard {
    runtime: Runtime,
    counter: fn(&SharedResources) -> &AtomicUsize,
}

impl CountGuard {
    /// Increments the counter. Returns the guard and the previous count.
    fn new(runtime: &Runtime, counter: fn(&SharedResources) -> &AtomicUsize) -> (CountGuard, usize) {
        let previous = counter(&runtime.resources).fetch_add(1, Ordering::SeqCst);
        (CountGuard { runtime: runtime.clone(), counter }, previous)
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        (self.counter)(&self.runtime.resources).fetch_sub(1, Ordering::SeqCst);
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
    wait_until_none_runs(timeout, || {
        runtime.resources.dismiss_idle_threads();
        runtime.resources.threads.join_finished()
    })
}

/// Polls `list_running` until its list is empty. After `timeout`, returns the list as the error.
fn wait_until_none_runs(
    timeout: Duration,
    mut list_running: impl FnMut() -> Vec<String>,
) -> Result<(), Vec<String>> {
    let begun = Instant::now();
    loop {
        let running = list_running();
        if running.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= timeout {
            return Err(running);
        }
        std::thread::sleep(Duration::from_millis(1));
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
