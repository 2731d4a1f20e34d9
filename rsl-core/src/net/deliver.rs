//! Turns payloads into events: decodes them, filters outbound connections, and updates the health of peers.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::Bytes;

use super::NetStats;
use super::connection::Closed;
use super::peers::Peers;
use super::tls::Session;
use crate::engine::{ConnectionId, Direction, Origin};
use crate::types::{Instant, MemberId};
use crate::wire::{Announcement, LaneAddress, Message, PACKET_HEADER_SIZE};

/// The events that the packet service reports to its driver.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are messages, and they live for one turn")]
pub enum NetEvent {
    /// A decoded message from a packet with a correct checksum.
    Message {
        /// The connection it came from.
        from: Origin,
        /// The message.
        message: Message,
    },
    /// An attempt to connect to a peer failed, or its connection broke. Its name should be resolved again
    /// [PROTO-158]. This event occurs at most once per second and peer.
    Unreachable(MemberId),
}

/// The announcements of peers.
#[derive(Debug, Default)]
pub(super) struct Announced {
    /// One entry for each message of this turn that can carry an announcement.
    pub(super) messages: Vec<Option<Announcement>>,
    /// The features of peers whose answers carry an announcement, by address.
    pub(super) peers: BTreeMap<SocketAddrV4, u64>,
    /// The ends of lanes that peers have named on these connections in this turn.
    pub(super) lanes: Vec<(ConnectionId, LaneAddress)>,
}

/// Receives the payloads of one connection.
pub(super) struct Sink<'a> {
    pub(super) now: Instant,
    pub(super) origin: Origin,
    pub(super) events: &'a mut Vec<NetEvent>,
    pub(super) stats: &'a mut NetStats,
    pub(super) peers: &'a mut Peers,
    pub(super) configuration: u32,
    pub(super) alert_size: Option<u64>,
    /// The number of complete packets.
    pub(super) packets: u32,
    /// Whether one of them came from a member, by id and address.
    pub(super) is_member: bool,
    /// The peers that sent messages from another address than their own.
    pub(super) elsewhere: &'a mut BTreeMap<MemberId, Ipv4Addr>,
    pub(super) announced: &'a mut Announced,
    /// Whether the certificate of the peer must name the member that speaks.
    pub(super) checks_members: bool,
}

impl Sink<'_> {
    /// Returns an error if a member speaks with the certificate of another one.
    pub(super) fn deliver(&mut self, payload: &Bytes, tls: Option<&Session>) -> Result<(), Closed> {
        let (from, stats) = (self.origin, &mut *self.stats);
        stats.packets_received += 1;
        self.packets += 1;
        let size = (PACKET_HEADER_SIZE + payload.len()) as u64;
        if self.alert_size.is_some_and(|alert| size > alert) {
            stats.alerts += 1;
            tracing::warn!(alert = true, from = %from.address, size, "a packet is larger than the alert size");
        }
        let message = match Message::decode_packet_payload(payload) {
            Ok(message) => message,
            Err(error) => {
                stats.malformed_messages += 1;
                match self.peers.with_ip(*from.address.ip()) {
                    Some(place) => self.peers.at(place).tell_undecodable(self.now, &error),
                    None => tracing::debug!(from = %from.address, %error, "malformed message dropped"),
                }
                return Ok(());
            }
        };
        let member = message.header().member;
        // Questions of nobody are harmless.
        if self.checks_members && !member.is_empty() && tls.is_some_and(|tls| !tls.names(member)) {
            return Err(Closed::Tls(not_named(member)));
        }
        if from.direction == Direction::Outbound && !message.traits().is_answer {
            stats.unexpected_messages += 1;
            tracing::debug!(from = %from.address, id = ?message.id(), "message on an outbound connection dropped");
            return Ok(());
        }
        stats.messages_received += 1;
        if let Some(peer) = self.peers.member(member) {
            if peer.ip() == *from.address.ip() {
                self.is_member = true;
                if message.traits().is_from_member && message.header().configuration == self.configuration {
                    peer.heard();
                }
            } else if from.direction == Direction::Inbound {
                self.elsewhere.insert(member, *from.address.ip());
            }
        }
        if Announcement::fits(&message) {
            let announcement = Announcement::find(&message, payload);
            if from.direction == Direction::Outbound {
                match announcement {
                    Some(announcement) => self.announced.peers.insert(from.address, announcement.features),
                    None => self.announced.peers.remove(&from.address),
                };
            }
            let lane = announcement.and_then(|announcement| announcement.lane);
            self.announced.lanes.extend(lane.map(|lane| (from.connection, lane)));
            self.announced.messages.push(announcement);
        }
        self.events.push(NetEvent::Message { from, message });
        Ok(())
    }
}

/// The error when a member speaks with the certificate of another one.
pub(super) fn not_named(member: MemberId) -> io::Error {
    let reason = format!("the certificate of the peer does not name member {member}");
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}
