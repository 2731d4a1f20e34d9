//! An operator makes a new set from copies of some directories, or from a backup.
//!
//! The old set continues to run. The new set runs in a world without faults until it serves, and must then
//! have every decree that any of the directories had executed.

mod restore_point;
mod running;

pub(crate) use running::Inheritance;

use super::process::Process;
use super::service::Store;
use super::state_copy::split_answer;
use super::tools::{NoSet, StateHeader, Tool, Workstation, refused};
use super::{Check, World};
use crate::checks::checker::Violation;
use crate::plan::member_set;
use rsl_core_protocol::types::{Decree, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::admin::Answer;
use rsl_core_storage::tools::choose_survivor;

/// The number of the first node of a new set. It is above those of all old nodes.
const FIRST_NEW_NODE: usize = 100;

/// What the directories of a new set were made from.
pub(crate) struct Source {
    /// Up to this decree the state must be that of the old set.
    pub(crate) proved: Decree,
    /// The node whose directory and store were taken. `None` for a backup.
    node: Option<usize>,
    /// The digest that every member must have, if the set was restored up to a cut in the logs.
    digest: Option<[u64; 4]>,
}

fn violation(text: impl std::fmt::Display) -> Violation {
    Violation::new("new set", text.to_string())
}

impl World<'_> {
    /// Makes a set of `size` members from the nodes in `surviving`, and runs it.
    pub(crate) fn make_new_set(&mut self, surviving: &[usize], size: usize, tool: Tool) -> Check {
        let surviving = if tool == Tool::Convert { &surviving[..surviving.len().min(1)] } else { surviving };
        let mut station = Workstation::new(self.rng.bits());
        let mut members = member_set(FIRST_NEW_NODE..FIRST_NEW_NODE + size);
        if size > 2 && !self.plan.sites.witnesses.is_empty() {
            let second = &mut std::sync::Arc::make_mut(&mut members).nodes[1];
            *second = second.as_witness();
        }
        let made = match tool {
            Tool::Restore => self.make_by_restore(&mut station, surviving, &members),
            Tool::Recover | Tool::Convert => {
                self.make_from_directories(&mut station, surviving, &members, tool)
            }
        };
        let source = match made {
            Ok(Some(source)) => source,
            Ok(None) => return Ok(()),
            Err(NoSet::Refused(_)) if surviving.iter().any(|node| self.may_be_refused(*node)) => {
                return Ok(());
            }
            // Checkpoints below version 3 have no place for members: the tool asks for a conversion first.
            Err(NoSet::Refused(_)) if self.plan.lowest < ProtocolVersion::V3 => return Ok(()),
            Err(NoSet::Refused(why)) => {
                return Err(violation(format!("{tool:?} refuses sound directories: {why}")));
            }
            Err(NoSet::Violation(violation)) => return Err(violation),
        };
        let proved = source.proved;
        self.trace.note(self.now, &[25, proved.0], || {
            format!("{tool:?} makes a new set, which must have {proved}")
        });
        let stores = (0..size).map(|_| self.store_of_new_member(source.node)).collect();
        let mut set = self.world_of_new_set(&station, &members, &source, stores);
        let result = self.check_new_set(&mut set, &source);
        self.trace = set.trace;
        result
    }

    /// Restores a backup, mostly with the logs after it.
    fn make_by_restore(
        &self,
        station: &mut Workstation,
        surviving: &[usize],
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        // The logs of one node may not reach back to the backup of another, so the operator tries a few.
        let attempts = if station.rng.chance(750) { 3 } else { 0 };
        for _ in 0..attempts {
            if let Some(source) = self.make_from_logs(station, members)? {
                return Ok(Some(source));
            }
            *station = Workstation::new(station.rng.bits());
        }
        self.make_from_backup(station, surviving, members)
    }

    /// The machine of a restored member may still have an old store, which the start must refuse or replace.
    fn store_of_new_member(&mut self, source: Option<usize>) -> Store {
        let earlier_user = self.rng.chance(500).then(|| self.rng.index(self.nodes.len()));
        match source.or(earlier_user) {
            Some(node) => self.nodes[node].store.duplicate(),
            None => Store::default(),
        }
    }

    /// Runs the new set, and checks its state and its identity. In a set of three, a member that gets a
    /// forged vote must also stop.
    fn check_new_set(&mut self, set: &mut World<'_>, source: &Source) -> Check {
        if !set.run_until_it_serves(source)? {
            return Ok(());
        }
        if source.digest.is_some() {
            self.counts.cuts += 1;
        }
        let identity_of = |process: &Process| *process.state.set_identity.lock();
        if self.set_identity.is_some()
            && set.processes().any(|process| identity_of(process) == self.set_identity)
        {
            return Err(violation("it has the identity of the old set"));
        }
        if let Some(request) = self.checker.last_acknowledged()
            && set.nodes.len() > 2
        {
            set.make_differ(request)?;
        }
        // Keep one member, to test that the old set never copies from another set.
        let last = set.nodes.pop().and_then(|node| node.process);
        self.other_set = last.filter(|process| identity_of(process).is_some()).map(|process| process.machine);
        self.counts.new_sets += 1;
        Ok(())
    }

    /// Whether damage or lost files give a tool a reason to refuse this node's directory.
    fn may_be_refused(&self, node: usize) -> bool {
        self.nodes[node].was_ever_damaged || self.nodes[node].disk.has_findable_damage()
    }

    /// Makes a new set from the surviving directories. `None` if none of them has executed a decree.
    fn make_from_directories(
        &self,
        station: &mut Workstation,
        surviving: &[usize],
        members: &MemberSet,
        tool: Tool,
    ) -> Result<Option<Source>, NoSet> {
        let mut survivors = Vec::new();
        for &node in surviving {
            match station.fetch(node, &self.nodes[node].disk) {
                Err(NoSet::Refused(_)) if self.may_be_refused(node) => {}
                Err(NoSet::Refused(why)) => {
                    return Err(NoSet::Violation(violation(format!(
                        "the directory of node {node} is refused: {why}"
                    ))));
                }
                fetched => survivors.extend(fetched?),
            }
        }
        let proved = survivors.iter().map(|survivor| survivor.start().executed).max().unwrap_or_default();
        // The checker knows the state after a decree only once a running replica has executed that decree.
        let proved = proved.min(self.checker.history.last_executed());
        if proved == Decree::ZERO {
            return Ok(None);
        }
        let best = choose_survivor(&*station.disk, &survivors).map_err(refused)?;
        let make = if tool == Tool::Convert { Workstation::convert } else { Workstation::recover };
        let node =
            surviving.iter().copied().find(|node| best.path().starts_with(Workstation::copy_of(*node)));
        make(station, best, &members.nodes).map(|()| Some(Source { proved, node, digest: None }))
    }

    /// Makes a new set from a backup of a node in `surviving`. `None` if none of them runs and has a state to
    /// give.
    pub(crate) fn make_from_backup(
        &self,
        station: &mut Workstation,
        surviving: &[usize],
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        let backup = surviving.iter().find_map(|node| self.back_up(station, *node));
        let Some(backup) = backup else { return Ok(None) };
        let proved = backup?;
        station.restore(&members.nodes)?;
        Ok(Some(Source { proved, node: None, digest: None }))
    }

    /// Runs `rsl backup` at a node, and returns the backup's decree. `None` if the node has no state to give.
    fn back_up(&self, station: &mut Workstation, node: usize) -> Option<Result<Decree, NoSet>> {
        let process = self.process_at(node)?;
        if !self.plan.service.stores_state {
            let decree = process.files.current_checkpoint().filter(|decree| *decree > Decree::ZERO)?;
            let checkpoint = self.nodes[node].disk.get(&process.files.checkpoint_path(decree))?;
            return Some(station.back_up_checkpoint(&checkpoint));
        }
        self.prepare_call(node);
        let mut sent = Vec::new();
        process.machine.executor().serve_state(rsl_core_node::Recipient::Backup, &mut sent).ok()?;
        let (Answer::State(decree, number, members), state) = split_answer(sent)? else { return None };
        Some(station.back_up_state(StateHeader { decree, configuration: number, members }, &state))
    }
}
