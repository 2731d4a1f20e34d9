//! Holds messages back until the log records that they depend on are durable.

use std::collections::VecDeque;

use super::effect::{AppendSeq, Destination};
use super::limits::Limits;
use crate::wire::Message;

/// Holds messages back until an append is durable. The replica and the simulator both use it.
///
/// Invariant: a message with `after` never leaves before that append is durable [PROTO-27].
#[derive(Debug, Default)]
pub struct Outbox {
    /// The sequence number of the last log append that is durable.
    durable: AppendSeq,
    /// The waiting messages in the order of submission, each with the append that it waits for.
    waiting: VecDeque<(AppendSeq, Destination, Message)>,
    limits: Limits,
}

impl Outbox {
    /// An outbox with the given limits instead of the defaults.
    #[must_use]
    pub fn with_limits(limits: Limits) -> Outbox {
        Outbox { limits, ..Outbox::default() }
    }

    /// Buffers a message until the append `after` is durable. Returns the message instead if it can be sent
    /// at once.
    #[inline]
    pub fn submit(
        &mut self,
        to: Destination,
        message: Message,
        after: Option<AppendSeq>,
    ) -> Option<(Destination, Message)> {
        match after {
            Some(seq) if seq > self.durable => {
                self.waiting.push_back((seq, to, message));
                if self.waiting.len() > self.limits.held_messages {
                    self.waiting.pop_front();
                }
                None
            }
            Some(_) | None => Some((to, message)),
        }
    }

    /// Records that all appends up to `through` are durable. Returns the messages that may now be sent, in
    /// the order of submission.
    pub fn appended(&mut self, through: AppendSeq) -> Vec<(Destination, Message)> {
        let mut released = Vec::new();
        self.release(through, |to, message| released.push((to, message)));
        released
    }

    /// Like [`appended`](Self::appended), but passes each message to `send`.
    pub fn release(&mut self, through: AppendSeq, mut send: impl FnMut(Destination, Message)) {
        assert!(through >= self.durable, "durability never goes backwards");
        self.durable = through;
        while let Some(index) = self.waiting.iter().position(|(seq, ..)| *seq <= through) {
            if let Some((_, to, message)) = self.waiting.remove(index) {
                send(to, message);
            }
        }
    }
}
