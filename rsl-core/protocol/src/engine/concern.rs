//! Decides how much processing an event needs. Under load, most events need only part of the engine's work,
//! or none.

use super::context::Role;
use super::core::Engine;
use super::input::Event;
use crate::wire::{Kind, Message};

/// How much of the engine's work an event needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// The driver need not call the engine for this event yet. The event has no effect by itself, so it can
    /// wait a few milliseconds and be handled together with another event.
    Bookkeeping,
    /// The event concerns only reads, so the fast path [`Engine::handle_reads`] is enough.
    Reads,
    /// The event needs all of the engine's processing steps.
    Everything,
}

impl Engine {
    /// Returns how much processing `event` needs in the current state. The result is valid only before the
    /// [deadline](Self::deadline).
    #[must_use]
    pub fn concern(&self, event: &Event) -> Concern {
        let is_serving_primary = self.proposer.is_established(&self.cx) && !self.handover.holds_requests();
        let is_secondary = self.cx.role == Role::Secondary;
        let is_steady = is_serving_primary || is_secondary;
        if self.cx.stopped || !is_steady {
            return Concern::Everything;
        }
        // Any event may bring credit, and only a full turn spends it [V7-68].
        if self.awaits_credit() || self.forwarder.holds_writes() {
            return Concern::Everything;
        }

        match event {
            // Votes or a checkpoint may be waiting for this append.
            Event::Appended { .. }
                if self.has_log_backlog() || self.checkpoints.save_is_due(&self.cx, &self.subscription) =>
            {
                Concern::Everything
            }
            // This event needs only bookkeeping. On a secondary, the outbox sends the acknowledgement by
            // itself. A primary is still waiting for the other members' acknowledgements.
            Event::Appended { .. } if is_secondary || self.proposer.awaits_acknowledgements(&self.cx) => {
                Concern::Bookkeeping
            }
            // This primary's execution hangs, and the acknowledgement may show that another member could take
            // over.
            Event::Message { message: Message::VoteAccepted(_), .. }
                if self.pace.own_execution_is_stuck(&self.cx) =>
            {
                Concern::Everything
            }
            // A late acknowledgement of a vote that is already committed.
            Event::Message { message: Message::VoteAccepted(ack), .. }
                if is_serving_primary && ack.ballot == self.cx.promised && ack.decree == self.cx.passed =>
            {
                Concern::Bookkeeping
            }
            Event::Read(_) => Concern::Reads,
            Event::Message { message, .. } => match message.kind() {
                Kind::ReadIndexQuery => Concern::Reads,
                // Only a primary takes the fast path for this message. A secondary may learn from the message
                // that its newest vote is chosen, and then needs a full call of the engine.
                Kind::ReadIndexResponse
                    if is_serving_primary
                        && message.header().configuration == self.cx.configuration.number =>
                {
                    Concern::Reads
                }
                _ => Concern::Everything,
            },
            _ => Concern::Everything,
        }
    }
}
