//! Decides the interval between votes when several votes may be in flight.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::Instant;

/// The maximum number of log entries that are proposed in the time that one entry takes to commit.
const MAX_VOTES_PER_LATENCY: u32 = 128;

/// Several log entries may be in flight at once if committing an entry takes this many times as long as a log
/// write.
const NETWORK_BOUND_RATIO: u32 = 3;

/// The minimum interval between log entries, as a multiple of the duration of a log write. Each entry costs
/// every member a sync, and a disk that is never idle cannot catch up after a stall.
const MIN_INTERVAL_IN_WRITES: u32 = 2;

/// The primary's measurements of log write times and commit latencies, which determine the interval between
/// log entries.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The usual duration of a write to the log.
    write_time: Duration,
    /// The estimated commit latency of a log entry, without any queueing delay.
    unloaded_latency: Duration,
    /// The start times of the log entries in flight, oldest first.
    in_flight: VecDeque<Instant>,
}

impl Pace {
    /// Records how long the log took to write a batch.
    pub(super) fn written(&mut self, took: Duration) {
        // Cap each sample at twice the average. Otherwise a single disk stall would inflate the average so
        // much that log entries would no longer overlap.
        self.write_time = if self.write_time.is_zero() {
            took
        } else {
            (self.write_time * 7 + took.min(self.write_time * 2)) / 8
        };
    }

    /// Records that a new log entry has been proposed.
    pub(super) fn sent(&mut self, now: Instant) {
        self.in_flight.push_back(now);
    }

    /// Records that a log entry was committed, which implies that all earlier entries are committed too.
    /// `latency` is the entry's commit latency.
    pub(super) fn voted(&mut self, now: Instant, latency: Duration) {
        // Let the latency estimate rise only slowly. Overlapping entries take longer on a busy disk. If that
        // delay were mistaken for a slow network, the entries would keep overlapping.
        self.unloaded_latency = if self.unloaded_latency.is_zero() {
            latency
        } else {
            latency.min(self.unloaded_latency * 9 / 8)
        };
        // The committed entry began `latency` ago. Remove it and all earlier ones.
        while self.in_flight.front().is_some_and(|began| *began + latency <= now) {
            self.in_flight.pop_front();
        }
    }

    /// Forgets the votes in flight, because the replica is not primary and gets no result for them.
    pub(super) fn forget_votes(&mut self) {
        self.in_flight.clear();
    }

    /// Whether the commit latency of a log entry is dominated by the network.
    pub(super) fn is_network_bound(&self) -> bool {
        self.unloaded_latency > NETWORK_BOUND_RATIO * self.write_time
    }

    pub(super) fn has_vote_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// The shortest time between two votes that overlap.
    pub(super) fn interval(&self) -> Duration {
        (self.unloaded_latency / MAX_VOTES_PER_LATENCY).max(MIN_INTERVAL_IN_WRITES * self.write_time)
    }

    /// Returns when the next log entry may be proposed. Returns `None` while the oldest entry in flight is
    /// overdue. That entry is stuck in some queue, and more entries would only lengthen the queue.
    pub(super) fn next_at(&self, now: Instant) -> Option<Instant> {
        let (Some(oldest), Some(newest)) = (self.in_flight.front(), self.in_flight.back()) else {
            return Some(now);
        };
        // Allow a margin above the usual commit latency. The margin grows with that latency, because a slow
        // network also has more jitter.
        let usual = self.unloaded_latency + self.interval().max(self.unloaded_latency / 4);
        (now <= *oldest + usual).then(|| *newest + self.interval())
    }
}
