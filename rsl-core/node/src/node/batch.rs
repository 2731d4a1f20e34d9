//! Collects the log records and metadata files that one iteration of the event loop writes, and defines the
//! order in which they reach the disk.

use std::time::Duration;

use crate::engine::{AppendSeq, Event, SaveRequest};
use crate::files::Files;
use crate::format::{Progress, Record};
use crate::node::MetadataWrite;
use crate::storage::{LogWriteError, LogWriter};
use crate::types::{Decree, Instant};

/// The log records that one iteration of the event loop must make durable. They are written in order and
/// synced once.
#[derive(Debug, Default)]
pub struct Batch {
    /// Updates to the metadata files in the member directory. They are written before the log records.
    pub metadata_writes: Vec<MetadataWrite>,
    /// The log records to append. A record that starts a new log file is paired with the decree after which
    /// that file is named [STOR-23].
    pub records: Vec<(Record, Option<Decree>)>,
    /// The sequence number of the last record.
    pub through: Option<AppendSeq>,
    /// The new contents of the progress file, which stores a lower bound on how far the log reaches. That
    /// file is written after the log records.
    pub progress: Option<Progress>,
    /// The number of the latest configuration that is known to have been replaced. It is written to disk
    /// after the log records.
    pub(crate) defunct: Option<u32>,
    /// A request to save the initial list of members when a new set is bootstrapped.
    pub(crate) members: Option<Box<SaveRequest>>,
}

impl Batch {
    pub(crate) const fn is_empty(&self) -> bool {
        self.metadata_writes.is_empty()
            && self.records.is_empty()
            && self.progress.is_none()
            && self.defunct.is_none()
            && self.members.is_none()
    }

    /// The size of the records in the log.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.records.iter().map(|(record, _)| record.padded_len()).sum()
    }
}

/// Batches whose records are appended, but not durable yet.
#[derive(Debug, Default)]
pub struct Appended {
    written: Written,
    defunct: Option<u32>,
    progress: Option<Progress>,
}

/// The result of writing one or more batches durably to disk.
#[derive(Debug, Default)]
pub struct Written {
    pub(crate) through: Option<AppendSeq>,
    /// The time from the first append to the end of the sync.
    pub(crate) took: Duration,
    /// The bootstrap's request to persist the initial members, and whether that write succeeded.
    pub(crate) members: Option<(Box<SaveRequest>, bool)>,
    /// The log is committed and durable at least up to this decree. Set only if the batches updated the
    /// progress file.
    pub(crate) held: Option<Decree>,
    /// The number of metadata writes.
    pub(crate) metadata_writes: usize,
}

impl Appended {
    /// Writes the metadata of the batches, and appends their records to the log. If a batch holds the initial
    /// list of members, saves that list too.
    ///
    /// # Errors
    /// When the log has failed.
    pub fn new(
        files: &Files,
        log: &mut LogWriter,
        batches: impl IntoIterator<Item = Batch>,
    ) -> Result<Appended, LogWriteError> {
        let mut all = Appended::default();
        for batch in batches {
            all.written.metadata_writes += batch.metadata_writes.len();
            for change in batch.metadata_writes {
                change.write(files).map_err(|error| LogWriteError {
                    path: files.directory().path().to_owned(),
                    reason: error.to_string(),
                })?;
            }
            for (record, new_log) in &batch.records {
                log.append(record, *new_log)?;
            }
            all.written.through = batch.through.or(all.written.through);
            all.defunct = batch.defunct.or(all.defunct);
            all.progress = batch.progress.or(all.progress);
            if let Some(request) = batch.members {
                let persisted = files.persist_members(&request);
                all.written.members = Some((request, persisted));
            }
        }
        Ok(all)
    }

    /// Returns the sequence number of the last log record that the caller must make durable, if there is one.
    #[must_use]
    pub const fn through(&self) -> Option<AppendSeq> {
        self.written.through
    }

    /// Writes the files that may only be written after the batch is durable in the log. `took` is the
    /// duration of the log write.
    pub fn finish(self, files: &Files, took: Duration) -> Written {
        files.note_log_write(took);
        if let Some(number) = self.defunct {
            files.write_defunct(number);
        }
        if let Some(progress) = &self.progress
            && let Err(error) = files.directory().keep_progress(progress)
        {
            // The error can be ignored: the older progress file stays valid, and a failing disk also fails
            // the log writes.
            tracing::debug!(%error, "cannot write the progress file");
        }
        Written { took, held: self.progress.map(|progress| progress.chosen), ..self.written }
    }
}

/// Frees disk space for the log. It checks the free space once a second, and whenever the bytes appended
/// since the last check reach a quarter of the reserved space.
#[derive(Debug, Default)]
pub struct SpaceCheck {
    checked_at: Instant,
    appended: u64,
}

impl SpaceCheck {
    /// Frees disk space, if a check is due, before `bytes` more bytes are appended to the log. Returns
    /// `Event::DiskFull` for the engine if it cannot free enough.
    pub fn before_append(&mut self, files: &Files, now: Instant, bytes: u64) -> Option<Event> {
        self.appended += bytes;
        if now.since(self.checked_at) < Duration::from_secs(1) && self.appended < files.settings.reserve / 4 {
            return None;
        }
        *self = SpaceCheck { checked_at: now, appended: 0 };
        if files.make_room(bytes) { None } else { Some(Event::DiskFull) }
    }
}
