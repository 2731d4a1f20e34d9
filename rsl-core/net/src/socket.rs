//! Creates listening sockets and outbound packet sockets, and sets their options. Binding a listening socket
//! is retried if it fails.

use std::io::{self, IoSlice, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use crate::limits;
use crate::types::{Instant, LogLimit};

/// The listen backlog of both servers [WIRE-6].
const BACKLOG: i32 = 1024;
/// How often the stop flag is checked during the pause between two attempts to bind a port.
const PAUSE_SLICE: Duration = Duration::from_millis(50);

/// The default stall timeout. A connection is closed if the peer sends no TCP acknowledgement for this long.
pub(super) const STALL: Duration = Duration::from_secs(5);

/// This flag prevents SIGPIPE, which would end a C or C++ program. Rust's `write_vectored` does not set it.
#[cfg(unix)]
const NO_SIGNAL: i32 = libc::MSG_NOSIGNAL;
#[cfg(not(unix))]
const NO_SIGNAL: i32 = 0;

/// A socket whose writes return an error if the peer is gone, and never raise a signal.
pub(super) struct Quiet<T>(pub(super) T);

impl Read for Quiet<&mut mio::net::TcpStream> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Quiet<&mut mio::net::TcpStream> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let socket = &*self.0;
        socket.try_io(|| SockRef::from(socket).send_vectored_with_flags(slices, NO_SIGNAL))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Quiet<&TcpStream> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_in_time(&SockRef::from(self.0), buffer)
    }
}

impl Write for Quiet<&TcpStream> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        write_in_time(&SockRef::from(self.0), slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads from a blocking socket. See [`retry_interrupted`].
pub(super) fn read_in_time(mut socket: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
    retry_interrupted(socket, (Socket::read_timeout, Socket::set_read_timeout), move || socket.read(buffer))
}

/// Writes to a blocking socket, and raises no signal. See [`retry_interrupted`].
pub(super) fn write_in_time(socket: &Socket, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    retry_interrupted(socket, (Socket::write_timeout, Socket::set_write_timeout), || {
        socket.send_vectored_with_flags(slices, NO_SIGNAL)
    })
}

/// The functions that get and set one timeout of a socket.
type Timeout = (fn(&Socket) -> io::Result<Option<Duration>>, fn(&Socket, Option<Duration>) -> io::Result<()>);

/// Repeats `call` when a signal interrupts it, but only for the rest of the socket's timeout. A plain retry
/// would restart the timeout, which would then never expire while a profiler signals the thread.
fn retry_interrupted(
    socket: &Socket,
    (get, set): Timeout,
    mut call: impl FnMut() -> io::Result<usize>,
) -> io::Result<usize> {
    let is_interrupted = |result: &io::Result<usize>| {
        result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
    };
    let begun = std::time::Instant::now();
    let mut result = call();
    if !is_interrupted(&result) {
        return result;
    }
    let timeout = get(socket)?;
    while is_interrupted(&result) {
        result = match timeout.map(|timeout| timeout.saturating_sub(begun.elapsed())) {
            // Report a timeout if almost no time is left, because a socket timeout of zero would mean no time
            // limit.
            Some(remaining) if remaining < Duration::from_millis(1) => Err(io::ErrorKind::WouldBlock.into()),
            remaining => set(socket, remaining).and_then(|()| call()),
        };
    }
    // Restore the socket's full timeout.
    set(socket, timeout)?;
    result
}

/// How many times, and at what interval, a server tries to bind its port before its start fails [WIRE-6].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindRetry {
    /// The total number of attempts. At least one is made.
    pub attempts: u32,
    /// The pause between two attempts.
    pub pause: Duration,
}

impl BindRetry {
    /// The packet service tries to bind its port 60 times, 5 s apart.
    pub const PACKETS: BindRetry = BindRetry { attempts: 60, pause: Duration::from_secs(5) };
    /// The learn server tries to bind its port 120 times, 1 s apart.
    pub const LEARN: BindRetry = BindRetry { attempts: 120, pause: Duration::from_secs(1) };
}

/// The server that a listener belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Packets,
    Learn,
}

/// Creates a non-blocking listener. Retries according to `retry`, and stops early when `stop` is set.
///
/// On Unix, SO_REUSEADDR is set. It does not allow two listeners on one port there. It only allows a
/// restarted replica to listen while old connections are in TIME_WAIT, which Windows allows without the
/// option. On Windows the option is not set, because it would let another process take the port [WIRE-15].
pub(super) fn listen(
    address: SocketAddr,
    service: Service,
    retry: BindRetry,
    stop: &AtomicBool,
) -> io::Result<TcpListener> {
    let mut attempt = 1;
    let started = std::time::Instant::now();
    let mut log_limit = LogLimit::default();
    loop {
        match try_listen(address, service) {
            Ok(listener) => return Ok(listener),
            // Fail at once if the system has run out of resources. The retries are meant for an address that
            // is still in use.
            Err(error) if limits::is_exhausted(&error) => return Err(limits::explain(error)),
            Err(error) if attempt >= retry.attempts || stop.load(Ordering::Relaxed) => return Err(error),
            Err(error) => {
                if log_limit.allows(Instant(0) + started.elapsed(), ()).is_some() {
                    tracing::warn!(%address, attempt, of = retry.attempts, %error, "cannot listen, trying again");
                }
            }
        }
        attempt += 1;
        let mut remaining = retry.pause;
        while !remaining.is_zero() && !stop.load(Ordering::Relaxed) {
            let slice = remaining.min(PAUSE_SLICE);
            std::thread::sleep(slice);
            remaining -= slice;
        }
    }
}

fn try_listen(address: SocketAddr, service: Service) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    if service == Service::Packets {
        // Packet sockets run without Nagle's delay. Learn sockets keep the system's defaults [WIRE-15].
        socket.set_tcp_nodelay(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Starts a connection from `local` (any port) to `remote`. It is complete when the socket becomes
/// writable [WIRE-3] [PROTO-39] [HARD-20].
pub(super) fn connect(local: IpAddr, remote: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(remote), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_tcp_nodelay(true)?;
    socket.set_nonblocking(true)?;
    // A socket cannot have a source address of the other IP version. The system then chooses one.
    if local.is_ipv6() == remote.is_ipv6() {
        socket.bind(&SocketAddr::new(local, 0).into())?;
    }
    match socket.connect(&remote.into()) {
        Ok(()) => {}
        Err(error) if is_in_progress(&error) => {}
        Err(error) => return Err(error),
    }
    Ok(socket.into())
}

/// Selects the source address for a connection to `remote`, or returns `None` to let the system choose.
/// `listed` holds the addresses of this replica's host name. Peers accept only these source addresses, even
/// if the replica listens on all addresses.
pub(super) fn listed_source(listed: &[IpAddr], remote: SocketAddr) -> Option<IpAddr> {
    let first = listed.first()?;
    let any: IpAddr =
        if first.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    // Connecting a UDP socket sends no packet, but reveals which source address the system would use.
    let source = |from: IpAddr| {
        UdpSocket::bind((from, 0)).and_then(|socket| socket.connect(remote).and(socket.local_addr())).ok()
    };
    let usual = source(any)?.ip();
    if listed.contains(&usual) {
        return None;
    }
    let fits = |ip: &IpAddr| is_as_near(*ip, usual, remote.ip()) && source(*ip).is_some();
    listed.iter().copied().find(fits)
}

/// Compares two possible source addresses: `listed` comes from this replica's host name, and `usual` is the
/// system's default. Returns whether `listed` shares at least as long a network prefix with `remote` as
/// `usual` does. The check is needed because a host name may resolve differently here than at the peers, for
/// example to loopback.
fn is_as_near(listed: IpAddr, usual: IpAddr, remote: IpAddr) -> bool {
    // Only the network part counts, which is taken to be 24 bits in IPv4 and 64 bits in IPv6.
    let common_bits = |ip| match (ip, remote) {
        (IpAddr::V4(ip), IpAddr::V4(remote)) => {
            Some((ip.to_bits() ^ remote.to_bits()).leading_zeros().min(24))
        }
        (IpAddr::V6(ip), IpAddr::V6(remote)) => {
            Some((ip.to_bits() ^ remote.to_bits()).leading_zeros().min(64))
        }
        _ => None,
    };
    listed.is_loopback() == remote.is_loopback() && common_bits(listed) >= common_bits(usual)
}

/// Makes a connection fail if the peer sends no TCP acknowledgement for `limit`. Keep-alive probes cover idle
/// connections, and keep firewalls from dropping them. By default, Linux would retry for 15 minutes. Windows
/// gives up after about 20 s, or ten probes.
pub(super) fn set_stall_timeout(socket: &mio::net::TcpStream, limit: Duration) {
    let second = Duration::from_secs(1);
    let probes = TcpKeepalive::new().with_time((limit / 2).max(second)).with_interval(second);
    let watched = SockRef::from(socket).set_tcp_keepalive(&probes);
    #[cfg(target_os = "linux")]
    let watched = watched.and_then(|()| SockRef::from(socket).set_tcp_user_timeout(Some(limit)));
    if let Err(error) = watched {
        tracing::debug!(%error, "cannot set the timeouts of a connection: the system's defaults apply");
    }
}

fn is_in_progress(error: &io::Error) -> bool {
    #[cfg(unix)]
    if error.raw_os_error() == Some(libc::EINPROGRESS) {
        return true;
    }
    error.kind() == io::ErrorKind::WouldBlock
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_do_not_prolong_a_timeout() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let (whole, mut calls) = (socket.read_timeout().unwrap(), 0);
        let interrupted = || {
            calls += 1;
            assert!(calls <= 11, "the timeout has passed");
            std::thread::sleep(Duration::from_millis(10));
            Err(io::ErrorKind::Interrupted.into())
        };
        let result =
            retry_interrupted(&socket, (Socket::read_timeout, Socket::set_read_timeout), interrupted);
        assert_eq!(
            (result.unwrap_err().kind(), socket.read_timeout().unwrap()),
            (io::ErrorKind::WouldBlock, whole)
        );
    }

    #[test]
    fn a_listed_address_is_used_unless_it_is_in_a_farther_network() {
        let is_used = |listed: &str, usual: &str, remote: &str| {
            is_as_near(listed.parse().unwrap(), usual.parse().unwrap(), remote.parse().unwrap())
        };
        assert!(is_used("10.9.0.101", "10.9.0.1", "10.9.0.2") && is_used("10.8.0.1", "10.9.0.1", "10.8.0.2"));
        assert!(is_used("fd00::101", "fd00::1", "fd00::2"));
        assert!(
            !is_used("172.17.0.5", "10.9.0.1", "10.9.0.2")
                && !is_used("127.0.1.1", "192.168.0.1", "10.9.0.2")
        );
        assert!(!is_used("fd00::101", "10.9.0.1", "10.9.0.2"));
    }
}
