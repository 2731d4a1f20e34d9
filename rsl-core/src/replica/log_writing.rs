//! Decides which thread writes the log: the thread that runs the turns while the disk is fast, and the second thread
//! while it is slow.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::files::Files;
use super::mailbox::LoopMessage;
use super::shared::Shared;
use crate::engine::{AppendSeq, SaveRequest, StopReason};
use crate::format::{JournalKey, Progress, Record};
use crate::storage::{AppendLog, Journal, LogWriteError};
use crate::threads::Signal;
use crate::types::{Decree, Instant};

/// If a write on the loop's thread takes longer than this, the other thread takes over the turns.
const PATIENCE: Duration = Duration::from_millis(20);
/// If two of the last eight writes took longer than this, the second thread does the next write, because its wake-up
/// then costs little in comparison. A single slow write says nothing about the next one, because every disk has
/// occasional stalls.
const SLOW: Duration = Duration::from_millis(5);
const SLOW_WRITES: u32 = 2;
/// After this many checks without a write, the second thread sleeps until there is one.
const IDLE_LOOKS: u32 = 50;
/// A write that takes this long is reported, and reported again after each further interval.
const HANGS: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time that the end of a replica waits for a disk that hangs.
const LAST_WRITE: Duration = Duration::from_secs(2);

/// The records of a turn that must become durable. They are written in order and synced once.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) records: Vec<(Record, Option<Decree>)>,
    /// The last append.
    pub(super) through: Option<AppendSeq>,
    /// The highest defunct configuration number, written after the records.
    pub(super) defunct: Option<u32>,
    /// How far the log reaches with these records, written after them.
    pub(super) progress: Option<Progress>,
    /// The first member set of a bootstrap.
    pub(super) members: Option<SaveRequest>,
}

impl Batch {
    pub(super) const fn is_empty(&self) -> bool {
        self.records.is_empty() && self.defunct.is_none() && self.members.is_none()
    }

    fn len(&self) -> u64 {
        self.records.iter().map(|(record, _)| record.padded_len()).sum()
    }
}

/// Batches that have become durable.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) through: Option<AppendSeq>,
    /// The time from the first append to the end of the sync.
    pub(super) took: Duration,
    /// The first member set, and whether it was written.
    pub(super) members: Option<(SaveRequest, bool)>,
}

/// Batches whose records are appended, but not durable yet.
#[derive(Debug)]
struct Appended {
    written: Written,
    /// The lengths of the votes.
    votes: Vec<u64>,
    defunct: Option<u32>,
    progress: Option<Progress>,
    len: u64,
    started: Instant,
}

/// The next task of the second thread.
#[derive(Debug)]
pub(super) enum Duty {
    /// Run the turns, because the thread that ran them is blocked in a write.
    RunTurns,
    Write(Vec<Batch>),
    /// Nothing now. Only a task of the workers gets this answer.
    Nothing,
    End,
}

#[derive(Debug, Default)]
struct State {
    /// The batches for the second thread.
    queue: Vec<Batch>,
    /// The start of the current write, on either thread.
    writing: Option<Instant>,
    /// Whether the loop's thread does this write, so that the turns wait for it.
    turns_wait: bool,
    /// One bit for each recent write, the newest in the lowest place. It is set if the write was slow.
    slow: u8,
    /// Whether the second thread monitors the duration of the write.
    watched: bool,
    /// The number of writes started so far.
    count: u64,
    /// When the current or last write was reported as hanging.
    reported: Option<Instant>,
    ended: bool,
}

/// The log, shared by the two threads of the loop.
#[derive(Debug)]
pub(super) struct Logging {
    state: Mutex<State>,
    /// Wakes the second thread.
    pub(super) duty: Signal,
    /// Reports to the end of the replica that a write has finished.
    written: Condvar,
    writer: Mutex<Box<dyn AppendLog>>,
    /// What a journal is making durable.
    journaling: Mutex<Option<Result<Appended, LogWriteError>>>,
    files: Arc<Files>,
    shared: Arc<Shared>,
    /// The replica ends when a write takes longer.
    hang_limit: Option<Duration>,
}

impl Logging {
    pub(super) fn new(
        writer: Box<dyn AppendLog>,
        files: Arc<Files>,
        shared: Arc<Shared>,
        hang_limit: Option<Duration>,
    ) -> Logging {
        let (state, duty, written) = (Mutex::default(), Signal::default(), Condvar::new());
        Logging {
            state,
            duty,
            written,
            writer: Mutex::new(writer),
            journaling: Mutex::default(),
            files,
            shared,
            hang_limit,
        }
    }

    /// Submits a batch from the loop. If the batch is returned, the caller must write it at once on its own thread,
    /// and then call [`written`](Self::written). `is_urgent`: the turns must not wait for the disk.
    pub(super) fn submit(&self, batch: Batch, is_urgent: bool) -> Option<Batch> {
        let now = self.shared.clock.now();
        self.shared.progress.add_unwritten(batch.len());
        let mut state = self.state.lock();
        let is_fast = !is_urgent && state.slow.count_ones() < SLOW_WRITES;
        let here = is_fast && state.writing.is_none() && state.queue.is_empty();
        let batch = if here {
            self.begin(&mut state, now);
            state.turns_wait = true;
            Some(batch)
        } else {
            state.queue.push(batch);
            None
        };
        if !here || !state.watched {
            state.watched = true;
            self.duty.notify_all();
        }
        batch
    }

    fn begin(&self, state: &mut State, now: Instant) {
        state.begin(now);
        self.shared.progress.set_writing(Some(now));
    }

    fn end_write(&self, state: &mut State) {
        state.end(self.shared.clock.now());
        self.shared.progress.set_writing(None);
    }

    /// Reports that a write on the loop's thread has finished. Returns whether that thread still runs the turns.
    pub(super) fn written(&self) -> bool {
        let mut state = self.state.lock();
        self.end_write(&mut state);
        let runs_turns = std::mem::take(&mut state.turns_wait);
        if !runs_turns {
            // The other thread may have more to write, or wait for the last write.
            self.duty.notify_all();
            self.written.notify_all();
        }
        runs_turns
    }

    /// Waits until there is a task for the second thread, and returns it.
    pub(super) fn wait_for_duty(&self) -> Duty {
        let mut state = self.state.lock();
        let (mut idle, mut count) = (0, state.count);
        loop {
            let now = self.shared.clock.now();
            if state.writing.is_none() && !state.queue.is_empty() {
                self.begin(&mut state, now);
                return Duty::Write(std::mem::take(&mut state.queue));
            }
            if state.ended {
                return Duty::End;
            }
            if state.turns_wait && state.writing.is_some_and(|since| now.since(since) >= PATIENCE) {
                state.turns_wait = false;
                return Duty::RunTurns;
            }
            if self.duty.has_tasks() {
                return Duty::Nothing;
            }
            idle = if state.count == count && state.writing.is_none() { idle + 1 } else { 0 };
            count = state.count;
            if idle > IDLE_LOOKS {
                (idle, state.watched) = (0, false);
                self.duty.wait(&mut state);
            } else {
                state.watched = true;
                self.duty.wait_until(&mut state, std::time::Instant::now() + PATIENCE);
            }
        }
    }

    /// Reports that a write of the second thread has finished.
    pub(super) fn written_by_second(&self) {
        self.end_write(&mut self.state.lock());
        self.written.notify_all();
    }

    /// Makes batches durable. After a failure the replica must not promise anything [PROTO-30].
    pub(super) fn write(&self, batches: Vec<Batch>) -> Result<Written, LogWriteError> {
        let mut writer = self.writer.lock();
        let appended = self.append(&mut **writer, batches)?;
        if appended.written.through.is_some() {
            writer.flush()?;
        }
        drop(writer);
        Ok(self.finish(appended))
    }

    /// Appends the records of the batches, and writes a member set.
    fn append(&self, writer: &mut dyn AppendLog, batches: Vec<Batch>) -> Result<Appended, LogWriteError> {
        let len = batches.iter().map(Batch::len).sum();
        let mut appended = Appended {
            written: Written::default(),
            votes: Vec::new(),
            defunct: None,
            progress: None,
            len,
            started: self.shared.clock.now(),
        };
        for batch in batches {
            for (record, new_log) in batch.records {
                writer.append(&record, new_log)?;
                if let Record::Vote(_) = &record {
                    appended.votes.push(record.padded_len());
                }
            }
            appended.written.through = batch.through.or(appended.written.through);
            appended.defunct = batch.defunct.or(appended.defunct);
            appended.progress = batch.progress.or(appended.progress);
            if let Some(request) = batch.members {
                let persisted = self.files.persist_members(&request);
                appended.written.members = Some((request, persisted));
            }
        }
        Ok(appended)
    }

    /// Does what follows when the records are durable.
    fn finish(&self, mut appended: Appended) -> Written {
        if appended.written.through.is_some() {
            let took = self.shared.clock.now().since(appended.started);
            self.shared.counters.log_written(appended.votes.into_iter(), took);
            appended.written.took = took;
        }
        self.shared.progress.remove_unwritten(appended.len);
        if let Some(number) = appended.defunct {
            self.files.write_defunct(number);
        }
        if let Some(Err(error)) =
            appended.progress.map(|progress| self.files.directory().keep_progress(&progress))
        {
            // An older file is still true, and a disk that fails shows in the log writes.
            tracing::debug!(%error, "cannot write the progress file");
        }
        appended.written
    }

    /// Writes the waiting batches to the log, and adds them to the journal. Returns whether there were any.
    pub(super) fn write_into(&self, journal: &mut Journal, key: JournalKey) -> bool {
        let mut state = self.state.lock();
        if state.queue.is_empty() {
            return false;
        }
        self.begin(&mut state, self.shared.clock.now());
        let batches = std::mem::take(&mut state.queue);
        drop(state);
        let mut writer = self.writer.lock();
        let appended = self.append(&mut **writer, batches);
        let added = appended.and_then(|appended| writer.flush_into(journal, key).map(|()| appended));
        *self.journaling.lock() = Some(added);
        true
    }

    /// The journal has committed what [`write_into`](Self::write_into) has added, or failed to.
    pub(super) fn journaled(&self, result: Result<(), &std::io::Error>) {
        let Some(added) = self.journaling.lock().take() else { return };
        let reason = |error: &std::io::Error| LogWriteError {
            path: self.files.directory().path().to_owned(),
            reason: format!("its journal cannot be written: {error}"),
        };
        let written = added.and_then(|added| result.map(|()| added).map_err(reason)).map(|added| {
            self.writer.lock().journaled();
            self.finish(added)
        });
        self.shared.mailbox.post(LoopMessage::Logged(written));
        self.written_by_second();
    }

    /// Reports a write that hangs: when it starts to hang, then once a minute, and when it has finished. Returns when
    /// to call again. Ends the replica when the write takes longer than its limit.
    pub(super) fn report(&self) -> Option<Instant> {
        let now = self.shared.clock.now();
        let mut state = self.state.lock();
        let since = state.writing?;
        let limit = self.hang_limit.map(|limit| since + limit);
        if limit.is_some_and(|limit| now >= limit) {
            let seconds = now.since(since).as_secs();
            let why = format!("the disk hangs: a write has been running for {seconds} s");
            self.shared.stop(StopReason::LogFailed(why));
            return None;
        }
        let due = match state.reported {
            Some(at) => (at + REPORT_INTERVAL).max(since + HANGS),
            None => since + HANGS,
        };
        if now < due {
            return limit.into_iter().chain([due]).min();
        }
        state.reported = Some(now);
        drop(state);
        let seconds = now.since(since).as_secs();
        tracing::error!(alert = true, seconds, "the disk hangs: a write to the log is not finished");
        limit.into_iter().chain([now + REPORT_INTERVAL]).min()
    }

    /// Waits for the remaining batches; no further one may follow. Returns false if the disk hangs.
    pub(super) fn end(&self) -> bool {
        let until = std::time::Instant::now() + LAST_WRITE;
        let mut state = self.state.lock();
        state.ended = true;
        self.duty.notify_all();
        while state.writing.is_some() || !state.queue.is_empty() {
            if self.written.wait_until(&mut state, until).timed_out() {
                return false;
            }
        }
        true
    }

    /// Releases the space that was preallocated after the records. Returns false if that failed.
    pub(super) fn close(&self) -> bool {
        let closed = self.writer.lock().close();
        if let Err(error) = &closed {
            // Every record is durable in the log or in the journal, and a restart truncates the rest as well.
            tracing::warn!(%error, "cannot close the log in order: the next start completes it");
        }
        closed.is_ok()
    }

    /// The log contains everything that the next start needs.
    pub(super) fn leave_journal(&self) {
        if let Err(error) = self.files.directory().leave_journal() {
            tracing::warn!(%error, "the next start will read the journal");
        }
    }
}

impl State {
    fn begin(&mut self, now: Instant) {
        self.writing = Some(now);
        self.count += 1;
    }

    fn end(&mut self, now: Instant) {
        let Some(since) = self.writing.take() else { return };
        let took = now.since(since);
        self.slow = self.slow << 1 | u8::from(took > SLOW);
        if self.reported.is_some_and(|at| at >= since) {
            let seconds = took.as_secs();
            tracing::warn!(alert = true, seconds, "the disk works again: the write to the log is finished");
        }
    }
}
