//! Checks that each member really works after all faults have ended, and has not merely caught up. Each gets
//! the same tasks in turn: become ready, report to the others, read, forward a write, and take over as
//! primary.

use std::time::Duration;

use super::excuses::Excuse;
use super::soundness::{nodes_of, voters_of};
use crate::plan::{Fault, member, node_of};
use crate::world::clients::Way;
use crate::world::network::ProcessId;
use crate::world::{Check, Phase, World};
use rsl_core_protocol::engine::{Event as EngineEvent, Role};
use rsl_core_protocol::types::{Decree, Instant};

/// The longest time between two reports of an idle member with a slow clock, in microseconds.
const MAX_REPORT_GAP_MICROS: u64 = 13_000_000;

/// The task that one member has to complete, and its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Examination {
    node: usize,
    task: Task,
    /// When the time limit of the task began.
    since: Instant,
    /// When the task was last given to the member.
    given_at: Option<Instant>,
    /// The last chosen decree when the task was set.
    chosen: Decree,
    /// The token of the last write that the member was given.
    token: u64,
    /// The least `backlog_of` during the task.
    smallest_backlog: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    BeReady,
    /// The member tells every other member how far its log reaches.
    Report,
    Read,
    /// The backlog of requests has to end first, because a forwarded request would be queued after it.
    EndRequests,
    Forward,
    /// The member gets the lead by itself, if its rank is above the primary's [V7-71].
    Outrank,
    TakeOver,
}

impl World<'_> {
    pub(crate) fn begin_examination(&mut self) {
        // A member that reports wrong values (`misreport.rs`) need not work, and can keep others from
        // working.
        if self.misreport.is_some() {
            self.excuse(Excuse::WrongValue, "liveness");
            self.phase = Phase::Done;
        } else {
            self.set_task(0, Task::BeReady);
        }
    }

    fn set_task(&mut self, node: usize, task: Task) {
        self.phase = Phase::Examination(Examination {
            node,
            task,
            since: self.now,
            given_at: None,
            chosen: self.checker.history.last_chosen(),
            token: 0,
            smallest_backlog: u64::MAX,
        });
    }

    /// Whether the task applies to this node under the present primary. `None` while there is no primary.
    fn does_task_apply(&self, node: usize, task: Task) -> Option<bool> {
        let primary = self.serving_primaries().last()?.node;
        let status = self.nodes[primary].process.as_ref()?.node.status();
        let is_excused = self.is_legacy(node) || self.nodes[node].is_stranded;
        if is_excused || !nodes_of(&status.state_members).contains(&node) {
            return Some(false);
        }
        // Legacy primaries take no forwarded requests, and hand over to nobody.
        let is_primary_ours = !self.is_legacy(primary);
        // Version 1 has no primary cookie, in which forwarded requests travel.
        let takes_forwarded = is_primary_ours && status.version.has_primary_cookie();
        let can_lead =
            is_primary_ours && !self.is_witness(node) && voters_of(&status.state_members).contains(&node);
        Some(match task {
            Task::BeReady => true,
            Task::Read => !self.is_witness(node),
            Task::Report => status.version.has_primary_cookie(),
            // A primary has a backlog even if it cannot forward, and the next task would wait for it.
            Task::EndRequests => takes_forwarded,
            Task::Forward => takes_forwarded && self.can_forward(node),
            Task::Outrank => can_lead && status.version.has_payload() && self.outranks(node, primary),
            Task::TakeOver => can_lead,
        })
    }

    /// Whether `node` has a higher rank than `primary`, and no operator can have chosen that primary.
    fn outranks(&self, node: usize, primary: usize) -> bool {
        // A member that asks for its own promotion is named too [V7-71].
        let may_name_primary = |fault: &Fault| {
            matches!(fault, Fault::HandOver { .. })
                || matches!(fault, Fault::Promote { node } if *node == primary)
        };
        let has_transfers = self.plan.faults.iter().any(|(_, fault)| may_name_primary(fault));
        !has_transfers && self.plan.sites.priority_of(node) > self.plan.sites.priority_of(primary)
    }

    fn has_done(&self, examination: &Examination) -> bool {
        let Some(process) = &self.nodes[examination.node].process else { return false };
        match examination.task {
            Task::BeReady => process.is_ready(self.now),
            Task::Report => {
                let since = Instant(self.now.0.saturating_sub(MAX_REPORT_GAP_MICROS));
                let takes_reports = |peer: &usize| !self.is_legacy(*peer) && self.pid_of(*peer).is_some();
                let peers = process.peers.iter().filter_map(|peer| node_of(peer.id));
                peers.filter(takes_reports).all(|peer| self.has_reported(examination.node, peer, since))
            }
            Task::Read => {
                examination.given_at.is_some() && process.reads.is_empty() && process.indexed_reads.is_empty()
            }
            Task::EndRequests => {
                // A forwarded request whose receipt was lost ends only with its own timeout, which may be
                // very long.
                let is_late = self.now.since(examination.since) > self.plan.patience() / 2;
                let mut open = self.checker.open_requests(examination.node);
                self.queued_bytes() == 0
                    && open.all(|token| is_late && process.machine.forwarded.contains(token))
            }
            Task::Forward => self.checker.has_acknowledged(examination.token),
            Task::Outrank | Task::TakeOver => {
                process.node.role() == Role::Primary && process.state.request_queue.is_open()
            }
        }
    }

    fn give_task(&mut self, pid: ProcessId, examination: &mut Examination) -> Check {
        match examination.task {
            Task::BeReady | Task::Report | Task::EndRequests | Task::Outrank => {}
            Task::Read => self.begin_read(pid),
            Task::Forward => {
                let timeout = self.time_bound(0) / 3;
                let write = self.next_write(pid, Way::Anywhere(timeout))?;
                if write.early.is_some() {
                    return Ok(());
                }
                examination.token = self.requests;
                self.submit_write(pid, write, Some(timeout));
            }
            Task::TakeOver => self.give_event(pid, EngineEvent::HandOver(member(pid.node))),
        }
        examination.given_at = Some(self.now);
        Ok(())
    }

    /// The time limit is tight where possible, because given enough time some lucky race admits almost any
    /// member.
    fn time_limit(&self, examination: &Examination) -> Duration {
        // Deleted files are replaced only after the pause that follows a failed save [HARD-361].
        let awaits_save = self.nodes[examination.node].slips.has_deleted_files();
        let has_no_bound = self.plan.has_legacy() || examination.task == Task::EndRequests || awaits_save;
        let base = if has_no_bound { self.plan.patience() } else { self.time_bound(0) };
        let for_task = match examination.task {
            // Secondaries notice a dead connection between them only at the next report [V7-43].
            Task::Report => Duration::from_micros(MAX_REPORT_GAP_MICROS),
            // After a start or a copy, readiness waits for a digest, which may be twenty digests
            // away [V7-58].
            Task::BeReady => self.plan.durations.digest * 20,
            // The pause for a member that has kept failing doubles, so it is at most twice the time so far.
            Task::Outrank => examination.since.since(Instant(0)) * 2,
            Task::Read | Task::EndRequests | Task::Forward | Task::TakeOver => Duration::ZERO,
        };
        // On a slow link, the requests that have piled up may make many long votes.
        let votes = self.checker.history.last_chosen().0 - examination.chosen.0;
        let for_long_votes = self.plan.long_packet_takes * u32::try_from(votes.min(100)).unwrap_or(0);
        base + for_task + for_long_votes
    }

    /// Moves on if the member has done its task. Otherwise fails if its time is up, or repeats the task.
    pub(crate) fn examine(&mut self, mut examination: Examination) -> Check {
        let Examination { node, task, since, given_at, .. } = examination;
        // Without a primary it is unknown whether the task applies, so the member keeps it.
        if self.has_done(&examination) || self.does_task_apply(node, task) == Some(false) {
            // All members do one task before the next begins, because the election of a takeover would cure a
            // member that is shut out.
            match task {
                _ if node + 1 < self.nodes.len() => self.set_task(node + 1, task),
                Task::BeReady => self.set_task(0, Task::Report),
                Task::Report => self.set_task(0, Task::Read),
                Task::Read => self.set_task(0, Task::EndRequests),
                Task::EndRequests => self.set_task(0, Task::Forward),
                Task::Forward => self.set_task(0, Task::Outrank),
                Task::Outrank => self.set_task(0, Task::TakeOver),
                Task::TakeOver => self.begin_quiet(),
            }
            return Ok(());
        }

        // The clients may have submitted far more than the set can commit in any given time. So that backlog
        // only has to shrink. Readiness waits for the requests of all members: the request for a digest is
        // queued after them, and they may fill the retained logs while a member loads a copy.
        let queued_at = if task == Task::BeReady { 0..self.nodes.len() } else { node..node + 1 };
        let backlog = self.backlog_of(queued_at);
        let awaits_backlog = matches!(task, Task::EndRequests | Task::BeReady);
        if awaits_backlog && backlog < examination.smallest_backlog {
            // The backlog has shrunk, so the time limit begins anew.
            examination.since = self.now;
            examination.smallest_backlog = backlog;
            self.phase = Phase::Examination(examination);
            return Ok(());
        }

        let bound = self.time_limit(&examination);
        if self.now.since(since) > bound {
            if self.is_outrun_by_log_deletion(node) {
                self.excuse(Excuse::ShortRetention, "liveness");
                self.phase = Phase::Done;
                return Ok(());
            }
            return Err(self.stuck(&format!("node {node} fails at {task:?}"), bound));
        }

        // The task is repeated, because a member that is saving cannot take over, and an election can abort a
        // write.
        let interval =
            if task == Task::TakeOver { self.plan.slowest_delay() * 3 } else { self.time_bound(0) / 3 };
        let should_repeat = given_at.is_none_or(|at| self.now.since(at) > interval);
        if let Some(pid) = self.pid_of(node)
            && should_repeat
        {
            self.give_task(pid, &mut examination)?;
        }
        self.phase = Phase::Examination(examination);
        Ok(())
    }
}
