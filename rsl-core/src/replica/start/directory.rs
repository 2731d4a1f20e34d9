//! Opens the data directory of a start, with its journal and its identity.

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use super::errors::{OtherMember, StartError};
use crate::format::{IDENTITY_FILE, Identity};
use crate::replica::commit::{Device, FileDevice, JournalDevice};
use crate::replica::files::write_identity;
use crate::runtime::{OpenJournal, random};
use crate::settings::Setup;
use crate::storage::{
    Directory, DirectoryError, EarlierRuns, IdentityAtStart, JOURNAL_SIZE, LockError, LogWriter,
    data_directory, give_up_damaged_journal,
};
use crate::types::DirectoryId;

/// Deletes old checkpoints if the disk is too full for the small files and the journal of a start.
pub(crate) fn make_room_to_start(setup: &Setup) {
    let config = &setup.config;
    if let Ok(path) = data_directory(config.working_dir(), setup.node.id, config.member_id_in_working_dir()) {
        let journal = config.journal.as_ref().and_then(|journal| setup.disk().free_space(journal).ok());
        // The same free space is taken for the same volume.
        let is_shared = journal.is_some() && journal == setup.disk().free_space(&path).ok();
        Directory::make_room_to_start(
            setup.disk(),
            &path,
            (1 << 20) + if is_shared { JOURNAL_SIZE } else { 0 },
        );
    }
}

/// The journal of the replica alone, or that of its runtime, if the setup names one.
pub(crate) fn open_journal(setup: &Setup) -> Result<Option<Arc<OpenJournal>>, DirectoryError> {
    let (config, own) = (&setup.config, setup.own_journal.as_ref());
    let Some(path) = own.map(|(_, path)| path).or(config.journal.as_ref()) else { return Ok(None) };
    // The journal may be in there.
    let working = config.working_dir();
    setup
        .disk()
        .create_dir(working)
        .map_err(|source| DirectoryError::Io { path: working.to_owned(), source })?;
    let opened = match own {
        Some((disk, _)) => {
            OpenJournal::open(&disk.0, path, config.repair_damage, None, &setup.runtime.0.transfers)
        }
        None => setup.runtime.journal(setup.disk(), path, config.repair_damage),
    };
    let source = |error| match error {
        LockError::Io(source) => source,
        held => io::Error::new(io::ErrorKind::ResourceBusy, held),
    };
    opened.map(Some).map_err(|error| DirectoryError::Journal { path: path.clone(), source: source(error) })
}

/// Opens the data directory, with the records of its journal. If that is damaged and the setup allows repairs, the replica learns
/// them from the other members instead.
pub(crate) fn open_directory(
    setup: &Setup,
    mut earlier: Option<&mut EarlierRuns>,
) -> Result<Directory, DirectoryError> {
    let (disk, id) = (setup.disk(), setup.node.id);
    let (working, add_member_id) = (setup.config.working_dir(), setup.config.member_id_in_working_dir());
    let mut open =
        || Directory::open_after(Arc::clone(disk), working, id, add_member_id, earlier.as_deref_mut());
    let error = match open() {
        Ok(directory) => return Ok(directory),
        Err(error) => error,
    };
    let is_damage = matches!(&error, DirectoryError::Io { source, .. } | DirectoryError::Journal { source, .. } if source.kind() == io::ErrorKind::InvalidData);
    let path = data_directory(working, id, add_member_id)?;
    if !(is_damage
        && setup.config.repair_damage
        && give_up_damaged_journal(disk, &path, setup.members.as_ref())?)
    {
        return Err(error);
    }
    tracing::error!(alert = true, %error, "the replica starts without its journal, and learns before it votes");
    open()
}

/// What makes the records of this run durable. A journal is noted in the directory first.
pub(crate) fn choose_device(
    journal: Option<Arc<OpenJournal>>,
    directory: &Directory,
    log: &mut LogWriter,
) -> Result<Box<dyn Device>, DirectoryError> {
    let Some(journal) = journal else { return Ok(Box::new(FileDevice)) };
    let marked =
        journal.mark(directory.path()).and_then(|mark| directory.use_journal(&mark).map(|()| mark.key));
    let key =
        marked.map_err(|source| DirectoryError::Journal { path: directory.path().to_owned(), source })?;
    log.without_zeroes();
    Ok(Box::new(JournalDevice { journal, key }))
}

/// Reads the identity file, or creates the first one. A damaged file counts as missing: the directory gets a new
/// identity, and the other members supply the identity of the set, because they all took part in the agreement on it.
///
/// # Errors
/// When the directory belongs to another member, or cannot be examined.
pub(crate) fn open_identity(setup: &Setup, directory: &Directory) -> Result<Identity, StartError> {
    let node = &setup.node;
    let path = directory.path().join(IDENTITY_FILE);
    let known = match IdentityAtStart::read(&**directory.disk(), directory.path()) {
        IdentityAtStart::Absent => None,
        IdentityAtStart::Kept(known) => Some(known),
        damaged @ IdentityAtStart::Damaged(_) => {
            tracing::warn!(path = %path.display(), "{damaged}");
            None
        }
        unreadable => {
            let source = io::Error::other(unreadable.to_string());
            return Err(DirectoryError::Io { path, source }.into());
        }
    };
    let current =
        |directory| Identity::new(directory, node.id, node.ip, node.rsl_port, node.effective_learn_port());
    let Some(known) = known else {
        let file = current(draw());
        write_identity(directory, &file);
        return Ok(file);
    };
    if known.member != node.id {
        let other = OtherMember { path, found: known.member, own: node.id };
        return Err(StartError::OtherMember(Box::new(other)));
    }
    let mut file = current(known.directory);
    (file.claim, file.settled_at) = (known.claim, known.settled_at);
    if file != known {
        tracing::warn!(
            directory = %directory.path().display(),
            before = %SocketAddrV4::new(known.ip, known.rsl_port),
            now = %SocketAddrV4::new(node.ip, node.rsl_port),
            "the directory was last used at another address: if this is a copy, stop this replica; if the member has moved, \
             the configuration has to name its new address"
        );
        write_identity(directory, &file);
    }
    Ok(file)
}

fn draw() -> DirectoryId {
    loop {
        let number = u128::from(random()) << 64 | u128::from(random());
        if let Some(directory) = DirectoryId::from_bytes(number.to_be_bytes()) {
            return directory;
        }
    }
}
