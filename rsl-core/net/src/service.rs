//! The packet service: one poll loop for the listener and all packet connections.
//!
//! Replicas exchange their consensus messages as *packets*. A replica sends requests on the *outbound*
//! connections that it opens, and answers on the *inbound* connections that it accepts. This file has the
//! service's state, its settings and its turn. `inbound.rs`, `outbound.rs`, `sending.rs` and `waiting.rs`
//! have the steps of a turn.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::connection::{Closed, Connection};
use super::deliver::{NetEvent, Reception};
use super::inbound::Inbounds;
use super::lane::{LaneKind, Lanes, Offers};
use super::listener::Listener;
use super::outbound::Outbounds;
use super::peer::Peer;
use super::peers::Peers;
use super::poller::{Poller, Waker};
use super::queue::Frame;
use super::renewal::Renewals;
use super::socket::{self, Service};
use super::tls::Tls;
use super::tls_peers::TlsState;
use super::trunk::{Access, Trunks};
use super::waiting::PendingWork;
use super::{NetSettings, NetStats, PeerHealth};
use crate::engine::{ConnectionId, PeerLink};
use crate::limits;
use crate::threads::event_loop::Place;
use crate::types::{Instant, MemberId, Node};
use crate::wire::{Announcement, EncodeError, Message};

/// All packet connections of a replica. The service accepts, connects, decodes, queues and writes
/// [WIRE-13..30].
///
/// One thread calls it in this order: [`wait`](Self::wait) until a socket is ready, [`turn`](Self::turn) to
/// read messages and handle timers, any number of [`send`](Self::send), [`disconnect`](Self::disconnect) and
/// setters, then [`flush`](Self::flush). Only `wait` blocks.
#[derive(Debug)]
pub struct PacketService {
    pub(super) settings: NetSettings,
    /// A connection is closed if the peer sends no TCP acknowledgement for this long.
    pub(super) stall_timeout: Duration,
    /// The addresses to which this replica's host name resolves. See
    /// [`set_own_addresses`](Self::set_own_addresses).
    pub(super) own_addresses: Vec<IpAddr>,
    pub(super) poller: Poller,
    pub(super) listener: Listener,
    pub(super) inbound: Inbounds,
    pub(super) outbound: Outbounds,
    pub(super) renewals: Renewals,
    pub(super) peers: Peers,
    pub(super) reception: Reception,
    /// The first message on each new connection, which describes this replica. `None` if the service imitates
    /// a legacy replica.
    pub(super) greeting: Option<Greeting>,
    pub(super) tls_state: TlsState,
    pub(super) lanes: Offers,
    pub(super) pending_work: PendingWork,
    /// The connections that have closed since the end of the last `turn`.
    pub(super) ended: Vec<ConnectionId>,
    /// What `take_ended` returns. Each `turn` replaces it with `ended`.
    reported_ends: Vec<ConnectionId>,
    pub(super) stats: NetStats,
}

/// The first message on a new connection.
#[derive(Debug)]
pub(super) struct Greeting {
    /// The information about this replica that is attached to every outgoing message that can carry it.
    pub(super) announcement: Announcement,
    pub(super) message: Message,
    pub(super) frame: Frame,
}

impl PacketService {
    /// Starts the service on the address in `settings`. The call blocks while it retries a failed bind, for
    /// at most `bind_retry.attempts * bind_retry.pause`. Setting `stop` ends the retries [WIRE-2] [WIRE-6].
    ///
    /// # Errors
    /// When the poller, the waker or the listener cannot be created.
    pub fn start(settings: NetSettings, stop: &AtomicBool) -> io::Result<PacketService> {
        PacketService::start_at(settings, None, stop)
    }

    /// Like [`start`](Self::start), optionally on the shared event loop `place`. That loop then polls the
    /// sockets and calls [`ready`](Self::ready), so [`wait`](Self::wait) is not used.
    pub fn start_at(
        settings: NetSettings,
        place: Option<Place>,
        stop: &AtomicBool,
    ) -> io::Result<PacketService> {
        limits::raise_open_files();
        let poller = Poller::new(place.as_ref())?;
        let socket = socket::listen(settings.address, Service::Packets, settings.bind_retry, stop)?;
        Ok(PacketService {
            listener: Listener::new(socket, settings.refuses_other_users),
            poller,
            stall_timeout: socket::STALL,
            own_addresses: Vec::new(),
            inbound: Inbounds::new(),
            outbound: Outbounds::default(),
            renewals: Renewals::default(),
            peers: Peers::default(),
            reception: Reception::new(settings.alert_size),
            greeting: None,
            tls_state: TlsState::new(Tls::process()),
            lanes: Offers::default(),
            pending_work: PendingWork::new(),
            ended: Vec::new(),
            reported_ends: Vec::new(),
            stats: NetStats::default(),
            settings,
        })
    }

    /// The TLS settings.
    pub const fn tls(&self) -> &Tls {
        self.tls_state.tls()
    }

    /// Uses `tls` instead of the process-wide TLS settings for all new connections.
    pub fn set_tls(&mut self, tls: Tls) {
        self.tls_state = TlsState::new(tls);
    }

    /// Sets the stall timeout of new connections. A connection, busy or idle, is replaced if the peer sends
    /// no TCP acknowledgement for this long.
    pub const fn set_stall_timeout(&mut self, timeout: Duration) {
        self.stall_timeout = timeout;
    }

    /// Returns the members for which a long-running send or receive of a packet has made progress since the
    /// last call.
    pub fn take_moving(&mut self) -> BTreeSet<MemberId> {
        std::mem::take(&mut self.reception.progressing)
    }

    /// Sets whether [`wait`](Self::wait) busy-polls all the time, and never sleeps.
    pub const fn set_polling(&mut self, yes: bool) {
        self.poller.set_spinning(yes);
    }

    /// Offers and accepts this kind of lane (a faster path to a peer, such as RDMA) from now on.
    pub fn set_lanes(&mut self, lanes: Arc<dyn Lanes>) {
        self.lanes = Offers::of(LaneKind::Given(lanes));
    }

    /// Lets this service send and receive packets over `trunks`. `place` is the caller's handle to the event
    /// loop, and the caller must pass the notifications for that handle to [`lane_ready`](Self::lane_ready).
    pub fn set_trunks(&mut self, trunks: Arc<Trunks>, place: Place) {
        self.lanes = Offers::of(LaneKind::Trunks(Access::new(trunks, place)));
    }

    /// The address of the listener. If the configured port is 0, the result holds the port that the system
    /// has assigned.
    ///
    /// # Errors
    /// When the system does not report the address.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.address()
    }

    /// A handle that wakes this service from another thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.poller.waker()
    }

    /// Sets the number and the other members of the configuration that currently votes. A peer whose `Node`
    /// is unchanged keeps its counters and resolved address. All other peers start with fresh
    /// state [PROTO-158].
    pub fn set_peers(&mut self, configuration: u32, peers: &[Node]) {
        self.reception.set_configuration(configuration);
        self.peers.replace(peers);
        for address in self.outbound.addresses(|_, _| true) {
            self.forget_if_unused(address);
        }
    }

    /// Sets the resolved address and learn port of a peer [WIRE-4] [API-94]. Unknown members are ignored.
    pub fn set_address(&mut self, member: MemberId, address: SocketAddr, learn_port: u16) {
        let Some(index) = self.peers.index_of(member) else { return };
        let old = self.peers[index].address();
        if self.peers.resolve(index, address, learn_port) {
            tracing::info!(peer = %member, %address, "the address of a peer was resolved");
            if let Some(old) = old {
                self.forget_if_unused(old);
            }
        }
    }

    /// The configured entry of a peer.
    pub fn node(&self, member: MemberId) -> Option<&Node> {
        self.peers.index_of(member).map(|index| &self.peers[index].node)
    }

    /// Sets the `Announcement` that is attached to all later messages that can carry one [V7-1]. `greeting`
    /// is a StatusQuery, and is sent first on every new connection so that both ends can validate their peer
    /// at once. A legacy replica treats the greeting as an ordinary query.
    ///
    /// # Errors
    /// When the greeting cannot be encoded in its protocol version.
    pub fn announce(
        &mut self,
        mut announcement: Announcement,
        greeting: &Message,
    ) -> Result<(), EncodeError> {
        announcement.features |= self.lanes.feature();
        let frame = Frame::new(greeting, Some(&announcement))?;
        self.greeting = Some(Greeting { announcement, message: greeting.clone(), frame });
        self.pending_work.has_events = true;
        Ok(())
    }

    /// Returns the announcements received in the last [`turn`](Self::turn), in order of arrival. Each message
    /// that can carry an announcement has an entry, which is `None` if the sender attached none.
    pub fn take_announcements(&mut self) -> Vec<Option<Announcement>> {
        self.reception.take_announcements()
    }

    /// Raises the size limit for received packets on all connections. A value below the current limit is
    /// ignored. A replica needs this if its log contains an entry that exceeds the configured limit, because
    /// it must be able to receive promises that carry that entry [DEC-19] [HARD-558].
    pub fn raise_limit(&mut self, limit: u64) {
        self.settings.packet_limit = self.settings.packet_limit.max(limit);
        let inbound = self.inbound.iter_mut().map(|(_, inbound)| &mut inbound.connection);
        let outbound = self.outbound.iter_mut().filter_map(|(_, outbound)| outbound.connection.as_mut());
        for connection in inbound.chain(outbound) {
            connection.raise_limit(limit);
        }
    }

    /// The connections to the peers, in the order of the configuration.
    #[must_use]
    pub fn links(&self) -> Vec<PeerLink> {
        let link = |peer: &Peer| PeerLink {
            ip: peer.ip(),
            learn_port: peer.learn_port(),
            member: peer.node.id,
            connected: peer.connected,
            unsent: peer.outstanding,
            last_send: peer.last_send,
        };
        self.peers.iter().map(link).collect()
    }

    /// Whether any connected peer has sent no `Announcement`. Such a peer is a legacy replica, or has not
    /// answered yet.
    pub fn has_legacy_peers(&self) -> bool {
        self.peers.iter().any(|peer| {
            peer.connected && peer.address().is_some_and(|address| self.reception.features(address).is_none())
        })
    }

    /// The peer with this learn address.
    pub fn member_at(&self, learn: SocketAddr) -> Option<MemberId> {
        let has_address = |peer: &&Peer| SocketAddr::new(peer.ip(), peer.learn_port()) == learn;
        self.peers.iter().find(has_address).map(|peer| peer.node.id)
    }

    /// The health of the peers, in the order of the configuration.
    #[must_use]
    pub fn health(&self) -> Vec<PeerHealth> {
        self.peers.iter().map(Peer::health).collect()
    }

    /// Returns the peers that have connected from an unexpected address since the last call, each with that
    /// address [HARD-104].
    pub fn take_elsewhere(&mut self) -> BTreeMap<MemberId, IpAddr> {
        self.reception.take_unexpected_sources()
    }

    /// Returns whether this replica can send to some peer, but has no inbound connection from any
    /// member [HARD-104].
    pub fn lacks_inbound_peers(&self) -> bool {
        self.peers.iter().any(|peer| peer.connected)
            && !self.inbound.values().any(|inbound| inbound.is_member)
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> NetStats {
        NetStats { inbound: self.inbound.len() as u64, receiving: self.buffered_bytes(), ..self.stats }
    }

    /// Reads all ready sockets, accepts connections, handles the timers and writes as much as possible. The
    /// events of a connection are in order of arrival.
    pub fn turn(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        self.reception.begin_turn();
        self.close_refused_by_tls(now, events);
        let has_work = self.begin_turn(now);
        if has_work {
            self.serve_connections(now, events);
        }
        self.reported_ends = std::mem::take(&mut self.ended);
    }

    /// Returns the connections that closed during the last call of [`turn`](Self::turn), or between the last
    /// two calls. No later event refers to these connections. That includes events from a connection's lane
    /// (a faster second path), which shares the connection's id and closes with it.
    pub fn take_ended(&mut self) -> Vec<ConnectionId> {
        std::mem::take(&mut self.reported_ends)
    }

    /// Whether [`take_moving`](Self::take_moving), [`take_ended`](Self::take_ended) or
    /// [`take_reset`](Self::take_reset) would return anything.
    #[must_use]
    pub fn has_connection_news(&self) -> bool {
        !self.reception.progressing.is_empty()
            || !self.reported_ends.is_empty()
            || !self.outbound.reset.is_empty()
    }

    fn serve_connections(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        self.read_outbound(now, events);
        self.read_inbound(now, events);
        if self.renewals.check_at.is_some() {
            self.renew_connections(now, events);
        }
        self.exchange_lanes(now);
        self.enforce_memory_limit();
        self.accept(now);
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.close_silent(now);
            self.expire(now, events);
        }
        self.write(now, events);
    }

    /// Closes the port and all connections, for good. The peers then need not wait for answers from a replica
    /// that is still finishing its work.
    pub fn close(&mut self) {
        self.listener.close();
        self.inbound = Inbounds::new();
        self.outbound = Outbounds::default();
        self.renewals = Renewals::default();
    }

    /// Closes an inbound connection and drops everything queued on it. Outbound connections stay
    /// open [HARD-23].
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Ok(token) = usize::try_from(id.0) {
            self.close_inbound(token, &Closed::Stranger);
        }
    }

    /// The connection with this token.
    pub(super) fn connection(&mut self, token: usize) -> Option<&mut Connection> {
        match self.outbound.with_token(token) {
            Some(outbound) => outbound.connection.as_mut(),
            None if let Some(inbound) = self.inbound.get_mut(token) => Some(&mut inbound.connection),
            None => self.renewals.connection(token),
        }
    }

    /// Returns the number of bytes that are buffered for partly received packets.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.connections().map(|connection| connection.buffered() as u64).sum()
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = &Connection> {
        let outbound = self.outbound.iter().filter_map(|(_, outbound)| outbound.connection.as_ref());
        self.inbound.values().map(|inbound| &inbound.connection).chain(outbound)
    }

    /// The socket options of every connection.
    #[cfg(test)]
    pub(super) fn socket_options(&self) -> Vec<(bool, bool, Option<Duration>)> {
        self.connections().map(Connection::socket_options).collect()
    }

    pub(super) fn is_peer(&self, ip: IpAddr) -> bool {
        self.peers.with_ip(ip).is_some()
    }
}
