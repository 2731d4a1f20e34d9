//! A backup is a checkpoint under any name. This writes one, and makes the directory of a member of a new set from it.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::format::FileName;
use crate::runtime::random;
use crate::storage::{
    CheckpointReader, CheckpointRewrite, DirectoryError, Disk, OsDisk, RewriteError, StoredPosition,
    change_set, made_header,
};
use crate::types::{Decree, MemberSet, ProtocolVersion};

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
    /// The directory has files of a replica already.
    #[error("{} is not empty: a backup is restored to a new directory", .0.display())]
    NotEmpty(PathBuf),
    /// The id is no name for a directory.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The backup is damaged, or the members cannot be used.
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
}

/// Writes the bytes of a checkpoint to a new file beside `path`, which takes that name when it is verified and durable. It keeps the
/// permissions of the file that it replaces, and a symbolic link is followed. Returns the decree of the state.
///
/// # Errors
/// When the checkpoint is incomplete or damaged, or cannot be written. An earlier backup stays then.
pub fn write_backup(checkpoint: &mut dyn Read, path: &Path) -> io::Result<Decree> {
    replace_backup(path, |file, _| io::copy(checkpoint, file).map(drop))
}

/// Like [`write_backup`], for the state after `decree` that `state` writes, in the configuration with this number and these members.
///
/// # Errors
/// Like [`write_backup`].
pub fn write_state_backup(
    (decree, number, members): (Decree, u32, MemberSet),
    state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    path: &Path,
) -> io::Result<Decree> {
    let header = made_header(ProtocolVersion::V6, decree, number, Some(members)).map_err(io::Error::other)?;
    replace_backup(path, |_, temporary| {
        let mut file = CheckpointRewrite::create(Arc::new(OsDisk), header, temporary)?;
        state(&mut file)?;
        file.finish()
    })
}

fn replace_backup(
    path: &Path,
    write: impl FnOnce(&mut fs::File, &Path) -> io::Result<()>,
) -> io::Result<Decree> {
    let (path, before) = match fs::metadata(path) {
        Ok(before) if before.is_file() => (fs::canonicalize(path)?, Some(before.permissions())),
        Ok(_) => return Err(io::Error::other(format!("{} is not a regular file", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (std::path::absolute(path)?, None),
        Err(error) => return Err(error),
    };
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    // Several backups may run at once.
    let temporary = directory.join(format!("rsl-backup-{:016x}.tmp", random()));
    let mut copy = fs::File::create_new(&temporary)?;
    let replace = || {
        // Until it is written, it is at most as open as the earlier one, and its owner can write.
        before.clone().map_or(Ok(()), |permissions| copy.set_permissions(writable(permissions)))?;
        write(&mut copy, &temporary)?;
        before.map_or(Ok(()), |permissions| copy.set_permissions(permissions))?;
        copy.sync_all()?;
        drop(copy);
        // Reading verifies the checksums. The checkpoint may have been damaged since it was saved.
        let mut state = CheckpointReader::open(&OsDisk, &temporary).map_err(io::Error::other)?;
        io::copy(&mut state, &mut io::sink())?;
        let decree = state.header().executed;
        drop(state);
        OsDisk.rename(&temporary, &path).map(|()| decree)
    };
    let decree = replace().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    OsDisk.sync_dir(directory).map(|()| decree)
}

#[cfg(unix)]
fn writable(permissions: fs::Permissions) -> fs::Permissions {
    use std::os::unix::fs::PermissionsExt as _;
    fs::Permissions::from_mode(permissions.mode() | 0o600)
}

#[cfg(not(unix))]
const fn writable(permissions: fs::Permissions) -> fs::Permissions {
    permissions
}

/// Makes the data directory `own` of a member of a new set. Every member is made from the same backup, with the same members. The
/// new set gets an identity of its own, so that it cannot be taken for the old one.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_directory(backup: &Path, own: &Path, members: MemberSet) -> Result<(), BackupError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| BackupError::Io { path, error }
    };
    let members = crate::settings::without_stand_ins(members);
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let unreadable = |error| RewriteError::Unreadable { path: backup.to_owned(), error };
    let mut state = CheckpointReader::open(&*disk, backup).map_err(unreadable)?;
    if StoredPosition::pointer_in(&mut state).map_err(failed(backup))?.is_some() {
        return Err(failed(backup)(io::Error::other(
            "it only points to a state on disk: take a backup with `rsl backup`",
        )));
    }
    let executed = state.header().executed;
    // The root of a volume has this entry.
    if own.read_dir().is_ok_and(|files| files.flatten().any(|file| file.file_name() != "lost+found")) {
        return Err(BackupError::NotEmpty(own.to_owned()));
    }
    fs::create_dir_all(own).map_err(failed(own))?;
    let (temporary, target) = (own.join("backup.tmp"), own.join(FileName::Checkpoint(executed).to_string()));
    let copy = || {
        // The backup may be read-only, and the copy must not be.
        io::copy(&mut fs::File::open(backup)?, &mut fs::File::create(&temporary)?)
    };
    let changed =
        copy().map_err(failed(&temporary)).and_then(|_| Ok(change_set(&disk, &temporary, None, members)?));
    // Another attempt must find the directory empty.
    changed.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    fs::rename(&temporary, &target).map_err(failed(&target))?;
    disk.sync_dir(own).map_err(failed(own))
}
