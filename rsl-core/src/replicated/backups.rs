//! Checkpoints and backups.

use std::fs::File;
use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::mpsc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;

use super::handle::run_blocking;
use super::machine::Reply;
use super::settings::member_set;
use super::{Member, Position, Replicable, Replicated, Until, WriteError};
use crate::node::replicated::Kind;
use crate::node::{Recipient, WholeState};
use crate::replica::{
    BackupError, NewDirectories, Replica, find_restore_point, restore_with_token, write_backup,
    write_state_backup,
};
use crate::storage::tools::member_directory;
use crate::types::{Decree, MemberId};

/// The pause between two checks of whether a checkpoint has arrived.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<A: Replicable> Replicated<A> {
    /// Takes a checkpoint of the present state and returns its file. The other members save the checkpoint
    /// and the leader copies it from them, so that the leader can execute requests meanwhile. Only the leader
    /// can make this call. While the disks fail, the replicas try again, and the call waits. If the
    /// application keeps its state on disk, the checkpoint file only refers to that state and does not
    /// contain it.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and [`WriteError::Unproven`] when the application fails to save its state
    /// or to load it again.
    pub async fn checkpoint(&self) -> Result<PathBuf, WriteError> {
        let call = self.submit(Kind::Checkpoint.bare(None))?;
        let Reply::Checkpoint(decree, term) = call.await.map_err(|error| *error)? else {
            unreachable!("only commands have an answer")
        };

        // Dropping this future drops `_caller` and closes the channel, which stops the watching thread.
        let (_caller, caller_gone) = mpsc::channel();
        let replica = self.inner.replica.clone();
        let (failure_sender, mut failure) = oneshot::channel();
        let watch = move || {
            if let Some(why) = watch_checkpoint(&replica, decree, &caller_gone) {
                let _ = failure_sender.send(why);
            }
        };
        if let Err(error) = std::thread::Builder::new().name("rsl call".to_owned()).spawn(watch) {
            tracing::error!(%error, "no thread to watch the copy of a checkpoint");
        }

        // Wait for the checkpoint, or for a failure from that thread. The thread may also end without one.
        let mut saved = pin!(self.inner.machine.checkpoint_of(decree, term));
        let mut is_watching = true;
        let outcome = poll_fn(|context| {
            if let Poll::Ready(path) = saved.as_mut().poll(context) {
                return Poll::Ready(Ok(path));
            }
            if is_watching {
                match Pin::new(&mut failure).poll(context) {
                    Poll::Ready(Ok(why)) => return Poll::Ready(Err(WriteError::Unproven(why))),
                    Poll::Ready(Err(_)) => is_watching = false,
                    Poll::Pending => {}
                }
            }
            Poll::Pending
        });
        match outcome.await? {
            Some(path) => Ok(path),
            None if self.has_ended() => Err(WriteError::Stopped),
            None => Err(WriteError::Unknown(self.leader())),
        }
    }

    /// Takes a checkpoint and copies it to `path`. [`restore_backup`] makes new members from it. An earlier
    /// backup at `path` is replaced only when the new one is complete, verified and durable, so its directory
    /// needs room for both. If the application keeps its state on disk, the backup is written from a
    /// snapshot, and any member can make this call. Only the owner of the new backup file can read it.
    ///
    /// # Errors
    /// Like [`write`](Self::write), and when the file cannot be written.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), WriteError> {
        let path = path.into();
        let is_on_disk = self.inner.replica.shared().stored.is_on();
        if is_on_disk {
            return self.back_up_store(path).await.map_err(WriteError::Backup);
        }
        let checkpoint = self.checkpoint().await?;
        let copied = run_blocking(move || write_backup(&mut File::open(checkpoint)?, &path).map(drop)).await;
        copied.flatten().map_err(WriteError::Backup)
    }

    async fn back_up_store(&self, path: PathBuf) -> std::io::Result<()> {
        // A consistent read first brings this member's state up to date.
        self.read(|_| ()).await.map_err(std::io::Error::other)?;
        let this = self.clone();
        let write = move || {
            let shared = this.inner.replica.current_run();
            let WholeState { decree, configuration, write } =
                shared.executor(&*this.inner.machine).whole_state(Recipient::Backup)?;
            write_state_backup((decree, configuration.number, (*configuration.members).clone()), write, &path)
                .map(drop)
        };
        run_blocking(write).await?
    }
}

/// Requests a checkpoint of `decree` repeatedly, until this leader has one or the caller stops waiting.
/// Retries are needed because the engine forgets the request after a failed copy. Returns an error message if
/// no checkpoint can be saved.
fn watch_checkpoint(replica: &Replica, decree: Decree, caller_gone: &mpsc::Receiver<()>) -> Option<String> {
    while caller_gone.recv_timeout(CHECKPOINT_POLL_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
        let status = replica.status()?;
        if !replica.is_primary() || status.log_range.checkpointed_decree >= decree {
            return None;
        }

        let (_, members) = replica.configuration();
        let is_only_voter = members.nodes.iter().filter(|node| node.is_voting()).count() == 1;
        if let Some(why) = replica.shared().service.failed_save(is_only_voter) {
            return Some(why);
        }
        let is_on_disk = replica.shared().stored.is_on();
        if replica.shared().service.is_disputed() && !is_on_disk {
            return Some(
                "an older and a newer build disagree about the state, until `rsl choose-state` settles that"
                    .to_owned(),
            );
        }
        let has_engine_forgotten = status.copy_at.is_none();
        if has_engine_forgotten {
            replica.want_checkpoint(decree);
        }
    }
    None
}

/// Creates the directory of one member of a new set from a backup. All members must be restored from the same
/// backup and member list, and then started with the same [`Settings`](super::Settings). The new set gets a
/// new identity, so that it cannot be confused with the old set. But two restores of one backup get the same
/// identity, so use [`restore_backup_with_token`] if a machine may have a directory from an earlier one.
///
/// No replica starts on the directory until the restore is complete. After an interruption, repeat the call.
///
/// # Errors
/// When the directory has files already, or the backup is damaged.
pub fn restore_backup(
    backup: &Path,
    directory: &Path,
    id: MemberId,
    members: &[Member],
) -> Result<(), BackupError> {
    restore_backup_with_token(backup, directory, id, members, "")
}

/// Like [`restore_backup`]. `token` can be any text, but must be the same for all members. It distinguishes
/// the new set from an earlier set that was restored from the same backup.
///
/// # Errors
/// Like [`restore_backup`].
pub fn restore_backup_with_token(
    backup: &Path,
    directory: &Path,
    id: MemberId,
    members: &[Member],
    token: &str,
) -> Result<(), BackupError> {
    restore_with_token(backup, &member_directory(directory, id)?, member_set(members), token).map(drop)
}

/// Like [`restore_backup_with_token`], but also restores the commands that were logged after the backup, up
/// to the point given by `until`. Use this to undo a wrong command and everything after it. `logs` is the
/// member directory of an old member, or a copy of that directory, and is not modified.
///
/// Returns the position of the first command that is not restored. The restored members form one set if they
/// all get the same position, even if their logs come from different old members. With [`Until::End`] the
/// position may differ, so restore the other members up to the position that the first restore returned.
///
/// # Errors
/// Like [`restore_backup`], and [`BackupError::Logs`] when the logs do not cover the range from the backup to
/// `until`, or a request may be on the wrong side of the cut. That error has a position that works.
pub fn restore_backup_until(
    backup: &Path,
    logs: &Path,
    until: Until,
    directory: &Path,
    id: MemberId,
    members: &[Member],
    token: &str,
) -> Result<Position, BackupError> {
    let own = NewDirectories::reserve(&[&member_directory(directory, id)?])?;
    let point = find_restore_point(backup, logs, until)?;
    own.restore_to_point(&point, &[id], member_set(members), token)?;
    Ok(point.cut())
}
