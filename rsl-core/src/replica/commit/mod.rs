//! Makes log records durable, in one batch for each turn (iteration) of the loop.
//!
//! The loop submits a batch to the [`Log`], and is told when it is durable. `device.rs` has the two ways to
//! make it durable: a sync of the log file, and a commit of a journal.

mod device;
mod log;

pub(crate) use device::{Device, FileDevice, JournalDevice};
pub(crate) use log::{Duty, LAST_WRITE_TIMEOUT, Log};
