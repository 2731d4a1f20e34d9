//! Connections: ordered and reliable, to whichever process listens at the address that the opener's configuration names.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use bytes::Bytes;

use super::changes::FIRST_QUESTION_CONNECTION;
use super::hosts::{Run, RunId, address_of};
use super::{Driver, Event};
use crate::checker::Violation;
use crate::world::Check;
use rsl_core_node::NodeEvent;
use rsl_core_protocol::engine::{
    ConnectionId, Destination, Direction, Event as EngineEvent, Origin, PeerLink,
};
use rsl_core_protocol::types::{Configuration, Instant, MemberId, Node};
use rsl_core_protocol::wire::{Announcement, Message};

/// The shortest time between two reports that a peer cannot be reached.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a process knows of one peer.
pub(super) struct Link {
    node: Node,
    pub(super) connection: Option<u64>,
    /// A process at the peer's address has answered with an announcement.
    has_announced: bool,
    last_send: Option<Instant>,
    reports_at: Instant,
}

#[derive(Clone, Copy)]
struct Connection {
    opener: RunId,
    peer: MemberId,
    acceptor: RunId,
    latency: Duration,
}

#[derive(Default)]
pub(super) struct Network {
    connections: BTreeMap<u64, Connection>,
    opened: u64,
    /// The two sets can reach each other.
    pub(super) is_joined: bool,
    /// Since when a host has been in contact with another. A death or a partition ends the contact, and a closed connection does not.
    pub(super) contacts: BTreeMap<(usize, usize), Instant>,
}

impl Run {
    /// Updates what the node's next turn reads about its connections.
    pub(super) fn show_links(&mut self) {
        let sockets = &mut self.member.sockets;
        sockets.links.clear();
        sockets.links.extend(self.links.values().map(|link| PeerLink {
            ip: link.node.ip,
            learn_port: link.node.effective_learn_port(),
            member: link.node.id,
            connected: link.connection.is_some(),
            unsent: 0,
            last_send: link.last_send,
        }));
        sockets.has_legacy_peers =
            self.links.values().any(|link| link.connection.is_some() && !link.has_announced);
    }
}

impl Driver<'_> {
    /// The process in the network of the host `from` that has the wanted address.
    pub(super) fn listener(&self, from: usize, is_wanted: impl Fn(&Node) -> bool) -> Option<RunId> {
        let near =
            self.hosts.iter().filter(|host| self.network.is_joined || host.set == self.hosts[from].set);
        near.filter(|host| is_wanted(&host.node)).find_map(|host| Some(host.run.as_ref()?.id))
    }

    /// Like [`listener`](Self::listener), but `None` if either host is isolated.
    pub(super) fn reach(&self, from: usize, is_wanted: impl Fn(&Node) -> bool) -> Option<RunId> {
        let is_open = |host: usize| self.hosts[host].isolated_until <= self.now;
        self.listener(from, is_wanted).filter(|to| is_open(from) && is_open(to.host))
    }

    /// How long two hosts have been in contact, in either direction.
    pub(super) fn contact(&self, one: usize, other: usize) -> Duration {
        let since = [(one, other), (other, one)]
            .iter()
            .filter_map(|pair| self.network.contacts.get(pair))
            .min()
            .copied();
        since.map_or(Duration::ZERO, |since| self.now.since(since))
    }

    pub(super) fn set_peers(&mut self, id: RunId, configuration: &Configuration) {
        let own = self.hosts[id.host].node.id;
        let Some(run) = self.run_of(id) else { return };
        let mut earlier = std::mem::take(&mut run.links);
        for node in configuration.members.nodes.iter().filter(|node| node.id != own) {
            let stays = earlier.get(&node.id).is_some_and(|link| link.node == *node);
            let link = stays.then(|| earlier.remove(&node.id)).flatten().unwrap_or_else(|| Link {
                node: node.clone(),
                connection: None,
                has_announced: false,
                last_send: None,
                reports_at: Instant(0),
            });
            run.links.insert(node.id, link);
        }
        earlier
            .values()
            .filter_map(|link| link.connection)
            .for_each(|connection| self.close_soon(connection));
        let is_named = |to: usize| {
            configuration
                .members
                .nodes
                .iter()
                .any(|node| address_of(node) == address_of(&self.hosts[to].node))
        };
        self.network.contacts.retain(|(from, to), _| *from != id.host || is_named(*to));
        let (number, size) = (configuration.number, configuration.members.nodes.len());
        self.note(id.host, || format!("has configuration {number} with {size} members"));
    }

    pub(super) fn send(&mut self, id: RunId, to: Destination, bytes: &Bytes) {
        let Some(run) = self.run_of(id) else { return };
        match to {
            Destination::Connection(ConnectionId(connection @ FIRST_QUESTION_CONNECTION..)) => {
                self.take_answer(id.host, connection, bytes)
            }
            Destination::Connection(ConnectionId(connection)) => self.carry(id, connection, bytes.clone()),
            Destination::Peer(peer) => self.send_to(id, peer, bytes),
            Destination::AllPeers => {
                let peers: Vec<MemberId> = run.links.keys().copied().collect();
                peers.into_iter().for_each(|peer| self.send_to(id, peer, bytes));
            }
        }
    }

    fn link(&mut self, id: RunId, peer: MemberId) -> Option<&mut Link> {
        self.run_of(id)?.links.get_mut(&peer)
    }

    fn send_to(&mut self, id: RunId, peer: MemberId, bytes: &Bytes) {
        let now = self.now;
        let Some(link) = self.link(id, peer) else { return };
        link.last_send = Some(now);
        match link.connection.or_else(|| self.dial(id, peer)) {
            Some(connection) => self.carry(id, connection, bytes.clone()),
            None => self.report_end(id, peer, false),
        }
    }

    /// Opens a connection, and greets.
    fn dial(&mut self, opener: RunId, peer: MemberId) -> Option<u64> {
        let address = address_of(&self.link(opener, peer)?.node);
        let acceptor = self.reach(opener.host, |node| address_of(node) == address)?;
        self.network.opened += 1;
        let (connection, latency) =
            (self.network.opened, self.rng.between(Duration::from_micros(100), Duration::from_millis(5)));
        self.network.connections.insert(connection, Connection { opener, peer, acceptor, latency });
        self.network.contacts.entry((opener.host, acceptor.host)).or_insert(self.now);
        self.link(opener, peer)?.connection = Some(connection);
        if let Some(greeting) = self.run_of(opener)?.member.greeting() {
            self.carry(opener, connection, greeting);
        }
        Some(connection)
    }

    /// Each process reconnects to the absent peers that have once announced themselves.
    pub(super) fn redial(&mut self) {
        let mut absent = Vec::new();
        for run in self.hosts.iter().filter_map(|host| host.run.as_ref()) {
            let links = run.links.values().filter(|link| link.has_announced && link.connection.is_none());
            absent.extend(links.map(|link| (run.id, link.node.id)));
        }
        for (id, peer) in absent {
            self.dial(id, peer);
        }
    }

    fn carry(&mut self, from: RunId, connection: u64, bytes: Bytes) {
        if let Some(&Connection { opener, latency, .. }) = self.network.connections.get(&connection) {
            self.after(latency, Event::Deliver { connection, is_forward: opener == from, bytes });
        }
    }

    pub(super) fn deliver(&mut self, connection: u64, is_forward: bool, bytes: &Bytes) -> Check {
        let Some(&Connection { opener, peer, acceptor, .. }) = self.network.connections.get(&connection)
        else {
            return Ok(());
        };
        let message = Message::decode_packet_payload(bytes)
            .map_err(|error| Violation::new("WIRE-62", error.to_string()))?;
        let announcement = Announcement::find(&message, bytes);
        let (from, to, direction, address) = if is_forward {
            // The connection comes from an ephemeral port, which says nothing about the port at which its opener listens.
            let port = 40_000 + u16::try_from(connection % 20_000).unwrap_or_default();
            (opener, acceptor, Direction::Inbound, SocketAddrV4::new(self.hosts[opener.host].node.ip, port))
        } else if message.kind().traits().is_answer {
            self.link(opener, peer).into_iter().for_each(|link| link.has_announced |= announcement.is_some());
            (acceptor, opener, Direction::Outbound, address_of(&self.hosts[acceptor.host].node))
        } else {
            // The packet service takes only answers on a connection that it has opened.
            return Ok(());
        };
        self.counts.messages += 1;
        self.note(to.host, || {
            format!("gets {:?} {} from {}", message.kind(), message.header().position(), from.host)
        });
        let origin = Origin { connection: ConnectionId(connection), direction, address };
        self.arrive(to, NodeEvent::Packet(origin, message, announcement.map(Box::new)));
        Ok(())
    }

    /// A process hangs up on a connection that it has accepted.
    pub(super) fn disconnect(&mut self, id: RunId, connection: u64) {
        if self.network.connections.get(&connection).is_some_and(|known| known.acceptor == id) {
            self.close_soon(connection);
        }
    }

    /// Closes a connection after the messages in flight have arrived.
    fn close_soon(&mut self, connection: u64) {
        if let Some(&Connection { latency, .. }) = self.network.connections.get(&connection) {
            self.after(latency, Event::Close(connection));
        }
    }

    pub(super) fn close(&mut self, connection: u64) {
        let Some(Connection { opener, peer, acceptor, .. }) = self.network.connections.remove(&connection)
        else {
            return;
        };
        for end in [opener, acceptor] {
            self.arrive(end, NodeEvent::ConnectionEnded(ConnectionId(connection)));
        }
        if let Some(link) = self.link(opener, peer).filter(|link| link.connection == Some(connection)) {
            link.connection = None;
            let was_alive = link.has_announced;
            self.report_end(opener, peer, was_alive);
        }
    }

    fn report_end(&mut self, id: RunId, peer: MemberId, was_alive: bool) {
        let now = self.now;
        if let Some(link) = self.link(id, peer).filter(|link| was_alive || link.reports_at <= now) {
            link.reports_at = now + MIN_REPORT_INTERVAL;
            self.arrive(id, NodeEvent::Engine(EngineEvent::Closed(peer)));
        }
        self.arrive(id, NodeEvent::Reset(peer));
    }

    /// Ends all connections of a host.
    pub(super) fn cut(&mut self, host: usize) {
        let own = self
            .network
            .connections
            .iter()
            .filter(|(_, known)| [known.opener.host, known.acceptor.host].contains(&host));
        let own: Vec<u64> = own.map(|(connection, _)| *connection).collect();
        own.into_iter().for_each(|connection| self.close(connection));
        self.network.contacts.retain(|(from, to), _| *from != host && *to != host);
    }
}
