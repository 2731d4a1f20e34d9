//! Adds up the time that batches take in `apply`, for the limit on this member's writes. Its *own* writes are
//! those with a timeout that were submitted here, because it can hold back no others [V7-68].

use std::mem;
use std::time::Duration;

use crate::engine::ApplyTime;

/// Up to this many requests, what a batch costs beside its commands hardly depends on their number.
const SMALL_BATCH: u32 = 8;

/// What one batch has taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchTime {
    pub(crate) requests: u32,
    pub(crate) own_writes: u32,
    pub(crate) all: Duration,
    pub(crate) own: Duration,
    /// The time before the first command and after the last one, such as the commit of a store. `None` for a
    /// batch without commands, which says nothing about that cost.
    pub(crate) overhead: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct ApplyTotals {
    time: ApplyTime,
    last_overhead: Duration,
}

impl ApplyTotals {
    pub(crate) fn add(&mut self, batch: BatchTime) {
        let time = &mut self.time;
        time.all += batch.all;
        time.own += batch.own;
        time.longest_step = time.longest_step.max(batch.all);
        let Some(overhead) = batch.overhead else { return };

        // Fewer batches would save the usual overhead, so the requests share it. A rare one, such as the work
        // of an alarm, is nobody's.
        let usual = overhead.min(mem::replace(&mut self.last_overhead, overhead));
        if batch.own_writes > 0 {
            time.own += usual * batch.own_writes / batch.requests;
        }
        time.per_batch = if batch.requests <= SMALL_BATCH { usual } else { time.per_batch.min(usual) };
    }

    /// Returns the figures, and begins the next report.
    pub(crate) fn report(&mut self) -> ApplyTime {
        ApplyTime { longest_step: mem::take(&mut self.time.longest_step), ..self.time }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// [V7-68]
    #[test]
    fn the_requests_share_only_the_usual_overhead() {
        let mut totals = ApplyTotals::default();
        // The requests, the own ones among them, and the milliseconds of those and of the overhead. Then the
        // report: the own time so far, the cost of a small batch, and the longest step.
        let batches = [
            ((4, 1, 5, 40), (5, 0, 45)),
            ((4, 1, 5, 40), (20, 40, 45)),
            ((4, 0, 0, 40), (20, 40, 40)),
            ((4, 4, 0, 3000), (60, 40, 3000)),
            ((100, 50, 0, 400), (260, 40, 400)),
            ((100, 50, 0, 10), (265, 10, 10)),
        ];
        for ((requests, own_writes, own, overhead), expected) in batches {
            let [own, overhead] = [own, overhead].map(Duration::from_millis);
            totals.add(BatchTime {
                requests,
                own_writes,
                all: own + overhead,
                own,
                overhead: Some(overhead),
            });
            let ApplyTime { own, per_batch, longest_step, .. } = totals.report();
            assert_eq!((own.as_millis(), per_batch.as_millis(), longest_step.as_millis()), expected);
        }
    }
}
