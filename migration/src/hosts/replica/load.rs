//! Tracks requests in flight and their waiters, and submits the batches of `replicate` and
//! `replicate-random`.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rsl_core::replica::{Cookie, Grouping, Refused, Replica};

/// The state that a fast read has seen.
#[derive(Debug)]
pub(super) struct ReadState {
    pub(super) seq: u64,
    pub(super) count: u64,
    pub(super) hash: u64,
}

pub(super) type ReadResult = Result<ReadState, Refused>;

/// Bits of a cookie that number a request within its batch.
const INDEX_BITS: u32 = 32;

/// The number of the batch or read to which a cookie belongs.
const fn waiter_number(cookie: Cookie) -> u64 {
    cookie.0 >> INDEX_BITS
}

/// Maps cookies to the commands that wait for them. A cookie's upper half numbers the batch or
/// read, starting at 1, and its lower half numbers the request. It is therefore never 0.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    last_number: AtomicU64,
    batches: Mutex<HashMap<u64, Arc<Batch>>>,
    reads: Mutex<HashMap<u64, Sender<ReadResult>>>,
}

impl Waiters {
    fn allocate_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Records that these requests were executed, in this order, in decree `seq`.
    pub(super) fn executed(&self, cookies: &[Cookie], seq: u64) {
        for of_one_batch in cookies.chunk_by(|a, b| waiter_number(*a) == waiter_number(*b)) {
            if let Some(batch) = self.batch(of_one_batch[0]) {
                batch.executed(of_one_batch, seq);
            }
        }
    }

    /// Records that a request or a fast read was aborted.
    pub(super) fn aborted(&self, cookie: Cookie, why: Refused) {
        match self.batch(cookie) {
            Some(batch) => batch.aborted(why),
            None => self.read(cookie, Err(why)),
        }
    }

    /// Delivers the result of a fast read to its waiter.
    pub(super) fn read(&self, cookie: Cookie, result: ReadResult) {
        if let Some(waiter) = self.reads.lock().remove(&waiter_number(cookie)) {
            // The waiter may have given up.
            let _ = waiter.send(result);
        }
    }

    /// Allocates a cookie for a fast read whose result goes to `waiter`.
    pub(super) fn add_read(&self, waiter: Sender<ReadResult>) -> Cookie {
        let number = self.allocate_number();
        self.reads.lock().insert(number, waiter);
        Cookie(number << INDEX_BITS)
    }

    /// Forgets a read that was refused or timed out.
    pub(super) fn forget_read(&self, cookie: Cookie) {
        self.reads.lock().remove(&waiter_number(cookie));
    }

    fn batch(&self, cookie: Cookie) -> Option<Arc<Batch>> {
        self.batches.lock().get(&waiter_number(cookie)).cloned()
    }
}

/// Requests that one command submitted.
#[derive(Debug)]
struct Batch {
    state: Mutex<BatchState>,
    changed: Condvar,
}

#[derive(Debug)]
struct BatchState {
    /// When each request was submitted or, in an open loop, was due.
    starts: Vec<Instant>,
    latencies: Latencies,
    aborted: u64,
    last_abort: Option<Refused>,
    last_seq: u64,
}

impl BatchState {
    fn done(&self) -> u64 {
        self.latencies.count() + self.aborted
    }

    fn in_flight(&self) -> u64 {
        self.starts.len() as u64 - self.done()
    }
}

impl Batch {
    fn executed(&self, cookies: &[Cookie], seq: u64) {
        let now = Instant::now();
        let mut state = self.state.lock();
        for cookie in cookies {
            // The lower half of the cookie.
            let index = usize::try_from(cookie.0 & u64::from(u32::MAX)).ok();
            let start = index.and_then(|index| state.starts.get(index).copied());
            state
                .latencies
                .record(start.map_or(Duration::ZERO, |start| now.saturating_duration_since(start)));
        }
        state.last_seq = seq;
        drop(state);
        self.changed.notify_all();
    }

    fn aborted(&self, why: Refused) {
        let mut state = self.state.lock();
        state.aborted += 1;
        state.last_abort = Some(why);
        drop(state);
        self.changed.notify_all();
    }
}

/// A histogram of request latencies in microseconds, with three significant digits.
#[derive(Clone, Debug)]
pub(super) struct Latencies(Histogram<u64>);

impl Latencies {
    /// One hour, which exceeds any request's timeout.
    const HIGHEST: u64 = 3_600_000_000;

    fn new() -> Latencies {
        Latencies(Histogram::new_with_bounds(1, Self::HIGHEST, 3).expect("the bounds are valid"))
    }

    fn record(&mut self, took: Duration) {
        self.0.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }

    /// The latency that this share of the requests did not exceed.
    pub(super) fn percentile(&self, percent: f64) -> u64 {
        self.0.value_at_quantile(percent / 100.0)
    }

    pub(super) fn max(&self) -> u64 {
        self.0.max()
    }
}

/// The result of a batch.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The refusal that ended the submission, if one did.
    pub(super) refused: Option<Refused>,
    pub(super) issued: u64,
    pub(super) executed: u64,
    pub(super) aborted: u64,
    pub(super) last_abort: Option<Refused>,
    pub(super) seq: u64,
    pub(super) took: Duration,
    pub(super) latencies: Latencies,
}

/// How a batch is submitted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) grouping: Grouping,
    /// The maximum number of requests in flight.
    pub(super) window: u64,
    pub(super) timeout: Duration,
    /// Whether to wait until every request is executed or aborted.
    pub(super) wait: bool,
    /// Submit at this fixed rate, without waiting for earlier requests.
    pub(super) rate: Option<Rate>,
}

/// Requests per second of an open loop. Latency is measured from the time at which a request was
/// due, so that a stalled server cannot hide the requests that would have arrived meanwhile.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate(pub(super) u32);

impl Rate {
    fn due_time(self, started: Instant, number: u64) -> Instant {
        let nanos = u128::from(number) * 1_000_000_000 / u128::from(self.0);
        started + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// Submits requests as the plan says and waits for them.
pub(super) fn submit(
    replica: &Replica,
    waiters: &Waiters,
    requests: impl IntoIterator<Item = Bytes>,
    plan: Plan,
) -> Outcome {
    let number = waiters.allocate_number();
    let state = BatchState {
        starts: Vec::new(),
        latencies: Latencies::new(),
        aborted: 0,
        last_abort: None,
        last_seq: 0,
    };
    let batch = Arc::new(Batch { state: Mutex::new(state), changed: Condvar::new() });
    waiters.batches.lock().insert(number, Arc::clone(&batch));

    let started = Instant::now();
    let deadline = started + plan.timeout;
    let mut refused = None;
    // Window slots that are reserved but not used yet.
    let mut reserved = 0..0;
    for (request_number, request) in (0..).zip(requests) {
        let due_time = plan.rate.map(|rate| rate.due_time(started, request_number));
        if let Some(wait) = due_time.and_then(|due_time| due_time.checked_duration_since(Instant::now())) {
            std::thread::sleep(wait);
        }
        let submitted = batch.next_slot(&mut reserved, plan.window, due_time, deadline).and_then(|index| {
            submit_one(replica, request, Cookie(number << INDEX_BITS | index), plan.grouping, deadline)
        });
        if let Err(why) = submitted {
            refused = Some(why);
            break;
        }
        // The first reserved slot is used now.
        reserved.start += 1;
    }

    let mut state = batch.state.lock();
    // Give back the slots that were reserved but not used.
    let unused = usize::try_from(reserved.end - reserved.start).unwrap_or_default();
    let issued = state.starts.len() - unused;
    state.starts.truncate(issued);
    if plan.wait {
        batch.wait(&mut state, deadline, |state| state.in_flight() == 0);
    }
    // Results that arrive after this point are ignored.
    waiters.batches.lock().remove(&number);
    let latencies = std::mem::replace(&mut state.latencies, Latencies::new());
    Outcome {
        refused,
        issued: state.starts.len() as u64,
        executed: latencies.count(),
        aborted: state.aborted,
        last_abort: state.last_abort,
        seq: state.last_seq,
        took: started.elapsed(),
        latencies,
    }
}

/// Submits one request, retrying until `deadline` while the queue is full.
fn submit_one(
    replica: &Replica,
    request: Bytes,
    cookie: Cookie,
    grouping: Grouping,
    deadline: Instant,
) -> Result<(), Refused> {
    loop {
        match replica.replicate(request.clone(), cookie, grouping) {
            Err(Refused::QueueFull) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(1));
            }
            result => return result,
        }
    }
}

impl Batch {
    /// Returns the number of the next request, the first of `reserved`. If that is empty, waits
    /// for room in the window and reserves several slots, because executions also complete in
    /// groups. An open loop reserves one slot, whose latency counts from `due_time`.
    fn next_slot(
        &self,
        reserved: &mut Range<u64>,
        window: u64,
        due_time: Option<Instant>,
        deadline: Instant,
    ) -> Result<u64, Refused> {
        const MAX_RESERVED: u64 = 64;
        if reserved.is_empty() {
            let mut state = self.state.lock();
            if !self.wait(&mut state, deadline, |state| state.in_flight() < window) {
                return Err(Refused::QueueFull);
            }
            let count = if due_time.is_some() { 1 } else { MAX_RESERVED.min(window - state.in_flight()) };
            let first = state.starts.len() as u64;
            let start = due_time.unwrap_or_else(Instant::now);
            state.starts.extend((0..count).map(|_| start));
            *reserved = first..first + count;
        }
        Ok(reserved.start)
    }

    /// Waits for a condition. Returns false on timeout.
    fn wait(
        &self,
        state: &mut MutexGuard<'_, BatchState>,
        deadline: Instant,
        condition: impl Fn(&BatchState) -> bool,
    ) -> bool {
        while !condition(state) {
            if self.changed.wait_until(state, deadline).timed_out() {
                return condition(state);
            }
        }
        true
    }
}

/// The random requests of `replicate-random`: xorshift64 (13, 7, 17), each step one little-endian word.
#[derive(Clone, Copy, Debug)]
pub(super) struct Random(u64);

impl Default for Random {
    fn default() -> Random {
        Random(88_172_645_463_325_252)
    }
}

impl Random {
    /// Starts at a seed, with its lowest bit set.
    pub(super) const fn seeded(seed: u64) -> Random {
        Random(seed | 1)
    }

    const fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// Generates a request, discarding the unused bytes of the last word. A leading 0 byte becomes
    /// 1, so that the state machine does not treat the request as a command.
    pub(super) fn request(&mut self, size: usize) -> Bytes {
        let mut bytes = Vec::with_capacity(size + 8);
        while bytes.len() < size {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(size);
        if bytes.first() == Some(&0) {
            bytes[0] = 1;
        }
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes come from a legacy host with seeds 777 and 1001.
    #[test]
    fn random_requests_are_those_of_the_legacy_host() {
        let mut random = Random::seeded(777);
        assert_eq!(hex::encode(&random.request(50)[..16]), "4fe1ffc2c30000004dad315c3a45c290");
        assert_eq!(hex::encode(&random.request(50)[..16]), "8899402965ac19e1bb7a735555638393");
        let mut random = Random::seeded(1001);
        assert_eq!(hex::encode(&random.request(20_000)[..16]), "aed921b3fb0000009d313ed47a26fa90");
        assert_eq!(random.request(3).len(), 3);
        assert_eq!(Random::default().request(8)[..], 8_748_534_153_485_358_512_u64.to_le_bytes());
    }

    #[test]
    fn percentiles_are_those_of_the_recorded_latencies() {
        let mut latencies = Latencies::new();
        assert_eq!((latencies.percentile(50.0), latencies.max(), latencies.count()), (0, 0, 0));
        for took in (1..=1000).map(Duration::from_micros) {
            latencies.record(took);
        }
        let percentiles = [50.0, 99.0, 100.0].map(|percent| latencies.percentile(percent));
        assert_eq!(percentiles, [500, 990, 1000]);
        // 99.9 / 100.0 is a little more than 0.999.
        assert!((999..=1000).contains(&latencies.percentile(99.9)));
        assert_eq!((latencies.max(), latencies.count()), (1000, 1000));
    }

    /// A request of an open loop is due at its time, however late the ones before it were.
    #[test]
    fn an_open_loop_has_a_timetable() {
        let now = Instant::now();
        let due_time = |number| Rate(40_000).due_time(now, number) - now;
        assert_eq!(due_time(0), Duration::ZERO);
        assert_eq!(due_time(1), Duration::from_micros(25));
        assert_eq!(due_time(4_000_000), Duration::from_secs(100));
    }
}
