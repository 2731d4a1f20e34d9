//! Peers with several addresses, and peers behind address translation.

use std::net::Ipv6Addr;

use super::*;
use crate::tls::Tls;
use crate::tls::fixture::{Authority, pinned};
use crate::types::DirectoryId;
use crate::wire::Announcement;

/// An address that no other file of tests has.
fn own_ip(last: u8) -> IpAddr {
    [127, 0, 7, last].into()
}

/// Has `caller` send a message as member 1. Returns the address with which `host` reports it.
fn reported(caller: &mut Host, host: &mut Host) -> IpAddr {
    reported_at(host.address(), caller, host)
}

fn reported_at(address: SocketAddr, caller: &mut Host, host: &mut Host) -> IpAddr {
    host.messages.clear();
    caller.net.set_peers(1, &[node(2, ([0; 4], address.port()).into())]);
    caller.net.set_address(member(2), address, 8);
    caller.send(Destination::AllPeers, &query(1));
    host.until("the message", |host| {
        caller.turn();
        !host.messages.is_empty()
    });
    host.messages[0].0.address.ip()
}

fn announce(host: &mut Host, ip: IpAddr) {
    let announcement = Announcement::new(1, DirectoryId::from_bytes([1; 16]).unwrap(), v4(ip), 7, 8);
    host.net.announce(announcement, &query(9)).unwrap();
}

/// [HARD-104]
#[test]
fn a_message_counts_from_any_address_of_its_member() {
    let (mut host, mut caller) = (Host::start(own_ip(1)), Host::start(own_ip(2)));
    let in_use = own_ip(3);
    host.net.set_peers(1, &[node(1, SocketAddr::new(in_use, 7))]);
    assert_eq!(reported(&mut caller, &mut host), own_ip(2));
    assert_eq!(host.net.take_elsewhere().len(), 1);
    host.net.set_addresses(host.now(), member(1), vec![in_use, own_ip(2)]);
    assert_eq!(reported(&mut caller, &mut host), in_use);
    assert!(host.net.take_elsewhere().is_empty() && host.net.is_peer(own_ip(2)));
}

/// Nothing else is to be sent. The learn port at the other address may be that of another set.
#[test]
fn a_name_with_several_addresses_is_called_and_transfers_stay_at_the_one_in_use() {
    let mut host = Host::start(own_ip(10));
    announce(&mut host, own_ip(10));
    let ((_closed, refuses), (_learn, learn)) = (reserved(own_ip(11)), listener(own_ip(12)));
    let first = SocketAddr::new(own_ip(11), learn.port());
    host.net.set_peers(1, &[Node { ip: Ipv4Addr::UNSPECIFIED, ..node(2, refuses) }]);
    host.net.set_address(member(2), refuses, learn.port());
    host.net.set_addresses(host.now(), member(2), vec![own_ip(11), own_ip(12)]);
    host.until("the failure", |host| !host.unreachable.is_empty());
    assert!(!host.net.take_answered(member(2)));
    let (timeouts, canceller) = Default::default();
    crate::learn::open(first, &query(1), timeouts, &canceller).unwrap_err();
}

/// Only TLS and the setting together do that. The proxy's address then has the connection limits of a
/// member's [HARD-104].
#[test]
fn a_certificate_can_replace_the_address() {
    let own = Authority::new("root").issue("own");
    let ((tls, _kept), proxy, listed) = (pinned(&own, &own), own_ip(21), own_ip(22));
    for (tls, setting, expected) in [(&tls, true, listed), (&tls, false, proxy), (&Tls::plain(), true, proxy)]
    {
        let (mut host, mut caller) = (Host::start(own_ip(20)), Host::start(proxy));
        [&mut host, &mut caller].into_iter().for_each(|host| host.net.set_tls(tls.clone()));
        host.net.set_known_by_certificate(setting);
        announce(&mut caller, listed);
        assert_eq!(reported(&mut caller, &mut host), expected, "before it is a peer");
        assert!(!host.net.is_peer(proxy));
        announce(&mut caller, Ipv4Addr::UNSPECIFIED.into());
        assert_eq!(reported(&mut caller, &mut host), proxy, "nothing says where it is");
        host.net.set_peers(1, &[node(1, SocketAddr::new(listed, 7))]);
        assert_eq!(reported(&mut caller, &mut host), expected);
        assert_eq!(host.net.is_peer(proxy), expected == listed);
    }
}

/// [WIRE-4]
#[test]
fn a_listener_on_both_families_recognizes_peers_of_each() {
    let mut host = Host::start(Ipv6Addr::UNSPECIFIED.into());
    let port = host.address().port();
    for ip in [own_ip(50), Ipv6Addr::LOCALHOST.into()] {
        host.net.set_peers(1, &[node(1, ([0; 4], 7).into())]);
        host.net.set_address(member(1), (ip, 7).into(), 8);
        assert_eq!(reported_at((ip, port).into(), &mut Host::start(ip), &mut host), ip);
        assert!(host.net.take_elsewhere().is_empty() && host.net.is_peer(ip));
    }
}

/// [HARD-104]
#[test]
fn a_caller_on_the_loopback_of_ipv6_may_announce_that_of_ipv4() {
    let own = Authority::new("root").issue("own");
    let (tls, _kept) = pinned(&own, &own);
    let [mut host, mut caller] = [(); 2].map(|()| Host::start(Ipv6Addr::LOCALHOST.into()));
    host.net.set_tls(tls.clone());
    caller.net.set_tls(tls);
    host.net.set_known_by_certificate(true);
    announce(&mut caller, own_ip(51));
    assert_eq!(reported(&mut caller, &mut host), own_ip(51));
}
