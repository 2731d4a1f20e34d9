//! The log writes of a process. Each write takes all waiting batches, and lasts some simulated time.

use std::time::Duration;

use super::disk::Crash;
use super::network::ProcessId;
use super::process::Process;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use rsl_core_node::{Appended, Batch, NodeEvent, Written};
use rsl_core_protocol::format::Progress;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_storage::LogWriteError;

/// The longest time that a write blocks the loop. After that, another thread takes over the turns.
const MAX_LOOP_STALL: Duration = Duration::from_millis(20);

/// A write under way.
pub(crate) struct Write {
    batches: Appended,
    begun: Instant,
    /// What the engine wants in `progress.dat` after the write.
    progress: Option<Progress>,
    /// The time of the last turn whose records are in the write, and the last decree that the member then
    /// knew to be chosen. The checker derives from it what `progress.dat` must show.
    turn: Option<(Instant, Decree)>,
}

/// Counts the log files that these batches begin. The legacy library begins the same empty log file again
/// when a checkpoint is due by time. The simulated member just stays in that file [HARD-373].
fn count_new_logs(process: &Process, batches: &mut [Batch]) -> u64 {
    let mut count = 0;
    let mut last_begun = None;
    for (_, new_log) in batches.iter_mut().flat_map(|batch| &mut batch.records) {
        let Some(name) = *new_log else { continue };
        let current = last_begun.or_else(|| Some(process.files.index().files().pop()?.name));
        last_begun = Some(name);
        if process.node.is_legacy() && current == Some(name) {
            *new_log = None;
        } else {
            count += 1;
        }
    }
    count
}

impl World<'_> {
    /// Queues the batch of a turn, and begins a write if none is under way. That write blocks the member's
    /// loop, unless the plan or an urgent turn gives it to the second thread.
    pub(crate) fn write(&mut self, pid: ProcessId, batch: Batch, is_urgent: bool) -> Check {
        let now = self.now;
        let uses_second_thread = self.plan.writes_aside || is_urgent;
        let Some(process) = self.process(pid) else { return Ok(()) };
        let has_records = batch.through.is_some();
        if has_records {
            process.last_turn = process.chosen_as_voter().map(|chosen| (now, chosen));
        }
        process.batches.push(batch);
        let Some(duration) = self.begin_write(pid)? else { return Ok(()) };
        if !uses_second_thread && let Some(process) = self.process(pid) {
            // The legacy library waits for its disk however long that takes. This library lets another thread
            // continue the turns.
            process.blocked_until =
                now + if process.node.is_legacy() { duration } else { duration.min(MAX_LOOP_STALL) };
            // A turn that is already scheduled has to wait too.
            if let Some(planned) = process.wake_at.take() {
                self.wake(pid, planned);
            }
        }
        Ok(())
    }

    /// Begins to write the waiting batches, unless a write is under way. Returns how long it will take.
    pub(crate) fn begin_write(&mut self, pid: ProcessId) -> Result<Option<Duration>, Violation> {
        let node = pid.node;
        let now = self.now;
        let slow_for = self.nodes[node].conditions.slow_disk_until.since(now);
        let Some(process) = self.process(pid) else { return Ok(None) };
        if process.write.is_some() || process.batches.is_empty() {
            return Ok(None);
        }

        let mut batches = std::mem::take(&mut process.batches);
        let new_logs = count_new_logs(process, &mut batches);
        let bytes = batches.iter().map(Batch::bytes).sum();
        let low_space_event = process.space.before_append(&process.files, process.clock.shows(now), bytes);
        let progress = batches.iter().rev().find_map(|batch| batch.progress);
        let has_metadata = batches.iter().any(|batch| !batch.metadata_writes.is_empty());
        let batches = match Appended::new(&process.files, process.log.writer(), batches) {
            Ok(batches) => batches,
            // Records are only buffered here, so only a write of metadata can meet a failing disk.
            Err(error) if has_metadata => {
                self.die_of_disk(pid, &error)?;
                return Ok(None);
            }
            Err(error) => return Err(Violation::new("STOR-12", format!("node {node}: {error}"))),
        };
        process.write = Some(Write { batches, begun: now, progress, turn: process.last_turn.take() });
        if let Some(event) = low_space_event {
            self.give_event(pid, event);
        }
        self.counts.logs += new_logs;

        let duration = if let Some(sync) = self.plan.durations.steady_sync {
            sync
        } else if slow_for.is_zero() {
            let usual = self.plan.sync_of(node);
            self.rng.between(usual / 2, usual * 2) + Duration::from_micros(10)
        } else if self.rng.chance(200) {
            // The disk hangs.
            slow_for
        } else {
            self.rng.millis(50, 1_500)
        };
        self.after(duration, Event::Flushed(pid));
        Ok(Some(duration))
    }

    /// The write reaches the disk, and the node is told.
    pub(crate) fn flushed(&mut self, pid: ProcessId) -> Check {
        if self.crashes_here(pid) {
            return Ok(());
        }
        if let Some(result) = self.end_write(pid)? {
            self.handle(pid, NodeEvent::Written(result))?;
            self.begin_write(pid)?;
            self.schedule_next_turn(pid);
        }
        Ok(())
    }

    /// Makes the write under way durable. Returns its result for the node, or `None` if there is no write.
    pub(crate) fn end_write(
        &mut self,
        pid: ProcessId,
    ) -> Result<Option<Result<Written, LogWriteError>>, Violation> {
        let is_faulty = self.disk_is_faulty(pid.node);
        let machine = &mut self.nodes[pid.node];
        machine.disk.set_now(self.now.since(Instant(0)));
        let Some(process) = &mut machine.process else { return Ok(None) };
        let Some(Write { batches, begun, progress, turn }) = process.write.take() else { return Ok(None) };
        let through = batches.through();
        if through.is_some()
            && let Err(error) = process.log.flush()
        {
            process.batches.clear();
            return Ok(Some(Err(error)));
        }
        let written = batches.finish(&process.files, self.now.since(begun));
        machine.durable_log = process.files.index().files().last().map(|log| log.name);
        // Tell the checker what `progress.dat` must show from now on.
        let has_progress_write_failed =
            is_faulty && progress.is_some() && process.files.directory().progress().ok() != progress;
        if has_progress_write_failed {
            // The file need not show anything until a later write succeeds.
            machine.written = Default::default();
        } else if let Some(turn) = turn
            && (progress.is_some() || machine.written.shows_log())
        {
            machine.written.push(turn);
        }
        if let Some(through) = through {
            self.checker.flushed(pid.node, through)?;
        }
        Ok(Some(Ok(written)))
    }

    /// Ends the process at once, because its disk has failed.
    pub(crate) fn die_of_disk(&mut self, pid: ProcessId, why: &dyn std::fmt::Debug) -> Check {
        let down = self.expect_disk_failure(pid.node, why)?;
        self.crash(pid.node, Crash::Kill, down);
        Ok(())
    }

    /// Checks that an injected fault explains a disk failure. Returns how long the replica stays down.
    pub(crate) fn expect_disk_failure(
        &mut self,
        node: usize,
        why: &dyn std::fmt::Debug,
    ) -> Result<Duration, Violation> {
        let machine = &self.nodes[node];
        let has_cause =
            self.disk_is_faulty(node) || machine.disk.has_damaged_file() || machine.slips.has_deleted_files();
        if !has_cause {
            return Err(Violation::new("STOR-19", format!("node {node} cannot use its log: {why:?}")));
        }
        // The data of the failed sync stays in the page cache, where the next process finds it until the
        // power fails.
        Ok(self.nodes[node].conditions.broken.unwrap_or_else(|| self.rng.millis(100, 3_000)))
    }
}
