//! A local socket whose connections an event loop accepts. Every new service has a local socket, and a
//! thousand replicas that share their threads must not need a thousand threads for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use mio::event::Event;
use mio::net::UnixListener;
use mio::{Interest, Token};
use parking_lot::Mutex;

use super::local::{ACCEPT_PAUSE, Connections, IO_TIMEOUT, refuse};
use super::system::{self, Stream};
use crate::descriptors::NotInherited;
use crate::threads::event_loop::{Client, Place, Turn};

/// Dropping this removes the socket, and ends all its connections.
pub(super) struct SharedSocket {
    path: PathBuf,
    place: Place,
    acceptor: Acceptor,
}

/// The client of the event loop. It is empty once the socket is closed.
#[derive(Clone)]
struct Acceptor(Arc<Mutex<Option<Open>>>);

struct Open {
    _not_inherited: NotInherited,
    socket: UnixListener,
    connections: Connections,
}

impl SharedSocket {
    pub(super) fn start(path: &Path, connections: Connections, beside: &Place) -> io::Result<SharedSocket> {
        let mut socket = system::bind(path)?;
        let place = beside.beside();
        place.registry().register(&mut socket, Token(place.first_token()), Interest::READABLE)?;
        let open = Open { _not_inherited: NotInherited::new(&socket), socket, connections };
        let acceptor = Acceptor(Arc::new(Mutex::new(Some(open))));
        place.start(Box::new(acceptor.clone()));
        Ok(SharedSocket { path: path.to_owned(), place, acceptor })
    }
}

impl fmt::Debug for SharedSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedSocket").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Drop for SharedSocket {
    fn drop(&mut self) {
        // If the socket cannot be removed, it is replaced at the next start.
        let _ = fs::remove_file(&self.path);
        // The connections end without the lock, which the event loop would otherwise wait for.
        let open = self.acceptor.0.lock().take();
        self.place.wake();
        drop(open);
    }
}

impl Client for Acceptor {
    fn ready(&mut self, _: &Event) {}

    /// Accepts one connection, so that a steady stream of them cannot hold up the other clients.
    fn turn(&mut self) -> Turn {
        let mut open = self.0.lock();
        let Some(Open { socket, connections, .. }) = &mut *open else { return Turn::End };
        match socket.accept().and_then(|(stream, _)| Stream::accepted(stream.into(), IO_TIMEOUT)) {
            Ok(stream) => {
                let stream = Arc::new(stream);
                if let Err(no_thread) = connections.admit(&stream) {
                    // This short answer fits into the socket's buffer. The tool may have left already.
                    let _ = refuse(&stream, &no_thread);
                }
                Turn::Within(Some(Duration::ZERO))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Turn::Within(None),
            // After any other error, such as a lack of descriptors, no event follows.
            Err(_) => Turn::Within(Some(ACCEPT_PAUSE)),
        }
    }

    fn panicked(&mut self, text: String) {
        let source = self.0.lock().as_ref().map(|open| Arc::clone(&open.connections.source));
        if let Some(source) = source {
            source.panicked(text);
        }
    }
}
