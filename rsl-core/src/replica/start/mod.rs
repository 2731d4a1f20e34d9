//! Starts a replica, for the first time or in place, and replays a directory.

mod errors;
mod launch;
mod offline_replay;
mod threads;

pub use errors::{OtherMember, ReplayError, StartError};
