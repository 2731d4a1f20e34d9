//! A closed loop of tasks. Like a service's request handlers, each awaits its answer before it
//! calls again.

use std::future::Future;
use std::hint::black_box;
use std::time::{Duration, Instant};

use crate::Load;
use crate::client::{STUCK, Sample};
use crate::setting::wait_for_turn;

/// Where the numbers of the warm-up begin, so that the measured calls repeat none of its keys.
const WARM_UP_NUMBERS: u64 = 1 << 31;

/// The operation that a task repeats.
pub trait Caller: Send + 'static {
    /// Writes or reads, and returns the value of the answer. No two calls have the same `number`.
    fn call(&mut self, number: u64) -> impl Future<Output = Result<u64, String>> + Send;
}

/// A runtime for the clients and the library that they call.
pub fn runtime(threads: usize) -> Result<tokio::runtime::Runtime, String> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).enable_all().build().map_err(|error| error.to_string())
}

/// Measures calls with one task per call in flight. `caller` creates the caller for each task
/// number.
pub async fn tasks<C: Caller>(load: Load, caller: impl Fn(usize) -> C) -> Result<Sample, String> {
    // This blocks only the thread that waits for the runtime.
    wait_for_turn()?;
    tokio::time::sleep(load.rest()).await;
    if !load.warm_up.is_zero() {
        run(Load { duration: load.warm_up, ..load }, WARM_UP_NUMBERS, &caller).await?;
    }
    run(load, 0, &caller).await
}

/// Runs the tasks for the duration of the load. Each numbers its calls from `first` on.
async fn run<C: Caller>(load: Load, first: u64, caller: impl Fn(usize) -> C) -> Result<Sample, String> {
    let begin = Instant::now();
    let end = begin + load.duration;
    let client = |task| tokio::spawn(repeat(caller(task), ((task as u64) << 32) + first, end));
    let clients: Vec<_> = (0..load.inflight).map(client).collect();
    let all = async {
        let mut all = Vec::with_capacity(clients.len());
        for client in clients {
            all.push(client.await.map_err(|error| error.to_string())??);
        }
        Ok::<_, String>(all)
    };
    let all = tokio::time::timeout(load.duration + STUCK, all).await;
    let all = all.map_err(|_| "a call is not answered")??;
    Sample::of(all.iter().flatten().map(|took| Duration::from_micros(u64::from(*took))), begin.elapsed())
}

/// Repeats the call until `end`, and returns the latencies in microseconds.
async fn repeat(mut caller: impl Caller, first: u64, end: Instant) -> Result<Vec<u32>, String> {
    let mut took: Vec<u32> = Vec::new();
    let mut start = Instant::now();
    while start < end {
        black_box(caller.call(first + took.len() as u64).await?);
        let now = Instant::now();
        took.push((now - start).as_micros() as u32);
        start = now;
    }
    Ok(took)
}
