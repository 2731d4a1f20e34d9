//! Rules of the C++ API for whole replicas: addresses, unknown outcomes, sequence numbers, old versions.

use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use test_support::until;

use super::super::testing::{Event, Recorder, TestDirectory, wait_for};
use crate::replica::{Cookie, Grouping, Replica, StartError, StateMachine};
use crate::settings::Setup;
use crate::types::{Decree, MemberSet, Node, ProtocolVersion};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn members(nodes: &[Node]) -> MemberSet {
    MemberSet { nodes: nodes.to_vec(), ..MemberSet::default() }
}

fn start(setup: Setup) -> Result<(Replica, Arc<Recorder>), StartError> {
    let recorder = Arc::new(Recorder::default());
    Ok((Replica::start(setup, Arc::clone(&recorder) as _)?, recorder))
}

/// Starts the only member in a test directory, and returns when it is primary.
fn sole(place: &TestDirectory, version: ProtocolVersion) -> (Replica, Arc<Recorder>) {
    let node = place.node(0);
    let members = members(std::slice::from_ref(&node));
    let (replica, recorder) =
        start(Setup::new(place.config().build().unwrap(), version, node).members(members)).unwrap();
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    (replica, recorder)
}

/// Starts a member that proposes nothing by itself and starts an election only on request.
fn calm(place: &TestDirectory, index: usize, nodes: &[Node]) -> (Replica, Arc<Recorder>) {
    let hour = Duration::from_secs(3600);
    let config = place.config().heartbeat_interval(hour).election_delay(hour).build().unwrap();
    start(Setup::new(config, ProtocolVersion::V6, nodes[index].clone()).members(members(nodes))).unwrap()
}

/// Makes the replica primary.
fn promote(replica: &Replica, recorder: &Recorder) {
    until(|| {
        replica.attempt_promotion();
        std::thread::sleep(Duration::from_millis(50));
        replica.is_primary()
    });
    wait_for(recorder, |events| events.contains(&Event::Recovered));
}

fn executed(events: &[Event]) -> Vec<(Vec<u8>, u64)> {
    let one = |event: &Event| match event {
        Event::Executed(_, request, cookie) => Some((request.clone(), *cookie)),
        _ => None,
    };
    events.iter().filter_map(one).collect()
}

/// The packet listener, the learn listener and outgoing connections use the address of the replica's own
/// entry. With the option, or if that address is 0, they use all addresses [API-13].
#[test]
fn the_own_address_is_bound() {
    let other = Ipv4Addr::new(127, 99, 99, 99);
    for (listen_on_all, own_ip_known) in [(false, true), (true, true), (false, false)] {
        let place = TestDirectory::new();
        let everywhere = listen_on_all || !own_ip_known;
        let peer = TcpListener::bind((place.ip(1), 0)).unwrap();
        peer.set_nonblocking(true).unwrap();
        // The test needs two adjacent ports, below those that other tests use.
        let is_free = |port: &u16| {
            [*port, port + 1].iter().all(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok())
        };
        let port = (25_000..32_000).step_by(2).find(is_free).unwrap();
        let real = Node { rsl_port: port, ..place.node(0) };
        let node =
            if own_ip_known { real.clone() } else { Node { ip: Ipv4Addr::UNSPECIFIED, ..real.clone() } };
        let second = Node { rsl_port: peer.local_addr().unwrap().port(), ..place.node(1) };
        let setup = Setup::new(place.config().build().unwrap(), ProtocolVersion::V6, node)
            .members(members(&[real, second]))
            .listen_on_all(listen_on_all);
        let (replica, _) = start(setup).unwrap();
        for port in [port, port + 1] {
            TcpStream::connect((place.ip(0), port)).unwrap();
            let elsewhere = TcpStream::connect(SocketAddrV4::new(other, port));
            assert_eq!(elsewhere.is_ok(), everywhere, "port {port}: {elsewhere:?}");
        }
        let mut source = None;
        until(|| peer.accept().map(|(_, from)| source = Some(from.ip())).is_ok());
        // The system chooses the source address of an unbound connection to a loopback address: that address
        // or 127.0.0.1.
        assert_eq!(source == Some(place.ip(0).into()), !everywhere, "{source:?}");
        replica.unload();
    }
}

/// An aborted request may still be executed later, without its cookie, because its vote was in a
/// log [API-73].
#[test]
fn an_aborted_request_may_be_executed_later() {
    let place = TestDirectory::new();
    let nodes = [place.node(0), place.node(1)];
    let (first, seen) = calm(&place, 0, &nodes);
    let (second, other) = calm(&place, 1, &nodes);
    promote(&first, &seen);
    // A new set proposes no request before both know its identity.
    first.replicate(&b"first"[..], Cookie(4), Grouping::Batched).unwrap();
    wait_for(&seen, |events| executed(events).len() == 1);
    second.pause();
    first.replicate(&b"in doubt"[..], Cookie(5), Grouping::Batched).unwrap();
    until(|| first.status().unwrap().accepted.decree > first.highest_passed_sequence_number());
    first.unload();
    assert!(seen.events().contains(&Event::Aborted(3, 5)), "{:?}", seen.events());
    assert_eq!(executed(&seen.events()).len(), 1);
    second.resume();
    let (again, seen) = calm(&place, 0, &nodes);
    promote(&again, &seen);
    // The other replica learns with the next vote what the primary has executed.
    again.replicate(&b"next"[..], Cookie(6), Grouping::Batched).unwrap();
    wait_for(&seen, |events| executed(events).ends_with(&[(b"in doubt".to_vec(), 0), (b"next".to_vec(), 6)]));
    wait_for(&other, |events| executed(events) == [(b"first".to_vec(), 0), (b"in doubt".to_vec(), 0)]);
    again.unload();
    second.unload();
}

/// The sequence number never decreases while a replica runs. After a restart it is one lower until an
/// election confirms the newest logged vote. The directory contains only logs, checkpoints, `Temp`, and files
/// whose names match no legacy pattern [API-103] [API-26].
#[test]
fn the_sequence_number_falls_by_a_restart_only() {
    let place = TestDirectory::new();
    let node = place.node(0);
    let (replica, recorder) = calm(&place, 0, std::slice::from_ref(&node));
    promote(&replica, &recorder);
    let (watched, done) = (replica.clone(), Arc::new(AtomicBool::new(false)));
    let is_done = Arc::clone(&done);
    let watcher = std::thread::spawn(move || {
        let mut last = Decree::ZERO;
        loop {
            // The thread checks once more after the end, however late it is scheduled.
            let is_last = is_done.load(Ordering::Relaxed);
            let now = watched.current_sequence_number();
            assert!(now >= last, "{now} after {last}");
            last = now;
            if is_last {
                return last;
            }
        }
    });
    for cookie in 1..=200 {
        let request = if cookie % 60 == 0 { &b"save"[..] } else { b"x" };
        replica.replicate(request, Cookie(cookie), Grouping::Exclusive).unwrap();
    }
    wait_for(&recorder, |events| executed(events).len() == 200);
    let reached = replica.current_sequence_number();
    replica.unload();
    done.store(true, Ordering::Relaxed);
    assert_eq!(watcher.join().unwrap(), reached);
    let data = place.path().join("101");
    let mut names: Vec<_> = std::fs::read_dir(&data)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.retain(|name| crate::format::FileName::parse(name).is_none());
    names.sort();
    assert!(names.contains(&"Temp".to_owned()), "{names:?}");
    assert!(!names.iter().any(|name| crate::format::is_foreign(name)), "{names:?}");
    std::fs::write(data.join("Temp/left.tmp"), b"over").unwrap();

    let (replica, recorder) = calm(&place, 0, &[node]);
    assert_eq!(replica.current_sequence_number(), reached.previous());
    assert!(!data.join("Temp/left.tmp").exists());
    promote(&replica, &recorder);
    assert!(replica.current_sequence_number() >= reached);
    replica.unload();
}

/// Versions 1 and 2 store no members, so a start in any version needs a member list. After a checkpoint of
/// version 3 has stored the members, the list is optional [API-122].
#[test]
fn leaving_version_2_takes_a_checkpoint_of_version_3() {
    let place = TestDirectory::new();
    let (replica, recorder) = sole(&place, ProtocolVersion::V2);
    replica.replicate(&b"save"[..], Cookie(1), Grouping::Batched).unwrap();
    wait_for(&recorder, |events| events.iter().any(|event| matches!(event, Event::Saved(_))));
    replica.unload();
    let without_list = || {
        let config = place.config().build().unwrap();
        start(Setup::new(config, ProtocolVersion::V4, place.node(0)))
    };
    assert!(matches!(without_list(), Err(StartError::NoMemberSet)));

    let (replica, recorder) = sole(&place, ProtocolVersion::V3);
    replica.replicate(&b"x"[..], Cookie(2), Grouping::Batched).unwrap();
    wait_for(&recorder, |events| executed(events).contains(&(b"x".to_vec(), 2)));
    replica.unload();
    assert!(matches!(without_list(), Err(StartError::NoMemberSet)), "votes do not say the members");

    let (replica, recorder) = sole(&place, ProtocolVersion::V3);
    replica.replicate(&b"save"[..], Cookie(3), Grouping::Batched).unwrap();
    wait_for(&recorder, |events| events.iter().any(|event| matches!(event, Event::Saved(_))));
    replica.unload();
    let (replica, recorder) = without_list().unwrap();
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    assert_eq!(replica.configuration(), (1, Arc::new(members(&[place.node(0)]))));
    replica.unload();
}

/// If a port is in use, the start waits for it instead of failing [API-47].
#[test]
fn a_start_waits_for_its_ports() {
    let place = TestDirectory::new();
    let node = place.node(0);
    let taken = TcpListener::bind((node.ip, node.effective_learn_port())).unwrap();
    let holding = Duration::from_millis(700);
    let began = Instant::now();
    let holder = std::thread::spawn(move || {
        std::thread::sleep(holding);
        drop(taken);
    });
    let config = place.config().build().unwrap();
    let list = members(std::slice::from_ref(&node));
    let (replica, recorder) = start(Setup::new(config, ProtocolVersion::V6, node).members(list)).unwrap();
    let took = began.elapsed();
    assert!(took >= holding && took < TEST_TIMEOUT, "{took:?}");
    wait_for(&recorder, |events| events.contains(&Event::Recovered));
    holder.join().unwrap();
    replica.unload();
}

/// A directory can be replayed while its replica runs [HARD-550].
#[test]
fn a_directory_in_use_is_replayed() {
    let place = TestDirectory::new();
    let (replica, recorder) = sole(&place, ProtocolVersion::V6);
    for request in [&b"a"[..], b"b"] {
        replica.replicate(request, Cookie(1), Grouping::Exclusive).unwrap();
    }
    wait_for(&recorder, |events| executed(events).len() == 2);
    let seen = Arc::new(Recorder::default());
    let machine: Arc<dyn StateMachine> = Arc::clone(&seen) as _;
    let replayed = Replica::replay(&place.path().join("101"), Decree(u64::MAX), &machine).unwrap();
    assert!(replayed.current_sequence_number() > Decree::ZERO);
    assert_eq!(executed(&seen.events())[0], (b"a".to_vec(), 0));
    replica.replicate(&b"c"[..], Cookie(2), Grouping::Batched).unwrap();
    wait_for(&recorder, |events| executed(events).contains(&(b"c".to_vec(), 2)));
    replica.unload();
}
