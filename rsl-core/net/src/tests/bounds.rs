//! Limits: connections, memory, listeners, alerts.

use super::*;
use crate::BindRetry;

fn quick(attempts: u32, pause: u64) -> BindRetry {
    BindRetry { attempts, pause: Duration::from_millis(pause) }
}

/// Listening is retried the configured number of times. It succeeds when the port becomes free and ends early
/// when the replica stops. Two services never share a port. The defaults match legacy [WIRE-6] [WIRE-15].
#[test]
fn binding_is_retried() {
    assert_eq!(BindRetry::PACKETS, quick(60, 5000));
    assert_eq!(BindRetry::LEARN, quick(120, 1000));
    let mut settings = NetSettings::new(SocketAddr::new(ip(31), 0));
    assert_eq!(settings.bind_retry, BindRetry::PACKETS);
    let first = Host::with(settings.clone());
    settings.address = first.address();
    settings.bind_retry = quick(4, 20);
    let started = std::time::Instant::now();
    let error = PacketService::start(settings.clone(), &AtomicBool::new(false)).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    assert!(started.elapsed() >= Duration::from_millis(60), "four attempts, three pauses");
    settings.bind_retry = quick(100_000, 5);
    assert!(PacketService::start(settings.clone(), &AtomicBool::new(true)).is_err(), "stopped");
    let waiting = std::thread::spawn(move || PacketService::start(settings, &AtomicBool::new(false)).is_ok());
    std::thread::sleep(Duration::from_millis(40));
    drop(first);
    assert!(waiting.join().unwrap());
}

/// Hundreds of connections wait in the backlog. The usual backlog of 128 would overflow [WIRE-6].
#[test]
fn the_backlog_is_long() {
    let mut host = Host::start(ip(32));
    let address = host.address();
    // Non-members may not open this many connections.
    host.net.set_peers(1, &[node(2, SocketAddr::new(ip(1), 1))]);
    let connect = |_| TcpStream::connect_timeout(&address, TEST_TIMEOUT).unwrap();
    let clients: Vec<TcpStream> = (0..400).map(connect).collect();
    host.until("all of them", |host| host.net.stats().inbound == 400);
    drop(clients);
    host.until("their end", |host| host.net.stats().inbound == 0);
}

/// Address 0 means all addresses, for listening and for outbound connections [WIRE-2] [WIRE-3].
#[test]
fn address_zero_listens_everywhere() {
    let mut host = Host::start(Ipv4Addr::UNSPECIFIED.into());
    let port = host.address().port();
    for last in [1, 33] {
        let mut stream = TcpStream::connect(SocketAddr::new(ip(last), port)).unwrap();
        stream.write_all(&packet(&query(1))).unwrap();
    }
    host.decrees(2);
    let (peer, address) = listener(ip(34));
    host.net.set_peers(1, &[node(2, address)]);
    host.send(Destination::AllPeers, &query(1));
    accept(&mut host, &peer);
}

/// The length in a packet header alone uses no memory. Above the total limit, the connection that holds the
/// most is closed, one of a non-member before one of a peer [HARD-1].
#[test]
fn memory_follows_the_bytes_received() {
    let mut settings = NetSettings::new(SocketAddr::new(ip(35), 0));
    settings.receive_memory = 1_000_000;
    let mut host = Host::with(settings);
    let peer = SocketAddr::new(ip(36), 1);
    host.net.set_peers(1, &[node(2, peer)]);
    let claim = [&(100u32 << 20).to_le_bytes()[..], &[0; 16]].concat();
    let mut open = |from: IpAddr, bytes: usize| {
        let mut stream = client_from(&host, from);
        let before = host.net.stats().bytes_received;
        stream.write_all(&claim).unwrap();
        stream.write_all(&vec![0; bytes]).unwrap();
        let expected = before + (claim.len() + bytes) as u64;
        // The connection that exceeds the limit may be closed before all its bytes are read.
        let done = |stats: crate::NetStats| stats.bytes_received >= expected || stats.refused > 0;
        host.until("the bytes", |host| done(host.net.stats()));
        (stream, host.net.stats())
    };
    let (_one, stats) = open(ip(36), 600_000);
    assert!(stats.receiving < 700_000 && stats.inbound == 1);
    let (_two, stats) = open(ip(1), 100_000);
    assert!(stats.receiving < 800_000 && stats.inbound == 2);
    let (mut three, stats) = open(ip(1), 400_000);
    assert_eq!((stats.inbound, stats.refused), (2, 1));
    // The largest connection of a non-member is closed, although the peer holds more.
    closes(&mut host, &mut three);
}

/// The number of connections is limited. The non-member's connection that was silent longest is closed first.
/// If only peers are left, the one that was silent longest is closed, because a network failure can hide the
/// end of many connections [HARD-1] [HARD-103].
#[test]
fn connections_are_bounded() {
    let mut settings = NetSettings::new(SocketAddr::new(ip(37), 0));
    settings.max_inbound = 2;
    let mut host = Host::with(settings);
    host.net.set_peers(1, &[node(2, SocketAddr::new(ip(38), 1))]);
    let mut first = client(&host);
    host.until("the first", |host| host.net.stats().inbound == 1);
    let mut second = client(&host);
    host.until("the second", |host| host.net.stats().inbound == 2);
    let mut third = client(&host);
    closes(&mut host, &mut first);
    let mut peer = client_from(&host, ip(38));
    closes(&mut host, &mut second);
    assert!(stays_open(&mut host, &mut third));
    assert!(stays_open(&mut host, &mut peer));
    let mut again = client_from(&host, ip(38));
    closes(&mut host, &mut third);
    let mut once_more = client_from(&host, ip(38));
    closes(&mut host, &mut peer);
    assert!(stays_open(&mut host, &mut again));
    assert!(stays_open(&mut host, &mut once_more));
}

/// A connection is closed if it never sends anything or if its packet arrives too slowly, even if it is a
/// member's. After a complete packet it may stay silent [HARD-102].
#[test]
fn silent_and_dripping_connections_are_closed() {
    let mut host = Host::start(ip(44));
    host.net.set_peers(1, &[node(2, SocketAddr::new(ip(1), 1))]);
    let (mut silent, mut dripping, mut idle) = (client(&host), client(&host), client(&host));
    let bytes = packet(&query(1));
    dripping.write_all(&bytes[..30]).unwrap();
    idle.write_all(&bytes).unwrap();
    host.decrees(1);
    host.until("all of them", |host| host.net.stats().bytes_received == 30 + bytes.len() as u64);
    host.skew += Duration::from_secs(9);
    dripping.write_all(&bytes[30..40]).unwrap();
    assert!(stays_open(&mut host, &mut silent) && stays_open(&mut host, &mut dripping));
    host.skew += Duration::from_secs(1);
    closes(&mut host, &mut silent);
    closes(&mut host, &mut dripping);
    host.skew += Duration::from_secs(3600);
    idle.write_all(&bytes[..30]).unwrap();
    assert!(stays_open(&mut host, &mut idle), "its time begins with the first byte");
    host.skew += Duration::from_secs(10);
    closes(&mut host, &mut idle);
}

/// The connections of non-members are limited per address. Those of peers are not, and they need not wait for
/// others [HARD-103].
#[test]
fn strangers_leave_room_for_members() {
    let mut host = Host::start(ip(45));
    host.net.set_peers(1, &[node(2, SocketAddr::new(ip(46), 1))]);
    let non_members: Vec<TcpStream> = (0..100).map(|_| client(&host)).collect();
    host.until("all of them", |host| host.net.stats().accepted + host.net.stats().refused == 100);
    assert_eq!(host.net.stats().inbound, 64);
    let mut peer = client_from(&host, ip(46));
    peer.write_all(&packet(&query(7))).unwrap();
    assert_eq!(host.decrees(1), [7]);
    drop(non_members);
}

/// The limits apply to the whole packet. A packet above the alert size is
/// processed [WIRE-50] [WIRE-51] [HARD-2].
#[test]
fn limits_count_the_whole_packet() {
    let mut settings = NetSettings::new(SocketAddr::new(ip(39), 0));
    assert_eq!(settings.packet_limit, 104_858_624);
    let size = packet(&vote(1, 1000)).len() as u64;
    settings.packet_limit = size;
    settings.alert_size = Some(size - 1);
    let mut host = Host::with(settings);
    let mut stream = client(&host);
    stream.write_all(&packets(&[vote(1, 999), vote(2, 1000)])).unwrap();
    assert_eq!(host.decrees(2), [1, 2]);
    assert_eq!(host.net.stats().alerts, 1, "strictly larger");
    stream.write_all(&packets(&[vote(3, 1001)])).unwrap();
    closes(&mut host, &mut stream);
    assert_eq!(host.decrees(0), [1, 2]);
}

/// The limit can be raised for a vote that is already in the log, on old and new connections. It is never
/// lowered [HARD-558].
#[test]
fn the_limit_can_be_raised() {
    let mut settings = NetSettings::new(SocketAddr::new(ip(43), 0));
    let size = packet(&vote(1, 1000)).len() as u64;
    settings.packet_limit = size;
    let mut host = Host::with(settings);
    let mut old = client(&host);
    host.until("the connection", |host| host.net.stats().inbound == 1);
    host.net.raise_limit(size + 1000);
    host.net.raise_limit(size);
    old.write_all(&packet(&vote(1, 2000))).unwrap();
    assert_eq!(host.decrees(1), [1]);
    let mut new = client(&host);
    new.write_all(&packet(&vote(2, 2000))).unwrap();
    assert_eq!(host.decrees(2), [1, 2]);
    new.write_all(&packet(&vote(3, 2001))).unwrap();
    closes(&mut host, &mut new);
}

/// A caller that sleeps until the deadline does not leave a submitted packet in its queue.
#[test]
fn a_packet_without_flush_makes_a_turn_due() {
    let mut host = Host::start(ip(40));
    host.turn();
    assert_eq!(host.net.deadline(), None);
    host.net.send(host.now(), Destination::AllPeers, &query(1)).unwrap();
    assert!(host.net.deadline().is_some_and(|due| due <= host.now()));
    host.turn();
    assert_eq!(host.net.deadline(), None);
}

/// Turns without news skip the connections, but not for long: offers of lanes have no timer of their own.
#[test]
fn quiet_connections_are_looked_at_every_100_ms() {
    let mut host = Host::start(ip(40));
    host.turn();
    let start = host.now() + Duration::from_secs(1);
    let looks = [0, 1, 99, 100, 199, 200].map(|ms| host.net.begin_turn(start + Duration::from_millis(ms)));
    assert_eq!(looks, [true, false, false, true, false, true]);
}

/// If accepting fails, the service tries again after a pause, without using the processor
/// meanwhile [HARD-19].
#[test]
fn accepting_is_not_tried_without_pause() {
    let mut host = Host::start(ip(40));
    host.turn();
    host.net.pending_work.has_events = true;
    let failed_at = host.now();
    host.net.accept_failed(failed_at, std::io::Error::other("no descriptors"));
    let mut stream = client(&host);
    host.turn();
    let due = host.net.deadline().unwrap();
    assert!(due > failed_at && due <= failed_at + Duration::from_millis(100));
    assert_eq!(host.net.stats().accepted, 0);
    stream.write_all(&packet(&query(1))).unwrap();
    host.skew += Duration::from_millis(100);
    assert_eq!(host.decrees(1), [1]);
}

/// A connection that sends continuously does not block the others.
#[test]
fn a_busy_connection_does_not_starve_the_others() {
    let mut host = Host::start(ip(41));
    let (mut busy, mut other) = (client(&host), client(&host));
    let flood = packets(&vec![vote(1, 50_000); 20]);
    let writer = std::thread::spawn(move || while busy.write_all(&flood).is_ok() {});
    host.until("the flood", |host| host.net.stats().bytes_received > 4 << 20);
    other.write_all(&packet(&query(77))).unwrap();
    // This counts the turns that did not read the connection although its bytes had arrived.
    let (from, mut turns) = (other.local_addr().unwrap(), 0);
    host.until("the other", |host| {
        let waits = host.net.connections().any(|connection| connection.remote == from && connection.readable);
        turns += u32::from(waits);
        host.messages.drain(..).any(|(_, message)| message.header().decree == Decree(77))
    });
    assert!(turns < 50, "{turns}");
    drop(host);
    writer.join().unwrap();
}

/// The waker ends a wait without a timeout, even if it was used before the wait.
#[test]
fn the_waker_ends_a_wait() {
    let mut host = Host::start(ip(42));
    host.turn();
    let waker = host.net.waker();
    waker.wake();
    host.net.wait(None).unwrap();
    let thread = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(20));
        waker.wake();
    });
    host.net.wait(None).unwrap();
    thread.join().unwrap();
}
