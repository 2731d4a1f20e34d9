//! Answers a learn request: a status, a part of the log, or a checkpoint.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::client::{nonzero_timeout, send};
use super::server::{LearnSettings, LearnSource};
use super::transfer_limit::TransferLimit;
use crate::admin::{Caller, Requester};
use crate::deliver::wrong_certificate_error;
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

impl Request {
    /// Whether the request only asks how the replica is doing. Its answer is short, so it can do without a
    /// thread of its own.
    pub(super) const fn is_query(&self) -> bool {
        match self {
            Request::Member(message) => matches!(message, Message::StatusQuery(_)),
            Request::Tool(request) => is_query(request),
        }
    }
}

/// Like [`Request::is_query`], for the request of a tool.
pub(crate) const fn is_query(request: &admin::Request) -> bool {
    use admin::Request::{Describe, Findings, Leadership, Wanted, WrittenBytes};
    matches!(request, Describe | Findings | Leadership(_) | Wanted | WrittenBytes)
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
    fn accept_lane(&mut self, offered: &LaneAddress, lanes: &dyn Lanes, timeout: Duration) -> io::Result<()> {
        // A lane bypasses TLS, so an encrypted connection may use only a trusted one.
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
            Some(lane) => {
                if let Some(tls) = &mut self.tls {
                    tls.check_peer()?;
                }
                lane.send(bytes, &|| require_open(self.stream))
            }
            None => send(self.stream, self.tls.as_deref_mut(), bytes),
        }
    }

    /// Ends the reply on the lane, if one is in use, and waits until it has arrived.
    fn finish_lane(&mut self) -> io::Result<()> {
        let Some(lane) = &mut self.lane else { return Ok(()) };
        lane.finish(&|| require_open(self.stream))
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
    tls: Option<&mut Session>,
    remote: SocketAddr,
    request: &Request,
    offered_lane: Option<LaneAddress>,
    settings: &LearnSettings,
    source: &dyn LearnSource,
) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_write_timeout(Some(nonzero_timeout(settings.send_timeout)))?;
    let time_limit = TransferLimit::new(settings.grace, settings.min_rate);
    let channel = ReplyChannel { stream, tls, lane: None };
    match request {
        Request::Member(message) => {
            answer_member(channel, remote, message, offered_lane, time_limit, settings, source)
        }
        Request::Tool(request) => answer_tool(channel, remote, request, time_limit, source),
    }
}

/// Sends a member a status, the fetched data, or nothing. The protocol has no error reply, so a refused or
/// invalid request gets an empty reply, which ends like any other.
fn answer_member(
    mut channel: ReplyChannel<'_>,
    remote: SocketAddr,
    message: &Message,
    offered_lane: Option<LaneAddress>,
    time_limit: TransferLimit,
    settings: &LearnSettings,
    source: &dyn LearnSource,
) -> io::Result<()> {
    // 1. A status goes over the socket. Only the client of a fetch offers a lane.
    if let Message::StatusQuery(query) = message
        && let Some(response) = source.status(query, remote)
    {
        channel.send(&response)?;
    }

    // 2. Fetched data goes over the offered lane, if this replica can use it.
    let sends_data = is_fetch_to_serve(message, remote, source);
    if let (Some(offered), Some(lanes)) = (offered_lane, source.lanes()) {
        channel.accept_lane(&offered, &*lanes, settings.send_timeout)?;
    }
    let mut writer = TimedWriter::new(&mut channel, time_limit);
    if sends_data {
        source.answer_fetch(message, &mut writer)?;
    }
    let size = writer.sent;

    // 3. Mark the end of the reply by shutting down the socket. Send no TLS close_notify, because a legacy
    // client would then drop the last bytes [TLS-26].
    channel.finish_lane()?;
    if sends_data || matches!(message, Message::StatusQuery(_)) {
        let decree = message.header().decree.0;
        let request = message.kind();
        // A monitor or an archive asks all the time. It may share a member's machine, but never its id.
        if source.members().iter().any(|(id, _)| *id == message.header().member) {
            tracing::info!(%remote, %request, decree, size, "learn request served");
        } else {
            tracing::debug!(%remote, %request, decree, size, "learn request served");
        }
    }
    channel.stream.shutdown(Shutdown::Write)
}

/// Whether `message` asks for votes or a checkpoint, and `source` agrees to serve them. Logs a refusal.
fn is_fetch_to_serve(message: &Message, remote: SocketAddr, source: &dyn LearnSource) -> bool {
    match message {
        Message::FetchVotes(header) | Message::FetchCheckpoint(header) => {
            let is_served = source.serves(header);
            if !is_served {
                tracing::debug!(%remote, request = %message.kind(), "learn request refused");
            }
            is_served
        }
        Message::StatusQuery(_) => false,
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
    }
}

/// Answers an administration request. `source` decides what the requester's certificate permits.
fn answer_tool(
    mut channel: ReplyChannel<'_>,
    remote: SocketAddr,
    request: &admin::Request,
    time_limit: TransferLimit,
    source: &dyn LearnSource,
) -> io::Result<()> {
    // A member reports its new address with this request, so its certificate must name it.
    if let admin::Request::OwnMove { sender, .. } = request
        && source.tls().checks_members()
        && channel.tls.as_ref().is_some_and(|session| !session.names(*sender))
    {
        return Err(wrong_certificate_error(*sender));
    }

    let is_administrator = channel.tls.as_ref().is_some_and(|tls| tls.names_administrator());
    let caller = if is_administrator { Caller::Certified } else { Caller::Other };
    let certificate = channel.tls.as_ref().and_then(|tls| tls.peer_certificate());
    let credentials =
        certificate.map_or_else(|| "without TLS".to_owned(), |certificate| format!("with {certificate}"));
    let requester = Requester { caller, name: format!("{} {credentials}", remote.ip()) };

    source.administer_for(request, &requester, &mut TimedWriter::new(&mut channel, time_limit))?;
    channel.stream.shutdown(Shutdown::Write)
}

/// A writer that enforces the time limit of a transfer. The time between two writes is not counted.
struct TimedWriter<'a, 'b> {
    channel: &'a mut ReplyChannel<'b>,
    time_limit: TransferLimit,
    sent: u64,
    idle_since: Instant,
}

impl<'a, 'b> TimedWriter<'a, 'b> {
    fn new(channel: &'a mut ReplyChannel<'b>, time_limit: TransferLimit) -> Self {
        TimedWriter { channel, time_limit, sent: 0, idle_since: Instant::now() }
    }
}

impl io::Write for TimedWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK)];
        self.time_limit.extend(self.idle_since.elapsed());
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
