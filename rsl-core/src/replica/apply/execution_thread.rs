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
use crate::threads::catch_panic;

pub(crate) struct ExecutionThread {
    shared: Arc<Shared>,
    machine: Arc<dyn ReplicaHost>,
    files: Arc<Files>,
    /// The executor's access to the disk. It points to `files`, unless a test has replaced it.
    pub(crate) disk: Arc<dyn ExecutionDisk + Send + Sync>,
    /// The thread that writes a snapshot.
    saving: Option<JoinHandle<()>>,
}

/// After saving a checkpoint, the saving thread checks at this interval whether the members have agreed on
/// the digest.
const AGREEMENT_POLL: Duration = Duration::from_millis(5);

impl Drop for ExecutionThread {
    fn drop(&mut self) {
        self.shared.execution.ended();
        self.join_save();
    }
}

impl ExecutionThread {
    pub(crate) fn new(
        shared: Arc<Shared>,
        machine: Arc<dyn ReplicaHost>,
        files: Arc<Files>,
    ) -> ExecutionThread {
        ExecutionThread { shared, machine, disk: Arc::clone(&files) as _, files, saving: None }
    }

    /// Executes queued work until the queue is stopped and empty. On a shared worker thread, returns false
    /// instead of waiting for more work.
    pub(crate) fn run(&mut self) -> bool {
        let (shared, machine, files) = self.parts();
        let executor = shared.executor(&*machine);
        loop {
            match shared.execution.next() {
                Due::Step(step) => self.perform(executor, step),
                Due::CopyState => copy_state(&shared, &*machine, &files),
                Due::Notifications => shared.execution.due.notify_one(),
                Due::Nothing => return false,
                Due::End => {
                    self.join_save();
                    return true;
                }
            }
        }
    }

    fn parts(&self) -> (Arc<Shared>, Arc<dyn ReplicaHost>, Arc<Files>) {
        (Arc::clone(&self.shared), Arc::clone(&self.machine), Arc::clone(&self.files))
    }

    fn perform(&mut self, executor: Executor<'_>, step: Step) {
        let clock = self.shared.clock;
        let counters = &self.shared.counters;
        let started = clock.now();
        match executor.perform(step, &*self.disk, started) {
            Performed::Done => {}
            Performed::Executed(requests, since) => {
                counters.executed(requests, started.since(since), clock.now().since(started))
            }
            Performed::ReadBack(bytes) => counters.log_read(bytes, clock.now().since(started)),
            Performed::Snapshot(save) => {
                self.save_aside(*save).unwrap_or_else(|error| executor.give_up_save(&error))
            }
        }
    }

    fn save_aside(&mut self, save: SnapshotSave) -> io::Result<()> {
        self.join_save();
        let (shared, machine, files) = self.parts();
        self.saving = Some(crate::runtime::service_threads::service_thread("rsl save").spawn(move || {
            let _span = shared.span.enter();
            let executor = shared.executor(&*machine);
            let finish = || {
                let mut save = save;
                while let Some(waiting) = executor.save_snapshot(save, &*files) {
                    save = *waiting;
                    std::thread::sleep(AGREEMENT_POLL);
                }
            };
            catch_panic("rsl save", finish).unwrap_or_else(|text| shared.stop(StopReason::Panicked(text)));
            shared.execution.changed.notify_one();
        })?);
        Ok(())
    }

    fn join_save(&mut self) {
        // The result is ignored, because the saving thread catches its own panics.
        drop(self.saving.take().map(JoinHandle::join));
    }
}
