//! The manual's procedure after a *stray* command, which has another effect at one member than at the others.
//!
//! The members compare digests of their answers and states, and so report a difference. A member that finds
//! itself contradicted may stop. The operator orders such members, one at a time, to take the state of
//! another member. The incident is over when all have one state, which may also be the strayed one.

use crate::plan::member;
use crate::world::World;
use rsl_core_node::Order;
use rsl_core_node::replicated::Position;
use rsl_core_protocol::engine::Event as EngineEvent;
use rsl_core_protocol::format::Repair;
use rsl_core_protocol::types::Decree;

/// What the operator knows of a running member.
struct Member {
    node: usize,
    is_under_repair: bool,
    /// The member has stopped because of a difference.
    has_stopped: bool,
    /// The member has come past the stray command.
    has_executed: bool,
    /// The last decree that the member has come past.
    finished: Decree,
    reports_difference: bool,
    /// The state has the wrong effect of the command, from the member's own execution or from a copy.
    has_strayed: bool,
}

impl World<'_> {
    /// Takes the next step after the stray command at `position`. Returns true when the incident is over.
    pub(super) fn repair_strayed_states(&mut self, position: Position) -> bool {
        let Some(members) = self.inspect_members(position) else { return false };
        if let Some(repaired) = members.iter().find(|member| member.is_under_repair) {
            self.redirect_stuck_repair(&members, repaired.node);
            return false;
        }

        let have_all_strayed = members.iter().all(|member| member.has_strayed);
        let has_none_strayed = members.iter().all(|member| !member.has_strayed);
        let have_all_executed = members.iter().all(|member| member.has_executed);
        let have_one_state = have_all_executed && (have_all_strayed || has_none_strayed);
        let is_repaired = self.are_all_working() && have_one_state;
        if !is_repaired {
            self.repair_next_member(&members);
            return false;
        }

        if members.iter().any(|member| member.reports_difference) {
            // The states agree, but a report remains. It needs a repair only if members stop for answers.
            if self.plan.service.stops_for_answers {
                self.repair_next_member(&members);
            }
            return false;
        }

        // The corrected build could not reproduce a strayed state from the log, so a checkpoint must hold it.
        if have_all_strayed {
            let have_all_saved = self.order_checkpoints(position.decree);
            if !have_all_saved {
                return false;
            }
        }
        self.incident_state.mended.after(self.checker.history.last_proposed());
        true
    }

    /// Inspects all members, in the order of their nodes. `None` while one of them is down.
    fn inspect_members(&self, position: Position) -> Option<Vec<Member>> {
        let mut members = Vec::new();
        for (node, process) in self.plan.full_founders().zip(self.founder_processes()) {
            let process = process?;
            members.push(Member {
                node,
                is_under_repair: process.node.findings(process.clock.shows(self.now)).is_under_repair,
                has_stopped: process.has_diverged(),
                has_executed: process.state.progress.finished() >= position.decree,
                finished: process.state.progress.finished(),
                reports_difference: process.node.difference().is_some(),
                has_strayed: process.machine.service().is_some_and(|service| service.has_strayed()),
            });
        }
        Some(members)
    }

    /// Orders one member that reports a difference to take the state of another one.
    fn repair_next_member(&mut self, members: &[Member]) {
        // A stopped member comes first, and then a strayed one.
        let reporting = members.iter().filter(|member| member.reports_difference);
        let Some(target) = reporting.max_by_key(|member| (member.has_stopped, member.has_strayed)) else {
            self.order_overdue_check();
            return;
        };

        // A source that has not strayed comes first.
        let can_give_state = |source: &Member| !source.has_stopped && source.has_executed;
        let sources = members.iter().filter(|source| source.node != target.node && can_give_state(source));
        if let Some(source) = sources.min_by_key(|source| source.has_strayed) {
            self.order(target.node, Order::TakeState(member(source.node)));
        } else {
            // All members contradict the log, so the operator declares the state of the first one right.
            self.order(members[0].node, Order::ChooseState);
        }
    }

    /// Gives the repair of `node` a new source if it is stuck. The node or its source may have stopped since
    /// the order, because a majority has got the other state.
    fn redirect_stuck_repair(&mut self, members: &[Member], node: usize) {
        let pending = self.repairs_at(node).pending;
        let is_involved = |other: usize| other == node || pending == Some(Repair::TakeState(member(other)));
        let is_stuck = members.iter().any(|other| is_involved(other.node) && other.has_stopped);
        if !is_stuck {
            self.withdraw_hopeless_repair(members, node);
            return;
        }
        if let Some(source) = members.iter().find(|source| source.node != node && !source.has_stopped) {
            self.order(node, Order::TakeState(member(source.node)));
        }
    }

    /// Chooses the state that `node` was to give up, if the set has no primary after half of the time limit,
    /// and all others have stopped or applied less. They may need its checkpoint to catch up. The help of
    /// `rsl take-state` says to use `rsl choose-state` after such a timeout.
    fn withdraw_hopeless_repair(&mut self, members: &[Member], node: usize) {
        let finished = members.iter().find(|own| own.node == node).map(|own| own.finished);
        let has_no_state_for_it = |other: &Member| other.has_stopped || Some(other.finished) < finished;
        let has_no_source = members.iter().filter(|other| other.node != node).all(has_no_state_for_it);
        if self.incident_state.is_calm && has_no_source && self.serving_primaries().is_empty() {
            self.order(node, Order::ChooseState);
        }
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

    /// The manual says: "Run `rsl checkpoint` for each member, so that no restart applies the command again."
    /// Returns whether all have a checkpoint that includes this decree.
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
}
