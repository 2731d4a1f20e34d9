//! On Windows, a named pipe replaces the local administration socket. A file at the socket's path tells tools
//! the pipe's name and owner.
//!
//! Any user may create a pipe under any free name. The replica therefore picks a random name at each start,
//! so that nobody can take the name beforehand. However, other users can see that name and reuse it after the
//! replica has ended. To guard against that, a tool trusts the file only while a replica holds the file open,
//! and checks that the pipe has the stated owner.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek as _, Write as _};
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf, Prefix};
use std::time::{Duration, Instant};

pub(super) use rsl_windows_pipe::Pipe as Stream;
use rsl_windows_pipe::Stopper;

use super::local::ACCEPT_PAUSE;
use super::pipe_note::{PREFIX, PipeNote};

/// The share mode `FILE_SHARE_READ | FILE_SHARE_DELETE`. With this mode, opening a file fails while another
/// handle has write access, and no other writer can open the file afterwards.
const NO_OTHER_WRITER: u32 = 0x1 | 0x4;
const ERROR_SHARING_VIOLATION: i32 = 32;
/// How long to retry while the file or the pipe is busy. A killed process, a virus scanner or another tool
/// may still be using it.
const BUSY: Duration = Duration::from_secs(2);

/// Creates a pipe, and writes its name to the file at `path`. Any name that an earlier process left in the
/// file is overwritten.
pub(super) fn listen(path: &Path) -> io::Result<(Listener, Entrance)> {
    let mut drawn = [0; 16];
    getrandom::fill(&mut drawn).map_err(|error| io::Error::other(error.to_string()))?;
    let pipe = format!("{PREFIX}{:032x}", u128::from_le_bytes(drawn));
    let (listener, stopper) = rsl_windows_pipe::Listener::bind(&pipe)?;
    let mut file = claim(path)?;
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(PipeNote { pipe, owner: listener.owner().id().to_owned() }.to_string().as_bytes())?;
    Ok((Listener(listener), Entrance { path: path.to_owned(), _held: file, stopper }))
}

/// Opens the file with exclusive write access, and waits for a reader that prevents this, such as a backup.
/// Fails if the file holds anything other than a `PipeNote`.
fn claim(path: &Path) -> io::Result<File> {
    let mut options = options_for(path)?;
    let mut begun = Instant::now();
    let mut has_warned = false;
    options.write(true).create(true).truncate(false).share_mode(NO_OTHER_WRITER);
    loop {
        match options.open(path) {
            Err(error) if is_held(&error) && begun.elapsed() < BUSY => std::thread::sleep(ACCEPT_PAUSE),
            Err(error) if is_held(&error) => {
                // If even this open for reading fails, the holder is no mere reader.
                if options_for(path)?.share_mode(NO_OTHER_WRITER).open(path).is_err() {
                    return Err(io::Error::new(io::ErrorKind::AddrInUse, "a running process has it"));
                }
                if !has_warned {
                    tracing::warn!(
                        "the replica waits for a file: {} is in use by another program",
                        path.display()
                    );
                    has_warned = true;
                }
                begun = Instant::now();
            }
            opened => return opened.and_then(|file| PipeNote::read(&file).map(|_| file)),
        }
    }
}

/// Returns the options for opening `path` for reading. Fails if `path` is the name of a pipe instead of a
/// file.
fn options_for(path: &Path) -> io::Result<OpenOptions> {
    if let Some(Component::Prefix(prefix)) = path.components().next()
        && matches!(prefix.kind(), Prefix::DeviceNS(name) if name.eq_ignore_ascii_case("pipe"))
    {
        let why = "this must be the path of a file, in which the replica notes the name of its pipe";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    let mut options = File::options();
    options.read(true);
    Ok(options)
}

fn is_held(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_SHARING_VIOLATION)
}

/// The handle with which the server holds the file open, and closes the pipe.
#[derive(Debug)]
pub(super) struct Entrance {
    path: PathBuf,
    /// The file that holds the pipe's name. It is kept open for writing, so that a tool can distinguish it
    /// from a stale or copied file.
    _held: File,
    stopper: Stopper,
}

impl Entrance {
    /// Removes the file that holds the pipe's name, and stops the listener.
    pub(super) fn close(&self) -> io::Result<()> {
        // If the file cannot be removed, it is replaced at the next start.
        let _ = fs::remove_file(&self.path);
        self.stopper.stop()
    }
}

pub(super) struct Listener(rsl_windows_pipe::Listener);

impl Listener {
    /// Waits for a tool to connect, and sets `timeout` for reads and writes. `None` means that the server has
    /// closed the pipe.
    pub(super) fn next(&mut self, timeout: Duration) -> Option<Stream> {
        loop {
            match self.0.accept() {
                Ok(stream) => return stream.map(|stream| limited(stream, timeout)),
                Err(error) => tracing::debug!(%error, "a connection to the pipe was not accepted"),
            }
            std::thread::sleep(ACCEPT_PAUSE);
        }
    }
}

/// Connects to the pipe whose name is stored in the file at `path`, and sets `timeout` for reads and writes.
pub(super) fn connect(path: &Path, timeout: Duration) -> io::Result<Stream> {
    let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "no replica listens there");
    // A sharing violation is the good case: it shows that a replica holds the file open for writing.
    match options_for(path)?.share_mode(NO_OTHER_WRITER).open(path) {
        Err(error) if is_held(&error) => {}
        Err(error) => return Err(error),
        Ok(_) => return Err(refused()),
    }
    let note = PipeNote::read(&File::open(path)?)?.ok_or_else(refused)?;
    let stream = Stream::connect(&note.pipe, BUSY)?;
    let owner = stream.owner()?;
    if owner.id() != note.owner {
        let why = format!("its pipe belongs to {}, not to the replica's account {}", owner.id(), note.owner);
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(limited(stream, timeout))
}

/// Always returns `None`, because the pipe does not report which user has connected. Only the service's
/// account and administrators can connect.
pub(super) const fn user(_: &Stream) -> Option<u32> {
    None
}

const fn limited(mut stream: Stream, timeout: Duration) -> Stream {
    stream.set_timeout(timeout);
    stream
}
