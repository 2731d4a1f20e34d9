//! An open journal. It makes the pending entries of all logs that use it durable with one write and one sync.
//!
//! Each log still writes its own file, but does not sync it. A *commit* appends a copy of the new records of
//! all waiting logs to the journal, and syncs only that. When a journal file is full, the journal *rotates*
//! to the next one. A worker then *releases* the full file for reuse, by syncing the logs that have records
//! in it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::random;
use crate::format::{JournalKey, JournalMark};
use crate::node::files::{Releaser, open_journal, rotate_journal};
use crate::node::start::StartJournal;
use crate::storage::{
    Disk, EarlierRuns, FullJournal, JOURNAL_SIZE, Journal, LockError, SpareJournal, journal_path_from,
};
use crate::threads::{Task, Workers, wake_together};

/// A log whose records a journal makes durable.
pub(crate) trait Journaled: Send + Sync {
    /// Writes the waiting records to the log and adds them to the journal.
    fn add_to(&self, journal: &mut Journal, key: JournalKey);

    /// Tells the log whether the journal succeeded in making durable the log entries that `add_to` added.
    fn committed(&self, result: Result<(), &io::Error>);

    /// Tells the log that the journal cannot make the log's records durable.
    fn failed(&self, error: &io::Error);
}

/// An open journal, which is either shared by the replicas of a runtime or private to one replica.
pub(crate) struct OpenJournal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// A lower bound on the number of the current journal file.
    number: AtomicU64,
    /// The journal files that earlier processes have left. A replica that did not stop cleanly needs them.
    earlier: Mutex<EarlierRuns>,
    queue: Mutex<Queue>,
    /// The journal's files, or `None` after a failure. The lock is held during a commit.
    files: Mutex<Option<JournalFiles>>,
    has_failed: AtomicBool,
    /// The worker pool and the task that commit a shared journal. This is `None` for the journal of a single
    /// replica, where the thread that writes the log also commits.
    writer: Option<Writer>,
    /// The workers that sync log files when a journal file is full, so that the journal file can be reused.
    releasers: Arc<Workers>,
}

struct Writer {
    workers: Arc<Workers>,
    task: Arc<Task>,
}

#[derive(Default)]
struct Queue {
    /// The logs that have records to add to the journal. Each log appears only once.
    waiting: Vec<(JournalKey, Arc<dyn Journaled>)>,
    /// The keys of the replicas that have stopped cleanly since the last commit.
    stopped: Vec<JournalKey>,
    /// The logs of all running replicas that use the journal.
    logs: BTreeMap<JournalKey, Weak<dyn Journaled>>,
}

struct JournalFiles {
    journal: Journal,
    /// The channel that returns the previous journal file for reuse. The file arrives once all logs with
    /// records in it are synced.
    releasing: Option<Receiver<SpareJournal>>,
}

impl OpenJournal {
    /// Opens a journal; see [`open_journal`].
    ///
    /// # Errors
    /// When somebody else uses the directory, or the disk fails.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        repairs: bool,
        writer: Option<Arc<Workers>>,
        releasers: &Arc<Workers>,
    ) -> Result<Arc<OpenJournal>, LockError> {
        let directory = std::path::absolute(directory)?;
        let (journal, earlier) = open_journal(disk, &directory, JOURNAL_SIZE, repairs, random())?;
        Ok(Arc::new_cyclic(|this: &Weak<OpenJournal>| {
            let this = this.clone();
            // The writer's task commits until nothing waits. It returns true, and so ends, once the journal
            // is dropped.
            let commit = move || {
                let Some(journal) = this.upgrade() else { return true };
                journal.commit_until_idle();
                false
            };
            OpenJournal {
                disk: Arc::clone(disk),
                directory,
                number: AtomicU64::new(journal.number()),
                earlier: Mutex::new(earlier),
                queue: Mutex::default(),
                files: Mutex::new(Some(JournalFiles { journal, releasing: None })),
                has_failed: AtomicBool::new(false),
                writer: writer.map(|workers| Writer { task: Task::new(&workers, commit), workers }),
                releasers: Arc::clone(releasers),
            }
        }))
    }

    pub(super) fn is_at(&self, disk: &Arc<dyn Disk>, directory: &Path) -> bool {
        self.directory == directory && Arc::ptr_eq(&self.disk, disk)
    }

    /// Whether the journal has failed, and has therefore unlocked its directory.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::SeqCst)
    }

    /// Ends the journal's thread if it is idle.
    pub(super) fn dismiss(&self) {
        if let Some(Writer { workers, .. }) = &self.writer {
            workers.dismiss();
        }
    }

    /// Whether the journal commits on a thread of its own.
    pub(crate) const fn is_shared(&self) -> bool {
        self.writer.is_some()
    }

    /// Registers the log of a replica that has started.
    pub(crate) fn enter(&self, key: JournalKey, log: Weak<dyn Journaled>) {
        self.queue.lock().logs.insert(key, log);
    }

    /// Makes the pending records of a log durable. A shared journal does this asynchronously. An unshared
    /// journal does it before this call returns.
    pub(crate) fn submit(&self, key: JournalKey, log: Arc<dyn Journaled>) {
        self.queue.lock().waiting.push((key, log));
        self.request_commit();
    }

    /// Unregisters a replica that has stopped and has synced its logs.
    pub(crate) fn leave(&self, key: JournalKey) {
        let mut queue = self.queue.lock();
        queue.logs.remove(&key);
        queue.stopped.push(key);
        drop(queue);
        self.request_commit();
    }

    /// Has the waiting records committed: by the writer if there is one, and otherwise on this thread.
    fn request_commit(&self) {
        match &self.writer {
            Some(writer) => drop(writer.task.wake()),
            None => drop(self.commit_waiting()),
        }
    }

    /// Persists the list of cleanly stopped replicas, so that they can restart without the journal. The work
    /// runs on the journal's own thread, because the caller may be in the middle of a commit.
    pub(super) fn close(self: Arc<Self>) {
        let Some(writer) = &self.writer else { return };
        let workers = Arc::clone(&writer.workers);
        if let Err(error) = workers.run(Box::new(move || self.commit_until_idle())) {
            tracing::warn!(%error, "cannot create a thread to close a journal");
        }
    }

    fn commit_until_idle(&self) {
        while self.commit_waiting() {}
    }

    /// Commits the waiting records, and tells their logs the result. Returns whether there was anything to
    /// commit.
    fn commit_waiting(&self) -> bool {
        let mut files = self.files.lock();
        let mut queue = self.queue.lock();
        let waiting = std::mem::take(&mut queue.waiting);
        let stopped = std::mem::take(&mut queue.stopped);
        drop(queue);
        if waiting.is_empty() && stopped.is_empty() {
            return false;
        }

        let committed = match &mut *files {
            Some(files) => self.write_and_sync(files, &waiting, stopped),
            None => Err(io::Error::other("an earlier write to the journal failed")),
        };
        if let Err(error) = &committed {
            // Close the journal. Replicas that restart will open it again.
            if files.take().is_some() {
                tracing::error!(%error, journal = %self.directory.display(), "the journal cannot be written");
            }
            self.has_failed.store(true, Ordering::SeqCst);
        }

        // Drop the reference to each log right after telling that log the result of the commit. The reference
        // keeps the log's directory locked, which would block an immediate restart of the log's replica.
        wake_together(|| {
            for (_, log) in waiting {
                log.committed(committed.as_ref().copied());
            }
        });
        // A failure concerns all logs, even those without a record in this commit.
        if let Err(error) = &committed {
            let logs = std::mem::take(&mut self.queue.lock().logs);
            for log in logs.values().filter_map(Weak::upgrade) {
                log.failed(error);
            }
        }

        // A shared journal rotates only after the logs have their results. A private one has rotated in
        // `write_and_sync`.
        if let Some(files) = files.as_mut()
            && self.is_shared()
        {
            self.rotate(files);
        }
        true
    }

    fn write_and_sync(
        &self,
        files: &mut JournalFiles,
        waiting: &[(JournalKey, Arc<dyn Journaled>)],
        stopped: Vec<JournalKey>,
    ) -> io::Result<()> {
        for (key, log) in waiting {
            log.add_to(&mut files.journal, *key);
        }
        for key in stopped {
            files.journal.leave(key);
        }
        files.journal.commit()?;
        // Rotate the journal file while the write still counts as in progress. Rotation may block the thread
        // that runs the replica's event loop, and a standby thread takes over a blocked loop only during a
        // write.
        if !self.is_shared() {
            self.rotate(files);
        }
        Ok(())
    }

    /// Switches to the next journal file if the current one is full.
    fn rotate(&self, JournalFiles { journal, releasing }: &mut JournalFiles) {
        rotate_journal(journal, &self.directory, &mut WorkerReleaser { journal: self, releasing });
        if crate::CHECKS_INVARIANTS {
            journal.check_invariants();
        }
        self.number.store(journal.number(), Ordering::Release);
    }
}

impl StartJournal for OpenJournal {
    fn with_earlier_runs<T>(&self, read: impl FnOnce(&mut EarlierRuns) -> T) -> T {
        read(&mut self.earlier.lock())
    }

    fn end_run(&self, key: JournalKey) {
        self.leave(key);
    }

    fn mark(&self, key: JournalKey, directory: &Path) -> io::Result<JournalMark> {
        let since = self.number.load(Ordering::Acquire);
        let directory = std::path::absolute(directory)?;
        Ok(JournalMark { key, since, journal: journal_path_from(&directory, &self.directory) })
    }
}

/// Makes a full journal file reusable, by syncing the logs that have records in it on a worker thread.
struct WorkerReleaser<'a> {
    journal: &'a OpenJournal,
    releasing: &'a mut Option<Receiver<SpareJournal>>,
}

impl Releaser for WorkerReleaser<'_> {
    fn begin(&mut self, full: FullJournal) {
        let (sender, receiver) = mpsc::channel();
        let logs = self.journal.queue.lock().logs.clone();
        let release = move || match full.release() {
            Ok(spare) => drop(sender.send(spare)),
            Err((key, error)) => {
                if let Some(log) = logs.get(&key).and_then(Weak::upgrade) {
                    log.failed(&error);
                }
            }
        };
        let has_started = self.journal.releasers.run(Box::new(release)).is_ok();
        *self.releasing = if has_started { Some(receiver) } else { None };
    }

    fn finish(&mut self) -> Option<SpareJournal> {
        self.releasing.take()?.recv().ok()
    }
}
