//! `rsl init`: marks a member directory, so that its member may begin a new set [V7-69].

use std::path::PathBuf;
use std::process::ExitCode;

use rsl_core::replica::init_directory;

use crate::common::output;

/// Let a member begin a new set.
///
/// If an address of a new service is beyond loopback, its set begins only after this command at the founders.
/// Run it once on each founder's machine, before the member starts or while it waits. When a majority is
/// marked, the other founders join by themselves. Never run it for a set that has existed, nor from a script
/// that starts the member: lost disks would then give an empty set. A member that joins a set, or starts from
/// a restored backup, does not need it. Exit code 0: marked; 1: the directory has a history, is not a member
/// directory, or cannot be written.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directory: DATA/ID, for the data directory and the id in the member's settings. If it is
    /// missing, it is created with the owner of its parent.
    directory: PathBuf,
}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        // The whole path shows a wrong current directory.
        let path = std::path::absolute(&self.directory).unwrap_or_else(|_| self.directory.clone());
        let directory = path.display();
        match init_directory(&self.directory) {
            Ok(()) => {
                output::print_line(format_args!("marked {directory}: its member may begin a new set"));
                ExitCode::SUCCESS
            }
            Err(error) => {
                output::print_error(format_args!("rsl init: {directory}: {error}"));
                ExitCode::FAILURE
            }
        }
    }
}
