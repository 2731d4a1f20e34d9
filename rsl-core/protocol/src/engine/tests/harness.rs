//! The fixture of the engine tests: messages, one engine whose effects are performed in memory, and a cluster
//! of such engines.

mod cluster;

pub(super) use cluster::Cluster;

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::engine::learner::Source;
use crate::engine::window::{Newest, Place};
use crate::engine::{
    AbortReason, Answer, AppendSeq, Apply, BootstrapResult, ChangeToken, Command, ConnectionId, Destination,
    Direction, Effect, Engine, Event, FetchId, FetchKind, FetchOutcome, LogFileInfo, Origin, Outbox, Output,
    Parameters, PeerLink, Prng, Question, Recovered, Report, Request, RequestToken, Restart, StopReason,
};
use crate::format::Record;
use crate::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion,
};
use crate::wire::{Header, LogRange, Message, Prepare, PrepareAccepted, Vote, VoteContent};

pub(super) fn id(number: u64) -> MemberId {
    MemberId::from_number(number)
}

pub(super) fn ip(number: u64) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(number).unwrap())
}

/// The reverse of [`ip`].
pub(super) fn number_at(address: SocketAddr) -> u8 {
    let SocketAddr::V4(address) = address else { panic!("no member is at {address}") };
    address.ip().octets()[3]
}

pub(super) fn ballot(number: u32, member: u64) -> Ballot {
    Ballot::new(number, id(member))
}

pub(super) fn at(decree: u64, number: u32, member: u64) -> Position {
    Position::new(Decree(decree), ballot(number, member))
}

pub(super) fn members(numbers: impl IntoIterator<Item = u64>) -> Arc<MemberSet> {
    let node = |number| Node {
        id: id(number),
        ip: ip(number),
        rsl_port: 20000,
        learn_port: 0,
        app_port: 0,
        host_name: Bytes::new(),
    };
    Arc::new(MemberSet { nodes: numbers.into_iter().map(node).collect(), cookie: Bytes::new() })
}

pub(super) fn configuration(numbers: impl IntoIterator<Item = u64>) -> Configuration {
    Configuration { number: 1, initial_decree: Decree::ZERO, members: members(numbers) }
}

pub(super) fn settings(member: u64) -> Parameters {
    Parameters {
        max_log_len: 1 << 20,
        log_len_randomize_percent: 0,
        use_global_accept_flag: true,
        ..Parameters::new(id(member), 20001, ProtocolVersion::V6)
    }
}

/// A vote of `member` in configuration 1 with one request (or none, for an empty text).
pub(super) fn vote(position: Position, member: u64, request: &'static str) -> Vote {
    let header = Header::new(ProtocolVersion::V6, id(member), position.decree, 1, position.ballot);
    let requests = if request.is_empty() { vec![] } else { vec![Bytes::from_static(request.as_bytes())] };
    Vote::new(header, &VoteContent { requests, ..VoteContent::default() }).unwrap()
}

pub(super) fn header(position: Position, member: u64) -> Header {
    Header::new(ProtocolVersion::V6, id(member), position.decree, 1, position.ballot)
}

pub(super) fn prepare(position: Position, member: u64) -> Message {
    Message::Prepare(Prepare { header: header(position, member), cookie: Bytes::new() })
}

/// The recovered state of a replica that has accepted a vote at `accepted` (with the value "held") and
/// promised `promised`.
pub(super) fn recovered(set: &Configuration, accepted: Position, promised: Ballot) -> Recovered {
    let decree = accepted.decree;
    let votes = (accepted.ballot != Ballot::EMPTY).then_some((Decree::ZERO, decree));
    Recovered {
        accepted: vote(accepted, 9, if votes.is_some() { "held" } else { "" }),
        promised,
        executed: decree.previous(),
        state_configuration: set.clone(),
        voting_configuration: set.clone(),
        checkpoint: None,
        defunct: 0,
        relearn: None,
        checkpoint_lag: Duration::ZERO,
        logs: vec![LogFileInfo { name: Decree::ZERO, votes, len: 512 }],
    }
}

pub(super) fn origin(member: u64) -> Origin {
    Origin {
        connection: ConnectionId(member),
        direction: Direction::Inbound,
        address: SocketAddr::new(ip(member).into(), 50000),
    }
}

/// One engine. By default its log is durable at once, and its application executes at once and consents to
/// everything.
pub(super) struct TestReplica {
    pub(super) engine: Engine,
    pub(super) now: Instant,
    me: u64,
    /// Events that come first in the next turn.
    pub(super) queued: Vec<Event>,
    /// What the turns have returned beside their effects.
    pub(super) output: Output,
    pub(super) may_lead: bool,
    pub(super) lead_cookie: Bytes,
    /// The messages that it has sent, after their log records are durable.
    pub(super) sent: Vec<(Destination, Message)>,
    pub(super) log: Vec<Record>,
    pub(super) applied: Vec<Apply>,
    pub(super) peers: Vec<u64>,
    pub(super) disconnected: Vec<ConnectionId>,
    pub(super) fetches: VecDeque<Effect>,
    pub(super) stopped: Option<StopReason>,
    pub(super) bootstraps: Vec<(u64, BootstrapResult)>,
    outbox: Outbox,
    appended: AppendSeq,
    /// Appends become durable only when [`TestReplica::sync`] is called.
    pub(super) hold_disk: bool,
    /// The answer of AcceptMessageFromReplica.
    pub(super) accept: bool,
    /// Whether writing the first member set succeeds.
    pub(super) writes_members: bool,
    /// Passed decrees are executed only when [`TestReplica::execute`] is called.
    pub(super) hold_execution: bool,
    pub(super) reports: Vec<Report>,
    pub(super) cleanups: Vec<Decree>,
    pub(super) new_logs: Vec<Decree>,
    /// The defunct configuration numbers to record, each with the append that it has to wait for.
    pub(super) defunct: Vec<(u32, Option<AppendSeq>)>,
}

impl TestReplica {
    pub(super) fn new(settings: Parameters, disk: impl Into<Restart>, seed: u64) -> TestReplica {
        let now = Instant(1_000_000_000);
        let me = settings.member.as_number().unwrap();
        let engine = Engine::open(settings, disk.into(), seed, now);
        let mut replica = TestReplica {
            engine,
            now,
            me,
            queued: Vec::new(),
            output: Output::default(),
            may_lead: true,
            lead_cookie: Bytes::new(),
            sent: Vec::new(),
            log: Vec::new(),
            applied: Vec::new(),
            peers: Vec::new(),
            disconnected: Vec::new(),
            fetches: VecDeque::new(),
            stopped: None,
            bootstraps: Vec::new(),
            outbox: Outbox::default(),
            appended: AppendSeq(0),
            hold_disk: false,
            accept: true,
            writes_members: true,
            hold_execution: false,
            reports: Vec::new(),
            cleanups: Vec::new(),
            new_logs: Vec::new(),
            defunct: Vec::new(),
        };
        replica.give(vec![]);
        replica
    }

    /// Member 1 of three, as a secondary that has accepted a vote at `accepted` and promised `promised`.
    pub(super) fn secondary(accepted: Position, promised: Ballot) -> TestReplica {
        TestReplica::secondary_with(settings(1), accepted, promised)
    }

    pub(super) fn secondary_with(settings: Parameters, accepted: Position, promised: Ballot) -> TestReplica {
        let set = configuration([1, 2, 3]);
        let mut replica = TestReplica::new(settings, recovered(&set, accepted, promised), 1);
        // A status round with a recent answer: no member is ahead, and no election is due.
        let query = replica.engine.status().accepted;
        replica.receive(2, status_response(accepted, query, 2, 0));
        assert_eq!(replica.engine.role(), crate::engine::Role::Secondary);
        replica.sent.clear();
        replica
    }

    pub(super) fn receive(&mut self, from: u64, message: Message) {
        self.give(vec![Event::Message { from: origin(from), message }]);
    }

    pub(super) fn receive_all(&mut self, messages: Vec<(u64, Message)>) {
        let input = |(from, message)| Event::Message { from: origin(from), message };
        self.give(messages.into_iter().map(input).collect());
    }

    pub(super) fn command(&mut self, command: Command) {
        self.give(vec![Event::Command(command)]);
    }

    pub(super) fn replicate(&mut self, token: u64, request: &'static str) {
        let payload = Bytes::from_static(request.as_bytes());
        let token = RequestToken(token);
        self.command(Command::Replicate(vec![Request {
            payload,
            token,
            exclusive: false,
            last_decree: false,
        }]));
    }

    /// Starts a transfer of votes from member 2. Returns it with its request.
    pub(super) fn start_learning(&mut self, log: LogRange) -> (FetchId, Message) {
        self.engine.start_learning(Source {
            member: id(2),
            learn_address: SocketAddr::new(ip(2).into(), 20001),
            log,
        });
        let mut effects = Vec::new();
        self.engine.out.swap(&mut effects);
        let Some(Effect::Fetch { fetch, request, .. }) = effects.pop() else { panic!("it learns") };
        (fetch, request)
    }

    pub(super) fn place_of(&self, vote: &Vote) -> Place {
        self.engine.window.place_of(&self.engine.cx, vote)
    }

    pub(super) fn is_ahead(&self, other: &Newest) -> bool {
        self.engine.window.is_ahead(&self.engine.cx, other)
    }

    /// Makes all appends durable.
    pub(super) fn sync(&mut self) {
        self.sent.extend(self.outbox.appended(self.appended));
        self.give(vec![Event::Appended { through: self.appended }]);
    }

    /// Reports everything up to `decree` as executed.
    pub(super) fn execute(&mut self, decree: u64, save_state: bool) {
        self.give(vec![Event::Executed { decree: Decree(decree), save_state }]);
    }

    /// Member 1 of three, as primary with ballot 4.1. It has proposed decree 5 again.
    pub(super) fn primary(adjust: impl FnOnce(&mut Parameters)) -> TestReplica {
        let mut settings = settings(1);
        adjust(&mut settings);
        let mut replica = TestReplica::secondary_with(settings, at(5, 3, 2), ballot(3, 2));
        replica.become_primary();
        replica.sent.clear();
        replica
    }

    /// Makes it win an election: a forced status round, one promise, one vote answer.
    pub(super) fn become_primary(&mut self) {
        self.command(Command::AttemptPromotion);
        let held = self.engine.status().accepted;
        self.receive(2, status_response(held, held, 2, 0));
        assert_eq!(self.engine.role(), crate::engine::Role::Preparing);
        let own = self.engine.status().promised;
        self.receive(2, promise(Position::new(held.decree, own), 2, vote(held, 9, "held")));
        self.receive(2, Message::VoteAccepted(header(Position::new(held.decree, own), 2)));
        assert!(self.engine.is_primary());
    }

    /// Lets time pass up to `by`, with a turn at every deadline.
    pub(super) fn wait(&mut self, by: Duration) {
        let end = self.now + by;
        if !self.queued.is_empty() {
            self.give(vec![]);
        }
        while let Some(due) = self.engine.deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.give(vec![]);
        }
        self.now = end;
        self.give(vec![]);
    }

    pub(super) fn give(&mut self, inputs: Vec<Event>) {
        let mut inputs: Vec<Event> = self.queued.drain(..).chain(inputs).collect();
        for turn in 0.. {
            assert!(turn < 100, "the engine comes to rest");
            self.engine.handle(self.now, std::mem::take(&mut inputs), &mut self.output);
            for effect in std::mem::take(&mut self.output.effects) {
                self.perform(effect, &mut inputs);
            }
            let pending = self.engine.deadline().is_some_and(|due| due <= self.now);
            if inputs.is_empty() && !pending {
                return;
            }
        }
    }

    fn perform(&mut self, effect: Effect, inputs: &mut Vec<Event>) {
        match effect {
            Effect::Append { seq, record, new_log } => {
                self.new_logs.extend(new_log);
                self.log.push(record);
                self.appended = seq;
                if !self.hold_disk {
                    inputs.push(Event::Appended { through: seq });
                    self.sent.extend(self.outbox.appended(seq));
                }
            }
            Effect::Send { to, message, after } => self.sent.extend(self.outbox.submit(to, message, after)),
            Effect::Disconnect(connection) => self.disconnected.push(connection),
            Effect::Ask { question, ask } => {
                let answer = match ask {
                    Question::CanBecomePrimary => {
                        Answer::MayLead(self.may_lead.then(|| self.lead_cookie.clone()))
                    }
                    Question::AcceptMessage { .. } => Answer::Accept(self.accept),
                };
                inputs.push(Event::Answered { question, answer });
            }
            Effect::Apply(apply) => {
                if let Apply::Execute { vote, .. } = &apply
                    && !self.hold_execution
                {
                    inputs.push(Event::Executed { decree: vote.decree(), save_state: false });
                }
                self.applied.push(apply);
            }
            fetch @ Effect::Fetch { .. } => self.fetches.push_back(fetch),
            Effect::Stop(reason) => self.stopped = Some(reason),
            Effect::PersistMembers(request) => {
                let members = request.configuration.members;
                inputs.push(Event::MembersPersisted { members, written: self.writes_members });
            }
            Effect::BootstrapEnded { token, result } => self.bootstraps.push((token.0, result)),
            Effect::Peers(configuration) => {
                let others = configuration.members.nodes.iter().map(|node| node.id.as_number().unwrap());
                self.peers = others.filter(|other| *other != self.me).collect();
            }
            Effect::CleanUp { serve_from } => self.cleanups.push(serve_from),
            Effect::Report(report) => self.reports.push(report),
            Effect::PersistDefunct { through, after } => self.defunct.push((through, after)),
            Effect::CancelFetch(_) | Effect::Voted { .. } => {}
        }
    }

    /// What was sent since the last call, in short form.
    pub(super) fn sent_messages(&mut self) -> Vec<String> {
        std::mem::take(&mut self.sent).iter().map(|(to, message)| describe(to, message)).collect()
    }

    /// The tokens that have ended, and how.
    pub(super) fn ended(&self) -> Vec<(u64, Option<AbortReason>)> {
        let mut ended = Vec::new();
        for apply in &self.applied {
            match apply {
                Apply::Execute { tokens, .. } => {
                    let own = tokens.iter().filter(|token| **token != RequestToken::OTHER);
                    ended.extend(own.map(|token| (token.0, None)));
                }
                Apply::Abort { token, reason } => ended.push((token.0, Some(*reason))),
                _ => {}
            }
        }
        ended
    }
}

fn describe(to: &Destination, message: &Message) -> String {
    let to = match to {
        Destination::AllPeers => "all".to_owned(),
        Destination::Peer(member) => format!("peer {member}"),
        Destination::Connection(connection) => format!("{}", connection.0),
    };
    if message.kind() == crate::wire::Kind::Successor {
        return format!("{to}: Successor");
    }
    format!("{to}: {:?} {}", message.id(), message.header().position())
}

pub(super) fn promise(position: Position, member: u64, vote: Vote) -> Message {
    Message::PrepareAccepted(PrepareAccepted { header: header(position, member), vote })
}

pub(super) fn status_response(position: Position, query: Position, member: u64, min: u64) -> Message {
    Message::StatusResponse(crate::wire::StatusResponse {
        header: header(position, member),
        query,
        last_received_ago: 0,
        log: crate::wire::LogRange { min_decree_in_log: Decree(min), ..Default::default() },
        max_ballot: position.ballot,
        state: 2,
    })
}

/// A link that works.
pub(super) fn link(member: u64, last_send: Option<Instant>) -> PeerLink {
    let (ip, member) = (ip(member).into(), id(member));
    PeerLink { ip, learn_port: 20001, member, connected: true, unsent: 0, last_send }
}
