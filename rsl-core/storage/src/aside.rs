//! When a starting replica removes data from a log or a journal, this module saves that data in separate
//! files. These files are never overwritten or deleted [HARD-374].

use std::io;
use std::path::{Path, PathBuf};

use super::directory::Directory;
use super::disk::{Disk, DiskFile, OpenMode};
use super::rewrite::with_suffix;
use crate::format::{LogEnd, Tail, read_exact_at};

/// The suffix that is added to a file's name so that the file is kept but no longer read.
pub(super) const SET_ASIDE: &str = ".unreachable";
/// The number of bytes that are copied at a time.
const PIECE: u64 = 1 << 20;

/// Returns the first unused name under which `file`, or a part of it, can be kept without being read again:
/// `N.log.unreachable`, then `N.log.2.unreachable` and so on.
fn unused_name(disk: &dyn Disk, file: &Path) -> io::Result<PathBuf> {
    let mut path = with_suffix(file, SET_ASIDE);
    for number in 2u64.. {
        match disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            Err(error) => return Err(error),
            Ok(_) => {}
        }
        path = with_suffix(file, &format!(".{number}{SET_ASIDE}"));
    }
    Ok(path)
}

/// Renames a file so that it is kept but no longer read. The rename is durable once the directory has been
/// synced.
pub(super) fn set_aside(disk: &dyn Disk, file: &Path) -> io::Result<()> {
    disk.rename(file, &unused_name(disk, file)?)
}

impl Directory {
    /// Renames a damaged log, and then renames a copy of its first `length` bytes, which are intact, to the
    /// original name. After a crash between the two renames the log is missing. That is safe, because the
    /// replica has already recorded on disk that it must learn from all other members.
    pub(super) fn replace_damaged(&self, log: &Path, length: u64) -> io::Result<()> {
        let new = self.copy_to_temp(&*self.disk.open(log, OpenMode::Read)?, 0, length)?;
        set_aside(&*self.disk, log)?;
        self.disk.rename(&new, log)?;
        self.disk.sync_dir(self.path())
    }

    /// Saves the bytes after the valid part of a log in a separate file, before the replica truncates the
    /// log. `has_records` says whether these bytes contain complete log records.
    pub(super) fn keep_tail(&self, log: &Path, end: &LogEnd, has_records: bool) -> io::Result<()> {
        if matches!(end.tail, Tail::Clean | Tail::Zeros) {
            return Ok(());
        }
        let keep = || {
            let from = self.disk.open(log, OpenMode::Read)?;
            let copy = self.copy_to_temp(&*from, end.offset, end_of_data(&*from, end.offset)?)?;
            self.disk.rename(&copy, &unused_name(&*self.disk, log)?)?;
            self.disk.sync_dir(self.path())
        };
        // A torn record was never acknowledged, so a full disk that cannot take its copy must not block
        // startup.
        let is_only_torn = !has_records && !matches!(end.tail, Tail::Damaged(_));
        match keep() {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && is_only_torn => {
                tracing::warn!(path = %log.display(), "the disk is full, so the torn end of the log is not kept");
                Ok(())
            }
            kept => kept,
        }
    }

    fn copy_to_temp(&self, from: &dyn DiskFile, start: u64, end: u64) -> io::Result<PathBuf> {
        let (path, to) = self.new_temp()?;
        let mut offset = start;
        while offset < end {
            let piece = read_piece(from, offset, end)?;
            to.write_at(offset - start, &piece)?;
            offset += PIECE;
        }
        to.sync()?;
        Ok(path)
    }
}

fn read_piece(file: &dyn DiskFile, offset: u64, end: u64) -> io::Result<Vec<u8>> {
    let mut piece = vec![0; usize::try_from((end - offset).min(PIECE)).unwrap_or_default()];
    read_exact_at(file, offset, &mut piece).map(|()| piece)
}

/// Returns the end offset of the last page after `start` that is not all zeroes. A log may end in megabytes
/// of preallocated zeroes.
fn end_of_data(file: &dyn DiskFile, start: u64) -> io::Result<u64> {
    let size = file.size()?;
    let mut offset = start;
    let mut end = start;
    while offset < size {
        if let Some(last_nonzero) = read_piece(file, offset, size)?.iter().rposition(|byte| *byte != 0) {
            end = (offset + last_nonzero as u64 + 1).next_multiple_of(crate::format::PAGE);
        }
        offset += PIECE;
    }
    Ok(end.min(size))
}
