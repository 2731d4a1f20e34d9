//! Syncs a file on another thread, so that its writer can continue meanwhile [XFER-59].

use std::io;
use std::sync::mpsc::{self, SyncSender};
use std::thread::{self, JoinHandle};

/// A thread that runs one sync for each request, and ends at the first failure.
#[derive(Debug)]
struct Worker {
    /// The channel has no buffer, so a request waits until the previous sync has ended.
    requests: SyncSender<()>,
    thread: JoinHandle<io::Result<()>>,
}

/// The syncs of one file. The thread lives from the first [`begin`](Self::begin) until
/// [`finish`](Self::finish).
#[derive(Debug, Default)]
pub(super) struct BackgroundSync {
    worker: Option<Worker>,
}

impl BackgroundSync {
    /// Waits for the previous sync, and begins the next. `sync` must do the same in every call.
    pub(super) fn begin(
        &mut self,
        sync: impl Fn() -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<()> {
        let worker = match &self.worker {
            Some(worker) => worker,
            None => match Worker::start(sync.clone()) {
                Ok(worker) => self.worker.insert(worker),
                // A process that has no thread to spare still saves its checkpoint.
                Err(_) => return sync(),
            },
        };
        let has_failed = worker.requests.send(()).is_err();
        if has_failed { self.finish() } else { Ok(()) }
    }

    /// Waits for the last sync, and returns its result.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        let Some(Worker { requests, thread }) = self.worker.take() else { return Ok(()) };
        drop(requests);
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the thread that syncs the file has panicked")))
    }
}

impl Worker {
    fn start(sync: impl Fn() -> io::Result<()> + Send + 'static) -> io::Result<Worker> {
        let (requests, received) = mpsc::sync_channel(0);
        let builder = thread::Builder::new().name("rsl write-back".to_owned());
        let thread = builder.spawn(move || received.into_iter().try_for_each(|()| sync()))?;
        Ok(Worker { requests, thread })
    }
}

impl Drop for BackgroundSync {
    /// No thread may outlive the file, because the library may be unloaded.
    fn drop(&mut self) {
        // Whoever needs the bytes has called `finish`.
        let _ = self.finish();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::{Arc, Barrier};

    use super::*;

    /// Each sync ends only when the writer has come back from beginning it [XFER-59].
    #[test]
    fn the_writer_waits_for_the_previous_sync_but_not_for_its_own() {
        let (meeting, ended) = (Arc::new(Barrier::new(2)), Arc::new(AtomicU32::new(0)));
        let sync = {
            let (meeting, ended) = (Arc::clone(&meeting), Arc::clone(&ended));
            move || {
                meeting.wait();
                ended.fetch_add(1, Ordering::SeqCst);
                Ok(())
            }
        };
        let mut background = BackgroundSync::default();
        for begun_before in 0..100 {
            background.begin(sync.clone()).unwrap();
            let ended_before = ended.load(Ordering::SeqCst);
            meeting.wait();
            assert_eq!(ended_before, begun_before);
        }
        background.finish().unwrap();
        assert_eq!(ended.load(Ordering::SeqCst), 100);
    }

    /// [XFER-59]
    #[test]
    fn a_failed_sync_is_reported_by_the_next_call() {
        let fail = || Err(io::ErrorKind::StorageFull.into());
        let mut background = BackgroundSync::default();
        background.begin(fail).unwrap();
        assert_eq!(background.begin(fail).unwrap_err().kind(), io::ErrorKind::StorageFull);

        let mut background = BackgroundSync::default();
        background.begin(fail).unwrap();
        assert_eq!(background.finish().unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
