//! Who leads: priorities and witnesses.

use std::sync::Arc;
use std::time::Duration;

use super::harness::*;
use super::linked_learning::{five, linked};
use crate::engine::{Command, Event, Parameters, Recovered};
use crate::format::Record;
use crate::types::{Configuration, MemberSet};

const SECOND: Duration = Duration::from_secs(1);
const DELAY: Duration = Duration::from_millis(700);

fn like_a_new_service(settings: &mut Parameters) {
    (settings.election_delay, settings.heartbeat_interval) = (DELAY, DELAY / 4);
    (settings.new_leader_grace_period, settings.max_election_randomize) = (DELAY, DELAY);
    (settings.fast_failover, settings.steps_down_in_place) = (true, true);
}

fn tell(cluster: &mut Cluster, member: u64, event: Event) {
    cluster.replicas.get_mut(&member).unwrap().queued.push(event);
}

/// Ready members with the ids from 1 and these priorities, none of which leads yet.
fn ranked(priorities: &[u32]) -> Cluster {
    let mut cluster = Cluster::new(priorities.len() as u64, |_, settings| like_a_new_service(settings));
    for replica in cluster.replicas.values_mut() {
        let all = (1..).map(id).zip(priorities.iter().copied()).collect();
        replica.queued.extend([Event::Priorities(Box::new(all)), Event::Ready(true)]);
    }
    cluster
}

fn led_by(cluster: &mut Cluster, member: u64, limit: Duration) {
    cluster.run_until(limit, |cluster| cluster.primary() == Some(member));
}

/// The primaries during `time`, in their order.
fn primaries(cluster: &mut Cluster, time: Duration) -> Vec<u64> {
    let mut seen = Vec::new();
    for _ in 0..time.as_millis() / 10 {
        cluster.run(Duration::from_millis(10));
        seen.extend(cluster.primary());
    }
    seen.dedup();
    seen
}

/// [V7-71]
#[test]
fn the_highest_running_member_leads() {
    let mut cluster = ranked(&[1, 3, 2, 0, 1]);
    led_by(&mut cluster, 2, 15 * SECOND);
    cluster.run(60 * SECOND);
    cluster.cut = vec![2];
    assert_eq!(primaries(&mut cluster, 60 * SECOND), [3]);
    cluster.cut = vec![2, 3];
    assert!(matches!(primaries(&mut cluster, 60 * SECOND)[..], [1 | 5]));
    // The lead goes home in one move.
    cluster.cut.clear();
    cluster.run(SECOND);
    assert!(matches!(primaries(&mut cluster, 14 * SECOND)[..], [1 | 5, 2]));
    cluster.check_agreement();
}

/// [V7-71]
#[test]
fn only_a_higher_member_that_is_ready_moves_the_lead() {
    for (priority, is_ready, moves) in [(5, true, false), (6, false, false), (6, true, true)] {
        let mut cluster = ranked(&[5, priority, 1]);
        cluster.cut = vec![2];
        led_by(&mut cluster, 1, 15 * SECOND);
        tell(&mut cluster, 2, Event::Ready(is_ready));
        cluster.cut.clear();
        assert_eq!(primaries(&mut cluster, 100 * SECOND), if moves { &[1, 2][..] } else { &[1] });
    }
}

/// [V7-71]
#[test]
fn a_member_with_priority_0_leads_until_another_can() {
    let mut cluster = ranked(&[1, 0, 1]);
    cluster.cut = vec![3];
    cluster.replicas.get_mut(&1).unwrap().may_lead = false;
    tell(&mut cluster, 1, Event::Ready(false));
    led_by(&mut cluster, 2, 15 * SECOND);
    cluster.run(5 * SECOND);
    cluster.replicas.get_mut(&1).unwrap().may_lead = true;
    tell(&mut cluster, 1, Event::Ready(true));
    led_by(&mut cluster, 1, SECOND);
}

/// [V7-71]
#[test]
fn an_order_overrides_the_ranks_for_one_term() {
    let mut cluster = ranked(&[3, 2, 1]);
    led_by(&mut cluster, 1, 15 * SECOND);
    cluster.run(SECOND);
    tell(&mut cluster, 1, Event::HandOver(id(3)));
    assert_eq!(primaries(&mut cluster, 100 * SECOND), [1, 3]);

    // The library's own choice of a successor is no order.
    tell(&mut cluster, 3, Event::LeaveTo(id(2)));
    assert_eq!(primaries(&mut cluster, 15 * SECOND), [3, 2, 1]);
    cluster.replicas.get_mut(&1).unwrap().command(Command::RelinquishPrimary);
    assert!(primaries(&mut cluster, 15 * SECOND).ends_with(&[2, 1]));
}

/// [V7-71]
#[test]
fn a_handover_for_a_restart_holds_back_only_the_former_primary() {
    for told in [1, 3] {
        let mut cluster = ranked(&[3, 2, 1]);
        led_by(&mut cluster, 1, 15 * SECOND);
        cluster.run(SECOND);
        tell(&mut cluster, told, Event::HandOverForRestart(id(3)));
        assert_eq!(primaries(&mut cluster, 590 * SECOND), [1, 3, 2]);
        // The restart has not come.
        led_by(&mut cluster, 1, 30 * SECOND);
    }
}

/// [V7-71]
#[test]
fn an_order_that_names_the_primary_keeps_it() {
    let mut cluster = ranked(&[3, 2, 1]);
    cluster.cut = vec![1];
    led_by(&mut cluster, 2, 15 * SECOND);
    tell(&mut cluster, 2, Event::HandOver(id(2)));
    cluster.cut.clear();
    assert_eq!(primaries(&mut cluster, 30 * SECOND), [2]);
}

/// [V7-71]
#[test]
fn a_member_that_keeps_failing_is_tried_ever_more_rarely() {
    let mut cluster = ranked(&[3, 2, 1]);
    let mut times = Vec::new();
    let mut fail = |cluster: &mut Cluster| {
        led_by(cluster, 1, 700 * SECOND);
        times.push(cluster.replicas[&1].now);
        cluster.cut = vec![1];
        led_by(cluster, 2, 5 * SECOND);
        cluster.run(SECOND);
        cluster.cut.clear();
        cluster.run(SECOND);
    };
    (0..9).for_each(|_| fail(&mut cluster));
    let pauses: Vec<u64> = times.windows(2).map(|pair| pair[1].since(pair[0]).as_secs()).collect();
    assert!(pauses[1] <= 10 && pauses[5] >= 32 && pauses[7] >= 128, "{pauses:?}");

    // A term that lasts clears its record.
    led_by(&mut cluster, 1, 700 * SECOND);
    cluster.run(40 * SECOND);
    cluster.cut = vec![1];
    cluster.run(5 * SECOND);
    cluster.cut.clear();
    cluster.run(SECOND);
    assert_eq!(primaries(&mut cluster, 10 * SECOND), [2, 1]);
}

/// [V7-71]
#[test]
fn a_preferred_member_breaks_only_ties() {
    for (priority, primary) in [(1, 1), (2, 2)] {
        let mut cluster = ranked(&[2, priority, 1]);
        cluster.replicas.get_mut(&2).unwrap().engine.cx.settings.prefers_to_lead = true;
        cluster.run(30 * SECOND);
        assert_eq!(primaries(&mut cluster, 200 * SECOND), [primary]);
    }
}

/// Members 1 and 2, and the witness 3.
fn with_witness() -> Configuration {
    let mut set = MemberSet::clone(&members(1..=3));
    set.nodes[2] = set.nodes[2].as_witness();
    Configuration { members: Arc::new(set), ..configuration(1..=3) }
}

fn by_role(member: u64, settings: &mut Parameters) {
    like_a_new_service(settings);
    settings.is_witness = member == 3;
}

/// [V7-73]
#[test]
fn a_witness_votes_and_leaves_the_lead_to_the_others() {
    let mut cluster = Cluster::with(&with_witness(), 1..=3, by_role);
    for lost in [1, 2, 1] {
        cluster.cut = vec![lost];
        assert_eq!(primaries(&mut cluster, 20 * SECOND), [3 - lost]);
        cluster.cut.clear();
        tell(&mut cluster, 3 - lost, Event::HandOver(id(3)));
        cluster.replicas.get_mut(&3).unwrap().command(Command::AttemptPromotion);
        assert_eq!(primaries(&mut cluster, 20 * SECOND), [3 - lost]);
    }
    cluster.check_agreement();
}

/// Member 1 has restarted with a checkpoint of decree 6. Only member 3 holds a later proposal of that decree.
fn after_a_missed_reproposal(set: &Configuration, adjust: fn(u64, &mut Parameters)) -> Cluster {
    let [six, again] = [3, 4].map(|number| linked(at(6, number, 2), &five(), 5));
    let seven = linked(at(7, 3, 2), &six, 6);
    Cluster::of([(1, seven), (3, again)].map(|(member, accepted)| {
        let mut settings = settings(member);
        adjust(member, &mut settings);
        let disk = recovered(set, accepted.position(), accepted.ballot());
        (member, TestReplica::new(settings, Recovered { accepted, ..disk }, member))
    }))
}

/// [V7-73]
#[test]
fn a_witness_leads_for_a_moment_if_nobody_else_can_be_elected() {
    // Behind a member that only declines to lead, the set waits.
    let mut control = after_a_missed_reproposal(&configuration(1..=3), |_, all| like_a_new_service(all));
    control.replicas.get_mut(&3).unwrap().may_lead = false;
    assert!(primaries(&mut control, 20 * SECOND).is_empty());

    let mut cluster = after_a_missed_reproposal(&with_witness(), by_role);
    led_by(&mut cluster, 1, 10 * DELAY);
    assert_eq!(primaries(&mut cluster, 20 * SECOND), [1]);

    let by_witness = cluster.replicas[&1].log.iter().filter_map(|record| match record {
        Record::Vote(vote) if vote.ballot().member == id(3) && vote.decree().0 > 6 => Some(vote),
        _ => None,
    });
    let requests: Vec<u32> = by_witness.map(|vote| vote.request_count()).collect();
    assert!(!requests.is_empty() && requests.iter().all(|count| *count == 0), "{requests:?}");
    cluster.check_agreement();
}
