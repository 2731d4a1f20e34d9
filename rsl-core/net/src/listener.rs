//! A listening socket that pauses after it fails to accept a connection.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mio::Interest;
use mio::net::{TcpListener, TcpStream};

use crate::descriptors::NotInherited;
use crate::limits;
use crate::local_users::OwnUserOnly;
use crate::poller::Poller;
use crate::types::{Instant, LogLimit};

/// The maximum number of connections that are accepted before the open connections are served.
pub(crate) const ACCEPT_BUDGET: usize = 64;
/// The pause after a failed accept, for instance because no file descriptors are left [HARD-19].
const PAUSE: Duration = Duration::from_millis(100);

/// The form in which the library compares addresses. A dual-stack socket reports an IPv4 peer as
/// `::ffff:a.b.c.d`, which becomes `a.b.c.d`. The scope id and the flow label are dropped, because a list of
/// members has neither.
#[must_use]
pub const fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The listener of the packet port or of the learn port.
#[derive(Debug)]
pub(crate) struct Listener {
    /// `None` once the listener is closed.
    socket: Option<(NotInherited, TcpListener)>,
    /// Whether the socket is registered with the poller. The polling thread registers it in the first
    /// `accept`, because the thread that starts the replica may exit early. Wine sometimes loses the poll
    /// requests of an exited thread, and the port would then never accept a connection.
    is_registered: bool,
    /// When to accept again. `None`: no connection is waiting.
    accept_at: Option<Instant>,
    errors: LogLimit,
    own_user_only: Option<OwnUserOnly>,
}

impl Listener {
    /// Wraps `socket` in a `Listener` whose first call of `accept` is due at once.
    pub(crate) fn new(socket: std::net::TcpListener, refuses_other_users: bool) -> Listener {
        let socket = TcpListener::from_std(socket);
        let accept_at = Some(Instant::default());
        Listener {
            socket: Some((NotInherited::new(&socket), socket)),
            is_registered: false,
            accept_at,
            errors: LogLimit::default(),
            own_user_only: refuses_other_users.then(OwnUserOnly::default),
        }
    }

    /// Fails if the listener would refuse the user who listens at `member`.
    pub(crate) fn may_dial(&mut self, now: Instant, member: SocketAddr) -> io::Result<()> {
        self.own_user_only.as_mut().map_or(Ok(()), |users| users.may_dial(now, member))
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.as_ref().ok_or(io::ErrorKind::NotConnected)?.1.local_addr().map(canonical)
    }

    pub(crate) fn close(&mut self) {
        self.socket = None;
    }

    /// Notes that a connection is waiting. This does not end a pause after a failure.
    pub(crate) fn ready(&mut self) {
        // The default time is in the past, and so means at once.
        self.accept_at.get_or_insert_default();
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.accept_at
    }

    /// Accepts the next connection. Returns `None` if none is waiting, or while accepting is paused after a
    /// failure. It does so after a refusal too, and is then due again at once.
    pub(crate) fn accept(
        &mut self,
        now: Instant,
        poller: &Poller,
    ) -> io::Result<Option<(TcpStream, SocketAddr)>> {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted, WouldBlock};
        let Some((_, listener)) = &mut self.socket else { return Ok(None) };
        while self.accept_at.is_some_and(|at| at <= now) {
            if !self.is_registered {
                poller.registry().register(listener, poller.listener_token(), Interest::READABLE)?;
                self.is_registered = true;
            }
            match listener.accept() {
                Ok((socket, remote)) => {
                    let users = self.own_user_only.as_mut();
                    let is_admitted = users.is_none_or(|users| users.admits(now, &socket, remote));
                    return Ok(is_admitted.then(|| (socket, canonical(remote))));
                }
                Err(error) if error.kind() == WouldBlock => self.accept_at = None,
                // These errors concern only the connection that was being accepted.
                Err(error) if matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Pauses accepting after `error`, and logs a warning. `what` describes the kind of connections in the
    /// warning.
    pub(crate) fn pause(&mut self, now: Instant, what: &str, error: io::Error) {
        if let Some(left_out) = self.errors.allows(now, ()) {
            tracing::warn!(error = %limits::explain(error), left_out, "cannot accept {what}");
        }
        self.accept_at = Some(now + PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// A connection from before the first `accept` needs no event, and a later one causes an event.
    #[test]
    fn the_first_accept_registers_the_socket() {
        let mut poller = Poller::new(None).unwrap();
        let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut listener = Listener::new(socket, false);
        let (address, now) = (listener.address().unwrap(), Instant::default());
        let accepts = |listener: &mut Listener, poller: &Poller, client: &std::net::TcpStream| {
            let (_, remote) = listener.accept(now, poller).unwrap().expect("a connection waits");
            assert_eq!(remote, client.local_addr().unwrap());
            assert!(listener.accept(now, poller).unwrap().is_none());
            assert_eq!(listener.deadline(), None);
        };

        let early = std::net::TcpStream::connect(address).unwrap();
        accepts(&mut listener, &poller, &early);

        let late = std::net::TcpStream::connect(address).unwrap();
        let events = poller.wait(Some(Duration::from_secs(10))).unwrap().unwrap();
        assert!(events.iter().any(|event| event.token() == poller.listener_token()));
        listener.ready();
        accepts(&mut listener, &poller, &late);
    }

    /// [WIRE-4]
    #[test]
    fn a_peer_has_one_form_of_its_address() {
        let scoped = std::net::SocketAddrV6::new("fd00::7".parse().unwrap(), 1, 5, 2);
        assert_eq!(canonical(scoped.into()), "[fd00::7]:1".parse().unwrap());
        assert_eq!(canonical("[::ffff:10.0.0.1]:1".parse().unwrap()), "10.0.0.1:1".parse().unwrap());
    }
}
