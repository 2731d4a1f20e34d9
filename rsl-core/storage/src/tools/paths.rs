//! Where the tools may write: below the directory that they were given, and never over a file of a replica.

use std::path::{Path, PathBuf};

use crate::format::{
    FOUNDER_FILE, FileName, IDENTITY_FILE, LOCK_FILE, PAGE, RESTORING_FILE, TEMP_DIRECTORY, VOUCH_FILE,
};
use crate::types::MemberId;
use crate::{CheckpointReader, DirEntry, DirectoryError, Disk, data_directory};

/// The extensions of the files that a replica or a journal reads, writes or deletes in its directory.
const RESERVED_EXTENSIONS: [&str; 15] = [
    "codex",
    "copied",
    "dat",
    "journal",
    "lock",
    "log",
    "members",
    "new",
    "ours",
    "owner",
    "signed",
    "sock",
    "tmp",
    "txt",
    "unreachable",
];

/// Returns the path of the member directory that a tool creates under `into`. A tool rejects a member id such
/// as `../x`, although a replica uses such an id as a path, as the legacy library does.
///
/// # Errors
/// When the id does not name a directory under `into`.
pub fn member_directory(into: &Path, member: MemberId) -> Result<PathBuf, DirectoryError> {
    let parts = member.as_bytes().split(|byte| matches!(byte, b'/' | b'\\'));
    let names: Vec<&[u8]> = parts.filter(|name| !name.is_empty()).collect();
    // Reject every path component that consists only of dots and spaces, because Windows strips those
    // characters from the end of a name.
    let is_dots_and_spaces = |name: &&[u8]| name.iter().all(|byte| matches!(byte, b'.' | b' '));
    if names.is_empty() || names.iter().any(is_dots_and_spaces) {
        return Err(DirectoryError::MemberId(member));
    }
    let add_member_id = true;
    data_directory(into, member, add_member_id)
}

/// Returns whether writing to `path` could harm a replica. That is the case if the file belongs to a replica,
/// a journal or an application's store, or if replicas reserve its name. An earlier backup in the same
/// directory may be overwritten.
pub fn is_replica_file(disk: &dyn Disk, path: &Path) -> bool {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { return false };
    let name = name.to_string_lossy().to_lowercase();
    let is_reserved = name == VOUCH_FILE
        || name == FOUNDER_FILE
        || name == RESTORING_FILE
        || name.eq_ignore_ascii_case(TEMP_DIRECTORY)
        || name.rsplit_once('.').is_some_and(|(_, ending)| RESERVED_EXTENSIONS.contains(&ending));
    // A file exists there, and is not an earlier backup.
    let holds_other_file =
        || disk.open(path, crate::OpenMode::Read).is_ok() && CheckpointReader::open(disk, path).is_err();
    // The store of the member directory `X` is `X.store`.
    let is_store = |ancestor: &Path| {
        ancestor.extension().is_some_and(|ending| ending == "store")
            && has_replica(disk, &ancestor.with_extension(""))
    };

    if has_replica(disk, directory) {
        return is_reserved || holds_other_file();
    }
    let is_in_temp = directory.ends_with(TEMP_DIRECTORY)
        && directory.parent().is_some_and(|member| has_replica(disk, member));
    if is_in_temp {
        return true;
    }
    directory.ancestors().any(is_store) && holds_other_file()
}

/// Whether a replica or a journal has used this directory. A legacy replica leaves only logs and checkpoints.
fn has_replica(disk: &dyn Disk, directory: &Path) -> bool {
    let is_replica_sign = |entry: &DirEntry| {
        let is_log =
            matches!(FileName::parse(&entry.name), Some(FileName::Log(_))) && entry.size.is_multiple_of(PAGE);
        is_log || [LOCK_FILE, IDENTITY_FILE].contains(&&*entry.name)
    };
    disk.list(directory).is_ok_and(|entries| entries.iter().any(is_replica_sign))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    #[test]
    fn the_names_of_files_that_do_not_exist_yet_are_reserved() {
        let directory = Path::new("/data");
        let disk = MemDisk::with_directory(directory);
        disk.put(&directory.join(LOCK_FILE), b"");
        for name in ["7.log", "7.journal", "0123456789abcdef.members", "7.codex.unreachable"] {
            assert!(is_replica_file(&disk, &directory.join(name)), "{name}");
        }
        assert!(!is_replica_file(&disk, &directory.join("7.backup")));
    }
}
