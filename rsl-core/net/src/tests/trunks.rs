//! Connections whose lanes share a trunk [V7-28].

use std::sync::Arc;

use test_support::until_ok;

use super::pair::Pair;
use super::*;
use crate::tls::Tls;
use crate::tls::fixture::{Authority, pinned};
use crate::trunk::{Access, FEWEST_REPLICAS, Trunks};

/// The trunks of a process that has other replicas too.
struct Process {
    trunks: Arc<Trunks>,
    _others: Vec<Access>,
}

impl Process {
    fn with(others: usize) -> Process {
        let (trunks, (place, _)) = (Trunks::new().unwrap(), crate::tests::forwarding::forwarding_place());
        let others = (0..others).map(|_| Access::new(Arc::clone(&trunks), place.clone())).collect();
        Process { trunks, _others: others }
    }

    fn busy() -> Process {
        Process::with(FEWEST_REPLICAS - 1)
    }
}

/// A replica in each process. The first has asked the second for its status.
fn pair(last: u8, processes: [&Process; 2], tls: Option<[Tls; 2]>) -> Pair {
    let mut processes = processes.into_iter();
    let mut pair = Pair::new(last, tls, |host| {
        let (place, notified) = crate::tests::forwarding::forwarding_place();
        host.net.set_trunks(Arc::clone(&processes.next().unwrap().trunks), place);
        host.notified = Some(notified);
    });
    pair.host.send(Destination::Peer(member(2)), &query(1));
    pair
}

/// Sends votes until both ends have this many open lanes.
fn until_lanes(pair: &mut Pair, count: usize) {
    let end = std::time::Instant::now() + TEST_TIMEOUT;
    while pair.open_lanes() != (count, count) {
        assert!(std::time::Instant::now() < end, "{:?}", pair.open_lanes());
        pair.send(1);
    }
}

fn until_counts(process: &Process, counts: (usize, usize)) {
    until_ok(|| {
        if process.trunks.counts() == counts { Ok(()) } else { Err(format!("{:?}", process.trunks.counts())) }
    });
}

/// Two sets have one trunk. Packets of all sizes arrive whole, and the trunk outlives the set that has opened
/// it.
#[test]
fn sets_share_a_trunk() {
    let (one, other) = (Process::busy(), Process::with(0));
    let [mut first, mut second] = [140, 141].map(|last| pair(last, [&one, &other], None));
    until_lanes(&mut first, 1);
    until_lanes(&mut second, 1);
    assert_eq!((one.trunks.counts(), other.trunks.counts()), ((1, 2), (1, 2)));
    for size in [1, 100_000, BIG] {
        first.send(size);
        second.send(size);
    }
    drop(first);
    second.send(1000);
    assert_eq!((second.open_lanes(), one.trunks.counts()), ((1, 1), (1, 1)));
    drop(second);
    until_counts(&one, (0, 0));
    until_counts(&other, (0, 0));
}

/// What was on a trunk that breaks arrives over the connection of its set. Later there is a new trunk.
#[test]
fn a_broken_trunk_loses_no_packet() {
    for (last, side) in [(142, 0), (143, 1)] {
        let processes = [Process::busy(), Process::busy()];
        let mut pair = pair(last, processes.each_ref(), None);
        until_lanes(&mut pair, 1);
        let long = vote(1000, BIG);
        pair.host.send(Destination::Peer(member(2)), &long);
        processes[side].trunks.cut();
        until_lanes(&mut pair, 0);
        pair.send(1);
        assert!(pair.other.messages.iter().any(|(_, message)| *message == long));
        assert!(pair.host.unreachable.is_empty() && pair.host.net.stats().connected == 1);
        pair.host.skew += Duration::from_secs(10);
        pair.other.skew += Duration::from_secs(10);
        until_lanes(&mut pair, 1);
    }
}

/// What the other end has answered is not sent again when the trunk breaks.
#[test]
fn a_broken_trunk_repeats_no_answered_packet() {
    let processes = [Process::busy(), Process::busy()];
    let mut pair = pair(149, processes.each_ref(), None);
    until_lanes(&mut pair, 1);
    pair.host.messages.clear();
    pair.host.send(Destination::Peer(member(2)), &query(2));
    pair.until("the answer", |pair| !pair.host.messages.is_empty());
    let before = pair.other.net.stats().packets_received;
    processes[0].trunks.cut();
    pair.until("the end of the lane", |pair| pair.open_lanes() == (0, 0));
    pair.send(1);
    assert_eq!(pair.other.net.stats().packets_received, before + 1);
}

/// Few replicas, replicas of one process and encrypted connections have no trunk.
#[test]
fn trunks_are_not_for_everybody() {
    let authority = Authority::new("root");
    let (a, b) = (authority.issue("a"), authority.issue("b"));
    let ((first, _kept), (second, _also)) = (pinned(&a, &b), pinned(&b, &a));
    let (few, one, other) = (Process::with(FEWEST_REPLICAS - 2), Process::busy(), Process::busy());
    for (last, processes, tls) in
        [(144, [&few, &other], None), (145, [&one, &one], None), (146, [&one, &other], Some([first, second]))]
    {
        let mut pair = pair(last, processes, tls);
        for _ in 0..30 {
            pair.send(1);
            assert_eq!((pair.open_lanes(), processes[0].trunks.counts()), ((0, 0), (0, 0)), "case {last}");
        }
    }
}

/// A connection becomes a trunk only if it knows a lane that a member has offered.
#[test]
fn a_trunk_needs_an_offer() {
    let (one, other) = (Process::busy(), Process::busy());
    let mut pair = pair(147, [&one, &other], None);
    until_lanes(&mut pair, 1);
    for host in [&mut pair.other, &mut Host::start(ip(148))] {
        let mut stream = client(host);
        stream.write_all(b"RSLTRUNK12345678").unwrap();
        closes(host, &mut stream);
        assert_eq!(host.net.stats().refused, 1);
    }
    assert_eq!(other.trunks.counts(), (1, 1));
    pair.send(1);
}

/// Both ends report a connection, after its last packet, whether that came over its socket or over a
/// lane [V7-27].
#[test]
fn each_connection_is_reported_when_it_ends() {
    let (one, other) = (Process::busy(), Process::with(0));
    let mut pair = pair(139, [&one, &other], None);
    for _ in 0..3 {
        until_lanes(&mut pair, 1);
        pair.send(1);
        let (Origin { connection: inbound, .. }, _) = *pair.other.messages.last().unwrap();
        let (Origin { connection: outbound, .. }, _) = *pair.host.messages.last().unwrap();
        assert!(!pair.host.ended.contains(&outbound) && !pair.other.ended.contains(&inbound));
        pair.host.net.redial(pair.host.now(), member(2), &mut Vec::new());
        pair.until("the ends", |pair| {
            pair.host.ended.contains(&outbound) && pair.other.ended.contains(&inbound)
        });
    }
}
