//! `rsl restore`: makes the directory of a member of a new set from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::create_directories;
use crate::format::{CheckpointHeader, FileName, IDENTITY_FILE, Lineage};
use crate::history::checksum_of;
use crate::rewrite::{PendingChange, changed_header, rewrite};
use crate::right_to_vote::identity::{SCRATCH, checksum_of_ids, write_lineage};
use crate::types::{MemberSet, Node, SetId};
use crate::{
    CheckpointError, CheckpointReader, DirectoryError, Disk, DiskFile, OpenMode, RewriteError,
    StoredPosition, read_identity,
};

/// Why a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// Reading or writing failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// The target directory already contains a replica's files.
    #[error("{} is not empty: a backup is restored to a new directory", .0.display())]
    NotEmpty(PathBuf),
    /// The member id is not a valid directory name.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The backup is damaged, or the given member list cannot be used.
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    /// The logs cannot be replayed from the backup up to the restore point.
    #[error("{}: {reason}", path.display())]
    Logs {
        /// The directory of the logs.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
}

pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    move |error| BackupError::Io { path: path.to_owned(), error }
}

/// Opens the backup at `path` and reads it to its end. Returns the file, its reader and the checksum of the
/// saved state.
pub(super) fn open_backup(
    disk: &dyn Disk,
    path: &Path,
) -> Result<(Arc<dyn DiskFile>, CheckpointReader, u64), BackupError> {
    let unreadable = |error| RewriteError::Unreadable { path: path.to_owned(), error };
    let file = disk.open(path, OpenMode::Read).map_err(|error| unreadable(error.into()))?;
    let mut state = CheckpointReader::new(Arc::clone(&file)).map_err(unreadable)?;
    if StoredPosition::pointer_in(&mut state).map_err(failed(path))?.is_some() {
        return Err(failed(path)(io::Error::other(
            "it only points to a state on disk: take a backup with `rsl backup`",
        )));
    }
    let sum = checksum_of(&mut state).map_err(|error| unreadable(CheckpointError::Io(error)))?;
    Ok((file, state, sum.value()))
}

/// The members of a set that is restored from a backup with this header.
#[must_use]
pub fn restored_members(backup: &CheckpointHeader, nodes: Vec<Node>) -> MemberSet {
    let old = backup.configuration.as_ref().map(|old| MemberSet::clone(&old.members));
    old.unwrap_or_default().succeeded_by(nodes)
}

/// Creates the member directory `own` from a backup. This is [`restore_with_token`] with an empty `token`.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_directory(
    disk: &Arc<dyn Disk>,
    backup: &Path,
    own: &Path,
    members: MemberSet,
) -> Result<(), BackupError> {
    restore_with_token(disk, backup, own, members, "").map(drop)
}

/// Restores a backup into the directory `own` for one member of a new set, and returns the identity of that
/// set. The identity is derived from the backup, the member ids and `token`. So machines that restore
/// independently get the same identity, while other sets get a different one [V7-45].
///
/// # Errors
/// When the directory already has files, or the backup is damaged.
pub fn restore_with_token(
    disk: &Arc<dyn Disk>,
    backup: &Path,
    own: &Path,
    members: MemberSet,
    token: &str,
) -> Result<SetId, BackupError> {
    let (_, state, sum) = open_backup(&**disk, backup)?;
    let name = FileName::Checkpoint(state.header().executed).to_string();
    create_directories(&**disk, own).map_err(failed(own))?;
    let next_vote = state.header().next_vote.encoded();
    let set = SetId::derived(sum, checksum_of_ids(&[next_vote, token.as_bytes()].concat(), &members.nodes));
    // The directory must be empty, except for `lost+found`, which exists at the root of a volume, and files
    // left by an interrupted restore. The leftover files will be overwritten, so the backup itself must not
    // be one of them.
    let lacks_directory_id = read_identity(&**disk, own).is_ok_and(|identity| identity.is_none());
    let is_tolerated = |entry: &str| {
        let is_temporary = entry == format!("{name}.tmp") || entry == SCRATCH;
        // An identity file without a directory id shows that no replica has started here.
        let is_left_over = is_temporary || (entry == IDENTITY_FILE && lacks_directory_id);
        entry == "lost+found" || (is_left_over && !backup.ends_with(entry))
    };
    if !disk.list(own).map_err(failed(own))?.iter().all(|entry| is_tolerated(&entry.name)) {
        return Err(BackupError::NotEmpty(own.to_owned()));
    }
    // Check that the members can be used, before any file is written.
    let same_version = None;
    changed_header(state.header(), same_version, members.clone())?;
    // Write the set's identity first, so that a crash never leaves the state without it.
    write_lineage(disk, own, &Lineage { set, forks: Vec::new() }).map_err(failed(own))?;
    let target = own.join(name);
    // Drop a pending change of the members. A member without a log does not vote while such a change is
    // undecided, and no member of this set has a log [HARD-395].
    rewrite(disk, backup, &target, same_version, members, PendingChange::Drop).map_err(
        |error| match error {
            RewriteError::Io(error) => failed(&target)(error),
            error => error.into(),
        },
    )?;
    Ok(set)
}
