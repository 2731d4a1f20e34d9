//! Decides when waiting requests are passed to the engine. Without pipelining, only one log entry is in
//! flight at a time, and requests that arrive meanwhile wait for the next entry.
//!
//! A client with one request in flight sends its next request when it receives the answer. The next entry
//! therefore waits briefly for these clients. Otherwise half of them would always miss that entry, and every
//! request would take as long as two commits. If the clients do not send within the time of one commit, the
//! wait is soon skipped.
//!
//! With pipelining, new requests need not wait for the previous entry to commit. That helps if the network is
//! the bottleneck. If the disk is the bottleneck, the next entry would only queue for the disk too, and more
//! entries cost more writes. In that case only large entries overlap.
//!
//! A secondary batches the requests that it forwards in the same way. Its batch counts as in flight until the
//! requests are committed.
//!
//! A log entry is called a *vote*. The state is the `Phase`. It cycles from `Idle` to `Voting` when requests
//! are taken, and to `AwaitingClients` when they commit. `RequestQueue::count_and_wake_at(n)` returns the
//! number of waiting requests, and also arranges that the event loop is woken when `n` are waiting.

mod invariants;
mod pace;

use std::time::Duration;

use self::pace::Pace;
use crate::engine::{Command, Role};
use crate::shared::{RequestQueue, Taken};
use crate::types::Instant;

/// The lower and upper bound of the timeout for an entry in flight. The timeout is four times the previous
/// commit latency. When it expires, the buffered requests move to the engine's own queue. A secondary always
/// uses the lower bound, because a forwarded request can only time out inside the engine.
const MIN_VOTE_TIMEOUT: Duration = Duration::from_millis(5);
const MAX_VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum time to wait for clients to send their next requests, however long the last log entry took.
const MAX_CLIENT_WAIT: Duration = Duration::from_millis(50);

/// The maximum number of consecutive log entries that are proposed without waiting for the clients' next
/// requests.
const MAX_SKIPPED_WAITS: u32 = 1024;

/// The size at which a log entry counts as full. Above this size, the commit latency depends mostly on the
/// size. A larger batch would gain little, and would leave the disk or the processors idle.
const FULL_VOTE_BYTES: usize = 512 * 1024;
/// A number of requests that is never reached, so that no batch counts as full.
const NO_FULL_COUNT: usize = usize::MAX;

/// The overlap score rises by `OVERLAP_SCORE_STEP` when an entry is proposed while another is in flight, and
/// falls by 1 when an entry commits.
const OVERLAP_SCORE_STEP: u8 = 2;
const MAX_OVERLAP_SCORE: u8 = 8;

/// The batching state of one replica.
#[derive(Debug)]
pub(crate) struct BatchDelay {
    phase: Phase,
    /// The replica's role when the phase began.
    role: Role,
    /// The number of requests in the current or last vote, and when they were passed to the engine.
    sent_count: usize,
    sent_at: Instant,
    /// When this many requests are queued, they are sent without waiting for the log entry in flight or for
    /// more clients. `NO_FULL_COUNT` turns that off.
    full_count: usize,
    /// The commit latency of the last log entry.
    latency: Duration,
    /// The number of further log entries that are proposed without waiting for the clients' next requests.
    waits_to_skip: u32,
    /// The backoff: if the next wait for clients times out, this many log entries are then sent without
    /// waiting.
    skip_backoff: u32,
    /// Several votes may be in flight.
    is_pipelining: bool,
    pace: Pace,
    /// The time at which the buffered requests go to the engine, even if the previous entry is still in
    /// flight.
    early_send_at: Option<Instant>,
    /// How often log entries have overlapped recently.
    overlap_score: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No request is waiting. The next request is sent at once.
    Idle,
    /// Requests are waiting, and are to be sent at once.
    Due,
    /// A log entry with requests is in flight.
    Voting { until: Instant },
    /// The last log entry is committed, and its clients are receiving their answers. The next entry waits for
    /// `wanted` requests, or for the deadline `until`.
    AwaitingClients { wanted: usize, until: Instant },
}

impl Default for BatchDelay {
    fn default() -> BatchDelay {
        BatchDelay {
            phase: Phase::Idle,
            role: Role::Inactive,
            sent_count: 0,
            sent_at: Instant(0),
            full_count: NO_FULL_COUNT,
            latency: Duration::ZERO,
            waits_to_skip: 0,
            skip_backoff: 1,
            is_pipelining: false,
            pace: Pace::default(),
            early_send_at: None,
            overlap_score: 0,
        }
    }
}

impl BatchDelay {
    /// Takes the waiting commands that should be passed to the engine now.
    pub(crate) fn take(&mut self, now: Instant, role: Role, request_queue: &RequestQueue) -> Taken {
        let has_same_role = self.role == role;
        self.role = role;
        match self.phase {
            Phase::Voting { until } if has_same_role && now < until => {
                if !self.should_send_early(now, request_queue) {
                    return Taken::default();
                }
                // The next entry overlaps the one in flight.
                self.overlap_score = (self.overlap_score + OVERLAP_SCORE_STEP).min(MAX_OVERLAP_SCORE);
            }
            Phase::AwaitingClients { wanted, until } if has_same_role => {
                // The event loop is woken when `wanted` requests are waiting.
                let have_arrived = request_queue.count_and_wake_at(wanted) >= wanted;
                let is_in_time = now < until;
                if !have_arrived && is_in_time {
                    return Taken::default();
                }
                // The wait is over, with or without success.
                self.adjust_backoff(have_arrived && is_in_time);
            }
            // There is nothing to wait for, or the timeout or a change of the role has ended the wait.
            _ => {}
        }
        self.drain_queue(now, role, request_queue)
    }

    /// Takes all waiting commands, and begins the wait for their commit.
    fn drain_queue(&mut self, now: Instant, role: Role, request_queue: &RequestQueue) -> Taken {
        self.phase = Phase::Idle;
        // Arm the wake-up before draining the queue, so that no later request is missed.
        request_queue.count_and_wake_at(1);
        let taken = request_queue.take();
        let count = |command: &Command| match command {
            Command::Replicate(requests) => requests.len(),
            _ => 1,
        };
        self.sent_count = taken.commands.iter().map(count).sum::<usize>() + taken.writes.writes.len();
        self.sent_at = now;
        self.early_send_at = None;

        if role != Role::Primary {
            self.pace.forget_votes();
        }
        if self.sent_count == 0 {
            return taken;
        }
        match role {
            Role::Primary => {
                self.pace.sent(now);
                let timeout = (4 * self.latency).clamp(MIN_VOTE_TIMEOUT, MAX_VOTE_TIMEOUT);
                self.full_count = self.requests_per_full_vote(&taken);
                // More requests may have arrived since the queue was drained.
                let has_next_batch = self.should_send_early(now, request_queue);
                self.phase = if has_next_batch { Phase::Due } else { Phase::Voting { until: now + timeout } };
            }
            Role::Secondary => {
                self.phase = Phase::Voting { until: now + MIN_VOTE_TIMEOUT };
                self.full_count = NO_FULL_COUNT;
            }
            // No other role gets a commit to wait for.
            _ => {}
        }
        taken
    }

    /// Returns whether to pass the waiting requests to the engine while the current log entry is still in
    /// flight. If not, arranges for the event loop to be woken once enough requests have arrived.
    fn should_send_early(&mut self, now: Instant, request_queue: &RequestQueue) -> bool {
        self.early_send_at = None;
        let next_at = if self.may_overlap() { self.pace.next_at(now) } else { None };
        let Some(next_at) = next_at else {
            // `Pace` allows no overlap now, so only a full entry is sent early.
            let is_full = request_queue.count_and_wake_at(self.full_count) >= self.full_count;
            return is_full && self.is_pipelining;
        };
        let waiting = request_queue.count_and_wake_at(1);
        if waiting > 0 && now >= next_at {
            return true;
        }
        // Timers have only millisecond precision, so also wake the event loop whenever the queue has grown by
        // half. Requests that wait for `next_at` get a timer too.
        let grown_by_half = waiting.saturating_add(1 + waiting / 2);
        let has_requests = request_queue.count_and_wake_at(grown_by_half) > 0;
        if has_requests {
            self.early_send_at = Some(next_at);
        }
        false
    }

    /// Estimates how many requests fill a log entry, based on the size of the requests in `taken`. A full
    /// entry is proposed without delay.
    fn requests_per_full_vote(&self, taken: &Taken) -> usize {
        // The last batch of requests and the writes serve as the sample.
        let writes = &taken.writes.writes;
        let requests = match taken.commands.last() {
            Some(Command::Replicate(requests)) => &requests[..],
            _ => &[],
        };
        let count = requests.len() + writes.len();
        if count == 0 || !self.is_pipelining {
            return NO_FULL_COUNT;
        }
        let request_bytes: usize = requests.iter().map(|request| request.payload.len()).sum();
        let write_bytes: usize = writes.iter().map(|write| write.payload.len()).sum();
        let average_len = (request_bytes + write_bytes) / count;
        FULL_VOTE_BYTES.div_ceil(average_len.max(1))
    }

    /// Sets whether several log entries may be in flight at once.
    pub(crate) const fn set_pipelining(&mut self, is_pipelining: bool) {
        self.is_pipelining = is_pipelining;
    }

    /// Whether more requests are likely to arrive while the current log entry is in flight.
    pub(crate) const fn overlaps(&self) -> bool {
        self.overlap_score > 0
    }

    /// Records how long the log took to write a batch.
    pub(crate) fn written(&mut self, took: Duration) {
        self.pace.written(took);
    }

    /// Whether the next log entry may be proposed while the current one is still in flight.
    fn may_overlap(&self) -> bool {
        self.is_pipelining && self.pace.is_network_bound()
    }

    /// Records whether the clients sent their next requests in time. If they did not, the next waits are
    /// skipped, with exponential backoff. A useless wait costs more time than a successful wait saves.
    fn adjust_backoff(&mut self, arrived_in_time: bool) {
        if arrived_in_time {
            self.skip_backoff = (self.skip_backoff / 2).max(1);
        } else {
            self.waits_to_skip = self.skip_backoff;
            self.skip_backoff = (self.skip_backoff * 4).min(MAX_SKIPPED_WAITS);
        }
    }

    /// Called when the requests that this replica forwarded to the primary have been committed or handed
    /// back.
    pub(crate) fn forwards_ended(&mut self, now: Instant, request_queue: &RequestQueue) {
        if self.role == Role::Secondary && matches!(self.phase, Phase::Voting { .. }) {
            self.await_clients(now, now.since(self.sent_at), request_queue);
        }
    }

    /// Records that the engine has committed a log entry. `latency` is the time that this took.
    pub(crate) fn voted(&mut self, now: Instant, latency: Duration, request_queue: &RequestQueue) {
        self.pace.voted(now, latency);
        if matches!(self.phase, Phase::Voting { .. }) {
            self.await_clients(now, latency, request_queue);
        }
    }

    /// Decides how long to delay the next log entry, so that the clients of the last entry can send their
    /// next requests. `latency` is the time that the last entry took.
    fn await_clients(&mut self, now: Instant, latency: Duration, request_queue: &RequestQueue) {
        self.latency = latency;
        self.overlap_score = self.overlap_score.saturating_sub(1);
        if self.may_overlap() && self.pace.has_vote_in_flight() {
            // While several log entries are in flight, `Pace` decides when the next one is proposed,
            // regardless of when the earlier ones commit.
            if self.should_send_early(now, request_queue) {
                self.early_send_at = Some(now);
            }
            return;
        }

        let waiting = request_queue.count_and_wake_at(1);
        // Assume that each request, whether just committed or still waiting, has a client of its own.
        let clients = self.sent_count.saturating_add(waiting);
        // Wait for only seven eighths of the clients, because some may be slow or may send nothing more.
        let wanted = (clients - clients / 8).min(self.full_count);
        let is_worth_waiting = waiting < wanted && clients > 1;
        let should_wait = is_worth_waiting && self.waits_to_skip == 0;
        self.phase = if should_wait {
            // More requests may have arrived since the last count.
            if request_queue.count_and_wake_at(wanted) < wanted {
                Phase::AwaitingClients { wanted, until: now + self.client_timeout(waiting) }
            } else {
                Phase::Due
            }
        } else if waiting > 0 {
            Phase::Due
        } else {
            Phase::Idle
        };
        self.waits_to_skip = self.waits_to_skip.saturating_sub(1);
    }

    /// How long to wait for the clients of the last log entry, if `waiting` requests are queued already.
    fn client_timeout(&self, waiting: usize) -> Duration {
        // If few requests are waiting, most clients had a request in the last log entry, and send the next
        // one only after they get the answer. Wait for as long as that entry took. Otherwise, requests arrive
        // independently of the answers, and five eighths of that time is enough.
        let timeout = if waiting <= self.sent_count / 4 { self.latency } else { self.latency * 5 / 8 };
        let timeout = timeout.min(MAX_CLIENT_WAIT);
        if self.may_overlap() { timeout.min(self.pace.interval()) } else { timeout }
    }

    /// Returns the time at which the event loop must wake up to check the buffered requests.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::Idle => None,
            // A time in the past means at once.
            Phase::Due => Some(Instant(0)),
            Phase::Voting { until } => Some(self.early_send_at.map_or(until, |at| at.min(until))),
            Phase::AwaitingClients { until, .. } => Some(until),
        }
    }
}

#[cfg(all(test, not(rsl_loom)))]
mod tests;
