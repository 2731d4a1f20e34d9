//! The manual's procedure after a *poison* command, which makes the application fail whenever it is executed.
//!
//! The operator runs `rsl skip` on the directory of each failed member, which leaves an *order* there. The
//! members skip the command only once they *agree*: all report that they wait for that skip, and they commit
//! it as a request. A member that never reaches the command would block that agreement. So the operator stops
//! it, and the orders name it as *left out* [V7-52].

use std::path::Path;
use std::time::Duration;

use super::{OPERATOR_INTERVAL, OPERATOR_TIMEOUT};
use crate::checks::excuses::Excuse;
use crate::plan::member;
use crate::world::disk::Crash;
use crate::world::process::{DIRECTORY, Process};
use crate::world::service::POISON;
use crate::world::{Event, World};
use rsl_core_node::replicated::Position;
use rsl_core_protocol::format::{Repair, Repairs};
use rsl_core_protocol::types::MemberId;
use rsl_core_storage::read_execution;
use rsl_core_storage::tools::order_skip;

impl World<'_> {
    /// Takes the next step for a command at which every member but `immune` fails. Returns true when the
    /// incident is over.
    pub(super) fn skip_poison(&mut self, immune: Option<usize>) -> bool {
        let failed_nodes = self.find_failed_members();
        let Some(position) = self.position_of_mistake() else { return self.submit_mistake(POISON) };
        let repairs_by_node: Vec<Repairs> =
            (0..self.plan.initial).map(|node| self.repairs_at(node)).collect();
        let is_agreed = repairs_by_node.iter().any(|repairs| repairs.skips.contains(&position));

        // Decide which members take part in the agreement.
        if is_agreed {
            self.restart_left_out_members();
            self.replace_builds_that_refuse_the_state();
        } else if self.incident_state.left_out.is_empty() && self.is_agreement_overdue() {
            // The wait begins anew, whether or not members are left out now.
            self.incident_state.since = self.now;
            if immune.is_some_and(|node| self.can_reach_command(node, position)) {
                // The immune member will execute the command, so the operator keeps waiting for it.
                return false;
            }
            self.leave_out_all_but(&failed_nodes);
        }

        // Run the tool at some of the failed members that lack the present order.
        let left_out: Vec<MemberId> = self.incident_state.left_out.iter().map(|node| member(*node)).collect();
        for node in failed_nodes {
            let repairs = &repairs_by_node[node];
            let has_order = match &repairs.pending {
                // Until the skip is agreed, an order must leave out the same members as the present one.
                Some(Repair::Skip { without, .. }) => is_agreed || *without == left_out,
                // The member has carried its order out.
                _ => repairs.skips.contains(&position),
            };
            if !has_order && self.rng.chance(500) {
                self.run_skip(node, position, &left_out);
            }
        }
        self.have_all_recovered(position)
    }

    /// Takes the next step for a command at which only `node` fails. The operator wrongly orders a skip there
    /// that leaves out all others. The skip must not happen, and the member must copy a state that includes
    /// the command. Returns true when the incident is over.
    pub(super) fn skip_at_one_member(&mut self, node: usize) -> bool {
        let failed_command = self.failed_command(node);
        if let Some(position) = failed_command {
            self.checker.population.planted.insert(position);
        }
        let Some(position) = self.position_of_mistake() else { return self.submit_mistake(POISON) };
        let has_no_order = self.repairs_at(node) == Repairs::default();
        if failed_command.is_some() && has_no_order {
            let others: Vec<MemberId> =
                (0..self.plan.initial).filter(|other| *other != node).map(member).collect();
            self.run_skip(node, position, &others);
        }
        self.have_all_recovered(position)
    }

    /// The members that have failed at the command. The first failure shows the command's position, and
    /// begins the operator's wait for the agreement.
    fn find_failed_members(&mut self) -> Vec<usize> {
        let mut failed_nodes = Vec::new();
        for node in 0..self.plan.initial {
            let Some(position) = self.failed_command(node) else { continue };
            if self.position_of_mistake().is_none() {
                self.checker.population.planted.insert(position);
                self.incident_state.since = self.now;
            }
            failed_nodes.push(node);
        }
        failed_nodes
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

    fn is_agreement_overdue(&self) -> bool {
        // Each run of the tool stops a member, and an election has to fit between two runs.
        let timeout = OPERATOR_TIMEOUT.max(self.plan.slowest_delay() * 6);
        self.now.since(self.incident_state.since) > timeout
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
        if self.has_majority(|node| remaining.contains(&node) || self.is_witness(node)) {
            self.incident_state.left_out =
                self.plan.full_founders().filter(|node| !remaining.contains(node)).collect();
        }
        // An absent member does not restart by itself.
        self.absent.clone_from(&self.incident_state.left_out);
        for node in self.incident_state.left_out.clone() {
            self.crash(node, Crash::Kill, OPERATOR_INTERVAL);
        }
    }

    fn restart_left_out_members(&mut self) {
        self.absent.clear();
        for node in std::mem::take(&mut self.incident_state.left_out) {
            self.after(OPERATOR_INTERVAL, Event::Start(node));
        }
    }

    /// The first member that learns of the agreement restarts with its state, and the others may need it for
    /// that news. If it refuses its checkpoint, the operator starts another build, as its message says.
    fn replace_builds_that_refuse_the_state(&mut self) {
        let lacks_state = |process: &Process| process.state.progress.lacks_state();
        let has_no_state = self.founder_processes().all(|process| process.is_some_and(lacks_state));
        if !self.incident_state.is_calm || !has_no_state {
            return;
        }
        for node in 0..self.plan.initial {
            let reason =
                self.process_at(node).and_then(|process| process.node.unready(process.clock.shows(self.now)));
            if self.nodes[node].has_refused_checkpoint
                && reason
                    .is_some_and(|reason| reason.contains("start a build of the service that can load it"))
            {
                self.excuse(Excuse::RefusedCheckpoint, "liveness");
                self.crash(node, Crash::Kill, Duration::ZERO);
            }
        }
    }

    /// Stops a member for a moment, and runs `rsl skip` on its directory. If the tool fails, the operator
    /// tries again in a later step.
    fn run_skip(&mut self, node: usize, position: Position, left_out: &[MemberId]) {
        self.crash(node, Crash::Kill, Duration::from_millis(50));
        let result = order_skip(&self.disk_of(node), Path::new(DIRECTORY), position, left_out);
        self.trace.note(self.now, &[46, node as u64, result.is_ok().into()], || {
            format!("rsl skip at node {node}: {result:?}")
        });
    }

    /// Whether all members work, and have executed or skipped the command at this position.
    fn have_all_recovered(&self, position: Position) -> bool {
        let has_executed = |process: &Process| process.state.progress.finished() >= position.decree;
        self.are_all_working() && self.founder_processes().flatten().all(has_executed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, Profile};

    #[test]
    fn another_build_ends_the_wait_for_a_member_that_refuses_its_checkpoint_after_the_skip() {
        let plan = Plan { seed: 20, ..Plan::at_one_site(33_011_450, Profile::Swarm) };
        crate::reach_outcome(&plan, |outcome, _| outcome.excuses.contains(Excuse::RefusedCheckpoint));
    }
}
