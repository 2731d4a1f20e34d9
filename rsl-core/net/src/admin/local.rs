//! Serves requests from administration tools on this machine, through a Unix domain socket or a Windows named
//! pipe.

use std::fmt::Debug;
use std::io::{self, Read, Write as _};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::system::{self, Entrance, Listener, Stream};
use super::{Caller, Requester};
use crate::learn::{LearnSource, is_query, spawn};
use crate::limits;
use crate::threads::event_loop::Place;
use crate::wire::admin::MAX_REQUEST;
use crate::wire::admin::{Answer, Request, read_frame};

/// How long the server waits for an administration tool to send or read data.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of open connections. Further connections are closed at once.
pub(super) const MAX_CONNECTIONS: usize = 16;
/// The pause after a connection could not be accepted, for example because no file descriptors are left.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers requests on a local socket. Dropping it ends all connections and removes the socket.
///
/// On Windows the socket is a named pipe, and the file at its path holds the name of that pipe.
#[derive(Debug)]
pub struct LocalServer {
    _acceptor: Box<dyn Debug + Send + Sync>,
}

impl LocalServer {
    /// Listens at `path`. A socket that an earlier process has left there is replaced. On Unix, an event loop
    /// accepts the connections if `beside` names a place on one, so that an idle socket needs no thread.
    ///
    /// # Errors
    /// When the path is too long, another file or a running replica occupies the path, or its directory
    /// cannot be written.
    pub fn start(
        path: &Path,
        source: Arc<dyn LearnSource>,
        beside: Option<&Place>,
    ) -> io::Result<LocalServer> {
        #[cfg(unix)]
        if let Some(beside) = beside {
            let socket = super::shared::SharedSocket::start(path, Connections::new(source), beside)?;
            return Ok(LocalServer { _acceptor: Box::new(socket) });
        }
        #[cfg(not(unix))]
        let _ = beside;
        LocalServer::with_timeout(path, source, IO_TIMEOUT)
    }

    /// Listens with a thread of its own. `timeout` is the longest wait for a tool to send or read data.
    pub(super) fn with_timeout(
        path: &Path,
        source: Arc<dyn LearnSource>,
        timeout: Duration,
    ) -> io::Result<LocalServer> {
        let (listener, entrance) = system::listen(path)?;
        let connections = Connections::new(Arc::clone(&source));
        let thread = spawn("rsl admin", source, move || accept(listener, connections, timeout), ())?;
        Ok(LocalServer { _acceptor: Box::new(AcceptingThread { entrance, thread: Some(thread) }) })
    }
}

#[derive(Debug)]
struct AcceptingThread {
    entrance: Entrance,
    thread: Option<JoinHandle<()>>,
}

impl Drop for AcceptingThread {
    fn drop(&mut self) {
        // Wait for the thread only if it was told to stop.
        if self.entrance.close().is_ok() {
            // If the thread panicked, it has already reported the panic.
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

fn accept(mut listener: Listener, mut connections: Connections, timeout: Duration) {
    while let Some(stream) = listener.next(timeout) {
        let stream = Arc::new(stream);
        if let Err(error) = connections.admit(&stream) {
            serve(&stream, &*connections.source, Some(error));
        }
    }
}

/// The open connections, each with the thread that answers it. Dropping this ends them.
pub(super) struct Connections {
    pub(super) source: Arc<dyn LearnSource>,
    /// The references are weak, so that a connection closes when its thread exits. A tool that reads from a
    /// pipe sees end-of-file only after the pipe is closed.
    open: Vec<(Weak<Stream>, JoinHandle<()>)>,
}

impl Connections {
    const fn new(source: Arc<dyn LearnSource>) -> Connections {
        Connections { source, open: Vec::new() }
    }

    /// Starts a thread that answers the connection, unless too many are open. Fails if there is no thread.
    pub(super) fn admit(&mut self, stream: &Arc<Stream>) -> io::Result<()> {
        for (_, thread) in self.open.extract_if(.., |(_, thread)| thread.is_finished()) {
            drop(thread.join());
        }
        if self.open.len() >= MAX_CONNECTIONS {
            return Ok(());
        }
        let source = Arc::clone(&self.source);
        let for_thread = Arc::clone(stream);
        let body = move || serve(&for_thread, &*source, None);
        let thread =
            spawn("rsl admin", Arc::clone(&self.source), body, ()).map_err(limits::explain_thread)?;
        self.open.push((Arc::downgrade(stream), thread));
        Ok(())
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        for (stream, thread) in self.open.drain(..) {
            if let Some(stream) = stream.upgrade() {
                let _ = stream.shutdown();
            }
            let _ = thread.join();
        }
    }
}

/// Tells the tool that no thread can carry out its command.
pub(super) fn refuse(mut stream: &Stream, no_thread: &io::Error) -> io::Result<()> {
    let refusal = Answer::Failed(format!("the replica has no thread for this command: {no_thread}"));
    stream.write_all(&refusal.encode().map_err(io::Error::other)?)
}

/// Answers one connection. With `no_thread`, this is the accepting thread, which serves only queries.
fn serve(stream: &Stream, source: &dyn LearnSource, no_thread: Option<io::Error>) {
    if let Err(error) = answer(stream, source, no_thread) {
        tracing::debug!(%error, "a request on the local socket has failed");
    }
    let _ = stream.shutdown();
}

fn answer(mut stream: &Stream, source: &dyn LearnSource, no_thread: Option<io::Error>) -> io::Result<()> {
    let request = Request::decode(&read_frame(&mut stream, MAX_REQUEST)?).map_err(io::Error::other)?;
    if let Some(error) = no_thread
        && !is_query(&request)
    {
        return refuse(stream, &error);
    }
    let user = system::user(stream).map_or_else(|| "a user".to_owned(), |user| format!("user {user}"));
    let sender = Requester { caller: Caller::Local, name: format!("{user} at the local socket") };
    source.administer_for(&request, &sender, &mut stream)
}

/// Connects, and sends a request.
pub(super) fn open(path: &Path, request: &[u8], timeout: Duration) -> io::Result<impl Read + use<>> {
    let stream = system::connect(path, timeout)?;
    (&stream).write_all(request)?;
    Ok(stream)
}
