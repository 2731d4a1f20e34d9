//! Connections to peers: opening, sharing, sending again after a break, and timeouts.

use super::*;
use crate::PeerHealth;
use crate::wire::{Join, LogRange};

fn health(host: &Host) -> PeerHealth {
    host.net.health()[0]
}

/// The first packet opens the connection from the replica's own address. There is one connection per address,
/// and it carries the packets in order [WIRE-3] [WIRE-7] [WIRE-13] [WIRE-14] [WIRE-21] [PROTO-39] [PROTO-40].
#[test]
fn one_connection_per_address_opened_when_needed() {
    let mut host = Host::start(ip(51));
    let (peer, address) = listener(ip(52));
    host.net.set_peers(1, &[node(2, address), node(3, address)]);
    host.run(QUIET);
    assert_eq!(host.net.stats().connected, 0);
    let sent = [vote(1, 100), query(2), vote(3, 200_000)];
    for message in &sent {
        host.net.send(host.now(), Destination::AllPeers, message).unwrap();
    }
    host.flush();
    let mut stream = accept(&mut host, &peer);
    let remote = stream.peer_addr().unwrap();
    assert_eq!(remote.ip(), ip(51));
    assert_ne!(remote.port(), host.address().port());
    // Two members share the address, and each gets a copy.
    let expected: Vec<u8> = sent.iter().flat_map(|m| [packet(m), packet(m)].concat()).collect();
    assert!(receive(&mut host, &mut stream, expected.len()) == expected);
    host.until("completion", |host| host.net.links().iter().all(|link| link.unsent == 0 && link.connected));
    host.send(Destination::Peer(member(3)), &query(4));
    let expected = packet(&query(4));
    assert_eq!(receive(&mut host, &mut stream, expected.len()), expected);
    assert_eq!(host.net.stats().connected, 1);
}

/// After a break, the service sends all incomplete packets again over a new connection, in order and from the
/// first byte. It does not repeat completed packets [WIRE-25] [WIRE-26].
#[test]
fn an_interrupted_packet_is_sent_again_from_its_first_byte() {
    let mut host = Host::start(ip(53));
    let (peer, address) = listener(ip(54));
    host.net.set_peers(1, &[node(2, address)]);
    let (small, big) = (query(1), vote(2, BIG));
    // These packets are encoded first, because that takes seconds in an emulator and the send timeout runs.
    let expected = packets(&[big.clone(), query(3)]);
    for message in [&small, &big, &query(3)] {
        host.send(Destination::AllPeers, message);
    }
    let mut stream = accept(&mut host, &peer);
    let first = packet(&small).len() + 1000;
    receive(&mut host, &mut stream, first);
    assert_eq!(host.net.links()[0].unsent, 2);
    drop(stream);
    let mut stream = accept(&mut host, &peer);
    assert!(receive(&mut host, &mut stream, expected.len()) == expected);
    assert_eq!(health(&host).consecutive_failures, 0, "a break is no failure");
    assert_eq!(host.unreachable, [member(2)]);
}

/// A replica of ours is told that its connection has ended, and decides itself what to send again [V7-43].
#[test]
fn a_replaced_connection_begins_with_an_empty_queue() {
    let mut host = Host::start(ip(241));
    let (peer, address) = listener(ip(242));
    host.net.set_peers(1, &[node(2, address)]);
    let directory = crate::types::DirectoryId::from_bytes([7; 16]).unwrap();
    let announcement = crate::wire::Announcement::new(1, directory, v4(ip(241)), 1, 0);
    host.net.announce(announcement, &query(0)).unwrap();
    let (big, small) = (vote(2, BIG), vote(3, 10));
    host.send(Destination::AllPeers, &big);
    let mut old = accept(&mut host, &peer);
    receive(&mut host, &mut old, 1000);
    assert!(host.net.take_reset().is_empty());
    host.net.redial(host.now(), member(2), &mut Vec::new());
    assert_eq!((host.net.take_reset(), host.net.links()[0].unsent), ([member(2)].into(), 0));
    host.send(Destination::AllPeers, &small);
    let mut new = accept(&mut host, &peer);
    let greeting =
        crate::wire::encode_packet(&query(0).encode_announcing(Some(&announcement)).unwrap()).unwrap();
    let expected = [greeting, packet(&small)].concat();
    assert!(receive(&mut host, &mut new, expected.len()) == expected);
}

/// A legacy replica may get the address of a member that has left [WIRE-17].
#[test]
fn what_a_member_has_announced_leaves_with_it() {
    let mut pair = super::pair::Pair::new(138, None, |_| ());
    let address = pair.other.address();
    pair.host.send(Destination::Peer(member(2)), &query(1));
    pair.until("the answer", |pair| pair.host.net.reception.features(address).is_some());
    let super::pair::Pair { mut host, other, .. } = pair;
    host.net.set_peers(2, &[]);
    drop(other);
    host.until("the end of the connection", |host| !host.ended.is_empty());
    assert!(host.net.reception.features(address).is_none() && host.net.outbound.get(address).is_none());
}

/// Secondaries send each other reports only over links that are connected, and have nothing else to say after
/// a restart [V7-27].
#[test]
fn a_greeting_alone_makes_a_link_connected_again() {
    let mut host = Host::start(ip(243));
    let (peer, address) = listener(ip(244));
    host.net.set_peers(1, &[node(2, address)]);
    let directory = crate::types::DirectoryId::from_bytes([7; 16]).unwrap();
    let announcement = crate::wire::Announcement::new(1, directory, v4(ip(243)), 1, 0);
    host.net.announce(announcement, &query(0)).unwrap();
    host.send(Destination::AllPeers, &query(1));
    let mut old = accept(&mut host, &peer);
    let answer = Message::StatusResponse(crate::wire::StatusResponse {
        header: Header { member: member(2), ..header(1) },
        query: crate::types::Position::default(),
        last_received_ago: 0,
        log: LogRange::default(),
        max_ballot: crate::types::Ballot::EMPTY,
        state: 0,
    });
    old.write_all(
        &crate::wire::encode_packet(&answer.encode_announcing(Some(&announcement)).unwrap()).unwrap(),
    )
    .unwrap();
    host.run(QUIET);
    drop(old);
    host.until("the end of the connection", |host| !host.unreachable.is_empty());
    let _new = accept(&mut host, &peer);
    host.until("the greeting", |host| host.net.links()[0].connected);
    assert_eq!(host.net.links()[0].unsent, 0);
}

/// If there is something to send, the service tries to connect every 20 ms until it succeeds. Otherwise it
/// never tries [WIRE-26].
#[test]
fn connecting_is_retried_while_something_waits() {
    let mut host = Host::start(ip(55));
    let (socket, address) = reserved(ip(56));
    host.net.set_peers(1, &[node(2, address)]);
    let started = host.now();
    let passed = |host: &Host| host.now().since(started);
    host.send(Destination::AllPeers, &query(1));
    host.until("another attempt", |host| {
        passed(host) >= Duration::from_millis(150) && host.net.stats().connect_failures >= 2
    });
    let (attempts, most) = (host.net.stats().connect_failures, passed(&host).as_millis() / 20 + 1);
    assert!(u128::from(attempts) <= most, "{attempts} of at most {most}");
    assert_eq!(host.unreachable, [member(2)], "reported once per second");
    socket.listen(16).unwrap();
    let peer = TcpListener::from(socket);
    let mut stream = accept(&mut host, &peer);
    let expected = packet(&query(1));
    assert_eq!(receive(&mut host, &mut stream, expected.len()), expected);
    drop((stream, peer));
    host.until("the break", |host| !host.net.links()[0].connected);
    let attempts = host.net.stats().connect_failures;
    host.run(QUIET);
    assert_eq!(host.net.stats().connect_failures, attempts, "nothing to send, nothing tried");
    assert_eq!(host.net.deadline(), None);
}

/// A fail-over begins with this report, so an earlier one must not hold it back.
#[test]
fn the_end_of_a_connection_with_answers_is_always_reported() {
    let mut host = Host::start(ip(243));
    let (peer, address) = listener(ip(244));
    host.net.set_peers(1, &[node(2, address)]);
    for count in 1..=2 {
        host.send(Destination::AllPeers, &query(1));
        let mut stream = accept(&mut host, &peer);
        receive(&mut host, &mut stream, packet(&query(1)).len());
        std::io::Write::write_all(
            &mut stream,
            &packet(&Message::VoteAccepted(Header { member: member(2), ..header(1) })),
        )
        .unwrap();
        host.decrees(count);
        drop(stream);
        host.until("the break", |host| !host.net.links()[0].connected);
        assert_eq!(host.unreachable.len(), count);
    }
}

/// The service does not reconnect too often to a peer that accepts and closes connections [HARD-26].
#[test]
fn a_peer_that_closes_at_once_is_not_stormed() {
    let mut host = Host::start(ip(57));
    let (peer, address) = listener(ip(58));
    peer.set_nonblocking(true).unwrap();
    host.net.set_peers(1, &[node(2, address)]);
    let started = host.now();
    // The message is too large to be written completely before the close.
    host.send(Destination::AllPeers, &vote(1, BIG));
    let mut accepted = 0;
    host.until("another connection", |host| {
        accepted += u128::from(peer.accept().is_ok());
        accepted >= 2 && host.now().since(started) >= Duration::from_millis(200)
    });
    let most = host.now().since(started).as_millis() / 20 + 1;
    assert!(accepted <= most, "{accepted} of at most {most}");
    assert_eq!(host.net.links()[0].unsent, 1);
}

/// A packet that is not written in time closes the connection. The other packets are dropped too, and all of
/// this counts as one failure. Three consecutive failures mark the peer failed. A successful send makes it
/// healthy [WIRE-17] [WIRE-23] [WIRE-24] [WIRE-29] [PROTO-107] [SCN-50].
#[test]
fn a_timeout_closes_the_connection_and_counts_as_failure() {
    let mut host = Host::start(ip(59));
    let (peer, address) = listener(ip(60));
    host.net.set_peers(1, &[node(2, address)]);
    for round in 1..=3 {
        host.send(Destination::AllPeers, &vote(1, BIG));
        let mut stream = accept(&mut host, &peer);
        receive(&mut host, &mut stream, 1000);
        host.skew += Duration::from_millis(3000);
        host.send(Destination::AllPeers, &query(2));
        host.turn();
        assert_eq!(host.net.links()[0].unsent, 2, "just in time");
        assert!(host.net.deadline().unwrap() <= host.now() + Duration::from_millis(2000));
        host.skew += Duration::from_millis(2001);
        host.turn();
        let link = host.net.links()[0];
        assert_eq!((link.unsent, link.connected), (0, false));
        assert!(link.last_send.is_some_and(|at| host.now().since(at) < Duration::from_millis(1900)));
        let stats = host.net.stats();
        assert_eq!((stats.packets_timed_out, stats.packets_aborted), (round, round));
        assert_eq!(u64::from(health(&host).consecutive_failures), round);
        assert_eq!(health(&host).failed_at.is_some(), round == 3);
        host.skew += Duration::from_secs(15);
    }
    host.send(Destination::AllPeers, &query(3));
    accept(&mut host, &peer);
    host.until("the send", |host| host.net.links()[0].connected);
    assert_eq!((health(&host).failed_at, health(&host).consecutive_failures), (None, 0));
}

/// A peer gets at most the allowed number of waiting packets, and none without an address. The other peers
/// get theirs [WIRE-28] [PROTO-105] [WIRE-4].
#[test]
fn busy_and_unresolved_peers_are_left_out() {
    let mut host = Host::start(ip(61));
    let (_silent, address) = reserved(ip(62));
    let (working, other) = listener(ip(63));
    let nowhere = node(4, SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 20000));
    host.net.set_peers(1, &[node(2, address), node(3, other), nowhere]);
    for decree in 0..15 {
        host.net.send(host.now(), Destination::AllPeers, &query(decree)).unwrap();
        host.flush();
        host.until("the working peer", |host| decree == 0 || host.net.links()[1].unsent == 0);
    }
    let mut stream = accept(&mut host, &working);
    let expected: Vec<u8> = (0..15).flat_map(|decree| packet(&query(decree)).to_vec()).collect();
    assert_eq!(receive(&mut host, &mut stream, expected.len()), expected);
    let unsent: Vec<u32> = host.net.links().iter().map(|link| link.unsent).collect();
    assert_eq!(unsent, [10, 0, 0]);
    assert_eq!(host.net.stats().requests_skipped, 5 + 15);
}

/// Short messages fill the queue behind a long one. The linked votes between them must not be left
/// out [WIRE-28].
#[test]
fn linked_votes_wait_behind_a_long_message_up_to_a_limit() {
    let mut host = Host::start([127, 0, 7, 40].into());
    let (peer, address) = listener([127, 0, 7, 41].into());
    host.net.set_peers(1, &[node(2, address)]);
    host.send(Destination::AllPeers, &query(1));
    let _unread = accept(&mut host, &peer);
    host.until("the connection", |host| host.net.links()[0].connected);
    let Message::Vote(first) = vote(1, 40 << 20) else { unreachable!("it is a vote") };
    let linked = |size| {
        let content = VoteContent { requests: vec![vec![7; size].into()], ..VoteContent::default() };
        Message::Vote(Vote::with_link(header(2), &content, Some(crate::wire::Link::to(&first))).unwrap())
    };
    let mut unsent_after = |message: &Message, times| {
        (0..times).for_each(|_| host.send(Destination::AllPeers, message));
        host.net.links()[0].unsent
    };
    assert_eq!(unsent_after(&Message::Vote(first.clone()), 1), 1);
    assert_eq!(unsent_after(&query(2), 20), 10);
    assert_eq!(unsent_after(&vote(2, 10), 1), 10);
    assert_eq!(unsent_after(&linked(10), 100), 110);
    let placed = crate::wire::Named::ForwardPlaced(header(2), crate::wire::Placement::default());
    assert_eq!(unsent_after(&placed.into(), 1), 111);
    let forward = crate::wire::Named::Forward(header(2), crate::wire::Forward::default());
    assert_eq!(unsent_after(&forward.into(), 1), 112);
    assert_eq!(unsent_after(&linked(4 << 20), 10), 116);
}

/// An outbound connection accepts only answers. Other messages are dropped, and the connection stays open. An
/// answer to an answer uses the same connection [WIRE-9] [PROTO-38] [WIRE-10] [PROTO-35].
#[test]
fn only_answers_are_taken_on_outbound_connections() {
    let mut host = Host::start(ip(64));
    let (peer, address) = listener(ip(65));
    host.net.set_peers(1, &[node(2, address)]);
    host.send(Destination::AllPeers, &query(1));
    let mut stream = accept(&mut host, &peer);
    let asked = packet(&query(1)).len();
    receive(&mut host, &mut stream, asked);
    let join = Join { header: header(12), learn_port: 1, log: LogRange::default() };
    let dropped = [
        vote(1, 10),
        Message::Prepare(crate::wire::Prepare { header: header(3), cookie: Bytes::new() }),
        query(6),
        Message::ReconfigurationDecision(header(10)),
    ];
    let taken = [
        Message::VoteAccepted(header(2)),
        Message::NotAccepted(header(5)),
        Message::DefunctConfiguration(header(11)),
        Message::Join(join),
        Message::JoinRequest(header(13)),
    ];
    stream.write_all(&packets(&dropped)).unwrap();
    stream.write_all(&packets(&taken)).unwrap();
    assert_eq!(host.decrees(5), [2, 5, 11, 12, 13]);
    assert_eq!(host.net.stats().unexpected_messages, 4);
    let from = host.messages[0].0;
    assert_eq!((from.direction, from.address), (Direction::Outbound, address));
    let answer = Message::DefunctConfiguration(header(9));
    host.send(Destination::Connection(from.connection), &answer);
    let expected = packet(&answer);
    assert_eq!(receive(&mut host, &mut stream, expected.len()), expected);
    drop(stream);
    host.until("the break", |host| !host.net.links()[0].connected);
    host.send(Destination::Connection(from.connection), &answer);
    assert_eq!(host.net.stats().answers_dropped, 1, "not re-routed to another connection");
}

/// A peer without an address gets no packets until its address is known. A new address starts a new record,
/// and packets to the old address do not affect it [WIRE-4] [PROTO-158] [API-94].
#[test]
fn addresses_arrive_and_change() {
    let mut host = Host::start(ip(66));
    host.net.set_peers(1, &[node(2, SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 20000))]);
    host.send(Destination::AllPeers, &query(1));
    assert!(health(&host).needs_resolve);
    assert_eq!(host.net.stats().requests_skipped, 1);
    let (_silent, first) = reserved(ip(67));
    host.net.set_address(member(2), first, 20001);
    host.send(Destination::AllPeers, &query(2));
    assert_eq!((host.net.links()[0].ip, host.net.links()[0].unsent), (ip(67), 1));
    assert_eq!(host.net.links()[0].learn_port, 20001);
    let (peer, second) = listener(ip(68));
    host.net.set_address(member(2), second, 7);
    host.net.set_address(member(9), second, 7);
    assert_eq!(host.net.links()[0].unsent, 0);
    host.send(Destination::AllPeers, &query(3));
    let mut stream = accept(&mut host, &peer);
    let expected = packet(&query(3));
    assert_eq!(receive(&mut host, &mut stream, expected.len()), expected);
    // The packet to the old address times out. This does not affect the new record.
    host.until("the send", |host| host.net.links()[0].connected);
    host.skew += Duration::from_secs(6);
    host.turn();
    assert_eq!(host.net.stats().packets_timed_out, 1);
    assert_eq!(health(&host).consecutive_failures, 0);
    assert_eq!(host.net.deadline(), None, "the old address is forgotten");
    // An unchanged entry keeps its state when other peers are added or removed.
    host.net.set_peers(2, &[node(5, first), node(2, SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 20000))]);
    assert_eq!((host.net.links()[1].ip, host.net.links()[1].learn_port), (ip(68), 7));
    assert!(host.net.links()[1].connected);
}

/// A message makes a failed peer healthy if it has the current configuration, comes from the peer's own
/// address, and is of a kind for which both are checked [WIRE-29].
#[test]
fn a_message_heals_a_failed_peer() {
    let mut host = Host::start(ip(69));
    let (silent, address) = reserved(ip(70));
    let peer = crate::types::Node { id: member(1), ..node(1, address) };
    host.net.set_peers(1, &[peer]);
    for _ in 0..3 {
        host.send(Destination::AllPeers, &query(1));
        host.skew += Duration::from_secs(6);
        host.turn();
    }
    assert!(health(&host).failed_at.is_some());
    let (mut own, mut strange) = (client_from(&host, ip(70)), client_from(&host, ip(71)));
    let later = Header { configuration: 2, ..header(3) };
    own.write_all(&packets(&[Message::NotAccepted(later), query(4)])).unwrap();
    strange.write_all(&packet(&Message::NotAccepted(header(5)))).unwrap();
    host.decrees(3);
    assert!(health(&host).failed_at.is_some());
    own.write_all(&packet(&Message::NotAccepted(header(6)))).unwrap();
    host.decrees(4);
    assert!(health(&host).failed_at.is_none());
    drop(silent);
}
