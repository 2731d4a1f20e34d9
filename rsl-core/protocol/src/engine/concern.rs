//! Decides which steps of a turn (one call of the engine) an event needs. Under load, most events need few steps or none.

use super::context::Role;
use super::core::Engine;
use super::input::Event;
use crate::wire::{Kind, Message};

/// How much of the engine's work an event needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// The event needs no call of the engine yet. It has no effect by itself, and can wait a few milliseconds for another event.
    Bookkeeping,
    /// The event needs only the work that [`Engine::handle_reads`] does.
    Reads,
    /// The event needs a full call of the engine.
    Everything,
}

impl Engine {
    /// Returns how much processing `event` needs in the current state. The result is valid only before the [deadline](Self::deadline).
    #[must_use]
    pub fn concern(&self, event: &Event) -> Concern {
        let leads = self.proposer.is_established(&self.cx) && !self.handover.holds_requests();
        let follows = self.cx.role == Role::Secondary;
        match event {
            _ if self.cx.stopped || !(leads || follows) => Concern::Everything,
            Event::Appended { .. }
                if self.has_log_backlog() || self.checkpoints.save_is_due(&self.cx, &self.subscription) =>
            {
                Concern::Everything
            }
            // No call of the engine is needed: the outbox sends a secondary's acknowledgement by itself, and a primary still waits for the
            // other members.
            Event::Appended { .. } if follows || self.proposer.awaits_acknowledgements(&self.cx) => {
                Concern::Bookkeeping
            }
            // This primary's execution hangs, and the acknowledgement may show that another member could take over.
            Event::Message { message: Message::VoteAccepted(_), .. } if self.pace.stands_still(&self.cx) => {
                Concern::Everything
            }
            Event::Message { message: Message::VoteAccepted(ack), .. }
                if leads && ack.ballot == self.cx.promised && ack.decree == self.cx.passed =>
            {
                Concern::Bookkeeping
            }
            Event::Read(_) => Concern::Reads,
            Event::Message { message, .. } => match message.kind() {
                Kind::ReadIndexQuery => Concern::Reads,
                // The primary's answer may tell a secondary that the secondary's newest vote is chosen.
                Kind::ReadIndexResponse
                    if leads && message.header().configuration == self.cx.configuration.number =>
                {
                    Concern::Reads
                }
                _ => Concern::Everything,
            },
            _ => Concern::Everything,
        }
    }
}
