//! `rsl restore`: makes the directory of a member of a new set from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::restore_targets::{RestoreTargets, Source};
use crate::format::{CheckpointHeader, FileName, Lineage};
use crate::history::checksum_of;
use crate::rewrite::{PendingChange, changed_header, rewrite};
use crate::right_to_vote::identity::{checksum_of_ids, write_lineage};
use crate::types::{CommandPosition, MemberSet, Node, SetId};
use crate::{
    CheckpointError, CheckpointReader, DirectoryError, Disk, DiskFile, OpenMode, RewriteError, StoredPosition,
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
    /// Another restore or a replica has the lock of the target directory.
    #[error("{} is in use by {holder}: wait until that has ended, or restore to another directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The process that has the lock.
        holder: String,
    },
    /// The member id is not a valid directory name.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The backup is damaged, or the given member list cannot be used.
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    /// The logs cannot be replayed from the backup up to the restore point, or leave that point in doubt.
    #[error("{}: {reason}", path.display())]
    Logs {
        /// The directory of the logs.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
        /// The cut that `reason` offers, or the earlier of two. A restore to this position works. `None` if
        /// these logs do not fit the backup.
        cut: Option<CommandPosition>,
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
/// No replica starts on the directory until the restore is complete. After an interruption, the call can be
/// repeated [HARD-70].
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
    RestoreTargets::reserve(disk, vec![own.to_owned()])?.restore(backup, &members, token)
}

impl RestoreTargets {
    /// Like [`restore_with_token`], for all the directories.
    ///
    /// # Errors
    /// When a directory already has files, or the backup is damaged.
    pub fn restore(self, backup: &Path, members: &MemberSet, token: &str) -> Result<SetId, BackupError> {
        let disk = &Arc::clone(&self.disk);
        let (_, state, sum) = open_backup(&**disk, backup)?;
        let decree = state.header().executed;
        let next_vote = state.header().next_vote.encoded();
        let ids = checksum_of_ids(&[next_vote, token.as_bytes()].concat(), &members.nodes);
        let set = SetId::derived(sum, ids);
        // Check that the members can be used, before any file is written.
        let same_version = None;
        changed_header(state.header(), same_version, members.clone())?;
        self.fill(Source { backup, decree, set }, |_, own| {
            // Write the set's identity first, so that a crash never leaves the state without it.
            write_lineage(disk, own, &Lineage { set, forks: Vec::new() }).map_err(failed(own))?;
            let target = own.join(FileName::Checkpoint(decree).to_string());
            // Drop a pending change of the members. A member without a log does not vote while such a change
            // is undecided, and no member of this set has a log [HARD-395].
            let written = rewrite(disk, backup, &target, same_version, members.clone(), PendingChange::Drop);
            written.map_err(|error| match error {
                RewriteError::Io(error) => failed(&target)(error),
                error => error.into(),
            })
        })
    }
}
