//! The state of the engine, and what all its parts use.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use super::acceptor::PositiveAnswer;
use super::bootstrap::Bootstrapping;
use super::checkpointing::Checkpointing;
use super::claims::Claims;
use super::effect::{Apply, Destination, FetchId, QuestionId};
use super::election::Promotion;
use super::input::{Origin, PeerLink};
use super::leadership::Leadership;
use super::learner::Learner;
use super::log_book::LogBook;
use super::newcomers::Newcomers;
use super::prng::Prng;
use super::progress::Noted;
use super::proposer::{Candidate, Outstanding, Queue};
use super::reads::Reads;
use super::returning::Loss;
use super::status::PeerVote;
use super::timers::randomized_election_delay;
use super::vote_cache::VoteCache;
use super::window::Flight;
use super::{AbortReason, Effect, Question, Recovered, Settings, StopReason};
use crate::types::{
    Ballot, Configuration, Decree, Instant, LogLimit, MemberId, Node, Position, ProtocolVersion,
};
use crate::wire::{Header, LogRange, Message, PrimaryCookie, Vote};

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
    /// The state of the connection to it, as the driver reported it last.
    pub(super) link: Option<PeerLink>,
    /// What its last VoteAccepted contained, if this replica has been primary.
    pub(super) vote: Option<PeerVote>,
}

impl Peer {
    pub(super) fn new(node: &Node) -> Peer {
        Peer { node: node.clone(), link: None, vote: None }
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
/// docs/spec/protocol.md uses short symbols for these fields: A = `accepted`, P = `promised`, SB = `highest_seen`, N =
/// `configuration`, D = `defunct`, O = `outstanding`, R = `acks`, SQ = `queue`, VC = `vote_cache`, LE = `executed`, LP =
/// `passed`.
#[derive(Debug)]
pub struct Engine {
    pub(super) settings: Settings,
    /// The source of all random choices.
    pub(super) prng: Prng,
    /// Time of the current turn.
    pub(super) now: Instant,
    /// Effects of the current turn.
    pub(super) out: Vec<Effect>,
    /// The replica has ended. The engine refuses commands and ignores all other inputs.
    pub(super) stopped: bool,

    /// What this replica does at present.
    pub(super) role: Role,
    /// The application knows that this replica is the primary. Trails `role`: it is set when the first vote of a new
    /// primary is chosen, and cleared after the role is lost [PROTO-128].
    pub(super) is_primary: bool,
    /// The protocol version of the messages that this replica sends. Never falls while the process runs [PROTO-43].
    pub(super) version: ProtocolVersion,

    /// The newest accepted vote. It is in the log, unless it is the empty vote that stands for the first decree of a
    /// configuration before anybody has proposed one.
    pub(super) accepted: Vote,
    /// When `accepted` was received or proposed; `None` if a restart found it in the log.
    pub(super) received_at: Option<Instant>,
    /// The highest ballot that this replica has promised or accepted. Never falls, and is never below `accepted.ballot()`
    /// [PROTO-14]. Its log record may not be durable yet, so `send` holds back every message that depends on it.
    pub(super) promised: Ballot,
    /// The highest ballot in any verified message of this configuration. A candidate chooses a higher one.
    pub(super) highest_seen: Ballot,
    /// Which appends are durable, and which log files exist.
    pub(super) log: LogBook,
    /// A part of the history is missing: the newest vote that this replica is known to have accepted. It does not vote
    /// before it has learned that decree again.
    pub(super) relearn: Option<Position>,
    /// The directory may have lost any promise or vote, so this replica does not vote yet.
    pub(super) loss: Option<Loss>,
    /// A random number of this run, above 0 and below 2^56. Numbered questions count from it, so that an answer to an earlier
    /// run does not match.
    pub(super) run: u64,
    /// What the progress file was told last.
    pub(super) noted: Noted,
    pub(super) newcomers: Newcomers,

    /// The configuration that votes on the next decree.
    pub(super) configuration: Configuration,
    /// The configuration of the executed state, followed by those that have passed but are not executed. Never empty.
    pub(super) state_configurations: VecDeque<Configuration>,
    /// The highest configuration number known to be defunct. Messages of that configuration and earlier ones are refused.
    pub(super) defunct: u32,
    /// The other members of `configuration`.
    pub(super) peers: BTreeMap<MemberId, Peer>,
    /// The last `Input::Links`, kept for the peers of a later configuration.
    pub(super) links: Vec<PeerLink>,
    /// The addresses of the members of earlier configurations, since this process started.
    pub(super) former_members: BTreeSet<std::net::Ipv4Addr>,
    /// Counts configuration changes. A change in the middle of a turn drops the messages that the turn has not handled
    /// yet [PROTO-52].
    pub(super) configuration_changes: u64,
    /// Who reported each configuration as defunct, until a second member confirms it [HARD-307].
    pub(super) defunct_reports: BTreeMap<u32, MemberId>,
    /// Which reports of single members the engine ignores at present.
    pub(super) claims: Claims,

    /// Limits the warnings that messages of other replicas can cause, by text and address [HARD-101].
    pub(super) warning_limit: LogLimit<(&'static str, std::net::Ipv4Addr)>,
    pub(super) bootstrap: Bootstrapping,
    pub(super) vote_cache: VoteCache,
    pub(super) learner: Learner,
    pub(super) checkpoints: Checkpointing,
    pub(super) reads: Reads,
    /// The last decree that has passed (is committed) and was handed to the application.
    pub(super) passed: Decree,
    /// The last decree that the application has executed.
    pub(super) executed: Decree,

    /// The members that have answered the current Prepare or vote, with its decree. An acknowledgement of a linked vote also
    /// counts for those before it.
    pub(super) acks: BTreeMap<MemberId, Decree>,
    /// The state of a candidate; set only if the role is Preparing.
    pub(super) candidate: Option<Candidate>,
    /// The proposed votes that have no majority yet, oldest first. By the rules of versions 1 to 6 there is one at most.
    pub(super) outstanding: VecDeque<Outstanding>,
    /// What several votes in flight need.
    pub(super) flight: Flight,
    /// The votes that this primary has not proposed yet.
    pub(super) queue: Queue,
    /// This primary has proposed the vote that gives up its leadership. Nothing follows it.
    pub(super) relinquishing: bool,
    /// When that vote is chosen, the replica continues as a secondary instead of ending [HARD-321].
    pub(super) steps_down_in_place: bool,
    /// A request with `last_decree` was queued: this primary takes no further request [PROTO-99].
    pub(super) draining: bool,
    /// How long the primary has waited for its majority and its log.
    pub(super) leadership: Leadership,
    /// This replica has won an election, and the application may start no decree before the first vote is chosen
    /// [PROTO-129].
    pub(super) execution_held: bool,
    /// When this primary proposed its last vote.
    pub(super) proposed_at: Instant,
    /// The application's data about this primary, which every vote and Prepare carries.
    pub(super) cookie: PrimaryCookie,
    /// The application's number in the next VoteAccepted messages.
    pub(super) vote_payload: u64,
    /// Whether to answer votes and Prepares positively, if the settings replace the question by this flag.
    pub(super) accept_messages: bool,

    /// The number of the last question to the application.
    pub(super) next_question: u64,
    /// The number of the last transfer.
    pub(super) next_fetch: u64,
    /// The question CanBecomePrimary that the application has not answered. A change of role or configuration voids it.
    pub(super) election_question: Option<QuestionId>,
    /// Positive answers that wait for the application's consent.
    pub(super) questions: BTreeMap<QuestionId, PositiveAnswer>,

    /// How long a secondary waits for a vote before it calls an election. Randomized at the start and by
    /// ChangeElectionDelay [PROTO-123].
    pub(super) election_delay: Duration,
    /// Call an election at once, without waiting for the election timer.
    pub(super) force_election: bool,
    /// A call of AttemptPromotion that has not led to a Prepare yet.
    pub(super) promotion: Option<Promotion>,
    /// When a secondary without a newer vote starts a status round, and may stand for election after it. `None`: never.
    pub(super) election_at: Option<Instant>,
    /// When an Initializing replica starts the next status round. `None` while a transfer or a question to the
    /// application continues the round.
    pub(super) status_round_at: Option<Instant>,
    /// When a candidate or primary checks whether to resend its Prepare or its outstanding vote.
    pub(super) resend_at: Option<Instant>,
    /// When to invite the members of a new configuration again.
    pub(super) invite_at: Instant,
    /// When a member first answered the status rounds of this replica from a defunct configuration. A change of role resets it.
    pub(super) lacks_members_since: Option<Instant>,
}

impl Engine {
    /// Starts from the state that a restart found on disk. `seed` determines every random choice.
    ///
    /// The configured version must be able to encode the member id; the driver refuses other settings [HARD-302].
    #[must_use]
    pub fn recover(settings: Settings, mut disk: Recovered, seed: u64, now: Instant) -> Engine {
        let run = (Prng::new(!seed).next_u64() >> 8).max(1);
        let loss = Loss::recover(&mut disk, run, now);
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
        let mut states = VecDeque::from([disk.state_configuration.clone()]);
        if disk.voting_configuration.number > disk.state_configuration.number {
            states.push_back(disk.voting_configuration.clone());
        }
        // The file `defunct.txt` is only a hint. If it names this replica's own configuration, it is wrong, and the
        // engine would refuse every message [HARD-343].
        let defunct = disk.defunct.min(disk.voting_configuration.number.saturating_sub(1));
        Engine {
            prng,
            now,
            out: Vec::new(),
            stopped: false,
            role: Role::Inactive,
            is_primary: false,
            version: settings.version,
            accepted: disk.accepted,
            received_at: None,
            promised: disk.promised,
            highest_seen: Ballot::EMPTY,
            log: LogBook::new(disk.logs, log_limit),
            relearn: disk.relearn,
            loss,
            run,
            noted: None,
            newcomers: Newcomers::default(),
            configuration: disk.voting_configuration,
            state_configurations: states,
            defunct,
            peers: BTreeMap::new(),
            links: Vec::new(),
            former_members: BTreeSet::new(),
            configuration_changes: 0,
            defunct_reports: BTreeMap::new(),
            claims: Claims::default(),
            warning_limit: LogLimit::default(),
            bootstrap: Bootstrapping::default(),
            vote_cache: VoteCache::new(settings.max_cache_len),
            learner: Learner::default(),
            checkpoints,
            reads: Reads::default(),
            passed: disk.executed,
            executed: disk.executed,
            acks: BTreeMap::new(),
            candidate: None,
            outstanding: VecDeque::new(),
            flight: Flight::default(),
            queue: Queue::default(),
            relinquishing: false,
            steps_down_in_place: false,
            draining: false,
            leadership: Leadership::default(),
            execution_held: false,
            proposed_at: now,
            cookie: PrimaryCookie::new(),
            vote_payload: 0,
            accept_messages: true,
            next_question: 0,
            next_fetch: 0,
            election_question: None,
            questions: BTreeMap::new(),
            election_delay,
            force_election: false,
            promotion: None,
            election_at: None,
            status_round_at: None,
            resend_at: None,
            invite_at: now,
            lacks_members_since: None,
            settings,
        }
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
        self.is_primary
    }

    pub(super) fn state_configuration(&self) -> &Configuration {
        self.state_configurations.front().unwrap_or(&self.configuration)
    }

    pub(super) fn is_member(&self) -> bool {
        self.configuration.members.contains(self.settings.member)
    }

    /// The size of a majority of the configuration. Correct only if this replica is a member.
    pub(super) fn quorum(&self) -> usize {
        self.peers.len().div_ceil(2) + 1
    }

    /// This replica and the members in `acks` are a majority.
    pub(super) fn acks_suffice(&self) -> bool {
        self.acks.len() + 1 >= self.quorum()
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
        if mem::take(&mut self.execution_held) {
            self.apply(Apply::Hold(false));
        }
        self.abort_proposals(AbortReason::ShuttingDown);
        self.abort_bootstrap();
        self.stopped = true;
        tracing::info!(?reason, "replica stops");
        self.out.push(Effect::Stop(reason));
    }
}
