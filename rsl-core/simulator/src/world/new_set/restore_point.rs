//! An operator restores a backup and the logs of any node up to a random cut.
//!
//! The *cut* is the position or time at which the restore stops. A separate application executes the same
//! requests, which gives the state that the new set must have.

use std::path::Path;
use std::time::Duration;

use super::{Source, violation};
use crate::world::World;
use crate::world::machine::Machine;
use crate::world::process::DIRECTORY;
use crate::world::service::{Build, Store};
use crate::world::tools::{BACKUP_PATH, NoSet, Workstation, refused};
use rsl_core_node::replicated::{Kind, TIMEKEEPING, Time};
use rsl_core_node::{Cookie, Host as _};
use rsl_core_protocol::types::{CommandPosition, Decree, Instant, MemberSet};
use rsl_core_protocol::wire::{Vote, VoteContent};
use rsl_core_storage::tools::{ChosenEnd, Until, journal_problem, read_chosen};
use rsl_core_storage::{CheckpointReader, Listing, SaveAnswer};

fn violated(text: impl std::fmt::Display) -> NoSet {
    NoSet::Violation(violation(text))
}

fn execute(machine: &Machine, vote: &Vote) {
    if vote.request_count() > 0 {
        machine.execute(vote, &mut || Cookie::NONE);
    }
}

impl World<'_> {
    /// Makes a new set from one node's backup and any node's logs. `None` if there is no backup, or the logs
    /// do not reach back to it.
    pub(super) fn make_from_logs(
        &self,
        station: &mut Workstation,
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        let saver = station.rng.index(self.nodes.len());
        let node = station.rng.index(self.nodes.len());
        if self.was_restored(saver) || self.was_restored(node) {
            return Ok(None);
        }
        for node in [saver, node] {
            station.files.copy_from(&self.nodes[node].disk, Path::new(""), &Workstation::copy_of(node));
        }
        station.files.settle();
        let mut make = || {
            let Some(backup) = self.take_earlier_backup(station, saver, members)? else { return Ok(None) };
            self.restore_after(station, backup, &Workstation::copy_of(node).join(DIRECTORY), members)
        };
        match make() {
            Err(NoSet::Refused(_)) if self.may_be_refused(saver) || self.may_be_refused(node) => Ok(None),
            made => made,
        }
    }

    /// Makes a backup that the node could have given earlier: one of its checkpoints that holds a state, or
    /// else a state that results from replaying a part of its logs.
    fn take_earlier_backup(
        &self,
        station: &mut Workstation,
        node: usize,
        members: &MemberSet,
    ) -> Result<Option<Decree>, NoSet> {
        let dir = Workstation::copy_of(node).join(DIRECTORY);
        let mut decrees = Listing::read(&*station.disk, &dir).map_err(refused)?.checkpoints;
        decrees.retain(|decree| *decree > Decree::ZERO);
        if self.plan.service.stores_state || decrees.is_empty() {
            let (votes, _) = self.chosen_in(station, &dir, Decree::ZERO)?;
            let before = &votes[..station.rng.index(votes.len())];
            let Some(next) = votes.get(before.len()) else { return Ok(None) };
            if before.is_empty() {
                return Ok(None);
            }
            let machine = self.reference_application(None)?;
            let mut state = Vec::new();
            for vote in before.iter() {
                execute(&machine, vote);
            }
            assert_eq!(machine.save(&mut state), SaveAnswer::Saved);
            let at = (next.decree().previous(), next.header().configuration, members.clone());
            return station.put_state(at, &state).map(Some);
        }
        let decree = station.rng.pick(&decrees);
        let bytes = station.files.get(&dir.join(Listing::checkpoint_name(decree))).expect("it is listed");
        station.back_up_checkpoint(&bytes).map(Some)
    }

    /// Reads the votes that the tools consider chosen, and checks that they are.
    fn chosen_in(
        &self,
        station: &Workstation,
        dir: &Path,
        after: Decree,
    ) -> Result<(Vec<Vote>, ChosenEnd), NoSet> {
        let mut votes = Vec::new();
        let end =
            read_chosen(&station.disk, dir, after, Decree(u64::MAX), &mut |vote| votes.push(vote.clone()));
        for vote in &votes {
            if let Err(wrong) = self.checker.history.said_chosen(vote.position()) {
                return Err(violated(format_args!("a tool takes a vote that is not chosen: {wrong}")));
            }
        }
        Ok((votes, end))
    }

    /// An application outside any set, with a saved state or an empty one.
    fn reference_application(&self, state: Option<&mut CheckpointReader>) -> Result<Machine, NoSet> {
        let machine = Machine::new(&self.plan, &Store::default(), &Build::newest(&self.plan), Instant(0));
        let is_loaded = machine.load(state.map(|state| (state, Path::new(BACKUP_PATH))));
        is_loaded.then_some(machine).ok_or_else(|| refused("the application cannot load the backup"))
    }

    /// Draws a cut within the logs, restores up to that cut, and computes the state that must result.
    fn restore_after(
        &self,
        station: &mut Workstation,
        backup: Decree,
        dir: &Path,
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        let (votes, end) = self.chosen_in(station, dir, backup)?;
        if votes.is_empty() {
            return Ok(None);
        }
        let machine = self.reference_application(Some(
            &mut CheckpointReader::open(&*station.disk, Path::new(BACKUP_PATH)).map_err(violated)?,
        ))?;
        // Most decrees have one request or none, so the draw favours decrees with several requests.
        let min_requests = station.rng.pick(&[0, 2, 2]);
        let candidates: Vec<usize> =
            (0..votes.len()).filter(|place| votes[*place].request_count() >= min_requests).collect();
        let mut votes_before_cut =
            candidates.get(station.rng.index(candidates.len())).copied().unwrap_or(votes.len() / 2);
        let is_readable = end.problem.is_none() && journal_problem(&*station.disk, dir).is_none();
        if is_readable && station.rng.chance(150) {
            votes_before_cut = votes.len();
        }
        for vote in &votes[..votes_before_cut] {
            execute(&machine, vote);
        }
        // Only a `Replicated` can be cut inside a vote, or at a time.
        let until = match (votes.get(votes_before_cut), machine.service()) {
            (None, _) => Until::End,
            (Some(vote), None) => Until::Position(CommandPosition { decree: vote.decree(), index: 0 }),
            (Some(vote), Some(_)) => {
                let mut state = Vec::new();
                machine.save(&mut state);
                let time = Time((TIMEKEEPING.of_state)(&mut &state[..]).unwrap_or_default());
                cut_in(vote, time, &machine, station)
            }
        };
        station.restore_until(dir, until, TIMEKEEPING, &members.nodes)?;
        let proved = Decree(backup.0 + votes_before_cut as u64).min(self.checker.history.last_executed());
        Ok(Some(Source { proved, node: None, digest: machine.view().map(|(_, digest)| digest) }))
    }
}

/// Draws a cut before or inside a vote of a `Replicated`, and lets `machine` execute up to it. `before` is
/// the set's time before the vote.
fn cut_in(vote: &Vote, before: Time, machine: &Machine, station: &mut Workstation) -> Until {
    let time = before.after(vote);
    let count = vote.request_count();
    if time > before && station.rng.chance(300) {
        return Until::Time(time.system() - Duration::from_micros(station.rng.below(time.0 - before.0)));
    }
    let index = station.rng.index(count as usize + 1);
    let mut requests: Vec<_> = vote.requests().take(index).collect();
    if index > 0 {
        // The commands before the cut must be applied with the time that the whole vote had.
        requests.insert(0, Kind::Alarm.bare(Some(time)));
    }
    let part = Vote::new(*vote.header(), &VoteContent { requests, ..VoteContent::default() });
    execute(machine, &part.expect("a part of a vote is one"));
    Until::Position(CommandPosition { decree: vote.decree(), index: u32::try_from(index).unwrap_or(count) })
}
