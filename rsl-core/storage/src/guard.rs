//! The guard file, which keeps a legacy program from starting on a directory whose acknowledged votes it would not find.
//!
//! The file exists while [`LegacyBarrier::find`] finds a reason. It is durable before a reason arises, and is removed only after
//! the last one has durably gone. So a crash leaves at worst a needless file, and opening the directory corrects that.

use std::fmt;
use std::io;
use std::path::Path;

use super::checkpoint_reader::{CheckpointError, read_header};
use super::directory::{Listing, read_promise};
use super::disk::{Disk, OpenMode};
use crate::format::{FileName, JOURNAL_FILE, LEGACY_GUARD_FILE, PROMISE_FILE};
use crate::types::Decree;

/// For an operator who wonders why the old program fails. Only the name of the file counts.
const TEXT: &[u8] =
    b"This file keeps the legacy library from starting here: it would not find all acknowledged votes.\n\
    Do not delete it. `rsl check-upgrade DIR` says why it is here, and what removes it.\n";

/// Why a legacy program must not start in a directory. The text form also says what ends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LegacyBarrier {
    /// Acknowledged votes may be only in a journal.
    Journal,
    /// The replica has not learned all that it may have lost, or the file that would say so is damaged.
    Learning,
    /// The newest checkpoint has a vote of version 7. A legacy program would skip it and start from an older state.
    LinkedCheckpoint(Decree),
}

impl LegacyBarrier {
    /// The first reason that the files of a directory give. Only reads.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn find(disk: &dyn Disk, dir: &Path) -> io::Result<Option<LegacyBarrier>> {
        LegacyBarrier::among(disk, dir, &Listing::read(disk, dir)?)
    }

    fn among(disk: &dyn Disk, dir: &Path, listing: &Listing) -> io::Result<Option<LegacyBarrier>> {
        if listing.has(JOURNAL_FILE) {
            return Ok(Some(LegacyBarrier::Journal));
        }
        match read_promise(disk, dir) {
            Ok(promise) if promise.relearn.is_none() => {}
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            Ok(_) | Err(_) => return Ok(Some(LegacyBarrier::Learning)),
        }
        for &decree in listing.checkpoints.iter().rev() {
            let file = disk.open(&dir.join(FileName::Checkpoint(decree).to_string()), OpenMode::Read)?;
            match read_header(&*file, file.size()?) {
                Ok((header, _)) => {
                    return Ok(header.next_vote.link().map(|_| LegacyBarrier::LinkedCheckpoint(decree)));
                }
                Err(CheckpointError::Io(error)) => return Err(error),
                // Every program skips a damaged checkpoint.
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

impl fmt::Display for LegacyBarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LegacyBarrier::Journal => write!(
                f,
                "acknowledged votes may be only in the journal ({JOURNAL_FILE}); end the replica in order, or run `rsl convert \
                 DIR --leave-journal`"
            ),
            LegacyBarrier::Learning => write!(
                f,
                "the replica has not learned all that it may have lost ({PROMISE_FILE}); let this library run until it votes"
            ),
            LegacyBarrier::LinkedCheckpoint(decree) => {
                write!(
                    f,
                    "{} has a vote of version 7, which legacy cannot read",
                    FileName::Checkpoint(*decree)
                )
            }
        }
    }
}

/// Makes the guard durable. Call it before a reason arises.
pub(super) fn raise(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    match disk.open(&dir.join(LEGACY_GUARD_FILE), OpenMode::Create) {
        // An earlier process may have created it without a sync.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created?.write_at(0, TEXT)?,
    }
    disk.sync_dir(dir)
}

/// Creates or removes the guard, as the other files demand. Nothing may give a new reason meanwhile.
pub(super) fn update(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let listing = Listing::read(disk, dir)?;
    // A file that cannot be read says nothing. The guard stays as it is, and whoever needs that file reports it.
    let Ok(barrier) = LegacyBarrier::among(disk, dir, &listing) else { return Ok(()) };
    match (barrier, listing.has(LEGACY_GUARD_FILE)) {
        (Some(_), false) => raise(disk, dir),
        (None, true) => {
            // An earlier process may have removed the reason without a sync.
            disk.sync_dir(dir)?;
            disk.remove(&dir.join(LEGACY_GUARD_FILE))?;
            disk.sync_dir(dir)
        }
        (Some(_), true) | (None, false) => Ok(()),
    }
}
