//! Reads the votes that are known to be chosen from the logs of a directory. It can begin at any decree, and
//! needs no application state.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use crate::format::Promise;
use crate::history::settings;
use crate::replay::Replay;
use crate::types::{Ballot, CommandPosition, Configuration, Decree, MemberId, ProtocolVersion, SetId};
use crate::wire::Vote;
use crate::{
    CheckpointReader, Disk, Listing, Note, Preallocation, RestoreError, RestoreSettings, RestoreTarget,
    SaveAnswer,
};

/// Describes where and why [`read_chosen`] stopped reading.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ChosenEnd {
    /// The last decree that is known to be chosen. If none was found, the decree after which the reading
    /// began.
    pub last: Decree,
    /// The accepted votes after `last`, oldest first. They may never be chosen.
    pub unproved: Vec<Vote>,
    /// The error, if any, that stopped the reading before the end of the logs.
    pub problem: Option<String>,
    /// The highest ballot in the records that were read.
    pub(super) promised: Ballot,
    /// The decree of the last vote that was read.
    pub(super) newest: Option<Decree>,
}

/// Calls `each` with the chosen vote of every decree after `after`, up to `limit`. A vote counts as chosen by
/// the same rules as at a restart [STOR-60] [V7-21]. The function takes no lock and writes nothing, so the
/// replica may be running.
pub fn read_chosen(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    after: Decree,
    limit: Decree,
    each: &mut dyn FnMut(&Vote),
) -> ChosenEnd {
    // Assume that the log was preallocated with zeroes, because the files do not record this. The setting
    // only affects how a torn last record is recognized.
    let settings = RestoreSettings {
        zeroes_ahead: Preallocation::ZEROES,
        ..settings(MemberId::EMPTY, ProtocolVersion::V6)
    };
    let mut read = || -> Result<ChosenEnd, RestoreError> {
        let listing = Listing::read(&**disk, dir).map_err(|error| RestoreError::new(dir, error))?;
        let mut replay = Replay::new(disk, dir, &listing, &settings, Promise::default())?.up_to(limit);
        let failure = replay.run_after(after, &mut Listener(each)).err().map(|error| error.to_string());
        let damage = replay.notes.iter().find(|note| matches!(note, Note::RecordsBeyondTorn { .. }));
        let problem = failure.or(damage.map(Note::to_string));
        let is_unproved = |vote: &&Vote| vote.decree() > replay.executed && vote.ballot() != Ballot::EMPTY;
        let unproved = replay.pending_votes.iter().chain([&replay.accepted]).filter(is_unproved).cloned();
        Ok(ChosenEnd {
            last: replay.executed,
            unproved: unproved.collect(),
            problem,
            promised: replay.promised,
            newest: replay.last_vote_decree,
        })
    };
    read().unwrap_or_else(|error| ChosenEnd {
        last: after,
        problem: Some(error.to_string()),
        ..ChosenEnd::default()
    })
}

/// A source of chosen votes other than the logs of a member, such as an archive. It answers for their proof,
/// and for their belonging to the backup that they are combined with.
pub trait ChosenVotes: Send + Sync {
    /// Where the votes are, for messages.
    fn path(&self) -> &Path;

    /// The set that has chosen the votes.
    fn set(&self) -> SetId;

    /// Calls `each` with the vote of every decree after `after`, up to `limit` or the last one that it has.
    ///
    /// # Errors
    /// When a vote cannot be read.
    fn read(&self, after: Decree, limit: Decree, each: &mut dyn FnMut(&Vote)) -> Result<(), String>;

    /// The commands after the decree `after` and before `cut` that the set has skipped, in ascending order.
    ///
    /// # Errors
    /// When they cannot be found out.
    fn skips(&self, after: Decree, cut: CommandPosition) -> Result<Vec<CommandPosition>, String>;
}

/// Like [`read_chosen`], for another source of votes.
pub(super) fn read_from(
    source: &dyn ChosenVotes,
    after: Decree,
    limit: Decree,
    each: &mut dyn FnMut(&Vote),
) -> ChosenEnd {
    let mut last = after;
    let result = source.read(after, limit, &mut |vote| {
        assert!(vote.decree().follows(last), "a source leaves out no decree: {} after {last}", vote.decree());
        last = vote.decree();
        each(vote);
    });
    ChosenEnd { last, problem: result.err(), ..ChosenEnd::default() }
}

/// A stateless stand-in for the application, which passes each replayed vote to a closure.
struct Listener<'a>(&'a mut dyn FnMut(&Vote));

impl RestoreTarget for Listener<'_> {
    fn load(&mut self, _: Option<&mut CheckpointReader>) -> bool {
        true
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        self.0(vote);
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}
