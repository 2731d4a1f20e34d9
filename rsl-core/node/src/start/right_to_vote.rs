//! The startup checks for the right to vote: which member owns this directory, and whether the given list of
//! members matches the recorded list [V7-25] [V7-54].
//!
//! A member that votes from another member's directory, or with a shorter list of members than before, could
//! break a promise or form a second majority. The *identity file* guards against both. Its contents, a
//! `DirectoryRecord`, name the directory's member and set, and hold the member's `past`: the configuration
//! and the list with which it has last voted. The *given* list is the one that the caller passes at startup.

use std::io;
use std::net::SocketAddrV4;

use crate::engine::Recovered;
use crate::format::{
    CheckpointHeader, DirectoryRecord, FileName, IDENTITY_FILE, Identity, Past, Progress, copy_mark,
};
use crate::start::{OtherMember, Start, StartError, random_bytes};
use crate::storage::{
    CheckpointReader, Directory, DirectoryError, IdentityAtStart, Listing, checkpoint_fingerprint,
    read_lineage, read_record,
};
use crate::types::{Configuration, Decree, DirectoryId, MemberId, MemberSet, Node};
use crate::wire::ListHash;

/// Updates the metadata files if they are outdated because another program or an operator has changed the
/// directory.
pub(crate) fn update_outdated_metadata(
    start: &Start<'_>,
    directory: &Directory,
) -> Result<(), DirectoryError> {
    let failed = |source| DirectoryError::Io { path: directory.path().to_owned(), source };
    if !start.has_identity {
        return Ok(());
    }
    for takeover in directory.take_over().map_err(failed)? {
        tracing::warn!("{takeover}");
    }
    Ok(())
}

/// Checks the identity file, or creates the first one. If the file is damaged, the directory gets a new id,
/// and the replica later adopts the set's identity from a majority of the members [V7-45].
///
/// # Errors
/// When the directory belongs to a member that is not in the given list, or cannot be examined.
pub(crate) fn open_identity(
    start: &Start<'_>,
    directory: &Directory,
    found: IdentityAtStart,
    random: &mut dyn FnMut() -> u64,
) -> Result<DirectoryRecord, StartError> {
    let node = start.node;
    let path = directory.path().join(IDENTITY_FILE);
    let disk = &**directory.disk();
    let failed = |source| DirectoryError::Io { path: path.clone(), source };
    // A tool that prepares a new set leaves a lineage: the set's identity, and where its history has forked.
    let mut lineage = None;
    let is_lost = matches!(found, IdentityAtStart::Damaged(_));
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

    let HistoryFiles { is_cleaned, newest_checkpoint } =
        examine_history(directory, known.as_ref(), node.id).map_err(failed)?;
    // The directory counts as empty if it belonged to another member, and a script has deleted that member's
    // history.
    let is_reused = is_cleaned && known.as_ref().is_some_and(|known| known.identity.member != node.id);
    if is_reused {
        directory.forget_history().map_err(failed)?;
    }
    let usable_record = if is_reused { None } else { known };

    let Some(mut record) = usable_record else {
        let identity = identity_of(node, random_directory_id(random));
        let mut record = match lineage {
            Some(lineage) => lineage.record(identity),
            None => identity.into(),
        };
        record.past.has_lost_identity = is_lost;
        mark_if_legacy(directory, &mut record).map_err(failed)?;
        write_identity(directory, &record);
        return Ok(record);
    };
    let owner = record.identity.member;
    if owner == node.id {
        update_own_record(node, directory, &mut record, is_cleaned);
        return Ok(record);
    }

    // The directory comes from another member. That is safe if an operator has made it for this one. It is
    // refused if the owner is a stranger. Otherwise it may be a deliberate copy of a peer's directory.
    let configuration = newest_checkpoint.and_then(|header| header.configuration);
    if configuration.is_some_and(|configuration| was_added_by_operator(node.id, &configuration, &record.past))
    {
        tracing::warn!("this directory comes from member {owner}, and an operator has given it to this one");
    } else if start.members.is_some_and(|members| !members.contains(owner)) {
        let other = OtherMember { path, found: owner, own: node.id };
        return Err(StartError::OtherMember(Box::new(other)));
    } else {
        tracing::warn!(
            "this directory comes from member {}, and lacks whatever this member has promised: the replica catches up with the \
             others before it votes. Unless you have copied it on purpose, check which volume is mounted \
             (see docs/RECOVERY.md#an-old-directory)",
            owner
        );
        // Mark the log as incomplete first, and replace the identity second. In the opposite order, a crash
        // in between would leave no sign that the directory came from another member.
        directory.disown().map_err(failed)?;
    }

    // The directory stays in its set, but gets a new id and forgets the former owner's generations.
    let Identity { claim, settled_at, .. } = record.identity;
    record.identity = identity_of(node, random_directory_id(random)).claiming(claim, settled_at);
    record.generation = 0;
    record.members = Vec::new();
    directory.write_record(&record).map_err(failed)?;
    Ok(record)
}

fn identity_of(node: &Node, directory: DirectoryId) -> Identity {
    Identity::new(directory, node.id, node.ip, node.rsl_port, node.effective_learn_port())
}

/// Makes a new record provisional if the directory has a log but no file of this library, because a legacy
/// program has then written that log. A provisional set identity can be replaced later, and is tied to the
/// newest checkpoint [V7-48].
fn mark_if_legacy(directory: &Directory, record: &mut DirectoryRecord) -> io::Result<()> {
    let disk = &**directory.disk();
    let files = Listing::read(disk, directory.path())?;
    let has_log = files.logs.iter().any(|log| files.size(FileName::Log(*log)) > 0);
    let had_identity_file = record.past.has_lost_identity || record.lineage().is_some();
    if !has_log || had_identity_file {
        return Ok(());
    }
    let has_progress_file = directory.progress()? != Progress::default();
    if !has_progress_file {
        record.is_provisional = true;
        record.checkpoint = checkpoint_fingerprint(disk, directory.path(), files.checkpoints.last().copied());
    }
    Ok(())
}

/// Whether `ChangeReplicaSet` has added the member `own` to an existing configuration. The member never voted
/// in that configuration, so it cannot have lost a promise.
fn was_added_by_operator(own: MemberId, configuration: &Configuration, past: &Past) -> bool {
    if configuration.number != past.voted_in || past.list.is_empty() {
        return false;
    }
    // `past.list` has a hash for each member with which the directory has voted.
    let nodes = configuration.members.nodes.iter().filter(|listed| listed.id == own).cloned().collect();
    let own_entries = ListHash::entries(&MemberSet { nodes, ..MemberSet::default() });
    own_entries.iter().any(|entry| !past.list.contains(entry))
}

/// Records a new address of the directory's own member, or that its history was deleted.
fn update_own_record(node: &Node, directory: &Directory, record: &mut DirectoryRecord, is_cleaned: bool) {
    let known = record.identity;
    let mut current = identity_of(node, known.directory);
    current.claim = known.claim;
    current.settled_at = known.settled_at;
    let has_moved = current != known;
    if has_moved {
        tracing::warn!(
            directory = %directory.path().display(),
            before = %SocketAddrV4::new(known.ip, known.rsl_port),
            now = %SocketAddrV4::new(node.ip, node.rsl_port),
            "the directory was last used at another address: if this is a copy, stop this replica; if the member has moved, \
             the configuration has to name its new address (see docs/RECOVERY.md#a-member-has-moved)"
        );
    }
    let was_cleaned = record.past.is_cleaned;
    // The mark lets the member leave its set, so it is needless without one.
    if is_cleaned && known.claim.settled.is_some() {
        record.past.is_cleaned = true;
    }
    if has_moved || record.past.is_cleaned != was_cleaned {
        record.identity = current;
        write_identity(directory, record);
    }
}

/// What the logs and checkpoints of a directory show.
struct HistoryFiles {
    /// An external script has deleted this member's logs and checkpoints, and may have replaced them with
    /// another member's checkpoint [V7-55].
    is_cleaned: bool,
    newest_checkpoint: Option<CheckpointHeader>,
}

fn examine_history(
    directory: &Directory,
    known: Option<&DirectoryRecord>,
    own: MemberId,
) -> io::Result<HistoryFiles> {
    let disk = &**directory.disk();
    let files = Listing::read(disk, directory.path())?;
    let header = |decree: &Decree| {
        let reader = CheckpointReader::open(disk, &directory.file(FileName::Checkpoint(*decree))).ok()?;
        Some(reader.header().clone())
    };
    let owner = known.map_or(own, |known| known.identity.member);
    // A checkpoint written by another member suggests that a script has copied it here. This holds only if a
    // replica has already run in this directory, because a freshly restored backup contains such a checkpoint
    // too.
    let has_run = known.is_some_and(|known| known.past.voted_in > 0)
        || directory.progress().is_ok_and(|progress| progress.chosen > Decree::ZERO);
    let is_copied_by_script = |decree: &Decree| {
        has_run
            && !files.history().any(|name| name == copy_mark(*decree))
            && header(decree).is_some_and(|header| header.member != owner)
    };
    // A directory with neither logs nor checkpoints counts as cleaned too.
    Ok(HistoryFiles {
        is_cleaned: files.logs.is_empty() && files.checkpoints.iter().all(is_copied_by_script),
        newest_checkpoint: files.checkpoints.last().and_then(header),
    })
}

/// The result of comparing the member list given at startup with the list recorded for the first
/// configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GivenList {
    /// The given list equals the recorded list, extends it, or is not used.
    Fits,
    /// The given list adds members to a set with one member.
    GrowsSoleMember,
    /// The given list conflicts with the recorded list: it omits a member, or it differs in any way while a
    /// checkpoint exists. The replica uses the checkpoint's members if it can load a checkpoint. Otherwise it
    /// starts only to discover a later configuration, to which the given list may belong.
    Other,
}

/// Compares the list of members that the caller passes at startup with the list stored in the directory. The
/// caller's list is used until the first checkpoint. It may only grow, because dropping a member could allow
/// a second majority. A longer list is stored before it is used [V7-54].
pub(crate) fn check_list(
    start: &Start<'_>,
    directory: &Directory,
    record: &mut DirectoryRecord,
) -> Result<GivenList, StartError> {
    let failed = |source| DirectoryError::Io { path: directory.path().to_owned(), source };
    // After a change of the members, the list comes from the log and the checkpoints.
    let given = if record.past.voted_in <= 1 { start.members } else { None };
    let recorded = &record.past.list;
    let Some(given) = given.map(ListHash::entries) else { return Ok(GivenList::Fits) };
    if recorded.is_empty() || given == *recorded {
        return Ok(GivenList::Fits);
    }

    let files = Listing::read(&**start.disk, directory.path()).map_err(failed)?;
    let has_grown = recorded.iter().all(|entry| given.contains(entry));
    // Versions 1 and 2 can change their members only by a restart with another list. That list is stored too,
    // because the first start with version 3 is compared with it.
    let may_differ = record.past.is_cleaned || !start.version.has_configuration();
    if !files.checkpoints.is_empty() {
        return Ok(if may_differ { GivenList::Fits } else { GivenList::Other });
    }
    let may_replace_list = has_grown || files.logs.is_empty() || may_differ;
    if !may_replace_list {
        return Ok(GivenList::Other);
    }
    if has_grown && recorded.len() == 1 && start.version.has_configuration() {
        // `found_longer_list` stores this list, after the log has been read.
        return Ok(GivenList::GrowsSoleMember);
    }
    record.past.list = given;
    directory.write_record(record).map_err(failed)?;
    Ok(GivenList::Fits)
}

/// Handles a one-member set that restarts with a longer member list. If the member's log is complete, the
/// member founds the larger set.
///
/// The added members may start from that log even if they are a majority, because the sole member has the
/// whole history and has never voted with the longer list. A single write persists both the list and the
/// founding, because startup may be interrupted [V7-54].
pub(crate) fn found_longer_list(
    given: &MemberSet,
    directory: &Directory,
    record: &mut DirectoryRecord,
    recovered: &Recovered,
) -> Result<(), DirectoryError> {
    record.past.list = ListHash::entries(given);
    let is_log_complete = recovered.relearn.is_none();
    if is_log_complete && recovered.voting_configuration.number == 1 {
        record.past.voted_in = 0;
        record.past.found(recovered.accepted.position());
    }
    directory
        .write_record(record)
        .map_err(|source| DirectoryError::Io { path: directory.path().to_owned(), source })
}

/// Writes the identity file. A failure is only logged, because the replica writes the file again before it
/// relies on the contents.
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

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::path::Path;
    use std::sync::Arc;

    use rsl_core_storage::{MemDisk, Retention};

    use super::*;
    use crate::files::{FileSettings, StoppedTimer};
    use crate::types::{Node, ProtocolVersion};

    /// The members from 1 to `count`.
    fn members(count: u8) -> MemberSet {
        let node = |number: u8| Node {
            id: MemberId::from_number(number.into()),
            ip: Ipv4Addr::new(10, 0, 0, number),
            rsl_port: 4000,
            learn_port: 0,
            app_port: 0,
            host_name: "host".into(),
        };
        MemberSet { nodes: (1..=count).map(node).collect(), ..MemberSet::default() }
    }

    fn directory_with_log() -> (MemDisk, Directory) {
        let path = Path::new("/data");
        let disk = MemDisk::with_directory(path);
        let directory = Directory::open(Arc::new(disk.clone()), path).unwrap();
        disk.put(&directory.file(FileName::Log(Decree::ZERO)), b"votes");
        (disk, directory)
    }

    /// Runs the checks for a start of member 1 with this list.
    fn open(directory: &Directory, members: &MemberSet) -> (DirectoryRecord, GivenList) {
        let node = &members.nodes[0];
        let start = Start {
            disk: directory.disk(),
            working_dir: directory.path(),
            add_member_id: false,
            journal: None,
            node,
            version: ProtocolVersion::V6,
            members: Some(members),
            repair_damage: false,
            zeroes_ahead: 0,
            has_identity: true,
            restore: None,
            is_restart: false,
            files: FileSettings {
                retention: Retention::default(),
                member: node.id,
                max_header: 0,
                alert_size: 0,
                alert_space: 0,
                checkpoint_rate: 0,
                reserve: 0,
            },
            timer: Arc::new(StoppedTimer),
        };
        let found = IdentityAtStart::read(&**start.disk, directory.path());
        let mut record = open_identity(&start, directory, found, &mut || 7).unwrap();
        let list = check_list(&start, directory, &mut record).unwrap();
        (record, list)
    }

    /// Otherwise the directory would pass for one that never had an identity, and could take the log of
    /// another set [V7-45].
    #[test]
    fn a_damaged_identity_file_is_remembered_across_restarts() {
        let (disk, directory) = directory_with_log();
        let has_lost_identity = || open(&directory, &members(3)).0.past.has_lost_identity;
        assert!(!has_lost_identity(), "a legacy directory has no identity file");
        disk.put(&directory.path().join(IDENTITY_FILE), b"damaged");
        assert!(has_lost_identity());
        assert!(has_lost_identity(), "the new file records the loss");
    }

    /// A shorter list could give the set a second majority [V7-54].
    #[test]
    fn the_list_of_a_member_that_has_voted_may_only_grow() {
        let (_, directory) = directory_with_log();
        let (mut record, _) = open(&directory, &members(3));
        record.past.voted_in = 1;
        record.past.list = ListHash::entries(&members(3));
        directory.write_record(&record).unwrap();
        let restarts = [1, 3, 4, 3].map(|count| open(&directory, &members(count)).1);
        assert_eq!(restarts, [GivenList::Other, GivenList::Fits, GivenList::Fits, GivenList::Other]);
    }
}
