//! Lets reads wait for a long transaction without blocking their thread.
//!
//! A read cannot queue at the lock of the state, and a busy application would take the lock again before a woken read is polled. So the
//! execution waits a moment for the reads that it has woken. A future that nobody polls delays the execution once, and for that moment
//! only.

use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The longest that the execution waits for woken reads.
const OPEN: Duration = Duration::from_millis(50);
/// A read blocks its thread for this long at most. That is enough for a usual batch, and costs less than a wake-up.
const SHORT: Duration = Duration::from_millis(1);

/// A guard that each woken read holds. The execution thread waits up to `OPEN` for all tickets to be dropped.
pub(super) type Ticket = mpsc::Sender<()>;

#[derive(Debug, Default)]
pub(super) struct Turnstile(Mutex<Vec<oneshot::Sender<Ticket>>>);

/// A guard that lets the waiting reads proceed when it is dropped, even during a panic.
pub(super) struct Closed<'a>(&'a Turnstile);

impl Turnstile {
    /// How long a read may block its thread. Zero if other reads are already queued, because that indicates a long batch.
    pub(super) fn patience(&self) -> Duration {
        if self.0.lock().is_empty() { SHORT } else { Duration::ZERO }
    }

    /// Queues a read. The read has to try the lock again before it waits, because the execution may just have released the lock.
    pub(super) fn queue(&self) -> oneshot::Receiver<Ticket> {
        let (sender, ticket) = oneshot::channel();
        self.0.lock().push(sender);
        ticket
    }

    /// Returns a guard, which the caller must hold whenever it locks the state for a change.
    pub(super) const fn close(&self) -> Closed<'_> {
        Closed(self)
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        let waiting = std::mem::take(&mut *self.0.0.lock());
        if waiting.is_empty() {
            return;
        }
        let (ticket, returned) = mpsc::channel();
        // Sending fails if the caller has abandoned its read.
        waiting.into_iter().for_each(|read| drop(read.send(ticket.clone())));
        drop(ticket);
        let _ = returned.recv_timeout(OPEN);
    }
}
