//! Reads of the local state [PROTO-179..183]. Each read needs the state to have reached a certain decree. For
//! a fast read, the caller supplies that decree. For a consistent read, the engine determines it.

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
const OVERHEAD: u64 = 128;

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
    /// The decree whose state the read needs.
    at: Decree,
    /// Whether the read must wait until its decree is completely executed. A fast read may run as soon as
    /// that execution has begun.
    whole: bool,
    answer: ReadCompletion,
    deadline: Instant,
}

#[derive(Debug, Default)]
struct Queue {
    /// Reads that can run, in the order in which they became ready.
    ready: VecDeque<Read>,
    /// Fast reads that wait until execution reaches the decree that they need, keyed by (decree, read
    /// number).
    waiting: BTreeMap<(Decree, u64), Read>,
    /// Consistent reads that wait until their decree is completely executed.
    consistent: BTreeMap<(Decree, u64), Read>,
    /// Consistent reads whose required decree is not known yet, keyed by read number.
    asked: BTreeMap<u64, Read>,
    /// An index of the reads in `waiting`, `asked` and `consistent`. It maps (deadline, read number) to the
    /// decree that the read needs.
    deadlines: BTreeMap<(Instant, u64), Decree>,
    /// The size of all reads in the queue.
    bytes: u64,
    /// The last read number that was assigned.
    next: u64,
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
    fn take_late(&mut self) -> Option<Read> {
        let first = self.deadlines.first_entry().filter(|first| first.key().0 <= Instant::now())?;
        let ((_, number), at) = first.remove_entry();
        let late = self.waiting.remove(&(at, number)).or_else(|| self.consistent.remove(&(at, number)));
        late.or_else(|| self.asked.remove(&number))
    }

    /// Removes the deadline of a read that is no longer waiting, and returns the read.
    fn stop_waiting(&mut self, ((_, number), read): ((Decree, u64), Read)) -> Read {
        self.deadlines.remove(&(read.deadline, number));
        read
    }

    /// Subtracts the size of a removed read from the queue's byte count.
    fn release(&mut self, read: Read) -> Read {
        self.bytes -= size(read.answer.payload_len());
        read
    }
}

/// The number of bytes that a read with a payload of `len` bytes counts against the queue limit.
const fn size(len: usize) -> u64 {
    len as u64 + OVERHEAD
}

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
    smallest: AtomicU64,
    /// How many decrees a fast read may be ahead of the execution, and still wait.
    threshold: u64,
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
            smallest: AtomicU64::new(u64::MAX),
            threshold: config.fast_read_threshold().into(),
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

    /// Whether a read of `len` bytes that needs decree `at` would be accepted now.
    pub(crate) fn admits(&self, at: Decree, len: usize, timeout: Duration) -> Result<(), Refused> {
        self.check(&self.queue.lock(), at, len, timeout).map(drop)
    }

    /// Checks whether a fast read can be accepted. Returns the number of decrees that must still be executed
    /// before the read can run.
    fn check(&self, queue: &Queue, at: Decree, len: usize, timeout: Duration) -> Result<u64, Refused> {
        self.check_len(len)?;
        if queue.closed {
            return Err(Refused::ShuttingDown);
        }
        let distance = at.0.saturating_sub(self.progress.executed().0);
        // The legacy library treats the distance as signed. So it accepts a read that is 2^63 or more decrees
        // ahead, and aborts that read at its deadline [HARD-562].
        let is_ahead = distance.cast_signed() > 0;
        let is_late = distance > self.threshold || timeout.is_zero() || self.progress.is_saving();
        if (is_ahead && is_late) || self.progress.lacks_state() {
            return Err(Refused::FastReadStale);
        }
        self.check_space(queue, len)?;
        Ok(distance)
    }

    const fn check_space(&self, queue: &Queue, len: usize) -> Result<(), Refused> {
        if queue.bytes > 0 && queue.bytes + size(len) > self.queue_limit {
            Err(Refused::QueueFull)
        } else {
            Ok(())
        }
    }

    /// Queues a read that needs the state of decree `at`, or returns the reason for refusing it [API-75].
    pub(crate) fn submit(
        &self,
        at: Decree,
        payload: Bytes,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let queue = self.queue.lock();
        let distance = self.check(&queue, at, payload.len(), timeout)?;
        self.push(queue, distance == 0, at, ReadCompletion::Callback { payload, cookie }, timeout)
    }

    /// Like [`submit`](Self::submit), for a read that arrives while the state is being restored. The
    /// staleness check is deferred until the reader threads have started.
    pub(crate) fn submit_early(
        &self,
        at: Decree,
        payload: Bytes,
        cookie: Cookie,
        timeout: Duration,
    ) -> Result<(), Refused> {
        let queue = self.queue.lock();
        self.check(&queue, Decree::ZERO, payload.len(), timeout)?;
        self.push(queue, at == Decree::ZERO, at, ReadCompletion::Callback { payload, cookie }, timeout)
    }

    fn push(
        &self,
        mut queue: MutexGuard<'_, Queue>,
        is_ready: bool,
        at: Decree,
        answer: ReadCompletion,
        timeout: Duration,
    ) -> Result<(), Refused> {
        queue.ready.try_reserve(1).map_err(|_| Refused::QueueFull)?;
        queue.bytes += size(answer.payload_len());
        let read = Read { at, whole: false, answer, deadline: deadline(timeout) };
        if is_ready {
            queue.ready.push_back(read);
        } else {
            queue.next += 1;
            let key = (at, queue.next);
            queue.deadlines.insert((read.deadline, key.1), at);
            queue.waiting.insert(key, read);
            self.note_smallest(&queue);
        }
        drop(queue);
        self.changed.notify_one();
        Ok(())
    }

    /// Queues a consistent read. Returns the token by which the engine refers to the read.
    pub(crate) fn submit_consistent(
        &self,
        answer: ReadCompletion,
        timeout: Duration,
    ) -> Result<ReadToken, Refused> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err(Refused::ShuttingDown);
        }
        self.check_space(&queue, answer.payload_len())?;
        queue.bytes += size(answer.payload_len());
        queue.next += 1;
        let number = queue.next;
        let read = Read { at: Decree(u64::MAX), whole: true, answer, deadline: deadline(timeout) };
        let is_first = queue.wakes_at.is_none_or(|at| read.deadline < at);
        queue.deadlines.insert((read.deadline, number), read.at);
        queue.asked.insert(number, read);
        drop(queue);
        if is_first {
            // Wake a reader thread, so that it sees the new read's deadline.
            self.changed.notify_one();
        }
        Ok(ReadToken(number))
    }

    /// Sets `decree` as the read index of all pending consistent reads up to number `last`. If the state has
    /// already reached `decree`, the reads that need no application callback are completed here.
    pub(crate) fn found(&self, ReadToken(last): ReadToken, decree: Decree) {
        let mut calls = Vec::new();
        let mut queue = self.queue.lock();
        while let Some(first) = queue.asked.first_entry().filter(|first| *first.key() <= last) {
            let (number, mut read) = first.remove_entry();
            read.at = decree;
            if let ReadCompletion::Index(asker) = &read.answer {
                // The asker may have stopped waiting.
                let _ = asker.send(());
                queue.deadlines.remove(&(read.deadline, number));
                queue.release(read);
                continue;
            }
            if !self.is_reached(&read) {
                queue.deadlines.insert((read.deadline, number), decree);
                queue.consistent.insert((decree, number), read);
                continue;
            }
            queue.deadlines.remove(&(read.deadline, number));
            if let ReadCompletion::Call(call) = read.answer {
                queue.bytes -= size(0);
                calls.push(call);
            } else {
                queue.ready.push_back(read);
            }
        }
        self.note_smallest(&queue);
        // Wake a reader thread even if the reads are still waiting for their decree. That decree may have
        // been executed just before the call of `note_smallest`, in which case the execution thread sends no
        // wake-up.
        let for_readers = !queue.ready.is_empty() || !queue.consistent.is_empty();
        drop(queue);
        if for_readers {
            self.changed.notify_one();
        }
        for call in calls {
            call(Ok(()));
        }
    }

    /// Whether a read waits for the execution of a decree.
    pub(crate) fn are_waiting(&self) -> bool {
        self.smallest.load(Ordering::Relaxed) < u64::MAX
    }

    fn is_reached(&self, read: &Read) -> bool {
        self.progress.is_readable(read.at, read.whole)
    }

    /// Reports that `decree` was executed. Wakes the reader threads if a read waits for it [PROTO-181].
    pub(crate) fn executed(&self, decree: Decree) {
        if self.smallest.load(Ordering::SeqCst) <= decree.0 {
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
        let Queue { ready, waiting, consistent, asked, .. } = std::mem::take(&mut *queue);
        queue.closed = true;
        drop(queue);
        let mut by_number = asked;
        by_number.extend(waiting.into_iter().chain(consistent).map(|((_, number), read)| (number, read)));
        let mut cookies = Vec::new();
        for read in ready.into_iter().chain(by_number.into_values()) {
            match read.answer {
                ReadCompletion::Callback { cookie, .. } => cookies.push(cookie),
                ReadCompletion::Call(call) => call(Err(Refused::ShuttingDown)),
                ReadCompletion::Index(_) => {}
            }
        }
        cookies
    }

    /// Runs the loop of a reader thread, which calls `answer` for each read. `answer` gets `None` instead of
    /// the request if the read is stale. If `serialize` is set, reads never overlap with
    /// execution [PROTO-182]. On a shared worker, this method returns false when no read is ready.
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
            let reached = self.is_reached(&read);
            let (payload, cookie) = match read.answer {
                ReadCompletion::Callback { payload, cookie } => (payload, cookie),
                ReadCompletion::Index(_) => continue,
                ReadCompletion::Call(call) => {
                    call(if reached { Ok(()) } else { Err(Refused::FastReadStale) });
                    continue;
                }
            };
            let (_guard, _inside) = if serialize {
                let (guard, inside) = lock.shared();
                (Some(guard), inside)
            } else {
                (None, lock.unlocked())
            };
            // The read is executed if the state has reached its decree by now, and is aborted as stale
            // otherwise [PROTO-180].
            answer(reached.then_some(&payload), cookie);
        }
    }

    /// Waits for the next read that can run or must be aborted.
    fn next(&self) -> Next<Read> {
        let mut queue = self.queue.lock();
        loop {
            // This order prevents a lost wake-up. This thread stores `smallest`, the lowest decree that a
            // read waits for, and then reads `progress`. The execution thread stores `progress` and then
            // reads `smallest`. So at least one thread sees the other's change.
            self.note_smallest(&queue);
            let executed = self.progress.executed();
            while queue.waiting.first_key_value().is_some_and(|((at, _), _)| *at <= executed) {
                if let Some(first) = queue.waiting.pop_first() {
                    let read = queue.stop_waiting(first);
                    queue.ready.push_back(read);
                }
            }
            let finished = self.progress.finished();
            while queue.consistent.first_key_value().is_some_and(|((at, _), _)| *at <= finished) {
                if let Some(first) = queue.consistent.pop_first() {
                    let read = queue.stop_waiting(first);
                    queue.ready.push_back(read);
                }
            }
            self.note_smallest(&queue);
            if let Some(read) = queue.ready.pop_front() {
                if !queue.ready.is_empty() {
                    self.changed.notify_one();
                }
                return Next::Work(queue.release(read));
            }
            if queue.closed {
                return Next::End;
            }
            // While a secondary saves a checkpoint, its waiting fast reads are aborted as stale [PROTO-180].
            let given_up = self.progress.is_saving() && !self.progress.is_leading();
            let first = if given_up { queue.waiting.pop_first() } else { None };
            if let Some(read) = first.map(|first| queue.stop_waiting(first)).or_else(|| queue.take_late()) {
                self.note_smallest(&queue);
                return Next::Work(queue.release(read));
            }
            queue.wakes_at = queue.deadline();
            let is_thread = match queue.wakes_at {
                Some(deadline) => self.changed.wait_until(&mut queue, deadline),
                None => self.changed.wait(&mut queue),
            };
            if !is_thread {
                return Next::Nothing;
            }
        }
    }

    fn note_smallest(&self, queue: &Queue) {
        let first =
            [&queue.waiting, &queue.consistent].into_iter().filter_map(|reads| reads.first_key_value());
        let smallest = first.map(|((at, _), _)| at.0).min().unwrap_or(u64::MAX);
        self.smallest.store(smallest, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Role;
    use crate::replica::api::answer_read;
    use crate::replica::testing::{Event, Recorder, wait_for};

    const NO_WAIT: Duration = Duration::ZERO;
    const LONG: Duration = Duration::from_secs(60);

    fn reads(threshold: u32) -> (Arc<Progress>, FastReads) {
        let progress = Arc::new(Progress::default());
        progress.set_executed(Decree(10));
        let config = Config::builder("d").fast_read_threshold(threshold).max_message_size(ByteSize::mib(1));
        (Arc::clone(&progress), FastReads::new(&config.build().unwrap(), ByteSize::mib(2), progress))
    }

    fn submit(reads: &FastReads, at: u64, cookie: u64, timeout: Duration) -> Result<(), Refused> {
        reads.submit(Decree(at), Bytes::from_static(b"r"), Cookie(cookie), timeout)
    }

    /// All results of the call [PROTO-179] [API-75] [SCN-47] [HARD-562] [HARD-312] [HARD-563].
    #[test]
    fn reads_too_far_ahead_are_refused_at_once() {
        let (progress, reads) = reads(5);
        assert_eq!(submit(&reads, 10, 1, NO_WAIT), Ok(()));
        assert_eq!(submit(&reads, 9, 1, NO_WAIT), Ok(()));
        assert_eq!(submit(&reads, 11, 1, NO_WAIT), Err(Refused::FastReadStale));
        assert_eq!(submit(&reads, 15, 1, LONG), Ok(()));
        assert_eq!(submit(&reads, 16, 1, LONG), Err(Refused::FastReadStale));
        assert_eq!(submit(&reads, 1 << 63, 1, LONG), Err(Refused::FastReadStale));
        assert_eq!(submit(&reads, u64::MAX, 1, LONG), Ok(()));
        progress.set_saving(true);
        assert_eq!(submit(&reads, 11, 1, LONG), Err(Refused::FastReadStale));
        assert_eq!(submit(&reads, 10, 1, LONG), Ok(()));
        let empty = reads.submit(Decree(1), Bytes::new(), Cookie(1), LONG);
        assert_eq!(empty, Err(Refused::InvalidParameter));
        reads.close();
        assert_eq!(submit(&reads, 10, 1, LONG), Err(Refused::ShuttingDown));
    }

    /// Reads of all kinds share one limit, and every way out of the queue releases their space [DEC-16].
    #[test]
    fn a_full_queue_refuses_reads() {
        let (progress, reads) = reads(5);
        let payload = |len| Bytes::from(vec![0; len]);
        let of = |at, len, timeout| reads.submit(Decree(at), payload(len), Cookie(1), timeout);
        let consistent = |len| ReadCompletion::Callback { payload: payload(len), cookie: Cookie(1) };
        let take = |count| (0..count).for_each(|_| assert!(matches!(reads.next(), Next::Work(_))));
        assert_eq!(of(10, (2 << 20) + 1, LONG), Err(Refused::InvalidParameter));
        assert_eq!(of(10, 2 << 20, LONG), Ok(()), "above the message limit");
        assert_eq!(of(10, 1, LONG), Err(Refused::QueueFull));
        assert_eq!(reads.admits(Decree(11), 1, LONG), Err(Refused::QueueFull));
        assert_eq!(reads.submit_consistent(consistent(1), LONG), Err(Refused::QueueFull));
        take(1);

        // They leave at their deadlines, when their decree is found, and when it is executed.
        of(15, 100, Duration::from_nanos(1)).unwrap();
        of(11, 100, LONG).unwrap();
        reads.submit_consistent(ReadCompletion::Call(Box::new(drop)), LONG).unwrap();
        reads.found(reads.submit_consistent(consistent(100), LONG).unwrap(), Decree(0));
        reads.found(reads.submit_consistent(consistent(100), LONG).unwrap(), Decree(11));
        reads.found(reads.submit_consistent(consistent(100), NO_WAIT).unwrap(), Decree(12));
        reads.submit_consistent(consistent(100), NO_WAIT).unwrap();
        progress.set_executed(Decree(11));
        progress.set_finished(Decree(11));
        reads.executed(Decree(11));
        take(6);
        assert_eq!(reads.queue.lock().deadline(), None);
        let tiny = (0..).take_while(|_| of(10, 1, LONG).is_ok()).count();
        assert_eq!(tiny as u64, (2 << 20) / size(1));
    }

    /// With the default threshold no read waits [PROTO-179].
    #[test]
    fn without_threshold_nothing_waits() {
        let (_, reads) = reads(0);
        assert_eq!(submit(&reads, 11, 1, LONG), Err(Refused::FastReadStale));
        assert_eq!(submit(&reads, 10, 1, NO_WAIT), Ok(()));
    }

    /// A read runs when its decree is executed. It is aborted as stale at its deadline, or when a secondary
    /// saves a checkpoint. The remaining reads are aborted at the end, so each read ends
    /// once [PROTO-180] [PROTO-181] [API-76] [SCN-47].
    #[test]
    fn each_read_ends_once() {
        let (progress, reads) = reads(100);
        let (reads, recorder) = (Arc::new(reads), Arc::new(Recorder::default()));
        let threads: Vec<_> = (0..2)
            .map(|_| {
                let (reads, recorder) = (Arc::clone(&reads), Arc::clone(&recorder));
                let answer = move |request: Option<&[u8]>, cookie| answer_read(&*recorder, request, cookie);
                std::thread::spawn(move || reads.run(&CallbackLock::default(), true, answer))
            })
            .collect();
        assert_eq!(submit(&reads, 12, 1, LONG), Ok(()));
        assert_eq!(submit(&reads, 50, 2, Duration::from_millis(20)), Ok(()));
        assert_eq!(submit(&reads, 10, 3, NO_WAIT), Ok(()));
        wait_for(&recorder, |events| events.len() == 2);
        progress.set_executed(Decree(12));
        reads.executed(Decree(12));
        wait_for(&recorder, |events| events.len() == 3);
        assert_eq!(submit(&reads, 60, 4, LONG), Ok(()));
        progress.set_role(Role::Primary);
        progress.set_saving(true);
        reads.wake();
        progress.set_role(Role::Secondary);
        reads.wake();
        wait_for(&recorder, |events| events.len() == 4);
        progress.set_saving(false);
        assert_eq!(submit(&reads, 60, 5, LONG), Ok(()));
        reads.close();
        threads.into_iter().for_each(|thread| assert!(thread.join().unwrap()));
        assert_eq!(reads.drain(), [Cookie(5)]);
        let mut events = recorder.events();
        events.sort();
        assert_eq!(
            events,
            [
                Event::FastRead(1),
                Event::FastRead(3),
                Event::Aborted(Refused::FastReadStale.code(), 2),
                Event::Aborted(Refused::FastReadStale.code(), 4),
            ]
        );
    }
}
