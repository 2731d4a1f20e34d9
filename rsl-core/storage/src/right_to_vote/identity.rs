//! The identity file of a data directory. The replica reads the file at startup, and replaces it whenever it
//! has new information to store there [V7-25].

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::directory::Directory;
use crate::disk::{Disk, OpenMode, read_file};
use crate::format::{DirectoryRecord, IDENTITY_FILE, Identity, IdentityError, Lineage, Repair};
use crate::guard::LegacyBarrier;
use crate::repairs::read_repairs;
use crate::rewrite::publish;
use crate::types::{Node, SetId};
use crate::wire::checksum;

/// The maximum size of an identity file. Later layouts may be longer than the current one.
const MAX_IDENTITY_FILE: usize = 4096;
/// The temporary name under which a tool writes the identity file.
pub(crate) const SCRATCH: &str = "identity.tmp";

impl Directory {
    /// Replaces the identity file atomically: after a crash the file is the old or the new one.
    ///
    /// # Errors
    /// When the disk fails. The file may then be the old or the new one.
    #[cfg(test)]
    pub(crate) fn write_identity(&self, identity: &Identity) -> io::Result<()> {
        self.replace(IDENTITY_FILE, &identity.encode())
    }

    /// Like [`write_identity`](Self::write_identity), but writes all fields of the file.
    ///
    /// # Errors
    /// Like [`write_identity`](Self::write_identity).
    ///
    /// # Panics
    /// If `record` [breaks an invariant](DirectoryRecord::broken_invariant).
    pub fn write_record(&self, record: &DirectoryRecord) -> io::Result<()> {
        self.write_record_on(&*self.disk, record)
    }

    /// Like [`write_record`](Self::write_record), through a [view](Disk::without_waiting) of the disk.
    #[doc(hidden)]
    pub fn write_record_on(&self, disk: &dyn Disk, record: &DirectoryRecord) -> io::Result<()> {
        assert_eq!(record.broken_invariant(), None, "the identity file keeps its invariants");
        let write = || self.replace_on(disk, IDENTITY_FILE, &record.encode());
        // The guard file keeps legacy programs from starting. It is created before a record that needs it,
        // and removed only after such a record is replaced.
        if LegacyBarrier::in_record(record).is_some() {
            // A checkpoint must be able to finish while this write waits for another program.
            return self.guarded_without_lock(disk, write);
        }
        let previous = read_record(disk, self.path()).ok().flatten();
        let needed_guard = previous.as_ref().and_then(LegacyBarrier::in_record).is_some();
        write()?;
        if needed_guard {
            self.update_guard_on(disk)?;
        }
        Ok(())
    }
}

/// Reads the identity file. Returns `None` if the file is missing, or does not contain a directory id yet.
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) when the file is damaged.
pub fn read_identity(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Identity>> {
    read(disk, directory, |bytes| Identity::decode(bytes).map(Some))
}

/// Like [`read_identity`], but returns all fields of the file.
///
/// # Errors
/// Like [`read_identity`].
pub fn read_record(disk: &dyn Disk, directory: &Path) -> io::Result<Option<DirectoryRecord>> {
    read(disk, directory, |bytes| DirectoryRecord::decode(bytes).map(Some))
}

/// Reads the lineage of a directory: the identity of its set, and the earlier sets from which that set
/// descends. `None` if the set has no identity.
///
/// # Errors
/// Like [`read_identity`].
pub fn read_lineage(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Lineage>> {
    read(disk, directory, Lineage::decode)
}

/// A message for the operator if the replica of this directory has diverged from the majority, and has
/// stopped or is being repaired [V7-47].
#[must_use]
pub fn difference(disk: &dyn Disk, directory: &Path) -> Option<String> {
    if let Some(Repair::TakeState(source)) =
        read_repairs(disk, directory).ok().and_then(|repairs| repairs.pending)
    {
        return Some(format!(
            "its replica has given up its state, and does not have that of member {source} yet"
        ));
    }
    let record = read_record(disk, directory).ok()??;
    let (first, last) = record.differs?;
    let what = record.differs_in.difference();
    let section = record.differs_in.section();
    let place =
        if first == last { format!("decree {first}") } else { format!("the decrees {first} to {last}") };
    Some(format!("its replica has {what} than a majority, in {place}, and has stopped (see {section})"))
}

/// Writes the identity file for a new set. The directory must not be in use. This function needs neither the
/// directory's lock nor `Temp`.
pub(crate) fn write_lineage(disk: &Arc<dyn Disk>, directory: &Path, lineage: &Lineage) -> io::Result<()> {
    let scratch = directory.join(SCRATCH);
    match disk.remove(&scratch) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&scratch, OpenMode::Create)?;
    file.write_at(0, &lineage.encode()).and_then(|()| file.sync())?;
    drop(file);
    publish(disk, &scratch, &directory.join(IDENTITY_FILE))
}

/// Returns a checksum of `bytes` and the member ids. The order of `members` does not affect it.
pub(crate) fn checksum_of_ids(bytes: &[u8], members: &[Node]) -> u64 {
    let ids: BTreeSet<&[u8]> = members.iter().map(|node| node.id.as_bytes()).collect();
    let mut parts = Vec::from_iter(ids);
    parts.push(bytes);
    checksum(&parts.join(&0))
}

fn read<T>(
    disk: &dyn Disk,
    directory: &Path,
    decode: impl FnOnce(&Bytes) -> Result<Option<T>, IdentityError>,
) -> io::Result<Option<T>> {
    let bytes = match read_file(disk, &directory.join(IDENTITY_FILE), MAX_IDENTITY_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    match decode(&bytes.into()) {
        // A tool has written only the set's identity. The first start adds the directory's.
        Err(IdentityError::NoDirectory) => Ok(None),
        decoded => decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

/// The state of the identity file at startup. The replica and the tools determine it with the same function.
/// The `Display` text tells an operator the consequences and what to do.
#[derive(Debug)]
#[non_exhaustive]
pub enum IdentityAtStart {
    /// The file is missing. The replica creates an identity for the directory and learns the identity of the
    /// set from the other members.
    Absent,
    /// A tool has created the directory for the new set with this id. At startup, the replica adds its member
    /// id and a directory id to the file.
    NewSet(SetId),
    /// The identity file is valid, and is kept. The replica refuses to start if the file names another
    /// member, and warns if the file names another address.
    Kept(Identity),
    /// The identity file is damaged. It is treated as missing, because the replica can get the set's identity
    /// from the other members.
    Damaged(io::Error),
    /// The identity file cannot be read, so it is unknown which member owns the directory. Startup fails.
    Unreadable(io::Error),
}

impl IdentityAtStart {
    /// Examines the identity file of a directory without changing anything.
    #[must_use]
    pub fn read(disk: &dyn Disk, directory: &Path) -> IdentityAtStart {
        match read_record(disk, directory) {
            // The file is missing, or a tool has written only the set's identity.
            Ok(None) => match read_lineage(disk, directory) {
                Ok(Some(lineage)) => IdentityAtStart::NewSet(lineage.set),
                Ok(None) | Err(_) => IdentityAtStart::Absent,
            },
            Ok(Some(record)) => IdentityAtStart::Kept(record.identity),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => IdentityAtStart::Damaged(error),
            Err(error) => IdentityAtStart::Unreadable(error),
        }
    }
}

impl fmt::Display for IdentityAtStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityAtStart::Absent => f.write_str("there is no identity file: the next start writes one"),
            IdentityAtStart::NewSet(set) => {
                write!(f, "the directory begins the new set {set}, and no member has started on it yet")
            }
            IdentityAtStart::Kept(identity) => {
                write!(f, "the directory belongs to member {}", identity.member)
            }
            IdentityAtStart::Damaged(error) => write!(
                f,
                "the identity file is damaged ({error}): a replica that starts here writes a new one and learns the identity of the set \
                 from the other members; make sure that this directory is the member's own (see docs/RECOVERY.md#a-damaged-identity-file)"
            ),
            IdentityAtStart::Unreadable(error) => write!(
                f,
                "the identity file cannot be read ({error}): a replica does not start here; make it readable, or remove it if \
                 this directory is the member's own"
            ),
        }
    }
}
