//! Replicas with a network between them, as a `stateright` model.
//!
//! The network is a set of messages. Each may arrive in any order or never, and some arrive again at any
//! later time.

mod paths;
mod properties;
mod reached;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::Kind;
use stateright::{Model, Property};

use super::book::{Book, Event, Local};
use super::facts::{Facts, History};
use super::replica::{Packet, Remains, Start, Told};
use super::run::Run;
use super::settings::{Features, LEASE, MOMENT, members, number};
use super::store::Contents;
use super::weakness::Weakness;
use reached::Reached;

/// What may happen at most how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Bounds {
    /// Status rounds: each leads to a candidacy or to learning.
    pub(crate) rounds: u8,
    pub(crate) requests: u8,
    /// Changes to the next set.
    pub(crate) changes: u8,
    pub(crate) crashes: u8,
    /// Replicas that come back with an empty directory.
    pub(crate) lost_disks: u8,
    /// Replicas that come back without their logs.
    pub(crate) lost_logs: u8,
    /// Copies of messages that arrive later; also of those from before the first state.
    pub(crate) copies: u8,
    /// Requests at any member, for whichever one is primary.
    pub(crate) forwards: u8,
    /// Connections to the primary that a secondary sees closed. With these, only the replicas themselves
    /// start status rounds.
    pub(crate) closes: u8,
    /// Steps of all clocks.
    pub(crate) ticks: u8,
}

/// When a message arrives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrives {
    /// At any time, or never.
    Whenever,
    /// Within the step that sends it.
    AtOnce,
    Never,
}

/// Says that for a sender, a receiver and a kind of message. Status rounds are not affected.
pub(crate) type Network = fn(u64, u64, Kind) -> Arrives;

/// What happens, without faults, before the first state. Member 1 leads after each.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Before {
    Request,
    Change,
    /// Every member saves a checkpoint.
    Checkpoint,
    /// This member misses what follows.
    Away(u64),
}

/// A state of the whole cluster. The numbers are those of the book.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    /// Member 1 is the first.
    nodes: Vec<usize>,
    network: BTreeSet<usize>,
    /// The packets that arrive at once. Empty between two steps.
    prompt: VecDeque<usize>,
    left: Bounds,
}

/// What can happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// A packet arrives; with `copy`, it also stays in the network.
    Deliver {
        packet: usize,
        copy: bool,
    },
    /// A copy of a packet from before the first state arrives.
    Late(usize),
    Sync(u64),
    /// `member` starts a status round as if its time had come, or continues one, and `peer` answers. With
    /// `copy`, the answer also stays in the network.
    Round {
        member: u64,
        peer: u64,
        copy: bool,
    },
    Request(u64),
    Forward(u64),
    /// The first member sees its connection to the second one closed.
    Close(u64, u64),
    Tick,
    Change(u64),
    /// The same, but the primary hears from the added members first.
    IntroduceAndChange(u64),
    Restart(u64, Remains),
    Serve(u64),
}

/// What some members have done by themselves after a restart.
struct Sequel {
    facts: Vec<Facts>,
    serves: bool,
}

/// The rules that the sequels of a state break.
#[derive(Clone, Default)]
struct Verdict {
    unsafe_because: Option<String>,
    stuck_because: Option<String>,
}

/// The model.
pub(crate) struct Cluster {
    /// The members of each configuration, from number 1 on.
    sets: Vec<Vec<u64>>,
    bounds: Bounds,
    before: &'static [Before],
    weakness: Weakness,
    features: Features,
    network: Network,
    /// The length of a step of the clocks.
    tick: Duration,
    has_sequels: bool,
    book: Mutex<Book>,
    /// The first state, and the packets from before it.
    first: OnceLock<(State, BTreeSet<usize>)>,
    reached: Mutex<Reached>,
    /// By the states of the replicas after their restart.
    sequels: Mutex<HashMap<Vec<usize>, Arc<Sequel>>>,
    /// The same for all replicas, with the number of changes that were not asked for.
    verdicts: Mutex<HashMap<(Vec<usize>, u8), Verdict>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn place(member: u64) -> usize {
    usize::try_from(member - 1).unwrap()
}

impl Cluster {
    /// `sets`: the members of each configuration, numbered from 1.
    pub(crate) fn new(sets: &[&[u64]], bounds: Bounds) -> Cluster {
        let sets: Vec<_> = sets.iter().map(|set| set.to_vec()).collect();
        let mut book = Book::default();
        (book.sets, book.has_crashes) = (sets.clone(), bounds.crashes > 0);
        Cluster {
            sets,
            bounds,
            before: &[],
            weakness: Weakness::None,
            features: Features::default(),
            network: |_, _, _| Arrives::Whenever,
            tick: MOMENT,
            has_sequels: false,
            book: Mutex::new(book),
            first: OnceLock::new(),
            reached: Mutex::default(),
            sequels: Mutex::default(),
            verdicts: Mutex::default(),
        }
    }

    pub(crate) fn after(self, before: &'static [Before]) -> Cluster {
        Cluster { before, ..self }
    }

    pub(crate) fn weakened(self, weakness: Weakness) -> Cluster {
        Cluster { weakness, ..self }
    }

    /// Appends are durable at once: fewer states.
    pub(crate) fn syncs_at_once(self) -> Cluster {
        lock(&self.book).syncs_at_once = true;
        self
    }

    /// Primaries activate version 7, with the first vote that they propose after their election.
    pub(crate) fn pipelining(self) -> Cluster {
        Cluster { features: Features { pipelining: true, ..self.features }, ..self }
    }

    /// Secondaries subscribe to heartbeats and Chosen messages, and status rounds are pre-votes.
    pub(crate) fn fast_failover(self) -> Cluster {
        Cluster { features: Features { fast_failover: true, ..self.features }, ..self }
    }

    /// Primaries hold leases, and each step of the clocks takes `tick`.
    pub(crate) fn leases(self, tick: Duration) -> Cluster {
        Cluster { features: Features { leases: true, ..self.features }, tick, ..self }
    }

    /// Only some messages arrive at any time: fewer states.
    pub(crate) fn over(self, network: Network) -> Cluster {
        Cluster { network, ..self }
    }

    fn arrival(&self, packet: &Packet) -> Arrives {
        if packet.is_status() {
            Arrives::Whenever
        } else {
            (self.network)(packet.from, packet.to, packet.message.kind())
        }
    }

    /// In every state all replicas crash. Then all of them, and all but each one, restart and run without
    /// further faults.
    pub(crate) fn with_sequels(self) -> Cluster {
        Cluster { has_sequels: true, ..self }
    }

    fn members(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.sets.iter().flatten().copied().max().unwrap()
    }

    /// The members that the change from this configuration to the next one adds.
    fn added_after(&self, configuration: u32) -> Vec<u64> {
        let (set, next) = (&self.sets[configuration as usize - 1], &self.sets[configuration as usize]);
        next.iter().copied().filter(|member| !set.contains(member)).collect()
    }

    fn locals(&self, nodes: &[usize]) -> Vec<Arc<Local>> {
        let book = lock(&self.book);
        nodes.iter().map(|number| Arc::clone(&book.locals[*number])).collect()
    }

    fn history<T>(&self, state: &State, look: impl FnOnce(&History<'_>) -> T) -> T {
        let locals = self.locals(&state.nodes);
        look(&History { replicas: locals.iter().map(|local| &local.facts).collect(), sets: &self.sets })
    }

    fn some_replica(&self, state: &State, is: impl Fn(&Facts) -> bool) -> bool {
        self.history(state, |history| history.replicas.iter().any(|facts| is(facts)))
    }

    fn first(&self) -> &(State, BTreeSet<usize>) {
        self.first.get_or_init(|| {
            let Run { replicas, messages, .. } = self.prologue();
            let mut book = lock(&self.book);
            let nodes = replicas.into_iter().map(|mut replica| {
                replica.tell(Told::Weaken(self.weakness));
                replica.sent.clear();
                book.local(replica)
            });
            let state = State {
                nodes: nodes.collect(),
                network: BTreeSet::new(),
                prompt: VecDeque::new(),
                left: self.bounds,
            };
            let earlier = messages
                .into_iter()
                .filter(|packet| !packet.is_status() && self.arrival(packet) == Arrives::Whenever);
            (state, earlier.map(|packet| book.packet(packet)).collect())
        })
    }

    fn prologue(&self) -> Run {
        let start = |member| Start {
            member,
            first: self.sets[0].contains(&member).then(|| members(self.sets[0].clone())),
            features: self.features,
            weakness: Weakness::None,
            now: Instant(1_000_000_000),
            runs: 0,
            files: Contents::new(),
            facts: Facts::default(),
        };
        let mut run = Run::start(self.members().map(start).collect(), 100);
        if self.features.leases {
            // Nobody is elected earlier.
            run.advance(LEASE);
        }
        run.lead(&self.sets);
        for before in self.before {
            match *before {
                Before::Request => assert!(run.serves()),
                Before::Change => {
                    let configuration = run.replicas[0].engine().status().configuration;
                    run.change(&self.sets[configuration as usize], &self.added_after(configuration));
                }
                Before::Checkpoint => run.checkpoint(),
                Before::Away(member) => run.away.push(member),
            }
            run.lead(&self.sets);
        }
        run.return_all();
        run
    }

    /// Applies an event to a member. Gives the packets that it sends.
    fn apply(&self, state: &mut State, member: u64, event: Event) -> Vec<usize> {
        let mut book = lock(&self.book);
        let (to, sent) = book.step(state.nodes[place(member)], event);
        state.nodes[place(member)] = to;
        for &packet in &sent {
            match self.arrival(&book.packets[packet]) {
                Arrives::Whenever => drop(state.network.insert(packet)),
                Arrives::AtOnce => state.prompt.push_back(packet),
                Arrives::Never => {}
            }
        }
        sent
    }

    fn deliver(&self, state: &mut State, packet: usize) -> Vec<usize> {
        let to = lock(&self.book).packets[packet].to;
        self.apply(state, to, Event::Deliver(packet))
    }

    /// A query and its answer are one step, unless the answer waits for the peer's disk.
    fn round(&self, state: &mut State, member: u64, peer: u64, copy: bool) {
        let local = |state: &State| Arc::clone(&lock(&self.book).locals[state.nodes[place(member)]]);
        if local(state).role == Role::Secondary {
            self.apply(state, member, Event::Promote);
        }
        for (_, query) in local(state).queries.iter().filter(|((receiver, _), _)| *receiver == peer) {
            let query = lock(&self.book).packet(query.clone());
            let mut answers = self.deliver(state, query);
            answers.retain(|packet| lock(&self.book).packets[*packet].is_status());
            for answer in answers {
                if !copy {
                    state.network.remove(&answer);
                }
                self.deliver(state, answer);
            }
        }
    }

    /// All clocks advance before any message arrives. With leases they drift as far as that rule allows, and
    /// in the direction that endangers the first lease: the clock of member 1 is a tenth too slow, and the
    /// others are a tenth too fast [V7-36].
    fn tick(&self, state: &mut State) {
        for member in self.members() {
            let time = match member {
                _ if !self.features.leases => self.tick,
                1 if self.weakness == Weakness::SlowClock => self.tick / 2,
                1 => self.tick * 9 / 11,
                _ => self.tick,
            };
            self.apply(state, member, Event::Tick(time));
        }
    }

    fn restart(&self, state: &mut State, member: u64, remains: Remains) {
        let left = match remains {
            Remains::Appended | Remains::Synced => &mut state.left.crashes,
            Remains::NoLogs => &mut state.left.lost_logs,
            Remains::Nothing => &mut state.left.lost_disks,
        };
        *left -= 1;
        // A status answer travels on a connection of the process that has asked.
        state.network.retain(|packet| {
            let packet = &lock(&self.book).packets[*packet];
            packet.to != member || !packet.is_status()
        });
        self.apply(state, member, Event::Restart(remains));
    }

    /// Lets these restarted replicas run.
    fn sequel(&self, nodes: Vec<usize>) -> Arc<Sequel> {
        let mut sequels = lock(&self.sequels);
        let sequel = sequels.entry(nodes).or_insert_with_key(|nodes| {
            let mut starts: Vec<Start> =
                self.locals(nodes).iter().map(|local| local.script.start()).collect();
            starts.iter_mut().for_each(|start| start.facts.forgive_lost_promises());
            let mut run = Run::start(starts, 200);
            let are_all = nodes.len() == self.members().count();
            let serves = run.serves() && (!are_all || run.all_vote(&self.sets));
            Arc::new(Sequel {
                facts: run.replicas.into_iter().map(|replica| replica.facts).collect(),
                serves,
            })
        });
        Arc::clone(sequel)
    }

    /// Whether these members have to serve: in every set that may be in force, the sound ones are a majority,
    /// or all are there and every majority has a sound one.
    fn must_serve(&self, present: &[u64], locals: &[Arc<Local>], changes_left: u8) -> bool {
        let oldest = self.before.iter().filter(|before| matches!(before, Before::Change)).count();
        let newest = oldest + usize::from(self.bounds.changes - changes_left);
        self.sets[oldest..=newest].iter().all(|set| {
            let there = || set.iter().filter(|member| present.contains(member));
            let sound = there().filter(|member| locals[place(**member)].facts.is_sound()).count();
            let quorum = set.len() / 2 + 1;
            sound >= quorum || (there().count() == set.len() && sound > set.len() - quorum)
        })
    }

    fn verdict(&self, state: &State) -> Verdict {
        let restarted = |node: &usize| lock(&self.book).step(*node, Event::Restart(Remains::Synced)).0;
        let key = (state.nodes.iter().map(restarted).collect(), state.left.changes);
        lock(&self.verdicts)
            .entry(key)
            .or_insert_with_key(|(nodes, changes)| self.judge(nodes, *changes))
            .clone()
    }

    fn judge(&self, nodes: &[usize], changes_left: u8) -> Verdict {
        let locals = self.locals(nodes);
        let mut verdict = Verdict::default();
        for absent in self.members().map(Some).chain([None]) {
            let present: Vec<u64> = self.members().filter(|member| Some(*member) != absent).collect();
            let sequel = self.sequel(present.iter().map(|member| nodes[place(*member)]).collect());
            let mut replicas: Vec<&Facts> = locals.iter().map(|local| &local.facts).collect();
            present.iter().zip(&sequel.facts).for_each(|(member, facts)| replicas[place(*member)] = facts);
            if let Some(rule) = (History { replicas, sets: &self.sets }).violation() {
                verdict.unsafe_because = Some(format!("members {present:?} restart: {rule}"));
            } else if !sequel.serves && self.must_serve(&present, &locals, changes_left) {
                verdict.stuck_because = Some(format!("members {present:?} restart and wait"));
            }
        }
        verdict
    }

    /// What is wrong with the last state of a path, and the path in words.
    pub(crate) fn explain(&self, state: &State, actions: &[Action]) -> String {
        let Verdict { unsafe_because, stuck_because } =
            if self.has_sequels { self.verdict(state) } else { Verdict::default() };
        let mut lines: Vec<String> = Vec::new();
        for action in actions {
            lines.push(match action {
                Action::Deliver { packet, .. } | Action::Late(packet) => {
                    let Packet { from, to, message, .. } = Packet::clone(&lock(&self.book).packets[*packet]);
                    format!(
                        "{action:?}: {:?} {} from {from} to {to}",
                        message.kind(),
                        message.header().position()
                    )
                }
                _ => format!("{action:?}"),
            });
        }
        lines.extend(self.history(state, |history| history.violation()).or(unsafe_because).or(stuck_because));
        lines.join("\n")
    }

    /// The numbers of replica states and of sequels.
    pub(crate) fn effort(&self) -> (usize, usize) {
        let locals = lock(&self.book).locals.len();
        (locals, lock(&self.sequels).len())
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    /// Member 1 leads, and the cluster is at rest.
    fn init_states(&self) -> Vec<State> {
        vec![self.first().0.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let (locals, left) = (self.locals(&state.nodes), state.left);
        if locals.iter().any(|local| local.facts.broken.is_some()) {
            return;
        }
        let copies: &[bool] = if left.copies > 0 { &[false, true] } else { &[false] };
        for &copy in copies {
            actions.extend(state.network.iter().map(|&packet| Action::Deliver { packet, copy }));
        }
        if left.copies > 0 {
            actions.extend(self.first().1.iter().copied().map(Action::Late));
        }
        if left.ticks > 0 {
            actions.push(Action::Tick);
        }
        for (local, member) in locals.iter().zip(1..) {
            let follows = local.role == Role::Secondary;
            if left.closes > 0 && follows {
                actions.push(Action::Close(member, number(local.promised.member)));
            }
            let asks = (local.role == Role::Initializing || (follows && self.bounds.closes == 0))
                && local.source.is_none();
            if left.rounds > 0 && asks {
                for &peer in
                    self.sets[local.configuration as usize - 1].iter().filter(|peer| **peer != member)
                {
                    actions.extend(copies.iter().map(|&copy| Action::Round { member, peer, copy }));
                }
            }
            let changes =
                left.changes > 0 && local.is_primary && (local.configuration as usize) < self.sets.len();
            let possible = [
                (local.has_unsynced, Action::Sync(member)),
                (local.source.is_some(), Action::Serve(member)),
                (left.requests > 0 && local.is_primary, Action::Request(member)),
                (left.forwards > 0, Action::Forward(member)),
                (changes, Action::Change(member)),
                (
                    changes && !self.added_after(local.configuration).is_empty(),
                    Action::IntroduceAndChange(member),
                ),
                (left.crashes > 0, Action::Restart(member, Remains::Synced)),
                (left.crashes > 0 && local.has_unsynced, Action::Restart(member, Remains::Appended)),
                (left.lost_logs > 0, Action::Restart(member, Remains::NoLogs)),
                (left.lost_disks > 0, Action::Restart(member, Remains::Nothing)),
            ];
            actions.extend(possible.into_iter().filter_map(|(is, action)| is.then_some(action)));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Deliver { packet, copy } => {
                next.left.copies -= u8::from(copy);
                if !copy {
                    next.network.remove(&packet);
                }
                self.deliver(&mut next, packet);
            }
            Action::Late(packet) => {
                next.left.copies -= 1;
                self.deliver(&mut next, packet);
            }
            Action::Sync(member) => drop(self.apply(&mut next, member, Event::Sync)),
            Action::Round { member, peer, copy } => {
                next.left.rounds -= 1;
                next.left.copies -= u8::from(copy);
                self.round(&mut next, member, peer, copy);
            }
            Action::Request(member) => {
                next.left.requests -= 1;
                self.apply(&mut next, member, Event::Request(state.left.requests));
            }
            Action::Forward(member) => {
                next.left.forwards -= 1;
                self.apply(&mut next, member, Event::Forward(self.bounds.requests + state.left.forwards));
            }
            Action::Close(member, peer) => {
                next.left.closes -= 1;
                self.apply(&mut next, member, Event::Close(peer));
            }
            Action::Tick => {
                next.left.ticks -= 1;
                self.tick(&mut next);
            }
            Action::Change(member) => {
                next.left.changes -= 1;
                self.apply(&mut next, member, Event::Change);
            }
            Action::IntroduceAndChange(member) => {
                let configuration = self.locals(&state.nodes)[place(member)].configuration;
                for added in self.added_after(configuration) {
                    self.apply(&mut next, member, Event::Introduce(state.nodes[place(added)]));
                }
                return self.next_state(&next, Action::Change(member));
            }
            Action::Restart(member, remains) => self.restart(&mut next, member, remains),
            Action::Serve(member) => {
                let source = lock(&self.book).locals[state.nodes[place(member)]].source?;
                self.apply(&mut next, member, Event::Serve(state.nodes[place(source)]));
            }
        }
        while let Some(packet) = next.prompt.pop_front() {
            self.deliver(&mut next, packet);
        }
        // After a step that changes no replica and sends nothing new, less can happen than before it.
        (next.nodes != state.nodes || !next.network.is_subset(&state.network)).then_some(next)
    }

    fn within_boundary(&self, state: &State) -> bool {
        lock(&self.reached).insert(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.rules_and_goals()
    }
}
