//! The files of a running replica, apart from the log that it appends to.

mod directory;
mod rate_limit;
mod scrub;

pub(crate) use directory::{FileSettings, Files, Saved, write_identity};
pub(crate) use scrub::Schedule;
