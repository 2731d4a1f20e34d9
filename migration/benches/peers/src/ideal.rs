//! `ideal` does the least that three durable processes can do: one message to each follower, one write and
//! sync at each process, and one wake-up for each batch. It has no protocol, checksum or state. It also knows
//! its clients, and sends a batch at the moment when the last of them has joined it.

use std::error::Error;
use std::future::poll_fn;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::client::{Sample, payload};
use crate::mesh::{Input, Mesh, NODES, Submit};
use crate::tasks::{Caller, runtime, tasks};
use crate::wal::Wal;
use crate::{Library, Load};

/// Every input wakes a node, so this decides nothing.
const PATIENCE: Duration = Duration::from_secs(1);

/// The batch that the clients are filling.
#[derive(Default)]
struct Batch {
    /// How many batches were sent before this one.
    number: u64,
    bytes: Vec<u8>,
    wakers: Vec<Waker>,
    /// How many clients exist.
    clients: usize,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.clients > 0 && self.wakers.len() == self.clients
    }
}

#[derive(Default)]
struct Shared {
    open: Mutex<Batch>,
    /// How many batches a majority has synced.
    committed: AtomicU64,
}

impl Shared {
    fn open(&self) -> MutexGuard<'_, Batch> {
        self.open.lock().expect("nobody panics with the lock")
    }
}

struct Client {
    shared: Arc<Shared>,
    leader: Submit,
    size: usize,
}

impl Client {
    fn new(shared: &Arc<Shared>, leader: &Submit, size: usize) -> Client {
        shared.open().clients += 1;
        Client { shared: Arc::clone(shared), leader: leader.clone(), size }
    }

    fn send_if_full(&self, batch: MutexGuard<'_, Batch>) {
        let is_full = batch.is_full();
        drop(batch);
        if is_full {
            self.leader.wake().expect("the leader's poller exists");
        }
    }
}

/// The last batch of a measurement does not wait for the clients that have finished.
impl Drop for Client {
    fn drop(&mut self) {
        let mut batch = self.shared.open();
        batch.clients -= 1;
        self.send_if_full(batch);
    }
}

impl Caller for Client {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        let request = payload(number, self.size);
        let mut joined = None;
        poll_fn(|context| match joined {
            Some(batch) if self.shared.committed.load(Ordering::Acquire) > batch => Poll::Ready(Ok(batch)),
            // A task keeps its waker.
            Some(_) => Poll::Pending,
            None => {
                let mut batch = self.shared.open();
                batch.bytes.extend_from_slice(&(request.len() as u32).to_le_bytes());
                batch.bytes.extend_from_slice(&request);
                batch.wakers.push(context.waker().clone());
                joined = Some(batch.number);
                self.send_if_full(batch);
                Poll::Pending
            }
        })
        .await
    }
}

/// Runs the first node. One batch is in flight at a time, because each holds all clients.
fn lead(
    mut mesh: Mesh,
    mut wal: Wal,
    shared: &Shared,
    answered: &UnboundedSender<Vec<Waker>>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (mut heard, mut bytes, mut in_flight) = (Vec::new(), Vec::new(), Vec::<Waker>::new());
    while mesh.wait(PATIENCE, &mut heard)? {
        for input in heard.drain(..) {
            let Input::Message(count) = input else { return Err("a client has bypassed the batch".into()) };
            // A follower says how many batches it has synced. This node has synced all that it has sent.
            let count = u64::from_le_bytes(count[..].try_into()?);
            if shared.committed.fetch_max(count, Ordering::Release) >= count {
                continue;
            }
            if in_flight.len() == 1 {
                in_flight.drain(..).for_each(Waker::wake);
            } else {
                answered.send(std::mem::take(&mut in_flight))?;
            }
        }
        let mut batch = shared.open();
        if !batch.is_full() {
            continue;
        }
        assert!(in_flight.is_empty(), "a client is in two batches");
        bytes.clear();
        in_flight.reserve(batch.clients);
        std::mem::swap(&mut batch.bytes, &mut bytes);
        std::mem::swap(&mut batch.wakers, &mut in_flight);
        batch.number += 1;
        drop(batch);
        (2..=NODES).for_each(|follower| mesh.say(follower, &bytes));
        mesh.flush()?;
        wal.record(0, [0, 0], &bytes);
        wal.sync()?;
    }
    Ok(())
}

/// Runs a node other than the first, until the first one exits.
pub fn follow(mut mesh: Mesh, mut wal: Wal) -> Result<(), Box<dyn Error>> {
    let (mut heard, mut count) = (Vec::new(), 0_u64);
    while mesh.wait(PATIENCE, &mut heard)? {
        if heard.is_empty() {
            continue;
        }
        for input in heard.drain(..) {
            let Input::Message(batch) = input else { return Err("a follower has a client".into()) };
            wal.record(0, [0, 0], &batch);
            count += 1;
        }
        wal.sync()?;
        mesh.say(1, &count.to_le_bytes());
    }
    Ok(())
}

pub fn measure(load: Load, wal: Wal, dir: &Path) -> Result<Sample, Box<dyn Error>> {
    let (mesh, leader, others) = Mesh::found(Library::Ideal, dir)?;
    let (shared, runtime) = (Arc::<Shared>::default(), runtime(1)?);
    // Waking a task is cheapest on the thread that runs it.
    let (answered, mut to_wake) = unbounded_channel::<Vec<Waker>>();
    runtime.spawn(async move {
        while let Some(wakers) = to_wake.recv().await {
            wakers.into_iter().for_each(Waker::wake);
        }
    });
    let of_node = Arc::clone(&shared);
    let node = std::thread::spawn(move || lead(mesh, wal, &of_node, &answered));
    let sample = runtime.block_on(tasks(load, |_| Client::new(&shared, &leader, load.size)));
    // After a failure, the runtime still holds clients, and they would keep the node running.
    drop(runtime);
    leader.end()?;
    node.join().map_err(|_| "the first node has panicked")?.map_err(|error| error.to_string())?;
    others.wait()?;
    Ok(sample?)
}
