//! Replay mode: executes the history of a directory up to a decree without writing to it, and can save the
//! resulting state as a checkpoint [STOR-66..70] [XFER-51].

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::checkpoint_writer::{CheckpointWriter, NewCheckpoint, PublishError};
use super::directory::{Directory, DirectoryError, Listing, read_promise};
use super::disk::Disk;
use super::outcome::{Note, RestoreError};
use super::replay::Replay;
use super::restore::{RestoreSettings, RestoreTarget, SaveAnswer};
use super::retention::Retention;
use crate::engine::CheckpointInfo;
use crate::types::{Ballot, Configuration, Decree, MemberId, ProtocolVersion};
use crate::wire::{Header, Vote};

/// The state at the end of a replay.
#[derive(Debug)]
pub struct Replayed {
    /// The last executed decree. It is lower than the requested one if the logs do not prove more decrees to
    /// be chosen.
    pub executed: Decree,
    /// The configuration that is in effect for the replayed state.
    pub configuration: Configuration,
    /// The protocol version of the replayed state.
    pub version: ProtocolVersion,
    /// The vote in the logs for the next decree.
    pub next_vote: Vote,
    /// The highest ballot promised or accepted in the files read.
    pub promised: Ballot,
    /// Messages about the replay, for the operator.
    pub notes: Vec<Note>,
}

/// Loads the newest usable checkpoint at or below `max` into `target`. Then executes the decrees up to `max`
/// that the logs prove to be chosen. Takes no lock and opens files only for reading [STOR-68] [HARD-382].
///
/// # Errors
/// When the files are damaged or incomplete.
pub fn offline_replay(
    disk: &Arc<dyn Disk>,
    path: &Path,
    max: Decree,
    target: &mut dyn RestoreTarget,
) -> Result<Replayed, RestoreError> {
    let failed = |error: io::Error| RestoreError::new(path, error);
    let listing = Listing::read(&**disk, path).map_err(failed)?;
    let known = read_promise(&**disk, path).map_err(failed)?;
    let settings = RestoreSettings {
        member: MemberId::EMPTY,
        // Placeholder votes get this version. The lowest one never raises the version of the result.
        version: ProtocolVersion::V1,
        // The replay needs an initial configuration but does not use its members, so an empty list is enough.
        initial_members: Some(Arc::default()),
        retention: Retention::default(),
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    };
    let mut replay = Replay::new(disk, path, &listing, &settings, known)?.up_to(max);
    replay.run(target, None)?;
    Ok(Replayed {
        executed: replay.executed,
        configuration: replay.state_configuration,
        // If the accepted vote is only a placeholder, use the version of the record before it.
        version: replay.state_version.max(replay.accepted.version()),
        next_vote: replay.pending_votes.pop_front().unwrap_or(replay.accepted),
        promised: replay.promised,
        notes: replay.notes,
    })
}

/// Why the replayed state could not be saved as a checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SaveReplayError {
    /// The output directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The file could not be written.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// The application declined to save its state.
    #[error("the application did not save its state")]
    Refused,
}

/// Writes the replayed state of `target` to the directory `into`, as the checkpoint of decree `named`. The
/// header holds the replay's next vote, renumbered to follow `named`. That vote's version determines the file
/// layout [STOR-69] [STOR-70] [HARD-43].
///
/// # Errors
/// When the file cannot be written. Then no file has the final name.
pub fn save_offline_replay(
    disk: &Arc<dyn Disk>,
    into: &Path,
    replayed: &Replayed,
    named: Decree,
    target: &mut dyn RestoreTarget,
) -> Result<CheckpointInfo, SaveReplayError> {
    let directory = Directory::open(Arc::clone(disk), into)?;
    let vote = &replayed.next_vote;
    let version = replayed.version;
    let next = Decree(named.0.wrapping_add(1));
    // A vote with the empty ballot is a placeholder, whose configuration number has no meaning [WIRE-92].
    let number = if vote.ballot() == Ballot::EMPTY { 0 } else { vote.header().configuration };
    let header = Header { version, decree: next, configuration: number, checksum: 0, ..*vote.header() };
    let next_vote = vote.repropose(header, vote.cookie().clone()).map_err(PublishError::from)?;
    let new = NewCheckpoint {
        member: vote.header().member,
        version,
        executed: named,
        next_vote,
        promised: replayed.promised,
        configuration: Configuration {
            // The caller may choose any decree for the checkpoint. Cap the configuration's first decree, so
            // that the header stays valid [HARD-68].
            initial_decree: replayed.configuration.initial_decree.min(next),
            ..replayed.configuration.clone()
        },
        state_saved: true,
    };
    let mut writer = CheckpointWriter::new(&directory, new)?;
    if target.save(&mut writer) != SaveAnswer::Saved {
        return Err(SaveReplayError::Refused);
    }
    let info = writer.finish()?;
    target.saved(&info);
    Ok(info)
}
