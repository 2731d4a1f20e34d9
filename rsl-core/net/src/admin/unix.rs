//! The Unix domain socket for administration requests. By default, only the owner of the socket file may
//! connect.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mio::net::UnixListener;
use mio::{Events, Interest, Poll, Token, Waker};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::local::ACCEPT_PAUSE;
use super::pipe_note::PipeNote;
use crate::descriptors::NotInherited;
use crate::socket::{read_in_time, write_in_time};

const STOP: Token = Token(0);

/// Opens a socket at `path`, and replaces one that an earlier process has left there.
pub(super) fn bind(path: &Path) -> io::Result<UnixListener> {
    let address = address(path)?;
    if is_left_over(path) {
        fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&address)?;
    // Setting the permissions after `bind` is safe, because nobody can connect before `listen`.
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.listen(16)?;
    socket.set_nonblocking(true)?;
    Ok(UnixListener::from_std(socket.into()))
}

/// Listens at `path`, for a thread that waits for this socket alone.
pub(super) fn listen(path: &Path) -> io::Result<(Listener, Entrance)> {
    let mut socket = bind(path)?;
    let poll = Poll::new()?;
    poll.registry().register(&mut socket, Token(1), Interest::READABLE)?;
    let entrance = Entrance { path: path.to_owned(), stop: Waker::new(poll.registry(), STOP)? };
    Ok((Listener { _not_inherited: NotInherited::new(&socket), socket, poll }, entrance))
}

/// Converts a path to a socket address, with a clear error if the path is too long. The system would report
/// only an invalid argument.
fn address(path: &Path) -> io::Result<SockAddr> {
    SockAddr::unix(path).map_err(|error| {
        let limit = if cfg!(any(target_os = "linux", target_os = "android")) { 107 } else { 103 };
        let length = path.as_os_str().len();
        io::Error::new(
            error.kind(),
            format!("the path is too long for a socket: it has {length} bytes, and the limit is {limit}"),
        )
    })
}

/// The id of the user at the other end, if the system reports it.
pub(super) fn user(stream: &Stream) -> Option<u32> {
    rsl_core_system::peer_user(&stream.0)
}

/// Whether the file at `path` is a socket on which nobody listens, or its counterpart from Windows.
fn is_left_over(path: &Path) -> bool {
    let Ok(found) = fs::symlink_metadata(path) else { return false };
    if found.is_file() {
        // If the member directory was copied from Windows, the socket's path holds a leftover regular file
        // that contains the name of a pipe.
        return File::open(path).and_then(|file| PipeNote::read(&file)).is_ok_and(|note| note.is_some());
    }
    found.file_type().is_socket()
        && UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// The handle with which the server closes its socket.
#[derive(Debug)]
pub(super) struct Entrance {
    path: PathBuf,
    stop: Waker,
}

impl Entrance {
    /// Removes the socket, and stops its listener.
    pub(super) fn close(&self) -> io::Result<()> {
        // If the socket cannot be removed, it is replaced at the next start.
        let _ = fs::remove_file(&self.path);
        self.stop.wake()
    }
}

pub(super) struct Listener {
    _not_inherited: NotInherited,
    socket: UnixListener,
    poll: Poll,
}

impl Listener {
    /// Waits for a tool to connect, and sets `timeout` for reads and writes. `None` means that the server has
    /// closed the socket.
    pub(super) fn next(&mut self, timeout: Duration) -> Option<Stream> {
        // Poll once without waiting before accepting, so that a steady stream of connections cannot hide the
        // stop signal.
        let mut events = Events::with_capacity(2);
        let mut wait = Some(Duration::ZERO);
        loop {
            let polled = self.poll.poll(&mut events, wait);
            if polled.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                tracing::error!("the local socket is closed: polling failed");
                return None;
            }
            if events.iter().any(|event| event.token() == STOP) {
                return None;
            }
            match self.socket.accept().and_then(|(stream, _)| Stream::accepted(stream.into(), timeout)) {
                Ok(stream) => return Some(stream),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => wait = None,
                // After any other error, such as a lack of descriptors, no event follows. So retry after a
                // pause.
                Err(_) => wait = Some(ACCEPT_PAUSE),
            }
        }
    }
}

/// Connects to the socket at `path`, and sets `timeout` as the read timeout.
pub(super) fn connect(path: &Path, timeout: Duration) -> io::Result<Stream> {
    // The address is built only for its clearer error about a long path.
    address(path)?;
    let stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(timeout))?;
    Ok(Stream(stream))
}

/// A connection whose writes raise no SIGPIPE.
pub(super) struct Stream(UnixStream);

impl Stream {
    pub(super) fn accepted(stream: UnixStream, timeout: Duration) -> io::Result<Stream> {
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Stream(stream))
    }

    pub(super) fn shutdown(&self) -> io::Result<()> {
        self.0.shutdown(Shutdown::Both)
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        (&*self).read(into)
    }
}

impl Read for &Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        read_in_time(&SockRef::from(&self.0), into)
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_in_time(&SockRef::from(&self.0), &[io::IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
