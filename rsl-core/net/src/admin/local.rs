//! Serves requests from administration tools on this machine, through a Unix domain socket or a Windows named
//! pipe.

use std::io::{self, Read, Write as _};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::system::{self, Entrance, Listener, Stream};
use super::{Caller, Requester};
use crate::learn::{LearnSource, is_query, spawn};
use crate::limits;
use crate::wire::admin::MAX_REQUEST;
use crate::wire::admin::{Answer, Request, read_frame};

/// How long the server waits for an administration tool to send or read data.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of open connections. Further connections are closed at once.
pub(super) const MAX_CONNECTIONS: usize = 16;
/// The pause after a connection could not be accepted, for example because no file descriptors are left.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers requests on a local socket. Dropping it ends all connections and removes the socket.
///
/// On Windows the socket is a named pipe, and the file at its path holds the name of that pipe.
#[derive(Debug)]
pub struct LocalServer {
    entrance: Entrance,
    thread: Option<JoinHandle<()>>,
}

impl LocalServer {
    /// Listens at `path`. A socket that an earlier process has left there is replaced.
    ///
    /// # Errors
    /// When the path is too long, another file or a running replica occupies the path, or its directory
    /// cannot be written.
    pub fn start(path: &Path, source: Arc<dyn LearnSource>) -> io::Result<LocalServer> {
        LocalServer::with_timeout(path, source, IO_TIMEOUT)
    }

    /// Like [`start`](Self::start). `timeout` is the longest wait for a tool to send or read data.
    pub(super) fn with_timeout(
        path: &Path,
        source: Arc<dyn LearnSource>,
        timeout: Duration,
    ) -> io::Result<LocalServer> {
        let (listener, entrance) = system::listen(path)?;
        let for_thread = Arc::clone(&source);
        let thread = spawn("rsl admin", source, move || accept(listener, &for_thread, timeout), ())?;
        Ok(LocalServer { entrance, thread: Some(thread) })
    }
}

impl Drop for LocalServer {
    fn drop(&mut self) {
        // Wait for the thread only if it was told to stop.
        if self.entrance.close().is_ok() {
            // If the thread panicked, it has already reported the panic.
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

fn accept(mut listener: Listener, source: &Arc<dyn LearnSource>, timeout: Duration) {
    // Hold only weak references, so that a connection closes when its thread exits. A tool that reads from a
    // pipe sees end-of-file only after the pipe is closed.
    let mut open: Vec<(Weak<Stream>, JoinHandle<()>)> = Vec::new();
    while let Some(stream) = listener.next(timeout) {
        for (_, thread) in open.extract_if(.., |(_, thread)| thread.is_finished()) {
            drop(thread.join());
        }
        if open.len() >= MAX_CONNECTIONS {
            continue;
        }
        let stream = Arc::new(stream);
        let source_for_thread = Arc::clone(source);
        let stream_for_thread = Arc::clone(&stream);
        let body = move || serve(&stream_for_thread, &*source_for_thread, None);
        match spawn("rsl admin", Arc::clone(source), body, ()) {
            Ok(thread) => open.push((Arc::downgrade(&stream), thread)),
            Err(error) => serve(&stream, &**source, Some(limits::explain_thread(error))),
        }
    }

    for (stream, thread) in open {
        if let Some(stream) = stream.upgrade() {
            let _ = stream.shutdown();
        }
        let _ = thread.join();
    }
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
        let refusal = Answer::Failed(format!("the replica has no thread for this command: {error}"));
        return stream.write_all(&refusal.encode().map_err(io::Error::other)?);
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
