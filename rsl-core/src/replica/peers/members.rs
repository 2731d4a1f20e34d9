//! The voting configuration as the loop knows it, with the addresses in use.

use std::sync::Arc;

use super::address_check::AddressCheck;
use super::resolver::Resolver;
use crate::net::PacketService;
use crate::types::{Configuration, Instant, MemberId, Node};

#[derive(Debug)]
pub(crate) struct Members {
    own: Node,
    /// The one that the engine reported last.
    configuration: Configuration,
    resolver: Arc<Resolver>,
    address_check: AddressCheck,
}

impl Members {
    pub(crate) fn new(own: Node, configuration: Configuration, resolver: Arc<Resolver>) -> Members {
        Members { own, configuration, resolver, address_check: AddressCheck::default() }
    }

    /// The number of members beside this replica.
    pub(crate) fn others(&self) -> usize {
        self.configuration.members.nodes.len().saturating_sub(1)
    }

    /// A member as the application sees it: this replica as it was started, a peer as it was resolved [API-104].
    pub(crate) fn node(&self, member: MemberId) -> Option<Node> {
        let configured = self.configuration.members.get(member)?;
        Some(if member == self.own.id { self.own.clone() } else { self.resolver.node(configured) })
    }

    /// Gives the network its peers, and has them resolved. With `holds_back`, the callback thread makes the first look-ups.
    pub(crate) fn enter(&mut self, configuration: Configuration, net: &mut PacketService, holds_back: bool) {
        let peers: Vec<Node> =
            configuration.members.nodes.iter().filter(|node| node.id != self.own.id).cloned().collect();
        tracing::info!(number = configuration.number, peers = peers.len(), "configuration");
        net.set_peers(configuration.number, &peers);
        if holds_back {
            self.resolver.hold_back();
        }
        self.resolver.set_peers(&peers);
        self.configuration = configuration;
    }

    /// Has a peer resolved again that does not answer.
    pub(crate) fn unreachable(&self, member: MemberId, net: &PacketService) {
        net.node(member).into_iter().for_each(|node| self.resolver.want(node.clone()));
    }

    /// Reports members that connect from another address than the configured one, and has their names resolved.
    pub(crate) fn check_addresses(&mut self, now: Instant, net: &mut PacketService) {
        self.address_check.heard(now, &self.configuration, net.take_elsewhere(), &self.resolver);
        self.address_check.check_self(now, &self.configuration, &self.own, net.lacks_inbound_peers());
    }
}
