//! The legacy model: a replica that behaves as protocol.md and transfer.md say the legacy library
//! does. It exists for comparison with the engine.
//!
//! It is written from the clauses. It shares only codecs and record formats with the product, and
//! no consensus or recovery code. It includes legacy's quirks, and implements the part of each HARD
//! clause that is marked L (legacy). It has the same interface as
//! [`Engine`](rsl_core_protocol::engine::Engine), so that the simulator and the drivers can host either.
//!
//! | file | section of protocol.md |
//! |---|---|
//! | `receive.rs` | 5, 6: vote cache, message queue, verification |
//! | `procedures.rs` | 7: the procedures |
//! | `votes.rs` | 8: votes at a non-proposer |
//! | `prepare.rs` | 9, 10: Prepare, NotAccepted, candidate |
//! | `primary.rs` | 11: primary; API calls |
//! | `turn.rs` | 5.6, 12, 13, 17, 19: the engine turn, elections, role notification, shutdown, timers |
//! | `execution.rs` | 14 and transfer.md 5: execution, checkpoints |
//! | `configuration.rs` | 15, 16: configuration changes, bootstrap |
//! | `learning.rs` | transfer.md 2 to 4: status round, learning, copying |
//! | `logs.rs` | transfer.md 5: log files |
//! | `restart.rs` | storage.md 3, 5: the rules of a restart, which `rsl inspect` follows too |
//! | `restore.rs` | the files and the application in that restart |
//!
//! `conversations/` holds transcripts of whole exchanges between engines and models. The tests in
//! `conversations.rs` write them.
//!
//! The engine interface causes two differences from legacy. First, legacy blocks inside a turn for
//! an append, a question to the application or a transfer. The model waits between two calls of
//! [`LegacyModel::handle`] instead, and meanwhile does only what legacy's other threads do. Second,
//! demotion does not wait for the execution queue [HARD-328]. The callbacks still come in the same
//! order, because they go through that queue.
//!
//! A failed legacy assertion ("crash") stops the model with [`StopReason::Panicked`] and a message
//! that names the clause.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod configuration;
mod execution;
mod learning;
mod logs;
mod prepare;
mod primary;
mod procedures;
mod receive;
pub mod restart;
mod restore;
mod turn;
mod votes;

#[cfg(test)]
mod cluster;
#[cfg(test)]
mod conversations;
#[cfg(test)]
mod hard;
#[cfg(test)]
mod mixed;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod transcript;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use rsl_core_protocol::engine::{
    AppendSeq, BootstrapToken, ChangeToken, CheckpointInfo, Command, Consensus, Effect, Event, FetchId,
    Output, Parameters, PeerLink, PeerVote, Prng, QuestionId, RequestToken, Restart, Role, Status,
    StopReason,
};
use rsl_core_protocol::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion,
};
use rsl_core_protocol::wire::{Prepare, PrimaryCookie, Vote, VoteContent};

use learning::{LearnThen, Reply, Transfer};
use logs::Logs;
use receive::{CachedVote, QueuedMessage};
pub use restore::{NoStart, restore};
use turn::Step;

/// A turn starts when an input arrives, and at least this often [PROTO-53].
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The resend timer (`Tact`) of a candidate and of an outstanding vote [PROTO-175].
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// Requests are batched into a queued vote up to this many bytes [PROTO-97].
const MAX_BATCH: usize = 10 * 1024 * 1024;

/// One replica of the legacy library. The field comments use the symbols of protocol.md section
/// 0.1.
#[derive(Debug)]
pub struct LegacyModel {
    settings: Parameters,
    prng: Prng,
    now: Instant,
    out: Vec<Effect>,

    /// `V`: the protocol version that this replica sends.
    version: ProtocolVersion,
    /// `S`: the engine state.
    role: Role,
    /// `A`: the highest accepted vote.
    accepted: Vote,
    /// When `A` was received or proposed, or `None` if that was not in this run.
    received_at: Option<Instant>,
    /// `P`: the highest ballot promised or accepted.
    promised: Ballot,
    /// `SB`: the highest ballot seen in a verified message of this configuration.
    seen: Ballot,
    /// `N`: the configuration used for consensus.
    configuration: Configuration,
    /// All configurations since that of the recovered state, oldest first. `NS`, the configuration
    /// of the executed state, is the last one whose initial decree is at most LE + 1.
    configurations: Vec<Configuration>,
    /// `D`: the highest configuration number known to be defunct.
    defunct: u32,
    peers: BTreeMap<MemberId, Peer>,
    /// `O`: the primary's outstanding vote.
    outstanding: Option<Outstanding>,
    /// The cookies attached to A when this replica proposed it. An abort does not remove them
    /// [HARD-331].
    cookies: Option<Cookies>,
    /// `R`: the members that have answered the current Prepare or vote.
    answered: BTreeSet<MemberId>,
    /// `F`: the freshest vote found by the current Prepare.
    freshest: Option<Vote>,
    /// `VC`: votes received but not yet processed.
    vote_cache: VecDeque<CachedVote>,
    /// `MQ`: other messages received but not yet processed.
    messages: VecDeque<QueuedMessage>,
    /// `SQ`: the primary's queue of votes not yet proposed.
    queue: VecDeque<Proposal>,
    /// `LE`: the last executed decree.
    executed: Decree,
    /// `LP`: the last chosen decree, which legacy calls "passed".
    passed: Decree,

    /// `Tel`: when to start an election. `None` means never, here and in the next three fields.
    election_at: Option<Instant>,
    /// `Tact`: when to retry the current status round, Prepare or vote.
    action_at: Option<Instant>,
    /// `Tprep`: when to give up the current Prepare.
    give_up_at: Option<Instant>,
    /// `Tcp`: when to query the peers for a checkpoint to copy.
    query_at: Option<Instant>,
    /// `Tjoin`: when Join messages were last sent. `None` stands for time 0.
    joins_sent_at: Option<Instant>,
    heartbeat_poll_at: Instant,
    /// The configured election delay, randomized [PROTO-123].
    election_delay: Duration,

    is_primary: bool,
    /// `trans`: a promotion is in progress, and execution is held back.
    transitioning: bool,
    /// `force`: a re-election has been requested.
    election_forced: bool,
    /// `relq`: a relinquish vote has been proposed.
    relinquishing: bool,
    /// New requests are refused [PROTO-99] [PROTO-168].
    shutting_down: bool,
    cookie: PrimaryCookie,
    /// The Prepare being sent, for retransmission.
    prepare: Option<Prepare>,
    /// When the last vote was proposed.
    proposed_at: Instant,
    vote_payload: u64,
    accept_messages: bool,
    /// Status replies of the current round.
    replies: BTreeMap<MemberId, Reply>,

    logs: Logs,
    /// `CK`: the newest checkpoint. Decree and size are 0 if there is none.
    checkpoint: CheckpointInfo,
    pending_save: Option<PendingSave>,
    /// The executor is waiting after this decree for a save or a release.
    executor_waits_after: Option<Decree>,
    saving: bool,
    allow_save: bool,
    /// The primary wants to copy a checkpoint of this decree or later [XFER-29].
    wanted_copy: Option<Decree>,
    /// When a time-based checkpoint is due [XFER-32].
    checkpoint_due: Option<Instant>,
    /// The primary's background copy of a checkpoint.
    background_copy: Option<FetchId>,

    /// The members from a Bootstrap call or message, not yet persisted.
    staged: Option<MemberSet>,
    /// The checkpoint with the bootstrapped members is being written.
    persisting: bool,
    bootstrap: Option<BootstrapCall>,

    appended: AppendSeq,
    durable: AppendSeq,
    /// Effects held back until the preceding appends are durable.
    held: Vec<Effect>,
    /// A stop that is deferred until the pending append is durable. In legacy, the writing thread
    /// holds the lock that shutdown needs.
    deferred_stop: Option<StopReason>,
    next_question: u64,
    next_fetch: u64,
    /// The question to the application that the turn is waiting for.
    asked: Option<(QuestionId, Asked)>,
    transfer: Option<Transfer>,
    /// The current step of the turn in progress.
    step: Step,
    /// The votes that this turn has taken from the cache and not yet processed.
    batch: VecDeque<CachedVote>,
    accepted_in_batch: bool,
    last_turn: Option<Instant>,
    /// A message has arrived, so the next turn does not wait for `POLL_INTERVAL`.
    wake: bool,
    /// Heartbeats come from a separate thread [HARD-344].
    independent_heartbeat: bool,
    /// The replica has hit legacy's shutdown deadlock [HARD-329].
    deadlocked: bool,
    stopped: bool,
}

/// Another member of `members(N)`.
#[derive(Debug)]
struct Peer {
    node: Node,
    link: Option<PeerLink>,
    vote: Option<PeerVote>,
}

impl Peer {
    fn ip(&self) -> IpAddr {
        self.link.map_or(self.node.ip.into(), |link| link.ip)
    }
}

/// A checkpoint that is planned, and not saved yet.
#[derive(Clone, Copy, Debug)]
struct PendingSave {
    /// The earliest decree that it may have.
    decree: Decree,
    by_application: bool,
}

/// A vote that is not proposed yet [PROTO-97].
#[derive(Debug)]
struct Proposal {
    /// The version in force when it was created [WIRE-108].
    version: ProtocolVersion,
    content: VoteContent,
    size: usize,
    exclusive: bool,
    tokens: Vec<RequestToken>,
    change: Option<ChangeToken>,
}

/// The vote for which a primary awaits a majority.
#[derive(Debug)]
struct Outstanding {
    vote: Vote,
    tokens: Vec<RequestToken>,
    change: Option<ChangeToken>,
}

/// The cookies of a vote, stored as numbers because legacy copies cookies and tokens cannot be
/// copied.
#[derive(Debug)]
struct Cookies {
    position: Position,
    tokens: Vec<u64>,
    change: Option<u64>,
}

/// A Bootstrap call in progress [PROTO-159].
#[derive(Debug)]
struct BootstrapCall {
    members: MemberSet,
    deadline: Instant,
    resend_at: Instant,
    token: BootstrapToken,
}

/// A pending question to the application, with the data needed to act on the answer.
#[derive(Debug)]
enum Asked {
    MayLead,
    AcceptVote(CachedVote),
    AcceptPrepare(Prepare, rsl_core_protocol::engine::Origin),
}

impl LegacyModel {
    /// Takes inputs without a turn of the main thread, as legacy takes the status queries of the learn
    /// port [XFER-6].
    pub fn take_aside(&mut self, now: Instant, inputs: Vec<Event>, effects: &mut Vec<Effect>) {
        self.now = now;
        self.out = std::mem::take(effects);
        for input in inputs {
            if !self.stopped {
                self.handle_input(input);
            }
        }
        *effects = std::mem::take(&mut self.out);
    }
}

impl Consensus for LegacyModel {
    /// Creates a replica from the state that legacy restored. The model ignores `disk.relearn` and
    /// `promise.dat`.
    fn open(settings: Parameters, restart: Restart, seed: u64, now: Instant) -> LegacyModel {
        let disk = restart.recovered;
        let mut prng = Prng::new(seed);
        let limit =
            prng.randomize(settings.max_log_len, settings.log_len_randomize_percent, settings.max_log_len);
        let interval = settings.max_checkpoint_interval;
        let lag = disk.checkpoint_lag;
        let checkpoint_due = (!interval.is_zero()).then(|| {
            let due = now + prng.randomize_duration(interval, 50, interval);
            if due - lag > now { due - lag } else { due }
        });
        let mut configurations = vec![disk.state_configuration];
        if configurations[0].number != disk.voting_configuration.number {
            configurations.push(disk.voting_configuration.clone());
        }
        let mut model = LegacyModel {
            prng,
            now,
            out: Vec::new(),
            version: settings.version,
            role: Role::Inactive,
            accepted: disk.accepted,
            received_at: None,
            promised: disk.promised,
            seen: Ballot::EMPTY,
            configuration: disk.voting_configuration,
            configurations,
            defunct: disk.defunct,
            peers: BTreeMap::new(),
            outstanding: None,
            cookies: None,
            answered: BTreeSet::new(),
            freshest: None,
            vote_cache: VecDeque::new(),
            messages: VecDeque::new(),
            queue: VecDeque::new(),
            executed: disk.executed,
            passed: disk.executed,
            election_at: None,
            action_at: None,
            give_up_at: None,
            query_at: None,
            joins_sent_at: None,
            heartbeat_poll_at: now,
            election_delay: Duration::ZERO,
            is_primary: false,
            transitioning: false,
            election_forced: false,
            relinquishing: false,
            shutting_down: false,
            cookie: PrimaryCookie::new(),
            prepare: None,
            proposed_at: now,
            vote_payload: 0,
            accept_messages: true,
            replies: BTreeMap::new(),
            logs: Logs::new(disk.logs, limit),
            checkpoint: disk.checkpoint.unwrap_or(CheckpointInfo { decree: Decree::ZERO, size: 0 }),
            pending_save: None,
            executor_waits_after: None,
            saving: false,
            allow_save: true,
            wanted_copy: None,
            checkpoint_due,
            background_copy: None,
            staged: None,
            persisting: false,
            bootstrap: None,
            appended: AppendSeq(0),
            durable: AppendSeq(0),
            held: Vec::new(),
            deferred_stop: None,
            next_question: 0,
            next_fetch: 0,
            asked: None,
            transfer: None,
            step: Step::Idle,
            batch: VecDeque::new(),
            accepted_in_batch: false,
            last_turn: None,
            wake: false,
            independent_heartbeat: false,
            deadlocked: false,
            stopped: false,
            settings,
        };
        model.draw_election_delay();
        model
    }

    fn handle(&mut self, now: Instant, inputs: Vec<Event>, output: &mut Output) {
        self.now = now;
        self.out = std::mem::take(&mut output.effects);
        for input in inputs {
            // Calls come from application threads, so each is answered even after shutdown has
            // begun [PROTO-168].
            let has_caller =
                matches!(&input, Event::Command(Command::Replicate(_) | Command::ChangeConfiguration { .. }));
            if !self.stopped || has_caller {
                self.handle_input(input);
            }
        }
        self.run();
        output.effects = std::mem::take(&mut self.out);
    }

    fn deadline(&self) -> Option<Instant> {
        if self.is_waiting() {
            return None;
        }
        let Some(last) = self.last_turn else { return Some(self.now) };
        self.next_timer().map(|at| at.max(last + POLL_INTERVAL))
    }

    fn version(&self) -> ProtocolVersion {
        self.version
    }

    fn status(&self) -> Status {
        let owner = self.accepted.ballot().member;
        let known = owner == self.settings.member || self.peers.contains_key(&owner);
        let state = self.state_configuration(self.executed);
        Status {
            role: self.role,
            is_primary: self.is_primary,
            version: self.version,
            accepted: self.accepted.position(),
            accepted_configuration: self.accepted.header().configuration,
            promised: self.promised,
            passed: self.passed,
            executed: self.executed,
            log_range: self.log_range(),
            configuration: self.configuration.number,
            state_configuration: state.number,
            state_members: state.members,
            defunct: self.defunct,
            logs: self.logs.served(),
            save_at: self.pending_save.map(|save| save.decree),
            copy_at: self.wanted_copy,
            saving: self.saving,
            current_primary: known.then_some(owner),
            received_at: self.received_at,
            votes: self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.vote?))).collect(),
        }
    }

    fn role(&self) -> Role {
        self.role
    }

    fn is_primary(&self) -> bool {
        self.is_primary
    }
}

impl LegacyModel {
    /// Enables independent heartbeats in their worst case: the heartbeat thread wins every race
    /// [HARD-344].
    #[must_use]
    pub fn with_independent_heartbeat(mut self) -> LegacyModel {
        self.independent_heartbeat = true;
        self
    }

    /// `Q`: the majority size, computed as if this replica were a member [HARD-334].
    fn quorum(&self) -> usize {
        self.peers.len().div_ceil(2) + 1
    }

    /// (`A.d`, `A.b`): the decree and ballot of the accepted vote.
    fn accepted_position(&self) -> Position {
        self.accepted.position()
    }

    /// (`A.d`, `P`): the accepted decree with the promised ballot.
    fn promised_position(&self) -> Position {
        Position::new(self.accepted.decree(), self.promised)
    }

    /// `NS`: the configuration of the state after executing `decree`.
    fn state_configuration(&self, decree: Decree) -> Configuration {
        let known = self.configurations.iter().rev().find(|known| known.initial_decree <= decree.next());
        known.or(self.configurations.first()).unwrap_or(&self.configuration).clone()
    }

    fn is_waiting(&self) -> bool {
        self.must_pause() || self.has_pending_append()
    }

    /// Whether an append is not durable yet.
    fn has_pending_append(&self) -> bool {
        self.durable < self.appended
    }

    fn draw_election_delay(&mut self) {
        let Parameters { election_delay, election_randomize_percent, max_election_randomize, .. } =
            self.settings;
        self.election_delay =
            self.prng.randomize_duration(election_delay, election_randomize_percent, max_election_randomize);
    }

    /// Models a failed assertion, which kills the process.
    fn crash(&mut self, why: &str) {
        self.stop(StopReason::Panicked(format!("legacy crash: {why}")));
    }

    fn stop(&mut self, reason: StopReason) {
        if !self.stopped {
            self.stopped = true;
            self.emit(Effect::Stop(reason));
        }
    }

    /// Emits an effect. Anything but an append, a message or a peer change is held until earlier
    /// appends are durable.
    fn emit(&mut self, effect: Effect) {
        let waits = self.has_pending_append() && !self.stopped;
        match effect {
            Effect::Append { .. } | Effect::Send { .. } | Effect::Peers(_) => self.out.push(effect),
            _ if waits => self.held.push(effect),
            _ => self.out.push(effect),
        }
    }
}
