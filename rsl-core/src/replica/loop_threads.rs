//! The two threads of a replica's loop. One runs the turns and usually writes the log itself. The other one helps
//! when the disk is slow or hangs.

use std::io;
use std::sync::Arc;
use std::thread::{self, ThreadId};

use parking_lot::Mutex;

use super::driver::{Driver, Turned};
use super::journal_thread::{JournalThread, Journaled};
use super::log_writing::{Duty, Logging};
use super::mailbox::LoopMessage;
use super::shared::Shared;
use super::start_threads::finish;
use super::threads::OwnThreads;
use crate::engine::{Consensus, StopReason};
use crate::format::JournalKey;
use crate::net::learn::LearnServer;
use crate::storage::Journal;

/// The thread that holds the driver's lock runs the turns. It releases the lock while it writes the log. If the write
/// takes too long, the other thread takes the lock, and the two exchange their roles.
pub(super) struct LoopThreads<C> {
    pub(super) shared: Arc<Shared>,
    pub(super) driver: Mutex<Driver<C>>,
    pub(super) logging: Logging,
    pub(super) learn_server: Mutex<Option<LearnServer>>,
    /// The thread that runs the turns.
    pub(super) turning: Mutex<Option<ThreadId>>,
    /// Makes the log durable, if there is one.
    pub(super) journal: Option<(&'static JournalThread, JournalKey)>,
    /// `None` if the replica runs on threads that others use as well.
    pub(super) _own_threads: Option<OwnThreads>,
}

impl<C: Consensus> LoopThreads<C> {
    /// The body of both threads. One of them starts by running the turns.
    pub(super) fn run(&self, runs_turns: bool) {
        crate::threads::become_loop_thread();
        if !runs_turns && self.write_log() {
            return;
        }
        loop {
            if let Some(reason) = self.run_turns() {
                return self.end(&reason);
            }
            if self.write_log() {
                return;
            }
        }
    }

    /// Writes the log until the replica ends, which returns true, or until the thread has something else to do: to run the
    /// turns, or, as a task, to wait.
    pub(super) fn write_log(&self) -> bool {
        loop {
            match self.logging.wait_for_duty() {
                Duty::RunTurns | Duty::Nothing => return false,
                Duty::Write(batches) => {
                    let result = self.logging.write(batches);
                    self.shared.mailbox.post(LoopMessage::Logged(result));
                    self.logging.written_by_second();
                }
                Duty::End => {
                    self.logging.close();
                    return true;
                }
            }
        }
    }

    /// Runs turns until the replica ends. Returns `None` if the other thread has taken over.
    fn run_turns(&self) -> Option<StopReason> {
        *self.turning.lock() = Some(thread::current().id());
        let mut driver = self.driver.lock();
        loop {
            if let Some(reason) = driver.ending.take() {
                return Some(reason);
            }
            let wake_at = if driver.is_logging() { self.logging.report() } else { None };
            let Turned { batch, is_urgent, stop } = driver.step(wake_at);
            driver.ending = stop;
            let Some(batch) = batch.and_then(|batch| self.logging.submit(batch, is_urgent)) else { continue };
            drop(driver);
            let result = self.logging.write(vec![batch]);
            if !self.logging.written() {
                self.shared.mailbox.post(LoopMessage::Logged(result));
                return None;
            }
            driver = self.driver.lock();
            if let Err(reason) = driver.logged(result) {
                driver.ending = Some(reason);
            }
        }
    }

    /// Ends the replica. Waits for the disk first, unless it hangs: then the application is notified before the last
    /// write has finished.
    pub(super) fn end(&self, reason: &StopReason) {
        let (last, callback_tasks, unloader) = {
            let mut driver = self.driver.lock();
            (driver.end(reason), driver.callback_tasks.clone(), driver.unloader.take())
        };
        if self.logging.end() {
            self.close_log();
        } else {
            tracing::warn!("the disk hangs: the replica stops before its last log write is finished");
        }
        finish(&self.shared, &callback_tasks, reason.clone(), Some(last), unloader);
        // The ports close before the replica counts as ended.
        drop(self.learn_server.lock().take());
    }

    /// Handles a panic of this thread. `began` tells whether it was the one that started with the turns.
    pub(super) fn panicked(&self, began: bool, text: String) {
        let reason = StopReason::Panicked(text);
        let runs_turns = self.turning.lock().map_or(began, |turning| turning == thread::current().id());
        if !runs_turns {
            return self.shared.stop(reason);
        }
        self.end_after_panic(reason);
    }

    /// Ends the replica without asking its engine.
    pub(super) fn end_after_panic(&self, reason: StopReason) {
        self.logging.end();
        let callback_tasks = self.driver.lock().callback_tasks.clone();
        finish(&self.shared, &callback_tasks, reason, None, None);
        drop(self.learn_server.lock().take());
    }
}

impl<C: Consensus> LoopThreads<C> {
    /// Leaves the directory so that the next start needs nothing else.
    fn close_log(&self) {
        let is_closed = self.logging.close();
        if let Some((journal, key)) = self.journal.as_ref().filter(|_| is_closed) {
            self.logging.leave_journal();
            journal.leave(*key);
        }
    }
}

impl<C: Consensus> Journaled for LoopThreads<C> {
    fn write(&self, journal: &mut Journal) -> bool {
        self.journal.as_ref().is_some_and(|(_, key)| self.logging.write_into(journal, *key))
    }

    fn committed(&self, result: Result<(), &io::Error>) {
        self.logging.journaled(result);
    }

    fn failed(&self, error: &io::Error) {
        self.shared.stop(StopReason::LogFailed(format!("the log cannot be synced: {error}")));
    }
}
