//! Clients of the learn port: open a stream or ask for a status.
//!
//! A client sends one request on a new connection, and reads the answer until the server closes it. All calls
//! block. The request may offer a *lane*, a faster path such as RDMA. A server that accepts begins its answer
//! with its own lane address, the *lane trailer*, and sends everything else over the lane.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use super::transfer_limit::TransferLimit;
use crate::deliver::wrong_certificate_error;
use crate::lane::{LaneStream, Lanes};
use crate::limits;
use crate::socket::Quiet;
use crate::tls::{Session, Tls};
use crate::types::MemberId;
use crate::wire::{
    Announcement, DecodeError, EncodeError, LANE_TRAILER, Message, PREFIX_SIZE, StatusResponse, learn,
    may_be_lane_trailer, offer_lane, read_lane_trailer,
};

/// The base time limit for an answer. The limit grows by one second for every [`MIN_RATE`] bytes
/// received [HARD-364].
const GRACE: Duration = Duration::from_secs(60);
/// The minimum transfer rate, in bytes per second. Every link between replicas is assumed to be much faster.
const MIN_RATE: u64 = 4 * 1024;

/// The first bytes with which a TLS server rejects an unencrypted request.
const TLS_ALERT: &[u8] = &[0x15, 0x03];

/// The timeouts of a learn client. Zero counts as one millisecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnTimeouts {
    /// The timeout for establishing the connection [HARD-20].
    pub connect: Duration,
    /// The timeout for a send without progress [WIRE-41]. Legacy: m_sendTimeoutSec.
    pub send: Duration,
    /// The timeout for a receive without progress [WIRE-41]. Legacy: m_receiveTimeoutSec.
    pub receive: Duration,
}

impl Default for LearnTimeouts {
    fn default() -> LearnTimeouts {
        let five = Duration::from_secs(5);
        LearnTimeouts { connect: five, send: five, receive: five }
    }
}

/// Why a learn request failed. The caller may try another replica.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LearnError {
    /// Connecting, sending or receiving failed or timed out.
    #[error("learn port {server}: {error}")]
    Io {
        /// The server.
        server: SocketAddr,
        /// The error of the system.
        error: io::Error,
    },
    /// The request cannot be encoded in its protocol version [HARD-13].
    #[error("learn request: {0}")]
    Encode(#[from] EncodeError),
    /// The answer is not a valid message.
    #[error("learn port {server}: bad answer: {error}")]
    Decode {
        /// The server.
        server: SocketAddr,
        /// The reason.
        error: DecodeError,
    },
    /// The server closed the connection without a complete answer. It may be relinquishing
    /// leadership [WIRE-34].
    #[error("learn port {0}: no answer")]
    NoAnswer(SocketAddr),
    /// The answer is not a StatusResponse.
    #[error("learn port {0}: unexpected answer")]
    UnexpectedAnswer(SocketAddr),
}

impl LearnError {
    /// Why the TLS handshake has failed, if that is the error. It also fails if only one side uses TLS.
    #[must_use]
    pub fn failed_handshake(&self) -> Option<String> {
        let LearnError::Io { error, .. } = self else { return None };
        // The end of a plain stream has no text of its own.
        let is_of_tls = matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof);
        error.get_ref().filter(|_| is_of_tls).map(ToString::to_string)
    }
}

/// A handle for cancelling a transfer from another thread. Cancelling makes the transfer's connection or read
/// fail at once. Clones of the handle cancel the same transfer.
#[derive(Clone, Debug, Default)]
pub struct LearnCanceller(Arc<Mutex<CancelState>>);

#[derive(Debug, Default)]
struct CancelState {
    cancelled: bool,
    stream: Option<Arc<TcpStream>>,
}

impl LearnCanceller {
    /// Cancels the transfer. A connection attempt in progress ends at its timeout.
    pub fn cancel(&self) {
        let mut cancel = self.0.lock();
        cancel.cancelled = true;
        if let Some(stream) = cancel.stream.take()
            && let Err(error) = stream.shutdown(Shutdown::Both)
        {
            tracing::debug!(%error, "cancelled transfer was closed already");
        }
    }

    /// Whether the transfer was cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.lock().cancelled
    }

    fn check(&self) -> io::Result<()> {
        if self.is_cancelled() {
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, "cancelled"))
        } else {
            Ok(())
        }
    }

    /// Registers the socket that `cancel` shuts down. Fails if the transfer is cancelled already.
    fn watch(&self, stream: &Arc<TcpStream>) -> io::Result<()> {
        self.0.lock().stream = Some(Arc::clone(stream));
        self.check()
    }
}

/// A client's socket. A read ends when the transfer is cancelled, and may be repeated after a timeout.
struct Cancellable<'a> {
    stream: &'a TcpStream,
    canceller: &'a LearnCanceller,
}

impl Read for Cancellable<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        crate::before_read(self.stream, || self.canceller.check())?;
        Quiet(self.stream).read(buffer)
    }
}

impl Write for Cancellable<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Quiet(self.stream).write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Quiet(self.stream).write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The unparsed answer to a learn request. Reading returns 0 only at the end of the answer. A timeout or a
/// cancellation is an error.
#[derive(Debug)]
pub struct LearnStream {
    stream: Arc<TcpStream>,
    /// The TLS session, or `None` if the connection is unencrypted.
    tls: Option<Session>,
    canceller: LearnCanceller,
    pub(super) time_limit: TransferLimit,
    received: u64,
    has_timed_out: bool,
    lane: LaneState,
}

/// Whether the answer arrives over a `Lane`, a faster path that the client can offer to the server.
#[derive(Debug)]
enum LaneState {
    /// The answer arrives over the socket, not over a `Lane`. The field holds the bytes of the answer that
    /// were already read.
    Unused(Vec<u8>),
    /// The client has offered a lane, and waits for the server's reply.
    Offered(Box<LaneStream>),
    Accepted(Box<LaneStream>),
}

impl LearnStream {
    /// Removes the overall time limit of the stream, and sets the timeout of each read to `read_timeout`.
    pub(crate) fn polled(mut self, read_timeout: Duration) -> io::Result<LearnStream> {
        self.stream.set_read_timeout(Some(read_timeout))?;
        self.time_limit = TransferLimit::new(Duration::MAX, MIN_RATE);
        Ok(self)
    }

    /// Whether a read has failed because the server was silent or too slow.
    #[must_use]
    pub const fn has_timed_out(&self) -> bool {
        self.has_timed_out
    }

    /// Checks that the server's TLS certificate identifies it as `member`, and returns the stream if so.
    /// Without TLS, the check always passes.
    pub fn of_member(self, server: SocketAddr, member: MemberId) -> Result<LearnStream, LearnError> {
        if self.tls.as_ref().is_some_and(|tls| !tls.names(member)) {
            return Err(LearnError::Io { server, error: wrong_certificate_error(member) });
        }
        Ok(self)
    }

    /// Notes that the transfer has timed out, and returns the error for that.
    fn record_timeout(&mut self, reason: &'static str) -> io::Error {
        self.has_timed_out = true;
        io::Error::new(io::ErrorKind::TimedOut, reason)
    }

    fn read_socket(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut socket = Cancellable { stream: &self.stream, canceller: &self.canceller };
        match &mut self.tls {
            Some(tls) => tls.read(&mut socket, buffer),
            None => socket.read(buffer),
        }
    }

    /// Reads the start of the reply, which shows whether the server has agreed to use the offered lane.
    fn read_lane_reply(&mut self) -> io::Result<()> {
        let mut start = [0; LANE_TRAILER];
        let mut filled = 0;
        while filled < start.len() && may_be_lane_trailer(&start[..filled]) {
            match self.read_socket(&mut start[filled..])? {
                0 => break,
                count => filled += count,
            }
        }
        let start = &start[..filled];
        let offer = std::mem::replace(&mut self.lane, LaneState::Unused(Vec::new()));
        self.lane = match (offer, read_lane_trailer(start)) {
            (LaneState::Offered(mut lane), Some(peer)) => {
                lane.connect(&peer)?;
                // The empty piece tells the server that this end is ready.
                lane.send(&[], &|| self.canceller.check())?;
                LaneState::Accepted(lane)
            }
            // The server has ignored the offer, so these bytes already belong to the answer.
            _ => LaneState::Unused(start.to_vec()),
        };
        Ok(())
    }

    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if matches!(self.lane, LaneState::Offered(_)) {
            self.read_lane_reply()?;
        }
        match &mut self.lane {
            LaneState::Accepted(lane) => lane.read(buffer, &|| self.canceller.check()),
            LaneState::Unused(read_ahead) if !read_ahead.is_empty() => {
                let count = read_ahead.len().min(buffer.len());
                buffer[..count].copy_from_slice(&read_ahead[..count]);
                read_ahead.drain(..count);
                Ok(count)
            }
            _ => self.read_socket(buffer),
        }
    }
}

impl Read for LearnStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = self.receive(buffer);
        self.canceller.check()?;
        let count = match result {
            Ok(count) => count,
            Err(error) if is_timeout(&error) => {
                return Err(self.record_timeout("nothing was received within the receive timeout"));
            }
            Err(error) => return Err(error),
        };
        self.received += count as u64;
        let is_complete = count == 0;
        if is_complete || self.time_limit.allows(self.received) {
            Ok(count)
        } else {
            Err(self.record_timeout("the server is too slow"))
        }
    }
}

/// Connects to a learn port, sends one request and returns the stream of the answer [WIRE-31] [WIRE-41]. The
/// socket is not bound to a local address [WIRE-5]. Uses the TLS settings of the process.
///
/// # Errors
/// When the request cannot be encoded, or the server does not answer within the timeouts.
pub fn open(
    server: SocketAddr,
    request: &Message,
    timeouts: LearnTimeouts,
    canceller: &LearnCanceller,
) -> Result<LearnStream, LearnError> {
    open_with(server, request, timeouts, canceller, &Tls::process())
}

/// Like [`open`], but uses the given TLS settings instead of the process-wide ones.
///
/// # Errors
/// Like [`open`].
pub fn open_with(
    server: SocketAddr,
    request: &Message,
    timeouts: LearnTimeouts,
    canceller: &LearnCanceller,
    tls: &Tls,
) -> Result<LearnStream, LearnError> {
    open_through(server, request, timeouts, canceller, tls, None)
}

/// Like [`open_with`], but offers the server a lane (a faster path, such as RDMA) from `lanes`. If the server
/// accepts, the reply arrives over that lane.
pub fn open_through(
    server: SocketAddr,
    request: &Message,
    timeouts: LearnTimeouts,
    canceller: &LearnCanceller,
    tls: &Tls,
    lanes: Option<&dyn Lanes>,
) -> Result<LearnStream, LearnError> {
    open_stream(server, request.encode()?, timeouts, canceller, tls, lanes)
        .map_err(|error| LearnError::Io { server, error })
}

pub(crate) fn open_stream(
    server: SocketAddr,
    mut request: Bytes,
    timeouts: LearnTimeouts,
    canceller: &LearnCanceller,
    tls: &Tls,
    lanes: Option<&dyn Lanes>,
) -> io::Result<LearnStream> {
    canceller.check()?;
    let timeout = nonzero_timeout(timeouts.connect);
    let connect = || TcpStream::connect_timeout(&server, timeout);
    let stream = limits::open_reserved(connect)?;
    stream.set_write_timeout(Some(nonzero_timeout(timeouts.send)))?;
    stream.set_read_timeout(Some(nonzero_timeout(timeouts.receive)))?;
    let stream = Arc::new(stream);
    canceller.watch(&stream)?;
    let mut tls = Session::client(tls, server)?;
    let mut lane = LaneState::Unused(Vec::new());
    // A lane bypasses TLS, so an encrypted connection may offer only a trusted one.
    if let Some(lanes) = lanes
        && (tls.is_none() || lanes.is_trusted())
    {
        match LaneStream::new(lanes, None, timeouts.receive) {
            Ok(offered) => {
                request = offer_lane(&request, &offered.address());
                lane = LaneState::Offered(Box::new(offered));
            }
            Err(error) => tracing::debug!(%server, %error, "no lane for a transfer"),
        }
    }
    send_on(Cancellable { stream: &stream, canceller }, tls.as_mut(), &request)?;
    let time_limit = TransferLimit::new(GRACE, MIN_RATE);
    Ok(LearnStream {
        stream,
        tls,
        canceller: canceller.clone(),
        time_limit,
        received: 0,
        has_timed_out: false,
        lane,
    })
}

/// Writes all bytes to a blocking socket, after the handshake if there is TLS.
pub(super) fn send(stream: &TcpStream, tls: Option<&mut Session>, bytes: &[u8]) -> io::Result<()> {
    send_on(Quiet(stream), tls, bytes)
}

fn send_on(mut socket: impl Read + Write, tls: Option<&mut Session>, mut bytes: &[u8]) -> io::Result<()> {
    let Some(tls) = tls else { return socket.write_all(bytes) };
    let timed_out = |error: io::Error| {
        if is_timeout(&error) {
            return io::Error::new(io::ErrorKind::TimedOut, "the peer did not answer in time");
        }
        error
    };
    // On a blocking socket, the handshake stays incomplete only if a timeout has expired.
    let is_complete = tls.handshake(&mut socket).map_err(timed_out)?;
    if !is_complete {
        return Err(timed_out(io::ErrorKind::WouldBlock.into()));
    }
    while !bytes.is_empty() {
        let count = tls.write(&[IoSlice::new(bytes)])?;
        bytes = &bytes[count..];
        tls.flush(&mut socket).map_err(timed_out)?;
    }
    Ok(())
}

/// Asks a replica for its status. `query` is a `StatusQuery` in the caller's protocol version. The answer
/// uses the replica's protocol version and contains the replica's member id [WIRE-34].
/// Also returns the replica's `Announcement`. A legacy replica sends none [V7-1].
///
/// # Errors
/// When no answer arrives within the timeouts, or the answer is not a StatusResponse.
pub fn status_announced(
    server: SocketAddr,
    query: &Message,
    timeouts: LearnTimeouts,
) -> Result<(StatusResponse, Option<Announcement>), LearnError> {
    status_with(server, query, timeouts, &Tls::process())
}

/// Like [`status_announced`], but uses the given TLS settings instead of the process-wide ones.
///
/// # Errors
/// Like [`status_announced`].
pub fn status_with(
    server: SocketAddr,
    query: &Message,
    timeouts: LearnTimeouts,
    tls: &Tls,
) -> Result<(StatusResponse, Option<Announcement>), LearnError> {
    let mut stream = open_with(server, query, timeouts, &LearnCanceller::default(), tls)?;
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            let refusal = crate::local_users::likely_refusal(server);
            refusal.map_or(LearnError::NoAnswer(server), |error| LearnError::Io { server, error })
        }
        _ => LearnError::Io { server, error },
    };
    let mut prefix = [0; PREFIX_SIZE];
    stream.read_exact(&mut prefix).map_err(failed)?;
    refuse_tls_alert(&prefix).map_err(failed)?;
    let decode = |error| LearnError::Decode { server, error };
    let length = learn::message_length(prefix, learn::MAX_RESPONSE).map_err(decode)?;
    let mut message = BytesMut::from(&prefix[..]);
    message.resize(length, 0);
    stream.read_exact(&mut message[PREFIX_SIZE..]).map_err(failed)?;
    let bytes = message.freeze();
    let message = Message::decode(&bytes).map_err(decode)?;
    let announcement = Announcement::find(&message, &bytes);
    match message {
        Message::StatusResponse(response) => Ok((response, announcement)),
        _ => Err(LearnError::UnexpectedAnswer(server)),
    }
}

/// Whether `port` hangs up on a `StatusQuery` after which nothing can follow. A packet port does, because it
/// takes the query for the beginning of a packet. A learn port answers it.
#[must_use]
pub fn hangs_up_on(port: SocketAddr, query: &Message, timeouts: LearnTimeouts) -> bool {
    open(port, query, timeouts, &LearnCanceller::default()).is_ok_and(|mut answer| {
        let is_closed = |read: io::Result<usize>| match read {
            Ok(count) => count == 0,
            Err(error) => error.kind() != io::ErrorKind::TimedOut,
        };
        answer.stream.shutdown(Shutdown::Write).is_ok() && is_closed(answer.read(&mut [0]))
    })
}

/// Fails if the first bytes of an answer are those of a server with TLS, which rejects a plain request.
pub(crate) fn refuse_tls_alert(start: &[u8]) -> io::Result<()> {
    if start.starts_with(TLS_ALERT) {
        let reason = "it uses TLS, and TLS is off here: give the secret of the set (--secret-file), its thumbprints (--tls-thumbprints), or its subjects (--tls-subjects)";
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(())
}

/// Whether a call on a blocking socket has timed out. The error for a timeout differs between operating
/// systems.
fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

/// Raises a zero timeout to a small positive value, because sockets reject a timeout of zero.
pub(super) fn nonzero_timeout(timeout: Duration) -> Duration {
    timeout.max(Duration::from_millis(1))
}
