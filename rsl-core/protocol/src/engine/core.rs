//! The state of the engine, and what all its parts use.

use std::collections::BTreeMap;
use std::mem;

use super::acceptor::Acceptor;
use super::bootstrap::Bootstrapping;
use super::checkpointing::Checkpointing;
use super::claims::Claims;
use super::effect::{Apply, Destination, FetchId, QuestionId};
use super::election::Election;
use super::forwarding::Forwarder;
use super::handover::Handover;
use super::input::{Origin, PeerLink};
use super::laggards::Laggards;
use super::learner::Learner;
use super::lease::Lease;
use super::log_book::LogBook;
use super::membership::Membership;
use super::prng::Prng;
use super::proposer::Proposer;
use super::pulses::Pulses;
use super::reads::Reads;
use super::returning::Returning;
use super::status::PeerVote;
use super::subscription::Subscription;
use super::timers::randomized_election_delay;
use super::traffic::Traffic;
use super::window::Flight;
use super::{AbortReason, Effect, Parameters, Question, Restart, StopReason};
use crate::types::{Ballot, Configuration, Decree, Instant, LogLimit, MemberId, Node, ProtocolVersion};
use crate::wire::{Header, LogRange, Message, Vote};

/// What a replica does at present. StatusResponse carries these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
pub enum Role {
    /// Not a member of the current configuration.
    Inactive = 0,
    /// Owns the promised ballot and proposes votes (the leader).
    Primary = 1,
    /// Accepts the votes of a primary (a follower).
    Secondary = 2,
    /// Candidate: has sent a Prepare and collects promises.
    Preparing = 3,
    /// Asks the others for their status, and learns from them if it is behind.
    Initializing = 4,
}

/// Another member of the voting configuration.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: Node,
    /// Whether it counts for majorities.
    pub(super) votes: bool,
    /// When a long message to it or from it has last advanced.
    pub(super) moved_at: Option<Instant>,
    /// The state of the connection to it, as the driver reported it last.
    pub(super) link: Option<PeerLink>,
    /// What its last VoteAccepted contained, if this replica has been primary.
    pub(super) vote: Option<PeerVote>,
}

impl Peer {
    pub(super) fn new(node: &Node) -> Peer {
        Peer { node: node.clone(), votes: node.is_voting(), moved_at: None, link: None, vote: None }
    }

    /// The address its messages come from: what its host name resolves to, else the configured one.
    pub(super) fn ip(&self) -> std::net::Ipv4Addr {
        self.link.map_or(self.node.ip, |link| link.ip)
    }

    /// Where it serves its log.
    pub(super) fn learn_port(&self) -> u16 {
        self.link.map_or(self.node.effective_learn_port(), |link| link.learn_port)
    }
}

/// One replica's consensus.
///
/// docs/spec/protocol.md uses short symbols for these fields: A = `accepted`, P = `promised`, SB = `acceptor.highest_seen`, N =
/// `configuration`, D = `membership.defunct`, O, R and SQ = `outstanding`, `acks` and `queue` of the `proposer`, VC = `acceptor.cache`,
/// LE = `executed`, LP = `passed`.
#[derive(Debug)]
pub struct Engine {
    pub(super) settings: Parameters,
    /// The source of all random choices.
    pub(super) prng: Prng,
    /// Time of the current turn.
    pub(super) now: Instant,
    /// Effects of the current turn.
    pub(super) out: Vec<Effect>,
    /// The replica has ended. The engine refuses commands and ignores all other inputs.
    pub(super) stopped: bool,
    /// The numbers of the last question to the application, and of the last transfer.
    next_question: u64,
    next_fetch: u64,
    /// Limits the warnings that messages of other replicas can cause, by text and address [HARD-101].
    pub(super) warning_limit: LogLimit<(&'static str, std::net::Ipv4Addr)>,

    // The state of the protocol, which every part reads.
    /// What this replica does at present.
    pub(super) role: Role,
    /// The protocol version of the messages that this replica sends. Never falls while the process runs [PROTO-43].
    pub(super) version: ProtocolVersion,
    /// The newest accepted vote. It is in the log, unless it is the empty vote that stands for the first decree of a
    /// configuration before anybody has proposed one.
    pub(super) accepted: Vote,
    /// The highest ballot that this replica has promised or accepted. Never falls, and is never below `accepted.ballot()`
    /// [PROTO-14]. Its log record may not be durable yet, so `send` holds back every message that depends on it.
    pub(super) promised: Ballot,
    /// The configuration that votes on the next decree.
    pub(super) configuration: Configuration,
    /// The other members of `configuration`.
    pub(super) peers: BTreeMap<MemberId, Peer>,
    /// Whether this replica is a voting member of it, and how many of the peers are.
    pub(super) votes: bool,
    pub(super) voting_peers: usize,
    /// The application's state is older than the checkpoint that points to it. What this replica holds could not restore the set,
    /// so its acknowledgements do not count.
    pub(super) lacks_state: bool,
    /// The last decree that has passed (is committed) and was handed to the application.
    pub(super) passed: Decree,
    /// The last decree that the application has executed.
    pub(super) executed: Decree,

    // The parts. Each is declared in the file that works on it.
    pub(super) acceptor: Acceptor,
    pub(super) election: Election,
    pub(super) proposer: Proposer,
    pub(super) membership: Membership,
    pub(super) returning: Returning,
    pub(super) log: LogBook,
    pub(super) claims: Claims,
    pub(super) bootstrap: Bootstrapping,
    pub(super) learner: Learner,
    pub(super) checkpoints: Checkpointing,
    pub(super) reads: Reads,
    pub(super) flight: Flight,
    pub(super) laggards: Laggards,
    pub(super) traffic: Traffic,
    pub(super) handover: Handover,
    pub(super) subscription: Subscription,
    pub(super) pulses: Pulses,
    pub(super) lease: Lease,
    pub(super) forwarder: Forwarder,
}

impl Engine {
    /// Starts from the state that a restart found on disk. `seed` determines every random choice.
    ///
    /// The configured version must be able to encode the member id; the driver refuses other settings [HARD-302].
    #[must_use]
    pub fn open(settings: Parameters, restart: Restart, seed: u64, now: Instant) -> Engine {
        let Restart { recovered: mut disk, votes, progress, lacks_state } = restart;
        let returning = Returning::recover(&mut disk, seed, now);
        assert!(
            settings.version.has_string_ids() || settings.member.is_canonical_number(),
            "the configured version can encode the member id"
        );
        assert!(disk.promised >= disk.accepted.ballot(), "a vote is accepted under a promise");
        let mut prng = Prng::new(seed);
        let log_limit =
            prng.randomize(settings.max_log_len, settings.log_len_randomize_percent, settings.max_log_len);
        let election_delay = randomized_election_delay(&settings, settings.election_delay, &mut prng);
        let checkpoints = Checkpointing::new(&settings, &disk, &mut prng, now);
        let mut engine = Engine {
            prng,
            now,
            out: Vec::new(),
            stopped: false,
            next_question: 0,
            next_fetch: 0,
            warning_limit: LogLimit::default(),
            acceptor: Acceptor::new(settings.max_cache_len),
            election: Election::new(election_delay),
            proposer: Proposer::new(now),
            membership: Membership::recover(&disk, now),
            returning,
            role: Role::Inactive,
            version: settings.version,
            accepted: disk.accepted,
            promised: disk.promised,
            configuration: disk.voting_configuration,
            peers: BTreeMap::new(),
            votes: false,
            voting_peers: 0,
            lacks_state: false,
            passed: disk.executed,
            executed: disk.executed,
            log: LogBook::new(disk.logs, log_limit),
            claims: Claims::default(),
            bootstrap: Bootstrapping::default(),
            learner: Learner::default(),
            checkpoints,
            reads: Reads::default(),
            flight: Flight::default(),
            laggards: Laggards::default(),
            traffic: Traffic::default(),
            handover: Handover::default(),
            subscription: Subscription::default(),
            pulses: Pulses::default(),
            lease: Lease::default(),
            forwarder: Forwarder::default(),
            settings,
        };
        engine.keep_unpassed(votes);
        engine.note_proved(progress);
        engine.proposer.leadership.limit = engine.settings.majority_timeout;
        engine.proposer.steps_down_in_place = engine.settings.steps_down_in_place;
        engine.flight.window = engine.settings.window;
        engine.laggards.limit = engine.settings.spare_logs;
        engine.handover.is_preferred = engine.settings.prefers_to_lead;
        engine.election.is_fast = engine.settings.fast_failover;
        engine.lease = Lease::new(engine.settings.read_lease, now);
        engine.lacks_state = lacks_state;
        engine.checkpoints.are_local = engine.settings.stores_state;
        engine.checkpoints.takes_turns = engine.settings.saves_in_turn && !engine.settings.stores_state;
        engine
    }

    /// The role. Cheaper than [`status`](Self::status).
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The highest ballot that this replica has promised.
    #[must_use]
    pub const fn promised(&self) -> Ballot {
        self.promised
    }

    /// The protocol version that this replica speaks.
    #[must_use]
    pub const fn version(&self) -> ProtocolVersion {
        self.version
    }

    /// Whether the application knows that this replica is the primary [PROTO-128].
    #[must_use]
    pub const fn is_primary(&self) -> bool {
        self.proposer.is_primary
    }

    pub(super) fn state_configuration(&self) -> &Configuration {
        self.membership.state_configurations.front().unwrap_or(&self.configuration)
    }

    pub(super) fn is_member(&self) -> bool {
        self.configuration.members.contains(self.settings.member)
    }

    /// The size of a majority of the voting members.
    pub(super) fn quorum(&self) -> usize {
        (self.voting_peers + usize::from(self.votes)) / 2 + 1
    }

    /// How many voting peers make a majority together with this replica.
    pub(super) fn others_needed(&self) -> usize {
        self.quorum() - usize::from(self.votes)
    }

    /// This replica is the only voting member.
    pub(super) const fn decides_alone(&self) -> bool {
        self.votes && self.voting_peers == 0
    }

    /// The peers that vote.
    pub(super) fn voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.votes).map(|(member, _)| *member)
    }

    /// Whether this is a peer that votes.
    pub(super) fn is_voter(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.votes)
    }

    /// This replica and the members in `acks` are a majority.
    pub(super) fn acks_suffice(&self) -> bool {
        self.proposer.acks.len() >= self.others_needed()
    }

    pub(super) fn log_range(&self) -> LogRange {
        let (checkpointed_decree, checkpoint_size) = self.checkpoints.current();
        LogRange { min_decree_in_log: self.log.min_decree(), checkpointed_decree, checkpoint_size }
    }

    /// The header of a message about the newest accepted vote.
    pub(super) fn own_header(&self, ballot: Ballot) -> Header {
        Header::new(
            self.version,
            self.settings.member,
            self.accepted.decree(),
            self.configuration.number,
            ballot,
        )
    }

    pub(super) fn apply(&mut self, apply: Apply) {
        self.out.push(Effect::Apply(apply));
    }

    /// Sends a message. One that tells the current state leaves when all log records of that state are durable; see
    /// [`MessageTraits::waits_for_log`](crate::wire::MessageTraits) [PROTO-27].
    pub(super) fn send(&mut self, to: Destination, message: Message) {
        let after = self.log.gate().filter(|_| message.traits().waits_for_log);
        self.out.push(Effect::Send { to, message, after });
    }

    pub(super) fn answer(&mut self, from: &Origin, message: Message) {
        self.send(Destination::Connection(from.connection), message);
    }

    pub(super) fn ask(&mut self, ask: Question) -> QuestionId {
        self.next_question += 1;
        let question = QuestionId(self.next_question);
        self.out.push(Effect::Ask { question, ask });
        question
    }

    pub(super) fn new_fetch(&mut self) -> FetchId {
        self.next_fetch += 1;
        FetchId(self.next_fetch)
    }

    /// Ends this replica: aborts all requests [PROTO-168]. Later turns do nothing.
    pub(super) fn shut_down(&mut self, reason: StopReason) {
        if mem::take(&mut self.proposer.execution_held) {
            self.apply(Apply::Hold(false));
        }
        self.abort_proposals(AbortReason::ShuttingDown);
        self.abort_bootstrap();
        self.forwarder.shut_down();
        self.stopped = true;
        tracing::info!(?reason, "replica stops");
        self.out.push(Effect::Stop(reason));
    }
}
