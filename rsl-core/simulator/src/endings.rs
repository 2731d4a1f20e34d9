//! The end of a replica's process: in good order, or by a crash.

use std::time::Duration;

use super::apply::save_state;
use super::checker::Violation;
use super::disk::Crash;
use super::execution::{Job, Step};
use super::marks::Written;
use super::network::End;
use super::plan::member;
use super::world::{Check, Event, World};
use rsl_core_protocol::engine::{Effect, Output, RequestToken, StopReason};

impl World<'_> {
    /// The replica ends in good order: everything that is left is done, and it is started again.
    pub(super) fn stop(&mut self, end: End, reason: &StopReason) -> Check {
        let node = end.node;
        self.trace.note(self.now, &[13, node as u64], || format!("node {node} stops: {reason:?}"));
        match reason {
            // A failed assertion that a clause describes: the process is gone, and is started again.
            StopReason::Panicked(text) if self.plan.models[node] && text.contains("HARD-") => {
                self.counts.legacy_deaths += 1;
                let down = self.rng.millis(10, 2_000);
                self.crash(node, Crash::Kill, down);
                return Ok(());
            }
            StopReason::CheckpointCopied => self.counts.reloads += 1,
            StopReason::Relinquished => self.counts.relinquished += 1,
            StopReason::Unloaded => self.counts.unloaded += 1,
            StopReason::LogFailed(_)
            | StopReason::NetworkFailed(_)
            | StopReason::ReloadFailed(_)
            | StopReason::Panicked(_)
            | _ => {
                return Err(Violation::new("simulator", format!("node {node} stops: {reason:?}")));
            }
        }
        let now = self.now;
        let Some(process) = self.process(end) else { return Ok(()) };
        // What was admitted and has not reached the engine.
        let mut output = Output::default();
        let inputs = std::mem::take(&mut process.inbox);
        process.core.step(process.clock.shows(now), inputs, &mut output);
        for effect in output.effects {
            if let Effect::Apply(apply) = effect {
                process.execution.submit(apply);
            }
        }
        // A state on disk must not get ahead of the log.
        let mut is_cut = process.execution.lacks_state;
        let unlogged = process.first_unlogged().filter(|_| process.execution.stored.is_some());
        let jobs = process.execution.drain();
        self.checker.returned(node, output.returned)?;
        for job in jobs {
            if let Job::Execute { vote, tokens, change } = &job {
                is_cut |= unlogged.is_some_and(|first| vote.decree() >= first);
                if is_cut {
                    let own =
                        tokens.iter().filter(|token| **token != RequestToken::OTHER).map(|token| token.0);
                    own.chain(change.as_ref().map(|token| token.0))
                        .try_for_each(|token| self.checker.aborted(node, token))?;
                    continue;
                }
            }
            if self.burns(end) {
                self.burn_down(end);
                return Ok(());
            }
            self.finish(end, job)?;
        }
        self.checker.ended(node)?;
        if let Some(process) = self.process(end) {
            // On a broken disk the restart does it.
            let _ = process.log.close(process.files.directory());
        }
        let pause = self.rng.millis(10, 1_000);
        self.crash(node, Crash::Kill, pause);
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
            if process.flushing.is_some() {
                known.disk.arm(self.rng.below(6));
                let _ = process.log.flush();
            } else if let Some(Step::Save(request, head)) = process.execution.running.take() {
                known.store = process.stored().unwrap_or_default();
                known.disk.arm(self.rng.below(12));
                let _ = save_state(&mut process, &request, head, None);
            }
        }
        if let Some(stored) = process.stored().filter(|_| self.rng.chance(500)) {
            known.store = stored;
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
        if crash == Crash::Kill && self.plan.service.fast_failover > 0 {
            for other in (0..self.nodes.len()).filter_map(|other| self.end(other)).collect::<Vec<_>>() {
                let pause = self.rng.millis(0, 20);
                self.after(pause, Event::Closed(other, node));
            }
        }
        self.counts.crashes += 1;
        self.trace
            .note(self.now, &[14, node as u64], || format!("node {node} is gone ({crash:?}) for {down:?}"));
        self.after(down, Event::Start(node));
    }
}
