//! Collects the data for the metrics: the state of every replica of a runtime at one moment. The replicas
//! keep running meanwhile.

use std::sync::mpsc::channel;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::health::PeerHealth;
use super::mailbox::LoopMessage;
use super::run::{Life, Shared};
use super::stats::Totals;
use crate::engine::{Role, Status, StopReason};
use crate::net::NetStats;
use crate::net::tls::Tls;
use crate::node::files::Checkpoints;
use crate::settings::forms::address_of;
use crate::storage::{Disk as _, OsDisk};
use crate::types::{Decree, MemberId, Node, SetId};

/// How long the collection of metrics waits for the loops of all replicas.
const READING_TIMEOUT: Duration = Duration::from_secs(1);
/// A log write that has been running this long counts as hanging. The metrics then do not query the disk for
/// its free space.
const HANG_THRESHOLD: Duration = Duration::from_secs(1);
/// A log write or an event loop counts as stuck after this time. The time is generous, because a restart
/// would not help a replica that is only slow.
pub(crate) const STUCK_AFTER: Duration = Duration::from_secs(10);
/// An application counts as stuck if it finishes no decree for this long.
const APPLICATION_STUCK: Duration = Duration::from_secs(30);

/// The replicas that were started on a runtime, and to which a handle still exists.
#[derive(Default)]
pub(crate) struct Replicas(Mutex<Vec<Registered>>);

struct Registered {
    node: Arc<Node>,
    current: Weak<ArcSwap<Shared>>,
}

/// The state of one replica at one moment, as collected for the metrics.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) node: Arc<Node>,
    pub(crate) life: Life,
    /// The command in which the application has failed.
    pub(crate) failed_in: Option<crate::format::Unfinished>,
    pub(crate) awaited_port: Option<std::net::SocketAddr>,
    pub(crate) role: Role,
    /// The last decree that is known to be chosen, and the last executed decree.
    pub(crate) passed: Decree,
    pub(crate) executed: Decree,
    pub(crate) set_identity: Option<SetId>,
    pub(crate) totals: Totals,
    /// The number of requests that have not been put into a log entry yet.
    pub(crate) waiting_requests: u64,
    /// The total size in bytes of the requests that are accepted but not yet executed.
    pub(crate) unexecuted_bytes: u64,
    /// The number of decrees that are committed but not yet executed.
    pub(crate) pending_decrees: u64,
    pub(crate) unwritten_bytes: u64,
    /// How long the current log write has been running.
    pub(crate) writing_for: Duration,
    /// How long the loop has been unresponsive.
    pub(crate) silent_for: Duration,
    /// How long execution has been stalled while decrees are pending. It is zero while stalls are tolerated,
    /// as during a checkpoint.
    pub(crate) execution_stalled_for: Duration,
    /// How long the current completion callback of the C ABI has been running. All other calls wait for that
    /// callback.
    pub(crate) completing_for: Duration,
    pub(crate) free_space: Option<u64>,
    pub(crate) free_inodes: Option<u64>,
    /// The metrics that the loop has reported, or `None` if the loop has exited or did not reply in time.
    pub(crate) from_loop: Option<Box<LoopReading>>,
}

/// The metrics that only the loop knows.
#[derive(Debug)]
pub(crate) struct LoopReading {
    pub(crate) status: Status,
    pub(crate) is_pipelining: bool,
    /// The reason why the replica is not ready, if it does not participate in consensus or lags far behind.
    pub(crate) unready: Option<String>,
    /// Whether this replica may have diverged: it has executed different requests than another member, and no
    /// majority agrees with it.
    pub(crate) differs: bool,
    /// The status of the service, if the application is a `Replicated`.
    pub(crate) service: Option<crate::node::ServiceStatus>,
    /// Files that a restart needs were deleted.
    pub(crate) has_lost_files: bool,
    /// Whether the configuration records a change of the members that has not finished.
    pub(crate) has_unfinished_change: bool,
    /// The age of the oldest decree that is committed but not yet completely executed.
    pub(crate) execution_lag: Duration,
    pub(crate) health: Vec<PeerHealth>,
    /// On a primary: whether each peer acknowledges the primary's votes.
    pub(crate) acknowledging: Vec<(MemberId, bool)>,
    pub(crate) net: NetStats,
    /// The number of connections that send their packets over a lane, which is a faster path such as RDMA.
    pub(crate) lanes: u64,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) tls: Tls,
    pub(crate) directory: std::path::PathBuf,
}

impl Replicas {
    pub(crate) fn add(&self, node: &Arc<Node>, current: &Arc<ArcSwap<Shared>>) {
        let mut replicas = self.0.lock();
        replicas.retain(|other| other.current.strong_count() > 0);
        replicas.push(Registered { node: Arc::clone(node), current: Arc::downgrade(current) });
    }

    /// The node and the current shared state of each replica, sorted by address.
    fn runs(&self) -> Vec<(Arc<Node>, Arc<Shared>)> {
        let run =
            |replica: &Registered| Some((Arc::clone(&replica.node), replica.current.upgrade()?.load_full()));
        let mut runs: Vec<_> = self.0.lock().iter().filter_map(run).collect();
        runs.sort_by_key(|(node, _)| (node.rsl_port, node.ip, node.id));
        runs
    }

    /// Asks all running replicas to end. Returns their names.
    pub(crate) fn unload_all(&self) -> Vec<String> {
        let mut runs = self.runs();
        runs.retain(|(_, shared)| shared.can_stop() && !matches!(shared.life(), Life::Ended { .. }));
        for (_, shared) in runs.iter().filter(|(_, shared)| !shared.is_unload_wanted()) {
            shared.stop(StopReason::Unloaded);
        }
        runs.iter().map(|(node, _)| format!("replica {} at {}", node.id, address_of(node))).collect()
    }

    /// Reads the state of all replicas. Waits at most a second for their loops.
    pub(crate) fn read(&self) -> Vec<Reading> {
        self.read_within(READING_TIMEOUT)
    }

    /// Reads the state of all replicas. If a loop does not answer within `timeout`, its metrics are left
    /// out.
    pub(crate) fn read_within(&self, timeout: Duration) -> Vec<Reading> {
        Replicas::read_runs(self.runs(), timeout)
    }

    /// Collects the metrics of one replica.
    #[cfg(feature = "replicated")]
    pub(crate) fn read_one(run: Arc<Shared>) -> Vec<Reading> {
        Replicas::read_runs(vec![(Arc::new(run.node.clone()), run)], READING_TIMEOUT)
    }

    fn read_runs(runs: Vec<(Arc<Node>, Arc<Shared>)>, timeout: Duration) -> Vec<Reading> {
        // Ask all loops before waiting for any, so that they share the timeout.
        let mut asked = Vec::new();
        for (node, shared) in runs {
            let (sender, receiver) = channel();
            let mut silent_for = Duration::ZERO;
            if shared.is_running() {
                silent_for = shared.progress.probe(shared.clock.now());
                shared.mailbox.post(LoopMessage::Metrics(sender));
            }
            asked.push((node, shared, receiver, silent_for));
        }

        let deadline = std::time::Instant::now() + timeout;
        let mut readings = Vec::new();
        for (node, shared, receiver, silent_for) in asked {
            let answer = receiver.recv_timeout(deadline.saturating_duration_since(std::time::Instant::now()));
            let from_loop = if timeout.is_zero() { None } else { answer.ok() };
            readings.push(Reading::new(node, &shared, from_loop, silent_for));
        }
        readings
    }
}

impl Reading {
    /// A reading that waits for neither the loop nor the disk.
    pub(crate) fn at_once(shared: &Shared) -> Reading {
        Reading::new(Arc::new(shared.node.clone()), shared, None, Duration::ZERO)
    }

    /// Says what is stuck, if the disk or the application is.
    pub(crate) fn stall(&self) -> Option<String> {
        if self.writing_for >= STUCK_AFTER {
            let seconds = self.writing_for.as_secs();
            return Some(format!(
                "a write to the log has been running for {seconds} s (see docs/RECOVERY.md#a-disk-hangs)"
            ));
        }
        if self.execution_stalled_for >= APPLICATION_STUCK {
            let seconds = self.execution_stalled_for.as_secs();
            return Some(format!(
                "its application has finished no decree for {seconds} s (see docs/RECOVERY.md#the-application-is-slow-or-hangs)"
            ));
        }
        if self.completing_for >= APPLICATION_STUCK {
            let seconds = self.completing_for.as_secs();
            return Some(format!(
                "a callback has blocked all its calls for {seconds} s (see docs/RECOVERY.md#the-application-is-slow-or-hangs)"
            ));
        }
        None
    }

    fn new(
        node: Arc<Node>,
        shared: &Shared,
        from_loop: Option<Box<LoopReading>>,
        silent_for: Duration,
    ) -> Reading {
        let writing_for = shared.progress.writing_for(shared.clock.now());
        let is_disk_hanging = writing_for >= HANG_THRESHOLD;
        let directory_to_measure =
            if is_disk_hanging { None } else { from_loop.as_ref().map(|reading| &reading.directory) };
        let totals = shared.counters.totals();
        Reading {
            execution_stalled_for: execution_stalled_for(shared, &totals),
            completing_for: shared.completions.as_ref().map_or(Duration::ZERO, |calls| calls.running_for()),
            node,
            life: shared.life(),
            failed_in: shared.service.failed_in(),
            awaited_port: *shared.awaited_port.lock(),
            role: if shared.is_running() { shared.progress.role() } else { Role::Inactive },
            passed: shared.progress.passed(),
            executed: shared.progress.executed(),
            set_identity: *shared.set_identity.lock(),
            totals,
            waiting_requests: shared.request_queue.waiting(),
            unexecuted_bytes: shared.request_queue.queued(),
            pending_decrees: shared.progress.pending(),
            unwritten_bytes: shared.progress.unwritten(),
            writing_for,
            silent_for,
            free_space: directory_to_measure.and_then(|directory| OsDisk.free_space(directory).ok()),
            free_inodes: directory_to_measure.and_then(|directory| OsDisk.free_inodes(directory)),
            from_loop,
        }
    }
}

/// Returns how long execution has been stalled. Returns zero if `watch_execution` is off, or while the state
/// is being saved, sent or copied, because a stall is then tolerated.
fn execution_stalled_for(shared: &Shared, totals: &Totals) -> Duration {
    let progress = &shared.progress;
    let is_saving =
        progress.is_saving() || progress.is_taking_snapshot() || shared.stored.is_paused_by_sender();
    let is_tolerated = !shared.config.watch_execution || is_saving || progress.lacks_state();
    if is_tolerated || progress.finished() >= progress.passed() {
        return Duration::ZERO;
    }
    let lag = *shared.execution_lag.lock();
    totals.executed_at.map_or(lag, |at| lag.min(shared.clock.now().since(at)))
}
