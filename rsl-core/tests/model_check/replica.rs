//! One replica of the model: a driver for the production engine and outbox.
//!
//! An engine cannot be cloned. So a replica records how it started and what it was told, and a copy is made by replaying that.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rsl_core::engine::{
    Answer, AppendSeq, Apply, ChangeToken, Command, ConnectionId, Destination, Direction, Effect, Engine,
    FetchId, FetchKind, FetchOutcome, Input, Notice, Options, Origin, Outbox, Output, PeerLink, Question,
    Request, RequestToken, Role, Settings,
};
use rsl_core::format::{Progress, Record};
use rsl_core::types::{Decree, Instant, MemberId, MemberSet, Node, Position, ProtocolVersion};
use rsl_core::wire::{Header, Message, StatusResponse};

use super::facts::Facts;
use super::store::{Files, Found, Store};

/// A rule that is weakened, to see that the checker can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weakness {
    None,
    /// Messages leave before what they speak of is durable.
    NoGate,
    /// A restart forgets promises.
    ForgetsPromises,
    /// A primary counts a peer that has not answered: one vote is a majority.
    QuorumOfOne,
    /// A vote below the promise is acknowledged.
    AcceptsBelowPromise,
    /// A replica that has lost its disk votes at once.
    VotesWhenEmpty,
    /// No replica stands for election.
    NeverLeads,
}

/// What a replica is told.
#[derive(Clone, Debug)]
pub(crate) enum Told {
    Message {
        from: u64,
        message: Box<Message>,
    },
    /// Everything appended is durable.
    Synced,
    /// The time is this.
    Time(Instant),
    Promote,
    Request(u64),
    /// The answer of a member that the next change adds.
    Introduce(Box<StatusResponse>),
    Change(Vec<u64>),
    /// The next executed decree asks for a checkpoint.
    Save,
    /// All records of the pending transfer.
    Fetched(Vec<Record>),
    /// The checkpoint of the pending transfer.
    Copied(Vec<u8>),
    Weaken(Weakness),
}

/// What a restart finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Remains {
    /// All that was appended.
    Appended,
    /// All that was synced.
    Synced,
    /// All files but the logs.
    NoLogs,
    Nothing,
}

pub(crate) fn id(number: u64) -> MemberId {
    MemberId::from_number(number)
}

fn number(member: MemberId) -> u64 {
    member.as_number().unwrap()
}

fn ip(member: u64) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(member).unwrap())
}

pub(crate) fn members(numbers: impl IntoIterator<Item = u64>) -> Arc<MemberSet> {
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

fn settings(member: u64) -> Settings {
    let second = Duration::from_secs(1);
    Settings {
        member: id(member),
        learn_port: 20001,
        version: ProtocolVersion::V6,
        new_leader_grace_period: second * 15,
        heartbeat_interval: second * 2,
        election_delay: second * 10,
        election_randomize_percent: 0,
        max_election_randomize: second,
        initialize_retry_interval: second,
        prepare_retry_interval: second,
        vote_retry_interval: second * 3,
        receive_timeout: second * 5,
        vote_max_outstanding_interval: second * 480,
        checkpoint_query_interval: second * 5,
        join_messages_interval: second,
        max_checkpoint_interval: Duration::ZERO,
        max_log_len: 1 << 30,
        log_len_randomize_percent: 0,
        max_cache_len: 50 << 20,
        max_vote_len: 100 << 20,
        promote_while_catching_up: false,
        remote_bootstrap: true,
        use_global_accept_flag: true,
    }
}

/// How a run of a replica begins.
#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) member: u64,
    /// The set that a founder is started with.
    pub(crate) first: Option<Arc<MemberSet>>,
    /// As primary it activates version 7.
    pub(crate) pipelining: bool,
    pub(crate) weakness: Weakness,
    pub(crate) now: Instant,
    /// The number of earlier runs.
    pub(crate) runs: u64,
    pub(crate) files: Files,
    pub(crate) facts: Facts,
}

/// All that a run of a replica depends on.
#[derive(Clone)]
pub(crate) struct Script {
    start: Arc<Start>,
    told: Vec<Told>,
}

impl Script {
    pub(crate) fn start(&self) -> Start {
        Start::clone(&self.start)
    }

    pub(crate) fn replay(&self) -> Replica {
        let mut replica = Replica::start(Arc::clone(&self.start));
        self.told.iter().for_each(|told| replica.tell(told.clone()));
        replica.sent.clear();
        replica
    }
}

/// The newest status queries that have left, by receiver and sender. An inquiry names no sender, so it comes first.
pub(crate) type Queries = BTreeMap<(u64, MemberId), Message>;

/// A transfer that waits for its source.
#[derive(Debug)]
pub(crate) struct Fetch {
    id: FetchId,
    pub(crate) source: u64,
    decree: Decree,
    kind: FetchKind,
}

/// An append that is not durable.
#[derive(Debug)]
struct Append {
    record: Record,
    new_log: Option<Decree>,
    /// This replica has proposed it.
    is_own: bool,
}

/// A running replica.
pub(crate) struct Replica {
    pub(crate) member: u64,
    pub(crate) script: Script,
    pub(crate) engine: Engine,
    pub(crate) facts: Facts,
    pub(crate) queries: Queries,
    pub(crate) fetch: Option<Fetch>,
    /// Messages that have left and were not taken yet, with their receivers.
    pub(crate) sent: Vec<(u64, Message)>,
    /// The engine has ended, and wants a restart.
    pub(crate) has_stopped: bool,
    weakness: Weakness,
    now: Instant,
    store: Store,
    outbox: Outbox,
    peers: Vec<u64>,
    appended: AppendSeq,
    unsynced: Vec<Append>,
    /// The contents of `defunct.txt` and `progress.dat` that wait for the unsynced appends.
    defunct: Option<u32>,
    progress: Option<Progress>,
    return_mark: Option<Position>,
    saves: bool,
}

impl Replica {
    pub(crate) fn start(start: Arc<Start>) -> Replica {
        let Start { member, weakness, now, .. } = *start;
        let mut facts = start.facts.clone();
        let (store, found) = Store::open(id(member), start.first.clone(), &start.files, &mut facts);
        let Found { mut recovered, unpassed } = found;
        if weakness == Weakness::ForgetsPromises {
            recovered.promised = recovered.accepted.ballot();
        }
        if weakness == Weakness::VotesWhenEmpty {
            // As if there had been records.
            recovered.relearn = None;
            recovered.logs.iter_mut().for_each(|log| log.len = log.len.max(512));
        }
        facts.starts(&recovered);
        let mut options = Options::default();
        (options.votes, options.progress) = (unpassed, store.directory.progress().unwrap());
        let mut engine = Engine::start(settings(member), recovered, options, start.runs * 10 + member, now);
        engine.notice(Notice::MayPipeline(start.pipelining));
        let mut replica = Replica {
            member,
            script: Script { start, told: Vec::new() },
            return_mark: engine.return_mark(),
            engine,
            facts,
            queries: Queries::new(),
            fetch: None,
            sent: Vec::new(),
            has_stopped: false,
            weakness,
            now,
            store,
            outbox: Outbox::default(),
            peers: Vec::new(),
            appended: AppendSeq(0),
            unsynced: Vec::new(),
            defunct: None,
            progress: None,
            saves: false,
        };
        replica.turns(Vec::new());
        replica
    }

    /// Ends this run. Gives the beginning of the next one.
    pub(crate) fn crash(mut self, remains: Remains) -> Start {
        if remains == Remains::Appended {
            self.write_log();
        }
        let mut files = self.store.files();
        if remains >= Remains::NoLogs {
            files.retain(|path, _| remains == Remains::NoLogs && path.extension() != Some("log".as_ref()));
            self.facts.loses_history(id(self.member));
        }
        let Replica { member, weakness, now, facts, script: Script { start, .. }, .. } = self;
        let (first, pipelining, runs) = (start.first.clone(), start.pipelining, start.runs + 1);
        Start { member, first, pipelining, weakness, now, runs, files, facts }
    }

    pub(crate) const fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// The hash of everything that decides what it does next, and of the observer's notes. It leaves out the engine's random
    /// generator: while time stands still, that only chooses among equal sources to learn from.
    pub(crate) fn key(&self) -> u64 {
        let Replica { member, engine, facts, queries, fetch, outbox, unsynced, defunct, saves, .. } = self;
        let engine = format!("{engine:?}");
        let (before, chance) = engine.split_once("prng: Prng(").expect("an engine has a generator");
        let (_, after) = chance.split_once(')').expect("it ends");
        let rest = format!(
            "{facts:?}{queries:?}{fetch:?}{outbox:?}{unsynced:?}{:?}",
            (self.weakness, self.progress)
        );
        let mut hasher = DefaultHasher::new();
        (member, before, after, rest, defunct, saves, self.store.files()).hash(&mut hasher);
        hasher.finish()
    }

    /// What this replica sends for a transfer of another one.
    pub(crate) fn serve(&self, fetch: &Fetch) -> Told {
        match fetch.kind {
            FetchKind::Votes => Told::Fetched(self.store.records_from(fetch.decree)),
            FetchKind::Checkpoint { .. } => Told::Copied(self.store.checkpoint(fetch.decree)),
        }
    }

    /// What a primary hears at the learn port of this replica before it adds it to the set.
    pub(crate) fn introduction(mut self) -> Told {
        let (connection, address) = (ConnectionId(0), SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        let from = Origin { connection, direction: Direction::Learn, address };
        self.turns(vec![Input::Message {
            from,
            message: Engine::question_for_newcomers(ProtocolVersion::V6),
        }]);
        match self.sent.pop() {
            Some((0, Message::StatusResponse(answer))) => Told::Introduce(Box::new(answer)),
            other => panic!("no answer at the learn port: {other:?}"),
        }
    }

    /// Tells it one thing and performs its effects, until it rests. A panic is a broken rule.
    pub(crate) fn tell(&mut self, told: Told) {
        self.script.told.push(told.clone());
        let done = catch_unwind(AssertUnwindSafe(|| {
            let inputs = self.inputs(told);
            self.turns(inputs);
        }));
        if let Err(panic) = done {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            self.facts.breaks(format!("panic: {}", text.unwrap_or_default()));
        }
    }

    fn inputs(&mut self, told: Told) -> Vec<Input> {
        match told {
            Told::Message { from, message } => {
                self.acknowledge_anyway(from, &message);
                vec![arrival(from, *message)]
            }
            Told::Synced => {
                self.write_log();
                for (to, message) in self.outbox.appended(self.appended) {
                    self.leave(to, message);
                }
                vec![Input::Appended { through: self.appended }]
            }
            Told::Time(now) => {
                self.now = now;
                vec![Input::Links(self.peers.iter().copied().map(link).collect())]
            }
            Told::Promote => vec![Input::Command(Command::AttemptPromotion)],
            Told::Request(value) => {
                let (payload, token) = (Bytes::from(format!("request {value}")), RequestToken(value));
                let request = Request { payload, token, exclusive: false, last_decree: false };
                vec![Input::Command(Command::Replicate(vec![request]))]
            }
            Told::Introduce(answer) => {
                self.engine.notice(Notice::Newcomer(&answer));
                Vec::new()
            }
            Told::Change(set) => {
                let token = ChangeToken(1000 + self.script.told.len() as u64);
                vec![Input::Command(Command::ChangeConfiguration { members: members(set), token })]
            }
            Told::Save => {
                self.saves = true;
                Vec::new()
            }
            Told::Fetched(records) => {
                let fetch = self.fetch.take().expect("a transfer is pending").id;
                let outcome = FetchOutcome::VotesEnded { empty: records.is_empty() };
                vec![Input::Fetched { fetch, records }, Input::FetchEnded { fetch, outcome }]
            }
            Told::Copied(bytes) => {
                let fetch = self.fetch.take().expect("a transfer is pending");
                vec![Input::FetchEnded { fetch: fetch.id, outcome: self.store.copy(fetch.kind, &bytes) }]
            }
            Told::Weaken(weakness) => {
                self.weakness = weakness;
                Vec::new()
            }
        }
    }

    fn write_log(&mut self) {
        for Append { record, new_log, is_own } in std::mem::take(&mut self.unsynced) {
            self.store.log.append(&record, new_log).unwrap();
            self.facts.logs(&record);
            if let (Record::Vote(vote), true) = (&record, is_own) {
                self.facts.acknowledges(vote);
            }
        }
        self.store.log.flush().unwrap();
        if let Some(number) = self.defunct.take() {
            self.store.directory.write_defunct(number).unwrap();
        }
        if let Some(progress) = self.progress.take() {
            self.store.directory.keep_progress(&progress).unwrap();
        }
    }

    fn turns(&mut self, mut inputs: Vec<Input>) {
        for _ in 0..100 {
            let mut output = Output::default();
            self.engine.step(self.now, std::mem::take(&mut inputs), &mut output);
            if self.return_mark != self.engine.return_mark() {
                self.return_mark = self.engine.return_mark();
                self.store.directory.keep_return_mark(self.return_mark).unwrap();
            }
            for effect in output.effects {
                self.perform(effect, &mut inputs);
            }
            self.progress = output.progress.or(self.progress);
            if self.defunct.is_some() && !self.has_unsynced() {
                self.write_log();
            }
            self.facts.has_status(&self.engine.status());
            if inputs.is_empty() && self.engine.deadline().is_none_or(|due| due > self.now) {
                return;
            }
        }
        self.facts.breaks("the engine does not come to rest".to_owned());
    }

    fn perform(&mut self, effect: Effect, inputs: &mut Vec<Input>) {
        match effect {
            Effect::Append { seq, record, new_log } => {
                self.appended = seq;
                // A member that has lost its logs learns its own earlier votes.
                let is_own = record.position().ballot.member == id(self.member)
                    && self.engine.role() != Role::Initializing;
                if let (Weakness::QuorumOfOne, Record::Vote(vote), true) = (self.weakness, &record, is_own) {
                    let peer = self.peers[0];
                    inputs.push(arrival(peer, acknowledgement(peer, vote.header())));
                }
                self.unsynced.push(Append { record, new_log, is_own });
            }
            Effect::Send { to, message, after } => {
                let after = after.filter(|_| self.weakness != Weakness::NoGate);
                if let Some((to, message)) = self.outbox.submit(to, message, after) {
                    self.leave(to, message);
                }
            }
            Effect::Peers(configuration) => {
                let others = configuration.members.nodes.iter().map(|node| number(node.id));
                self.peers = others.filter(|other| *other != self.member).collect();
            }
            Effect::Ask { question, ask: Question::CanBecomePrimary } => {
                let cookie = (self.weakness != Weakness::NeverLeads).then(Bytes::new);
                inputs.push(Input::Answered { question, answer: Answer::MayLead(cookie) });
            }
            Effect::Apply(apply) => self.apply(apply, inputs),
            Effect::Fetch { fetch, from, request, kind } => {
                let (source, decree) = (u64::from(from.ip().octets()[3]), request.header().decree);
                self.fetch = Some(Fetch { id: fetch, source, decree, kind });
            }
            Effect::CancelFetch(fetch) => drop(self.fetch.take_if(|pending| pending.id == fetch)),
            Effect::PersistMembers(request) => {
                self.store.save(id(self.member), &request, false);
                inputs
                    .push(Input::MembersPersisted { members: request.configuration.members, written: true });
            }
            Effect::PersistDefunct { through, .. } => self.defunct = Some(through),
            Effect::CleanUp { serve_from } => self.store.log.index().trim(serve_from),
            Effect::Stop(_) => self.has_stopped = true,
            Effect::Ask { .. }
            | Effect::Disconnect(_)
            | Effect::BootstrapEnded { .. }
            | Effect::Voted { .. }
            | Effect::Report(_) => {}
        }
    }

    fn apply(&mut self, apply: Apply, inputs: &mut Vec<Input>) {
        match apply {
            Apply::Execute { vote, tokens, change } => {
                self.facts.executes(&vote);
                let tokens = tokens.iter().map(|token| token.0).chain(change.map(|token| token.0));
                tokens.for_each(|token| self.facts.returns_token(token));
                inputs.push(Input::Executed {
                    decree: vote.decree(),
                    save_state: std::mem::take(&mut self.saves),
                });
            }
            Apply::Abort { token, .. } => self.facts.returns_token(token.0),
            Apply::AbortChange { token, .. } => self.facts.returns_token(token.0),
            Apply::Save(request) => {
                inputs.push(Input::Saved(self.store.save(id(self.member), &request, true)))
            }
            _ => {}
        }
    }

    fn leave(&mut self, to: Destination, message: Message) {
        // Through real bytes.
        let message = Message::decode(&message.encode().unwrap()).unwrap();
        self.facts.sends(id(self.member), &message);
        let receivers = match to {
            Destination::AllPeers => self.peers.clone(),
            Destination::Peer(peer) => vec![number(peer)],
            Destination::Connection(connection) => vec![connection.0],
        };
        for receiver in receivers {
            if let Message::StatusQuery(query) = &message {
                self.queries.insert((receiver, query.member), message.clone());
            }
            self.sent.push((receiver, message.clone()));
        }
    }

    /// [`Weakness::AcceptsBelowPromise`]: acknowledges what the engine refuses.
    fn acknowledge_anyway(&mut self, from: u64, message: &Message) {
        let (Weakness::AcceptsBelowPromise, Message::Vote(vote)) = (self.weakness, message) else { return };
        let status = self.engine.status();
        if vote.ballot() < status.promised && vote.header().configuration == status.configuration {
            self.facts.counts_as_acknowledged(vote);
            self.sent.push((from, acknowledgement(self.member, vote.header())));
        }
    }
}

fn arrival(from: u64, message: Message) -> Input {
    let (connection, address) = (ConnectionId(from), SocketAddrV4::new(ip(from), 50000));
    Input::Message { from: Origin { connection, direction: Direction::Inbound, address }, message }
}

fn acknowledgement(member: u64, vote: &Header) -> Message {
    Message::VoteAccepted(Header { member: id(member), checksum: 0, ..*vote })
}

fn link(peer: u64) -> PeerLink {
    PeerLink {
        ip: ip(peer),
        learn_port: 20001,
        member: id(peer),
        connected: true,
        unsent: 0,
        last_send: None,
    }
}
