//! A new service begins a set from the empty state only on purpose [V7-69].

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use super::harness::{Cluster, TestReplica, configuration, recovered, settings};
use crate::engine::{Event, FoundingSigns, LogFileInfo, Parameters, Recovered, Wait};
use crate::types::{Ballot, Configuration, Decree, Node, Position};

const LONG: Duration = Duration::from_secs(60);

fn new_service(member: u64) -> Parameters {
    Parameters { is_new_service: true, ..settings(member) }
}

fn on_empty_directory(settings: Parameters, set: &Configuration, signs: FoundingSigns) -> TestReplica {
    let logs = vec![LogFileInfo { name: Decree::ZERO, votes: None, len: 0 }];
    let disk = Recovered { logs, ..recovered(set, Position::default(), Ballot::EMPTY) };
    let seed = settings.member.as_number().unwrap();
    let mut replica = TestReplica::new(settings, disk, seed);
    replica.give(vec![Event::FoundingSigns(Box::new(signs))]);
    replica
}

fn signs(is_marked: bool) -> FoundingSigns {
    FoundingSigns { is_marked, init_command: "rsl init /data/1".to_owned(), nearby_history: None }
}

fn asks_for_mark() -> Option<Wait> {
    Some(Wait::Mark { command: "rsl init /data/1".to_owned() })
}

/// A set of one whose member is listed with this IP address and host name.
fn alone_at(ip: Ipv4Addr, host: &'static str) -> Configuration {
    let mut set = configuration([1]);
    let node = &mut Arc::make_mut(&mut set.members).nodes[0];
    *node = Node { ip, host_name: host.into(), ..node.clone() };
    set
}

#[test]
fn a_set_begins_when_enough_founders_are_marked() {
    for (size, marked, begins) in [(1, 0, false), (1, 1, true), (3, 0, false), (3, 1, false), (3, 2, true)] {
        let set = configuration(1..=size);
        let founder =
            |member| (member, on_empty_directory(new_service(member), &set, signs(member <= marked)));
        let mut cluster = Cluster::of((1..=size).map(founder));
        cluster.run(LONG);
        assert_eq!(cluster.primary().is_some(), begins, "{marked} marks of {size}");
        // An unmarked founder joins a set that has begun.
        let wait = if begins { None } else { asks_for_mark() };
        assert_eq!(cluster.replicas[&size].engine.waits_for(), wait, "{marked} marks of {size}");
    }
}

#[test]
fn a_waiting_founder_takes_a_late_mark() {
    let mut founder = on_empty_directory(new_service(1), &alone_at([10, 0, 0, 1].into(), ""), signs(false));
    founder.wait(LONG);
    assert_eq!(founder.engine.waits_for(), asks_for_mark());
    founder.give(vec![Event::FoundingSigns(Box::new(signs(true)))]);
    founder.wait(LONG);
    assert!(founder.engine.is_primary());
}

#[test]
fn a_new_service_needs_the_mark_at_every_address() {
    let begins = |settings, set: &Configuration| {
        let mut founder = on_empty_directory(settings, set, signs(false));
        founder.wait(LONG);
        founder.engine.is_primary()
    };
    let by_name = Ipv4Addr::UNSPECIFIED;
    for (ip, host) in [(Ipv4Addr::LOCALHOST, ""), (by_name, "localhost"), ([10, 0, 0, 1].into(), "")] {
        let set = alone_at(ip, host);
        assert!(!begins(new_service(1), &set), "{ip} {host}");
        assert!(begins(settings(1), &set), "a ported service");
    }
}

#[test]
fn a_nearby_history_stops_a_new_service_despite_the_mark() {
    let set = alone_at(Ipv4Addr::LOCALHOST, "");
    let signs = FoundingSigns { nearby_history: Some("/data/old".to_owned()), ..signs(true) };
    let mut founder = on_empty_directory(new_service(1), &set, signs.clone());
    founder.wait(LONG);
    assert_eq!(founder.engine.waits_for(), Some(Wait::NearbyHistory { path: "/data/old".to_owned() }));

    let mut ported = on_empty_directory(settings(1), &set, signs);
    ported.wait(LONG);
    assert!(ported.engine.is_primary());
}
