//! Tracks which machines have a callback that is waiting for another machine to stop, so that two machines
//! never wait for each other.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use crate::machine::Machine;

/// A pair of machine pointers, `(waiter, target)`. A callback of `waiter` is waiting for `target` to stop.
type Wait = (usize, usize);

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
        let inside = Machine::all().into_iter().filter(|one| one.is_inside_callback());
        let own: Vec<Wait> = inside.map(|one| (address(&one), address(machine))).collect();
        let mut waits = WAITS.lock();
        // Collect `machine` and all machines that it waits for, directly or through others.
        let mut awaited = BTreeSet::new();
        let mut next = vec![address(machine)];
        while let Some(one) = next.pop() {
            if awaited.insert(one) {
                next.extend(waits.iter().filter(|(waiter, _)| *waiter == one).map(|(_, other)| other));
            }
        }
        if own.iter().any(|(waiter, _)| awaited.contains(waiter)) {
            return None;
        }
        waits.extend(&own);
        Some(Waiting(own))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waits = WAITS.lock();
        for wait in &self.0 {
            // Remove only one entry, because another callback of the same machine may have registered an
            // equal one.
            if let Some(place) = waits.iter().position(|known| known == wait) {
                waits.swap_remove(place);
            }
        }
    }
}
