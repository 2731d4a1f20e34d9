//! Answers a learn request: a status, a part of the log, or a checkpoint.

use std::io;
use std::net::{Shutdown, SocketAddrV4, TcpStream};
use std::time::{Duration, Instant};

use super::client::{nonzero_timeout, send};
use super::server::{LearnSettings, LearnSource};
use super::transfer_limit::TransferLimit;
use crate::address::real_ip;
use crate::admin::{Caller, Requester};
use crate::deliver::not_named;
use crate::lane::{LaneStream, Lanes};
use crate::tls::Session;
use crate::wire::{LaneAddress, Message, admin, lane_trailer};

/// The number of bytes that are read and sent at a time.
pub(super) const CHUNK: usize = 128 * 1024;

/// A request on the learn port, from a member or from an administration tool.
#[derive(Debug)]
pub(super) enum Request {
    Member(Message),
    Tool(admin::Request),
}

/// The transport for a reply: the client's connection, and optionally a faster lane that the client has
/// offered.
struct ReplyChannel<'a> {
    stream: &'a TcpStream,
    tls: Option<&'a mut Session>,
    lane: Option<LaneStream>,
}

impl ReplyChannel<'_> {
    /// Accepts the lane (a faster path, such as RDMA) that the client has offered, if this replica supports
    /// that kind of lane.
    fn accept(&mut self, offered: &LaneAddress, lanes: &dyn Lanes, timeout: Duration) -> io::Result<()> {
        if self.tls.is_some() && !lanes.is_trusted() {
            return Ok(());
        }
        let mut lane = match LaneStream::new(lanes, Some(offered), timeout) {
            Ok(lane) => lane,
            Err(error) => {
                tracing::debug!(%error, "no lane for a learner");
                return Ok(());
            }
        };
        send(self.stream, self.tls.as_deref_mut(), &lane_trailer(&lane.address()))?;
        // Wait until the client is ready. It signals that by sending an end marker over the lane, and sends
        // nothing else.
        lane.read(&mut [0], &|| require_open(self.stream))?;
        self.lane = Some(lane);
        Ok(())
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.lane {
            Some(lane) => lane.send(bytes, &|| require_open(self.stream)),
            None => send(self.stream, self.tls.as_deref_mut(), bytes),
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.lane.as_mut().map_or(Ok(()), |lane| lane.finish(&|| require_open(self.stream)))
    }
}

/// Returns an error if either side has closed the connection. The learner sends nothing after its request.
fn require_open(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false)?;
    match peeked {
        Ok(0) => Err(io::ErrorKind::ConnectionAborted.into()),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ => Ok(()),
    }
}

/// Answers the request on one connection. The client may have offered a lane (a faster path, such as RDMA)
/// for the reply.
pub(super) fn answer(
    stream: &TcpStream,
    mut tls: Option<&mut Session>,
    remote: SocketAddrV4,
    request: &Request,
    lane: Option<LaneAddress>,
    settings: &LearnSettings,
    source: &dyn LearnSource,
) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_write_timeout(Some(nonzero_timeout(settings.send_timeout)))?;
    let time_limit = TransferLimit::new(settings.grace, settings.min_rate);
    let message = match request {
        Request::Member(message) => message,
        Request::Tool(request) => {
            // A member reports its new address with this request, so its certificate must name it.
            if let admin::Request::OwnMove { sender, .. } = request
                && source.tls().checks_members()
                && tls.as_ref().is_some_and(|session| !session.names(*sender))
            {
                return Err(not_named(*sender));
            }
            return answer_tool(
                ReplyChannel { stream, tls, lane: None },
                remote,
                request,
                time_limit,
                source,
            );
        }
    };
    // A status query is answered here. A fetch is answered below, once its transport is chosen.
    let is_fetch = match message {
        Message::StatusQuery(query) => {
            if let Some(response) = source.status(query, remote) {
                send(stream, tls.as_deref_mut(), &response)?;
            }
            false
        }
        Message::FetchVotes(header) | Message::FetchCheckpoint(header) if !source.serves(header) => {
            tracing::debug!(%remote, request = %message.kind(), "learn request refused");
            false
        }
        Message::FetchVotes(_) | Message::FetchCheckpoint(_) => true,
        // The remaining message types are not valid requests on the learn port [WIRE-32].
        Message::Vote(_)
        | Message::VoteAccepted(_)
        | Message::Prepare(_)
        | Message::PrepareAccepted(_)
        | Message::NotAccepted(_)
        | Message::StatusResponse(_)
        | Message::ReconfigurationDecision(_)
        | Message::DefunctConfiguration(_)
        | Message::Join(_)
        | Message::JoinRequest(_)
        | Message::Bootstrap(_) => false,
    };
    let mut channel = ReplyChannel { stream, tls, lane: None };
    if let (Some(offered), Some(lanes)) = (lane, source.lanes()) {
        channel.accept(&offered, &*lanes, settings.send_timeout)?;
    }
    let mut into = TimedWriter { channel: &mut channel, time_limit, sent: 0, idle_since: Instant::now() };
    if is_fetch {
        source.answer_fetch(message, &mut into)?;
    }
    let sent = into.sent;
    channel.finish()?;
    tracing::info!(%remote, request = %message.kind(), decree = message.header().decree.0, size = sent, "learn request served");
    // Mark the end of the reply by shutting down the socket. Send no TLS close_notify, because a legacy
    // client would then drop the last bytes [TLS-26].
    stream.shutdown(Shutdown::Write)
}

fn answer_tool(
    mut channel: ReplyChannel<'_>,
    remote: SocketAddrV4,
    request: &admin::Request,
    time_limit: TransferLimit,
    source: &dyn LearnSource,
) -> io::Result<()> {
    let is_certified = channel.tls.as_ref().is_some_and(|tls| tls.names_administrator());
    let caller = if is_certified { Caller::Certified } else { Caller::Other };
    let certificate = channel.tls.as_ref().and_then(|tls| tls.peer_certificate());
    let credentials =
        certificate.map_or_else(|| "without TLS".to_owned(), |certificate| format!("with {certificate}"));
    let sender = Requester { caller, name: format!("{} {credentials}", real_ip(*remote.ip())) };
    let mut into = TimedWriter { channel: &mut channel, time_limit, sent: 0, idle_since: Instant::now() };
    source.administer_for(request, &sender, &mut into)?;
    channel.stream.shutdown(Shutdown::Write)
}

/// A writer that enforces the time limit of a transfer. The time between two writes is not counted.
struct TimedWriter<'a, 'b> {
    channel: &'a mut ReplyChannel<'b>,
    time_limit: TransferLimit,
    sent: u64,
    idle_since: Instant,
}

impl io::Write for TimedWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK)];
        self.time_limit.excuse(self.idle_since.elapsed());
        if !self.time_limit.allows(self.sent) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the receiver is too slow"));
        }
        self.channel.send(chunk)?;
        self.sent += chunk.len() as u64;
        self.idle_since = Instant::now();
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
