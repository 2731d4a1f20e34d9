//! Learns what batches and commands cost in `apply`, so that credit can count in time [V7-68].

use std::time::Duration;

use crate::engine::ApplyTime;
use crate::types::Instant;

/// Up to this many requests, what a batch costs beside its commands hardly depends on their number.
const SMALL_BATCH: u32 = 8;
/// After this time, a measurement has a quarter of its weight.
const MEMORY: Duration = Duration::from_secs(1);

/// What one batch has taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchTime {
    pub(crate) ended_at: Instant,
    pub(crate) requests: u32,
    /// The requests that were submitted at this member.
    pub(crate) own_writes: u32,
    pub(crate) all: Duration,
    pub(crate) own: Duration,
    /// The time before the first command and after the last one, such as the commit of a store. `None` if the
    /// batch says nothing about that cost.
    pub(crate) overhead: Option<Duration>,
}

/// The mean cost of the recent commands.
#[derive(Clone, Copy, Debug, Default)]
struct Mean {
    seconds: f64,
    count: f64,
    at: Instant,
}

impl Mean {
    fn add(&mut self, at: Instant, took: Duration, count: u32) {
        let fading = MEMORY.div_duration_f64(MEMORY + at.since(self.at));
        let weight = fading * fading;
        *self = Mean {
            seconds: self.seconds * weight + took.as_secs_f64(),
            count: self.count * weight + f64::from(count),
            at,
        };
    }

    fn get(self) -> Option<Duration> {
        (self.count > 0.0).then(|| Duration::from_secs_f64(self.seconds / self.count))
    }
}

#[derive(Debug, Default)]
pub(crate) struct ApplyTotals {
    all: Duration,
    per_batch: Duration,
    last_overhead: Option<Duration>,
    command: Mean,
    own_command: Mean,
}

impl ApplyTotals {
    pub(crate) fn add(&mut self, batch: BatchTime) {
        self.all += batch.all;
        let Some(overhead) = batch.overhead else { return };
        // A rare overhead, such as the work of an alarm, says nothing about the next batch.
        let usual = overhead.min(self.last_overhead.replace(overhead).unwrap_or(overhead));
        self.per_batch = if batch.requests <= SMALL_BATCH { usual } else { self.per_batch.min(usual) };

        // A store may do the work of the commands in its commit, so they share what exceeds a small one.
        let shared = usual - self.per_batch;
        self.command.add(batch.ended_at, batch.all - overhead + shared, batch.requests);
        if batch.own_writes > 0 {
            let own = batch.own + shared * batch.own_writes / batch.requests;
            self.own_command.add(batch.ended_at, own, batch.own_writes);
        }
    }

    /// Adds a batch of a service with callbacks, of which only the whole time is known.
    pub(crate) fn add_opaque(&mut self, ended_at: Instant, requests: u32, took: Duration) {
        self.all += took;
        self.command.add(ended_at, took, requests);
        // All of a single request's time may be the batch's. If it were not counted so, a slow commit would
        // keep each batch at one request.
        let usual = took.min(self.last_overhead.replace(took).unwrap_or(took));
        self.per_batch = if requests == 1 { usual } else { self.per_batch.min(took) };
    }

    pub(crate) const fn all(&self) -> Duration {
        self.all
    }

    pub(crate) fn report(&self) -> ApplyTime {
        let per_command = self.command.get().unwrap_or_default();
        let per_own_command = self.own_command.get().unwrap_or(per_command);
        ApplyTime { all: self.all, per_batch: self.per_batch, per_command, per_own_command }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds of a batch, of a command and of an own command.
    fn report_after(totals: &mut ApplyTotals, second: u64, counts: [u32; 2], millis: [u64; 3]) -> [u128; 3] {
        let [requests, own_writes] = counts;
        let [own, others, overhead] = millis.map(Duration::from_millis);
        let ended_at = Instant(0) + Duration::from_secs(second);
        let all = own + others + overhead;
        totals.add(BatchTime { ended_at, requests, own_writes, all, own, overhead: Some(overhead) });
        let ApplyTime { per_batch, per_command, per_own_command, .. } = totals.report();
        [per_batch, per_command, per_own_command].map(|time| (time + Duration::from_micros(500)).as_millis())
    }

    /// [V7-68]
    #[test]
    fn the_recent_commands_and_the_usual_commit_count() {
        let totals = &mut ApplyTotals::default();
        assert_eq!(report_after(totals, 0, [4, 0], [0, 20, 40]), [40, 5, 5], "no own command is known yet");
        assert_eq!(report_after(totals, 100, [4, 1], [50, 30, 40]), [40, 20, 50]);
        assert_eq!(report_after(totals, 200, [4, 4], [8, 0, 3000]), [40, 2, 2], "one slow commit");
        assert_eq!(report_after(totals, 300, [100, 50], [0, 0, 440]), [40, 4, 4], "the commit does the work");
        assert_eq!(report_after(totals, 400, [100, 50], [0, 0, 10]), [10, 0, 0]);
    }
}
