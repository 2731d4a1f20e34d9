//! What all threads of a replica share: its queues, counters and mailbox.

mod execution_queue;
mod executor;
mod health;
mod histogram;
mod mailbox;
mod reading;
mod reads;
mod run;
mod stats;

pub use crate::node::{Cookie, Grouping, Refused};
pub use health::PeerHealth;
pub(crate) use histogram::Histogram;
pub(crate) use mailbox::{Ending, LoopMessage, Mailbox};
pub(crate) use reading::{LoopReading, Reading, Replicas, STUCK_AFTER};
pub(crate) use reads::ReadCompletion;
pub(crate) use run::{Life, Located, Shared, Watcher};
pub use stats::{Span, Stats};
