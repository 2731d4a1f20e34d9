//! The run of a new set, in a world of its own that has no faults and no clients.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::{Source, fails};
use crate::checks::checker::Violation;
use crate::checks::history::History;
use crate::checks::soundness::Soundness;
use crate::plan::{Durations, Plan, Service, Weather};
use crate::trace::Trace;
use crate::world::disk::SimDisk;
use crate::world::machine::Call;
use crate::world::process::{DIRECTORY, Process};
use crate::world::service::{Build, Store};
use crate::world::tools::{Workstation, directory_of};
use crate::world::{Check, Event, Phase, World};
use rsl_core_node::{NodeEvent, Notification};
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::{Decree, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::{Message, Vote, VoteContent};

/// A member that differs has to stop within this time after all members have executed the difference.
const DIFFERENCE_TIMEOUT: Duration = Duration::from_secs(6);

/// What a new set has to keep of the old one.
#[derive(Debug)]
pub(crate) struct Inheritance {
    /// The digests of the old set's states, from decree 0 on.
    states: Vec<Option<[u64; 4]>>,
    /// The first member that has recovered as primary.
    primary: Option<usize>,
}

impl Inheritance {
    fn new(history: &History, proved: Decree) -> Inheritance {
        Inheritance {
            states: (0..=proved.0).map(|decree| history.state_after(Decree(decree))).collect(),
            primary: None,
        }
    }

    /// Compares the states of a new member with those of the old set.
    pub(crate) fn called(&mut self, node: usize, call: &Call) -> Check {
        match call {
            Call::Loaded((decree, digest)) | Call::Finished(_, Some((decree, digest))) => {
                let old = usize::try_from(decree.0).ok().and_then(|decree| self.states.get(decree));
                if let Some(old) = old.filter(|old| **old != Some(*digest)) {
                    return Err(fails(format!("the state after {decree} is {digest:?} instead of {old:?}")));
                }
            }
            Call::Notified(Notification::PrimaryRecovered) => _ = self.primary.get_or_insert(node),
            _ => {}
        }
        Ok(())
    }
}

impl Plan {
    /// The same service on `size` machines, with no faults.
    fn for_new_set(&self, size: usize, seed: u64) -> Plan {
        let mut plan = Plan {
            seed,
            versions: vec![ProtocolVersion::V6; size],
            models: vec![false; size],
            initial: 0,
            other_defaults: None,
            weather: Weather::FAIR,
            journal: None,
            journal_in_memory: false,
            preferred: None,
            // An idle set without fast fail-over still votes, so there is a vote to forge.
            service: Service {
                fast_failover: 0,
                watches_execution: 0,
                lease: None,
                defect: None,
                ..self.service
            },
            durations: Durations::default(),
            slips: None,
            faults: Vec::new(),
            ..self.clone()
        };
        plan.node.spreads_primaries = false;
        // Only those votes show that the primary is alive, so they must come well within the election delay.
        plan.settings.heartbeat_interval =
            plan.settings.heartbeat_interval.min(plan.settings.election_delay / 3);
        plan
    }
}

impl<'a> World<'a> {
    /// The world of a new set, whose machines have the directories that the tools have made, and these
    /// stores.
    pub(super) fn world_of_new_set(
        &mut self,
        station: &Workstation,
        members: &std::sync::Arc<MemberSet>,
        source: &Source,
        stores: Vec<Store>,
    ) -> World<'a> {
        let plan = self.plan.for_new_set(members.nodes.len(), self.rng.bits());
        let mut world = World::empty(&plan, std::mem::replace(&mut self.trace, Trace::new(None)));
        world.now = self.now;
        world.phase = Phase::Beyond { until: self.now };
        world.checker.inherit(Inheritance::new(&self.checker.history, source.proved));
        for (member, store) in members.nodes.iter().zip(stores) {
            let node = world.add_machine(member.clone(), 0, Some(members.clone()));
            let known = &mut world.nodes[node];
            known.disk = SimDisk::with_directory(Path::new(DIRECTORY));
            known.disk.copy_from(&station.files, &directory_of(member), Path::new(DIRECTORY));
            known.store = store;
            known.build = Build::newest(&plan);
            known.soundness = Soundness::Sound;
            // A start may refuse the store only after a restore from a backup, or if the source was damaged.
            // The operator then empties the store.
            known.has_suffered = source.node.is_none_or(|source| self.may_be_refused(source));
            // The store of the source may be too old for its directory.
            known.has_lost_store = source.node.is_some();
            world.after(Duration::ZERO, Event::Start(node));
        }
        world
    }

    /// Runs the next event. No member of a new set has a reason to stop.
    fn step_of_new_set(&mut self) -> Check {
        self.step()?;
        // A member that has copied a checkpoint restarts in order to load it.
        if self.counts.crashes > self.counts.reloads { Err(fails("a new member stops")) } else { Ok(()) }
    }

    /// Runs a new set until it has a primary, which must have the history up to `source.proved`. Returns
    /// false if the members would have to copy a state, because the store of their source is too old or was
    /// emptied.
    pub(super) fn run_until_it_serves(&mut self, source: &Source) -> Result<bool, Violation> {
        let until = self.now + self.plan.patience();
        let proved = source.proved;
        while self.now < until {
            self.step_of_new_set()?;
            let lacks_state = self.processes().any(|process| process.state.progress.lacks_state());
            if lacks_state || self.nodes.iter().any(|node| node.is_stranded) {
                return if source.node.is_some() {
                    Ok(false)
                } else {
                    Err(fails("a new member has no state"))
                };
            }
            let primary = self.checker.inheritance.as_ref().and_then(|inheritance| inheritance.primary);
            let Some(primary) = primary.and_then(|node| self.nodes[node].process.as_ref()) else { continue };
            if self.processes().count() < self.nodes.len() {
                continue;
            }
            let executed = primary.state.progress.executed();
            // Another member may execute the new set's own decrees sooner than the primary does.
            let reached = executed.next().max(primary.node.status().passed);
            let mut states = self.processes().filter_map(|process| process.machine.view());
            if let Some((stored, _)) = states.find(|(at, _)| *at > reached) {
                return Err(fails(format!(
                    "it serves with {executed}, and a member has a state of {stored}"
                )));
            } else if executed < proved {
                return Err(fails(format!(
                    "it serves with {executed}, and its source had executed {proved}"
                )));
            }
            return Ok(true);
        }
        Err(fails(format!("it elects no primary: {}", self.describe_nodes())))
    }

    /// Goes beyond the fault model: one member gets a forged vote with a correct checksum, and a request that
    /// the others never see. That member must stop within seconds of executing it, and the others must stay
    /// ready [V7-47].
    pub(super) fn make_differ(&mut self, request: &[u8]) -> Check {
        let mut odd = 0;
        let until = self.now + self.plan.patience();
        // The decree whose vote is forged, and the time at which all members had executed it.
        let mut forged = None;
        let mut executed_at = None;
        while self.now < until {
            self.step_of_new_set()?;
            let is_candidate = |process: &Process| process.node.role() == Role::Preparing;
            if forged.is_some() && executed_at.is_none() && self.processes().any(is_candidate) {
                // The election may choose the forged vote for all members, or replace it.
                return Ok(());
            }
            // The first primary may lose an election, and its successor gets no votes.
            if forged.is_none() {
                odd =
                    self.processes().position(|process| process.node.role() != Role::Primary).unwrap_or(odd);
            }
            // A member that is no secondary yet ignores the vote, and fetches the right one.
            let follows = |process: &&mut Process| forged.is_some() || process.node.role() == Role::Secondary;
            for event in self.nodes[odd]
                .process
                .as_mut()
                .filter(follows)
                .into_iter()
                .flat_map(|process| &mut process.sockets)
            {
                let NodeEvent::Packet(_, Message::Vote(vote), _) = event else { continue };
                if vote.link().is_some() && forged.is_none() {
                    // With linked votes, the next vote would not fit the forged one, so the member would
                    // never execute it.
                    return Ok(());
                } else if vote.decree() == *forged.get_or_insert(vote.decree().next()) {
                    let content = VoteContent {
                        requests: vec![Bytes::copy_from_slice(request)],
                        ..VoteContent::default()
                    };
                    *vote = Vote::new(*vote.header(), &content).map_err(fails)?;
                }
            }
            let has_executed =
                |process: &Process| forged.is_some_and(|decree| process.state.progress.finished() >= decree);
            executed_at = executed_at.or(self.processes().all(has_executed).then_some(self.now));
            if executed_at.is_some_and(|at| self.now.since(at) > DIFFERENCE_TIMEOUT) {
                return self.check_only_one_differs(odd);
            }
        }
        Err(fails("its members execute nothing"))
    }

    fn check_only_one_differs(&self, odd: usize) -> Check {
        let select = |is_meant: &dyn Fn(&Process) -> bool| -> Vec<usize> {
            self.processes()
                .enumerate()
                .filter(|(_, process)| is_meant(process))
                .map(|(node, _)| node)
                .collect()
        };
        let stopped = select(&|process| process.state.differs());
        let unready = select(&|process| process.node.unready(process.clock.shows(self.now)).is_some());
        if stopped == [odd] && unready == [odd] {
            return Ok(());
        }
        let text =
            format!("member {odd} of a new set differs; {stopped:?} have stopped, {unready:?} are not ready");
        Err(Violation::new("V7-47", text))
    }
}
