//! The scheduler: one queue of events in virtual time.

mod dispatch;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::clients::Load;
use super::disk::SimDisk;
use super::event::Event;
use super::network::{Network, ProcessId};
use super::operator::Change;
use super::process::{DIRECTORY, Process};
use super::service::{Build, Costs, Store};
use crate::checks::checker::{Checker, Violation};
use crate::checks::examination::Examination;
use crate::checks::identity::REDIAL_INTERVAL;
use crate::checks::outage::Outage;
use crate::checks::quiet::Quiet;
use crate::checks::sites::Proposals;
use crate::checks::soundness::Soundness;
use crate::checks::witnesses::Witnesses;
use crate::checks::written::Written;
use crate::counts::Counts;
use crate::faults::belonging::{Account, Observations, REVIEW_INTERVAL, Recovery};
use crate::faults::flawed_states::FlawedStates;
use crate::faults::incidents::IncidentState;
use crate::faults::misreport::Misreport;
use crate::faults::releases::Release;
use crate::faults::slips::Slips;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::trace::Trace;
use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::{Command, Event as EngineEvent, StopReason};
use rsl_core_protocol::types::{
    self, Configuration, Decree, Instant, MemberId, MemberSet, ProtocolVersion, SetId,
};

pub(crate) type Check = Result<(), Violation>;

/// A replica that runs more turns than this without waiting or proposing a request is in a busy loop.
pub(crate) const MAX_SPINS: u32 = 1000;

/// The number of the set that the plan describes.
pub(crate) const FIRST_SET: usize = 0;
/// The number of an unrelated set that reuses addresses of the first.
pub(crate) const SECOND_SET: usize = 1;

/// The temporary faults of a node. Each lasts until its instant.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) slow_disk_until: Instant,
    pub(crate) full_disk_until: Instant,
    pub(crate) slow_execution_until: Instant,
    pub(crate) hung_disk_until: Instant,
    pub(crate) hung_execution_until: Instant,
    pub(crate) hung_save_until: Instant,
    pub(crate) refuses_saves_until: Instant,
    pub(crate) unelectable_until: Instant,
    /// The application ends its process when it is notified that it is no longer the primary.
    pub(crate) exits_when_deposed_until: Instant,
    /// The application declines the messages of other members.
    pub(crate) gate_closed_until: Instant,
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
    pub(crate) costs: Costs,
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
    pub(crate) was_ever_damaged: bool,
    /// The disk was damaged or full after a newer build had run on it, so it may lack the files that were
    /// kept for the earlier build.
    pub(crate) has_lost_way_back: bool,
    /// The application refused checkpoints at the last start.
    pub(crate) has_refused_checkpoint: bool,
    /// When the replica last reported that the log after its newly copied checkpoint is gone already.
    pub(crate) copied_again_at: Option<Instant>,
    /// Only `progress.dat` shows that the directory has lost data, and no start has read that file yet.
    pub(crate) needs_progress: bool,
    /// The replica cannot start with its remaining files, and must not be wiped: they may be the last trace
    /// of a history.
    pub(crate) is_stranded: bool,
    /// The node is the only founder and has lost its disk, so a start with the founders' list would begin a
    /// new set.
    pub(crate) would_found_alone: bool,
    /// The present directory has, or has had, the mark of `rsl init`.
    pub(crate) was_marked: bool,
    /// The incarnation at the last swap between the legacy library and this one. The node must run again
    /// before the next swap.
    pub(crate) swapped_in: u64,
    /// The operator's mistakes with this directory.
    pub(crate) slips: Slips,
    /// Which members could know that this directory has lost data.
    pub(crate) witnesses: Witnesses,
    /// The node's progress and losses, for the checks of a run with slips.
    pub(crate) observed: Observations,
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
        /// The last committed decree when the phase began.
        chosen: Decree,
    },
    /// Waits until all members have executed this decree.
    Convergence {
        until: Instant,
        decree: Decree,
        /// The least `backlog_of` all nodes during the phase.
        smallest_backlog: u64,
    },
    /// Each member in turn has to show that it fully works.
    Examination(Examination),
    /// The library's own work is counted.
    Quiet(Quiet),
    /// The faults exceed the fault model, so the set need not serve. The run continues for a while, and the
    /// safety rules still hold.
    BeyondFaultModel {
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
    /// Counts the scheduled events.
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
    pub(crate) broken_members: Vec<usize>,
    /// The sources that were silent in a transfer since the healing, each with the longest timeout of those
    /// who waited for it.
    pub(crate) silent_sources: BTreeMap<usize, Duration>,
    /// The identity of the set: the first one on which a replica has settled.
    pub(crate) set_identity: Option<SetId>,
    /// A majority has lost that identity, or had not stored it yet when a member lost its identity file.
    pub(crate) identity_is_lost: bool,
    /// An operator has run `rsl init` or `rsl vouch` on some directory.
    pub(crate) has_operator_allowed_founding: bool,
    /// A member of another set. It answers transfers at the address of a node that is down.
    pub(crate) other_set: Option<super::machine::Machine>,
    pub(crate) flawed_states: FlawedStates,
    /// The changes of the members that an operator makes step by step.
    pub(crate) changes: Vec<Change>,
    /// The operators who state the members that they want, and leave the steps to the set.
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
    pub(crate) incident_state: IncidentState,
    pub(crate) release: Release,
    /// What the operator's mistakes have cost each directory, and who could know that.
    pub(crate) account: Account,
    /// The clients write nothing before this time, unless the faults have ended.
    pub(crate) quiet_until: Instant,
    pub(crate) load: Load,
    pub(crate) proposals: Proposals,
}

impl<'a> World<'a> {
    /// A world without machines and events.
    pub(crate) fn empty(plan: &Plan, trace: Trace<'a>) -> World<'a> {
        let configuration =
            Configuration { number: 1, initial_decree: Decree::ZERO, members: plan.members() };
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
            broken_members: Vec::new(),
            silent_sources: BTreeMap::new(),
            set_identity: None,
            identity_is_lost: false,
            has_operator_allowed_founding: false,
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
            incident_state: IncidentState::default(),
            release: Release::default(),
            account: Account::new(plan),
            quiet_until: Instant(0),
            load: Load::Full,
            proposals: Proposals::new(),
        }
    }

    /// The world of a plan, with its machines, its clients and its faults.
    pub(crate) fn new(plan: &Plan, trace: Trace<'a>) -> World<'a> {
        let mut world = World::empty(plan, trace);
        for node in 0..plan.size() {
            let gets_list = node < plan.initial && !plan.bootstrap;
            world.add_machine(plan.entry_of(node), FIRST_SET, gets_list.then(|| plan.members()));
            world.nodes[node].is_used = plan.slips.is_none_or(|slips| node < slips.first_spare);
        }
        if plan.slips.is_some() {
            world.after(REVIEW_INTERVAL, Event::Review);
        }
        world.plan_incident();
        for founder in 0..plan.initial {
            world.plan_init(founder);
        }
        for node in 0..world.nodes.len() {
            let delay = world.rng.millis(0, 2_000);
            world.after(delay, Event::Start(node));
        }
        for (index, (delay, _)) in plan.faults.iter().enumerate() {
            world.after(*delay, Event::Fault { index, target: None });
        }
        if plan.bootstrap {
            let delay = world.rng.millis(500, 4_000);
            world.after(delay, Event::Bootstrap);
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
            observed: Observations::new(),
            disk: SimDisk::with_directory(Path::new(DIRECTORY)),
            store: Store::default(),
            build: Build::first(&self.plan, &self.incident_state.mended),
            costs: Costs::default(),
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
            was_ever_damaged: false,
            has_lost_way_back: false,
            has_refused_checkpoint: false,
            copied_again_at: None,
            needs_progress: false,
            is_stranded: false,
            would_found_alone: false,
            was_marked: false,
            slips: Slips::default(),
            witnesses: Witnesses::default(),
            swapped_in: 0,
        });
        let is_legacy = self.plan.begins_as_legacy.get(node) == Some(&true);
        self.checker.add_machine(is_legacy);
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
        self.dispatch(*event)?;
        // Tell the replicas about the connections that the event has closed.
        while let Some((at, pid, connection)) = self.network.take_closed() {
            self.at(at, Event::ConnectionEnded(pid, connection));
        }
        // After a broken connection, a replica dials again if the peer has announced itself.
        while let Some((pid, node)) = self.network.take_broken() {
            let Some(peer) = self.peer_at(pid, node) else { continue };
            self.arrive(pid, NodeEvent::Reset(peer));
            if self.process(pid).is_some_and(|process| process.announced.contains(&peer)) {
                self.after(REDIAL_INTERVAL, Event::Greet(pid, node));
            }
        }
        Ok(())
    }

    /// Runs the next event, or advances the time to `until` if that comes first.
    pub(crate) fn step_until(&mut self, until: Instant) -> Check {
        if self.events.first_key_value().is_some_and(|((at, _), _)| *at > until) {
            self.now = self.now.max(until);
            return Ok(());
        }
        self.step()
    }

    /// Schedules an event. A time in the past means now.
    pub(crate) fn at(&mut self, at: Instant, event: Event) {
        self.serial += 1;
        self.events.insert((at.max(self.now), self.serial), Box::new(event));
    }

    /// Schedules an event after a delay.
    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Whether the faults have ended.
    pub(crate) fn is_healed(&self) -> bool {
        self.phase != Phase::Safety
    }

    /// The id of the node's present process. `None` while the node is down.
    pub(crate) fn pid_of(&self, node: usize) -> Option<ProcessId> {
        let machine = &self.nodes[node];
        machine.process.is_some().then_some(ProcessId { node, incarnation: machine.incarnation })
    }

    /// The running replicas.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.nodes.iter().flat_map(|node| &node.process)
    }

    /// The process of a node, or `None` while the node is down.
    pub(crate) fn process_at(&self, node: usize) -> Option<&Process> {
        self.nodes[node].process.as_ref()
    }

    /// The process with this id, or `None` if it has ended.
    pub(crate) fn process(&mut self, pid: ProcessId) -> Option<&mut Process> {
        let node = &mut self.nodes[pid.node];
        if node.incarnation == pid.incarnation { node.process.as_mut() } else { None }
    }

    /// The time at which the selected nodes have finished their pending work, and all packets in flight have
    /// arrived.
    pub(crate) fn pending_work_ends_at(&self, is_selected: impl Fn(usize) -> bool) -> Instant {
        let is_pending = |event: &Event| match event {
            Event::Flushed(pid)
            | Event::Worked(pid)
            | Event::Notified(pid, _)
            | Event::Answer(pid, ..)
            | Event::SavedAside(pid)
            | Event::Piece(pid, ..) => is_selected(pid.node) && self.pid_of(pid.node) == Some(*pid),
            // An echo only duplicates another packet.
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
    pub(crate) fn end_freeze(&mut self, node: usize, horizon: Instant) {
        let Some(pid) = self.pid_of(node) else { return };
        let now = self.now;
        for (key, event) in self.events.split_off(&(horizon, 0)) {
            match *event {
                Event::Worked(owner)
                | Event::Flushed(owner)
                | Event::SavedAside(owner)
                | Event::FileTask(owner, _)
                | Event::Alarm(owner, _)
                | Event::Piece(owner, ..)
                | Event::Greet(owner, _)
                    if owner == pid =>
                {
                    self.at(now, *event)
                }
                _ => {
                    // Any other event keeps its place in the queue.
                    self.events.insert(key, event);
                }
            }
        }
        if let Some(process) = self.process(pid).filter(|process| process.locked_until >= horizon) {
            process.locked_until = now;
        }
        if let Some(process) = self.process(pid).filter(|process| process.frozen_until > horizon) {
            process.frozen_until = now;
            process.blocked_until = now;
            process.wake_at = None;
            self.wake(pid, now);
        }
    }

    /// The time until which a frozen process, a hung disk or a hung application postpones this event.
    fn held_until(&mut self, event: &Event) -> Option<Instant> {
        let (pid, hangs_until) = match *event {
            Event::Worked(pid) => (pid, self.nodes[pid.node].conditions.hung_execution_until),
            Event::Flushed(pid) | Event::SavedAside(pid) | Event::FileTask(pid, _) => {
                (pid, self.nodes[pid.node].conditions.hung_disk_until)
            }
            // Only a freeze postpones these.
            Event::Alarm(pid, _)
            | Event::Piece(pid, ..)
            | Event::Greet(pid, _)
            | Event::Procedure(pid, ..) => (pid, Instant(0)),
            _ => return None,
        };
        Some(self.process(pid)?.frozen_until.max(hangs_until))
    }

    /// Gives an event to a running replica, and schedules a turn.
    pub(crate) fn give_event(&mut self, pid: ProcessId, event: EngineEvent) {
        if let Some(process) = self.process(pid) {
            process.mailbox.push(NodeEvent::Engine(event));
            self.wake_soon(pid);
        }
    }

    /// Schedules a turn after a short random wake-up latency.
    pub(crate) fn wake_soon(&mut self, pid: ProcessId) {
        let pause = if self.rng.chance(20) && !self.is_healed() {
            self.rng.between(Duration::ZERO, Duration::from_millis(10))
        } else {
            self.rng.between(Duration::from_micros(10), Duration::from_micros(200))
        };
        self.wake(pid, self.now + pause);
    }

    pub(crate) fn command(&mut self, pid: ProcessId, command: Command) {
        self.give_event(pid, EngineEvent::Command(command));
    }

    /// Schedules a turn, unless an earlier one is scheduled.
    pub(crate) fn wake(&mut self, pid: ProcessId, wanted_at: Instant) {
        let now = self.now;
        let Some(process) = self.process(pid) else { return };
        let at = wanted_at.max(now).max(process.blocked_until);
        if process.wake_at.is_none_or(|scheduled| at < scheduled) {
            process.wake_at = Some(at);
            self.at(at, Event::Turn(pid));
        }
    }
}
