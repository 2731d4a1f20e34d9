//! The packet service: one poll loop for the listener and all packet connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Registry, Token};

use super::connection::{Closed, Connection, ipv4};
use super::connection_limits::ClosedConnections;
use super::deliver::{Announced, NetEvent};
use super::inbound::Inbound;
use super::lane::{LaneKind, Lanes};
use super::outbound::Outbound;
use super::peer::{Peer, PeerKey};
use super::peers::Peers;
use super::queue::Frame;
use super::socket::{self, Service};
use super::tls::{Mode, Tls};
use super::trunk::{Access, Trunks};
use super::waiting::{Agenda, Waker};
use super::{NetSettings, NetStats, PeerHealth};
use crate::engine::{ConnectionId, PeerLink};
use crate::limits;
use crate::threads::event_loop::Place;
use crate::types::{Instant, LogLimit, MemberId, Node};
use crate::wire::{Announcement, EncodeError, Message};

const WAKER: usize = 0;
const LISTENER: usize = 1;
/// The first token for connections. Tokens are also connection ids and are never reused.
const FIRST_CONNECTION: usize = 2;
/// Each connection has two tokens: an even one for its socket, and the next one for its lane.
pub(super) const TOKENS: usize = 2;
/// The size of the read buffer that all connections share.
const READ_BUFFER: usize = 64 * 1024;

/// All packet connections of a replica. The service accepts, connects, decodes, queues and writes [WIRE-13..30].
///
/// One thread calls it in this order: [`wait`](Self::wait) until a socket is ready, [`turn`](Self::turn) to read
/// messages and handle timers, any number of [`send`](Self::send), [`disconnect`](Self::disconnect) and setters, then
/// [`flush`](Self::flush). Only `wait` blocks.
#[derive(Debug)]
pub struct PacketService {
    pub(super) settings: NetSettings,
    /// `None`: an event loop waits for the sockets.
    pub(super) poll: Option<(Poll, Events)>,
    pub(super) registry: Registry,
    pub(super) waker: Waker,
    pub(super) listener: TcpListener,
    pub(super) listener_token: Token,
    pub(super) accept_ready: bool,
    pub(super) accept_after: Instant,
    pub(super) accept_errors: LogLimit,
    pub(super) closed_connections: ClosedConnections,
    pub(super) next_token: usize,
    pub(super) inbound: BTreeMap<usize, Inbound>,
    pub(super) inbound_addresses: BTreeMap<SocketAddrV4, usize>,
    pub(super) outbound: BTreeMap<SocketAddrV4, Outbound>,
    pub(super) outbound_tokens: BTreeMap<usize, SocketAddrV4>,
    pub(super) peers: Peers,
    pub(super) configuration: u32,
    pub(super) elsewhere: BTreeMap<MemberId, Ipv4Addr>,
    pub(super) next_peer: u64,
    pub(super) buffer: Vec<u8>,
    pub(super) announcement: Option<Announcement>,
    /// The first message on a new connection to a peer that announces itself, and its packet.
    pub(super) greeting: Option<(Message, Frame)>,
    pub(super) announced: Announced,
    /// The last turn or write has left work, so the next turn follows at once.
    pub(super) unfinished: bool,
    pub(super) agenda: Agenda,
    pub(super) tls: Tls,
    /// The settings that the open connections were last compared with.
    pub(super) compared: Arc<Mode>,
    pub(super) tls_errors: LogLimit<Ipv4Addr>,
    /// Whether waiting takes a whole processor.
    pub(super) polls: bool,
    pub(super) lanes: Option<LaneKind>,
    pub(super) lane_errors: LogLimit,
    pub(super) stats: NetStats,
}

impl PacketService {
    /// Listens on the address of `settings`. Blocks while listening is retried, for at most `bind_retry.attempts *
    /// bind_retry.pause`; setting `stop` ends the retries [WIRE-2] [WIRE-6].
    ///
    /// # Errors
    /// When the system refuses the poll, the waker or the listener.
    pub fn start(settings: NetSettings, stop: &AtomicBool) -> io::Result<PacketService> {
        PacketService::start_at(settings, None, stop)
    }

    /// Like [`start`](Self::start). With a `place`, the event loop there waits for the sockets, and calls
    /// [`ready`](Self::ready) in place of [`wait`](Self::wait).
    pub(crate) fn start_at(
        settings: NetSettings,
        place: Option<Place>,
        stop: &AtomicBool,
    ) -> io::Result<PacketService> {
        limits::raise_open_files();
        let first = place.as_ref().map_or(0, Place::first_token);
        let (poll, registry, waker) = match place {
            Some(place) => (None, place.registry().try_clone()?, Waker::of_client(place)),
            None => {
                let poll = Poll::new()?;
                let (registry, waker) =
                    (poll.registry().try_clone()?, Waker::of_poll(&poll, Token(first + WAKER))?);
                (Some((poll, Events::with_capacity(256))), registry, waker)
            }
        };
        let listener_token = Token(first + LISTENER);
        let listener = socket::listen(settings.address, Service::Packets, settings.bind_retry, stop)?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, listener_token, Interest::READABLE)?;
        Ok(PacketService {
            settings,
            poll,
            registry,
            waker,
            listener,
            listener_token,
            accept_ready: true,
            accept_after: Instant::default(),
            accept_errors: LogLimit::default(),
            closed_connections: ClosedConnections::new("packet"),
            next_token: first + FIRST_CONNECTION,
            inbound: BTreeMap::new(),
            inbound_addresses: BTreeMap::new(),
            outbound: BTreeMap::new(),
            outbound_tokens: BTreeMap::new(),
            peers: Peers::default(),
            configuration: 0,
            elsewhere: BTreeMap::new(),
            next_peer: 1,
            buffer: vec![0; READ_BUFFER],
            announcement: None,
            greeting: None,
            announced: Announced::default(),
            unfinished: true,
            agenda: Agenda::default(),
            tls: Tls::process(),
            compared: Tls::process().mode(),
            tls_errors: LogLimit::default(),
            polls: false,
            lanes: None,
            lane_errors: LogLimit::default(),
            stats: NetStats::default(),
        })
    }

    pub(crate) const fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Uses other TLS settings than those of the process for all further connections.
    pub fn set_tls(&mut self, tls: Tls) {
        self.compared = tls.mode();
        self.tls = tls;
    }

    /// Sets whether [`wait`](Self::wait) looks for events all the time, and never sleeps.
    pub const fn set_polling(&mut self, yes: bool) {
        self.polls = yes;
    }

    /// Offers and accepts lanes of this kind from now on.
    pub fn set_lanes(&mut self, lanes: Arc<dyn Lanes>) {
        self.lanes = Some(LaneKind::Given(lanes));
    }

    /// Offers and accepts lanes on these trunks from now on. The client at `place` must pass its notifications to
    /// [`lane_ready`](Self::lane_ready).
    pub(crate) fn set_trunks(&mut self, trunks: Arc<Trunks>, place: Place) {
        self.lanes = Some(LaneKind::Trunks(Access::new(trunks, place)));
    }

    /// The address of the listener. It contains the actual port if the settings say 0.
    ///
    /// # Errors
    /// When the system does not report the address.
    pub fn local_address(&self) -> io::Result<SocketAddrV4> {
        ipv4(self.listener.local_addr()?).ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))
    }

    /// A handle that wakes this service from another thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Sets the other members of the voting configuration and its number. A peer whose entry is unchanged keeps its
    /// counters and resolved address; all others start with a new record [PROTO-158].
    pub fn set_peers(&mut self, configuration: u32, peers: &[Node]) {
        self.configuration = configuration;
        let mut old = std::mem::take(&mut self.peers).into_map();
        for node in peers {
            let peer = match old.remove(&node.id).filter(|peer| peer.node == *node) {
                Some(known) => known,
                None => Peer::new(self.new_key(), node.clone()),
            };
            self.peers.push(peer);
        }
        for address in self.outbound.keys().copied().collect::<Vec<_>>() {
            self.forget_if_unused(address);
        }
    }

    /// Sets the resolved address and learn port of a peer [WIRE-4] [API-94]. Unknown members are ignored.
    pub fn set_address(&mut self, member: MemberId, address: SocketAddrV4, learn_port: u16) {
        let Some(place) = self.peers.place(member) else { return };
        let (key, old) = (self.new_key(), self.peers[place].address());
        if self.peers.resolve(place, key, address, learn_port) {
            tracing::info!(peer = %member, %address, "the address of a peer was resolved");
            old.into_iter().for_each(|old| self.forget_if_unused(old));
        }
    }

    /// The configured entry of a peer.
    pub(crate) fn node(&self, member: MemberId) -> Option<&Node> {
        self.peers.place(member).map(|place| &self.peers[place].node)
    }

    /// Sets the announcement that all further messages carry if they can [V7-1]. `greeting`, a StatusQuery, becomes
    /// the first message on every new connection to a peer that announces itself, so that the peer can identify the
    /// connection at once. Peers without an announcement, such as legacy ones, do not get the greeting.
    ///
    /// # Errors
    /// When the greeting cannot be encoded in its version.
    pub fn announce(
        &mut self,
        mut announcement: Announcement,
        greeting: &Message,
    ) -> Result<(), EncodeError> {
        announcement.features |= self.lanes.as_ref().map_or(0, LaneKind::feature);
        self.greeting = Some((greeting.clone(), Frame::new(greeting, Some(&announcement))?));
        self.announcement = Some(announcement);
        self.agenda.has_news = true;
        Ok(())
    }

    /// The announcements of the last turn. There is one entry for each message that can carry one, in the order of
    /// the messages.
    pub fn take_announcements(&mut self) -> Vec<Option<Announcement>> {
        std::mem::take(&mut self.announced.messages)
    }

    /// Raises the limit for received packets on all connections. A lower limit than the current one changes nothing.
    /// A replica needs this if its log contains a vote above the configured limit, because it must receive promises
    /// that carry this vote [DEC-19] [HARD-558].
    pub fn raise_limit(&mut self, limit: u64) {
        self.settings.packet_limit = self.settings.packet_limit.max(limit);
        let inbound = self.inbound.values_mut().map(|inbound| &mut inbound.connection);
        let outbound = self.outbound.values_mut().filter_map(|outbound| outbound.connection.as_mut());
        inbound.chain(outbound).for_each(|connection| connection.raise_limit(limit));
    }

    /// The connections to the peers, in the order of the configuration.
    #[must_use]
    pub fn links(&self) -> Vec<PeerLink> {
        let link = |peer: &Peer| PeerLink {
            ip: peer.ip(),
            learn_port: peer.learn_port(),
            member: peer.node.id,
            connected: peer.connected,
            unsent: peer.unsent,
            last_send: peer.last_send,
        };
        self.peers.iter().map(link).collect()
    }

    /// Whether a peer is connected that does not announce itself. It is a legacy replica, or has not answered yet.
    pub(crate) fn has_legacy_peers(&self) -> bool {
        self.peers.iter().any(|peer| {
            peer.connected
                && peer.address().is_some_and(|address| !self.announced.peers.contains_key(&address))
        })
    }

    /// The peer with this learn address.
    pub(crate) fn member_at(&self, learn: SocketAddrV4) -> Option<MemberId> {
        let at = |peer: &&Peer| SocketAddrV4::new(peer.ip(), peer.learn_port()) == learn;
        self.peers.iter().find(at).map(|peer| peer.node.id)
    }

    /// The health of the peers, in the order of the configuration.
    #[must_use]
    pub fn health(&self) -> Vec<PeerHealth> {
        self.peers.iter().map(Peer::health).collect()
    }

    /// The peers that connected from another address than their own since the last call [HARD-104].
    pub(crate) fn take_elsewhere(&mut self) -> BTreeMap<MemberId, Ipv4Addr> {
        std::mem::take(&mut self.elsewhere)
    }

    /// Whether peers accept messages from this replica, but none has connected to it [HARD-104].
    pub(crate) fn lacks_inbound_peers(&self) -> bool {
        self.peers.iter().any(|peer| peer.connected)
            && !self.inbound.values().any(|inbound| inbound.is_member)
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> NetStats {
        NetStats { inbound: self.inbound.len() as u64, receiving: self.held(), ..self.stats }
    }

    /// Reads all ready sockets, accepts connections, handles the timers and writes as much as possible. The events of
    /// a connection are in order of arrival.
    pub fn turn(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        self.announced.messages.clear();
        self.end_refused(now, events);
        if !self.begin_turn(now) {
            return;
        }
        self.read_outbound(now, events);
        self.read_inbound(now, events);
        self.exchange_lanes(now);
        self.bound_memory();
        self.accept(now);
        self.close_silent(now);
        self.expire(now, events);
        self.write(now, events);
    }

    /// Closes an inbound connection and drops everything queued on it. Outbound connections stay open [HARD-23].
    pub fn disconnect(&mut self, id: ConnectionId) {
        if let Ok(token) = usize::try_from(id.0) {
            self.close_inbound(token, &Closed::Stranger);
        }
    }

    pub(super) fn new_key(&mut self) -> PeerKey {
        self.next_peer += 1;
        PeerKey(self.next_peer)
    }

    pub(super) fn new_token(&mut self) -> Token {
        let token = Token(self.next_token);
        self.next_token += TOKENS;
        token
    }

    /// The connection with this token.
    pub(super) fn connection(&mut self, token: usize) -> Option<&mut Connection> {
        match self.outbound_tokens.get(&token) {
            Some(address) => self.outbound.get_mut(address)?.connection.as_mut(),
            None => self.inbound.get_mut(&token).map(|inbound| &mut inbound.connection),
        }
    }

    /// The received bytes of incomplete packets.
    pub(super) fn held(&self) -> u64 {
        self.connections().map(|connection| connection.buffered() as u64).sum()
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = &Connection> {
        let outbound = self.outbound.values().filter_map(|outbound| outbound.connection.as_ref());
        self.inbound.values().map(|inbound| &inbound.connection).chain(outbound)
    }

    /// The socket options of every connection.
    #[cfg(test)]
    pub(super) fn socket_options(&self) -> Vec<(bool, bool, Option<std::time::Duration>)> {
        self.connections().map(Connection::socket_options).collect()
    }

    pub(super) fn is_peer(&self, ip: Ipv4Addr) -> bool {
        self.peers.with_ip(ip).is_some()
    }
}
