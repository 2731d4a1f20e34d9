//! Passes each event to the part of the world that it concerns.

use std::time::Duration;

use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::Event as EngineEvent;

use super::{Check, World};
use crate::world::event::Event;

impl<'a> World<'a> {
    pub(super) fn happen(&mut self, event: Event) -> Check {
        let held_until = self.held_until(&event).max(self.save_hangs_until(&event));
        if let Some(until) = held_until.filter(|until| *until > self.now) {
            self.at(until, event);
            return Ok(());
        }
        match event {
            Event::Start(node) => self.start(node),
            Event::Turn(end) => self.turn(end),
            Event::Flushed(end) => self.flushed(end),
            Event::Deliver(delivery) => self.deliver(&delivery),
            Event::Traffic(end, node, delivery) => {
                if let Some(peer) = self.peer_at(end, node)
                    && self.network.carries(&delivery, self.now)
                {
                    self.arrive(end, NodeEvent::Engine(EngineEvent::Traffic(peer)));
                }
                Ok(())
            }
            Event::Worked(end) => self.worked(end),
            Event::Notified(end, last) => self.end_notifications(end, last),
            Event::SavedAside(end) => self.saved_aside(end),
            Event::FileTask(end, task) => self.run_file_task(end, task),
            Event::Alarm(end, planned) => {
                self.ring_alarm(end, planned);
                Ok(())
            }
            Event::Retry(end, token, timeout) => {
                self.retry(end, token, timeout);
                Ok(())
            }
            Event::Closed(end, node) => {
                self.report_closed(end, node);
                Ok(())
            }
            Event::ConnectionEnded(end, connection) => {
                self.end_connection(end, connection);
                Ok(())
            }
            Event::Answer(end, question, answer) => {
                self.give(end, EngineEvent::Answered { question, answer });
                Ok(())
            }
            Event::Serve(end, fetch) => self.serve(end, fetch),
            Event::Piece(end, fetch, piece) => self.piece(end, fetch, &piece),
            Event::TransferFails(end, fetch) => {
                self.transfer_fails(end, fetch);
                Ok(())
            }
            Event::Fault(index, node) => self.fault(index, node),
            Event::Lifted(node) => {
                self.lift(node);
                Ok(())
            }
            Event::Client => self.client(),
            Event::Procedure(end, begun, procedure) => {
                self.continue_procedure(end, begun, procedure);
                Ok(())
            }
            Event::Drained(end) => {
                self.drained(end);
                Ok(())
            }
            Event::Bootstrap => {
                self.bootstrap();
                Ok(())
            }
            Event::Change(index) => self.continue_change(index),
            Event::Wish(edit, repeats) => {
                self.state_wish(edit, repeats);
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
            Event::Greet(end, node) => {
                self.greet(end, node);
                Ok(())
            }
            Event::Incident => self.attend_incident(),
            Event::Heal if self.course.is_open() => {
                self.after(Duration::from_secs(1), Event::Heal);
                Ok(())
            }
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
            Event::Heal => self.heal(),
            Event::PollLiveness => self.poll_liveness(),
            Event::Care => self.care(),
        }
    }
}
