//! Batches wake-ups, so that a thread is woken once for many pieces of work.

use std::cell::RefCell;
use std::sync::Arc;

/// A thread, or a group of them, that sleeps when it has nothing to do.
pub(super) trait Sleeper {
    /// Wakes a thread if there is work.
    fn wake_now(self: Arc<Self>);
}

thread_local! {
    /// The sleepers to wake at the end of [`wake_together`]. `None` outside that function.
    static DEFERRED: RefCell<Option<Vec<Arc<dyn Sleeper>>>> = const { RefCell::new(None) };
}

/// Wakes `sleeper`: at once, or at the end of the enclosing [`wake_together`].
pub(super) fn wake(sleeper: &Arc<impl Sleeper + 'static>) {
    // The thread-local list is already destroyed if a destructor of the application calls this while the
    // process exits.
    let is_deferred = DEFERRED.try_with(|deferred| {
        let Some(deferred) = &mut *deferred.borrow_mut() else { return false };
        if !deferred.iter().any(|known| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(sleeper))) {
            deferred.push(Arc::clone(sleeper) as _);
        }
        true
    });
    if is_deferred != Ok(true) {
        Arc::clone(sleeper).wake_now();
    }
}

/// Runs `body`, and defers the wake-ups of other threads until `body` returns. This saves wake-ups: a thread
/// that is woken for the first job often goes back to sleep before the second job is queued.
pub fn wake_together(body: impl FnOnce()) {
    /// A guard that performs the postponed wake-ups when it is dropped, even during a panic.
    struct WakeOnDrop;
    impl Drop for WakeOnDrop {
        fn drop(&mut self) {
            for sleeper in DEFERRED.take().into_iter().flatten() {
                sleeper.wake_now();
            }
        }
    }
    // Only the outermost call creates the list, and gets the guard.
    let is_outermost = DEFERRED.try_with(|deferred| {
        let mut deferred = deferred.borrow_mut();
        if deferred.is_some() {
            return false;
        }
        *deferred = Some(Vec::new());
        true
    });
    let _guard = if is_outermost == Ok(true) { Some(WakeOnDrop) } else { None };
    body();
}
