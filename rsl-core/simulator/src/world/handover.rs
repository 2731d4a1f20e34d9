//! Runs the node's procedures for a shutdown and for a transfer of the leadership, as `Replicated` does.

use std::time::Duration;

use super::network::ProcessId;
use super::process::Process;
use super::{Event, World};
use rsl_core_node::replicated::{LeaderTransfer, OpenWrites, Shutdown, ShutdownStep, TransferStep};
use rsl_core_protocol::engine::{Event as EngineEvent, Role, StopReason};
use rsl_core_protocol::types::{Instant, MemberId};

/// The pause between two steps of a procedure.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) enum Procedure {
    Shutdown(Shutdown),
    Transfer(LeaderTransfer),
}

/// The member `own` while it takes requests, or the primary that it follows.
fn leader(process: &Process, own: MemberId) -> Option<MemberId> {
    if process.state.request_queue.is_open() {
        return Some(own);
    }
    let follows = process.state.progress.role() == Role::Secondary;
    process.node.status().current_primary.filter(|primary| follows && *primary != own)
}

impl World<'_> {
    /// One seed in four uses the procedures. The others make the single calls of the callback interface.
    fn uses_procedures(&self, pid: ProcessId) -> bool {
        self.plan.seed % 4 == 1 && !self.is_legacy(pid.node)
    }

    pub(crate) fn hand_over(&mut self, pid: ProcessId, successor: MemberId) {
        if self.uses_procedures(pid) {
            self.continue_procedure(pid, self.now, Procedure::Transfer(LeaderTransfer::new(successor)));
        } else {
            self.give_event(pid, EngineEvent::HandOver(successor));
        }
    }

    pub(crate) fn shut_down(&mut self, pid: ProcessId) {
        if !self.uses_procedures(pid) {
            return self.unload(pid);
        }
        let Some(process) = self.process(pid) else { return };
        let has_other_voters = process.state.configuration.lock().members.voters().count() > 1;
        let shutdown = Shutdown::new(self.id_of(pid.node), has_other_voters);
        self.continue_procedure(pid, self.now, Procedure::Shutdown(shutdown));
    }

    fn unload(&mut self, pid: ProcessId) {
        if let Some(process) = self.process(pid) {
            process.state.service.abandon();
        }
        self.ask_to_stop(pid, StopReason::Unloaded);
    }

    /// Takes one step. A procedure belongs to a fault of the plan, so it ends when the faults do.
    pub(crate) fn continue_procedure(&mut self, pid: ProcessId, begun: Instant, mut procedure: Procedure) {
        if self.is_healed() || self.incident_state.is_calm {
            return;
        }
        let elapsed = self.now.since(begun);
        let own = self.id_of(pid.node);
        let has_open_writes = self.checker.open_requests(pid.node).next().is_some();
        let Some(process) = self.process(pid) else { return };
        let leader = leader(process, own);
        let writes = OpenWrites::of(&process.state.progress, has_open_writes);
        // Like `Replicated::leader`, a member names itself only once its application knows that it leads.
        let shown_leader = leader.filter(|leader| *leader != own || process.state.is_primary_as_told());
        match &mut procedure {
            Procedure::Shutdown(shutdown) => match shutdown.step(elapsed, leader, writes) {
                ShutdownStep::Wait => {}
                ShutdownStep::GiveUpHeld => self.give_event(pid, EngineEvent::GiveUpHeld),
                ShutdownStep::Relinquish => self.relinquish(pid),
                ShutdownStep::Unload => return self.unload(pid),
            },
            Procedure::Transfer(transfer) => match transfer.step(elapsed, leader, shown_leader) {
                TransferStep::Wait => {}
                TransferStep::HandOver(successor) => self.give_event(pid, EngineEvent::HandOver(successor)),
                TransferStep::Done | TransferStep::TimedOut => return,
            },
        }
        self.after(POLL_INTERVAL, Event::Procedure(pid, begun, procedure));
    }
}
