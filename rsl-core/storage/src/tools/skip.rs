//! `rsl skip`: orders a member to skip a command that crashes its application. The members skip the command
//! together, and only if none of them has applied it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::without_history;
use crate::format::{Repair, Repairs};
use crate::types::{CommandPosition, MemberId};
use crate::{Directory, DirectoryError, Disk, Listing, LockError, read_execution, read_repairs};

fn open(disk: &Arc<dyn Disk>, path: &Path) -> io::Result<(Directory, Repairs)> {
    if let Some(why) = without_history(&**disk, path) {
        return Err(io::Error::other(why));
    }
    let directory = Directory::open(Arc::clone(disk), path).map_err(|error| match error {
        DirectoryError::Lock(held @ LockError::Held { .. }) => {
            io::Error::new(io::ErrorKind::ResourceBusy, held)
        }
        error => io::Error::other(error),
    })?;
    Ok((directory, read_repairs(&**disk, path)?))
}

/// Tells the stopped member in this directory to skip a command. The member will not wait for the members in
/// `without`.
///
/// # Errors
/// When the member is running, or its files do not rule out that it has already applied the command.
pub fn order_skip(
    disk: &Arc<dyn Disk>,
    path: &Path,
    position: CommandPosition,
    without: &[MemberId],
) -> io::Result<()> {
    let (directory, mut repairs) = open(disk, path)?;
    let refuse = |why: String| Err(io::Error::other(why));
    if repairs.skips.contains(&position) {
        return Ok(());
    }
    if let Some(Repair::TakeState(source)) = repairs.pending {
        return refuse(format!(
            "this member is taking the state of member {source}, and applies nothing before that"
        ));
    }
    if let Some(saved) = Listing::read(&**disk, path)?.checkpoints.last()
        && *saved >= position.decree
    {
        return refuse(format!("this member has applied the command: it has a checkpoint of decree {saved}"));
    }
    let note = read_execution(&**disk, path)?;
    if note.applied >= position.decree {
        return refuse(format!(
            "this member has applied the command in an earlier run, which got to decree {}: start a version of the service that \
             can apply it",
            note.applied
        ));
    }
    match note.unfinished {
        Some(unfinished) if unfinished.covers(position) => {}
        Some(unfinished) => {
            return refuse(format!("this member has ended in {unfinished}, not at position {position}"));
        }
        // This member has not recorded that it stopped while applying a command. Refuse the skip even if the
        // command is not in this member's log, because a member may apply and answer a command before logging
        // it.
        None => {
            return refuse(format!(
                "this member has not ended at position {position}, so it may have applied the command \
                 (see docs/RECOVERY.md#a-poison-command)"
            ));
        }
    }
    repairs.pending = Some(Repair::Skip { position, without: without.to_vec() });
    directory.write_repairs(&repairs)
}

/// Cancels a stopped member's pending order to skip a command. Returns the position of that command.
///
/// # Errors
/// When the member is running, or has no such pending order.
pub fn cancel_skip(disk: &Arc<dyn Disk>, path: &Path) -> io::Result<CommandPosition> {
    let (directory, mut repairs) = open(disk, path)?;
    let Some(Repair::Skip { position, .. }) = repairs.pending.take() else {
        return Err(io::Error::other(match repairs.skips.last() {
            Some(last) => format!(
                "this member has no open order; the skip at position {last} is committed, and is final"
            ),
            None => "this member has no order to skip a command, and knows of no committed skip".to_owned(),
        }));
    };
    directory.write_repairs(&repairs).map(|()| position)
}
