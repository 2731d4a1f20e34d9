//! The state that the threads of a replica share.
//!
//! A *run* lasts from one start of the replica to its next stop, and has one [`Shared`]. A replica can
//! *restart in place*, also called a *reload*, for example to load a checkpoint that it has copied. Its
//! handle then continues with a new run. An *unload* is the stop that the application asks for.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::execution_queue::ExecutionQueue;
use super::mailbox::{Ending, LoopMessage, Mailbox};
use super::reads::FastReads;
use super::stats::Counters;
use crate::engine::{Command, Event, Status, StopReason};
use crate::net::learn::LearnTimeouts;
use crate::net::tls::Tls;
use crate::node::{CallbackLock, NodeState, Refused, RequestQueue, Stopwatch};
use crate::runtime::Runtime;
use crate::settings::{Config, Setup, WallClock};
use crate::types::{Instant, MemberId, Node};

/// A member's entry with the IP address in use, for which the entry has no room if it is an IPv6 address.
#[derive(Clone, Debug)]
pub(crate) struct Located {
    pub(crate) node: Node,
    /// Replaces `node.ip`. It is unspecified if the host name has not been looked up.
    pub(crate) ip: IpAddr,
}

impl Located {
    pub(crate) fn as_listed(node: &Node) -> Located {
        Located { node: node.clone(), ip: node.ip.into() }
    }
}

/// The replica's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(std::time::Instant);

impl Clock {
    /// The clock's initial value. It is above zero so that times before the start can be represented.
    const INITIAL_TIME: Duration = Duration::from_secs(24 * 3600);

    pub(crate) fn start() -> Clock {
        Clock(std::time::Instant::now())
    }

    pub(crate) fn now(&self) -> Instant {
        self.at(std::time::Instant::now())
    }

    /// Converts an instant of the system's clock to this clock.
    pub(crate) fn at(&self, moment: std::time::Instant) -> Instant {
        Instant(0) + Self::INITIAL_TIME + moment.saturating_duration_since(self.0)
    }

    /// The time until `at`.
    pub(crate) fn until(&self, at: Instant) -> Duration {
        at.since(self.now())
    }
}

impl Stopwatch for Clock {
    fn now(&self) -> Instant {
        Clock::now(self)
    }
}

/// The state of a replica that any thread may read. It contains neither the state machine nor a thread, so
/// that a state machine can own its [`Replica`](crate::replica::Replica).
#[derive(Debug)]
pub(crate) struct Shared {
    /// The state that is shared with the node. Its fields are reached through `Deref`.
    pub(crate) state: Arc<NodeState>,
    pub(crate) node: Node,
    pub(crate) config: Config,
    /// Where checkpoints are saved: the member directory, or the output of a replay.
    pub(crate) checkpoint_dir: Mutex<std::path::PathBuf>,
    /// See [`Setup::given_dir`].
    pub(crate) given_dir: std::path::PathBuf,
    /// A path that leads to the member directory even after the directory is moved.
    pub(crate) stable_dir: std::sync::OnceLock<std::path::PathBuf>,
    /// Set if the replica runs the model of the legacy library instead of the engine. The application then
    /// sees the whole configuration cookie, as it does with the legacy library.
    pub(crate) models_legacy: std::sync::OnceLock<()>,
    pub(crate) runtime: Runtime,
    pub(crate) clock: Clock,
    pub(crate) wall_clock: WallClock,
    pub(crate) tls: Tls,
    /// While this lives, `tls` checks that a renewed certificate names this member.
    _tls_registration: Arc<MemberId>,
    /// Names the replica in the log lines of its threads.
    pub(crate) span: tracing::Span,
    /// The port that the starting replica is trying to listen on.
    pub(crate) awaited_port: Mutex<Option<SocketAddr>>,
    /// Each peer with its most recently resolved address.
    pub(crate) resolved: Mutex<BTreeMap<MemberId, Located>>,
    pub(crate) execution: ExecutionQueue,
    pub(crate) reads: FastReads,
    pub(crate) mailbox: Mailbox,
    pub(crate) counters: Counters,
    /// The execution lag that the loop reported last. It is stored here, so that the liveness probe need not
    /// wait for the loop.
    pub(crate) execution_lag: Mutex<Duration>,
    /// For tests: the members whose messages this replica ignores.
    pub(crate) cut_off: Option<Arc<parking_lot::RwLock<Vec<crate::types::MemberId>>>>,
    /// Times the callbacks that complete the calls of the C ABI.
    pub(crate) completions: Option<Arc<crate::runtime::service_threads::Stopwatch>>,
    /// The payload of this replica's answers to votes [API-84].
    pub(crate) vote_payload: AtomicU64,
    /// The election delay that the application has set in place of the configured one. It survives a restart
    /// in place.
    changed_delay: Arc<Mutex<Option<Duration>>>,
    /// Whether the application is currently being notified that this replica has become primary.
    pub(crate) is_promoting: AtomicBool,
    /// The node named in the newest accepted ballot [PROTO-126].
    pub(crate) current_primary: Mutex<Option<Node>>,
    /// Whether this state was created for a restart in place, and not for the replica's first start.
    pub(crate) is_reload: bool,
    /// Whether a caller has asked the replica to stop. The request is also honoured during a restart in
    /// place.
    unload_wanted: AtomicBool,
    /// After a restart in place: why the replica had stopped.
    pub(crate) last_stop: Option<StopReason>,
    life: Mutex<Life>,
    ended: Condvar,
    /// The functions to call when the replica has ended.
    watchers: Watchers,
}

/// A function that is called with the reason when a replica has ended.
pub(crate) type Watcher = Box<dyn FnOnce(StopReason) + Send>;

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

/// The phase of a replica between one start and the next stop.
#[derive(Clone, Debug)]
pub(crate) enum Life {
    /// The replica is not started, or is starting.
    Starting,
    /// The loop runs.
    Running,
    /// The replica has restarted in place, and continues with a new `Shared` [PROTO-169].
    Reloaded,
    /// All threads have ended.
    Ended {
        /// Why the replica stopped.
        reason: StopReason,
        /// The engine's last state.
        last: Option<Box<Status>>,
    },
}

impl std::ops::Deref for Shared {
    type Target = NodeState;

    fn deref(&self) -> &NodeState {
        &self.state
    }
}

impl Shared {
    pub(crate) fn new(setup: &Setup) -> Shared {
        Shared::with_lock(setup, CallbackLock::default())
    }

    /// Creates the shared state that the replica uses after a restart in place [PROTO-169].
    pub(crate) fn next_run(&self, setup: &Setup) -> Shared {
        let changed_delay = Arc::clone(&self.changed_delay);
        Shared { is_reload: true, changed_delay, ..Shared::with_lock(setup, self.callbacks.for_next_run()) }
    }

    pub(crate) fn change_election_delay(&self, delay: Duration) {
        *self.changed_delay.lock() = Some(delay);
        self.tell_election_delay();
    }

    /// Gives the engine the election delay that the application has set, if any.
    pub(crate) fn tell_election_delay(&self) {
        let Some(delay) = *self.changed_delay.lock() else { return };
        self.mailbox.event(Event::Command(Command::ChangeElectionDelay(delay)));
        if self.config.is_fast_failover_a_default() {
            self.mailbox.event(Event::FastFailoverOff);
        }
        self.mailbox.event(Event::HeartbeatInterval(self.config.heartbeat_interval_with_delay(delay)));
    }

    /// The election delay in force, without its random part.
    pub(crate) fn election_delay(&self) -> Duration {
        self.changed_delay.lock().unwrap_or(self.config.election_delay)
    }

    /// How long after its last acknowledgement a secondary still counts as following the primary.
    pub(crate) fn max_vote_age(&self) -> Duration {
        self.election_delay().max(2 * self.config.heartbeat_interval)
    }

    fn with_lock(setup: &Setup, callbacks: CallbackLock) -> Shared {
        let config = &setup.config;
        let clock = Clock::start();
        let request_queue =
            RequestQueue::new(config.queue_limit.as_bytes(), config.max_vote_len()).timed_by(clock);
        let state =
            Arc::new(NodeState::new(request_queue, config.execution_queue_limit().as_bytes(), callbacks));
        state.service.configure(crate::node::Checks {
            proves_checkpoints: config.prove_checkpoints,
            max_set_version: config.max_set_version,
            awaits_order: config.finish_upgrades == crate::settings::FinishUpgrades::Manual,
            key_share: config.key_share,
            is_witness: setup.config.is_witness,
        });
        Shared {
            node: setup.node.clone(),
            config: config.clone(),
            checkpoint_dir: Mutex::default(),
            given_dir: setup.given_dir.clone(),
            runtime: setup.runtime.clone(),
            clock,
            tls: setup.tls.clone(),
            _tls_registration: setup.tls.register(setup.node.id),
            span: tracing::error_span!(
                target: "rsl_core::replica_span",
                parent: None,
                "replica",
                id = %setup.node.id,
                address = %crate::settings::forms::address_of(&setup.node),
                log = setup.log
            ),
            awaited_port: Mutex::default(),
            resolved: Mutex::default(),
            execution: ExecutionQueue::new(&state),
            reads: FastReads::new(config, config.queue_limit, Arc::clone(&state.progress)),
            state,
            mailbox: Mailbox::default(),
            counters: Counters::default(),
            execution_lag: Mutex::default(),
            cut_off: setup.cut_off.clone(),
            wall_clock: setup.wall_clock.clone(),
            completions: setup.completions.clone(),
            vote_payload: AtomicU64::new(0),
            changed_delay: Arc::default(),
            stable_dir: std::sync::OnceLock::new(),
            models_legacy: std::sync::OnceLock::new(),
            is_promoting: AtomicBool::new(false),
            current_primary: Mutex::new(None),
            is_reload: false,
            unload_wanted: AtomicBool::new(false),
            last_stop: None,
            life: Mutex::new(Life::Starting),
            ended: Condvar::new(),
            watchers: Watchers::default(),
        }
    }

    /// The timeouts for connections to the learn ports of other replicas.
    pub(crate) const fn learn_timeouts(&self) -> LearnTimeouts {
        let send = self.config.send_timeout;
        LearnTimeouts { connect: send, send, receive: self.config.receive_timeout }
    }

    /// Returns the maximum size of a log record or checkpoint header fetched from a peer. It exceeds the
    /// message limit, because old logs can contain larger votes [HARD-360] [HARD-38].
    pub(crate) const fn transfer_limit(&self) -> u64 {
        4 * self.config.packet_limit()
    }

    pub(crate) fn life(&self) -> Life {
        self.life.lock().clone()
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(*self.life.lock(), Life::Running)
    }

    pub(crate) fn is_starting(&self) -> bool {
        matches!(*self.life.lock(), Life::Starting)
    }

    pub(crate) fn mark_running(&self) {
        *self.life.lock() = Life::Running;
    }

    /// Marks the replica as ended. All its threads have finished.
    pub(crate) fn end(&self, reason: StopReason, last: Option<Box<Status>>) {
        let reason = self.final_reason(reason);
        self.mailbox.close();
        *self.life.lock() = Life::Ended { reason: reason.clone(), last };
        self.ended.notify_all();
        for watcher in self.watchers.take() {
            watcher(reason.clone());
        }
    }

    /// Corrects a reason that suggests a restart, if the replica has meanwhile been unloaded or its
    /// application has failed. That can happen in the final callbacks, or during a restart in place.
    fn final_reason(&self, reason: StopReason) -> StopReason {
        let failure = self.failure();
        let suggests_restart = matches!(
            reason,
            StopReason::CheckpointCopied | StopReason::Relinquished | StopReason::ReloadFailed(_)
        );
        if !suggests_restart {
            return reason;
        }
        if self.service.is_abandoned() {
            return StopReason::Unloaded;
        }
        match failure {
            Some(why) => StopReason::ApplicationFailed(why.to_owned()),
            None => reason,
        }
    }

    /// Records that the replica has restarted in place. Returns the callbacks that wait for the replica to
    /// end, so that the caller can move them to the new `Shared`.
    pub(crate) fn reloaded(&self) -> Vec<Watcher> {
        *self.life.lock() = Life::Reloaded;
        self.ended.notify_all();
        self.watchers.take()
    }

    /// Calls `watcher` when the replica has ended. Returns `watcher` instead if a restart in place has
    /// replaced this `Shared`.
    pub(crate) fn watch(&self, watcher: Watcher) -> Option<Watcher> {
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

    /// Whether the replica can be ended. That is not possible during its first start.
    pub(crate) fn can_stop(&self) -> bool {
        self.is_reload || !matches!(*self.life.lock(), Life::Starting)
    }

    /// Whether consistent reads are accepted. A replica that restarts in place answers them after the
    /// restart.
    pub(crate) fn accepts_reads(&self) -> bool {
        match *self.life.lock() {
            Life::Starting => self.is_reload,
            Life::Running => true,
            Life::Reloaded | Life::Ended { .. } => false,
        }
    }

    /// Returns true if the state is still being restored, so that a fast read must be queued without a
    /// staleness check. The legacy library blocks the caller in that case [API-75].
    ///
    /// # Errors
    /// When the replica no longer accepts reads.
    pub(crate) fn is_early_read(&self) -> Result<bool, Refused> {
        match *self.life.lock() {
            // A read from a callback of the restore, such as `load_state`, is checked as usual.
            Life::Starting => return Ok(!self.callbacks.is_inside()),
            Life::Running => {}
            Life::Reloaded | Life::Ended { .. } => return Err(Refused::ShuttingDown),
        }
        if self.request_queue.is_draining() { Err(Refused::ShuttingDown) } else { Ok(false) }
    }

    /// Whether a caller has asked the replica to end.
    pub(crate) fn is_unload_wanted(&self) -> bool {
        self.unload_wanted.load(Ordering::Acquire)
    }

    fn want_unload(&self) {
        self.unload_wanted.store(true, Ordering::Release);
        self.service.abandon();
    }

    /// Waits until the replica stops, and returns the reason. Returns `None` if the replica has restarted in
    /// place.
    pub(crate) fn wait_for_end(&self) -> Option<StopReason> {
        let mut life = self.life.lock();
        loop {
            match &*life {
                Life::Ended { reason, .. } => return Some(reason.clone()),
                Life::Reloaded => return None,
                Life::Starting | Life::Running => self.ended.wait(&mut life),
            }
        }
    }

    /// Asks the loop to end the replica, and to leave the last callbacks to the caller. The returned channel
    /// receives nothing if the replica ends in another way first.
    pub(crate) fn unload(&self) -> Receiver<Ending> {
        let (unloader, ending) = mpsc::channel();
        self.want_unload();
        self.mailbox.post(LoopMessage::Unload(unloader));
        ending
    }

    /// Asks the loop to end the replica for this reason.
    pub(crate) fn stop(&self, reason: StopReason) {
        if reason == StopReason::Unloaded {
            self.want_unload();
        }
        self.mailbox.post(LoopMessage::Stop(reason));
    }

    /// Ends the replica, because the application cannot continue.
    pub(crate) fn fail(&self, why: String) {
        if let Some(reason) = self.note_failure(why) {
            self.stop(reason);
        }
    }

    /// The member of `node` at its most recently resolved address, or else at the listed one.
    pub(crate) fn locate(&self, node: &Node) -> Located {
        self.resolved.lock().get(&node.id).cloned().unwrap_or_else(|| Located::as_listed(node))
    }

    /// Returns false if a test has cut this replica off from that member.
    pub(crate) fn hears(&self, from: MemberId) -> bool {
        self.cut_off.as_ref().is_none_or(|cut_off| !cut_off.read().contains(&from))
    }
}
