//! The peers of a replica, indexed so that the work for one packet does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Deref;

use super::peer::{Peer, PeerKey};
use crate::types::MemberId;

/// The peers in the order of the configuration. The indexes contain places in that order.
#[derive(Debug, Default)]
pub(super) struct Peers {
    list: Vec<Peer>,
    by_member: BTreeMap<MemberId, usize>,
    by_key: BTreeMap<PeerKey, usize>,
    by_address: BTreeSet<(Ipv4Addr, u16, usize)>,
}

impl Deref for Peers {
    type Target = [Peer];

    fn deref(&self) -> &[Peer] {
        &self.list
    }
}

impl Peers {
    pub(super) fn push(&mut self, peer: Peer) {
        let place = self.list.len();
        self.by_member.entry(peer.node.id).or_insert(place);
        self.by_key.insert(peer.key, place);
        self.by_address.insert((peer.ip(), peer.port(), place));
        self.list.push(peer);
    }

    pub(super) fn into_map(self) -> BTreeMap<MemberId, Peer> {
        self.list.into_iter().map(|peer| (peer.node.id, peer)).collect()
    }

    pub(super) fn place(&self, member: MemberId) -> Option<usize> {
        self.by_member.get(&member).copied()
    }

    /// A peer to change. Only [`resolve`](Self::resolve) may change its key or address.
    pub(super) fn at(&mut self, place: usize) -> &mut Peer {
        &mut self.list[place]
    }

    pub(super) fn member(&mut self, member: MemberId) -> Option<&mut Peer> {
        self.place(member).map(|place| self.at(place))
    }

    /// The peer that counts a packet as outstanding, if its record still exists.
    pub(super) fn owner(&mut self, key: Option<PeerKey>) -> Option<&mut Peer> {
        let place = *self.by_key.get(&key?)?;
        Some(self.at(place))
    }

    /// The place of a peer with this IP address.
    pub(super) fn with_ip(&self, ip: Ipv4Addr) -> Option<usize> {
        self.by_address.range((ip, 0, 0)..=(ip, u16::MAX, usize::MAX)).next().map(|(_, _, place)| *place)
    }

    /// The places of the peers whose packets go to this address.
    pub(super) fn with_address(&self, address: SocketAddrV4) -> impl Iterator<Item = usize> {
        let (ip, port) = (*address.ip(), address.port());
        self.by_address.range((ip, port, 0)..=(ip, port, usize::MAX)).map(|(_, _, place)| *place)
    }

    /// Like [`Peer::resolved`].
    pub(super) fn resolve(
        &mut self,
        place: usize,
        key: PeerKey,
        address: SocketAddrV4,
        learn_port: u16,
    ) -> bool {
        let peer = &mut self.list[place];
        self.by_key.remove(&peer.key);
        self.by_address.remove(&(peer.ip(), peer.port(), place));
        let changed = peer.resolved(key, address, learn_port);
        self.by_key.insert(peer.key, place);
        self.by_address.insert((peer.ip(), peer.port(), place));
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Node;

    #[test]
    fn the_indexes_follow_a_new_address() {
        let [old, new] = [1, 2].map(|last| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, last), 7));
        let mut peers = Peers::default();
        for number in [1, 2] {
            let (id, ip, host_name) = (MemberId::from_number(number), *old.ip(), "".into());
            let node = Node { id, ip, rsl_port: 7, learn_port: 0, app_port: 0, host_name };
            peers.push(Peer::new(PeerKey(number), node));
        }
        let at = |peers: &Peers, address| peers.with_address(address).collect::<Vec<_>>();
        assert_eq!((at(&peers, old), peers.with_ip(*new.ip())), (vec![0, 1], None));
        assert!(peers.resolve(0, PeerKey(3), new, 8) && !peers.resolve(1, PeerKey(4), old, 8));
        assert_eq!((at(&peers, old), at(&peers, new), peers.with_ip(*new.ip())), (vec![1], vec![0], Some(0)));
        let owners = [1, 2, 3, 4].map(|key| peers.owner(Some(PeerKey(key))).is_some());
        assert_eq!(owners, [false, true, true, false]);
    }
}
