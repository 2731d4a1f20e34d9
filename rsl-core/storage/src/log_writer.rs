//! Appends to the log, with one write and one sync for all records of one pass of the replica's loop.
//!
//! `append` only collects records in *batches*, and `flush` makes them durable. There are two variants. Over
//! preallocated zeroes, each record is a batch of its own. With a *journal*, which several replicas share,
//! the log is written without a sync, and the journal's commit makes the records durable.

mod invariants;

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;

use super::disk::{Disk, DiskFile, OpenMode};
use super::journal::{Journal, JournaledLog};
use super::log_index::{IndexedLog, LogIndex};
use super::preallocation::Preallocation;
use crate::format::{FileName, JournalKey, PAGE, Record};
use crate::record_buffers::{MIN_UNCACHED_WRITE, RecordBuffers, pieces};
use crate::types::Decree;

/// Writing the log failed. The replica must stop [STOR-21] [PROTO-30].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct LogWriteError {
    /// The log file.
    pub path: PathBuf,
    /// The cause.
    pub reason: String,
}

/// The log that a running replica appends to. [`LogWriter`] writes log files; other record stores can
/// implement this trait instead.
pub trait AppendLog: std::fmt::Debug + Send {
    /// Adds a record to the next write. With `new_log`, the record starts the log of that decree. The record
    /// is not durable before [`flush`](Self::flush).
    ///
    /// # Errors
    /// When the record cannot be encoded, or an earlier write failed.
    fn append(&mut self, record: &Record, new_log: Option<Decree>) -> Result<(), LogWriteError>;

    /// Makes all appended records durable. From then on the index contains them.
    ///
    /// # Errors
    /// When the storage fails. The failure is final: all further writes are refused [PROTO-30].
    fn flush(&mut self) -> Result<(), LogWriteError>;

    /// Writes all appended records without a sync, and relies on the journal to make them durable. Call
    /// [`journaled`](Self::journaled) once the journal has committed. The default implementation ignores the
    /// journal and calls `flush`.
    ///
    /// # Errors
    /// Like [`flush`](Self::flush).
    fn flush_into(&mut self, journal: &mut Journal, key: JournalKey) -> Result<(), LogWriteError> {
        let _ = (journal, key);
        self.flush()
    }

    /// Adds the records from [`flush_into`](Self::flush_into) to the index. Call it after the journal has
    /// committed them all.
    fn journaled(&mut self) {}

    /// Leaves the log in the form that a restarting replica expects. Called after the last write.
    ///
    /// # Errors
    /// When the storage fails. No record is lost, but a journal must then keep its copy of the records.
    fn close(&mut self) -> std::io::Result<()>;
}

impl AppendLog for LogWriter {
    fn append(&mut self, record: &Record, new_log: Option<Decree>) -> Result<(), LogWriteError> {
        LogWriter::append(self, record, new_log)
    }

    fn flush(&mut self) -> Result<(), LogWriteError> {
        LogWriter::flush(self)
    }

    fn flush_into(&mut self, journal: &mut Journal, key: JournalKey) -> Result<(), LogWriteError> {
        LogWriter::flush_into(self, journal, key)
    }

    fn journaled(&mut self) {
        LogWriter::journaled(self);
    }

    fn close(&mut self) -> std::io::Result<()> {
        LogWriter::close(self)
    }
}

/// Appends records to the newest log file. One thread owns it.
///
/// A log file ends with its last record [STOR-10], unless the records are written over preallocated
/// zeroes [DEC-20]. In that case each record is written and synced alone. So if complete records follow a
/// damaged record, the damage is not a torn write, just as in a log without zeroes.
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    index: Arc<LogIndex>,
    file: Arc<dyn DiskFile>,
    name: Decree,
    /// The end of the durable records in `file`, a multiple of 512 [STOR-81].
    end: u64,
    /// Whether the file may be truncated to `end` after a failed write. This is false only when the legacy
    /// library is simulated and is overwriting older records that follow `end` [HARD-371].
    may_truncate: bool,
    /// A handle to `file` that is set while the file's newest records are durable only in a journal.
    journaled_file: Option<Arc<JournaledLog>>,
    preallocation: Preallocation,
    pending: Vec<Batch>,
    /// The number of records in `pending`.
    pending_records: usize,
    /// Whether the last appended record is a linked vote, which is a vote that identifies its predecessor.
    /// Once such a vote is durable, [`Preallocation`] may use zeroes in this file.
    ends_linked: bool,
    /// The writes that are waiting for the journal to commit them.
    awaiting_journal: Vec<JournaledWrite>,
    /// An empty batch, whose buffers the next batch reuses.
    spare_batch: Batch,
    failed: Option<LogWriteError>,
}

/// The maximum number of bytes written to the log between two syncs. A restart rewrites this many bytes at
/// the end of the newest log, to make sure that they are durable [HARD-63]. The value exceeds the longest
/// batch of requests, so that one sync is enough for a batch.
pub(super) const MAX_UNSYNCED: usize = 16 * 1024 * 1024;

/// The minimum number of bytes at the end of a log that stay in the page cache, for members that are slightly
/// behind. Older bytes are evicted, because writing into recently freed pages is much faster. Eviction also
/// leaves room in the cache for the service's own files.
const MIN_CACHED_TAIL: u64 = 4 * 1024 * 1024;

/// The maximum number of pending records that are written one by one over preallocated zeroes, each with its
/// own sync. With more records, appending them all at once is faster.
const MAX_SINGLE_WRITES: usize = 8;

/// The largest buffer that is kept for reuse after a flush.
const MAX_REUSED_BUFFER: usize = 1024 * 1024;

/// A write to the log that becomes durable with the journal's next commit.
struct JournaledWrite {
    /// The decree and the file offset of each vote.
    votes: Vec<(Decree, u64)>,
    /// The file offset after the last record.
    end: u64,
}

/// Records that are written to one file with a single write.
#[derive(Debug, Default)]
struct Batch {
    /// The name of the log file to create for these records.
    new_log: Option<Decree>,
    bytes: RecordBuffers,
    /// The votes among the records, with their offsets from the start of the batch.
    votes: Vec<(Decree, u64)>,
}

impl Batch {
    /// Appends the records of `next` to this batch. Returns false, and appends nothing, if `next` starts a
    /// new log file.
    fn try_merge(&mut self, next: &Batch) -> bool {
        if next.new_log.is_some() {
            return false;
        }
        let start = self.bytes.len() as u64;
        self.votes.extend(next.votes.iter().map(|(decree, offset)| (*decree, start + offset)));
        self.bytes.extend(&next.bytes);
        true
    }
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter")
            .field("file", &self.path(self.name))
            .field("end", &self.end)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl LogWriter {
    /// Creates a writer that appends to the newest file of `index`. The index must have at least one file.
    /// `zeroes_ahead` is the number of bytes that [`Preallocation`] zeroes at a time; 0 means none.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, index: LogIndex, newest: &IndexedLog, zeroes_ahead: usize) -> LogWriter {
        let file = newest.open_file();
        LogWriter {
            disk,
            directory: index.directory().to_owned(),
            index: Arc::new(index),
            name: newest.name,
            end: newest.end,
            may_truncate: file.size().is_ok_and(|size| size <= newest.end),
            journaled_file: None,
            preallocation: Preallocation::new(newest.end, zeroes_ahead),
            file,
            pending: Vec::new(),
            pending_records: 0,
            ends_linked: false,
            awaiting_journal: Vec::new(),
            spare_batch: Batch::default(),
            failed: None,
        }
    }

    /// The index of the durable records. Any thread may read it.
    #[must_use]
    pub const fn index(&self) -> &Arc<LogIndex> {
        &self.index
    }

    fn path(&self, name: Decree) -> PathBuf {
        self.directory.join(FileName::Log(name).to_string())
    }

    /// Adds a record to the next write. With `new_log`, the record starts the log file of that
    /// decree [STOR-23] [STOR-83]. The record is not durable before [`flush`](Self::flush).
    ///
    /// # Errors
    /// When the record cannot be encoded, or an earlier write failed.
    pub fn append(&mut self, record: &Record, new_log: Option<Decree>) -> Result<(), LogWriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.pending_records += 1;
        // Over zeroes, each record is a batch with its own sync. If too many wait, stop using zeroes, and
        // merge the batches of each file into one.
        if self.pending_records > MAX_SINGLE_WRITES {
            self.preallocation.pause();
            // `dedup_by` removes each batch that its predecessor has absorbed.
            self.pending.dedup_by(|next, batch| batch.try_merge(next));
        }
        self.ends_linked = matches!(record, Record::Vote(vote) if vote.is_linked());
        let needs_own_batch = new_log.is_some() || self.preallocation.is_zeroed();
        if needs_own_batch || self.pending.is_empty() {
            let spare = std::mem::take(&mut self.spare_batch);
            self.pending.push(Batch { new_log, ..spare });
        }
        let Some(batch) = self.pending.last_mut() else { return Ok(()) };
        let offset = batch.bytes.len() as u64;
        if let Err(error) = batch.bytes.push(record) {
            let name = batch.new_log.unwrap_or(self.name);
            return Err(self.fail(name, &error));
        }
        if let Record::Vote(vote) = record {
            batch.votes.push((vote.decree(), offset));
        }
        Ok(())
    }

    /// Makes all appended records durable. Writes and syncs each file once, in order, and syncs the directory
    /// if a file is new [STOR-19] [HARD-50]. When this returns, the index contains the records.
    ///
    /// # Errors
    /// When the disk fails. The failure is final: the writer refuses all further writes [PROTO-30].
    pub fn flush(&mut self) -> Result<(), LogWriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let mut pending = self.take_pending();
        for mut batch in pending.drain(..) {
            let name = batch.new_log.unwrap_or(self.name);
            if let Err(error) = self.write(&mut batch) {
                return Err(self.fail(name, &error));
            }
            if batch.bytes.capacity() <= MAX_REUSED_BUFFER {
                batch.bytes.clear();
                batch.votes.clear();
                self.spare_batch = batch;
            }
        }
        // Put the drained vector back, to reuse its allocation.
        self.pending = pending;
        self.preallocation.flushed(self.ends_linked);
        Ok(())
    }

    fn take_pending(&mut self) -> Vec<Batch> {
        self.pending_records = 0;
        std::mem::take(&mut self.pending)
    }

    /// Releases the preallocated space after the records, so that the newest file also has the form that a
    /// legacy replica expects. Call it after the last write. Nothing is released if an earlier write has
    /// failed. Once this call succeeds, the log no longer depends on the journal.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn close(&mut self) -> std::io::Result<()> {
        if let Some(file) = &self.journaled_file {
            file.sync()?;
            if self.disk.protects_open_logs() {
                file.close();
            }
            self.journaled_file = None;
        }
        if self.failed.is_some() {
            return Ok(());
        }
        self.preallocation.release(&*self.file, self.end)
    }

    /// Writes all appended records without a sync, and adds them to the journal's next block. If the records
    /// start a new log file, this call makes that file durable. Call [`journaled`](Self::journaled) once the
    /// journal has committed the block.
    ///
    /// # Errors
    /// Like [`flush`](Self::flush).
    pub fn flush_into(&mut self, journal: &mut Journal, key: JournalKey) -> Result<(), LogWriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        for mut batch in self.take_pending() {
            let name = batch.new_log.unwrap_or(self.name);
            let written = if batch.new_log.is_some() {
                // Close the current log first, so that it is durable before the new log is.
                self.close().and_then(|()| {
                    // That sync has made its records durable, so they need not wait for the journal.
                    self.journaled();
                    self.write(&mut batch)
                })
            } else {
                self.write_journaled(&mut batch, journal, key)
            };
            written.map_err(|error| self.fail(name, &error))?;
        }
        Ok(())
    }

    /// Writes one batch without a sync, and gives the journal a copy.
    fn write_journaled(
        &mut self,
        batch: &mut Batch,
        journal: &mut Journal,
        key: JournalKey,
    ) -> std::io::Result<()> {
        let start = self.end;
        let end = self.end + batch.bytes.len() as u64;
        self.preallocation.reserve(&*self.file, start, end)?;
        let bytes = match batch.bytes.as_single_slice() {
            Some(bytes) => Cow::Borrowed(bytes),
            None => Cow::Owned(batch.bytes.slices().concat()),
        };
        self.file.write_at(start, &bytes)?;
        let file = self.journaled_file.get_or_insert_with(|| JournaledLog::around(&self.file));
        journal.add(key, self.name, file, start, &bytes);
        self.end = end;
        let votes = batch.votes.iter().map(|(decree, offset)| (*decree, offset + start)).collect();
        self.awaiting_journal.push(JournaledWrite { votes, end });
        Ok(())
    }

    /// Adds the records from [`flush_into`](Self::flush_into) to the index. Call it after the journal has
    /// committed them all.
    pub fn journaled(&mut self) {
        for JournaledWrite { votes, end } in std::mem::take(&mut self.awaiting_journal) {
            self.index.commit(&votes, end);
        }
    }

    /// Makes this member preallocate log space at different log entries than its peers, so that they do not
    /// all wait for zeroing at once.
    pub(crate) fn staggered(mut self, member: crate::types::MemberId) -> LogWriter {
        self.preallocation.stagger(member);
        self
    }

    /// Stops preallocating zeroes, which save no time when a journal is used. Also removes the zeroes written
    /// at startup, because a power failure could leave a hole in the log if several unsynced records had been
    /// written over them. If the removal fails, the next write fails too.
    pub fn without_zeroes(&mut self) {
        if let Err(error) = self.preallocation.release(&*self.file, self.end) {
            self.fail(self.name, &error);
        }
        self.preallocation = Preallocation::new(self.end, 0);
    }

    /// Writes and syncs one batch, in a new file if the batch begins one, and then adds its votes to the
    /// index.
    fn write(&mut self, batch: &mut Batch) -> std::io::Result<()> {
        let created = match batch.new_log {
            Some(name) => {
                self.close()?;
                self.preallocation.start_file();
                Some((name, self.create(name)?))
            }
            None => None,
        };
        let start = if created.is_some() { 0 } else { self.end };
        let end = start + batch.bytes.len() as u64;
        assert!((end - start).is_multiple_of(PAGE), "records fill whole pages [STOR-10]");
        let file = created.as_ref().map_or(&self.file, |(_, file)| file);
        self.preallocation.reserve(&**file, start, end)?;
        let may_truncate = self.may_truncate || created.is_some();
        write_and_sync(&**file, start, &batch.bytes, may_truncate)?;

        if let Some((name, file)) = created {
            self.disk.sync_dir(&self.directory)?;
            self.index.add(IndexedLog::new(name, Arc::clone(&file)), &self.disk);
            self.name = name;
            self.file = file;
            self.may_truncate = true;
        }

        // Each time the log passes a multiple of `MIN_CACHED_TAIL`, evict all but its tail from the cache.
        let crosses_boundary = start / MIN_CACHED_TAIL < end / MIN_CACHED_TAIL;
        if crosses_boundary {
            self.file.leave_cache_before((end / MIN_CACHED_TAIL - 1) * MIN_CACHED_TAIL);
        }

        self.end = end;
        for (_, offset) in &mut batch.votes {
            *offset += start;
        }
        self.index.commit(&batch.votes, self.end);
        Ok(())
    }

    /// Like [`create_log`], but reuses the index's handle if the file is already open. On Windows, opening
    /// the file again would wait forever for that handle.
    fn create(&self, name: Decree) -> std::io::Result<Arc<dyn DiskFile>> {
        if self.disk.protects_open_logs()
            && let Some(file) = self.index.kept_open(name)
        {
            return if file.size()? == 0 { Ok(file) } else { Err(std::io::ErrorKind::AlreadyExists.into()) };
        }
        create_log(&*self.disk, &self.path(name))
    }

    /// Records a failure of the log `name`. Every later write returns the same error.
    fn fail(&mut self, name: Decree, reason: &dyn std::fmt::Display) -> LogWriteError {
        let error = LogWriteError { path: self.path(name), reason: reason.to_string() };
        self.pending.clear();
        self.failed = Some(error.clone());
        error
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if self.disk.protects_open_logs()
            && let Some(file) = &self.journaled_file
        {
            file.close();
        }
    }
}

/// Writes `records` at the offset `start`, and makes them durable. With `may_truncate`, a failed write is
/// removed from the file.
fn write_and_sync(
    file: &dyn DiskFile,
    start: u64,
    records: &RecordBuffers,
    may_truncate: bool,
) -> std::io::Result<()> {
    let sync_after = |written: std::io::Result<()>| {
        // Remove a partly written record, which would prevent a legacy replica from starting on this
        // directory [HARD-33]. This is best effort: the file is also truncated at the next start.
        if written.is_err() && may_truncate {
            let _ = file.set_len(start).and_then(|()| file.sync());
        }
        written.and_then(|()| file.sync())
    };
    // A short batch goes through the page cache.
    if let Some(bytes) = records.as_single_slice()
        && bytes.len() < MIN_UNCACHED_WRITE
    {
        return sync_after(file.write_at(start, bytes));
    }
    // A long one bypasses it, and is synced piece by piece.
    let offsets = (start..).step_by(MAX_UNSYNCED);
    for (piece, offset) in pieces(&records.slices(), MAX_UNSYNCED).zip(offsets) {
        sync_after(file.write_parts(offset, &piece))?;
    }
    Ok(())
}

/// Creates a log file. An empty file that a crash left behind is reused. A file with records is never
/// overwritten [HARD-371].
pub(super) fn create_log(disk: &dyn Disk, path: &std::path::Path) -> std::io::Result<Arc<dyn DiskFile>> {
    match disk.open(path, OpenMode::Create) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            let file = disk.open(path, OpenMode::Write)?;
            if file.size()? == 0 { Ok(file) } else { Err(error) }
        }
        result => result,
    }
}
