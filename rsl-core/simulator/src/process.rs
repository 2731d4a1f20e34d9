//! One run of a simulated replica: what a process holds, and its clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::log::SimLog;
use super::machine::Machine;
use super::rng::Rng;
use super::state_copy::StateCopy;
use super::transfer::Transfer;
use super::writing::Write;
use legacy_model::Core;
use rsl_core_node::files::Files;
use rsl_core_node::{Batch, LastChange, NodeEvent, NodeState, ReplicaNode, SnapshotSave, SpaceCheck, Step};
use rsl_core_protocol::engine::{Consensus, FetchId, Question, QuestionId, ReadToken, StopReason};
use rsl_core_protocol::types::{Decree, Instant, MemberId};
use rsl_core_protocol::wire::{Announcement, Message};

/// The data directory on every disk.
pub(super) const DIRECTORY: &str = "data";
/// The directory of its journal.
pub(super) const JOURNAL: &str = "journal";

/// A replica's clock: it starts anywhere and runs a little fast or slow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    started: Instant,
    offset: Duration,
    /// Its seconds per thousand seconds.
    rate: u64,
}

impl Clock {
    pub(super) fn new(rng: &mut Rng, now: Instant) -> Clock {
        let offset = rng.between(Duration::from_secs(100), Duration::from_secs(5_000_000));
        let rate = if rng.chance(500) { 1000 } else { 900 + rng.below(200) };
        Clock { started: now, offset, rate }
    }

    /// What it shows.
    pub(super) fn shows(&self, now: Instant) -> Instant {
        let ran = u64::try_from(now.since(self.started).as_micros()).unwrap_or(u64::MAX);
        Instant(ran.saturating_mul(self.rate) / 1000) + self.offset
    }

    /// When it will show `local`.
    pub(super) fn when(&self, local: Instant) -> Instant {
        let ran = (local - self.offset).0;
        self.started + Duration::from_micros(ran.saturating_mul(1000).div_ceil(self.rate))
    }
}

/// What the execution thread is doing.
pub(super) enum Work {
    Step(Step),
    Copy(StateCopy),
}

/// What the callback thread has to do.
pub(super) enum CallbackTask {
    /// Deliver the notifications up to this one.
    Notify(u64),
    Ask(QuestionId, Question),
}

/// A running replica.
pub(super) struct Process {
    pub(super) node: ReplicaNode<Core>,
    pub(super) state: Arc<NodeState>,
    pub(super) machine: Machine,
    pub(super) files: Arc<Files>,
    pub(super) log: SimLog,
    pub(super) clock: Clock,

    // The loop.
    /// The events of its other threads, and those of the network.
    pub(super) mailbox: Vec<NodeEvent>,
    pub(super) sockets: Vec<NodeEvent>,
    /// Another thread has asked it to end.
    pub(super) stop: Option<StopReason>,
    /// It is in a write, and runs no turn before.
    pub(super) blocked_until: Instant,
    /// Nothing of the process runs between these times.
    pub(super) frozen_at: Instant,
    pub(super) frozen_until: Instant,
    pub(super) wake_at: Option<Instant>,
    /// Turns since time has moved.
    pub(super) spins: u32,
    /// Actions and steps until it dies.
    pub(super) fuse: Option<u32>,

    // The log.
    pub(super) write: Option<Write>,
    pub(super) batches: Vec<Batch>,
    pub(super) space: SpaceCheck,
    /// The time of the turn of the last batch, and what it knew to be chosen as a voter.
    pub(super) last_turn: Option<(Instant, Decree)>,

    // The network.
    pub(super) peers: Vec<MemberId>,
    /// Its announcement and its greeting. `None`: an old replica.
    pub(super) identity: Option<(Announcement, Message)>,
    /// The nodes whose answers carry an announcement.
    pub(super) announced: BTreeSet<usize>,
    pub(super) last_send: BTreeMap<MemberId, Instant>,
    pub(super) transfers: BTreeMap<FetchId, Transfer>,

    // The threads that call the application.
    pub(super) work: Option<Work>,
    /// The thread of the loop does that work.
    pub(super) is_lent: bool,
    pub(super) snapshot: Option<Box<SnapshotSave>>,
    pub(super) callbacks: VecDeque<CallbackTask>,
    pub(super) alarm_at: Instant,
    pub(super) last_change: LastChange,

    // What the checks remember.
    /// The first decree of its configuration.
    pub(super) begins: Decree,
    /// The node that it has last asked for votes.
    pub(super) last_source: usize,
    /// The tokens of the requests that it has forwarded.
    pub(super) forwarded: BTreeSet<u64>,
    /// The last request it takes [PROTO-99].
    pub(super) last_request: Option<u64>,
    /// The consistent reads that wait, each with the last decree that somebody had executed when it began.
    pub(super) reads: BTreeMap<ReadToken, Decree>,
    /// Those that have their decree, which comes first.
    pub(super) indexed_reads: VecDeque<(Decree, Decree)>,
    /// It has to learn a part of its history anew [HARD-374].
    pub(super) relearns: bool,
    /// Damage has taken promises or votes.
    pub(super) is_repaired: bool,
}

impl Process {
    pub(super) fn new(
        node: ReplicaNode<Core>,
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
            last_send: BTreeMap::new(),
            transfers: BTreeMap::new(),
            work: None,
            is_lent: false,
            snapshot: None,
            callbacks: VecDeque::new(),
            alarm_at: Instant(0),
            last_change: LastChange::default(),
            begins: Decree::ZERO,
            last_source: 0,
            forwarded: BTreeSet::new(),
            last_request: None,
            reads: BTreeMap::new(),
            indexed_reads: VecDeque::new(),
            relearns: false,
            is_repaired: false,
        }
    }

    pub(super) const fn core(&self) -> &Core {
        self.node.core()
    }

    /// Whether it knows that it may not vote.
    pub(super) fn must_relearn(&self) -> bool {
        self.core().must_relearn()
    }

    /// The last decree that its log shows to be chosen, if it is one of ours and votes.
    pub(super) fn chosen_as_voter(&self) -> Option<Decree> {
        let core = self.core();
        (!core.is_model() && !core.must_relearn()).then(|| core.passed().min(core.accepted().previous()))
    }
}
