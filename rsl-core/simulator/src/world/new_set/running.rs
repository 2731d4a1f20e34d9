//! The run of a new set, in a world of its own that has no faults and no clients.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::{Source, violation};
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
use crate::world::{Check, Event, FIRST_SET, Phase, World};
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
    /// The votes that each member has executed.
    executed: Vec<(usize, Vote)>,
}

impl Inheritance {
    fn new(history: &History, proved: Decree) -> Inheritance {
        Inheritance {
            states: (0..=proved.0).map(|decree| history.state_after(Decree(decree))).collect(),
            primary: None,
            executed: Vec::new(),
        }
    }

    fn has_executed(&self, node: usize, decree: Decree, request: &[u8]) -> bool {
        let is_it = |vote: &Vote| vote.decree() == decree && vote.request_slices().eq([request]);
        self.executed.iter().any(|(by, vote)| *by == node && is_it(vote))
    }

    /// Compares the states of a new member with those of the old set.
    pub(crate) fn called(&mut self, node: usize, call: &Call) -> Check {
        if let Call::Finished(vote, _) = call {
            self.executed.push((node, vote.clone()));
        }
        match call {
            Call::Loaded((decree, digest)) | Call::Finished(_, Some((decree, digest))) => {
                // A later decree is the new set's own, so there is nothing to compare it with.
                let old = usize::try_from(decree.0).ok().and_then(|index| self.states.get(index));
                if let Some(old) = old
                    && *old != Some(*digest)
                {
                    return Err(violation(format!(
                        "the state after {decree} is {digest:?} instead of {old:?}"
                    )));
                }
            }
            Call::Notified(Notification::PrimaryRecovered) if self.primary.is_none() => {
                self.primary = Some(node)
            }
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
            begins_as_legacy: vec![false; size],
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
        plan.sites.priorities.clear();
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
        // The new world continues the trace of this one.
        let trace = std::mem::replace(&mut self.trace, Trace::new(None));
        let mut world = World::empty(&plan, trace);
        world.now = self.now;
        world.phase = Phase::BeyondFaultModel { until: self.now };
        world.checker.inherit(Inheritance::new(&self.checker.history, source.proved));
        for (member, store) in members.nodes.iter().zip(stores) {
            let node = world.add_machine(member.clone(), FIRST_SET, Some(members.clone()));
            let machine = &mut world.nodes[node];
            machine.disk = SimDisk::with_directory(Path::new(DIRECTORY));
            machine.disk.copy_from(&station.files, &directory_of(member), Path::new(DIRECTORY));
            machine.store = store;
            machine.build = Build::newest(&plan);
            machine.soundness = Soundness::Sound;
            // A start may refuse the store only after a restore from a backup, or if the source was damaged.
            // The operator then empties the store.
            machine.was_ever_damaged = source.node.is_none_or(|source| self.may_be_refused(source));
            // The store of the source may be too old for its directory.
            machine.has_lost_store = source.node.is_some();
            world.after(Duration::ZERO, Event::Start(node));
        }
        world
    }

    /// Runs the next event. No member of a new set has a reason to stop.
    fn step_of_new_set(&mut self) -> Check {
        self.step()?;
        // A member that has copied a checkpoint restarts in order to load it.
        if self.counts.crashes > self.counts.reloads { Err(violation("a new member stops")) } else { Ok(()) }
    }

    /// Runs a new set until it has a primary, which must have the history up to `source.proved`. Returns
    /// false if the members would have to copy a state, because the store of their source is too old or was
    /// emptied.
    pub(super) fn run_until_it_serves(&mut self, source: &Source) -> Result<bool, Violation> {
        let until = self.now + self.plan.patience();
        let mut digest_to_check = source.digest;
        while self.now < until {
            self.step_of_new_set()?;
            let lacks_state = self.processes().any(|process| process.state.progress.lacks_state());
            if lacks_state || self.nodes.iter().any(|node| node.is_stranded) {
                let is_from_backup = source.node.is_none();
                return if is_from_backup { Err(violation("a new member has no state")) } else { Ok(false) };
            }

            // Compare right after the election, because the primary soon changes the state by requests of its
            // own, such as an alarm that is overdue.
            let has_elected = self.processes().any(|process| process.node.role() == Role::Primary);
            if has_elected && let Some(digest) = digest_to_check.take() {
                self.check_state_at_cut(digest)?;
            }

            let primary = self.checker.inheritance.as_ref().and_then(|inheritance| inheritance.primary);
            let Some(primary) = primary.and_then(|node| self.nodes[node].process.as_ref()) else { continue };
            let all_run = self.processes().count() == self.nodes.len();
            if all_run {
                self.check_first_primary(primary, source.proved)?;
                return Ok(true);
            }
        }
        Err(violation(format!("it elects no primary: {}", self.describe_nodes())))
    }

    /// Checks that every member runs, and has the state with this digest.
    fn check_state_at_cut(&self, digest: [u64; 4]) -> Check {
        for node in 0..self.nodes.len() {
            let state = self.process_at(node).and_then(|process| process.machine.view());
            if state.is_none_or(|(_, found)| found != digest) {
                let text = format!("a member has the state {state:?}, and the cut gives {digest:?}");
                return Err(violation(text));
            }
        }
        Ok(())
    }

    /// Checks that no member has a state beyond the primary's history, and that this history reaches
    /// `proved`.
    fn check_first_primary(&self, primary: &Process, proved: Decree) -> Check {
        let executed = primary.state.progress.executed();
        // Another member may execute the new set's own decrees sooner than the primary does.
        let highest_allowed = executed.next().max(primary.node.status().passed);
        for (stored, _) in self.processes().filter_map(|process| process.machine.view()) {
            if stored > highest_allowed {
                let text = format!("it serves with {executed}, and a member has a state of {stored}");
                return Err(violation(text));
            }
        }
        if executed < proved {
            return Err(violation(format!(
                "it serves with {executed}, and its source had executed {proved}"
            )));
        }
        Ok(())
    }

    /// Goes beyond the fault model: one member gets a forged vote with a correct checksum. A member that is
    /// behind may fetch that vote from it. Those that then differ from the majority must stop within seconds,
    /// and the others must stay ready [V7-47].
    pub(super) fn make_differ(&mut self, request: &[u8]) -> Check {
        let until = self.now + self.plan.patience();
        // The victim is chosen anew after each event, until it has a vote to forge. That fixes the decree.
        let mut victim = 0;
        let mut forged_decree = None;
        // When all members had executed that decree.
        let mut executed_at = None;
        while self.now < until {
            self.step_of_new_set()?;
            if forged_decree.is_none() {
                // The first primary may lose an election, and its successor gets no votes.
                let is_follower = |process: &Process| process.node.role() != Role::Primary;
                victim = self.processes().position(is_follower).unwrap_or(victim);
                let Some(vote) = self.first_vote_to_secondary(victim) else { continue };
                if vote.link().is_some() {
                    // With linked votes, the next vote would not fit the forged one, so the member would
                    // never execute it.
                    return Ok(());
                }
                forged_decree = Some(vote.decree().next());
            } else if executed_at.is_none() && self.has_candidate() {
                // The election may choose the forged vote for all members, or replace it.
                return Ok(());
            }

            let Some(decree) = forged_decree else { continue };
            self.forge_votes(victim, decree, request)?;
            if self.processes().all(|process| process.state.progress.finished() >= decree) {
                executed_at.get_or_insert(self.now);
            }
            if executed_at.is_some_and(|time| self.now.since(time) > DIFFERENCE_TIMEOUT) {
                return self.check_minority_stops(victim, decree, request);
            }
        }
        Err(violation("its members execute nothing"))
    }

    fn has_candidate(&self) -> bool {
        self.processes().any(|process| process.node.role() == Role::Preparing)
    }

    /// The first vote that waits in the sockets of a secondary. A member in another role ignores a vote, and
    /// fetches the right one.
    fn first_vote_to_secondary(&self, node: usize) -> Option<&Vote> {
        let process = self.process_at(node)?;
        if process.node.role() != Role::Secondary {
            return None;
        }
        process.sockets.iter().find_map(|event| match event {
            NodeEvent::Packet(_, Message::Vote(vote), _) => Some(vote),
            _ => None,
        })
    }

    /// Puts `request` into each vote for `decree` that waits in the sockets of a node.
    fn forge_votes(&mut self, node: usize, decree: Decree, request: &[u8]) -> Check {
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        for event in &mut process.sockets {
            if let NodeEvent::Packet(_, Message::Vote(vote), _) = event
                && vote.decree() == decree
            {
                let requests = vec![Bytes::copy_from_slice(request)];
                let content = VoteContent { requests, ..VoteContent::default() };
                *vote = Vote::new(*vote.header(), &content).map_err(violation)?;
            }
        }
        Ok(())
    }

    fn check_minority_stops(&self, victim: usize, decree: Decree, request: &[u8]) -> Check {
        let inheritance = self.checker.inheritance.as_ref().expect("this is a new set");
        let (forged, genuine): (Vec<_>, Vec<_>) =
            (0..self.nodes.len()).partition(|node| inheritance.has_executed(*node, decree, request));
        if !forged.contains(&victim) || genuine.is_empty() {
            return Err(violation(format!("{forged:?} have executed the vote that was forged for {victim}")));
        }
        let minority = if forged.len() > genuine.len() { genuine } else { forged };
        let mut stopped = Vec::new();
        let mut unready = Vec::new();
        for (node, process) in self.processes().enumerate() {
            if process.state.differs() {
                stopped.push(node);
            }
            if !process.is_ready(self.now) {
                unready.push(node);
            }
        }
        if stopped == minority && unready == minority {
            return Ok(());
        }
        let text = format!(
            "the members {minority:?} of a new set differ; {stopped:?} have stopped, {unready:?} are not ready"
        );
        Err(Violation::new("V7-47", text))
    }
}
