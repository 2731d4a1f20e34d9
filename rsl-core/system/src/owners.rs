//! Finds out which user owns a TCP socket of this machine. Only Linux tells that, through `sock_diag(7)`.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};

/// Who has a socket open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The user with this id.
    User(u32),
    /// Its process has closed it, so the system no longer knows the user.
    Closed,
}

/// The id of the user who owns the new sockets of this process. Windows has no such ids, and gives 0.
#[must_use]
pub fn own_user() -> u32 {
    #[cfg(unix)]
    return rustix::process::geteuid().as_raw();
    #[cfg(not(unix))]
    0
}

/// Checks that this process can tell its own user from the others, among the callers of a port at `ip`.
///
/// # Errors
/// The reason why it cannot.
pub fn check_support(ip: IpAddr) -> Result<(), String> {
    let ask = || {
        let listener = TcpListener::bind((ip, 0))?;
        of_socket(listener.local_addr()?, None)
    };
    match ask() {
        Ok(Some(Owner::User(user))) if stands_for_unmapped_users(user) => {
            Err(format!("its user namespace shows unknown users as {user}, which is its own id"))
        }
        Ok(Some(_)) => Ok(()),
        Ok(None) => Err("the system does not tell who owns a socket".to_owned()),
        Err(error) => Err(format!("the system does not tell who owns a socket ({error})")),
    }
}

/// Linux shows every user that a user namespace does not map as one *overflow* user, usually `nobody`.
fn stands_for_unmapped_users(user: u32) -> bool {
    const USUAL_OVERFLOW_USER: u32 = 65534;
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let overflow_user = read("/proc/sys/kernel/overflowuid").trim().parse().unwrap_or(USUAL_OVERFLOW_USER);
    // A line of the map ends with the number of its users.
    let count = |line: &str| line.split_whitespace().last()?.parse::<u64>().ok();
    user == overflow_user
        && read("/proc/self/uid_map").lines().filter_map(count).sum::<u64>() < u32::MAX.into()
}

/// The owner of the socket at `address` that is connected to `peer`, or without one, that listens there.
/// `None` if there is no such socket.
///
/// # Errors
/// `Unsupported` on other systems, or if this process may not ask.
pub fn of_socket(address: SocketAddr, peer: Option<SocketAddr>) -> io::Result<Option<Owner>> {
    #[cfg(target_os = "linux")]
    return linux::ask(address, peer);
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (address, peer);
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

    use super::{IpAddr, Owner, SocketAddr, io};

    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const NLMSG_ERROR: u16 = 2;
    const IPPROTO_TCP: u8 = 6;
    const TCP_LISTEN: u8 = 10;
    /// A `nlmsghdr` and an `inet_diag_req_v2`.
    const REQUEST_LEN: u32 = 72;
    /// Offsets in the answer, which is a `nlmsghdr` and then an error number or an `inet_diag_msg`.
    const TYPE: usize = 4;
    const ERROR: usize = 16;
    const STATE: usize = 17;
    const UID: usize = 80;
    const INODE: usize = 84;

    pub(super) fn ask(address: SocketAddr, peer: Option<SocketAddr>) -> io::Result<Option<Owner>> {
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        )?;
        let nobody = SocketAddr::new(address.ip(), 0);
        rustix::net::send(&socket, &request(address, peer.unwrap_or(nobody)), SendFlags::empty())?;
        // The kernel has answered before `send` returns.
        let mut answer = [0; INODE + 4];
        let (length, _) = rustix::net::recv(&socket, &mut answer, RecvFlags::DONTWAIT)?;
        let word = |at: usize| [answer[at], answer[at + 1], answer[at + 2], answer[at + 3]];
        if answer[TYPE..TYPE + 2] == NLMSG_ERROR.to_ne_bytes() {
            let error = io::Error::from_raw_os_error(-i32::from_ne_bytes(word(ERROR)));
            return if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) };
        }
        if length < answer.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // If no connection matches, the kernel answers with a listener at that address.
        if (answer[STATE] == TCP_LISTEN) != peer.is_none() {
            return Ok(None);
        }
        // A closed socket can be reported as root's.
        Ok(Some(if word(INODE) == [0; 4] {
            Owner::Closed
        } else {
            Owner::User(u32::from_ne_bytes(word(UID)))
        }))
    }

    fn request(address: SocketAddr, peer: SocketAddr) -> Vec<u8> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let octets = |address: SocketAddr| match address.ip() {
            IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
            IpAddr::V6(ip) => ip.octets(),
        };
        let (any_state, any_interface, any_cookie) = ([0xff; 4], [0; 4], [0xff; 8]);
        [
            &REQUEST_LEN.to_ne_bytes()[..],
            &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
            &NLM_F_REQUEST.to_ne_bytes(),
            &[0; 8],
            &[family.as_raw().to_le_bytes()[0], IPPROTO_TCP, 0, 0],
            &any_state,
            &address.port().to_be_bytes(),
            &peer.port().to_be_bytes(),
            &octets(address),
            &octets(peer),
            &any_interface,
            &any_cookie,
        ]
        .concat()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn a_socket_has_its_owner_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, caller) = listener.accept().unwrap();
        assert_eq!(of_socket(server, None).unwrap(), Some(Owner::User(own_user())));
        assert_eq!(of_socket(caller, Some(server)).unwrap(), Some(Owner::User(own_user())));
        assert_eq!(of_socket(server, Some(server)).unwrap(), None, "a listener is no connection");
        assert_eq!(of_socket(caller, None).unwrap(), None, "a connection is no listener");
        drop(client);
        assert_eq!(of_socket(caller, Some(server)).unwrap(), Some(Owner::Closed));
    }
}
