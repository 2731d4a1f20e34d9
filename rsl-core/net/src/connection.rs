//! A packet connection: its stream, the received part of the next packet, and the readiness of the socket.
//!
//! The socket is non-blocking, and may carry TLS. A connection may also have a *lane*: a second, faster path
//! to the same peer, over RDMA or over a *trunk*, which is a TCP connection that many replicas share. While
//! the lane is open, packets take it. If it fails, the socket resends what the lane has not confirmed.

use std::io::{self, Read, Write};
use std::net::SocketAddr;

use bytes::Bytes;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use super::NetSettings;
use super::lane::{Attached, ReceiveError};
use super::queue::{Packet, SendQueue};
use super::socket::{self, Quiet};
use super::tls::{Mode, Session, Tls};
use super::tls_peers::NOT_ACCEPTED;
use super::trunk::{self, NoLane};
use crate::descriptors::NotInherited;
use crate::engine::{ConnectionId, Direction, Origin};
use crate::types::{Instant, MemberId};
use crate::wire::{DecodeError, LaneAddress, PacketDecoder};

/// The number of bytes read from one connection before the next connection is served.
const READ_BUDGET: usize = 1024 * 1024;
/// The number of bytes written to one connection before the next connection is served.
const WRITE_BUDGET: usize = 4 * 1024 * 1024;

/// Why a connection is closed [WIRE-17].
#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    #[error("the peer closed the connection")]
    EndOfStream,
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("malformed packet: {0}")]
    Packet(#[from] DecodeError),
    #[error("both ends of the connection are the same socket")]
    Itself,
    #[error("a packet was not written within the send timeout")]
    Timeout,
    #[error("nothing was answered on it")]
    Unanswered,
    #[error("a message from an unknown member arrived")]
    Stranger,
    #[error("closed to make room for another connection")]
    Evicted,
    #[error("no complete packet arrived in time")]
    Silent,
    #[error("it would be no better than the open one")]
    NotNeeded,
    /// TLS has failed: only one end uses it, or one end has rejected the other [TLS-31].
    #[error("{0}")]
    Tls(io::Error),
    /// The connection has turned out to be a trunk, and must be handed over to `Trunks`. The field holds the
    /// bytes already read.
    #[error("it is a trunk")]
    Trunk(Vec<u8>),
}

/// An inbound or outbound packet connection.
///
/// Readiness is edge-triggered: an event sets a flag, and an operation that would block clears it. On Unix a
/// short read or write clears the flag too, which saves a system call, because every later change causes a
/// new event. There is one exception: the end of the stream can arrive in the same event as the last bytes,
/// so the connection is then read to its end. On Windows only an operation that would block enables the next
/// event.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) direction: Direction,
    pub(super) remote: SocketAddr,
    pub(super) connecting: bool,
    pub(super) readable: bool,
    pub(super) writable: bool,
    /// Whether an event has announced the end of the stream. The connection must be read until the end
    /// appears.
    pub(super) ending: bool,
    _not_inherited: NotInherited,
    socket: TcpStream,
    /// The TLS session, or `None` if the connection is unencrypted.
    tls: Option<Session>,
    /// Whether bytes have arrived.
    has_received: bool,
    decoder: PacketDecoder,
    /// The member that last sent a message on this connection.
    pub(super) member: Option<MemberId>,
    /// When the incomplete packet began to arrive.
    pub(super) partial_since: Option<Instant>,
    /// A faster path for the packets.
    pub(super) lane: Option<Attached>,
    /// Whether the start of the first queued packet was written to `lane` instead of the socket.
    is_packet_on_lane: bool,
    /// The packets that may have got lost on a lane that has failed.
    packets_to_resend: Vec<Packet>,
    /// The earliest time at which another lane may be offered or accepted on this connection.
    pub(super) next_lane_attempt: Instant,
    /// The address of the local end of a newly accepted lane. It is sent to the peer with the next status
    /// response.
    pub(super) lane_answer: Option<LaneAddress>,
}

impl Connection {
    /// Takes over a socket and registers it. An outbound connection starts as `connecting`, which includes
    /// the TLS handshake.
    pub(super) fn new(
        mut socket: TcpStream,
        registry: &Registry,
        token: Token,
        direction: Direction,
        remote: SocketAddr,
        settings: &NetSettings,
        tls: &Tls,
    ) -> io::Result<Connection> {
        let tls = match direction {
            Direction::Outbound => Session::client(tls, remote)?,
            Direction::Inbound | Direction::Learn => Session::server(tls)?,
        };
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        let connecting = direction == Direction::Outbound;
        Ok(Connection {
            id: ConnectionId(token.0 as u64),
            direction,
            remote,
            connecting,
            // No data is missed: the first readiness event also covers bytes that arrived before the socket
            // was registered.
            readable: false,
            writable: !connecting,
            ending: false,
            _not_inherited: NotInherited::new(&socket),
            socket,
            tls,
            has_received: false,
            member: None,
            partial_since: None,
            decoder: PacketDecoder::new(settings.packet_limit),
            lane: None,
            is_packet_on_lane: false,
            packets_to_resend: Vec::new(),
            next_lane_attempt: Instant::default(),
            lane_answer: None,
        })
    }

    /// Makes the connection fail when the peer has acknowledged nothing for `limit`.
    pub(super) fn with_stall_timeout(self, limit: std::time::Duration) -> Connection {
        socket::set_stall_timeout(&self.socket, limit);
        self
    }

    /// Returns this connection's id, direction and remote address, which identify where a received message
    /// came from.
    pub(super) fn origin(&self) -> Origin {
        Origin { connection: self.id, direction: self.direction, address: self.remote }
    }

    /// Returns the number of bytes that are buffered for partly received packets [HARD-1].
    pub(super) fn buffered(&self) -> usize {
        self.decoder.buffered() + self.lane.as_ref().map_or(0, Attached::buffered)
    }

    /// Whether there may be something to read.
    pub(super) fn is_readable(&self) -> bool {
        self.readable || self.lane.as_ref().is_some_and(|lane| lane.readable)
    }

    /// Returns whether `queue` has packets, and the socket or lane that will carry them is writable.
    pub(super) fn is_writable(&self, queue: &SendQueue) -> bool {
        let writable = match &self.lane {
            Some(lane) if self.uses_lane(queue) => lane.writable,
            _ => self.writable,
        };
        writable && !queue.is_empty()
    }

    /// Returns whether the next bytes of the queue go over the lane. A packet is never split between the lane
    /// and the socket.
    fn uses_lane(&self, queue: &SendQueue) -> bool {
        let is_packet_on_socket = queue.is_started() && !self.is_packet_on_lane;
        self.has_open_lane() && !is_packet_on_socket
    }

    fn has_open_lane(&self) -> bool {
        self.lane.as_ref().is_some_and(Attached::is_open)
    }

    /// Stops writing to the lane. Data that has already arrived on the lane is still read.
    #[cold]
    fn stop_writing_to_lane(&mut self, error: &io::Error) {
        let Some(lane) = &mut self.lane else { return };
        self.packets_to_resend.extend(lane.take_unconfirmed());
        let was_open = lane.fail();
        // A closed trunk is reported once, and not for each of its lanes.
        let needs_warning = NoLane::of(error).is_none();
        if was_open && needs_warning {
            tracing::warn!(remote = %self.remote, %error, "a lane has failed: its packets go over TCP");
        } else {
            tracing::debug!(remote = %self.remote, %error, "no lane");
        }
    }

    /// Closes the connection's lane. The connection continues over its socket.
    pub(super) fn end_lane(&mut self, error: &io::Error) {
        self.stop_writing_to_lane(error);
        self.lane = None;
    }

    /// The address of this end.
    pub(super) fn local_ip(&self) -> Option<std::net::IpAddr> {
        self.socket.local_addr().ok().map(|address| address.ip())
    }

    /// Deregisters the socket from the poller, and returns it.
    pub(super) fn into_socket(mut self, registry: &Registry) -> io::Result<TcpStream> {
        registry.deregister(&mut self.socket)?;
        Ok(self.socket)
    }

    /// Raises the size limit of packets.
    pub(super) fn raise_limit(&mut self, limit: u64) {
        self.decoder.raise_limit(limit);
        if let Some(lane) = &mut self.lane {
            lane.raise_limit(limit);
        }
    }

    /// The socket options: no delay, keep-alive, linger.
    #[cfg(test)]
    pub(super) fn socket_options(&self) -> (bool, bool, Option<std::time::Duration>) {
        let socket = socket2::SockRef::from(&self.socket);
        (socket.tcp_nodelay().unwrap(), socket.keepalive().unwrap(), socket.linger().unwrap())
    }

    /// Continues to connect, if the socket has had an event. Returns whether the connection is complete now.
    pub(super) fn continue_connecting(&mut self) -> Result<bool, Closed> {
        let has_event = self.readable || self.writable;
        if !has_event {
            return Ok(false);
        }
        let is_complete = self.finish_connecting()?;
        if !is_complete {
            // Wait for the socket's next event.
            self.readable = false;
            self.writable = false;
        }
        Ok(is_complete)
    }

    /// Checks the socket, and advances the TLS handshake. Returns whether the connection is complete.
    #[cold]
    pub(super) fn finish_connecting(&mut self) -> Result<bool, Closed> {
        if let Some(error) = self.socket.take_error()? {
            return Err(error.into());
        }
        match self.socket.peer_addr() {
            // Detect a socket that has connected to itself, which can happen if the destination is a local
            // ephemeral port [HARD-24].
            Ok(peer) if self.socket.local_addr()? == peer => return Err(Closed::Itself),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        if let Some(tls) = &mut self.tls {
            if !tls.handshake(&mut Quiet(&mut self.socket)).map_err(Closed::Tls)? {
                return Ok(false);
            }
            // Bytes may have arrived together with the end of the handshake.
            self.readable = true;
            self.writable = true;
        }
        self.connecting = false;
        Ok(true)
    }

    /// Reads from the socket, and decrypts if there is TLS. Invalid data, and any failure during the
    /// handshake but a hang-up, count as failures of TLS.
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Closed> {
        let Some(tls) = &mut self.tls else { return Ok(self.socket.read(buffer)?) };
        let was_handshaking = !tls.is_ready();
        tls.read(&mut Quiet(&mut self.socket), buffer).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => Closed::Socket(error),
            io::ErrorKind::InvalidData => Closed::Tls(error),
            _ if was_handshaking && !is_hang_up(&error) => Closed::Tls(error),
            _ => Closed::Socket(error),
        })
    }

    /// Whether the socket is encrypted.
    pub(super) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether an accepted connection has not completed its TLS handshake.
    pub(super) fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.is_ready())
    }

    /// See [`Session::outgoing_secrets`].
    pub(super) fn outgoing_secrets(&self) -> usize {
        self.tls.as_ref().map_or(0, Session::outgoing_secrets)
    }

    /// Why this connection must end now that `tls` has the settings in `mode`, if it must.
    pub(super) fn reason_to_end(&self, tls: &Tls, mode: &Mode) -> Option<String> {
        match &self.tls {
            Some(session) => session.reason_to_end(mode),
            None => (tls.ends_refused() && !matches!(mode, Mode::Plain)).then(|| NOT_ACCEPTED.to_owned()),
        }
    }

    /// Reads the available bytes, up to [`READ_BUDGET`]. Passes the payload of every complete packet to
    /// `deliver` in order, including those before an error that ends the connection [WIRE-20].
    pub(super) fn receive(
        &mut self,
        buffer: &mut [u8],
        mut deliver: impl FnMut(&Bytes, Option<&Session>) -> Result<(), Closed>,
    ) -> Result<usize, Closed> {
        let count = self.receive_from_socket(buffer, &mut deliver)?;
        let Some(lane) = &mut self.lane else { return Ok(count) };
        let was_open = lane.is_open();
        match lane.receive(buffer, |payload| deliver(payload, self.tls.as_ref())) {
            Ok(lane_count) => {
                if lane.is_open() && !was_open {
                    tracing::info!(remote = %self.remote, "packets take a lane");
                }
                Ok(count + lane_count)
            }
            Err(ReceiveError::Connection(closed)) => Err(closed),
            Err(ReceiveError::Lane(error)) => {
                self.end_lane(&error);
                Ok(count)
            }
        }
    }

    fn receive_from_socket(
        &mut self,
        buffer: &mut [u8],
        deliver: &mut impl FnMut(&Bytes, Option<&Session>) -> Result<(), Closed>,
    ) -> Result<usize, Closed> {
        let mut total = 0;
        while self.readable && total < READ_BUDGET {
            match self.read(buffer) {
                Ok(0) => return Err(Closed::EndOfStream),
                Ok(count) => {
                    total += count;
                    // A short read shows that nothing is left to read. This is not true with TLS, which may
                    // have buffered more bytes.
                    let is_drained = cfg!(unix) && self.tls.is_none() && count < buffer.len();
                    if is_drained && !self.ending {
                        self.readable = false;
                    }
                    self.decode_received(&buffer[..count], deliver)?;
                }
                Err(Closed::Socket(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.readable = false;
                }
                Err(Closed::Socket(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    /// Passes bytes from the socket to the decoder, and delivers the packets that they complete.
    fn decode_received(
        &mut self,
        bytes: &[u8],
        deliver: &mut impl FnMut(&Bytes, Option<&Session>) -> Result<(), Closed>,
    ) -> Result<(), Closed> {
        // The first bytes of a plain connection may show that it carries TLS or a trunk.
        let is_first_read = !self.has_received;
        self.has_received = true;
        if is_first_read && self.tls.is_none() {
            refuse_client_hello(bytes).map_err(Closed::Tls)?;
            if trunk::is_hello(bytes) {
                return Err(Closed::Trunk(bytes.to_vec()));
            }
        }

        self.decoder.feed(bytes);
        while let Some(payload) = self.decoder.poll()? {
            deliver(&payload, self.tls.as_ref())?;
        }
        Ok(())
    }

    /// Returns whether data outside the send queue is still pending: buffered TLS bytes, or packets to resend
    /// after a lane has failed.
    pub(super) fn has_unsent(&self) -> bool {
        self.tls.as_ref().is_some_and(Session::has_unsent) || !self.packets_to_resend.is_empty()
    }

    /// Writes packets until the socket or the lane is full, the queue is empty, or the limit per call is
    /// reached. Completed packets are added to `done`.
    pub(super) fn transmit(&mut self, queue: &mut SendQueue, done: &mut Vec<Packet>) -> Result<(), Closed> {
        if self.uses_lane(queue)
            && let Some(lane) = &mut self.lane
        {
            match lane.write(queue, done) {
                Ok(()) => {
                    self.is_packet_on_lane = queue.is_started();
                    return Ok(());
                }
                // The socket takes over below.
                Err(error) => self.stop_writing_to_lane(&error),
            }
        }
        // After a lane has failed, the socket resends its unconfirmed packets and the partly written one.
        if !self.has_open_lane() {
            if std::mem::take(&mut self.is_packet_on_lane) {
                queue.rewind();
            }
            if !self.packets_to_resend.is_empty() {
                queue.requeue(std::mem::take(&mut self.packets_to_resend));
            }
        }
        self.transmit_on_socket(queue, done)
    }

    fn transmit_on_socket(&mut self, queue: &mut SendQueue, done: &mut Vec<Packet>) -> Result<(), Closed> {
        let mut total = 0;
        while self.writable && total < WRITE_BUDGET {
            if queue.is_empty() && !self.has_unsent() {
                break;
            }
            let result = match &mut self.tls {
                None => self.write_plain(queue),
                Some(tls) => encrypt(tls, queue, done, &mut Quiet(&mut self.socket)),
            };
            match result {
                Ok(0) if self.tls.is_none() => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                // TLS accepted no bytes, because the handshake of this inbound connection is not complete
                // yet.
                Ok(0) if !queue.is_empty() => return Ok(()),
                Ok(count) => {
                    total += count;
                    // With TLS, `encrypt` has advanced the queue already.
                    if self.tls.is_none() {
                        queue.advance(count, done);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes the start of the queue with one system call, and returns the number of bytes written.
    fn write_plain(&mut self, queue: &SendQueue) -> io::Result<usize> {
        // A single packet is the usual case, and needs no allocation.
        let slices: &[_] = if queue.len() == 1 { &queue.first_packet_slices() } else { &queue.slices() };
        let offered: usize = slices.iter().map(|slice| slice.len()).sum();
        let count = Quiet(&mut self.socket).write_vectored(slices)?;
        // A short write shows that the socket is full.
        if cfg!(unix) && count != offered {
            self.writable = false;
        }
        Ok(count)
    }
}

/// Encrypts and writes queued packets, and returns the number of bytes taken from the queue. As in the legacy
/// library, two packets never share a TLS record.
fn encrypt(
    tls: &mut Session,
    queue: &mut SendQueue,
    done: &mut Vec<Packet>,
    socket: &mut impl Write,
) -> io::Result<usize> {
    let mut total = 0;
    while tls.is_ready() && !queue.is_empty() {
        let count = tls.write(&queue.first_packet_slices())?;
        if count == 0 {
            break;
        }
        queue.advance(count, done);
        total += count;
    }
    tls.flush(socket)?;
    Ok(total)
}

/// Whether a caller has just closed its connection, as a port check or an ending process does. That is no
/// failure of TLS, because a refusal comes with an alert.
pub(crate) fn is_hang_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Returns an error if `bytes` begins with a TLS ClientHello. Otherwise the receiver would parse it as the
/// header of a packet of 66 KB or more, and wait for the rest of that packet [TLS-31].
pub(super) fn refuse_client_hello(bytes: &[u8]) -> io::Result<()> {
    // Match a TLS handshake record that holds exactly one ClientHello, by comparing the record's length with
    // the message's length. The record is longer by the message's header, which has four bytes.
    if let &[0x16, 0x03, 0..=4, record_high, record_low, 0x01, 0, hello_high, hello_low, ..] = bytes
        && u16::from_be_bytes([record_high, record_low]).checked_sub(4)
            == Some(u16::from_be_bytes([hello_high, hello_low]))
    {
        let reason =
            "the peer begins a TLS handshake, but TLS is off here: it has secret_file or tls_ settings";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    use super::*;

    /// After a network failure of a minute, peers are reached at once through a new connection [WIRE-17].
    #[cfg(target_os = "linux")]
    #[test]
    fn a_silent_peer_is_given_up() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let (poll, socket) = (mio::Poll::new().unwrap(), TcpStream::connect(address).unwrap());
        let settings = NetSettings::new(address);
        let (token, direction) = (Token(2), Direction::Outbound);
        let connection =
            Connection::new(socket, poll.registry(), token, direction, address, &settings, &Tls::plain())
                .unwrap()
                .with_stall_timeout(Duration::from_secs(4));
        let socket = socket2::SockRef::from(&connection.socket);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_secs(4)));
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(2));
    }

    /// Writing to a closed connection returns an error. It raises no signal that would end the
    /// program [WIRE-17].
    #[test]
    fn a_closed_peer_raises_no_signal() {
        let raised = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, raised.clone()).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        drop(listener.accept().unwrap());
        socket.set_nonblocking(true).unwrap();
        let mut socket = TcpStream::from_std(socket);
        let end = Instant::now() + Duration::from_secs(10);
        // The peer answers the first write with a reset, and a later write fails.
        let error = loop {
            assert!(Instant::now() < end);
            if let Err(error) = Quiet(&mut socket).write(b"x") {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
        assert!(!raised.load(Ordering::Relaxed));
    }
}
