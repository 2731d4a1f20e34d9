//! The calls that only wait or read, and can therefore be cancelled.
//!
//! Each such call is identified by a number that is never used again. So a cancellation needs no handle, and
//! is harmless however late it comes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Weak;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::RSL_OUTCOME_CANCELLED;
use super::caller::Outcome;
use super::reads::Group;
use super::replica::check_process;

/// The pending calls that can be cancelled.
struct PendingWaits {
    last_number: u64,
    /// The id of each call maps to the sender of a channel. Dropping the sender cancels the call.
    waits: BTreeMap<u64, oneshot::Sender<()>>,
    /// The groups of consistent reads, by the id of their first read.
    groups: BTreeMap<u64, Weak<Group>>,
}

static PENDING: Mutex<PendingWaits> =
    Mutex::new(PendingWaits { last_number: 0, waits: BTreeMap::new(), groups: BTreeMap::new() });

thread_local! {
    /// The id of this thread's last asynchronous call, or 0 if that call cannot be cancelled. See
    /// [`rsl_last_wait`].
    pub(super) static LAST_WAIT: Cell<u64> = const { Cell::new(0) };
}

fn close(number: u64) {
    let sender = PENDING.lock().waits.remove(&number);
    // Dropping the sender wakes the call, which must not happen under the lock.
    drop(sender);
}

/// Reserves `count` numbers for the reads of a group, and returns the first.
pub(super) fn add_group(group: Weak<Group>, count: u64) -> u64 {
    let mut pending = PENDING.lock();
    let first = pending.last_number + 1;
    pending.last_number += count;
    pending.groups.insert(first, group);
    first
}

pub(super) fn remove_group(first_number: u64) {
    PENDING.lock().groups.remove(&first_number);
}

/// Cancels the consistent read with this number, if there is one.
fn cancel_read(number: u64) {
    let group = PENDING.lock().groups.range(..=number).next_back().and_then(|(_, group)| group.upgrade());
    if let Some(group) = group {
        group.cancel(number);
    }
}

pub(super) fn cancelled() -> Outcome {
    Outcome::failure(RSL_OUTCOME_CANCELLED, "the wait was cancelled", true)
}

/// A pending call that can be cancelled. `number` identifies the call until this value is dropped.
pub(super) struct Wait {
    pub(super) number: u64,
    cancelled: oneshot::Receiver<()>,
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.cancelled.close();
        close(self.number);
    }
}

impl Wait {
    pub(super) fn open() -> Wait {
        let (sender, cancelled) = oneshot::channel();
        let mut pending = PENDING.lock();
        pending.last_number += 1;
        let number = pending.last_number;
        pending.waits.insert(number, sender);
        Wait { number, cancelled }
    }

    /// Runs the future from `begin` and returns its outcome, unless the call is cancelled first. The future
    /// is created lazily, because many calls may be cancelled before the completion thread starts them.
    pub(super) async fn run<F: Future<Output: Into<Outcome>>>(
        mut self,
        begin: impl FnOnce() -> F,
    ) -> Outcome {
        if self.cancelled.try_recv() == Err(TryRecvError::Closed) {
            return cancelled();
        }
        let mut call = Box::pin(begin());
        poll_fn(|context| match Pin::new(&mut self.cancelled).poll(context) {
            Poll::Ready(_) => Poll::Ready(cancelled()),
            Poll::Pending => call.as_mut().poll(context).map(Into::into),
        })
        .await
    }
}

/// Returns the id of this thread's last asynchronous call (one with an rsl_done_fn), for use with
/// rsl_cancel_wait. The cancellable calls are rsl_replica_read, _next, _subscribe, _leader_changed,
/// _progress_changed, _ready and _ended. After any other asynchronous call the result is 0, because such a
/// call has effects that cannot be undone.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_last_wait() -> u64 {
    LAST_WAIT.get()
}

/// Cancels the pending call with this number (see rsl_last_wait), and frees its resources. Its done callback
/// is still called once, with RSL_OUTCOME_CANCELLED unless another outcome comes first. This function never
/// blocks or calls back. It does nothing if the number is 0 or the call has already completed, even if the
/// call's replica has been freed.
#[unsafe(no_mangle)]
pub extern "C" fn rsl_cancel_wait(wait: u64) {
    guard!(caught, [] {
        // In a child of `fork`, the lock may be held by a thread that exists only in the parent.
        if wait != 0 && check_process().is_ok() {
            close(wait);
            cancel_read(wait);
        }
        Ok(())
    });
}
