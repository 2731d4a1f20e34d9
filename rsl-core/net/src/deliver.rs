//! Turns payloads into events: decodes them, filters outbound connections, and updates the health of peers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;

use super::NetStats;
use super::connection::{Closed, Connection};
use super::peers::Peers;
use super::queue::SLOW_TRANSFER;
use super::tls::{Session, Tls};
use crate::engine::{ConnectionId, Direction, Origin};
use crate::types::{Instant, MemberId};
use crate::wire::{Announcement, LaneAddress, Message, PACKET_HEADER_SIZE};

/// The events that the packet service reports to its caller.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are messages, and they live for one turn")]
pub enum NetEvent {
    /// A decoded message from a packet with a correct checksum.
    Message {
        /// The connection on which the message arrived. If the sender is a recognized member, the address is
        /// the member's known address, which may differ from the source address.
        from: Origin,
        /// The message.
        message: Message,
    },
    /// An attempt to connect to a peer failed, or the connection broke. The peer's host name should be
    /// resolved again [PROTO-158]. This event occurs at most once per second for each peer.
    Unreachable(MemberId),
}

/// The size of the read buffer that all connections share.
const READ_BUFFER: usize = 64 * 1024;

/// Reads messages from connections, and stores what those messages say about the peers.
#[derive(Debug)]
pub(super) struct Reception {
    buffer: Vec<u8>,
    /// The members with which the sending or receiving of a slow packet has made progress.
    pub(super) progressing: BTreeSet<MemberId>,
    facts: PeerFacts,
}

/// The settings for judging received messages, and what those messages have shown about the peers.
#[derive(Debug, Default)]
struct PeerFacts {
    configuration: u32,
    alert_size: Option<u64>,
    /// Whether a peer with an accepted certificate is recognized at any address.
    known_by_certificate: bool,
    /// The announcements received in this pass of the poll loop. The caller pairs them with the messages by
    /// order: the nth entry belongs to the nth `NetEvent::Message` for which `Announcement::fits` holds. An
    /// entry is `None` if the sender attached no announcement, as a legacy replica does.
    announcements: Vec<Option<Announcement>>,
    /// The feature bits that each peer has announced in its replies, by the peer's address.
    features: BTreeMap<SocketAddr, u64>,
    /// The lane addresses that peers have sent in this pass of the poll loop, each with its connection.
    lanes: Vec<(ConnectionId, LaneAddress)>,
    /// The peers that sent messages from an unexpected address, each with that address.
    unexpected_sources: BTreeMap<MemberId, IpAddr>,
}

/// Summarizes the data that was received while reading a connection.
#[derive(Default)]
pub(super) struct Arrived {
    pub(super) has_bytes: bool,
    pub(super) has_packet: bool,
    /// The member that sent the last packet with a recognized sender. A member is recognized by its id,
    /// together with its address or certificate.
    pub(super) member: Option<MemberId>,
}

impl Reception {
    pub(super) fn new(alert_size: Option<u64>) -> Reception {
        Reception {
            buffer: vec![0; READ_BUFFER],
            progressing: BTreeSet::new(),
            facts: PeerFacts { alert_size, ..PeerFacts::default() },
        }
    }

    /// Sets the current configuration number. Only messages of this configuration show that a peer is
    /// healthy.
    pub(super) const fn set_configuration(&mut self, configuration: u32) {
        self.facts.configuration = configuration;
    }

    pub(super) const fn set_known_by_certificate(&mut self, yes: bool) {
        self.facts.known_by_certificate = yes;
    }

    pub(super) fn begin_turn(&mut self) {
        self.facts.announcements.clear();
    }

    /// Returns the feature bits of the peer at this address, or `None` if the peer has sent no
    /// `Announcement`.
    pub(super) fn features(&self, address: SocketAddr) -> Option<u64> {
        self.facts.features.get(&address).copied()
    }

    /// Forgets the feature bits that were announced from `address`, because no peer uses that address any
    /// more.
    pub(super) fn forget(&mut self, address: SocketAddr) {
        self.facts.features.remove(&address);
    }

    pub(super) fn take_announcements(&mut self) -> Vec<Option<Announcement>> {
        std::mem::take(&mut self.facts.announcements)
    }

    pub(super) fn take_lanes(&mut self) -> Vec<(ConnectionId, LaneAddress)> {
        std::mem::take(&mut self.facts.lanes)
    }

    pub(super) fn take_unexpected_sources(&mut self) -> BTreeMap<MemberId, IpAddr> {
        std::mem::take(&mut self.facts.unexpected_sources)
    }

    /// Reads messages from a connection. If an error occurs, the messages that arrived before it are still
    /// delivered.
    pub(super) fn read(
        &mut self,
        now: Instant,
        connection: &mut Connection,
        tls: &Tls,
        peers: &mut Peers,
        stats: &mut NetStats,
        events: &mut Vec<NetEvent>,
    ) -> Result<Arrived, Closed> {
        let origin = connection.origin();
        let checks_members = tls.checks_members();
        let facts = &mut self.facts;
        let mut handler = PayloadHandler {
            now,
            origin,
            events,
            stats,
            peers,
            facts,
            checks_members,
            arrived: Arrived::default(),
        };
        let count = connection.receive(&mut self.buffer, |payload, tls| handler.deliver(payload, tls))?;
        handler.stats.bytes_received += count as u64;
        connection.member = handler.arrived.member.or(connection.member);

        // Report progress on a packet that is slow to arrive, because it shows that the sender is alive.
        let packet_started_at = match connection.partial_since {
            Some(started_at) if !handler.arrived.has_packet => started_at,
            // No packet was incomplete, or that packet is complete now. Any buffered bytes begin a new one.
            _ => now,
        };
        connection.partial_since = if connection.buffered() > 0 { Some(packet_started_at) } else { None };
        if count > 0 && now.since(packet_started_at) >= SLOW_TRANSFER {
            self.progressing.extend(connection.member);
        }
        Ok(Arrived { has_bytes: count > 0, ..handler.arrived })
    }
}

/// Receives the payloads of one connection.
struct PayloadHandler<'a> {
    now: Instant,
    origin: Origin,
    events: &'a mut Vec<NetEvent>,
    stats: &'a mut NetStats,
    peers: &'a mut Peers,
    facts: &'a mut PeerFacts,
    /// Whether the certificate of the peer must name the member that sends the message.
    checks_members: bool,
    arrived: Arrived,
}

impl PayloadHandler<'_> {
    /// Decodes and delivers a payload. Returns an error if a member uses the certificate of another member.
    fn deliver(&mut self, payload: &Bytes, tls: Option<&Session>) -> Result<(), Closed> {
        let from = self.origin;
        let stats = &mut *self.stats;
        stats.packets_received += 1;
        self.arrived.has_packet = true;
        let size = (PACKET_HEADER_SIZE + payload.len()) as u64;
        if self.facts.alert_size.is_some_and(|alert| size > alert) {
            stats.alerts += 1;
            tracing::warn!(alert = true, from = %from.address, size, "a packet is larger than the alert size");
        }
        let message = match Message::decode_packet_payload(payload) {
            Ok(message) => message,
            Err(error) => {
                stats.malformed_messages += 1;
                match self.peers.with_ip(from.address.ip()) {
                    Some(index) => self.peers.get_mut(index).warn_undecodable(self.now, &error),
                    None => tracing::debug!(from = %from.address, %error, "malformed message dropped"),
                }
                return Ok(());
            }
        };
        let member = message.header().member;
        let kind = message.kind();
        // Messages without a member id skip the certificate check, because anonymous queries are harmless.
        let must_be_named = self.checks_members && !member.is_empty();
        if must_be_named && tls.is_some_and(|tls| !tls.names(member)) {
            return Err(Closed::Tls(wrong_certificate_error(member)));
        }
        // A peer sends its requests on its own connection, so only answers may arrive on this replica's.
        if from.direction == Direction::Outbound && !kind.traits().is_answer {
            stats.unexpected_messages += 1;
            tracing::debug!(from = %from.address, id = %kind, "message on an outbound connection dropped");
            return Ok(());
        }
        stats.messages_received += 1;
        let announcement = Announcement::find(&message, payload);

        // Identify the sender. `known_ip` is the address at which this replica can reach it.
        let trusts_any_source =
            self.facts.known_by_certificate && tls.is_some() && from.direction == Direction::Inbound;
        let known_ip = match self.peers.index_of(member) {
            Some(index) => self.recognize(index, &message, trusts_any_source),
            // The sender is not in this replica's configuration, so only its own word gives its address.
            None if trusts_any_source => claimed_address(&message, announcement.as_ref(), from.address.ip()),
            None => None,
        };
        if Announcement::fits(&message) {
            self.record_announcement(announcement);
        }
        // Report the member's known address instead of the source address, because the engine uses the
        // reported address to find the member's learn port.
        let address = known_ip.map_or(from.address, |ip| SocketAddr::new(ip, from.address.port()));
        self.events.push(NetEvent::Message { from: Origin { address, ..from }, message });
        Ok(())
    }

    /// Records what the sender has announced in a message that can carry an announcement.
    fn record_announcement(&mut self, announcement: Option<Announcement>) {
        let from = self.origin;
        // Features are stored by the address of the peer's packet port. That is the remote address only on an
        // outbound connection.
        if from.direction == Direction::Outbound {
            match announcement {
                Some(announcement) => self.facts.features.insert(from.address, announcement.features),
                None => self.facts.features.remove(&from.address),
            };
        }
        if let Some(lane) = announcement.and_then(|announcement| announcement.lane) {
            self.facts.lanes.push((from.connection, lane));
        }
        self.facts.announcements.push(announcement);
    }

    /// Checks that `message` comes from an address of the peer at `index`, whose id it carries. Returns the
    /// address at which this replica reaches that peer, or `None` if the sender is not recognized [HARD-104].
    fn recognize(&mut self, index: usize, message: &Message, trusts_any_source: bool) -> Option<IpAddr> {
        let header = message.header();
        let direction = self.origin.direction;
        let source = self.origin.address.ip();
        let current_ip = self.peers[index].ip();
        let host = self.peers.host_mut(index);

        let is_known_source = source == current_ip || host.addresses.contains(&source);
        // Until the peer's host name is resolved, there is no address to return in place of the source.
        let is_resolved = !current_ip.is_unspecified();
        if is_known_source {
            // An answer on this replica's own connection proves that the address in use works.
            host.has_answered |= source == current_ip && direction == Direction::Outbound;
        } else if trusts_any_source && is_resolved {
            // The peer connects through a proxy, for example. Connections from there count as a peer's.
            host.certified_source = Some(source);
        } else {
            // The peer may have moved. The caller resolves its name again, and tells the operator.
            if direction == Direction::Inbound {
                self.facts.unexpected_sources.insert(header.member, source);
            }
            return None;
        }

        self.arrived.member = Some(header.member);
        if message.traits().is_from_member && header.configuration == self.facts.configuration {
            self.peers.get_mut(index).mark_healthy();
        }
        Some(current_ip)
    }
}

/// Returns the address that an unknown sender reports for itself. The address is taken from the member list
/// of a Bootstrap message, or from the `Announcement` of any other message.
fn claimed_address(message: &Message, announcement: Option<&Announcement>, source: IpAddr) -> Option<IpAddr> {
    let claimed = if let Message::Bootstrap(bootstrap) = message {
        bootstrap.members.get(bootstrap.header.member)?.ip
    } else {
        announcement?.ip
    };
    // Ignore addresses that do not lead to the sender: 0.0.0.0/8, and the loopback address of a remote host.
    let is_no_host = claimed.octets()[0] == 0;
    let is_remote_loopback = claimed.is_loopback() && !source.is_loopback();
    if is_no_host || is_remote_loopback { None } else { Some(claimed.into()) }
}

/// The error for a member that uses the certificate of another member.
pub(super) fn wrong_certificate_error(member: MemberId) -> io::Error {
    let reason = format!("the certificate of the peer does not name member {member}");
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}
