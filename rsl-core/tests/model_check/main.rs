//! Model checking of the core rules: every interleaving of a few replicas within small bounds.
//!
//! The replicas are the production engine, outbox, codecs, log writer and restart; nothing is abstracted away from them.
//! What is bounded is what may happen: status rounds (each an election, or a replica that catches up), requests,
//! configuration changes (the set without its last member), crashes, and how many messages arrive twice. Any message may
//! be lost, and any order is tried. A crash takes what was not synced, or leaves it; with *synced at once* nothing is
//! unsynced between two events. Time stands still: an election begins when the checker says so. A status query and its
//! answer are one step. The first member leads when it begins.
//!
//! | test | replicas; rounds, requests, changes, crashes, repeats | states |
//! |---|---|---|
//! | `two_replicas` | 2; 2, 1, 0, 1, 0 | 19,195 |
//! | `a_message_twice` | 2; 1, 1, 0, 0, 1 | 849 |
//! | `an_election_under_a_request` | 3; 1, 1, 0, 0, 0 | 29,957 |
//! | `a_smaller_set` | 2; 1, 1, 1, 1, 0 | 10,515 |
//! | `a_lost_disk` | 2; 2, 1, 0, 0, 0, one loses its disk | 7,966 |
//! | `two_votes_in_flight` | version 7: 2; 1, 2, 0, 1, 0, synced at once | 1,348 |
//! | `nightly_an_activation` | version 7: 2; 2, 2, 0, 1, 0 | 130,518 |
//! | | version 7: 3; 1, 2, 0, 0, 0, synced at once | 101,090 |
//! | `nightly_votes_in_flight` | version 7: 3; 1, 2, 0, 0, 0, synced at once | 149,724 |
//! | | version 7: 2; 2, 3, 0, 1, 0, synced at once | 92,926 |
//! | | version 7: 2; 1, 2, 1, 0, 0 | 5,577 |
//! | `nightly_an_election_and_a_crash` | 3; 1, 1, 0, 1, 0 | 232,507 |
//! | `nightly_three_elections` | 2; 3, 1, 0, 1, 0 | 346,400 |
//! | `nightly_two_crashes` | 2; 2, 1, 0, 2, 0 | 89,157 |
//! | `nightly_a_change_among_three` | 3; 1, 0, 1, 0, 0 | 120,726 |
//! | | 3; 1, 1, 1, 0, 0, synced at once | 208,961 |
//! | `nightly_two_elections` | 3; 2, 1, 0, 0, 0, synced at once | 3,180,930 |
//! | | 3; 2, 0, 1, 0, 0, synced at once | 8,717,804 |
//! | `nightly_a_lost_disk_and_a_crash` | 2; 3, 1, 0, 1, 0, one loses its disk | 1,290,256 |
//! | `nightly_a_lost_disk_among_three` | 3; 2, 1, 0, 0, 0, one loses its disk, synced at once | 19,408,738 |
//!
//! What runs in every test run takes 4 s of one core in a debug build; the nightly tests take several minutes and
//! gigabytes, optimised.

mod cluster;
mod replica;

use cluster::{Bounds, Cluster};
use replica::Weakness;
use stateright::{Checker, HasDiscoveries, Model};

const fn bounds(rounds: u8, requests: u8, changes: u8, crashes: u8) -> Bounds {
    Bounds { rounds, requests, changes, crashes, losses: 0, repeats: 0 }
}

/// Visits every state; all rules hold in each, and the states that make it interesting are among them.
fn check(model: Cluster) {
    let checker = model.checker().spawn_bfs().join();
    println!("{} states, depth {}", checker.unique_state_count(), checker.max_depth());
    for (property, path) in checker.discoveries() {
        let rule = checker.model().broken(path.last_state());
        let always = checker.model().property(property).expectation == stateright::Expectation::Always;
        assert!(!always, "not always: {property} ({rule:?}) after {:?}", path.into_actions());
    }
    checker.assert_properties();
}

/// [PROTO-11] [PROTO-12] [PROTO-13] [PROTO-14] [PROTO-15] [PROTO-16] [PROTO-17] [PROTO-26]: two elections and a crash among
/// two replicas, one request.
#[test]
fn two_replicas() {
    check(Cluster::new(2, bounds(2, 1, 0, 1)));
}

/// [PROTO-34]: the same with a message that arrives twice.
#[test]
fn a_message_twice() {
    check(Cluster::new(2, Bounds { repeats: 1, ..bounds(1, 1, 0, 0) }));
}

/// [PROTO-5] [PROTO-21] [PROTO-91]: another member is elected while a request is under way; records become durable at any
/// time.
#[test]
fn an_election_under_a_request() {
    check(Cluster::new(3, bounds(1, 1, 0, 0)));
}

/// [PROTO-142] [PROTO-147] [PROTO-149]: a change to a smaller set, an election, a crash.
#[test]
fn a_smaller_set() {
    check(Cluster::new(2, bounds(1, 1, 1, 1)));
}

/// [HARD-395]: one of two loses its disk and returns; two elections, one request.
#[test]
fn a_lost_disk() {
    check(Cluster::new(2, Bounds { losses: 1, ..bounds(2, 1, 0, 0) }));
}

/// [HARD-395]: one of three loses its disk while a request is under way, and hears from both others before it votes.
/// A third status round needs more than 20 GB of memory.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_a_lost_disk_among_three() {
    check(Cluster::new(3, Bounds { losses: 1, ..bounds(2, 1, 0, 0) }).syncs_at_once());
}

/// [HARD-395]: the same among two, with a crash, perhaps on the way back.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_a_lost_disk_and_a_crash() {
    check(Cluster::new(2, Bounds { losses: 1, ..bounds(3, 1, 0, 1) }));
}

/// [PROTO-11] [PROTO-17] [PROTO-26]: an election, a request and a crash among three.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_an_election_and_a_crash() {
    check(Cluster::new(3, bounds(1, 1, 0, 1)));
}

/// [PROTO-11] [PROTO-26]: three elections and a crash among two.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_three_elections() {
    check(Cluster::new(2, bounds(3, 1, 0, 1)));
}

/// [PROTO-26]: two crashes among two.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_two_crashes() {
    check(Cluster::new(2, bounds(2, 1, 0, 2)));
}

/// [PROTO-142] [PROTO-147]: a change among three, with a request and an election in the old set.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_a_change_among_three() {
    check(Cluster::new(3, bounds(1, 0, 1, 0)));
    check(Cluster::new(3, bounds(1, 1, 1, 0)).syncs_at_once());
}

/// [PROTO-21] [PROTO-23]: two elections among three, with a request, and with a change.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_two_elections() {
    check(Cluster::new(3, bounds(2, 1, 0, 0)).syncs_at_once());
    check(Cluster::new(3, bounds(2, 0, 1, 0)).syncs_at_once());
}

/// [V7-12] [V7-14] [V7-21]: two votes in flight, an election and a crash among two.
#[test]
fn two_votes_in_flight() {
    check(Cluster::new(2, bounds(1, 2, 0, 1)).pipelining_after(2).syncs_at_once());
}

/// [V7-4] [V7-6]: elections and a crash before, during and after the activation.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_an_activation() {
    check(Cluster::new(2, bounds(2, 2, 0, 1)).pipelining_after(0));
    check(Cluster::new(3, bounds(1, 2, 0, 0)).pipelining_after(0).syncs_at_once());
}

/// [V7-16] [V7-17] [V7-19]: votes in flight meet an election among three, a crash, and a change of the set.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_votes_in_flight() {
    check(Cluster::new(3, bounds(1, 2, 0, 0)).pipelining_after(2).syncs_at_once());
    check(Cluster::new(2, bounds(2, 3, 0, 1)).pipelining_after(2).syncs_at_once());
    check(Cluster::new(2, bounds(1, 2, 1, 0)).pipelining_after(2));
}

/// Weakens a rule; the checker finds a way to break `property`.
fn finds(weakness: Weakness, model: Cluster, property: &'static str) {
    let found = HasDiscoveries::AnyOf([property].into());
    let checker = model.weakened(weakness).checker().finish_when(found).spawn_bfs().join();
    assert!(checker.discovery(property).is_some(), "{weakness:?} breaks nothing");
}

/// The check can fail: answers before what they say is durable.
#[test]
fn a_missing_gate_is_found() {
    finds(Weakness::NoGate, Cluster::new(3, bounds(1, 0, 0, 0)), "promises are kept");
}

/// The check can fail: a restart that forgets promises.
#[test]
fn a_forgotten_promise_is_found() {
    finds(Weakness::ForgetsPromises, Cluster::new(3, bounds(1, 0, 0, 1)), "promises are kept");
}

/// The check can fail: a replica that has lost its disk votes at once.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_an_emptied_voter_is_found() {
    let model = |requests| Cluster::new(3, Bounds { losses: 1, ..bounds(2, requests, 0, 0) }).syncs_at_once();
    // The bounds of `nightly_a_lost_disk_among_three`.
    finds(Weakness::VotesWhenEmpty, model(1), "a primary has all chosen decrees");
    finds(Weakness::VotesWhenEmpty, model(2), "one value is chosen");
}

/// The check can fail: one vote is a majority.
#[test]
fn a_quorum_of_one_is_found() {
    let model = Cluster::new(3, bounds(1, 2, 0, 0)).syncs_at_once();
    finds(Weakness::QuorumOfOne, model, "one value is executed");
}

/// The check can fail: votes below the promise are acknowledged.
#[test]
fn acknowledging_below_the_promise_is_found() {
    let model = Cluster::new(3, bounds(1, 2, 0, 0)).syncs_at_once();
    finds(Weakness::AcceptsBelowPromise, model, "one value is chosen");
}
