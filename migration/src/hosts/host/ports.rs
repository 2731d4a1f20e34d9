//! Leases free loopback ports, so that concurrently started hosts do not pick the same ones.
//!
//! A killed replica must find its port free when it restarts. Another replica's outgoing connection
//! could take an ephemeral port meanwhile, so leases come from below the ephemeral range. A lease
//! binds the UDP port of the same number, which hosts do not use. That excludes every other process
//! driver that shares these ports, whichever user runs it, and leaves no lock file owned by one
//! user.

use std::hash::{BuildHasher as _, Hasher as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use super::HostError;

const FIRST: u16 = 10_000;
const LAST: u16 = 30_000;

/// Two consecutive ports, reserved until this is dropped.
#[derive(Debug)]
pub struct PortLease {
    first: u16,
    /// The OS closes this socket when the process exits. A child that is being spawned may hold it
    /// briefly after that.
    _held: UdpSocket,
}

impl PortLease {
    /// The first port; the second is one above.
    pub fn first(&self) -> u16 {
        self.first
    }

    /// The second port.
    pub fn second(&self) -> u16 {
        self.first + 1
    }
}

/// Leases `count` pairs of ports that nothing listens on.
pub fn lease(count: usize) -> Result<Vec<PortLease>, HostError> {
    let pairs = (LAST - FIRST) / 2;
    // Start at a random pair, so that concurrent drivers do not try the ports in the same order.
    let random_pair = std::hash::RandomState::new().build_hasher().finish() % u64::from(pairs);
    let start = u16::try_from(random_pair).unwrap_or_default();
    let candidates = (0..pairs).map(|step| FIRST + (start + step) % pairs * 2);
    let leases: Vec<PortLease> = candidates.filter_map(try_lease).take(count).collect();
    if leases.len() < count {
        return Err(HostError::Ports(format!("all pairs from {FIRST} to {LAST} are taken")));
    }
    Ok(leases)
}

/// Leases the pair that starts at `first`, for example because a replica's files name it. Waits up
/// to `patience` for the pair to become free.
pub fn lease_exactly(first: u16, patience: Duration) -> Result<PortLease, HostError> {
    let deadline = Instant::now() + patience;
    loop {
        if let Some(lease) = try_lease(first) {
            return Ok(lease);
        }
        if Instant::now() >= deadline {
            return Err(HostError::Ports(format!("{first} or the port after it is taken")));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn try_lease(first: u16) -> Option<PortLease> {
    let second = first.checked_add(1)?;
    let held = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
    for port in [first, second] {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        // A child that is being spawned may still hold the listener that was just closed. Skip the
        // check on Windows, where children inherit no sockets and a refused connection takes
        // seconds.
        if cfg!(unix) && TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return None;
        }
    }
    Some(PortLease { first, _held: held })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_differ_and_end_with_their_owner() {
        let leases = lease(20).unwrap();
        let mut ports: Vec<u16> = leases.iter().flat_map(|lease| [lease.first(), lease.second()]).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 40);
        let port = leases[0].first();
        assert!(lease_exactly(port, Duration::ZERO).is_err(), "leased twice");
        drop(leases);
        // Another test may lease the pair in between.
        let again = lease_exactly(port, Duration::from_secs(60)).unwrap();
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 1)).unwrap();
        drop(again);
        assert!(lease_exactly(port, Duration::ZERO).is_err(), "somebody listens there");
    }
}
