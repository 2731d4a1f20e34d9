//! The end of a replica's process: in good order, or by a crash.

use std::time::Duration;

use super::checker::Violation;
use super::disk::Crash;
use super::network::End;
use super::plan::member;
use super::process::Work;
use super::world::{Check, Event, World};
use super::written::Written;
use rsl_core_node::{Due, Step};
use rsl_core_protocol::engine::StopReason;

impl World<'_> {
    /// Another thread asks the loop to end the replica.
    pub(super) fn ask_to_stop(&mut self, end: End, reason: StopReason) {
        if let Some(process) = self.process(end) {
            process.stop.get_or_insert(reason);
            self.wake_soon(end);
        }
    }

    /// The replica ends in good order: everything that is left is done, and it is started again.
    pub(super) fn stop(&mut self, end: End, reason: &StopReason) -> Check {
        let node = end.node;
        self.trace.note(self.now, &[13, node as u64], || format!("node {node} stops: {reason:?}"));
        let mut down = self.rng.millis(10, 1_000);
        match reason {
            // A failed assertion that a clause describes: the process is gone, and is started again.
            StopReason::Panicked(text) if self.is_legacy(node) && text.contains("HARD-") => {
                self.counts.legacy_deaths += 1;
                let down = self.rng.millis(10, 2_000);
                self.crash(node, Crash::Kill, down);
                return Ok(());
            }
            StopReason::CheckpointCopied => self.counts.reloads += 1,
            StopReason::Relinquished => {
                self.counts.relinquished += 1;
                self.nodes[node].last_stop = self.rng.chance(500).then(|| reason.clone());
            }
            StopReason::Unloaded => self.counts.unloaded += 1,
            // The old library fails an assertion.
            StopReason::LogFailed(why) if self.is_legacy(node) => return self.die_of_disk(end, why),
            StopReason::LogFailed(why) => down = self.expect_disk_failure(node, why)?,
            StopReason::ApplicationFailed(_) if self.nodes[node].store.has_died() => {}
            StopReason::ApplicationFailed(why) if self.nodes[node].build.may_end_with(why) => {
                self.note_service_end(node, why)?
            }
            _ => return Err(Violation::new("needless stop", format!("node {node} stops: {reason:?}"))),
        }
        let (now, mut actions) = (self.now, Vec::new());
        let Some(process) = self.process(end) else { return Ok(()) };
        // Requests that skip the admission are among these.
        for event in std::mem::take(&mut process.mailbox) {
            process.node.handle(process.clock.shows(now), event, &mut actions);
        }
        process.node.end(process.clock.shows(now), reason, &mut actions);
        self.perform(end, actions)?;
        // The end does not wait for a disk that hangs.
        if self.rng.chance(700) {
            while let Some(Ok(_)) = self.end_write(end)? {
                self.begin_write(end)?;
            }
            if let Some(process) = self.process(end) {
                // On a broken disk the restart does it.
                let _ = process.log.close(process.files.directory());
            }
        }
        self.make_last_calls(end)?;
        self.crash(node, Crash::Kill, down);
        Ok(())
    }

    /// Lets the execution run out, and delivers the last notifications.
    fn make_last_calls(&mut self, end: End) -> Check {
        if let Some(Work::Step(step)) = self.process(end).and_then(|process| process.work.take()) {
            self.perform_step(end, step)?;
        }
        let Some(process) = self.process(end) else { return Ok(()) };
        let state = std::sync::Arc::clone(&process.state);
        state.order.lock().engine_gone(&state);
        state.order.lock().stop(&state);
        while !self.dies(end) {
            let due = state.order.lock().next(&state);
            match due {
                Due::Step(step) => self.perform_step(end, step)?,
                Due::Notifications => {}
                Due::CopyState | Due::Nothing => {
                    return Err(Violation::new("PROTO-168", format!("the end of node {} waits", end.node)));
                }
                Due::End => {
                    state.close_notes();
                    let last = state.order.lock().take_last(&state);
                    if let Some(process) = self.process(end) {
                        process.machine.executor().deliver(last);
                    }
                    return self.check_calls(end).and_then(|()| self.checker.ended(end.node));
                }
            }
        }
        Ok(())
    }

    /// The replica is gone; what it was writing reaches the disk in part.
    pub(super) fn crash(&mut self, node: usize, crash: Crash, down: Duration) {
        self.keep_down(node, crash, if self.is_healed() { down.min(Duration::from_secs(1)) } else { down });
    }

    /// Ends a process for this long, also in a cluster that is healed.
    pub(super) fn keep_down(&mut self, node: usize, crash: Crash, down: Duration) {
        let Some(end) = self.end(node) else { return };
        self.checker.history.ended(member(node));
        let known = &mut self.nodes[node];
        let Some(mut process) = known.process.take() else { return };
        if self.rng.chance(700) {
            if process.write.is_some() {
                known.disk.arm(self.rng.below(6));
                let _ = process.log.flush();
            } else if let Some(Work::Step(save @ Step::Save(..))) = process.work.take() {
                known.disk.arm(self.rng.below(12));
                process.machine.executor().perform(save, &*process.files, process.machine.now.get());
            } else if let Some(save) = process.snapshot.take() {
                known.disk.arm(self.rng.below(12));
                process.machine.executor().save_snapshot(*save, &*process.files);
            }
        }
        // A store may keep what is not synced in the memory of its process.
        if crash == Crash::Power || self.rng.chance(500) {
            known.store.crash(&mut self.rng);
        }
        drop(process);
        if known.conditions.broken.take().is_some() {
            known.disk.set_broken(false);
        }
        known.disk.crash(crash, &mut self.rng);
        if crash == Crash::Power {
            known.written = Written::default();
        }
        self.network.ended(end);
        if crash == Crash::Kill {
            for other in (0..self.nodes.len()).filter_map(|other| self.end(other)).collect::<Vec<_>>() {
                let pause = self.rng.millis(0, 20);
                self.after(pause, Event::Closed(other, node));
            }
        }
        self.counts.crashes += 1;
        self.trace
            .note(self.now, &[14, node as u64], || format!("node {node} is gone ({crash:?}) for {down:?}"));
        self.start_after(node, down);
    }

    /// Starts a node later. A machine that has failed once is likely to fail again.
    pub(super) fn start_after(&mut self, node: usize, down: Duration) {
        self.after(down, Event::Start(node));
        if !self.plan.faults.is_empty() && self.rng.chance(self.plan.follow_ups) {
            let (pause, fault) = (self.rng.any_scale(down * 2), self.rng.index(self.plan.faults.len()));
            self.after(pause, Event::Fault(fault, Some(node)));
        }
    }
}
