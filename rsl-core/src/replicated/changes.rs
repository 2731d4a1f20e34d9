//! Changes of the members, checkpoints and backups.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::oneshot;

use super::handle::blocking;
use super::machine::{CHECKPOINT_REQUEST, Change, Reply, cookie_of};
use super::settings::member_set;
use super::{Application, ChangeError, Member, Replicated, WriteError};
use crate::net::learn::{LearnTimeouts, status_with};
use crate::net::tls::Tls;
use crate::replica::{Refused, Replica, default_resolve};
use crate::storage::{
    CheckpointReader, DirectoryError, Disk, OsDisk, RewriteError, change_set, data_directory,
};
use crate::types::{Ballot, Decree, MemberId, ProtocolVersion};
use crate::wire::{Header, Message};

/// The pause between two questions whether a new member is up to date, or a checkpoint has arrived.
const LOOK: Duration = Duration::from_millis(100);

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

impl<A: Application> Replicated<A> {
    /// Adds a member and waits until it is up to date. Its replica has started with
    /// [`Settings::joining`](super::Settings::joining). Only the leader can do this. Dropping the future does not take the change
    /// back.
    ///
    /// # Errors
    /// When there is such a member already, or this member does not lead.
    pub async fn add_member(&self, member: Member) -> Result<(), ChangeError> {
        let added = member.clone();
        let add = move |mut members: Vec<Member>| {
            if members.iter().any(|known| known.id() == added.id()) {
                return Err(ChangeError::Member(format!("there is a member {} already", added.id())));
            }
            members.push(added.clone());
            Ok(members)
        };
        add(self.members())?;
        let status = self.0.replica.status();
        if status
            .is_some_and(|status| status.is_primary && status.log_range.checkpointed_decree == Decree::ZERO)
        {
            // The new member starts from a checkpoint. In a small set there is no majority without it, and so no later chance
            // to save one.
            self.checkpoint().await?;
        }
        let decree = self.change(add).await?;
        let tls = self.0.tls.clone();
        let progress = self.watch();
        let mut node = member.node;
        // Dropped with this future.
        let caller = Arc::new(());
        let waits = Arc::downgrade(&caller);
        let wait = move || {
            while waits.strong_count() > 0 && !progress.borrow().has_ended {
                if default_resolve(&mut node) && has_reached(&node, decree, &tls) {
                    return true;
                }
                std::thread::sleep(LOOK);
            }
            false
        };
        match blocking(wait).await {
            Ok(true) => Ok(()),
            // The member is added, but nobody has seen it catch up.
            Ok(false) => Err(WriteError::Unknown(None).into()),
            Err(error) => Err(ChangeError::Member(error.to_string())),
        }
    }

    /// Removes a member. Its replica stays inactive until it is ended. Only the leader can do this; to remove the leader, transfer
    /// the leadership first.
    ///
    /// # Errors
    /// When there is no such member, or this member does not lead.
    pub async fn remove_member(&self, id: MemberId) -> Result<(), ChangeError> {
        let remove = move |members: Vec<Member>| {
            let left: Vec<Member> = members.iter().filter(|member| member.id() != id).cloned().collect();
            if left.len() == members.len() || left.is_empty() {
                let ids: Vec<String> = members.iter().map(|member| member.id().to_string()).collect();
                return Err(ChangeError::Member(format!(
                    "member {id} cannot be removed: the members are {ids:?}"
                )));
            }
            Ok(left)
        };
        self.change(remove).await.map(drop)
    }

    /// Proposes what `edit` makes of the members. It gets them after all waiting, because a list from before would undo the changes
    /// that were made meanwhile.
    async fn change(
        &self,
        edit: impl FnOnce(Vec<Member>) -> Result<Vec<Member>, ChangeError> + Send + 'static,
    ) -> Result<Decree, ChangeError> {
        let turn = Arc::clone(&self.0.changing).lock_owned().await;
        let (sender, changed) = oneshot::channel();
        let this = self.clone();
        let propose = move || {
            let (replica, machine) = (&this.0.replica, &this.0.machine);
            // Only a leader is sure to know the present members.
            let leads = replica.is_primary();
            let members = member_set(&edit(this.members())?);
            if !leads {
                return Err(WriteError::NotLeader(this.leader()).into());
            }
            let cookie = machine.expect_change(Change { sender, _turn: turn });
            if let Err(refused) = replica.change_configuration(members, cookie) {
                let error = match refused {
                    Refused::InvalidParameter => ChangeError::Member("the members cannot be used".to_owned()),
                    _ => WriteError::NotLeader(this.leader()).into(),
                };
                machine.end_change(cookie, Err(error));
            }
            Ok::<(), ChangeError>(())
        };
        // The replica may ask the added members before it returns.
        blocking(propose).await.map_err(|error| ChangeError::Member(error.to_string()))??;
        changed.await.unwrap_or_else(|_| Err(WriteError::Unknown(self.leader()).into()))
    }

    /// Takes a checkpoint of the present state and returns its file. The others save it and the leader copies it from them, so
    /// that it can execute requests meanwhile. Only the leader can do this. While the disk or the application fails to save, the
    /// replicas try again, and the call waits.
    ///
    /// # Errors
    /// Like [`write`](Self::write).
    pub async fn checkpoint(&self) -> Result<PathBuf, WriteError> {
        let Reply::Checkpoint(decree, term) = self.submit(CHECKPOINT_REQUEST, cookie_of)?.await? else {
            unreachable!("only commands have an answer")
        };
        // Dropped with this future.
        let (_caller, waits) = mpsc::channel();
        let replica = self.0.replica.clone();
        let thread = std::thread::Builder::new().name("rsl call".to_owned());
        if let Err(error) = thread.spawn(move || renew_copy(&replica, decree, &waits)) {
            tracing::error!(%error, "no thread to watch the copy of a checkpoint");
        }
        match self.0.machine.checkpoint_of(decree, term).await {
            Some(path) => Ok(path),
            None if self.has_ended() => Err(WriteError::Stopped),
            None => Err(WriteError::Unknown(self.leader())),
        }
    }

    /// Takes a checkpoint and copies it to `path`. [`restore_backup`] makes new members from it. An earlier backup at `path` is
    /// replaced only when the new one is complete, verified and durable, so its directory needs room for both.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and when the file cannot be written.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), WriteError> {
        let (checkpoint, path) = (self.checkpoint().await?, path.into());
        let copied = blocking(move || replace_backup(&checkpoint, &path)).await;
        copied.and_then(|copied| copied).map_err(WriteError::Backup)
    }
}

/// Has the leader copy a checkpoint of `decree` for as long as the caller waits. The engine forgets the request when any copy ends,
/// also one that has failed or has brought an older checkpoint.
fn renew_copy(replica: &Replica, decree: Decree, waits: &mpsc::Receiver<()>) {
    while waits.recv_timeout(LOOK) == Err(mpsc::RecvTimeoutError::Timeout) {
        let Some(status) = replica.status() else { return };
        if !replica.is_primary() || status.log_range.checkpointed_decree >= decree {
            return;
        }
        if status.copy_at.is_none() {
            replica.copy_checkpoint(decree);
        }
    }
}

/// Copies a checkpoint to a new file beside `path`, which then takes that name. It keeps the permissions of the file that it
/// replaces, and a symbolic link is followed.
pub(super) fn replace_backup(checkpoint: &Path, path: &Path) -> io::Result<()> {
    let (path, before) = match fs::metadata(path) {
        Ok(before) if before.is_file() => (fs::canonicalize(path)?, Some(before.permissions())),
        Ok(_) => return Err(io::Error::other(format!("{} is not a regular file", path.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (std::path::absolute(path)?, None),
        Err(error) => return Err(error),
    };
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    // Several backups may run at once.
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let temporary = directory.join(format!("rsl-backup-{number:016x}.tmp"));
    let mut copy = fs::File::create_new(&temporary)?;
    let replace = || {
        before.map_or(Ok(()), |permissions| copy.set_permissions(permissions))?;
        io::copy(&mut fs::File::open(checkpoint)?, &mut copy)?;
        copy.sync_all()?;
        drop(copy);
        // Reading verifies the checksums. The checkpoint may have been damaged since it was saved.
        let mut state = CheckpointReader::open(&OsDisk, &temporary).map_err(io::Error::other)?;
        io::copy(&mut state, &mut io::sink())?;
        drop(state);
        OsDisk.rename(&temporary, &path)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    OsDisk.sync_dir(directory)
}

/// Whether a member has applied or accepted everything up to `decree`.
fn has_reached(node: &crate::types::Node, decree: Decree, tls: &Tls) -> bool {
    let query = Message::StatusQuery(Header::new(
        ProtocolVersion::V6,
        MemberId::EMPTY,
        Decree::ZERO,
        0,
        Ballot::EMPTY,
    ));
    let address = std::net::SocketAddrV4::new(node.ip, node.effective_learn_port());
    // A secondary or a primary.
    status_with(address, &query, LearnTimeouts::default(), tls)
        .is_ok_and(|(answer, _)| matches!(answer.state, 1 | 2) && answer.header.decree >= decree)
}

/// Makes the directory of a member of a new set from a backup. Every member of the new set is made from the same backup, with
/// the same members, and then started with the same [`Settings`](super::Settings). The new set gets an identity of its own, so
/// that it cannot be taken for the old one.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_backup(
    backup: &Path,
    directory: &Path,
    id: MemberId,
    members: &[Member],
) -> Result<(), BackupError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| BackupError::Io { path, error }
    };
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let unreadable = |error| RewriteError::Unreadable { path: backup.to_owned(), error };
    let executed = CheckpointReader::open(&*disk, backup).map_err(unreadable)?.header().executed;
    let own = data_directory(directory, id, true)?;
    if own.read_dir().is_ok_and(|mut files| files.next().is_some()) {
        return Err(BackupError::NotEmpty(own));
    }
    fs::create_dir_all(&own).map_err(failed(&own))?;
    let target = own.join(crate::format::FileName::Checkpoint(executed).to_string());
    let temporary = own.join("backup.tmp");
    fs::copy(backup, &temporary).map_err(failed(&temporary))?;
    change_set(&disk, &temporary, None, member_set(members))?;
    fs::rename(&temporary, &target).map_err(failed(&target))?;
    disk.sync_dir(&own).map_err(failed(&own))?;
    Ok(())
}
