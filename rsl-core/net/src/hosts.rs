//! Handles hosts with several addresses, and members whose source address differs from the address at which
//! they are reached.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::service::PacketService;
use crate::engine::Destination;
use crate::types::{Instant, MemberId};

/// How long to wait for one address to respond before trying the next address, as in RFC 8305.
pub const HEAD_START: Duration = Duration::from_millis(250);

/// Calls `attempt` for each address until a call succeeds. The first round has a short time limit, so that a
/// silent address delays the others little. The second round uses `timeout`. If all calls fail, returns the
/// error of the first address. Returns `None` if there are no addresses.
pub fn try_each<T, E>(
    addresses: &[SocketAddr],
    timeout: Duration,
    mut attempt: impl FnMut(SocketAddr, Duration) -> Result<T, E>,
) -> Option<Result<T, E>> {
    if addresses.len() > 1
        && timeout > HEAD_START
        && let Some(found) = addresses.iter().find_map(|address| attempt(*address, HEAD_START).ok())
    {
        return Some(Ok(found));
    }
    let (first, others) = addresses.split_first()?;
    let first_error = match attempt(*first, timeout) {
        Ok(found) => return Some(Ok(found)),
        Err(error) => error,
    };
    let found = others.iter().find_map(|address| attempt(*address, timeout).ok());
    Some(found.ok_or(first_error))
}

impl PacketService {
    /// Sets all addresses of a peer. Its messages are accepted from any of them.
    ///
    /// If the peer is disconnected and its host name has several addresses, this also starts connecting.
    /// After each failure the resolver switches to the next address, so a working address is found before an
    /// election needs it. Transfers use only the working address, because the other addresses may be stale
    /// and belong to another set.
    pub fn set_addresses(&mut self, now: Instant, member: MemberId, addresses: Vec<IpAddr>) {
        let Some(index) = self.peers.index_of(member) else { return };
        let peer = &self.peers[index];
        let is_known_by_name = peer.node.ip.is_unspecified();
        let has_several = is_known_by_name && addresses.len() > 1;
        let is_idle = !peer.connected && peer.outstanding == 0;
        let should_connect = has_several && is_idle;
        if should_connect && let Some(greeting) = &self.greeting {
            let message = greeting.message.clone();
            // This cannot fail, because the same greeting was encoded successfully before.
            let _ = self.send(now, Destination::Peer(member), &message);
        }
        self.peers.host_mut(index).addresses = addresses;
    }

    /// Returns whether the peer has replied from its current address since the last call.
    pub fn take_answered(&mut self, member: MemberId) -> bool {
        let Some(index) = self.peers.index_of(member) else { return false };
        std::mem::take(&mut self.peers.host_mut(index).has_answered)
    }

    /// Sets whether a peer with an accepted certificate is recognized as a member regardless of its source
    /// address.
    pub const fn set_known_by_certificate(&mut self, yes: bool) {
        self.reception.set_known_by_certificate(yes);
    }

    /// Advertises `ip` to peers instead of the configured address, until the next
    /// [`announce`](Self::announce). If this replica is behind NAT, a new member that it invites into the set
    /// needs `ip` to reach this replica's learn port.
    pub const fn announce_address(&mut self, ip: Ipv4Addr) {
        if let Some(greeting) = &mut self.greeting {
            greeting.announcement.ip = ip;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_address_gets_the_whole_time_only_after_the_others_were_tried() {
        let addresses = [1, 2, 3].map(|port| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
        let long = Duration::from_secs(5);
        let attempts = |addresses: &[SocketAddr], works: (u16, Duration)| {
            let mut made = Vec::new();
            let result = try_each(addresses, long, |address, limit| {
                made.push((address.port(), limit == long));
                if address.port() == works.0 && limit >= works.1 {
                    Ok(address.port())
                } else {
                    Err(address.port())
                }
            });
            (result, made)
        };
        let short = vec![(1, false), (2, false), (3, false)];
        assert_eq!(attempts(&addresses, (3, HEAD_START)), (Some(Ok(3)), short.clone()));
        assert_eq!(
            attempts(&addresses, (2, long)),
            (Some(Ok(2)), [short, vec![(1, true), (2, true)]].concat())
        );
        assert_eq!(attempts(&addresses, (9, long)).0, Some(Err(1)));
        assert_eq!(attempts(&addresses[..1], (9, long)), (Some(Err(1)), vec![(1, true)]));
    }
}
