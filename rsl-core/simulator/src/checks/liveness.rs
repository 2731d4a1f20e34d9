//! The liveness phase: the faults end, and the cluster has to acknowledge requests and converge to one state.

use std::time::Duration;

use super::checker::Violation;
use super::excuses::Excuse;
use crate::plan::node_of;
use crate::world::app::SAVE;
use crate::world::disk::Crash;
use crate::world::process::{Process, Work};
use crate::world::{Check, Conditions, Event, Phase, World};
use rsl_core_node::Step;
use rsl_core_protocol::engine::Role;
use rsl_core_protocol::types::Decree;

/// Requests that must be acknowledged after the cluster was healed.
const REQUIRED_ANSWERS: u64 = 3;

impl World<'_> {
    /// Ends all faults, and begins the liveness phase.
    pub(crate) fn heal(&mut self) -> Check {
        self.trace.note(self.now, &[21], || "everything is healed".to_owned());
        self.demand_progress();
        self.network.heal();
        self.correct_defect();
        if self.plan.slips.is_none() {
            self.replace_bad_builds();
        }
        for node in 0..self.nodes.len() {
            self.undo_restore(node);
            let is_down = self.nodes[node].process.is_none();
            self.repair_machine(node);
            if is_down {
                let pause = self.rng.millis(0, 1_000);
                self.after(pause, Event::Start(node));
            }
        }
        if self.plan.slips.is_some() {
            self.end_slips()?;
        } else if self.has_sound_majority() {
            self.begin_outages();
        } else {
            if !self.has_majority(|node| self.is_sound(node)) {
                self.excuse(Excuse::UnadmittedMajority, "liveness");
            }
            if self.plan.loses_minority && !self.plan.node.waits_for_all_founders {
                self.lose_minority();
            }
        }
        self.after(Duration::from_millis(50), Event::PollLiveness);
        if self.plan.models.contains(&true) {
            self.after(self.plan.patience() / 2, Event::Care);
        }
        Ok(())
    }

    pub(crate) fn repair_machine(&mut self, node: usize) {
        self.nodes[node].conditions = Conditions::default();
        self.nodes[node].disk.set_full(false);
        self.nodes[node].disk.set_broken(false);
        self.nodes[node].store.defuse();
        if let Some(process) = &mut self.nodes[node].process {
            process.fuse = None;
            self.lift(node);
            if let Some(end) = self.end(node)
                && self.is_draining(node)
            {
                self.drained(end);
            }
        }
    }

    /// Restarts the members whose application has refused a checkpoint, if the majority needs them. This
    /// stands for an operator who starts a build that can load the checkpoint.
    fn replace_bad_builds(&mut self) {
        if !self.has_majority(|node| self.is_sound(node) && !self.nodes[node].has_refused) {
            for node in 0..self.nodes.len() {
                if self.nodes[node].has_refused {
                    self.excuse(Excuse::RefusedCheckpoint, "liveness");
                    self.crash(node, Crash::Kill, Duration::ZERO);
                }
            }
        }
    }

    /// Begins the phase in which the set must acknowledge `REQUIRED_ANSWERS` more requests.
    pub(crate) fn demand_progress(&mut self) {
        let until = self.now + self.plan.patience();
        self.phase = Phase::Progress { until, acknowledged: self.checker.acknowledged() + REQUIRED_ANSWERS };
    }

    /// As many members as the set can spare lose their power, and stay down until the others have
    /// acknowledged a request.
    fn lose_minority(&mut self) {
        self.phase = Phase::BareMajority {
            until: self.now + self.plan.patience(),
            decree: self.checker.history.last_proposed(),
        };
        let mut members: Vec<usize> =
            self.checker.history.members().into_iter().filter_map(node_of).collect();
        // Members that are already down come first.
        members.sort_by_cached_key(|node| (self.nodes[*node].process.is_some(), self.rng.bits()));
        for node in members {
            if self
                .has_majority(|other| other != node && !self.absent.contains(&other) && self.is_intact(other))
            {
                self.absent.push(node);
                self.counts.absent += 1;
                self.crash(node, Crash::Power, Duration::ZERO);
            }
        }
    }

    /// An operator restarts the legacy replicas that lag. Their shutdown can deadlock [HARD-329], and their
    /// catch-up can loop for ever on status answers that no longer match the sources'
    /// files [HARD-372] [HARD-378].
    pub(crate) fn care(&mut self) -> Check {
        let decree = self.checker.history.last_executed();
        // After a restart, a legacy replica does not serve decree 0. Another legacy replica then keeps trying
        // to fetch that decree from it instead of winning an election, so the operator stops the first one
        // for a while [HARD-369].
        let hides_decree_0 = |process: &Process| {
            process.node.is_legacy() && process.node.status().log_range.min_decree_in_log == Decree(1)
        };
        let has_decree_0 = !self.plan.bootstrap;
        for node in 0..self.nodes.len() {
            let behind =
                |process: &Process| process.node.is_legacy() && process.state.progress.executed() < decree;
            if self.nodes[node].process.as_ref().is_some_and(behind) {
                self.counts.legacy_restarts += 1;
                self.excuse(Excuse::LegacyBug, "liveness");
                self.crash(node, Crash::Kill, Duration::from_secs(1));
            } else if has_decree_0
                && decree == Decree::ZERO
                && self.nodes[node].process.as_ref().is_some_and(hides_decree_0)
            {
                self.counts.legacy_restarts += 1;
                self.excuse(Excuse::LegacyBug, "liveness");
                self.keep_down(node, Crash::Kill, self.plan.patience() / 4);
            }
        }
        self.after(self.plan.patience() / 2, Event::Care);
        Ok(())
    }

    /// Whether a replica has taken its last request, and so serves no more until it is restarted.
    fn is_draining(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| process.last_request.is_some())
    }

    /// Advances the liveness phase when its goal is reached, and fails when its time is up.
    pub(crate) fn poll_liveness(&mut self) -> Check {
        if !matches!(self.phase, Phase::Outage(_) | Phase::Recovery(_)) {
            self.restart_without_files();
            self.vouch_where_needed();
        }
        self.upgrade_where_needed();
        match self.phase {
            Phase::Safety | Phase::Done => return Ok(()),
            Phase::Recovery(recovery) => self.watch_recovery(recovery)?,
            Phase::Outage(outage) => self.watch_outage(outage)?,
            Phase::BareMajority { until, decree } => {
                // A change of the configuration that was under way can leave too few members.
                let are_needed = !self.must_serve();
                if are_needed {
                    self.excuse(Excuse::NoMajority, "liveness");
                }
                if self.checker.answered > decree || are_needed {
                    for node in std::mem::take(&mut self.absent) {
                        self.after(Duration::ZERO, Event::Start(node));
                    }
                    self.demand_progress();
                } else if self.now > until {
                    return Err(self.stuck("the majority acknowledges no request", self.plan.patience()));
                }
            }
            Phase::Progress { .. } | Phase::Convergence { .. } | Phase::Examination(_) | Phase::Quiet(_)
                if !self.must_serve() =>
            {
                self.excuse(Excuse::NoMajority, "liveness");
                self.phase = Phase::Beyond { until: self.now + self.plan.settings.election_delay * 6 };
            }
            Phase::Beyond { until } if self.now > until => self.phase = Phase::Done,
            Phase::Beyond { .. } => {}
            Phase::Examination(examination) => self.examine(examination)?,
            Phase::Quiet(quiet) => self.watch_quiet(quiet)?,
            Phase::Progress { until, acknowledged } => {
                if self.checker.acknowledged() >= acknowledged {
                    let until = self.now + self.plan.patience();
                    let decree = self.checker.history.last_chosen();
                    self.phase = Phase::Convergence { until, decree };
                } else if self.now > until {
                    return Err(self.stuck("no request is acknowledged", self.plan.patience()));
                }
            }
            Phase::Convergence { until, decree } => {
                // A ported service saves for each such request, so slow saves would pile up for ever.
                let saves = |process: &Process| matches!(process.work, Some(Work::Step(Step::Save(..))));
                if self.rng.chance(10) && !self.processes().any(saves) {
                    self.submit_special(SAVE, &[]);
                }
                if self.has_converged(decree) {
                    self.begin_examination();
                } else if self.now > until {
                    return Err(self.stuck(&format!("not all have executed {decree}"), self.plan.patience()));
                }
            }
        }
        self.after(Duration::from_millis(50), Event::PollLiveness);
        Ok(())
    }

    /// Whether there is exactly one primary, that primary is ready, and all members of its configuration have
    /// executed `decree`.
    fn has_converged(&self, decree: Decree) -> bool {
        let process = |node: usize| self.nodes.get(node).and_then(|node| node.process.as_ref());
        let leads = |node: &usize| process(*node).is_some_and(|process| process.node.role() == Role::Primary);
        let liar = self.misreport.as_ref().map(|(node, _)| *node);
        let mut leading: Vec<usize> = (0..self.nodes.len()).filter(leads).collect();
        if leading.len() > 1 {
            // A member that reports wrong values (a liar) may consider itself primary for a long time.
            leading.retain(|node| Some(*node) != liar);
        }
        let [lead] = leading[..] else { return false };
        let Some(primary) = process(lead) else { return false };
        if self.owes_wish(lead) {
            return false;
        }
        if Some(lead) != liar && primary.node.unready(primary.clock.shows(self.now)).is_some() {
            return false;
        }
        let members = primary.node.status().state_members;
        let mut members = members.nodes.iter().filter_map(|node| node_of(node.id));
        // If the liar leads, a member that is joining the set may wait until another member becomes primary.
        let is_outside = |process: &Process| {
            process.node.status().configuration == 0 || process.node.role() == Role::Inactive
        };
        let is_misled = |process: &Process| Some(lead) == liar && is_outside(process);
        // With slow copies, a member could reach any decree by copying checkpoints alone. It must also follow
        // the primary.
        let follows = |process: &Process| {
            self.plan.copy_takes.is_zero()
                || process.must_relearn()
                || process.node.role() != Role::Initializing
        };
        let has_it = |process: &Process| {
            (process.state.progress.is_readable(decree, true) && follows(process)) || is_misled(process)
        };
        // `WrongValue` and `BrokenFiles`: such a member can keep others from voting, but not from catching
        // up.
        let is_excused = |node: usize| Some(node) == liar || self.nodes[node].is_stranded;
        self.open().iter().filter(|end| end.node == lead || Some(end.node) != liar).count() == 1
            && members.all(|node| is_excused(node) || process(node).is_some_and(has_it))
    }

    pub(crate) fn stuck(&self, what: &str, after: Duration) -> Violation {
        Violation::new("liveness", format!("{what} after {after:?}: {}", self.describe_nodes()))
    }

    pub(crate) fn describe_nodes(&self) -> String {
        let state = |node: &crate::world::Node| match &node.process {
            None => "down".to_owned(),
            Some(process) => {
                let status = process.node.status();
                let wait = process.node.unready(process.clock.shows(self.now));
                format!(
                    "{}{:?} {:?} in {} v{} accepted {} promised {} passed {} executed {} log {:?} unready {wait:?}",
                    if process.node.is_legacy() { "model " } else { "" },
                    node.soundness,
                    status.role,
                    status.configuration,
                    status.version,
                    status.accepted,
                    status.promised,
                    status.passed,
                    process.state.progress.executed(),
                    status.log_range,
                )
            }
        };
        self.nodes.iter().map(state).collect::<Vec<_>>().join("; ")
    }
}
