//! Status rounds, candidacies and the conditions for them [PROTO-94..96] [PROTO-115..124].

use std::time::Duration;

use super::harness::{
    Cluster, TestReplica, at, ballot, configuration, header, link, prepare, promise, recovered, settings,
    status_response, vote,
};
use crate::engine::{Command, Event, Parameters, Role};
use crate::format::Record;
use crate::types::{Ballot, Decree, Instant, Position, ProtocolVersion};
use crate::wire::Message;

fn candidate() -> TestReplica {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    assert_eq!(replica.engine.role(), Role::Preparing);
    replica.sent_messages();
    replica
}

/// Which reported votes count, and which value the new primary proposes [SCN-10] [PROTO-64] [PROTO-94]
/// [PROTO-21] [WIRE-93] [PROTO-10] [WIRE-88].
#[test]
fn the_freshest_reported_value_is_proposed() {
    for (decree, number, member, leads, value) in [
        (5, 1, 3, true, "held"),
        (5, 3, 1, true, "reported"),
        (5, 2, 3, true, "reported"),
        (4, 2, 3, true, "held"),
        (6, 2, 3, false, ""),
        (5, 9, 3, false, ""),
    ] {
        let mut replica = candidate();
        assert_eq!(replica.engine.status().promised, ballot(3, 1));
        let reported = vote(at(decree, number, member), member, "reported");
        replica.receive(3, promise(at(5, 3, 1), 3, reported));
        let role = if leads { Role::Primary } else { Role::Preparing };
        assert_eq!(replica.engine.role(), role, "reported {decree}@{number}.{member}");
        if leads {
            let Some(Record::Vote(proposed)) = replica.log.last() else { panic!() };
            assert_eq!(proposed.position(), at(5, 3, 1));
            assert_eq!(proposed.header().member, super::harness::id(1));
            let expected = bytes::Bytes::from_static(value.as_bytes());
            assert_eq!(proposed.requests().collect::<Vec<_>>(), [expected], "{decree}@{number}");
        }
    }
    // Promises for something else do not count.
    let mut replica = candidate();
    for position in [at(5, 2, 1), at(4, 3, 1), at(6, 3, 1), at(5, 3, 2)] {
        replica.receive(3, promise(position, 3, vote(at(5, 1, 3), 3, "x")));
        assert_eq!(replica.engine.role(), Role::Preparing, "{position}");
    }
}

/// The first Prepare has no checksum. Its repetitions have one, and are identical [PROTO-31] [WIRE-79]
/// [PROTO-95] [PROTO-106].
#[test]
fn prepares_are_repeated_with_their_checksum() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    let checksums = |replica: &mut TestReplica| -> Vec<u64> {
        let sent = std::mem::take(&mut replica.sent);
        let prepares = sent.iter().filter(|(_, message)| matches!(message, Message::Prepare(_)));
        prepares.map(|(_, message)| message.header().checksum).collect()
    };
    assert_eq!(checksums(&mut replica), [0]);
    replica.wait(Duration::from_millis(1_500));
    let again = checksums(&mut replica);
    assert_eq!(again.len(), 2, "one to each peer");
    let bytes = Message::Prepare(match replica.log.last() {
        Some(Record::Prepare(prepare)) => prepare.clone(),
        other => panic!("{other:?}"),
    })
    .encode_with_checksum()
    .unwrap();
    assert!(again.iter().all(|sum| *sum == crate::wire::message_checksum(&bytes)));
}

/// Other messages to a peer delay the repetition of a Prepare, but not for the whole candidacy. Joins are
/// sent every second (found by the simulator) [PROTO-95] [PROTO-150].
#[test]
fn joins_do_not_keep_a_prepare_from_being_repeated() {
    let mut replica = candidate();
    let start = replica.now;
    let mut repeated = Vec::new();
    for second in 1..=22 {
        replica.now = Instant(start.0 + second * 1_000_000);
        let just_before = Some(Instant(replica.now.0 - 500_000));
        let links = [2, 3].map(|peer| link(peer, just_before));
        replica.give(vec![Event::Links(links.to_vec())]);
        let prepares = replica.sent.drain(..).filter(|(_, message)| matches!(message, Message::Prepare(_)));
        repeated.push(prepares.count());
    }
    let times: Vec<_> = (1..).zip(repeated).filter(|(_, count)| *count > 0).collect();
    assert_eq!(times, [(10, 2), (20, 2)], "after twice the receive timeout of 5 s, each time");
}

/// A candidate without any promise gives up after 30 election delays [PROTO-95] [PROTO-175].
#[test]
fn a_lonely_candidate_gives_up() {
    let mut replica = candidate();
    replica.wait(Duration::from_secs(260));
    assert_eq!(replica.engine.role(), Role::Preparing);
    replica.wait(Duration::from_secs(80));
    assert_eq!(replica.engine.role(), Role::Initializing);
}

/// The new ballot is above the promise and above every ballot in a message [PROTO-8] [PROTO-56] [PROTO-63].
#[test]
fn a_new_ballot_is_above_everything_seen() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive(3, Message::VoteAccepted(header(at(3, 7, 3), 3)));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    assert_eq!(replica.engine.status().promised, ballot(8, 1));
    // Equal ids: the member decides.
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive(2, Message::VoteAccepted(header(Position::new(Decree(3), ballot(3, 0)), 2)));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    assert_eq!(replica.engine.status().promised, ballot(3, 1), "3.1 is above 3.");
}

/// A replica that owns its promised ballot stands for election at once; others wait for the election delay
/// [SCN-26] [PROTO-118] [XFER-48] [PROTO-59].
#[test]
fn an_owner_of_the_promise_does_not_wait() {
    for (promised, role) in [(ballot(2, 1), Role::Preparing), (ballot(2, 2), Role::Secondary)] {
        let disk = recovered(&configuration([1, 2, 3]), at(5, 1, 2), promised);
        let mut replica = TestReplica::new(settings(1), disk, 1);
        assert_eq!(replica.engine.role(), Role::Initializing);
        replica.receive(2, status_response(at(5, 1, 2), at(5, 1, 2), 2, 0));
        assert_eq!(replica.engine.role(), role, "promise {promised}");
    }
}

/// The youngest answer determines the election timer. A negative age counts as 0, and a huge one as the age
/// of the clock [PROTO-117] [XFER-8].
#[test]
fn the_first_deadline_follows_from_the_answers() {
    for (age, due_in) in [(0, 9_000..11_000), (-5, 9_000..11_000), (4_000, 5_000..7_000), (i64::MAX, 0..1)] {
        let disk = recovered(&configuration([1, 2, 3]), at(5, 1, 2), ballot(1, 2));
        let mut replica = TestReplica::new(settings(1), disk, 1);
        let mut answer = status_response(at(5, 1, 2), at(5, 1, 2), 2, 0);
        if let Message::StatusResponse(response) = &mut answer {
            response.last_received_ago = age;
        }
        replica.receive(2, answer);
        if due_in.end == 1 {
            assert_eq!(replica.engine.role(), Role::Preparing, "{age}");
            continue;
        }
        let due = replica.engine.deadline().unwrap().since(replica.now).as_millis();
        assert!(due_in.contains(&u64::try_from(due).unwrap()), "age {age}: due in {due} ms");
    }
}

/// If the application refuses, or is busy with execution or a checkpoint, the replica tries again after a
/// heartbeat interval [SCN-27] [SCN-46] [PROTO-62] [PROTO-121] [PROTO-120] [XFER-36] [API-81].
#[test]
fn a_refused_candidacy_is_retried_after_a_heartbeat() {
    for case in ["refused", "executing", "saving"] {
        let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
        match case {
            "refused" => replica.may_lead = false,
            "executing" => {
                replica.hold_execution = true;
                replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
            }
            _ => {
                // A request of decree 5 asks for a checkpoint; decree 6 is its next vote.
                replica.hold_execution = true;
                replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
                replica.execute(5, true);
            }
        }
        let held = replica.engine.status().accepted;
        replica.wait(Duration::from_millis(11_100));
        assert_eq!(replica.engine.role(), Role::Initializing, "{case}: an election is due");
        replica.receive(2, status_response(held, held, 2, 0));
        assert_eq!(replica.engine.role(), Role::Secondary, "{case}");
        let due = replica.engine.deadline().unwrap().since(replica.now);
        assert_eq!(due, Duration::from_secs(2), "{case}");
        replica.sent_messages();
        replica.wait(Duration::from_millis(2_100));
        assert_eq!(replica.engine.role(), Role::Initializing, "{case}: another round");
    }
}

/// A status round without a candidacy, which is common under load, does not end AttemptPromotion. A Prepare
/// does, and so does the timeout [HARD-332].
#[test]
fn a_promotion_is_attempted_until_a_prepare_is_sent() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.hold_execution = true;
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    replica.command(Command::AttemptPromotion);
    let round = |replica: &mut TestReplica, decree| {
        assert_eq!(replica.engine.role(), Role::Initializing);
        let accepted = at(decree, 2, 2);
        replica.receive(2, status_response(accepted, accepted, 2, 0));
        replica.engine.role()
    };
    for _ in 0..3 {
        assert_eq!(round(&mut replica, 6), Role::Secondary, "something waits for its execution [PROTO-120]");
        replica.wait(Duration::from_millis(110));
    }
    replica.execute(5, false);
    assert_eq!(round(&mut replica, 6), Role::Preparing);
    replica.receive(3, prepare(at(6, 9, 3), 3));
    replica.wait(Duration::from_millis(110));
    assert_eq!(replica.engine.role(), Role::Secondary, "the attempt was made");

    let mut late = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    late.hold_execution = true;
    late.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    late.command(Command::AttemptPromotion);
    assert_eq!(round(&mut late, 6), Role::Secondary);
    late.now = late.now + Duration::from_secs(12);
    late.receive(2, Message::Vote(vote(at(7, 2, 2), 2, "y")));
    assert_eq!(late.engine.role(), Role::Secondary, "no attempt lasts longer than an election delay");
}

/// AttemptPromotion causes one candidacy, from any role, without waiting for the election timer. The
/// application can refuse it [PROTO-61] [PROTO-122].
#[test]
fn promotion_is_attempted_once() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.may_lead = false;
    replica.command(Command::AttemptPromotion);
    assert_eq!(replica.engine.role(), Role::Initializing);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    assert_eq!(replica.engine.role(), Role::Secondary);
    replica.may_lead = true;
    replica.wait(Duration::from_secs(1));
    assert_eq!(replica.engine.role(), Role::Secondary, "the attempt is over");
}

/// A promise to another member postpones the replica's own election by the grace
/// period [PROTO-119] [PROTO-69].
#[test]
fn a_new_leader_gets_a_grace_period() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive(3, prepare(at(5, 3, 3), 3));
    let due = replica.engine.deadline().unwrap().since(replica.now);
    assert_eq!(due, Duration::from_secs(15));
    // A new decree sets the usual delay, which may be earlier.
    replica.receive(3, Message::Vote(vote(at(5, 3, 3), 3, "held")));
    replica.receive(3, Message::Vote(vote(at(6, 3, 3), 3, "x")));
    let due = replica.engine.deadline().unwrap().since(replica.now);
    assert!(due < Duration::from_secs(12), "{due:?}");
}

/// A changed election delay takes effect with the next timer, and is randomized once [PROTO-123] [PROTO-177].
#[test]
fn the_election_delay_can_be_changed() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    let before = replica.engine.deadline();
    replica.command(Command::ChangeElectionDelay(Duration::from_secs(100)));
    assert_eq!(replica.engine.deadline(), before, "a set deadline stays");
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    let due = replica.engine.deadline().unwrap().since(replica.now).as_secs();
    assert!((98..=101).contains(&due), "{due}");
}

/// If a peer has promised a higher ballot, the candidate sends another Prepare within a second, not after
/// minutes [HARD-325] [SCN-52].
#[test]
fn a_hopeless_candidacy_is_renewed() {
    let mut replica = candidate();
    replica.receive(3, Message::NotAccepted(header(at(4, 9, 3), 3)));
    assert_eq!(replica.engine.role(), Role::Preparing);
    replica.wait(Duration::from_millis(1_000));
    let said = replica.sent_messages();
    assert!(said.contains(&"all: Prepare 5@10.1".to_owned()), "{said:?}");
}

/// Two members are told to stand for election at once: one of them is primary within seconds [SCN-52]
/// [PROTO-11].
#[test]
fn two_candidates_settle_quickly() {
    let mut cluster = Cluster::new(3, |_, _| {});
    cluster.run_until(Duration::from_secs(120), |cluster| cluster.primary().is_some());
    for _ in 0..5 {
        for member in 1..=3 {
            cluster.replicas.get_mut(&member).unwrap().command(Command::AttemptPromotion);
        }
        cluster.run(Duration::from_millis(200));
        cluster.run_until(Duration::from_secs(8), |cluster| cluster.primary().is_some());
    }
    cluster.check_agreement();
}

/// If the application refuses a message, the answer is suppressed. The log record and the promise remain
/// [SCN-31] [PROTO-85] [PROTO-89] [PROTO-81] [API-82].
#[test]
fn the_accept_gate_silences_answers() {
    for global in [true, false] {
        let settings = Parameters { use_global_accept_flag: global, ..settings(1) };
        let mut replica = TestReplica::secondary_with(settings, at(5, 2, 2), ballot(2, 2));
        let gate = |replica: &mut TestReplica, open: bool| {
            replica.accept = open;
            replica.command(Command::SetAcceptMessages(open));
        };
        gate(&mut replica, false);
        replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
        assert_eq!((replica.sent_messages(), replica.log.len()), (vec![], 1), "logged, unanswered");
        gate(&mut replica, true);
        replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
        assert_eq!(
            (replica.sent_messages(), replica.log.len()),
            (vec!["2: VoteAccepted 6@2.2".to_owned()], 1)
        );
        gate(&mut replica, false);
        replica.receive(3, prepare(at(6, 3, 3), 3));
        assert_eq!((replica.sent_messages(), replica.engine.status().promised), (vec![], ballot(3, 3)));
        // A refusal needs no consent of the application.
        replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
        assert_eq!(replica.sent_messages(), ["2: NotAccepted 6@3.3"]);
    }
}

/// A configuration change that a primary could not finish is finished by the next one [SCN-34] [PROTO-147]
/// [PROTO-145].
#[test]
fn a_half_done_change_is_finished_by_the_next_primary() {
    let mut cluster = Cluster::with(&configuration([1, 2, 3]), 1..=4, |_, _| {});
    cluster.run_until(Duration::from_secs(120), |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_secs(1));
    let first = cluster.primary().unwrap();
    cluster.change(first, 7, [1, 2, 3, 4]);
    // The vote reaches the others, but the primary does not get their answers.
    cluster.run(Duration::from_millis(10));
    cluster.cut.push(first);
    cluster.run(Duration::from_secs(60));
    let others = (1..=4).filter(|member| *member != first);
    for member in others {
        assert_eq!(cluster.replicas[&member].engine.status().configuration, 2, "member {member}");
    }
    cluster.cut.clear();
    cluster.run(Duration::from_secs(20));
    let status = cluster.replicas[&first].engine.status();
    assert_eq!((status.configuration, status.defunct), (2, 1));
    cluster.check_agreement();
    let aborted = cluster.replicas[&first]
        .applied
        .iter()
        .any(|apply| matches!(apply, crate::engine::Apply::AbortChange { token, .. } if token.0 == 7));
    assert!(aborted, "the token ends where it was given");
}

/// A value that is proposed again keeps the version that it needs. The empty vote of a start needs none
/// [HARD-314] [PROTO-45] [WIRE-108].
#[test]
fn reproposals_keep_the_version_of_their_value() {
    let version = |replica: &TestReplica| match replica.log.last() {
        Some(Record::Vote(vote)) => vote.version(),
        other => panic!("{other:?}"),
    };
    let settings = Parameters { version: ProtocolVersion::V3, ..settings(1) };
    let mut replica = TestReplica::secondary_with(settings.clone(), at(5, 2, 2), ballot(2, 2));
    replica.become_primary();
    assert_eq!(version(&replica), ProtocolVersion::V6, "the held vote is of version 6");
    let fresh = Position::new(Decree::ZERO, Ballot::EMPTY);
    let disk = recovered(&configuration([1, 2, 3]), fresh, Ballot::EMPTY);
    let mut replica = TestReplica::new(settings, disk, 1);
    replica.receive(2, status_response(fresh, fresh, 2, 0));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(fresh, fresh, 2, 0));
    replica.receive(2, promise(at(0, 1, 1), 2, vote(fresh, 2, "")));
    assert_eq!(version(&replica), ProtocolVersion::V3);
}

/// If a replica is elected while the application still has decrees to execute, execution stops until the
/// application knows about the promotion [PROTO-129] [PROTO-130].
#[test]
fn execution_holds_during_a_promotion() {
    use crate::engine::Apply;
    let settings = Parameters { promote_while_catching_up: true, ..settings(1) };
    let mut replica = TestReplica::secondary_with(settings, at(5, 2, 2), ballot(2, 2));
    replica.hold_execution = true;
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    let from = replica.applied.len();
    replica.become_primary();
    let kinds: Vec<&str> = replica.applied[from..]
        .iter()
        .map(|apply| match apply {
            Apply::Hold(true) => "hold",
            Apply::Hold(false) => "release",
            Apply::Status { is_primary: true } => "primary",
            Apply::Execute { .. } => "execute",
            Apply::PrimaryRecovered => "recovered",
            _ => "other",
        })
        .collect();
    assert_eq!(kinds, ["hold", "primary", "execute", "recovered"]);
}

/// A peer that gets other messages all the time gets the Prepare again, although a dead one is due more
/// often [PROTO-95].
#[test]
fn a_dead_peer_does_not_keep_the_prepare_from_a_live_one() {
    let mut replica = candidate();
    replica.sent.clear();
    for _ in 0..12 {
        let dead = crate::engine::PeerLink { connected: false, ..link(3, None) };
        replica.give(vec![Event::Links(vec![link(2, Some(replica.now)), dead])]);
        replica.wait(Duration::from_secs(1));
    }
    assert!(replica.sent_messages().iter().any(|said| said.starts_with("peer 2: Prepare")));
}

/// The only other voter was down when the round began, and stands for election as soon as it is back [V7-57].
#[test]
fn a_candidate_that_has_missed_the_status_round_is_asked_at_once() {
    let (held, disk) = (at(5, 2, 2), recovered(&configuration(1..=2), at(5, 2, 2), ballot(2, 2)));
    let mut replica = TestReplica::new(Parameters { fast_failover: true, ..settings(1) }, disk, 1);
    assert_eq!(replica.sent_messages(), ["all: StatusQuery 5@2.2"]);
    replica.receive(2, prepare(at(5, 3, 2), 2));
    assert_eq!(replica.sent_messages(), ["peer 2: StatusQuery 5@2.2"]);
    replica.receive(2, status_response(held, held, 2, 0));
    assert_eq!(replica.engine.status().promised, ballot(3, 2));
}
