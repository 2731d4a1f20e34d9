//! The loop's copy of the current configuration, with the resolved address of each member.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::address_check::AddressCheck;
use super::resolver::Resolver;
use crate::net::{NetEvent, PacketService};
use crate::replica::shared::{Located, Shared};
use crate::types::{Configuration, Instant, MemberId, Node};

#[derive(Debug)]
pub(crate) struct Members {
    own: Node,
    /// Whether the replica announces its IP address, because peers cannot see that address on its
    /// connections. This applies only to a replica that is configured by host name alone.
    announces_address: bool,
    /// Whether such a replica binds outgoing connections to its address, although it listens on all
    /// addresses.
    chooses_source: bool,
    /// The address to announce, once it is resolved.
    announced_ip: Option<Ipv4Addr>,
    /// The configuration that the engine reported last.
    configuration: Configuration,
    resolver: Arc<Resolver>,
    address_check: AddressCheck,
}

impl Members {
    pub(crate) fn new(shared: &Shared, configuration: Configuration, resolver: Arc<Resolver>) -> Members {
        let own = shared.node.clone();
        let config = &shared.config;
        let has_only_name = own.ip.is_unspecified() && !own.host().is_empty();
        Members {
            announces_address: has_only_name && config.known_by_certificate,
            // To choose a source address, the replica must resolve its own host name. Do not choose one for a
            // ported service, which does not expect that call of `ResolveNode`.
            chooses_source: has_only_name
                && config.local_ip(&own).is_unspecified()
                && !config.legacy_main_thread,
            own,
            announced_ip: None,
            configuration,
            resolver,
            address_check: AddressCheck::default(),
        }
    }

    /// See [`Resolver::inherit`].
    pub(crate) fn inherited(&self, configuration: &Configuration) -> Vec<Located> {
        self.resolver.inherit(&configuration.members.nodes)
    }

    /// The number of members other than this replica.
    pub(crate) fn others(&self) -> usize {
        self.configuration.members.nodes.len().saturating_sub(1)
    }

    /// Returns the `Node` that the application sees for `member`. A peer has its resolved address, and this
    /// replica has the address that it was started with [API-104].
    pub(crate) fn node(&self, member: MemberId) -> Option<Node> {
        let configured = self.configuration.members.get(member)?;
        Some(if member == self.own.id { self.own.clone() } else { self.resolver.node(configured) })
    }

    /// Switches to a new configuration, and passes its peers to the network and the resolver. If
    /// `resolves_in_callbacks` is set, the callback thread makes the first look-ups instead of the resolver
    /// thread.
    pub(crate) fn enter(
        &mut self,
        configuration: Configuration,
        net: &mut PacketService,
        resolves_in_callbacks: bool,
    ) {
        let peers: Vec<Node> =
            configuration.members.nodes.iter().filter(|node| node.id != self.own.id).cloned().collect();
        tracing::info!(number = configuration.number, peers = peers.len(), "configuration");
        net.set_peers(configuration.number, &peers);
        if resolves_in_callbacks {
            self.resolver.pause();
        }
        self.resolver.set_peers(&peers);
        // Both of these need the address of this replica's own name.
        if self.announces_address || self.chooses_source {
            self.resolver.recheck(self.own.clone());
        }
        self.configuration = configuration;
    }

    /// Passes the resolved addresses of `node` to the network layer. Returns false if `node` is this replica
    /// itself.
    pub(crate) fn resolved(
        &mut self,
        now: Instant,
        Located { node, ip }: &Located,
        net: &mut PacketService,
        events: &mut Vec<NetEvent>,
    ) -> bool {
        if node.id == self.own.id {
            // An announcement has no room for an IPv6 address.
            self.announced_ip = match ip {
                IpAddr::V4(ip) if self.announces_address => Some(*ip),
                IpAddr::V4(_) | IpAddr::V6(_) => None,
            };
            if self.chooses_source {
                net.set_own_addresses(now, self.resolver.addresses(node.id), events);
            }
            return false;
        }
        net.set_address(node.id, SocketAddr::new(*ip, node.rsl_port), node.effective_learn_port());
        net.set_addresses(now, node.id, self.resolver.addresses(node.id));
        true
    }

    /// Asks the resolver to look up an unreachable peer again.
    pub(crate) fn unreachable(&self, member: MemberId, net: &mut PacketService) {
        let Some(node) = net.node(member).cloned() else { return };
        // An address that has worked stays in use. Otherwise the resolver tries the peer's next address.
        let has_address_worked = net.take_answered(member);
        if has_address_worked { self.resolver.recheck(node) } else { self.resolver.report_unreachable(node) }
    }

    /// Logs the members that connect from an unexpected address, and asks the resolver to look up their host
    /// names.
    pub(crate) fn check_addresses(&mut self, now: Instant, net: &mut PacketService) {
        if let Some(ip) = self.announced_ip {
            net.announce_address(ip);
        }
        let elsewhere = net.take_elsewhere();
        if !elsewhere.is_empty() {
            self.address_check.check_peers(now, &self.configuration, elsewhere, &self.resolver);
        }
        self.address_check.check_self(now, &self.configuration, &self.own, net.lacks_inbound_peers());
    }
}
