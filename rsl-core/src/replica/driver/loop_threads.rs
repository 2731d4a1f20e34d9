//! The two threads of a replica's loop. One runs the loop's turns (iterations) and usually writes the log
//! itself. The other one helps when the disk is slow or hangs.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::{io, mem};

use parking_lot::Mutex;

use super::hosted_loop::HostedLoop;
use super::{Driver, Turned};
use crate::engine::StopReason;
use crate::node::NodeEvent;
use crate::replica::api::ReplicaHost;
use crate::replica::apply::execute_on_loop;
use crate::replica::catch_up::Servers;
use crate::replica::commit::{Duty, Log};
use crate::replica::shared::Shared;
use crate::runtime::{Counted, Poller, Priority, ThreadGroup, pin};
use crate::threads::event_loop::Place;

/// The two threads of a loop. The thread that holds the driver's lock runs the loop, and releases the lock
/// while it writes the log or executes decrees. If that work takes too long, the other thread takes the lock,
/// and the two swap roles.
pub(crate) struct LoopThreads {
    shared: Arc<Shared>,
    machine: Arc<dyn ReplicaHost>,
    pub(crate) driver: Mutex<Driver>,
    pub(crate) log: Arc<Log>,
    servers: Mutex<Option<Servers>>,
    /// The thread that currently runs the loop.
    turning: Mutex<Option<ThreadId>>,
    /// A guard that counts this replica among those with dedicated threads. It is `None` if the replica uses
    /// shared threads.
    _own_threads: Option<Counted>,
}

impl LoopThreads {
    pub(crate) fn new(
        mut driver: Driver,
        log: Arc<Log>,
        servers: Servers,
        own: Option<Counted>,
    ) -> Arc<Self> {
        // Execute decrees on the loop's thread only if the replica has dedicated threads. On a shared event
        // loop, a slow application would block other replicas, and no second thread could take over.
        driver.applies_here = driver.shared.config.apply_on_loop && own.is_some() && !log.has_other_writer();
        let shared = Arc::clone(&driver.shared);
        let servers = Mutex::new(Some(servers));
        Arc::new(LoopThreads {
            shared,
            machine: Arc::clone(&driver.machine),
            driver: Mutex::new(driver),
            log,
            servers,
            turning: Mutex::default(),
            _own_threads: own,
        })
    }

    /// Starts the loop. It runs on the shared event loop `place` if that is given, and otherwise on two
    /// dedicated threads.
    pub(crate) fn start(self: &Arc<Self>, group: &ThreadGroup, place: Option<Place>) -> io::Result<()> {
        let runtime = &self.shared.runtime.0;
        // The panic handler holds only a weak reference. A strong reference could keep the directory locked
        // after the threads have exited.
        let panicked = |runs_turns| {
            let threads = Arc::downgrade(self);
            move |text| {
                if let Some(threads) = threads.upgrade() {
                    threads.panicked(runs_turns, text);
                }
            }
        };
        if let Some(place) = place {
            if !self.log.has_other_writer() {
                let threads = Arc::clone(self);
                self.log.duty.attach(vec![group.task(
                    &runtime.logs,
                    "rsl log",
                    move || threads.write_log(),
                    panicked(false),
                )]);
            }
            self.shared.running();
            place.start(Box::new(HostedLoop::new(Arc::clone(self), group.join_in())));
            return Ok(());
        }
        let start = |name, runs_turns| {
            let threads = Arc::clone(self);
            group.spawn(
                &*runtime.threads,
                name,
                Priority::Highest,
                move || threads.run(runs_turns),
                panicked(runs_turns),
            )
        };
        start("rsl log", false)?;
        self.shared.running();
        start("rsl loop", true)
    }

    /// Ends the loop's second thread after the replica has failed to start.
    pub(crate) fn give_up(self: Arc<Self>) {
        self.log.end();
    }

    /// The body of both threads. The thread with `runs_turns` set runs the loop first.
    fn run(&self, runs_turns: bool) {
        let _span = self.shared.span.enter();
        if runs_turns && let Some(processors) = &self.shared.config.polling {
            pin(processors, Poller::Loop);
        }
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

    /// Writes batches to the log until the replica stops, and then returns true. Returns false earlier if
    /// this thread must take over the loop, or if it runs on a shared worker and has nothing to write.
    fn write_log(&self) -> bool {
        let _span = self.shared.span.enter();
        loop {
            match self.log.wait_for_duty() {
                Duty::RunTurns | Duty::Nothing => return false,
                Duty::Write => self.log.write(),
                Duty::End => {
                    self.log.close();
                    return true;
                }
            }
        }
    }

    /// Runs the loop until the replica ends. Returns `None` if the other thread has taken over the loop.
    fn run_turns(&self) -> Option<StopReason> {
        *self.turning.lock() = Some(thread::current().id());
        let mut driver = self.driver.lock();
        loop {
            if let Some(reason) = driver.ending.take() {
                return Some(reason);
            }
            if mem::take(&mut driver.has_unapplied) {
                if self.log.begin_execution() {
                    drop(driver);
                    execute_on_loop(&self.shared, &*self.machine, &self.log.files);
                    if !self.log.end_execution() {
                        return None;
                    }
                    driver = self.driver.lock();
                } else {
                    self.shared.execution.changed.notify_one();
                }
            }
            let wake_at = if driver.node.is_writing() { self.log.report() } else { None };
            let Turned { batch, is_urgent, stop } = driver.step(wake_at);
            driver.ending = stop;
            if !batch.is_some_and(|batch| self.log.submit(batch, !is_urgent)) {
                continue;
            }
            // This thread is about to block in a log write. A primary hands the queued decrees to the
            // execution thread, so that clients need not wait for the write. A secondary applies them later,
            // after it has acknowledged the write.
            if driver.node.is_primary() && mem::take(&mut driver.has_unapplied) {
                self.shared.execution.changed.notify_one();
            }
            drop(driver);
            let result = self.log.write_here()?;
            driver = self.driver.lock();
            if let Some(reason) = driver.give(NodeEvent::Written(result)) {
                driver.ending = Some(reason);
            }
        }
    }

    /// Ends the replica after its last log write. If the disk hangs, the application is notified without
    /// waiting for that write.
    pub(crate) fn end(&self, reason: &StopReason) {
        let (last, callback_tasks, unloader) = {
            let mut driver = self.driver.lock();
            (driver.end(reason), driver.callback_tasks.clone(), driver.callers.unloader.take())
        };
        if self.log.end() {
            self.log.close();
        } else {
            tracing::warn!("the disk hangs: the replica stops before its last log write is finished");
        }
        callback_tasks.finish(&self.shared, reason.clone(), Some(last), unloader);
        // Close the ports before the replica is marked as ended.
        drop(self.servers.lock().take());
    }

    /// Handles a panic of this thread. `began` is true for the thread that was assigned to run the loop
    /// first.
    fn panicked(&self, began: bool, text: String) {
        let reason = StopReason::Panicked(text);
        let runs_turns = self.turning.lock().map_or(began, |turning| turning == thread::current().id());
        if !runs_turns {
            return self.shared.stop(reason);
        }
        self.end_after_panic(reason);
    }

    /// Ends the replica after a panic, without calling into its engine.
    pub(crate) fn end_after_panic(&self, reason: StopReason) {
        self.log.end();
        let callback_tasks = self.driver.lock().callback_tasks.clone();
        callback_tasks.finish(&self.shared, reason, None, None);
        drop(self.servers.lock().take());
    }
}
