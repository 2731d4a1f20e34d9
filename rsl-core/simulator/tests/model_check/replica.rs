//! One replica of the model: a driver that performs the actions of the production node.
//!
//! A node cannot be cloned. So a replica records how it started and what it was told, and a copy is made by
//! replaying that.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rsl_core_node::files::check_directory;
use rsl_core_node::{
    Action, Appended, Batch, CallbackLock, Cookie, Due, Environment, Executor, Grouping, NodeEvent,
    NodeState, Observation, ReplicaNode, RequestQueue,
};
use rsl_core_protocol::engine::{
    Answer, ChangeToken, Command, ConnectionId, Destination, Direction, Engine, Event, Fate, FetchId,
    FetchKind, FetchOutcome, Origin, PeerLink, Probe, Question, Request, RequestToken, Role, Write,
};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Decree, Instant, MemberId, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::{Announcement, Kind, Message, Vote};

use super::application::Application;
use super::facts::{Facts, payload};
use super::settings::{Features, LEASE, MOMENT, id, ip, members, number};
use super::store::{self, Contents, Store};
use super::weakness::{Weakness, acknowledgement};

/// A message with its sender and receiver.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) message: Message,
    pub(crate) announcement: Option<Announcement>,
}

impl Packet {
    /// Whether it is a question of a status round.
    pub(crate) fn is_query(&self) -> bool {
        matches!(self.message.kind(), Kind::StatusQuery | Kind::Inquiry)
    }

    /// Whether it is such a question, or the answer.
    pub(crate) fn is_status(&self) -> bool {
        self.is_query() || matches!(self.message, Message::StatusResponse(_))
    }
}

/// What a replica is told.
#[derive(Clone, Debug)]
pub(crate) enum Told {
    Packet(Arc<Packet>),
    /// The connection to this member has closed.
    Closed(u64),
    /// Everything appended is durable.
    Synced,
    /// The time is this.
    Time(Instant),
    Promote,
    /// A request enters the request queue. Its number is also its cookie.
    Submit(u64),
    /// A request reaches the engine. The checker chooses that moment in place of the batch delay, which needs
    /// a running clock.
    Request(u64),
    /// A request for whichever member is primary.
    Forward(u64),
    /// The answer of a member that the change to this set adds.
    Introduce(Vec<u64>, Box<Probe>),
    Change(Vec<u64>),
    /// The next executed request asks for a checkpoint.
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

/// How a run of a replica begins.
#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) member: u64,
    /// The set that a founder is started with.
    pub(crate) first: Option<Arc<MemberSet>>,
    pub(crate) features: Features,
    pub(crate) weakness: Weakness,
    pub(crate) now: Instant,
    /// The number of earlier runs.
    pub(crate) runs: u64,
    pub(crate) files: Contents,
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

/// The newest status queries that have left, by receiver and sender. An inquiry names no sender, so it comes
/// first.
pub(crate) type Queries = BTreeMap<(u64, MemberId), Packet>;

/// A transfer that waits for its source.
#[derive(Debug)]
pub(crate) struct Fetch {
    id: FetchId,
    pub(crate) source: u64,
    decree: Decree,
    kind: FetchKind,
}

/// A running replica.
pub(crate) struct Replica {
    pub(crate) member: u64,
    pub(crate) script: Script,
    pub(crate) node: ReplicaNode,
    pub(crate) facts: Facts,
    pub(crate) queries: Queries,
    pub(crate) fetch: Option<Fetch>,
    /// Packets that have left and were not taken yet.
    pub(crate) sent: Vec<Packet>,
    /// The node has ended, and wants a restart.
    pub(crate) has_stopped: bool,
    pub(crate) now: Instant,
    weakness: Weakness,
    state: Arc<NodeState>,
    store: Store,
    peers: Vec<u64>,
    announcement: Option<Announcement>,
    /// The events for the next turn.
    mailbox: Vec<NodeEvent>,
    /// The batches that are not durable, and the votes in them that this replica has proposed.
    unsynced: Vec<Batch>,
    proposed: Vec<Vote>,
    saves: Cell<bool>,
}

impl Replica {
    pub(crate) fn start(start: Arc<Start>) -> Replica {
        let Start { member, weakness, now, runs, .. } = *start;
        let (mut facts, saves, settings) =
            (start.facts.clone(), Cell::new(false), start.features.settings(member));
        let request_queue = RequestQueue::new(u64::MAX, settings.engine.max_vote_len);
        let state = Arc::new(NodeState::new(request_queue, u64::MAX, CallbackLock::default()));
        let (host, mut random) = (Application::new(&mut facts, &saves), || runs * 10 + member);
        let executor = Executor { state: &state, host: &host, driver: &host };
        let (disk, mut started) =
            store::open(member, start.first.as_deref(), &start.files, executor, &mut random);
        let mailbox = host.into_events().into_iter().map(NodeEvent::Engine).collect();
        weakness.alter_start(&mut started.recovered);
        facts.starts(&started.recovered);
        let opened_at = if weakness == Weakness::ForgetsLeases { now - LEASE } else { now };
        let mut actions = Vec::new();
        let node = ReplicaNode::new(settings, &state, &mut started, &mut random, opened_at, &mut actions);
        let mut replica = Replica {
            member,
            script: Script { start, told: Vec::new() },
            node,
            facts,
            queries: Queries::new(),
            fetch: None,
            sent: Vec::new(),
            has_stopped: false,
            now,
            weakness,
            state,
            store: Store { disk, files: started.files, log: started.log },
            peers: Vec::new(),
            announcement: None,
            mailbox,
            unsynced: Vec::new(),
            proposed: Vec::new(),
            saves,
        };
        actions.into_iter().for_each(|action| replica.perform(action));
        replica.turns();
        replica
    }

    /// Ends this run. Gives the beginning of the next one.
    pub(crate) fn crash(mut self, remains: Remains) -> Start {
        if remains == Remains::Appended {
            self.write_log();
        }
        let mut files = self.store.contents();
        if remains >= Remains::NoLogs {
            files.retain(|path, _| remains == Remains::NoLogs && path.extension() != Some("log".as_ref()));
            self.facts.loses_history(id(self.member));
        }
        let Replica { member, weakness, now, facts, script: Script { start, .. }, .. } = self;
        let (first, features, runs) = (start.first.clone(), start.features, start.runs + 1);
        Start { member, first, features, weakness, now, runs, files, facts }
    }

    pub(crate) const fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty()
    }

    pub(crate) const fn engine(&self) -> &Engine {
        self.node.core()
    }

    /// The decree that a reader waits for, if the node has published a lease that holds by its clock.
    pub(crate) fn leased(&self) -> Option<Decree> {
        let progress = &self.state.progress;
        progress.lease().filter(|until| self.now < *until).map(|_| progress.passed())
    }

    /// The hash of everything that decides what it does next, and of the observer's notes. It leaves out the
    /// engine's random generator, which chooses among equal sources to learn from and the pause of a refused
    /// candidate, and what the node keeps for its readiness and its log lines.
    pub(crate) fn key(&self) -> u64 {
        let Replica { member, node, facts, queries, fetch, unsynced, proposed, weakness, .. } = self;
        let node = format!("{node:?}");
        let cut = "a node prints this field";
        let (before, rest) = node.split_once("prng: Prng(").expect(cut);
        let (rest, after) = rest.split_once(')').expect(cut).1.rsplit_once("excluded_since").expect(cut);
        let (between, _) = rest.rsplit_once("lag: Lag {").expect(cut);
        let text = (before, between, after, format!("{facts:?}{queries:?}{fetch:?}{unsynced:?}{weakness:?}"));
        let mut hasher = DefaultHasher::new();
        (member, text, proposed.len(), self.saves.get(), self.store.contents()).hash(&mut hasher);
        hasher.finish()
    }

    /// What this replica sends for a transfer of another one.
    pub(crate) fn serve(&self, fetch: &Fetch) -> Told {
        match fetch.kind {
            FetchKind::Votes => Told::Fetched(self.store.records_from(fetch.decree)),
            FetchKind::Checkpoint { .. } => Told::Copied(self.store.checkpoint(fetch.decree)),
        }
    }

    /// What a primary hears at the learn port of this replica before it changes to `set`.
    pub(crate) fn introduction(mut self, set: &[u64]) -> Told {
        let (connection, address) = (ConnectionId(0), SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0));
        let from = Origin { connection, direction: Direction::Learn, address };
        self.post(Event::Message { from, message: Engine::question_for_newcomers(ProtocolVersion::V6) });
        self.turns();
        match self.sent.pop() {
            Some(Packet { from, to: 0, message: Message::StatusResponse(answer), announcement }) => {
                Told::Introduce(set.to_vec(), Box::new((id(from), Some((answer, announcement)))))
            }
            other => panic!("no answer at the learn port: {other:?}"),
        }
    }

    /// Tells it one thing and performs its actions, until it rests. A panic is a broken rule.
    pub(crate) fn tell(&mut self, told: Told) {
        self.script.told.push(told.clone());
        let done = catch_unwind(AssertUnwindSafe(|| {
            self.take(told);
            self.turns();
        }));
        if let Err(panic) = done {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            self.facts.breaks(format!("panic: {}", text.unwrap_or_default()));
        }
    }

    fn post(&mut self, event: Event) {
        self.mailbox.push(NodeEvent::Engine(event));
    }

    fn take(&mut self, told: Told) {
        match told {
            Told::Packet(packet) => self.arrive(Packet::clone(&packet)),
            Told::Closed(peer) => self.post(Event::Closed(id(peer))),
            Told::Synced => self.write_log(),
            Told::Time(now) => self.now = now,
            Told::Promote => self.post(Event::Command(Command::AttemptPromotion)),
            Told::Submit(value) => {
                self.state.request_queue.submit(payload(value), Cookie(value), Grouping::Batched).unwrap()
            }
            Told::Request(value) => {
                let (payload, token) = (payload(value), RequestToken(value));
                let request = Request { payload, token, exclusive: false, last_decree: false };
                self.post(Event::Command(Command::Replicate(vec![request])));
            }
            Told::Forward(value) => {
                let write = Write {
                    payload: payload(value),
                    token: RequestToken(value),
                    until: Some(self.now + MOMENT),
                };
                self.state.write(write, None).unwrap();
            }
            Told::Introduce(set, probe) => drop(self.node.introduce(&members(set), &[*probe])),
            Told::Change(set) => {
                let token = ChangeToken(1000 + u64::from(self.engine().status().configuration));
                self.post(Event::Command(Command::ChangeConfiguration { members: members(set), token }));
            }
            Told::Save => self.saves.set(true),
            Told::Fetched(records) => {
                let fetch = self.fetch.take().expect("a transfer is pending").id;
                let outcome = FetchOutcome::VotesEnded { empty: records.is_empty() };
                self.post(Event::Fetched { fetch, records });
                self.post(Event::FetchEnded { fetch, outcome });
            }
            Told::Copied(bytes) => {
                let fetch = self.fetch.take().expect("a transfer is pending");
                self.post(Event::FetchEnded {
                    fetch: fetch.id,
                    outcome: self.store.copy(fetch.kind, &bytes),
                });
            }
            Told::Weaken(weakness) => self.weakness = weakness,
        }
    }

    fn arrive(&mut self, Packet { from, mut message, announcement, .. }: Packet) {
        if self.weakness != Weakness::None {
            self.acknowledge_anyway(from, &message);
            self.weakness.alter_message(&mut message, &self.engine().status());
        }
        let (connection, address) = (ConnectionId(from), SocketAddr::new(ip(from).into(), 50000));
        let from = Origin { connection, direction: Direction::Inbound, address };
        self.mailbox.push(NodeEvent::Packet(from, message, announcement.map(Box::new)));
    }

    fn write_log(&mut self) {
        let (batches, proposed) = (mem::take(&mut self.unsynced), mem::take(&mut self.proposed));
        let syncs = self.weakness != Weakness::NoGate;
        if syncs {
            batches.iter().flat_map(|batch| &batch.records).for_each(|(record, _)| self.facts.logs(record));
            proposed.iter().for_each(|vote| self.facts.acknowledges(vote));
        }
        let Store { files, log, .. } = &mut self.store;
        let appended = Appended::new(files, log, batches).unwrap();
        if syncs {
            log.flush().unwrap();
        }
        self.mailbox.push(NodeEvent::Written(Ok(appended.finish(files, Duration::ZERO))));
    }

    fn turns(&mut self) {
        let mut actions = Vec::new();
        for _ in 0..100 {
            for event in mem::take(&mut self.mailbox) {
                self.node.handle(self.now, event, &mut actions);
                actions.drain(..).for_each(|action| self.perform(action));
            }
            if self.has_stopped {
                return;
            }
            self.node.turn(&mut Surroundings { now: self.now, peers: &self.peers }, &mut actions);
            self.node.check_invariants(self.now, &actions);
            actions.drain(..).for_each(|action| self.perform(action));
            self.facts.has_status(&self.node.core().status());
            if self.mailbox.is_empty() && self.node.deadline().is_none_or(|due| due > self.now) {
                return;
            }
        }
        self.facts.breaks("the node does not come to rest".to_owned());
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::CheckDirectory => self
                .mailbox
                .push(NodeEvent::DirectoryChecked(Some(check_directory(&self.store.files, &self.state)))),
            Action::StoreIdentity => {
                self.mailbox.push(NodeEvent::IdentityStored(self.store.files.write_identity()))
            }
            Action::Announce(identity) => self.announcement = Some(identity.0),
            Action::Peers(configuration) => {
                let others = configuration.members.nodes.iter().map(|node| number(node.id));
                self.peers = others.filter(|other| *other != self.member).collect();
            }
            Action::Send(to, message) => self.leave(to, &message),
            Action::Apply(work) => {
                self.state.order.lock().submit(&self.state, self.now, work);
                self.execute();
            }
            Action::GiveBack(mut writes) => {
                if self.weakness == Weakness::GivesBackSentRequests {
                    writes.iter_mut().for_each(|(_, fate)| *fate = Fate::NotTaken);
                }
                self.state.order.lock().give_back(writes);
                self.execute();
            }
            Action::Ask(question, ask) => {
                let answer = match ask {
                    Question::CanBecomePrimary => {
                        Answer::MayLead((self.weakness != Weakness::NeverLeads).then(Bytes::new))
                    }
                    Question::AcceptMessage { .. } => Answer::Accept(true),
                };
                self.post(Event::Answered { question, answer });
            }
            Action::Fetch(fetch, from, request, kind) => {
                let SocketAddr::V4(from) = from else { panic!("no member is at {from}") };
                let (source, decree) = (u64::from(from.ip().octets()[3]), request.header().decree);
                self.fetch = Some(Fetch { id: fetch, source, decree, kind });
            }
            Action::CancelFetch(fetch) => drop(self.fetch.take_if(|pending| pending.id == fetch)),
            Action::CleanUp => self.store.files.clean_up(),
            Action::Write { batch, .. } => self.append(batch),
            Action::Observe(Observation::Stranger(member)) => {
                self.facts.breaks(format!("V7-27: takes {member} for a stranger"));
            }
            Action::Stop(reason) => {
                self.has_stopped = true;
                let mut actions = Vec::new();
                self.node.end(self.now, &reason, &mut actions);
                actions.into_iter().for_each(|action| self.perform(action));
            }
            Action::Disconnect(_)
            | Action::Flush
            | Action::Resolve
            | Action::ReadIndex(..)
            | Action::BootstrapEnded(..)
            | Action::Scrub
            | Action::Redial(_)
            | Action::Observe(_) => {}
        }
    }

    fn append(&mut self, batch: Batch) {
        for (record, _) in &batch.records {
            // A member that has lost its logs learns its own earlier votes.
            if let Record::Vote(vote) = record
                && vote.ballot().member == id(self.member)
                && self.engine().role() != Role::Initializing
            {
                self.proposed.push(vote.clone());
                if self.weakness == Weakness::QuorumOfOne {
                    self.arrive(acknowledgement(self.peers[0], self.member, vote.header()));
                }
            }
        }
        self.unsynced.push(batch);
        // Only records wait for the checker.
        if self.unsynced[0].records.is_empty() {
            self.write_log();
        }
    }

    /// The application takes no time: it does all that is due.
    fn execute(&mut self) {
        let (state, host) = (&*self.state, Application::new(&mut self.facts, &self.saves));
        let executor = Executor { state, host: &host, driver: &host };
        loop {
            let due = state.order.lock().next(state);
            match due {
                Due::Step(step) => drop(executor.perform(step, &*self.store.files, self.now)),
                Due::Notifications => {
                    let (notifications, last) = state.order.lock().take_due().expect("some are due");
                    executor.deliver(notifications);
                    state.order.lock().delivered(last);
                }
                Due::Nothing | Due::End => break,
                Due::CopyState => unreachable!("the application has no state on disk"),
            }
        }
        self.mailbox.extend(host.into_events().into_iter().map(NodeEvent::Engine));
    }

    fn leave(&mut self, to: Destination, message: &Message) {
        // Through real bytes.
        let bytes = message.encode_announcing(self.announcement.as_ref()).unwrap();
        let message = Message::decode_packet_payload(&bytes).unwrap();
        let announcement = Announcement::find(&message, &bytes);
        self.facts.sends(id(self.member), &message);
        let receivers = match to {
            Destination::AllPeers => self.peers.clone(),
            Destination::Peer(peer) => vec![number(peer)],
            Destination::Connection(connection) => vec![connection.0],
        };
        for to in receivers {
            let packet = Packet { from: self.member, to, message: message.clone(), announcement };
            if packet.is_query() {
                self.queries.insert((to, message.header().member), packet.clone());
            }
            self.sent.push(packet);
        }
    }

    /// [`Weakness::AcceptsBelowPromise`]: acknowledges what the engine refuses.
    fn acknowledge_anyway(&mut self, from: u64, message: &Message) {
        let (Weakness::AcceptsBelowPromise, Message::Vote(vote)) = (self.weakness, message) else { return };
        let status = self.engine().status();
        if vote.ballot() < status.promised && vote.header().configuration == status.configuration {
            self.facts.counts_as_acknowledged(vote);
            self.sent.push(acknowledgement(self.member, from, vote.header()));
        }
    }
}

/// The clock and the connections of a turn. Messages come through the mailbox.
struct Surroundings<'a> {
    now: Instant,
    peers: &'a [u64],
}

impl Environment for Surroundings<'_> {
    fn receive(&mut self, _: &mut Vec<NodeEvent>) {}

    fn now(&self) -> Instant {
        self.now
    }

    fn date(&self) -> Duration {
        self.now.since(Instant(0))
    }

    fn links(&self) -> Vec<PeerLink> {
        self.peers.iter().copied().map(link).collect()
    }

    fn has_legacy_peers(&self) -> bool {
        false
    }
}

fn link(peer: u64) -> PeerLink {
    PeerLink {
        ip: ip(peer).into(),
        learn_port: 20001,
        member: id(peer),
        connected: true,
        unsent: 0,
        last_send: None,
    }
}
