//! The counters of a running replica: the legacy statistics and additional ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::histogram::{Sizes, Times};
use crate::node::Refused;
use crate::types::{Decree, Instant};

/// How much each counter has changed since the statistics were last taken [API-29] [API-30]. Times are exact
/// to the microsecond [HARD-526].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The length of the period that these statistics cover.
    pub capture_time: Duration,
    /// The number of log entries executed in this period, including empty ones. It is measured as the
    /// increase of the current sequence number.
    pub decrees_executed: u64,
    /// Reads of votes for later execution, and files sent on the learn port.
    pub log_reads: Span,
    /// Votes appended to the log. Sizes are rounded up to pages.
    pub log_writes: Span,
    /// The time from proposing a vote until a majority has accepted it.
    pub voting: Span,
    /// The number of loop iterations. This field and all that follow are not in the legacy structure.
    pub turns: u64,
    /// Syncs of the log.
    pub syncs: u64,
    /// The time for writing and syncing the log.
    pub sync_time: Duration,
    /// The time from submitting the first waiting request until the loop passes all waiting requests to the
    /// engine.
    pub queueing: Span,
    /// The time from the commit of a log entry until its execution starts.
    pub execution_wait: Span,
    /// The time for executing a decree, callbacks included.
    pub executing: Span,
    /// Messages received.
    pub messages_in: u64,
    /// Messages sent. A broadcast counts once per peer.
    pub messages_out: u64,
}

/// The count, total size and duration of the operations of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The number of operations.
    pub count: u64,
    /// The total size in bytes.
    pub bytes: u64,
    /// The total duration.
    pub total: Duration,
    /// The longest duration.
    pub max: Duration,
}

impl Span {
    fn add(&mut self, bytes: u64, took: Duration) {
        self.count += 1;
        self.bytes += bytes;
        self.total += took;
        self.max = self.max.max(took);
    }
}

/// The statistics totals since the replica started. Reading them resets nothing, whereas the method
/// `snapshot` starts a new statistics period.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) queueing: Times,
    /// The durations of log writes, including the sync.
    pub(crate) log_writes: Times,
    pub(crate) log_bytes: u64,
    pub(crate) voting: Times,
    pub(crate) execution_wait: Times,
    pub(crate) executing: Times,
    /// The number of requests in each executed decree.
    pub(crate) requests: Sizes,
    /// When the most recent decree finished executing.
    pub(crate) executed_at: Option<Instant>,
    pub(crate) elections: u64,
    pub(crate) busy_writes: u64,
    pub(crate) messages_in: u64,
    pub(crate) messages_out: u64,
}

/// The statistics counters of a replica. The loop makes most updates, and contends for the lock only with
/// threads that read the statistics.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    spans: Mutex<Spans>,
    execution: Mutex<ExecutionSpans>,
    elections: AtomicU64,
    busy_writes: AtomicU64,
    turns: AtomicU64,
    messages_in: AtomicU64,
    messages_out: AtomicU64,
}

#[derive(Debug, Default)]
struct Spans {
    period: Period,
    queueing: Times,
    log_writes: Times,
    log_bytes: u64,
    voting: Times,
}

/// The counts since the statistics were last taken.
#[derive(Debug, Default)]
struct Period {
    since: Option<(Instant, Decree)>,
    log_reads: Span,
    log_writes: Span,
    voting: Span,
    syncs: u64,
    sync_time: Duration,
    queueing: Span,
    /// The numbers of loop iterations and of messages when the statistics were last taken.
    turns: u64,
    messages_in: u64,
    messages_out: u64,
}

/// The counters of the execution thread. They are separate, so that this thread and the loop do not wait for
/// each other.
#[derive(Debug, Default)]
struct ExecutionSpans {
    wait: Span,
    executing: Span,
    waits: Times,
    times: Times,
    requests: Sizes,
    ended_at: Option<Instant>,
}

impl Counters {
    /// Starts the first statistics period. Called when the replica starts.
    pub(crate) fn start(&self, now: Instant, executed: Decree) {
        self.spans.lock().period.since = Some((now, executed));
    }

    pub(crate) fn log_read(&self, bytes: u64, took: Duration) {
        self.spans.lock().period.log_reads.add(bytes, took);
    }

    /// Counts one write and sync of the log. `took` is the duration, and `vote_bytes` gives the size of each
    /// log entry that was written.
    pub(crate) fn log_written(&self, vote_bytes: impl Iterator<Item = u64>, took: Duration) {
        let mut spans = self.spans.lock();
        spans.log_writes.took(took);
        spans.period.syncs += 1;
        spans.period.sync_time += took;
        // The log entries share one sync, so count the sync's duration only for the first entry.
        let mut share = took;
        for bytes in vote_bytes {
            spans.log_bytes += bytes;
            spans.period.log_writes.add(bytes, std::mem::take(&mut share));
        }
    }

    pub(crate) fn voted(&self, took: Duration) {
        let mut spans = self.spans.lock();
        spans.period.voting.add(0, took);
        spans.voting.took(took);
    }

    /// Records that the loop has taken requests from the queue. `took` is how long the first request has
    /// waited.
    pub(crate) fn queued(&self, took: Duration) {
        let mut spans = self.spans.lock();
        spans.period.queueing.add(0, took);
        spans.queueing.took(took);
    }

    /// Counts an executed decree with its requests, and its waiting and execution times.
    pub(crate) fn executed(&self, requests: u32, queued_at: Instant, started_at: Instant, ended_at: Instant) {
        let (wait, took) = (started_at.since(queued_at), ended_at.since(started_at));
        let mut spans = self.execution.lock();
        spans.wait.add(0, wait);
        spans.executing.add(0, took);
        spans.waits.took(wait);
        spans.times.took(took);
        spans.requests.add(requests.into());
        spans.ended_at = Some(ended_at);
    }

    pub(crate) fn election(&self) {
        self.elections.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a write that has failed, if the reason is an overload. Only the place where the refusal arises
    /// calls this, so that no write counts twice.
    pub(crate) fn write_refused(&self, why: Refused) {
        if why == Refused::QueueFull {
            self.busy_writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn turn(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn received(&self) {
        self.messages_in.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn sent(&self, count: u64) {
        self.messages_out.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the changes since the last snapshot and starts a new period [PROTO-184].
    pub(crate) fn snapshot(&self, now: Instant, executed: Decree) -> Stats {
        let mut spans = self.spans.lock();
        // Read the counters under the lock, so that a caller never sees lower values than a concurrent caller
        // has already reported.
        let turns = self.turns.load(Ordering::Relaxed);
        let messages_in = self.messages_in.load(Ordering::Relaxed);
        let messages_out = self.messages_out.load(Ordering::Relaxed);
        let next =
            Period { since: Some((now, executed)), turns, messages_in, messages_out, ..Period::default() };
        let taken = std::mem::replace(&mut spans.period, next);
        drop(spans);
        let (since, from) = taken.since.unwrap_or((now, executed));
        let mut execution = self.execution.lock();
        let execution_wait = std::mem::take(&mut execution.wait);
        let executing = std::mem::take(&mut execution.executing);
        drop(execution);
        Stats {
            capture_time: now.since(since),
            decrees_executed: executed.0.saturating_sub(from.0),
            log_reads: taken.log_reads,
            log_writes: taken.log_writes,
            voting: taken.voting,
            turns: turns - taken.turns,
            syncs: taken.syncs,
            sync_time: taken.sync_time,
            queueing: taken.queueing,
            execution_wait,
            executing,
            messages_in: messages_in - taken.messages_in,
            messages_out: messages_out - taken.messages_out,
        }
    }

    /// Returns everything counted since the start.
    pub(crate) fn totals(&self) -> Totals {
        let spans = self.spans.lock();
        let execution = self.execution.lock();
        Totals {
            queueing: spans.queueing,
            log_writes: spans.log_writes,
            log_bytes: spans.log_bytes,
            voting: spans.voting,
            execution_wait: execution.waits,
            executing: execution.times,
            requests: execution.requests,
            executed_at: execution.ended_at,
            elections: self.elections.load(Ordering::Relaxed),
            busy_writes: self.busy_writes.load(Ordering::Relaxed),
            messages_in: self.messages_in.load(Ordering::Relaxed),
            messages_out: self.messages_out.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot contains the changes since the previous one [PROTO-184] [API-29] [HARD-351] [HARD-526].
    #[test]
    fn a_snapshot_takes_the_increments() {
        let counters = Counters::default();
        counters.start(Instant(1_000_000), Decree(5));
        let micros = Duration::from_micros;
        counters.log_written([512, 1024].into_iter(), micros(300));
        counters.log_written(std::iter::empty(), micros(100));
        counters.voted(micros(70));
        counters.voted(micros(50));
        counters.log_read(2048, micros(9));
        counters.queued(micros(11));
        counters.executed(3, Instant(1_000_000), Instant(1_000_020), Instant(1_000_050));
        counters.turn();
        let first = counters.snapshot(Instant(1_000_500), Decree(7));
        assert_eq!(first.capture_time, micros(500));
        assert_eq!(first.decrees_executed, 2);
        assert_eq!(first.log_writes, Span { count: 2, bytes: 1536, total: micros(300), max: micros(300) });
        assert_eq!((first.syncs, first.sync_time), (2, micros(400)));
        assert_eq!(first.voting, Span { count: 2, bytes: 0, total: micros(120), max: micros(70) });
        assert_eq!(first.log_reads, Span { count: 1, bytes: 2048, total: micros(9), max: micros(9) });
        assert_eq!(first.queueing, Span { count: 1, bytes: 0, total: micros(11), max: micros(11) });
        assert_eq!((first.execution_wait.total, first.executing.total), (micros(20), micros(30)));
        assert_eq!(first.turns, 1);
        let second = counters.snapshot(Instant(1_000_900), Decree(7));
        assert_eq!(second, Stats { capture_time: micros(400), ..Stats::default() });
    }
}
