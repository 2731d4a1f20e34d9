//! The mistakes of a service, and an operator who follows the manual. The other faults of the plan continue
//! meanwhile, and the healing waits until the incident is over.
//!
//! A run has at most one such mistake, its `Incident`. `attend_incident` takes one step of the matching
//! procedure at a time, and each procedure returns true when the incident is over.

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
pub(crate) struct Course {
    pub(crate) mended: Mended,
    /// The other faults have ended, because they have kept the operator from finishing for half of the time
    /// limit.
    pub(crate) is_calm: bool,
    is_open: bool,
    /// The token of the request with the mistake, when it was submitted, and the newest proposed decree at
    /// that time.
    token: u64,
    submitted_at: Option<Instant>,
    pub(crate) proposed: Decree,
    /// The position of that request in the log.
    position: Option<Position>,
    /// When the operator last began to wait for the members to fail at the command.
    since: Instant,
    /// The members that stay down until the command is skipped.
    left_out: Vec<usize>,
    /// The version of the build to which the operator goes back.
    pub(crate) sound_version: u32,
    /// Nobody could have noticed the mistake of a bad build.
    pub(crate) is_unwitnessed: bool,
}

impl Course {
    pub(crate) const fn is_open(&self) -> bool {
        self.is_open
    }
}

impl World<'_> {
    pub(crate) fn plan_incident(&mut self) {
        self.checker.population.bad_clock = self.plan.service.bad_clock;
        let Some(incident) = self.plan.service.incident else { return };
        for (place, node) in self.nodes.iter_mut().enumerate() {
            node.build.fails_at_poison = matches!(incident, Incident::Poison { immune } if immune != Some(place))
                || incident == Incident::BadBuild { node: place };
            node.build.strays = incident == Incident::Stray { node: place };
        }
        self.course.is_open = true;
        let at = self.rng.between(Duration::ZERO, self.plan.safety);
        self.after(at, Event::Incident);
    }

    /// Whether the safety phase is over, and only the incident delays the healing.
    pub(crate) fn is_healing_overdue(&self) -> bool {
        self.course.is_open && self.now > Instant(0) + self.plan.safety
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
            let Some(process) =
                self.nodes[node].process.as_ref().filter(|process| process.state.progress.lacks_state())
            else {
                continue;
            };
            let why = process.node.unready(process.clock.shows(self.now));
            if self.plan.service.has_versions
                && why.is_some_and(|why| why.contains("upgrade this member too"))
            {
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
        } else if !why.starts_with("poison") {
            if !self.is_mixed_up()
                && self.checker.history.configurations().count() <= 1
                && node < self.plan.initial
            {
                return Err(Violation::new("V7-53", format!("node {node} has always been a member: {why}")));
            }
            self.nodes[node].build.version = NEWEST_VERSION;
        }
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
            return Ok(());
        }
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let now = process.clock.shows(self.now);
        if process.machine.service().is_some_and(|service| service.is_spoiled()) {
            return Err(Violation::new(
                "V7-63",
                format!("node {node} has loaded the state of a newer build"),
            ));
        }
        if !process
            .node
            .service_status(now)
            .is_some_and(|status| status.answers_differ || status.states_differ)
        {
            return Ok(());
        }
        let found = process.node.findings(now).differences;
        // Only a stray command, which has another effect at one member, may cause a difference.
        let is_right = match self.plan.service.incident {
            Some(Incident::Stray { .. }) => found.split("first at position ").skip(1).all(|rest| {
                let named = rest.split([':', ',', ' ']).next().and_then(|text| text.parse().ok());
                named.is_some_and(|named| self.checker.population.planted.contains(&named))
            }),
            _ => false,
        };
        if is_right { Ok(()) } else { Err(Violation::new("V7-49", format!("node {node} says: {found}"))) }
    }

    /// The process of each founder, or `None` while it is down.
    pub(crate) fn members(&self) -> impl Iterator<Item = Option<&Process>> + Clone {
        self.nodes[..self.plan.initial].iter().map(|node| node.process.as_ref())
    }

    /// Whether all members run with their state, and have no repair under way.
    pub(crate) fn are_all_working(&self) -> bool {
        let works = |process: &Process| {
            let findings = process.node.findings(process.clock.shows(self.now));
            !findings.has_stopped && !findings.is_under_repair && !process.state.progress.lacks_state()
        };
        self.members().all(|process| process.is_some_and(works))
    }

    /// Gives a running member an order. Returns whether the member accepts it.
    pub(crate) fn order(&mut self, node: usize, order: Order) -> bool {
        let (Some(end), now) = (self.end(node), self.now) else { return false };
        let is_taken = self
            .process(end)
            .is_some_and(|process| process.node.obey(process.clock.shows(now), order).is_ok());
        self.trace.note(now, &[45, node as u64, is_taken.into()], || {
            format!("node {node} gets {order:?}: taken {is_taken}")
        });
        self.wake_soon(end);
        is_taken
    }

    pub(crate) fn attend_incident(&mut self) -> Check {
        let Some(incident) = self.plan.service.incident else { return Ok(()) };
        if self.now > Instant(0) + self.plan.safety + INCIDENT_TIMEOUT + self.plan.patience() {
            let says = self
                .members()
                .map(|process| process.map(|process| process.node.unready(process.clock.shows(self.now))));
            let text = format!(
                "{incident:?} does not end: {:?}, and the members say {:?}",
                self.course,
                Vec::from_iter(says)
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
        if self.now > Instant(0) + self.plan.safety + INCIDENT_TIMEOUT / 2 && !self.course.is_calm {
            self.course.is_calm = true;
            self.network.heal();
            for node in 0..self.nodes.len() {
                self.repair_machine(node);
            }
        }
        self.upgrade_where_needed();
        self.course.position = self.checker.population.planted.first().copied();
        let is_over = match (incident, self.course.position) {
            (Incident::NeedlessRepair, _) => self.repair_needlessly(),
            (Incident::BadRelease(flaw), _) => self.roll_out(flaw)?,
            (Incident::TimeAhead, _) => self.reset_time(),
            (Incident::Poison { immune }, _) => self.skip_poison(immune),
            (Incident::BadBuild { node }, _) => self.skip_alone(node),
            (Incident::Stray { .. }, None) => self.plant(STRAY),
            (Incident::Stray { .. }, Some(position)) => self.take_states(position),
        };
        self.course.is_open = !is_over;
        if !is_over {
            self.after(OPERATOR_INTERVAL, Event::Incident);
        }
        Ok(())
    }

    /// Submits the request with the mistake once. Returns true if that request was lost, which ends the
    /// incident.
    fn plant(&mut self, start: &[u8]) -> bool {
        if self.course.submitted_at.is_some_and(|at| self.now.since(at) < 3 * OPERATOR_TIMEOUT) {
            // The request may still be queued at the primary.
            self.course.proposed = self.checker.history.last_proposed();
        } else if self.course.submitted_at.is_some() {
            // Later entries have been executed, and no member has the request any more, so it is lost.
            let is_open = |node| self.checker.open_requests(node).any(|token| *token == self.course.token);
            return self.checker.history.last_executed() > self.course.proposed
                && !(0..self.nodes.len()).any(is_open);
        } else if self.submit_special(start, b"") {
            self.course.token = self.requests;
            self.course.submitted_at = Some(self.now);
            self.course.proposed = self.checker.history.last_proposed();
        }
        false
    }

    /// Orders a sound member to take another's state, and waits until all work again.
    fn repair_needlessly(&mut self) -> bool {
        if self.course.submitted_at.is_some() {
            return self.are_all_working();
        }
        let node = self.rng.index(self.plan.initial);
        let source = self.rng.index(self.plan.initial);
        // No member has a state to give before the first request is executed.
        if self.checker.acknowledged() > 0 && self.order(node, Order::TakeState(member(source))) {
            self.course.submitted_at = Some(self.now);
        }
        false
    }

    /// Submits a request with a time far ahead, and then orders resets until no member's time is ahead.
    fn reset_time(&mut self) -> bool {
        let Some(end) = self.open().pop() else { return false };
        let wall = self.checker.population.clock(end.node, self.now);
        let is_ahead = |process: &Process| {
            let ahead = process
                .node
                .service_status(process.clock.shows(self.now))
                .and_then(|status| status.time_ahead);
            ahead.map(|ahead| ahead > Duration::from_micros(YEAR / 2))
        };
        let are_ahead: Vec<Option<bool>> = self.members().map(|process| is_ahead(process?)).collect();
        if self.course.submitted_at.is_none() {
            self.requests += 1;
            let request = with_payload(
                &Kind::Alarm.bare(Some(Time(wall.0 + 2 * YEAR))),
                format!("request {} ", self.requests).as_bytes(),
            );
            self.course.submitted_at = self.submit(end, request, Grouping::Batched).then_some(self.now);
        } else if are_ahead[end.node] == Some(true) {
            self.order(end.node, Order::ResetTime);
        }
        self.course.submitted_at.is_some_and(|at| self.now.since(at) > OPERATOR_TIMEOUT)
            && are_ahead.iter().all(|ahead| *ahead == Some(false))
    }

    /// Orders the members that report a difference, one at a time, to take the state of a working member.
    /// Returns true when all agree.
    fn take_states(&mut self, position: Position) -> bool {
        let Some(all) = self.members().collect::<Option<Vec<_>>>() else { return false };
        let local = |process: &Process| process.clock.shows(self.now);
        let has_stopped = |process: &Process| process.state.differs() || process.state.progress.is_refuted();
        let has_strayed =
            |node: usize| all[node].machine.service().is_some_and(|service| service.has_strayed());
        // Wait for a repair that is under way.
        let repairing =
            (0..all.len()).find(|node| all[*node].node.findings(local(all[*node])).is_under_repair);
        if let Some(node) = repairing {
            // The member or its source may have stopped since, because a majority has got the other state. It
            // then needs a new order.
            let pending =
                read_repairs(&*self.disk_of(node), Path::new(DIRECTORY)).unwrap_or_default().pending;
            let is_stuck = (0..all.len()).any(|other| {
                has_stopped(all[other])
                    && (other == node || pending == Some(Repair::TakeState(member(other))))
            });
            let source = (0..all.len()).find(|source| *source != node && !has_stopped(all[*source]));
            if is_stuck && let Some(source) = source {
                self.order(node, Order::TakeState(member(source)));
            }
            return false;
        }
        // The incident is over once all have executed the command, have one state, and report no difference.
        let is_past = |process: &&Process| process.state.progress.finished() >= position.decree;
        let is_calm = |process: &&Process| process.node.difference().is_none();
        if self.are_all_working()
            && all.iter().all(is_past)
            && (1..all.len()).all(|node| has_strayed(node) == has_strayed(0))
        {
            if all.iter().all(is_calm) {
                // The corrected build could not reproduce the stray command's effect from the log.
                if has_strayed(0) && !self.order_checkpoints(position.decree) {
                    return false;
                }
                self.course.mended.after(self.checker.history.last_proposed());
                return true;
            } else if !self.plan.service.stops_for_answers {
                return false;
            }
        }
        // Repair the next member, a stopped one first. Prefer a source with the right state.
        let differing = (0..all.len())
            .filter(|node| !is_calm(&all[*node]))
            .max_by_key(|node| (has_stopped(all[*node]), has_strayed(*node)));
        let Some(node) = differing else { return false };
        let sources = (0..all.len())
            .filter(|source| *source != node && !has_stopped(all[*source]) && is_past(&all[*source]));
        if let Some(source) = sources.min_by_key(|source| has_strayed(*source)) {
            self.order(node, Order::TakeState(member(source)));
        } else {
            // All members contradict the log.
            self.order(0, Order::ChooseState);
        }
        false
    }

    /// "Run `rsl checkpoint` for each member, so that no restart applies the command again." Returns whether
    /// all have a checkpoint with this decree.
    fn order_checkpoints(&mut self, decree: Decree) -> bool {
        let mut have_all = true;
        for node in 0..self.plan.initial {
            let Some(end) = self.end(node) else { return false };
            if self.process(end).is_some_and(|process| process.files.current_checkpoint() < Some(decree)) {
                self.give(end, EngineEvent::OrderCheckpoint(decree));
                have_all = false;
            }
        }
        have_all
    }

    fn disk_of(&self, node: usize) -> Arc<dyn Disk> {
        Arc::new(self.nodes[node].disk.clone())
    }

    /// The position of the poison command at which a member has failed, as its directory records it.
    fn has_ended_at(&self, node: usize) -> Option<Position> {
        let note = read_execution(&*self.disk_of(node), Path::new(DIRECTORY)).ok()?;
        let unfinished = note.unfinished?;
        let why = note.why;
        Some(Position { decree: unfinished.decree, index: unfinished.index? }).filter(|_| why == "poison")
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
    fn skip_alone(&mut self, node: usize) -> bool {
        let ended = self.has_ended_at(node);
        self.checker.population.planted.extend(ended);
        let Some(position) = self.checker.population.planted.first().copied() else {
            return self.plant(POISON);
        };
        let repairs = read_repairs(&*self.disk_of(node), Path::new(DIRECTORY)).unwrap_or_default();
        if ended.is_some() && repairs == Repairs::default() {
            let others: Vec<MemberId> =
                (0..self.plan.initial).filter(|other| *other != node).map(member).collect();
            self.run_tool(node, |disk, path| order_skip(disk, path, position, &others));
        }
        let is_past = |process: &Process| process.state.progress.finished() >= position.decree;
        self.are_all_working() && self.members().flatten().all(is_past)
    }

    /// Plants a command at which every member but `immune` fails, and runs `rsl skip` at those that have
    /// failed. Members that do not reach the command in time are stopped, and left out of the agreement.
    fn skip_poison(&mut self, immune: Option<usize>) -> bool {
        let members = 0..self.plan.initial;
        let ended: Vec<(usize, Position)> =
            members.clone().filter_map(|node| Some((node, self.has_ended_at(node)?))).collect();
        if let Some((_, position)) = ended.first()
            && self.course.position.is_none()
        {
            self.checker.population.planted.insert(*position);
            self.course.since = self.now;
        }
        let Some(position) = self.checker.population.planted.first().copied() else {
            return self.plant(POISON);
        };
        // A member that lacks a state cannot reach the command, so it is left out like any member that has
        // not failed there.
        let cannot_apply = |node: &usize| {
            let lacks_state = |process: &Process| {
                process.state.progress.lacks_state() || process.node.status().configuration == 0
            };
            self.course.left_out.contains(node)
                || (self.nodes[*node].process.as_ref().is_some_and(lacks_state)
                    && self.checker.history.last_executed() < position.decree)
        };
        let immune = immune.filter(|node| !cannot_apply(node));
        let repairs: Vec<_> = members
            .clone()
            .map(|node| read_repairs(&*self.disk_of(node), Path::new(DIRECTORY)).unwrap_or_default())
            .collect();
        let is_agreed = repairs.iter().any(|repairs| repairs.skips.contains(&position));
        // The members that were left out may return now.
        if is_agreed {
            self.absent.clear();
            for node in std::mem::take(&mut self.course.left_out) {
                self.after(OPERATOR_INTERVAL, Event::Start(node));
            }
        }
        // Each run of the tool stops a member, and an election has to fit between two runs.
        let patience = OPERATOR_TIMEOUT.max(self.plan.slowest_delay() * 6);
        let is_late = self.now.since(self.course.since) > patience;
        if is_late && !is_agreed && self.course.left_out.is_empty() {
            self.course.since = self.now;
            if immune.is_some() {
                return false;
            }
            let has_ended = |node: usize| ended.iter().any(|(other, _)| *other == node);
            // The manual allows leaving members out only if the remaining ones are a majority.
            let is_majority = self.has_majority(has_ended);
            self.course.left_out = members.filter(|node| is_majority && !has_ended(*node)).collect();
            self.absent.clone_from(&self.course.left_out);
            for node in self.course.left_out.clone() {
                self.crash(node, Crash::Kill, OPERATOR_INTERVAL);
            }
        }
        // Run the tool at each failed member that lacks the present order.
        let without: Vec<MemberId> = self.course.left_out.iter().map(|node| member(*node)).collect();
        for (node, _) in ended {
            let has_order = match &repairs[node].pending {
                Some(Repair::Skip { without: known, .. }) => is_agreed || *known == without,
                _ => repairs[node].skips.contains(&position),
            };
            if !has_order && self.rng.chance(500) {
                self.run_tool(node, |disk, path| order_skip(disk, path, position, &without));
            }
        }
        let is_past = |process: &Process| process.state.progress.finished() >= position.decree;
        self.are_all_working() && self.members().flatten().all(is_past)
    }
}
