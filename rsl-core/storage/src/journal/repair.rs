//! Repairs damage in a journal or in `journal.dat`, in two steps. Step one renames the journal's files, so
//! that they are no longer read. Step two runs for each member that used the journal, and records that the
//! member must catch up before it votes.
//!
//! The steps are separate calls, because the replicas that share a journal start at different times. A
//! member's directory cannot be opened until step two has run for that member. The renamed files distinguish
//! a damaged journal from a missing one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::reader::{JournalContents, REPAIR_MARKER, name_of};
use super::recovery::is_damaged;
use crate::aside::set_aside;
use crate::directory::{Directory, DirectoryError};
use crate::disk::{Disk, LockError, OpenMode};
use crate::format::{JOURNAL_FILE, PROGRESS_FILE, Promise};
use crate::history::History;
use crate::types::MemberSet;

/// If any file of a journal is damaged, renames all its files so that they are no longer read. Returns a
/// description of the damage. The caller must then open the journal [with a new
/// id](super::Journal::open_with_id), so that the members that used the old journal notice the loss.
///
/// # Errors
/// When another process uses the journal, or the disk fails.
pub fn set_damaged_journal_aside(disk: &dyn Disk, journal: &Path) -> Result<Option<String>, LockError> {
    disk.create_dir(journal)?;
    let _lock = disk.lock(journal)?;
    let damage = match JournalContents::read(disk, journal) {
        Ok(contents) => {
            // A readable journal is damaged only if it has files, but none of them has a block.
            let has_used_file = contents.newest != 0;
            match contents.processes.iter().flat_map(|process| &process.files).next() {
                Some(file) if !has_used_file => format!("{}: the file has no block", file.display()),
                _ => return Ok(None),
            }
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
        Err(error) => return Err(error.into()),
    };
    // Mark the repair as unfinished first. Otherwise, if the repair is interrupted, the files that are not
    // yet renamed could look like an intact journal.
    match disk.open(&journal.join(REPAIR_MARKER), OpenMode::Create) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.into()),
        Ok(_) | Err(_) => disk.sync_dir(journal)?,
    }
    for entry in disk.list(journal)? {
        let path = journal.join(entry.name);
        if name_of(&path).is_some() {
            set_aside(disk, &path)?;
        }
    }
    disk.sync_dir(journal)?;
    disk.remove(&journal.join(REPAIR_MARKER))?;
    disk.sync_dir(journal)?;
    Ok(Some(damage))
}

/// Detaches a data directory from its journal if the journal or `journal.dat` is damaged, so that the replica
/// can start. Records a possible data loss, and then renames `journal.dat` so that it is no longer read.
/// Returns whether the directory was detached.
///
/// Does nothing if the journal is missing, or if the set has no other member to catch up from. `given` is the
/// member list that the caller supplies at startup.
///
/// # Errors
/// When another replica uses the directory, or the disk fails.
pub fn give_up_damaged_journal(
    disk: &Arc<dyn Disk>,
    path: &Path,
    given: Option<&MemberSet>,
) -> Result<bool, DirectoryError> {
    let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
    let directory = Directory::lock(Arc::clone(disk), path)?;
    if !is_damaged(&**disk, path).map_err(failed)? {
        return Ok(false);
    }
    // Ignore an error, because the logs may be unreadable without the writes that were lost with the journal.
    // The replica repairs such logs at startup, or refuses to start if it is the only member.
    let configuration = History::of_owner(disk, path).ok().map(|history| history.start.voting_configuration);
    // Prefer the members in the files to the given ones.
    let members = match &configuration {
        Some(stored) if stored.members.nodes.is_empty() => given,
        Some(stored) => Some(&*stored.members),
        None => None,
    };
    if members.is_some_and(|set| set.nodes.len() == 1) {
        return Ok(false);
    }
    // An earlier repair may have recorded which log entry was this member's newest. Clear that information,
    // because the journal may have held newer entries.
    let mut progress = directory.progress().map_err(failed)?.without_newest();
    // Record a configuration number of at least 1, to show that the set is not new. There may be no other
    // evidence of that, because the set's first log entries may have been only in the lost
    // journal [HARD-395].
    let number = configuration.map_or(0, |stored| stored.number);
    progress.configuration = progress.configuration.max(number).max(1);
    directory.replace(PROGRESS_FILE, &progress.encode()).map_err(failed)?;
    match directory.keep_return_mark(Some(Promise::all_lost(number))) {
        // A damaged promise file can stay, because it also makes a starting replica assume that it has lost
        // data.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
        marked => marked.map_err(failed)?,
    }
    let mark = path.join(JOURNAL_FILE);
    set_aside(&**disk, &mark).and_then(|()| disk.sync_dir(path)).map_err(failed)?;
    Ok(true)
}
