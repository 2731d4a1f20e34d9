//! Tracks which machines have a callback that is waiting for another machine to stop, so that two machines
//! never wait for each other.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use crate::machine::Machine;

/// A callback of `waiter` is waiting for `target` to stop. Both are the addresses of machines.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Wait {
    waiter: usize,
    target: usize,
}

static WAITS: Mutex<Vec<Wait>> = Mutex::new(Vec::new());

/// A guard which records that the callbacks on this thread are waiting for a machine to stop. Dropping the
/// guard removes those entries from `WAITS`.
pub(crate) struct Waiting(Vec<Wait>);

fn address(machine: &Machine) -> usize {
    std::ptr::from_ref(machine).addr()
}

impl Waiting {
    /// Registers that this thread waits for `machine` to end. Returns `None` if that would deadlock, because
    /// the machine waits, directly or through other machines, for a callback on this thread.
    pub(crate) fn for_end_of(machine: &Machine) -> Option<Waiting> {
        let target = address(machine);
        let in_callback = Machine::all().into_iter().filter(|waiter| waiter.is_inside_callback());
        let new_waits: Vec<Wait> =
            in_callback.map(|waiter| Wait { waiter: address(&waiter), target }).collect();

        let mut waits = WAITS.lock();
        // Collect `machine` and all machines that it waits for, directly or through others.
        let mut awaited = BTreeSet::new();
        let mut to_visit = vec![target];
        while let Some(current) = to_visit.pop() {
            if awaited.insert(current) {
                to_visit.extend(waits.iter().filter(|wait| wait.waiter == current).map(|wait| wait.target));
            }
        }
        if new_waits.iter().any(|wait| awaited.contains(&wait.waiter)) {
            return None;
        }
        waits.extend(&new_waits);
        Some(Waiting(new_waits))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waits = WAITS.lock();
        for wait in &self.0 {
            // Remove only one entry, because another callback of the same machine may have registered an
            // equal one.
            if let Some(index) = waits.iter().position(|other| other == wait) {
                waits.swap_remove(index);
            }
        }
    }
}
