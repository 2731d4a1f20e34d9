//! The invariants of the queue between the event loop and the application.

use super::{ExecutionOrder, Job, Performer};
use crate::shared::{NodeState, Notification};
use crate::types::Decree;

/// Of a longer queue only this many of the newest jobs are checked, so that a backlog does not slow a test.
const CHECKED_JOBS: usize = 16;

impl ExecutionOrder {
    pub(in crate::shared) fn check_jobs(&self, state: &NodeState) {
        let progress = &state.progress;
        assert!(
            self.is_primary || !state.request_queue.is_open(),
            "only a primary takes requests [PROTO-128]"
        );
        assert!(self.is_primary || !self.is_recovered, "a demotion ends the recovery [PROTO-130]");
        let undelivered = self.due_count - self.delivered_count;
        assert!(self.due_notifications.len() as u64 <= undelivered, "a notification is delivered once");
        if let Some(decree) = self.awaits_save_decision {
            assert!(progress.executed() == decree, "no decree overtakes a requested checkpoint [PROTO-139]");
        }

        let unchecked = self.jobs.len().saturating_sub(CHECKED_JOBS);
        let mut decrees: Option<(Decree, Decree)> = None;
        let mut bytes = 0;
        let mut notifications = 0;
        for job in self.jobs.range(unchecked..) {
            let (first, last) = match job {
                Job::Execute { vote, .. } => {
                    bytes += vote.encoded().len() as u64;
                    (vote.decree(), vote.decree())
                }
                Job::ReadBack { first, last } => (*first, *last),
                Job::Notify(notification) => {
                    notifications += 1;
                    let is_demotion = *notification == Notification::Status(false);
                    assert!(
                        !is_demotion || progress.has_untold_demotion(),
                        "a demotion is known at once [API-80]"
                    );
                    continue;
                }
                Job::PrimaryRecovered | Job::StateCopied(_) => continue,
            };
            // A decree may pass twice [PROTO-134].
            let is_next = decrees.is_none_or(|(_, previous)| first == previous || first.follows(previous));
            assert!(is_next && first <= last, "the queue has every decree in its order [PROTO-135]");
            decrees = Some((decrees.map_or(first, |(oldest, _)| oldest), last));
        }
        if unchecked > 0 {
            return;
        }
        assert!(self.bytes == bytes, "exactly the queued votes count against the limit [PROTO-134]");
        assert!(self.due_count + notifications == self.queued_count, "no notification is lost [PROTO-100]");
        if self.performer == Performer::Nobody && !self.has_gap {
            let executed = progress.executed();
            let continues = decrees.map_or(self.newest <= executed, |(first, _)| first <= executed.next());
            assert!(continues, "the queue continues where the execution stands [PROTO-136]");
            assert!(
                progress.is_pending() == decrees.is_some(),
                "exactly queued decrees are pending [PROTO-138]"
            );
        }
    }
}
