//! Several engines on a network without faults: elections, replication, fail-over, catching up.

use std::time::Duration;

use super::harness::Cluster;
use crate::engine::{AbortReason, Apply, Command, Event, Role};
use crate::types::ProtocolVersion;

const LONG: Duration = Duration::from_secs(120);

fn elected(count: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(count, |_, _| {});
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_secs(1));
    let primary = cluster.primary().unwrap();
    (cluster, primary)
}

/// A new set elects one primary. Every replica executes the requests once and in
/// order [PROTO-116] [PROTO-128].
#[test]
fn a_fresh_set_elects_and_replicates() {
    let requests: Vec<&str> = "a b c d e f g h i j k l m n o p q r s t".split(' ').collect();
    for count in [1, 2, 3, 4, 5, 7] {
        let (mut cluster, primary) = elected(count);
        for (token, request) in (1..).zip(&requests) {
            cluster.replicas.get_mut(&primary).unwrap().replicate(token, request);
            cluster.run(Duration::from_millis(10));
        }
        cluster.run(Duration::from_secs(3));
        let expected: Vec<_> = (1..=20).map(|token| (token, None)).collect();
        assert_eq!(cluster.replicas[&primary].ended(), expected, "{count} members");
        cluster.check_agreement();
        for (member, replica) in &cluster.replicas {
            let mut executed = Vec::new();
            for apply in &replica.applied {
                if let Apply::Execute { vote, .. } = apply {
                    executed.extend(vote.request_slices().map(|request| str::from_utf8(request).unwrap()));
                }
            }
            assert_eq!(executed, requests, "member {member} of {count}");
        }
        assert_eq!(cluster.primary(), Some(primary));
    }
}

/// Founders that get the right to vote at the same time take turns, and need only one election [V7-57].
#[test]
fn founders_leave_the_first_election_to_higher_ids() {
    let mut cluster = Cluster::new(3, |_, _| {});
    cluster.replicas.get_mut(&3).unwrap().may_lead = false;
    cluster.run_until(LONG, |cluster| cluster.replicas[&1].engine.role() == Role::Secondary);
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    assert_eq!(cluster.primary(), Some(2));
    assert_eq!(cluster.replicas[&1].engine.status().promised.id, 1, "there was one election");
}

/// A disconnected primary is replaced. When it is back, it aborts its requests and follows the new primary
/// [SCN-25] [SCN-28] [PROTO-125] [PROTO-131].
#[test]
fn a_lost_primary_is_replaced() {
    let (mut cluster, first) = elected(3);
    cluster.cut.push(first);
    cluster.replicas.get_mut(&first).unwrap().replicate(1, "lost");
    cluster.run_until(LONG, |cluster| cluster.primary().is_some_and(|primary| primary != first));
    let second = cluster.primary().unwrap();
    cluster.run(Duration::from_secs(3));
    assert!(!cluster.replicas[&first].engine.is_primary(), "nobody has answered it for an election delay");
    cluster.replicas.get_mut(&second).unwrap().replicate(2, "kept");
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.replicas[&second].ended(), [(2, None)]);
    cluster.cut.clear();
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.replicas[&first].ended(), [(1, Some(AbortReason::NotPrimary))]);
    assert_eq!(cluster.replicas[&first].engine.role(), Role::Secondary);
    cluster.check_agreement();
    assert_eq!(cluster.primary(), Some(second));
}

/// A member that was disconnected learns the votes that it missed and participates again [XFER-14] [XFER-10].
#[test]
fn an_absent_member_catches_up() {
    let (mut cluster, primary) = elected(3);
    let away = (1..=3).find(|member| *member != primary).unwrap();
    cluster.cut.push(away);
    for token in 1..=50 {
        cluster.replicas.get_mut(&primary).unwrap().replicate(token, "request");
        cluster.run(Duration::from_millis(30));
    }
    let behind = cluster.replicas[&away].engine.status().passed;
    assert!(cluster.replicas[&primary].engine.status().passed.0 >= behind.0 + 50);
    cluster.cut.clear();
    cluster.run(Duration::from_secs(8));
    let passed = cluster.replicas[&primary].engine.status().passed;
    assert!(cluster.replicas[&away].engine.status().passed >= passed.previous());
    assert_eq!(cluster.primary(), Some(primary), "nobody was disturbed");
    cluster.check_agreement();
}

/// One primary with a higher protocol version raises the version of all
/// members [SCN-48] [PROTO-41] [PROTO-42] [PROTO-43] [PROTO-44] [PROTO-70] [WIRE-109].
#[test]
fn a_higher_version_spreads_from_the_primary() {
    let mut cluster = Cluster::new(3, |member, settings| {
        settings.version = if member == 1 { ProtocolVersion::V5 } else { ProtocolVersion::V3 };
    });
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_secs(1));
    if cluster.primary() != Some(1) {
        cluster.replicas.get_mut(&1).unwrap().command(Command::AttemptPromotion);
        cluster.run_until(LONG, |cluster| cluster.primary() == Some(1));
    }
    cluster.run(Duration::from_secs(6));
    for replica in cluster.replicas.values() {
        assert_eq!(replica.engine.status().version, ProtocolVersion::V5);
    }
    cluster.check_agreement();
}

/// A primary that gives up leadership stops, and another member takes over without waiting for the election
/// delay [SCN-29] [PROTO-113] [PROTO-114].
#[test]
fn a_relinquishing_primary_hands_over() {
    let (mut cluster, first) = elected(3);
    cluster.replicas.get_mut(&first).unwrap().command(Command::RelinquishPrimary);
    cluster.run(Duration::from_millis(200));
    assert_eq!(cluster.replicas[&first].stopped, Some(crate::engine::StopReason::Relinquished));
    cluster.cut.push(first);
    cluster.run_until(Duration::from_secs(3), |cluster| {
        cluster.primary().is_some_and(|primary| primary != first)
    });
    cluster.check_agreement();
}

/// With the switch, a primary that gives up leadership continues as a secondary. Its successor may need its
/// vote, and may hand back at once [HARD-321].
#[test]
fn a_relinquishing_primary_steps_down_in_place() {
    for (members, pipelining) in [(2, false), (3, false), (2, true), (3, true)] {
        let (mut cluster, mut primary) = elected(members);
        for replica in cluster.replicas.values_mut() {
            replica.engine.cx.settings.steps_down_in_place = true;
            replica.queued.push(Event::MayPipeline(pipelining));
        }
        for _ in 0..4 {
            let last = primary;
            cluster.replicas.get_mut(&last).unwrap().command(Command::RelinquishPrimary);
            cluster.run_until(Duration::from_secs(3), |cluster| {
                cluster.primary().is_some_and(|primary| primary != last)
            });
            primary = cluster.primary().unwrap();
            assert_eq!(cluster.replicas[&last].stopped, None);
            assert!(!cluster.replicas[&last].engine.is_primary());
        }
        assert_eq!(cluster.replicas[&primary].engine.is_pipelining(), pipelining);
        cluster.check_agreement();
    }
}

/// An idle primary proposes an empty vote every heartbeat interval, and every peer accepts it, long before
/// the smallest election delay is over [PROTO-110] [PROTO-112] [PROTO-178].
#[test]
fn an_idle_primary_beats() {
    let (mut cluster, primary) = elected(3);
    let before = cluster.replicas[&primary].engine.status().passed.0;
    cluster.run(Duration::from_secs(20));
    let beats = cluster.replicas[&primary].engine.status().passed.0 - before;
    assert!((9..=10).contains(&beats), "{beats} heartbeats in 20 s");
    for _ in 0..5 {
        let accepted = |cluster: &Cluster| -> Vec<_> {
            cluster.replicas.values().map(|replica| replica.engine.status().accepted.decree).collect()
        };
        let before = accepted(&cluster);
        cluster.run(Duration::from_secs(4));
        assert!(before.iter().zip(accepted(&cluster)).all(|(before, after)| *before < after));
    }
}
