//! A node starts its replica: the faults during a start, and what the operator does when the start fails.

use std::time::Duration;

use super::disk::Crash;
use super::network::ProcessId;
use super::process::Process;
use super::service::Store;
use super::start::{NoStart, Start};
use super::{Check, Event, World};
use crate::checks::excuses::Excuse;
use crate::checks::soundness::Soundness;
use crate::checks::written::Written;
use crate::plan::at_least;
use rsl_core_node::Action;
use rsl_core_protocol::types::Instant;

/// The longest time until a replica connects again to a member that was down.
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(250);

impl World<'_> {
    /// Starts a node's replica, unless it has to stay down. Most failures schedule another attempt.
    pub(crate) fn start(&mut self, node: usize) -> Check {
        let is_off = !self.nodes[node].is_used || self.nodes[node].is_stopped || self.absent.contains(&node);
        if is_off || self.network.addresses.is_taken(node) {
            self.nodes[node].loaded_at = None;
            return Ok(());
        }

        // Loading the state takes time, but the start itself is a single event at the end of that time.
        match self.nodes[node].loaded_at {
            None => {
                self.begin_loading(node);
                return Ok(());
            }
            // An earlier event has begun the loading, and has scheduled its end.
            Some(loaded_at) if loaded_at > self.now => return Ok(()),
            Some(_) => self.nodes[node].loaded_at = None,
        }

        self.count_deleted_files(node);
        let waiting_per_mille = if self.is_healed() { 950 } else { 700 };
        if self.should_wait_for_primary(node) && self.rng.chance(waiting_per_mille) {
            // Before the healing no retry is needed, because the healing starts every node that is down.
            if self.is_healed() {
                // The retry does not spend the time of loading again.
                self.nodes[node].loaded_at = Some(self.now);
                self.after(Duration::from_millis(500), Event::Start(node));
            }
            return Ok(());
        }

        self.note_mark(node);
        self.change_software(node);
        let gets_list = self.history_may_fork() || self.gets_founding_list(node);
        let refused_loads = self.draw_start_faults(node);
        let machine = &mut self.nodes[node];
        let start = Start {
            node,
            member: self.network.addresses.of(node),
            plan: &self.plan,
            is_legacy: self.checker.is_legacy(node),
            version: machine.version,
            disk: &machine.disk,
            store: &machine.store,
            build: &machine.build,
            has_lost_store: machine.has_lost_store,
            last_stop: machine.last_stop.take(),
            is_disk_full: machine.conditions.full_disk_until > self.now,
            refuses_saves: machine.conditions.refuses_saves_until > self.now,
            refused_loads,
            list: if gets_list { machine.list.as_deref() } else { None },
            was_ever_damaged: machine.was_ever_damaged,
            is_twin: self.account.is_twin(node),
            has_lost_way_back: machine.has_lost_way_back,
            soundness: machine.soundness,
            now: self.now,
        };
        match start.run(&mut self.rng, &mut self.checker) {
            Ok((process, actions)) => self.launch(node, process, actions),
            Err(failure) => self.handle_failed_start(node, failure),
        }
    }

    /// Schedules the start for the time at which the node will have loaded its state.
    fn begin_loading(&mut self, node: usize) {
        let loaded_at = self.now + self.rng.most_of(self.plan.durations.load + self.plan.durations.digest);
        self.nodes[node].loaded_at = Some(loaded_at);
        self.at(loaded_at, Event::Start(node));
    }

    /// The operator may have changed the protocol version, the library or the service while the node was
    /// down.
    fn change_software(&mut self, node: usize) {
        if self.plan.upgrades && !self.is_healed() && self.rng.chance(300) {
            self.nodes[node].version = self.rng.pick(&at_least(self.plan.lowest));
        }
        self.swap(node);
        self.upgrade_service(node);
        self.plant_defect(node);
    }

    /// Prepares the disk and the store for a start, and draws its faults: a power failure, refused
    /// checkpoints, a clean-up job, and a store that fails. Returns how many checkpoints the application
    /// refuses.
    fn draw_start_faults(&mut self, node: usize) -> u32 {
        let has_faults = !self.is_healed();
        let is_legacy = self.is_legacy(node);
        let is_witness = self.is_witness(node);
        let refuses_often = self.plan.frail.contains(&node) && self.may_lose(node);
        let machine = &mut self.nodes[node];
        machine.disk.set_now(self.now.since(Instant(0)));

        // No power failure during a legacy restart: the legacy library would lose the records that it had
        // begun to overwrite [HARD-371].
        if has_faults && !is_legacy && self.rng.chance(40) {
            machine.disk.arm(self.rng.below(12));
        }

        let draws_refusal = has_faults && self.rng.chance(if refuses_often { 150 } else { 20 });
        let refuses_load = draws_refusal && !is_witness && (refuses_often || !is_legacy);
        let refused_loads = if refuses_load { self.rng.pick(&[1, 1, u32::MAX]) } else { 0 };
        machine.has_refused_checkpoint = refuses_load;
        // The legacy library may discard files when the application refuses a checkpoint.
        machine.was_ever_damaged |= refuses_load && is_legacy;

        if !self.plan.has_legacy() && self.rng.chance(100) {
            machine.disk.clean(self.now.since(Instant(0)));
        }
        machine.written = Written::default();
        self.trace.explain(|| {
            machine.disk.describe().iter().map(|file| format!("node {node} finds {file}")).collect()
        });

        machine.store.restart();
        if has_faults && !self.incident_state.is_calm && self.rng.chance(self.plan.service.dies_in_load) {
            machine.store.die_in_load(self.rng.below(Store::LOAD_WRITES));
        }
        refused_loads
    }

    /// Records a successful start, and lets the process run. `actions` are the first ones of its node.
    fn launch(&mut self, node: usize, process: Process, actions: Vec<Action>) -> Check {
        let machine = &mut self.nodes[node];
        let version = machine.version;
        machine.disk.disarm();
        machine.disk.forget_past_damage();
        machine.incarnation += 1;
        let pid = ProcessId { node, incarnation: machine.incarnation };
        let status = process.node.status();
        self.counts.relearned += u64::from(process.relearns);
        self.counts.repaired += u64::from(process.is_repaired);
        if process.relearns || process.is_repaired {
            machine.soundness = Soundness::Lost;
        }
        if self.plan.journal.is_some() && !process.must_relearn() {
            self.checker.journal_has_all(node);
        }
        machine.is_stranded = false;
        machine.needs_progress = false;
        machine.process = Some(process);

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

        self.perform(pid, actions)?;
        self.start_due_work(pid)?;
        self.watch_alarm(pid);
        self.wake(pid, self.now);
        self.announce_start(node);
        Ok(())
    }

    /// Does what the operator would do after this failure, and schedules the next attempt if one can help.
    fn handle_failed_start(&mut self, node: usize, failure: NoStart) -> Check {
        match failure {
            NoStart::Disk => {
                self.trace.note(self.now, &[2, node as u64], || format!("node {node} fails to start"));
                self.note_start_ended_by_disk(node);
                let crash = if self.rng.chance(500) { Crash::Power } else { Crash::Kill };
                self.nodes[node].disk.crash(crash, &mut self.rng);
                self.nodes[node].store.crash(&mut self.rng);
                self.counts.crashes += 1;
                let pause = self.rng.millis(10, 500);
                self.start_after(node, pause);
            }
            NoStart::Refused(text) => {
                self.handle_refused_start(node, text)?;
                let pause = self.rng.millis(100, 5_000);
                self.after(pause, Event::Start(node));
            }
            NoStart::Service(why) => {
                self.trace
                    .note(self.now, &[44, node as u64], || format!("node {node} does not start: {why}"));
                self.exit_from_start(node);
                self.note_service_end(node, &why)?;
                let pause = self.rng.millis(100, 1_000);
                self.after(pause, Event::Start(node));
            }
            NoStart::NoWayBack => {
                self.excuse(Excuse::BrokenFiles, "XFER-44");
                self.trace.note(self.now, &[70, node as u64], || format!("node {node} has no way back"));
                self.release.without_way_back.insert(node);
                self.counts.refused += 1;
                self.exit_from_start(node);
                // The operator treats it as a lost disk, as the manual says, once the set can afford one.
                if self.may_lose(node) && self.would_notice_wipe(node) {
                    self.wipe(node);
                }
                let pause = self.rng.millis(100, 5_000);
                self.after(pause, Event::Start(node));
            }
            NoStart::NoSource => {
                self.excuse(Excuse::BrokenFiles, "liveness");
                self.nodes[node].is_stranded = true;
                self.nodes[node].disk.disarm();
            }
            NoStart::Store => {
                self.excuse(Excuse::BrokenFiles, "stored state");
                self.counts.refused += 1;
                self.empty_store(node);
                self.nodes[node].disk.disarm();
                self.after(Duration::from_millis(100), Event::Start(node));
            }
            NoStart::Violation(violation) => return Err(violation),
        }
        Ok(())
    }

    /// Tells the disk that the starting process has exited, and cancels a power failure that was planned.
    fn exit_from_start(&mut self, node: usize) {
        self.nodes[node].disk.disarm();
        self.nodes[node].disk.crash(Crash::Kill, &mut self.rng);
    }

    /// The operator undoes damage, or wipes a directory that has lost data.
    fn handle_refused_start(&mut self, node: usize, text: String) -> Check {
        self.trace.note(self.now, &[23, node as u64], || text.clone());
        let is_application_at_fault = self.nodes[node].has_refused_checkpoint;
        let disk = &self.nodes[node].disk;
        // After a slip, `handle_refusal_after_slip` finds the excuse for a disk without damage.
        let are_files_at_fault = disk.has_findable_damage() || !self.history_may_fork();
        if are_files_at_fault && !is_application_at_fault {
            let excuse = if disk.has_only_holes() { Excuse::TornAppend } else { Excuse::BrokenFiles };
            self.excuse(excuse, "XFER-44");
        }
        self.counts.refused += 1;
        self.exit_from_start(node);

        if self.nodes[node].disk.has_findable_damage() {
            let is_fully_repaired = self.nodes[node].disk.repair();
            if !is_fully_repaired {
                self.nodes[node].soundness = Soundness::Lost;
            }
        } else if is_application_at_fault {
            // A checkpoint that the application has refused needs only another attempt.
        } else if self.history_may_fork() {
            self.handle_refusal_after_slip(node, text)?;
        } else if self.would_notice_wipe(node) {
            self.wipe(node);
        } else {
            // The manual says to keep a directory that may be the last trace of a history.
            self.nodes[node].is_stranded = true;
        }
        Ok(())
    }

    /// The other replicas connect to a machine that has begun to listen.
    pub(crate) fn announce_start(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let pause = self.rng.between(Duration::ZERO, MAX_RECONNECT_DELAY);
            if let Some(other) = self.pid_of(other) {
                self.after(pause, Event::Greet(other, node));
            }
        }
    }
}
