//! The two threads of a replica's loop. One runs the loop's turns (iterations) and usually writes the log
//! itself. The other one helps when the disk is slow or hangs.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::{io, mem};

use parking_lot::Mutex;

use super::hosted_loop::HostedLoop;
use super::{Driver, TurnOutcome};
use crate::engine::StopReason;
use crate::node::NodeEvent;
use crate::replica::api::ReplicaHost;
use crate::replica::apply::execute_on_loop;
use crate::replica::catch_up::Servers;
use crate::replica::commit::{Duty, Log};
use crate::replica::shared::Shared;
use crate::runtime::{CountGuard, Poller, Priority, ThreadGroup, pin};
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
    loop_thread: Mutex<Option<ThreadId>>,
    /// A guard that counts this replica among those with dedicated threads. It is `None` if the replica uses
    /// shared threads.
    _own_threads: Option<CountGuard>,
}

/// The role in which one of the two threads begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstRole {
    /// The thread runs the turns.
    Loop,
    /// The thread writes the log while the disk is slow, and takes over the turns if the other one is
    /// blocked.
    Standby,
}

impl LoopThreads {
    pub(crate) fn new(
        mut driver: Driver,
        log: Arc<Log>,
        servers: Servers,
        own_threads: Option<CountGuard>,
    ) -> Arc<Self> {
        // Execute decrees on the loop's thread only if the replica has dedicated threads. On a shared event
        // loop, a slow application would block other replicas, and no second thread could take over.
        let has_standby_thread = own_threads.is_some() && !log.device_has_writer();
        driver.executes_on_loop = driver.shared.config.apply_on_loop && has_standby_thread;
        let shared = Arc::clone(&driver.shared);
        let servers = Mutex::new(Some(servers));
        Arc::new(LoopThreads {
            shared,
            machine: Arc::clone(&driver.machine),
            driver: Mutex::new(driver),
            log,
            servers,
            loop_thread: Mutex::default(),
            _own_threads: own_threads,
        })
    }

    /// Starts the loop. It runs on the shared event loop `place` if that is given, and otherwise on two
    /// dedicated threads.
    pub(crate) fn start(self: &Arc<Self>, group: &ThreadGroup, place: Option<Place>) -> io::Result<()> {
        let runtime = &self.shared.runtime.resources;
        // The panic handler holds only a weak reference. A strong reference could keep the directory locked
        // after the threads have exited.
        let panic_handler = |role| {
            let threads = Arc::downgrade(self);
            move |text| {
                if let Some(threads) = threads.upgrade() {
                    threads.panicked(role, text);
                }
            }
        };

        if let Some(place) = place {
            if !self.log.device_has_writer() {
                let threads = Arc::clone(self);
                let body = move || threads.stand_by();
                let task = group.task(&runtime.logs, "rsl log", body, panic_handler(FirstRole::Standby));
                self.log.duty.attach(vec![task]);
            }
            self.shared.mark_running();
            place.start(Box::new(HostedLoop::new(Arc::clone(self), group.register_thread())));
            return Ok(());
        }

        let start = |name, role| {
            let threads = Arc::clone(self);
            group.spawn(
                &*runtime.threads,
                name,
                Priority::Highest,
                move || threads.run(role),
                panic_handler(role),
            )
        };
        start("rsl log", FirstRole::Standby)?;
        self.shared.mark_running();
        start("rsl loop", FirstRole::Loop)
    }

    /// Ends the loop's second thread after the replica has failed to start.
    pub(crate) fn give_up(self: Arc<Self>) {
        self.log.drain();
    }

    /// The body of both threads, which alternate between running the turns and standing by.
    fn run(&self, role: FirstRole) {
        let _span = self.shared.span.enter();
        if role == FirstRole::Loop
            && let Some(processors) = &self.shared.config.polling
        {
            pin(processors, Poller::Loop);
        }
        crate::threads::become_loop_thread();

        let mut has_ended = false;
        if role == FirstRole::Standby {
            has_ended = self.stand_by();
        }
        while !has_ended {
            if let Some(reason) = self.run_turns() {
                return self.end(&reason);
            }
            has_ended = self.stand_by();
        }
    }

    /// Writes batches to the log until the replica stops, and then returns true. Returns false earlier if
    /// this thread must take over the loop, or if it runs on a shared worker and has nothing to write.
    fn stand_by(&self) -> bool {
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
        *self.loop_thread.lock() = Some(thread::current().id());
        let mut driver = self.driver.lock();
        loop {
            if let Some(reason) = driver.pending_stop.take() {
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

            let wake_at = if driver.node.is_writing() { self.log.check_for_hang() } else { None };
            let TurnOutcome { batch, is_urgent, stop } = driver.wait_and_turn(wake_at);
            driver.pending_stop = stop;
            let Some(batch) = batch else { continue };
            let may_block = !is_urgent;
            let writes_here = self.log.submit(batch, may_block);
            if !writes_here {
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
            if let Some(reason) = driver.pass_to_node(NodeEvent::Written(result)) {
                driver.pending_stop = Some(reason);
            }
        }
    }

    /// Ends the replica after its last log write. If the disk hangs, the application is notified without
    /// waiting for that write.
    pub(crate) fn end(&self, reason: &StopReason) {
        let mut driver = self.driver.lock();
        let last_status = driver.end(reason);
        let callback_tasks = driver.callback_tasks.clone();
        let unloader = driver.callers.unloader.take();
        drop(driver);

        if self.log.drain() {
            self.log.close();
        } else {
            tracing::warn!("the disk hangs: the replica stops before its last log write is finished");
        }
        callback_tasks.finish(&self.shared, reason.clone(), Some(last_status), unloader);
        // Close the ports before the replica is marked as ended.
        drop(self.servers.lock().take());
    }

    /// Handles a panic of this thread.
    fn panicked(&self, role: FirstRole, text: String) {
        let reason = StopReason::Panicked(text);
        let runs_turns = match *self.loop_thread.lock() {
            Some(loop_thread) => loop_thread == thread::current().id(),
            None => role == FirstRole::Loop,
        };
        if runs_turns {
            self.end_after_panic(reason);
        } else {
            self.shared.stop(reason);
        }
    }

    /// Ends the replica after a panic, without calling into its engine.
    pub(crate) fn end_after_panic(&self, reason: StopReason) {
        self.log.drain();
        let callback_tasks = self.driver.lock().callback_tasks.clone();
        callback_tasks.finish(&self.shared, reason, None, None);
        drop(self.servers.lock().take());
    }
}
