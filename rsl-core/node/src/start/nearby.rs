//! Looks for the history of a member whose own directory is empty, because its id has changed or its files
//! were put one level too deep [V7-69].

use std::path::{Path, PathBuf};

use super::Start;
use crate::format::Identity;
use crate::storage::{IdentityAtStart, holds_history};
use crate::types::MemberId;

/// The maximum number of subdirectories that a starting replica examines in one directory. A process with
/// many sets may keep all their directories in one place.
const MAX_NEIGHBOURS: usize = 64;

/// A directory that probably has the history which the member directory `own` lacks.
pub(super) fn nearby_history(start: &Start<'_>, own: &Path) -> Option<PathBuf> {
    let has_history = |path: &Path| holds_history(&**start.disk, path).unwrap_or(false);
    if has_history(own) {
        return None;
    }
    let mut candidates = subdirectories(start, own);
    candidates.retain(|path| identity_in(start, path).is_none_or(|known| has_own_port(start, &known)));
    if start.add_member_id {
        for neighbour in subdirectories(start, start.working_dir).into_iter().filter(|path| path != own) {
            // A copy of the whole data directory may have landed inside that directory.
            let inner = neighbour.join(own.file_name().unwrap_or_default());
            if identity_in(start, &inner).is_some_and(|known| has_own_port(start, &known)) {
                candidates.push(inner);
            } else if is_of_former_id(start, &neighbour) {
                candidates.push(neighbour);
            }
        }
    }
    candidates.into_iter().find(|path| has_history(path))
}

fn subdirectories(start: &Start<'_>, directory: &Path) -> Vec<PathBuf> {
    let entries = start.disk.list(directory).unwrap_or_default().into_iter().filter(|entry| !entry.is_file);
    entries.take(MAX_NEIGHBOURS).map(|entry| directory.join(entry.name)).collect()
}

fn identity_in(start: &Start<'_>, directory: &Path) -> Option<Identity> {
    match IdentityAtStart::read(&**start.disk, directory) {
        IdentityAtStart::Kept(identity) => Some(identity),
        _ => None,
    }
}

/// Whether a directory was last used with this replica's packet port, and so not by another replica on the
/// same machine. A container's IP address changes, but one on loopback does not.
fn has_own_port(start: &Start<'_>, known: &Identity) -> bool {
    let own = start.node;
    let is_other_loopback = known.ip != own.ip && known.ip.is_loopback() && own.ip.is_loopback();
    known.rsl_port == own.rsl_port && !is_other_loopback
}

/// Whether `neighbour` belongs to another id, and could have been this replica's. That includes a listed id,
/// as when the members have got each other's volumes.
fn is_of_former_id(start: &Start<'_>, neighbour: &Path) -> bool {
    let is_listed = |member: MemberId| {
        member == start.node.id || start.members.is_some_and(|members| members.contains(member))
    };
    match identity_in(start, neighbour) {
        Some(known) => known.member != start.node.id && has_own_port(start, &known),
        // Without an identity file, the directory's name is its member id.
        None => {
            let name = neighbour.file_name().unwrap_or_default().to_string_lossy();
            name.parse().is_ok_and(|member| !is_listed(member))
        }
    }
}
