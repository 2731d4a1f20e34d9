//! The callback lock, and a mark for threads that are inside a callback of a replica.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Callbacks nest when one starts, replays or unloads another replica. Beyond this depth a thread counts as inside all.
const MOST_NESTED: usize = 16;

// These have no destructor, so they can still be read while the process exits.
thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static REPLICAS: [Cell<u64>; MOST_NESTED] = const { [const { Cell::new(0) }; MOST_NESTED] };
}

/// Orders callbacks as section 18 of the protocol specification requires: an exclusive callback overlaps no other
/// callback that takes the lock, and shared ones overlap each other [PROTO-172]. The API methods of the replica never
/// take this lock [PROTO-174].
#[derive(Debug)]
pub(super) struct CallbackLock {
    lock: RwLock<()>,
    /// Tells the replica from the others of the process.
    replica: u64,
}

impl Default for CallbackLock {
    fn default() -> CallbackLock {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        CallbackLock { lock: RwLock::default(), replica: NEXT.fetch_add(1, Ordering::Relaxed) }
    }
}

/// Marks the thread as inside a callback until it is dropped.
#[derive(Debug)]
pub(super) struct Inside(());

impl Drop for Inside {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

impl CallbackLock {
    /// The lock for the next run of the same replica.
    pub(super) fn for_next_run(&self) -> CallbackLock {
        CallbackLock { lock: RwLock::default(), replica: self.replica }
    }

    pub(super) fn exclusive(&self) -> (RwLockWriteGuard<'_, ()>, Inside) {
        (self.lock.write(), self.unlocked())
    }

    pub(super) fn shared(&self) -> (RwLockReadGuard<'_, ()>, Inside) {
        (self.lock.read(), self.unlocked())
    }

    /// For a callback that may overlap all others.
    pub(super) fn unlocked(&self) -> Inside {
        let depth = DEPTH.replace(DEPTH.get() + 1);
        REPLICAS.with(|replicas| replicas.get(depth).map(|place| place.set(self.replica)));
        Inside(())
    }

    /// Whether the calling thread is inside a callback of this replica, and so cannot wait for its end [API-107].
    pub(super) fn is_inside(&self) -> bool {
        let is_own = |replica: &Cell<u64>| replica.get() == self.replica;
        REPLICAS.with(|replicas| replicas.get(..DEPTH.get()).is_none_or(|entered| entered.iter().any(is_own)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_inside_the_replicas_whose_callbacks_it_runs() {
        let locks: [CallbackLock; 3] = Default::default();
        let inside = || locks.each_ref().map(CallbackLock::is_inside);
        let outer = locks[0].exclusive();
        let inner = locks[1].unlocked();
        assert_eq!(inside(), [true, true, false]);
        assert!(locks[0].for_next_run().is_inside());
        drop(inner);
        assert_eq!(inside(), [true, false, false]);
        drop(outer);
        assert_eq!(inside(), [false; 3]);
    }
}
