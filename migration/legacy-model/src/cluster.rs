//! An in-memory test cluster in which each member runs the engine or the legacy model. Messages
//! take one millisecond, and log writes are durable immediately.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::LegacyModel;
use super::tests::{node, settings};
use super::transcript::{START, Transcript, describe, describe_record, describe_requests, describe_vote};
use rsl_core_protocol::engine::{
    Answer, Apply, Command, ConnectionId, Consensus, Destination, Direction, Effect, Engine, Event, Fate,
    FetchId, FetchOutcome, LogFileInfo, Origin, Output, Parameters, PeerLink, Question, ReadToken, Recovered,
    Request, RequestToken, Status, StopReason, Write,
};
use rsl_core_protocol::format::{Promise, Record};
use rsl_core_protocol::types::{
    Ballot, Configuration, Decree, Instant, MemberId, MemberSet, Position, ProtocolVersion,
};
use rsl_core_protocol::wire::{Header, Message, Vote, VoteContent};

pub(super) struct Member {
    pub(super) core: Box<dyn Consensus>,
    settings: Parameters,
    pub(super) is_model: bool,
    pub(super) inbox: Vec<Event>,
    /// The members that it sends to.
    peers: Vec<usize>,
    records: Vec<Record>,
    pub(super) executed: BTreeMap<Decree, Vote>,
    pub(super) stopped: Option<StopReason>,
    /// The number of turns that have ended consistent reads.
    pub(super) reads: usize,
    /// The forwarded requests that have ended: with an answer, or with the reason why there is none.
    pub(super) outcomes: BTreeMap<Bytes, Result<(), Fate>>,
}

impl Member {
    /// Describes the role, and whether the application has been told that it is primary.
    fn role(&self) -> String {
        let status = self.core.status();
        let leads = if status.is_primary { " and takes requests" } else { "" };
        format!("{:?}{leads}", status.role)
    }
}

/// Starts the model or the engine.
fn open(
    is_model: bool,
    settings: Parameters,
    disk: Recovered,
    seed: u64,
    now: Instant,
) -> Box<dyn Consensus> {
    if is_model {
        Box::new(LegacyModel::open(settings, disk.into(), seed, now))
    } else {
        Box::new(Engine::open(settings, disk.into(), seed, now))
    }
}

/// A simulated cluster. Each step is one millisecond, and a message takes one step.
pub(super) struct Cluster {
    now: Instant,
    pub(super) members: Vec<Member>,
    /// The messages in flight: sender, receiver, the connection's direction at the receiver, and message.
    wire: VecDeque<(usize, usize, Direction, Message)>,
    /// The pending fetches of votes: learner, id, source, and first decree.
    fetches: VecDeque<(usize, FetchId, usize, Decree)>,
    /// The member that is cut off from all others.
    pub(super) cut: Option<usize>,
    /// The (sender, receiver) pairs whose messages are lost.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    configuration: Configuration,
    next_token: u64,
    /// The forwarded requests without an outcome, by their tokens.
    forwarded: BTreeMap<u64, Bytes>,
    next_seed: u64,
    transcript: Option<Transcript>,
}

/// The state that a restart recovers from these records, assuming that the configuration never
/// changes.
fn restored(settings: &Parameters, configuration: &Configuration, records: &[Record]) -> Recovered {
    let header = Header::new(settings.version, settings.member, Decree::ZERO, 1, Ballot::EMPTY);
    let mut accepted = Vote::new(header, &VoteContent::default()).unwrap();
    let mut votes = None;
    for record in records {
        if let Record::Vote(vote) = record {
            let first = votes.map_or(vote.decree(), |(first, _)| first);
            votes = Some((first, vote.decree()));
            accepted = vote.clone();
        }
    }
    let promised = records.iter().map(|record| record.position().ballot).max().unwrap_or(Ballot::EMPTY);
    let len = records.iter().map(Record::padded_len).sum();
    Recovered {
        executed: accepted.decree().previous(),
        accepted,
        promised,
        state_configuration: configuration.clone(),
        voting_configuration: configuration.clone(),
        checkpoint: None,
        defunct: 0,
        relearn: None,
        checkpoint_lag: Duration::ZERO,
        logs: vec![LogFileInfo { name: Decree::ZERO, votes, len }],
    }
}

fn number(index: usize) -> u8 {
    u8::try_from(index + 1).unwrap()
}

fn index_of(member: MemberId) -> usize {
    usize::try_from(member.as_number().unwrap()).unwrap() - 1
}

fn address(index: usize) -> SocketAddr {
    SocketAddr::new(Ipv4Addr::new(10, 0, 0, number(index)).into(), 1000)
}

/// The set of the first `count` members.
pub(super) fn member_set(count: usize) -> Arc<MemberSet> {
    Arc::new(MemberSet { nodes: (0..count).map(|index| node(number(index))).collect(), cookie: Bytes::new() })
}

impl Cluster {
    /// Creates `count` members. Member i runs the model if bit i of `models` is set.
    pub(super) fn new(count: usize, models: u32, version: ProtocolVersion) -> Cluster {
        let kinds: Vec<_> = (0..count).map(|index| (models >> index & 1 == 1, version)).collect();
        let members = member_set(count);
        Cluster::of(&kinds, Configuration { number: 1, initial_decree: Decree::ZERO, members })
    }

    /// Creates one replica for each entry of `kinds`, which gives whether it runs the model, and
    /// its version. All start with `configuration`.
    pub(super) fn of(kinds: &[(bool, ProtocolVersion)], configuration: Configuration) -> Cluster {
        let now = START;
        let members = kinds.iter().enumerate().map(|(index, &(is_model, version))| {
            let member = node(number(index)).id;
            let mut settings = settings();
            (settings.member, settings.version, settings.election_randomize_percent) = (member, version, 10);
            let disk = restored(&settings, &configuration, &[]);
            let core = open(is_model, settings.clone(), disk, 7 + index as u64, now);
            let (inbox, peers, records) = (Vec::new(), Vec::new(), Vec::new());
            Member {
                core,
                settings,
                is_model,
                inbox,
                peers,
                records,
                executed: BTreeMap::new(),
                stopped: None,
                reads: 0,
                outcomes: BTreeMap::new(),
            }
        });
        let members = members.collect();
        Cluster {
            now,
            members,
            wire: VecDeque::new(),
            fetches: VecDeque::new(),
            cut: None,
            blocked: BTreeSet::new(),
            configuration,
            next_token: 0,
            forwarded: BTreeMap::new(),
            next_seed: 100,
            transcript: None,
        }
    }

    /// Restarts every member with changed settings.
    pub(super) fn with(mut self, change: impl Fn(&mut Parameters)) -> Cluster {
        for index in 0..self.members.len() {
            change(&mut self.members[index].settings);
            self.restart(index);
        }
        self
    }

    /// Starts recording what the members send, log and execute.
    pub(super) fn record(&mut self) {
        self.transcript = Some(Transcript::new(self.now));
    }

    /// Stops recording and returns the transcript.
    pub(super) fn recorded(&mut self) -> String {
        self.transcript.take().map(Transcript::into_text).unwrap_or_default()
    }

    /// Tells the reader of the transcript what comes next.
    pub(super) fn explain(&mut self, text: &str) {
        self.transcript.iter_mut().for_each(|transcript| transcript.explain(text));
    }

    /// Records an action of a member.
    fn note(&mut self, index: usize, what: impl FnOnce() -> String) {
        if let Some(transcript) = &mut self.transcript {
            transcript.add(self.now, number(index), what());
        }
    }

    /// Records a message, whether it is delivered or lost.
    fn note_message(&mut self, from: usize, to: usize, what: impl FnOnce() -> String) {
        let reaches = self.reaches(from, to);
        if let Some(transcript) = &mut self.transcript
            && self.cut != Some(from)
            && self.cut != Some(to)
        {
            let lost = if reaches { "" } else { " (lost)" };
            transcript.add_message(self.now, number(from), number(to), what() + lost);
        }
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.cut != Some(from) && self.cut != Some(to) && !self.blocked.contains(&(from, to))
    }

    /// Simulates a crash and a restart from the member's log.
    pub(super) fn restart(&mut self, index: usize) {
        self.restart_with(index, None);
    }

    /// A restart of a member that has lost its log from this decree on, and knows that it lacks something.
    pub(super) fn restart_without(&mut self, index: usize, lost: Decree) {
        self.note(index, || format!("loses its log from decree {lost} on"));
        self.members[index].records.retain(|record| record.position().decree < lost);
        self.restart_with(index, Some(Promise::all_lost(self.configuration.number)));
    }

    fn restart_with(&mut self, index: usize, relearn: Option<Position>) {
        self.wire.retain(|(from, to, ..)| *from != index && *to != index);
        self.fetches.retain(|(learner, ..)| *learner != index);
        self.next_seed += 1;
        let (now, seed) = (self.now, self.next_seed);
        let member = &mut self.members[index];
        let disk = Recovered { relearn, ..restored(&member.settings, &self.configuration, &member.records) };
        // Decrees that the log does not prove to be chosen are executed again.
        member.executed.retain(|decree, _| *decree <= disk.executed);
        member.core = open(member.is_model, member.settings.clone(), disk, seed, now);
        member.inbox.clear();
        member.peers.clear();
        member.stopped = None;
        self.note(index, || "restarts".to_owned());
    }

    /// Gives a member a command from the application or the operator.
    pub(super) fn command(&mut self, index: usize, command: Command) {
        self.members[index].inbox.push(Event::Command(command));
    }

    /// Submits a request to the current primary without waiting for it.
    pub(super) fn submit(&mut self, text: String) {
        if let Some(primary) = self.primary() {
            self.next_token += 1;
            let token = RequestToken(self.next_token);
            let request = Request { payload: text.into(), token, exclusive: false, last_decree: false };
            self.members[primary].inbox.push(Event::Command(Command::Replicate(vec![request])));
        }
    }

    /// Submits a request at any member.
    pub(super) fn forward(&mut self, index: usize, text: &'static str) {
        self.next_token += 1;
        self.forwarded.insert(self.next_token, text.into());
        let (token, until) = (RequestToken(self.next_token), Some(self.now + Duration::from_secs(60)));
        self.note(index, || format!("is asked to write [{text}]"));
        self.members[index].inbox.push(Event::Writes(vec![Write { payload: text.into(), token, until }]));
    }

    fn end_forwarded(&mut self, index: usize, token: &RequestToken, outcome: Result<(), Fate>) {
        let Some(request) = self.forwarded.remove(&token.0) else { return };
        let answer = outcome.map_or_else(|fate| format!("{fate:?}"), |()| "Done".to_owned());
        self.note(index, || format!("answers{}: {answer}", describe_requests([&request])));
        self.members[index].outcomes.insert(request, outcome);
    }

    /// Begins a consistent read.
    pub(super) fn read(&mut self, index: usize) {
        self.next_token += 1;
        self.note(index, || "is asked to read".to_owned());
        self.members[index].inbox.push(Event::Read(ReadToken(self.next_token)));
    }

    /// A member notices that its connection to `peer` has closed.
    pub(super) fn close(&mut self, index: usize, peer: usize) {
        self.note(index, || format!("loses its connection to {}", number(peer)));
        self.members[index].inbox.push(Event::Closed(node(number(peer)).id));
    }

    pub(super) fn step(&mut self) {
        self.now = self.now + Duration::from_millis(1);
        for (from, to, direction, message) in std::mem::take(&mut self.wire) {
            if !self.reaches(from, to) {
                continue;
            }
            // The id encodes the sender, so that `perform` can route an answer.
            let connection = ConnectionId(from as u64 * 2 + u64::from(direction == Direction::Outbound));
            let from = Origin { connection, direction, address: address(from) };
            self.members[to].inbox.push(Event::Message { from, message });
        }
        for (index, fetch, source, decree) in std::mem::take(&mut self.fetches) {
            let served = self.reaches(index, source) && self.reaches(source, index);
            let records = &self.members[source].records;
            let first = records
                .iter()
                .rposition(|record| matches!(record, Record::Vote(vote) if vote.decree() == decree));
            let records = first.filter(|_| served).map_or(Vec::new(), |first| records[first..].to_vec());
            for record in &records {
                self.note_message(source, index, || describe_record(record));
            }
            let outcome = FetchOutcome::VotesEnded { empty: served && records.is_empty() };
            let inbox = &mut self.members[index].inbox;
            inbox.push(Event::Fetched { fetch, records });
            inbox.push(Event::FetchEnded { fetch, outcome });
        }
        for index in 0..self.members.len() {
            self.turn(index);
        }
    }

    fn turn(&mut self, index: usize) {
        let now = self.now;
        let due = self.members[index].core.deadline().is_some_and(|deadline| deadline <= now);
        if self.members[index].stopped.is_some() || (!due && self.members[index].inbox.is_empty()) {
            return;
        }
        let mut inputs = std::mem::take(&mut self.members[index].inbox);
        if due {
            inputs.insert(0, Event::Links(self.links(index)));
        }
        let before = self.members[index].role();
        let mut output = Output::default();
        self.members[index].core.handle(now, inputs, &mut output);
        for effect in output.effects {
            self.perform(index, effect);
        }
        for (write, fate) in output.returned {
            self.end_forwarded(index, &write.token, Err(fate));
        }
        if let Some((_, decree)) = output.reads {
            self.members[index].reads += 1;
            self.note(index, || format!("reads at decree {decree}"));
        }
        let after = self.members[index].role();
        if before != after {
            self.note(index, || format!("is {after}"));
        }
    }

    fn links(&self, index: usize) -> Vec<PeerLink> {
        let others = (0..self.members.len()).filter(|other| *other != index);
        others
            .map(|other| PeerLink {
                ip: address(other).ip(),
                learn_port: node(number(other)).effective_learn_port(),
                member: node(number(other)).id,
                connected: self.reaches(index, other),
                unsent: 0,
                last_send: None,
            })
            .collect()
    }

    fn perform(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Append { seq, record, .. } => {
                self.note(index, || format!("logs {}", describe_record(&record)));
                self.members[index].records.push(record);
                self.members[index].inbox.push(Event::Appended { through: seq });
            }
            // No need to wait for the append: all appends are durable before the next step delivers
            // messages.
            Effect::Send { to, message, .. } => {
                let (to, direction) = match to {
                    Destination::Connection(ConnectionId(connection)) => {
                        (vec![usize::try_from(connection / 2).unwrap()], Direction::Outbound)
                    }
                    Destination::Peer(peer) => (vec![index_of(peer)], Direction::Inbound),
                    Destination::AllPeers => (self.members[index].peers.clone(), Direction::Inbound),
                };
                self.send(index, &to, direction, &message);
            }
            Effect::Peers(configuration) => {
                let all = configuration.members.nodes.iter().map(|node| index_of(node.id));
                self.members[index].peers = all.filter(|other| *other != index).collect();
            }
            Effect::PersistMembers(request) => {
                let members = request.configuration.members;
                self.note(index, || "saves the member set".to_owned());
                self.members[index].inbox.push(Event::MembersPersisted { members, written: true });
            }
            Effect::Ask { question, ask } => {
                let answer = match ask {
                    Question::CanBecomePrimary => Answer::MayLead(Some(Bytes::new())),
                    Question::AcceptMessage { .. } => Answer::Accept(true),
                };
                self.members[index].inbox.push(Event::Answered { question, answer });
            }
            Effect::Apply(Apply::Execute { vote, tokens, .. }) => {
                let decree = vote.decree();
                let last =
                    self.members[index].executed.last_key_value().map_or(Decree::ZERO, |(last, _)| *last);
                assert!(decree.follows(last), "[PROTO-12] member {index} executes {decree} behind {last}");
                self.note(index, || format!("executes {}", describe_vote(&vote)));
                self.members[index].executed.insert(decree, vote);
                tokens.iter().for_each(|token| self.end_forwarded(index, token, Ok(())));
                self.members[index].inbox.push(Event::Executed { decree, save_state: false });
            }
            Effect::Fetch { fetch, from, request, .. } => {
                let source = (0..self.members.len()).find(|other| address(*other).ip() == from.ip()).unwrap();
                self.note_message(index, source, || describe(&request));
                self.fetches.push_back((index, fetch, source, request.header().decree));
            }
            Effect::CancelFetch(fetch) => self.fetches.retain(|(_, known, ..)| *known != fetch),
            Effect::Stop(reason) => {
                self.note(index, || format!("ends: {reason:?}"));
                self.members[index].stopped = Some(reason);
            }
            _ => {}
        }
    }

    fn send(&mut self, from: usize, to: &[usize], direction: Direction, message: &Message) {
        to.iter().for_each(|to| self.note_message(from, *to, || describe(message)));
        self.wire.extend(to.iter().map(|to| (from, *to, direction, message.clone())));
    }

    /// Runs the simulation for `time`.
    pub(super) fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            self.step();
        }
    }

    pub(super) fn status(&self, index: usize) -> Status {
        self.members[index].core.status()
    }

    /// Runs until `holds` is true. Panics after `seconds` of simulated time.
    pub(super) fn until(&mut self, what: &str, seconds: u64, holds: impl Fn(&Cluster) -> bool) {
        for _ in 0..seconds * 1000 {
            if holds(self) {
                return;
            }
            self.step();
        }
        let states: Vec<String> = self
            .members
            .iter()
            .map(|member| {
                format!(
                    "{:?} {} {:?}",
                    member.core.status().role,
                    member.core.status().accepted,
                    member.stopped
                )
            })
            .collect();
        panic!("{what}: not within {seconds} s; {states:?}");
    }

    pub(super) fn primary(&self) -> Option<usize> {
        (0..self.members.len())
            .find(|index| self.cut != Some(*index) && self.members[*index].core.status().is_primary)
    }

    /// Submits a request and runs until every reachable member has executed it. Secondaries do so
    /// after the next heartbeat.
    pub(super) fn replicate(&mut self, text: &'static str) {
        self.until("a primary", 120, |cluster| cluster.primary().is_some());
        let primary = self.primary().unwrap();
        self.next_token += 1;
        let request = Request {
            payload: Bytes::from_static(text.as_bytes()),
            token: RequestToken(self.next_token),
            exclusive: false,
            last_decree: false,
        };
        self.members[primary].inbox.push(Event::Command(Command::Replicate(vec![request])));
        self.until(text, 120, |cluster| {
            (0..cluster.members.len())
                .filter(|index| cluster.cut != Some(*index))
                .all(|index| cluster.has(index, text))
        });
    }

    pub(super) fn has(&self, index: usize, text: &str) -> bool {
        self.members[index].executed.values().any(|vote| vote.requests().any(|request| request == text))
    }

    /// Asserts that no member has stopped, and that all executed the same value for each decree
    /// [PROTO-11] [PROTO-12].
    pub(super) fn agrees(&self) {
        let mut chosen: BTreeMap<Decree, &Vote> = BTreeMap::new();
        for member in &self.members {
            assert_eq!(member.stopped, None);
            for (decree, vote) in &member.executed {
                assert!(chosen.entry(*decree).or_insert(vote).same_value(vote), "decree {decree}");
            }
        }
    }
}
