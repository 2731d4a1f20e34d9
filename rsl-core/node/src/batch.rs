//! The records and small files that one turn of the event loop writes, and the order in which they reach the disk.

use std::time::Duration;

use crate::engine::{AppendSeq, Event, SaveRequest};
use crate::files::Files;
use crate::format::{Progress, Record};
use crate::node::MetadataWrite;
use crate::storage::{LogWriteError, LogWriter};
use crate::types::{Decree, Instant};

/// The records of one loop iteration that must become durable. They are written in order and synced once.
#[derive(Debug, Default)]
pub struct Batch {
    /// Changes of the directory's small files, written before the records.
    pub metadata_writes: Vec<MetadataWrite>,
    /// The records. A record that begins a new log file comes with the name of that file [STOR-23].
    pub records: Vec<(Record, Option<Decree>)>,
    /// The sequence number of the last record.
    pub through: Option<AppendSeq>,
    /// How far the log reaches, written after the records.
    pub progress: Option<Progress>,
    /// The highest defunct configuration number, written after the records.
    pub(crate) defunct: Option<u32>,
    /// The first member set of a bootstrap.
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

/// Batches that have become durable.
#[derive(Debug, Default)]
pub struct Written {
    pub(crate) through: Option<AppendSeq>,
    /// The time from the first append to the end of the sync.
    pub(crate) took: Duration,
    /// The bootstrap's request to persist the initial members, and whether that write succeeded.
    pub(crate) members: Option<(Box<SaveRequest>, bool)>,
    /// The log is committed and durable at least up to this decree. Set only if the batches updated the progress file.
    pub(crate) held: Option<Decree>,
    /// The number of metadata writes.
    pub(crate) metadata_writes: usize,
}

impl Appended {
    /// Writes the metadata of the batches, appends their records, and writes a member set.
    ///
    /// # Errors
    /// When the log has failed.
    pub fn new(files: &Files, log: &mut LogWriter, batches: Vec<Batch>) -> Result<Appended, LogWriteError> {
        let mut all = Appended::default();
        for batch in batches {
            all.written.metadata_writes += batch.metadata_writes.len();
            batch.metadata_writes.into_iter().try_for_each(|change| change.write(files)).map_err(
                |error| LogWriteError {
                    path: files.directory().path().to_owned(),
                    reason: error.to_string(),
                },
            )?;
            batch.records.iter().try_for_each(|(record, new_log)| log.append(record, *new_log))?;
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

    /// The last record that the driver has to make durable, if there is any.
    #[must_use]
    pub const fn through(&self) -> Option<AppendSeq> {
        self.written.through
    }

    /// Writes the files that must wait until the records are durable. `took` is the duration of the log write.
    pub fn finish(self, files: &Files, took: Duration) -> Written {
        files.note_log_write(took);
        self.defunct.into_iter().for_each(|number| files.write_defunct(number));
        if let Some(Err(error)) = self.progress.map(|progress| files.directory().keep_progress(&progress)) {
            // The error can be ignored: the older progress file stays valid, and a failing disk also fails the log writes.
            tracing::debug!(%error, "cannot write the progress file");
        }
        Written { took, held: self.progress.map(|progress| progress.chosen), ..self.written }
    }
}

/// Frees space for the log. Checks once a second, and whenever a quarter of the reserve has been appended since the last check.
#[derive(Debug, Default)]
pub struct SpaceCheck {
    looked_at: Instant,
    appended: u64,
}

impl SpaceCheck {
    /// Called before `bytes` more are appended. Returns an event for the engine if space stays short.
    pub fn before_append(&mut self, files: &Files, now: Instant, bytes: u64) -> Option<Event> {
        self.appended += bytes;
        if now.since(self.looked_at) < Duration::from_secs(1) && self.appended < files.settings.reserve / 4 {
            return None;
        }
        *self = SpaceCheck { looked_at: now, appended: 0 };
        (!files.make_room(bytes)).then_some(Event::DiskFull)
    }
}
