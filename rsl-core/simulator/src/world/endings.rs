//! The end of a replica's process: an orderly stop, or a crash.

use std::time::Duration;

use super::disk::Crash;
use super::network::ProcessId;
use super::process::Work;
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::written::Written;
use crate::plan::member;
use rsl_core_node::{Due, Step};
use rsl_core_protocol::engine::StopReason;

impl World<'_> {
    /// Another thread asks the loop to end the replica.
    pub(crate) fn ask_to_stop(&mut self, pid: ProcessId, reason: StopReason) {
        if let Some(process) = self.process(pid) {
            process.stop.get_or_insert(reason);
            self.wake_soon(pid);
        }
    }

    /// Stops a replica in an orderly way: finishes its remaining work, and schedules its restart.
    pub(crate) fn stop(&mut self, pid: ProcessId, reason: &StopReason) -> Check {
        let node = pid.node;
        self.trace.note(self.now, &[13, node as u64], || format!("node {node} stops: {reason:?}"));
        let mut down = self.rng.millis(10, 1_000);
        // Any reason that no injected fault or order explains is a violation.
        match reason {
            // A known assertion failure of the legacy library, which a HARD clause describes. The process
            // dies and is restarted.
            StopReason::Panicked(text) if self.is_legacy(node) && text.contains("HARD-") => {
                self.counts.legacy_deaths += 1;
                self.excuse(Excuse::LegacyBug, "needless stop");
                let down = self.rng.millis(10, 2_000);
                self.crash(node, Crash::Kill, down);
                return Ok(());
            }
            StopReason::CheckpointCopied => self.counts.reloads += 1,
            StopReason::Relinquished => {
                self.counts.relinquished += 1;
                // Half of these replicas restart in place, and so know why they have stopped.
                self.nodes[node].last_stop = self.rng.chance(500).then(|| reason.clone());
            }
            StopReason::Unloaded => self.counts.unloaded += 1,
            // The legacy library fails an assertion when it cannot write its log.
            StopReason::LogFailed(why) if self.is_legacy(node) => return self.die_of_disk(pid, why),
            StopReason::LogFailed(why) => down = self.expect_disk_failure(node, why)?,
            // An injected failure of the store explains this.
            StopReason::ApplicationFailed(_) if self.nodes[node].store.has_died() => {}
            // So does the planted flaw of the member whose state it has copied.
            StopReason::ApplicationFailed(why)
                if why.contains("cannot load the state of another member")
                    && self.process_at(node).is_some_and(|process| process.has_unloadable_copy) => {}
            StopReason::ApplicationFailed(why) if self.nodes[node].build.may_end_with(why) => {
                self.note_service_end(node, why)?
            }
            _ => return Err(Violation::new("needless stop", format!("node {node} stops: {reason:?}"))),
        }
        self.end_in_order(pid, reason, down)
    }

    /// Ends the node, the log and the application of a process, in this order. The next start comes after
    /// `down`.
    fn end_in_order(&mut self, pid: ProcessId, reason: &StopReason, down: Duration) -> Check {
        let now = self.now;
        let mut actions = Vec::new();
        let Some(process) = self.process(pid) else { return Ok(()) };
        // The mailbox may hold requests that have bypassed the batching, and each of them needs an answer.
        for event in std::mem::take(&mut process.mailbox) {
            process.node.handle(process.clock.shows(now), event, &mut actions);
        }
        process.node.end(process.clock.shows(now), reason, &mut actions);
        self.perform(pid, actions)?;

        // A stop does not wait for a disk that hangs, so some stops leave their writes unfinished.
        if self.rng.chance(700) {
            while let Some(Ok(_)) = self.end_write(pid)? {
                self.begin_write(pid)?;
            }
            if let Some(process) = self.process(pid) {
                // If the disk is broken, the next start cleans up the log instead.
                let _ = process.log.close(process.files.directory());
            }
        }

        self.make_last_calls(pid)?;
        // For the rest of the world, the exit of the process is the same as a kill.
        self.crash(pid.node, Crash::Kill, down);
        Ok(())
    }

    /// Completes what the execution thread has begun.
    fn finish_work(&mut self, pid: ProcessId) -> Check {
        loop {
            match self.process(pid).and_then(|process| process.work.take()) {
                Some(Work::Step(step)) => self.perform_step(pid, step)?,
                Some(Work::Digest(held)) => self.end_digest(pid, held)?,
                Some(Work::Copy(_)) | None => return Ok(()),
            }
        }
    }

    /// Runs the remaining execution steps, and delivers the last notifications.
    fn make_last_calls(&mut self, pid: ProcessId) -> Check {
        self.finish_work(pid)?;
        let Some(process) = self.process(pid) else { return Ok(()) };
        let state = std::sync::Arc::clone(&process.state);
        state.order.lock().engine_gone(&state);
        state.order.lock().stop(&state);
        while !self.crashes_here(pid) {
            let work = state.order.lock().next(&state);
            match work {
                Due::Step(step) => {
                    self.perform_step(pid, step)?;
                    self.finish_work(pid)?;
                }
                Due::Notifications => {}
                Due::CopyState | Due::Nothing => {
                    return Err(Violation::new("PROTO-168", format!("the end of node {} waits", pid.node)));
                }
                Due::End => {
                    state.close_notes();
                    let last = state.order.lock().take_last(&state);
                    if let Some(process) = self.process(pid) {
                        process.machine.executor().deliver(last);
                    }
                    self.check_calls(pid)?;
                    return self.checker.ended(pid.node);
                }
            }
        }
        Ok(())
    }

    /// Ends a process. A write in progress may reach the disk in part. After the healing, the node is down
    /// for a second at most.
    pub(crate) fn crash(&mut self, node: usize, crash: Crash, down: Duration) {
        self.keep_down(node, crash, if self.is_healed() { down.min(Duration::from_secs(1)) } else { down });
    }

    /// Like [`crash`](Self::crash), but the node stays down for all of `down` even after the healing.
    pub(crate) fn keep_down(&mut self, node: usize, crash: Crash, down: Duration) {
        let Some(pid) = self.pid_of(node) else { return };
        self.checker.history.ended(member(node));
        let machine = &mut self.nodes[node];
        let Some(mut process) = machine.process.take() else { return };
        if process.write.is_some() || process.frozen_until > self.now {
            machine.written.forget_unfinished();
        }
        if self.rng.chance(700) {
            // Run the write or save that is under way, on a disk that fails after a few more changes.
            if process.write.is_some() {
                machine.disk.arm(self.rng.below(6));
                let _ = process.log.flush();
            } else if let Some(Work::Step(save @ Step::Save(..))) = process.work.take() {
                machine.disk.arm(self.rng.below(12));
                process.machine.executor().perform(save, &*process.files, process.machine.now.get());
            } else if let Some(save) = process.snapshot.take() {
                machine.disk.arm(self.rng.below(12));
                process.machine.executor().save_snapshot(*save, &*process.files);
            }
        }
        // Even a kill can lose unsynced writes, because a store may buffer them in its process.
        if crash == Crash::Power || self.rng.chance(500) {
            machine.store.crash(&mut self.rng);
        }
        drop(process);
        if machine.conditions.broken.take().is_some() {
            machine.disk.set_broken(false);
        }
        machine.disk.crash(crash, &mut self.rng);
        if crash == Crash::Power {
            machine.written = Written::default();
        }

        self.network.ended(pid);
        self.end_contacts(node);
        // After a kill, the system closes the connections. A power failure tells the peers nothing.
        if crash == Crash::Kill {
            for other in 0..self.nodes.len() {
                let Some(peer) = self.pid_of(other) else { continue };
                let pause = self.rng.millis(0, 20);
                self.after(pause, Event::Closed(peer, node));
            }
        }
        self.counts.crashes += 1;
        self.trace
            .note(self.now, &[14, node as u64], || format!("node {node} is gone ({crash:?}) for {down:?}"));
        self.start_after(node, down);
    }

    /// Schedules the start of a node. Another fault may follow there, because a machine that has failed is
    /// likely to fail again.
    pub(crate) fn start_after(&mut self, node: usize, down: Duration) {
        self.after(down, Event::Start(node));
        let has_planned_faults = node < self.plan.size() && !self.plan.faults.is_empty();
        if has_planned_faults && self.rng.chance(self.plan.follow_ups) {
            let pause = self.rng.any_scale(down * 2);
            let index = self.rng.index(self.plan.faults.len());
            self.after(pause, Event::Fault { index, target: Some(node) });
        }
    }
}
