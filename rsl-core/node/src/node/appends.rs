//! The appends on their way to the disk, and the messages that wait for them.

use std::collections::VecDeque;

use crate::engine::{AppendSeq, Destination, Outbox};
use crate::shared::Progress;
use crate::types::Decree;
use crate::wire::Message;

#[derive(Debug, Default)]
pub(super) struct Appends {
    /// The last append, and the last one that is known to be durable.
    last: AppendSeq,
    durable: AppendSeq,
    /// Batches with votes that may not be durable yet: the last append and the lowest decree of each.
    unlogged: VecDeque<(AppendSeq, Decree)>,
    pub(super) outbox: Outbox,
}

impl Appends {
    /// Whether records are on their way to the disk.
    pub(super) fn are_pending(&self) -> bool {
        self.durable < self.last
    }

    /// Notes a batch that ends with `through`, and the lowest decree of its votes.
    pub(super) fn submitted(&mut self, through: AppendSeq, first_vote: Option<Decree>, progress: &Progress) {
        self.last = through;
        if let Some(first) = first_vote {
            self.unlogged.push_back((through, first));
            self.publish(progress);
        }
    }

    /// Notes that the log is durable up to `through`, and returns the messages that may leave now. `None` if that was known.
    pub(super) fn written(
        &mut self,
        through: AppendSeq,
        progress: &Progress,
    ) -> Option<Vec<(Destination, Message)>> {
        if through <= self.durable {
            return None;
        }
        self.durable = through;
        while self.unlogged.pop_front_if(|(last, _)| *last <= through).is_some() {}
        self.publish(progress);
        Some(self.outbox.appended(through))
    }

    /// Publishes the first decree whose vote cannot be read from the log yet.
    fn publish(&self, progress: &Progress) {
        progress.set_unlogged(self.unlogged.iter().map(|(_, first)| *first).min());
    }
}
