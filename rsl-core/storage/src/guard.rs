//! The guard file, which keeps a legacy program from starting where it could lose or contradict acknowledged
//! votes.
//!
//! A barrier is a condition that makes such a start unsafe. The file exists as long as
//! [`LegacyBarrier::find`] reports a barrier. The file is persisted before a barrier is created, and deleted
//! only after the removal of the last barrier is durable. At worst a crash leaves an unneeded guard file,
//! which is deleted when the directory is next opened.

use std::fmt;
use std::io::{self, Seek as _};
use std::path::Path;

use super::checkpoint_reader::{CheckpointError, CheckpointReader};
use super::directory::{Directory, Listing, read_promise};
use super::disk::{Disk, OpenMode};
use super::plan::PlannedStart;
use super::right_to_vote::identity::read_record;
use super::stored_state::StoredPosition;
use crate::format::{DirectoryRecord, FileName, JOURNAL_FILE, LEGACY_GUARD_FILE};
use crate::types::{Decree, MemberSet};

/// The text of the guard file, for an operator who wonders why the legacy program fails. Only the name of the
/// file has an effect.
const TEXT: &[u8] =
    b"This file keeps the legacy library from starting here: it could lose or contradict acknowledged votes.\n\
    Do not delete it. `rsl check-upgrade DIR` says why it is here, and what removes it.\n";

/// A reason why a legacy program must not start in a directory. The `Display` text also explains how to
/// remove the barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LegacyBarrier {
    /// Some acknowledged log entries may exist only in a journal, which a legacy program cannot read.
    Journal,
    /// The replica has yet to fetch entries that it may have lost, or the file that records such a loss is
    /// damaged.
    Learning,
    /// The newest checkpoint contains a log entry of protocol version 7. A legacy program would skip that
    /// checkpoint and start from an older state.
    LinkedCheckpoint(Decree),
    /// The set has non-voting members. A legacy program would count them for its majorities.
    NonVoting,
    /// The newest checkpoint does not contain the state. It only refers to the application's store on disk.
    StateOnDisk,
    /// The replica has stopped, because the requests that it executed differ from those of a majority.
    Differs,
}

impl LegacyBarrier {
    /// One value of each variant, for the manual.
    pub const KINDS: &[LegacyBarrier] = &[
        LegacyBarrier::Journal,
        LegacyBarrier::Learning,
        LegacyBarrier::LinkedCheckpoint(Decree::ZERO),
        LegacyBarrier::NonVoting,
        LegacyBarrier::StateOnDisk,
        LegacyBarrier::Differs,
    ];

    /// Returns the first reason found why a legacy program must not start in `dir`. Changes no file.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn find(disk: &dyn Disk, dir: &Path) -> io::Result<Option<LegacyBarrier>> {
        LegacyBarrier::among(disk, dir, &Listing::read(disk, dir)?)
    }

    /// Returns `NonVoting` if the logs show a configuration with non-voting members. The identity file also
    /// has a flag for such members, but that flag is set only after this release of the library has run with
    /// that configuration.
    #[must_use]
    pub fn in_history(start: &PlannedStart) -> Option<LegacyBarrier> {
        let has_non_voting = |set: &MemberSet| set.nodes.iter().any(|node| !node.is_voting());
        let is_proposed = start.accepted.reconfiguration().is_some_and(|set| has_non_voting(set));
        let is_in_force = has_non_voting(&start.voting_configuration.members);
        if is_proposed || is_in_force { Some(LegacyBarrier::NonVoting) } else { None }
    }

    /// Returns the barrier that the contents of the identity file show.
    pub(super) fn in_record(record: &DirectoryRecord) -> Option<LegacyBarrier> {
        if record.differs.is_some() {
            Some(LegacyBarrier::Differs)
        } else if record.has_non_voting {
            Some(LegacyBarrier::NonVoting)
        } else {
            None
        }
    }

    pub(super) fn in_checkpoint(checkpoint: &mut CheckpointReader) -> io::Result<Option<LegacyBarrier>> {
        let header = checkpoint.header();
        if header.next_vote.link().is_some() {
            return Ok(Some(LegacyBarrier::LinkedCheckpoint(header.executed)));
        }
        checkpoint.rewind()?;
        Ok(StoredPosition::pointer_in(checkpoint)?.map(|_| LegacyBarrier::StateOnDisk))
    }

    /// Like `find`, with a listing that the caller has read. `InvalidData` means a damaged file: a damaged
    /// promise file is a barrier, and a damaged identity file is not.
    fn among(disk: &dyn Disk, dir: &Path, listing: &Listing) -> io::Result<Option<LegacyBarrier>> {
        if listing.has(JOURNAL_FILE) {
            return Ok(Some(LegacyBarrier::Journal));
        }
        let is_damage = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData;
        let must_learn = match read_promise(disk, dir) {
            Ok(promise) => promise.relearn.is_some(),
            Err(error) if is_damage(&error) => true,
            Err(error) => return Err(error),
        };
        if must_learn {
            return Ok(Some(LegacyBarrier::Learning));
        }
        let record = match read_record(disk, dir) {
            Err(error) if is_damage(&error) => None,
            read => read?,
        };
        if let Some(barrier) = record.as_ref().and_then(LegacyBarrier::in_record) {
            return Ok(Some(barrier));
        }
        for &decree in listing.checkpoints.iter().rev() {
            match CheckpointReader::open(disk, &dir.join(FileName::Checkpoint(decree).to_string())) {
                Ok(mut checkpoint) => return LegacyBarrier::in_checkpoint(&mut checkpoint),
                Err(CheckpointError::Io(error)) => return Err(error),
                // Skip a damaged checkpoint, as both this library and the legacy library do at startup.
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns two messages for the operator: why a legacy program must not start here, and what to do about
    /// it.
    #[must_use]
    pub const fn texts(self) -> (&'static str, &'static str) {
        match self {
            LegacyBarrier::Journal => (
                "acknowledged log entries may be only in the journal (`journal.dat`)",
                "start this library again and shut it down cleanly, or run `rsl convert DIR --leave-journal`",
            ),
            LegacyBarrier::Learning => (
                "the replica has not learned all that it may have lost (`promise.dat`)",
                "keep this library running until the replica votes again",
            ),
            LegacyBarrier::LinkedCheckpoint(_) => (
                "the newest checkpoint uses protocol version 7, which the legacy library cannot read",
                "there is no way back from version 7",
            ),
            LegacyBarrier::NonVoting => (
                "the set has non-voting members, which the legacy library would count for a majority",
                "promote or remove them while this library runs here",
            ),
            LegacyBarrier::StateOnDisk => (
                "the newest checkpoint only points to a state on disk",
                "there is no way back from a state on disk",
            ),
            LegacyBarrier::Differs => (
                "the replica has executed other requests than a majority",
                "move its directory aside, and replace the member",
            ),
        }
    }
}

impl fmt::Display for LegacyBarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reason, remedy) = self.texts();
        write!(f, "{reason}; {remedy}")
    }
}

/// Durably creates the guard file, which keeps a legacy program from starting. Call this before any change
/// that makes the directory unsafe for such a program.
pub(super) fn raise(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match disk.open(&dir.join(LEGACY_GUARD_FILE), OpenMode::Create) {
        // The guard file already exists. Sync the directory anyway, because the process that created the file
        // may not have done so.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created?.write_at(0, TEXT)?,
    }
    disk.sync_dir(dir)
}

/// Creates the guard file, which keeps legacy programs from starting, if the directory is unsafe for them
/// (see `LegacyBarrier`). Otherwise removes that file. The caller must ensure that the directory does not
/// become unsafe during the call.
pub(super) fn update(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let listing = Listing::read(disk, dir)?;
    // If one of the examined files is unreadable, neither create nor remove the guard file. The code that
    // needs the unreadable file reports the error.
    let Ok(barrier) = LegacyBarrier::among(disk, dir, &listing) else { return Ok(()) };
    match (barrier, listing.has(LEGACY_GUARD_FILE)) {
        (Some(_), false) => raise(disk, dir),
        (None, true) => {
            // Sync first: an earlier process may have removed the file that required the guard, without
            // making the removal durable.
            disk.sync_dir(dir)?;
            disk.remove(&dir.join(LEGACY_GUARD_FILE))?;
            disk.sync_dir(dir)
        }
        (Some(_), true) | (None, false) => Ok(()),
    }
}

impl Directory {
    /// Creates the guard file, which keeps a legacy program from starting here, and then runs `change`.
    pub(super) fn guarded(&self, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _changing = self.lock_changes();
        raise(&*self.disk, self.path())?;
        change()
    }

    /// Like [`guarded`](Self::guarded), but other changes may run while `change` waits for its file.
    pub(super) fn guarded_without_lock(
        &self,
        disk: &dyn Disk,
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut running = self.lock_changes();
        raise(disk, self.path())?;
        *running += 1;
        drop(running);
        let changed = change();
        *self.lock_changes() -= 1;
        changed
    }

    /// Creates the guard file if a [`LegacyBarrier`] forbids starting a legacy program
    /// here, and removes it otherwise.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn update_guard(&self) -> io::Result<()> {
        self.update_guard_on(&*self.disk)
    }

    /// Like [`update_guard`](Self::update_guard), but does not wait for a file that another program has open.
    pub(super) fn try_update_guard(&self) -> io::Result<()> {
        self.update_guard_on(self.disk.without_waiting().as_deref().unwrap_or(&*self.disk))
    }

    pub(super) fn update_guard_on(&self, disk: &dyn Disk) -> io::Result<()> {
        let running = self.lock_changes();
        // A running change has created the guard file, and the directory may not show the reason yet.
        if *running > 0 { Ok(()) } else { update(disk, self.path()) }
    }
}
