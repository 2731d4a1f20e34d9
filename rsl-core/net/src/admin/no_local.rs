//! What takes the place of the local socket on systems without one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::learn::LearnSource;

/// There is never one.
#[derive(Debug)]
pub enum LocalServer {}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this system has no local sockets: set admin to tls")
}

impl LocalServer {
    /// Fails.
    ///
    /// # Errors
    /// Always.
    pub fn start(_: &Path, _: Arc<dyn LearnSource>) -> io::Result<LocalServer> {
        Err(unsupported())
    }
}

pub(super) fn open(_: &Path, _: &[u8], _: Duration) -> io::Result<io::Empty> {
    Err(unsupported())
}
