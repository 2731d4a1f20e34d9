//! Writes and restores backups on the real file system, and handles permissions and symbolic links.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use super::private::{PrivateDisk, inherit, make_private};
use crate::runtime::random;
pub use crate::storage::tools::BackupError;
use crate::storage::tools::{self, BackupFile, NewMember, RestorePoint, RestoreTargets, Stage};
use crate::storage::{Disk, OsDisk, ToolDisk};
use crate::types::{Decree, DirectoryId, MemberId, MemberSet, SetId};

/// Writes a checkpoint to the backup file `path`, and returns the checkpoint's decree. The bytes go to a
/// temporary file, which is renamed to `path` once it is verified and durable. A new backup is readable only
/// by its owner. A backup that replaces a file keeps that file's owner. It also keeps the permissions, unless
/// they give everybody access or the volume refuses to set them. A symbolic link is followed.
///
/// # Errors
/// When the checkpoint is incomplete or damaged, or cannot be written, or `path` is a file of a replica. An
/// earlier backup is then left unchanged.
pub fn write_backup(checkpoint: &mut dyn Read, path: &Path) -> io::Result<Decree> {
    replace_backup(path, |file| file.write_checkpoint(checkpoint))
}

/// Like [`write_backup`], but calls `state` to write the application's state. That state is as of `decree`,
/// and its configuration has the given `number` and `members`.
///
/// # Errors
/// Like [`write_backup`].
pub fn write_state_backup(
    (decree, number, members): (Decree, u32, MemberSet),
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    path: &Path,
) -> io::Result<Decree> {
    replace_backup(path, |file| file.write_state(decree, number, members, state))
}

/// Like [`write_state_backup`], but marks the backup as unchecked.
///
/// # Errors
/// Also when `path` exists.
pub fn write_unchecked_backup(
    (decree, number, members): (Decree, u32, MemberSet),
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    path: &Path,
) -> io::Result<Decree> {
    replace_backup(path, |file| file.write_unchecked(decree, number, members, state))
}

/// Checks that a backup may be written to `path`. This lets the caller reject a bad path before taking a
/// checkpoint.
///
/// # Errors
/// When `path` is not a regular file, or belongs to a replica.
pub fn check_backup_path(path: &Path) -> io::Result<()> {
    target(path).map(drop)
}

/// Returns the absolute path of the backup, and the metadata of the file that already exists there, if any.
fn target(path: &Path) -> io::Result<(PathBuf, Option<fs::Metadata>)> {
    let (path, replaced) = match fs::metadata(path) {
        Ok(replaced) if replaced.is_file() => (fs::canonicalize(path)?, Some(replaced)),
        Ok(_) => return Err(io::Error::other(format!("{} is not a regular file", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (std::path::absolute(path)?, None),
        Err(error) => return Err(error),
    };
    if tools::is_replica_file(&OsDisk, &path) {
        return Err(io::Error::other(
            "a replica uses this file or this name in its directory, and a backup would damage it: write the backup somewhere else",
        ));
    }
    Ok((path, replaced))
}

fn replace_backup(
    path: &Path,
    write: impl FnOnce(BackupFile<'_>) -> io::Result<Decree>,
) -> io::Result<Decree> {
    let (path, replaced) = target(path)?;
    let private = Arc::new(PrivateDisk::ForBackup(OnceLock::new()));
    // Once the new backup is written, it gets the owner and the permissions of the file that it replaces.
    let protect = |_: &Path, stage| {
        let Some(replaced) = replaced.as_ref() else { return Ok(()) };
        if stage != Stage::Written {
            return Ok(());
        }
        let file = private.reopen()?;
        // A share may refuse every change of mode. The file then stays as a first backup would be there.
        if let Err(error) = inherit(&file, replaced) {
            tracing::warn!(%error, file = %path.display(), "the backup keeps the permissions of a new file");
        }
        file.sync_all()
    };
    let disk: Arc<dyn Disk> = Arc::<PrivateDisk>::clone(&private);
    write(BackupFile { disk: &disk, path: &path, random: random(), protect: &protect })
}

/// Restores a backup into the member directory `own`, which only its owner can access. All members of the new
/// set must be restored from the same backup and member list. The new set gets a new identity, so that it
/// cannot be confused with the old set.
///
/// No replica starts on the directory until the restore is complete. After an interruption, repeat the call.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_directory(backup: &Path, own: &Path, members: MemberSet) -> Result<(), BackupError> {
    restore_with_token(backup, own, members, "").map(drop)
}

/// Like [`restore_directory`], and returns the identity of the new set. Two sets that are restored from the
/// same backup with the same member ids get the same identity, unless `token` differs.
///
/// # Errors
/// Like [`restore_directory`].
pub fn restore_with_token(
    backup: &Path,
    own: &Path,
    members: MemberSet,
    token: &str,
) -> Result<SetId, BackupError> {
    NewDirectories::reserve(&[own])?.restore(backup, members, token)
}

/// Like [`restore_with_token`], but also restores the log entries up to `point`. `id` is the member whose
/// directory is created.
///
/// # Errors
/// When the directory has files already, `id` is not among the members, or the logs have changed.
pub fn restore_to_point(
    point: &RestorePoint,
    own: &Path,
    id: MemberId,
    members: MemberSet,
    token: &str,
) -> Result<SetId, BackupError> {
    NewDirectories::reserve(&[own])?.restore_to_point(point, &[id], members, token)
}

/// The member directories of one restore, which no replica and no other restore can use until it is complete.
/// A restore that is refused leaves them as it has found them [HARD-70].
pub struct NewDirectories {
    // The fields are dropped in this order, because a directory must have lost its mark to be removed.
    targets: RestoreTargets,
    _created: Created,
}

/// The directories that a restore has created, each before its parent. Those that stay empty are removed.
struct Created(Vec<PathBuf>);

impl Drop for Created {
    fn drop(&mut self) {
        for directory in &self.0 {
            // This fails for a directory with files, as it should.
            let _ = fs::remove_dir(directory);
        }
    }
}

impl NewDirectories {
    /// Creates, locks and marks the directories. A symbolic link is resolved once, and all steps use its
    /// target.
    ///
    /// # Errors
    /// When another process uses one of them, or the disk fails.
    pub fn reserve(paths: &[&Path]) -> Result<NewDirectories, BackupError> {
        let resolve = |path: &&Path| {
            let target = if path.is_symlink() { path.canonicalize().ok() } else { None };
            target.unwrap_or_else(|| path.to_path_buf())
        };
        let paths: Vec<PathBuf> = paths.iter().map(resolve).collect();
        let is_missing = |path: &&Path| {
            path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let missing = paths.iter().flat_map(|path| path.ancestors().take_while(is_missing));
        let created = Created(missing.map(Path::to_owned).collect());
        let disk: Arc<dyn Disk> = Arc::new(ToolDisk::Private);
        Ok(NewDirectories { targets: RestoreTargets::reserve(&disk, paths)?, _created: created })
    }

    /// Like [`restore_with_token`], for all the directories.
    ///
    /// # Errors
    /// Like [`restore_with_token`].
    pub fn restore(self, backup: &Path, members: MemberSet, token: &str) -> Result<SetId, BackupError> {
        self.fill_privately(|targets| targets.restore(backup, &members, token))
    }

    /// Like [`restore_to_point`], for all the directories. `ids` has their members, in the same order.
    ///
    /// # Errors
    /// Like [`restore_to_point`].
    pub fn restore_to_point(
        self,
        point: &RestorePoint,
        ids: &[MemberId],
        members: MemberSet,
        token: &str,
    ) -> Result<SetId, BackupError> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let new_member = |&id| {
            // A directory id must not be zero, so the lowest bit is set.
            let bits = u128::from(random()) << 64 | u128::from(random() | 1);
            let directory = DirectoryId::from_bytes(bits.to_le_bytes()).expect("it is not zero");
            NewMember { id, members: &members, token, directory, now }
        };
        let new_members: Vec<_> = ids.iter().map(new_member).collect();
        self.fill_privately(|targets| point.make_all(targets, &new_members))
    }

    /// Calls `fill`, and then makes the directories inaccessible to other users.
    fn fill_privately(
        self,
        fill: impl FnOnce(RestoreTargets) -> Result<SetId, BackupError>,
    ) -> Result<SetId, BackupError> {
        let paths = self.targets.paths().to_vec();
        let set = fill(self.targets)?;
        for path in paths {
            make_private(&path);
        }
        Ok(set)
    }
}
