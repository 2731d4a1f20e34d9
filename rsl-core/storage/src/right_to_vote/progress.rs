//! The progress file, which records how far the log has reached, and the file with which an operator vouches
//! for a directory [HARD-398].

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::directory::Directory;
use crate::disk::{Disk, DiskFile, OpenMode, read_file};
use crate::format::{PROGRESS_FILE, Progress, VOUCH_FILE};

/// The maximum size of a progress file. Later layouts may be longer.
const MAX_PROGRESS_FILE: usize = 4096;

impl Directory {
    /// Records in the progress file how far the log reaches. The log must already be durable up to that
    /// point. The progress file is not synced, because a stale value is still a valid lower bound, and a torn
    /// file is not treated as data loss.
    ///
    /// # Errors
    /// When the disk fails, or another program keeps the file from being written.
    pub fn keep_progress(&self, progress: &Progress) -> io::Result<()> {
        let path = self.path().join(PROGRESS_FILE);
        overwrite(|mode| self.disk.try_open(&path, mode), progress).map(drop)
    }

    /// Reads the progress file, which records how far the logs have reached. If the file is missing or
    /// damaged, the result names no decree.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn progress(&self) -> io::Result<Progress> {
        read_progress(&*self.disk, self.path())
    }

    /// Whether an operator has vouched for this directory; see [`vouch`].
    #[must_use]
    pub fn is_vouched(&self) -> bool {
        self.disk.open(&self.path().join(VOUCH_FILE), OpenMode::Read).is_ok()
    }

    /// Removes the marker file that `rsl vouch` created, and the progress file that the marker overrides.
    /// Call this before the replica votes, so that the operator's permission does not also cover a later
    /// loss.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_vouch(&self) -> io::Result<()> {
        self.remove_durably(PROGRESS_FILE)?;
        self.remove_durably(VOUCH_FILE)
    }

    pub(crate) fn remove_durably(&self, name: &str) -> io::Result<()> {
        match self.disk.remove(&self.path().join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.disk.sync_dir(self.path())),
        }
    }
}

/// Allows the member of a directory to vote, although it may have lost data. This may be called while the
/// replica is running. Acknowledged requests are lost if only absent members have them.
///
/// # Errors
/// When the disk fails.
pub fn vouch(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    match disk.open(&directory.join(VOUCH_FILE), OpenMode::Create) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|_| disk.sync_dir(directory)),
    }
}

pub(crate) fn read_progress(disk: &dyn Disk, directory: &Path) -> io::Result<Progress> {
    let damaged = Progress::DAMAGED;
    match read_file(disk, &directory.join(PROGRESS_FILE), MAX_PROGRESS_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Progress::default()),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(damaged),
        read => read.map(|bytes| Progress::decode(&bytes.into()).unwrap_or(damaged)),
    }
}

/// Overwrites the progress file in place, and returns the open file.
pub(crate) fn write_progress(
    disk: &dyn Disk,
    directory: &Path,
    progress: &Progress,
) -> io::Result<Arc<dyn DiskFile>> {
    let path = directory.join(PROGRESS_FILE);
    overwrite(|mode| disk.open(&path, mode), progress)
}

fn overwrite(
    open: impl Fn(OpenMode) -> io::Result<Arc<dyn DiskFile>>,
    progress: &Progress,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = match open(OpenMode::Write) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => open(OpenMode::Create)?,
        opened => opened?,
    };
    let bytes = progress.encode();
    // The two extra copies of the checksum say which other files are up to date; see `last_writer`.
    file.write_at(0, &[&bytes, checksum_in(&bytes), checksum_in(&bytes)].concat()).map(|()| file)
}

fn checksum_in(file: &[u8]) -> &[u8] {
    &file[Progress::SIZE - 8..Progress::SIZE]
}

/// What the last writer of the progress file has kept up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastWriter {
    /// The first copy of the checksum is stale: the writer has not tracked generations. A generation is a
    /// counter that rises whenever a member regains its right to vote [V7-46].
    Early,
    /// Both copies are right: the writer has also recorded the replica's highest ballot in the identity
    /// file [V7-48].
    This,
    /// The file is missing, lacks a copy, or has only the first one right.
    Unknown,
}

/// Reads that from the two copies of the checksum at the end of the file. A writer that does not know a copy
/// leaves it unchanged.
pub(crate) fn last_writer(disk: &dyn Disk, directory: &Path) -> io::Result<LastWriter> {
    let file = match read_file(disk, &directory.join(PROGRESS_FILE), MAX_PROGRESS_FILE) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
            Vec::new()
        }
        read => read?,
    };
    let (copies, _) = file.get(Progress::SIZE..).unwrap_or_default().as_chunks::<8>();
    let copies_are_current: Vec<bool> = copies.iter().map(|copy| copy == checksum_in(&file)).collect();
    Ok(match copies_are_current[..] {
        [false, ..] => LastWriter::Early,
        [true, true] => LastWriter::This,
        _ => LastWriter::Unknown,
    })
}
