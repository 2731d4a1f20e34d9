//! `rsl init`: marks member directories, so that their members may begin a new set [V7-69].

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rsl_core::replica::{InitError, init_directory};
use rsl_core::types::MemberId;
use rsl_core_protocol::format::{FOUNDER_FILE, IDENTITY_FILE};
use rsl_core_storage::ToolDisk;
use rsl_core_storage::tools::{check_init, member_directory};

use crate::common::output;
use crate::common::text_input::values::member_id;

const FAILED: u8 = 1;
const HAS_BEGUN: u8 = 3;
#[cfg(unix)]
const ROOT: u32 = 0;

/// Let the first members of a new service begin their set.
///
/// Run it once on each founder's machine, as the user of the service, before the member starts or while it
/// waits. When a majority is marked, the other founders join by themselves. Never run it for a set that has
/// existed, nor from a script that starts the member: lost disks would then give an empty set. A member that
/// joins a set, or starts from a restored backup, does not need it. All directories are checked before any
/// is marked. Exit code 0: marked; 3: the set has begun already; 1: any other failure.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directories, such as data/1. A missing one is created with the owner of its parent.
    #[arg(required = true, value_name = "DIRECTORY")]
    directories: Vec<PathBuf>,
    /// The member's id. DIRECTORY is then the data directory of its settings. An id that is no number needs
    /// this option, unless the member has started already.
    #[arg(long, value_parser = member_id)]
    id: Option<MemberId>,
}

/// The exit code and the reason.
type Refusal = (u8, String);

fn refusal(directory: &Path, error: &InitError) -> Refusal {
    let code = if matches!(error, InitError::HasHistory) { HAS_BEGUN } else { FAILED };
    (code, format!("{}: {error}", directory.display()))
}

impl Args {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let Err((code, why)) = self.mark_all() else { return ExitCode::SUCCESS };
        output::print_error(format_args!("rsl init: {why}"));
        ExitCode::from(code)
    }

    fn mark_all(&self) -> Result<(), Refusal> {
        // One history shows that the set has begun, and that the other directories must not be marked.
        let checked: Vec<_> = self.directories.iter().map(|given| self.checked(given)).collect();
        if let Some(refusal) = checked.iter().filter_map(|found| found.as_ref().err()).max() {
            return Err(refusal.clone());
        }
        for directory in checked.into_iter().flatten() {
            init_directory(&directory).map_err(|error| refusal(&directory, &error))?;
            let directory = directory.display();
            output::print_line(format_args!("marked {directory}: its member may begin a new set"));
        }
        Ok(())
    }

    /// Returns the member directory, if its member will find the mark there, and can use it.
    fn checked(&self, given: &Path) -> Result<PathBuf, Refusal> {
        // The whole path shows a wrong current directory.
        let given = std::path::absolute(given).unwrap_or_else(|_| given.to_owned());
        let refused = |why: &dyn std::fmt::Display| (FAILED, format!("{}: {why}", given.display()));
        let has_started = given.join(IDENTITY_FILE).exists();
        let directory = match self.id {
            Some(_) if has_started => {
                check_init(&ToolDisk::InPlace, &given).map_err(|error| refusal(&given, &error))?;
                return Err(refused(&"it is a member directory: leave out --id"));
            }
            Some(id) if given.ends_with(id.to_string()) => {
                return Err(refused(
                    &"it is named like the member. With --id, name the data directory above it",
                ));
            }
            Some(id) => member_directory(&given, id).map_err(|error| refused(&error))?,
            None => given.clone(),
        };
        if directory.exists() {
            check_init(&ToolDisk::InPlace, &directory).map_err(|error| refusal(&directory, &error))?;
        }
        // A member that has started has shown that it can use its directory.
        if !directory.join(IDENTITY_FILE).exists() {
            check_owner(&directory).map_err(|why| refused(&why))?;
        }

        let is_number = given.file_name().is_some_and(|name| name.to_string_lossy().parse::<u64>().is_ok());
        if self.id.is_none() && !has_started && !is_number && !given.join(FOUNDER_FILE).exists() {
            return Err(refused(
                &"it may be a data directory, where no member looks for the mark. Name the data directory and \
                  the member, as in `rsl init DATA --id ID`. If member_id_in_working_dir is off, start the \
                  member first instead",
            ));
        }
        Ok(directory)
    }
}

/// Fails if `directory`, which other users cannot enter, may have or get another owner than the service.
#[cfg(unix)]
fn check_owner(directory: &Path) -> Result<(), String> {
    use std::os::unix::fs::MetadataExt as _;

    let found = directory.ancestors().skip(1).find_map(|above| Some((above, above.metadata().ok()?)));
    let Some((above, parent)) = found else { return Ok(()) };
    let above = above.display();
    match directory.metadata() {
        // As after `sudo mkdir`.
        Ok(own) if own.uid() == ROOT && parent.uid() != ROOT && own.mode() & 0o022 == 0 => Err(format!(
            "only root can write to it, but {above} belongs to another user. Give it to the user of the service, \
             or start the member first"
        )),
        Err(_) if !is_owner_clear(rsl_core::replica::own_user(), parent.uid(), parent.mode()) => {
            Err(format!(
                "the owner of {above} does not show which user runs the service. Run this command as that user, \
             create the member directory with that owner, or start the member first"
            ))
        }
        _ => Ok(()),
    }
}

/// A directory of Windows inherits the rights of its parent.
#[cfg(not(unix))]
const fn check_owner(_: &Path) -> Result<(), String> {
    Ok(())
}

/// Root gives a new directory to the `owner` of its parent, which says nothing if all users may write there.
/// Any other `user` keeps it, which is wrong if the parent is another ordinary user's.
#[cfg(unix)]
const fn is_owner_clear(user: u32, owner: u32, mode: u32) -> bool {
    if user == ROOT { mode & 0o002 == 0 } else { owner == user || owner == ROOT }
}

#[cfg(all(test, unix))]
mod tests {
    use super::is_owner_clear;

    /// [V7-69]
    #[test]
    fn a_directory_is_created_only_for_a_known_owner() {
        assert!(is_owner_clear(0, 0, 0o755) && is_owner_clear(0, 1000, 0o770));
        assert!(is_owner_clear(1000, 1000, 0o777) && is_owner_clear(1000, 0, 0o777));
        assert!(!is_owner_clear(0, 0, 0o1777) && !is_owner_clear(1000, 1001, 0o770));
    }
}
