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
use crate::world::tools::{BACKUP_PATH, NoSet, StateHeader, Workstation, refused};
use rsl_core_node::replicated::{Kind, TIMEKEEPING, Time};
use rsl_core_node::{Cookie, Host as _};
use rsl_core_protocol::types::{CommandPosition, Decree, Instant, MemberSet};
use rsl_core_protocol::wire::{Vote, VoteContent};
use rsl_core_storage::tools::{ChosenEnd, Until, journal_problem, read_chosen};
use rsl_core_storage::{CheckpointReader, Listing, SaveAnswer};

fn violated(text: impl std::fmt::Display) -> NoSet {
    NoSet::Violation(violation(text))
}

fn execute(application: &Machine, vote: &Vote) {
    if vote.request_count() > 0 {
        application.execute(vote, &mut || Cookie::NONE);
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
        let backup_node = station.rng.index(self.nodes.len());
        let log_node = station.rng.index(self.nodes.len());
        if self.was_restored(backup_node) || self.was_restored(log_node) {
            return Ok(None);
        }
        for node in [backup_node, log_node] {
            station.files.copy_from(&self.nodes[node].disk, Path::new(""), &Workstation::copy_of(node));
        }
        station.files.settle();

        let log_dir = Workstation::copy_of(log_node).join(DIRECTORY);
        let result = match self.take_earlier_backup(station, backup_node, members) {
            Ok(Some(backup_decree)) => self.restore_after(station, backup_decree, &log_dir, members),
            Ok(None) => Ok(None),
            Err(error) => Err(error),
        };
        let has_reason_to_refuse = self.may_be_refused(backup_node) || self.may_be_refused(log_node);
        match result {
            Err(NoSet::Refused(_)) if has_reason_to_refuse => Ok(None),
            result => result,
        }
    }

    /// Makes a backup that the node could have given earlier, and returns its decree. The backup is one of
    /// the node's checkpoints, if they hold a state.
    fn take_earlier_backup(
        &self,
        station: &mut Workstation,
        node: usize,
        members: &MemberSet,
    ) -> Result<Option<Decree>, NoSet> {
        let dir = Workstation::copy_of(node).join(DIRECTORY);
        let mut checkpoints = Listing::read(&*station.disk, &dir).map_err(refused)?.checkpoints;
        checkpoints.retain(|decree| *decree > Decree::ZERO);
        // The checkpoints of a service with a state on disk do not hold that state.
        if self.plan.service.stores_state || checkpoints.is_empty() {
            return self.back_up_replayed_state(station, &dir, members);
        }
        let decree = station.rng.pick(&checkpoints);
        let bytes = station.files.get(&dir.join(Listing::checkpoint_name(decree))).expect("it is listed");
        station.back_up_checkpoint(&bytes).map(Some)
    }

    /// Replays a random number of the first votes in `dir`, and makes a backup of the resulting state. `None`
    /// if that number is 0.
    fn back_up_replayed_state(
        &self,
        station: &mut Workstation,
        dir: &Path,
        members: &MemberSet,
    ) -> Result<Option<Decree>, NoSet> {
        let (votes, _) = self.chosen_in(station, dir, Decree::ZERO)?;
        let replayed = station.rng.index(votes.len());
        if replayed == 0 {
            return Ok(None);
        }
        let application = self.reference_application(None)?;
        for vote in &votes[..replayed] {
            execute(&application, vote);
        }
        let mut state = Vec::new();
        assert_eq!(application.save(&mut state), SaveAnswer::Saved);

        let next_vote = &votes[replayed];
        let header = StateHeader {
            decree: next_vote.decree().previous(),
            configuration: next_vote.header().configuration,
            members: members.clone(),
        };
        station.put_state(header, &state).map(Some)
    }

    /// Reads the votes that the tools consider chosen, and checks that they are.
    fn chosen_in(
        &self,
        station: &Workstation,
        dir: &Path,
        after: Decree,
    ) -> Result<(Vec<Vote>, ChosenEnd), NoSet> {
        let mut votes = Vec::new();
        let log_end =
            read_chosen(&station.disk, dir, after, Decree(u64::MAX), &mut |vote| votes.push(vote.clone()));
        for vote in &votes {
            if let Err(wrong) = self.checker.history.said_chosen(vote.position()) {
                return Err(violated(format_args!("a tool takes a vote that is not chosen: {wrong}")));
            }
        }
        Ok((votes, log_end))
    }

    /// An application outside any set, with a saved state or an empty one.
    fn reference_application(&self, state: Option<&mut CheckpointReader>) -> Result<Machine, NoSet> {
        let application = Machine::new(&self.plan, &Store::default(), &Build::newest(&self.plan), Instant(0));
        let is_loaded = application.load(state.map(|state| (state, Path::new(BACKUP_PATH))));
        if is_loaded { Ok(application) } else { Err(refused("the application cannot load the backup")) }
    }

    /// Draws a cut within the logs, restores up to that cut, and computes the state that must result.
    fn restore_after(
        &self,
        station: &mut Workstation,
        backup_decree: Decree,
        dir: &Path,
        members: &MemberSet,
    ) -> Result<Option<Source>, NoSet> {
        let (votes, log_end) = self.chosen_in(station, dir, backup_decree)?;
        if votes.is_empty() {
            return Ok(None);
        }
        let application = {
            let mut saved =
                CheckpointReader::open(&*station.disk, Path::new(BACKUP_PATH)).map_err(violated)?;
            self.reference_application(Some(&mut saved))?
        };

        let vote_with_cut = draw_vote_with_cut(&votes, station);
        let is_whole_log_readable =
            log_end.problem.is_none() && journal_problem(&*station.disk, dir).is_none();
        let restores_all = is_whole_log_readable && station.rng.chance(150);
        let votes_before_cut = if restores_all { votes.len() } else { vote_with_cut };
        for vote in &votes[..votes_before_cut] {
            execute(&application, vote);
        }

        // Only a `Replicated` can be cut inside a vote, or at a time.
        let is_replicated = application.service().is_some();
        let until = match votes.get(votes_before_cut) {
            None => Until::End,
            Some(vote) if is_replicated => execute_until_cut(vote, &application, station),
            Some(vote) => Until::Position(CommandPosition { decree: vote.decree(), index: 0 }),
        };
        station.restore_until(dir, until, TIMEKEEPING, &members.nodes)?;

        // The checker knows the old set's states only as far as that set has executed.
        let last_whole_decree = Decree(backup_decree.0 + votes_before_cut as u64);
        let proved = last_whole_decree.min(self.checker.history.last_executed());
        Ok(Some(Source { proved, node: None, digest: application.view().map(|(_, digest)| digest) }))
    }
}

/// Draws the index of the vote in which the cut lies. Most votes have one request or none, so the draw
/// favours those with several.
fn draw_vote_with_cut(votes: &[Vote], station: &mut Workstation) -> usize {
    let min_requests = station.rng.pick(&[0, 2, 2]);
    let candidates: Vec<usize> =
        (0..votes.len()).filter(|index| votes[*index].request_count() >= min_requests).collect();
    let choice = station.rng.index(candidates.len());
    if candidates.is_empty() { votes.len() / 2 } else { candidates[choice] }
}

/// The set's time in the present state of a `Replicated`.
fn time_of(application: &Machine) -> Time {
    let mut state = Vec::new();
    application.save(&mut state);
    Time((TIMEKEEPING.of_state)(&mut &state[..]).unwrap_or_default())
}

/// Draws a cut before or inside a vote of a `Replicated`, and lets `application` execute up to it.
fn execute_until_cut(vote: &Vote, application: &Machine, station: &mut Workstation) -> Until {
    let time_before = time_of(application);
    let time = time_before.after(vote);
    if time > time_before && station.rng.chance(300) {
        // A cut at a time between the previous vote and this one leaves all of this one out.
        let margin = Duration::from_micros(station.rng.below(time.0 - time_before.0));
        return Until::Time(time.system() - margin);
    }

    let count = vote.request_count();
    let index = station.rng.index(count as usize + 1);
    let mut requests: Vec<_> = vote.requests().take(index).collect();
    if index > 0 {
        // The commands before the cut must be applied with the time that the whole vote had.
        requests.insert(0, Kind::Alarm.bare(Some(time)));
    }
    let part = Vote::new(*vote.header(), &VoteContent { requests, ..VoteContent::default() });
    execute(application, &part.expect("a part of a vote is one"));
    Until::Position(CommandPosition { decree: vote.decree(), index: u32::try_from(index).unwrap_or(count) })
}
