//! Threads that the replicas of a process share, so that a thousand of them need no thousands of threads.
//!
//! | file | job |
//! |---|---|
//! | `event_loop.rs` | [`event_loop`]: threads that wait for the sockets and timers of many replicas |
//! | `workers.rs` | [`Workers`]: threads for work that may block: callbacks, disks, transfers |
//! | `signal.rs` | [`Signal`]: wakes whoever takes work from a queue, a thread of its own or a task of the workers |
//! | `wake.rs` | [`wake_together`]: wakes a thread once for many pieces of work |
//! | `started.rs` | [`spawn`]: starts threads so that their end can be awaited |
//! | `catch_panic.rs` | reports the panic of a thread |

mod catch_panic;
pub(crate) mod event_loop;
mod signal;
mod started;
mod wake;
mod workers;

pub(crate) use catch_panic::catch_panic;
pub(crate) use signal::{Next, Signal};
pub(crate) use started::{join_finished, spawn};
pub(crate) use wake::{Sleeper, wake, wake_together};
pub(crate) use workers::{Task, Workers};

thread_local! {
    static IS_LOOP: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Notes that this thread runs the loop of a replica from now on.
pub(crate) fn become_loop_thread() {
    IS_LOOP.set(true);
}

/// Whether this thread runs the loop of a replica, and so must not wait for one.
pub(crate) fn is_loop_thread() -> bool {
    IS_LOOP.get()
}

/// The number of processors that this process may use. Finding it reads several files, so that happens once.
pub(crate) fn processors() -> usize {
    static COUNT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}
