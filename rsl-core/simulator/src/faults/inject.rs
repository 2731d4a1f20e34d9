//! What each fault of a plan does.

use std::time::Duration;

use super::decay::TransferKind;
use crate::checks::written::Written;
use crate::plan::{Fault, LONG_PACKET, Stop, member};
use crate::world::app::{PAD, SAVE};
use crate::world::disk::{Crash, Harm};
use crate::world::network::ProcessId;
use crate::world::process::Process;
use crate::world::{Check, Event, World};
use rsl_core_node::{Grouping, NodeEvent};
use rsl_core_protocol::engine::{BootstrapToken, Command, Event as EngineEvent, Role, StopReason};
use rsl_core_protocol::types::Decree;

impl World<'_> {
    /// Injects the plan's fault with this index. `target` is a node that has just crashed, if the fault is
    /// repeated there as a follow-up.
    pub(crate) fn fault(&mut self, index: usize, target: Option<usize>) -> Check {
        if self.is_healed() || self.incident_state.is_calm {
            self.count_skipped_fault();
            return Ok(());
        }
        let mut fault = self.plan.faults[index].1.clone();
        if let Fault::AtPrimary(aimed) = fault {
            fault = *aimed;
            if let Some(primary) = self.serving_primaries().last() {
                fault.aim_at(primary.node);
            }
        }
        if let Some(node) = target {
            fault.aim_at(node);
        }
        self.trace.note(self.now, &[20, index as u64], || format!("fault: {fault:?}"));
        self.counts.faults += 1;
        let now = self.now;
        match fault {
            // The operator takes each step once, so none follows a crash.
            Fault::Step(_) if target.is_some() => self.count_skipped_fault(),
            Fault::Step(step) => return self.take_step(&step),
            // The checks of these faults need a single history, which an operator's mistake may have forked.
            Fault::NewSet { .. } | Fault::RestoreOne { .. } | Fault::Vouch { .. }
                if self.history_may_fork() =>
            {
                self.count_skipped_fault()
            }
            Fault::Crash { node, crash, fuse: None, down } => self.crash(node, crash, down),
            // With a fuse, the process dies only after that many more actions.
            Fault::Crash { node, fuse, .. } => {
                if let Some(process) = &mut self.nodes[node].process {
                    process.fuse = fuse;
                }
            }
            Fault::Blackout { down } => {
                for node in 0..self.nodes.len() {
                    let down = self.rng.between(down / 2, down);
                    self.crash(node, Crash::Power, down);
                }
            }
            Fault::Block { from, to, stop, lasts } => self.network.block(from, to, stop, now + lasts),
            Fault::Isolate { node, inbound, outbound, stop, lasts } => {
                for other in (0..self.nodes.len()).filter(|other| *other != node) {
                    if inbound {
                        self.network.block(other, node, stop, now + lasts);
                    }
                    if outbound {
                        self.network.block(node, other, stop, now + lasts);
                    }
                }
            }
            Fault::Split { side, stop, lasts } => {
                for other in (0..self.nodes.len()).filter(|other| !side.contains(other)) {
                    for &node in &side {
                        self.network.block(other, node, stop, now + lasts);
                        self.network.block(node, other, stop, now + lasts);
                    }
                }
            }
            Fault::NewSet { left, size, tool } => return self.make_new_set(&left, size, tool),
            Fault::WrongClock { ahead, lasts } => self.checker.population.set_wrong_clock(ahead, now + lasts),
            Fault::Vouch { node } => self.vouch_if_new(node),
            Fault::Freeze { node, lasts } => self.freeze(node, lasts),
            Fault::AtPrimary(_) => unreachable!("it has been aimed"),
            Fault::Replace { members } => self.reconfigure(Some(members)),
            Fault::Storm { lasts } => self.network.storm(now + lasts),
            Fault::Reset { a, b, late } => {
                self.network.reset(a, b, late);
                if let Some(pid) = self.pid_of(a)
                    && !self.is_legacy(a)
                {
                    self.report_closed(pid, b);
                }
            }
            Fault::Mute { node, others } => self.network.mute(node, &others),
            Fault::HangExecution { node, lasts } => {
                self.nodes[node].conditions.hung_execution_until = now + lasts
            }
            Fault::HangSave { node, lasts } => self.nodes[node].conditions.hung_save_until = now + lasts,
            Fault::Rot { node, harm } => {
                if !self.damage_while_running(node, harm, |_| true) {
                    self.count_skipped_fault();
                }
            }
            Fault::RotInTransfer { is_checkpoint } => {
                let kind = if is_checkpoint { TransferKind::Checkpoint } else { TransferKind::Log };
                self.decay.damage_next_transfer(kind);
            }
            Fault::BrokenSync { node, down } => {
                if self.nodes[node].process.is_some() {
                    self.nodes[node].disk.set_broken(true);
                    self.nodes[node].conditions.broken = Some(down);
                }
            }
            Fault::SlowDisk { node, lasts } => self.nodes[node].conditions.slow_disk_until = now + lasts,
            Fault::FullDisk { node, lasts } => {
                self.nodes[node].disk.set_full(true);
                self.nodes[node].conditions.full_disk_until = now + lasts;
                self.nodes[node].has_lost_way_back |= self.release.has_reached(node);
                self.after(lasts, Event::ConditionExpires(node));
            }
            Fault::SlowExecution { node, lasts } => {
                self.nodes[node].conditions.slow_execution_until = now + lasts;
            }
            Fault::RefuseSaves { node, lasts } => {
                self.nodes[node].conditions.refuses_saves_until = now + lasts;
                if self.rng.chance(300) {
                    self.allow_saving(node, false);
                }
                self.after(lasts, Event::ConditionExpires(node));
            }
            Fault::Unelectable { node, lasts } => self.nodes[node].conditions.unelectable_until = now + lasts,
            Fault::CloseGate { node, lasts } => {
                self.nodes[node].conditions.gate_closed_until = now + lasts;
                if let Some(pid) = self.pid_of(node) {
                    self.command(pid, Command::SetAcceptMessages(false));
                }
                self.after(lasts, Event::ConditionExpires(node));
            }
            Fault::Relinquish => {
                for pid in self.serving_primaries() {
                    // A legacy primary that sees a higher ballot while it relinquishes never works
                    // again [HARD-317].
                    if !self.is_legacy(pid.node) {
                        self.relinquish(pid);
                    }
                }
            }
            Fault::Promote { node } => {
                if let Some(pid) = self.pid_of(node) {
                    self.command(pid, Command::AttemptPromotion);
                }
            }
            Fault::HandOver { node, at_primary } => {
                let recipient =
                    if at_primary { self.serving_primaries().last().copied() } else { self.pid_of(node) };
                if let Some(pid) = recipient {
                    self.hand_over(pid, member(node));
                }
            }
            Fault::LongRequest => _ = self.submit_special(&[b'x'; LONG_PACKET], &[]),
            Fault::Reconfigure => self.reconfigure(None),
            Fault::SaveState => _ = self.submit_special(SAVE, &[]),
            Fault::Pad { length } => _ = self.submit_special(PAD, &length.to_le_bytes()),
            Fault::Checkpoint { node } => {
                let decree = self.checker.history.last_executed();
                if let Some(pid) = self.pid_of(node) {
                    self.give_event(pid, EngineEvent::OrderCheckpoint(decree));
                }
            }
            Fault::StoreFails { node, writes } => self.nodes[node].store.die_after(writes),
            Fault::LoseStore { node, .. } if !self.may_lose(node) => self.count_skipped_fault(),
            Fault::LoseStore { node, down } => {
                self.crash(node, Crash::Kill, down);
                self.empty_store(node);
            }
            Fault::Drain { lasts } => self.drain(lasts)?,
            Fault::Harm { node, harm, down } => {
                self.crash(node, Crash::Kill, down);
                self.damage_stored_data(node, harm);
            }
            Fault::Holes { node, down } => {
                self.nodes[node].disk.allow_holes(true);
                self.crash(node, Crash::Power, down);
                self.nodes[node].disk.allow_holes(false);
            }
            Fault::Lose { node, loss, down } => self.lose(node, loss, down),
            Fault::OldDirectory { node, is_late, lasts } => self.keep_old_directory(node, is_late, lasts),
            Fault::RestoreOne { node, lasts } => return self.restore_one(node, lasts),
            Fault::DeleteFiles { node, checkpoints } => self.delete_files(node, checkpoints),
            Fault::MoveDirectory { node, .. } if self.pid_of(node).is_none() || self.is_legacy(node) => {
                self.count_skipped_fault()
            }
            Fault::MoveDirectory { node, is_unmounted } => self.nodes[node].disk.move_away(is_unmounted),
            Fault::Unload { node } => match self.pid_of(node) {
                Some(pid) if self.is_legacy(node) => self.command(pid, Command::Stop(StopReason::Unloaded)),
                Some(pid) => self.shut_down(pid),
                None => {}
            },
            Fault::CopyState { node, source } => return self.copy_state(node, source),
            // The lie waits until the other first members are sound, because a new directory relies on every
            // member's answer [HARD-395].
            Fault::Misreport { node, .. }
                if !(0..self.plan.initial).all(|other| other == node || self.is_sound(other)) =>
            {
                self.after(Duration::from_secs(1), Event::Fault { index, target });
            }
            Fault::Misreport { node, says } => self.misreport = Some((node, says)),
        }
        Ok(())
    }

    /// Damages a file of a node that has just been killed, if the fault model allows that.
    fn damage_stored_data(&mut self, node: usize, harm: Harm) {
        // Spare the small files while `progress.dat` is the only evidence of an earlier loss.
        let would_hide_loss = harm == Harm::SmallFile && self.nodes[node].needs_progress;
        let is_down = self.nodes[node].process.is_none();
        let damage = if is_down && !would_hide_loss && self.may_lose(node) {
            self.nodes[node].disk.harm(harm, &mut self.rng)
        } else {
            None
        };
        if damage.is_some() {
            self.nodes[node].was_ever_damaged = true;
            self.nodes[node].has_lost_way_back |= self.release.has_reached(node);
            self.counts.harmed += 1;
        } else {
            self.count_skipped_fault();
        }

        if harm == Harm::SmallFile {
            self.nodes[node].written = Written::default();
            self.note_identity_loss();
            self.note_generation_loss(node);
        }
        self.trace.note(self.now, &[22, node as u64], || {
            format!("node {node}: {}", damage.as_deref().unwrap_or("nothing to damage"))
        });
    }

    /// May block a node's messages right after it changes its role. Faults at random times seldom hit that
    /// moment.
    pub(crate) fn maybe_block_after_role_change(&mut self, node: usize) {
        if self.is_healed() || self.incident_state.is_calm || !self.rng.chance(self.plan.interruptions) {
            return;
        }
        let delay = self.plan.settings.election_delay;
        let stop = self.rng.pick(&[Stop::Lose, Stop::Hold]);
        let lasts = self.rng.between(Duration::ZERO, delay * 2);
        self.trace.note(self.now, &[33, node as u64], || format!("node {node} is not heard for {lasts:?}"));
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.network.block(node, other, stop, self.now + lasts);
        }
    }

    /// Suspends the process of a node for this time.
    pub(crate) fn freeze(&mut self, node: usize, lasts: Duration) {
        let now = self.now;
        let frozen_until = self.now + lasts;
        let Some(pid) = self.pid_of(node) else { return };
        let Some(process) = self.process(pid) else { return };
        process.frozen_at = now;
        process.frozen_until = process.frozen_until.max(frozen_until);
        process.blocked_until = process.blocked_until.max(frozen_until);
        process.wake_at = None;
        self.wake(pid, frozen_until);
    }

    fn allow_saving(&mut self, node: usize, allow: bool) {
        if let (Some(pid), Some(process)) = (self.pid_of(node), &self.nodes[node].process) {
            self.command(pid, process.state.allow_saving(allow));
        }
    }

    /// Ends the expired conditions of a node: a full disk, refused saves and declined messages.
    pub(crate) fn end_expired_conditions(&mut self, node: usize) {
        let now = self.now;
        let conditions = &self.nodes[node].conditions;
        let is_disk_full = conditions.full_disk_until > now;
        let refuses_to_save = conditions.refuses_saves_until > now;
        let declines_messages = conditions.gate_closed_until > now;
        self.nodes[node].disk.set_full(is_disk_full);
        if let Some(pid) = self.pid_of(node) {
            if !refuses_to_save {
                self.allow_saving(node, true);
            }
            if !declines_messages {
                self.command(pid, Command::SetAcceptMessages(true));
            }
        }
    }

    /// Gives a primary its last request, and lets the operator end it later. Only a primary without other
    /// pending input qualifies: it might otherwise step down, refuse the request, and accept others when it
    /// is primary again.
    fn drain(&mut self, lasts: Duration) -> Check {
        let is_execution_report =
            |event: &NodeEvent| matches!(event, NodeEvent::Engine(EngineEvent::Executed { .. }));
        let is_idle_primary = |process: &Process| {
            let is_idle = process.sockets.is_empty() && process.mailbox.iter().all(is_execution_report);
            is_idle && process.node.role() == Role::Primary
        };
        let mut primaries = self.serving_primaries();
        primaries.retain(|pid| self.process_at(pid.node).is_some_and(is_idle_primary));
        if primaries.is_empty() {
            return Ok(());
        }

        let pid = self.rng.pick(&primaries);
        let Some(request) = self.request(pid)? else { return Ok(()) };
        let token = self.requests;
        if self.submit(pid, request, Grouping::LastDecree)
            && let Some(process) = self.process(pid)
        {
            process.last_request.get_or_insert(token);
            self.after(lasts, Event::KillDrainedPrimary(pid));
        }
        Ok(())
    }

    /// Ends a replica that has taken its last request.
    pub(crate) fn kill_drained_primary(&mut self, pid: ProcessId) {
        if self.process(pid).is_some() {
            let down = self.rng.millis(10, 1_000);
            self.crash(pid.node, Crash::Kill, down);
        }
    }

    /// The operator sends a Bootstrap call to one of the first members, and repeats that until a decree is
    /// chosen.
    pub(crate) fn bootstrap(&mut self) {
        if self.checker.history.last_chosen() > Decree::ZERO {
            return;
        }
        let node = self.rng.index(self.plan.initial);
        if let Some(pid) = self.pid_of(node) {
            self.requests += 1;
            let members = self.plan.members();
            let token = BootstrapToken(self.requests);
            self.command(pid, Command::Bootstrap { members, timeout: Duration::from_secs(10), token });
        }
        let pause = self.rng.millis(1_000, 6_000);
        self.after(pause, Event::Bootstrap);
    }
}
