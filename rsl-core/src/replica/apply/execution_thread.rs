//! The execution thread: performs the steps that the node's `ExecutionOrder` hands out.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use super::state_copy::copy_state;
use crate::engine::StopReason;
use crate::node::{Due, ExecutionDisk, Executor, Performed, SnapshotSave, Step};
use crate::replica::api::ReplicaHost;
use crate::replica::files::Files;
use crate::replica::shared::Shared;
use crate::runtime::service_threads::service_thread;
use crate::threads::catch_panic;

pub(crate) struct ExecutionThread {
    shared: Arc<Shared>,
    machine: Arc<dyn ReplicaHost>,
    files: Arc<Files>,
    /// The executor's access to the disk. It points to `files`, unless a test has replaced it.
    pub(crate) disk: Arc<dyn ExecutionDisk + Send + Sync>,
    /// The thread that writes a snapshot.
    saving_thread: Option<JoinHandle<()>>,
}

/// After saving a checkpoint, the saving thread checks at this interval whether the members have agreed on
/// the digest.
const AGREEMENT_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Drop for ExecutionThread {
    fn drop(&mut self) {
        self.shared.execution.ended();
        self.join_saving_thread();
    }
}

impl ExecutionThread {
    pub(crate) fn new(
        shared: Arc<Shared>,
        machine: Arc<dyn ReplicaHost>,
        files: Arc<Files>,
    ) -> ExecutionThread {
        ExecutionThread { shared, machine, disk: Arc::clone(&files) as _, files, saving_thread: None }
    }

    /// Executes queued work until the queue is stopped and empty. On a shared worker thread, returns false
    /// instead of waiting for more work.
    pub(crate) fn run(&mut self) -> bool {
        let (shared, machine, files) = self.handles();
        let executor = shared.executor(&*machine);
        loop {
            match shared.execution.next() {
                Due::Step(step) => self.perform(executor, step),
                Due::CopyState => copy_state(&shared, &*machine, &files),
                Due::Notifications => shared.execution.notifications_due.notify_one(),
                Due::Nothing => return false,
                Due::End => {
                    self.join_saving_thread();
                    return true;
                }
            }
        }
    }

    fn handles(&self) -> (Arc<Shared>, Arc<dyn ReplicaHost>, Arc<Files>) {
        (Arc::clone(&self.shared), Arc::clone(&self.machine), Arc::clone(&self.files))
    }

    fn perform(&mut self, executor: Executor<'_>, step: Step) {
        let clock = self.shared.clock;
        let counters = &self.shared.counters;
        let started = clock.now();
        match executor.perform(step, &*self.disk, started) {
            Performed::Done => {}
            Performed::Executed(requests, committed_at) => {
                let now = clock.now();
                counters.executed(requests, committed_at, started, now);
                self.shared.note_execution(now, requests, now.since(started));
            }
            Performed::ReadBack(bytes) => counters.log_read(bytes, clock.now().since(started)),
            Performed::Snapshot(save) => {
                if let Err(error) = self.save_in_background(*save) {
                    executor.give_up_save(&error);
                }
            }
        }
    }

    fn save_in_background(&mut self, save: SnapshotSave) -> io::Result<()> {
        self.join_saving_thread();
        let (shared, machine, files) = self.handles();
        self.saving_thread = Some(service_thread("rsl save").spawn(move || {
            let _span = shared.span.enter();
            let executor = shared.executor(&*machine);
            let finish = || {
                let mut save = save;
                while let Some(unfinished) = executor.save_snapshot(save, &*files) {
                    save = *unfinished;
                    std::thread::sleep(AGREEMENT_POLL_INTERVAL);
                }
            };
            if let Err(text) = catch_panic("rsl save", finish) {
                shared.stop(StopReason::Panicked(text));
            }
            shared.execution.changed.notify_one();
        })?);
        Ok(())
    }

    fn join_saving_thread(&mut self) {
        // The result is ignored, because the saving thread catches its own panics.
        drop(self.saving_thread.take().map(JoinHandle::join));
    }
}
