//! The queue that passes requests from the application's threads to the event loop. Its lock is held only
//! briefly.

mod invariants;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
#[cfg(not(all(test, rsl_loom)))]
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
#[cfg(all(test, rsl_loom))]
use loom::sync::atomic::{AtomicBool, AtomicU64};
#[cfg(not(all(test, rsl_loom)))]
use parking_lot::Mutex;

#[cfg(all(test, rsl_loom))]
use self::explored::Mutex;

use super::Early;
use super::result::{Cookie, Refused};
use crate::engine::{ChangeToken, Command, Request, RequestToken, Write};
use crate::types::{Instant, MemberSet, ProtocolVersion};
use crate::wire::member_set_size;

/// The assumed memory overhead of a queued request, in bytes. Counting it keeps very many tiny requests
/// within the queue limit.
const OVERHEAD: u64 = 64;
/// The maximum number of requests for which an empty queue preallocates space.
const MAX_RESERVED: usize = 1024;
/// The size of a log entry without its cookie and request: the header, the cookie length, two flags and the
/// request length. This is the size in protocol version 6, where it is largest.
const ENVELOPE: u64 = ProtocolVersion::V6.base_size() as u64 + 4 + 2 + 4;

/// How a request is grouped into decrees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Grouping {
    /// The request may share a log entry with other requests [API-68].
    #[default]
    Batched,
    /// The request gets its own log entry.
    Exclusive,
    /// The request gets its own log entry. Afterwards this primary accepts no more requests [API-74].
    LastDecree,
}

/// Accepts requests while the replica is primary [PROTO-97].
///
/// Invariant: `waiting` contains only accepted requests, and whoever removes one passes it to the engine or
/// to the execution thread. Therefore each accepted request ends in one execution or one abort [PROTO-100].
#[derive(Debug)]
pub struct RequestQueue {
    state: Mutex<State>,
    /// A copy of `State::open` for getters without the lock.
    is_open: AtomicBool,
    /// Whether the loop wants to be woken for the waiting requests.
    is_due: AtomicBool,
    /// The bytes of requests that are accepted, but neither executed nor aborted.
    queued: AtomicU64,
    queue_limit: u64,
    max_vote_len: u64,
    stopwatch: Option<Box<dyn Stopwatch>>,
}

/// Measures how long requests wait. The result is used only for statistics.
pub trait Stopwatch: std::fmt::Debug + Send + Sync {
    /// The time of the replica's clock.
    fn now(&self) -> Instant;
}

#[derive(Debug, Default)]
struct State {
    open: bool,
    /// A request with `Grouping::LastDecree` was accepted.
    draining: bool,
    stopped: bool,
    /// The length of the primary cookie, which every log entry carries.
    cookie_len: u64,
    /// The maximum length of a log entry that all members accept.
    limit: u64,
    /// The queued commands for the engine, in order of submission. Client requests that were submitted after
    /// the last of these commands are in `requests`.
    waiting: Vec<Command>,
    requests: Vec<Request>,
    writes: Writes,
    /// The submission time of the oldest request that only a primary accepts.
    since: Option<Instant>,
    /// A submitter wakes the event loop when `requests` and `writes` together hold this many items.
    wanted: usize,
}

/// The writes of a `Replicated`, and the requests that a ported service forwards, in order of submission.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    pub(crate) writes: Vec<Write>,
    /// The indexes of each call that was too early.
    pub(crate) early: Vec<(Range<usize>, Arc<Early>)>,
}

impl Writes {
    /// Marks the last `count` writes.
    #[inline]
    fn mark(&mut self, count: usize, early: Option<Arc<Early>>) {
        if let Some(early) = early
            && count > 0
        {
            self.early.push((self.writes.len() - count..self.writes.len(), early));
        }
    }

    fn take(&mut self) -> Writes {
        Writes { writes: take_and_reserve(&mut self.writes), early: std::mem::take(&mut self.early) }
    }
}

/// The commands that the event loop takes from the queue in one iteration.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    pub(crate) commands: Vec<Command>,
    pub(crate) writes: Writes,
    /// The submission time of the first request that only a primary accepts.
    pub(crate) since: Option<Instant>,
}

/// Takes the contents of `batch`, and preallocates a buffer of similar size, so that submitters need not
/// reallocate while they hold the lock.
fn take_and_reserve<T>(batch: &mut Vec<T>) -> Vec<T> {
    if batch.is_empty() {
        return Vec::new();
    }
    std::mem::replace(batch, Vec::with_capacity(batch.len().min(MAX_RESERVED).next_power_of_two()))
}

impl State {
    fn count(&self) -> usize {
        self.requests.len() + self.writes.writes.len()
    }

    /// Removes all waiting commands and returns them in order.
    fn take(&mut self) -> Vec<Command> {
        self.since = None;
        let mut commands = std::mem::take(&mut self.waiting);
        if !self.requests.is_empty() {
            commands.push(Command::Replicate(take_and_reserve(&mut self.requests)));
        }
        commands
    }

    /// Queues an engine command behind all requests that have been submitted so far.
    fn add(&mut self, command: Command) {
        self.waiting = self.take();
        self.waiting.push(command);
    }

    /// Whether a request is accepted. "Not primary" has priority over "shutting down".
    fn check(&self) -> Result<(), Refused> {
        if !self.open {
            return Err(Refused::NotPrimary);
        }
        if self.draining || self.stopped {
            return Err(Refused::ShuttingDown);
        }
        Ok(())
    }
}

impl RequestQueue {
    /// A closed queue that holds up to `queue_limit` bytes.
    #[must_use]
    pub fn new(queue_limit: u64, max_vote_len: u64) -> RequestQueue {
        RequestQueue {
            state: Mutex::new(State { limit: max_vote_len, ..State::default() }),
            is_open: AtomicBool::new(false),
            is_due: AtomicBool::new(false),
            queued: AtomicU64::new(0),
            queue_limit,
            max_vote_len,
            stopwatch: None,
        }
    }

    /// Adds a stopwatch that records when requests arrive.
    #[must_use]
    pub fn timed_by(self, stopwatch: impl Stopwatch + 'static) -> RequestQueue {
        RequestQueue { stopwatch: Some(Box::new(stopwatch)), ..self }
    }

    /// The number of bytes that a request of `len` bytes counts against the queue limit.
    #[must_use]
    pub const fn size_of(len: u64) -> u64 {
        len + OVERHEAD
    }

    /// Whether a request of `len` bytes would be accepted now.
    pub fn admits(&self, len: u64) -> Result<(), Refused> {
        self.check(&self.state.lock(), len)
    }

    fn check(&self, state: &State, len: u64) -> Result<(), Refused> {
        if len == 0 || !self.fits(state, len) {
            return Err(Refused::InvalidParameter);
        }
        state.check()?;
        self.check_space(len)
    }

    /// Applies the queue limit. An empty queue accepts even a request that exceeds it.
    fn check_space(&self, len: u64) -> Result<(), Refused> {
        let queued = self.queued.load(Ordering::Relaxed);
        if queued > 0 && queued + len + OVERHEAD > self.queue_limit {
            return Err(Refused::QueueFull);
        }
        Ok(())
    }

    /// Whether a log entry with `len` bytes of content fits in a message [HARD-558].
    const fn fits(&self, state: &State, len: u64) -> bool {
        len + ENVELOPE + state.cookie_len <= state.limit
    }

    /// This replica's own upper bound for the length of a request. The other members may have lower limits.
    pub const fn longest_request(&self) -> u64 {
        self.max_vote_len
    }

    /// Sets the maximum length of a log entry that all members accept, and returns the previous limit.
    pub(crate) fn set_limit(&self, limit: u64) -> u64 {
        std::mem::replace(&mut self.state.lock().limit, limit)
    }

    /// Accepts a request, or returns the reason for refusing it [API-108].
    pub fn submit(&self, payload: Bytes, cookie: Cookie, grouping: Grouping) -> Result<(), Refused> {
        let len = payload.len() as u64;
        let mut state = self.state.lock();
        self.check(&state, len)?;
        state.requests.try_reserve(1).map_err(|_| Refused::QueueFull)?;
        self.queued.fetch_add(len + OVERHEAD, Ordering::Relaxed);
        state.draining = grouping == Grouping::LastDecree;
        self.start_stopwatch(&mut state);
        state.requests.push(Request {
            payload,
            token: RequestToken(cookie.0),
            exclusive: grouping != Grouping::Batched,
            last_decree: grouping == Grouping::LastDecree,
        });
        self.note_arrival(&state);
        Ok(())
    }

    /// Accepts a write. One with a deadline needs no primary.
    pub(crate) fn write(&self, write: Write, early: Option<Arc<Early>>) -> Result<(), Refused> {
        let len = write.payload.len() as u64;
        let mut state = self.state.lock();
        if write.until.is_some() {
            self.check_forward(&state, len)?;
        } else {
            self.check(&state, len)?;
            self.start_stopwatch(&mut state);
        }
        state.writes.writes.try_reserve(1).map_err(|_| Refused::QueueFull)?;
        self.queued.fetch_add(len + OVERHEAD, Ordering::Relaxed);
        state.writes.writes.push(write);
        state.writes.mark(1, early);
        self.note_arrival(&state);
        Ok(())
    }

    /// Accepts all of these writes for this primary, or none. The queue limit treats them as one.
    pub fn write_all(
        &self,
        requests: Vec<(Bytes, Cookie)>,
        early: Option<Arc<Early>>,
    ) -> Result<(), Refused> {
        let count = requests.len();
        let lens = || requests.iter().map(|(payload, _)| payload.len() as u64);
        let size = lens().map(|len| len + OVERHEAD).sum::<u64>();
        let mut state = self.state.lock();
        if lens().any(|len| len == 0 || !self.fits(&state, len)) {
            return Err(Refused::InvalidParameter);
        }
        state.check()?;
        self.check_space(size.saturating_sub(OVERHEAD))?;
        state.writes.writes.try_reserve(count).map_err(|_| Refused::QueueFull)?;
        self.queued.fetch_add(size, Ordering::Relaxed);
        self.start_stopwatch(&mut state);
        let write = |(payload, Cookie(token))| Write { payload, token: RequestToken(token), until: None };
        state.writes.writes.extend(requests.into_iter().map(write));
        state.writes.mark(count, early);
        self.note_arrival(&state);
        Ok(())
    }

    #[inline]
    fn start_stopwatch(&self, state: &mut State) {
        if state.since.is_none() {
            state.since = self.stopwatch.as_ref().map(|stopwatch| stopwatch.now());
        }
    }

    fn note_arrival(&self, state: &State) {
        if state.count() >= state.wanted {
            self.is_due.store(true, Ordering::Release);
        }
    }

    /// Whether a request of `len` bytes would be accepted for forwarding now.
    pub fn admits_forward(&self, len: u64) -> Result<(), Refused> {
        self.check_forward(&self.state.lock(), len)
    }

    fn check_forward(&self, state: &State, len: u64) -> Result<(), Refused> {
        if len == 0 || !self.fits(state, len) {
            return Err(Refused::InvalidParameter);
        } else if state.draining || state.stopped {
            return Err(Refused::ShuttingDown);
        }
        self.check_space(len)
    }

    pub(crate) fn take_writes(&self) -> Vec<Write> {
        self.state.lock().writes.take().writes
    }

    /// Accepts a valid configuration change [PROTO-101] [API-90].
    pub(crate) fn change(
        &self,
        members: Arc<MemberSet>,
        version: ProtocolVersion,
        cookie: Cookie,
    ) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if !self.fits(&state, member_set_size(&members, version)) {
            return Err(Refused::InvalidParameter);
        }
        state.check()?;
        state.add(Command::ChangeConfiguration { members, token: ChangeToken(cookie.0) });
        Ok(())
    }

    /// Accepts a request to relinquish leadership. It is queued behind the requests that were submitted
    /// earlier. Returns false if the replica is not primary.
    pub fn relinquish(&self) -> bool {
        let mut state = self.state.lock();
        if state.open {
            state.add(Command::RelinquishPrimary);
        }
        state.open
    }

    /// Returns everything accepted since the last call, in order.
    pub(crate) fn take(&self) -> Taken {
        let mut state = self.state.lock();
        Taken { since: state.since, commands: state.take(), writes: state.writes.take() }
    }

    /// Makes submitters wake the event loop once `wanted` requests are queued, and returns the number queued
    /// now. If the result is at least `wanted`, the loop must process the queue at once. Returns `usize::MAX`
    /// if the requests must not be delayed, because the queue is draining or an engine command is waiting.
    pub(crate) fn count_and_wake_at(&self, wanted: usize) -> usize {
        let mut state = self.state.lock();
        state.wanted = wanted;
        self.is_due.store(false, Ordering::Release);
        if state.draining || !state.waiting.is_empty() { usize::MAX } else { state.count() }
    }

    /// Whether a submitter must wake the loop.
    pub fn is_due(&self) -> bool {
        self.is_due.load(Ordering::Acquire)
    }

    /// Accepts requests from this point on. The loop calls this when the replica is promoted [PROTO-128].
    pub(crate) fn open(&self) {
        let mut state = self.state.lock();
        if !state.stopped {
            state.open = true;
            self.is_open.store(true, Ordering::Release);
        }
    }

    /// Refuses requests from this point on. The loop calls this before it aborts the requests of a demoted
    /// primary. Returns the commands that did not reach the engine [API-80].
    pub(crate) fn close(&self) -> Vec<Command> {
        let mut state = self.state.lock();
        state.open = false;
        self.is_open.store(false, Ordering::Release);
        self.queued.store(0, Ordering::Relaxed);
        state.take()
    }

    /// Refuses requests from this point on, because the replica shuts down. Returns the commands that did not
    /// reach the engine.
    pub(crate) fn shut_down(&self) -> Vec<Command> {
        let mut state = self.state.lock();
        state.stopped = true;
        state.take()
    }

    /// Marks the replica as ended: it never becomes primary again.
    pub fn ended(&self) {
        self.state.lock().open = false;
        self.is_open.store(false, Ordering::Release);
    }

    /// Whether the queue is open. It opens when the replica becomes primary, possibly before the application
    /// has been notified of that.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Whether the queue refuses further requests because it has accepted a request with
    /// `Grouping::LastDecree`, or because the replica is shutting down.
    pub fn is_draining(&self) -> bool {
        let state = self.state.lock();
        state.draining || state.stopped
    }

    /// Sets the length of the primary cookie that all further log entries carry. The cookie reduces the space
    /// for requests.
    pub fn set_cookie_len(&self, len: u64) {
        self.state.lock().cookie_len = len;
    }

    /// The longest primary cookie that leaves space for a request in a log entry [HARD-522].
    pub const fn max_cookie_len(&self) -> u64 {
        self.max_vote_len - ENVELOPE - 1
    }

    /// The number of requests that the loop has not taken yet.
    pub fn waiting(&self) -> u64 {
        self.state.lock().count() as u64
    }

    /// The bytes of requests that are accepted, but neither executed nor aborted.
    pub fn queued(&self) -> u64 {
        self.queued.load(Ordering::Relaxed)
    }

    /// Subtracts `count` finished requests with `len` bytes of payload from the queue size. A demotion resets
    /// that size. Subtracting requests from before the demotion can therefore briefly make the size too low.
    pub(crate) fn release(&self, count: u64, len: u64) {
        let less = |queued: u64| Some(queued.saturating_sub(len + count * OVERHEAD));
        let _ = self.queued.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }
}

#[cfg(all(test, rsl_loom))]
mod explored;

#[cfg(all(test, not(rsl_loom)))]
mod tests {
    use super::*;

    const LIMIT: u64 = 10_000;

    fn queue() -> RequestQueue {
        RequestQueue::new(LIMIT, 4096)
    }

    /// The waiting commands: requests with their grouping, and configuration changes.
    fn waiting(commands: Vec<Command>) -> Vec<(u64, bool, bool)> {
        let describe = |command| match command {
            Command::Replicate(requests) => {
                requests.into_iter().map(|r| (r.token.0, r.exclusive, r.last_decree)).collect()
            }
            Command::ChangeConfiguration { token, .. } => vec![(token.0, true, false)],
            Command::RelinquishPrimary => vec![(0, false, false)],
            other => panic!("unexpected {other:?}"),
        };
        commands.into_iter().flat_map(describe).collect()
    }

    fn submit(queue: &RequestQueue, payload: &'static [u8], grouping: Grouping) -> Result<(), Refused> {
        queue.submit(Bytes::from_static(payload), Cookie(7), grouping)
    }

    /// The results while not primary, primary, draining, demoted, and shut
    /// down [API-108] [API-80] [PROTO-97].
    #[test]
    fn each_state_has_its_answer() {
        let queue = queue();
        let batched = || submit(&queue, b"x", Grouping::Batched);
        assert_eq!(batched(), Err(Refused::NotPrimary));
        queue.open();
        assert_eq!(batched(), Ok(()));
        // The last decree closes the request queue [API-74] [PROTO-99].
        assert_eq!(submit(&queue, b"last", Grouping::LastDecree), Ok(()));
        assert_eq!(batched(), Err(Refused::ShuttingDown));
        assert!(queue.is_draining());
        assert_eq!(waiting(queue.take().commands), [(7, false, false), (7, true, true)]);
        queue.close();
        assert_eq!(batched(), Err(Refused::NotPrimary));

        let other = RequestQueue::new(LIMIT, 4096);
        other.open();
        other.shut_down();
        assert_eq!(submit(&other, b"x", Grouping::Batched), Err(Refused::ShuttingDown));
        other.ended();
        assert_eq!(submit(&other, b"x", Grouping::Batched), Err(Refused::NotPrimary));
    }

    /// Closing returns what was accepted but not taken. After the end, nothing can be opened again [API-105].
    #[test]
    fn closing_returns_what_nobody_took() {
        let queue = queue();
        queue.open();
        assert_eq!(submit(&queue, b"x", Grouping::Batched), Ok(()));
        assert_eq!(queue.close().len(), 1);
        assert!(!queue.is_open() && queue.take().commands.is_empty());
        queue.shut_down();
        queue.open();
        assert!(!queue.is_open());
    }

    /// A configuration change keeps its place among the requests [PROTO-101] [API-90] [API-67].
    #[test]
    fn a_change_keeps_its_place() {
        let queue = queue();
        let change = |cookie| queue.change(Arc::default(), ProtocolVersion::V6, Cookie(cookie));
        assert_eq!(change(1), Err(Refused::NotPrimary));
        queue.open();
        assert_eq!(submit(&queue, b"x", Grouping::Batched), Ok(()));
        assert_eq!(change(1), Ok(()));
        assert_eq!(submit(&queue, b"y", Grouping::Batched), Ok(()));
        assert!(queue.relinquish());
        assert_eq!(submit(&queue, b"z", Grouping::LastDecree), Ok(()));
        assert_eq!(change(2), Err(Refused::ShuttingDown));
        let order =
            [(7, false, false), (1, true, false), (7, false, false), (0, false, false), (7, true, true)];
        assert_eq!(waiting(queue.take().commands), order);
        assert!(queue.take().commands.is_empty());
        queue.close();
        assert!(!queue.relinquish());
    }

    /// Empty requests, and requests whose vote would not fit a
    /// promise [HARD-3] [HARD-555] [HARD-558] [HARD-560].
    #[test]
    fn unusable_requests_are_refused() {
        let queue = queue();
        let of = |len: usize| queue.submit(Bytes::from(vec![1; len]), Cookie::NONE, Grouping::Batched);
        // The parameter is checked first in every state.
        assert_eq!(of(0), Err(Refused::InvalidParameter));
        queue.open();
        let room = usize::try_from(4096 - ENVELOPE).unwrap();
        assert_eq!(of(0), Err(Refused::InvalidParameter));
        assert_eq!(of(room + 1), Err(Refused::InvalidParameter));
        assert_eq!(of(room), Ok(()));
        queue.set_cookie_len(1);
        assert_eq!(of(room), Err(Refused::InvalidParameter));
        assert_eq!(queue.admits(room as u64), Err(Refused::InvalidParameter));
        assert_eq!(queue.admits(room as u64 - 1), Ok(()));
        assert_eq!(queue.max_cookie_len(), room as u64 - 1);
    }

    /// A member set travels in a vote, so it has the limit of a request [HARD-558].
    #[test]
    fn a_change_above_the_message_limit_is_refused() {
        let queue = queue();
        queue.open();
        let change = |len| {
            let members = MemberSet { cookie: vec![0; len].into(), ..MemberSet::default() };
            queue.change(Arc::new(members), ProtocolVersion::V6, Cookie(1))
        };
        assert_eq!(change(3000), Ok(()));
        assert_eq!(change(4096), Err(Refused::InvalidParameter));
    }

    /// The queued bytes are limited, with a separate result code [DEC-16]. Executed requests free space
    /// [HARD-315].
    #[test]
    fn a_full_queue_pushes_back() {
        let queue = queue();
        queue.open();
        let of = |len: usize| queue.submit(Bytes::from(vec![1; len]), Cookie::NONE, Grouping::Batched);
        let mut accepted = 0;
        while of(900) == Ok(()) {
            accepted += 1;
        }
        assert_eq!(of(900), Err(Refused::QueueFull));
        assert_eq!(accepted, LIMIT / (900 + OVERHEAD));
        queue.release(1, 900);
        assert_eq!(of(900), Ok(()));
        assert_eq!(of(900), Err(Refused::QueueFull));
        queue.close();
        queue.open();
        assert_eq!(of(900), Ok(()));
    }
}
