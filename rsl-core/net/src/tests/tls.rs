//! Packet connections with TLS.

use super::*;
use crate::tls::Tls;
use crate::tls::fixture::{Adjust, Authority, OTHER_SECRET, Place, SECRET, pinned, with_secrets};

/// Two hosts that know each other, each with its settings.
fn pair(last: u8, settings: [Tls; 2]) -> [Host; 2] {
    let mut hosts = settings.map(|tls| {
        let mut host = Host::start(ip(last));
        host.net.set_tls(tls);
        host
    });
    let addresses = [hosts[0].address(), hosts[1].address()];
    hosts[0].net.set_peers(1, &[node(2, addresses[1])]);
    hosts[1].net.set_peers(1, &[node(1, addresses[0])]);
    hosts
}

/// Small and large packets arrive whole and in order, in both
/// directions [WIRE-43] [TLS-12] [TLS-13] [TLS-25].
#[test]
fn packets_arrive_encrypted() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let ((first, _kept), (second, _also)) = (pinned(&a, &b), pinned(&b, &a));
    let [mut host, mut other] = pair(60, [first, second]);
    let messages = [query(1), vote(2, 100), vote(3, BIG), vote(4, 16384), query(5)];
    for message in &messages {
        host.send(Destination::Peer(member(2)), message);
    }
    host.until("all messages", |host| {
        other.turn();
        host.flush();
        other.messages.len() == messages.len()
    });
    let arrived: Vec<Message> = other.messages.iter().map(|(_, message)| message.clone()).collect();
    assert_eq!(arrived, messages);
    let answer = Message::NotAccepted(header(6));
    let connection = other.messages[0].0.connection;
    other.send(Destination::Connection(connection), &answer);
    host.until("the answer", |host| {
        other.turn();
        !host.messages.is_empty()
    });
    assert_eq!(host.messages[0].1, answer);
}

/// A peer with another certificate, without TLS, or with TLS where there is none gets nothing through, and
/// attempts become rare [TLS-13] [TLS-29] [TLS-31].
#[test]
fn foreign_peers_are_refused() {
    let authority = Authority::new("root");
    let (a, b, c) = (authority.issue("a"), authority.issue("b"), authority.issue("c"));
    let ((known, _a), (stranger, _b)) = (pinned(&a, &b), pinned(&c, &a));
    for (last, settings) in
        [(61, [stranger, known.clone()]), (62, [Tls::plain(), known.clone()]), (63, [known, Tls::plain()])]
    {
        let [mut host, mut other] = pair(last, settings);
        let end = std::time::Instant::now() + Duration::from_millis(500);
        while std::time::Instant::now() < end {
            // With TLS 1.3 the client learns only after its first packet that it is refused.
            host.send(Destination::Peer(member(2)), &query(1));
            host.turn();
            other.turn();
        }
        assert!(other.messages.is_empty(), "case {last}");
        // Only attempts with TLS slow down.
        assert!(last == 62 || other.net.stats().accepted < 8, "case {last}: {:?}", other.net.stats());
    }
}

/// Certificates are replaced member by member, while any two members can connect at every step and open
/// connections stay [TLS-1] [TLS-2] [TLS-22] [TLS-23].
#[test]
fn certificates_are_rotated() {
    let authority = Authority::new("root");
    let (old, new) = (authority.issue("old"), authority.issue("new"));
    let (a, b) = (old.thumbprint(), new.thumbprint());
    let places = [Place::new(), Place::new()];
    let settings = [(); 2].map(|()| Tls::plain());
    for (tls, place) in settings.iter().zip(&places) {
        place.write("old.pem", old.both());
        tls.set_source(place.source()).unwrap();
        tls.set_thumbprints(Some(&a), None, false, false).unwrap();
    }
    let [mut host, mut other] = pair(68, settings.clone());
    let mut decree = 0;
    let mut exchange = |new_connection: bool| {
        if new_connection {
            let connections: Vec<_> = other.messages.iter().map(|(from, _)| from.connection).collect();
            connections.into_iter().for_each(|connection| other.net.disconnect(connection));
        }
        decree += 1;
        let before = other.messages.len();
        host.until("the message", |host| {
            // A message that is sent before the end of the old connection is noticed is lost.
            host.send(Destination::Peer(member(2)), &query(decree));
            host.turn();
            other.turn();
            other.messages.len() > before
        });
        other.net.stats().accepted
    };
    // Accept both; install; prefer the new one; forget the old one: each at one member after the other.
    let steps = [(Some(&a), Some(&b)), (Some(&b), Some(&a)), (Some(&b), None)];
    for (step, (a, b)) in steps.into_iter().enumerate() {
        for (tls, place) in settings.iter().zip(&places) {
            if step == 1 {
                place.write("new.pem", new.both());
            }
            let accepted = exchange(false);
            tls.set_thumbprints(a.map(String::as_str), b.map(String::as_str), false, false).unwrap();
            assert_eq!(exchange(false), accepted, "the open connection stays");
            exchange(true);
        }
    }
}

/// An alternative name of a certificate.
fn uri(parameters: &mut rcgen::CertificateParams, name: &str) {
    parameters.subject_alt_names.push(rcgen::SanType::URI(name.try_into().unwrap()));
}

/// With the setting, a certificate must name the member that speaks: a stolen one speaks for no other member.
#[test]
fn a_stolen_certificate_speaks_for_its_owner_only() {
    let authority = Authority::new("root");
    let names: [(Adjust, bool); 4] = [
        (|parameters| uri(parameters, "rsl:member:1"), true),
        (|parameters| ["rsl:member:7", "rsl:member:1"].iter().for_each(|name| uri(parameters, name)), true),
        (|parameters| uri(parameters, "rsl:member:12"), false),
        (|_| {}, false),
    ];
    for (last, (adjust, accepted)) in (80..).step_by(2).zip(names) {
        let speaker = authority.issue_with("speaker", adjust);
        let listener = authority.issue_with("listener", |parameters| uri(parameters, "rsl:member:2"));
        let ((first, _kept), (second, _also)) = (pinned(&speaker, &listener), pinned(&listener, &speaker));
        second.set_member_names(true);
        let [mut host, mut other] = pair(last, [first, second]);
        let end = std::time::Instant::now() + Duration::from_millis(300);
        while other.messages.is_empty() && (accepted || std::time::Instant::now() < end) {
            // The header of this message says that member 1 speaks.
            host.send(Destination::Peer(member(2)), &query(1));
            host.turn();
            other.turn();
        }
        assert_eq!(!other.messages.is_empty(), accepted, "address {last}");
    }
}

/// With the setting, a change ends the open connections whose peer is no longer accepted, and those alone.
/// Without it all of them stay [TLS-24].
#[test]
fn a_change_can_end_connections() {
    let authority = Authority::new("root");
    let (a, b, c) = (authority.issue("a"), authority.issue("b"), authority.issue("c"));
    for (last, ends) in [(90, false), (92, true)] {
        let ((first, _kept), (second, place)) = (pinned(&a, &b), pinned(&b, &a));
        second.set_end_refused(ends);
        let [mut host, mut other] = pair(last, [first, second.clone()]);
        host.send(Destination::Peer(member(2)), &query(1));
        host.until("the first message", |_| {
            other.turn();
            !other.messages.is_empty()
        });
        // The same peers in another order, then without this one.
        place.write("c.pem", c.both());
        for (thumbprints, stays) in [([&a, &b], true), ([&b, &c], !ends)] {
            let [first, second_one] = thumbprints.map(|identity| identity.thumbprint());
            second.set_thumbprints(Some(&first), Some(&second_one), false, false).unwrap();
            other.run(QUIET);
            assert_eq!(other.net.stats().inbound == 1, stays, "ends: {ends}");
        }
    }
}

/// No packet passes between a holder of the secret and anybody else, whoever connects [TLS-38].
#[test]
fn a_wrong_secret_exchanges_no_packet() {
    let ((member_tls, _a), (wrong, _b)) = (with_secrets(SECRET), with_secrets(OTHER_SECRET));
    let (presents_wrong, _c) = with_secrets(format!("{OTHER_SECRET}\n{SECRET}"));
    for (last, stranger) in [(95, wrong), (96, presents_wrong), (97, Tls::plain())] {
        let [mut host, mut other] = pair(last, [member_tls.clone(), stranger]);
        host.until("attempts in both directions", |host| {
            host.send(Destination::Peer(member(2)), &query(1));
            other.send(Destination::Peer(member(1)), &query(1));
            other.turn();
            host.net.stats().accepted >= 2 && other.net.stats().accepted >= 2
        });
        assert!(host.messages.is_empty() && other.messages.is_empty(), "case {last}");
    }
}

/// The pause after failed handshakes would prolong the outage of a set that changes to a secret [TLS-29].
#[test]
fn a_member_that_has_got_the_secret_is_dialled_at_once() {
    let (tls, _kept) = with_secrets(SECRET);
    let [mut host, mut other] = pair(99, [tls.clone(), Tls::plain()]);
    for failures in 1..=10 {
        // The pause ends, and the earlier message expires.
        host.skew += Duration::from_secs(60);
        host.turn();
        host.send(Destination::Peer(member(2)), &query(1));
        host.until("a failed handshake", |host| {
            other.turn();
            host.net.stats().connect_failures >= failures
        });
    }
    let failed_at = host.now();
    other.net.set_tls(tls);
    other
        .send(Destination::Peer(member(1)), &Message::StatusQuery(Header { member: member(2), ..header(1) }));
    host.until("a message to the other member", |host| {
        host.send(Destination::Peer(member(2)), &query(1));
        other.turn();
        !other.messages.is_empty()
    });
    assert!(host.now().since(failed_at) < Duration::from_secs(4));
}

/// Idle connections end in both directions, without a setting [TLS-40].
#[test]
fn a_removed_secret_loses_its_connections() {
    let (first, _kept) = with_secrets(format!("{SECRET}\n{OTHER_SECRET}"));
    let (second, place) = with_secrets(format!("{OTHER_SECRET}\n{SECRET}"));
    let [mut host, mut other] = pair(98, [first, second.clone()]);
    host.send(Destination::Peer(member(2)), &query(1));
    other.send(Destination::Peer(member(1)), &query(1));
    host.until("both messages", |host| {
        other.turn();
        !host.messages.is_empty() && !other.messages.is_empty()
    });
    place.write("secret", OTHER_SECRET);
    second.refresh(rustls::pki_types::UnixTime::now());
    other.turn();
    // A successor may still be in its handshake.
    assert!(other.net.connections().all(|open| open.connecting || open.is_handshaking()));
    host.until("the end of all connections", |host| {
        other.turn();
        host.net.stats().inbound == 0 && other.net.stats().inbound == 0
    });
}

/// [TLS-38]
#[test]
fn a_replaced_secret_never_leaves_a_peer_unreachable() {
    let members = [(); 2].map(|()| with_secrets(format!("{SECRET}\n{OTHER_SECRET}")));
    let mut pair = super::pair::Pair::new(100, Some(members.each_ref().map(|(tls, _)| tls.clone())), |_| ());
    let give = |member: usize, secrets: &str| {
        members[member].1.write("secret", secrets);
        members[member].0.refresh(rustls::pki_types::UnixTime::now());
    };
    let outgoing = |pair: &super::pair::Pair| {
        let connections = pair.host.net.connections().chain(pair.other.net.connections());
        connections.map(|connection| connection.outgoing_secrets()).sum::<usize>()
    };
    pair.send(10);
    give(0, &format!("{OTHER_SECRET}\n{SECRET}"));
    pair.until("the first successor", |pair| {
        pair.host.net.connections().all(|open| open.outgoing_secrets() == 1)
    });
    give(1, &format!("{OTHER_SECRET}\n{SECRET}"));
    pair.until("the second successor", |pair| outgoing(pair) == 0);
    (0..2).for_each(|member| give(member, OTHER_SECRET));
    pair.send(10);
    assert_eq!(pair.host.unreachable, []);
}

/// Handshakes of many strangers take several turns, and a member's does not wait for them.
#[test]
fn handshakes_of_strangers_are_spread() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let (settings, _kept) = pinned(&a, &b);
    let mut host = Host::start(ip(94));
    host.net.set_tls(settings);
    let mut strangers: Vec<TcpStream> = (0..20).map(|_| client(&host)).collect();
    // No TLS, which is noticed when the handshake continues.
    strangers.iter_mut().for_each(|stranger| stranger.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap());
    host.until("all connections", |host| host.net.stats().accepted == 20);
    let mut before = host.net.stats().inbound;
    while before > 0 {
        host.turn();
        let left = host.net.stats().inbound;
        assert!(before - left <= 4, "{before} connections, then {left}");
        before = left;
    }
}
