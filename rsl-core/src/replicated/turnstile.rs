//! Lets reads wait for a long transaction without blocking their thread.
//!
//! An async read must not block on the state's lock, so it is woken when the lock is released. A busy
//! execution thread would take the lock again before the read runs. To prevent starvation, that thread waits
//! briefly for the reads that it has woken. A read that is never polled causes only one such wait.
//!
//! Slow reads would then get far more time than the short batches between them. So after a long wait, the
//! execution thread has a *turn*, in which it applies its backlog before it wakes further reads.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::replica::timer::Timer;

/// The maximum time that the execution thread waits for the woken reads to finish.
const MAX_WAIT_FOR_READS: Duration = Duration::from_millis(50);
/// The maximum time that a read blocks its thread on the state's lock. A typical batch finishes within this
/// time, and a short block is cheaper than an async wake-up.
const MAX_BLOCKING_TIME: Duration = Duration::from_millis(1);

/// A shorter wait for reads earns no turn, because it is mostly the time of a wake-up.
const LONG_WAIT: Duration = Duration::from_millis(2);
/// The wait before a turn is this many times as long as the turn. That is enough for many quick batches. An
/// import always has a backlog, so beside it the reads get only what the turns leave.
const WAIT_PER_TURN: u32 = 4;

/// A guard that a read holds after it has been woken. The execution thread waits until all these guards are
/// dropped, but no longer than `MAX_WAIT_FOR_READS`.
pub(super) type Ticket = mpsc::Sender<()>;

type Queue = Mutex<Vec<oneshot::Sender<Ticket>>>;

#[derive(Default)]
pub(super) struct Turnstile {
    /// The reads that wait for the state's lock.
    queue: Arc<Queue>,
    /// The end of the last turn. Its timer wakes the reads, because the backlog may have no further batch.
    turn: Mutex<Option<(Instant, Timer)>>,
}

/// A guard that lets the waiting reads proceed when it is dropped, even during a panic.
pub(super) struct Closed<'a> {
    turnstile: &'a Turnstile,
    has_backlog: bool,
}

impl Turnstile {
    /// How long a read may block its thread. Zero if other reads are already queued, because that indicates a
    /// long batch.
    pub(super) fn max_blocking_time(&self) -> Duration {
        if self.queue.lock().is_empty() { MAX_BLOCKING_TIME } else { Duration::ZERO }
    }

    /// Queues a read to be woken when the state's lock is released. The caller must retry the lock before it
    /// waits, because the lock may have been released just before this call.
    pub(super) fn queue(&self) -> oneshot::Receiver<Ticket> {
        let (sender, ticket) = oneshot::channel();
        self.queue.lock().push(sender);
        ticket
    }

    /// Returns a guard that wakes the waiting reads when it is dropped. Hold the guard whenever the state is
    /// locked for a change.
    pub(super) const fn close(&self) -> Closed<'_> {
        self.close_for_batch(false)
    }

    /// Like [`close`](Self::close). `has_backlog` means that further decrees wait for their execution.
    pub(super) const fn close_for_batch(&self, has_backlog: bool) -> Closed<'_> {
        Closed { turnstile: self, has_backlog }
    }
}

/// Wakes the waiting reads. Nothing is ever sent on the channel, which disconnects when the last of them
/// drops its ticket.
fn wake(queue: &Queue) -> mpsc::Receiver<()> {
    let waiting = std::mem::take(&mut *queue.lock());
    let (ticket, returned) = mpsc::channel();
    // Sending fails if the caller has abandoned its read.
    for read in waiting {
        drop(read.send(ticket.clone()));
    }
    returned
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        let Turnstile { queue, turn } = self.turnstile;
        if queue.lock().is_empty() {
            return;
        }
        let turn = &mut *turn.lock();
        let now = Instant::now();
        if self.has_backlog && turn.as_ref().is_some_and(|(ends_at, _)| now < *ends_at) {
            return;
        }
        let _ = wake(queue).recv_timeout(MAX_WAIT_FOR_READS);
        let waited = now.elapsed().min(MAX_WAIT_FOR_READS);
        *turn = (waited >= LONG_WAIT).then(|| {
            let ends_at = Instant::now() + waited / WAIT_PER_TURN;
            let queue = Arc::clone(queue);
            (ends_at, Timer::start(ends_at, move || drop(wake(&queue))))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a read outlast the wait for it, which earns a turn. Returns the earliest end of that turn.
    fn begin_turn(turnstile: &Turnstile) -> Instant {
        let began_at = Instant::now();
        let mut slow_read = turnstile.queue();
        drop(turnstile.close());
        assert!(slow_read.try_recv().is_ok());
        began_at + MAX_WAIT_FOR_READS + MAX_WAIT_FOR_READS / WAIT_PER_TURN
    }

    #[test]
    fn a_backlog_keeps_reads_waiting_only_for_a_turn() {
        let turnstile = Turnstile::default();
        let ends_at = begin_turn(&turnstile);
        let read = turnstile.queue();
        drop(turnstile.close_for_batch(true));
        // No further batch comes.
        assert!(read.blocking_recv().is_ok());
        assert!(Instant::now() + LONG_WAIT >= ends_at);
    }

    #[test]
    fn reads_keep_most_of_the_time_beside_a_backlog_of_slow_batches() {
        let turnstile = Turnstile::default();
        begin_turn(&turnstile);
        let batch = turnstile.close_for_batch(true);
        let mut read = turnstile.queue();
        std::thread::sleep(MAX_WAIT_FOR_READS / 3);
        drop(batch);
        assert!(read.try_recv().is_ok());
    }

    #[test]
    fn the_last_batch_of_a_backlog_wakes_the_reads() {
        let turnstile = Turnstile::default();
        begin_turn(&turnstile);
        let mut read = turnstile.queue();
        drop(turnstile.close_for_batch(false));
        assert!(read.try_recv().is_ok());
    }
}
