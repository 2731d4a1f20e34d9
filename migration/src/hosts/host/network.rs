//! Network fault injection: a proxy in front of each replica, and a set of rules for each link.
//!
//! Replicas connect to each other's proxy ports and listen on different ones. A proxy identifies
//! the sender from the first message on a connection. A rule therefore applies to everything that
//! one replica sends to another, on either of the pair's two connections.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rsl_core::replica::Tls;

use super::proxy::{self, Kind};
use super::{HostError, Member};

/// The faults applied to everything that one replica sends to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Holds back all data. It arrives in order once the cut ends, as TCP would deliver it after a
    /// short partition.
    pub cut: bool,
    /// The delay added to all data.
    pub delay: Duration,
    /// Every nth packet is delivered twice. 0 disables duplication.
    pub duplicate_every: u64,
}

/// Counters of what the proxies have forwarded so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Packets, and chunks of learn connections, that were delivered.
    pub delivered: u64,
    /// Packets and chunks that are or were held back by a cut.
    pub held: u64,
    /// Packets and chunks that were delayed.
    pub delayed: u64,
    /// Packets that were delivered twice.
    pub duplicated: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) delivered: AtomicU64,
    pub(super) held: AtomicU64,
    pub(super) delayed: AtomicU64,
    pub(super) duplicated: AtomicU64,
}

/// The member ids of a link's sender and receiver.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Direction {
    pub(super) from: String,
    pub(super) to: String,
}

/// The rules, shared by all threads of the proxies.
#[derive(Debug, Default)]
pub(super) struct Rules {
    /// A link without an entry has no faults.
    links: Mutex<BTreeMap<Direction, Link>>,
    changed: Condvar,
    closed: AtomicBool,
    pub(super) counters: Counters,
    /// The replicas' TLS settings.
    pub(super) tls: Tls,
}

/// Proxy threads notice within this time that the network is closed.
pub(super) const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Rules {
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Waits until data sent at `sent` may be delivered. Returns the link's rule at that moment, or
    /// `None` if the network is closed.
    pub(super) fn wait_until_deliverable(&self, direction: &Direction, sent: Instant) -> Option<Link> {
        // The data counts at most once in each counter, however often the loop runs.
        let mut was_held = false;
        let mut was_delayed = false;
        let mut links = self.links.lock();
        while !self.is_closed() {
            let rule = links.get(direction).copied().unwrap_or_default();
            let remaining_delay = (sent + rule.delay).saturating_duration_since(Instant::now());
            if !rule.cut && remaining_delay.is_zero() {
                self.counters.delayed.fetch_add(u64::from(was_delayed), Ordering::Relaxed);
                return Some(rule);
            }
            if rule.cut && !was_held {
                was_held = true;
                self.counters.held.fetch_add(1, Ordering::Relaxed);
            }
            was_delayed |= !remaining_delay.is_zero();
            let wait = if rule.cut { CLOSE_POLL_INTERVAL } else { remaining_delay.min(CLOSE_POLL_INTERVAL) };
            self.changed.wait_for(&mut links, wait);
        }
        None
    }
}

/// The proxies of a replica set. Dropping this stops them and closes every connection.
#[derive(Debug, Default)]
pub struct Network {
    rules: Arc<Rules>,
    listening: Vec<SocketAddr>,
}

impl Network {
    /// Creates a network for replicas with these TLS settings. The default network has no TLS.
    pub fn with_tls(tls: Tls) -> Network {
        Network { rules: Arc::new(Rules { tls, ..Rules::default() }), listening: Vec::new() }
    }

    /// Starts a proxy that forwards connections from the ports of `advertised` to those of `real`.
    pub fn add(&mut self, advertised: &Member, real: &Member) -> Result<(), HostError> {
        for (kind, from, to) in [
            (Kind::Packets, advertised.address.port(), real.address.port()),
            (Kind::Learn, advertised.learn_address().port(), real.learn_address().port()),
        ] {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, from));
            let listener = TcpListener::bind(address).map_err(|error| {
                HostError::Ports(format!("proxy of replica {}: {address}: {error}", real.id))
            })?;
            let target = SocketAddr::from((Ipv4Addr::LOCALHOST, to));
            let rules = Arc::clone(&self.rules);
            let id = real.id.clone();
            std::thread::spawn(move || proxy::accept(&rules, &listener, kind, &id, target));
            self.listening.push(address);
        }
        Ok(())
    }

    /// Changes the rule for traffic from `from` to `to`.
    pub fn set(&self, from: &str, to: &str, change: impl FnOnce(&mut Link)) {
        let direction = Direction { from: from.to_owned(), to: to.to_owned() };
        change(self.rules.links.lock().entry(direction).or_default());
        self.rules.changed.notify_all();
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.rules.links.lock().clear();
        self.rules.changed.notify_all();
    }

    /// Returns the current traffic counters.
    pub fn traffic(&self) -> Traffic {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.rules.counters;
        Traffic {
            delivered: read(&counters.delivered),
            held: read(&counters.held),
            delayed: read(&counters.delayed),
            duplicated: read(&counters.duplicated),
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.rules.closed.store(true, Ordering::Relaxed);
        self.rules.changed.notify_all();
        for address in &self.listening {
            // Wake the accepting thread. It may have exited already.
            let _ = std::net::TcpStream::connect_timeout(address, CLOSE_POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpStream;

    use rsl_core::types::{Ballot, Decree, ProtocolVersion};
    use rsl_core_protocol::wire::{Header, Message, encode_packet};

    use super::*;
    use crate::hosts::host::ports;

    const SOON: Duration = Duration::from_millis(300);
    const LONG: Duration = Duration::from_secs(60);

    /// A packet sent by replica `from`.
    fn packet(from: &str, decree: u64, version: ProtocolVersion) -> Vec<u8> {
        let header = Header::new(version, from.parse().unwrap(), Decree(decree), 1, Ballot::default());
        encode_packet(&Message::StatusQuery(header).encode().unwrap()).unwrap().to_vec()
    }

    /// The proxy of replica 2, and listeners that stand in for that replica.
    struct Fixture {
        network: Network,
        advertised: Member,
        real: TcpListener,
        learn: TcpListener,
        _leases: Vec<ports::PortLease>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let leases = ports::lease(2).unwrap();
            let [advertised, real] = [0, 1].map(|index| Member::on_loopback("2", leases[index].first()));
            let mut network = Network::default();
            let main = real.address;
            let learn = real.learn_address();
            network.add(&advertised, &real).unwrap();
            let [real, learn] = [main, learn].map(|address| TcpListener::bind(address).unwrap());
            Fixture { network, advertised, real, learn, _leases: leases }
        }

        /// Connects through the proxy and sends `first`. Returns the peer's end and the replica's
        /// end.
        fn connect(&self, first: &[u8]) -> (TcpStream, TcpStream) {
            let mut peer = TcpStream::connect(self.advertised.address).unwrap();
            peer.write_all(first).unwrap();
            let (own, _) = self.real.accept().unwrap();
            for stream in [&peer, &own] {
                stream.set_read_timeout(Some(SOON)).unwrap();
            }
            (peer, own)
        }

        /// Waits until the counters satisfy `done`. A packet is counted only after its last byte is
        /// written.
        fn wait_for(&self, done: impl Fn(&Traffic) -> bool) -> Traffic {
            let deadline = Instant::now() + LONG;
            loop {
                let traffic = self.network.traffic();
                if done(&traffic) || Instant::now() >= deadline {
                    return traffic;
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    /// Reads until the stream goes quiet.
    fn arrived(stream: &mut TcpStream) -> Vec<u8> {
        let mut all = Vec::new();
        let mut piece = [0; 1000];
        while let Ok(count @ 1..) = stream.read(&mut piece) {
            all.extend_from_slice(&piece[..count]);
        }
        all
    }

    /// Asserts that `expected` arrives eventually, and that nothing follows it.
    fn assert_arrives(stream: &mut TcpStream, expected: &[u8]) {
        stream.set_read_timeout(Some(LONG)).unwrap();
        let mut all = vec![0; expected.len()];
        stream.read_exact(&mut all).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        all.extend(arrived(stream));
        assert_eq!(all, expected);
    }

    /// The proxy identifies the sender in both id formats. Each direction has its own rule,
    /// whichever side opened the connection.
    #[test]
    fn a_link_is_cut_one_way_and_delivers_late() {
        for version in [ProtocolVersion::V1, ProtocolVersion::V6] {
            let fixture = Fixture::new();
            let first = packet("1", 1, version);
            let (mut peer, mut own) = fixture.connect(&first);
            assert_arrives(&mut own, &first);
            fixture.network.set("1", "2", |link| link.cut = true);
            let second = packet("1", 2, version);
            peer.write_all(&second).unwrap();
            own.write_all(b"answers are carried as they are").unwrap();
            own.shutdown(std::net::Shutdown::Write).unwrap();
            assert_arrives(&mut peer, b"answers are carried as they are");
            assert_eq!(fixture.wait_for(|done| done.held == 1).held, 1);
            assert!(arrived(&mut own).is_empty(), "the link is cut");
            fixture.network.heal();
            assert_arrives(&mut own, &second);
            let done = fixture.wait_for(|done| done.delivered == 3);
            assert_eq!((done.delivered, done.held, done.duplicated), (3, 1, 0));
        }
    }

    #[test]
    fn packets_arrive_twice_and_whole() {
        let fixture = Fixture::new();
        fixture.network.set("1", "2", |link| link.duplicate_every = 2);
        let packets = [1, 2, 3, 4].map(|decree| packet("1", decree, ProtocolVersion::V4));
        let (_peer, mut own) = fixture.connect(&packets.concat());
        let [one, two, three, four] = &packets;
        assert_arrives(&mut own, &[one, two, two, three, four, four].map(Vec::as_slice).concat());
        assert_eq!(fixture.wait_for(|done| done.duplicated == 2).duplicated, 2);
    }

    #[test]
    fn a_slow_link_delays_what_one_side_says() {
        let fixture = Fixture::new();
        let first = packet("1", 1, ProtocolVersion::V4);
        let (mut peer, mut own) = fixture.connect(&first);
        assert_arrives(&mut own, &first);
        fixture.network.set("2", "1", |link| link.delay = Duration::from_millis(150));
        peer.set_read_timeout(Some(LONG)).unwrap();
        let deadline = Instant::now() + LONG;
        // One pass is enough, unless the proxy ran so late that the delay had already elapsed.
        while fixture.network.traffic().delayed == 0 && Instant::now() < deadline {
            let asked = Instant::now();
            own.write_all(&first).unwrap();
            peer.read_exact(&mut vec![0; first.len()]).unwrap();
            assert!(asked.elapsed() >= Duration::from_millis(150));
        }
        assert_eq!(fixture.network.traffic().delayed, 1);
        // Other replicas are unaffected, and bytes that are not a packet are forwarded too.
        let first = packet("3", 1, ProtocolVersion::V4);
        let (mut other, mut own) = fixture.connect(&first);
        assert_arrives(&mut own, &first);
        other.write_all(&[7; 30]).unwrap();
        assert!(arrived(&mut own).is_empty(), "it may become a packet");
        drop(other);
        assert_arrives(&mut own, &[7; 30]);
    }

    #[test]
    fn learn_connections_have_the_rule_of_who_asks() {
        let fixture = Fixture::new();
        fixture.network.set("1", "2", |link| link.cut = true);
        for (from, comes) in [("1", false), ("3", true)] {
            let question = packet(from, 9, ProtocolVersion::V6)[20..].to_vec();
            let mut peer = TcpStream::connect(fixture.advertised.learn_address()).unwrap();
            peer.write_all(&question).unwrap();
            let (mut own, _) = fixture.learn.accept().unwrap();
            own.set_read_timeout(Some(SOON)).unwrap();
            if comes {
                assert_arrives(&mut own, &question);
            } else {
                assert!(arrived(&mut own).is_empty(), "{from}");
            }
        }
    }

    #[test]
    fn nobody_behind_the_proxy_is_the_end_of_the_connection() {
        let fixture = Fixture::new();
        drop((fixture.real, fixture.learn));
        let mut peer = TcpStream::connect(fixture.advertised.address).unwrap();
        peer.write_all(&packet("1", 1, ProtocolVersion::V4)).unwrap();
        peer.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        assert!(matches!(peer.read(&mut [0; 10]), Ok(0) | Err(_)));
        let twice = Network::default().add(&fixture.advertised, &fixture.advertised);
        assert!(twice.unwrap_err().to_string().contains("proxy of replica 2"), "its port is taken");
    }
}
