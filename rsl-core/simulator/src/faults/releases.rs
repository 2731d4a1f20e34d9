//! Simulates a rolling upgrade of the service and its rollback, as the manual describes them. The new build
//! usually has a bug that makes its state wrong (*spoils* it). That state must not spread to members with the
//! earlier build. All other faults of the plan continue meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rsl_core_node::Order;
use rsl_core_node::replicated::Basis;
use rsl_core_protocol::types::{Decree, Instant};

use crate::checks::checker::Violation;
use crate::checks::soundness::voters_of;
use crate::plan::{Incident, node_of};
use crate::world::disk::Crash;
use crate::world::process::Process;
use crate::world::service::Flaw;
use crate::world::{Check, World};

/// The decrees that may pass until a primary has a new report.
const REPORT_DELAY: u64 = 20;

/// What the simulator remembers of a release.
#[derive(Debug, Default)]
pub(crate) struct Release {
    /// The member that the operator has chosen, for as long as the tool runs.
    chosen: Option<usize>,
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
}

impl Release {
    pub(crate) fn has_reached(&self, node: usize) -> bool {
        self.upgraded.contains(&node)
    }
}

fn is_spoiled(process: &Process) -> bool {
    process.machine.service().is_some_and(|service| service.is_spoiled())
}

impl World<'_> {
    /// Why a node is not ready, or `None` if it is.
    fn says(&self, node: usize) -> Option<String> {
        let Some(process) = &self.nodes[node].process else { return Some("it is down".to_owned()) };
        process.node.unready(process.clock.shows(self.now))
    }

    /// One step of the operator, who may upgrade one more member, or roll back. Returns whether the incident
    /// is over.
    pub(crate) fn roll_out(&mut self, flaw: Flaw) -> Result<bool, Violation> {
        let has_flaw = |node: &usize| self.nodes[*node].build.flaw.is_some();
        let (bad, sound): (Vec<usize>, Vec<usize>) = (0..self.nodes.len()).partition(has_flaw);
        let advised = |advice| {
            (0..self.nodes.len()).any(|node| self.says(node).is_some_and(|why| why.contains(advice)))
        };
        let is_noticed = advised("start the earlier one");
        let must_choose = advised("rsl choose-state");
        let is_last = sound.iter().filter(|node| **node < self.plan.initial).count() == 1;
        // The rollout continues only while all upgraded members are ready, and no state has to be chosen.
        // `Flaw::Applies` gets to one member only.
        let may_continue = bad.iter().all(|node| self.says(*node).is_none())
            && (bad.is_empty() || flaw != Flaw::Applies)
            && !(must_choose || self.release.chosen.is_some());
        let is_over = self.is_healing_overdue();
        if flaw == Flaw::AppliesAtSeveral {
            self.choose_state(must_choose);
        }
        // Roll back when the time is up, and else at random: mostly when a member advises it.
        if is_over || self.rng.chance(if is_noticed { 200 } else { 20 }) {
            // The members return one at a time, or all at once.
            let count = if is_over || self.rng.chance(500) { bad.len() } else { 1 };
            for node in bad.iter().copied().take(count) {
                let build = &mut self.nodes[node].build;
                build.flaw = None;
                build.version = self.course.sound_version;
                self.release.rolled_back_at = self.checker.history.last_proposed();
                self.restart_for_release(node);
            }
        } else if may_continue && !sound.is_empty() && self.rng.chance(if is_last { 100 } else { 400 }) {
            let node = self.rng.pick(&sound);
            if bad.is_empty() {
                self.course.proposed = self.checker.history.last_executed();
            }
            let build = &mut self.nodes[node].build;
            build.flaw = Some((flaw, self.course.proposed));
            build.version = self.course.sound_version + 1;
            self.release.upgraded.insert(node);
            self.nodes[node].has_lost_way_back |= self.nodes[node].conditions.full_disk > self.now;
            self.restart_for_release(node);
        }
        if is_over && flaw == Flaw::AppliesAtSeveral {
            return Ok(bad.is_empty() && !must_choose && self.is_rollback_complete()?);
        }
        Ok(is_over)
    }

    /// Runs `rsl choose-state`, as the messages say. The operator knows the right state, and names a member
    /// with the earlier build.
    fn choose_state(&mut self, is_advised: bool) {
        let has_state = |node: &usize| {
            let known = &self.nodes[*node];
            known.build.flaw.is_none()
                && known.process.as_ref().is_some_and(|process| !process.state.progress.lacks_state())
        };
        let is_right = |node: &usize| !self.nodes[*node].process.as_ref().is_some_and(is_spoiled);
        let candidates: Vec<usize> = (0..self.plan.initial).filter(has_state).filter(is_right).collect();
        if self.members().flatten().count() == self.plan.initial
            && !self.members().flatten().any(|process| !is_spoiled(process))
        {
            // "What nobody can detect": the new build has spoiled every store.
            self.course.is_unwitnessed |= self.plan.service.stores_state;
        }
        let is_done = !is_advised && self.are_all_working();
        self.release.chosen.take_if(|chosen| is_done || !candidates.contains(chosen));
        if is_advised && self.release.chosen.is_none() && !candidates.is_empty() && self.rng.chance(200) {
            self.release.chosen = Some(self.rng.pick(&candidates));
        }
        if let Some(chosen) = self.release.chosen {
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
        if !self.are_all_working() || !self.members().flatten().all(is_confirmed) {
            // This is `rsl check`, which waits for its digests.
            let is_due = self.now >= self.release.check_ends_at;
            if let Some(primary) = self.open().pop()
                && is_due
                && self.rng.chance(100)
            {
                self.order(primary.node, Order::Check);
                self.release.check_ends_at = self.now + self.plan.durations.digest * 2;
            }
            return Ok(false);
        }
        match self.members().flatten().position(is_spoiled) {
            Some(node) => {
                Err(Violation::new("V7-63", format!("node {node} serves the wrong state after the rollback")))
            }
            None => Ok(true),
        }
    }

    /// Notes a case of "What nobody can detect": the only voter starts with a bad build, and no digest in its
    /// log follows the mistake.
    pub(crate) fn note_start_of_release(&mut self, node: usize) {
        let (Some((flaw, past)), Some(process)) = (self.nodes[node].build.flaw, &self.nodes[node].process)
        else {
            return;
        };
        let loaded = process.machine.restored_from.get();
        let end = process.node.status().accepted.decree;
        // Only an agreed digest of a later decree, which this member's log holds, reveals the mistake.
        let wrong_until =
            if flaw == Flaw::Replays { Decree(past.0.saturating_sub(1)).max(loaded) } else { loaded };
        let is_covered = self
            .checker
            .population
            .agreed
            .iter()
            .any(|(agreed, entry)| *agreed > wrong_until && *entry <= end);
        let may_spoil =
            is_spoiled(process) || (flaw == Flaw::Replays && process.state.progress.executed() < past);
        let is_only_voter = self
            .checker
            .history
            .configurations()
            .next_back()
            .is_some_and(|(.., members)| voters_of(members) == [node]);
        self.course.is_unwitnessed |= may_spoil && !is_covered && is_only_voter;
    }

    /// Whether a mistake that nobody could notice is still in a state or in the log.
    pub(crate) fn has_unwitnessed_build(&self) -> bool {
        self.course.is_unwitnessed
            && (self.checker.population.is_spoiled_proposed
                || !self.checker.population.spoiled.is_empty()
                || self.processes().any(is_spoiled))
    }

    fn restart_for_release(&mut self, node: usize) {
        let build = &self.nodes[node].build;
        self.trace.note(self.now, &[47, node as u64, build.version.into()], || {
            format!("node {node} gets version {} with the flaw {:?}", build.version, build.flaw)
        });
        if self.nodes[node].process.is_some() {
            self.crash(node, Crash::Kill, Duration::from_millis(50));
        }
    }

    /// The set has adopted the version of the bad build, so the operator gives the repaired build that
    /// version too.
    pub(crate) fn roll_forward(&mut self, node: usize, why: &str) {
        let set =
            why.strip_prefix("the set has version ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        self.course.sound_version =
            self.course.sound_version.max(set.expect("the message names the version"));
        let build = &mut self.nodes[node].build;
        build.version = build.version.max(self.course.sound_version);
    }

    /// Checks that a sound build never gets a spoiled state, and that a member stops only if its state or the
    /// log is spoiled [V7-58] [V7-59].
    pub(crate) fn check_release(&mut self, node: usize) -> Check {
        self.check_digest_records(node)?;
        let (build, Some(process)) = (&self.nodes[node].build, &self.nodes[node].process) else {
            return Ok(());
        };
        // "What nobody can detect": all members have applied the commands in the same wrong way, and the
        // version has risen.
        let has_risen = process
            .machine
            .service()
            .is_some_and(|service| service.set_version() > self.course.sound_version);
        self.course.is_unwitnessed |= has_risen && build.has(Flaw::AppliesAtSeveral);
        let has_stopped = process.state.differs() || process.state.progress.is_refuted();
        if is_spoiled(process) && build.flaw.is_none() && !self.plan.service.stores_state {
            return Err(Violation::new(
                "V7-59",
                format!("node {node} has a sound build and a spoiled state"),
            ));
        } else if is_spoiled(process)
            && self.plan.service.incident == Some(Incident::BadRelease(Flaw::Nothing))
        {
            return Err(Violation::new(
                "V7-63",
                format!("node {node} has loaded the state of a newer build"),
            ));
        } else if has_stopped
            && !is_spoiled(process)
            && self.checker.population.spoiled.is_empty()
            && !self.checker.population.is_spoiled_proposed
            && !self.is_mixed_up()
        {
            let found = process.node.findings(process.clock.shows(self.now)).differences;
            return Err(Violation::new(
                "V7-58",
                format!("node {node} has a sound state, and has stopped: {found}"),
            ));
        }
        Ok(())
    }

    /// Checks that no majority outvotes an older build that the primary has heard all along [V7-58].
    fn check_digest_records(&mut self, node: usize) -> Check {
        let spoiled = &self.checker.population.spoiled[self.release.checked_records..];
        self.release.checked_records += spoiled.len();
        for record in spoiled.iter().filter(|record| record.basis == Basis::Majority) {
            let is_ignored = |((primary, older), since): &(&(usize, usize), &Decree)| {
                **since < record.decree
                    && self.is_older_and_sound(*older)
                    && self.nodes[*primary].admits_requests()
            };
            if let Some(((_, older), _)) = self.release.heard_since.iter().find(is_ignored) {
                return Err(Violation::new(
                    "V7-58",
                    format!("{record:?} outvotes the older build of node {older}"),
                ));
            }
        }
        // Update `heard_since`. A primary hears itself and its connected peers.
        let links = self.end(node).filter(|_| self.nodes[node].admits_requests()).map(|end| self.links(end));
        let connected =
            links.iter().flatten().filter(|link| link.connected).filter_map(|link| node_of(link.member));
        let heard: Vec<usize> = connected
            .chain(links.as_ref().map(|_| node))
            .filter(|other| self.is_older_and_sound(*other))
            .collect();
        let is_sound = self.is_older_and_sound(node);
        let release = &mut self.release;
        release.heard_since.retain(|(primary, older), _| {
            (*primary != node || heard.contains(older)) && (*older != node || is_sound)
        });
        for older in heard {
            // The primary may still have the last report of a member whose state was missing or refuted.
            release
                .heard_since
                .entry((node, older))
                .or_insert(Decree(self.checker.history.last_proposed().0 + REPORT_DELAY));
        }
        Ok(())
    }

    /// Whether a founder runs the earlier build with a right state, while the new build may reach a majority.
    fn is_older_and_sound(&self, node: usize) -> bool {
        let is_sound = |process: &Process| !is_spoiled(process) && process.state.progress.has_usable_state();
        let known = &self.nodes[node];
        self.plan.service.incident == Some(Incident::BadRelease(Flaw::AppliesAtSeveral))
            && node < self.plan.initial
            && known.build.flaw.is_none()
            && known.process.as_ref().is_some_and(is_sound)
    }
}
