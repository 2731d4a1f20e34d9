//! The data directory of a replica: its path, lock, small files and listing [STOR-1] [STOR-2].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::disk::{DirEntry, DirLock, Disk, DiskFile, LockError, OpenMode, read_file};
use super::guard;
use super::journal::{self, EarlierRuns};
use crate::format::{
    DEFUNCT_FILE, EXECUTION_FILE, FileName, JOURNAL_FILE, JournalMark, PROGRESS_FILE, PROMISE_FILE, Promise,
    PromiseError, REPAIRS_FILE, TEMP_DIRECTORY, VOUCH_FILE, copy_mark, decode_defunct, encode_defunct,
    is_foreign, parse_copy_mark,
};
use crate::types::{Ballot, Decree, MemberId, Position};

/// The maximum size of a promise file.
const MAX_PROMISE_FILE: usize = 4096;

/// The files that record what data a directory may have lost, and whether an operator has vouched for it.
pub(super) const LOSS_FILES: [&str; 3] = [PROGRESS_FILE, VOUCH_FILE, PROMISE_FILE];

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// The member id cannot be part of a path [HARD-62].
    #[error("member id {0} cannot be the name of a directory")]
    MemberId(MemberId),
    /// Another replica uses the directory [DEC-26].
    #[error(transparent)]
    Lock(#[from] LockError),
    /// Creating or reading the path failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path on which the operation failed.
        path: PathBuf,
        /// The error that the operating system reported.
        source: io::Error,
    },
    /// The journal cannot be opened, or its records cannot be written to the logs.
    #[error("cannot use the journal: {}: {source}. {}", path.display(), journal_advice(source))]
    Journal {
        /// The journal, or the data directory that needs it.
        path: PathBuf,
        /// The operating system's error, or a description of the damage.
        source: io::Error,
    },
}

/// Returns advice for the operator on how to fix a journal error.
fn journal_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "Free space on that volume, and start again"
        }
        io::ErrorKind::ResourceBusy => "Stop that process, or give each process a journal of its own",
        io::ErrorKind::InvalidData => {
            "With repair_damage the replica fetches the lost entries from the other members (see docs/RECOVERY.md#a-damaged-journal)"
        }
        _ => {
            "Check that the journal's volume is mounted and that its directory is writable. If it is lost, see \
             docs/RECOVERY.md#a-damaged-journal"
        }
    }
}

/// The data directory of a member: `working`, or its subdirectory with the member's id as its name [STOR-1].
/// The path is used literally [HARD-59]. Slashes and backslashes in the id separate path components, as in
/// the legacy library.
///
/// # Errors
/// When the member id cannot be part of a path [HARD-62].
pub fn data_directory(
    working: &Path,
    member: MemberId,
    add_member_id: bool,
) -> Result<PathBuf, DirectoryError> {
    if !add_member_id {
        return Ok(working.to_owned());
    }
    let id = member.as_bytes();
    // Refuse a colon on Windows, where it would make the id a separate path instead of a subdirectory, as in
    // `C:x`.
    let is_refused = |byte: &u8| byte.is_ascii_control() || cfg!(windows) && *byte == b':';
    if id.is_empty() || id.iter().any(is_refused) {
        return Err(DirectoryError::MemberId(member));
    }
    let mut path = working.to_owned();
    for name in id.split(|byte| matches!(byte, b'/' | b'\\')).filter(|name| !name.is_empty()) {
        #[cfg(unix)]
        path.push(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(name));
        #[cfg(not(unix))]
        path.push(std::str::from_utf8(name).map_err(|_| DirectoryError::MemberId(member))?);
    }
    Ok(path)
}

/// Creates a directory unless it exists. Its parent must exist.
fn create_leaf(disk: &dyn Disk, path: &Path) -> Result<(), DirectoryError> {
    disk.create_dir(path).map_err(|source| DirectoryError::Io { path: path.to_owned(), source })
}

/// Returns a function that adds `path` to an I/O error.
fn failed(path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    move |source| DirectoryError::Io { path: path.to_owned(), source }
}

/// The directory that contains a path.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Syncs the parent of a directory, because the directory may be new and its name not durable.
pub(super) fn sync_name(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.sync_dir(parent(path)) {
        // If this process may not read the parent directory, it did not create the directory. Whoever did has
        // synced the parent long ago, so the error can be ignored.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

/// A data directory in use. Opening it creates missing directories, takes the lock and empties `Temp`.
pub struct Directory {
    pub(super) disk: Arc<dyn Disk>,
    /// The disk that the directory was opened with. It is kept only if the field `disk` is
    /// [pinned](Disk::hold) to the open directory. This disk resolves the path on every call, so it may reach
    /// a different directory than the pinned one.
    pub(super) by_path: Option<Arc<dyn Disk>>,
    path: PathBuf,
    temp: PathBuf,
    next_temp: AtomicU64,
    /// Serializes changes to the promise file, to the guard file that keeps legacy programs from starting,
    /// and to the files that make the guard necessary. Several threads make such changes. It holds the number
    /// of changes that need the guard file, and are running without this lock.
    change_lock: Mutex<usize>,
    /// Whether the directory contained neither a log nor a checkpoint when it was opened.
    is_new: bool,
    pub(super) lock: Mutex<Option<Box<dyn DirLock>>>,
    /// The contents that `journal.dat` must have, while the replica uses a journal.
    pub(super) journal: Mutex<Option<JournalMark>>,
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Directory").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Directory {
    /// Opens the data directory of a member [STOR-1]. Creates `working` and the member's subdirectory if they
    /// are missing; the parent of `working` must exist [STOR-2].
    /// `earlier` holds the journal's contents, if the caller has already read them.
    ///
    /// # Errors
    /// Like [`open`](Self::open), and when the member id cannot be part of a path [HARD-62].
    pub fn open_after(
        disk: Arc<dyn Disk>,
        working: &Path,
        member: MemberId,
        add_member_id: bool,
        earlier: Option<&mut EarlierRuns>,
    ) -> Result<Directory, DirectoryError> {
        let path = data_directory(working, member, add_member_id)?;
        create_leaf(&*disk, working)?;
        let directory = Directory::open_and_recover(Arc::clone(&disk), &path, earlier)?;
        // `working` may be new too, and `open_and_recover` has synced only the name of its subdirectory.
        if directory.is_new && add_member_id {
            sync_name(&*disk, working)
                .map_err(|source| DirectoryError::Io { path: parent(working).to_owned(), source })?;
        }
        Ok(directory)
    }

    /// Opens `path`: creates it and its `Temp` subdirectory if they are missing, takes the lock, and deletes
    /// the files in `Temp` [STOR-2] [STOR-3]. If the replica used a [`Journal`](super::Journal) when it last
    /// ran, the entries that only the journal contains are written to the log. The guard file, which keeps
    /// legacy programs from starting, is created or removed as needed.
    ///
    /// # Errors
    /// When another replica uses the directory, the disk fails, or the journal cannot be read.
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Directory, DirectoryError> {
        Directory::open_and_recover(disk, path, None)
    }

    fn open_and_recover(
        disk: Arc<dyn Disk>,
        path: &Path,
        earlier: Option<&mut EarlierRuns>,
    ) -> Result<Directory, DirectoryError> {
        let mut directory = Directory::lock(disk, path)?;
        let disk = &*directory.disk;
        // First update the guard file, which keeps legacy programs from starting. It must be correct even if
        // the next step fails because the journal is unreadable.
        guard::update(disk, path).map_err(failed(path))?;
        journal::recover(disk, path, earlier)
            .map_err(|source| DirectoryError::Journal { path: path.to_owned(), source })?;
        // Without logs and checkpoints, the directory's name may not be durable: it is new, or its creator
        // crashed before syncing it.
        let listing = Listing::read(disk, path).map_err(failed(path))?;
        directory.is_new = listing.logs.is_empty() && listing.checkpoints.is_empty();
        if directory.is_new {
            sync_name(disk, path).map_err(failed(parent(path)))?;
        }
        Ok(directory)
    }

    /// Locks the directory and prepares its `Temp` subdirectory. It does not replay the journal, so the logs
    /// may still lack entries.
    pub(super) fn lock(disk: Arc<dyn Disk>, path: &Path) -> Result<Directory, DirectoryError> {
        create_leaf(&*disk, path)?;
        let lock = disk.lock(path)?;
        let (disk, by_path) = match disk.hold(path) {
            Some(held) => (held, Some(disk)),
            None => (disk, None),
        };
        Ok(Directory { lock: Mutex::new(Some(lock)), by_path, ..Directory::locked_by_caller(disk, path)? })
    }

    /// Like [`lock`](Self::lock), for a tool that has the lock already.
    pub(super) fn locked_by_caller(disk: Arc<dyn Disk>, path: &Path) -> Result<Directory, DirectoryError> {
        let temp = path.join(TEMP_DIRECTORY);
        create_leaf(&*disk, &temp)?;
        for entry in disk.list(&temp).map_err(failed(&temp))? {
            // Keep a partly copied checkpoint, whose transfer can be resumed.
            let is_kept = super::partial_copy::source_in(&entry.name).is_some();
            if entry.is_file && !is_kept {
                let file = temp.join(&entry.name);
                match disk.try_remove(&file) {
                    // New files get other names, and the next start deletes this one.
                    Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                    removed => removed.map_err(failed(&file))?,
                }
            }
        }
        Ok(Directory {
            disk,
            by_path: None,
            path: path.to_owned(),
            temp,
            next_temp: AtomicU64::new(1),
            change_lock: Mutex::new(0),
            is_new: false,
            lock: Mutex::default(),
            journal: Mutex::default(),
        })
    }

    pub(super) fn lock_changes(&self) -> MutexGuard<'_, usize> {
        self.change_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes the files that record a data loss. This prepares the directory for the first member of a new
    /// set.
    pub(super) fn forget_loss(&self) -> io::Result<()> {
        self.remove_files(&LOSS_FILES)
    }

    /// Deletes the files that describe the directory's log: how far it had reached (`progress.dat`), how far
    /// it was executed (`execution.txt`), and what operators have ordered for it (`vouched`, `repairs.dat`).
    /// Call this when the directory no longer holds that log. The member's log still counts as possibly
    /// incomplete, as in any empty directory.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_history(&self) -> io::Result<()> {
        let all_lost = Promise { promised: Ballot::EMPTY, relearn: Some(Promise::all_lost(0)) };
        self.guarded(|| self.replace(PROMISE_FILE, &all_lost.encode()))?;
        self.remove_files(&[PROGRESS_FILE, VOUCH_FILE, REPAIRS_FILE, EXECUTION_FILE])
    }

    /// Durably deletes those of the files that exist, and updates the guard file.
    fn remove_files(&self, names: &[&str]) -> io::Result<()> {
        for name in names {
            match self.disk.remove(&self.path.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        self.disk.sync_dir(&self.path)?;
        self.update_guard()
    }

    /// The free disk space for files in this directory, in bytes.
    ///
    /// # Errors
    /// When the file system does not report it.
    pub fn free_space(&self) -> io::Result<u64> {
        self.disk.free_space(&self.path)
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The disk that holds the directory.
    #[must_use]
    pub const fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// The path of a log or checkpoint.
    #[must_use]
    pub fn file(&self, name: FileName) -> PathBuf {
        self.path.join(name.to_string())
    }

    /// Creates a file in `Temp` and opens it for writing.
    pub(super) fn new_temp(&self) -> io::Result<(PathBuf, Arc<dyn DiskFile>)> {
        let mut has_created_temp = false;
        loop {
            let number = self.next_temp.fetch_add(1, Ordering::Relaxed);
            let path = self.temp.join(format!("Cod{number:X}.tmp"));
            match self.disk.open(&path, OpenMode::Create) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                // Somebody has deleted `Temp` while the replica runs.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !has_created_temp => {
                    self.disk.create_dir(&self.temp)?;
                    has_created_temp = true;
                }
                result => return result.map(|file| (path, file)),
            }
        }
    }

    /// Stores in `defunct.txt` the number of the newest configuration that is known to be
    /// obsolete [STOR-7] [HARD-51] [HARD-52].
    ///
    /// # Errors
    /// When the disk fails. Then the file keeps the old number.
    pub fn write_defunct(&self, number: u32) -> io::Result<()> {
        self.replace(DEFUNCT_FILE, &encode_defunct(number))
    }

    /// Stores a promise that no log or checkpoint contains [HARD-41]. Never lowers the stored promise.
    ///
    /// # Errors
    /// When the disk fails or the file is damaged. Then the file stays unchanged.
    pub(crate) fn remember(&self, promise: Promise) -> io::Result<()> {
        let _changing = self.lock_changes();
        let stored = read_promise(&*self.disk, &self.path)?;
        let merged = stored.merge(promise);
        if merged.relearn.is_some() {
            guard::raise(&*self.disk, &self.path)?;
        }
        if merged == stored {
            // An earlier process may have renamed the file without a sync [HARD-63].
            return self.disk.sync_dir(&self.path);
        }
        self.replace(PROMISE_FILE, &merged.encode())
    }

    /// Records in the promise file that this replica must learn everything again before it votes. `None`
    /// clears that requirement. The value comes from
    /// [`Engine::return_mark`](crate::engine::Engine::return_mark).
    ///
    /// # Errors
    /// Like [`remember`](Self::remember).
    pub fn keep_return_mark(&self, mark: Option<Position>) -> io::Result<()> {
        if let Some(mark) = mark {
            return self.remember(Promise { promised: Ballot::EMPTY, relearn: Some(mark) });
        }
        self.clear_relearn_if(is_total_loss)
    }

    /// Records in the promise file that the replica has fetched its missing votes. Call this once those votes
    /// are durable in the log.
    ///
    /// # Errors
    /// Like [`remember`](Self::remember).
    pub fn finish_relearning(&self) -> io::Result<()> {
        self.clear_relearn_if(|relearn| !is_total_loss(relearn))
    }

    /// Clears `relearn` in the promise file if `should_clear` accepts its value.
    fn clear_relearn_if(&self, should_clear: impl FnOnce(Position) -> bool) -> io::Result<()> {
        let changing = self.lock_changes();
        let stored = read_promise(&*self.disk, &self.path)?;
        if !stored.relearn.is_some_and(should_clear) {
            return Ok(());
        }
        let cleared = Promise { relearn: None, ..stored };
        if cleared == Promise::default() {
            self.disk.remove(&self.path.join(PROMISE_FILE))?;
            self.disk.sync_dir(&self.path)?;
        } else {
            self.replace(PROMISE_FILE, &cleared.encode())?;
        }
        drop(changing);
        self.update_guard()
    }

    /// Stores in the directory which journal the log uses from now on. Call this before the first log record
    /// is written.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn use_journal(&self, mark: &JournalMark) -> io::Result<()> {
        self.guarded(|| self.replace(JOURNAL_FILE, &mark.encode()))?;
        *self.journal.lock().unwrap_or_else(PoisonError::into_inner) = Some(mark.clone());
        Ok(())
    }

    /// Records on disk that all logs are synced, so that the next start needs no journal.
    ///
    /// # Errors
    /// When the disk fails. Then the next start reads the journal.
    pub fn leave_journal(&self) -> io::Result<()> {
        *self.journal.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.disk.try_remove(&self.path.join(JOURNAL_FILE))?;
        self.disk.sync_dir(&self.path)?;
        self.update_guard()
    }

    /// Replaces a small file atomically: after a crash the file is the old or the new one.
    pub(super) fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.replace_on(&*self.disk, name, bytes)
    }

    pub(super) fn replace_on(&self, disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
        let (temp, file) = self.new_temp()?;
        let written = file.write_at(0, bytes).and_then(|()| file.sync());
        drop(file);
        let replaced = written.and_then(|()| disk.rename(&temp, &self.path.join(name)));
        if let Err(error) = replaced {
            // The temporary file is useless. If it cannot be removed, it is deleted at the next start.
            let _ = self.disk.try_remove(&temp);
            return Err(error);
        }
        self.disk.sync_dir(&self.path)
    }
}

/// Whether a value of [`Promise::relearn`] is a marker that anything may be lost. Any other value is the
/// position of the last missing vote.
fn is_total_loss(relearn: Position) -> bool {
    Promise::lost_in(relearn).is_some()
}

/// The contents of a data directory. Reading them changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Decrees of the checkpoints, ascending.
    pub checkpoints: Vec<Decree>,
    /// The decrees in the names of the log files, in ascending order.
    pub logs: Vec<Decree>,
    /// Names that resemble logs or checkpoints but do not have the exact form. They are ignored [HARD-57].
    pub foreign: Vec<String>,
    /// All entries.
    pub entries: Vec<DirEntry>,
}

impl Listing {
    /// Lists a directory [STOR-5].
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Listing> {
        let mut listing = Listing { entries: disk.list(path)?, ..Listing::default() };
        listing.entries.sort_by(|a, b| a.name.cmp(&b.name));
        for entry in &listing.entries {
            let parsed = if entry.is_file { FileName::parse(&entry.name) } else { None };
            match parsed {
                Some(FileName::Log(decree)) => listing.logs.push(decree),
                Some(FileName::Checkpoint(decree)) => listing.checkpoints.push(decree),
                // A subdirectory that is named like a log or a checkpoint also counts as foreign, because the
                // legacy library would mistake it for such a file.
                None if is_foreign(&entry.name) || FileName::parse(&entry.name).is_some() => {
                    listing.foreign.push(entry.name.clone());
                }
                None => {}
            }
        }
        listing.logs.sort_unstable();
        listing.checkpoints.sort_unstable();
        Ok(listing)
    }

    /// The name of the checkpoint of a decree.
    #[must_use]
    pub fn checkpoint_name(decree: Decree) -> String {
        FileName::Checkpoint(decree).to_string()
    }

    /// Returns the names of the logs, the checkpoints, and the marker files that identify checkpoints copied
    /// from elsewhere.
    pub fn history(&self) -> impl Iterator<Item = String> + '_ {
        let logs = self.logs.iter().copied().map(FileName::Log);
        let checkpoints = self.checkpoints.iter().copied().map(FileName::Checkpoint);
        logs.chain(checkpoints).map(|name| name.to_string()).chain(self.copy_marks().map(copy_mark))
    }

    /// Returns the decrees of the checkpoints that are marked as copies. The mark means that a checkpoint was
    /// not produced from this directory's logs, for example because it came from another member.
    pub(super) fn copy_marks(&self) -> impl Iterator<Item = Decree> + '_ {
        self.entries.iter().filter_map(|entry| parse_copy_mark(&entry.name))
    }

    /// Whether the directory has an entry of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    /// The directory entry of a log or checkpoint.
    fn entry(&self, name: FileName) -> Option<&DirEntry> {
        let name = name.to_string();
        self.entries.iter().find(|entry| entry.name == name)
    }

    /// Size of a log or checkpoint; 0 when it is not there.
    #[must_use]
    pub fn size(&self, name: FileName) -> u64 {
        self.entry(name).map_or(0, |entry| entry.size)
    }

    /// The modification time of a log or checkpoint.
    #[must_use]
    pub fn modified(&self, name: FileName) -> Option<Duration> {
        self.entry(name).map(|entry| entry.modified)
    }
}

/// Reads `defunct.txt`. Returns 0 when the file is missing or too short [STOR-7].
///
/// # Errors
/// When the disk fails.
pub fn read_defunct(disk: &dyn Disk, directory: &Path) -> io::Result<u32> {
    let file = match disk.open(&directory.join(DEFUNCT_FILE), OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        result => result?,
    };
    let mut bytes = [0; 4];
    let count = file.read_at(0, &mut bytes)?;
    Ok(decode_defunct(&bytes[..count]))
}

/// Reads the promise file. Returns an empty promise when the file is missing [HARD-41].
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) when the file is damaged.
pub fn read_promise(disk: &dyn Disk, directory: &Path) -> io::Result<Promise> {
    match read_file(disk, &directory.join(PROMISE_FILE), MAX_PROMISE_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Promise::default()),
        Err(error) => Err(error),
        Ok(bytes) => Promise::decode(&bytes.into())
            .map_err(|error: PromiseError| io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}
