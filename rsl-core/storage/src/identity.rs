//! The identity file of a data directory. The start reads it; the replica replaces it whenever it learns more
//! [V7-25].

use std::fmt;
use std::io;
use std::path::Path;

use super::directory::Directory;
use super::disk::{Disk, read_file};
use crate::format::{IDENTITY_FILE, Identity};
use crate::types::{SetClaim, SetId};

/// The maximum size of an identity file. Later layouts may be longer than the current one.
const MAX_IDENTITY_FILE: usize = 4096;

impl Directory {
    /// Replaces the identity file atomically: after a crash the file is the old or the new one.
    ///
    /// # Errors
    /// When the disk fails. The file may then be the old or the new one.
    pub fn write_identity(&self, identity: &Identity) -> io::Result<()> {
        self.replace(IDENTITY_FILE, &identity.encode())
    }

    /// Assigns the directory to another replica set while no replica uses it. An operator needs this to rebuild a set
    /// from its surviving members: members that come back later are then recognized as strangers. `identity` is the
    /// current identity of the directory, and `at` is the time in seconds since 1970.
    ///
    /// # Errors
    /// Like [`write_identity`](Self::write_identity).
    pub fn assign_set(&self, identity: &Identity, set: SetId, at: u64) -> io::Result<Identity> {
        let claim = SetClaim { settled: Some(set), proposal: None };
        let identity = identity.claiming(claim, at);
        self.write_identity(&identity)?;
        Ok(identity)
    }
}

/// Reads the identity file. Returns `None` when the file is missing.
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) when the file is damaged.
pub fn read_identity(disk: &dyn Disk, directory: &Path) -> io::Result<Option<Identity>> {
    match read_file(disk, &directory.join(IDENTITY_FILE), MAX_IDENTITY_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(bytes) => Identity::decode(&bytes.into())
            .map(Some)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

/// What a replica's start concludes from the identity file. The replica and the tools that predict a start call the
/// same function. The text form tells an operator what follows and what to do.
#[derive(Debug)]
#[non_exhaustive]
pub enum IdentityAtStart {
    /// The file is missing. The start creates an identity for the directory and learns the identity of the set from
    /// the other members.
    Absent,
    /// The file is valid and stays. The start fails if it names another member, and warns if it names another
    /// address.
    Kept(Identity),
    /// The file is damaged and treated like a missing one, because the other members know the identity of the set.
    Damaged(io::Error),
    /// The file cannot be read, so the owner of the directory is unknown. The start fails.
    Unreadable(io::Error),
}

impl IdentityAtStart {
    /// Examines the identity file of a directory without changing anything.
    #[must_use]
    pub fn read(disk: &dyn Disk, directory: &Path) -> IdentityAtStart {
        match read_identity(disk, directory) {
            Ok(None) => IdentityAtStart::Absent,
            Ok(Some(identity)) => IdentityAtStart::Kept(identity),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => IdentityAtStart::Damaged(error),
            Err(error) => IdentityAtStart::Unreadable(error),
        }
    }
}

impl fmt::Display for IdentityAtStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityAtStart::Absent => f.write_str("there is no identity file: the next start writes one"),
            IdentityAtStart::Kept(identity) => {
                write!(f, "the directory belongs to member {}", identity.member)
            }
            IdentityAtStart::Damaged(error) => write!(
                f,
                "the identity file is damaged ({error}): the next start writes a new one and learns the identity of the set \
                 from the other members; make sure that this directory is the member's own"
            ),
            IdentityAtStart::Unreadable(error) => write!(
                f,
                "the identity file cannot be read ({error}): a replica does not start here; make it readable, or remove it if \
                 this directory is the member's own"
            ),
        }
    }
}
