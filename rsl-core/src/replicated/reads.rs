//! Consistent reads. Reads that begin at about the same time share one query to the replica.
//!
//! A read that is alone asks the replica directly. Concurrent reads go to a helper task, the [`Batcher`].
//! It collects them into a [`Group`], and sends one query for all. If the group is dropped without an answer,
//! for example because the tokio runtime ends, each of its reads asks directly after all.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::calls::Calls;
use crate::replica::{Refused, Replica, timer};

/// The maximum number of reads that share one query.
const MAX_GROUP_SIZE: usize = 4096;

/// The number of reads that are woken together. It is small enough that their tasks fit in the run queue of
/// one tokio worker, and stay in the processor's cache.
const WAKE_BATCH_SIZE: usize = 128;

/// Yields to the other ready tasks of this thread. Unlike `yield_now` of tokio, this makes no system call.
async fn yield_to_other_tasks() {
    let mut has_yielded = false;
    let once = |context: &mut Context<'_>| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    };
    std::future::poll_fn(once).await;
}

/// The replica's answer to a shared query. `None` means that no query was made, so the read must send its
/// own.
type QueryOutcome = Option<Result<(), Refused>>;

pub(super) struct Reads {
    replica: Replica,
    timeout: Duration,
    calls: Arc<Calls<QueryOutcome>>,
    /// The channel to the helper task that batches reads. For each new read, it carries the number that
    /// identifies the read in `calls`. It is `None` if no suitable tokio runtime is available.
    new_reads: Option<mpsc::UnboundedSender<usize>>,
}

impl Reads {
    /// Spawns the helper task that batches reads, if `runtime` is given. `timeout` applies to each read.
    pub(super) fn new(replica: Replica, timeout: Duration, runtime: Option<Handle>) -> Reads {
        let calls = Arc::default();
        let new_reads = runtime.map(|runtime| {
            let (sender, new_reads) = mpsc::unbounded_channel();
            let batcher = Batcher { new_reads, calls: Arc::clone(&calls) };
            runtime.spawn(batcher.run(replica.clone(), timeout, runtime.clone()));
            sender
        });
        Reads { replica, timeout, calls, new_reads }
    }

    /// The deadline of a read that begins now.
    pub(super) fn deadline(&self) -> Instant {
        timer::deadline(self.timeout)
    }

    /// Waits until the local state contains every write that was acknowledged before this call, or until the
    /// deadline `until`.
    pub(super) async fn until_current(&self, until: Instant) -> Result<(), Refused> {
        // The helper gets the read at most once. If it makes no query, the next pass asks directly.
        let mut helper = self.new_reads.as_ref();
        loop {
            let call = self.calls.begin_until(until);
            // A read without concurrent reads queries the replica directly, because batching would only add
            // two task switches.
            let mut is_batched = false;
            if !call.is_alone()
                && let Some(helper) = helper.take()
            {
                is_batched = helper.send(call.number()).is_ok();
            }
            if !is_batched {
                let group = Group { calls: Arc::clone(&self.calls), numbers: vec![call.number()] };
                self.replica.when_current(self.timeout, move |answer| group.end(answer))?;
            }

            let outcome: QueryOutcome = call.answer_or_timeout().await.ok_or(Refused::FastReadStale)?;
            if let Some(answer) = outcome {
                return answer;
            }
        }
    }
}

/// Reads that share one query to the replica. Each read gets an answer, even if the group is dropped.
struct Group {
    calls: Arc<Calls<QueryOutcome>>,
    numbers: Vec<usize>,
}

impl Group {
    fn end(mut self, answer: Result<(), Refused>) {
        self.calls.end(self.numbers.drain(..).map(|number| (number, Some(answer))));
    }

    async fn end_in_batches(mut self, answer: Result<(), Refused>) {
        while self.numbers.len() > WAKE_BATCH_SIZE {
            let batch = self.numbers.drain(self.numbers.len() - WAKE_BATCH_SIZE..);
            self.calls.end(batch.map(|number| (number, Some(answer))));
            yield_to_other_tasks().await;
        }
        self.end(answer);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.calls.end(self.numbers.drain(..).map(|number| (number, None)));
    }
}

/// The queue of reads that are not yet in a `Group`. When the tokio runtime shuts down and drops the queue,
/// it completes only these reads. A `Group` completes its own reads. Completing one of those twice could
/// answer a later read that reuses the same number in `calls`.
struct Batcher {
    new_reads: mpsc::UnboundedReceiver<usize>,
    calls: Arc<Calls<QueryOutcome>>,
}

impl Drop for Batcher {
    fn drop(&mut self) {
        self.new_reads.close();
        let mut ungrouped = Group { calls: Arc::clone(&self.calls), numbers: Vec::new() };
        let drain =
            async { while self.new_reads.recv_many(&mut ungrouped.numbers, MAX_GROUP_SIZE).await > 0 {} };
        let mut drain = std::pin::pin!(tokio::task::coop::unconstrained(drain));
        // This busy wait is short. The channel is closed, so only a send that is already in progress can keep
        // `drain` pending.
        while drain.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            std::thread::yield_now();
        }
    }
}

impl Batcher {
    /// The helper task: collects the waiting reads into groups, and sends one query for each group.
    async fn run(mut self, replica: Replica, timeout: Duration, runtime: Handle) {
        loop {
            let mut group = Group { calls: Arc::clone(&self.calls), numbers: Vec::new() };
            if self.new_reads.recv_many(&mut group.numbers, MAX_GROUP_SIZE).await == 0 {
                return;
            }
            // Let the other ready tasks run first, so that their reads can join this group.
            yield_to_other_tasks().await;
            while group.numbers.len() < MAX_GROUP_SIZE
                && let Ok(number) = self.new_reads.try_recv()
            {
                group.numbers.push(number);
            }
            let runtime = runtime.clone();
            // If the replica refuses the query, it drops `group`. Each read of the group then sends its own
            // query.
            let _ = replica.when_current(timeout, move |answer| {
                // Complete the reads in a task, because waking the callers from inside the tokio runtime is
                // much cheaper than from this thread.
                runtime.spawn(group.end_in_batches(answer));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_the_runtime_leaves_the_reads_of_a_group_to_it() {
        let (calls, (sender, new_reads)) = (Arc::new(Calls::default()), mpsc::unbounded_channel());
        let (asked, waiting) = (calls.begin(), calls.begin());
        let group = Group { calls: Arc::clone(&calls), numbers: vec![asked.number()] };
        sender.send(waiting.number()).unwrap();
        drop(Batcher { new_reads, calls: Arc::clone(&calls) });
        assert_eq!(waiting.await, None);
        group.end(Ok(()));
        assert_eq!(asked.await, Some(Ok(())));
    }
}
