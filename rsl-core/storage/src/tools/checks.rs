//! Checks whether a directory holds a replica's history that a tool can use.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{UNFINISHED_RESTORE, Usable};
use crate::format::{JOURNAL_FILE, Progress, RESTORING_FILE, TEMP_DIRECTORY};
use crate::history::{owner, settings};
use crate::journal::missing_from_logs;
use crate::plan::{SimulatedApplication, plan_with_target};
use crate::replay::PeerRepair;
use crate::right_to_vote::progress::read_progress;
use crate::types::{MemberId, MemberSet, ProtocolVersion};
use crate::{Disk, IdentityAtStart, Listing, Note, Plan, RestoreSettings, Takeover};

/// Returns an error message if the logs may be incomplete, because the journal holds further writes or cannot
/// be read.
#[must_use]
pub fn journal_problem(disk: &dyn Disk, dir: &Path) -> Option<String> {
    match missing_from_logs(disk, dir) {
        Ok(0) => None,
        Ok(count) => Some(format!(
            "{JOURNAL_FILE}: {count} writes are in the journal, but not in the log; a start of the replica repeats them, and so \
             does `rsl convert DIR --leave-journal`"
        )),
        Err(error) => Some(format!("{JOURNAL_FILE}: {error}")),
    }
}

/// Predicts the start of a replica whose id and version are unknown. See [`RestoreSettings`] for the other
/// settings.
pub fn plan_start(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    initial_members: Option<Arc<MemberSet>>,
    zeroes_ahead: usize,
    usable: Usable<'_>,
) -> Plan {
    // Predicting the restart does not need the real member id and protocol version. They affect only the
    // initial state of a new configuration, and whether promises are read from logs older than a copied
    // checkpoint. This prediction ignores those promises.
    let settings =
        RestoreSettings { initial_members, zeroes_ahead, ..settings(MemberId::EMPTY, ProtocolVersion::V6) };
    let mut target = SimulatedApplication { usable };
    let (plan, _) =
        plan_with_target(disk, dir, &settings, PeerRepair::None, Progress::default(), &mut target);
    plan
}

/// Returns a message for the operator if the directory has lost decrees that it once held. A replica would
/// have to learn them again before it votes.
///
/// # Errors
/// When the disk fails.
pub fn shortfall(disk: &Arc<dyn Disk>, dir: &Path, usable: Usable<'_>) -> io::Result<Option<Note>> {
    let progress = read_progress(&**disk, dir)?;
    let is_progress_void = Takeover::find(&**disk, dir)?.into_iter().any(Takeover::voids_progress);
    if is_progress_void || progress == Progress::default() {
        return Ok(None);
    }
    let settings = settings(owner(&**disk, dir), ProtocolVersion::V6);
    let (plan, _) = plan_with_target(
        disk,
        dir,
        &settings,
        PeerRepair::Checkpoints,
        progress,
        &mut SimulatedApplication { usable },
    );
    Ok(plan.notes.into_iter().find(|note| matches!(note, Note::Shortfall { .. } | Note::LogsMissing { .. })))
}

/// Returns the reason, if any, why a replica could not restore its history from `dir`. Either startup would
/// fail, or the directory has no logs and no checkpoints.
#[must_use]
pub fn start_refusal(disk: &dyn Disk, dir: &Path, plan: &Plan) -> Option<String> {
    if super::is_being_restored(disk, dir).unwrap_or_default() {
        return Some(format!("this library does not start: {UNFINISHED_RESTORE}"));
    }
    match (IdentityAtStart::read(disk, dir), &plan.outcome) {
        (identity @ IdentityAtStart::Unreadable(_), _) => {
            Some(format!("this library does not start: {identity}"))
        }
        (_, Ok(_)) => without_history(disk, dir),
        (_, Err(error)) => Some(format!("this library does not start: {error}")),
    }
}

/// Returns the reason, if any, why a replica could not start from `dir` even if it were given a member list;
/// see [`start_refusal`].
pub(super) fn start_refusal_with_members(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    zeroes_ahead: usize,
    usable: Usable<'_>,
) -> Option<String> {
    start_refusal(&**disk, dir, &plan_start(disk, dir, Some(Arc::default()), zeroes_ahead, usable))
}

/// Returns a message if the listing of the directory has no log and no checkpoint, or only those of an
/// unfinished restore. The message lists subdirectories that have such files, in case the user named the
/// parent directory.
#[must_use]
pub fn without_history(disk: &dyn Disk, dir: &Path) -> Option<String> {
    let holds_some = |listing: &Listing| !listing.logs.is_empty() || !listing.checkpoints.is_empty();
    let listing = Listing::read(disk, dir).unwrap_or_default();
    if listing.has(RESTORING_FILE) {
        return Some(UNFINISHED_RESTORE.to_owned());
    }
    if holds_some(&listing) {
        return None;
    }
    let nothing = "the directory holds no log and no checkpoint";
    let is_member = |name: &&str| {
        *name != TEMP_DIRECTORY && Listing::read(disk, &dir.join(name)).is_ok_and(|inner| holds_some(&inner))
    };
    let members: Vec<&str> = listing.entries.iter().map(|entry| &*entry.name).filter(is_member).collect();
    if members.is_empty() {
        return Some(nothing.to_owned());
    }
    Some(format!("{nothing}; name one of the directories in it that do: {}", members.join(", ")))
}
