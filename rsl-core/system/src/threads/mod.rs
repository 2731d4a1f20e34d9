//! Threads that the replicas of a runtime share, so that a thousand replicas do not need thousands of
//! threads.
//!
//! | file | job |
//! |---|---|
//! | `event_loop.rs` | [`event_loop`]: threads that wait for the sockets and timers of many replicas |
//! | `workers.rs` | [`Workers`]: threads for work that may block: callbacks, disks, transfers |
//! | `signal.rs` | [`Signal`]: wakes the consumer of a work queue, which is a dedicated thread or a worker task |
//! | `wake.rs` | [`wake_together`]: wakes a thread once for many pieces of work |
//! | `started.rs` | [`Threads`]: starts threads so that their end can be awaited |
//! | `catch_panic.rs` | reports the panic of a thread |

mod catch_panic;
pub mod event_loop;
mod signal;
mod started;
mod wake;
mod workers;

pub use catch_panic::catch_panic;
pub use signal::{Next, Signal};
pub use started::Threads;
pub use wake::wake_together;
use wake::{Sleeper, wake};
pub use workers::{Task, Workers};

thread_local! {
    static IS_LOOP: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Marks this thread as one that runs the loop of a replica.
pub fn become_loop_thread() {
    IS_LOOP.set(true);
}

/// Runs `body` with this thread's loop-thread flag cleared, so that `body` may wait for the replica's loop.
/// The caller must ensure that another thread can run the loop in the meantime.
pub fn beside_loop<T>(body: impl FnOnce() -> T) -> T {
    let was_loop = IS_LOOP.replace(false);
    let result = body();
    IS_LOOP.set(was_loop);
    result
}

/// Whether this thread runs the loop of a replica, and so must not wait for any replica.
pub fn is_loop_thread() -> bool {
    IS_LOOP.get()
}

/// Returns the number of processors that this process may use. The result is cached, because computing it
/// reads several files.
pub fn processors() -> usize {
    static COUNT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}
