//! An index of the file offset of each log entry. It is shared by the log writer, the server on the learn
//! port, and the code that reads committed entries back from disk [STOR-27] [STOR-28].

mod invariants;

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::disk::{Disk, DiskFile, OpenMode};
use crate::engine::LogFileInfo;
use crate::format::{FaultReason, FileName, LogFault, LogScanner, Record, Step};
use crate::types::Decree;
use crate::wire::Vote;

/// An index of the log files that other members can fetch. Any thread may read the index; only the log writer
/// adds to it.
#[derive(Debug)]
pub struct LogIndex {
    directory: PathBuf,
    files: RwLock<VecDeque<IndexedLog>>,
    /// The logs that precede `files`, or `None` if older logs are not served [XFER-54]. They are read only
    /// for other members and archives, and may be deleted at any time. Lock this mutex after `files`.
    older: Mutex<Option<VecDeque<IndexedLog>>>,
    /// Members that are catching up must start fetching the log after this decree; see `serve_after`.
    unserved_through: OnceLock<Decree>,
}

/// A log file that other members can fetch.
#[derive(Clone)]
pub struct IndexedLog {
    /// The decree in the file's name.
    pub(super) name: Decree,
    pub(super) file: LogFile,
    /// Decree of the first vote record.
    first: Decree,
    /// The offset of the last vote record of each decree: `first`, `first + 1`, and so on.
    offsets: Vec<u64>,
    /// The end of the last durable record [HARD-61].
    pub end: u64,
}

/// The file of an indexed log. On Unix only the newest file stays open, so that a replica that cannot delete
/// its old logs does not run out of file descriptors [HARD-103].
#[derive(Clone)]
pub(super) enum LogFile {
    Open(Arc<dyn DiskFile>),
    /// An earlier file that a restart needs. It stays open if that [protects](Disk::protects_open_logs) it.
    Protected(Arc<dyn DiskFile>, Arc<dyn Disk>),
    /// A file that is opened for each read.
    Closed(Arc<dyn Disk>),
}

impl LogFile {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        match self {
            LogFile::Open(file) => Ok(Arc::clone(file)),
            LogFile::Protected(_, disk) | LogFile::Closed(disk) => disk.open(path, OpenMode::Read),
        }
    }

    /// Ends the writing of this file: it stays open as `Protected` if the disk can do that, and is closed
    /// otherwise.
    fn finish(&mut self, disk: &Arc<dyn Disk>) {
        *self = match self {
            LogFile::Open(file) if disk.protects_open_logs() => {
                LogFile::Protected(Arc::clone(file), Arc::clone(disk))
            }
            _ => LogFile::Closed(Arc::clone(disk)),
        };
    }
}

impl std::fmt::Debug for IndexedLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IndexedLog").field("info", &self.info()).finish_non_exhaustive()
    }
}

impl IndexedLog {
    /// Creates the index of an empty log file that is open for writing.
    #[must_use]
    pub const fn new(name: Decree, file: Arc<dyn DiskFile>) -> IndexedLog {
        IndexedLog::without_votes(name, LogFile::Open(file))
    }

    /// Creates the index of a log file that is not kept open, but is opened for each read.
    pub(super) const fn closed(name: Decree, disk: Arc<dyn Disk>) -> IndexedLog {
        IndexedLog::without_votes(name, LogFile::Closed(disk))
    }

    const fn without_votes(name: Decree, file: LogFile) -> IndexedLog {
        IndexedLog { name, file, first: Decree::ZERO, offsets: Vec::new(), end: 0 }
    }

    /// Adds a vote record. Returns false if its decree does not follow the decree of the previous
    /// record [STOR-17].
    #[must_use]
    pub fn note(&mut self, decree: Decree, offset: u64) -> bool {
        match self.last() {
            None => {
                self.first = decree;
                self.offsets.push(offset);
            }
            Some(last) if decree == last => {
                if let Some(latest) = self.offsets.last_mut() {
                    *latest = offset;
                }
            }
            Some(last) if decree.follows(last) => self.offsets.push(offset),
            Some(_) => return false,
        }
        true
    }

    /// Removes `decree` and all later decrees from the index, because a linked (pipelined) vote has replaced
    /// their votes [V7-21].
    pub(super) fn truncate_from(&mut self, decree: Decree) {
        let kept = decree.0.saturating_sub(self.first.0);
        self.offsets.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }

    /// Whether the next vote record may have the decree `decree`.
    pub(super) fn may_append(&self, decree: Decree) -> bool {
        self.last().is_none_or(|last| decree == last || decree.follows(last))
    }

    /// Decree of the last vote record.
    pub(super) fn last(&self) -> Option<Decree> {
        let count = self.offsets.len() as u64;
        count.checked_sub(1).map(|last_index| Decree(self.first.0 + last_index))
    }

    fn offset_of(&self, decree: Decree) -> Option<u64> {
        let index = decree.0.checked_sub(self.first.0)?;
        self.offsets.get(usize::try_from(index).ok()?).copied()
    }

    /// Returns this log's open file. Call this only on the newest log, which is always open.
    pub(super) fn open_file(&self) -> Arc<dyn DiskFile> {
        match &self.file {
            LogFile::Open(file) => Arc::clone(file),
            LogFile::Protected(..) | LogFile::Closed(_) => unreachable!("the newest log is open"),
        }
    }

    pub(super) fn info(&self) -> LogFileInfo {
        LogFileInfo { name: self.name, votes: self.last().map(|last| (self.first, last)), len: self.end }
    }
}

/// A range of a log file to send. The file is open, so that it stays readable after its deletion [HARD-366].
#[derive(Clone)]
pub struct Segment {
    /// The path of the file, for error messages.
    pub path: PathBuf,
    /// The open file.
    pub file: Arc<dyn DiskFile>,
    /// The offset of the first byte.
    pub offset: u64,
    /// The number of bytes, up to the end of the last durable record.
    pub length: u64,
}

/// A range of a log file.
#[derive(Debug)]
pub struct Place {
    /// The file.
    pub path: PathBuf,
    /// The first byte.
    pub offset: u64,
    /// The number of bytes.
    pub length: u64,
}

impl std::fmt::Debug for Segment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}[{}..+{}]", self.path.display(), self.offset, self.length)
    }
}

/// Why a chosen vote could not be read from the log. The log is damaged, so the promises stored in it cannot
/// be trusted either [HARD-376].
#[derive(Debug, thiserror::Error)]
#[error("{}: {fault}", path.display())]
pub struct ReadBackError {
    /// The log file.
    pub path: PathBuf,
    /// Where in the log file the read failed, and why.
    #[source]
    pub fault: LogFault,
}

impl LogIndex {
    /// Creates an index of these files of `directory`, oldest first.
    #[must_use]
    pub fn new(directory: PathBuf, files: Vec<IndexedLog>) -> LogIndex {
        LogIndex {
            directory,
            files: RwLock::new(files.into()),
            older: Mutex::default(),
            unserved_through: OnceLock::new(),
        }
    }

    /// Stops serving the votes up to `copied`, the decree of a checkpoint copied from another member. Those
    /// votes may never have been chosen, but a member that fetched them would treat them as chosen [V7-18].
    pub(super) fn serve_after(&self, copied: Decree) {
        self.unserved_through.get_or_init(|| copied);
    }

    fn read(&self) -> RwLockReadGuard<'_, VecDeque<IndexedLog>> {
        self.files.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, VecDeque<IndexedLog>> {
        self.files.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn older(&self) -> MutexGuard<'_, Option<VecDeque<IndexedLog>>> {
        self.older.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Also serves `logs`, which directly precede the file `oldest`. From now on, every file is served until
    /// it is deleted. Does nothing if `oldest` has left the index, because a gap would follow `logs`.
    pub(super) fn serve_older(&self, logs: VecDeque<IndexedLog>, oldest: Decree) {
        let files = self.read();
        if files.front().is_none_or(|log| log.name == oldest) {
            *self.older() = Some(logs);
        }
    }

    /// Keeps serving each log that [`trim`](Self::trim) removes from now on, until it is deleted. Unlike
    /// [`serve_older_logs`](crate::Directory::serve_older_logs), this reads no file [XFER-54].
    pub fn serve_trimmed(&self) {
        self.older().get_or_insert_default();
    }

    /// Returns the old log files that are kept only for other members to catch up from, oldest first.
    pub fn older_files(&self) -> Vec<LogFileInfo> {
        self.older().iter().flatten().map(IndexedLog::info).collect()
    }

    /// Stops serving the older log `through`, which is deleted or damaged. The logs before it are dropped
    /// too, because a gap follows them.
    pub fn drop_older(&self, through: Decree) {
        if let Some(older) = self.older().as_mut() {
            older.retain(|log| log.name > through);
        }
    }

    /// The first decree that another member can fetch from these logs. `None` if there are no votes, or if
    /// serving older logs is not enabled.
    pub fn first_served(&self) -> Option<Decree> {
        let files = self.read();
        let older = self.older();
        let mut served = older.as_ref()?.iter().chain(&*files);
        let first = served.find(|log| log.last().is_some())?.first;
        Some(self.unserved_through.get().map_or(first, |copied| first.max(copied.next())))
    }

    fn path(&self, name: Decree) -> PathBuf {
        self.directory.join(FileName::Log(name).to_string())
    }

    /// The directory of the log files.
    #[must_use]
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns a description of each indexed log file, oldest first.
    #[must_use]
    pub fn files(&self) -> Vec<LogFileInfo> {
        self.read().iter().map(IndexedLog::info).collect()
    }

    /// Returns the name of the oldest log file that must be kept. That file and all later ones may still be
    /// read, to execute entries or to serve members that are catching up.
    pub fn oldest(&self) -> Decree {
        self.read().front().map_or(Decree::ZERO, |log| log.name)
    }

    /// After a restart, protects the logs before the newest one from other programs, if the disk can.
    pub(super) fn protect(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        if !disk.protects_open_logs() {
            return Ok(());
        }
        for log in self.write().iter_mut().rev().skip(1) {
            // Open the file, so that `finish` turns it into a protected one.
            if matches!(log.file, LogFile::Closed(_)) && log.end > 0 {
                log.file = LogFile::Open(disk.open_protected(&self.path(log.name))?);
            }
            log.file.finish(disk);
        }
        Ok(())
    }

    /// The file of the log `name`, if the index keeps it open.
    pub(super) fn kept_open(&self, name: Decree) -> Option<Arc<dyn DiskFile>> {
        match &self.read().iter().rfind(|log| log.name == name)?.file {
            LogFile::Open(file) | LogFile::Protected(file, _) => Some(Arc::clone(file)),
            LogFile::Closed(_) => None,
        }
    }

    /// Adds a file after its first record has become durable [XFER-28].
    pub(super) fn add(&self, log: IndexedLog, disk: &Arc<dyn Disk>) {
        let mut files = self.write();
        if let Some(last) = files.back_mut() {
            last.file.finish(disk);
        }
        files.push_back(log);
    }

    /// Adds newly durable records of the newest log file to the index. `votes` holds the decree and offset of
    /// each vote, and `end` is the offset after the last record.
    pub(super) fn commit(&self, votes: &[(Decree, u64)], end: u64) {
        let mut files = self.write();
        let log = files.back_mut().expect("the file that is written is in the index");
        assert!(end >= log.end, "durable records are never taken back: {}.log", log.name);
        for &(decree, offset) in votes {
            assert!((log.end..end).contains(&offset), "a vote lies among the new records: {decree}");
            log.truncate_from(decree.next());
            assert!(log.note(decree, offset), "the log has no gaps: {decree} in {}.log", log.name);
        }
        log.end = end;
    }

    /// Returns the log ranges to send in reply to a FetchVotes request for `decree`. The result is empty if
    /// there is nothing to send [WIRE-35] [XFER-3] [HARD-61].
    ///
    /// The reply starts in the oldest file with a vote for `decree`, at that file's last vote for `decree`.
    /// It never starts at a vote that was replaced. It continues through all later files, and stops early if
    /// a file cannot be opened.
    #[must_use]
    pub fn segments(&self, decree: Decree) -> Vec<Segment> {
        let open = |(log, place): (LogFile, Place)| {
            let Place { path, offset, length } = place;
            Some(Segment { file: log.open(&path).ok()?, path, offset, length })
        };
        self.ranges_from(decree).into_iter().map_while(open).collect()
    }

    /// Like [`segments`](Self::segments), but returns only the paths and byte ranges. The caller opens each
    /// file when it needs that file.
    pub fn places(&self, decree: Decree) -> impl Iterator<Item = Place> + use<> {
        self.ranges_from(decree).into_iter().map(|(_, place)| place)
    }

    /// The ranges that [`segments`](Self::segments) describes, each with its file.
    fn ranges_from(&self, decree: Decree) -> Vec<(LogFile, Place)> {
        let current = self.read();
        let older = self.older();
        let files: Vec<&IndexedLog> = older.iter().flatten().chain(&*current).collect();
        if self.unserved_through.get().is_some_and(|copied| decree <= *copied) {
            return Vec::new();
        }
        let Some((first_file, first_offset)) = find_start(&files, decree) else { return Vec::new() };

        let mut ranges = Vec::new();
        for (index, log) in files[first_file..].iter().enumerate() {
            let offset = if index == 0 { first_offset } else { 0 };
            let length = log.end - offset;
            if length > 0 {
                ranges.push((log.file.clone(), Place { path: self.path(log.name), offset, length }));
            }
        }
        ranges
    }

    /// Reads the latest accepted vote of each decree, starting at `from`. Returns as many votes as fit in
    /// `max_bytes`, but at least one. The result is empty if `from` is not in the index.
    ///
    /// # Errors
    /// When a record cannot be read or is damaged [HARD-376].
    pub fn read_votes(&self, from: Decree, max_bytes: u64) -> Result<Vec<Vote>, ReadBackError> {
        let mut votes = Vec::new();
        let mut remaining_bytes = max_bytes;
        let mut decree = from;
        while let Some(run) = self.run_from(decree) {
            let path = self.path(run.name);
            let file = run.file.open(&path).map_err(|error| ReadBackError {
                path: path.clone(),
                fault: LogFault { offset: run.offsets[0], reason: FaultReason::Io(error) },
            })?;
            let mut scanner = LogScanner::within(&*file, run.offsets[0], run.end);
            for offset in run.offsets {
                let vote = read_vote(&mut scanner, offset, decree)
                    .map_err(|fault| ReadBackError { path: path.clone(), fault })?;
                let length = vote.encoded().len() as u64;
                if length > remaining_bytes && !votes.is_empty() {
                    return Ok(votes);
                }
                remaining_bytes = remaining_bytes.saturating_sub(length);
                votes.push(vote);
                decree = decree.next();
            }
        }
        Ok(votes)
    }

    /// Locates consecutive votes in one file, beginning at `decree`. Stops before the first vote that a later
    /// file replaces [V7-21].
    fn run_from(&self, decree: Decree) -> Option<VoteRun> {
        let files = self.read();
        let mut max_length = MAX_RUN_LENGTH;
        let distance = |from: Decree, to: Decree| usize::try_from(to.0 - from.0).unwrap_or(usize::MAX);
        // Search from the newest file backwards. Each file that begins after `decree` shortens the run.
        for log in files.iter().rev().filter(|log| log.last().is_some()) {
            if log.first > decree {
                max_length = max_length.min(distance(decree, log.first));
                continue;
            }
            let offsets = log.offsets.get(distance(log.first, decree)..)?;
            if offsets.is_empty() {
                return None;
            }
            let offsets = offsets[..offsets.len().min(max_length)].to_vec();
            return Some(VoteRun { name: log.name, file: log.file.clone(), offsets, end: log.end });
        }
        None
    }

    /// Removes the logs before `serve_from` from the index. If older logs are served, members that are
    /// catching up can still read the removed logs. The newest log always stays [STOR-57].
    pub fn trim(&self, serve_from: Decree) {
        let mut files = self.write();
        let mut older = self.older();
        while files.len() > 1 && files.front().is_some_and(|log| log.name < serve_from) {
            let Some(mut log) = files.pop_front() else { break };
            if let LogFile::Protected(_, disk) = &log.file {
                log.file = LogFile::Closed(Arc::clone(disk));
            }
            if let Some(older) = &mut *older {
                older.push_back(log);
            }
        }
    }
}

/// Finds the first vote for `decree` that no later file replaces. Returns the index of its file, and its
/// offset there.
fn find_start(files: &[&IndexedLog], decree: Decree) -> Option<(usize, u64)> {
    for (index, log) in files.iter().enumerate() {
        let Some(last) = log.last() else {
            // A log without votes can only be the start for decree 0.
            if decree == Decree::ZERO {
                return Some((index, 0));
            }
            continue;
        };
        let Some(offset) = log.offset_of(decree) else { continue };
        // A later log file replaces this file's votes if the later file's first decree is below this file's
        // last decree. This happens only with the linked votes of protocol version 7 [V7-21].
        let mut later_logs = files[index + 1..].iter().filter(|later| later.last().is_some());
        let is_replaced = later_logs.any(|later| later.first <= decree && later.first < last);
        if !is_replaced {
            return Some((index, offset));
        }
    }
    None
}

/// Votes of consecutive decrees in one file.
struct VoteRun {
    name: Decree,
    file: LogFile,
    /// The offsets of the votes, ascending. At least one.
    offsets: Vec<u64>,
    end: u64,
}

/// The maximum number of votes in one lookup.
const MAX_RUN_LENGTH: usize = 1024;

/// Reads the vote at `offset`, which must not be before the scanner's position.
fn read_vote(
    scanner: &mut LogScanner<'_, dyn DiskFile>,
    wanted: u64,
    decree: Decree,
) -> Result<Vote, LogFault> {
    loop {
        match scanner.step()? {
            Step::Record { offset, .. } if offset < wanted => {}
            Step::Record { offset, record: Record::Vote(vote) }
                if offset == wanted && vote.decree() == decree =>
            {
                return Ok(vote);
            }
            Step::Record { .. } | Step::End(_) => {
                let text = format!(
                    "the log index names a place for the vote of decree {decree} that holds another record"
                );
                let error = io::Error::new(io::ErrorKind::InvalidData, text);
                return Err(LogFault { offset: wanted, reason: FaultReason::Io(error) });
            }
        }
    }
}
