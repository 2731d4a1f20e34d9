//! Writers and readers that record their calls. Some of them poll their futures late, and some drop them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use rsl_core::replicated::{ReadError, Replicated, RequestId, WriteError};
use tokio::task::JoinSet;

use crate::history::{Call, History};
use crate::members::{Members, PAUSE};
use crate::store::{Add, KEYS, Sums};

/// What each steady writer, and the steady reader of each member, finishes between two faults.
const CALLS: u64 = 15;
/// The longest time for which a future is not polled.
const LATE: Duration = Duration::from_millis(400);
/// How long a write at any member waits. Partitions last longer, so that some outcomes stay unknown.
const FORWARDING: Duration = Duration::from_secs(1);

/// Where the writers go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritesAt {
    Leader,
    /// Each writer begins at another member, and repeats a command at the next one.
    AnyMember,
}

/// How a client treats its calls.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Habit {
    /// Awaits them. A writer repeats `write_once` until it has an answer.
    Steady,
    /// Like `Steady`, but polls them [`late`].
    Late,
    /// A writer that drops each call after its first poll, and repeats it.
    Impatient,
    /// A writer that calls `write`, and never repeats a command.
    Unnumbered,
}

const WRITERS: [Habit; 6] =
    [Habit::Steady, Habit::Steady, Habit::Steady, Habit::Late, Habit::Impatient, Habit::Unnumbered];
/// Those of each member.
const READERS: [Habit; 3] = [Habit::Steady, Habit::Late, Habit::Late];

/// What the clients of a set share.
pub(crate) struct Clients<A: Sums> {
    members: Arc<Members<A>>,
    writes_at: WritesAt,
    pub(crate) history: History,
    /// The answered writes of steady writers.
    writes: AtomicU64,
    /// How many reads each member has answered.
    reads: BTreeMap<u8, AtomicU64>,
    stop: AtomicBool,
}

impl<A: Sums> Clients<A> {
    /// `ids` are the members that run at some time. The clients end with [`stop`](Self::stop), or panic at an
    /// unexpected error.
    pub(crate) fn start(
        members: &Arc<Members<A>>,
        ids: &[u8],
        writes_at: WritesAt,
    ) -> (Arc<Self>, JoinSet<()>) {
        let clients = Arc::new(Clients {
            members: Arc::clone(members),
            writes_at,
            history: History::default(),
            writes: AtomicU64::new(0),
            reads: ids.iter().map(|id| (*id, AtomicU64::new(0))).collect(),
            stop: AtomicBool::new(false),
        });
        let (mut tasks, mut numbers) = (JoinSet::new(), 0..);
        for (habit, client) in WRITERS.into_iter().zip(&mut numbers) {
            let clients = Arc::clone(&clients);
            tasks.spawn(async move { clients.write_all(client, habit).await });
        }
        for ((id, habit), client) in ids.iter().flat_map(|id| READERS.map(|habit| (*id, habit))).zip(numbers)
        {
            let clients = Arc::clone(&clients);
            tasks.spawn(async move { clients.read_all(client, habit, id).await });
        }
        (clients, tasks)
    }

    /// Waits until more writes are answered, and each of these members has answered more reads. Only a member
    /// that votes answers.
    pub(crate) async fn progress(&self, ids: &[u8]) {
        let reads = ids.iter().map(|id| (&self.reads[id], CALLS));
        let counts = reads.chain([(&self.writes, 3 * CALLS)]);
        let goals: Vec<_> =
            counts.map(|(count, more)| (count, count.load(Ordering::SeqCst) + more)).collect();
        while goals.iter().any(|(count, goal)| count.load(Ordering::SeqCst) < *goal) {
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Ends the clients. Then reads all keys at every member, so that the history shows a lost last write
    /// too.
    pub(crate) async fn stop(&self, mut tasks: JoinSet<()>) {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(ended) = tasks.join_next().await {
            ended.unwrap();
        }
        for (_, member) in self.members.all() {
            member.ready().await.unwrap();
            for key in 0..KEYS {
                self.read(0, Habit::Steady, &member, key).await.unwrap();
            }
        }
    }

    /// The keys of a client's calls, until the clients end.
    fn keys(&self, client: u16) -> impl Iterator<Item = u8> {
        (0..KEYS).cycle().skip(client.into()).take_while(|_| !self.stop.load(Ordering::SeqCst))
    }

    async fn write_all(&self, client: u16, habit: Habit) {
        for (number, key) in (1..).zip(self.keys(client)) {
            let id = RequestId { client: client.into(), number };
            let add = Add { key, amount: number * WRITERS.len() as u64 + id.client, padding: 0 };
            let began = self.history.now();
            let before = self.write(habit, id, add).await;
            self.history.record(client, began, Call::Write { add, before });
            self.writes.fetch_add((habit == Habit::Steady).into(), Ordering::SeqCst);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// `None` if the outcome stays unknown.
    async fn write(&self, habit: Habit, id: RequestId, add: Add) -> Option<u64> {
        use WriteError::{Busy, NotLeader, NotTaken, Stopped, Unknown};
        let (is_anywhere, mut turn) = (self.writes_at == WritesAt::AnyMember, id.client);
        loop {
            let (at, member) =
                if is_anywhere { self.members.any(turn).await } else { self.members.leader().await };
            turn += 1;
            let once = || async {
                if is_anywhere {
                    member.write_once_anywhere(id, &add, FORWARDING).await
                } else {
                    member.write_once(id, &add).await
                }
            };
            let outcome = match habit {
                Habit::Steady => once().await,
                Habit::Late => late(&member, once()).await,
                Habit::Impatient => {
                    drop(poll_once(pin!(once())).await);
                    once().await
                }
                Habit::Unnumbered if is_anywhere => member.write_anywhere(&add, FORWARDING).await,
                Habit::Unnumbered => member.write(&add).await,
            };
            match outcome {
                Ok(before) => return Some(before),
                Err(Unknown(_)) if habit == Habit::Unnumbered => return None,
                Err(NotLeader(_)) if !is_anywhere => tokio::time::sleep(PAUSE).await,
                Err(NotTaken) if is_anywhere => tokio::time::sleep(PAUSE).await,
                Err(Unknown(_) | Busy | Stopped) => tokio::time::sleep(PAUSE).await,
                Err(error) => panic!("member {at}, {id:?}: {error}"),
            }
        }
    }

    /// Reads at a member, whenever that runs.
    async fn read_all(&self, client: u16, habit: Habit, id: u8) {
        for key in self.keys(client) {
            if let Some(member) = self.members.find(id) {
                match self.read(client, habit, &member, key).await {
                    Ok(()) => drop(self.reads[&id].fetch_add(1, Ordering::SeqCst)),
                    // It is restarted, cut off, or no member.
                    Err(ReadError::Stopped | ReadError::TimedOut) => {}
                    Err(error) => panic!("member {id}: {error}"),
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn read(
        &self,
        client: u16,
        habit: Habit,
        member: &Replicated<A>,
        key: u8,
    ) -> Result<(), ReadError> {
        let began = self.history.now();
        let read = member.read(|store| store.store().get(key));
        let sum = if habit == Habit::Late { late(member, read).await } else { read.await }?;
        self.history.record(client, began, Call::Read { key, sum });
        Ok(())
    }
}

async fn poll_once<F: Future + Unpin>(mut call: F) -> Poll<F::Output> {
    poll_fn(|context| Poll::Ready(pin!(&mut call).poll(context))).await
}

/// Begins a call, and polls it again at the worst moment: when the member has just loaded its state anew.
async fn late<A: Sums, T>(member: &Replicated<A>, call: impl Future<Output = T>) -> T {
    let (mut call, mut progress) = (pin!(call), member.watch());
    let run = progress.borrow().run;
    if let Poll::Ready(result) = poll_once(&mut call).await {
        return result;
    }
    drop(tokio::time::timeout(LATE, progress.wait_for(|progress| progress.run != run)).await);
    call.await
}
