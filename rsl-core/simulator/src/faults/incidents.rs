//! The mistakes of a service, and an operator who follows the manual. The other faults of the plan continue
//! meanwhile, and the healing waits until the incident is over.
//!
//! A run has at most one such mistake, its `Incident`. `attend_incident` takes one step of the matching
//! procedure at a time, and each procedure returns true when the incident is over.
//!
//! A *poison* command makes the application fail. A *stray* command has another effect at one member.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::plan::{Incident, member};
use crate::world::disk::Crash;
use crate::world::process::{DIRECTORY, Process};
use crate::world::service::{Mended, NEWEST_VERSION, POISON, STRAY, YEAR, with_payload};
use crate::world::{Check, Event, World};
use rsl_core_node::replicated::{Kind, Position, Time};
use rsl_core_node::{Grouping, Order};
use rsl_core_protocol::engine::Event as EngineEvent;
use rsl_core_protocol::format::{Repair, Repairs};
use rsl_core_protocol::types::{Decree, Instant, MemberId};
use rsl_core_storage::tools::order_skip;
use rsl_core_storage::{Disk, read_execution, read_repairs};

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
    submitted_at: Option<Instant>,
    /// The newest decree that was proposed while that request could still be queued.
    pub(crate) proposed: Decree,
    /// The position of that request in the log.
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
            let why = process.node.unready(process.clock.shows(self.now));
            let asks_for_upgrade = why.is_some_and(|why| why.contains("upgrade this member too"));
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

        // The build is too old. That must not happen to a founder while the members have never changed.
        let has_same_members = !self.history_may_fork() && self.checker.history.configurations().count() <= 1;
        if has_same_members && node < self.plan.initial {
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

    /// The process of each founder, or `None` while it is down.
    pub(crate) fn founder_processes(&self) -> impl Iterator<Item = Option<&Process>> + Clone {
        self.nodes[..self.plan.initial].iter().map(|node| node.process.as_ref())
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
            let reasons = self
                .founder_processes()
                .map(|process| process.map(|process| process.node.unready(process.clock.shows(self.now))));
            let text = format!(
                "{incident:?} does not end: {:?}, and the members say {:?}",
                self.incident_state,
                Vec::from_iter(reasons)
            );
            return Err(Violation::new("incident", text));
        }
        if self.is_healing_overdue() {
            // Repairs failing syncs. A member that only copies a state never dies of them, but cannot get
            // past the incident either.
            for node in &self.nodes {
                node.disk.set_broken(false);
            }
        }
        // Half of the time is gone, so end all other faults.
        if self.now > safety_ends_at + INCIDENT_TIMEOUT / 2 && !self.incident_state.is_calm {
            self.incident_state.is_calm = true;
            self.network.heal();
            for node in 0..self.nodes.len() {
                self.repair_machine(node);
            }
        }
        if self.incident_state.is_calm {
            // The incident cannot end while the set waits for an operator.
            self.vouch_where_needed();
        }
        self.upgrade_where_needed();

        self.incident_state.position = self.checker.population.planted.first().copied();
        let is_resolved = match (incident, self.incident_state.position) {
            (Incident::NeedlessRepair, _) => self.repair_needlessly(),
            (Incident::BadRelease(flaw), _) => self.roll_out(flaw)?,
            (Incident::TimeAhead, _) => self.reset_time(),
            (Incident::Poison { immune }, _) => self.skip_poison(immune),
            (Incident::BadBuild { node }, _) => self.skip_at_one_member(node),
            (Incident::Stray { .. }, None) => self.submit_mistake(STRAY),
            (Incident::Stray { .. }, Some(position)) => self.take_states(position),
        };
        self.incident_state.is_open = !is_resolved;
        if !is_resolved {
            self.after(OPERATOR_INTERVAL, Event::Incident);
        }
        Ok(())
    }

    /// Submits the request with the mistake once. Returns true if that request was lost, which ends the
    /// incident.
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
        let Some(pid) = self.serving_primaries().pop() else { return false };
        let wall = self.checker.population.clock(pid.node, self.now);
        // For each founder, whether its time is far ahead. `None` if it is down or cannot tell.
        let is_ahead = |process: &Process| {
            let lead = process.node.service_status(process.clock.shows(self.now))?.time_ahead?;
            Some(lead > Duration::from_micros(YEAR / 2))
        };
        let are_ahead: Vec<Option<bool>> =
            self.founder_processes().map(|process| process.and_then(is_ahead)).collect();

        if self.incident_state.submitted_at.is_none() {
            self.requests += 1;
            let request = with_payload(
                &Kind::Alarm.bare(Some(Time(wall.0 + 2 * YEAR))),
                format!("request {} ", self.requests).as_bytes(),
            );
            if self.submit(pid, request, Grouping::Batched) {
                self.incident_state.submitted_at = Some(self.now);
            }
        } else if are_ahead[pid.node] == Some(true) {
            self.order(pid.node, Order::ResetTime);
        }

        let has_waited =
            self.incident_state.submitted_at.is_some_and(|at| self.now.since(at) > OPERATOR_TIMEOUT);
        has_waited && are_ahead.iter().all(|ahead| *ahead == Some(false))
    }

    /// Orders the members that report a difference, one at a time, to take the state of a working member.
    /// Returns true when all agree.
    fn take_states(&mut self, position: Position) -> bool {
        let Some(members) = self.founder_processes().collect::<Option<Vec<_>>>() else { return false };
        let nodes = 0..members.len();
        let is_under_repair =
            |process: &&Process| process.node.findings(process.clock.shows(self.now)).is_under_repair;
        if let Some(node) = members.iter().position(is_under_repair) {
            if let Some(source) = self.source_for_stuck_repair(&members, node) {
                self.order(node, Order::TakeState(member(source)));
            }
            return false;
        }

        let has_stopped = |node: usize| members[node].has_diverged();
        let has_executed = |node: usize| members[node].state.progress.finished() >= position.decree;
        let reports_difference = |node: usize| members[node].node.difference().is_some();
        let has_strayed =
            |node: usize| members[node].machine.service().is_some_and(|service| service.has_strayed());

        // The incident is over once all have executed the command, have one state, and report no difference.
        let have_one_state = nodes.clone().all(|node| has_strayed(node) == has_strayed(0));
        if self.are_all_working() && nodes.clone().all(has_executed) && have_one_state {
            if !nodes.clone().any(reports_difference) {
                // The corrected build could not reproduce the stray command's effect from the log.
                let have_all_strayed = has_strayed(0);
                if have_all_strayed && !self.order_checkpoints(position.decree) {
                    return false;
                }
                self.incident_state.mended.after(self.checker.history.last_proposed());
                return true;
            }
            // The states agree, but a report remains. It needs a repair only if members stop for answers.
            if !self.plan.service.stops_for_answers {
                return false;
            }
        }

        // Repair the next member, a stopped one first. Prefer a source with the right state.
        let differing = nodes.clone().filter(|node| reports_difference(*node));
        let Some(node) = differing.max_by_key(|node| (has_stopped(*node), has_strayed(*node))) else {
            self.order_overdue_check();
            return false;
        };
        let can_give_state = |source: usize| !has_stopped(source) && has_executed(source);
        let sources = nodes.filter(|source| *source != node && can_give_state(*source));
        if let Some(source) = sources.min_by_key(|source| has_strayed(*source)) {
            self.order(node, Order::TakeState(member(source)));
        } else {
            // All members contradict the log, so the operator declares the state of the first one right.
            self.order(0, Order::ChooseState);
        }
        false
    }

    /// Runs `rsl check` once if no routine digest has revealed the difference in half of the time limit. A
    /// slow digest is taken too seldom for that.
    fn order_overdue_check(&mut self) {
        if self.incident_state.is_calm
            && !self.incident_state.has_ordered_check
            && let Some(primary) = self.serving_primaries().pop()
        {
            self.incident_state.has_ordered_check = self.order(primary.node, Order::Check);
        }
    }

    /// A new source for the repair of `node`, if it needs one. The node or its source may have stopped since
    /// the order, because a majority has got the other state.
    fn source_for_stuck_repair(&self, members: &[&Process], node: usize) -> Option<usize> {
        let pending = self.repairs_at(node).pending;
        let is_involved = |other: usize| other == node || pending == Some(Repair::TakeState(member(other)));
        let is_stuck = (0..members.len()).any(|other| is_involved(other) && members[other].has_diverged());
        if !is_stuck {
            return None;
        }
        (0..members.len()).find(|source| *source != node && !members[*source].has_diverged())
    }

    /// "Run `rsl checkpoint` for each member, so that no restart applies the command again." Returns whether
    /// all have a checkpoint with this decree.
    fn order_checkpoints(&mut self, decree: Decree) -> bool {
        let mut have_all = true;
        for node in 0..self.plan.initial {
            let Some(pid) = self.pid_of(node) else { return false };
            if self.process(pid).is_some_and(|process| process.files.current_checkpoint() < Some(decree)) {
                self.give_event(pid, EngineEvent::OrderCheckpoint(decree));
                have_all = false;
            }
        }
        have_all
    }

    fn disk_of(&self, node: usize) -> Arc<dyn Disk> {
        Arc::new(self.nodes[node].disk.clone())
    }

    /// The position of the poison command at which a member has failed, as its directory records it.
    fn failed_command(&self, node: usize) -> Option<Position> {
        let note = read_execution(&*self.disk_of(node), Path::new(DIRECTORY)).ok()?;
        if note.why != "poison" {
            return None;
        }
        let unfinished = note.unfinished?;
        Some(Position { decree: unfinished.decree, index: unfinished.index? })
    }

    /// The repairs that a member's directory records.
    fn repairs_at(&self, node: usize) -> Repairs {
        read_repairs(&*self.disk_of(node), Path::new(DIRECTORY)).unwrap_or_default()
    }

    /// Whether all members work, and have executed or skipped the command at this position.
    fn have_all_recovered(&self, position: Position) -> bool {
        let has_executed = |process: &Process| process.state.progress.finished() >= position.decree;
        self.are_all_working() && self.founder_processes().flatten().all(has_executed)
    }

    /// Stops a member for a moment, and runs the tool on its directory. The operator tries again after a
    /// failure.
    fn run_tool(&mut self, node: usize, tool: impl FnOnce(&Arc<dyn Disk>, &Path) -> std::io::Result<()>) {
        self.crash(node, Crash::Kill, Duration::from_millis(50));
        let result = tool(&self.disk_of(node), Path::new(DIRECTORY));
        self.trace.note(self.now, &[46, node as u64, result.is_ok().into()], || {
            format!("rsl skip at node {node}: {result:?}")
        });
    }

    /// Orders a skip at the only member that fails. The skip must not happen, and the member must copy a
    /// state that includes the command.
    fn skip_at_one_member(&mut self, node: usize) -> bool {
        let failed_command = self.failed_command(node);
        if let Some(position) = failed_command {
            self.checker.population.planted.insert(position);
        }
        let Some(position) = self.checker.population.planted.first().copied() else {
            return self.submit_mistake(POISON);
        };
        let has_no_order = self.repairs_at(node) == Repairs::default();
        if failed_command.is_some() && has_no_order {
            let others: Vec<MemberId> =
                (0..self.plan.initial).filter(|other| *other != node).map(member).collect();
            self.run_tool(node, |disk, path| order_skip(disk, path, position, &others));
        }
        self.have_all_recovered(position)
    }

    /// Plants a command at which every member but `immune` fails, and runs `rsl skip` at those that have
    /// failed. Members that do not reach the command in time are stopped, and left out of the agreement.
    fn skip_poison(&mut self, immune: Option<usize>) -> bool {
        let mut failed_nodes = Vec::new();
        for node in 0..self.plan.initial {
            let Some(position) = self.failed_command(node) else { continue };
            let is_first_failure = failed_nodes.is_empty() && self.incident_state.position.is_none();
            if is_first_failure {
                self.checker.population.planted.insert(position);
                self.incident_state.since = self.now;
            }
            failed_nodes.push(node);
        }
        let Some(position) = self.checker.population.planted.first().copied() else {
            return self.submit_mistake(POISON);
        };

        let repairs: Vec<Repairs> = (0..self.plan.initial).map(|node| self.repairs_at(node)).collect();
        let is_agreed = repairs.iter().any(|repairs| repairs.skips.contains(&position));
        // Each run of the tool stops a member, and an election has to fit between two runs.
        let timeout = OPERATOR_TIMEOUT.max(self.plan.slowest_delay() * 6);
        let is_overdue = self.now.since(self.incident_state.since) > timeout;
        if is_agreed {
            // The members that were left out may return now.
            self.absent.clear();
            for node in std::mem::take(&mut self.incident_state.left_out) {
                self.after(OPERATOR_INTERVAL, Event::Start(node));
            }
        } else if is_overdue && self.incident_state.left_out.is_empty() {
            self.incident_state.since = self.now;
            if immune.is_some_and(|node| self.can_reach_command(node, position)) {
                // The immune member will execute the command, so the operator keeps waiting for it.
                return false;
            }
            self.leave_out_all_but(&failed_nodes);
        }

        // Run the tool at each failed member that lacks the present order.
        let left_out: Vec<MemberId> = self.incident_state.left_out.iter().map(|node| member(*node)).collect();
        for node in failed_nodes {
            let has_order = match &repairs[node].pending {
                // Until the skip is agreed, an order must leave out the same members as the present one.
                Some(Repair::Skip { without, .. }) => is_agreed || *without == left_out,
                _ => repairs[node].skips.contains(&position),
            };
            if !has_order && self.rng.chance(500) {
                self.run_tool(node, |disk, path| order_skip(disk, path, position, &left_out));
            }
        }
        self.have_all_recovered(position)
    }

    /// Whether a member can get as far as the command. One that lacks a state cannot, unless another member
    /// has executed the command.
    fn can_reach_command(&self, node: usize, position: Position) -> bool {
        let lacks_state = self.process_at(node).is_some_and(|process| {
            process.state.progress.lacks_state() || process.node.status().configuration == 0
        });
        !lacks_state || self.checker.history.last_executed() >= position.decree
    }

    /// Stops the other members until the command is skipped. The manual allows that only if the remaining
    /// ones are a majority.
    fn leave_out_all_but(&mut self, remaining: &[usize]) {
        if self.has_majority(|node| remaining.contains(&node)) {
            self.incident_state.left_out =
                (0..self.plan.initial).filter(|node| !remaining.contains(node)).collect();
        }
        self.absent.clone_from(&self.incident_state.left_out);
        for node in self.incident_state.left_out.clone() {
            self.crash(node, Crash::Kill, OPERATOR_INTERVAL);
        }
    }
}
