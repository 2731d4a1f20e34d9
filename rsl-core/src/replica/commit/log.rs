//! The log of a running replica. It takes batches of records, makes them durable through a `Device`, and then
//! tells the loop.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::device::Device;
use crate::engine::StopReason;
use crate::format::Record;
use crate::node::{Appended, Batch, SpaceCheck, Written};
use crate::replica::files::Files;
use crate::replica::shared::{LoopMessage, Shared};
use crate::storage::{LogWriteError, LogWriter};
use crate::threads::Signal;
use crate::types::Instant;

/// If a log write or an execution of decrees blocks the loop's thread for longer than this, the second thread
/// takes over the loop.
const TAKEOVER_DELAY: Duration = Duration::from_millis(20);
/// If two of the last eight writes took longer than this, the loop's second thread does the next write.
/// Waking that thread is cheap compared with a slow write. One slow write is not enough, because every disk
/// stalls occasionally.
const SLOW: Duration = Duration::from_millis(5);
const SLOW_WRITES: u32 = 2;
/// After this many checks find no write in progress, the loop's second thread sleeps until a write begins.
const MAX_IDLE_CHECKS: u32 = 50;
/// A log write that takes this long is reported as hanging. The report is repeated every `REPORT_INTERVAL`.
const HANGS: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping replica waits for its last log write before it treats the disk as hanging.
pub(crate) const LAST_WRITE: Duration = Duration::from_secs(2);

/// A log write in progress, with the data needed to update the statistics.
#[derive(Debug)]
struct Write {
    batches: Appended,
    len: u64,
    started: Instant,
}

/// The next task of the loop's second thread.
#[derive(Debug)]
pub(crate) enum Duty {
    /// Take over the loop, because the thread that ran it is blocked in a write or in the application.
    RunTurns,
    /// Call [`Log::write`].
    Write,
    /// There is no work now. This is returned only to a `Task` on the shared worker threads, because such a
    /// task must not block.
    Nothing,
    End,
}

#[derive(Debug, Default)]
struct State {
    /// The batches that are waiting to be written.
    queue: Vec<Batch>,
    /// When the current log write began, whichever thread performs it.
    writing: Option<Instant>,
    /// Whether the current write runs on the loop's thread and therefore blocks the loop.
    turns_wait: bool,
    /// When the loop's thread began to execute decrees. The loop is blocked meanwhile.
    executing: Option<Instant>,
    /// Whether the second thread must both run the loop and write the log. This is the case while the loop's
    /// usual thread is blocked in an execution of decrees that has taken too long.
    is_alone: bool,
    /// The result of a write on the loop's thread, and the id of that thread. `write_here` collects the
    /// result.
    result: Option<(ThreadId, Result<Written, LogWriteError>)>,
    /// A bit mask of the recent writes, in which a set bit means a slow write. The lowest bit is the newest
    /// write.
    slow: u8,
    /// Whether the loop's second thread is monitoring how long the current log write takes.
    watched: bool,
    /// How many times a log write or an execution of decrees has started.
    count: u64,
    /// When the current or last write was reported as hanging.
    reported: Option<Instant>,
    ended: bool,
}

#[derive(Debug)]
struct Writer {
    files: LogWriter,
    /// A buffer for the batches of one write. It is empty between writes.
    batches: Vec<Batch>,
    /// The result of appending batches to the log. It is kept here while the `Device` makes those batches
    /// durable.
    appended: Option<Result<Write, LogWriteError>>,
    /// The length of each log entry in the current write.
    votes: Vec<u64>,
    is_closed: bool,
    space: SpaceCheck,
}

/// The log of a running replica. The loop's thread writes it while the disk is fast, and the loop's second
/// thread writes it otherwise. If the `Device` has its own writer thread, that thread does all the writing
/// instead.
pub(crate) struct Log {
    state: Mutex<State>,
    /// Wakes the loop's second thread, which writes the log when the disk is slow.
    pub(crate) duty: Signal,
    /// Signals a finished write to the thread that is ending the replica.
    written: Condvar,
    writer: Mutex<Writer>,
    device: Box<dyn Device>,
    pub(crate) files: Arc<Files>,
    pub(crate) shared: Arc<Shared>,
}

impl Log {
    pub(crate) fn new(
        log: LogWriter,
        device: Box<dyn Device>,
        files: &Arc<Files>,
        shared: &Arc<Shared>,
    ) -> Arc<Log> {
        let state = Mutex::default();
        let duty = Signal::default();
        let written = Condvar::new();
        let writer = Mutex::new(Writer {
            files: log,
            batches: Vec::new(),
            appended: None,
            votes: Vec::new(),
            is_closed: false,
            space: SpaceCheck::default(),
        });
        let log = Arc::new(Log {
            state,
            duty,
            written,
            writer,
            device,
            files: Arc::clone(files),
            shared: Arc::clone(shared),
        });
        log.device.attach(&log);
        log
    }

    /// Whether the `Device` has its own thread that writes the log. If so, the loop needs no second thread.
    pub(crate) fn has_other_writer(&self) -> bool {
        self.device.has_writer()
    }

    /// Queues a batch. The loop gets [`LoopMessage::Logged`] when the batch is durable. If `may_wait` is set
    /// and the disk is fast, this returns true, and the caller must call [`write_here`](Self::write_here) at
    /// once.
    pub(crate) fn submit(self: &Arc<Self>, batch: Batch, may_wait: bool) -> bool {
        self.shared.progress.add_unwritten(batch.bytes());
        let mut state = self.state.lock();
        let is_first = state.queue.is_empty();
        state.queue.push(batch);
        if self.device.has_writer() {
            drop(state);
            if is_first {
                self.write();
            }
            return false;
        }
        // The caller writes if the disk is fast or no second thread is free, but never ahead of another
        // batch.
        let is_worth_it = may_wait && state.slow.count_ones() < SLOW_WRITES;
        let here = (is_worth_it || state.is_alone) && state.writing.is_none() && is_first;
        if here {
            self.begin(&mut state, self.shared.clock.now());
            state.turns_wait = true;
        }
        // Wake the second thread, to do the write or to watch its duration.
        if !here || !state.watched {
            state.watched = true;
            self.duty.notify_all();
        }
        here
    }

    /// Writes on the loop's thread, and returns the result. Returns `None` if the write took so long that the
    /// other thread has taken over the loop.
    pub(crate) fn write_here(self: &Arc<Self>) -> Option<Result<Written, LogWriteError>> {
        self.write();
        self.state
            .lock()
            .result
            .take_if(|(writer, _)| *writer == thread::current().id())
            .map(|(_, result)| result)
    }

    /// Tries to begin executing decrees on the loop's thread. Returns false if the second thread is busy, and
    /// so could not take over the loop. After `true`, the caller must call
    /// [`end_execution`](Self::end_execution).
    pub(crate) fn begin_execution(&self) -> bool {
        let mut state = self.state.lock();
        if state.is_alone || state.writing.is_some() || !state.queue.is_empty() {
            return false;
        }
        state.executing = Some(self.shared.clock.now());
        state.count += 1;
        if !std::mem::replace(&mut state.watched, true) {
            self.duty.notify_all();
        }
        true
    }

    /// Ends an execution on the loop's thread. Returns false if it took so long that the second thread has
    /// taken over the loop.
    pub(crate) fn end_execution(&self) -> bool {
        let mut state = self.state.lock();
        state.is_alone = false;
        state.executing.take().is_some()
    }

    /// Passes the queued batches of log records to the `Device`, which makes them durable.
    pub(crate) fn write(self: &Arc<Self>) {
        self.device.commit(self);
    }

    fn begin(&self, state: &mut State, now: Instant) {
        state.begin(now);
        self.shared.progress.set_writing(Some(now));
    }

    /// Waits until there is a task for the second thread, and returns it.
    pub(crate) fn wait_for_duty(&self) -> Duty {
        let mut state = self.state.lock();
        let mut idle = 0;
        let mut count = state.count;
        loop {
            let now = self.shared.clock.now();
            if state.writing.is_none() && !state.queue.is_empty() {
                self.begin(&mut state, now);
                return Duty::Write;
            }
            if state.ended {
                return Duty::End;
            }
            if state.turns_wait && state.writing.is_some_and(|since| now.since(since) >= TAKEOVER_DELAY) {
                state.turns_wait = false;
                return Duty::RunTurns;
            }
            if state.executing.take_if(|since| now.since(*since) >= TAKEOVER_DELAY).is_some() {
                state.is_alone = true;
                return Duty::RunTurns;
            }
            if self.duty.has_tasks() {
                return Duty::Nothing;
            }
            idle = if state.count == count && state.writing.is_none() { idle + 1 } else { 0 };
            count = state.count;
            if idle > MAX_IDLE_CHECKS {
                idle = 0;
                state.watched = false;
                self.duty.wait(&mut state);
            } else {
                state.watched = true;
                self.duty.wait_until(&mut state, std::time::Instant::now() + TAKEOVER_DELAY);
            }
        }
    }

    /// Appends the waiting batches, and calls `flush` to write them. The `Device` calls this, and must call
    /// [`tell`](Self::tell) afterwards.
    pub(crate) fn append_waiting(&self, flush: impl FnOnce(&mut LogWriter) -> Result<(), LogWriteError>) {
        let writer = &mut *self.writer.lock();
        let mut state = self.state.lock();
        let begun = state.writing.unwrap_or_else(|| self.shared.clock.now());
        if state.writing.is_none() {
            self.begin(&mut state, begun);
        }
        let batches = &mut writer.batches;
        std::mem::swap(&mut state.queue, batches);
        drop(state);
        let len = batches.iter().map(Batch::bytes).sum();
        let span = self.shared.span.enter();
        if let Some(event) = writer.space.before_append(&self.files, begun, len) {
            self.shared.mailbox.event(event);
        }
        drop(span);
        writer.votes.clear();
        for (record, _) in batches.iter().flat_map(|batch| &batch.records) {
            if matches!(record, Record::Vote(_)) {
                writer.votes.push(record.padded_len());
            }
        }
        let started = self.shared.clock.now();
        writer.appended =
            Some(Appended::new(&self.files, &mut writer.files, batches.drain(..)).and_then(|batches| {
                batches.through().map_or(Ok(()), |_| flush(&mut writer.files))?;
                Ok(Write { batches, len, started })
            }));
    }

    /// Reports the result of a write. The device calls this when the appended records are durable, or the
    /// write has failed. After a failure, the replica must not make any further promise [PROTO-30].
    pub(crate) fn tell(&self, durable: Result<(), LogWriteError>) {
        let mut writer = self.writer.lock();
        let has_appended = writer.appended.is_some();
        let appended = match (writer.appended.take(), durable) {
            (Some(Err(error)), _) | (_, Err(error)) => Err(error),
            (appended, Ok(())) => appended.expect("a device appends before it tells"),
        };
        if appended.is_ok() {
            writer.files.journaled();
        }
        drop(writer);
        let result = appended.map(|appended| self.finish(appended));
        let mut state = self.state.lock();
        if !has_appended {
            // A failed device takes no more batches, so drop them. Otherwise a stopping replica would wait
            // for them.
            state.queue.clear();
        }
        state.end(self.shared.clock.now());
        self.shared.progress.set_writing(None);
        // If the loop waits for this write, `write_here` returns the result. Otherwise the mailbox carries
        // it.
        if std::mem::take(&mut state.turns_wait) {
            state.result = Some((thread::current().id(), result));
            return;
        }
        self.shared.mailbox.post(LoopMessage::Logged(result));
        // Wake the other thread, which may have more batches to write, or may be waiting for the last write.
        if !state.queue.is_empty() || state.ended {
            self.duty.notify_all();
        }
        self.written.notify_all();
    }

    /// Updates the counters and completes the batches, after their records have become durable.
    fn finish(&self, write: Write) -> Written {
        let took = self.shared.clock.now().since(write.started);
        if write.batches.through().is_some() {
            self.shared.counters.log_written(self.writer.lock().votes.iter().copied(), took);
        }
        self.shared.progress.remove_unwritten(write.len);
        write.batches.finish(&self.files, took)
    }

    /// Logs an error when a write starts to hang, and then once a minute. Stops the replica if the write
    /// exceeds its time limit. Returns when to call this method again.
    pub(crate) fn report(&self) -> Option<Instant> {
        let now = self.shared.clock.now();
        let mut state = self.state.lock();
        let since = state.writing?;
        let limit = self.shared.config.disk_hang_limit.map(|limit| since + limit);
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
        tracing::error!(
            alert = true,
            seconds,
            see = "docs/RECOVERY.md#a-disk-hangs",
            "the disk hangs: a write to the log is not finished"
        );
        limit.into_iter().chain([now + REPORT_INTERVAL]).min()
    }

    /// Waits until the remaining batches are written. No batch may be submitted afterwards. Returns false if
    /// the disk hangs.
    pub(crate) fn end(&self) -> bool {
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

    /// Closes the log. This frees the unused preallocated space at the end of the log file, and detaches the
    /// `Device`. Afterwards the replica needs only its member directory to restart.
    pub(crate) fn close(&self) {
        let mut writer = self.writer.lock();
        if !std::mem::replace(&mut writer.is_closed, true)
            && let Err(error) = writer.files.close().and_then(|()| self.device.detach(self))
        {
            // A warning is enough: every record is durable in the log or in the journal, and the replica
            // truncates the unused space when it restarts.
            tracing::warn!(%error, "cannot close the log in order: the next start completes it");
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
