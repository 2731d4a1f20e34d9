//! Starts a replica, restarts it in place, or replays the log of a member directory offline.

mod errors;
mod launch;
mod offline_replay;
mod threads;

pub use errors::{OtherMember, ReplayError, StartError};
