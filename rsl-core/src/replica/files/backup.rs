//! Backups on the file system of the operating system, with its permissions and symbolic links.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use crate::node::replicated::TIMEKEEPING;
use crate::runtime::random;
pub use crate::storage::tools::BackupError;
use crate::storage::tools::{self, BackupFile, NewMember, RestorePoint, Stage, Until};
use crate::storage::{Disk, OsDisk};
use crate::types::{Decree, DirectoryId, MemberId, MemberSet, SetId};

/// Writes the bytes of a checkpoint to a new file beside `path`, which takes that name when it is verified and durable. It keeps the
/// permissions of the file that it replaces, and a symbolic link is followed. Returns the decree of the state.
///
/// # Errors
/// When the checkpoint is incomplete or damaged, or cannot be written. An earlier backup stays then.
pub fn write_backup(checkpoint: &mut dyn Read, path: &Path) -> io::Result<Decree> {
    replace_backup(path, |file| file.write_checkpoint(checkpoint))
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
    replace_backup(path, |file| file.write_state(decree, number, members, state))
}

fn replace_backup(
    path: &Path,
    write: impl FnOnce(BackupFile<'_>) -> io::Result<Decree>,
) -> io::Result<Decree> {
    let (path, before) = match fs::metadata(path) {
        Ok(before) if before.is_file() => (fs::canonicalize(path)?, Some(before.permissions())),
        Ok(_) => return Err(io::Error::other(format!("{} is not a regular file", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (std::path::absolute(path)?, None),
        Err(error) => return Err(error),
    };
    let protect = |temporary: &Path, stage| {
        let Some(permissions) = before.clone() else { return Ok(()) };
        let file = fs::File::options().write(true).open(temporary)?;
        match stage {
            // Until it is written, it is at most as open as the earlier one, and its owner can write.
            Stage::Empty => file.set_permissions(writable(permissions)),
            Stage::Written => file.set_permissions(permissions).and_then(|()| file.sync_all()),
        }
    };
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    write(BackupFile { disk: &disk, path: &path, random: random(), protect: &protect })
}

#[cfg(unix)]
fn writable(permissions: fs::Permissions) -> fs::Permissions {
    use std::os::unix::fs::PermissionsExt as _;
    fs::Permissions::from_mode(permissions.mode() | 0o600)
}

#[cfg(not(unix))]
fn writable(mut permissions: fs::Permissions) -> fs::Permissions {
    #[expect(
        clippy::permissions_set_readonly_false,
        reason = "only on Unix does this open the file to others"
    )]
    permissions.set_readonly(false);
    permissions
}

/// Makes the data directory `own` of a member of a new set. Every member is made from the same backup, with the same members. The
/// new set gets an identity of its own, so that it cannot be taken for the old one.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_directory(backup: &Path, own: &Path, members: MemberSet) -> Result<(), BackupError> {
    restore_with_token(backup, own, members, "").map(drop)
}

/// Like [`restore_directory`], and returns the identity of the new set. Two restores of one backup for the same member ids have the
/// same identity, unless their tokens differ.
///
/// # Errors
/// The same.
pub fn restore_with_token(
    backup: &Path,
    own: &Path,
    members: MemberSet,
    token: &str,
) -> Result<SetId, BackupError> {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    tools::restore_with_token(&disk, backup, own, crate::settings::without_stand_ins(members), token)
}

/// Finds the cut in the logs of the data directory `logs`, which continue a backup. Only reads.
///
/// # Errors
/// When the backup is damaged, or the logs do not lead from it to the cut.
pub fn find_restore_point(backup: &Path, logs: &Path, until: Until) -> Result<RestorePoint, BackupError> {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    RestorePoint::find(&disk, backup, logs, until, TIMEKEEPING)
}

/// Like [`restore_with_token`], for the member `id` of a set that has the history up to a cut.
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
    let bits = u128::from(random()) << 64 | u128::from(random() | 1);
    let directory = DirectoryId::from_bytes(bits.to_le_bytes()).expect("it is not zero");
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    point.make(
        own,
        NewMember { id, members: &crate::settings::without_stand_ins(members), token, directory, now },
    )
}
