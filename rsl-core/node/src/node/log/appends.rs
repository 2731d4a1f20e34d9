//! The appends that are not durable yet, and the messages that wait for them.

use std::collections::VecDeque;

use crate::engine::{AppendSeq, Limits, Outbox};
use crate::format;
use crate::shared::Progress;
use crate::types::Decree;

#[derive(Debug, Default)]
pub(crate) struct Appends {
    /// The last append, and the last one that is known to be durable.
    last: AppendSeq,
    durable: AppendSeq,
    /// The batches whose log entries may not be durable yet. Each element holds the sequence number of the
    /// batch's last append, and the batch's lowest decree.
    unlogged: VecDeque<(AppendSeq, Decree)>,
    /// The latest contents for the progress file. If they have yet to be written, the second value is the log
    /// append that must be durable before that write.
    note: Option<(format::Progress, Option<AppendSeq>)>,
    pub(crate) outbox: Outbox,
}

impl Appends {
    pub(crate) fn new(limits: Limits) -> Appends {
        Appends { outbox: Outbox::with_limits(limits), ..Appends::default() }
    }

    /// Whether any appended log records are not durable yet.
    pub(crate) fn are_pending(&self) -> bool {
        self.durable < self.last
    }

    /// Whether the progress file has to be written now.
    pub(crate) fn has_progress(&self) -> bool {
        self.note.is_some_and(|(_, after)| after.is_some_and(|after| after <= self.durable))
    }

    /// Returns the update of the progress file to write with the current batch, if any. An update that names
    /// a new log file or configuration is written at once, before the first record in that file or
    /// configuration is acknowledged. Other updates are deferred to a later batch, so that they delay no
    /// acknowledgement [HARD-398].
    pub(crate) fn progress_for_batch(&mut self, new: Option<format::Progress>) -> Option<format::Progress> {
        let Some(new) = new else {
            let is_due = self.has_progress();
            let (note, after) = self.note.as_mut()?;
            if !is_due {
                return None;
            }
            *after = None;
            return Some(*note);
        };
        let place = |note: format::Progress| (note.log, note.configuration);
        let is_advance = self.note.is_some_and(|(last, _)| place(last) == place(new));
        self.note = Some((new, is_advance.then_some(self.last)));
        (!is_advance).then_some(new)
    }

    /// Records that a batch was submitted to the log. `through` is the batch's last append, and `first_vote`
    /// is its lowest decree.
    pub(crate) fn submitted(&mut self, through: AppendSeq, first_vote: Option<Decree>, progress: &Progress) {
        self.last = through;
        if let Some(first) = first_vote {
            self.unlogged.push_back((through, first));
            self.publish(progress);
        }
    }

    /// Records that the log is durable up to `through`. Returns false if that was already known.
    pub(crate) fn written(&mut self, through: AppendSeq, progress: &Progress) -> bool {
        if through <= self.durable {
            return false;
        }
        self.durable = through;
        while self.unlogged.pop_front_if(|(last, _)| *last <= through).is_some() {}
        self.publish(progress);
        true
    }

    /// Publishes the first decree whose vote cannot be read from the log yet.
    fn publish(&self, progress: &Progress) {
        progress.set_unlogged(self.unlogged.iter().map(|(_, first)| *first).min());
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    /// [HARD-398]
    #[test]
    fn only_a_new_log_is_noted_before_its_acknowledgement() {
        let (mut appends, progress) = (Appends::default(), Progress::default());
        for (seq, log, is_first) in [(1, 0, true), (2, 0, false), (3, 3, true)] {
            let mut note = format::Progress::default();
            (note.chosen, note.log) = (Decree(seq), Some(Decree(log)));
            appends.submitted(AppendSeq(seq), Some(Decree(seq)), &progress);
            assert_eq!(appends.progress_for_batch(Some(note)), is_first.then_some(note));
            assert_eq!(appends.progress_for_batch(None), None);
            appends.written(AppendSeq(seq), &progress);
            assert_eq!(appends.progress_for_batch(None), (!is_first).then_some(note));
            assert!(!appends.has_progress());
        }
    }
}
