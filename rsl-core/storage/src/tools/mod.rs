//! The logic and the file operations of the operator's tools, on any [`Disk`]. The command-line program
//! parses the arguments, prints the output, and supplies random numbers and the current time.
//!
//! If a power failure interrupts a tool, each of its outputs is either complete, or can be completed by
//! running the tool again.

mod backup;
mod checks;
mod chosen;
mod cut;
mod foreign;
mod init;
mod paths;
mod recover;
mod restore;
mod restore_point;
mod restore_targets;
mod skip;

use std::io;
use std::path::Path;

pub use backup::{BackupFile, Exactly, Stage, is_unchecked, require_new_file};
pub use checks::{journal_problem, plan_start, shortfall, start_refusal, without_history};
pub use chosen::{ChosenEnd, ChosenVotes, read_chosen};
pub use cut::{Timekeeping, Until};
pub use init::{InitError, check_init, init};
pub use paths::{is_replica_file, member_directory};
pub use recover::{NewSet, NoChoice, choose_survivor, examine_survivor};
pub use restore::{BackupError, restore_directory, restore_with_token, restored_members};
pub use restore_point::{NewMember, RestorePoint};
pub use restore_targets::{RestoreTargets, UNFINISHED_RESTORE, is_being_restored};
pub use skip::{cancel_skip, order_skip};

use crate::directory::sync_name;
use crate::format::FileName;
use crate::journal::missing_from_logs;
use crate::{CheckpointReader, Conversion, ConversionPlan, Disk, Listing, read_promise};

/// A callback that returns whether the application can load the state in a checkpoint; see
/// [`plan()`](crate::plan()).
pub type Usable<'a> = &'a mut dyn FnMut(&mut CheckpointReader) -> bool;

/// `rsl convert`: checks the directory, and changes it unless the returned plan has problems or this is a dry
/// run.
///
/// # Errors
/// When a replica uses the directory, the disk fails, or the converted directory fails verification.
pub fn convert(conversion: &Conversion<'_>, dry_run: bool, usable: Usable<'_>) -> io::Result<ConversionPlan> {
    let disk = conversion.disk;
    let dir = conversion.dir;
    // A dry run takes no lock, because locking writes a file.
    let _lock = if dry_run { None } else { Some(disk.lock(dir).map_err(io::Error::other)?) };
    let mut plan = ConversionPlan::default();
    // Merely leaving a journal needs no directory that a replica can start from, as long as the journal can
    // be read.
    if conversion.changes_history() || missing_from_logs(&**disk, dir).is_err() {
        let no_zeroes = 0;
        let problem = journal_problem(&**disk, dir)
            .or_else(|| checks::start_refusal_with_members(disk, dir, no_zeroes, usable));
        plan.problems.extend(problem);
    }
    if plan.problems.is_empty() {
        plan = conversion.plan()?;
    }
    if plan.problems.is_empty() && !dry_run {
        conversion.perform(&plan)?;
    }
    Ok(plan)
}

/// `rsl vouch` [vouches](crate::vouch) for a member directory. It is for a replica that waits to vote because
/// its directory is empty, has lost data, or has lost its identity.
///
/// # Errors
/// When the replica has no reason to wait, or the disk fails.
pub fn vouch(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let listing = Listing::read(disk, directory)?;
    if listing.logs.is_empty() {
        return Err(io::Error::other("no replica has started in this directory: it has no log file"));
    }
    let is_empty = listing.logs.iter().all(|log| listing.size(FileName::Log(*log)) == 0);
    let lacks_identity = crate::read_record(disk, directory)
        .ok()
        .flatten()
        .is_some_and(|record| record.past.has_lost_identity);
    let has_reason_to_wait = is_empty || lacks_identity || read_promise(disk, directory)?.relearn.is_some();
    if !has_reason_to_wait {
        return Err(io::Error::other(
            "its replica has found nothing missing, so there is nothing to vouch for",
        ));
    }
    crate::vouch(disk, directory)
}

/// Creates a directory and its missing parents, and makes their names durable.
///
/// # Errors
/// When the disk fails.
pub fn create_directories(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if let Err(error) = disk.create_dir(path) {
        if error.kind() != io::ErrorKind::NotFound {
            return Err(error);
        }
        let parent = path.parent().ok_or(error)?;
        create_directories(disk, parent)?;
        disk.create_dir(path)?;
    }
    sync_name(disk, path)
}
