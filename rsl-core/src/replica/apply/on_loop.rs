//! Executes decrees on the loop's thread if the application is fast. This avoids waking the execution thread.

use std::time::Duration;

use crate::engine::StopReason;
use crate::node::Performed;
use crate::replica::api::ReplicaHost;
use crate::replica::files::Files;
use crate::replica::shared::Shared;
use crate::threads::{beside_loop, catch_panic};

/// The longest time that the loop's thread spends executing decrees. The execution thread then takes over the
/// remaining decrees.
const MAX_TIME_ON_LOOP: Duration = Duration::from_millis(1);

/// Executes pending decrees on the loop's thread, as far as the `ExecutionOrder` allows. Wakes the execution
/// thread if work remains.
pub(crate) fn execute_on_loop(shared: &Shared, machine: &dyn ReplicaHost, files: &Files) {
    let executor = shared.executor(machine);
    let begun = shared.clock.now();
    let mut order = shared.order.lock();
    let mut now = begun;
    // `lend` gives this thread the next step, and keeps the execution thread from working until `take_back`.
    while now.since(begun) < MAX_TIME_ON_LOOP
        && let Some(step) = order.lend(shared)
    {
        drop(order);
        let started = now;
        let mut performed = Performed::Done;
        let perform = || performed = executor.perform(step, files, started);
        // The application may wait for the loop here, because the standby thread can take it over.
        let panic = beside_loop(|| catch_panic("rsl execute", perform)).err();

        now = shared.clock.now();
        if let Performed::Executed(requests, committed_at) = performed {
            shared.counters.executed(requests, committed_at, started, now);
            shared.note_execution(now, requests, now.since(started));
        }

        let is_complete = panic.is_none();
        if let Some(text) = panic {
            shared.stop(StopReason::Panicked(text));
        }
        order = shared.order.lock();
        order.take_back(is_complete);
    }

    let has_work = order.has_work(shared);
    drop(order);
    if has_work {
        shared.execution.changed.notify_one();
    }
}
