//! Lets reads wait for a long transaction without blocking their thread.
//!
//! An async read must not block on the state's lock, so it is woken when the lock is released. A busy
//! execution thread would take the lock again before the read runs. To prevent starvation, that thread waits
//! briefly for the reads that it has woken. A read that is never polled causes only one such wait.

use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The maximum time that the execution thread waits for the woken reads to finish.
const MAX_WAIT_FOR_READS: Duration = Duration::from_millis(50);
/// The maximum time that a read blocks its thread on the state's lock. A typical batch finishes within this
/// time, and a short block is cheaper than an async wake-up.
const MAX_BLOCKING_TIME: Duration = Duration::from_millis(1);

/// A guard that a read holds after it has been woken. The execution thread waits until all these guards are
/// dropped, but no longer than `MAX_WAIT_FOR_READS`.
pub(super) type Ticket = mpsc::Sender<()>;

/// The reads that wait for the state's lock.
#[derive(Debug, Default)]
pub(super) struct Turnstile(Mutex<Vec<oneshot::Sender<Ticket>>>);

/// A guard that lets the waiting reads proceed when it is dropped, even during a panic.
pub(super) struct Closed<'a>(&'a Turnstile);

impl Turnstile {
    /// How long a read may block its thread. Zero if other reads are already queued, because that indicates a
    /// long batch.
    pub(super) fn max_blocking_time(&self) -> Duration {
        if self.0.lock().is_empty() { MAX_BLOCKING_TIME } else { Duration::ZERO }
    }

    /// Queues a read to be woken when the state's lock is released. The caller must retry the lock before it
    /// waits, because the lock may have been released just before this call.
    pub(super) fn queue(&self) -> oneshot::Receiver<Ticket> {
        let (sender, ticket) = oneshot::channel();
        self.0.lock().push(sender);
        ticket
    }

    /// Returns a guard that wakes the waiting reads when it is dropped. Hold the guard whenever the state is
    /// locked for a change.
    pub(super) const fn close(&self) -> Closed<'_> {
        Closed(self)
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        let Closed(Turnstile(queue)) = self;
        let waiting = std::mem::take(&mut *queue.lock());
        if waiting.is_empty() {
            return;
        }
        let (ticket, returned) = mpsc::channel();
        // Sending fails if the caller has abandoned its read.
        for read in waiting {
            drop(read.send(ticket.clone()));
        }
        drop(ticket);
        // Nothing is ever sent. The channel disconnects when the last read drops its ticket.
        let _ = returned.recv_timeout(MAX_WAIT_FOR_READS);
    }
}
