//! `rsl vouch`: allows a replica to vote although its directory is empty or has lost data.

use std::path::PathBuf;
use std::process::ExitCode;

use rsl_core_storage::ToolDisk;
use rsl_core_storage::tools::vouch;

use crate::common::output;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::restart::shortfall;

/// Let a replica vote that waits because its directory is empty or has lost something.
///
/// The replica may be running. It learns what the members that answer have, and then votes. That is safe if
/// the member has never voted. Otherwise acknowledged requests are lost if only absent members have them, and
/// those members must not return with their directories. Exit code 0: vouched; 1: the directory does not
/// wait, or cannot be written.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directory of the replica, which holds its logs.
    directory: PathBuf,
}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        // A directory is marked as waiting only when a replica starts on it. Before that start, predict
        // whether it would find a loss.
        let will_wait = || {
            WorkingDir::open(&self.directory).and_then(|dir| shortfall(&dir)).is_ok_and(|note| note.is_some())
        };
        // The first `vouch` checks that the directory waits, and the second does not.
        let vouched = match vouch(&ToolDisk::InPlace, &self.directory) {
            Err(_) if will_wait() => rsl_core_storage::vouch(&ToolDisk::InPlace, &self.directory),
            vouched => vouched,
        };
        match vouched {
            Ok(()) => {
                output::print_line(format_args!(
                    "vouched for {}: its replica votes as soon as it has caught up",
                    self.directory.display()
                ));
                ExitCode::SUCCESS
            }
            Err(error) => {
                output::print_error(format_args!("rsl vouch: {}: {error}", self.directory.display()));
                ExitCode::FAILURE
            }
        }
    }
}
