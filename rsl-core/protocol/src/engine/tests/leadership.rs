//! Slow and hanging disks, and primaries without a majority: which answers count, and who steps down.

use std::time::Duration;

use super::harness::{TestReplica, at, ballot, header, status_response, vote};
use crate::engine::{AbortReason, Apply, Command, Event, Report, Role};
use crate::types::{Decree, Instant};
use crate::wire::Message;

const SECOND: Duration = Duration::from_secs(1);

fn accepted(decree: u64, from: u64) -> Message {
    Message::VoteAccepted(header(at(decree, 4, 1), from))
}

/// The reports, except those of a stall, which ends no term.
fn depositions(replica: &TestReplica) -> Vec<&Report> {
    replica.reports.iter().filter(|report| !matches!(report, Report::VotesStall(_))).collect()
}

/// Proposes a vote every second, which both other members accept. The primary's own log is not durable
/// meanwhile.
fn serve(replica: &mut TestReplica, decrees: std::ops::RangeInclusive<u64>) {
    for decree in decrees {
        replica.replicate(decree, "x");
        replica.receive_all(vec![(2, accepted(decree, 2)), (3, accepted(decree, 3))]);
        replica.wait(SECOND);
    }
}

/// The two other members are a majority, so requests do not wait for a slow disk here. Later votes are
/// proposed too, and one sync makes them all durable [PROTO-27] O4.
#[test]
fn the_majority_of_the_others_is_enough() {
    let mut replica = TestReplica::primary(|settings| settings.heartbeat_interval = Duration::from_secs(60));
    replica.hold_disk = true;
    serve(&mut replica, 6..=8);
    assert_eq!(replica.ended(), [(6, None), (7, None), (8, None)]);
    replica.sync();
    serve(&mut replica, 9..=9);
    assert_eq!((replica.engine.status().passed, replica.engine.role()), (Decree(9), Role::Primary));
}

/// The vote that ends the leadership has to be durable here first [PROTO-113] [PROTO-27] O6.
#[test]
fn the_last_vote_of_a_term_waits_for_the_own_log() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_disk = true;
    replica.command(Command::RelinquishPrimary);
    replica.receive_all(vec![(2, accepted(6, 2)), (3, accepted(6, 3))]);
    assert_eq!(replica.stopped, None);
    replica.sync();
    assert!(replica.stopped.is_some());
}

/// A checkpoint that is due finds the vote after its state durable, although the other members' majority
/// never waits [XFER-34].
#[test]
fn a_checkpoint_waits_for_the_own_log() {
    let mut replica = TestReplica::primary(|settings| settings.heartbeat_interval = Duration::from_secs(60));
    replica.hold_disk = true;
    replica.hold_execution = true;
    serve(&mut replica, 6..=6);
    replica.execute(5, false);
    replica.execute(6, true);
    replica.replicate(7, "x");
    replica.receive_all(vec![(2, accepted(7, 2)), (3, accepted(7, 3))]);
    assert_eq!(replica.engine.status().passed, Decree(6), "the vote after the state has to be durable first");
    replica.sync();
    let saved = replica.applied.iter().find_map(|apply| match apply {
        Apply::Save(request) => Some((request.at, request.next_vote.as_ref().map(|vote| vote.decree()))),
        _ => None,
    });
    assert_eq!(saved, Some((Decree(6), Some(Decree(7)))));
    assert_eq!(replica.engine.status().passed, Decree(7));
}

/// A primary without any answer steps down after the election delay, or after the configured time [HARD-323].
#[test]
fn a_primary_that_nobody_answers_steps_down() {
    for (limit, earliest, latest) in [(None, 9, 12), (Some(3), 3, 4), (Some(100), 99, 101)] {
        let mut replica = TestReplica::primary(|_| {});
        if let Some(limit) = limit {
            replica.engine.cx.settings.majority_timeout = Some(SECOND * limit);
        }
        replica.replicate(1, "a");
        replica.wait(SECOND * earliest - Duration::from_millis(100));
        assert_eq!(replica.engine.role(), Role::Primary, "{limit:?}");
        replica.wait(SECOND * (latest - earliest) + Duration::from_millis(200));
        assert_eq!(replica.engine.role(), Role::Initializing, "{limit:?}");
        assert!(matches!(depositions(&replica)[..], [Report::MajorityLost(_)]), "{:?}", replica.reports);
        assert_eq!(replica.ended(), [(1, Some(AbortReason::NotPrimary))]);
        assert!(matches!(replica.applied.last(), Some(Apply::Status { is_primary: false })));
    }
}

/// The waiting time of one term as primary does not count in the next one [HARD-323].
#[test]
fn every_term_has_the_whole_time() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.wait(SECOND * 12);
    assert_eq!(replica.engine.role(), Role::Initializing);
    replica.become_primary();
    replica.replicate(2, "b");
    replica.wait(SECOND * 8);
    assert_eq!((replica.engine.role(), depositions(&replica).len()), (Role::Primary, 1));
}

/// One answering member is a majority together with this replica, so the third one does not matter. A member
/// that is too busy to vote also lets the primary remain one, though stalled. That happens if its application
/// accepts no messages [PROTO-48] [PROTO-85].
#[test]
fn one_silent_member_deposes_nobody() {
    let mut replica = TestReplica::primary(|_| {});
    for decree in 6..60 {
        replica.wait(SECOND * 2);
        replica.receive(2, accepted(decree, 2));
    }
    assert_eq!((replica.engine.role(), &replica.reports[..]), (Role::Primary, &[][..]));
    for _ in 0..60 {
        replica.wait(SECOND);
        let held = replica.engine.status().accepted;
        replica.receive(3, status_response(at(5, 4, 1), held, 3, 0));
    }
    assert_eq!(replica.engine.role(), Role::Primary);
    assert!(matches!(replica.reports[..], [Report::VotesStall(_)]), "{:?}", replica.reports);
}

/// If the process was suspended, it reads the others' answers late. It does not step down for that.
#[test]
fn a_pause_deposes_nobody() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_disk = true;
    for decree in 6..20 {
        replica.replicate(decree, "x");
        replica.now = Instant(replica.now.0 + 60_000_000);
        replica.give(vec![]);
        replica.receive(2, accepted(decree, 2));
        replica.sync();
    }
    assert_eq!((replica.engine.role(), depositions(&replica)), (Role::Primary, vec![]));
}

/// The disk of the primary hangs. Requests continue with the majority of the others for an election delay.
/// Then the primary steps down, so that a member with a working disk takes over. It starts no status round
/// until its disk works, and then continues by itself [HARD-323].
#[test]
fn a_primary_whose_disk_hangs_steps_down() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_disk = true;
    serve(&mut replica, 6..=13);
    assert_eq!(replica.engine.role(), Role::Primary);
    for decree in 14..20 {
        replica.replicate(decree, "x");
        replica.receive_all(vec![(2, accepted(decree, 2)), (3, accepted(decree, 3))]);
        replica.wait(SECOND);
    }
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert!(matches!(replica.reports[..], [Report::LogHangs(_)]), "{:?}", replica.reports);
    replica.sent_messages();
    replica.wait(SECOND * 100);
    assert_eq!(replica.sent_messages(), [""; 0]);
    replica.hold_disk = false;
    replica.sync();
    replica.wait(SECOND * 2);
    assert!(replica.sent_messages().iter().any(|line| line.starts_with("all: StatusQuery")));
}

/// Each sync takes ten seconds and the election delay is eleven: the disk is slow, but does not hang.
#[test]
fn a_slow_disk_deposes_nobody() {
    let mut replica = TestReplica::primary(|settings| settings.election_delay = SECOND * 12);
    replica.hold_disk = true;
    for round in 0..10 {
        serve(&mut replica, 6 + round * 10..=15 + round * 10);
        replica.sync();
    }
    assert_eq!((replica.engine.role(), &replica.reports[..]), (Role::Primary, &[][..]));
}

/// The disk of a secondary hangs. The secondary accepts votes in memory up to the limit of the vote cache,
/// and keeps later ones in the cache. It does not stand for election, and answers status queries. When the
/// disk works, it handles all of them.
#[test]
fn a_secondary_whose_disk_hangs_disturbs_nobody() {
    let mut replica = TestReplica::secondary_with(
        crate::engine::Parameters { max_cache_len: 2000, ..super::harness::settings(1) },
        at(5, 3, 2),
        ballot(3, 2),
    );
    replica.hold_disk = true;
    for decree in 6..=14 {
        replica.receive(2, Message::Vote(vote(at(decree, 3, 2), 2, "x")));
    }
    assert_eq!(replica.engine.status().accepted.decree, Decree(9), "four records of 512 bytes");
    replica.wait(SECOND * 100);
    assert_eq!(replica.sent_messages(), [""; 0]);
    assert_eq!((replica.engine.role(), replica.engine.deadline()), (Role::Secondary, None));
    replica.give(vec![Event::Message {
        from: super::harness::origin(3),
        message: Message::StatusQuery(header(at(5, 3, 2), 3)),
    }]);
    assert_eq!(replica.sent_messages(), ["3: StatusResponse 5@3.2"]);
    replica.hold_disk = false;
    replica.sync();
    assert_eq!(replica.engine.status().accepted.decree, Decree(14));
    assert!(replica.sent_messages().contains(&"2: VoteAccepted 14@3.2".to_owned()));
}
