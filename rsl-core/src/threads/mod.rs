//! Threads that the replicas of a process share, so that a thousand of them need no thousands of threads.
//!
//! | file | job |
//! |---|---|
//! | `event_loop.rs` | [`event_loop`]: threads that wait for the sockets and timers of many replicas |
//! | `workers.rs` | [`Workers`]: threads for work that may block: callbacks, disks, transfers |
//! | `signal.rs` | [`Signal`]: wakes whoever takes work from a queue, a thread of its own or a task of the workers |
//! | `wake.rs` | [`wake_together`]: wakes a thread once for many pieces of work |
//! | `catch_panic.rs` | reports the panic of a thread |

mod catch_panic;
pub(crate) mod event_loop;
mod signal;
mod wake;
mod workers;

pub(crate) use catch_panic::catch_panic;
pub(crate) use signal::{Next, Signal};
pub(crate) use wake::{Sleeper, wake, wake_together};
pub(crate) use workers::{Task, Workers};

/// The number of processors that this process may use. Finding it reads several files, so that happens once.
pub(crate) fn processors() -> usize {
    static COUNT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
    *COUNT.get_or_init(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get))
}
