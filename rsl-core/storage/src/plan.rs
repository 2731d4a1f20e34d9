//! Predicts a restart without changing any file. All tools use this module, so that they report the same
//! errors as the restart.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::directory::{Listing, read_defunct, read_promise};
use super::disk::Disk;
use super::outcome::{Note, RestoreError};
use super::replay::{PeerRepair, Replay};
use super::restore::{RestoreSettings, RestoreTarget, SaveAnswer};
use crate::engine::{CheckpointInfo, LogFileInfo};
use crate::format::{PROMISE_FILE, Progress};
use crate::types::{Ballot, Configuration, Decree, Position};
use crate::wire::Vote;

/// The predicted result of a restart.
#[derive(Debug)]
pub struct Plan {
    /// The state after the start, or the error that prevents it.
    pub outcome: Result<PlannedStart, RestoreError>,
    /// The messages that the restart would report to the operator.
    pub notes: Vec<Note>,
    /// The number of the newest configuration that is known to have been replaced by a later one.
    pub defunct: u32,
}

/// The state after a predicted restart.
#[derive(Clone, Debug)]
pub struct PlannedStart {
    /// The loaded checkpoint.
    pub checkpoint: Option<CheckpointInfo>,
    /// The highest accepted vote.
    pub accepted: Vote,
    /// The highest ballot promised or accepted.
    pub promised: Ballot,
    /// The last executed decree.
    pub executed: Decree,
    /// The configuration that is in effect after the last executed decree.
    pub state_configuration: Configuration,
    /// The configuration that votes on the next decrees.
    pub voting_configuration: Configuration,
    /// If set, the replica has lost log entries, and must fetch all decrees up to this position again before
    /// it votes [HARD-374].
    pub relearn: Option<Position>,
    /// The logs that the restart reads, with their lengths after truncation.
    pub logs: Vec<LogFileInfo>,
    /// The decree that names the log file that the restart would create, if any. A new log is needed if there
    /// is none, or if the checkpoint is ahead of all logs.
    pub new_log: Option<Decree>,
}

/// A simulated application. It loads every state that `usable` accepts, and executes any request.
pub(super) struct SimulatedApplication<'a> {
    pub(super) usable: &'a mut dyn FnMut(&mut CheckpointReader) -> bool,
}

impl RestoreTarget for SimulatedApplication<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        state.is_none_or(|state| (self.usable)(state))
    }

    fn execute(&mut self, _: &Vote) -> bool {
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}

/// Simulates a restart of the application `target`, without writing. Also returns the votes between the last
/// executed decree and the newest vote.
pub(super) fn plan_with_target(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    settings: &RestoreSettings,
    peer_repair: PeerRepair,
    progress: Progress,
    target: &mut dyn RestoreTarget,
) -> (Plan, Vec<Vote>) {
    let read = || -> io::Result<_> {
        let listing = Listing::read(&**disk, directory)?;
        Ok((listing, read_defunct(&**disk, directory)?))
    };
    let (listing, defunct) = match read() {
        Ok(found) => found,
        Err(error) => {
            let outcome = Err(RestoreError::new(directory, error));
            return (Plan { outcome, notes: Vec::new(), defunct: 0 }, Vec::new());
        }
    };
    let known = read_promise(&**disk, directory)
        .map_err(|error| RestoreError::new(directory.join(PROMISE_FILE), error));
    let mut replay = match known.and_then(|known| Replay::new(disk, directory, &listing, settings, known)) {
        Ok(replay) => replay.with_peer_repair(peer_repair).with_progress(progress),
        Err(error) => return (Plan { outcome: Err(error), notes: Vec::new(), defunct }, Vec::new()),
    };
    let result = replay.run(target, None);
    let pending_votes = std::mem::take(&mut replay.pending_votes).into();
    let notes = std::mem::take(&mut replay.notes);
    let outcome = result.map(|()| {
        let has_log_of_accepted = replay.logs.iter().any(|log| log.indexed.name == replay.accepted.decree());
        let needs_new_log = replay.logs.is_empty() || (replay.is_checkpoint_ahead && !has_log_of_accepted);
        PlannedStart {
            checkpoint: replay.checkpoint.map(|loaded| loaded.info),
            promised: replay.promised,
            executed: replay.executed,
            state_configuration: replay.state_configuration,
            voting_configuration: replay.voting_configuration,
            relearn: replay.relearn,
            logs: replay.logs.iter().map(|log| log.indexed.info()).collect(),
            new_log: needs_new_log.then(|| replay.accepted.decree()),
            accepted: replay.accepted,
        }
    });
    (Plan { outcome, notes, defunct }, pending_votes)
}
