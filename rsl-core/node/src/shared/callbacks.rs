//! The callback lock, and a thread-local flag that shows whether a thread is inside a replica's callback.

use std::cell::Cell;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The maximum tracked depth of nested callbacks. Callbacks nest when a callback starts, replays or unloads
/// another replica. Beyond this depth, the thread is assumed to be inside a callback of every replica.
const MAX_DEPTH: usize = 16;

// These thread-local variables have no destructor, so they can still be read while the process exits.
thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static REPLICAS: [Cell<usize>; MAX_DEPTH] = const { [const { Cell::new(0) }; MAX_DEPTH] };
}

/// Orders callbacks as section 18 of the protocol specification requires: an exclusive callback overlaps no
/// other callback that takes the lock, and shared ones overlap each other [PROTO-172]. The API methods of the
/// replica never take this lock [PROTO-174].
#[derive(Debug, Default)]
pub struct CallbackLock {
    lock: RwLock<()>,
    /// The address of this allocation identifies the replica within the process.
    replica: Arc<u8>,
}

/// A guard that marks the thread as being inside a callback. Dropping the guard removes the mark.
#[derive(Debug)]
pub struct Inside(());

impl Drop for Inside {
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

/// Holds the lock exclusively, and hands it to those who wait. The execution thread would otherwise lock it
/// for its next decree before they wake up.
#[derive(Debug)]
pub struct Exclusive<'a>(Option<RwLockWriteGuard<'a, ()>>);

impl Drop for Exclusive<'_> {
    fn drop(&mut self) {
        if let Some(guard) = self.0.take() {
            RwLockWriteGuard::unlock_fair(guard);
        }
    }
}

impl CallbackLock {
    /// The lock for the same replica after its next restart.
    pub fn for_next_run(&self) -> CallbackLock {
        CallbackLock { lock: RwLock::default(), replica: Arc::clone(&self.replica) }
    }

    /// Takes the lock for a callback that changes the state.
    pub fn exclusive(&self) -> (Exclusive<'_>, Inside) {
        (Exclusive(Some(self.lock.write())), self.unlocked())
    }

    /// Takes the lock for a callback that reads the state.
    pub fn shared(&self) -> (RwLockReadGuard<'_, ()>, Inside) {
        (self.lock.read(), self.unlocked())
    }

    /// Marks the thread as being inside a callback, without taking the lock. Used for a callback that may
    /// overlap all others.
    pub fn unlocked(&self) -> Inside {
        let depth = DEPTH.replace(DEPTH.get() + 1);
        REPLICAS.with(|replicas| {
            if let Some(slot) = replicas.get(depth) {
                slot.set(Arc::as_ptr(&self.replica).addr());
            }
        });
        Inside(())
    }

    /// Whether the calling thread is inside a callback of this replica, and so must not wait for the replica
    /// to stop [API-107].
    pub fn is_inside(&self) -> bool {
        let is_own = |replica: &Cell<usize>| replica.get() == Arc::as_ptr(&self.replica).addr();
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

    /// In one round, the reader might win the race for the lock by chance.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_waiting_shared_callback_comes_before_the_next_exclusive_one() {
        let lock = &CallbackLock::default();
        for round in 0..50 {
            let executing = lock.exclusive();
            let (end, ended) = std::sync::mpsc::channel::<()>();
            let name = format!("reader {round}");
            std::thread::scope(|scope| {
                let read = move || drop((lock.shared(), ended.recv()));
                std::thread::Builder::new().name(name.clone()).spawn_scoped(scope, read).unwrap();
                test_support::until(|| test_support::sleeps(&name));
                drop(executing);
                let has_reader = lock.lock.try_write().is_none();
                drop(end);
                assert!(has_reader, "round {round}");
            });
        }
    }
}
