//! Opens the data directory and its journal when a replica starts.
//!
//! A journal makes the log entries of many replicas durable with one sync, so their own log files may lack
//! the newest entries. A start copies into the log what *earlier runs* have left in the journal.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Start, StartError, StartJournal, random_bytes};
use rsl_core_protocol::format::JournalKey;
use rsl_core_storage::tools::is_being_restored;
use rsl_core_storage::{
    Directory, DirectoryError, EarlierRuns, IdentityAtStart, JOURNAL_SIZE, Listing, LockError, LogWriter,
    give_up_damaged_journal,
};

/// The disk space that a start needs for the metadata files.
const METADATA_BYTES: u64 = 1 << 20;

/// Fails if the replica is restarting within its process and its directory is gone. Otherwise the restart
/// would create a new, empty directory [HARD-399].
pub(super) fn require_directory_on_restart(start: &Start<'_>) -> Result<(), DirectoryError> {
    let path = start.data_directory()?;
    if !start.is_restart {
        return Ok(());
    }
    let files = Listing::read(&**start.disk, &path).unwrap_or_default();
    let has_history = files.history().next().is_some();
    if !has_history {
        let why = "the member directory has been moved or deleted (see docs/RECOVERY.md#deleted-files-or-a-replaced-volume)";
        return Err(DirectoryError::Io { path, source: io::Error::new(io::ErrorKind::NotFound, why) });
    }
    Ok(())
}

/// Fails if a restore into the directory has not finished. The replica would take the directory for an empty
/// one, and found a set without the state [HARD-70].
pub(super) fn require_no_restore(start: &Start<'_>) -> Result<(), StartError> {
    let path = start.data_directory()?;
    match is_being_restored(&**start.disk, &path) {
        Ok(false) => Ok(()),
        Ok(true) => Err(StartError::UnfinishedRestore(path)),
        Err(source) => Err(DirectoryError::Io { path, source }.into()),
    }
}

/// Deletes old checkpoints if startup lacks the disk space for its metadata files and journal. Deletes
/// nothing if the directory may belong to another member.
pub(super) fn make_room(start: &Start<'_>) {
    let Ok(path) = start.data_directory() else { return };
    let is_own = match IdentityAtStart::read(&**start.disk, &path) {
        IdentityAtStart::Kept(identity) => identity.member == start.node.id,
        IdentityAtStart::Absent | IdentityAtStart::NewSet(_) => true,
        _ => false,
    };
    if !is_own {
        return;
    }

    let free_at_journal = start.journal.and_then(|journal| start.disk.free_space(journal).ok());
    // Equal free space is taken to mean that the journal and the directory share a volume.
    let shares_volume = free_at_journal.is_some() && free_at_journal == start.disk.free_space(&path).ok();
    let journal_bytes = if shares_volume { JOURNAL_SIZE } else { 0 };
    Directory::make_room_to_start(start.disk, &path, METADATA_BYTES + journal_bytes);
}

/// Opens the journal, if one is configured.
pub(super) fn open_journal<J>(
    start: &Start<'_>,
    open: impl FnOnce(&Path) -> Result<J, LockError>,
) -> Result<Option<J>, DirectoryError> {
    let Some(path) = start.journal else { return Ok(None) };
    // Create the working directory first, because the journal may be inside it.
    let working = start.working_dir;
    start
        .disk
        .create_dir(working)
        .map_err(|source| DirectoryError::Io { path: working.to_owned(), source })?;
    let to_io_error = |error| match error {
        LockError::Io(source) => source,
        held => io::Error::new(io::ErrorKind::ResourceBusy, held),
    };
    open(path)
        .map(Some)
        .map_err(|error| DirectoryError::Journal { path: path.to_owned(), source: to_io_error(error) })
}

/// Opens the data directory, and recovers missing log records from the journal. The journal then drops the
/// recovered records.
pub(super) fn open(
    start: &Start<'_>,
    journal: Option<&impl StartJournal>,
) -> Result<Directory, DirectoryError> {
    let Some(journal) = journal else {
        let no_earlier_runs = None;
        return open_and_recover(start, no_earlier_runs);
    };
    let (directory, recovered_runs) = journal.with_earlier_runs(|earlier| {
        open_and_recover(start, Some(earlier)).map(|directory| (directory, earlier.take_recovered()))
    })?;
    for key in recovered_runs {
        journal.end_run(key);
    }
    Ok(directory)
}

/// Opens the data directory, and recovers its log entries from the journal. If the journal is damaged and
/// repairs are allowed, the replica fetches those entries from the other members instead.
fn open_and_recover(
    start: &Start<'_>,
    mut earlier: Option<&mut EarlierRuns>,
) -> Result<Directory, DirectoryError> {
    let disk = start.disk;
    let id = start.node.id;
    let working = start.working_dir;
    let add_member_id = start.add_member_id;
    let mut open =
        || Directory::open_after(Arc::clone(disk), working, id, add_member_id, earlier.as_deref_mut());
    let error = match open() {
        Ok(directory) => return Ok(directory),
        Err(error) => error,
    };
    let is_damage = match &error {
        DirectoryError::Io { source, .. } | DirectoryError::Journal { source, .. } => {
            source.kind() == io::ErrorKind::InvalidData
        }
        _ => false,
    };
    let path = start.data_directory()?;
    let may_repair = is_damage && start.repair_damage;
    if !may_repair {
        return Err(error);
    }
    let has_given_up_journal = give_up_damaged_journal(disk, &path, start.members)?;
    if !has_given_up_journal {
        return Err(error);
    }
    tracing::error!(alert = true, %error, "the replica starts without its journal, and catches up before it votes");
    open()
}

/// Records in the directory that the log now relies on the journal for durability. Returns the key that
/// identifies this replica's new journal records.
pub(super) fn note_journal(
    journal: &impl StartJournal,
    directory: &Directory,
    log: &mut LogWriter,
    random: &mut dyn FnMut() -> u64,
) -> Result<JournalKey, DirectoryError> {
    let key = JournalKey(random_bytes(random));
    let noted = journal.mark(key, directory.path()).and_then(|mark| directory.use_journal(&mark));
    noted.map_err(|source| DirectoryError::Journal { path: directory.path().to_owned(), source })?;
    log.without_zeroes();
    Ok(key)
}
