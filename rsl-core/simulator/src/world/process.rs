//! The process of a simulated replica: what it holds, and its clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::clients::ReadFloor;
use super::log::SimLog;
use super::machine::{Call, Machine};
use super::state_copy::StateCopy;
use super::transfer::Transfer;
use super::writing::Write;
use crate::checks::forwards::Forwards;
use crate::rng::Rng;
use rsl_core_node::files::Files;
use rsl_core_node::{AnyNode, Batch, LastChange, NodeEvent, NodeState, SnapshotSave, SpaceCheck, Step};
use rsl_core_protocol::engine::{Engine, FetchId, Question, QuestionId, ReadToken, StopReason};
use rsl_core_protocol::types::{Decree, Instant, MemberId, Node};
use rsl_core_protocol::wire::{Announcement, Message};

/// The data directory on every disk.
pub(crate) const DIRECTORY: &str = "data";
/// The directory of the journal on every disk.
pub(crate) const JOURNAL: &str = "journal";

/// A replica's clock: it starts anywhere and runs a little fast or slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started: Instant,
    offset: Duration,
    /// How many seconds the clock advances in 1000 true seconds.
    rate: u64,
}

impl Clock {
    pub(crate) fn new(rng: &mut Rng, now: Instant) -> Clock {
        let offset = rng.between(Duration::from_secs(100), Duration::from_secs(5_000_000));
        let rate = if rng.chance(500) { 1000 } else { 900 + rng.below(200) };
        Clock { started: now, offset, rate }
    }

    /// The clock's reading at the true time `now`.
    pub(crate) fn shows(&self, now: Instant) -> Instant {
        let ran = u64::try_from(now.since(self.started).as_micros()).unwrap_or(u64::MAX);
        Instant(ran.saturating_mul(self.rate) / 1000) + self.offset
    }

    /// The true time at which the clock will show `local`.
    pub(crate) fn when(&self, local: Instant) -> Instant {
        let ran = (local - self.offset).0;
        self.started + Duration::from_micros(ran.saturating_mul(1000).div_ceil(self.rate))
    }
}

/// What the execution thread is doing.
pub(crate) enum Work {
    Step(Step),
    /// The digest at the end of a decree. The loop gets these events of the decree when the digest is done.
    Digest(Vec<Call>),
    Copy(StateCopy),
}

/// What the callback thread has to do.
pub(crate) enum CallbackTask {
    /// Deliver the notifications up to this one.
    Notify(u64),
    /// A notification is being delivered.
    Busy,
    Ask(QuestionId, Question),
}

/// A running replica.
pub(crate) struct Process {
    pub(crate) node: AnyNode,
    pub(crate) state: Arc<NodeState>,
    pub(crate) machine: Machine,
    pub(crate) files: Arc<Files>,
    pub(crate) log: SimLog,
    pub(crate) clock: Clock,

    // The loop.
    /// Events from the process's other threads. Those from the network are in `sockets`.
    pub(crate) mailbox: Vec<NodeEvent>,
    pub(crate) sockets: Vec<NodeEvent>,
    /// Another thread has asked the loop to stop, for this reason.
    pub(crate) stop: Option<StopReason>,
    /// The loop runs no turn before this time, because it waits for a write or is frozen.
    pub(crate) blocked_until: Instant,
    /// Nothing of the process runs between these times.
    pub(crate) frozen_at: Instant,
    pub(crate) frozen_until: Instant,
    pub(crate) wake_at: Option<Instant>,
    /// The number of turns since the node last waited, or proposed a request.
    pub(crate) spins: u32,
    /// The process dies after this many more actions and steps.
    pub(crate) fuse: Option<u32>,

    // The log.
    pub(crate) write: Option<Write>,
    pub(crate) batches: Vec<Batch>,
    pub(crate) space: SpaceCheck,
    /// The time of the turn that produced the last batch, and the last decree that the replica then knew to
    /// be chosen, as a voter.
    pub(crate) last_turn: Option<(Instant, Decree)>,

    // The network.
    pub(crate) peers: Vec<Node>,
    /// The replica's announcement and greeting. `None` for a legacy replica.
    pub(crate) identity: Option<(Announcement, Message)>,
    /// The connections on which a packet has arrived, until their end has.
    pub(crate) connections: BTreeSet<u64>,
    /// The peers whose answers carry an announcement.
    pub(crate) announced: BTreeSet<MemberId>,
    /// The connections on which the replica has answered since its last flush.
    pub(crate) unflushed: Vec<u64>,
    /// When the replica was last told that it cannot connect to a peer.
    pub(crate) refused_at: BTreeMap<MemberId, Instant>,
    pub(crate) last_send: BTreeMap<MemberId, Instant>,
    pub(crate) transfers: BTreeMap<FetchId, Transfer>,

    // The threads that call the application.
    pub(crate) work: Option<Work>,
    /// How long the application takes for the present step, without the wait for the state's lock.
    pub(crate) step_takes: Duration,
    /// A read or a step holds the state's lock until this time.
    pub(crate) locked_until: Instant,
    /// The loop's own thread runs `work`, in place of the execution thread.
    pub(crate) is_lent: bool,
    pub(crate) snapshot: Option<Box<SnapshotSave>>,
    pub(crate) callbacks: VecDeque<CallbackTask>,
    pub(crate) alarm_at: Instant,
    pub(crate) last_change: LastChange,

    // What the checks remember.
    /// The first decree of the replica's configuration.
    pub(crate) begins: Decree,
    /// The node from which the replica has last fetched votes.
    pub(crate) last_source: usize,
    pub(crate) forwards: Forwards,
    /// The token of the last request that a draining primary accepts [PROTO-99].
    pub(crate) last_request: Option<u64>,
    /// The consistent reads that wait for their read index, each with what it must see.
    pub(crate) reads: BTreeMap<ReadToken, ReadFloor>,
    /// The reads that have their read index: that index, and what the read must see.
    pub(crate) indexed_reads: VecDeque<(Decree, ReadFloor)>,
    /// The start found a gap in the history, which the replica has to fetch again [HARD-374].
    pub(crate) relearns: bool,
    /// The start found that damage has destroyed promises or votes.
    pub(crate) is_repaired: bool,
    /// The last state that it has copied is from a build that saves what nobody can load.
    pub(crate) has_unloadable_copy: bool,
}

impl Process {
    /// Ends a step of the execution. The loop gives it back if it has borrowed it.
    pub(crate) fn end_step(&mut self) {
        if std::mem::take(&mut self.is_lent) {
            self.state.order.lock().take_back(true);
        }
    }

    pub(crate) fn new(
        node: AnyNode,
        machine: Machine,
        files: Arc<Files>,
        log: SimLog,
        clock: Clock,
    ) -> Process {
        Process {
            node,
            state: Arc::clone(&machine.state),
            machine,
            files,
            log,
            clock,
            mailbox: Vec::new(),
            sockets: Vec::new(),
            stop: None,
            blocked_until: Instant(0),
            frozen_at: Instant(0),
            frozen_until: Instant(0),
            wake_at: None,
            spins: 0,
            fuse: None,
            write: None,
            batches: Vec::new(),
            space: SpaceCheck::default(),
            last_turn: None,
            peers: Vec::new(),
            identity: None,
            announced: BTreeSet::new(),
            connections: BTreeSet::new(),
            unflushed: Vec::new(),
            refused_at: BTreeMap::new(),
            last_send: BTreeMap::new(),
            transfers: BTreeMap::new(),
            work: None,
            step_takes: Duration::ZERO,
            locked_until: Instant(0),
            is_lent: false,
            snapshot: None,
            callbacks: VecDeque::new(),
            alarm_at: Instant(0),
            last_change: LastChange::default(),
            begins: Decree::ZERO,
            last_source: 0,
            forwards: Forwards::default(),
            last_request: None,
            reads: BTreeMap::new(),
            indexed_reads: VecDeque::new(),
            relearns: false,
            is_repaired: false,
            has_unloadable_copy: false,
        }
    }

    /// Whether the replica reports itself ready at the true time `now`.
    pub(crate) fn is_ready(&self, now: Instant) -> bool {
        self.node.unready(self.clock.shows(now)).is_none()
    }

    /// Whether the state is usable, and the execution of this decree has begun.
    pub(crate) fn allows_fast_read(&self, decree: Decree) -> bool {
        self.state.progress.is_readable(decree, false)
    }

    /// Whether the state is usable, and includes all of this decree.
    pub(crate) fn allows_consistent_read(&self, decree: Decree) -> bool {
        self.state.progress.is_readable(decree, true)
    }

    /// Whether the replica has stopped, because its state differs from the others' or contradicts the log.
    pub(crate) fn has_diverged(&self) -> bool {
        self.state.differs() || self.state.progress.is_refuted()
    }

    /// Whether a planted bug has corrupted the state of the service.
    pub(crate) fn has_spoiled_state(&self) -> bool {
        self.machine.service().is_some_and(|service| service.is_spoiled())
    }

    /// Whether the replica knows that its directory is in doubt, so that it may not vote.
    pub(crate) fn must_relearn(&self) -> bool {
        self.node.engine().is_some_and(Engine::must_relearn)
    }

    /// The last decree that the replica's log shows to be chosen. `None` if the replica is legacy or in
    /// doubt.
    pub(crate) fn chosen_as_voter(&self) -> Option<Decree> {
        let core = self.node.engine()?;
        (!core.must_relearn()).then(|| core.passed().min(core.accepted().previous()))
    }
}
