//! The file that replaces the local socket on Windows. It holds the name of a pipe, and the account that owns
//! the pipe.

use std::fs::File;
use std::io::{self, Read as _};

/// The prefix of the names of the administration pipes. The rest of a name consists of hexadecimal digits.
pub(super) const PREFIX: &str = r"\\.\pipe\rsl-admin-";
/// The file that holds the pipe's name and owner is valid only if it is shorter than this many bytes.
const LIMIT: usize = 512;

/// The contents of the two-line file through which tools find the administration pipe: the pipe's name and
/// its owner.
#[derive(Debug)]
pub(super) struct PipeNote {
    pub(super) pipe: String,
    /// The security identifier of the replica's account.
    pub(super) owner: String,
}

impl PipeNote {
    /// Reads the pipe's name and owner from `file`. `None` means that the file is empty or holds zeros, as
    /// after a power failure while it was written.
    ///
    /// # Errors
    /// When the file cannot be read, or has another format.
    pub(super) fn read(file: &File) -> io::Result<Option<PipeNote>> {
        let mut bytes = Vec::new();
        let is_short = file.take(LIMIT as u64).read_to_end(&mut bytes)? < LIMIT;
        if is_short && bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let note = if is_short { str::from_utf8(&bytes).ok().and_then(PipeNote::parse) } else { None };
        let other = || io::Error::new(io::ErrorKind::InvalidData, "this file is not the socket of a replica");
        note.map(Some).ok_or_else(other)
    }

    fn parse(text: &str) -> Option<PipeNote> {
        let (pipe, owner) = text.strip_suffix('\n')?.split_once('\n')?;
        // Allow only hexadecimal digits after the prefix. A name containing `..` could refer to any file, or
        // to another machine.
        let is_ours = pipe.strip_prefix(PREFIX)?.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_ours.then(|| PipeNote { pipe: pipe.to_owned(), owner: owner.to_owned() })
    }
}

impl std::fmt::Display for PipeNote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{}\n{}", self.pipe, self.owner)
    }
}
