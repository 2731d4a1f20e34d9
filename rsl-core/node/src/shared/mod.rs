//! What the loop of a node shares with the threads of the application.

mod apply_totals;
mod callbacks;
mod clocks;
mod early;
mod execution_order;
mod execution_record;
mod invariants;
mod notification;
mod progress;
mod request_queue;
mod result;
mod service;
mod state_check;
mod stored;
mod unknown_values;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

pub(crate) use self::apply_totals::{ApplyTotals, BatchTime};
pub use self::callbacks::{CallbackLock, Inside};
pub(crate) use self::clocks::{LatestClock, MajorityClock, Offset};
pub use self::early::{Early, TooEarly};
pub use self::execution_order::{Due, ExecutionOrder, NextVote, Step};
pub(crate) use self::execution_record::ExecutionRecord;
pub use self::notification::Notification;
pub use self::progress::Progress;
pub use self::request_queue::{Grouping, RequestQueue, Stopwatch};
pub(crate) use self::request_queue::{Taken, Writes};
pub use self::result::{Cookie, Refused};
pub use self::service::{Checks, ServiceState, Traits};
pub use self::stored::Stored;
pub(crate) use self::unknown_values::{MAX_UNKNOWN_NAMES, UnknownValues};
use crate::engine::{Command, StopReason, Write};
use crate::state_check::History;
use crate::types::{Configuration, Decree, Instant, MemberId, MemberSet, SetId};
use crate::wire::Header;

/// The part of a node that any thread may use. None of its methods waits for an event. Instead, the code that
/// runs the node wakes a thread when there is work for it.
#[derive(Debug)]
pub struct NodeState {
    /// The progress of the replica.
    pub progress: Arc<Progress>,
    /// The requests that are waiting for the event loop.
    pub request_queue: RequestQueue,
    /// The queue of work that is waiting to be passed to the application.
    pub order: Mutex<ExecutionOrder>,
    /// Keeps callbacks from overlapping.
    pub callbacks: CallbackLock,
    /// The position of a state on disk.
    pub stored: Stored,
    /// What a `Replicated` has applied, and what the other members report about their applications.
    pub service: Arc<ServiceState>,
    /// The configuration in the executed state [API-93].
    pub configuration: Mutex<Configuration>,
    /// The identity of the set, after the members have agreed on it.
    pub set_identity: Mutex<Option<SetId>>,
    /// The client address that each member has announced.
    pub client_addresses: Mutex<BTreeMap<MemberId, Bytes>>,
    /// The features that each present or proposed member had announced at the last proposed change.
    pub(crate) features: Mutex<std::collections::BTreeMap<crate::types::MemberId, u64>>,
    pub(crate) history: Arc<Mutex<History>>,
    /// True if the replica has stopped because it has diverged from a majority of the members.
    pub(crate) differs: AtomicBool,
    /// True while a restart in place may still show the unusable state of the run before it.
    pub(crate) has_inherited_flaw: AtomicBool,
    /// True if the replica has started from a directory that has voted, and is not known to have lost data.
    pub(crate) has_history: AtomicBool,
    allows_saving: AtomicBool,
    /// Why the application cannot continue.
    failure: OnceLock<String>,
}

impl NodeState {
    /// Creates the shared state of a replica that has not been restored yet. Up to `execution_limit` bytes of
    /// committed entries wait for execution in memory, and the rest wait on disk.
    #[must_use]
    pub fn new(request_queue: RequestQueue, execution_limit: u64, callbacks: CallbackLock) -> NodeState {
        NodeState {
            progress: Arc::default(),
            request_queue,
            order: Mutex::new(ExecutionOrder::new(execution_limit)),
            callbacks,
            stored: Stored::default(),
            service: Arc::default(),
            configuration: Mutex::new(Configuration::empty(0)),
            set_identity: Mutex::new(None),
            client_addresses: Mutex::default(),
            features: Mutex::default(),
            history: Arc::default(),
            differs: AtomicBool::new(false),
            has_inherited_flaw: AtomicBool::new(false),
            has_history: AtomicBool::new(false),
            allows_saving: AtomicBool::new(true),
            failure: OnceLock::new(),
        }
    }

    /// Writes the replica's final progress to its directory. Waits for the disk.
    pub fn close_notes(&self) {
        self.service.execution_record.close();
    }

    /// Accepts a write, which waits for credit. If it is `early`, it first waits for the version or the
    /// clocks.
    ///
    /// # Errors
    /// Like [`RequestQueue::submit`], but a write with a deadline needs no primary. That one fails while the
    /// replica has no usable state: a state that it later copies from another member might already include
    /// the request's effect, but not its answer.
    #[inline]
    pub fn write(&self, write: Write, early: Option<Arc<Early>>) -> Result<(), Refused> {
        if write.until.is_some() && !self.progress.has_usable_state() {
            return Err(Refused::NotForwarded);
        }
        self.request_queue.write(write, early)
    }

    /// Records how long the execution of a decree with this many `requests` has taken, until `now`. A
    /// `Replicated` measures that itself, in more detail.
    pub fn note_execution(&self, now: Instant, requests: u32, took: Duration) {
        if requests > 0 && !self.service.is_on() {
            self.service.apply_totals.lock().add_opaque(now, requests, took);
        }
    }

    /// Records that `decree` is fully executed, and that the submitters of its requests have their answers.
    pub(crate) fn finish(&self, decree: Decree) {
        self.service.finish(decree, decree > self.stored.skips_through());
    }

    /// Whether the replica has stopped because it has diverged from a majority of the members [V7-47].
    pub fn differs(&self) -> bool {
        self.differs.load(Ordering::Relaxed)
    }

    /// Whether the application's state is missing, or is known not to be one of the set.
    pub fn has_flawed_state(&self) -> bool {
        // A start clears this flag after it has published its own findings, so it is read first.
        self.has_inherited_flaw.load(Ordering::SeqCst) || !self.progress.has_usable_state() || self.differs()
    }

    /// Begins a restart in place. Readers see the state of the `previous` run until another one is loaded.
    pub fn inherit_from(&self, previous: &NodeState) {
        self.has_inherited_flaw.store(previous.has_flawed_state(), Ordering::SeqCst);
    }

    /// Whether the replica has started from a history of the set. If not, its empty state stands for nothing.
    pub fn has_history(&self) -> bool {
        self.has_history.load(Ordering::SeqCst)
    }

    /// Returns whether other members can copy this replica's live state.
    pub(crate) fn offers_state(&self) -> bool {
        self.stored.is_on() || (self.service.is_on() && !self.service.is_witness())
    }

    /// Checks that this process, which is the member `own`, can be in a set with these witnesses [V7-72].
    ///
    /// # Errors
    /// When it cannot, with the reason.
    pub(crate) fn check_witnesses(&self, own: MemberId, members: &MemberSet) -> Result<(), &'static str> {
        match members.get(own).map(|node| (node.is_witness(), self.service.is_witness())) {
            Some((true, false)) => Err(
                "the set lists this member as a witness, but it runs the service: start `rsl witness` instead \
                 (see docs/SITES.md#the-witness)",
            ),
            Some((false, true)) => Err(
                "this process is a witness, but the set lists a member that runs the service: a witness needs \
                 an id of its own, with /#witness after its address (see docs/SITES.md#the-witness)",
            ),
            _ if members.has_witness() && (self.stored.is_on() || !self.service.is_on()) => Err(
                "only a `Replicated` with its state in memory can have a witness (see docs/SITES.md#the-witness)",
            ),
            _ => Ok(()),
        }
    }

    /// The value for the checksum field of a request to fetch log entries or a checkpoint. It is a
    /// fingerprint of the set's identity. If the set has no identity, it is 0, as in the legacy library.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.set_identity.lock().map_or(0, SetId::fingerprint)
    }

    /// Whether the sender may fetch log entries or a checkpoint. It may not if it belongs to another set, or
    /// has committed different entries [V7-45] [V7-47].
    pub fn serves(&self, request: &Header) -> bool {
        let own = self.fingerprint();
        let is_of_set = own == 0 || request.checksum == 0 || request.checksum == own;
        is_of_set && !self.differs() && !self.history.lock().refutes(request.decree, request.payload)
    }

    /// Whether the replica is primary, and the application has been notified of all of the replica's earlier
    /// demotions.
    pub fn is_primary_as_told(&self) -> bool {
        self.request_queue.is_open() && !self.progress.has_untold_demotion()
    }

    /// Allows or forbids checkpoints. This takes effect at once, even for a save that the engine has ordered.
    /// Returns the command for the engine [API-99].
    pub fn allow_saving(&self, allow: bool) -> Command {
        self.allows_saving.store(allow, Ordering::SeqCst);
        Command::AllowSaveState(allow)
    }

    pub(crate) fn allows_saving(&self) -> bool {
        self.allows_saving.load(Ordering::SeqCst) && self.service.verdict().is_none()
    }

    /// Records that the application cannot continue. If the result is `Some`, the caller must stop the
    /// replica with that reason. Only the first call can return `Some`.
    pub fn note_failure(&self, why: String) -> Option<StopReason> {
        self.failure.set(why.clone()).ok()?;
        if self.service.is_abandoned() {
            tracing::info!(why, "the application's work is given up, because the replica ends");
            return None;
        }
        tracing::error!(alert = true, why, "the application cannot continue: the replica stops");
        Some(StopReason::ApplicationFailed(why))
    }

    /// Why the application cannot continue.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}
