//! A listening socket, and its pauses after failures.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use mio::Interest;
use mio::net::{TcpListener, TcpStream};

use crate::address::of_socket;
use crate::limits;
use crate::poller::Poller;
use crate::types::{Instant, LogLimit};

/// The maximum number of connections that are accepted before the others are served.
pub(crate) const ACCEPT_BUDGET: usize = 64;
/// The pause after a failed accept, for instance because no file descriptors are left [HARD-19].
const PAUSE: Duration = Duration::from_millis(100);

/// The listener of the packet port or of the learn port.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    /// When to accept again. `None`: no connection is waiting.
    accept_at: Option<Instant>,
    errors: LogLimit,
}

impl Listener {
    pub(crate) fn new(socket: std::net::TcpListener, poller: &Poller) -> io::Result<Listener> {
        let mut socket = TcpListener::from_std(socket);
        poller.registry().register(&mut socket, poller.listener_token(), Interest::READABLE)?;
        Ok(Listener { socket, accept_at: Some(Instant::default()), errors: LogLimit::default() })
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddrV4> {
        self.socket.local_addr().map(of_socket)
    }

    /// Notes that a connection is waiting. A pause continues.
    pub(crate) fn ready(&mut self) {
        self.accept_at.get_or_insert_default();
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.accept_at
    }

    /// The next connection. `None` if none is waiting, or during a pause.
    pub(crate) fn accept(&mut self, now: Instant) -> io::Result<Option<(TcpStream, SocketAddrV4)>> {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted, WouldBlock};
        while self.accept_at.is_some_and(|at| at <= now) {
            match self.socket.accept() {
                Ok((socket, remote)) => return Ok(Some((socket, of_socket(remote)))),
                Err(error) if error.kind() == WouldBlock => self.accept_at = None,
                // These concern only the connection that was being accepted.
                Err(error) if matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Accepts nothing for a while, and reports why. `what` names the connections.
    pub(crate) fn pause(&mut self, now: Instant, what: &str, error: io::Error) {
        if let Some(left_out) = self.errors.allows(now, ()) {
            tracing::warn!(error = %limits::explain(error), left_out, "cannot accept {what}");
        }
        self.accept_at = Some(now + PAUSE);
    }
}
