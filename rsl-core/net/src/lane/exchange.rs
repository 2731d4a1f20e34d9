//! Negotiates a lane (a second, faster path) between two replicas. They exchange an offer and an answer in
//! status messages. Then each sends a first packet, the *greeting*, over the lane.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::Token;

use super::{Attached, LaneKind, Lanes};
use crate::connection::Connection;
use crate::engine::{ConnectionId, Destination};
use crate::queue::{Frame, Packet};
use crate::service::PacketService;
use crate::trunk::NoLane;
use crate::types::{Instant, LogLimit};
use crate::wire::{LaneAddress, Message};

/// How long a replica waits before it offers another lane on the same connection.
const OFFER_PAUSE: Duration = Duration::from_secs(10);
/// The minimum time between accepting two offers on the same connection.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// The kind of lane that a replica offers and accepts, if any.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    kind: Option<LaneKind>,
    errors: LogLimit,
}

impl Offers {
    pub(crate) fn of(kind: LaneKind) -> Offers {
        Offers { kind: Some(kind), errors: LogLimit::default() }
    }

    /// Returns the `Announcement` feature bit for this replica's kind of lane, or 0 if it has no lanes.
    pub(crate) fn feature(&self) -> u64 {
        self.kind.as_ref().map_or(0, LaneKind::feature)
    }
}

impl PacketService {
    /// Handles the lane addresses that have arrived, and then makes new offers. An address is an answer on an
    /// outbound connection, and an offer on an inbound one.
    pub(crate) fn exchange_lanes(&mut self, now: Instant) {
        for (id, peer) in self.reception.take_lanes() {
            let Ok(token) = usize::try_from(id.0) else { continue };
            if self.outbound.with_token(token).is_some() {
                self.lane_answered(now, token, &peer);
            } else {
                self.accept_lane(now, token, &peer);
            }
        }
        self.offer_lanes(now);
    }

    /// Ends the handshakes that have timed out, and offers a lane on each outbound connection that could have
    /// one.
    fn offer_lanes(&mut self, now: Instant) {
        let (Some(lanes), Some(greeting)) = (&self.lanes.kind, &self.greeting) else { return };
        // The warning needs `self`, so it waits for the end of the loop.
        let mut last_failure = None;
        for (address, outbound) in self.outbound.iter_mut() {
            let Some(connection) = &mut outbound.connection else { continue };
            if connection.connecting {
                continue;
            }
            if connection.lane.as_ref().is_some_and(|lane| lane.is_late(now)) {
                connection.end_lane(&io::ErrorKind::TimedOut.into());
            }
            let may_add_lane = connection.lane.is_none() && allows_lane(connection, lanes, now);
            if !may_add_lane || !lanes.offers() {
                continue;
            }
            let peer_features = self.reception.features(*address).unwrap_or(0);
            let peer_supports_lane = peer_features & lanes.feature() != 0;
            if !peer_supports_lane {
                continue;
            }

            connection.next_lane_attempt = now + OFFER_PAUSE;
            let limit = self.settings.packet_limit;
            // The peer's end is unknown until the peer answers.
            let peer = None;
            let attach = |lane| {
                Attached::new(
                    lane,
                    peer,
                    greeting.frame.clone(),
                    self.poller.registry(),
                    lane_token(connection),
                    limit,
                    now,
                )
            };
            match lanes.open(self.settings.address.ip(), connection).and_then(attach) {
                Ok(lane) => {
                    // The offer is another greeting over TCP, which carries the address of the lane.
                    let offer = greeting.announcement.with_lane(Some(lane.address()));
                    // Encoding cannot fail, because the same greeting was encoded successfully before.
                    if let Ok(frame) = Frame::new(&greeting.message, Some(&offer)) {
                        outbound.queue.push(Packet::new(frame, now + self.settings.send_timeout, None));
                        connection.lane = Some(lane);
                    }
                }
                Err(error) => last_failure = Some((*address, error)),
            }
        }
        if let Some((address, error)) = last_failure {
            self.warn_no_lane(now, address, &error);
        }
    }

    /// Handles the peer's reply to a lane offer, by connecting to the peer's end of the lane.
    fn lane_answered(&mut self, now: Instant, token: usize, peer: &LaneAddress) {
        let Some(connection) = self.connection(token) else { return };
        let Some(lane) = &mut connection.lane else { return };
        if let Err(error) = lane.answered(now, peer) {
            if matches!(NoLane::of(&error), Some(NoLane::SameProcess)) {
                // A later offer would fail too, so make none.
                connection.next_lane_attempt = Instant(u64::MAX);
            }
            connection.end_lane(&error);
        }
    }

    /// Accepts a member's offer of a lane, and creates the local end.
    fn accept_lane(&mut self, now: Instant, token: usize, peer: &LaneAddress) {
        let (Some(lanes), Some(greeting)) = (&self.lanes.kind, &self.greeting) else { return };
        let Some(inbound) = self.inbound.get_mut(token).filter(|inbound| inbound.is_member) else { return };
        let connection = &mut inbound.connection;
        if !allows_lane(connection, lanes, now) {
            return;
        }
        connection.next_lane_attempt = now + ACCEPT_PAUSE;
        let limit = self.settings.packet_limit;
        let lane_token = lane_token(connection);
        // A new offer means that the peer has closed its end of any earlier lane, so close this end too.
        connection.end_lane(&io::ErrorKind::ConnectionReset.into());
        let attach = |lane| {
            Attached::new(
                lane,
                Some(peer),
                greeting.frame.clone(),
                self.poller.registry(),
                lane_token,
                limit,
                now,
            )
        };
        match lanes.open(self.settings.address.ip(), connection).and_then(attach) {
            Ok(lane) => {
                connection.lane_answer = Some(lane.address());
                connection.lane = Some(lane);
            }
            Err(error) => {
                let address = connection.remote;
                self.warn_no_lane(now, address, &error);
            }
        }
    }

    /// Turns an accepted connection into a trunk, or closes the connection if that fails. `received` holds
    /// the bytes already read.
    pub(crate) fn accept_trunk(&mut self, connection: Connection, received: &[u8]) {
        let remote = connection.remote;
        let accepted = match &self.lanes.kind {
            Some(LaneKind::Trunks(access)) => connection
                .into_socket(self.poller.registry())
                .and_then(|socket| access.accept(socket, remote, received)),
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        if let Err(error) = accepted {
            self.stats.refused += 1;
            tracing::debug!(%remote, %error, "trunk refused");
        }
    }

    /// Logs why the packets to `address` go over the TCP connection instead of a lane.
    fn warn_no_lane(&mut self, now: Instant, address: SocketAddr, error: &io::Error) {
        if let Some(left_out) = self.lanes.errors.allows(now, ()) {
            tracing::warn!(%address, %error, left_out, "no lane to a peer: its packets go over TCP");
        }
    }

    /// Returns the local lane address to attach to `message`, if any. When a peer offers a lane, only the
    /// next status response to that peer carries this address.
    pub(crate) fn lane_answer(&mut self, to: Destination, message: &Message) -> Option<LaneAddress> {
        let Destination::Connection(ConnectionId(id)) = to else { return None };
        if self.lanes.kind.is_none() || !matches!(message, Message::StatusResponse(_)) {
            return None;
        }
        self.connection(usize::try_from(id).ok()?)?.lane_answer.take()
    }

    /// Returns the provider of lanes (faster paths, such as RDMA) for a transfer from the peer whose learn
    /// port is `learn`. Returns `None` unless the packet connection to that peer has a lane. A lane that is
    /// still in its handshake counts too, because a replica fetches the most data right after it starts.
    pub fn lanes_to(&self, learn: SocketAddr) -> Option<Arc<dyn Lanes>> {
        let peer = self.peers.iter().find(|peer| SocketAddr::new(peer.ip(), peer.learn_port()) == learn)?;
        let connection = self.outbound.get(peer.address()?)?.connection.as_ref()?;
        let Some(LaneKind::Given(lanes)) = &self.lanes.kind else { return None };
        connection.lane.is_some().then(|| Arc::clone(lanes))
    }

    /// Returns the number of connections that send their packets over a lane (a faster path, such as RDMA).
    #[must_use]
    pub fn open_lanes(&self) -> usize {
        self.connections()
            .filter(|connection| connection.lane.as_ref().is_some_and(Attached::is_open))
            .count()
    }
}

/// Whether this kind of lane suits the connection, and the pause after the last attempt is over.
fn allows_lane(connection: &Connection, lanes: &LaneKind, now: Instant) -> bool {
    connection.next_lane_attempt <= now && lanes.suits(connection)
}

fn lane_token(connection: &Connection) -> Token {
    // A connection's id is its socket's token, so it fits in `usize`. The lane uses the next token.
    Token(usize::try_from(connection.id.0).map_or(usize::MAX, |id| id + 1))
}
