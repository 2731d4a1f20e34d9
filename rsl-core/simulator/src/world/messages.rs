//! Carries the messages of a process to and from the simulated network, as the real packet service does.
//!
//! `transmit` checks and encodes a message, and `deliver` decodes the bytes that arrive. A replica of this
//! library begins each connection with a *greeting*, and adds an *announcement* of its set's identity to its
//! messages. A legacy replica does neither.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::addresses::protocol_address;
use super::network::{Delivery, Network, ProcessId};
use super::{Check, Event, World};
use crate::checks::checker::Violation;
use rsl_core_node::{Environment, NodeEvent};
use rsl_core_protocol::engine::{
    ConnectionId, Destination, Direction, Event as EngineEvent, Origin, PeerLink,
};
use rsl_core_protocol::types::{Instant, MemberId, Node};
use rsl_core_protocol::wire::{Announcement, Message, encode_packet};

/// The shortest time between two reports that a peer refuses connections.
const MIN_REFUSAL_INTERVAL: Duration = Duration::from_secs(1);

/// What a node reads in one turn.
pub(crate) struct Sockets<'a> {
    pub(crate) network: &'a Network,
    pub(crate) pid: ProcessId,
    pub(crate) arrived: &'a mut Vec<NodeEvent>,
    pub(crate) peers: &'a [Node],
    pub(crate) announced: &'a BTreeSet<MemberId>,
    pub(crate) last_send: &'a BTreeMap<MemberId, Instant>,
    /// The clock of the process before it reads its sockets, and when it reads them. They differ after a
    /// freeze.
    pub(crate) now: Instant,
    pub(crate) read_at: Instant,
    pub(crate) date: Duration,
}

impl Environment for Sockets<'_> {
    fn receive(&mut self, events: &mut Vec<NodeEvent>) {
        self.now = self.read_at;
        events.append(self.arrived);
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn date(&self) -> Duration {
        self.date
    }

    fn links(&self) -> Vec<PeerLink> {
        links(self.network, self.pid, self.peers, self.last_send)
    }

    fn has_legacy_peers(&self) -> bool {
        self.peers
            .iter()
            .any(|peer| !self.announced.contains(&peer.id) && is_connected(self.network, self.pid, peer))
    }
}

fn is_connected(network: &Network, pid: ProcessId, peer: &Node) -> bool {
    network.addresses.find_member(pid.node, peer).is_some_and(|node| network.is_connected(pid, node))
}

fn links(
    network: &Network,
    pid: ProcessId,
    peers: &[Node],
    last_send: &BTreeMap<MemberId, Instant>,
) -> Vec<PeerLink> {
    let link = |peer: &Node| PeerLink {
        ip: peer.ip.into(),
        learn_port: peer.effective_learn_port(),
        member: peer.id,
        connected: is_connected(network, pid, peer),
        unsent: 0,
        last_send: last_send.get(&peer.id).copied(),
    };
    peers.iter().map(link).collect()
}

impl World<'_> {
    /// The peer that a running replica expects at the address of a machine.
    pub(crate) fn peer_at(&self, pid: ProcessId, node: usize) -> Option<MemberId> {
        let process = self.nodes[pid.node].process.as_ref()?;
        if self.pid_of(pid.node) != Some(pid) {
            return None;
        }
        Some(self.network.addresses.peer_at(pid.node, &process.peers, node)?.id)
    }

    /// The machine that a replica reaches when it connects to one of its peers.
    pub(crate) fn machine_of(&self, pid: ProcessId, peer: MemberId) -> Option<usize> {
        let peers = &self.nodes[pid.node].process.as_ref()?.peers;
        self.network.addresses.find_member(pid.node, peers.iter().find(|other| other.id == peer)?)
    }

    /// Tells a replica that its connection to a machine is closed.
    pub(crate) fn report_closed(&mut self, pid: ProcessId, node: usize) {
        if let Some(peer) = self.peer_at(pid, node) {
            self.arrive(pid, NodeEvent::Engine(EngineEvent::Closed(peer)));
        }
    }

    /// Tells a replica that nobody listens at the address of a peer.
    fn report_refusal(&mut self, pid: ProcessId, peer: MemberId) {
        let now = self.now;
        let Some(process) = self.process(pid) else { return };
        if process.refused_at.get(&peer).is_none_or(|at| now.since(*at) >= MIN_REFUSAL_INTERVAL) {
            process.refused_at.insert(peer, now);
            self.arrive(pid, NodeEvent::Engine(EngineEvent::Closed(peer)));
        }
        self.arrive(pid, NodeEvent::Reset(peer));
    }

    pub(crate) fn links(&self, pid: ProcessId) -> Vec<PeerLink> {
        let process = self.nodes[pid.node].process.as_ref();
        process
            .map(|process| links(&self.network, pid, &process.peers, &process.last_send))
            .unwrap_or_default()
    }

    /// Delivers an event to the sockets of a replica.
    pub(crate) fn arrive(&mut self, pid: ProcessId, event: NodeEvent) {
        if let Some(process) = self.process(pid) {
            process.sockets.push(event);
            self.wake_soon(pid);
        }
    }

    /// Checks a message that a replica sends, and hands it to the network.
    pub(crate) fn transmit(&mut self, pid: ProcessId, to: Destination, message: &Message) -> Check {
        self.checker.sent(pid.node, message)?;
        self.check_offer(pid, message)?;
        let Some(message) = &self.misreported(pid, message) else { return Ok(()) };
        let identity = self.process(pid).and_then(|process| process.identity.as_ref());
        let announcement = identity.map(|(announcement, _)| *announcement);
        // The simulator itself plays the driver for the questions about new members.
        if let Destination::Connection(connection) = to
            && self.intercept_answer(pid, connection, message, announcement)
        {
            return Ok(());
        }
        let Ok(bytes) = message.encode_announcing(announcement.as_ref()) else {
            self.trace.note(self.now, &[5], || format!("node {} cannot say {message:?}", pid.node));
            return Ok(());
        };
        let packet = encode_packet(&bytes).map_err(|error| Violation::new("WIRE-45", error.to_string()))?;
        // The packet's checksum stands for its contents in the trace.
        let mut checksum = [0; 8];
        checksum.copy_from_slice(&packet[12..20]);
        self.trace.note(self.now, &[6, pid.node as u64, u64::from_le_bytes(checksum)], || {
            let id = message.kind();
            let header = message.header();
            let position = header.position();
            format!("node {} sends {id:?} {position} v{} to {to:?}", pid.node, header.version)
        });
        match to {
            Destination::Connection(ConnectionId(connection)) => {
                if let Some(process) = self.process(pid) {
                    process.unflushed.push(connection);
                }
                let sent = self.network.reply(self.now, &mut self.rng, pid, connection, packet);
                self.schedule_deliveries(sent);
            }
            Destination::Peer(peer) => self.send_to(pid, peer, packet),
            Destination::AllPeers => {
                let Some(process) = self.process(pid) else { return Ok(()) };
                let peers: Vec<MemberId> = process.peers.iter().map(|peer| peer.id).collect();
                for peer in peers {
                    self.send_to(pid, peer, packet.clone());
                }
            }
        }
        Ok(())
    }

    /// The message as it is really sent: a liar's has a wrong value, or is dropped.
    fn misreported(&mut self, pid: ProcessId, message: &Message) -> Option<Message> {
        if let Some((liar, misreport)) = self.misreport
            && liar == pid.node
            && let Some(process) = self.process(pid)
        {
            return misreport.apply(message, &process.node.status(), process.begins);
        }
        Some(message.clone())
    }

    /// Begins a connection with the greeting, as the packet service does. Returns false if the greeting is
    /// lost, so nothing may follow. No greeting is needed if the peer is down or has one, or if the sender is
    /// a legacy replica.
    pub(crate) fn connect(&mut self, pid: ProcessId, to: usize) -> bool {
        let Some(acceptor) = self.pid_of(to) else { return true };
        if self.network.is_greeted(pid, acceptor) {
            return true;
        }
        let Some((announcement, greeting)) = self.process(pid).and_then(|process| process.identity.as_ref())
        else {
            return true;
        };
        let bytes = greeting.encode_announcing(Some(announcement)).expect("a greeting can be encoded");
        let packet = encode_packet(&bytes).expect("a greeting is short");
        self.trace.note(self.now, &[6, pid.node as u64, to as u64], || {
            format!("node {} greets node {to}", pid.node)
        });
        let sent = self.network.send(self.now, &mut self.rng, pid, to, Some(acceptor), packet);
        self.network.note_greeting(&sent);
        self.schedule_deliveries(sent);
        let is_greeted = self.network.is_greeted(pid, acceptor);
        if is_greeted {
            self.note_contact(pid, acceptor);
        }
        is_greeted
    }

    fn send_to(&mut self, pid: ProcessId, peer: MemberId, packet: Bytes) {
        let Some(to) = self.machine_of(pid, peer) else { return };
        let now = self.now;
        if self.pid_of(to).is_none() && self.plan.slips.is_some_and(|slips| slips.reports_refusals) {
            self.report_refusal(pid, peer);
        } else if self.connect(pid, to) {
            let acceptor = self.pid_of(to);
            let sent = self.network.send(now, &mut self.rng, pid, to, acceptor, packet);
            self.schedule_deliveries(sent);
        }
        if let Some(process) = self.process(pid) {
            let local = process.clock.shows(now);
            process.last_send.insert(peer, local);
        }
    }

    /// Schedules the arrival of packets. While a long one travels, both ends are told that bytes are moving.
    fn schedule_deliveries(&mut self, deliveries: Vec<(Instant, Delivery)>) {
        for (at, delivery) in deliveries {
            if let Some((from, to)) = self.network.ends_of_long(&delivery) {
                let takes = self.network.transfer_time(delivery.bytes.len());
                let mut moves_at = at - takes;
                // The sender sees progress only until its last byte is in the network's buffers.
                let written_at = moves_at + self.rng.between(Duration::ZERO, takes);
                while moves_at < at {
                    if moves_at <= written_at {
                        self.at(moves_at, Event::Traffic(from, to.node, delivery.clone()));
                    }
                    self.at(moves_at, Event::Traffic(to, from.node, delivery.clone()));
                    moves_at = moves_at + Duration::from_millis(150);
                }
            }
            self.at(at, Event::Deliver(delivery));
        }
    }

    /// Decodes the bytes that arrive, and puts their messages into the receiver's sockets.
    pub(crate) fn deliver(&mut self, delivery: &Delivery) -> Check {
        let nodes = &self.nodes;
        let pid_of = |node: usize| {
            nodes[node].process.as_ref().map(|_| ProcessId { node, incarnation: nodes[node].incarnation })
        };
        let arrival = self.network.arrive(delivery, pid_of);
        let Some(arrival) = arrival else { return Ok(()) };
        let direction = if delivery.forward { Direction::Inbound } else { Direction::Outbound };
        let connection = ConnectionId(arrival.connection);
        let sender = self.network.addresses.of(arrival.from.node);
        // A connection comes from an ephemeral port, which says nothing about the port at which its opener
        // listens.
        let port = 40_000 + u16::try_from(arrival.connection % 20_000).unwrap_or_default();
        let address =
            if delivery.forward { SocketAddr::new(sender.ip.into(), port) } else { protocol_address(sender) };
        for bytes in arrival.messages {
            let message = Message::decode_packet_payload(&bytes).map_err(|error| {
                Violation::new("WIRE-62", format!("a message of node {}: {error}", arrival.from.node))
            })?;
            // The packet service takes only answers on a connection that it has opened.
            let takes_only_answers = !delivery.forward && !self.is_legacy(arrival.to.node);
            if takes_only_answers && !message.kind().traits().is_answer {
                continue;
            }
            self.counts.messages += 1;
            self.trace.note(self.now, &[7, arrival.to.node as u64, delivery.connection], || {
                let from = arrival.from.node;
                let to = arrival.to.node;
                format!("node {to} gets {:?} {} from {from}", message.kind(), message.header().position())
            });
            let from = Origin { connection, direction, address };
            if let Message::StatusResponse(_) = &message {
                self.checker.heard(arrival.to.node, arrival.from.node);
            }
            self.note_report(arrival.from, arrival.to, &message);
            let announcement = Announcement::find(&message, &bytes);
            // An answer with an announcement shows that the peer does not run the legacy library.
            if announcement.is_some()
                && !delivery.forward
                && let Some(peer) = self.peer_at(arrival.to, arrival.from.node)
                && let Some(process) = self.process(arrival.to)
            {
                process.announced.insert(peer);
            }
            if let Some(process) = self.process(arrival.to) {
                process.connections.insert(connection.0);
            }
            self.arrive(arrival.to, NodeEvent::Packet(from, message, announcement.map(Box::new)));
        }
        Ok(())
    }
}
