//! The liveness phase: the faults end, and the cluster has to acknowledge requests and converge to one state.

use std::ops::Range;
use std::time::Duration;

use super::checker::Violation;
use super::excuses::Excuse;
use super::soundness::nodes_of;
use crate::plan::node_of;
use crate::world::app::SAVE;
use crate::world::clients::Load;
use crate::world::disk::Crash;
use crate::world::process::{Process, Work};
use crate::world::{Check, Conditions, Event, Phase, World};
use rsl_core_node::Step;
use rsl_core_protocol::engine::{Engine, Role};
use rsl_core_protocol::types::{Decree, Instant};

/// Requests that must be acknowledged after the cluster was healed.
const REQUIRED_ANSWERS: u64 = 3;
/// The pause between two checks of whether a phase has reached its goal.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl World<'_> {
    /// Ends all faults, and begins the liveness phase.
    pub(crate) fn heal(&mut self) -> Check {
        self.trace.note(self.now, &[21], || "everything is healed".to_owned());
        // From here on the world counts as healed. A more demanding phase may replace this one below.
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
        self.choose_first_phase()?;
        self.after(POLL_INTERVAL, Event::PollLiveness);
        if self.plan.has_legacy() {
            self.after(self.plan.patience() / 2, Event::RestartStuckLegacyReplicas);
        }
        Ok(())
    }

    /// Replaces `Phase::Progress` by the phase that precedes it in this run, if there is one.
    fn choose_first_phase(&mut self) -> Check {
        if self.plan.slips.is_some() {
            return self.end_slips();
        }
        if self.must_serve_in_time() && !self.needs_corrected_build() {
            self.begin_outages();
            return Ok(());
        }

        // No time bound holds. Only a lack of sound members counts as an excuse for that. The other causes
        // are legacy replicas, stranded members, and a rollback that no member can follow.
        let sound_members_are_majority = self.has_majority(|node| self.is_sound(node));
        if !sound_members_are_majority {
            self.excuse(Excuse::UnadmittedMajority, "liveness");
        }
        if self.plan.loses_minority && !self.plan.node.waits_for_all_founders {
            self.lose_minority();
        }
        Ok(())
    }

    /// Ends the faults of a machine, and cancels those that are planned for it.
    pub(crate) fn repair_machine(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        machine.conditions = Conditions::default();
        machine.disk.set_full(false);
        machine.disk.set_broken(false);
        machine.store.cancel_failure();
        let Some(process) = &mut machine.process else { return };
        process.fuse = None;
        self.end_expired_conditions(node);
        if let Some(pid) = self.pid_of(node)
            && self.is_draining(node)
        {
            self.kill_drained_primary(pid);
        }
    }

    /// Restarts the members whose application has refused a checkpoint, if the majority needs them. This
    /// stands for an operator who starts a build that can load the checkpoint.
    fn replace_bad_builds(&mut self) {
        if !self.has_majority(|node| self.is_sound(node) && !self.nodes[node].has_refused_checkpoint) {
            for node in 0..self.nodes.len() {
                if self.nodes[node].has_refused_checkpoint {
                    self.excuse(Excuse::RefusedCheckpoint, "liveness");
                    self.crash(node, Crash::Kill, Duration::ZERO);
                }
            }
        }
    }

    /// Begins the phase in which the set must acknowledge `REQUIRED_ANSWERS` more requests.
    pub(crate) fn demand_progress(&mut self) {
        let until = self.now + self.plan.patience();
        let acknowledged = self.checker.acknowledged() + REQUIRED_ANSWERS;
        self.phase = Phase::Progress { until, acknowledged, chosen: self.checker.history.last_chosen() };
    }

    /// Whether the set has to acknowledge requests, and has used up half of its time for that. An operator
    /// then gives the help that the manual allows.
    pub(crate) fn is_half_of_progress_time_gone(&self) -> bool {
        match self.phase {
            Phase::Progress { until, .. } | Phase::BareMajority { until, .. } => {
                self.now + self.plan.patience() / 2 > until
            }
            _ => false,
        }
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
        // The order is random, but members that are already down come first.
        members.sort_by_cached_key(|node| (self.nodes[*node].process.is_some(), self.rng.bits()));
        for node in members {
            let remains =
                |other: usize| other != node && !self.absent.contains(&other) && self.is_intact(other);
            if self.has_majority(remains) {
                self.absent.push(node);
                self.counts.absent += 1;
                self.crash(node, Crash::Power, Duration::ZERO);
            }
        }
    }

    /// An operator restarts the legacy replicas that lag. Their shutdown can deadlock [HARD-329], and their
    /// catch-up can loop for ever on status answers that no longer match the sources'
    /// files [HARD-372] [HARD-378].
    pub(crate) fn restart_stuck_legacy_replicas(&mut self) -> Check {
        let last_executed = self.checker.history.last_executed();
        // A set that begins with a Bootstrap call has no decree 0.
        let may_need_decree_0 = !self.plan.bootstrap && last_executed == Decree::ZERO;
        for node in 0..self.nodes.len() {
            let Some(process) = self.process_at(node) else { continue };
            if !process.node.is_legacy() {
                continue;
            }
            let hides_decree_0 = || process.node.status().log_range.min_decree_in_log == Decree(1);
            if process.state.progress.executed() < last_executed {
                self.counts.legacy_restarts += 1;
                self.excuse(Excuse::LegacyBug, "liveness");
                self.crash(node, Crash::Kill, Duration::from_secs(1));
            } else if may_need_decree_0 && hides_decree_0() {
                // After a restart, a legacy replica does not serve decree 0. Another legacy replica then
                // keeps trying to fetch that decree from it instead of winning an election, so the operator
                // stops the first one for a while [HARD-369].
                self.counts.legacy_restarts += 1;
                self.excuse(Excuse::LegacyBug, "liveness");
                self.keep_down(node, Crash::Kill, self.plan.patience() / 4);
            }
        }
        self.after(self.plan.patience() / 2, Event::RestartStuckLegacyReplicas);
        Ok(())
    }

    /// Whether a replica has taken its last request, and so serves no more until it is restarted.
    fn is_draining(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| process.last_request.is_some())
    }

    /// Advances the liveness phase when its goal is reached, and fails when its time is up.
    pub(crate) fn poll_liveness(&mut self) -> Check {
        // An outage must pass without an operator, and a recovery has its own.
        if !matches!(self.phase, Phase::Outage(_) | Phase::Recovery(_)) {
            self.restart_without_files();
            self.vouch_where_needed();
            self.finish_upgrade_where_needed();
            self.choose_state_where_needed();
        }
        self.upgrade_where_needed();
        match self.phase {
            Phase::Safety | Phase::Done => return Ok(()),
            Phase::Recovery(recovery) => self.watch_recovery(recovery)?,
            Phase::Outage(outage) => self.watch_outage(outage)?,
            Phase::BareMajority { until, decree } => self.watch_bare_majority(until, decree)?,
            // These phases end early if too few members are left for the set to serve.
            Phase::Progress { .. } | Phase::Convergence { .. } | Phase::Examination(_) | Phase::Quiet(_)
                if !self.must_serve() =>
            {
                self.excuse(Excuse::NoMajority, "liveness");
                self.phase =
                    Phase::BeyondFaultModel { until: self.now + self.plan.settings.election_delay * 6 };
            }
            Phase::BeyondFaultModel { until } if self.now > until => self.phase = Phase::Done,
            Phase::BeyondFaultModel { .. } => {}
            Phase::Examination(examination) => self.examine(examination)?,
            Phase::Quiet(quiet) => self.watch_quiet(quiet)?,
            Phase::Progress { until, acknowledged, chosen } => {
                self.watch_progress(until, acknowledged, chosen)?
            }
            Phase::Convergence { until, decree, smallest_backlog } => {
                self.watch_convergence(until, decree, smallest_backlog)?
            }
        }
        self.after(POLL_INTERVAL, Event::PollLiveness);
        Ok(())
    }

    /// Starts the absent members once the others have answered a request after `decree`.
    fn watch_bare_majority(&mut self, until: Instant, decree: Decree) -> Check {
        // A change of the configuration that was under way can leave too few members.
        let needs_absent_members = !self.must_serve();
        if needs_absent_members {
            self.excuse(Excuse::NoMajority, "liveness");
        }
        if self.checker.answered > decree || needs_absent_members {
            for node in std::mem::take(&mut self.absent) {
                self.after(Duration::ZERO, Event::Start(node));
            }
            self.demand_progress();
        } else if self.now > until {
            return Err(self.stuck("the majority acknowledges no request", self.plan.patience()));
        }
        Ok(())
    }

    /// Begins the convergence once the set has acknowledged `required` requests in all. `chosen` is the last
    /// decree from before the phase.
    fn watch_progress(&mut self, until: Instant, required: u64, chosen: Decree) -> Check {
        // While the clients submit nothing, an answer belongs to the backlog of an overload.
        if self.checker.acknowledged() >= required && self.load != Load::Paused {
            self.phase = Phase::Convergence {
                until: self.now + self.plan.patience(),
                decree: self.checker.history.last_chosen(),
                smallest_backlog: self.backlog_of(0..self.nodes.len()),
            };
        } else if self.now > until {
            let gets_more_time = self.adjust_load_for_overload(chosen);
            if !gets_more_time {
                return Err(self.stuck("no request is acknowledged", self.plan.patience()));
            }
            self.demand_progress();
        }
        Ok(())
    }

    /// Begins the examination once all members have executed `decree`. Meanwhile it sometimes asks for a
    /// checkpoint.
    fn watch_convergence(&mut self, until: Instant, decree: Decree, smallest_backlog: u64) -> Check {
        // A ported service saves for each such request, so slow saves would pile up for ever.
        let is_saving = |process: &Process| {
            process.snapshot.is_some() || matches!(process.work, Some(Work::Step(Step::Save(..))))
        };
        if self.rng.chance(10) && !self.processes().any(is_saving) {
            self.submit_special(SAVE, &[]);
        }
        let backlog = self.backlog_of(0..self.nodes.len());
        if self.has_converged(decree) {
            self.begin_examination();
        } else if backlog < smallest_backlog {
            // A change of the members is queued after the clients' requests, however many they have left.
            let until = self.now + self.plan.patience();
            self.phase = Phase::Convergence { until, decree, smallest_backlog: backlog };
        } else if self.now > until {
            return Err(self.stuck(&format!("not all have executed {decree}"), self.plan.patience()));
        }
        Ok(())
    }

    /// The bytes of the requests that the primaries have accepted, and not yet executed. Their callers may
    /// have given up. Only the engine knows those that other members have forwarded.
    pub(crate) fn queued_bytes(&self) -> u64 {
        let queued_at = |process: &Process| {
            process.state.request_queue.queued() + process.node.engine().map_or(0, Engine::queued_len)
        };
        self.processes().filter(|process| process.state.request_queue.is_open()).map(queued_at).sum()
    }

    /// A measure that falls while the set works off the requests that are open at `nodes`, or queued at a
    /// primary.
    pub(crate) fn backlog_of(&self, nodes: Range<usize>) -> u64 {
        let open: usize = nodes.map(|node| self.checker.open_requests(node).count()).sum();
        open as u64 + self.queued_bytes()
    }

    /// Whether there is exactly one primary, that primary is ready, and all members of its configuration have
    /// executed `decree`.
    fn has_converged(&self, decree: Decree) -> bool {
        let Some(leader) = self.only_primary() else { return false };
        let Some(primary) = self.process_at(leader) else { return false };
        if self.has_unfinished_wish(leader) {
            return false;
        }
        if !self.is_misreporting(leader) && !primary.is_ready(self.now) {
            return false;
        }
        let members = nodes_of(&primary.node.status().state_members);
        let mut serving = self.serving_primaries();
        serving.retain(|other| other.node == leader || !self.is_misreporting(other.node));
        serving.len() == 1 && members.into_iter().all(|node| self.has_member_converged(node, leader, decree))
    }

    /// Whether a node reports wrong values.
    fn is_misreporting(&self, node: usize) -> bool {
        self.misreport.as_ref().is_some_and(|(liar, _)| *liar == node)
    }

    /// The node that has the role of the primary. `None` if none has it, or several do.
    fn only_primary(&self) -> Option<usize> {
        let is_primary =
            |node: &usize| self.process_at(*node).is_some_and(|process| process.node.role() == Role::Primary);
        let mut primaries: Vec<usize> = (0..self.nodes.len()).filter(is_primary).collect();
        if primaries.len() > 1 {
            // A member that reports wrong values may consider itself primary for a long time.
            primaries.retain(|node| !self.is_misreporting(*node));
        }
        let [primary] = primaries[..] else { return None };
        Some(primary)
    }

    /// Whether a member has executed `decree` and follows `leader`, or has an excuse.
    fn has_member_converged(&self, node: usize, leader: usize, decree: Decree) -> bool {
        // The excuses `WrongValue` and `BrokenFiles` hold only for the member itself. It can keep others from
        // voting, but not from catching up.
        if self.is_misreporting(node) || self.nodes[node].is_stranded {
            return true;
        }
        let Some(process) = self.process_at(node) else { return false };
        let role = process.node.role();

        let has_executed = process.allows_consistent_read(decree);
        // With slow copies, a member could reach any decree by copying checkpoints alone. It must also follow
        // the primary, unless it may not vote yet.
        let has_slow_copies = !self.plan.copy_takes.is_zero();
        let only_copies = has_slow_copies && role == Role::Initializing && !process.must_relearn();
        if has_executed && !only_copies {
            return true;
        }

        // A joining member may wait for another primary, if this one reports wrong values.
        let is_joining = || process.node.status().configuration == 0 || role == Role::Inactive;
        self.is_misreporting(leader) && is_joining()
    }

    /// The violation of a set that has not reached a goal in time.
    pub(crate) fn stuck(&self, what: &str, after: Duration) -> Violation {
        Violation::new("liveness", format!("{what} after {after:?}: {}", self.describe_nodes()))
    }

    /// The status of every node, for the text of a violation.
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
