//! The appends that are not durable yet, and the messages that wait for them.

mod invariants;

use std::collections::VecDeque;

use crate::engine::{AppendSeq, Limits, Outbox};
use crate::format;
use crate::shared::Progress;
use crate::types::Decree;

/// A batch whose votes may not be durable yet.
#[derive(Debug)]
struct UnloggedBatch {
    last_append: AppendSeq,
    lowest_decree: Decree,
}

#[derive(Debug, Default)]
pub(crate) struct Appends {
    /// The last append, and the last one that is known to be durable.
    last: AppendSeq,
    durable: AppendSeq,
    unlogged: VecDeque<UnloggedBatch>,
    /// The latest contents for the progress file.
    progress_file: Option<format::Progress>,
    /// Set while those contents have yet to be written. This append must be durable first.
    write_progress_after: Option<AppendSeq>,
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
        self.write_progress_after.is_some_and(|append| append <= self.durable)
    }

    /// Returns the update of the progress file to write with the current batch, if any. An update that names
    /// a new log file or configuration is written at once, before the first record in that file or
    /// configuration is acknowledged. Other updates are deferred to a later batch, so that they delay no
    /// acknowledgement [HARD-398].
    pub(crate) fn progress_for_batch(
        &mut self,
        update: Option<format::Progress>,
    ) -> Option<format::Progress> {
        // Without an update from the engine, a deferred one may have become due.
        let Some(new) = update else {
            if !self.has_progress() {
                return None;
            }
            self.write_progress_after = None;
            return self.progress_file;
        };
        let old = self.progress_file.replace(new);
        let may_defer = old.is_some_and(|old| old.log == new.log && old.configuration == new.configuration);
        if may_defer {
            self.write_progress_after = Some(self.last);
            None
        } else {
            self.write_progress_after = None;
            Some(new)
        }
    }

    /// Records that a batch was submitted to the log. `through` is the batch's last append, and `first_vote`
    /// is its lowest decree.
    pub(crate) fn submitted(&mut self, through: AppendSeq, first_vote: Option<Decree>, progress: &Progress) {
        self.last = through;
        if let Some(first) = first_vote {
            self.unlogged.push_back(UnloggedBatch { last_append: through, lowest_decree: first });
            self.publish(progress);
        }
    }

    /// Records that the log is durable up to `through`. Returns false if that was already known.
    pub(crate) fn written(&mut self, through: AppendSeq, progress: &Progress) -> bool {
        if through <= self.durable {
            return false;
        }
        self.durable = through;
        while self.unlogged.pop_front_if(|batch| batch.last_append <= through).is_some() {}
        self.publish(progress);
        true
    }

    /// Publishes the first decree whose vote cannot be read from the log yet.
    fn publish(&self, progress: &Progress) {
        progress.set_unlogged(self.unlogged.iter().map(|batch| batch.lowest_decree).min());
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
