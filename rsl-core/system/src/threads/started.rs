//! Tracks the threads that a runtime has started, so that the runtime can join them.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, JoinHandle};

use parking_lot::Mutex;

/// Starts threads and keeps their handles, so that they can be joined later.
#[derive(Debug, Default)]
pub struct Threads {
    started: Mutex<Vec<JoinHandle<()>>>,
    is_closed: AtomicBool,
}

impl Threads {
    /// Starts a thread that [`join_finished`](Self::join_finished) can join later.
    pub fn start(&self, builder: Builder, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        // Take the lock before spawning. Otherwise another thread could try to join the new thread before its
        // handle is recorded.
        let mut started = self.started.lock();
        started.retain(|thread| !thread.is_finished());
        started.push(builder.spawn(body)?);
        Ok(())
    }

    /// Joins the threads that have finished. Returns the names of the remaining threads, except the calling
    /// thread.
    pub fn join_finished(&self) -> Vec<String> {
        let mut started = self.started.lock();
        let finished: Vec<_> = started.extract_if(.., |thread| thread.is_finished()).collect();
        let others =
            started.iter().map(JoinHandle::thread).filter(|other| other.id() != thread::current().id());
        let running = others.map(|thread| thread.name().unwrap_or_default().to_owned()).collect();
        drop(started);
        // The results are ignored, because a thread that panicked has already reported its panic.
        for thread in finished {
            drop(thread.join());
        }
        running
    }

    /// From now on, a thread exits when it runs out of work. The caller must still call `dismiss` once, to
    /// end the threads that already sleep.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}
