//! Who listens where. A replica reaches whichever machine has the address that its configuration names.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rsl_core_protocol::types::Node;

/// The address of a member's protocol port.
pub(crate) const fn protocol_address(node: &Node) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(node.ip), node.rsl_port)
}

pub(crate) const fn learn_address(node: &Node) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(node.ip), node.effective_learn_port())
}

#[derive(Debug)]
struct Entry {
    /// The id and the address with which the machine starts its replica.
    member: Node,
    /// 0 for the first set, and 1 for a second one.
    set: usize,
    is_listening: bool,
}

/// The id and the address of each machine, by its number.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    entries: Vec<Entry>,
    /// The two sets can reach each other. Until then each has a network of its own, so both may use the same
    /// address.
    pub(crate) is_joined: bool,
}

impl Addresses {
    pub(crate) fn add(&mut self, member: Node, set: usize) {
        self.entries.push(Entry { member, set, is_listening: false });
    }

    pub(crate) fn of(&self, node: usize) -> &Node {
        &self.entries[node].member
    }

    pub(crate) fn set_ip(&mut self, node: usize, ip: Ipv4Addr) {
        self.entries[node].member.ip = ip;
    }

    pub(crate) fn set_of(&self, node: usize) -> usize {
        self.entries[node].set
    }

    pub(crate) fn set_listening(&mut self, node: usize, is_listening: bool) {
        self.entries[node].is_listening = is_listening;
    }

    /// The machine that `from` reaches at an address of either port. Of two with that address, it is the one
    /// that runs.
    pub(crate) fn find(&self, from: usize, address: SocketAddr) -> Option<usize> {
        let has_address = |node: &usize| {
            let Entry { member, set, .. } = &self.entries[*node];
            (protocol_address(member) == address || learn_address(member) == address)
                && (self.is_joined || *set == self.set_of(from))
        };
        (0..self.entries.len()).filter(has_address).min_by_key(|node| !self.entries[*node].is_listening)
    }

    /// The machine that `from` reaches when it connects to this member.
    pub(crate) fn find_member(&self, from: usize, member: &Node) -> Option<usize> {
        self.find(from, protocol_address(member))
    }

    /// Whether a process listens at the address of this machine, so that no other can start there.
    pub(crate) fn is_taken(&self, node: usize) -> bool {
        self.find_member(node, self.of(node)).is_some_and(|found| self.entries[found].is_listening)
    }

    /// The one of `peers` that the machine `from` expects at the address of the machine `node`.
    pub(crate) fn peer_at<'a>(&self, from: usize, peers: &'a [Node], node: usize) -> Option<&'a Node> {
        let is_reachable = self.is_joined || self.set_of(from) == self.set_of(node);
        peers.iter().find(|peer| is_reachable && protocol_address(peer) == protocol_address(self.of(node)))
    }
}
