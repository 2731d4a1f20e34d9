//! Connections to peers: opening, reading, writing, timeouts and reconnecting.
//!
//! A replica sends its requests on *outbound* connections, which it opens itself, and reads the answers
//! there. Each address has an [`Outbound`], whose queue of packets exists even while there is no connection.
//! The first packet on a connection is the *greeting*, in which this replica announces itself. A service
//! without a greeting imitates a legacy replica.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use mio::net::TcpStream;

use super::connection::{Closed, Connection};
use super::deliver::NetEvent;
use super::queue::{Packet, SendQueue};
use super::service::PacketService;
use super::socket;
use crate::engine::Direction;
use crate::limits;
use crate::types::{Instant, MemberId};

/// The shortest time between two attempts to connect to the same address [WIRE-26] [HARD-26].
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The pause between attempts to reconnect to an unreachable member while no packets are queued for it.
const IDLE_RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause after failed TLS handshakes.
const MAX_TLS_PAUSE: Duration = Duration::from_secs(5);

/// The connection to one address, if it is open, and the packets that wait for it.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    pub(super) connection: Option<Connection>,
    pub(super) queue: SendQueue,
    /// The time of the next attempt to connect.
    pub(super) next_attempt: Instant,
    /// The time of the last attempt to connect.
    last_attempt: Instant,
    /// The backoff after a failed TLS handshake, which doubles with each failure. Only received data resets
    /// it, because a client finds out only after the handshake that the server has rejected it [TLS-29].
    tls_pause: Duration,
}

impl Outbound {
    /// Sets when to connect again after `closed` has ended. The delay avoids reconnecting rapidly to a peer
    /// that refuses or closes connections [WIRE-26] [HARD-26].
    fn delay_next_attempt(&mut self, now: Instant, closed: &Connection, reason: &Closed) {
        // After a failed attempt, pause from now. A connection that had opened is replaced at once, unless it
        // has only just been opened.
        self.next_attempt = if closed.connecting {
            now + RECONNECT_PAUSE
        } else {
            now.max(self.last_attempt + RECONNECT_PAUSE)
        };
        if matches!(reason, Closed::Tls(_)) {
            self.tls_pause = (2 * self.tls_pause).clamp(RECONNECT_PAUSE, MAX_TLS_PAUSE);
            self.next_attempt = self.next_attempt.max(now + self.tls_pause);
        }
    }
}

/// All outbound connections.
#[derive(Debug, Default)]
pub(super) struct Outbounds {
    /// The connections, sorted by the address of the peer. Every turn scans them, which is cheapest in a
    /// vector.
    all: Vec<(SocketAddr, Outbound)>,
    /// The addresses of the connections that have a socket, by token.
    tokens: BTreeMap<usize, SocketAddr>,
    /// A buffer for the packets that one write has completed.
    completed: Vec<Packet>,
    /// The members whose connection has closed since the last call of `take_reset`.
    pub(super) reset: BTreeSet<MemberId>,
}

impl Outbounds {
    /// The index of `address` in `all`, or as an error the index at which it would be inserted.
    fn find(&self, address: SocketAddr) -> Result<usize, usize> {
        self.all.binary_search_by_key(&address, |(known, _)| *known)
    }

    pub(super) fn get(&self, address: SocketAddr) -> Option<&Outbound> {
        self.find(address).ok().map(|index| &self.all[index].1)
    }

    fn get_mut(&mut self, address: SocketAddr) -> Option<&mut Outbound> {
        self.find(address).ok().map(|index| &mut self.all[index].1)
    }

    pub(super) fn with_token(&mut self, token: usize) -> Option<&mut Outbound> {
        self.get_mut(*self.tokens.get(&token)?)
    }

    /// Makes `connection` that of its address, which has an entry without one.
    fn install(&mut self, connection: Connection) {
        let address = connection.remote;
        self.tokens.extend(usize::try_from(connection.id.0).map(|token| (token, address)));
        if let Some(outbound) = self.get_mut(address) {
            outbound.connection = Some(connection);
        }
    }

    /// Ends the pause after a failed TLS handshake with `address`.
    pub(super) fn end_tls_pause(&mut self, now: Instant, address: SocketAddr) {
        if let Some(outbound) = self.get_mut(address).filter(|outbound| !outbound.tls_pause.is_zero()) {
            outbound.next_attempt = outbound.next_attempt.min(now + RECONNECT_PAUSE);
        }
    }

    /// The send queue for an address. If packets are queued, the next write opens a connection to that
    /// address.
    pub(super) fn queue(&mut self, address: SocketAddr) -> &mut SendQueue {
        let index = self.find(address).unwrap_or_else(|index| self.add(index, address));
        &mut self.all[index].1.queue
    }

    #[cold]
    fn add(&mut self, index: usize, address: SocketAddr) -> usize {
        self.all.insert(index, (address, Outbound::default()));
        index
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&SocketAddr, &Outbound)> {
        self.all.iter().map(|(address, outbound)| (address, outbound))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&SocketAddr, &mut Outbound)> {
        self.all.iter_mut().map(|(address, outbound)| (&*address, outbound))
    }

    /// The addresses of the connections that meet a condition.
    pub(super) fn addresses(&self, condition: impl Fn(SocketAddr, &Outbound) -> bool) -> Vec<SocketAddr> {
        self.iter()
            .filter(|(address, outbound)| condition(**address, outbound))
            .map(|(address, _)| *address)
            .collect()
    }
}

impl PacketService {
    /// Returns when to connect to `address` next, or `None` if no new connection is needed. If the peer has
    /// sent an `Announcement`, the replica reconnects even with nothing to send. A peer that has lost its
    /// disk thus discovers the existing set, instead of creating a new set [HARD-395].
    pub(super) fn next_connect_time(&self, address: SocketAddr, outbound: &Outbound) -> Option<Instant> {
        if outbound.connection.is_some() {
            return None;
        }
        if !outbound.queue.is_empty() {
            return Some(outbound.next_attempt);
        }
        let both_announce = self.greeting.is_some() && self.reception.features(address).is_some();
        if !both_announce {
            return None;
        }
        Some(outbound.next_attempt.max(outbound.last_attempt + IDLE_RECONNECT_PAUSE))
    }

    /// Completes the connections that are being opened, and reads the answers on the open ones.
    pub(super) fn read_outbound(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        let mut connected = Vec::new();
        let mut broken = Vec::new();
        for (&address, outbound) in self.outbound.iter_mut() {
            let Some(connection) = &mut outbound.connection else { continue };
            if connection.connecting {
                match connection.continue_connecting() {
                    Ok(true) => {
                        self.stats.connected += 1;
                        tracing::info!(%address, "connected to a peer");
                        connected.push(address);
                    }
                    Ok(false) => continue,
                    Err(error) => {
                        broken.push((address, error));
                        continue;
                    }
                }
            }

            if !connection.is_readable() {
                continue;
            }
            let tls = self.tls_state.tls();
            match self.reception.read(now, connection, tls, &mut self.peers, &mut self.stats, events) {
                Ok(arrived) => {
                    if arrived.has_bytes {
                        outbound.tls_pause = Duration::ZERO;
                    }
                    // A connection stays readable if it has used up its budget for this turn.
                    self.pending_work.is_unfinished |= connection.is_readable();
                }
                Err(error) => broken.push((address, error)),
            }
        }

        for (address, error) in broken {
            self.close_outbound(now, address, &error, events);
        }
        for address in connected {
            self.greet(now, address);
            // The peer may still present a secret that is on its way out.
            self.look_for_renewals(now);
        }
    }

    /// Queues the `Greeting` as the first packet of a new connection, because the peer checks that message
    /// before it accepts others. It is tracked like any other request, so a successful send marks the peer as
    /// connected.
    #[cold]
    fn greet(&mut self, now: Instant, address: SocketAddr) {
        let Some(greeting) = &self.greeting else { return };
        let Some(outbound) = self.outbound.get_mut(address) else { return };
        let index = self.peers.with_address(address).next();
        let owner = index.map(|index| self.peers[index].key);
        let packet = Packet::new(greeting.frame.clone(), now + self.settings.send_timeout, owner);
        let is_queued = outbound.queue.push_greeting(packet);
        if is_queued && let Some(index) = index {
            self.peers.get_mut(index).submitted(now);
        }
    }

    /// Returns the members whose connection has closed since the last call. Their queued packets were
    /// dropped, and packets in flight may be lost. The result is always empty until
    /// [`announce`](Self::announce) is called.
    pub fn take_reset(&mut self) -> BTreeSet<MemberId> {
        std::mem::take(&mut self.outbound.reset)
    }

    /// Closes the connection to a member, unless it is still being opened. The next packet opens a new
    /// connection.
    pub fn redial(&mut self, now: Instant, member: MemberId, events: &mut Vec<NetEvent>) {
        let Some(index) = self.peers.index_of(member) else { return };
        let Some(address) = self.peers[index].address() else { return };
        let connection = self.outbound.get(address).and_then(|outbound| outbound.connection.as_ref());
        if connection.is_some_and(|connection| !connection.connecting) {
            self.close_outbound(now, address, &Closed::Unanswered, events);
        }
    }

    /// Sets the addresses to which this replica's host name resolves. A replica that listens on all addresses
    /// uses them as source addresses for its outbound connections. Existing connections from any other source
    /// address are replaced.
    pub fn set_own_addresses(&mut self, now: Instant, addresses: Vec<IpAddr>, events: &mut Vec<NetEvent>) {
        self.own_addresses = addresses;
        let has_other_source = |remote: SocketAddr, outbound: &Outbound| {
            let Some(listed) = socket::listed_source(&self.own_addresses, remote) else { return false };
            outbound.connection.as_ref().is_some_and(|connection| connection.local_ip() != Some(listed))
        };
        for remote in self.outbound.addresses(has_other_source) {
            let reason = io::Error::other("it does not come from the address of this replica's host name");
            self.close_outbound(now, remote, &reason.into(), events);
        }
    }

    /// Handles a closed outbound connection. Its queued packets are dropped to avoid duplicates, because the
    /// replica retries unanswered messages anyway. The legacy library keeps such packets for the next
    /// connection [WIRE-25].
    #[cold]
    pub(super) fn close_outbound(
        &mut self,
        now: Instant,
        address: SocketAddr,
        reason: &Closed,
        events: &mut Vec<NetEvent>,
    ) {
        if let Closed::Tls(error) = reason {
            self.tls_state.report(now, address, error);
        }
        let Ok(index) = self.outbound.find(address) else { return };
        let outbound = &mut self.outbound.all[index].1;
        // The failure of an attempt to connect with nothing to send is not reported.
        let mut was_idle_attempt = false;
        // `connection` is `None` if the attempt to connect failed before a socket was created.
        if let Some(connection) = outbound.connection.take() {
            self.ended.push(connection.id);
            if let Ok(token) = usize::try_from(connection.id.0) {
                self.outbound.tokens.remove(&token);
            }
            outbound.queue.rewind();
            outbound.delay_next_attempt(now, &connection, reason);

            let imitates_legacy = self.greeting.is_none();
            if connection.connecting {
                // Nothing was sent, so the packets wait for the next attempt.
                self.stats.connect_failures += 1;
                was_idle_attempt = outbound.queue.is_empty();
            } else if !imitates_legacy {
                let packets = outbound.queue.clear();
                self.abort_packets(now, address, packets);
            }
        }
        if matches!(reason, Closed::Packet(_)) {
            self.stats.malformed_packets += 1;
        }
        if !was_idle_attempt {
            self.report_unreachable(now, address, reason, events);
        }
        self.forget_if_unused(address);
    }

    /// Drops the packets of a closed connection, and notes for `take_reset` that the peers there lose them.
    fn abort_packets(
        &mut self,
        now: Instant,
        address: SocketAddr,
        packets: impl IntoIterator<Item = Packet>,
    ) {
        for packet in packets {
            self.stats.packets_aborted += 1;
            if let Some(peer) = self.peers.owner(packet.owner) {
                peer.release_packet(now);
            }
        }
        for index in self.peers.with_address(address) {
            self.outbound.reset.insert(self.peers[index].node.id);
        }
        // Ask for another turn at once, after which the caller finds these members in `take_reset`.
        self.pending_work.is_unfinished = true;
    }

    fn report_unreachable(
        &mut self,
        now: Instant,
        address: SocketAddr,
        reason: &Closed,
        events: &mut Vec<NetEvent>,
    ) {
        for index in self.peers.with_address(address).collect::<Vec<_>>() {
            let has_answered = self.peers.host_mut(index).has_answered;
            let peer = self.peers.get_mut(index);
            if peer.report_unreachable(now, has_answered) {
                tracing::info!(peer = %peer.node.id, %address, %reason, "no connection to a peer");
                events.push(NetEvent::Unreachable(peer.node.id));
            }
        }
    }

    /// Removes the entry for `address` if it has no peer, no connection and no queued packets [WIRE-17].
    pub(super) fn forget_if_unused(&mut self, address: SocketAddr) {
        let is_idle = |outbound: &Outbound| outbound.connection.is_none() && outbound.queue.is_empty();
        let has_peer = self.peers.with_address(address).next().is_some();
        if !has_peer && self.outbound.get(address).is_some_and(is_idle) {
            self.outbound.all.retain(|(known, _)| *known != address);
            self.reception.forget(address);
        }
    }

    /// Handles the send timeouts [WIRE-23] [WIRE-24].
    #[cold]
    pub(super) fn expire(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        for (_, inbound) in self.inbound.iter_mut() {
            self.stats.packets_timed_out += inbound.queue.expire(now) as u64;
        }
        // One late packet ends an outbound connection with its whole queue.
        let has_timed_out =
            |_, outbound: &Outbound| outbound.queue.deadline().is_some_and(|deadline| deadline <= now);
        for address in self.outbound.addresses(has_timed_out) {
            let packets =
                self.outbound.get_mut(address).map(|outbound| outbound.queue.clear()).unwrap_or_default();
            for packet in packets {
                self.drop_after_timeout(now, address, &packet);
            }
            self.close_outbound(now, address, &Closed::Timeout, events);
        }
    }

    /// Accounts for a packet of a connection that has timed out. Only a packet that is late itself counts as
    /// a failure of the peer.
    fn drop_after_timeout(&mut self, now: Instant, address: SocketAddr, packet: &Packet) {
        let peer = self.peers.owner(packet.owner);
        let is_late = packet.deadline <= now;
        if !is_late {
            self.stats.packets_aborted += 1;
            if let Some(peer) = peer {
                peer.release_packet(now);
            }
            return;
        }

        self.stats.packets_timed_out += 1;
        let Some(peer) = peer else { return };
        let has_become_failed = peer.timed_out(now);
        if has_become_failed {
            tracing::warn!(peer = %peer.node.id, %address, "peer marked failed");
        }
    }

    /// Writes all queues and opens the connections that are needed.
    pub(super) fn write(&mut self, now: Instant, events: &mut Vec<NetEvent>) {
        let mut completed = std::mem::take(&mut self.outbound.completed);
        self.write_all_outbound(now, &mut completed, events);
        self.write_all_inbound(now, &mut completed);
        self.outbound.completed = completed;
        self.update_deadline();
    }

    /// Writes the requests to the peers. `completed` is an empty buffer for the sent packets.
    fn write_all_outbound(&mut self, now: Instant, completed: &mut Vec<Packet>, events: &mut Vec<NetEvent>) {
        let mut broken = Vec::new();
        for index in 0..self.outbound.all.len() {
            let (address, ref outbound) = self.outbound.all[index];
            let has_work = !outbound.queue.is_empty()
                || self.next_connect_time(address, outbound).is_some_and(|time| time <= now)
                || outbound.connection.as_ref().is_some_and(Connection::has_unsent);
            if has_work && let Err(error) = self.write_outbound(now, index, completed) {
                broken.push((address, error));
            }
        }
        for (address, error) in broken {
            self.close_outbound(now, address, &error, events);
        }

        self.stats.packets_sent += completed.len() as u64;
        for packet in completed.iter() {
            if let Some(peer) = self.peers.owner(packet.owner) {
                peer.sent(now);
            }
        }
        completed.clear();
    }

    /// Writes the answers on the inbound connections. `completed` is an empty buffer for the sent packets.
    fn write_all_inbound(&mut self, now: Instant, completed: &mut Vec<Packet>) {
        let mut closed = Vec::new();
        for (&token, inbound) in self.inbound.iter_mut() {
            if inbound.queue.is_empty() && !inbound.connection.has_unsent() {
                continue;
            }
            match inbound.connection.transmit(&mut inbound.queue, completed) {
                Ok(()) => {
                    self.pending_work.is_unfinished |= inbound.connection.is_writable(&inbound.queue);
                    let has_slow_packet_advanced =
                        inbound.queue.take_progress(now, self.settings.send_timeout);
                    if has_slow_packet_advanced {
                        self.reception.progressing.extend(inbound.connection.member);
                    }
                }
                Err(error) => closed.push((token, error)),
            }
        }

        self.stats.packets_sent += completed.len() as u64;
        completed.clear();
        for (token, error) in closed {
            self.close_inbound(token, &error);
        }
    }

    /// Writes the queue at `index`, or opens its connection if there is none and the pause is over.
    fn write_outbound(
        &mut self,
        now: Instant,
        index: usize,
        completed: &mut Vec<Packet>,
    ) -> Result<(), Closed> {
        let (address, ref mut outbound) = self.outbound.all[index];
        match &mut outbound.connection {
            Some(connection) if connection.connecting => Ok(()),
            Some(connection) => {
                connection.transmit(&mut outbound.queue, completed)?;
                self.pending_work.is_unfinished |= connection.is_writable(&outbound.queue);
                let has_slow_packet_advanced = outbound.queue.take_progress(now, self.settings.send_timeout);
                if has_slow_packet_advanced {
                    let members = self.peers.with_address(address).map(|index| self.peers[index].node.id);
                    self.reception.progressing.extend(members);
                }
                Ok(())
            }
            None if now >= outbound.next_attempt => self.dial(now, address),
            None => Ok(()),
        }
    }

    #[cold]
    fn dial(&mut self, now: Instant, address: SocketAddr) -> Result<(), Closed> {
        let Some(outbound) = self.outbound.get_mut(address) else {
            return Ok(());
        };
        outbound.last_attempt = now;
        outbound.next_attempt = now + RECONNECT_PAUSE;
        let connection = self.connect(now, address).inspect_err(|_| self.stats.connect_failures += 1)?;
        self.outbound.install(connection);
        Ok(())
    }

    /// Begins to open a connection.
    pub(super) fn connect(&mut self, now: Instant, address: SocketAddr) -> io::Result<Connection> {
        let local = socket::listed_source(&self.own_addresses, address).unwrap_or(self.settings.address.ip());
        self.listener.may_dial(now, address)?;
        let socket = TcpStream::from_std(limits::open_reserved(|| socket::connect(local, address))?);
        let token = self.poller.new_token();
        let (registry, tls) = (self.poller.registry(), self.tls_state.tls());
        let connection =
            Connection::new(socket, registry, token, Direction::Outbound, address, &self.settings, tls)?;
        Ok(connection.with_stall_timeout(self.stall_timeout))
    }

    /// Puts an open connection in the place of the one to the same address. Packets may be lost, as when a
    /// connection closes, but the peer does not count as unreachable.
    pub(super) fn replace_outbound(&mut self, now: Instant, connection: Connection) {
        let address = connection.remote;
        let Some(outbound) = self.outbound.get_mut(address) else { return self.ended.push(connection.id) };
        let packets = outbound.queue.clear();
        if let Some(old) = outbound.connection.take() {
            self.ended.push(old.id);
            self.outbound.tokens.retain(|_, known| *known != address);
        }
        self.outbound.install(connection);
        self.abort_packets(now, address, packets);
        tracing::info!(%address, "a connection was renewed with the first secret");
    }
}
