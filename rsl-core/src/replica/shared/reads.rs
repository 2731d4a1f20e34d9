//! Reads of the local state [PROTO-179..183]. Each read needs the state to have reached a certain decree. For
//! a fast read, the caller supplies that decree. For a consistent read, the engine determines it.
//!
//! The engine's answer is the *read index*. A consistent read therefore waits twice: for its read index, and
//! then for the execution of that decree. A fast read waits only for the execution. The reader threads run
//! the reads that are ready, and abort as *stale* those whose deadline passes.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::engine::ReadToken;
use crate::node::{CallbackLock, Cookie, Progress, Refused};
use crate::settings::{ByteSize, Config};
use crate::threads::{Next, Signal};
use crate::types::Decree;

/// The bytes that each queued read is charged in addition to its payload. With this overhead, the queue's
/// size limit also bounds the number of tiny reads.
const READ_OVERHEAD: u64 = 128;

/// The decree that a consistent read needs until the engine has determined it. No state reaches this decree.
const UNKNOWN_READ_INDEX: Decree = Decree(u64::MAX);

/// How a read is answered when the state is new enough, or when the read times out.
pub(crate) enum ReadCompletion {
    /// The read is answered by calling the application's callback with this payload and cookie.
    Callback { payload: Bytes, cookie: Cookie },
    /// A function to call with the result. It must return quickly, because any thread of the replica may call
    /// it.
    Call(Box<dyn FnOnce(Result<(), Refused>) + Send>),
    /// Gets a message as soon as the read index is committed here, however far the application lags.
    Index(mpsc::Sender<()>),
}

impl ReadCompletion {
    fn payload_len(&self) -> usize {
        match self {
            ReadCompletion::Callback { payload, .. } => payload.len(),
            ReadCompletion::Call(_) | ReadCompletion::Index(_) => 0,
        }
    }
}

impl fmt::Debug for ReadCompletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadCompletion")
    }
}

/// A read request that the replica has accepted but not yet run.
#[derive(Debug)]
struct Read {
    /// The decree whose state the read needs, or [`UNKNOWN_READ_INDEX`].
    needed: Decree,
    /// Whether the read must wait until its decree is completely executed. A fast read may run as soon as
    /// that execution has begun.
    needs_complete_decree: bool,
    completion: ReadCompletion,
    deadline: Instant,
}

#[derive(Debug, Default)]
struct Queue {
    /// Reads that can run, in the order in which they became ready.
    ready: VecDeque<Read>,
    /// Fast reads that wait until execution reaches the decree that they need, keyed by (decree, read
    /// number).
    fast: BTreeMap<(Decree, u64), Read>,
    /// Consistent reads that wait until their decree is completely executed.
    consistent: BTreeMap<(Decree, u64), Read>,
    /// Consistent reads whose required decree is not known yet, keyed by read number.
    awaiting_read_index: BTreeMap<u64, Read>,
    /// An index of the reads in `fast`, `awaiting_read_index` and `consistent`. It maps (deadline, read
    /// number) to the decree that the read needs.
    deadlines: BTreeMap<(Instant, u64), Decree>,
    /// The size of all reads in the queue.
    bytes: u64,
    /// The number of the newest read.
    last_number: u64,
    /// When a waiting reader thread next wakes to check for expired reads.
    wakes_at: Option<Instant>,
    closed: bool,
}

impl Queue {
    /// The earliest deadline of the waiting reads.
    fn deadline(&self) -> Option<Instant> {
        self.deadlines.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Removes and returns a read whose deadline has passed.
    fn take_expired(&mut self) -> Option<Read> {
        let earliest = self.deadlines.first_entry()?;
        let (deadline, number) = *earliest.key();
        if deadline > Instant::now() {
            return None;
        }
        let needed = earliest.remove();
        self.fast
            .remove(&(needed, number))
            .or_else(|| self.consistent.remove(&(needed, number)))
            .or_else(|| self.awaiting_read_index.remove(&number))
    }

    /// Removes the deadline of a read that is no longer waiting, and returns the read.
    fn stop_waiting(&mut self, entry: ((Decree, u64), Read)) -> Read {
        let ((_, number), read) = entry;
        self.deadlines.remove(&(read.deadline, number));
        read
    }

    /// Subtracts the size of a removed read from the queue's byte count.
    fn release_space(&mut self, read: Read) -> Read {
        self.bytes -= charged_size(read.completion.payload_len());
        read
    }
}

/// Removes the first of `reads`, if the state has `reached` the decree that it needs.
fn pop_reached(reads: &mut BTreeMap<(Decree, u64), Read>, reached: Decree) -> Option<((Decree, u64), Read)> {
    let first = reads.first_entry()?;
    let (needed, _) = *first.key();
    if needed <= reached { Some(first.remove_entry()) } else { None }
}

/// The number of bytes that a read with a payload of `len` bytes counts against the queue limit.
const fn charged_size(len: usize) -> u64 {
    len as u64 + READ_OVERHEAD
}

/// The end of a timeout that begins now. One that the clock cannot represent counts as more than a century.
fn deadline(timeout: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(timeout).unwrap_or(now + Duration::from_secs(u64::from(u32::MAX)))
}

/// The queue of fast reads and the code that the reader threads run.
///
/// Invariant: every accepted read ends in one execution or one abort [API-76].
#[derive(Debug)]
pub(crate) struct FastReads {
    queue: Mutex<Queue>,
    pub(crate) changed: Signal,
    /// The smallest decree that a read waits for; `u64::MAX` means none. The execution thread checks it
    /// without taking the lock.
    lowest_awaited: AtomicU64,
    /// How many decrees a fast read may be ahead of the execution, and still wait.
    max_distance: u64,
    /// The upper limit for `Queue::bytes`. As an exception, an empty queue accepts one read of up to
    /// `max_len` bytes.
    queue_limit: u64,
    max_len: u64,
    progress: Arc<Progress>,
}

impl FastReads {
    pub(crate) fn new(config: &Config, queue_limit: ByteSize, progress: Arc<Progress>) -> FastReads {
        FastReads {
            queue: Mutex::default(),
            changed: Signal::default(),
            lowest_awaited: AtomicU64::new(u64::MAX),
            max_distance: config.fast_read_threshold().into(),
            queue_limit: queue_limit.as_bytes(),
            // A read may exceed the message size limit, as in the legacy library, because it is never sent
            // over the network.
            max_len: queue_limit.as_bytes().max(config.packet_limit()),
            progress,
        }
    }

    /// Refuses a read that is empty or too large, whatever state the replica is in [HARD-312].
    pub(crate) fn check_len(&self, len: usize) -> Result<(), Refused> {
        if (1..=self.max_len).contains(&(len as u64)) { Ok(()) } else { Err(Refused::InvalidParameter) }
    }

    /// Whether a read of `len` bytes that waits for the decree `needed` would be accepted now.
    pub(crate) fn admits(&self, needed: Decree, len: usize, timeout: Duration) -> Result<(), Refused> {
        self.check(&self.queue.lock(), needed, len, timeout).map(drop)
    }

    /// Checks whether a fast read can be accepted. Returns the number of decrees that must still be executed
    /// before the read can run.
    fn check(&self, queue: &Queue, needed: Decree, len: usize, timeout: Duration) -> Result<u64, Refused> {
        self.check_len(len)?;
        if queue.closed {
            return Err(Refused::ShuttingDown);
        }
        let distance = needed.0.saturating_sub(self.progress.executed().0);
        // The legacy library treats the distance as signed. So it accepts a read that is 2^63 or more decrees
        // ahead, and aborts that read at its deadline [HARD-562].
        let is_ahead = distance.cast_signed() > 0;
        let cannot_wait = distance > self.max_distance || timeout.is_zero() || self.progress.is_saving();
        if (is_ahead && cannot_wait) || self.progress.lacks_state() {
            return Err(Refused::FastReadStale);
        }
        self.check_space(queue, len)?;
        Ok(distance)
    }

    const fn check_space(&self, queue: &Queue, len: usize) -> Result<(), Refused> {
        if queue.bytes > 0 && queue.bytes + charged_size(len) > self.queue_limit {
            Err(Refused::QueueFull)
        } else {
            Ok(())
        }
    }

    /// Queues a read of the state after the decree `needed`, or returns the reason for refusing it [API-75].
    pub(crate) fn submit(
        &self,
        needed: Decree,
        payload: Bytes,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let queue = self.queue.lock();
        let distance = self.check(&queue, needed, payload.len(), timeout)?;
        let is_ready = distance == 0;
        self.push(queue, is_ready, needed, ReadCompletion::Callback { payload, cookie }, timeout)
    }

    /// Like [`submit`](Self::submit), for a read that arrives while the state is being restored. The
    /// staleness check is deferred until the reader threads have started.
    pub(crate) fn submit_early(
        &self,
        needed: Decree,
        payload: Bytes,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let queue = self.queue.lock();
        // Every state has reached decree zero, so this does not refuse the read for being ahead.
        self.check(&queue, Decree::ZERO, payload.len(), timeout)?;
        let is_ready = needed == Decree::ZERO;
        self.push(queue, is_ready, needed, ReadCompletion::Callback { payload, cookie }, timeout)
    }

    fn push(
        &self,
        mut queue: MutexGuard<'_, Queue>,
        is_ready: bool,
        needed: Decree,
        completion: ReadCompletion,
        timeout: Duration,
    ) -> Result<(), Refused> {
        queue.ready.try_reserve(1).map_err(|_| Refused::QueueFull)?;
        queue.bytes += charged_size(completion.payload_len());
        let read = Read { needed, needs_complete_decree: false, completion, deadline: deadline(timeout) };
        if is_ready {
            queue.ready.push_back(read);
        } else {
            queue.last_number += 1;
            let number = queue.last_number;
            queue.deadlines.insert((read.deadline, number), needed);
            queue.fast.insert((needed, number), read);
            self.update_lowest_awaited(&queue);
        }
        drop(queue);
        self.changed.notify_one();
        Ok(())
    }

    /// Queues a consistent read. Returns the token by which the engine refers to the read.
    pub(crate) fn submit_consistent(
        &self,
        completion: ReadCompletion,
        timeout: Duration,
    ) -> Result<ReadToken, Refused> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err(Refused::ShuttingDown);
        }
        self.check_space(&queue, completion.payload_len())?;
        queue.bytes += charged_size(completion.payload_len());
        queue.last_number += 1;
        let number = queue.last_number;
        let read = Read {
            needed: UNKNOWN_READ_INDEX,
            needs_complete_decree: true,
            completion,
            deadline: deadline(timeout),
        };
        let has_earliest_deadline = queue.wakes_at.is_none_or(|wakes_at| read.deadline < wakes_at);
        queue.deadlines.insert((read.deadline, number), read.needed);
        queue.awaiting_read_index.insert(number, read);
        drop(queue);
        if has_earliest_deadline {
            // Wake a reader thread, so that it sees the new read's deadline.
            self.changed.notify_one();
        }
        Ok(ReadToken(number))
    }

    /// Sets `decree` as the read index of all pending consistent reads up to number `last`. If the state has
    /// already reached `decree`, the reads that need no application callback are completed here.
    pub(crate) fn set_read_index(&self, ReadToken(last): ReadToken, decree: Decree) {
        let mut calls = Vec::new();
        let mut queue = self.queue.lock();
        while let Some(first) = queue.awaiting_read_index.first_entry()
            && *first.key() <= last
        {
            let (number, mut read) = first.remove_entry();
            read.needed = decree;

            // This kind of read only waits for the read index.
            if let ReadCompletion::Index(asker) = &read.completion {
                // The asker may have stopped waiting.
                let _ = asker.send(());
                queue.deadlines.remove(&(read.deadline, number));
                queue.release_space(read);
                continue;
            }

            if !self.can_run(&read) {
                // The read waits for the execution now. Its deadline must lead to its new place.
                queue.deadlines.insert((read.deadline, number), decree);
                queue.consistent.insert((decree, number), read);
                continue;
            }

            // The read can run. A function is called below, outside the lock. A callback needs a reader.
            queue.deadlines.remove(&(read.deadline, number));
            if let ReadCompletion::Call(call) = read.completion {
                queue.bytes -= charged_size(0);
                calls.push(call);
            } else {
                queue.ready.push_back(read);
            }
        }
        self.update_lowest_awaited(&queue);

        // Wake a reader thread even if the reads are still waiting for their decree. That decree may have
        // been executed just before the call of `update_lowest_awaited`, in which case the execution thread
        // sends no wake-up.
        let has_work_for_readers = !queue.ready.is_empty() || !queue.consistent.is_empty();
        drop(queue);
        if has_work_for_readers {
            self.changed.notify_one();
        }
        for call in calls {
            call(Ok(()));
        }
    }

    /// Whether a read waits for the execution of a decree.
    pub(crate) fn are_waiting(&self) -> bool {
        self.lowest_awaited.load(Ordering::Relaxed) < u64::MAX
    }

    fn can_run(&self, read: &Read) -> bool {
        self.progress.is_readable(read.needed, read.needs_complete_decree)
    }

    /// Reports that `decree` was executed. Wakes the reader threads if a read waits for it [PROTO-181].
    pub(crate) fn executed(&self, decree: Decree) {
        if self.lowest_awaited.load(Ordering::SeqCst) <= decree.0 {
            self.wake();
        }
    }

    /// Wakes the reader threads, because the role has changed or a checkpoint save has started or finished.
    pub(crate) fn wake(&self) {
        // Take the lock, so that no reader is between its check and its wait.
        drop(self.queue.lock());
        self.changed.notify_all();
    }

    /// Refuses further reads. The reader threads end once no queued read is ready to run [PROTO-168].
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
        self.changed.notify_all();
    }

    /// Ends the reads that did not run. Returns the cookies of those that the application must abort. Call
    /// this after the reader threads have ended.
    pub(crate) fn drain(&self) -> Vec<Cookie> {
        let mut queue = self.queue.lock();
        assert!(queue.closed, "reads are drained after closing");
        let Queue { ready, fast, consistent, awaiting_read_index, .. } = std::mem::take(&mut *queue);
        // `take` has reset this flag too.
        queue.closed = true;
        drop(queue);

        // The waiting reads end in the order of their arrival.
        let mut by_number = awaiting_read_index;
        by_number.extend(fast.into_iter().chain(consistent).map(|((_, number), read)| (number, read)));

        let mut cookies = Vec::new();
        for read in ready.into_iter().chain(by_number.into_values()) {
            match read.completion {
                ReadCompletion::Callback { cookie, .. } => cookies.push(cookie),
                ReadCompletion::Call(call) => call(Err(Refused::ShuttingDown)),
                ReadCompletion::Index(_) => {}
            }
        }
        cookies
    }

    /// Runs the loop of a reader thread, which calls `answer` for each read. `answer` gets `None` instead of
    /// the request if the read is stale. If `serialize` is set, reads never overlap with
    /// execution [PROTO-182]. Returns true when the queue is closed. On a shared worker, it returns false
    /// when no read is ready.
    pub(crate) fn run(
        &self,
        lock: &CallbackLock,
        serialize: bool,
        answer: impl Fn(Option<&[u8]>, Cookie),
    ) -> bool {
        loop {
            let read = match self.next() {
                Next::Work(read) => read,
                Next::Nothing => return false,
                Next::End => return true,
            };
            let is_state_recent = self.can_run(&read);
            let (payload, cookie) = match read.completion {
                ReadCompletion::Callback { payload, cookie } => (payload, cookie),
                // It has expired without a read index. Dropping its channel tells the asker.
                ReadCompletion::Index(_) => continue,
                ReadCompletion::Call(call) => {
                    call(if is_state_recent { Ok(()) } else { Err(Refused::FastReadStale) });
                    continue;
                }
            };

            let (_guard, _in_callback) = if serialize {
                let (guard, in_callback) = lock.shared();
                (Some(guard), in_callback)
            } else {
                (None, lock.unlocked())
            };
            // The read is executed if the state has reached its decree by now, and is aborted as stale
            // otherwise [PROTO-180].
            answer(if is_state_recent { Some(&payload) } else { None }, cookie);
        }
    }

    /// Waits for the next read that can run or must be aborted.
    fn next(&self) -> Next<Read> {
        let mut queue = self.queue.lock();
        loop {
            // This order prevents a lost wake-up. This thread stores `lowest_awaited`, and then reads
            // `progress`. The execution thread stores `progress`, and then reads `lowest_awaited`. So at
            // least one thread sees the other's change.
            self.update_lowest_awaited(&queue);
            let executed = self.progress.executed();
            while let Some(entry) = pop_reached(&mut queue.fast, executed) {
                let read = queue.stop_waiting(entry);
                queue.ready.push_back(read);
            }
            let finished = self.progress.finished();
            while let Some(entry) = pop_reached(&mut queue.consistent, finished) {
                let read = queue.stop_waiting(entry);
                queue.ready.push_back(read);
            }
            // Update it again, without the reads that have just become ready.
            self.update_lowest_awaited(&queue);

            if let Some(read) = queue.ready.pop_front() {
                // Another reader thread can take the next one meanwhile.
                if !queue.ready.is_empty() {
                    self.changed.notify_one();
                }
                return Next::Work(queue.release_space(read));
            }
            if queue.closed {
                return Next::End;
            }
            if let Some(read) = self.take_stale(&mut queue) {
                self.update_lowest_awaited(&queue);
                return Next::Work(queue.release_space(read));
            }

            queue.wakes_at = queue.deadline();
            let has_waited = match queue.wakes_at {
                Some(deadline) => self.changed.wait_until(&mut queue, deadline),
                None => self.changed.wait(&mut queue),
            };
            // A task on a shared worker cannot wait. It returns, and runs again after the next signal.
            if !has_waited {
                return Next::Nothing;
            }
        }
    }

    /// Removes a read that must be aborted, because it has expired or cannot wait.
    fn take_stale(&self, queue: &mut Queue) -> Option<Read> {
        // While a secondary saves a checkpoint, its waiting fast reads are aborted as stale [PROTO-180].
        let is_saving_secondary = self.progress.is_saving() && !self.progress.is_leading();
        if is_saving_secondary && let Some(entry) = queue.fast.pop_first() {
            return Some(queue.stop_waiting(entry));
        }
        queue.take_expired()
    }

    fn update_lowest_awaited(&self, queue: &Queue) {
        let first = [&queue.fast, &queue.consistent].into_iter().filter_map(|reads| reads.first_key_value());
        let lowest_awaited = first.map(|((needed, _), _)| needed.0).min().unwrap_or(u64::MAX);
        self.lowest_awaited.store(lowest_awaited, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
