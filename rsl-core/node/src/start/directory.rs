//! Opens the data directory of a start, with its journal and its identity.

use std::io;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{OtherMember, Start, StartError, StartJournal};
use rsl_core_protocol::engine::Recovered;
use rsl_core_protocol::format::{
    CheckpointHeader, DirectoryRecord, FileName, IDENTITY_FILE, Identity, JournalKey, Past, copy_mark,
};
use rsl_core_protocol::types::{Configuration, Decree, DirectoryId, MemberId, MemberSet};
use rsl_core_protocol::wire::ListHash;
use rsl_core_storage::{
    CheckpointReader, Directory, DirectoryError, EarlierRuns, IdentityAtStart, JOURNAL_SIZE, Listing,
    LockError, LogWriter, give_up_damaged_journal, read_lineage, read_record,
};

/// Fails a restart in place if the directory of the last run is gone, instead of beginning a new directory there [HARD-399].
pub(super) fn require_last_run(start: &Start<'_>) -> Result<(), DirectoryError> {
    let path = start.data_directory()?;
    if start.is_restart && Listing::read(&**start.disk, &path).unwrap_or_default().history().next().is_none()
    {
        let why = "the member directory has been moved or deleted (see docs/RECOVERY.md#deleted-files-or-a-replaced-volume)";
        return Err(DirectoryError::Io { path, source: io::Error::new(io::ErrorKind::NotFound, why) });
    }
    Ok(())
}

/// Deletes old checkpoints if the disk is too full for the small files and the journal of a start, unless the directory may be that of
/// another member.
pub(super) fn make_room(start: &Start<'_>) {
    let is_own = |path: &PathBuf| match IdentityAtStart::read(&**start.disk, path) {
        IdentityAtStart::Kept(identity) => identity.member == start.node.id,
        found => matches!(found, IdentityAtStart::Absent | IdentityAtStart::NewSet(_)),
    };
    if let Some(path) = start.data_directory().ok().filter(is_own) {
        let journal = start.journal.and_then(|journal| start.disk.free_space(journal).ok());
        // Equal free space is taken to mean that the journal and the directory share a volume.
        let is_shared = journal.is_some() && journal == start.disk.free_space(&path).ok();
        Directory::make_room_to_start(
            start.disk,
            &path,
            (1 << 20) + if is_shared { JOURNAL_SIZE } else { 0 },
        );
    }
}

/// Opens the journal, if the start names one.
pub(super) fn open_journal<J>(
    start: &Start<'_>,
    open: impl FnOnce(&Path) -> Result<J, LockError>,
) -> Result<Option<J>, DirectoryError> {
    let Some(path) = start.journal else { return Ok(None) };
    // The journal may be inside the working directory, so that is created first.
    let working = start.working_dir;
    start
        .disk
        .create_dir(working)
        .map_err(|source| DirectoryError::Io { path: working.to_owned(), source })?;
    let source = |error| match error {
        LockError::Io(source) => source,
        held => io::Error::new(io::ErrorKind::ResourceBusy, held),
    };
    open(path)
        .map(Some)
        .map_err(|error| DirectoryError::Journal { path: path.to_owned(), source: source(error) })
}

/// Opens the data directory, and completes its log with the journal's records of earlier runs. The journal then forgets those runs.
pub(super) fn open(
    start: &Start<'_>,
    journal: Option<&impl StartJournal>,
) -> Result<Directory, DirectoryError> {
    let Some(journal) = journal else { return open_after(start, None) };
    let (directory, recovered) = journal.with_earlier_runs(|earlier| {
        open_after(start, Some(earlier)).map(|directory| (directory, earlier.take_recovered()))
    })?;
    recovered.into_iter().for_each(|key| journal.end_run(key));
    Ok(directory)
}

/// Opens the data directory with the records of its journal. If the journal is damaged and the start allows repairs, the replica learns
/// those records from the other members instead.
fn open_after(start: &Start<'_>, mut earlier: Option<&mut EarlierRuns>) -> Result<Directory, DirectoryError> {
    let (disk, id) = (start.disk, start.node.id);
    let (working, add_member_id) = (start.working_dir, start.add_member_id);
    let mut open =
        || Directory::open_after(Arc::clone(disk), working, id, add_member_id, earlier.as_deref_mut());
    let error = match open() {
        Ok(directory) => return Ok(directory),
        Err(error) => error,
    };
    let is_damage = matches!(&error, DirectoryError::Io { source, .. } | DirectoryError::Journal { source, .. } if source.kind() == io::ErrorKind::InvalidData);
    let path = start.data_directory()?;
    if !(is_damage && start.repair_damage && give_up_damaged_journal(disk, &path, start.members)?) {
        return Err(error);
    }
    tracing::error!(alert = true, %error, "the replica starts without its journal, and catches up before it votes");
    open()
}

/// Notes in the directory that the journal makes the records of this run durable. Returns the name of the run.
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

/// Corrects the small files that are outdated because another program or an operator has changed the directory.
pub(super) fn take_over(start: &Start<'_>, directory: &Directory) -> Result<(), DirectoryError> {
    let failed = |source| DirectoryError::Io { path: directory.path().to_owned(), source };
    if !start.has_identity {
        return Ok(());
    }
    directory.take_over().map_err(failed)?.iter().for_each(|takeover| tracing::warn!("{takeover}"));
    Ok(())
}

/// Checks the identity file, or creates the first one. If the file is damaged, the directory gets a new id, and later takes the set's
/// identity from a majority of the members [V7-45].
///
/// # Errors
/// When the directory belongs to a member that is not in the given list, or cannot be examined.
pub(super) fn open_identity(
    start: &Start<'_>,
    directory: &Directory,
    found: IdentityAtStart,
    random: &mut dyn FnMut() -> u64,
) -> Result<DirectoryRecord, StartError> {
    let (node, path) = (start.node, directory.path().join(IDENTITY_FILE));
    let (disk, failed) = (&**directory.disk(), |source| DirectoryError::Io { path: path.clone(), source });
    let (mut lineage, is_lost) = (None, matches!(found, IdentityAtStart::Damaged(_)));
    let known = match found {
        IdentityAtStart::Absent => None,
        IdentityAtStart::NewSet(_) => {
            lineage = read_lineage(disk, directory.path()).map_err(failed)?;
            None
        }
        IdentityAtStart::Kept(_) => read_record(disk, directory.path()).map_err(failed)?,
        damaged @ IdentityAtStart::Damaged(_) => {
            tracing::warn!(path = %path.display(), "{damaged}");
            None
        }
        unreadable => return Err(failed(io::Error::other(unreadable.to_string())).into()),
    };
    let current =
        |directory| Identity::new(directory, node.id, node.ip, node.rsl_port, node.effective_learn_port());
    let (is_cleaned, newest) = examine_history(directory, known.as_ref(), node.id).map_err(failed)?;
    // A script has deleted the other member's history, and this member has never used the directory, so it counts as empty.
    let is_reused = is_cleaned && known.as_ref().is_some_and(|known| known.identity.member != node.id);
    is_reused.then(|| directory.forget_history()).transpose().map_err(failed)?;
    let Some(mut record) = known.filter(|_| !is_reused) else {
        let file = current(random_directory_id(random));
        let mut record: DirectoryRecord = lineage.map_or_else(|| file.into(), |lineage| lineage.record(file));
        record.past.has_lost_identity = is_lost;
        write_identity(directory, &record);
        return Ok(record);
    };
    let (known, was_cleaned) = (record.identity, record.past.is_cleaned);
    // ChangeReplicaSet has added this member to a configuration that has run without it, so the member has lost no promise.
    let is_named = |configuration: &Configuration| {
        let own = configuration.members.nodes.iter().filter(|listed| listed.id == node.id).cloned().collect();
        let entries = ListHash::entries(&MemberSet { nodes: own, ..MemberSet::default() });
        let Past { voted_in, list, .. } = &record.past;
        configuration.number == *voted_in && !list.is_empty() && entries.iter().any(|own| !list.contains(own))
    };
    if known.member != node.id
        && newest.and_then(|header| header.configuration).as_ref().is_some_and(is_named)
    {
        tracing::warn!(
            "this directory comes from member {}, and an operator has given it to this one",
            known.member
        );
        record.identity = current(random_directory_id(random)).claiming(known.claim, known.settled_at);
        (record.generation, record.members) = (0, Vec::new());
        directory.write_record(&record).map_err(failed)?;
        return Ok(record);
    } else if known.member != node.id {
        if start.members.is_some_and(|members| !members.contains(known.member)) {
            let other = OtherMember { path, found: known.member, own: node.id };
            return Err(StartError::OtherMember(Box::new(other)));
        }
        tracing::warn!(
            "this directory comes from member {}, and lacks whatever this member has promised: the replica catches up with the \
             others before it votes. Unless you have copied it on purpose, check which volume is mounted \
             (see docs/RECOVERY.md#an-old-directory)",
            known.member
        );
        // The mark of the loss is written first: after a crash, only the old identity would show that the mark is needed.
        directory.disown().map_err(failed)?;
        record.identity = current(random_directory_id(random)).claiming(known.claim, known.settled_at);
        (record.generation, record.members) = (0, Vec::new());
        directory.write_record(&record).map_err(failed)?;
        return Ok(record);
    }
    let mut file = current(known.directory);
    (file.claim, file.settled_at) = (known.claim, known.settled_at);
    if file != known {
        tracing::warn!(
            directory = %directory.path().display(),
            before = %SocketAddrV4::new(known.ip, known.rsl_port),
            now = %SocketAddrV4::new(node.ip, node.rsl_port),
            "the directory was last used at another address: if this is a copy, stop this replica; if the member has moved, \
             the configuration has to name its new address (see docs/RECOVERY.md#a-member-has-moved)"
        );
    }
    record.past.is_cleaned |= is_cleaned && known.claim.settled.is_some();
    if file != known || record.past.is_cleaned != was_cleaned {
        record.identity = file;
        write_identity(directory, &record);
    }
    Ok(record)
}

/// Whether a script has deleted the logs and checkpoints, and perhaps put a checkpoint of another member there. Also returns the header
/// of the newest checkpoint [V7-55].
fn examine_history(
    directory: &Directory,
    known: Option<&DirectoryRecord>,
    own: MemberId,
) -> io::Result<(bool, Option<CheckpointHeader>)> {
    let disk = &**directory.disk();
    let files = Listing::read(disk, directory.path())?;
    let header = |decree: &Decree| {
        Some(
            CheckpointReader::open(disk, &directory.file(FileName::Checkpoint(*decree)))
                .ok()?
                .header()
                .clone(),
        )
    };
    let owner = known.map_or(own, |known| known.identity.member);
    // A directory restored from a backup also has another member's checkpoint, but has never run.
    let has_run = known.is_some_and(|known| known.past.voted_in > 0)
        || directory.progress().is_ok_and(|progress| progress.chosen > Decree::ZERO);
    let is_seed = |decree: &Decree| {
        has_run
            && !files.history().any(|name| name == copy_mark(*decree))
            && header(decree).is_some_and(|header| header.member != owner)
    };
    Ok((
        files.logs.is_empty() && files.checkpoints.iter().all(is_seed),
        files.checkpoints.last().and_then(header),
    ))
}

/// The given list, if the directory has known only its first members, and those are others.
fn other_list<'a>(start: &Start<'a>, record: &DirectoryRecord) -> Option<&'a MemberSet> {
    let Past { voted_in, list, .. } = &record.past;
    let is_first = start.version.has_configuration() && *voted_in <= 1 && !list.is_empty();
    start.members.filter(|given| is_first && ListHash::entries(given) != *list)
}

/// [`check_list`] lets any list pass beside a checkpoint, because the checkpoint names the members. If the restore could not use that
/// checkpoint, it has taken the given list after all [V7-54].
pub(super) fn check_restored_list(
    start: &Start<'_>,
    record: &DirectoryRecord,
    recovered: &Recovered,
) -> Result<(), StartError> {
    let Configuration { number, members, .. } = &recovered.voting_configuration;
    let is_from_caller = recovered.checkpoint.is_none() && *number <= 1 && !record.past.is_cleaned;
    match other_list(start, record) {
        Some(given) if is_from_caller && given.nodes == members.nodes => Err(StartError::OtherMembers),
        Some(_) | None => Ok(()),
    }
}

/// Until the first checkpoint, the caller names the members. A list that drops a member could form a second majority, so the list may only
/// grow, and the longer list is recorded before it is used [V7-54].
pub(super) fn check_list(
    start: &Start<'_>,
    directory: &Directory,
    record: &mut DirectoryRecord,
) -> Result<(), StartError> {
    let failed = |source| DirectoryError::Io { path: directory.path().to_owned(), source };
    let Some(given) = other_list(start, record).map(ListHash::entries) else { return Ok(()) };
    let recorded = &record.past.list;
    let files = Listing::read(&**start.disk, directory.path()).map_err(failed)?;
    if !files.checkpoints.is_empty() {
        return Ok(());
    } else if !(recorded.iter().all(|entry| given.contains(entry))
        || files.logs.is_empty()
        || record.past.is_cleaned)
    {
        return Err(StartError::OtherMembers);
    }
    record.past.list = given;
    Ok(directory.write_record(record).map_err(failed)?)
}

/// Only logs a failure: nothing depends on the file yet, and the replica writes it again before anything does.
fn write_identity(directory: &Directory, record: &DirectoryRecord) {
    if let Err(error) = directory.write_record(record) {
        tracing::error!(%error, "the identity file cannot be written");
    }
}

fn random_directory_id(random: &mut dyn FnMut() -> u64) -> DirectoryId {
    loop {
        if let Some(directory) = DirectoryId::from_bytes(random_bytes(random)) {
            return directory;
        }
    }
}

fn random_bytes(random: &mut dyn FnMut() -> u64) -> [u8; 16] {
    (u128::from(random()) << 64 | u128::from(random())).to_le_bytes()
}
