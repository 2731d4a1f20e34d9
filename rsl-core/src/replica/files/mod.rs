//! The files of a running replica, apart from the log that it appends to.

mod backup;
mod directory;
mod rate_limit;
mod room;
mod scrub;
mod state_stream;

pub use backup::{BackupError, restore_directory, write_backup, write_state_backup};
pub(crate) use directory::{FileSettings, Files, Saved, write_identity};
pub(crate) use room::reserve_for;
pub(crate) use scrub::Schedule;
pub use state_stream::receive_state;
pub(crate) use state_stream::send_state;
