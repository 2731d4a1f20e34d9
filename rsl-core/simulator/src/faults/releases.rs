//! Simulates a rolling upgrade of the service and its rollback, as the manual describes them. The new build
//! usually has a bug that makes its state wrong (*spoils* it). That state must not spread to members with the
//! earlier build. All other faults of the plan continue meanwhile.
//!
//! In some rollouts the version is held, by `max_set_version` or until `rsl finish-upgrade`, so that the set
//! can go back after all members have run the new build.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rsl_core_node::Order;
use rsl_core_node::replicated::Basis;
use rsl_core_protocol::types::{Decree, Instant};

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::plan::{Incident, member, node_of};
use crate::world::disk::Crash;
use crate::world::process::Process;
use crate::world::service::{Build, Flaw};
use crate::world::{Check, World};

/// The decrees that may pass until a primary has a new report.
const REPORT_DELAY: u64 = 20;

/// What the simulator remembers of a release.
#[derive(Debug, Default)]
pub(crate) struct Release {
    /// The member whose state the operator declares right, for as long as `rsl choose-state` runs.
    chosen_member: Option<usize>,
    /// The operator runs no further `rsl check` before this time.
    check_ends_at: Instant,
    /// The last decree that was proposed when the last member was rolled back.
    rolled_back_at: Decree,
    /// For each primary and each voter with an older build and a sound state: the last proposed decree when
    /// the primary began to hear it.
    heard_since: BTreeMap<(usize, usize), Decree>,
    /// How many records of a spoiled state have been checked.
    checked_records: usize,
    /// The nodes that have been given the new build at some time.
    upgraded: BTreeSet<usize>,
    /// The nodes that have been given the new build without `max_set_version` at some time.
    unheld: BTreeSet<usize>,
    /// The operator has run `rsl finish-upgrade`.
    has_ordered_rise: bool,
    /// The nodes whose earlier build has refused to start, because it can load none of their checkpoints.
    pub(crate) without_way_back: BTreeSet<usize>,
    /// The operator has given up the rollback, and has installed the new build again.
    is_finished_late: bool,
}

impl Release {
    pub(crate) fn has_reached(&self, node: usize) -> bool {
        self.upgraded.contains(&node)
    }
}

impl World<'_> {
    /// Why a node is not ready, or `None` if it is.
    fn why_unready(&self, node: usize) -> Option<String> {
        let Some(process) = &self.nodes[node].process else { return Some("it is down".to_owned()) };
        process.node.unready(process.clock.shows(self.now))
    }

    /// One step of the operator, who may upgrade one more member, or roll back. Returns whether the incident
    /// is over.
    pub(crate) fn roll_out(&mut self, flaw: Flaw) -> Result<bool, Violation> {
        let has_new_build = |node: &usize| self.nodes[*node].build.flaw.is_some();
        let (upgraded, older): (Vec<usize>, Vec<usize>) =
            (0..self.nodes.len()).filter(|node| !self.is_witness(*node)).partition(has_new_build);
        let is_rollback_advised = self.any_member_advises("start the earlier one");
        let must_choose_state = self.any_member_advises("rsl choose-state");
        let are_upgraded_ready = upgraded.iter().all(|node| self.why_unready(*node).is_none());
        let is_choosing_state = must_choose_state || self.release.chosen_member.is_some();
        // `Flaw::Applies` gets to one member only.
        let is_complete = older.is_empty() || (flaw == Flaw::Applies && !upgraded.is_empty());
        let may_continue = are_upgraded_ready && !is_choosing_state && !is_complete;
        let is_time_up = self.is_healing_overdue();

        if flaw == Flaw::AppliesAtSeveral {
            self.choose_state(must_choose_state);
        }

        let older_founders = older.iter().filter(|node| **node < self.plan.initial).count();
        // The chances are per 1000 steps. The set stays longest with a single founder on the earlier build.
        // A hold matters only once all members have the new build, so such a rollout gets there sooner.
        let is_held = self.plan.service.holds_version || self.plan.service.awaits_order;
        let is_held_rollout = is_held && !is_complete;
        let upgrade_chance = match (is_held_rollout, older_founders) {
            (true, _) => 1000,
            (false, 1) => 100,
            (false, _) => 400,
        };
        let rollback_chance = match (is_rollback_advised, is_held_rollout) {
            (true, _) => 200,
            (false, true) => 4,
            (false, false) => 20,
        };
        if is_time_up || self.rng.chance(rollback_chance) {
            // The members return one at a time, or all at once.
            let count = if is_time_up || self.rng.chance(500) { upgraded.len() } else { 1 };
            for node in upgraded.iter().copied().take(count) {
                self.roll_back(node);
            }
        } else if may_continue && self.rng.chance(upgrade_chance) {
            let node = self.rng.pick(&older);
            if upgraded.is_empty() {
                self.incident_state.proposed = self.checker.history.last_executed();
            }
            self.install_new_build(node, flaw);
        } else if older.is_empty() && are_upgraded_ready && flaw == Flaw::Nothing {
            self.maybe_lift_hold();
        }

        // When the time is up, all members have been rolled back above. That suffices unless a majority may
        // have had the wrong state.
        if is_time_up && flaw == Flaw::AppliesAtSeveral {
            return Ok(upgraded.is_empty() && !must_choose_state && self.is_rollback_complete()?);
        }
        Ok(is_time_up)
    }

    fn any_member_advises(&self, advice: &str) -> bool {
        (0..self.nodes.len()).any(|node| self.why_unready(node).is_some_and(|why| why.contains(advice)))
    }

    /// Whether the founders are the members throughout the run, so that each has a say in the version.
    fn keeps_founders(&self) -> bool {
        !self.plan.faults.iter().any(|(_, fault)| fault.changes_members() || fault.makes_new_set())
    }

    /// May run `rsl finish-upgrade`, and take the next step of the rolling restart that removes
    /// `max_set_version`.
    fn maybe_lift_hold(&mut self) {
        if self.plan.service.awaits_order && self.keeps_founders() && self.rng.chance(300) {
            let node = self.rng.index(self.plan.initial);
            self.release.has_ordered_rise |= self.order(node, Order::FinishUpgrade);
        }
        let holder = (0..self.nodes.len()).find(|node| self.nodes[*node].build.max_set_version.is_some());
        let Some(node) = holder else { return };
        if self.keeps_founders() && self.rng.chance(500) {
            self.nodes[node].build.max_set_version = None;
            self.release.unheld.insert(node);
            self.restart_for_release(node);
        }
    }

    /// Checks that the version does not rise without an order where it needs one, nor while a founder has
    /// never run the new build without `max_set_version` [V7-53] [V7-80].
    fn check_hold(&self) -> Check {
        let is_held = self.plan.service.holds_version
            && self.plan.full_founders().any(|node| !self.release.unheld.contains(&node));
        // A set that begins with the new build needs no order.
        let had_begun = self.incident_state.proposed > Decree(1) && self.keeps_founders();
        let lacks_order = self.plan.service.awaits_order && had_begun && !self.release.has_ordered_rise;
        if !is_held && !lacks_order {
            return Ok(());
        }
        match self.checker.population.set_version() {
            0 => Ok(()),
            version => {
                Err(Violation::new("V7-53", format!("the set has version {version} despite the hold")))
            }
        }
    }

    fn install_new_build(&mut self, node: usize, flaw: Flaw) {
        // The operator may forget the setting at any member but the first.
        let holds_version = self.plan.service.holds_version;
        let is_forgotten = holds_version
            && self.plan.full_founders().next() < Some(node)
            && self.keeps_founders()
            && self.rng.chance(300);
        if is_forgotten {
            self.release.unheld.insert(node);
        }
        let machine = &mut self.nodes[node];
        machine.build.max_set_version =
            (holds_version && !is_forgotten).then_some(self.incident_state.sound_version);
        machine.build.flaw = Some((flaw, self.incident_state.proposed));
        machine.build.version = self.incident_state.sound_version + 1;
        machine.has_lost_way_back |= machine.conditions.full_disk_until > self.now;
        self.release.upgraded.insert(node);
        self.restart_for_release(node);
    }

    fn roll_back(&mut self, node: usize) {
        let build = &mut self.nodes[node].build;
        build.flaw = None;
        build.max_set_version = None;
        build.version = self.incident_state.sound_version;
        self.release.rolled_back_at = self.checker.history.last_proposed();
        self.restart_for_release(node);
    }

    /// Whether the node has been rolled back, and its only checkpoints are those of the newer build.
    fn refuses_newer_checkpoint(&self, node: usize) -> bool {
        match self.process_at(node) {
            Some(_) => self.why_unready(node).is_some_and(|why| why.contains("a newer build, of version")),
            None => self.release.without_way_back.contains(&node),
        }
    }

    /// Whether a flawed release has been rolled back, and no member can load its checkpoint. The set then
    /// waits for a corrected build with the newer version.
    pub(crate) fn needs_corrected_build(&self) -> bool {
        let is_flawed =
            matches!(self.plan.service.incident, Some(Incident::BadRelease(flaw)) if flaw != Flaw::Nothing);
        let members = self.full_members();
        is_flawed && !members.is_empty() && members.iter().all(|node| self.refuses_newer_checkpoint(*node))
    }

    /// The members that run the service.
    fn full_members(&self) -> Vec<usize> {
        let members = self.checker.history.members().into_iter().filter_map(node_of);
        members.filter(|node| !self.is_witness(*node)).collect()
    }

    /// Finishes the upgrade after all, if the set waits because no member could go back. The manual says so.
    /// A founder whose files are unharmed can always go back, so the operator does not help a set with one.
    pub(crate) fn finish_upgrade_where_needed(&mut self) {
        let is_sound_release = self.plan.service.incident == Some(Incident::BadRelease(Flaw::Nothing));
        if self.release.is_finished_late || !self.is_half_of_progress_time_gone() {
            return;
        }
        if !is_sound_release && !self.needs_corrected_build() {
            return;
        }
        let members = self.full_members();
        let must_have_way_back = |node: &usize| {
            let machine = &self.nodes[*node];
            *node < self.plan.initial && !machine.has_lost_way_back && !machine.was_ever_damaged
        };
        let refuses_checkpoint = |node: &usize| self.refuses_newer_checkpoint(*node);
        if members.iter().any(must_have_way_back) || !members.iter().any(refuses_checkpoint) {
            return;
        }
        self.excuse(Excuse::RefusedCheckpoint, "liveness");
        self.release.is_finished_late = true;
        for node in 0..self.nodes.len() {
            if !self.is_witness(node) {
                self.install_new_build(node, Flaw::Nothing);
            }
        }
    }

    /// Runs `rsl choose-state`, as the messages say. The operator knows the right state, and names a member
    /// with the earlier build.
    fn choose_state(&mut self, is_advised: bool) {
        let are_all_spoiled =
            self.founder_processes().all(|process| process.is_some_and(Process::has_spoiled_state));
        if are_all_spoiled {
            // "What nobody can detect": the new build has spoiled every store.
            self.incident_state.is_unwitnessed |= self.plan.service.stores_state;
        }

        let has_right_state =
            |process: &Process| !process.state.progress.lacks_state() && !process.has_spoiled_state();
        let is_candidate = |node: &usize| {
            self.nodes[*node].build.flaw.is_none() && self.process_at(*node).is_some_and(has_right_state)
        };
        let candidates: Vec<usize> = self.plan.full_founders().filter(is_candidate).collect();
        let is_done = !is_advised && self.are_all_working();
        let is_choice_outdated =
            self.release.chosen_member.is_some_and(|chosen| !candidates.contains(&chosen));
        if is_done || is_choice_outdated {
            self.release.chosen_member = None;
        }

        let needs_choice = is_advised && self.release.chosen_member.is_none();
        if needs_choice && !candidates.is_empty() && self.rng.chance(200) {
            self.release.chosen_member = Some(self.rng.pick(&candidates));
        }
        if let Some(chosen) = self.release.chosen_member {
            self.order(chosen, Order::ChooseState);
        }
    }

    /// Whether all members work, and have confirmed their state since the rollback. It must then be the right
    /// one [V7-63].
    fn is_rollback_complete(&mut self) -> Result<bool, Violation> {
        let is_confirmed = |process: &Process| {
            let report = process.node.findings(process.clock.shows(self.now)).service;
            report.and_then(|report| report.reproduced) > Some(self.release.rolled_back_at)
        };
        if !self.are_all_working() || !self.founder_processes().flatten().all(is_confirmed) {
            self.maybe_order_check();
            return Ok(false);
        }
        match self.founder_processes().flatten().position(Process::has_spoiled_state) {
            Some(node) => {
                Err(Violation::new("V7-63", format!("node {node} serves the wrong state after the rollback")))
            }
            None => Ok(true),
        }
    }

    /// May run `rsl check`, which lets the members confirm their states. The tool waits for its digests, so
    /// two runs do not overlap.
    fn maybe_order_check(&mut self) {
        let Some(primary) = self.serving_primaries().pop() else { return };
        let has_last_check_ended = self.now >= self.release.check_ends_at;
        if has_last_check_ended && self.rng.chance(100) {
            self.order(primary.node, Order::Check);
            self.release.check_ends_at = self.now + self.plan.durations.digest * 2;
        }
    }

    /// Notes a case of "What nobody can detect": a voter that needs no other full one for a majority starts
    /// with a bad build, and no digest in its log follows the mistake.
    pub(crate) fn note_start_of_release(&mut self, node: usize) {
        let Some((flaw, released_after)) = self.nodes[node].build.flaw else { return };
        let Some(process) = self.process_at(node) else { return };
        let loaded = process.machine.restored_from.get();
        let log_end = process.node.status().accepted.decree;

        let replays_wrongly = flaw == Flaw::Replays;
        let has_more_to_replay = process.state.progress.executed() < released_after;
        let may_be_spoiled = process.has_spoiled_state() || (replays_wrongly && has_more_to_replay);

        // Only an agreed digest of a later decree, which this member's log holds, reveals the mistake.
        let wrong_until =
            if replays_wrongly { Decree(released_after.0.saturating_sub(1)).max(loaded) } else { loaded };
        let mut agreed_digests = self.checker.population.agreed.iter();
        let is_revealed = agreed_digests.any(|(decree, entry)| *decree > wrong_until && *entry <= log_end);

        let newest_configuration = self.checker.history.configurations().next_back();
        let is_only_voter = newest_configuration.is_some_and(|(.., members)| {
            members.has_majority(|id| id == member(node) || members.is_witness(id))
        });
        self.incident_state.is_unwitnessed |= may_be_spoiled && !is_revealed && is_only_voter;
    }

    /// Whether a mistake that nobody could notice is still in a state or in the log.
    pub(crate) fn has_unwitnessed_build(&self) -> bool {
        if !self.incident_state.is_unwitnessed {
            return false;
        }
        self.checker.population.has_spoiled_digest() || self.processes().any(Process::has_spoiled_state)
    }

    fn restart_for_release(&mut self, node: usize) {
        let build = &self.nodes[node].build;
        self.trace.note(self.now, &[47, node as u64, build.version.into()], || {
            let Build { version, flaw, max_set_version, .. } = build;
            format!("node {node} gets version {version} with the flaw {flaw:?}, held at {max_set_version:?}")
        });
        if self.nodes[node].process.is_some() {
            self.crash(node, Crash::Kill, Duration::from_millis(50));
        }
    }

    /// The set has adopted the version of the bad build, so the operator gives the repaired build that
    /// version too.
    pub(crate) fn roll_forward(&mut self, node: usize, why: &str) {
        let number = why.strip_prefix("the set has version ").and_then(|text| text.split(' ').next());
        let set_version =
            number.and_then(|number| number.parse().ok()).expect("the message names the version");
        self.incident_state.sound_version = self.incident_state.sound_version.max(set_version);
        let build = &mut self.nodes[node].build;
        build.version = build.version.max(self.incident_state.sound_version);
    }

    /// Checks that a sound build never gets a spoiled state, and that a member stops only if its state or the
    /// log is spoiled [V7-58] [V7-59].
    pub(crate) fn check_release(&mut self, node: usize) -> Check {
        self.check_digest_records()?;
        self.check_hold()?;
        self.update_heard_since(node);
        let build = &self.nodes[node].build;
        let Some(process) = &self.nodes[node].process else { return Ok(()) };

        // "What nobody can detect": all members have applied the commands in the same wrong way, and the
        // version has risen.
        let has_version_risen = process
            .machine
            .service()
            .is_some_and(|service| service.set_version() > self.incident_state.sound_version);
        self.incident_state.is_unwitnessed |= has_version_risen && build.has(Flaw::AppliesAtSeveral);

        if process.has_spoiled_state() {
            if build.flaw.is_none() && !self.plan.service.stores_state {
                let text = format!("node {node} has a sound build and a spoiled state");
                return Err(Violation::new("V7-59", text));
            }
            if self.plan.service.incident == Some(Incident::BadRelease(Flaw::Nothing)) {
                let text = format!("node {node} has loaded the state of a newer build");
                return Err(Violation::new("V7-63", text));
            }
            return Ok(());
        }

        let has_reason_to_stop = self.checker.population.has_spoiled_digest() || self.history_may_fork();
        if process.has_diverged() && !has_reason_to_stop {
            let differences = process.node.findings(process.clock.shows(self.now)).differences;
            let text = format!("node {node} has a sound state, and has stopped: {differences}");
            return Err(Violation::new("V7-58", text));
        }
        Ok(())
    }

    /// Checks that no majority outvotes an older build that the primary has heard all along [V7-58].
    fn check_digest_records(&mut self) -> Check {
        let unchecked = &self.checker.population.spoiled[self.release.checked_records..];
        self.release.checked_records += unchecked.len();
        for record in unchecked.iter().filter(|record| record.basis == Basis::Majority) {
            for (&(primary, older), &heard_since) in &self.release.heard_since {
                let was_heard = heard_since < record.decree && self.nodes[primary].admits_requests();
                if was_heard && self.is_older_and_sound(older) {
                    let text = format!("{record:?} outvotes the older build of node {older}");
                    return Err(Violation::new("V7-58", text));
                }
            }
        }
        Ok(())
    }

    /// Updates the entries of `Release::heard_since` that name this node, as the primary or as the voter.
    fn update_heard_since(&mut self, node: usize) {
        // A primary hears itself and its connected peers.
        let mut heard = Vec::new();
        if let Some(pid) = self.pid_of(node)
            && self.nodes[node].admits_requests()
        {
            let connected = self.links(pid).into_iter().filter(|link| link.connected);
            heard.extend(connected.filter_map(|link| node_of(link.member)));
            heard.push(node);
        }
        heard.retain(|other| self.is_older_and_sound(*other));

        // Drop the entries that have ended: those with this node as the voter, and then those with it as the
        // primary.
        if !self.is_older_and_sound(node) {
            self.release.heard_since.retain(|(_, older), _| *older != node);
        }
        self.release.heard_since.retain(|(primary, older), _| *primary != node || heard.contains(older));

        for older in heard {
            // The primary may still have the last report of a member whose state was missing or refuted.
            let reported_by = Decree(self.checker.history.last_proposed().0 + REPORT_DELAY);
            self.release.heard_since.entry((node, older)).or_insert(reported_by);
        }
    }

    /// Whether a founder runs the earlier build with a right state, while the new build may reach a majority.
    fn is_older_and_sound(&self, node: usize) -> bool {
        if self.plan.service.incident != Some(Incident::BadRelease(Flaw::AppliesAtSeveral)) {
            return false;
        }
        let is_older_founder =
            node < self.plan.initial && !self.is_witness(node) && self.nodes[node].build.flaw.is_none();
        let has_right_state =
            |process: &Process| !process.has_spoiled_state() && process.state.progress.has_usable_state();
        is_older_founder && self.process_at(node).is_some_and(has_right_state)
    }
}
