//! The member directories that a restore fills. Their locks keep other restores out, and a mark keeps
//! replicas out until the restore is complete [HARD-70].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::create_directories;
use super::restore::{BackupError, failed};
use crate::directory::parent;
use crate::format::{
    FileName, IDENTITY_FILE, LEGACY_GUARD_FILE, LOCK_FILE, OWNER_FILE, PROMISE_FILE, REPAIRS_FILE,
    RESTORING_FILE, TEMP_DIRECTORY,
};
use crate::right_to_vote::identity::SCRATCH;
use crate::types::{Decree, SetId};
use crate::{
    DirLock, Disk, Listing, LockError, LockPlace, OpenMode, read_identity, read_lineage, read_promise,
};

/// A directory at the root of a volume, which a member directory may be.
const LOST_AND_FOUND: &str = "lost+found";
/// The entries that a directory may have, and still count as empty.
const IGNORED: [&str; 3] = [LOST_AND_FOUND, LOCK_FILE, OWNER_FILE];
/// The entries that a repeated restore leaves in place.
const KEPT: [&str; 5] = [LOST_AND_FOUND, RESTORING_FILE, TEMP_DIRECTORY, LOCK_FILE, OWNER_FILE];
/// The files that a restore writes beside its checkpoint and its log.
const SMALL_FILES: [&str; 5] = [IDENTITY_FILE, SCRATCH, PROMISE_FILE, REPAIRS_FILE, LEGACY_GUARD_FILE];

/// Why no replica starts on a directory that [has the mark](is_being_restored), and the cure.
pub const UNFINISHED_RESTORE: &str = "a restore into this directory has not finished: wait for it, or repeat it \
     if it has ended (see docs/RECOVERY.md#a-replica-does-not-start)";

/// Whether a restore has begun in `directory`, and has not finished.
///
/// # Errors
/// When the disk fails.
pub fn is_being_restored(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    match disk.open(&directory.join(RESTORING_FILE), OpenMode::Read) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The directories of one restore, which has their locks until this value is dropped. If the restore is
/// refused before it writes, the drop takes back the files that it has created.
pub struct RestoreTargets {
    pub(super) disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
    locks: Vec<Box<dyn DirLock>>,
    /// The marks, and the files of the locks, that a refusal takes back.
    new_marks: Vec<PathBuf>,
    new_lock_files: Vec<PathBuf>,
    /// Whether an earlier restore has left its mark in one of the directories.
    is_repeat: bool,
}

/// What a restore must know before it may overwrite a directory.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    /// The path of the backup.
    pub(super) backup: &'a Path,
    /// The last decree that the backup includes.
    pub(super) decree: Decree,
    /// The identity of the new set.
    pub(super) set: SetId,
}

impl RestoreTargets {
    /// Creates the missing directories among `paths`, locks all, and marks those that are empty. Call this
    /// before the backup is read, because the restore can be interrupted in that long step too.
    ///
    /// # Errors
    /// When another process uses one of the directories, or the disk fails.
    pub fn reserve(disk: &Arc<dyn Disk>, paths: Vec<PathBuf>) -> Result<RestoreTargets, BackupError> {
        let mut targets = RestoreTargets {
            disk: Arc::clone(disk),
            paths: paths.clone(),
            locks: Vec::new(),
            new_marks: Vec::new(),
            new_lock_files: Vec::new(),
            is_repeat: false,
        };
        for path in &paths {
            create_directories(&**disk, path).map_err(failed(path))?;
            targets.lock(path)?;
            let listing = Listing::read(&**disk, path).map_err(failed(path))?;
            targets.is_repeat |= listing.has(RESTORING_FILE);
            if names(&listing).all(|name| IGNORED.contains(&name)) {
                targets.new_marks.push(path.join(RESTORING_FILE));
                mark(&**disk, path).map_err(failed(path))?;
            }
        }
        Ok(targets)
    }

    fn lock(&mut self, path: &Path) -> Result<(), BackupError> {
        let before = Listing::read(&*self.disk, path).map_err(failed(path))?;
        let in_use = |holder| BackupError::InUse { path: path.to_owned(), holder };
        let lock = self.disk.lock(path).map_err(|error| match error {
            LockError::Held { .. } if !before.has(RESTORING_FILE) && before.history().next().is_some() => {
                BackupError::NotEmpty(path.to_owned())
            }
            LockError::Held { holder } => in_use(holder),
            LockError::Io(error) => failed(path)(error),
        })?;
        // A refused restore has just deleted the file of this lock, so a third one could take a new lock.
        if lock.place() != LockPlace::Held {
            return Err(in_use("another restore".to_owned()));
        }
        self.locks.push(lock);
        let new_names = [OWNER_FILE, LOCK_FILE].into_iter().filter(|name| !before.has(name));
        self.new_lock_files.extend(new_names.map(|name| path.join(name)));
        Ok(())
    }

    /// The directories.
    #[must_use]
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Calls `write` with the index and the path of each directory, once that holds no file of an earlier
    /// attempt. `write` must leave its files durable. No directory is written unless all can be.
    pub(super) fn fill(
        mut self,
        source: Source<'_>,
        mut write: impl FnMut(usize, &Path) -> Result<(), BackupError>,
    ) -> Result<SetId, BackupError> {
        let disk = &*self.disk;
        let mut unfinished = Vec::new();
        for (index, path) in self.paths.iter().enumerate() {
            let listing = Listing::read(disk, path).map_err(failed(path))?;
            if may_overwrite(disk, path, &listing, source).map_err(failed(path))? {
                unfinished.push((index, path, listing));
            } else if self.is_repeat && is_finished(disk, path, &listing, source.set) {
                // The removal of its mark may not be durable yet.
                disk.sync_dir(path).map_err(failed(path))?;
            } else {
                return Err(BackupError::NotEmpty(path.clone()));
            }
        }

        self.new_marks.clear();
        self.new_lock_files.clear();
        for (_, path, listing) in &unfinished {
            mark(disk, path).and_then(|()| clear(disk, path, listing)).map_err(failed(path))?;
        }
        for (index, path, _) in &unfinished {
            write(*index, path)?;
        }
        // The marks go together, so that a repeat with another cut still gives all members the same history.
        for (_, path, _) in &unfinished {
            remove_durably(disk, &path.join(RESTORING_FILE)).map_err(failed(path))?;
        }
        Ok(source.set)
    }
}

impl Drop for RestoreTargets {
    fn drop(&mut self) {
        for mark in &self.new_marks {
            // If the mark stays, the next restore accepts it.
            let _ = remove_durably(&*self.disk, mark);
        }
        // On Unix, a lock file must go while it is held, or it may be another process's by then. Windows
        // deletes it only when nobody holds it.
        let remove = |file: &PathBuf| self.disk.try_remove(file);
        self.new_lock_files
            .retain(|file| remove(file).is_err_and(|error| error.kind() != io::ErrorKind::NotFound));
        self.locks.clear();
        for file in &self.new_lock_files {
            let _ = remove(file);
        }
    }
}

fn names(listing: &Listing) -> impl Iterator<Item = &str> {
    listing.entries.iter().map(|entry| &*entry.name)
}

fn mark(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    match disk.open(&directory.join(RESTORING_FILE), OpenMode::Create) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => disk.sync_dir(directory),
    }
}

fn remove_durably(disk: &dyn Disk, file: &Path) -> io::Result<()> {
    disk.remove(file)?;
    disk.sync_dir(parent(file))
}

/// Whether the interrupted restore had already removed the mark from this one of its directories.
fn is_finished(disk: &dyn Disk, directory: &Path, listing: &Listing, set: SetId) -> bool {
    let is_of_set = matches!(read_lineage(disk, directory), Ok(Some(lineage)) if lineage.set == set);
    is_of_set && !listing.checkpoints.is_empty() && !listing.has(RESTORING_FILE)
}

/// Whether the directory holds only what an interrupted restore has left.
fn may_overwrite(
    disk: &dyn Disk,
    directory: &Path,
    listing: &Listing,
    source: Source<'_>,
) -> io::Result<bool> {
    let is_left_over = if listing.has(RESTORING_FILE) {
        has_only_files_of_a_restore(disk, directory, listing)?
    } else {
        is_left_over_without_mark(disk, directory, listing, source.decree)
    };
    Ok(is_left_over && !holds_backup(disk, listing, source.backup))
}

/// The mark alone does not prove this, because a program that does not know the mark may have run here.
fn has_only_files_of_a_restore(disk: &dyn Disk, directory: &Path, listing: &Listing) -> io::Result<bool> {
    let is_written_by_restore = |name: &str| match FileName::parse(name) {
        // Only a replica that starts without a checkpoint writes `0.log`.
        Some(FileName::Log(decree)) => decree != Decree::ZERO,
        // The identity is written before the checkpoint gets its name.
        Some(FileName::Checkpoint(_)) => listing.has(IDENTITY_FILE),
        None => {
            let unfinished = name.strip_suffix(".tmp").and_then(FileName::parse);
            matches!(unfinished, Some(FileName::Checkpoint(_))) || SMALL_FILES.contains(&name)
        }
    };
    if !names(listing).all(|name| KEPT.contains(&name) || is_written_by_restore(name)) {
        return Ok(false);
    }
    Ok(match (&listing.checkpoints[..], &listing.logs[..]) {
        ([] | [_], []) | ([], [_]) => true,
        // A replica can run on these two files. It must be one that has never had the right to vote.
        ([_], [_]) => read_promise(disk, directory)?.relearn.is_some(),
        _ => false,
    })
}

/// An interrupted restore in an old directory has no mark. It begins either with the set's identity or with
/// the temporary checkpoint, and ends when the checkpoint gets its name.
fn is_left_over_without_mark(disk: &dyn Disk, directory: &Path, listing: &Listing, decree: Decree) -> bool {
    let unfinished = format!("{}.tmp", FileName::Checkpoint(decree));
    if listing.has(&unfinished) {
        let log = FileName::Log(decree.next()).to_string();
        return names(listing).all(|name| {
            KEPT.contains(&name) || SMALL_FILES.contains(&name) || name == unfinished || name == log
        });
    }
    // The first start of a replica adds a directory id to the identity file.
    let lacks_directory_id = read_identity(disk, directory).is_ok_and(|identity| identity.is_none());
    lacks_directory_id
        && names(listing).all(|name| IGNORED.contains(&name) || [IDENTITY_FILE, SCRATCH].contains(&name))
}

/// Whether the backup itself is among the listed files. Two paths can lead to one directory, so this compares
/// the entries.
fn holds_backup(disk: &dyn Disk, listing: &Listing, backup: &Path) -> bool {
    names(listing).any(|name| backup.ends_with(name))
        && Listing::read(disk, parent(backup)).map_or(true, |beside| beside.entries == listing.entries)
}

/// Removes what an interrupted restore has left. The log goes first and the checkpoint second, so that
/// [`has_only_files_of_a_restore`] holds after each step.
fn clear(disk: &dyn Disk, directory: &Path, listing: &Listing) -> io::Result<()> {
    let others = names(listing).filter(|name| !KEPT.contains(name) && FileName::parse(name).is_none());
    for name in listing.history().chain(others.map(str::to_owned)) {
        remove_durably(disk, &directory.join(name))?;
    }
    Ok(())
}
