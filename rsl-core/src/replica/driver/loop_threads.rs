//! Runs a replica's loop on two threads, so that a slow disk or a slow application does not stall it.
//!
//! One thread runs the loop's *turns* (iterations), and usually writes the log itself. The other one *stands
//! by*: it writes the log while the disk is slow, and takes over the turns if the first thread is blocked.
//! The blocked thread stands by afterwards. [`Log`] tells each thread what to do.
//!
//! If replicas share threads, [`HostedLoop`] runs the turns, and the standby only writes the log.

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::{io, mem};

use parking_lot::{Mutex, MutexGuard};

use super::hosted_loop::HostedLoop;
use super::{Driver, TurnOutcome};
use crate::engine::StopReason;
use crate::replica::api::ReplicaHost;
use crate::replica::apply::execute_on_loop;
use crate::replica::catch_up::Servers;
use crate::replica::commit::{Duty, Log};
use crate::replica::shared::Shared;
use crate::runtime::{CountGuard, Poller, Priority, ThreadGroup, pin};
use crate::threads::event_loop::Place;

/// What the two threads share. The thread that runs the turns holds the lock of `driver`. It releases the
/// lock while it writes the log or executes decrees, so that the other thread can take over.
pub(crate) struct LoopThreads {
    shared: Arc<Shared>,
    machine: Arc<dyn ReplicaHost>,
    pub(crate) driver: Mutex<Driver>,
    pub(crate) log: Arc<Log>,
    /// The listeners of the replica. They are dropped when it ends, which closes their ports.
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

/// Why a thread stops standing by.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StandbyEnd {
    /// The other thread is blocked, so this one must run the turns.
    TakeOver,
    /// There is nothing to write now. Only a task on a shared worker gets this, and it runs again later.
    Idle,
    /// The replica has stopped, and the log is closed.
    Stopped,
}

/// Why a thread stops running the turns.
enum TurnsEnd {
    /// This thread was blocked for too long, and the other one runs the turns now.
    TakenOver,
    Stop(StopReason),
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

    /// Starts the loop. It runs on the shared event loop `event_loop` if that is given, and otherwise on two
    /// dedicated threads.
    pub(crate) fn start(self: &Arc<Self>, group: &ThreadGroup, event_loop: Option<Place>) -> io::Result<()> {
        if let Some(event_loop) = event_loop {
            self.start_on_shared_threads(group, event_loop);
            return Ok(());
        }
        self.spawn(group, "rsl log", FirstRole::Standby)?;
        self.shared.mark_running();
        self.spawn(group, "rsl loop", FirstRole::Loop)
    }

    fn start_on_shared_threads(self: &Arc<Self>, group: &ThreadGroup, event_loop: Place) {
        // The event loop must not block, so a task on a worker writes the log, unless the device does.
        if !self.log.device_has_writer() {
            let threads = Arc::clone(self);
            // A task returns whether it has ended for good.
            let write_log = move || threads.stand_by() == StandbyEnd::Stopped;
            let workers = &self.shared.runtime.resources.logs;
            let task = group.task(workers, "rsl log", write_log, self.panic_handler(FirstRole::Standby));
            self.log.duty.attach(vec![task]);
        }
        self.shared.mark_running();
        event_loop.start(Box::new(HostedLoop::new(Arc::clone(self), group.register_thread())));
    }

    fn spawn(self: &Arc<Self>, group: &ThreadGroup, name: &str, role: FirstRole) -> io::Result<()> {
        let threads = Arc::clone(self);
        let spawner = &*self.shared.runtime.resources.threads;
        group.spawn(spawner, name, Priority::Highest, move || threads.run(role), self.panic_handler(role))
    }

    fn panic_handler(self: &Arc<Self>, role: FirstRole) -> impl Fn(String) + Send + Sync + use<> {
        // A strong reference could keep the directory locked after the threads have exited.
        let threads = Arc::downgrade(self);
        move |text| {
            if let Some(threads) = threads.upgrade() {
                threads.panicked(role, text);
            }
        }
    }

    /// Ends the standby thread after the replica has failed to start. It ends when the log is drained.
    pub(crate) fn end_after_failed_start(self: Arc<Self>) {
        self.log.drain();
    }

    /// The body of both threads, which alternate between running the turns and standing by.
    fn run(&self, role: FirstRole) {
        let _span = self.shared.span.enter();
        // With the setting `polling`, the loop never sleeps, so it gets a processor of its own.
        if role == FirstRole::Loop
            && let Some(processors) = &self.shared.config.polling
        {
            pin(processors, Poller::Loop);
        }
        crate::threads::become_loop_thread();

        // Unless the replica has stopped, `stand_by` returns because this thread must take over.
        if role == FirstRole::Standby && self.stand_by() == StandbyEnd::Stopped {
            return;
        }
        loop {
            match self.run_turns() {
                TurnsEnd::Stop(reason) => return self.end(&reason),
                TurnsEnd::TakenOver => {}
            }
            if self.stand_by() == StandbyEnd::Stopped {
                return;
            }
        }
    }

    /// Writes the batches that the thread of the turns does not write itself.
    fn stand_by(&self) -> StandbyEnd {
        let _span = self.shared.span.enter();
        loop {
            match self.log.wait_for_duty() {
                Duty::Write => self.log.write(),
                Duty::RunTurns => return StandbyEnd::TakeOver,
                Duty::Nothing => return StandbyEnd::Idle,
                Duty::End => {
                    self.log.close();
                    return StandbyEnd::Stopped;
                }
            }
        }
    }

    /// Runs the loop until the replica must stop, or the other thread takes over.
    fn run_turns(&self) -> TurnsEnd {
        *self.loop_thread.lock() = Some(thread::current().id());
        let mut driver = self.driver.lock();
        loop {
            if let Some(reason) = driver.pending_stop.take() {
                return TurnsEnd::Stop(reason);
            }

            if mem::take(&mut driver.has_unexecuted_decrees) {
                let Some(relocked) = self.execute_decrees(driver) else { return TurnsEnd::TakenOver };
                driver = relocked;
            }

            let next_hang_check = if driver.node.is_writing() { self.log.check_for_hang() } else { None };
            let TurnOutcome { batch, is_urgent, stop } = driver.wait_and_turn(next_hang_check);
            // A stop waits for the next iteration, so that the last batch still reaches the log.
            driver.pending_stop = stop;

            let Some(batch) = batch else { continue };
            let may_block = !is_urgent;
            let must_write_here = self.log.submit(batch, may_block);
            if must_write_here {
                let Some(relocked) = self.write_log(driver) else { return TurnsEnd::TakenOver };
                driver = relocked;
            }
        }
    }

    /// Executes the chosen decrees on this thread, with the driver unlocked. Returns the driver again, or
    /// `None` if the other thread has taken over the turns meanwhile.
    fn execute_decrees<'a>(&'a self, driver: MutexGuard<'a, Driver>) -> Option<MutexGuard<'a, Driver>> {
        let is_standby_free = self.log.begin_execution();
        if !is_standby_free {
            // No thread could take over if the application blocked this one.
            self.wake_execution_thread();
            return Some(driver);
        }

        drop(driver);
        execute_on_loop(&self.shared, &*self.machine, &self.log.files);
        let still_runs_turns = self.log.end_execution();
        if still_runs_turns { Some(self.driver.lock()) } else { None }
    }

    /// Writes the submitted batch on this thread, with the driver unlocked, and tells the node the result.
    /// Returns the driver again, or `None` if the other thread has taken over the turns meanwhile.
    fn write_log<'a>(&'a self, mut driver: MutexGuard<'a, Driver>) -> Option<MutexGuard<'a, Driver>> {
        // This thread is about to block. A primary hands the queued decrees to the execution thread, so that
        // clients need not wait for the write. A secondary executes them after it has acknowledged the write.
        if driver.node.is_primary() && driver.has_unexecuted_decrees {
            driver.has_unexecuted_decrees = false;
            self.wake_execution_thread();
        }

        drop(driver);
        let result = self.log.write_here()?;

        let mut driver = self.driver.lock();
        if let Some(reason) = driver.end_write(result) {
            driver.pending_stop = Some(reason);
        }
        Some(driver)
    }

    fn wake_execution_thread(&self) {
        self.shared.execution.changed.notify_one();
    }

    /// Ends the replica after its last log write. If the disk hangs, the application is notified without
    /// waiting for that write.
    pub(crate) fn end(&self, reason: &StopReason) {
        let mut driver = self.driver.lock();
        let last_status = driver.end(reason);
        // The last write of the log may take long, and nothing is answered from now on.
        driver.net.close();
        let callback_tasks = driver.callback_tasks.clone();
        let unloader = driver.callers.unloader.take();
        drop(driver);

        let is_all_written = self.log.drain();
        if is_all_written {
            self.log.close();
        } else {
            tracing::warn!("the disk hangs: the replica stops before its last log write is finished");
        }
        callback_tasks.finish(&self.shared, reason.clone(), Some(last_status), unloader);
        // Close the ports before the replica is marked as ended.
        drop(self.servers.lock().take());
    }

    /// Handles a panic of this thread. If it ran the turns, it must end the replica itself. Otherwise it asks
    /// the loop to stop.
    fn panicked(&self, role: FirstRole, text: String) {
        let reason = StopReason::Panicked(text);
        let runs_turns = match *self.loop_thread.lock() {
            Some(loop_thread) => loop_thread == thread::current().id(),
            // No thread has begun to run the turns.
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
        let last_status = None;
        let unloader = None;
        callback_tasks.finish(&self.shared, reason, last_status, unloader);
        drop(self.servers.lock().take());
    }
}
