//! Wakes threads once for many things that they have to do.

use std::cell::RefCell;

/// A thread, or a group of them, that sleeps when it has nothing to do.
pub(crate) trait Sleeper: Sync {
    /// Wakes a thread if there is work.
    fn wake_now(&'static self);
}

thread_local! {
    /// Who is woken at the end of [`wake_together`]. `None` outside of it.
    static LATER: RefCell<Option<Vec<&'static dyn Sleeper>>> = const { RefCell::new(None) };
}

/// Wakes `sleeper`, within [`wake_together`] at its end.
pub(crate) fn wake(sleeper: &'static dyn Sleeper) {
    // The list is gone when a destructor of the application calls while the process exits.
    let is_later = LATER.try_with(|later| {
        let Some(later) = &mut *later.borrow_mut() else { return false };
        if !later.iter().any(|known| std::ptr::addr_eq(*known, sleeper)) {
            later.push(sleeper);
        }
        true
    });
    if is_later != Ok(true) {
        sleeper.wake_now();
    }
}

/// Runs `body`, which gives work to other threads, and wakes them afterwards: a thread that is woken for the first piece of
/// work often sleeps again before the second one comes.
pub(crate) fn wake_together(body: impl FnOnce()) {
    /// Wakes them after a panic as well.
    struct Woken;
    impl Drop for Woken {
        fn drop(&mut self) {
            LATER.take().into_iter().flatten().for_each(|sleeper| sleeper.wake_now());
        }
    }
    if LATER.with_borrow_mut(|later| later.replace(Vec::new()).is_some()) {
        unreachable!("it is not nested");
    }
    let _woken = Woken;
    body();
}
