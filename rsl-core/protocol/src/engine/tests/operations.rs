//! Non-voting members, checked changes, handovers, readiness, long messages, and logs that are kept for a
//! member.

use std::sync::Arc;
use std::time::Duration;

use super::harness::*;
use crate::engine::handover::spread_primary;
use crate::engine::{Absence, CheckpointInfo, Command, Effect, Event, FetchOutcome, Report, Role, Unready};
use crate::format::Record;
use crate::types::{Ballot, Configuration, Decree, MemberSet, Position};
use crate::wire::{Header, Kind, Message, Named, StatusResponse};

const SECOND: Duration = Duration::from_secs(1);

/// Members 1 to `count`, of which the first `voters` vote.
fn with_voters(voters: u64, count: u64) -> Cluster {
    let mut set = MemberSet::clone(&members(1..=count));
    set.nodes.iter_mut().zip(1..).for_each(|(node, number)| *node = node.voting(number <= voters));
    let set = Configuration { members: Arc::new(set), ..configuration(1..=count) };
    let mut cluster = Cluster::with(&set, 1..=count, |_, _| {});
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster
}

fn is_executed(cluster: &Cluster, member: u64, token: u64) -> bool {
    cluster.replicas[&member].ended().contains(&(token, None))
}

/// It leads as soon as all have answered, and without them after a few election delays [V7-46].
#[test]
fn a_sole_voter_asks_its_non_voting_members_before_it_leads() {
    let mut set = MemberSet::clone(&members(1..=3));
    set.nodes.iter_mut().zip(1..).for_each(|(node, number)| *node = node.voting(number == 1));
    let (set, held) = (Configuration { members: Arc::new(set), ..configuration(1..=3) }, at(5, 2, 1));
    let start = || {
        let mut voter = TestReplica::new(settings(1), recovered(&set, held, held.ballot), 1);
        voter.receive(2, status_response(held, held, 2, 0));
        assert_eq!(voter.engine.role(), Role::Initializing);
        voter
    };
    let mut voter = start();
    voter.receive(3, status_response(held, held, 3, 0));
    assert_eq!(voter.engine.role(), Role::Primary);

    let mut voter = start();
    voter.receive(3, status_response(at(9, 2, 1), held, 3, 0));
    assert_eq!(
        (voter.engine.role(), voter.fetches.len()),
        (Role::Initializing, 1),
        "it fetches what it lacks"
    );
    let Some(Effect::Fetch { fetch, .. }) = voter.fetches.pop_front() else { panic!() };
    voter.give(vec![Event::FetchEnded { fetch, outcome: FetchOutcome::VotesEnded { empty: true } }]);
    voter.receive(2, status_response(held, held, 2, 0));
    voter.receive(3, status_response(at(9, 2, 1), held, 3, 0));
    voter.wait(20 * settings(1).election_delay);
    assert_eq!(voter.engine.role(), Role::Initializing, "a failed fetch does not make the entries go away");

    let (mut voter, delay) = (start(), settings(1).election_delay);
    voter.wait(4 * delay);
    assert_eq!(voter.engine.role(), Role::Initializing);
    voter.wait(2 * delay);
    assert_eq!(voter.engine.role(), Role::Primary);
}

/// A crash must not leave a non-voting member ahead of the only voter [V7-46] [DEC-11].
#[test]
fn only_a_sole_voter_logs_a_vote_before_it_sends_it() {
    for (voters, sends_early) in [(1, false), (2, true)] {
        let mut cluster = with_voters(voters, 3);
        cluster.run(SECOND / 2);
        let primary = cluster.primary().unwrap();
        let primary = cluster.replicas.get_mut(&primary).unwrap();
        let has_sent = |primary: &TestReplica| primary.sent.iter().any(|(_, it)| it.kind() == Kind::Vote);
        primary.sent.clear();
        primary.hold_disk = true;
        primary.replicate(1, "x");
        primary.give(vec![Event::Reset(id(3))]);
        assert_eq!(has_sent(primary), sends_early);
        primary.sync();
        assert!(has_sent(primary));
    }
}

/// The member that was ahead falls silent after the fetch, or has stopped for a difference and delivers
/// nothing [V7-46].
#[test]
fn a_sole_voter_waits_only_for_entries_that_it_lacks_and_may_fetch() {
    let mut set = MemberSet::clone(&members(1..=2));
    set.nodes.iter_mut().zip(1..).for_each(|(node, number)| *node = node.voting(number == 1));
    let set = Configuration { members: Arc::new(set), ..configuration(1..=2) };
    let (held, ahead) = (at(5, 2, 1), at(6, 2, 1));
    let log = vec![Record::Vote(vote(held, 1, "held")), Record::Vote(vote(ahead, 1, "x"))];
    for (role, records) in [(Role::Secondary, log), (Role::Inactive, vec![])] {
        let mut voter = TestReplica::new(settings(1), recovered(&set, held, held.ballot), 1);
        let Message::StatusResponse(answer) = status_response(ahead, held, 2, 0) else { panic!() };
        voter.receive(2, Message::StatusResponse(StatusResponse { state: role as u32, ..answer }));
        let Some(Effect::Fetch { fetch, .. }) = voter.fetches.pop_front() else { panic!() };
        let outcome = FetchOutcome::VotesEnded { empty: records.is_empty() };
        voter.give(vec![Event::Fetched { fetch, records }, Event::FetchEnded { fetch, outcome }]);
        voter.wait(10 * settings(1).election_delay);
        assert_eq!(voter.engine.role(), Role::Primary, "{role:?}");
    }
}

/// The voter's directory is from before a change of the members. The first decree of the next configuration
/// alone does not show that, because the voter may have crashed before it logged its decision [V7-46].
#[test]
fn a_sole_voter_waits_for_the_entries_of_a_later_configuration() {
    let mut set = MemberSet::clone(&members(1..=2));
    set.nodes.iter_mut().zip(1..).for_each(|(node, number)| *node = node.voting(number == 1));
    let set = Configuration { members: Arc::new(set), ..configuration(1..=2) };
    let held = at(5, 2, 1);
    for (decree, role, expected) in [
        (9, Role::Secondary, Role::Initializing),
        (6, Role::Initializing, Role::Primary),
        (9, Role::Inactive, Role::Primary),
    ] {
        let mut voter = TestReplica::new(settings(1), recovered(&set, held, held.ballot), 1);
        let Message::StatusResponse(mut answer) = status_response(at(decree, 4, 1), held, 2, 0) else {
            panic!()
        };
        answer.header.configuration = 2;
        answer.state = role as u32;
        voter.receive(2, Message::StatusResponse(answer));
        voter.wait(10 * settings(1).election_delay);
        assert_eq!(voter.engine.role(), expected, "{role:?} at decree {decree}");
    }
}

#[test]
fn non_voting_members_follow_and_count_for_nothing() {
    let mut cluster = with_voters(3, 6);
    let primary = cluster.primary().unwrap();
    cluster.replicas.get_mut(&primary).unwrap().replicate(1, "one");
    cluster.run(5 * SECOND);
    let passed = |cluster: &Cluster, member| cluster.replicas[&member].engine.status().passed.0;
    assert!(passed(&cluster, 6) + 1 >= passed(&cluster, primary) && passed(&cluster, 6) > 1);

    cluster.cut = vec![4, 5, 6, primary % 3 + 1];
    cluster.replicas.get_mut(&primary).unwrap().replicate(2, "two of six");
    cluster.run_until(SECOND, |cluster| is_executed(cluster, primary, 2));

    cluster.cut = (1..=3).filter(|member| *member != primary).collect();
    cluster.replicas.get_mut(&primary).unwrap().replicate(3, "four of six");
    cluster.replicas.get_mut(&4).unwrap().command(Command::AttemptPromotion);
    cluster.run(120 * SECOND);
    assert!(!is_executed(&cluster, primary, 3));
    assert_eq!(cluster.primary(), None);
    cluster.check_agreement();
}

#[test]
fn a_sole_voter_needs_no_other_member() {
    let mut cluster = with_voters(1, 3);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.roles(), [(1, Role::Primary), (2, Role::Secondary), (3, Role::Secondary)]);
    cluster.cut = vec![2, 3];
    cluster.run(60 * SECOND);
    cluster.replicas.get_mut(&1).unwrap().replicate(1, "alone");
    assert!(is_executed(&cluster, 1, 1));
}

#[test]
fn leadership_goes_to_the_named_member_and_returns_to_the_preferred_one() {
    let mut cluster = with_voters(5, 5);
    cluster.run(5 * SECOND);
    let first = cluster.primary().unwrap();
    let (second, third) = (first % 5 + 1, (first + 1) % 5 + 1);
    for (told, next) in [(first, second), (third, third)] {
        cluster.replicas.get_mut(&told).unwrap().queued.push(Event::HandOver(id(next)));
        cluster.run_until(SECOND / 2, |cluster| cluster.primary() == Some(next));
        cluster.run(SECOND);
    }
    assert!(cluster.replicas.values().all(|replica| replica.stopped.is_none()));
    cluster.replicas.get_mut(&first).unwrap().engine.cx.settings.prefers_to_lead = true;
    cluster.run(9 * SECOND);
    assert_eq!(cluster.primary(), Some(third));
    cluster.run_until(4 * SECOND, |cluster| cluster.primary() == Some(first));
}

/// A set whose members spread their primaries, and the member that it prefers.
fn spreading() -> (Cluster, u64) {
    let mut cluster = with_voters(3, 3);
    cluster.replicas.values_mut().for_each(|replica| replica.engine.cx.settings.spreads_primaries = true);
    let preferred = spread_primary(&cluster.replicas[&1].engine.cx.configuration.members);
    (cluster, preferred.unwrap().as_number().unwrap())
}

#[test]
fn spreading_does_not_undo_a_transfer() {
    let (mut cluster, preferred) = spreading();
    cluster.replicas.get_mut(&preferred).unwrap().may_lead = false;
    cluster.run(5 * SECOND);
    assert_ne!(cluster.primary().unwrap(), preferred);
    cluster.replicas.get_mut(&preferred).unwrap().may_lead = true;
    cluster.run_until(15 * SECOND, |cluster| cluster.primary() == Some(preferred));
    cluster.run(SECOND);
    // It is not pinned by its own request: it would yield to a new member with a higher hash.
    let engine = &mut cluster.replicas.get_mut(&preferred).unwrap().engine;
    let request = Header { member: id(preferred % 3 + 1), payload: 0, ..engine.cx.term_header() };
    assert!(!engine.handover.claims.yields_to(&engine.cx, &request));
    let (members, mut others) =
        (engine.cx.configuration.members.clone(), (*engine.cx.configuration.members).clone());
    others.nodes.retain(|node| node.id != id(preferred));
    engine.cx.configuration.members = Arc::new(others);
    assert!(engine.handover.claims.yields_to(&engine.cx, &request));
    engine.cx.configuration.members = members;
    let named = preferred % 3 + 1;
    cluster.replicas.get_mut(&preferred).unwrap().queued.push(Event::HandOver(id(named)));
    cluster.run(100 * SECOND);
    assert_eq!(cluster.primary(), Some(named));
}

#[test]
fn a_member_that_does_not_take_over_asks_ever_more_rarely() {
    let (mut cluster, preferred) = spreading();
    cluster.replicas.get_mut(&preferred).unwrap().may_lead = false;
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    let mut holds = vec![false];
    for _ in 0..400 {
        cluster.run(SECOND / 2);
        holds.push(cluster.replicas[&primary].engine.handover.holds_requests());
    }
    // After 10, 30, 70 and 150 s.
    assert_eq!(holds.windows(2).filter(|pair| *pair == [false, true]).count(), 4);
}

#[test]
fn sets_on_the_same_machines_prefer_each_of_them_alike() {
    let members = with_voters(3, 3).replicas[&1].engine.cx.configuration.members.clone();
    for step in [2, 3, 10, 100] {
        let mut led = [0; 3];
        for set in 0..300 {
            let mut members = (*members).clone();
            members.nodes.iter_mut().for_each(|node| node.rsl_port = 20_000 + set * step);
            let preferred = spread_primary(&members).unwrap();
            led[members.nodes.iter().position(|node| node.id == preferred).unwrap()] += 1;
        }
        assert!(led.iter().all(|count| (70..=130).contains(count)), "{step}: {led:?}");
    }
}

#[test]
fn requests_wait_one_second_for_a_successor_that_declines() {
    let mut cluster = with_voters(3, 3);
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    cluster.replicas.get_mut(&(primary % 3 + 1)).unwrap().may_lead = false;
    let replica = cluster.replicas.get_mut(&primary).unwrap();
    replica.queued.push(Event::HandOver(id(primary % 3 + 1)));
    cluster.run_until(SECOND, |cluster| cluster.replicas[&primary].engine.handover.holds_requests());
    cluster.replicas.get_mut(&primary).unwrap().replicate(1, "held");
    cluster.run(SECOND / 2);
    assert!(!is_executed(&cluster, primary, 1));
    cluster.run_until(SECOND, |cluster| is_executed(cluster, primary, 1));
}

/// The successor is two seconds behind, and applies the decrees just as fast as they come [V7-57].
#[test]
fn writes_continue_while_a_successor_catches_up_or_hangs() {
    for hangs in [false, true] {
        let mut cluster = with_voters(3, 3);
        cluster.run(5 * SECOND);
        let primary = cluster.primary().unwrap();
        let successor = primary % 3 + 1;
        cluster.replicas.get_mut(&successor).unwrap().hold_execution = true;
        let mut answered = Vec::new();
        for token in 1..=200 {
            let replica = cluster.replicas.get_mut(&primary).unwrap();
            if !replica.engine.is_primary() {
                break;
            }
            replica.replicate(token, "work");
            answered.push(replica.ended().len());
            if token == 40 {
                replica.queued.push(Event::HandOver(id(successor)));
            }
            let replica = cluster.replicas.get_mut(&successor).unwrap();
            let status = replica.engine.status();
            if token >= 40 && !(hangs && token >= 60) && status.executed < status.passed {
                replica.execute(status.executed.0 + 1, false);
            }
            cluster.run(SECOND / 20);
        }
        cluster.run(SECOND);
        assert_eq!(cluster.primary(), Some(if hangs { primary } else { successor }));
        assert!(!cluster.replicas[&primary].engine.is_handing_over());
        let longest_pause = answered.chunk_by(usize::eq).map(<[usize]>::len).max().unwrap();
        assert!(longest_pause <= if hangs { 45 } else { 12 }, "{answered:?}");
    }
}

/// The idle primary proposes two empty votes a second, and the successor applies one decree a second. So it
/// can never catch up, and its backlog soon has no vote that would earn credit for a write [V7-57].
#[test]
fn writes_do_not_wait_for_a_successor_that_is_slower_than_the_empty_votes() {
    let mut cluster = Cluster::new(3, |_, settings| settings.heartbeat_interval = SECOND / 2);
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    let successor = primary % 3 + 1;
    cluster.replicas.get_mut(&successor).unwrap().hold_execution = true;
    cluster.run(2 * SECOND);
    let mut answered = Vec::new();
    for token in 1..=60 {
        let replica = cluster.replicas.get_mut(&primary).unwrap();
        replica.queued.push(Event::HandOver(id(successor)));
        replica.replicate(token, "work");
        answered.push(replica.ended().len());
        let replica = cluster.replicas.get_mut(&successor).unwrap();
        let executed = replica.engine.status().executed;
        replica.execute(executed.0 + 1, false);
        cluster.run(SECOND);
    }
    let longest_pause = answered.chunk_by(usize::eq).map(<[usize]>::len).max().unwrap();
    assert!(longest_pause <= 4, "{answered:?}");
}

/// [HARD-323]
#[test]
fn timers_wait_while_a_long_message_moves() {
    let (mut primary, mut secondary) =
        (TestReplica::primary(|_| {}), TestReplica::secondary(at(5, 3, 2), ballot(3, 2)));
    let mut idle = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    primary.replicate(1, "long");
    primary.sent.clear();
    for _ in 0..600 {
        for replica in [&mut primary, &mut secondary] {
            replica.queued.push(Event::Traffic(id(2)));
            replica.queued.push(Event::Traffic(id(3)));
            replica.give(Vec::new());
            replica.wait(SECOND);
        }
        idle.receive(2, Named::Busy(header(at(5, 3, 2), 2)).into());
        idle.wait(SECOND);
    }
    let roles = |replicas: [&TestReplica; 3]| replicas.map(|replica| replica.engine.role());
    assert_eq!(roles([&primary, &secondary, &idle]), [Role::Primary, Role::Secondary, Role::Secondary]);
    assert!(
        primary.sent.iter().all(|(_, message)| matches!(message, Message::StatusQuery(_))),
        "it is not sent again"
    );
    assert!(primary.sent.iter().any(|(_, message)| message.kind() == Kind::Busy));
    [&mut primary, &mut secondary, &mut idle].into_iter().for_each(|replica| replica.wait(13 * SECOND));
    assert_eq!(roles([&primary, &secondary, &idle]), [Role::Initializing; 3]);
}

#[test]
fn a_member_is_ready_while_it_acknowledges_votes() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    assert_eq!(replica.engine.unready(replica.now), Some(Unready::NoVotes));
    replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "")));
    assert_eq!(replica.engine.unready(replica.now + 5 * SECOND), None);
    assert_eq!(replica.engine.unready(replica.now + 12 * SECOND), Some(Unready::NoVotes));
    replica.wait(12 * SECOND);
    assert_eq!(replica.engine.unready(replica.now), Some(Unready::NoMajority { silent: vec![id(2), id(3)] }));
}

fn answer(member: u64, configuration: u32, state: Role) -> StatusResponse {
    let query = Message::inquiry(crate::types::ProtocolVersion::V6, 0).header().position();
    let Message::StatusResponse(mut answer) =
        status_response(Position::new(Decree::ZERO, Ballot::EMPTY), query, member, 0)
    else {
        unreachable!()
    };
    (answer.header.configuration, answer.state) = (configuration, state as u32);
    answer
}

#[test]
fn a_primary_names_the_proposed_members_that_would_not_vote() {
    let mut primary = TestReplica::primary(|_| {});
    let probes = [
        (id(4), None),
        (id(5), Some((answer(9, 0, Role::Inactive), None))),
        (id(6), Some((answer(6, 1, Role::Secondary), None))),
        (id(7), Some((answer(7, 0, Role::Inactive), None))),
    ];
    let absent = |primary: &TestReplica| primary.engine.absent_from(&members(1..=7), &probes);
    let expected = [
        Absence::NotFollowing,
        Absence::Silent,
        Absence::OtherMember(id(9)),
        Absence::OtherSet,
        Absence::NoCheckpoint,
    ];
    let expected: Vec<_> = (3..).map(id).zip(expected).collect();
    assert_eq!(absent(&primary), expected);
    primary.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(4), size: 512 }));
    assert_eq!(absent(&primary), expected[..4]);
}

/// [XFER-42]
#[test]
fn logs_stay_for_a_member_that_catches_up_until_it_follows_or_they_grow_too_large() {
    for follows in [true, false] {
        let mut replica = TestReplica::secondary_with(
            crate::engine::Parameters { max_log_len: 1, ..settings(1) },
            at(5, 3, 2),
            ballot(3, 2),
        );
        let mut decree = 5;
        // Every vote has a file of its own, of one page. Twice the checkpoint is ten pages.
        let mut advance = |replica: &mut TestReplica, count: u64| {
            for _ in 0..count {
                decree += 1;
                replica.receive(2, Message::Vote(vote(at(decree, 3, 2), 2, "")));
            }
            replica.command(Command::InstallCheckpoint(CheckpointInfo {
                decree: Decree(decree - 1),
                size: 5 * 512,
            }));
            replica.engine.status().log_range.min_decree_in_log.0
        };
        assert_eq!(advance(&mut replica, 5), 10);
        replica.receive(3, Message::StatusQuery(header(at(5, 3, 2), 3)));
        assert_eq!(advance(&mut replica, 10), 10);
        if follows {
            replica.receive(3, Message::StatusResponse(answer(3, 1, Role::Secondary)));
        }
        assert_eq!(advance(&mut replica, 1), 21);
        assert_eq!(replica.reports.contains(&Report::CannotGain(id(3))), !follows);
    }
}
