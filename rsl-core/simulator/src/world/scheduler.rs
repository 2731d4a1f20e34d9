//! The scheduler: one queue of events in virtual time.

mod dispatch;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::clients::Load;
use super::disk::SimDisk;
use super::event::Event;
use super::network::{End, Network};
use super::operator::Change;
use super::process::{DIRECTORY, Process};
use super::service::{Build, Store};
use crate::checks::checker::{Checker, Violation};
use crate::checks::examination::Examination;
use crate::checks::identity::REDIAL_INTERVAL;
use crate::checks::outage::Outage;
use crate::checks::quiet::Quiet;
use crate::checks::soundness::Soundness;
use crate::checks::witnesses::Witnesses;
use crate::checks::written::Written;
use crate::counts::Counts;
use crate::faults::belonging::{Account, REVIEW_INTERVAL, Recovery, Seen};
use crate::faults::flawed_states::FlawedStates;
use crate::faults::incidents::Course;
use crate::faults::misreport::Misreport;
use crate::faults::releases::Release;
use crate::faults::slips::Slips;
use crate::plan::{self, Plan};
use crate::rng::Rng;
use crate::trace::Trace;
use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::{Command, Event as EngineEvent, StopReason};
use rsl_core_protocol::types::{
    self, Configuration, Decree, Instant, MemberId, MemberSet, ProtocolVersion, SetId,
};

pub(crate) type Check = Result<(), Violation>;

/// A replica that runs more turns than this without any time passing is in a busy loop.
pub(crate) const MAX_SPINS: u32 = 1000;

/// The temporary faults of a node. Each lasts until its instant.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) slow_disk: Instant,
    pub(crate) full_disk: Instant,
    pub(crate) slow_execution: Instant,
    pub(crate) hung_disk: Instant,
    pub(crate) hung_execution: Instant,
    pub(crate) hung_save: Instant,
    pub(crate) refuses_saves: Instant,
    pub(crate) unelectable: Instant,
    /// The application declines the messages of other members.
    pub(crate) gate_closed: Instant,
    /// The next sync fails, and the replica then stays down for this long.
    pub(crate) broken: Option<Duration>,
}

/// A replica's machine.
pub(crate) struct Node {
    /// The list of members that the operator has configured there.
    pub(crate) list: Option<Arc<MemberSet>>,
    /// The machine is neither a spare nor retired.
    pub(crate) is_used: bool,
    /// The operator has stopped the machine, so its replica does not restart by itself.
    pub(crate) is_stopped: bool,
    pub(crate) disk: SimDisk,
    /// The database of an application with a state on disk.
    pub(crate) store: Store,
    /// The build of the service that the node runs.
    pub(crate) build: Build,
    /// The store was deleted, and the member has not had a state since.
    pub(crate) has_lost_store: bool,
    /// Why the replica last stopped, if it restarts in place.
    pub(crate) last_stop: Option<StopReason>,
    pub(crate) version: ProtocolVersion,
    pub(crate) process: Option<Process>,
    /// When the start under way will have loaded its state and replayed its log.
    pub(crate) loaded_at: Option<Instant>,
    /// Counts the successful starts.
    pub(crate) incarnation: u64,
    pub(crate) conditions: Conditions,
    pub(crate) soundness: Soundness,
    /// What `progress.dat` must show.
    pub(crate) written: Written,
    /// The name of the newest log file when the last write ended.
    pub(crate) durable_log: Option<rsl_core_protocol::types::Decree>,
    /// The directory has been damaged or has lost files at some time.
    pub(crate) has_suffered: bool,
    /// It has suffered or has been full after a newer build had run on it, so it may lack the files that were
    /// kept for the earlier build.
    pub(crate) has_lost_way_back: bool,
    /// The application refused checkpoints at the last start.
    pub(crate) has_refused: bool,
    /// Only `progress.dat` shows that the directory has lost data, and no start has read that file yet.
    pub(crate) needs_progress: bool,
    /// The replica cannot start with its remaining files, and must not be wiped: they may be the last trace
    /// of a history.
    pub(crate) is_stranded: bool,
    /// The node is the only founder and has lost its disk, so a start with the founders' list would begin a
    /// new set.
    pub(crate) would_found_alone: bool,
    /// The incarnation at the last swap between the legacy library and this one. The node must run again
    /// before the next swap.
    pub(crate) swapped_in: u64,
    /// The operator's mistakes with this directory.
    pub(crate) slips: Slips,
    pub(crate) witnesses: Witnesses,
    pub(crate) seen: Seen,
}

/// The phase of the run. All phases after `Safety` check liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Safety,
    /// A sound majority has to serve in time, without an operator, while all others may be broken.
    Outage(Outage),
    /// A bare majority runs, perhaps with an operator's help. It must acknowledge a request after `decree`,
    /// because the absent members may have voted up to there.
    BareMajority {
        until: Instant,
        decree: Decree,
    },
    /// Waits until the total of acknowledged requests reaches `acknowledged`.
    Progress {
        until: Instant,
        acknowledged: u64,
    },
    /// Waits until all members have executed this decree.
    Convergence {
        until: Instant,
        decree: Decree,
    },
    /// Each member in turn has to show that it fully works.
    Examination(Examination),
    /// The library's own work is counted.
    Quiet(Quiet),
    /// The faults exceed the fault model, so the set need not serve. The run continues for a while, and the
    /// safety rules still hold.
    Beyond {
        until: Instant,
    },
    /// The liveness phase of a run with slips.
    Recovery(Recovery),
    Done,
}

/// Everything that is simulated.
pub(crate) struct World<'a> {
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) now: Instant,
    /// The events by time, and then in the order of scheduling. Boxed, because the map moves its values at
    /// every change.
    events: BTreeMap<(Instant, u64), Box<Event>>,
    serial: u64,
    pub(crate) network: Network,
    pub(crate) nodes: Vec<Node>,
    pub(crate) checker: Checker,
    pub(crate) trace: Trace<'a>,
    pub(crate) counts: Counts,
    pub(crate) phase: Phase,
    /// Members that must not start yet, although the cluster is healed.
    pub(crate) absent: Vec<usize>,
    /// The members that stay broken in the outage.
    pub(crate) outside: Vec<usize>,
    /// The sources that were silent in a transfer since the healing, each with the longest timeout of those
    /// who waited for it.
    pub(crate) silent_sources: BTreeMap<usize, Duration>,
    /// The identity of the set: the first one on which a replica has settled.
    pub(crate) set_identity: Option<SetId>,
    /// A majority has lost that identity, or had not stored it yet when a member lost its identity file.
    pub(crate) identity_is_lost: bool,
    /// A member of another set. It answers transfers at the address of a node that is down.
    pub(crate) other_set: Option<super::machine::Machine>,
    pub(crate) flawed_states: FlawedStates,
    pub(crate) changes: Vec<Change>,
    pub(crate) operators: super::wishes::Operators,
    pub(crate) decay: crate::faults::decay::Decay,
    /// Counts the requests. The count is also the token of the newest one.
    pub(crate) requests: u64,
    pub(crate) consistent_reads: u64,
    /// The node that reports a wrong value, and which value that is.
    pub(crate) misreport: Option<(usize, Misreport)>,
    /// How often a primary has stepped down because it lost its majority or its log hung.
    pub(crate) deposed: u64,
    /// How often a member became primary before the healing. Later promotions do not count, because the
    /// examination asks for them.
    pub(crate) elected: u64,
    /// How far the operator has got with repairing a mistake of the service.
    pub(crate) course: Course,
    pub(crate) release: Release,
    /// What the operator's mistakes have cost each directory, and who could know that.
    pub(crate) account: Account,
    /// The clients write nothing before this time, unless the faults have ended.
    pub(crate) quiet_until: Instant,
    pub(crate) load: Load,
}

impl<'a> World<'a> {
    /// A world without machines and events.
    pub(crate) fn empty(plan: &Plan, trace: Trace<'a>) -> World<'a> {
        let configuration =
            Configuration { number: 1, initial_decree: Decree::ZERO, members: plan.members() };
        let course = Course::default();
        World {
            plan: plan.clone(),
            rng: Rng::new(plan.seed, 2),
            now: Instant(0),
            events: BTreeMap::new(),
            serial: 0,
            network: Network::new(plan.weather, plan.long_packet_takes),
            nodes: Vec::new(),
            checker: Checker::new(&configuration, plan.seed, plan.slips.is_some()),
            trace,
            counts: Counts::default(),
            phase: Phase::Safety,
            absent: Vec::new(),
            outside: Vec::new(),
            silent_sources: BTreeMap::new(),
            set_identity: None,
            identity_is_lost: false,
            other_set: None,
            flawed_states: FlawedStates::new(plan.seed),
            changes: Vec::new(),
            operators: Default::default(),
            decay: crate::faults::decay::Decay::new(plan.seed),
            requests: 0,
            consistent_reads: 0,
            misreport: None,
            deposed: 0,
            elected: 0,
            course,
            release: Release::default(),
            account: Account::new(plan),
            quiet_until: Instant(0),
            load: Load::Full,
        }
    }

    /// The world of a plan, with its machines, its clients and its faults.
    pub(crate) fn new(plan: &Plan, trace: Trace<'a>) -> World<'a> {
        let mut world = World::empty(plan, trace);
        for node in 0..plan.size() {
            world.add_machine(
                plan::node(node),
                0,
                (node < plan.initial && !plan.bootstrap).then(|| plan.members()),
            );
            world.nodes[node].is_used = plan.slips.is_none_or(|slips| node < slips.first_spare);
        }
        if plan.slips.is_some() {
            world.after(REVIEW_INTERVAL, Event::Review);
        }
        world.plan_incident();
        for node in 0..world.nodes.len() {
            let after = world.rng.millis(0, 2_000);
            world.after(after, Event::Start(node));
        }
        for (index, (at, _)) in plan.faults.iter().enumerate() {
            world.after(*at, Event::Fault(index, None));
        }
        if plan.bootstrap {
            let after = world.rng.millis(500, 4_000);
            world.after(after, Event::Bootstrap);
        }
        world.after(Duration::ZERO, Event::Client);
        world.after(plan.safety, Event::Heal);
        world
    }

    /// Adds a machine to the first or the second set. Returns its number.
    pub(crate) fn add_machine(
        &mut self,
        member: types::Node,
        set: usize,
        list: Option<Arc<MemberSet>>,
    ) -> usize {
        let node = self.nodes.len();
        self.nodes.push(Node {
            list,
            is_used: true,
            is_stopped: false,
            seen: Seen::new(),
            disk: SimDisk::with_directory(Path::new(DIRECTORY)),
            store: Store::default(),
            build: Build::first(&self.plan, &self.course.mended),
            has_lost_store: false,
            last_stop: None,
            version: self.plan.versions.get(node).copied().unwrap_or(ProtocolVersion::V6),
            process: None,
            loaded_at: None,
            incarnation: 0,
            conditions: Conditions::default(),
            soundness: Soundness::New,
            written: Written::default(),
            durable_log: None,
            has_suffered: false,
            has_lost_way_back: false,
            has_refused: false,
            needs_progress: false,
            is_stranded: false,
            would_found_alone: false,
            slips: Slips::default(),
            witnesses: Witnesses::default(),
            swapped_in: 0,
        });
        self.checker.add_machine(self.plan.models.get(node) == Some(&true));
        self.network.addresses.add(member, set);
        node
    }

    /// The member id with which a machine starts.
    pub(crate) fn id_of(&self, node: usize) -> MemberId {
        self.network.addresses.of(node).id
    }

    pub(crate) const fn now(&self) -> Instant {
        self.now
    }

    pub(crate) const fn trace_hash(&self) -> u64 {
        self.trace.hash()
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            decrees: self.checker.history.last_executed().0,
            requests: self.checker.history.requests() as u64,
            acknowledged: self.checker.acknowledged(),
            aborted: self.checker.aborted,
            legacy_cookies: self.checker.doubled,
            legacy_forgets: self.checker.forgotten,
            legacy_remains: self.checker.repaired,
            ..self.counts
        }
    }

    /// Runs to the end, or to the first violation.
    pub(crate) fn run(&mut self) -> Check {
        self.run_watched(|_| {})
    }

    /// Like [`run`](Self::run), and shows the world to `watch` after each event.
    pub(crate) fn run_watched(&mut self, mut watch: impl FnMut(&World<'_>)) -> Check {
        while self.phase != Phase::Done {
            if let Err(violation) = self.step() {
                if self.plan.slips.is_some() {
                    self.explain_account();
                }
                // The event is half done, so even a forgiven violation ends the run.
                return self.forgive(violation, &self.open_excuses());
            }
            watch(self);
        }
        self.checker.finish()
    }

    /// Runs the next event.
    pub(crate) fn step(&mut self) -> Check {
        let Some(((at, _), event)) = self.events.pop_first() else {
            return Err(Violation::new("progress", "nothing is left to happen"));
        };
        self.now = at;
        self.happen(*event)?;
        // Tell the replicas about the connections that the event has closed.
        while let Some((at, end, connection)) = self.network.take_closed() {
            self.at(at, Event::ConnectionEnded(end, connection));
        }
        while let Some((end, node)) = self.network.take_broken() {
            let Some(peer) = self.peer_at(end, node) else { continue };
            self.arrive(end, NodeEvent::Reset(peer));
            if self.process(end).is_some_and(|process| process.announced.contains(&peer)) {
                self.after(REDIAL_INTERVAL, Event::Greet(end, node));
            }
        }
        Ok(())
    }

    pub(crate) fn at(&mut self, at: Instant, event: Event) {
        self.serial += 1;
        self.events.insert((at.max(self.now), self.serial), Box::new(event));
    }

    pub(crate) fn after(&mut self, time: Duration, event: Event) {
        self.at(self.now + time, event);
    }

    /// Whether the faults have ended.
    pub(crate) fn is_healed(&self) -> bool {
        self.phase != Phase::Safety
    }

    /// The present run of a node: its process from one start to the next stop. `None` while the node is down.
    pub(crate) fn end(&self, node: usize) -> Option<End> {
        let machine = &self.nodes[node];
        machine.process.is_some().then_some(End { node, incarnation: machine.incarnation })
    }

    /// The running replicas.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.nodes.iter().flat_map(|node| &node.process)
    }

    /// The process of a node, or `None` while the node is down.
    pub(crate) fn process_at(&self, node: usize) -> Option<&Process> {
        self.nodes[node].process.as_ref()
    }

    /// The process of a run, or `None` if that run has ended.
    pub(crate) fn process(&mut self, end: End) -> Option<&mut Process> {
        let node = &mut self.nodes[end.node];
        if node.incarnation == end.incarnation { node.process.as_mut() } else { None }
    }

    /// The time at which the selected nodes have finished their pending work, and all packets in flight have
    /// arrived.
    pub(crate) fn calm_at(&self, is_selected: impl Fn(usize) -> bool) -> Instant {
        let is_pending = |event: &Event| match event {
            Event::Flushed(end)
            | Event::Worked(end)
            | Event::Notified(end, _)
            | Event::Answer(end, ..)
            | Event::SavedAside(end)
            | Event::Piece(end, ..) => is_selected(end.node) && self.end(end.node) == Some(*end),
            Event::Deliver(delivery) => !delivery.is_echo,
            _ => false,
        };
        let mut latest = self.now;
        if let Some(((time, _), _)) = self.events.iter().rev().find(|(_, event)| is_pending(event)) {
            latest = latest.max(*time);
        }
        for node in (0..self.nodes.len()).filter(|node| is_selected(*node)) {
            if let Some(process) = self.process_at(node) {
                latest = latest.max(process.frozen_until);
            }
        }
        latest
    }

    /// Ends a freeze or a hang: the node's events that were postponed beyond `horizon` happen at once.
    pub(crate) fn thaw(&mut self, node: usize, horizon: Instant) {
        let Some(end) = self.end(node) else { return };
        let now = self.now;
        for (key, event) in self.events.split_off(&(horizon, 0)) {
            match *event {
                Event::Worked(of)
                | Event::Flushed(of)
                | Event::SavedAside(of)
                | Event::FileTask(of, _)
                | Event::Alarm(of, _)
                | Event::Piece(of, ..)
                | Event::Greet(of, _)
                    if of == end =>
                {
                    self.at(now, *event)
                }
                _ => drop(self.events.insert(key, event)),
            }
        }
        if let Some(process) = self.process(end).filter(|process| process.frozen_until > horizon) {
            process.frozen_until = now;
            process.blocked_until = now;
            process.wake_at = None;
            self.wake(end, now);
        }
    }

    /// The time until which a frozen process, a hung disk or a hung application postpones this event.
    fn held_until(&mut self, event: &Event) -> Option<Instant> {
        let (end, hangs_until) = match *event {
            Event::Worked(end) => (end, self.nodes[end.node].conditions.hung_execution),
            Event::Flushed(end) | Event::SavedAside(end) | Event::FileTask(end, _) => {
                (end, self.nodes[end.node].conditions.hung_disk)
            }
            Event::Alarm(end, _)
            | Event::Piece(end, ..)
            | Event::Greet(end, _)
            | Event::Procedure(end, ..) => (end, Instant(0)),
            _ => return None,
        };
        Some(self.process(end)?.frozen_until.max(hangs_until))
    }

    /// Gives an event to a running replica, and schedules a turn.
    pub(crate) fn give(&mut self, end: End, event: EngineEvent) {
        if let Some(process) = self.process(end) {
            process.mailbox.push(NodeEvent::Engine(event));
            self.wake_soon(end);
        }
    }

    /// Schedules a turn after a short random wake-up latency.
    pub(crate) fn wake_soon(&mut self, end: End) {
        let pause = if self.rng.chance(20) && !self.is_healed() {
            self.rng.between(Duration::ZERO, Duration::from_millis(10))
        } else {
            self.rng.between(Duration::from_micros(10), Duration::from_micros(200))
        };
        self.wake(end, self.now + pause);
    }

    pub(crate) fn command(&mut self, end: End, command: Command) {
        self.give(end, EngineEvent::Command(command));
    }

    /// Schedules a turn, unless an earlier one is scheduled.
    pub(crate) fn wake(&mut self, end: End, at: Instant) {
        let at = at.max(self.now);
        let Some(process) = self.process(end) else { return };
        let at = at.max(process.blocked_until);
        if process.wake_at.is_none_or(|scheduled| at < scheduled) {
            process.wake_at = Some(at);
            self.at(at, Event::Turn(end));
        }
    }
}
