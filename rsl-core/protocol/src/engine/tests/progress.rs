//! Signs of life are not progress: primaries that stall, members that a promise shuts out, and connections
//! that end.

use std::time::Duration;

use super::harness::*;
use crate::engine::{
    Apply, Command, Destination, Event, ReadToken, Report, Request, RequestToken, Role, Unready, Write,
};
use crate::types::{Ballot, Decree, Position};
use crate::wire::{Header, Heartbeat, Kind, Message, Named};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(10);
const DELAY: Duration = Duration::from_millis(700);

/// A set with the defaults of a new service, its primary, and the other members.
fn new_service(count: u64, is_pipelining: bool) -> (Cluster, u64, Vec<u64>) {
    let mut cluster = Cluster::new(count, |_, settings| {
        (settings.election_delay, settings.heartbeat_interval) = (DELAY, SECOND);
        (settings.fast_failover, settings.watches_execution) = (true, true);
        settings.new_leader_grace_period = 2 * SECOND;
    });
    cluster.replicas.values_mut().for_each(|replica| replica.queued.push(Event::MayPipeline(is_pipelining)));
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    (cluster, primary, (1..=count).filter(|member| *member != primary).collect())
}

fn member(cluster: &mut Cluster, member: u64) -> &mut TestReplica {
    cluster.replicas.get_mut(&member).unwrap()
}

fn all_are_ready(cluster: &Cluster) -> bool {
    cluster.replicas.values().all(|replica| replica.engine.unready(replica.now).is_none())
}

fn kinds_to(replica: &mut TestReplica, to: u64) -> Vec<Kind> {
    let sent = std::mem::take(&mut replica.sent).into_iter();
    sent.filter(|(destination, _)| *destination == Destination::Peer(id(to)))
        .map(|(_, sent)| sent.kind())
        .collect()
}

/// The primary reaches one sound member, and one whose disk hangs. They answer it, and the sound one hears
/// its heartbeats [V7-40].
#[test]
fn a_primary_that_gets_nothing_chosen_makes_way() {
    for is_pipelining in [false, true] {
        let (mut cluster, primary, others) = new_service(5, is_pipelining);
        let (hung, sound) = (others[0], &others[1..]);
        member(&mut cluster, hung).hold_disk = true;
        cluster.apart =
            [primary, hung].into_iter().flat_map(|near| [(near, sound[1]), (near, sound[2])]).collect();
        for token in 1..=40 {
            member(&mut cluster, primary).replicate(token, "request");
            cluster.run(SECOND / 10);
        }
        assert!(cluster.primary_among(sound).is_some(), "{:?}", cluster.roles());
        assert_eq!(cluster.replicas[&primary].reports.first(), Some(&Report::VotesStall(2 * SECOND)));
        let hung = &cluster.replicas[&hung];
        assert_eq!(hung.engine.unready(hung.now), Some(Unready::LogHangs));
    }
}

/// No successor would do better, so the requests are not aborted [V7-40].
#[test]
fn slow_disks_at_all_secondaries_depose_nobody() {
    let (mut cluster, primary, others) = new_service(3, true);
    others.iter().for_each(|other| member(&mut cluster, *other).hold_disk = true);
    for token in 1..=3 {
        member(&mut cluster, primary).replicate(token, "request");
        cluster.run(4 * SECOND);
        others.iter().for_each(|other| member(&mut cluster, *other).sync());
        cluster.run(2 * STEP);
    }
    assert_eq!(cluster.replicas[&primary].ended(), [(1, None), (2, None), (3, None)]);
}

/// It is ahead, and its timer is due first. It waits much longer while nobody can fetch its
/// vote [V7-40] [V7-57].
#[test]
fn a_primary_that_has_failed_lets_the_others_go_first() {
    let (fetched, undelivered) =
        (pause_after_failure(true, false, &[2, 3]), pause_after_failure(false, false, &[2, 3]));
    assert!(
        (16..30).contains(&fetched) && (300..350).contains(&undelivered),
        "{fetched} s and {undelivered} s"
    );
}

/// [V7-57]
#[test]
fn a_primary_that_has_failed_does_not_wait_for_a_candidate_that_needs_it() {
    assert!((16..30).contains(&pause_after_failure(false, true, &[2, 3])));
}

/// The only other member that answers may decline to lead, and could not win anyway [V7-57].
#[test]
fn a_primary_that_has_failed_does_not_wait_for_a_minority() {
    assert!((16..30).contains(&pause_after_failure(false, false, &[2])));
}

/// Lets a primary fail, and returns after how many seconds it stands again.
fn pause_after_failure(is_fetched: bool, has_rival: bool, answering: &[u64]) -> u64 {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.wait(12 * SECOND);
    let mut rounds = 0;
    while replica.engine.role() != Role::Preparing {
        let held = replica.engine.status().accepted;
        if has_rival {
            replica.receive(2, prepare(at(4, 9, 2), 2));
        }
        for &member in answering {
            replica.receive(
                member,
                status_response(if is_fetched { held } else { at(5, 4, 1) }, held, member, 0),
            );
        }
        replica.wait(SECOND);
        rounds += 1;
        assert!(rounds < 400, "it stands when nobody else does");
    }
    rounds
}

/// [V7-41]
#[test]
fn a_primary_whose_execution_hangs_makes_way_if_that_helps() {
    for (is_watched, others_hang, makes_way) in
        [(true, false, true), (true, true, false), (false, false, false)]
    {
        let (mut cluster, primary, _) = new_service(3, true);
        for (number, replica) in &mut cluster.replicas {
            replica.hold_execution = *number == primary || others_hang;
            replica.engine.cx.settings.watches_execution = is_watched;
        }
        member(&mut cluster, primary).replicate(1, "request");
        cluster.run(4 * SECOND);
        assert_eq!(cluster.primary().unwrap() != primary, makes_way);
        // A backlog causes a handover too, but does not tell the operator that the application hangs.
        let reports = &cluster.replicas[&primary].reports;
        assert_eq!(reports.iter().any(|report| matches!(report, Report::ExecutionStalls(_))), makes_way);
    }
}

/// The primary gets a hundred votes a second, and its secondaries execute twenty [V7-41] [V7-65].
#[test]
fn writes_slow_down_while_no_successor_is_near() {
    for (slow, is_excused, is_slowed) in [(2, false, true), (1, false, false), (2, true, false)] {
        let (mut cluster, primary, others) = new_service(3, true);
        member(&mut cluster, primary).give(vec![Event::ExcusesLag(is_excused)]);
        let slow = &others[..slow];
        slow.iter().for_each(|other| member(&mut cluster, *other).hold_execution = true);
        for token in 1..=2000 {
            let request = Request {
                payload: "x".into(),
                token: RequestToken(token),
                exclusive: true,
                last_decree: false,
            };
            member(&mut cluster, primary).command(Command::Replicate(vec![request]));
            cluster.run(STEP);
            for other in slow.iter().filter(|_| token % 5 == 0) {
                let status = cluster.replicas[other].engine.status();
                member(&mut cluster, *other).execute(status.passed.0.min(status.executed.0 + 1), false);
            }
        }
        let (leader, executed) =
            (&cluster.replicas[&primary], cluster.replicas[&slow[0]].engine.status().executed);
        let lag = leader.engine.status().passed.0 - executed.0;
        assert!(executed > Decree(350), "the secondaries always have work");
        assert_eq!(
            (lag < 200, leader.reports.contains(&Report::NoSuccessorNear)),
            (is_slowed, is_slowed),
            "{lag}"
        );
    }
}

/// [V7-40]
#[test]
fn long_forwarded_requests_keep_no_stalled_primary_in_office() {
    let (mut cluster, primary, others) = new_service(3, true);
    member(&mut cluster, primary).hold_execution = true;
    member(&mut cluster, primary).replicate(1, "request");
    for _ in 0..40 {
        member(&mut cluster, primary).queued.push(Event::Traffic(id(others[0])));
        cluster.run(SECOND / 10);
    }
    assert!(cluster.primary_among(&others).is_some());
}

#[test]
fn a_request_that_is_slow_everywhere_slows_no_writes() {
    let (mut cluster, primary, _) = new_service(3, true);
    cluster.replicas.values_mut().for_each(|replica| replica.hold_execution = true);
    for token in 1..=15 {
        member(&mut cluster, primary).replicate(token, "request");
        cluster.run(SECOND / 10);
    }
    assert_eq!(
        (cluster.replicas[&primary].ended().len(), &cluster.replicas[&primary].reports[..]),
        (15, &[][..])
    );
}

#[test]
fn a_secondary_that_executes_nothing_stops_no_writes() {
    let (mut cluster, primary, others) = new_service(3, true);
    cluster.cut = vec![others[0]];
    member(&mut cluster, others[1]).hold_execution = true;
    for token in 1..=50 {
        member(&mut cluster, primary).replicate(token, "request");
        cluster.run(SECOND / 10);
    }
    assert_eq!(cluster.replicas[&primary].ended().len(), 50);
}

/// The application of the primary notices nothing, and its requests succeed [V7-42].
#[test]
fn a_primary_outbids_the_promise_of_a_failed_candidate() {
    for (is_pipelining, is_loaded) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut cluster, primary, others) = new_service(3, is_pipelining);
        let (candidate, before) = (others[0], cluster.replicas[&primary].engine.status());
        let applied = cluster.replicas[&primary].applied.len();
        // Its Prepare is lost, and the others continue.
        member(&mut cluster, candidate).command(Command::AttemptPromotion);
        member(&mut cluster, candidate).sent.clear();
        member(&mut cluster, candidate)
            .receive(others[1], status_response(before.accepted, before.accepted, others[1], 0));
        assert_eq!(cluster.replicas[&candidate].engine.role(), Role::Preparing);
        cluster.cut = vec![candidate];
        member(&mut cluster, primary).replicate(1, "request");
        cluster.run(SECOND / 10);
        cluster.cut.clear();
        for token in 2..=300 {
            if is_loaded {
                member(&mut cluster, primary).replicate(token, "request");
            }
            cluster.run(STEP);
        }
        cluster.run(SECOND / 10);
        let leader = &cluster.replicas[&primary];
        assert!(
            all_are_ready(&cluster) && leader.engine.promised() > before.promised,
            "{:?}",
            cluster.roles()
        );
        assert_eq!(leader.engine.promised(), cluster.replicas[&candidate].engine.promised());
        assert!(!leader.applied[applied..].iter().any(|apply| matches!(apply, Apply::Status { .. })));
        assert_eq!(
            leader.ended().iter().filter(|(_, abort)| abort.is_none()).count(),
            if is_loaded { 300 } else { 1 }
        );
        cluster.check_agreement();
    }
}

/// Whatever a member claims, each term serves for a while, and a last request is not held for
/// ever [V7-42] [HARD-391].
#[test]
fn a_member_that_always_refuses_stops_no_writes() {
    let (mut cluster, primary, others) = new_service(3, true);
    let refuse = |message: &mut Message| {
        if let Message::VoteAccepted(header) = *message {
            let ballot = Ballot::new(header.ballot.id + 1, header.member);
            *message = Message::NotAccepted(Header { ballot, ..header });
        }
    };
    cluster.liar = Some((others[0], Box::new(refuse)));
    let before = cluster.replicas[&primary].engine.promised().id;
    for token in 1..=300 {
        member(&mut cluster, primary).replicate(token, "request");
        cluster.run(SECOND / 10);
    }
    cluster.run(SECOND / 5);
    let leader = &cluster.replicas[&primary];
    assert_eq!(leader.ended().iter().filter(|(_, abort)| abort.is_none()).count(), 300);
    assert!(leader.engine.promised().id - before <= 2 * 9, "{}", leader.engine.promised());
}

/// [V7-42] [PROTO-99]
#[test]
fn a_last_request_goes_before_a_higher_ballot() {
    let mut replica = TestReplica::primary(|settings| settings.fast_failover = true);
    replica.replicate(1, "a");
    replica.receive(3, Message::NotAccepted(header(at(5, 5, 3), 3)));
    let last = Request { payload: "b".into(), token: RequestToken(2), exclusive: true, last_decree: true };
    replica.command(Command::Replicate(vec![last]));
    (6..=7).for_each(|decree| replica.receive(2, Message::VoteAccepted(header(at(decree, 4, 1), 2))));
    assert_eq!(replica.ended(), [(1, None), (2, None)]);
}

/// Nothing proves that it still has a majority [V7-42].
#[test]
fn a_primary_that_gets_no_vote_chosen_outbids_nobody() {
    let mut replica =
        TestReplica::primary(|settings| (settings.fast_failover, settings.election_delay) = (true, DELAY));
    replica.replicate(1, "a");
    replica.receive(2, Message::NotAccepted(header(at(5, 5, 2), 2)));
    replica.wait(SECOND + STEP);
    assert_eq!((replica.engine.role(), replica.engine.promised()), (Role::Initializing, ballot(4, 1)));
}

/// [V7-30]
#[test]
fn a_request_to_take_over_expires() {
    for (is_late, has_next_vote, stands) in [(false, false, true), (true, false, false), (false, true, false)]
    {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        let mut messages = vec![(2, Named::TakeOver(header(at(5, 3, 2), 2)).into())];
        messages.extend(has_next_vote.then(|| (2, Message::Vote(vote(at(6, 3, 2), 2, "")))));
        replica.receive_all(messages);
        replica.wait(if is_late { SECOND } else { SECOND / 5 });
        let held = replica.engine.status().accepted;
        replica.receive(2, status_response(held, held, 2, 0));
        assert_eq!(replica.engine.role() == Role::Preparing, stands, "{is_late} {has_next_vote}");
    }
}

/// [V7-43]
#[test]
fn a_new_connection_gets_what_is_not_answered() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_disk = true;
    replica.replicate(1, "a");
    replica.receive(2, Message::VoteAccepted(header(Position::new(Decree(6), ballot(4, 1)), 2)));
    replica.give(vec![Event::Read(ReadToken(1))]);
    for (to, expected) in [(2, vec![Kind::ReadIndexQuery]), (3, vec![Kind::Vote, Kind::ReadIndexQuery])] {
        replica.sent.clear();
        replica.give(vec![Event::Reset(id(to))]);
        assert_eq!(kinds_to(&mut replica, to), expected);
    }
}

/// [V7-43]
#[test]
fn a_forwarded_request_is_repeated_on_a_new_connection_and_never_on_one_that_moves() {
    let (mut cluster, primary, others) = new_service(3, true);
    let replica = member(&mut cluster, others[0]);
    let write =
        Write { payload: "long".into(), token: RequestToken(1), until: Some(replica.now + 60 * SECOND) };
    replica.give(vec![Event::Writes(vec![write])]);
    let forwards = |replica: &mut TestReplica| {
        kinds_to(replica, primary).iter().filter(|kind| **kind == Kind::Forward).count()
    };
    let beat = |replica: &mut TestReplica| {
        let (last, _) = replica.engine.subscription.last_heartbeat(&replica.engine.cx).unwrap();
        let from = Header { member: id(primary), ..replica.engine.cx.term_header() };
        replica.receive(primary, Named::Heartbeat(from, Heartbeat { at: replica.now, ..last }).into());
    };
    assert_eq!(forwards(replica), 1);
    for _ in 0..50 {
        beat(replica);
        replica.receive(primary, Named::Receipt(header(at(0, 0, primary), primary), ()).into());
        replica.wait(SECOND / 10);
    }
    assert_eq!(forwards(replica), 0);
    replica.give(vec![Event::Reset(id(primary))]);
    assert_eq!(forwards(replica), 1);
}

/// [V7-44]
#[test]
fn the_shortest_heartbeat_period_counts() {
    let (mut cluster, primary, _) = new_service(3, true);
    let cx = &mut member(&mut cluster, primary).engine.cx;
    (cx.election_delay, cx.settings.heartbeat_interval) = (10 * SECOND, 3 * SECOND);
    let ballot = cx.promised;
    cluster.run(20 * SECOND);
    assert!(all_are_ready(&cluster) && cluster.replicas[&primary].engine.promised() == ballot);
}

/// [V7-44]
#[test]
fn votes_fit_the_smallest_limit() {
    let mut replica = TestReplica::primary(|_| {});
    let request = |token| Request {
        payload: vec![1; 600].into(),
        token: RequestToken(token),
        exclusive: false,
        last_decree: false,
    };
    replica
        .give(vec![Event::VoteLimit(1000), Event::Command(Command::Replicate(vec![request(1), request(2)]))]);
    let Some((_, Message::Vote(vote))) = replica.sent.pop() else { panic!("it proposes") };
    assert_eq!(vote.request_count(), 1);
}
