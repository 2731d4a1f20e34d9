//! Forwards a member's progress to separate `watch` channels, which the user's program reads. They are
//! separate because `borrow()` locks a channel, and the member must never wait for that lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Progress;

#[derive(Debug, Default)]
struct Shared {
    /// The channels of new watchers. They wait here until the thread that sends progress updates picks them
    /// up.
    added: Mutex<Vec<watch::Sender<Progress>>>,
    is_watched: AtomicBool,
    is_closed: AtomicBool,
}

/// The watchers of a member's progress. The thread that serves them starts when the first watcher is added.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    shared: Arc<Shared>,
    /// Holds `None` if the thread could not be created.
    thread: std::sync::OnceLock<Option<Thread>>,
}

impl Watchers {
    pub(super) fn add(&self, source: &watch::Sender<Progress>) -> watch::Receiver<Progress> {
        let Some(thread) = self.thread.get_or_init(|| self.start_thread(source)) else {
            // Without the thread, the watcher has to share the member's own channel.
            return source.subscribe();
        };

        let (sender, receiver) = watch::channel(*source.borrow());
        let mut added = self.shared.added.lock();
        // Remove closed channels before the list grows. The thread that sends updates to the channels
        // normally does this, but a receiver can block that thread for a long time.
        if added.len() == added.capacity() {
            added.retain(|sender| !sender.is_closed());
        }
        added.push(sender);
        drop(added);
        thread.unpark();
        receiver
    }

    fn start_thread(&self, source: &watch::Sender<Progress>) -> Option<Thread> {
        let shared = Arc::clone(&self.shared);
        let source = source.clone();
        match thread::Builder::new().name("rsl watch".to_owned()).spawn(move || shared.forward(&source)) {
            Ok(handle) => Some(handle.thread().clone()),
            Err(error) => {
                tracing::warn!(%error, "no thread for the watchers");
                None
            }
        }
    }

    pub(super) fn are_present(&self) -> bool {
        self.shared.is_watched.load(Ordering::SeqCst)
    }

    /// Wakes the thread that forwards the member's progress to the watchers, because the progress has
    /// changed.
    pub(super) fn wake(&self) {
        if self.are_present()
            && let Some(Some(thread)) = self.thread.get()
        {
            thread.unpark();
        }
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        if let Some(Some(thread)) = self.thread.get() {
            thread.unpark();
        }
    }
}

impl Shared {
    fn forward(&self, source: &watch::Sender<Progress>) {
        let mut senders = Vec::new();
        loop {
            // Read this first, so that the final progress is still forwarded.
            let is_last = self.is_closed.load(Ordering::SeqCst);
            senders.append(&mut self.added.lock());
            senders.retain(|sender| !sender.is_closed());
            // Set `is_watched` before reading the progress, so that any later change wakes this thread.
            self.is_watched.store(!senders.is_empty(), Ordering::SeqCst);
            let progress = *source.borrow();
            for sender in &senders {
                sender.send_if_modified(|known| {
                    let has_changed = *known != progress;
                    *known = progress;
                    has_changed
                });
            }
            if is_last {
                return;
            }
            thread::park();
        }
    }
}
