//! An operator makes a new set from copies of some directories, or from a backup.
//!
//! The old set continues to run. The new set runs on a perfect network until it serves, and must then have every decree
//! that any of the directories had executed.

mod restore_point;
mod running;

use super::checker::Violation;
use super::member::Member;
use super::plan::member_set;
use super::service::Store;
use super::state_copy::split_answer;
use super::tools::{NoSet, Tool, Workstation, refused};
use super::world::{Check, World};
use rsl_core_node::start::StartError;
use rsl_core_protocol::types::{Decree, MemberSet, ProtocolVersion};
use rsl_core_protocol::wire::admin::Answer;
use rsl_core_storage::tools::choose_survivor;

/// The number of the first node of a new set. It is above those of all old nodes.
const FIRST_NEW_NODE: usize = 100;

/// What the directories of a new set were made from.
pub(super) struct Source {
    /// Up to this decree the state must be that of the old set.
    pub(super) proved: Decree,
    /// The node whose directory and store were taken. `None` for a backup.
    node: Option<usize>,
    /// The digest that every member must have, if the set was restored up to a cut in the logs.
    digest: Option<[u64; 4]>,
}

fn fails(text: impl std::fmt::Display) -> Violation {
    Violation::new("new set", text.to_string())
}

impl World<'_> {
    /// Makes a set of `size` members from the nodes in `left`, and runs it.
    pub(super) fn make_new_set(&mut self, left: &[usize], size: usize, tool: Tool) -> Check {
        let left = if tool == Tool::Convert { &left[..left.len().min(1)] } else { left };
        let (mut station, members) =
            (Workstation::new(self.rng.bits()), member_set(FIRST_NEW_NODE..FIRST_NEW_NODE + size));
        let made = match tool {
            Tool::Restore => {
                // The logs of one node may not reach back to the backup of another, so the operator tries a few.
                let attempts = if station.rng.chance(750) { 3 } else { 0 };
                let with_logs = (0..attempts).find_map(|_| {
                    let made = self.make_from_logs(&mut station, &members).transpose();
                    if made.is_none() {
                        station = Workstation::new(station.rng.bits());
                    }
                    made
                });
                with_logs.map_or_else(
                    || self.make_from_backup(&mut station, left, &members),
                    |made| made.map(Some),
                )
            }
            Tool::Recover | Tool::Convert => self.make_from_directories(&mut station, left, &members, tool),
        };
        let Source { proved, node: source, digest } = match made {
            Ok(Some(source)) => source,
            Ok(None) => return Ok(()),
            Err(NoSet::Refused(_)) if left.iter().any(|node| self.may_be_refused(*node)) => return Ok(()),
            // Checkpoints below version 3 have no place for members: the tool asks for a conversion first.
            Err(NoSet::Refused(_)) if self.plan.lowest < ProtocolVersion::V3 => return Ok(()),
            Err(NoSet::Refused(why)) => {
                return Err(fails(format!("{tool:?} refuses sound directories: {why}")));
            }
            Err(NoSet::Violation(violation)) => return Err(violation),
        };
        self.trace.note(self.now, &[25, proved.0], || {
            format!("{tool:?} makes a new set, which must have {proved}")
        });
        let mut set = Vec::new();
        for node in FIRST_NEW_NODE..FIRST_NEW_NODE + size {
            let Some(member) = self.start_new_member(&mut station, node, &members, source)? else {
                return Ok(());
            };
            set.push(member);
        }
        let now = running::run(&mut set, &self.checker.history, proved, self.plan.patience())?;
        if let Some(digest) = digest {
            let mut states = set.iter().map(|member| member.machine.view());
            if let Some(other) = states.find(|state| state.is_none_or(|(_, found)| found != digest)) {
                return Err(fails(format!("a member has the state {other:?}, and the cut gives {digest:?}")));
            }
            self.counts.cuts += 1;
        }
        if self.set_identity.is_some() && set.iter().any(|member| member.set() == self.set_identity) {
            return Err(fails("it has the identity of the old set"));
        }
        if let Some(request) = self.checker.last_acknowledged().filter(|_| size > 2) {
            running::make_differ(&mut set, now, request, self.plan.patience())?;
        }
        self.other_set = set.pop().filter(|member| member.set().is_some());
        self.counts.new_sets += 1;
        Ok(())
    }

    fn may_be_refused(&self, node: usize) -> bool {
        self.nodes[node].has_suffered || self.nodes[node].disk.is_wounded()
    }

    /// Makes a new set from the directories of the nodes in `left`. `None` if none of them has executed a decree.
    fn make_from_directories(
        &self,
        station: &mut Workstation,
        left: &[usize],
        members: &MemberSet,
        tool: Tool,
    ) -> Result<Option<Source>, NoSet> {
        let mut survivors = Vec::new();
        for &node in left {
            match station.fetch(node, &self.nodes[node].disk) {
                Err(NoSet::Refused(_)) if self.may_be_refused(node) => {}
                Err(NoSet::Refused(why)) => {
                    return Err(NoSet::Violation(fails(format!(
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
        let node = left.iter().copied().find(|node| best.path().starts_with(Workstation::copy_of(*node)));
        make(station, best, &members.nodes).map(|()| Some(Source { proved, node, digest: None }))
    }

    /// Makes a new set from a backup of a node in `left`. `None` if none of them runs and has a state to give.
    pub(super) fn make_from_backup(
        &self,
        station: &mut Workstation,
        left: &[usize],
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        let back_up = |&node: &usize| {
            let process = self.nodes[node].process.as_ref()?;
            if !self.plan.service.stores_state {
                let decree = process.files.current_checkpoint().filter(|decree| *decree > Decree::ZERO)?;
                return Some(station.back_up_checkpoint(
                    &self.nodes[node].disk.get(&process.files.checkpoint_path(decree))?,
                ));
            }
            self.prepare_call(node);
            let mut sent = Vec::new();
            process.machine.executor().serve_state(rsl_core_node::Recipient::Backup, &mut sent).ok()?;
            let (Answer::State(decree, number, members), state) = split_answer(sent)? else { return None };
            Some(station.back_up_state((decree, number, members), &state))
        };
        let Some(proved) = left.iter().find_map(back_up).transpose()? else { return Ok(None) };
        station.restore(&members.nodes).map(|()| Some(Source { proved, node: None, digest: None }))
    }

    /// Starts a member of the new set. `None` if its store is too old or was emptied, and it has no source from which to copy a state.
    fn start_new_member(
        &mut self,
        station: &mut Workstation,
        node: usize,
        members: &MemberSet,
        source: Option<usize>,
    ) -> Result<Option<Member>, Violation> {
        // The machine of a restored member may still have an old store, which the start must refuse or replace.
        let left = self.rng.chance(500).then(|| self.rng.index(self.nodes.len()));
        let store = source.or(left).map_or_else(Store::default, |node| self.nodes[node].store.duplicate());
        let may_be_refused = source.is_none_or(|source| self.may_be_refused(source));
        let mut start = |store| running::start(&self.plan, station, node, members, store);
        let started = match start(&store) {
            // The operator follows the error message, and gives the member an empty store.
            Err(StartError::Mismatch(_)) if may_be_refused => start(&Store::default()),
            started => started,
        };
        match started {
            Ok(member) => Ok(Some(member)),
            Err(StartError::NoSource) if source.is_some() => Ok(None),
            Err(error) => Err(fails(format!("a new member does not start: {error}"))),
        }
    }
}
