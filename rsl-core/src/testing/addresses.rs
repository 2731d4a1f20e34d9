//! Addresses on loopback for the members of a test set.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};

use crate::runtime::random;

/// The addresses of a test set's members. Each member has one address and uses two ports.
#[derive(Debug)]
pub(super) struct Addresses {
    pub(super) members: Vec<SocketAddrV4>,
    /// A listener on the port just below the members' ports, which marks their range as taken. Other test
    /// sets therefore do not use the ports of a stopped member.
    _claim: TcpListener,
}

/// The range in which test sets look for free ports. By default, no operating system assigns these ports to
/// outgoing connections.
const PORTS: std::ops::Range<u16> = 10_000..30_000;
/// The number of ports that one test set reserves, which is enough for the largest set.
const BLOCK: u16 = 512;

impl Addresses {
    /// Finds free ports, preferably on a random loopback address, which keeps the set apart from other
    /// programs. macOS has only 127.0.0.1.
    pub(super) fn find(count: u8) -> Addresses {
        let [a, b, c, ..] = random().to_le_bytes();
        [Ipv4Addr::new(127, a | 0x40, b, c | 1), Ipv4Addr::LOCALHOST]
            .into_iter()
            .find_map(|ip| Addresses::at(ip, count))
            .expect("free ports on loopback")
    }

    pub(super) fn at(ip: Ipv4Addr, count: u8) -> Option<Addresses> {
        PORTS.step_by(BLOCK.into()).find_map(|first| {
            let claim = TcpListener::bind((ip, first)).ok()?;
            let ports = first + 1..=first + 2 * u16::from(count);
            if ports.clone().any(|port| TcpListener::bind((ip, port)).is_err()) {
                return None;
            }
            let members = ports.step_by(2).map(|port| SocketAddrV4::new(ip, port)).collect();
            Some(Addresses { members, _claim: claim })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_at_one_address_share_no_port() {
        let ip = *Addresses::find(1).members[0].ip();
        let [one, other] = [254, 3].map(|count| Addresses::at(ip, count).unwrap());
        assert!(one.members[253].port() + 1 < other.members[0].port() - 1, "{one:?} {other:?}");
    }
}
