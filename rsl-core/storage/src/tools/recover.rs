//! `rsl recover` examines the surviving member directories of a set, and chooses one. From that one it
//! creates the directories of a new set.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::checks::{journal_problem, start_refusal_with_members};
use super::{Usable, member_directory};
use crate::format::{Identity, Lineage};
use crate::types::{CommandPosition, DirectoryId, Node, SetId};
use crate::{Directory, Disk, Preallocation, Survivor, difference, read_lineage, read_repairs};

/// Examines a directory. Returns the state that a replica would start with, or why it would not start.
///
/// # Errors
/// When the directory cannot be examined. The caller must not fall back to another directory, because this
/// one may hold the newest entries.
pub fn examine_survivor(
    disk: &Arc<dyn Disk>,
    path: &Path,
    usable: Usable<'_>,
) -> io::Result<Result<Survivor, String>> {
    if let Some(problem) = journal_problem(&**disk, path) {
        return Err(io::Error::other(problem));
    }
    if let Some(why) = difference(&**disk, path) {
        return Ok(Err(why));
    }
    // The files do not record whether the log was preallocated with zeroes, so check it first as an ordinary
    // log and then as a preallocated one.
    let no_zeroes = 0;
    if let Some(why) = start_refusal_with_members(disk, path, no_zeroes, usable)
        && start_refusal_with_members(disk, path, Preallocation::ZEROES, usable).is_some()
    {
        return Ok(Err(why));
    }
    Survivor::examine(disk, path, usable).map(Ok)
}

/// Why no member directory could be selected as the basis of the new set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoChoice {
    /// The directories belong to different sets, so their logs cannot be compared.
    #[error("the directories belong to different sets, {0} and {1}")]
    DifferentSets(SetId, SetId),
    /// No directory is usable.
    #[error("no directory can be used: restore a backup (see docs/RECOVERY.md#all-members-are-gone)")]
    NoSurvivor,
}

/// Chooses which of the surviving member directories the new set continues from.
///
/// # Errors
/// When `survivors` is empty, or the directories belong to different sets.
pub fn choose_survivor<'a>(disk: &dyn Disk, survivors: &'a [Survivor]) -> Result<&'a Survivor, NoChoice> {
    let set_of = |survivor: &Survivor| Some(read_lineage(disk, survivor.path()).ok().flatten()?.set);
    let sets: Vec<SetId> = survivors.iter().filter_map(set_of).collect();
    if let Some(other) = sets.iter().find(|set| **set != sets[0]) {
        return Err(NoChoice::DifferentSets(sets[0], *other));
    }
    Survivor::best(survivors).ok_or(NoChoice::NoSurvivor)
}

/// The parameters for creating a new set from a surviving directory.
#[derive(Clone, Copy, Debug)]
pub struct NewSet<'a> {
    /// The members of the new set.
    pub nodes: &'a [Node],
    /// An existing directory. Each member gets a subdirectory that is named after its id.
    pub into: &'a Path,
    /// An empty staging directory on the same volume as `into`. The caller removes it afterwards.
    pub stage: &'a Path,
    /// The time in seconds since 1970.
    pub now: u64,
}

impl NewSet<'_> {
    /// Makes the directories of all members, and then renames them into place. Returns the identity of the
    /// set, and the directories.
    ///
    /// # Errors
    /// When one of the directories exists, the disk or `random` fails, or a new directory fails verification.
    pub fn make(
        &self,
        disk: &Arc<dyn Disk>,
        from: &Survivor,
        random: &mut dyn FnMut() -> io::Result<[u8; 16]>,
    ) -> io::Result<(SetId, Vec<PathBuf>)> {
        let directories = self
            .nodes
            .iter()
            .map(|node| self.unused_directory(&**disk, node))
            .collect::<io::Result<Vec<_>>>()?;
        let set = SetId::from_bytes(random()?).ok_or(io::ErrorKind::Other)?;
        let parent = read_lineage(&**disk, from.path()).ok().flatten();
        // The new set shares the old set's history, and its skipped commands, up to this decree.
        let fork = from.start().accepted.decree();
        let lineage = parent.map_or(Lineage { set, forks: Vec::new() }, |parent| parent.fork(set, fork));
        let repairs = read_repairs(&**disk, from.path())?.before(CommandPosition::after(fork));

        // Build all directories in the staging area first, so that no incomplete one appears in `into`.
        let staged = |node: &Node| member_directory(self.stage, node.id).map_err(io::Error::other);
        for node in self.nodes {
            from.make_member(disk, &staged(node)?, self.nodes)?;
            let directory_id = DirectoryId::from_bytes(random()?).ok_or(io::ErrorKind::Other)?;
            let identity =
                Identity::new(directory_id, node.id, node.ip, node.rsl_port, node.effective_learn_port());
            let opened = Directory::open(Arc::clone(disk), &staged(node)?).map_err(io::Error::other)?;
            opened.write_repairs(&repairs)?;
            opened.write_record(&lineage.record(identity.claiming(identity.claim, self.now)))?;
        }
        for (node, directory) in self.nodes.iter().zip(&directories) {
            disk.rename(&staged(node)?, directory)?;
        }
        disk.sync_dir(self.into)?;
        Ok((set, directories))
    }

    fn unused_directory(&self, disk: &dyn Disk, node: &Node) -> io::Result<PathBuf> {
        let directory = member_directory(self.into, node.id).map_err(io::Error::other)?;
        match disk.list(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(directory),
            Ok(_) | Err(_) => {
                let kind = io::ErrorKind::AlreadyExists;
                Err(io::Error::new(kind, format!("{}: {kind}", directory.display())))
            }
        }
    }
}
