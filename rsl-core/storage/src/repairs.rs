//! Access to two small files in a member directory. `repairs.dat` lists the repairs that an operator has
//! ordered. `execution.txt` records how far the application has executed the log.

use std::io;
use std::path::Path;

use super::directory::Directory;
use super::disk::{Disk, read_file};
use crate::format::{EXECUTION_FILE, ExecutionNote, REPAIRS_FILE, Repairs};

/// The maximum size of `repairs.dat` and of `execution.txt`, in bytes.
const LONGEST: usize = 1 << 20;

impl Directory {
    /// Atomically replaces `repairs.dat`, which lists the repairs that operators have ordered.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn write_repairs(&self, repairs: &Repairs) -> io::Result<()> {
        if *repairs == Repairs::default() {
            self.remove_durably(REPAIRS_FILE)
        } else {
            self.replace(REPAIRS_FILE, &repairs.encode())
        }
    }
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    match read_file(disk, path, LONGEST) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Reads the file that lists the repairs that operators have ordered for this member directory, such as
/// skipping a command.
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) the file is damaged.
pub fn read_repairs(disk: &dyn Disk, directory: &Path) -> io::Result<Repairs> {
    let Some(bytes) = read(disk, &directory.join(REPAIRS_FILE))? else { return Ok(Repairs::default()) };
    let why = "the file is damaged: move it aside, and give the command again if a repair was under way";
    Repairs::decode(&bytes.into()).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Reads the file in `directory` that says how far the application has executed the log.
///
/// # Errors
/// When the disk fails.
pub fn read_execution(disk: &dyn Disk, directory: &Path) -> io::Result<ExecutionNote> {
    let bytes = read(disk, &directory.join(EXECUTION_FILE))?.unwrap_or_default();
    Ok(ExecutionNote::parse(&String::from_utf8_lossy(&bytes)))
}
