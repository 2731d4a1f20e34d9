//! The state that the threads of a replica share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::admission::Admission;
use super::callback_thread::Ending;
use super::callbacks::CallbackLock;
use super::execution_queue::ExecutionQueue;
use super::mailbox::{LoopMessage, Mailbox};
use super::progress::Progress;
use super::reads::FastReads;
use super::stats::Counters;
use super::{Config, Refused, Setup};
use crate::engine::{Status, StopReason};
use crate::net::tls::Tls;
use crate::types::{Configuration, Decree, Instant, Node, SetId};

/// The replica's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock(std::time::Instant);

impl Clock {
    /// The clock starts with this value, so that earlier times are representable.
    const BEFORE: Duration = Duration::from_secs(24 * 3600);

    pub(super) fn start() -> Clock {
        Clock(std::time::Instant::now())
    }

    pub(super) fn now(&self) -> Instant {
        Instant(0) + (Self::BEFORE + self.0.elapsed())
    }

    /// The time until `at`.
    pub(super) fn until(&self, at: Instant) -> Duration {
        at.since(self.now())
    }
}

/// The state of a replica that any thread may read. It contains neither the state machine nor a thread, so that a
/// state machine can own its [`Replica`](super::Replica).
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) node: Node,
    pub(super) clock: Clock,
    pub(super) tls: Tls,
    pub(super) progress: Arc<Progress>,
    pub(super) admission: Admission,
    pub(super) execution: ExecutionQueue,
    pub(super) reads: FastReads,
    pub(super) mailbox: Mailbox,
    pub(super) callbacks: CallbackLock,
    pub(super) counters: Counters,
    /// The payload of this replica's answers to votes [API-84].
    pub(super) vote_payload: AtomicU64,
    /// Whether the application allows checkpoints. It counts at once, also for a save that the engine has ordered [API-99].
    pub(super) allows_saving: AtomicBool,
    /// Whether the application is being told that it is primary.
    pub(super) is_promoting: AtomicBool,
    /// The configuration in the executed state [API-93].
    pub(super) configuration: Mutex<Configuration>,
    /// The identity of the set, after the members have agreed on it.
    pub(super) set_identity: Mutex<Option<SetId>>,
    /// The node named in the newest accepted ballot [PROTO-126].
    pub(super) current_primary: Mutex<Option<Node>>,
    /// Whether this run follows an earlier one with the same handle.
    pub(super) is_reload: bool,
    /// Whether a caller has asked the replica to end. This also applies while it restarts in place.
    unload_wanted: AtomicBool,
    /// Until this time the replica leaves elections to the other members [HARD-321].
    pub(super) no_candidate_until: Option<Instant>,
    life: Mutex<Life>,
    ended: Condvar,
    /// They are called when the run has ended.
    watchers: Watchers,
}

/// Is called with the reason for which a replica has ended.
pub(super) type Watcher = Box<dyn FnOnce(StopReason) + Send>;

#[derive(Default)]
struct Watchers(Mutex<Vec<Watcher>>);

impl std::fmt::Debug for Watchers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Watchers")
    }
}

impl Watchers {
    fn take(&self) -> Vec<Watcher> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// The phase of a replica's run.
#[derive(Clone, Debug)]
pub(crate) enum Life {
    /// The replica is not started, or is starting.
    Starting,
    /// The loop runs.
    Running,
    /// The replica continues in a new run [PROTO-169].
    Reloaded,
    /// All threads have ended.
    Ended {
        /// The reason.
        reason: StopReason,
        /// The engine's last state.
        last: Option<Box<Status>>,
    },
}

impl Shared {
    pub(super) fn new(setup: &Setup) -> Shared {
        let config: &Config = &setup.config;
        let progress = Arc::new(Progress::default());
        Shared {
            node: setup.node.clone(),
            clock: Clock::start(),
            tls: setup.tls.clone(),
            admission: Admission::new(setup.queue_limit.as_bytes(), config.max_vote_len()),
            execution: ExecutionQueue::new(config.execution_queue_limit().as_bytes()),
            reads: FastReads::new(config, setup.queue_limit, Arc::clone(&progress)),
            progress,
            mailbox: Mailbox::default(),
            callbacks: CallbackLock::default(),
            counters: Counters::default(),
            vote_payload: AtomicU64::new(0),
            allows_saving: AtomicBool::new(true),
            is_promoting: AtomicBool::new(false),
            configuration: Mutex::new(Configuration::empty(0)),
            set_identity: Mutex::new(None),
            current_primary: Mutex::new(None),
            is_reload: false,
            unload_wanted: AtomicBool::new(false),
            no_candidate_until: None,
            life: Mutex::new(Life::Starting),
            ended: Condvar::new(),
            watchers: Watchers::default(),
        }
    }

    pub(super) fn life(&self) -> Life {
        self.life.lock().clone()
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(*self.life.lock(), Life::Running)
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(*self.life.lock(), Life::Starting)
    }

    pub(super) fn running(&self) {
        *self.life.lock() = Life::Running;
    }

    /// Marks the run as ended. All its threads have finished.
    pub(super) fn end(&self, reason: StopReason, last: Option<Box<Status>>) {
        self.mailbox.close();
        *self.life.lock() = Life::Ended { reason: reason.clone(), last };
        self.ended.notify_all();
        self.watchers.take().into_iter().for_each(|watcher| watcher(reason.clone()));
    }

    /// Marks this run as replaced by the next one, which gets the returned watchers.
    pub(super) fn reloaded(&self) -> Vec<Watcher> {
        *self.life.lock() = Life::Reloaded;
        self.ended.notify_all();
        self.watchers.take()
    }

    /// Calls `watcher` when this run has ended. Returns it if the replica continues in a new run.
    pub(super) fn watch(&self, watcher: Watcher) -> Option<Watcher> {
        let life = self.life.lock();
        match &*life {
            Life::Reloaded => return Some(watcher),
            Life::Ended { reason, .. } => {
                let reason = reason.clone();
                drop(life);
                watcher(reason);
            }
            Life::Starting | Life::Running => self.watchers.0.lock().push(watcher),
        }
        None
    }

    /// Whether the replica can be ended. A first start in progress cannot.
    pub(super) fn can_stop(&self) -> bool {
        self.is_reload || !matches!(*self.life.lock(), Life::Starting)
    }

    /// Whether consistent reads are accepted. A replica that restarts in place answers them after the restart.
    pub(super) fn takes_reads(&self) -> bool {
        match *self.life.lock() {
            Life::Starting => self.is_reload,
            Life::Running => true,
            Life::Reloaded | Life::Ended { .. } => false,
        }
    }

    /// Whether a fast read has to wait for the restore before it is judged. In legacy its caller waits [API-75].
    ///
    /// # Errors
    /// When the replica takes no reads any more.
    pub(super) fn is_early_read(&self) -> Result<bool, Refused> {
        match *self.life.lock() {
            Life::Starting => return Ok(!self.callbacks.is_inside()),
            Life::Running => {}
            Life::Reloaded | Life::Ended { .. } => return Err(Refused::ShuttingDown),
        }
        if self.admission.is_draining() { Err(Refused::ShuttingDown) } else { Ok(false) }
    }

    /// Whether a caller has asked the replica to end.
    pub(super) fn is_unload_wanted(&self) -> bool {
        self.unload_wanted.load(Ordering::Acquire)
    }

    /// Waits for the end of this run. `None` means that the replica continues in a new run.
    pub(super) fn wait_for_end(&self) -> Option<StopReason> {
        let mut life = self.life.lock();
        loop {
            match &*life {
                Life::Ended { reason, .. } => return Some(reason.clone()),
                Life::Reloaded => return None,
                Life::Starting | Life::Running => self.ended.wait(&mut life),
            }
        }
    }

    /// Asks the loop to end the replica, and to leave the last callbacks to the caller. They do not arrive if the replica ends in
    /// another way first.
    pub(super) fn unload(&self) -> Receiver<Ending> {
        let (unloader, ending) = mpsc::channel();
        self.unload_wanted.store(true, Ordering::Release);
        self.mailbox.post(LoopMessage::Unload(unloader));
        ending
    }

    /// Asks the loop to end the replica for this reason.
    pub(super) fn stop(&self, reason: StopReason) {
        if reason == StopReason::Unloaded {
            self.unload_wanted.store(true, Ordering::Release);
        }
        self.mailbox.post(LoopMessage::Stop(reason));
    }

    /// Ends the replica, because a chosen vote cannot be read from the log [HARD-376].
    pub(super) fn log_unreadable(&self, decree: Decree, why: &str) {
        tracing::error!(decree = decree.0, why, "a chosen vote cannot be read from the log");
        self.stop(StopReason::LogFailed(format!("the vote of decree {decree} cannot be read: {why}")));
    }
}
