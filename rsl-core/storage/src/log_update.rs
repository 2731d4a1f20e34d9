//! Edits log files while no replica uses them. It can truncate a log after its last record or, for debugging,
//! replace the member lists in logged reconfigurations [STOR-74].

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, DiskFile, OpenMode};
use super::rewrite::{publish, with_suffix};
use crate::format::{FileName, LogEnd, LogFault, LogScanner, PAGE, Record, Step, Tail};
use crate::types::{Decree, MemberSet, MemberSetError};
use crate::wire::{EncodeError, Header, Vote, VoteContent};

/// Why a log file cannot be changed. The file stays unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogUpdateError {
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The log has damage other than a torn tail.
    #[error("{}: {fault}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The place and kind of the damage.
        fault: LogFault,
    },
    /// The last record is complete but has a wrong checksum. It may have been acknowledged [HARD-34].
    #[error("{}: the record at offset {offset} is complete but damaged", path.display())]
    LastRecord {
        /// The file.
        path: PathBuf,
        /// The offset of the record.
        offset: u64,
    },
    /// A record looks torn, but complete records follow it. They may have been acknowledged [HARD-374].
    #[error(
        "{}: the record at offset {offset} is damaged, and complete records follow it; they may have been acknowledged \
         (see docs/RECOVERY.md#a-damaged-log)",
        path.display()
    )]
    RecordsFollow {
        /// The file.
        path: PathBuf,
        /// The offset of the damaged record.
        offset: u64,
    },
    /// A record cannot be encoded in its version.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The new member list is not valid in the vote's protocol version.
    #[error("decree {decree}: {error}")]
    Members {
        /// The decree of the reconfiguration.
        decree: Decree,
        /// The reason.
        error: MemberSetError,
    },
}

/// Finds where the records of a log end, and classifies the bytes after them. The file is not modified.
///
/// # Errors
/// When the log cannot be read, or is damaged before its end.
pub(crate) fn log_end(disk: &dyn Disk, path: &Path) -> Result<LogEnd, LogUpdateError> {
    let file = disk.open(path, OpenMode::Read)?;
    scan(&*file, path, &mut |_| Ok(()))
}

fn scan(
    file: &dyn DiskFile,
    path: &Path,
    each: &mut dyn FnMut(Record) -> Result<(), LogUpdateError>,
) -> Result<LogEnd, LogUpdateError> {
    let mut scanner = LogScanner::new(file)?;
    let end = loop {
        match scanner.step() {
            Ok(Step::Record { record, .. }) => each(record)?,
            Ok(Step::End(end)) => break end,
            Err(fault) => return Err(LogUpdateError::Damaged { path: path.to_owned(), fault }),
        }
    };
    // Complete records after the damage must not be removed. They tell a starting replica which log entries
    // it must fetch again before it votes.
    if end.tail != Tail::Zeros && scanner.find_from(end.offset + PAGE, |_, _| Some(()))?.is_some() {
        return Err(LogUpdateError::RecordsFollow { path: path.to_owned(), offset: end.offset });
    }
    Ok(end)
}

/// Truncates a log durably after its last record [DEC-20]. This removes zeroes, an incomplete page or a torn
/// record. Returns the number of removed bytes.
///
/// # Errors
/// When the disk fails or the log is damaged. A damaged last record is also an error, because it may have
/// been acknowledged [HARD-34].
pub(crate) fn cut_log(disk: &dyn Disk, path: &Path) -> Result<u64, LogUpdateError> {
    let end = log_end(disk, path)?;
    if let Tail::Damaged(_) = end.tail {
        return Err(LogUpdateError::LastRecord { path: path.to_owned(), offset: end.offset });
    }
    let file = disk.open(path, OpenMode::Write)?;
    file.set_len(end.offset)?;
    // Rewrite the file to make it durable. A replica's failed write, or an earlier call of this function, may
    // have left bytes that are only in the page cache [HARD-63].
    file.rewrite(0)?;
    Ok(end.size - end.offset)
}

/// Rewrites one log file with different member lists, and returns the number of changed votes. `members` maps
/// the decrees of reconfiguration votes to their new lists. Those votes keep their cookies. All other votes
/// are copied unchanged, other records are re-encoded, and any tolerated bytes after the last record are
/// dropped [STOR-74]. The new file has a temporary name until it is complete [HARD-58].
///
/// # Errors
/// When the log is damaged, the members cannot be used, or the disk fails. The log then stays unchanged.
pub(crate) fn update_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    log: Decree,
    members: &BTreeMap<Decree, MemberSet>,
) -> Result<usize, LogUpdateError> {
    let path = dir.join(FileName::Log(log).to_string());
    let source = disk.open(&path, OpenMode::Read)?;
    let mut changed = 0;
    // Build the whole log in memory, since one log file has at most a few hundred MiB.
    let mut bytes = Vec::new();
    scan(&*source, &path, &mut |record| {
        let updated = match record {
            Record::Vote(vote) => match members.get(&vote.decree()) {
                Some(members) if vote.reconfiguration().is_some() => {
                    changed += 1;
                    Record::Vote(with_members(&vote, members)?)
                }
                _ => Record::Vote(vote),
            },
            other => other,
        };
        Ok(updated.append_to(&mut bytes)?)
    })?;
    let temporary = with_suffix(&path, ".tmp");
    match disk.remove(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let file = disk.open(&temporary, OpenMode::Create)?;
    let written = file.write_at(0, &bytes).and_then(|()| file.sync());
    written.inspect_err(|_| {
        // Ignore a failure to remove the temporary file. Its name ensures that it is never read as a log.
        let _ = disk.remove(&temporary);
    })?;
    // Windows may refuse to replace an open file.
    drop((source, file));
    publish(disk, &temporary, &path)?;
    Ok(changed)
}

/// Returns a copy of a reconfiguration vote, with the member list replaced by `members` and a new checksum.
/// The relinquish flag is cleared. The header's `payload` is kept only if the vote is linked to its
/// predecessor. The change does not break the link from the next vote, because that vote belongs to another
/// configuration [V7-9] [V7-19].
pub(super) fn with_members(vote: &Vote, members: &MemberSet) -> Result<Vote, LogUpdateError> {
    let members = vote.reconfiguration().cloned().unwrap_or_default().succeeded_by(members.nodes.clone());
    let version = vote.version();
    members.verify(version).map_err(|error| LogUpdateError::Members { decree: vote.decree(), error })?;
    let old = vote.header();
    let payload = if vote.is_linked() { old.payload } else { 0 };
    let header =
        Header { payload, ..Header::new(version, old.member, old.decree, old.configuration, old.ballot) };
    let content = VoteContent {
        reconfiguration: Some(Arc::new(members)),
        cookie: vote.cookie().clone(),
        ..VoteContent::default()
    };
    Ok(Vote::with_link(header, &content, vote.link())?)
}
