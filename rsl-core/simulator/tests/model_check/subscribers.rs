//! The checks of leases, forwarding and fast fail-over.
//!
//! These features double the messages of an election. So each check names the messages that its rule is
//! about, and tries every order of those. The others arrive at once or never.

use rsl_core_protocol::wire::Kind;

use super::cluster::Arrives::{self, AtOnce, Never, Whenever};
use super::cluster::{Bounds, Cluster, Network};
use super::settings::LEASE;
use super::weakness::Weakness;
use super::{LINKED, NOTHING, THREE, TWO, check, finds};

const A_LEASE_ENDS: Bounds = Bounds { rounds: 1, ticks: 1, ..NOTHING };
const A_GRANTOR_RESTARTS: Bounds = Bounds { rounds: 2, crashes: 1, ticks: 1, ..NOTHING };
const A_FORWARD: Bounds = Bounds { rounds: 1, forwards: 1, ..NOTHING };
const A_FAILOVER: Bounds = Bounds { rounds: 1, requests: 1, closes: 2, ..NOTHING };

fn subscribed(sets: &[&[u64]], bounds: Bounds, network: Network) -> Cluster {
    Cluster::new(sets, bounds).fast_failover().syncs_at_once().over(network)
}

/// Member 1 only exchanges heartbeats with member 2, so it notices no election.
fn late_heartbeats(from: u64, to: u64, kind: Kind) -> Arrives {
    match (from, to, kind) {
        (2.., 2.., _) => AtOnce,
        (1, 2, Kind::Heartbeat) | (2, 1, Kind::HeartbeatResponse) => Whenever,
        _ => Never,
    }
}

/// The same without delays.
fn prompt_heartbeats(from: u64, to: u64, kind: Kind) -> Arrives {
    if late_heartbeats(from, to, kind) == Never { Never } else { AtOnce }
}

/// Member 1 hears that member 3 wants to take over and has caught up, and ends both leases at once. The
/// responses of member 2 are late.
fn late_responses(from: u64, to: u64, kind: Kind) -> Arrives {
    match (from, to, kind) {
        (2.., 2.., _) | (1, _, Kind::Heartbeat) => AtOnce,
        (3, 1, Kind::TransferRequest | Kind::HeartbeatResponse) => AtOnce,
        (2, 1, Kind::HeartbeatResponse) => Whenever,
        _ => Never,
    }
}

/// A subscription takes no time, and a candidate gets no help from the primary.
fn prompt_subscriptions(_: u64, _: u64, kind: Kind) -> Arrives {
    match kind {
        Kind::TransferRequest | Kind::HeartbeatResponse => Never,
        Kind::Subscribe | Kind::Heartbeat => AtOnce,
        _ => Whenever,
    }
}

/// Member 1 notices no election. Its proposals are late, and so are all forwarded requests.
fn late_proposals(from: u64, to: u64, kind: Kind) -> Arrives {
    match (from, to, kind) {
        (.., Kind::TransferRequest | Kind::HeartbeatResponse) | (_, 1, Kind::Prepare | Kind::Vote) => Never,
        (.., Kind::Forward) | (1, _, Kind::Vote | Kind::Chosen | Kind::ForwardPlaced) => Whenever,
        _ => AtOnce,
    }
}

/// Nobody subscribes to the next primary.
fn no_new_subscriptions(_: u64, _: u64, kind: Kind) -> Arrives {
    if kind == Kind::Subscribe { Never } else { Whenever }
}

/// [V7-35] [V7-36] Heartbeats and their responses may take longer than a lease.
#[test]
fn a_lease_ends_before_the_next_primary_begins() {
    check(subscribed(THREE, Bounds { requests: 1, ticks: 2, ..A_LEASE_ENDS }, late_heartbeats).leases(LEASE));
}

/// [V7-35] [V7-36] Late responses do not renew a lease that the primary has given up.
#[test]
fn a_lease_meets_a_handover() {
    // The transfer of leadership times out within one lease.
    let bounds = Bounds { rounds: 2, copies: 1, ticks: 1, ..NOTHING };
    check(subscribed(THREE, bounds, late_responses).leases(LEASE / 2));
}

/// [V7-35]
#[test]
fn a_lease_outlasts_a_restart() {
    check(subscribed(THREE, A_GRANTOR_RESTARTS, prompt_heartbeats).leases(LEASE));
}

/// [V7-37] [V7-38] [V7-39]
#[test]
fn a_forwarded_request_meets_an_election_and_a_copy() {
    check(subscribed(TWO, Bounds { copies: 1, ..A_FORWARD }, prompt_subscriptions));
}

/// [V7-38] [V7-39] Its caller gives up at any moment.
#[test]
fn a_forwarded_request_expires() {
    check(subscribed(TWO, Bounds { ticks: 1, ..A_FORWARD }, prompt_subscriptions));
}

/// [V7-38] [V7-39] The first primary may still propose it.
#[test]
fn a_request_is_forwarded_to_two_primaries() {
    check(subscribed(THREE, A_FORWARD, late_proposals));
}

/// [V7-33] [V7-34] The primary is alive, and takes a request.
#[test]
fn closed_connections_lead_to_a_pre_vote() {
    check(subscribed(THREE, A_FAILOVER, no_new_subscriptions));
}

/// [V7-32] [V7-33] [V7-34]
#[test]
fn a_chosen_message_meets_a_failover() {
    check(subscribed(THREE, Bounds { ticks: 1, ..A_FAILOVER }, late_proposals));
}

/// [V7-32] [V7-34] [V7-35] [V7-37] More orders, and version 7.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn nightly_subscribers() {
    check(subscribed(THREE, A_GRANTOR_RESTARTS, late_heartbeats).leases(LEASE));
    check(subscribed(TWO, Bounds { copies: 1, ticks: 1, ..A_FORWARD }, prompt_subscriptions));
    check(subscribed(THREE, Bounds { copies: 1, ..A_FORWARD }, late_proposals).pipelining().after(LINKED));
    check(subscribed(THREE, Bounds { ticks: 1, ..A_FAILOVER }, no_new_subscriptions));
}

/// The check can fail: the clocks drift more than leases allow.
#[test]
fn a_slow_clock_is_found() {
    let model = subscribed(THREE, A_LEASE_ENDS, late_heartbeats).leases(LEASE);
    finds(Weakness::SlowClock, model, "nobody is ahead of a lease");
}

/// The check can fail: a restarted replica helps to elect at once.
#[test]
fn a_forgotten_lease_is_found() {
    let model = subscribed(THREE, A_GRANTOR_RESTARTS, prompt_heartbeats).leases(LEASE);
    finds(Weakness::ForgetsLeases, model, "nobody is ahead of a lease");
}

/// The check can fail: a primary takes a batch twice.
#[test]
fn a_repeated_batch_is_found() {
    let model = subscribed(TWO, Bounds { forwards: 1, copies: 1, ..NOTHING }, prompt_subscriptions);
    finds(Weakness::TakesCopies, model, "a request is executed at most once");
}

/// The check can fail: a request that is on its way counts as not taken.
#[test]
fn a_wrong_refusal_is_found() {
    let model = subscribed(TWO, Bounds { forwards: 1, ticks: 1, ..NOTHING }, prompt_subscriptions);
    finds(Weakness::GivesBackSentRequests, model, "a request that was not taken is not executed");
}

/// The check can fail: a member that hears the primary grants a pre-vote.
#[test]
fn a_missing_pre_vote_is_found() {
    let model = subscribed(THREE, A_FAILOVER, no_new_subscriptions);
    finds(Weakness::GrantsEveryPreVote, model, "one closed connection starts no election");
}
