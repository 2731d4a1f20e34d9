//! Plants a mistake of the service, such as a command that crashes it, and checks that the manual's procedure
//! repairs the set in time.
//!
//! A run has at most one such mistake, its `Incident`. The simulated operator wakes at intervals, and
//! `attend_incident` then takes one step of the matching procedure. Each procedure returns true when the
//! incident is over. The other faults of the plan continue meanwhile, and their end (the *healing*) waits for
//! the end of the incident.
//!
//! | mistake | procedure |
//! |---|---|
//! | a *poison* command makes the application fail | `incidents/poison.rs` |
//! | a *stray* command has another effect at one member | `incidents/stray.rs` |
//! | a new build has a flaw | `releases.rs` |
//! | a needless repair, or a time far ahead | this file |

mod poison;
mod stray;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::plan::{Incident, member};
use crate::world::disk::Crash;
use crate::world::network::ProcessId;
use crate::world::process::{DIRECTORY, Process};
use crate::world::service::{Mended, NEWEST_VERSION, STRAY, YEAR, with_payload};
use crate::world::{Check, Event, World};
use rsl_core_node::replicated::{Kind, Position, Time};
use rsl_core_node::{Grouping, Order};
use rsl_core_protocol::format::Repairs;
use rsl_core_protocol::types::{Decree, Instant};
use rsl_core_storage::{Disk, read_repairs};

/// The pause between two steps of the operator.
const OPERATOR_INTERVAL: Duration = Duration::from_millis(700);
/// How long the operator waits for a step to take effect, such as for all members to fail at a poison
/// command.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(20);
/// An incident must be over this long after the safety phase, plus the time limit of the liveness phase.
const INCIDENT_TIMEOUT: Duration = Duration::from_secs(600);
/// While only an incident delays the healing, the clients leave at most about this many requests open at a
/// member.
const MAX_OPEN_REQUESTS: usize = 200;

/// The progress of the plan's incident.
#[derive(Debug, Default)]
pub(crate) struct IncidentState {
    /// Tells the builds when the difference from a stray command has ended.
    pub(crate) mended: Mended,
    /// The other faults have ended, because they have kept the operator from finishing for half of the time
    /// limit.
    pub(crate) is_calm: bool,
    /// The plan has an incident, and it is not over yet.
    is_open: bool,
    /// The token of the request with the mistake.
    token: u64,
    /// When that request was submitted, or the needless repair ordered.
    submitted_at: Option<Instant>,
    /// The newest decree that was proposed while that request could still be queued.
    pub(crate) proposed: Decree,
    /// The position of that request in the log, once a member has come to it.
    position: Option<Position>,
    /// When the operator last began to wait for the members to fail at the command.
    since: Instant,
    /// A primary has accepted the operator's `rsl check`.
    has_ordered_check: bool,
    /// The members that stay down until the command is skipped.
    left_out: Vec<usize>,
    /// The version of the build to which the operator goes back.
    pub(crate) sound_version: u32,
    /// Nobody could have noticed the mistake of a bad build.
    pub(crate) is_unwitnessed: bool,
}

impl IncidentState {
    pub(crate) const fn is_open(&self) -> bool {
        self.is_open
    }
}

impl World<'_> {
    /// Plants the plan's mistake in the builds, and schedules the operator's first step.
    pub(crate) fn plan_incident(&mut self) {
        self.checker.population.bad_clock = self.plan.service.bad_clock;
        let Some(incident) = self.plan.service.incident else { return };
        for (index, machine) in self.nodes.iter_mut().enumerate() {
            machine.build.fails_at_poison = match incident {
                Incident::Poison { immune } => immune != Some(index),
                Incident::BadBuild { node } => node == index,
                _ => false,
            };
            machine.build.strays = incident == Incident::Stray { node: index };
        }
        self.incident_state.is_open = true;
        let delay = self.rng.between(Duration::ZERO, self.plan.safety);
        self.after(delay, Event::Incident);
    }

    /// Whether the safety phase is over, and only the incident delays the healing.
    pub(crate) fn is_healing_overdue(&self) -> bool {
        self.incident_state.is_open && self.now > Instant(0) + self.plan.safety
    }

    /// Whether the clients wait, because the safety phase is over and the set commits less than they submit.
    /// The primary's queue would otherwise grow to many minutes, and the requests of a repair wait in that
    /// queue like any others.
    pub(crate) fn do_clients_wait(&self) -> bool {
        let is_overloaded = |node| self.checker.open_requests(node).nth(MAX_OPEN_REQUESTS).is_some();
        self.is_healing_overdue() && (0..self.nodes.len()).any(is_overloaded)
    }

    /// May upgrade the service of a node by one version before it starts.
    pub(crate) fn upgrade_service(&mut self, node: usize) {
        if self.plan.service.has_versions && self.rng.chance(400) {
            let build = &mut self.nodes[node].build;
            build.version = NEWEST_VERSION.min(build.version + 1);
        }
    }

    /// Upgrades each member that says that it can get a state only from newer builds.
    pub(crate) fn upgrade_where_needed(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(process) = self.process_at(node) else { continue };
            if !process.state.progress.lacks_state() {
                continue;
            }
            let unready_reason = process.node.unready(process.clock.shows(self.now));
            let asks_for_upgrade =
                unready_reason.is_some_and(|reason| reason.contains("upgrade this member too"));
            if self.plan.service.has_versions && asks_for_upgrade {
                self.excuse(Excuse::OlderBuild, "liveness");
                self.nodes[node].build.version = NEWEST_VERSION;
                self.crash(node, Crash::Kill, Duration::ZERO);
            }
        }
    }

    /// Handles a member that its build has stopped. If the build is too old, the operator installs a newer
    /// one, as the message says.
    pub(crate) fn note_service_end(&mut self, node: usize, why: &str) -> Check {
        if matches!(self.plan.service.incident, Some(Incident::BadRelease(_))) {
            self.roll_forward(node, why);
            return Ok(());
        }
        if why.starts_with("poison") {
            // `attend_incident` deals with a poison command.
            return Ok(());
        }

        // The build is too old. That must not happen to a founder (one of the first members) while the
        // members have never changed.
        let has_same_members = !self.history_may_fork() && self.checker.history.configurations().count() <= 1;
        let is_founder = node < self.plan.initial;
        if has_same_members && is_founder {
            return Err(Violation::new("V7-53", format!("node {node} has always been a member: {why}")));
        }
        self.nodes[node].build.version = NEWEST_VERSION;
        Ok(())
    }

    /// Checks that a node reports no difference unless one was planted, and that it names only the planted
    /// position.
    pub(crate) fn check_service(&mut self, node: usize) -> Check {
        if matches!(self.plan.service.incident, Some(Incident::BadRelease(_))) {
            return self.check_release(node);
        }
        self.check_flawed_state(node)?;
        if self.plan.service.spoils_stores() {
            // A defect that spoils stores may cause differences at any position.
            return Ok(());
        }
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let now = process.clock.shows(self.now);
        if process.has_spoiled_state() {
            return Err(Violation::new(
                "V7-63",
                format!("node {node} has loaded the state of a newer build"),
            ));
        }

        let status = process.node.service_status(now);
        let reports_difference = status.is_some_and(|status| status.answers_differ || status.states_differ);
        if !reports_difference {
            return Ok(());
        }
        let differences = process.node.findings(now).differences;
        // Only a stray command, which has another effect at one member, may cause a difference.
        let has_stray_command = matches!(self.plan.service.incident, Some(Incident::Stray { .. }));
        if has_stray_command && self.names_only_planted_positions(&differences) {
            return Ok(());
        }
        Err(Violation::new("V7-49", format!("node {node} says: {differences}")))
    }

    /// Whether every position in this report of differences is one at which a mistake was planted.
    fn names_only_planted_positions(&self, differences: &str) -> bool {
        differences.split("first at position ").skip(1).all(|text| {
            let position = text.split([':', ',', ' ']).next().and_then(|word| word.parse().ok());
            position.is_some_and(|position| self.checker.population.planted.contains(&position))
        })
    }

    /// The process of each founder that runs the service, or `None` while it is down.
    pub(crate) fn founder_processes(&self) -> impl Iterator<Item = Option<&Process>> + Clone {
        self.plan.full_founders().map(|node| self.process_at(node))
    }

    /// Whether all members run with their state, and have no repair under way.
    pub(crate) fn are_all_working(&self) -> bool {
        let is_working = |process: &Process| {
            let findings = process.node.findings(process.clock.shows(self.now));
            !findings.has_stopped && !findings.is_under_repair && !process.state.progress.lacks_state()
        };
        self.founder_processes().all(|process| process.is_some_and(is_working))
    }

    /// Gives a running member an order. Returns whether the member accepts it.
    pub(crate) fn order(&mut self, node: usize, order: Order) -> bool {
        let Some(pid) = self.pid_of(node) else { return false };
        let now = self.now;
        let is_accepted = self
            .process(pid)
            .is_some_and(|process| process.node.obey(process.clock.shows(now), order).is_ok());
        self.trace.note(now, &[45, node as u64, is_accepted.into()], || {
            format!("node {node} gets {order:?}: taken {is_accepted}")
        });
        self.wake_soon(pid);
        is_accepted
    }

    /// Takes the operator's next step in the incident, and schedules the one after it.
    pub(crate) fn attend_incident(&mut self) -> Check {
        let Some(incident) = self.plan.service.incident else { return Ok(()) };
        let safety_ends_at = Instant(0) + self.plan.safety;
        if self.now > safety_ends_at + INCIDENT_TIMEOUT + self.plan.patience() {
            return Err(self.endless_incident(incident));
        }
        if self.is_healing_overdue() {
            // Repairs failing syncs. A member that only copies a state never dies of them, but cannot get
            // past the incident either.
            for node in &self.nodes {
                node.disk.set_broken(false);
            }
        }
        let is_half_of_time_gone = self.now > safety_ends_at + INCIDENT_TIMEOUT / 2;
        if is_half_of_time_gone && !self.incident_state.is_calm {
            self.end_other_faults();
        }
        if self.incident_state.is_calm {
            // The incident cannot end while the set waits for an operator.
            self.vouch_where_needed();
        }
        self.upgrade_where_needed();

        self.incident_state.position = self.position_of_mistake();
        let is_resolved = match (incident, self.incident_state.position) {
            (Incident::NeedlessRepair, _) => self.repair_needlessly(),
            (Incident::BadRelease(flaw), _) => self.roll_out(flaw)?,
            (Incident::TimeAhead, _) => self.reset_time(),
            (Incident::Poison { immune }, _) => self.skip_poison(immune),
            (Incident::BadBuild { node }, _) => self.skip_at_one_member(node),
            (Incident::Stray { .. }, None) => self.submit_mistake(STRAY),
            (Incident::Stray { .. }, Some(position)) => self.repair_strayed_states(position),
        };
        self.incident_state.is_open = !is_resolved;
        if !is_resolved {
            self.after(OPERATOR_INTERVAL, Event::Incident);
        }
        Ok(())
    }

    /// The violation of an incident that has outlasted its time limit.
    fn endless_incident(&self, incident: Incident) -> Violation {
        let unready_reason = |process: &Process| process.node.unready(process.clock.shows(self.now));
        let reasons: Vec<_> = self.founder_processes().map(|process| process.map(unready_reason)).collect();
        let state = &self.incident_state;
        let text = format!("{incident:?} does not end: {state:?}, and the members say {reasons:?}");
        Violation::new("incident", text)
    }

    /// Ends all faults but the incident, so that the operator can finish.
    fn end_other_faults(&mut self) {
        self.incident_state.is_calm = true;
        self.network.heal();
        for node in 0..self.nodes.len() {
            self.repair_machine(node);
        }
    }

    /// The log position of the command with the mistake. `None` until a member has come to it.
    fn position_of_mistake(&self) -> Option<Position> {
        self.checker.population.planted.first().copied()
    }

    /// Submits the request with the mistake once, and only watches it in later calls. Returns true if that
    /// request was lost, which ends the incident.
    fn submit_mistake(&mut self, prefix: &[u8]) -> bool {
        let Some(submitted_at) = self.incident_state.submitted_at else {
            if self.submit_special(prefix, b"") {
                self.incident_state.token = self.requests;
                self.incident_state.submitted_at = Some(self.now);
                self.incident_state.proposed = self.checker.history.last_proposed();
            }
            return false;
        };
        if self.now.since(submitted_at) < 3 * OPERATOR_TIMEOUT {
            // The request may still be queued at the primary.
            self.incident_state.proposed = self.checker.history.last_proposed();
            return false;
        }

        // The request is lost if later entries have been executed, and no member still has it.
        let has_request =
            |node| self.checker.open_requests(node).any(|token| *token == self.incident_state.token);
        let has_later_entries = self.checker.history.last_executed() > self.incident_state.proposed;
        has_later_entries && !(0..self.nodes.len()).any(has_request)
    }

    /// Orders a sound member to take another's state, and waits until all work again.
    fn repair_needlessly(&mut self) -> bool {
        if self.incident_state.submitted_at.is_some() {
            return self.are_all_working();
        }
        let node = self.rng.index(self.plan.initial);
        let source = self.rng.index(self.plan.initial);
        // No member has a state to give before the first request is executed.
        if self.checker.acknowledged() > 0 && self.order(node, Order::TakeState(member(source))) {
            self.incident_state.submitted_at = Some(self.now);
        }
        false
    }

    /// Submits a request with a time far ahead, and then orders resets until no member's time is ahead.
    fn reset_time(&mut self) -> bool {
        let Some(primary) = self.serving_primaries().pop() else { return false };
        let wall_time = self.checker.population.clock(primary.node, self.now);
        // For each founder, whether its time is far ahead. `None` if it is down or cannot tell.
        let is_ahead = |process: &Process| {
            let lead = process.node.service_status(process.clock.shows(self.now))?.time_ahead?;
            Some(lead > Duration::from_micros(YEAR / 2))
        };
        let are_ahead: Vec<Option<bool>> =
            self.founder_processes().map(|process| process.and_then(is_ahead)).collect();

        if self.incident_state.submitted_at.is_none() {
            self.submit_with_time(primary, Time(wall_time.0 + 2 * YEAR));
        } else if self.process_at(primary.node).and_then(is_ahead) == Some(true) {
            self.order(primary.node, Order::ResetTime);
        }

        // Right after the submission no time is ahead yet, which must not count as a repair.
        let Some(submitted_at) = self.incident_state.submitted_at else { return false };
        let has_waited = self.now.since(submitted_at) > OPERATOR_TIMEOUT;
        has_waited && are_ahead.iter().all(|ahead| *ahead == Some(false))
    }

    /// Submits a request that carries this time.
    fn submit_with_time(&mut self, primary: ProcessId, time: Time) {
        self.requests += 1;
        let payload = format!("request {} ", self.requests);
        let request = with_payload(&Kind::Alarm.bare(Some(time)), payload.as_bytes());
        if self.submit(primary, request, Grouping::Batched) {
            self.incident_state.submitted_at = Some(self.now);
        }
    }

    fn disk_of(&self, node: usize) -> Arc<dyn Disk> {
        Arc::new(self.nodes[node].disk.clone())
    }

    /// The repairs that a member's directory records.
    fn repairs_at(&self, node: usize) -> Repairs {
        read_repairs(&*self.disk_of(node), Path::new(DIRECTORY)).unwrap_or_default()
    }
}
