//! The packet service: one poll loop for the listener and all packet connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Registry, Token};

use super::connection::{Closed, Connection, ipv4};
use super::connection_limits::ClosedConnections;
use super::deliver::{Announced, NetEvent};
use super::inbound::Inbound;
use super::lane::{Attached, LaneKind, Lanes};
use super::outbound::Outbound;
use super::peer::{Peer, PeerKey, Skip, is_peer};
use super::queue::{Frame, Packet, SendQueue};
use super::socket::{self, Service};
use super::tls::{Mode, Tls};
use super::trunk::{Access, Trunks};
use super::{NetSettings, NetStats, PeerHealth};
use crate::engine::{ConnectionId, Destination, PeerLink};
use crate::limits;
use crate::threads::event_loop::Place;
use crate::types::{Decree, Instant, LogLimit, MemberId, Node};
use crate::wire::{Announcement, EncodeError, Message};

const WAKER: usize = 0;
const LISTENER: usize = 1;
/// The first token for connections. Tokens are also connection ids and are never reused.
const FIRST_CONNECTION: usize = 2;
/// Each connection has two tokens: an even one for its socket, and the next one for its lane.
const TOKENS: usize = 2;
/// The maximum number of waiting answers on a connection.
const MAX_ANSWERS: usize = 1024;
/// The size of the read buffer that all connections share.
const READ_BUFFER: usize = 64 * 1024;

/// Ends [`PacketService::wait`] early, from any thread.
#[derive(Clone, Debug)]
pub struct Waker(Wakes);

#[derive(Clone, Debug)]
enum Wakes {
    Poll(Arc<mio::Waker>),
    Client(Place),
}

impl Waker {
    pub(super) fn of_poll(poll: &Poll, token: Token) -> io::Result<Waker> {
        Ok(Waker(Wakes::Poll(Arc::new(mio::Waker::new(poll.registry(), token)?))))
    }

    pub(super) const fn of_client(place: Place) -> Waker {
        Waker(Wakes::Client(place))
    }

    /// Makes the current or next `wait` return at once.
    pub fn wake(&self) {
        match &self.0 {
            Wakes::Client(place) => place.wake(),
            Wakes::Poll(waker) => {
                if let Err(error) = waker.wake() {
                    tracing::error!(%error, "cannot wake a thread that waits for sockets");
                }
            }
        }
    }
}

/// All packet connections of a replica. The service accepts, connects, decodes, queues and writes [WIRE-13..30].
///
/// One thread calls it in this order: [`wait`](Self::wait) until a socket is ready, [`turn`](Self::turn) to read
/// messages and handle timers, any number of [`send`](Self::send), [`disconnect`](Self::disconnect) and setters, then
/// [`flush`](Self::flush). Only `wait` blocks.
#[derive(Debug)]
pub struct PacketService {
    pub(super) settings: NetSettings,
    /// `None`: an event loop waits for the sockets.
    poll: Option<(Poll, Events)>,
    pub(super) registry: Registry,
    pub(super) waker: Waker,
    pub(super) listener: TcpListener,
    listener_token: Token,
    pub(super) accept_ready: bool,
    pub(super) accept_after: Instant,
    pub(super) accept_errors: LogLimit,
    pub(super) closed_connections: ClosedConnections,
    pub(super) next_token: usize,
    pub(super) inbound: BTreeMap<usize, Inbound>,
    pub(super) inbound_addresses: BTreeMap<SocketAddrV4, usize>,
    pub(super) outbound: BTreeMap<SocketAddrV4, Outbound>,
    pub(super) outbound_tokens: BTreeMap<usize, SocketAddrV4>,
    pub(super) peers: Vec<Peer>,
    pub(super) configuration: u32,
    pub(super) elsewhere: BTreeMap<MemberId, Ipv4Addr>,
    pub(super) next_peer: u64,
    pub(super) buffer: Vec<u8>,
    pub(super) announcement: Option<Announcement>,
    /// The last decree that has passed here.
    passed: Decree,
    /// The first message on a new connection to a peer that announces itself, and its packet.
    pub(super) greeting: Option<(Message, Frame)>,
    pub(super) announced: Announced,
    pub(super) unfinished: bool,
    pub(super) tls: Tls,
    /// The settings that the open connections were last compared with.
    pub(super) compared: Arc<Mode>,
    pub(super) tls_errors: LogLimit<Ipv4Addr>,
    /// Whether waiting takes a whole processor.
    polls: bool,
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
            peers: Vec::new(),
            configuration: 0,
            elsewhere: BTreeMap::new(),
            next_peer: 1,
            buffer: vec![0; READ_BUFFER],
            announcement: None,
            passed: Decree::ZERO,
            greeting: None,
            announced: Announced::default(),
            unfinished: true,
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
        let mut old = std::mem::take(&mut self.peers);
        for node in peers {
            let peer = match old.iter().position(|peer| peer.node == *node) {
                Some(known) => old.swap_remove(known),
                None => Peer::new(self.new_key(), node.clone()),
            };
            self.peers.push(peer);
        }
        self.forget_unused();
    }

    /// Sets the resolved address and learn port of a peer [WIRE-4] [API-94]. Unknown members are ignored.
    pub fn set_address(&mut self, member: MemberId, address: SocketAddrV4, learn_port: u16) {
        let key = self.new_key();
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node.id == member)
            && peer.resolved(key, address, learn_port)
        {
            tracing::info!(peer = %member, %address, "the address of a peer was resolved");
        }
        self.forget_unused();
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
        Ok(())
    }

    /// Sets the last decree that has passed here. Answers to status queries say it to peers that know such a field.
    pub(crate) const fn set_passed(&mut self, passed: Decree) {
        self.passed = passed;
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

    /// When the next turn is due without traffic. A past time means at once, `None` means never.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.unfinished {
            return Some(Instant::default());
        }
        let mut deadline = self.accept_ready.then_some(self.accept_after);
        let mut note = |at: Option<Instant>| deadline = deadline.into_iter().chain(at).min();
        for outbound in self.outbound.values() {
            note(outbound.queue.deadline());
            if outbound.connection.is_none() && !outbound.queue.is_empty() {
                note(Some(outbound.next_attempt));
            }
        }
        for inbound in self.inbound.values() {
            note(inbound.queue.deadline());
            note(inbound.deadline(self.settings.send_timeout));
        }
        note(self.closed_connections.deadline());
        deadline
    }

    /// Blocks until a socket is ready, a [`Waker`] is used or `timeout` has passed (`None` means no limit). The
    /// caller computes the timeout from [`deadline`](Self::deadline) and its own timers.
    ///
    /// # Errors
    /// When the system's poll fails permanently.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = if self.unfinished { Some(Duration::ZERO) } else { timeout };
        let Some((mut poll, mut ready)) = self.poll.take() else { return Ok(()) };
        let polled =
            if self.polls { look(&mut poll, &mut ready, timeout) } else { poll.poll(&mut ready, timeout) };
        if polled.is_ok() {
            ready.iter().for_each(|event| self.ready(event));
        }
        self.poll = Some((poll, ready));
        match polled {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }

    /// Notes that a socket is ready. The next turn handles it.
    pub(crate) fn ready(&mut self, event: &Event) {
        let token = event.token();
        if token == self.listener_token {
            self.accept_ready = true;
            return;
        }
        if !token.0.is_multiple_of(TOKENS) {
            return self.lane_ready(token);
        }
        if let Some(connection) = self.connection(token.0) {
            connection.ending |= event.is_read_closed() || event.is_error();
            connection.readable |= event.is_readable() || connection.ending;
            connection.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
        }
    }

    /// Notes that the lane with this token is ready. The next turn handles it.
    pub(crate) fn lane_ready(&mut self, token: Token) {
        self.connection(token.0 - 1)
            .and_then(|connection| connection.lane.as_mut())
            .into_iter()
            .for_each(Attached::notified);
    }

    /// Reads all ready sockets, accepts connections, handles the timers and writes as much as possible. The events of
    /// a connection are in order of arrival.
    pub fn turn(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        self.unfinished = false;
        self.announced.messages.clear();
        self.end_refused(now, events);
        self.read_outbound(now, events);
        self.read_inbound(now, events);
        self.exchange_lanes(now);
        self.bound_memory();
        self.accept(now);
        self.close_silent(now);
        self.expire(now, events);
        self.write(now, events);
    }

    /// Submits a message. Requests to peers use their outbound connections [WIRE-7]. An answer uses the connection
    /// that it names, and is dropped if that is closed [WIRE-8] [WIRE-9]. Nothing is written before
    /// [`flush`](Self::flush).
    ///
    /// # Errors
    /// When the message cannot be encoded in its version [HARD-13]. Then nothing is sent.
    pub fn send(&mut self, now: Instant, to: Destination, message: &Message) -> Result<(), EncodeError> {
        let passed = matches!(message, Message::StatusResponse(_)).then_some(self.passed);
        let lane = self.lane_answer(to, message);
        let announcement =
            self.announcement.map(|announcement| Announcement { passed, lane, ..announcement });
        let frame = Frame::new(message, announcement.as_ref())?;
        match to {
            Destination::AllPeers => {
                for index in 0..self.peers.len() {
                    self.send_request(now, index, frame.clone());
                }
            }
            Destination::Peer(member) => match self.peers.iter().position(|peer| peer.node.id == member) {
                Some(index) => self.send_request(now, index, frame),
                None => self.stats.requests_skipped += 1,
            },
            Destination::Connection(id) => self.send_answer(now, id, frame),
        }
        Ok(())
    }

    /// Writes the submitted messages, as far as the sockets accept them, and opens the connections that are needed.
    /// The next turn reports broken connections.
    pub fn flush(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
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

    fn send_request(&mut self, now: Instant, index: usize, frame: Frame) {
        let settings = &self.settings;
        let peer = &mut self.peers[index];
        match peer.may_send(now, settings.max_outstanding) {
            Ok(address) => {
                peer.submitted(now);
                let packet = Packet::new(frame, now + settings.send_timeout, Some(peer.key));
                self.outbound.entry(address).or_default().queue.push(packet);
            }
            Err(reason) => {
                self.stats.requests_skipped += 1;
                if reason != Skip::Unresolved {
                    tracing::debug!(peer = %peer.node.id, ?reason, "request not sent");
                }
            }
        }
    }

    fn send_answer(&mut self, now: Instant, id: ConnectionId, frame: Frame) {
        let token = usize::try_from(id.0).unwrap_or(usize::MAX);
        let queue = match self.outbound_tokens.get(&token) {
            Some(address) => self.outbound.get_mut(address).map(|outbound| &mut outbound.queue),
            None => self.inbound.get_mut(&token).map(|inbound| &mut inbound.queue),
        };
        let length = frame.len() as u64;
        let fits = |queue: &SendQueue| {
            queue.is_empty()
                || queue.len() < MAX_ANSWERS && queue.bytes() + length <= self.settings.packet_limit
        };
        match queue {
            Some(queue) if fits(queue) => {
                queue.push(Packet::new(frame, now + self.settings.send_timeout, None));
            }
            _ => {
                self.stats.answers_dropped += 1;
                tracing::debug!(connection = id.0, "answer dropped");
            }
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
    pub(super) fn socket_options(&self) -> Vec<(bool, bool, Option<Duration>)> {
        self.connections().map(Connection::socket_options).collect()
    }

    pub(super) fn is_peer(&self, ip: Ipv4Addr) -> bool {
        is_peer(&self.peers, ip)
    }
}

/// Like [`Poll::poll`], but without sleeping.
fn look(poll: &mut Poll, ready: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
    let end = timeout.and_then(|timeout| std::time::Instant::now().checked_add(timeout));
    loop {
        poll.poll(ready, Some(Duration::ZERO))?;
        if !ready.is_empty() || end.is_some_and(|end| std::time::Instant::now() >= end) {
            return Ok(());
        }
        std::thread::yield_now();
    }
}
