//! Connections that peers opened: accepting, reading, closing and limiting them.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use mio::net::TcpStream;

use super::connection::{Closed, Connection, ipv4};
use super::connection_limits::{self, CloseReason, Held, Verdict};
use super::deliver::{NetEvent, Sink};
use super::queue::SendQueue;
use super::service::PacketService;
use crate::engine::Direction;
use crate::limits;
use crate::types::Instant;

/// The pause after a failed accept, for instance because no file descriptors are left [HARD-19].
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of connections accepted in one turn.
const ACCEPT_BUDGET: usize = 64;
/// The maximum number of connections of non-members whose TLS handshake continues in one turn. A signature with an RSA key
/// takes about a millisecond.
const HANDSHAKE_BUDGET: usize = 4;
/// The time for a complete packet, or two send timeouts if that is longer. Each [`MIN_RATE`] bytes allow one more
/// second [HARD-102].
const PATIENCE: Duration = Duration::from_secs(10);
/// In bytes per second. Any link between replicas is faster.
const MIN_RATE: u64 = 16 * 1024;

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) connection: Connection,
    pub(super) queue: SendQueue,
    heard: Instant,
    /// The start of the wait for the next packet: its first byte, or the start of the connection for the first
    /// packet.
    since: Instant,
    /// Whether a complete packet has arrived.
    has_spoken: bool,
    /// Whether a member has sent a packet, by id and address.
    pub(super) is_member: bool,
}

impl Inbound {
    /// The time at which the connection is closed. There is no limit after the first packet until the next one
    /// begins, because a peer connects when it has something to send and may then be silent forever [WIRE-14]
    /// [HARD-102].
    pub(super) fn deadline(&self, send_timeout: Duration) -> Option<Instant> {
        let held = self.connection.buffered() as u64;
        let waits = !self.has_spoken || held > 0;
        let patience = PATIENCE.max(2 * send_timeout) + Duration::from_secs(held / MIN_RATE);
        (waits && !self.connection.readable).then(|| self.since + patience)
    }
}

impl PacketService {
    pub(super) fn read_inbound(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        let mut closed = Vec::new();
        let mut handshakes = HANDSHAKE_BUDGET;
        for (&token, inbound) in &mut self.inbound {
            let connection = &mut inbound.connection;
            if !connection.is_readable() {
                continue;
            }
            if connection.is_shaking_hands() && self.peers.with_ip(*connection.remote.ip()).is_none() {
                if handshakes == 0 {
                    self.unfinished = true;
                    continue;
                }
                handshakes -= 1;
            }
            let mut sink = Sink {
                now,
                origin: connection.origin(),
                events,
                stats: &mut self.stats,
                peers: &mut self.peers,
                configuration: self.configuration,
                alert_size: self.settings.alert_size,
                packets: 0,
                is_member: false,
                elsewhere: &mut self.elsewhere,
                announced: &mut self.announced,
                checks_members: self.tls.checks_members(),
            };
            inbound.heard = now;
            let held = connection.buffered();
            let received = connection.receive(&mut self.buffer, |payload, tls| sink.deliver(payload, tls));
            inbound.has_spoken |= sink.packets > 0;
            inbound.is_member |= sink.is_member;
            if held == 0 && inbound.has_spoken || sink.packets > 0 {
                inbound.since = now;
            }
            match received {
                Ok(count) => {
                    self.stats.bytes_received += count as u64;
                    self.unfinished |= connection.is_readable();
                }
                Err(error) => closed.push((token, error)),
            }
        }
        for (token, error) in closed {
            if let (Closed::Tls(error), Some(inbound)) = (&error, self.inbound.get(&token)) {
                self.report_tls(now, inbound.connection.remote, error);
            }
            self.close_inbound(token, &error);
        }
    }

    /// Closes the connections that hold the most memory when the total is too high, those of non-members first
    /// [HARD-1]. Outbound connections count too but stay open: there are few, and each holds at most one packet.
    pub(super) fn bound_memory(&mut self) {
        while self.held() > self.settings.receive_memory {
            let weight = |(&token, inbound): (&usize, &Inbound)| {
                let stranger = !self.is_peer(*inbound.connection.remote.ip());
                let held = inbound.connection.buffered();
                (held > 0).then_some((stranger, held, token))
            };
            let Some((_, _, token)) = self.inbound.iter().filter_map(weight).max() else {
                return;
            };
            self.stats.refused += 1;
            self.close_inbound(token, &Closed::Evicted);
        }
    }

    pub(super) fn accept(&mut self, now: Instant) {
        let mut budget = ACCEPT_BUDGET;
        while self.accept_ready && now >= self.accept_after {
            if budget == 0 {
                self.unfinished = true;
                return;
            }
            budget -= 1;
            match self.listener.accept() {
                Ok((socket, remote)) => match ipv4(remote) {
                    Some(remote) => self.admit(now, socket, remote),
                    None => self.stats.refused += 1,
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.accept_ready = false,
                Err(error) if is_passing(&error) => {}
                Err(error) => self.accept_failed(now, error),
            }
        }
    }

    /// Pauses accepting, for instance until file descriptors are free. Closes a connection of a non-member to free
    /// one [HARD-19] [HARD-103].
    pub(super) fn accept_failed(&mut self, now: Instant, error: io::Error) {
        let error = limits::explain(error);
        if let Some(left_out) = self.accept_errors.allows(now, ()) {
            tracing::warn!(%error, left_out, "cannot accept connections");
        }
        self.accept_after = now + ACCEPT_PAUSE;
        if let Some(token) = connection_limits::least_useful(&self.held_connections()) {
            self.evict(now, token);
        }
    }

    pub(super) fn admit(&mut self, now: Instant, socket: TcpStream, remote: SocketAddrV4) {
        if self.inbound_addresses.contains_key(&remote) {
            self.stats.refused += 1;
            tracing::debug!(%remote, "connection refused: one from the same address and port is open");
            return;
        }
        let full = self.inbound.len() >= self.settings.max_inbound;
        let is_peer = |ip| self.is_peer(ip);
        let held = self.held_connections();
        match connection_limits::judge(*remote.ip(), &held, is_peer, full, limits::is_scarce(&socket)) {
            Verdict::Accept => {}
            Verdict::Replace(token) => self.evict(now, token),
            Verdict::Refuse => {
                self.stats.refused += 1;
                self.closed_connections.count(now, *remote.ip(), CloseReason::Surplus);
                return;
            }
        }
        let token = self.new_token();
        let registry = &self.registry;
        let connection = socket.set_nodelay(true).and_then(|()| {
            Connection::new(socket, registry, token, Direction::Inbound, remote, &self.settings, &self.tls)
        });
        match connection {
            Ok(connection) => {
                tracing::debug!(%remote, connection = token.0, "connection accepted");
                self.stats.accepted += 1;
                self.inbound_addresses.insert(remote, token.0);
                let inbound = Inbound {
                    connection,
                    queue: SendQueue::default(),
                    heard: now,
                    since: now,
                    has_spoken: false,
                    is_member: false,
                };
                self.inbound.insert(token.0, inbound);
            }
            Err(error) => tracing::debug!(%remote, %error, "accepted connection failed"),
        }
    }

    fn held_connections(&self) -> Vec<Held> {
        let held = |(&token, inbound): (&usize, &Inbound)| Held {
            token,
            from: *inbound.connection.remote.ip(),
            is_member: inbound.is_member,
            has_spoken: inbound.has_spoken,
            heard: inbound.heard,
        };
        self.inbound.iter().map(held).collect()
    }

    fn evict(&mut self, now: Instant, token: usize) {
        if let Some(inbound) = self.inbound.get(&token) {
            self.closed_connections.count(now, *inbound.connection.remote.ip(), CloseReason::Surplus);
            self.close_inbound(token, &Closed::Evicted);
        }
    }

    /// Closes connections whose packet does not arrive in time, and reports closed connections to the operator
    /// [HARD-102].
    pub(super) fn close_silent(&mut self, now: Instant) {
        let timeout = self.settings.send_timeout;
        let is_late = |inbound: &Inbound| inbound.deadline(timeout).is_some_and(|deadline| deadline <= now);
        let late: Vec<usize> =
            self.inbound.iter().filter(|(_, inbound)| is_late(inbound)).map(|(&token, _)| token).collect();
        for token in late {
            if let Some(inbound) = self.inbound.get(&token) {
                self.closed_connections.count(now, *inbound.connection.remote.ip(), CloseReason::Silent);
                self.close_inbound(token, &Closed::Silent);
            }
        }
        self.closed_connections.report(now);
    }

    pub(super) fn close_inbound(&mut self, token: usize, reason: &Closed) {
        let Some(mut inbound) = self.inbound.remove(&token) else {
            return;
        };
        let remote = inbound.connection.remote;
        self.inbound_addresses.remove(&remote);
        // The socket closes in both directions, so answers that are not written yet are lost [WIRE-19] [WIRE-27].
        self.stats.answers_dropped += inbound.queue.clear().len() as u64;
        if matches!(reason, Closed::Packet(_)) {
            self.stats.malformed_packets += 1;
        }
        tracing::debug!(%remote, connection = token, %reason, "inbound connection closed");
        if let Closed::Trunk(received) = reason {
            self.accept_trunk(inbound.connection, received);
        }
    }
}

/// Whether an error of accept concerns only the connection that was being accepted.
fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionReset | Interrupted)
}
