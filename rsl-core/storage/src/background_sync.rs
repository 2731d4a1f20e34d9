//! Syncs a file on another thread, so that its writer can continue meanwhile [XFER-59].

use std::io;
use std::sync::mpsc::{self, SyncSender};
use std::thread::{self, JoinHandle};

use super::disk::WAITING_REQUESTS;

/// A thread that runs one sync for all requests that wait, and ends at the first failure.
#[derive(Debug)]
struct Worker {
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
    /// Asks for a sync, and waits only if [`WAITING_REQUESTS`] wait already. `sync` must do the same in
    /// every call.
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
        let (requests, received) = mpsc::sync_channel(WAITING_REQUESTS);
        let builder = thread::Builder::new().name("rsl write-back".to_owned());
        let thread = builder.spawn(move || {
            while received.recv().is_ok() {
                // The bytes of these requests are written, so this sync covers them.
                received.try_iter().take(WAITING_REQUESTS).for_each(drop);
                sync()?;
            }
            Ok(())
        })?;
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
    use std::sync::{Arc, Barrier};

    use super::*;

    /// [XFER-59]
    #[test]
    fn the_writer_runs_ahead_of_a_sync_by_a_limit_and_one_more_sync_covers_that() {
        let (begun, syncs) = mpsc::channel();
        let end = Arc::new(Barrier::new(2));
        let sync = {
            let end = Arc::clone(&end);
            move || {
                begun.send(()).unwrap();
                end.wait();
                Ok(())
            }
        };
        let mut background = BackgroundSync::default();
        background.begin(sync.clone()).unwrap();
        syncs.recv().unwrap();
        for _ in 0..WAITING_REQUESTS {
            background.begin(sync.clone()).unwrap();
        }
        let one_more = background.worker.as_ref().unwrap().requests.try_send(());
        assert_eq!(one_more, Err(mpsc::TrySendError::Full(())));
        end.wait();
        syncs.recv().unwrap();
        end.wait();
        background.finish().unwrap();
        assert_eq!(syncs.try_iter().count(), 0);
    }

    /// [XFER-59]
    #[test]
    fn a_failed_sync_is_reported_before_the_writer_passes_the_limit_or_at_the_end() {
        let fail = || Err(io::ErrorKind::StorageFull.into());
        let mut background = BackgroundSync::default();
        let failure = (0..2 * WAITING_REQUESTS + 2).try_for_each(|_| background.begin(fail));
        assert_eq!(failure.unwrap_err().kind(), io::ErrorKind::StorageFull);

        let mut background = BackgroundSync::default();
        background.begin(fail).unwrap();
        assert_eq!(background.finish().unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
