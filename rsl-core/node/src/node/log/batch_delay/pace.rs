//! Decides the interval between votes when several votes may be in flight.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::Instant;

/// The maximum number of votes that begin within the duration of one vote.
const MOST_OVERLAPS: u32 = 128;

/// Votes overlap if they take this many times longer than a write to the log.
const NETWORK_BOUND_RATIO: u32 = 3;

/// Votes are at least this many log writes apart. Each vote costs every member a sync, and a disk that is never idle cannot catch up after
/// a stall.
const WRITES_APART: u32 = 2;

/// What a primary has observed of its log and its votes.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The usual duration of a write to the log.
    write: Duration,
    /// The duration of a vote that waits in no queue.
    quick_vote: Duration,
    /// When the votes in flight began, the oldest first.
    in_flight: VecDeque<Instant>,
}

impl Pace {
    /// Records how long the log took to write a batch.
    pub(super) fn written(&mut self, took: Duration) {
        // Cap each sample at twice the average. Otherwise one disk stall would make requests wait for the previous entry to commit.
        self.write =
            if self.write.is_zero() { took } else { (self.write * 7 + took.min(self.write * 2)) / 8 };
    }

    /// Records that a vote begins.
    pub(super) fn sent(&mut self, now: Instant) {
        self.in_flight.push_back(now);
    }

    /// Records that a vote was chosen after the duration `vote`. All earlier votes are then chosen too.
    pub(super) fn voted(&mut self, now: Instant, vote: Duration) {
        // Let the estimate rise only slowly. Overlapping votes on a busy disk take longer, and if that looked like a slow network, they
        // would keep overlapping.
        self.quick_vote = if self.quick_vote.is_zero() { vote } else { vote.min(self.quick_vote * 9 / 8) };
        while self.in_flight.pop_front_if(|began| *began + vote <= now).is_some() {}
    }

    /// Forgets the votes in flight, because the replica is not primary and gets no result for them.
    pub(super) fn forget_votes(&mut self) {
        self.in_flight.clear();
    }

    /// Whether a vote mostly waits for the network.
    pub(super) fn is_network_bound(&self) -> bool {
        self.quick_vote > NETWORK_BOUND_RATIO * self.write
    }

    /// Whether a vote is in flight.
    pub(super) fn is_busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// The shortest time between two votes that overlap.
    pub(super) fn interval(&self) -> Duration {
        (self.quick_vote / MOST_OVERLAPS).max(WRITES_APART * self.write)
    }

    /// When the next vote may begin. `None` while the oldest vote is overdue: it waits in some queue, which further votes would only make
    /// longer.
    pub(super) fn next_at(&self, now: Instant) -> Option<Instant> {
        let (Some(oldest), Some(newest)) = (self.in_flight.front(), self.in_flight.back()) else {
            return Some(now);
        };
        // The margin grows with the vote's duration, because latency varies more on a slow network.
        let usual = self.quick_vote + self.interval().max(self.quick_vote / 4);
        (now <= *oldest + usual).then(|| *newest + self.interval())
    }
}
