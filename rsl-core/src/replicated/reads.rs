//! Consistent reads. Reads that begin at about the same time share one query to the replica.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::calls::Calls;
use crate::replica::{Refused, Replica, timer};

/// The maximum number of reads that share one query.
const MOST: usize = 4096;

/// The number of reads that are woken together. It is small enough that their tasks fit in the run queue of
/// one tokio worker, and stay in the processor's cache.
const PORTION: usize = 128;

/// Yields to the other ready tasks of this thread. Unlike `yield_now` of tokio, this makes no system call.
async fn give_way() {
    let mut has_given_way = false;
    let once = |context: &mut Context<'_>| {
        if std::mem::replace(&mut has_given_way, true) {
            return Poll::Ready(());
        }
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
    begun: Option<mpsc::UnboundedSender<usize>>,
}

impl Reads {
    /// Spawns the helper task that batches reads, if `runtime` is given. `timeout` applies to each read.
    pub(super) fn new(replica: Replica, timeout: Duration, runtime: Option<Handle>) -> Reads {
        let calls = Arc::default();
        let begun = runtime.map(|runtime| {
            let (sender, begun) = mpsc::unbounded_channel();
            let reads = Begun { begun, calls: Arc::clone(&calls) };
            runtime.spawn(reads.ask(replica.clone(), timeout, runtime.clone()));
            sender
        });
        Reads { replica, timeout, calls, begun }
    }

    /// The deadline of a read that begins now.
    pub(super) fn deadline(&self) -> Instant {
        timer::deadline(self.timeout)
    }

    /// Waits until the local state contains every write that was acknowledged before this call, or until the
    /// deadline `until`.
    pub(super) async fn until_current(&self, until: Instant) -> Result<(), Refused> {
        // The helper gets the read at most once. If it makes no query, the next pass asks directly.
        let mut helper = self.begun.as_ref();
        loop {
            let call = self.calls.begin_until(until);
            // A read without concurrent reads queries the replica directly, because batching would only add
            // two task switches.
            let batcher = if call.is_alone() { None } else { helper.take() };
            let is_batched = batcher.is_some_and(|begun| begun.send(call.number()).is_ok());
            if !is_batched {
                let group = Group { calls: Arc::clone(&self.calls), numbers: vec![call.number()] };
                self.replica.when_current(self.timeout, move |answer| group.end(answer))?;
            }
            if let Some(answer) = call.in_time().await.ok_or(Refused::FastReadStale)? {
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

    async fn end_in_portions(mut self, answer: Result<(), Refused>) {
        while self.numbers.len() > PORTION {
            let portion = self.numbers.drain(self.numbers.len() - PORTION..);
            self.calls.end(portion.map(|number| (number, Some(answer))));
            give_way().await;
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
struct Begun {
    begun: mpsc::UnboundedReceiver<usize>,
    calls: Arc<Calls<QueryOutcome>>,
}

impl Drop for Begun {
    fn drop(&mut self) {
        self.begun.close();
        let mut left = Group { calls: Arc::clone(&self.calls), numbers: Vec::new() };
        let drain = async { while self.begun.recv_many(&mut left.numbers, MOST).await > 0 {} };
        let mut drain = std::pin::pin!(tokio::task::coop::unconstrained(drain));
        // This busy wait is short. The channel is closed, so only a send that is already in progress can keep
        // `drain` pending.
        while drain.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            std::thread::yield_now();
        }
    }
}

impl Begun {
    /// The helper task: collects the waiting reads into groups, and sends one query for each group.
    async fn ask(mut self, replica: Replica, timeout: Duration, runtime: Handle) {
        loop {
            let mut group = Group { calls: Arc::clone(&self.calls), numbers: Vec::new() };
            if self.begun.recv_many(&mut group.numbers, MOST).await == 0 {
                return;
            }
            // Let the other ready tasks run first, so that their reads can join this group.
            give_way().await;
            while group.numbers.len() < MOST
                && let Ok(number) = self.begun.try_recv()
            {
                group.numbers.push(number);
            }
            let runtime = runtime.clone();
            // If the replica refuses the query, it drops `group`. Each read of the group then sends its own
            // query.
            let _ = replica.when_current(timeout, move |answer| {
                // Complete the reads in a task, because waking the callers from inside the tokio runtime is
                // much cheaper than from this thread.
                runtime.spawn(group.end_in_portions(answer));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_the_runtime_leaves_the_reads_of_a_group_to_it() {
        let (calls, (sender, begun)) = (Arc::new(Calls::default()), mpsc::unbounded_channel());
        let (asked, waiting) = (calls.begin(), calls.begin());
        let group = Group { calls: Arc::clone(&calls), numbers: vec![asked.number()] };
        sender.send(waiting.number()).unwrap();
        drop(Begun { begun, calls: Arc::clone(&calls) });
        assert_eq!(waiting.await, None);
        group.end(Ok(()));
        assert_eq!(asked.await, Some(Ok(())));
    }
}
