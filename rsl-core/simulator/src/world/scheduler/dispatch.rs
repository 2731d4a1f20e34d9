//! Passes each event to the part of the world that it concerns.

use std::time::Duration;

use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::Event as EngineEvent;

use super::{Check, World};
use crate::world::event::Event;

impl<'a> World<'a> {
    pub(super) fn dispatch(&mut self, event: Event) -> Check {
        let held_until = self.held_until(&event).max(self.save_hangs_until(&event));
        if let Some(until) = held_until.filter(|until| *until > self.now) {
            self.at(until, event);
            return Ok(());
        }
        match event {
            Event::Start(node) => self.start(node),
            Event::Init(node) => {
                self.run_init(node);
                Ok(())
            }
            Event::Turn(pid) => self.turn(pid),
            Event::Flushed(pid) => self.flushed(pid),
            Event::Deliver(delivery) => self.deliver(&delivery),
            Event::Traffic(pid, node, delivery) => {
                if let Some(peer) = self.peer_at(pid, node)
                    && self.network.carries(&delivery, self.now)
                {
                    self.arrive(pid, NodeEvent::Engine(EngineEvent::Traffic(peer)));
                }
                Ok(())
            }
            Event::Worked(pid) => self.worked(pid),
            Event::Notified(pid, last) => self.end_notifications(pid, last),
            Event::SavedAside(pid) => self.saved_aside(pid),
            Event::FileTask(pid, task) => self.run_file_task(pid, task),
            Event::Alarm(pid, planned) => {
                self.ring_alarm(pid, planned);
                Ok(())
            }
            Event::Retry(pid, token, timeout) => {
                self.retry(pid, token, timeout);
                Ok(())
            }
            Event::Closed(pid, node) => {
                self.report_closed(pid, node);
                Ok(())
            }
            Event::ConnectionEnded(pid, connection) => {
                self.end_connection(pid, connection);
                Ok(())
            }
            Event::Answer(pid, question, answer) => {
                self.give_event(pid, EngineEvent::Answered { question, answer });
                Ok(())
            }
            Event::Serve(pid, fetch) => self.serve(pid, fetch),
            Event::Piece(pid, fetch, piece) => self.receive_piece(pid, fetch, &piece),
            Event::TransferFails(pid, fetch) => {
                self.transfer_fails(pid, fetch);
                Ok(())
            }
            Event::Fault { index, target } => self.fault(index, target),
            Event::ConditionExpires(node) => {
                self.end_expired_conditions(node);
                Ok(())
            }
            Event::Client => self.client(),
            Event::Procedure(pid, begun, procedure) => {
                self.continue_procedure(pid, begun, procedure);
                Ok(())
            }
            Event::KillDrainedPrimary(pid) => {
                self.kill_drained_primary(pid);
                Ok(())
            }
            Event::Exit(pid) => {
                self.exit_as_deposed(pid);
                Ok(())
            }
            Event::Bootstrap => {
                self.bootstrap();
                Ok(())
            }
            Event::Change(index) => self.continue_change(index),
            Event::Wish(edit, earlier_call) => {
                self.begin_call(edit, earlier_call);
                Ok(())
            }
            Event::Call(index) => self.continue_call(index),
            Event::InterruptWish => {
                self.interrupt_wish();
                Ok(())
            }
            Event::PutBack(node) => {
                self.put_back(node);
                Ok(())
            }
            Event::Greet(pid, node) => {
                self.greet(pid, node);
                Ok(())
            }
            Event::Incident => self.attend_incident(),
            Event::Step(step) => self.take_step(&step),
            Event::CopyFile(number) => {
                self.copy_file(number);
                Ok(())
            }
            Event::Retire(node) => {
                self.retire(node);
                Ok(())
            }
            Event::Review => self.review_members(),
            // The healing waits until the incident is over.
            Event::Heal if self.incident_state.is_open() => {
                self.after(Duration::from_secs(1), Event::Heal);
                Ok(())
            }
            Event::Heal => self.heal(),
            Event::PollLiveness => self.poll_liveness(),
            Event::RestartStuckLegacyReplicas => self.restart_stuck_legacy_replicas(),
        }
    }
}
