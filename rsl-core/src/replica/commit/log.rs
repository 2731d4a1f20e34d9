//! The log of a running replica. It takes batches of records, makes them durable through a `Device`, and then
//! tells the loop.
//!
//! The loop has two threads. The *loop's thread* runs the turns, and writes the log itself while the disk is
//! fast. The *second thread* waits in [`Log::wait_for_duty`]. It writes while the disk is slow, and it takes
//! over the loop if the loop's thread blocks in a write or in the application. The two then swap roles.
//!
//! On either thread, a write takes the same steps: [`Log::write`] calls the `Device`, which calls
//! [`Log::append_waiting`], makes the records durable, and calls [`Log::complete_write`].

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
const SLOW_WRITE: Duration = Duration::from_millis(5);
const SLOW_WRITE_COUNT: u32 = 2;
/// After this many checks find no write in progress, the loop's second thread sleeps until a write begins.
const MAX_IDLE_CHECKS: u32 = 50;
/// A log write that takes this long is reported as hanging. The report is repeated every `REPORT_INTERVAL`.
const HANG_THRESHOLD: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping replica waits for its last log write before it treats the disk as hanging.
pub(crate) const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// A log write in progress, with the data needed to update the statistics.
#[derive(Debug)]
struct PendingWrite {
    batches: Appended,
    /// The size of the batches in bytes.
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
    /// The replica is stopping, and no batch is left for this thread.
    End,
}

#[derive(Debug, Default)]
struct State {
    /// The batches that are waiting to be written.
    queue: Vec<Batch>,
    /// When the current log write began, whichever thread performs it.
    writing_since: Option<Instant>,
    /// Whether the current write runs on the loop's thread and therefore blocks the loop. A takeover clears
    /// this, so that the result goes to the new thread of the loop, through the mailbox.
    write_blocks_loop: bool,
    /// When the loop's thread began to execute decrees. The loop is blocked meanwhile.
    executing_since: Option<Instant>,
    /// Whether the loop was taken over from a thread that is still executing decrees. Until that execution
    /// ends, the thread that runs the loop has no helper, and must write the log too.
    is_other_thread_executing: bool,
    /// The result of a write on the loop's thread, until `write_here` collects it.
    loop_write_result: Option<LoopWriteResult>,
    /// A bit mask of the recent writes, in which a set bit means a slow write. The lowest bit is the newest
    /// write.
    slow_writes: u8,
    /// Whether the second thread wakes at intervals to check on the loop's thread. Otherwise it sleeps, and
    /// must be woken before the loop's thread does anything that may block.
    is_loop_watched: bool,
    /// How many times a log write or an execution of decrees has started. While this number stays the same,
    /// the loop is idle.
    start_count: u64,
    /// When the current or last write was reported as hanging.
    hang_reported_at: Option<Instant>,
    /// Whether the replica is stopping, and only waits for the remaining batches to be written.
    is_draining: bool,
}

#[derive(Debug)]
struct LoopWriteResult {
    /// The thread that did the write. Only that thread may collect the result.
    thread: ThreadId,
    result: Result<Written, LogWriteError>,
}

#[derive(Debug)]
struct Writer {
    log_writer: LogWriter,
    /// A buffer for the batches of one write. It is empty between writes.
    batches: Vec<Batch>,
    /// The result of appending batches to the log. It is kept here while the `Device` makes those batches
    /// durable.
    appended: Option<Result<PendingWrite, LogWriteError>>,
    /// The length of each log entry in the current write.
    vote_lens: Vec<u64>,
    is_closed: bool,
    /// Checks the free disk space before an append.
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
        log_writer: LogWriter,
        device: Box<dyn Device>,
        files: &Arc<Files>,
        shared: &Arc<Shared>,
    ) -> Arc<Log> {
        let state = Mutex::default();
        let duty = Signal::default();
        let written = Condvar::new();
        let writer = Mutex::new(Writer {
            log_writer,
            batches: Vec::new(),
            appended: None,
            vote_lens: Vec::new(),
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
    pub(crate) fn device_has_writer(&self) -> bool {
        self.device.has_writer()
    }

    /// Queues a batch. The loop gets [`LoopMessage::Logged`] when the batch is durable. If `may_block` is set
    /// and the disk is fast, this returns true, and the caller must call [`write_here`](Self::write_here) at
    /// once.
    pub(crate) fn submit(self: &Arc<Self>, batch: Batch, may_block: bool) -> bool {
        self.shared.progress.add_unwritten(batch.bytes());
        let mut state = self.state.lock();
        let was_queue_empty = state.queue.is_empty();
        state.queue.push(batch);

        if self.device.has_writer() {
            drop(state);
            // This only notifies the device's thread, which takes the whole queue. So once is enough.
            if was_queue_empty {
                self.write();
            }
            return false;
        }

        // The caller writes if the disk is fast or no other thread is free, but never ahead of another batch.
        let is_disk_fast = state.slow_writes.count_ones() < SLOW_WRITE_COUNT;
        let should_caller_write = (may_block && is_disk_fast) || state.is_other_thread_executing;
        let is_next_to_write = was_queue_empty && state.writing_since.is_none();
        if should_caller_write && is_next_to_write {
            self.begin_write(&mut state, self.shared.clock.now());
            state.write_blocks_loop = true;
            self.ensure_loop_is_watched(&mut state);
            return true;
        }

        // Wake the second thread to do the write.
        state.is_loop_watched = true;
        self.duty.notify_all();
        false
    }

    /// Wakes the second thread if it sleeps, so that it notices when the loop's thread blocks for too long.
    fn ensure_loop_is_watched(&self, state: &mut State) {
        if !state.is_loop_watched {
            state.is_loop_watched = true;
            self.duty.notify_all();
        }
    }

    /// Writes on the loop's thread, and returns the result. Returns `None` if the write took so long that the
    /// other thread has taken over the loop.
    pub(crate) fn write_here(self: &Arc<Self>) -> Option<Result<Written, LogWriteError>> {
        self.write();
        let is_own = |finished: &mut LoopWriteResult| finished.thread == thread::current().id();
        let finished = self.state.lock().loop_write_result.take_if(is_own)?;
        Some(finished.result)
    }

    /// Tries to begin executing decrees on the loop's thread. Returns false if the second thread is busy, and
    /// so could not take over the loop. After `true`, the caller must call
    /// [`end_execution`](Self::end_execution).
    pub(crate) fn begin_execution(&self) -> bool {
        let mut state = self.state.lock();
        let has_writes = state.writing_since.is_some() || !state.queue.is_empty();
        if state.is_other_thread_executing || has_writes {
            return false;
        }
        state.executing_since = Some(self.shared.clock.now());
        state.start_count += 1;
        self.ensure_loop_is_watched(&mut state);
        true
    }

    /// Ends an execution on the loop's thread. Returns false if it took so long that the second thread has
    /// taken over the loop.
    pub(crate) fn end_execution(&self) -> bool {
        let mut state = self.state.lock();
        state.is_other_thread_executing = false;
        // A takeover clears `executing_since`.
        let still_runs_loop = state.executing_since.is_some();
        state.executing_since = None;
        still_runs_loop
    }

    /// Passes the queued batches of log records to the `Device`, which makes them durable.
    pub(crate) fn write(self: &Arc<Self>) {
        self.device.commit(self);
    }

    fn begin_write(&self, state: &mut State, now: Instant) {
        state.writing_since = Some(now);
        state.start_count += 1;
        self.shared.progress.set_writing(Some(now));
    }

    /// Waits until there is a task for the second thread, and returns it.
    pub(crate) fn wait_for_duty(&self) -> Duty {
        let mut state = self.state.lock();
        let mut idle_checks = 0;
        let mut last_start_count = state.start_count;
        loop {
            let now = self.shared.clock.now();
            if state.writing_since.is_none() && !state.queue.is_empty() {
                self.begin_write(&mut state, now);
                return Duty::Write;
            }
            if state.is_draining {
                return Duty::End;
            }

            let is_overdue =
                |since: Option<Instant>| since.is_some_and(|since| now.since(since) >= TAKEOVER_DELAY);
            // Each takeover leaves a mark by which the blocked thread finds out that it has lost the loop.
            if state.write_blocks_loop && is_overdue(state.writing_since) {
                state.write_blocks_loop = false;
                return Duty::RunTurns;
            }
            if is_overdue(state.executing_since) {
                state.executing_since = None;
                state.is_other_thread_executing = true;
                return Duty::RunTurns;
            }
            let runs_on_shared_worker = self.duty.has_tasks();
            if runs_on_shared_worker {
                return Duty::Nothing;
            }

            // While the loop's thread is busy, check on it at intervals. Otherwise sleep until it has work.
            let is_idle = state.start_count == last_start_count && state.writing_since.is_none();
            idle_checks = if is_idle { idle_checks + 1 } else { 0 };
            last_start_count = state.start_count;
            if idle_checks > MAX_IDLE_CHECKS {
                idle_checks = 0;
                state.is_loop_watched = false;
                self.duty.wait(&mut state);
            } else {
                state.is_loop_watched = true;
                self.duty.wait_until(&mut state, std::time::Instant::now() + TAKEOVER_DELAY);
            }
        }
    }

    /// Appends the waiting batches, and calls `flush` to write them. The `Device` calls this, and must call
    /// [`complete_write`](Self::complete_write) afterwards.
    pub(crate) fn append_waiting(&self, flush: impl FnOnce(&mut LogWriter) -> Result<(), LogWriteError>) {
        let writer = &mut *self.writer.lock();
        let mut state = self.state.lock();
        let write_begun = match state.writing_since {
            Some(since) => since,
            // The device has a thread of its own, so `submit` has not begun the write.
            None => {
                let now = self.shared.clock.now();
                self.begin_write(&mut state, now);
                now
            }
        };
        let batches = &mut writer.batches;
        std::mem::swap(&mut state.queue, batches);
        drop(state);

        // Check the free space on the disk, and pass any finding to the engine.
        let len = batches.iter().map(Batch::bytes).sum();
        let span = self.shared.span.enter();
        if let Some(event) = writer.space.before_append(&self.files, write_begun, len) {
            self.shared.mailbox.event(event);
        }
        drop(span);

        // The statistics need the lengths after the batches are gone.
        writer.vote_lens.clear();
        for (record, _) in batches.iter().flat_map(|batch| &batch.records) {
            if matches!(record, Record::Vote(_)) {
                writer.vote_lens.push(record.padded_len());
            }
        }

        let started = self.shared.clock.now();
        let appended = Appended::new(&self.files, &mut writer.log_writer, batches.drain(..));
        if crate::CHECKS_INVARIANTS {
            writer.log_writer.check_invariants();
        }
        writer.appended = Some(appended.and_then(|batches| {
            let has_records = batches.through().is_some();
            if has_records {
                flush(&mut writer.log_writer)?;
            }
            Ok(PendingWrite { batches, len, started })
        }));
    }

    /// Reports the result of a write. The device calls this when the appended records are durable, or the
    /// write has failed. After a failure, the replica must not make any further promise [PROTO-30].
    pub(crate) fn complete_write(&self, durable: Result<(), LogWriteError>) {
        let mut writer = self.writer.lock();
        // A device that has failed may report that without having appended anything.
        let has_appended = writer.appended.is_some();
        let appended = match (writer.appended.take(), durable) {
            // If both have failed, the earlier error is the cause.
            (Some(Err(append_error)), _) => Err(append_error),
            (_, Err(device_error)) => Err(device_error),
            (appended, Ok(())) => appended.expect("a device appends before it tells"),
        };
        if appended.is_ok() {
            // If the records went into a journal, they enter the log's index only now.
            writer.log_writer.journaled();
        }
        if crate::CHECKS_INVARIANTS {
            writer.log_writer.check_invariants();
        }
        drop(writer);

        let now = self.shared.clock.now();
        let result = appended.map(|write| self.finish_durable_write(now, write));
        let mut state = self.state.lock();
        if !has_appended {
            // A failed device takes no more batches, so drop them. Otherwise a stopping replica would wait
            // for them.
            state.queue.clear();
        }
        state.end_write(now);
        self.shared.progress.set_writing(None);

        // If the loop waits for this write, `write_here` returns the result. Otherwise the mailbox carries
        // it.
        if std::mem::take(&mut state.write_blocks_loop) {
            state.loop_write_result = Some(LoopWriteResult { thread: thread::current().id(), result });
            return;
        }
        self.shared.mailbox.post(LoopMessage::Logged(result));
        // Wake the other thread, which may have more batches to write, or may be waiting for the last write.
        if !state.queue.is_empty() || state.is_draining {
            self.duty.notify_all();
        }
        self.written.notify_all();
    }

    /// Updates the counters and completes the batches, after their records have become durable.
    fn finish_durable_write(&self, now: Instant, write: PendingWrite) -> Written {
        let took = now.since(write.started);
        let has_records = write.batches.through().is_some();
        if has_records {
            self.shared.counters.log_written(self.writer.lock().vote_lens.iter().copied(), took);
        }
        self.shared.progress.remove_unwritten(write.len);
        write.batches.finish(&self.files, took)
    }

    /// Logs an error when a write starts to hang, and then once a minute. Stops the replica if the write
    /// exceeds its time limit. Returns when to call this method again.
    pub(crate) fn check_for_hang(&self) -> Option<Instant> {
        let now = self.shared.clock.now();
        let mut state = self.state.lock();
        let since = state.writing_since?;

        let stop_at = self.shared.config.disk_hang_limit.map(|limit| since + limit);
        if stop_at.is_some_and(|stop_at| now >= stop_at) {
            let seconds = now.since(since).as_secs();
            let why = format!("the disk hangs: a write has been running for {seconds} s");
            self.shared.stop(StopReason::LogFailed(why));
            return None;
        }

        let next_check =
            |next_report: Instant| stop_at.map_or(next_report, |stop_at| stop_at.min(next_report));
        let next_report = match state.hang_reported_at {
            Some(reported_at) => (reported_at + REPORT_INTERVAL).max(since + HANG_THRESHOLD),
            None => since + HANG_THRESHOLD,
        };
        if now < next_report {
            return Some(next_check(next_report));
        }

        state.hang_reported_at = Some(now);
        drop(state);
        let seconds = now.since(since).as_secs();
        tracing::error!(
            alert = true,
            seconds,
            see = "docs/RECOVERY.md#a-disk-hangs",
            "the disk hangs: a write to the log is not finished"
        );
        Some(next_check(now + REPORT_INTERVAL))
    }

    /// Waits until the remaining batches are written. No batch may be submitted afterwards. Returns false if
    /// the disk hangs.
    pub(crate) fn drain(&self) -> bool {
        let until = std::time::Instant::now() + LAST_WRITE_TIMEOUT;
        let mut state = self.state.lock();
        state.is_draining = true;
        self.duty.notify_all();
        while state.writing_since.is_some() || !state.queue.is_empty() {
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
        if writer.is_closed {
            return;
        }
        writer.is_closed = true;
        if let Err(error) = writer.log_writer.close().and_then(|()| self.device.detach(self)) {
            // A warning is enough: every record is durable in the log or in the journal, and the replica
            // truncates the unused space when it restarts.
            tracing::warn!(%error, "cannot close the log in order: the next start completes it");
        }
    }
}

impl State {
    /// Notes that the current write has ended, and whether it was slow.
    fn end_write(&mut self, now: Instant) {
        let Some(since) = self.writing_since.take() else { return };
        let took = now.since(since);
        self.slow_writes = self.slow_writes << 1 | u8::from(took > SLOW_WRITE);
        let was_reported_as_hanging = self.hang_reported_at.is_some_and(|at| at >= since);
        if was_reported_as_hanging {
            let seconds = took.as_secs();
            tracing::warn!(alert = true, seconds, "the disk works again: the write to the log is finished");
        }
    }
}
