//! Performs the operator's actions and mistakes that `plan/slips.rs` has drawn. A step that cannot apply,
//! such as a membership change without a primary, is skipped and counted.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use super::account::Loss;
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::{Soundness, nodes_of};
use crate::checks::written::Written;
use crate::plan::{Step, member};
use crate::world::app::SAVE;
use crate::world::disk::{Crash, SimDisk};
use crate::world::{Check, Event, FIRST_SET, World};
use rsl_core_protocol::format::IDENTITY_FILE;
use rsl_core_protocol::types::{Decree, MemberSet, Node};
use rsl_core_protocol::wire::admin::Edit;

/// Whether a wiped machine starts with the list of the founders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListAfterWipe {
    Always,
    /// Only if a second set connects to its address. See `World::is_contested`.
    OnlyIfContested,
}

/// Before its first checkpoint a directory does not name its members.
fn names_its_members(disk: &SimDisk) -> bool {
    disk.paths().iter().any(|path| path.extension().is_some_and(|kind| kind == "codex"))
}

impl World<'_> {
    pub(crate) fn take_step(&mut self, step: &Step) -> Check {
        let is_performed = !self.is_healed() && self.perform_operator_step(step)?;
        if !is_performed {
            self.trace.note(self.now, &[48], || format!("{step:?} is left out"));
            self.count_skipped_fault();
        }
        Ok(())
    }

    /// Turns off the checks that assume a single history, and the faults that only those checks can judge.
    pub(super) fn allow_forks(&mut self) {
        if self.history_may_fork() {
            return;
        }
        self.trace.note(self.now, &[49], || "the run is mixed up".to_owned());
        for node in 0..self.nodes.len() {
            self.undo_restore(node);
            // From now on every start gets the node's list, so remove those that no start would have got.
            if !self.gets_founding_list(node) {
                self.nodes[node].list = None;
            }
        }
        self.other_set = None;
        self.checker.allow_forks();
    }

    /// Performs a step. Returns false if it cannot apply.
    fn perform_operator_step(&mut self, step: &Step) -> Result<bool, Violation> {
        if !step.is_ordinary() {
            self.allow_forks();
        }
        // An arm returns early if its step may not apply. All others reach the `Ok(true)` at the end.
        match *step {
            Step::Start(host) => self.start_machine(host)?,
            Step::Stop(host) => return Ok(self.stop_machine(host)),
            Step::Quiet(lasts) => self.quiet_until = self.now + lasts,
            Step::Change { add, remove, attempts } => {
                let is_requested = self.change_members(add, remove);
                if !is_requested {
                    let Some(attempts) = attempts.checked_sub(1) else { return Ok(false) };
                    let again = Step::Change { add, remove, attempts };
                    self.after(self.plan.settings.election_delay / 2, Event::Step(again));
                }
            }
            Step::Twin { of, has_same_ip, has_copy } => return self.start_twin(of, has_same_ip, has_copy),
            Step::ChangeAddress(host) => return self.change_address(host),
            Step::StateAddress { host, is_of_twin } => return Ok(self.state_address(host, is_of_twin)),
            Step::ReplaceAll(ref hosts) => {
                self.put_to_use(hosts);
                let pause = self.rng.millis(0, 1_000);
                let nodes = self.plan.list_of(hosts.iter().copied()).nodes.clone();
                self.after(pause, Event::Wish(Edit::Set(nodes), None));
            }
            Step::EndTwin => return Ok(self.retire_twin()),
            // The settings refuse such a list before any start.
            Step::Newcomer { ref list, .. } | Step::Relist { ref list, .. }
                if self.plan.list_of(list.iter().copied()).verify_witnesses().is_err() =>
            {
                return Ok(false);
            }
            Step::Newcomer { host, .. } if self.nodes[host].is_used => return Ok(false),
            Step::Newcomer { host, ref list } => {
                self.nodes[host].is_used = true;
                self.restart_with(host, self.plan.list_of(list.iter().copied()))?;
            }
            Step::Relist { host, .. } if !self.nodes[host].is_used => return Ok(false),
            Step::Relist { host, ref list } => {
                self.restart_with(host, self.plan.list_of(list.iter().copied()))?
            }
            Step::CorrectList(host) => return self.correct_list(host),
            Step::Snapshot { host, number, pause } => self.take_snapshot(host, number, pause),
            Step::PutBack { number } => {
                let snapshot = self.account.snapshots.get(&number);
                let is_usable = snapshot.is_some_and(|snapshot| self.nodes[snapshot.host].is_used);
                return Ok(is_usable && self.put_snapshot_back(number));
            }
            Step::RestoreAll { first } => return Ok(self.restore_all(first)),
            Step::Wipe { host, .. }
            | Step::DamageIdentity { host, .. }
            | Step::CopyDirectory { host, .. }
            | Step::Clean(host)
                if !self.nodes[host].is_used =>
            {
                return Ok(false);
            }
            Step::Wipe { host, is_listed: true } => self.wipe_machine(host, ListAfterWipe::Always),
            Step::Wipe { host, is_listed: false } => self.wipe_machine(host, ListAfterWipe::OnlyIfContested),
            Step::DamageIdentity { host, is_listed } => return Ok(self.damage_identity(host, is_listed)),
            Step::CopyDirectory { host, of } => return Ok(self.copy_directory(host, of)),
            Step::Clean(host) => self.clean_directory(host),
            Step::Burst { host, count } => self.submit_burst(host, count)?,
            Step::SecondSet { size, has_same_ids, ref victims } => {
                return Ok(self.found_second_set(size, has_same_ids, victims));
            }
            Step::ChangeSecondSet => return Ok(self.change_second_set()),
            Step::TakeOver => return Ok(self.take_over()),
            Step::GiveBack => return self.give_back(),
        }
        Ok(true)
    }

    pub(super) fn start_machine(&mut self, host: usize) -> Check {
        self.nodes[host].is_stopped = false;
        self.start(host)
    }

    /// Stops a machine until the operator starts it. Returns whether it had a process.
    pub(super) fn stop_machine(&mut self, host: usize) -> bool {
        let was_running = self.pid_of(host).is_some();
        let is_unplugged = self.rng.chance(300);
        self.nodes[host].is_stopped = true;
        self.crash(host, if is_unplugged { Crash::Power } else { Crash::Kill }, Duration::ZERO);
        was_running
    }

    /// Stops a machine for good. Returns whether it had a process.
    pub(crate) fn retire(&mut self, host: usize) -> bool {
        self.nodes[host].is_used = false;
        self.stop_machine(host)
    }

    pub(super) fn retire_twin(&mut self) -> bool {
        self.account.twin.is_some_and(|twin| self.retire(twin))
    }

    /// Asks the primary to add and remove a member. Returns false if the operator has to try again.
    fn change_members(&mut self, add: Option<usize>, remove: Option<usize>) -> bool {
        self.put_to_use(add.as_slice());
        let Some(process) = self.primary().and_then(|host| self.nodes[host].process.as_ref()) else {
            return false;
        };
        let status = process.node.status();
        if add.is_some() && status.log_range.checkpointed_decree == Decree::ZERO {
            // The manual asks for a checkpoint first.
            self.submit_special(SAVE, &[]);
            return false;
        }
        let mut members = nodes_of(&status.state_members);
        members.retain(|host| Some(*host) != remove);
        if let Some(host) = add
            && !members.contains(&host)
        {
            members.push(host);
        }
        if !members.is_empty() {
            self.reconfigure(Some(members));
        }
        true
    }

    /// Starts those of these machines that are spares, or were retired.
    pub(crate) fn put_to_use(&mut self, hosts: &[usize]) {
        for &host in hosts {
            if !self.nodes[host].is_used {
                self.nodes[host].is_used = true;
                self.nodes[host].is_stopped = false;
                self.after(Duration::ZERO, Event::Start(host));
            }
        }
    }

    /// Starts a *twin*: a second process with the id of member `of`, at another port or IP address. Its
    /// directory is empty, or a copy of that member's.
    fn start_twin(&mut self, of: usize, has_same_ip: bool, has_copy: bool) -> Result<bool, Violation> {
        let mut list = MemberSet::clone(&self.account.members);
        let Some(own) = list.nodes.iter_mut().find(|entry| entry.id == member(of)) else { return Ok(false) };
        if self.account.twin.is_some() || !self.nodes[of].is_used {
            return Ok(false);
        }

        // The twin's list is that of the set, with the twin's own address.
        let address = if has_same_ip {
            Node { rsl_port: 24_100, ..self.plan.entry_of(of) }
        } else {
            Node { ip: Ipv4Addr::new(10, 0, 2, 1), ..self.plan.entry_of(of) }
        };
        own.ip = address.ip;
        own.rsl_port = address.rsl_port;
        let twin = self.add_machine(address, FIRST_SET, Some(Arc::new(list)));
        self.account.twin = Some(twin);
        self.nodes[twin].build = self.nodes[of].build.clone();
        self.nodes[twin].observed.loss = Some((if has_copy { Loss::Copy } else { Loss::EMPTY }, self.now));
        if has_copy {
            let [real, copy] = self.nodes.get_disjoint_mut([of, twin]).expect("the twin is a new machine");
            copy.disk = real.disk.image();
            copy.store = real.store.duplicate();
            copy.soundness = real.soundness;
            copy.has_lost_store = real.has_lost_store;
            copy.was_ever_damaged = real.was_ever_damaged;
            copy.slips = real.slips.of_copy();
        }
        self.start(twin)?;
        Ok(true)
    }

    /// Puts every machine back to its snapshot. The snapshots are numbered from `first`.
    fn restore_all(&mut self, first: usize) -> bool {
        let hosts = 0..self.plan.size();
        if !hosts.clone().all(|host| self.account.snapshots.contains_key(&(first + host))) {
            return false;
        }
        self.retire_twin();
        for host in hosts {
            self.nodes[host].is_used = self.account.snapshots[&(first + host)].was_used;
            self.put_snapshot_back(first + host);
        }
        self.account_for_restore();
        true
    }

    /// Restarts a machine with this list of members.
    fn restart_with(&mut self, host: usize, list: Arc<MemberSet>) -> Check {
        self.stop_machine(host);
        self.nodes[host].list = Some(list);
        self.start_machine(host)
    }

    /// Whether a founder is started with another list than that of the founders.
    pub(super) fn has_other_list(&self, host: usize) -> bool {
        host < self.plan.initial
            && self.nodes[host].list.as_ref().is_some_and(|list| *list != self.plan.members())
    }

    /// Restarts a founder with the list of the founders, if it has another one.
    pub(super) fn correct_list(&mut self, host: usize) -> Result<bool, Violation> {
        if !self.has_other_list(host) {
            return Ok(false);
        }
        self.restart_with(host, self.plan.members())?;
        Ok(true)
    }

    /// Records a start that a fault of the disk has ended.
    pub(crate) fn note_start_ended_by_disk(&mut self, host: usize) {
        if self.has_other_list(host) {
            self.account.died_with_list.push(host);
        }
    }

    /// Handles a refused start after a slip. The operator reacts as the slip or the damage requires,
    /// and any other refusal is a violation.
    pub(crate) fn handle_refusal_after_slip(&mut self, host: usize, text: String) -> Check {
        let is_damaged = self.nodes[host].has_damaged_directory();
        // A directory that has voted with a wrong list may insist on it.
        let had_wrong_list =
            self.account.ran_with_wrong_list.contains(&host) || self.account.died_with_list.contains(&host);
        if self.account.is_twin(host) {
            self.retire(host);
        } else if self.has_other_list(host) {
            // The step that corrects the list starts the machine again.
            self.excuse(Excuse::WrongList, "refused start");
            self.stop_machine(host);
        } else if is_damaged || had_wrong_list {
            self.excuse(if is_damaged { Excuse::BrokenFiles } else { Excuse::WrongList }, "refused start");
            self.wipe_machine(host, ListAfterWipe::OnlyIfContested);
            self.nodes[host].is_stopped = false;
        } else {
            return Err(Violation::new("refused start", text));
        }
        Ok(())
    }

    /// Stops a machine and empties its disk.
    pub(super) fn wipe_machine(&mut self, host: usize, list: ListAfterWipe) {
        self.stop_machine(host);
        self.wipe(host);
        let gets_list = list == ListAfterWipe::Always || self.is_contested(host);
        self.nodes[host].list = gets_list.then(|| self.plan.members());
    }

    /// Stops a machine and gives it a copy of a sound directory, whose identity file names the other member.
    fn copy_directory(&mut self, host: usize, of: usize) -> bool {
        let source = &self.nodes[of];
        if host == of || source.observed.loss.is_some() || source.has_damaged_directory() {
            return false;
        }
        let disk = source.disk.image();
        let store = source.store.duplicate();
        let has_lost_store = source.has_lost_store;
        let list =
            if names_its_members(&disk) { ListAfterWipe::OnlyIfContested } else { ListAfterWipe::Always };
        self.wipe_machine(host, list);
        let machine = &mut self.nodes[host];
        machine.disk = disk;
        machine.store = store;
        machine.has_lost_store = has_lost_store;
        machine.observed.loss = Some((Loss::Identity, self.now));
        true
    }

    /// Deletes the logs and checkpoints, and keeps the small files. The checks count that as a wipe.
    fn clean_directory(&mut self, host: usize) {
        self.stop_machine(host);
        // The wipe gives the machine a new disk, so keep a handle of the old one to put it back.
        let disk = self.nodes[host].disk.clone();
        let was_damaged = self.nodes[host].has_damaged_directory();
        disk.delete_history();
        self.wipe_machine(host, ListAfterWipe::Always);
        self.nodes[host].disk = disk;
        self.nodes[host].observed.is_damaged = was_damaged;
    }

    /// Stops a machine and corrupts its identity file. Without `is_listed`, the machine also loses its list,
    /// unless it needs that to find its set. Returns false if there is no such file.
    fn damage_identity(&mut self, host: usize, is_listed: bool) -> bool {
        self.stop_machine(host);
        let is_contested = self.is_contested(host);
        let machine = &mut self.nodes[host];
        let Some(path) = machine.disk.paths().into_iter().find(|path| path.ends_with(IDENTITY_FILE)) else {
            return false;
        };
        let Some(mut bytes) = machine.disk.get(&path).filter(|bytes| !bytes.is_empty()) else { return false };
        for byte in bytes.iter_mut() {
            *byte ^= 0x55;
        }
        machine.disk.put(&path, &bytes);
        let needs_list = is_contested || !names_its_members(&machine.disk);
        if !is_listed && !needs_list {
            machine.list = None;
        }
        machine.soundness = Soundness::Lost;
        machine.was_ever_damaged = true;
        machine.written = Written::default();
        self.counts.harmed += 1;
        self.account_for_loss(host, Loss::Identity);
        true
    }
}
