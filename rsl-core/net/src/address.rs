//! IPv6 support. The wire format, the engine and the public types know only IPv4 addresses. So inside the
//! process, each IPv6 address is represented by a *stand-in*: an IPv4 address from 0.0.0.0/8, which no host
//! uses. The socket code translates between them. A stand-in is never sent or stored.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};

use parking_lot::Mutex;

/// The maximum number of remembered IPv6 addresses that come only from connections, not from a host name or a
/// setting.
const MAX_CALLERS: usize = 4096;
/// The number of IPv4 placeholders that are available for IPv6 addresses: all of 0.0.0.0/8 except 0.0.0.0.
const STAND_INS: u32 = (1 << 24) - 1;

/// The mapping between IPv6 addresses and their IPv4 placeholders. It is process-wide, because functions that
/// belong to no replica, such as `default_resolve`, also return addresses.
static TABLE: Mutex<Table> = Mutex::new(Table::new());

#[derive(Debug)]
struct Table {
    stand_ins: BTreeMap<Ipv6Addr, Ipv4Addr>,
    addresses: BTreeMap<Ipv4Addr, Ipv6Addr>,
    /// The IPv6 addresses that are in the table only because a connection to this process used them, oldest
    /// first.
    callers: VecDeque<Ipv6Addr>,
    /// The stand-in that was assigned last, as a number.
    last: u32,
}

impl Table {
    const fn new() -> Table {
        Table { stand_ins: BTreeMap::new(), addresses: BTreeMap::new(), callers: VecDeque::new(), last: 0 }
    }

    /// Returns the stand-in of `address`, and assigns one if it has none. `is_caller` says that the address
    /// comes from a connection.
    fn stand_in(&mut self, address: Ipv6Addr, is_caller: bool) -> Ipv4Addr {
        // An address from a host name or a setting is never evicted.
        if !is_caller {
            self.callers.retain(|caller| *caller != address);
        }
        if let Some(known) = self.stand_ins.get(&address) {
            return *known;
        }
        if is_caller {
            self.callers.push_back(address);
        }
        if self.callers.len() > MAX_CALLERS
            && let Some(oldest) = self.callers.pop_front().and_then(|oldest| self.stand_ins.remove(&oldest))
        {
            self.addresses.remove(&oldest);
        }
        // Take the next free number from 1 to `STAND_INS`, and wrap around at the end.
        let stand_in = loop {
            self.last = self.last % STAND_INS + 1;
            if !self.addresses.contains_key(&self.last.into()) {
                break self.last.into();
            }
        };
        self.stand_ins.insert(address, stand_in);
        self.addresses.insert(stand_in, address);
        stand_in
    }
}

fn to_ipv4(ip: IpAddr, is_caller: bool) -> Ipv4Addr {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip,
        IpAddr::V6(ip) => TABLE.lock().stand_in(ip, is_caller),
    }
}

/// Returns an IPv4 address unchanged. Maps an IPv6 address to the IPv4 placeholder that represents it inside
/// this process.
#[must_use]
pub fn stand_in(ip: IpAddr) -> Ipv4Addr {
    let is_caller = false;
    to_ipv4(ip, is_caller)
}

/// Converts the local or remote address of a socket to IPv4. An IPv6 address is mapped to an IPv4
/// placeholder, as in [`stand_in`]. Any host can connect, so the oldest of these mappings are evicted to
/// limit their number.
pub(crate) fn of_socket(address: SocketAddr) -> SocketAddrV4 {
    let is_caller = true;
    SocketAddrV4::new(to_ipv4(address.ip(), is_caller), address.port())
}

/// Maps an IPv4 placeholder back to the IPv6 address that it represents. Any other address is returned
/// unchanged.
#[must_use]
pub fn real_ip(ip: Ipv4Addr) -> IpAddr {
    let may_be_stand_in = ip.octets()[0] == 0;
    if may_be_stand_in && let Some(&address) = TABLE.lock().addresses.get(&ip) {
        return IpAddr::V6(address);
    }
    IpAddr::V4(ip)
}

/// Like [`real_ip`], with a port.
#[must_use]
pub fn real(address: SocketAddrV4) -> SocketAddr {
    SocketAddr::new(real_ip(*address.ip()), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_comes_back_from_its_stand_in() {
        for text in ["10.0.0.1", "0.0.0.0", "::", "::1", "fd00::7"] {
            let ip: IpAddr = text.parse().unwrap();
            assert_eq!(real_ip(stand_in(ip)), ip);
        }
        assert_eq!(stand_in("::ffff:10.0.0.1".parse().unwrap()), Ipv4Addr::new(10, 0, 0, 1));
    }

    #[test]
    fn callers_are_forgotten_and_members_are_not() {
        let (mut table, member) = (Table::new(), Ipv6Addr::LOCALHOST);
        let first = table.stand_in(member, true);
        assert_eq!(table.stand_in(member, false), first);
        table.last = STAND_INS - 10;
        for number in 2..3 * MAX_CALLERS as u128 {
            let other = table.stand_in(number.into(), true);
            assert!(other != first && other.octets()[0] == 0 && !other.is_unspecified());
        }
        assert_eq!((table.addresses[&first], table.addresses.len()), (member, MAX_CALLERS + 1));
    }
}
