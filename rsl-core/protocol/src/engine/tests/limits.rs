//! Tables that fill: what a present member needs still has its place.

use std::time::Duration;

use super::harness::*;
use crate::engine::{Apply, Limits, Role};
use crate::types::Position;
use crate::wire::{BatchId, Forward, Header, Message, Named};

const SECOND: Duration = Duration::from_secs(1);

/// The primary takes a batch from each run of a member in a crash loop, none twice, and its application is
/// told nothing [V7-37].
#[test]
fn a_member_forwards_however_often_it_restarts() {
    let mut cluster = Cluster::new(3, |_, settings| {
        (settings.election_delay, settings.fast_failover) = (SECOND / 2, true);
        settings.limits.forwarding_runs = 3;
    });
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    let (sender, earlier) = (primary % 3 + 1, cluster.replicas[&primary].applied.len());
    let first = cluster.replicas[&primary].engine.promised().id;
    let mut sent = Vec::new();
    for run in 1..=10 {
        // The sender repeats its batch in the next term, if that has begun.
        let mut last = None;
        loop {
            let leader = cluster.replicas.get_mut(&primary).unwrap();
            let ballot = leader.engine.promised();
            if last.replace(ballot) == Some(ballot) {
                break;
            }
            let batch = Forward {
                id: BatchId { run, number: 1 },
                requests: vec![run.to_string().into()],
                timing: None,
            };
            let header = header(Position { ballot, ..Position::default() }, sender);
            sent.push((sender, Message::from(Named::Forward(header, batch))));
            // All earlier batches arrive once more.
            leader.receive_all(sent.clone());
            cluster.run(5 * SECOND);
        }
    }
    let (leader, mut executed) = (&cluster.replicas[&primary], Vec::new());
    for apply in &leader.applied[earlier..] {
        assert!(!matches!(apply, Apply::Status { .. }));
        if let Apply::Execute { vote, .. } = apply {
            executed
                .extend(vote.request_slices().map(|request| String::from_utf8_lossy(request).into_owned()));
        }
    }
    assert_eq!(executed, (1..=10).map(|run| run.to_string()).collect::<Vec<_>>());
    assert_eq!(leader.engine.promised().id, first + 3);
}

fn defunct(member: u64, configuration: u32) -> Message {
    Message::DefunctConfiguration(Header { configuration, ..header(at(0, 0, member), member) })
}

/// A removed replica has heard of many changes from one member alone [HARD-307].
#[test]
fn two_members_confirm_a_defunct_configuration_after_any_number_of_reports() {
    let disk = recovered(&configuration([2, 3, 4]), at(5, 3, 2), ballot(3, 2));
    let mut outside = TestReplica::new(settings(1), disk, 1);
    (5..=300).for_each(|number| outside.receive(2, defunct(2, number)));
    (100..400).for_each(|other| outside.receive(2, defunct(other, 1000 + u32::try_from(other).unwrap())));
    assert_eq!(outside.engine.status().defunct, 0);
    outside.receive(3, defunct(3, 300));
    assert_eq!(outside.engine.status().defunct, 300);
}

/// Replicas that have run at a member's address under other ids cannot drown the objections of the
/// members [HARD-391].
#[test]
fn the_objections_of_members_count_after_those_of_many_others() {
    let mut primary = TestReplica::primary(|_| ());
    let others = 100..100 + 5 * Limits::DEFAULT.non_members as u64;
    others.for_each(|other| primary.receive(2, defunct(other, 1)));
    primary.receive(2, defunct(2, 1));
    assert_eq!(primary.engine.role(), Role::Primary);
    primary.receive(3, defunct(3, 1));
    assert_eq!(primary.engine.role(), Role::Initializing);
}
