//! Connections that peers opened: accepting, reading, closing and limiting them.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mio::net::TcpStream;

use super::connection::{Closed, Connection};
use super::connection_limits::{self, AcceptDecision, CloseReason, ClosedConnections, OpenConnection};
use super::deliver::NetEvent;
use super::listener::ACCEPT_BUDGET;
use super::queue::SendQueue;
use super::service::PacketService;
use crate::engine::Direction;
use crate::limits;
use crate::types::Instant;

/// The maximum number of TLS handshakes with non-members that are advanced in one pass of the poll loop. They
/// are limited because each RSA signature takes about a millisecond.
const HANDSHAKE_BUDGET: usize = 4;
/// The time limit for receiving a complete packet. The limit is at least two send timeouts, and grows by one
/// second for every [`MIN_RATE`] bytes received [HARD-102].
const PACKET_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum transfer rate, in bytes per second. Every link between replicas is assumed to be faster.
const MIN_RATE: u64 = 16 * 1024;

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) connection: Connection,
    pub(super) queue: SendQueue,
    /// When the connection was last readable.
    last_active: Instant,
    /// When the receive timeout of the current packet started. It starts with the packet's first byte, or
    /// with the connection itself for the first packet.
    packet_started_at: Instant,
    /// Whether a complete packet has arrived.
    has_sent_packet: bool,
    /// Whether a member has sent a packet.
    pub(super) is_member: bool,
}

impl Inbound {
    /// Returns the deadline for receiving the current packet, after which the connection is closed. The first
    /// packet is expected at once, because a peer connects only when it has something to send. Between later
    /// packets, the peer may stay idle forever [WIRE-14] [HARD-102].
    pub(super) fn deadline(&self, send_timeout: Duration) -> Option<Instant> {
        let buffered = self.connection.buffered() as u64;
        let expects_bytes = !self.has_sent_packet || buffered > 0;
        // While bytes wait in the socket, this replica causes the delay and not the peer.
        if !expects_bytes || self.connection.readable {
            return None;
        }
        let timeout = PACKET_TIMEOUT.max(2 * send_timeout) + Duration::from_secs(buffered / MIN_RATE);
        Some(self.packet_started_at + timeout)
    }
}

/// All inbound connections.
#[derive(Debug)]
pub(super) struct Inbounds {
    /// The connections, sorted by their tokens. They are large, and the boxes keep a removal cheap.
    open: Vec<(usize, Box<Inbound>)>,
    /// The remote addresses of the open connections.
    addresses: BTreeSet<SocketAddr>,
    closed: ClosedConnections,
}

impl Inbounds {
    pub(super) fn new() -> Inbounds {
        Inbounds { open: Vec::new(), addresses: BTreeSet::new(), closed: ClosedConnections::new("packet") }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    fn find(&self, token: usize) -> Option<usize> {
        self.open.binary_search_by_key(&token, |(known, _)| *known).ok()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&usize, &Inbound)> {
        self.open.iter().map(|(token, inbound)| (token, &**inbound))
    }

    pub(super) fn get_mut(&mut self, token: usize) -> Option<&mut Inbound> {
        self.find(token).map(|index| &mut *self.open[index].1)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Inbound> {
        self.iter().map(|(_, inbound)| inbound)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&usize, &mut Inbound)> {
        self.open.iter_mut().map(|(token, inbound)| (&*token, &mut **inbound))
    }

    /// The tokens and addresses of the connections that meet a condition.
    fn select(&self, condition: impl Fn(&Inbound) -> bool) -> Vec<(usize, SocketAddr)> {
        let selected = self.iter().filter(|(_, inbound)| condition(inbound));
        selected.map(|(token, inbound)| (*token, inbound.connection.remote)).collect()
    }

    /// Returns when the next report about closed connections is due.
    pub(super) fn report_deadline(&self) -> Option<Instant> {
        self.closed.deadline()
    }
}

impl PacketService {
    pub(super) fn read_inbound(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        let mut closed = Vec::new();
        let mut handshakes_left = HANDSHAKE_BUDGET;
        for (&token, inbound) in self.inbound.iter_mut() {
            let connection = &mut inbound.connection;
            if !connection.is_readable() {
                continue;
            }
            let is_handshake_of_non_member =
                connection.is_handshaking() && self.peers.with_ip(connection.remote.ip()).is_none();
            if is_handshake_of_non_member {
                if handshakes_left == 0 {
                    self.pending_work.is_unfinished = true;
                    continue;
                }
                handshakes_left -= 1;
            }

            inbound.last_active = now;
            let was_between_packets = connection.buffered() == 0;
            let tls = self.tls_state.tls();
            match self.reception.read(now, connection, tls, &mut self.peers, &mut self.stats, events) {
                Ok(arrived) => {
                    inbound.has_sent_packet |= arrived.has_packet;
                    // A member that connects with TLS has corrected any wrong settings [TLS-29].
                    if !inbound.is_member
                        && connection.has_tls()
                        && let Some(index) = arrived.member.and_then(|member| self.peers.index_of(member))
                        && let Some(address) = self.peers[index].address()
                    {
                        self.outbound.end_tls_pause(now, address);
                    }
                    inbound.is_member |= arrived.member.is_some();
                    // Restart the timeout between packets. For the first packet, it runs from the accept.
                    let begins_later_packet = was_between_packets && inbound.has_sent_packet;
                    if begins_later_packet || arrived.has_packet {
                        inbound.packet_started_at = now;
                    }
                    self.pending_work.is_unfinished |= connection.is_readable();
                }
                Err(error) => closed.push((token, connection.remote, error)),
            }
        }
        for (token, remote, error) in closed {
            if let Closed::Tls(error) = &error {
                self.tls_state.report(now, remote, error);
            }
            self.close_inbound(token, &error);
        }
    }

    /// Closes inbound connections until the receive buffers fit into the memory limit. It closes non-members
    /// first, and larger buffers before smaller ones [HARD-1]. Outbound connections count towards the limit
    /// but stay open, because there are few and each buffers at most one packet.
    pub(super) fn enforce_memory_limit(&mut self) {
        while self.buffered_bytes() > self.settings.receive_memory {
            let buffering = self.inbound.iter().filter(|(_, inbound)| inbound.connection.buffered() > 0);
            let victim = buffering.max_by_key(|&(&token, inbound)| {
                let is_non_member = !self.is_peer(inbound.connection.remote.ip());
                (is_non_member, inbound.connection.buffered(), token)
            });
            let Some((&token, _)) = victim else { return };
            self.stats.refused += 1;
            self.close_inbound(token, &Closed::Evicted);
        }
    }

    pub(super) fn accept(&mut self, now: Instant) {
        for _ in 0..ACCEPT_BUDGET {
            match self.listener.accept(now, &self.poller) {
                Ok(Some((socket, remote))) => self.admit(now, socket, remote),
                Ok(None) => return,
                Err(error) => return self.accept_failed(now, error),
            }
        }
        // The budget is used up, and more connections may be waiting.
        self.pending_work.is_unfinished = true;
    }

    /// Pauses accepting, for instance until file descriptors are free. Closes a connection of a non-member to
    /// free a descriptor [HARD-19] [HARD-103].
    #[cold]
    pub(super) fn accept_failed(&mut self, now: Instant, error: io::Error) {
        self.listener.pause(now, "connections", error);
        if let Some(token) = connection_limits::least_useful(&self.open_connections()) {
            self.evict(now, token);
        }
    }

    /// Adds an accepted connection, if the limits allow it or another one can make room.
    #[cold]
    pub(super) fn admit(&mut self, now: Instant, socket: TcpStream, remote: SocketAddr) {
        if self.inbound.addresses.contains(&remote) {
            self.stats.refused += 1;
            tracing::debug!(%remote, "connection refused: one from the same address and port is open");
            return;
        }

        let is_full = self.inbound.len() >= self.settings.max_inbound;
        let is_peer = |ip| self.is_peer(ip);
        let open = self.open_connections();
        match connection_limits::decide_on_accept(
            remote.ip(),
            &open,
            is_peer,
            is_full,
            limits::is_scarce(&socket),
        ) {
            AcceptDecision::Accept => {}
            AcceptDecision::Replace(token) => self.evict(now, token),
            AcceptDecision::Refuse => {
                self.stats.refused += 1;
                self.inbound.closed.count(now, remote.ip(), CloseReason::Surplus);
                return;
            }
        }

        let token = self.poller.new_token();
        let registry = self.poller.registry();
        let connection = socket.set_nodelay(true).and_then(|()| {
            Connection::new(
                socket,
                registry,
                token,
                Direction::Inbound,
                remote,
                &self.settings,
                self.tls_state.tls(),
            )
        });
        match connection {
            Ok(connection) => {
                tracing::debug!(%remote, connection = token.0, "connection accepted");
                self.stats.accepted += 1;
                self.inbound.addresses.insert(remote);
                let inbound = Inbound {
                    connection: connection.with_stall_timeout(self.stall_timeout),
                    queue: SendQueue::default(),
                    last_active: now,
                    packet_started_at: now,
                    has_sent_packet: false,
                    is_member: false,
                };
                // Tokens only grow, so the list stays sorted.
                self.inbound.open.push((token.0, Box::new(inbound)));
            }
            Err(error) => tracing::debug!(%remote, %error, "accepted connection failed"),
        }
    }

    fn open_connections(&self) -> Vec<OpenConnection> {
        let describe = |(&token, inbound): (&usize, &Inbound)| OpenConnection {
            token,
            from: inbound.connection.remote.ip(),
            is_member: inbound.is_member,
            has_sent_packet: inbound.has_sent_packet,
            last_active: inbound.last_active,
        };
        self.inbound.iter().map(describe).collect()
    }

    fn evict(&mut self, now: Instant, token: usize) {
        if let Some(inbound) = self.inbound.get_mut(token) {
            let ip = inbound.connection.remote.ip();
            self.inbound.closed.count(now, ip, CloseReason::Surplus);
            self.close_inbound(token, &Closed::Evicted);
        }
    }

    /// Closes connections whose packet does not arrive in time, and reports closed connections to the
    /// operator [HARD-102].
    #[cold]
    pub(super) fn close_silent(&mut self, now: Instant) {
        let timeout = self.settings.send_timeout;
        let is_late = |inbound: &Inbound| inbound.deadline(timeout).is_some_and(|deadline| deadline <= now);
        for (token, remote) in self.inbound.select(is_late) {
            self.inbound.closed.count(now, remote.ip(), CloseReason::Silent);
            self.close_inbound(token, &Closed::Silent);
        }
        self.inbound.closed.report(now);
    }

    #[cold]
    pub(super) fn close_inbound(&mut self, token: usize, reason: &Closed) {
        let Some(index) = self.inbound.find(token) else { return };
        let (_, mut inbound) = self.inbound.open.remove(index);
        let remote = inbound.connection.remote;
        self.inbound.addresses.remove(&remote);
        self.ended.push(inbound.connection.id);
        // The socket closes in both directions, so answers that are not written yet are
        // lost [WIRE-19] [WIRE-27].
        self.stats.answers_dropped += inbound.queue.clear().len() as u64;
        if matches!(reason, Closed::Packet(_)) {
            self.stats.malformed_packets += 1;
        }
        tracing::debug!(%remote, connection = token, %reason, "inbound connection closed");

        // If the connection has turned out to be a trunk, its socket stays open, and moves to the trunks.
        if let Closed::Trunk(received) = reason {
            self.accept_trunk(inbound.connection, received);
        }
    }
}
