//! The invariants of the appends that are not durable yet.

use super::Appends;
use crate::shared::Progress;
use crate::types::Decree;

impl Appends {
    pub(crate) fn check_invariants(&self, progress: &Progress) {
        assert!(self.durable <= self.last, "only submitted appends become durable");
        for batch in [self.unlogged.front(), self.unlogged.back()].into_iter().flatten() {
            assert!(batch.last_append > self.durable, "a durable batch counts as logged");
            assert!(!progress.is_logged(batch.lowest_decree), "no vote is read back before it is durable");
        }
        let is_all_logged = progress.is_logged(Decree(u64::MAX - 1));
        assert!(is_all_logged || self.are_pending(), "execution waits only for a pending write [XFER-52]");
        assert!(!self.has_progress(), "the progress file is written as soon as it is due [HARD-398]");
    }
}
