//! Background load while a scenario runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::load::{BATCH, Load};
use crate::hosts::host::{Control, HostError, private};

/// The pause between batches, and between attempts to find the primary.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// A batch that takes longer counts as unacknowledged. The exec logs show whether it was executed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// When a batch was answered, and how many of its requests were executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    pub(crate) at: Instant,
    pub(crate) executed: u64,
}

/// The state shared by the client thread and its owner.
#[derive(Debug, Default)]
struct Shared {
    /// The id and control port of every replica.
    hosts: Mutex<Vec<(String, u16)>>,
    stop: AtomicBool,
    /// While set, nothing is submitted.
    is_paused: AtomicBool,
    acknowledged: AtomicU64,
    answered: Mutex<Vec<Batch>>,
    /// The error that stopped the load, if any.
    failure: Mutex<Option<String>>,
}

/// A client that submits batches to the current primary, one at a time.
#[derive(Debug)]
pub(crate) struct Traffic {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Load>>,
}

impl Traffic {
    /// Starts the client without hosts. [Add](Self::add) each one afterwards.
    pub(crate) fn start(load: Load) -> Traffic {
        let shared = Arc::new(Shared::default());
        let for_thread = Arc::clone(&shared);
        let thread = std::thread::spawn(move || submit_all(&for_thread, load));
        Traffic { shared, thread: Some(thread) }
    }

    /// Adds a replica to those searched for the primary.
    pub(crate) fn add(&self, id: &str, control_port: u16) {
        self.shared.hosts.lock().push((id.to_owned(), control_port));
    }

    /// Pauses the load after the current batch, or resumes it.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.shared.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Whether the load is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.shared.is_paused.load(Ordering::Relaxed)
    }

    /// Requests acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns a closure that reads the number of acknowledged requests from any thread.
    pub(crate) fn watch(&self) -> impl Fn() -> u64 + Send + use<> {
        let shared = Arc::clone(&self.shared);
        move || shared.acknowledged.load(Ordering::Relaxed)
    }

    /// The batches so far in which at least one request was executed.
    pub(crate) fn answered(&self) -> Vec<Batch> {
        self.shared.answered.lock().clone()
    }

    /// The error that stopped the load, if any. Only a wrong answer from a host stops it.
    pub(crate) fn failure(&self) -> Option<String> {
        self.shared.failure.lock().clone()
    }

    /// Stops after the current batch. Returns the record of all requests, even if the load failed.
    pub(crate) fn end(&mut self) -> Result<Load, String> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().ok_or("the load has already ended")?;
        thread.join().map_err(|_| "the load ended with a panic".to_owned())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn submit_all(shared: &Shared, mut load: Load) -> Load {
    let result = submit_until_stopped(shared, &mut load);
    *shared.failure.lock() = result.err();
    load
}

fn submit_until_stopped(shared: &Shared, load: &mut Load) -> Result<(), String> {
    let mut primary: Option<Control> = None;
    while !shared.stop.load(Ordering::Relaxed) {
        std::thread::sleep(BATCH_INTERVAL);
        if shared.is_paused.load(Ordering::Relaxed) {
            continue;
        }
        let Some(control) = &mut primary else {
            primary = find_primary(shared);
            continue;
        };
        let command = load.next_command(BATCH);
        let executed = match control.ask(&command, ANSWER_TIMEOUT) {
            Ok(answer) => answer["executed"].as_u64().ok_or_else(|| format!("no `executed` in {answer}"))?,
            // A wrong answer is a bug. A broken connection only means that the replica is down.
            Err(error @ HostError::Answer { .. }) => return Err(error.to_string()),
            Err(_) => 0,
        };
        load.acknowledge(executed)?;
        shared.acknowledged.store(load.acknowledged(), Ordering::Relaxed);
        if executed > 0 {
            shared.answered.lock().push(Batch { at: Instant::now(), executed });
        }
        if executed < BATCH {
            // The replica may have lost its role, so the primary is looked for again.
            primary = None;
        }
    }
    Ok(())
}

/// Connects to the newest primary. A deposed primary may still claim the role.
fn find_primary(shared: &Shared) -> Option<Control> {
    let hosts = shared.hosts.lock().clone();
    let claims = hosts.iter().filter_map(|(id, port)| {
        let mut control = Control::connect(id, *port, CONNECT_TIMEOUT).ok()?;
        let status = control.ask("status", CONNECT_TIMEOUT).ok()?;
        Some((status, control))
    });
    private::newest_primary(claims)
}
