//! The client of a rehearsal: unique requests, the record of their results, and background load.

mod load;
mod traffic;

pub(crate) use load::{BATCH, Load};
pub(crate) use traffic::{Batch, Traffic};
