//! File handling that uses the operating system: backups, the threads that copy a state, and the timer that
//! paces checkpoints.

mod backup;
mod closing;
mod copying;
mod init;
mod private;
mod restore_point;
mod timer;

pub use crate::node::files::receive_state;
pub(crate) use crate::node::files::{FileSettings, Files, reserve_for};
pub use backup::{
    BackupError, NewDirectories, check_backup_path, restore_directory, restore_to_point, restore_with_token,
    write_backup, write_state_backup, write_unchecked_backup,
};
pub use copying::Copying;
pub use init::{InitError, init_directory};
pub use private::{PrivateDisk, make_archive_private, make_private};
pub use restore_point::find_restore_point;
pub(crate) use timer::SystemTimer;
