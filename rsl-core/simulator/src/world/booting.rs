//! A node starts its replica: the faults during a start, and what the operator does when the start fails.

use std::time::Duration;

use super::disk::Crash;
use super::network::End;
use super::service::Store;
use super::start::{NoStart, Start};
use super::{Check, Event, World};
use crate::checks::excuses::Excuse;
use crate::checks::soundness::Soundness;
use crate::checks::written::Written;
use crate::plan::at_least;
use rsl_core_protocol::types::Instant;

/// The longest time until a replica connects again to a member that was down.
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(250);

impl World<'_> {
    /// Whether the start of this node still loads its state. The start itself is a single event, at the end
    /// of that time.
    fn is_loading(&mut self, node: usize) -> bool {
        if self.nodes[node].loaded_at.is_none() {
            let at = self.now + self.rng.most_of(self.plan.durations.load + self.plan.durations.digest);
            self.nodes[node].loaded_at = Some(at);
            self.at(at, Event::Start(node));
            return true;
        }
        self.nodes[node].loaded_at.take_if(|at| *at <= self.now).is_none()
    }

    /// Starts a node's replica, unless it has to stay down. Most failures schedule another attempt.
    pub(crate) fn start(&mut self, node: usize) -> Check {
        let is_off = !self.nodes[node].is_used || self.nodes[node].is_stopped || self.absent.contains(&node);
        if is_off || self.network.addresses.is_taken(node) {
            self.nodes[node].loaded_at = None;
            return Ok(());
        } else if self.is_loading(node) {
            return Ok(());
        }
        self.count_deleted_files(node);
        let healed = self.is_healed();
        if self.awaits_call(node) && self.rng.chance(if healed { 950 } else { 700 }) {
            // Before the healing no retry is needed, because the healing starts every node that is down.
            if healed {
                self.nodes[node].loaded_at = Some(self.now);
                self.after(Duration::from_millis(500), Event::Start(node));
            }
            return Ok(());
        }
        // The operator may have changed the software while the node was down.
        if self.plan.upgrades && !healed && self.rng.chance(300) {
            self.nodes[node].version = self.rng.pick(&at_least(self.plan.lowest));
        }
        self.swap(node);
        self.upgrade_service(node);
        self.plant_defect(node);
        // Draw the faults of this start: a power failure, refused checkpoints, a clean-up job, and a store
        // that fails.
        let is_legacy = self.is_legacy(node);
        let can_spare = self.plan.frail.contains(&node) && self.may_lose(node);
        let is_listed = self.is_mixed_up() || self.gets_founding_list(node);
        let known = &mut self.nodes[node];
        known.disk.set_now(self.now.since(Instant(0)));
        // No power failure during a legacy restart: the legacy library would lose the records that it had
        // begun to overwrite [HARD-371].
        if !healed && !is_legacy && self.rng.chance(40) {
            known.disk.arm(self.rng.below(12));
        }
        let fails_to_load =
            !healed && self.rng.chance(if can_spare { 150 } else { 20 }) && (can_spare || !is_legacy);
        let refused_loads = if fails_to_load { self.rng.pick(&[1, 1, u32::MAX]) } else { 0 };
        known.has_refused = fails_to_load;
        // The legacy library may discard files when the application refuses a checkpoint.
        known.has_suffered |= fails_to_load && is_legacy;
        if !self.plan.models.contains(&true) && self.rng.chance(100) {
            known.disk.clean(self.now.since(Instant(0)));
        }
        known.written = Written::default();
        self.trace.explain(|| {
            known.disk.describe().iter().map(|file| format!("node {node} finds {file}")).collect()
        });
        known.store.restart();
        if !healed && self.rng.chance(self.plan.service.dies_in_load) {
            known.store.die_in_load(self.rng.below(Store::LOAD_WRITES));
        }
        let start = Start {
            node,
            member: self.network.addresses.of(node),
            plan: &self.plan,
            is_legacy,
            version: known.version,
            disk: &known.disk,
            store: &known.store,
            build: &known.build,
            has_lost_store: known.has_lost_store,
            last_stop: known.last_stop.take(),
            faulty: known.conditions.full_disk > self.now,
            refuses_saves: known.conditions.refuses_saves > self.now,
            refused_loads,
            list: if is_listed { known.list.as_deref() } else { None },
            has_suffered: known.has_suffered,
            is_twin: self.account.is_twin(node),
            has_lost_way_back: known.has_lost_way_back,
            soundness: known.soundness,
            now: self.now,
        };
        let version = known.version;
        match start.run(&mut self.rng, &mut self.checker) {
            Ok((process, actions)) => {
                let known = &mut self.nodes[node];
                known.disk.disarm();
                known.disk.forget_past_damage();
                known.incarnation += 1;
                let end = End { node, incarnation: known.incarnation };
                let status = process.node.status();
                self.counts.relearned += u64::from(process.relearns);
                self.counts.repaired += u64::from(process.is_repaired);
                if process.relearns || process.is_repaired {
                    known.soundness = Soundness::Lost;
                }
                if self.plan.journal.is_some() && !process.must_relearn() {
                    self.checker.journal_has_all(node);
                }
                known.is_stranded = false;
                known.needs_progress = false;
                known.process = Some(process);
                self.counts.starts += 1;
                self.network.addresses.set_listening(node, true);
                self.account_for_start(node);
                self.check_set(node)?;
                self.review_witnesses();
                self.note_start_of_release(node);
                self.trace.note(self.now, &[1, node as u64, status.accepted.decree.0], || {
                    format!(
                        "node {node} starts in version {version}: accepted {}, promised {}, executed {}",
                        status.accepted, status.promised, status.executed
                    )
                });
                self.perform(end, actions)?;
                self.work(end)?;
                self.watch_alarm(end);
                self.wake(end, self.now);
                self.announce_start(node);
                Ok(())
            }
            Err(NoStart::Disk) => {
                self.trace.note(self.now, &[2, node as u64], || format!("node {node} fails to start"));
                self.note_dead_start(node);
                let crash = if self.rng.chance(500) { Crash::Power } else { Crash::Kill };
                self.nodes[node].disk.crash(crash, &mut self.rng);
                self.nodes[node].store.crash(&mut self.rng);
                self.counts.crashes += 1;
                let pause = self.rng.millis(10, 500);
                self.start_after(node, pause);
                Ok(())
            }
            Err(NoStart::Refused(text)) => {
                self.trace.note(self.now, &[23, node as u64], || text.clone());
                let disk = &self.nodes[node].disk;
                if !fails_to_load && (disk.is_wounded() || !self.is_mixed_up()) {
                    let excuse = if disk.has_only_holes() { Excuse::TornAppend } else { Excuse::BrokenFiles };
                    self.excuse(excuse, "XFER-44");
                }
                self.counts.refused += 1;
                let known = &mut self.nodes[node];
                known.disk.disarm();
                known.disk.crash(Crash::Kill, &mut self.rng);
                // The operator undoes damage, or wipes a directory that has lost data. A checkpoint that the
                // application has refused needs only another attempt.
                if known.disk.is_wounded() {
                    if !known.disk.repair() {
                        known.soundness = Soundness::Lost;
                    }
                } else if !fails_to_load && self.is_mixed_up() {
                    self.explain_refusal(node, text)?;
                } else if !fails_to_load && self.would_notice_wipe(node) {
                    self.wipe(node);
                } else if !fails_to_load {
                    // The manual says to keep a directory that may be the last trace of a history.
                    self.nodes[node].is_stranded = true;
                }
                let pause = self.rng.millis(100, 5_000);
                self.after(pause, Event::Start(node));
                Ok(())
            }
            Err(NoStart::Service(why)) => {
                self.trace
                    .note(self.now, &[44, node as u64], || format!("node {node} does not start: {why}"));
                self.nodes[node].disk.disarm();
                self.nodes[node].disk.crash(Crash::Kill, &mut self.rng);
                self.note_service_end(node, &why)?;
                let pause = self.rng.millis(100, 1_000);
                self.after(pause, Event::Start(node));
                Ok(())
            }
            Err(NoStart::NoWayBack) => {
                self.excuse(Excuse::BrokenFiles, "XFER-44");
                self.trace.note(self.now, &[70, node as u64], || format!("node {node} has no way back"));
                self.counts.refused += 1;
                self.nodes[node].disk.disarm();
                self.nodes[node].disk.crash(Crash::Kill, &mut self.rng);
                // The operator treats it as a lost disk, as the manual says, once the set can afford one.
                if self.may_lose(node) && self.would_notice_wipe(node) {
                    self.wipe(node);
                }
                let pause = self.rng.millis(100, 5_000);
                self.after(pause, Event::Start(node));
                Ok(())
            }
            Err(NoStart::NoSource) => {
                self.excuse(Excuse::BrokenFiles, "liveness");
                self.nodes[node].is_stranded = true;
                self.nodes[node].disk.disarm();
                Ok(())
            }
            Err(NoStart::Store) => {
                self.excuse(Excuse::BrokenFiles, "stored state");
                self.counts.refused += 1;
                self.empty_store(node);
                self.nodes[node].disk.disarm();
                self.after(Duration::from_millis(100), Event::Start(node));
                Ok(())
            }
            Err(NoStart::Violation(violation)) => Err(violation),
        }
    }

    /// The other replicas connect to a machine that has begun to listen.
    pub(crate) fn announce_start(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let pause = self.rng.between(Duration::ZERO, MAX_RECONNECT_DELAY);
            if let Some(other) = self.end(other) {
                self.after(pause, Event::Greet(other, node));
            }
        }
    }
}
