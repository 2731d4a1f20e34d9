//! What all threads of a replica share: its queues, counters and mailbox.

mod admission;
mod announcement;
mod callbacks;
mod execution_queue;
mod health;
mod histogram;
mod mailbox;
mod progress;
mod reading;
mod reads;
mod result;
mod run;
mod stats;
mod stored;

pub(crate) use admission::Admission;
pub use admission::Grouping;
pub(crate) use announcement::{Announcement, aborts};
pub(crate) use execution_queue::{Job, NextVote, Step};
pub use health::PeerHealth;
pub(crate) use histogram::Histogram;
pub(crate) use mailbox::{Ending, LoopMessage, Mailbox, Written};
pub(crate) use progress::Progress;
pub(crate) use reading::{LoopReading, Reading, Replicas};
pub(crate) use reads::Answer;
pub use result::{Cookie, Refused};
pub(crate) use run::{Life, Shared, Watcher};
pub use stats::{Span, Stats};
