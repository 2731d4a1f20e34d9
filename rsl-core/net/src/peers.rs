//! The peers of a replica. They are indexed, so that the work per packet does not grow with the number of
//! peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;

use super::peer::{Peer, PeerKey};
use crate::types::{MemberId, MemberMap, Node};

/// The peers in the order of the configuration. The lookup tables hold indexes into `list`.
#[derive(Debug, Default)]
pub(super) struct Peers {
    list: Vec<Peer>,
    /// Additional address information for each peer, in the same order as `list`.
    hosts: Vec<Host>,
    by_member: MemberMap<usize>,
    by_key: BTreeMap<PeerKey, usize>,
    /// The IP address, packet port and index of each peer. Several peers can have the same address.
    by_address: BTreeSet<(IpAddr, u16, usize)>,
    last_key: u64,
}

/// Additional address information about a peer. The peer's current address is stored in `Peer`.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// All addresses of the peer, whether they are configured in the member list or resolved from its host
    /// name.
    pub(super) addresses: Vec<IpAddr>,
    /// The latest source address, such as a proxy's, that the peer has used although it is not in
    /// `addresses`. The peer was recognized by its certificate.
    pub(super) certified_source: Option<IpAddr>,
    /// Whether the peer has answered at the address in use.
    pub(super) has_answered: bool,
}

impl Deref for Peers {
    type Target = [Peer];

    fn deref(&self) -> &[Peer] {
        &self.list
    }
}

impl Peers {
    /// Replaces the list of peers with `nodes`. A peer whose `Node` is unchanged keeps its state.
    pub(super) fn replace(&mut self, nodes: &[Node]) {
        let old = std::mem::replace(self, Peers { last_key: self.last_key, ..Peers::default() });
        let mut old: BTreeMap<MemberId, (Peer, Host)> =
            old.list.into_iter().zip(old.hosts).map(|(peer, host)| (peer.node.id, (peer, host))).collect();
        for (index, node) in nodes.iter().enumerate() {
            let known = old.remove(&node.id).filter(|(peer, _)| is_same_except_voting(&peer.node, node));
            let (mut peer, host) =
                known.unwrap_or_else(|| (Peer::new(self.new_key(), node.clone()), Host::default()));
            // Update the node even for a known peer. A non-voting member has a marker in its host name, which
            // a promotion removes.
            peer.node = node.clone();
            self.by_member.get_or_insert(peer.node.id, index);
            self.by_key.insert(peer.key, index);
            self.by_address.insert((peer.ip(), peer.port(), index));
            self.list.push(peer);
            self.hosts.push(host);
        }
    }

    const fn new_key(&mut self) -> PeerKey {
        self.last_key += 1;
        PeerKey(self.last_key)
    }

    pub(super) fn index_of(&self, member: MemberId) -> Option<usize> {
        self.by_member.get(&member).copied()
    }

    /// Mutable access to the peer at index `index`. Only [`resolve`](Self::resolve) may change its key or
    /// address.
    pub(super) fn get_mut(&mut self, index: usize) -> &mut Peer {
        &mut self.list[index]
    }

    pub(super) fn host_mut(&mut self, index: usize) -> &mut Host {
        &mut self.hosts[index]
    }

    /// Returns the peer that a packet's `owner` key refers to, or `None` if that `Peer` was removed or
    /// replaced.
    pub(super) fn owner(&mut self, key: Option<PeerKey>) -> Option<&mut Peer> {
        let index = *self.by_key.get(&key?)?;
        Some(self.get_mut(index))
    }

    /// The index of a peer that has this IP address, or connects from it.
    pub(super) fn with_ip(&self, ip: IpAddr) -> Option<usize> {
        let in_use = self.by_address.range((ip, 0, 0)..=(ip, u16::MAX, usize::MAX)).next();
        let has_ip = |host: &Host| host.addresses.contains(&ip) || host.certified_source == Some(ip);
        in_use.map(|(_, _, index)| *index).or_else(|| self.hosts.iter().position(has_ip))
    }

    /// The indexes of the peers whose packets go to this address.
    pub(super) fn with_address(&self, address: SocketAddr) -> impl Iterator<Item = usize> {
        let ip = address.ip();
        let port = address.port();
        self.by_address.range((ip, port, 0)..=(ip, port, usize::MAX)).map(|(_, _, index)| *index)
    }

    /// Sets the resolved address of the peer at index `index`, and returns whether it has changed. See
    /// [`Peer::resolved`].
    pub(super) fn resolve(&mut self, index: usize, address: SocketAddr, learn_port: u16) -> bool {
        let key = self.new_key();
        let peer = &mut self.list[index];
        self.by_key.remove(&peer.key);
        self.by_address.remove(&(peer.ip(), peer.port(), index));
        let changed = peer.resolved(key, address, learn_port);
        self.by_key.insert(peer.key, index);
        self.by_address.insert((peer.ip(), peer.port(), index));
        if changed {
            self.hosts[index].has_answered = false;
        }
        changed
    }
}

/// Compares two nodes as if both were voting members.
fn is_same_except_voting(one: &Node, other: &Node) -> bool {
    one.voting(true) == other.voting(true)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_indexes_follow_a_new_address() {
        let [old, new] = [1, 2].map(|last| SocketAddr::new(Ipv4Addr::new(10, 0, 0, last).into(), 7));
        let mut peers = Peers::default();
        peers.replace(&[1, 2].map(|number| {
            let (id, ip, host_name) = (MemberId::from_number(number), Ipv4Addr::new(10, 0, 0, 1), "".into());
            Node { id, ip, rsl_port: 7, learn_port: 0, app_port: 0, host_name }
        }));
        let at = |peers: &Peers, address| peers.with_address(address).collect::<Vec<_>>();
        assert_eq!((at(&peers, old), peers.with_ip(new.ip())), (vec![0, 1], None));
        assert!(peers.resolve(0, new, 8) && !peers.resolve(1, old, 8));
        assert_eq!((at(&peers, old), at(&peers, new), peers.with_ip(new.ip())), (vec![1], vec![0], Some(0)));
        let owners = [1, 2, 3, 4].map(|key| peers.owner(Some(PeerKey(key))).is_some());
        assert_eq!(owners, [false, true, true, false]);
    }
}
