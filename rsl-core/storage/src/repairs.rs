//! Two small files of a directory: the repairs that an operator has ordered, and the record of how far the application has executed the
//! log.

use std::io;
use std::path::Path;

use super::directory::Directory;
use super::disk::{Disk, read_file};
use crate::format::{EXECUTION_FILE, ExecutionNote, REPAIRS_FILE, Repairs};

/// An upper bound for the size of the repairs file and of the execution file.
const LONGEST: usize = 1 << 20;

impl Directory {
    /// Atomically replaces the file with the repairs that operators have ordered.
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

/// Reads the repairs that operators have ordered for a directory.
///
/// # Errors
/// When the disk fails, or (as `InvalidData`) the file is damaged.
pub fn read_repairs(disk: &dyn Disk, directory: &Path) -> io::Result<Repairs> {
    let Some(bytes) = read(disk, &directory.join(REPAIRS_FILE))? else { return Ok(Repairs::default()) };
    let why = "the file is damaged: move it aside, and give the command again if a repair was under way";
    Repairs::decode(&bytes.into()).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Reads the record of how far the application has executed the log of a directory.
///
/// # Errors
/// When the disk fails.
pub fn read_execution(disk: &dyn Disk, directory: &Path) -> io::Result<ExecutionNote> {
    let bytes = read(disk, &directory.join(EXECUTION_FILE))?.unwrap_or_default();
    Ok(ExecutionNote::parse(&String::from_utf8_lossy(&bytes)))
}
