//! Describes the state and the log entries that a replica would restore at startup. A tool compares this
//! description before and after it changes the directory.

use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use super::checkpoint_reader::CheckpointReader;
use super::directory::Directory;
use super::disk::Disk;
use super::log_writer::LogWriter;
use super::outcome::Note;
use super::plan::{PlannedStart, SimulatedApplication, plan_with_target};
use super::replay::PeerRepair;
use super::restore::{RestoreSettings, RestoreTarget, SaveAnswer, restore};
use super::retention::Retention;
use super::right_to_vote::identity::read_identity;
use super::right_to_vote::progress::read_progress;
use super::right_to_vote::takeover::Takeover;
use crate::engine::{LogFileInfo, Recovered};
use crate::format::FileName;
use crate::format::Progress;
use crate::types::{Ballot, Configuration, Decree, MemberId, ProtocolVersion};
use crate::wire::{Checksum, Vote};

/// The result of simulating a replica's startup without writing to disk.
#[derive(Debug)]
pub(super) struct History {
    pub(super) start: PlannedStart,
    pub(super) notes: Vec<Note>,
    /// The log entries that have been accepted but not yet executed, oldest first.
    pub(super) tail: Vec<Vote>,
    /// The vote for the first decree after the loaded checkpoint, as the checkpoint's header stores it.
    pub(super) saved_next: Option<Vote>,
    /// The protocol version in force. `None` in an empty directory.
    pub(super) version: Option<ProtocolVersion>,
    /// A checksum over the loaded state and all later requests with their decrees. It includes requests that
    /// are not yet executed.
    contents: u64,
}

impl History {
    /// Reads `dir` as `member` would at startup. For `usable`, see [`plan()`](super::plan()).
    pub(super) fn read(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        member: MemberId,
        usable: &mut dyn FnMut(&mut CheckpointReader) -> bool,
    ) -> io::Result<History> {
        History::read_with(disk, dir, &settings(member, ProtocolVersion::V6), PeerRepair::None, usable)
    }

    /// Like [`read`](Self::read), for a replica that preallocates its log with zeroes. After a crash, any
    /// page of the last record in such a log may be missing.
    pub(super) fn read_over_zeroes(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        member: MemberId,
        usable: &mut dyn FnMut(&mut CheckpointReader) -> bool,
    ) -> io::Result<History> {
        let zeroes_ahead = super::Preallocation::ZEROES;
        let settings = RestoreSettings { zeroes_ahead, ..settings(member, ProtocolVersion::V6) };
        History::read_with(disk, dir, &settings, PeerRepair::None, usable)
    }

    /// Reads `dir` as a member of a new set would at startup. Fails if the member could not vote at once.
    pub(super) fn of_new_member(disk: &Arc<dyn Disk>, dir: &Path, member: MemberId) -> io::Result<History> {
        let history = History::read_with(
            disk,
            dir,
            &settings(member, ProtocolVersion::V6),
            PeerRepair::Checkpoints,
            &mut |_| true,
        )?;
        require_equal("what has to be learned again", history.start.relearn, None)?;
        Ok(history)
    }

    fn read_with(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        settings: &RestoreSettings,
        peer_repair: PeerRepair,
        usable: &mut dyn FnMut(&mut CheckpointReader) -> bool,
    ) -> io::Result<History> {
        let mut recorder = Recorder::new(usable);
        let (plan, mut tail) =
            plan_with_target(disk, dir, settings, peer_repair, Progress::default(), &mut recorder);
        let start = plan.outcome.map_err(io::Error::other)?;

        // Leave out a vote with ballot 0: it is a placeholder that no primary has proposed.
        let is_proposed = start.accepted.ballot().id > 0;
        // `executed` is also 0 when nothing is executed, so a vote for decree 0 counts as unexecuted.
        let is_unexecuted = start.accepted.decree() > start.executed || start.executed == Decree::ZERO;
        if is_proposed && is_unexecuted {
            tail.push(start.accepted.clone());
        }
        // The checksum covers the unexecuted votes too, so it stays the same when a tool commits them.
        for vote in &tail {
            recorder.execute(vote);
        }
        let Recorder { sum, version: log_version, .. } = recorder;

        let mut checkpoint = None;
        if let Some(info) = start.checkpoint {
            let path = dir.join(FileName::Checkpoint(info.decree).to_string());
            checkpoint = Some(CheckpointReader::open(&**disk, &path).map_err(io::Error::other)?);
        }
        let header = checkpoint.as_ref().map(CheckpointReader::header);
        // If the log entries have protocol version 1 or 2, prefer the checkpoint's version. Versions 1 and 2
        // cannot store a list of members, so a conversion may have upgraded the checkpoint.
        let version = match log_version {
            Some(version) if version >= ProtocolVersion::V3 => Some(version),
            _ => header.map(|header| header.version).or(log_version),
        };
        let saved_next = header.map(|header| header.next_vote.clone());
        Ok(History { start, notes: plan.notes, tail, saved_next, version, contents: sum.value() })
    }

    /// Reads `dir` as the member that owns it would at startup, assuming that the application loads every
    /// intact checkpoint.
    pub(super) fn of_owner(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<History> {
        History::read(disk, dir, owner(&**disk, dir), &mut |_| true)
    }

    /// Returns the log entry for `decree`, if it has been accepted but not yet executed.
    pub(super) fn vote_at(&self, decree: Decree) -> Option<&Vote> {
        self.tail.iter().find(|vote| vote.decree() == decree)
    }

    /// Whether the directory has a checkpoint but no log record after it.
    pub(super) fn lacks_record(&self) -> bool {
        let PlannedStart { checkpoint, accepted, promised, logs, .. } = &self.start;
        // A set that has only been bootstrapped needs no record yet.
        let has_history =
            checkpoint.is_some_and(|info| info.decree > Decree::ZERO || *promised > Ballot::EMPTY);
        // A log must hold the accepted vote. A placeholder is never logged, so any record will do for it.
        let holds_accepted = |log: &LogFileInfo| {
            let is_placeholder = accepted.ballot() == Ballot::EMPTY;
            let reaches_accepted = log.votes.is_some_and(|(_, last)| last >= accepted.decree());
            reaches_accepted || (is_placeholder && log.len > 0)
        };
        has_history && !logs.iter().any(holds_accepted)
    }

    /// Fails unless this directory restores the same state and the same requests as those in `before`.
    pub(super) fn require_contents_of(&self, before: &History) -> io::Result<()> {
        require_equal("the checksum of state and requests", self.contents, before.contents)
    }

    /// Fails unless this directory restores the same state and the same requests as those in `before`, and
    /// its log ends at the same position.
    pub(super) fn require_same_as(&self, before: &History) -> io::Result<()> {
        let now = &self.start;
        let earlier = &before.start;
        require_equal("the last executed decree", now.executed, earlier.executed)?;
        require_equal("the newest vote", now.accepted.position(), earlier.accepted.position())?;
        self.require_contents_of(before)
    }

    /// Returns an error message if the replay stopped before the end of the history in the files. A new set
    /// must not be created from such files, because no other member is left to supply the remaining entries.
    pub(super) fn incomplete_replay(&self) -> Option<String> {
        let shows_later_history = |note: &&Note| match note {
            Note::CheckpointSkipped { decree, .. } => *decree >= self.start.accepted.decree(),
            _ => matches!(note, Note::HistoryEnds { .. } | Note::RecordsBeyondTorn { .. }),
        };
        let note = self.notes.iter().find(shows_later_history)?;
        Some(format!("{note}; a new set would lack what follows (see docs/RECOVERY.md#a-majority-is-gone)"))
    }
}

/// Whether the member that owns `dir` would have to learn from the others before it votes. An earlier start
/// may have recorded the loss, or the next one may find it.
pub(super) fn must_learn(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<bool> {
    let progress = read_progress(&**disk, dir)?;
    let has_run = progress != Progress::default() || !matches!(read_identity(&**disk, dir), Ok(None));
    let is_taken_over = Takeover::find(&**disk, dir)?.into_iter().any(Takeover::voids_progress);
    // A backup, and the files of a legacy program or an operator, do not show how far the log should reach.
    let (peer_repair, progress) = if has_run && !is_taken_over {
        (PeerRepair::All, progress)
    } else {
        (PeerRepair::None, Progress::default())
    };
    let settings = settings(owner(&**disk, dir), ProtocolVersion::V6);
    let mut target = SimulatedApplication { usable: &mut |_| true };
    let (plan, _) = plan_with_target(disk, dir, &settings, peer_repair, progress, &mut target);
    Ok(!plan.outcome.is_ok_and(|start| start.relearn.is_none()))
}

/// Fails unless the value that was read back equals the value that the tool meant to write.
pub(super) fn require_equal<T: PartialEq + std::fmt::Debug>(
    what: &str,
    found: T,
    expected: T,
) -> io::Result<()> {
    if found == expected {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("{what} is {found:?} instead of {expected:?}")))
}

/// Wraps `error` to tell the operator that the files just written have failed verification and must not be
/// used.
pub(super) fn wrong_result(error: io::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the result must not be used: {error}"))
}

/// The member that a directory belongs to. Legacy directories do not record it.
pub(super) fn owner(disk: &dyn Disk, dir: &Path) -> MemberId {
    read_identity(disk, dir).ok().flatten().map_or(MemberId::EMPTY, |identity| identity.member)
}

/// Opens the log for appending as a starting replica does. This may begin a new file.
pub(super) fn open_log(
    directory: &Directory,
    member: MemberId,
    version: Option<ProtocolVersion>,
) -> io::Result<(Recovered, LogWriter)> {
    let settings = settings(member, version.unwrap_or(ProtocolVersion::V6));
    let restored =
        restore(directory, &settings, &mut Recorder::new(&mut |_| true)).map_err(io::Error::other)?;
    Ok((restored.recovered, restored.log))
}

/// The settings with which a tool reads a directory.
pub(super) fn settings(member: MemberId, version: ProtocolVersion) -> RestoreSettings {
    RestoreSettings {
        member,
        version,
        // Act as if initial members were given. An empty list is enough, because the members do not affect
        // which state and log entries are restored.
        initial_members: Some(Arc::default()),
        retention: Retention::default(),
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    }
}

/// Reads `reader` to its end, and returns the checksum of the bytes.
pub(super) fn checksum_of(reader: &mut dyn Read) -> io::Result<Checksum> {
    let mut sum = Checksum::new();
    let mut piece = vec![0; 64 * 1024];
    loop {
        match reader.read(&mut piece)? {
            0 => return Ok(sum),
            count => sum.update(&piece[..count]),
        }
    }
}

/// A stand-in for the application during a simulated start. It only computes a checksum of the state and the
/// requests that it receives.
struct Recorder<'a> {
    usable: &'a mut dyn FnMut(&mut CheckpointReader) -> bool,
    sum: Checksum,
    version: Option<ProtocolVersion>,
}

impl<'a> Recorder<'a> {
    fn new(usable: &'a mut dyn FnMut(&mut CheckpointReader) -> bool) -> Recorder<'a> {
        Recorder { usable, sum: Checksum::new(), version: None }
    }
}

impl RestoreTarget for Recorder<'_> {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        let Some(state) = state else { return true };
        if !(self.usable)(state) {
            return false;
        }
        let Ok(sum) = state.rewind().and_then(|()| checksum_of(state)) else { return false };
        self.sum = sum;
        true
    }

    fn execute(&mut self, vote: &Vote) -> bool {
        // Decree 0 is accepted, but never executed [HARD-369].
        if vote.decree() > Decree::ZERO {
            for request in vote.requests() {
                self.sum.update(&vote.decree().0.to_le_bytes());
                self.sum.update(&(request.len() as u64).to_le_bytes());
                self.sum.update(&request);
            }
        }
        self.version = Some(vote.version());
        // No request asks for a checkpoint.
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}
