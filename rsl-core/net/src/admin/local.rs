//! The local socket for administration. Only its owner may open it, unless somebody changes its permissions.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use mio::net::UnixListener;
use mio::{Events, Interest, Poll, Token, Waker};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use super::Caller;
use crate::learn::{LearnSource, spawn};
use crate::socket::NO_SIGNAL;
use crate::wire::admin::{Request, read_frame};
use crate::wire::learn::MAX_REQUEST;

/// The longest wait for a tool to send or take bytes.
const PATIENCE: Duration = Duration::from_secs(10);
/// Further connections are closed at once.
const MAX_CONNECTIONS: usize = 16;
const STOP: Token = Token(0);

/// Answers requests on a local socket. Dropping it ends all connections and removes the socket.
#[derive(Debug)]
pub struct LocalServer {
    path: PathBuf,
    stop: Waker,
    thread: Option<JoinHandle<()>>,
}

impl LocalServer {
    /// Listens at `path`. A socket that an earlier process has left there is replaced.
    ///
    /// # Errors
    /// When the path is too long, another file or a running replica has it, or its directory cannot be written.
    pub fn start(path: &Path, source: Arc<dyn LearnSource>) -> io::Result<LocalServer> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
        if is_socket
            && UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        // Nobody can connect before it listens.
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        socket.listen(16)?;
        socket.set_nonblocking(true)?;
        let (mut listener, poll) = (UnixListener::from_std(socket.into()), Poll::new()?);
        poll.registry().register(&mut listener, Token(1), Interest::READABLE)?;
        let (stop, for_thread) = (Waker::new(poll.registry(), STOP)?, Arc::clone(&source));
        let thread = spawn("rsl admin", source, move || accept(&listener, poll, &for_thread), ())?;
        Ok(LocalServer { path: path.to_owned(), stop, thread: Some(thread) })
    }
}

impl Drop for LocalServer {
    fn drop(&mut self) {
        // The next start replaces a socket that stays. The thread has reported its panic.
        let _ = fs::remove_file(&self.path);
        if self.stop.wake().is_ok() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

fn accept(listener: &UnixListener, mut poll: Poll, source: &Arc<dyn LearnSource>) {
    let mut events = Events::with_capacity(2);
    let mut open: Vec<(Arc<UnixStream>, JoinHandle<()>)> = Vec::new();
    while !events.iter().any(|event| event.token() == STOP) {
        let timeout = match listener.accept() {
            Ok((stream, _)) => {
                open.extract_if(.., |(_, thread)| thread.is_finished())
                    .for_each(|(_, thread)| drop(thread.join()));
                let stream = Arc::new(UnixStream::from(stream));
                let (for_thread, answers) = (Arc::clone(&stream), Arc::clone(source));
                let body = move || {
                    if let Err(error) = answer(&for_thread, &*answers) {
                        tracing::debug!(%error, "a request on the local socket has failed");
                    }
                    let _ = for_thread.shutdown(Shutdown::Both);
                };
                if open.len() < MAX_CONNECTIONS {
                    open.extend(
                        spawn("rsl admin", Arc::clone(source), body, ()).map(|thread| (stream, thread)),
                    );
                }
                Some(Duration::ZERO)
            }
            // No event follows another error, such as a lack of descriptors.
            Err(error) => (error.kind() != io::ErrorKind::WouldBlock).then_some(Duration::from_millis(100)),
        };
        if poll.poll(&mut events, timeout).is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
            tracing::error!("the local socket is closed: polling failed");
            break;
        }
    }
    for (stream, thread) in open {
        let _ = (stream.shutdown(Shutdown::Both), thread.join());
    }
}

fn answer(mut stream: &UnixStream, source: &dyn LearnSource) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let request = Request::decode(&read_frame(&mut stream, MAX_REQUEST)?).map_err(io::Error::other)?;
    source.administer(&request, Caller::Local, &mut Quiet(stream))
}

/// Connects, and sends a request.
pub(super) fn open(path: &Path, request: &[u8], timeout: Duration) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(timeout))?;
    Quiet(&stream).write_all(request)?;
    Ok(stream)
}

/// Its writes raise no SIGPIPE.
struct Quiet<'a>(&'a UnixStream);

impl Write for Quiet<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        SockRef::from(self.0).send_with_flags(bytes, NO_SIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
