//! Rules that concern several files: the order of a turn, invariants of answers, unusual orders of arrival,
//! and the status for readers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::harness::{
    Cluster, TestReplica, at, ballot, configuration, header, id, ip, members, prepare, promise, recovered,
    settings, status_response, vote,
};
use crate::engine::{
    Apply, Command, ConnectionId, Destination, Direction, Effect, Event, Origin, Parameters, Prng, Role,
};
use crate::format::Record;
use crate::types::{Ballot, Configuration, Decree, Position};
use crate::wire::{Header, Join, LogRange, Message, Vote, VoteContent};

/// After a start, and after a round without answers, the replica queries all members, every second [PROTO-60]
/// [PROTO-175] [PROTO-59].
#[test]
fn a_round_is_repeated_until_it_is_answered() {
    let disk = recovered(&configuration(1..=3), at(5, 2, 2), ballot(2, 2));
    let mut replica = TestReplica::new(settings(1), disk, 1);
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert_eq!(replica.sent_messages(), ["all: StatusQuery 5@2.2"]);
    replica.wait(Duration::from_millis(3_500));
    assert_eq!(replica.sent_messages().len(), 3);
}

/// Within a turn, votes are handled before other messages, in whatever order they
/// arrived [PROTO-53] [PROTO-54] [WIRE-99].
#[test]
fn votes_go_before_other_messages() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive_all(vec![(3, prepare(at(5, 3, 3), 3)), (2, Message::Vote(vote(at(6, 2, 2), 2, "x")))]);
    // The vote arrived second but was handled first. So the Prepare is one decree too low and gets no answer
    // [HARD-326].
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@2.2"]);
    // The vote is handled before the Prepare for its ballot, and raises the promise itself. The Prepare then
    // repeats a known ballot.
    replica.receive_all(vec![(3, prepare(at(6, 4, 3), 3)), (3, Message::Vote(vote(at(6, 4, 3), 3, "x")))]);
    assert_eq!(replica.sent_messages(), ["3: VoteAccepted 6@4.3", "3: PrepareAccepted 6@4.3"]);
}

/// A status query is answered before all earlier messages of the turn [HARD-347] [PROTO-48].
#[test]
fn queries_go_first() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive_all(vec![
        (2, Message::Vote(vote(at(6, 2, 2), 2, "x"))),
        (3, Message::StatusQuery(header(at(1, 1, 3), 3))),
    ]);
    assert_eq!(replica.sent_messages(), ["3: StatusResponse 5@2.2", "2: VoteAccepted 6@2.2"]);
}

/// Whatever two competing candidates send, in whatever order, the answers respect the promises, and the log
/// remains in order [PROTO-14] [PROTO-15] [PROTO-16] [PROTO-17] [PROTO-18] [PROTO-93].
#[test]
fn answers_keep_their_promises() {
    for seed in 0..200 {
        let mut prng = Prng::new(seed);
        let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
        let mut promised = Ballot::EMPTY;
        for _ in 0..60 {
            let member = 2 + prng.below(2);
            let number = 1 + u32::try_from(prng.below(8)).unwrap();
            let held = replica.engine.status().accepted.decree.0;
            let position = at((held + prng.below(4)).saturating_sub(1), number, member);
            let message = match prng.below(4) {
                0 => prepare(position, member),
                1 => Message::NotAccepted(header(position, member)),
                2 => status_response(position, replica.engine.status().accepted, member, 0),
                // The value depends only on the decree, as consensus requires.
                _ => Message::Vote(vote(position, member, "value")),
            };
            replica.fetches.clear();
            let before = replica.engine.status();
            replica.receive(member, message);
            let after = replica.engine.status();
            assert!(after.promised >= before.promised, "seed {seed}");
            for (_, answer) in std::mem::take(&mut replica.sent) {
                let position = answer.header().position();
                match answer {
                    Message::PrepareAccepted(promise) => {
                        assert!(position.ballot >= promised, "seed {seed}: promise below a promise");
                        assert!(promise.vote.decree() <= position.decree, "seed {seed}");
                        promised = position.ballot;
                    }
                    Message::VoteAccepted(_) => {
                        assert!(position.ballot >= promised, "seed {seed}: accepted below a promise");
                        // The votes that waited for the end of the round are answered one by one.
                        assert!(position.ballot <= after.promised, "seed {seed}");
                        assert!(
                            accepted_before(&replica, position),
                            "seed {seed}: {position} is not in the log"
                        );
                        promised = position.ballot;
                    }
                    Message::NotAccepted(_) => {
                        assert!(
                            position.decree <= after.accepted.decree && position.ballot <= after.promised
                        );
                    }
                    _ => {}
                }
            }
        }
        let mut last = at(5, 2, 2);
        for record in &replica.log {
            if let Record::Vote(vote) = record {
                assert!(vote.position().is_next(&last), "seed {seed}: {} after {last}", vote.position());
                last = vote.position();
            }
        }
    }
}

/// Whether the log, or the recovered state, contains a vote at this position.
fn accepted_before(replica: &TestReplica, position: Position) -> bool {
    position == at(5, 2, 2)
        || replica
            .log
            .iter()
            .any(|record| matches!(record, Record::Vote(vote) if vote.position() == position))
}

/// Accepting any vote ends a candidacy [PROTO-96].
#[test]
fn a_candidate_that_accepts_is_none() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(5, 2, 2), at(5, 2, 2), 2, 0));
    assert_eq!(replica.engine.role(), Role::Preparing);
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    assert_eq!(replica.engine.role(), Role::Secondary);
    replica.receive(2, promise(at(5, 3, 1), 2, vote(at(5, 2, 2), 2, "held")));
    assert_eq!(replica.engine.role(), Role::Secondary, "a late promise elects nobody");
}

/// A secondary that acknowledges the vote which gives up leadership stands for election at once. Without the
/// acknowledgement it does not [PROTO-84] [PROTO-114].
#[test]
fn an_answered_relinquish_vote_forces_an_election() {
    for accept in [true, false] {
        let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
        replica.command(Command::SetAcceptMessages(accept));
        let content = VoteContent { relinquish: true, ..VoteContent::default() };
        replica.receive(2, Message::Vote(Vote::new(header(at(6, 2, 2), 2), &content).unwrap()));
        let role = if accept { Role::Initializing } else { Role::Secondary };
        assert_eq!(replica.engine.role(), role, "answered: {accept}");
        if accept {
            replica.receive(3, status_response(at(6, 2, 2), at(6, 2, 2), 3, 0));
            assert_eq!(replica.engine.role(), Role::Preparing);
        }
    }
}

/// A candidate accepts a vote with an older ballot that gives up leadership. It then holds another decree
/// than its Prepare named. Late promises do not elect it, and it stands for election again. Found by the
/// simulator (seed 8685) [PROTO-96] [PROTO-84].
#[test]
fn a_relinquish_vote_ends_a_candidacy() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.command(Command::AttemptPromotion);
    replica.receive(3, status_response(at(5, 2, 2), at(5, 2, 2), 3, 0));
    assert_eq!(replica.engine.role(), Role::Preparing);
    let content = VoteContent { relinquish: true, ..VoteContent::default() };
    replica.receive(2, Message::Vote(Vote::new(header(at(6, 2, 2), 2), &content).unwrap()));
    assert_eq!(replica.engine.role(), Role::Initializing);
    replica.receive(3, promise(at(5, 3, 1), 3, vote(at(5, 2, 2), 2, "held")));
    assert_eq!(replica.engine.role(), Role::Initializing);
    replica.receive(3, status_response(at(6, 2, 2), at(6, 2, 2), 3, 0));
    assert_eq!((replica.engine.role(), replica.engine.status().promised), (Role::Preparing, ballot(4, 1)));
}

/// The Prepare and every vote carry the cookie from CanBecomePrimary, from version 2
/// on [PROTO-124] [PROTO-46].
#[test]
fn the_primary_cookie_travels_with_the_office() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.lead_cookie = b"cookie".as_slice().into();
    replica.become_primary();
    replica.replicate(1, "x");
    let mut cookies = Vec::new();
    for (_, message) in &replica.sent {
        match message {
            Message::Prepare(prepare) => cookies.push(prepare.cookie.clone()),
            Message::Vote(vote) => cookies.push(vote.cookie().clone()),
            _ => {}
        }
    }
    assert_eq!(cookies.len(), 3);
    assert!(cookies.iter().all(|cookie| cookie.as_ref() == b"cookie"));
}

/// The primary is the owner of the newest accepted ballot, if that is a member [PROTO-126].
#[test]
fn the_current_primary_owns_the_accepted_ballot() {
    let primary = |replica: &TestReplica| replica.engine.status().current_primary;
    assert_eq!(primary(&TestReplica::secondary(at(5, 2, 2), ballot(7, 3))), Some(id(2)));
    assert_eq!(primary(&TestReplica::secondary(at(5, 2, 8), ballot(2, 8))), None, "no member");
    let fresh = Position::new(Decree::ZERO, Ballot::EMPTY);
    let disk = recovered(&configuration(1..=3), fresh, Ballot::EMPTY);
    assert_eq!(primary(&TestReplica::new(settings(1), disk, 1)), None);
    assert_eq!(primary(&TestReplica::primary(|_| {})), Some(id(1)));
}

/// On a secondary, a decree passes once, when the vote for the next one arrives [PROTO-19] [PROTO-140]
/// [PROTO-138] [PROTO-134] [PROTO-25].
#[test]
fn a_secondary_executes_one_decree_behind() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    let seen = |replica: &TestReplica| {
        let status = replica.engine.status();
        (status.executed.0, status.passed.0, status.accepted.decree.0)
    };
    assert_eq!(seen(&replica), (4, 4, 5));
    replica.receive(2, Message::Vote(vote(at(5, 3, 3), 2, "held")));
    assert_eq!(seen(&replica), (4, 4, 5), "another ballot proves nothing");
    replica.receive(2, Message::Vote(vote(at(6, 3, 3), 2, "x")));
    assert_eq!(seen(&replica), (5, 5, 6));
    replica.hold_execution = true;
    replica.receive(2, Message::Vote(vote(at(7, 3, 3), 2, "x")));
    assert_eq!(seen(&replica), (5, 6, 7));
    let executed = replica.applied.iter().filter(|apply| matches!(apply, Apply::Execute { .. })).count();
    assert_eq!(executed, 2);
}

/// In a new set of the old API, decree 0 passes and makes the primary known, but is never executed [PROTO-76]
/// [PROTO-127].
#[test]
fn decree_zero_is_not_executed() {
    let fresh = Position::new(Decree::ZERO, Ballot::EMPTY);
    let disk = recovered(&configuration([1]), fresh, Ballot::EMPTY);
    let replica = TestReplica::new(settings(1), disk, 1);
    assert!(replica.engine.is_primary());
    let kinds: Vec<bool> =
        replica.applied.iter().map(|apply| matches!(apply, Apply::Execute { .. })).collect();
    assert_eq!(kinds, [false, false], "NotifyStatus and NotifyPrimaryRecovered only");
    assert_eq!(replica.engine.status().accepted.decree, Decree::ZERO);
}

/// Answers of non-members close no connection. Requests on a connection that this replica opened are dropped
/// [PROTO-57] [HARD-23] [PROTO-35] [WIRE-10].
#[test]
fn outbound_connections_carry_answers_only() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    let on = |member: u64, direction, message| {
        let address = std::net::SocketAddr::new(ip(member).into(), 20000);
        let from = Origin { connection: ConnectionId(70 + member), direction, address };
        vec![Event::Message { from, message }]
    };
    replica.give(on(9, Direction::Outbound, Message::VoteAccepted(header(at(5, 2, 2), 9))));
    assert!(replica.disconnected.is_empty());
    for message in [
        prepare(at(6, 9, 2), 2),
        Message::Vote(vote(at(6, 2, 2), 2, "x")),
        Message::StatusQuery(header(at(1, 1, 2), 2)),
        Message::ReconfigurationDecision(header(at(5, 2, 2), 2)),
    ] {
        let name = message.id();
        replica.give(on(2, Direction::Outbound, message));
        assert_eq!((replica.sent_messages(), replica.log.len()), (vec![], 0), "{name:?}");
    }
    replica.give(on(2, Direction::Outbound, Message::NotAccepted(header(at(5, 9, 3), 2))));
    assert_eq!(replica.engine.status().promised, ballot(9, 3), "answers are taken");
    replica.give(on(2, Direction::Learn, Message::VoteAccepted(header(at(5, 2, 2), 2))));
    replica.give(on(2, Direction::Learn, Message::StatusQuery(header(at(1, 1, 2), 2))));
    assert_eq!(replica.sent_messages(), ["72: StatusResponse 5@2.2"]);
}

/// A replica that was never bootstrapped [PROTO-58] [PROTO-166] [PROTO-141].
#[test]
fn a_replica_without_configuration_takes_no_part() {
    let disk = recovered(&Configuration::empty(0), Position::new(Decree::ZERO, Ballot::EMPTY), Ballot::EMPTY);
    let mut replica = TestReplica::new(settings(1), disk, 1);
    assert_eq!((replica.engine.role(), replica.engine.deadline()), (Role::Inactive, None));
    let zero = Header { configuration: 0, ..header(at(1, 1, 2), 2) };
    replica.receive(2, Message::NotAccepted(zero));
    assert_eq!(replica.sent_messages(), ["2: DefunctConfiguration 0@0."]);
    replica.receive(2, prepare(at(1, 1, 2), 2));
    assert_eq!(replica.sent_messages(), ["2: JoinRequest 0@0."]);
    replica.receive(2, Message::StatusQuery(zero));
    assert_eq!(replica.sent_messages(), ["2: StatusResponse 0@0."]);
}

/// A configuration change drops the cached votes and the remaining messages of the turn [PROTO-52].
#[test]
fn a_configuration_change_drops_what_waits() {
    let content = VoteContent { reconfiguration: Some(members([1, 2, 3])), ..VoteContent::default() };
    let change = Vote::new(header(at(6, 2, 2), 2), &content).unwrap();
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive(2, Message::Vote(change));
    replica.sent_messages();
    let fresh = Header { configuration: 2, ..header(at(7, 9, 2), 2) };
    replica.receive_all(vec![
        (2, Message::ReconfigurationDecision(header(at(6, 2, 2), 2))),
        (2, Message::Prepare(crate::wire::Prepare { header: fresh, cookie: bytes::Bytes::new() })),
        (3, prepare(at(6, 9, 3), 3)),
    ]);
    assert_eq!(replica.sent_messages(), ["all: StatusQuery 7@0.", "all: Join 6@0."]);
    assert_eq!(replica.engine.status().promised, Ballot::new(3, crate::types::MemberId::EMPTY));
}

/// The order of callbacks on the primary that requested a change [PROTO-146] [PROTO-145] [PROTO-131].
#[test]
fn the_callbacks_of_a_change_come_in_order() {
    let mut replica = TestReplica::primary(|_| {});
    let from = replica.applied.len();
    replica.replicate(1, "before");
    let command =
        Command::ChangeConfiguration { members: members([2, 3]), token: crate::engine::ChangeToken(7) };
    replica.command(command);
    replica.replicate(2, "behind");
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    replica.receive(2, Message::VoteAccepted(header(at(7, 4, 1), 2)));
    let told: Vec<String> = replica.applied[from..]
        .iter()
        .map(|apply| match apply {
            Apply::Execute { vote, change, .. } => {
                format!("execute {} {:?}", vote.decree(), change.as_ref().map(|c| c.0))
            }
            Apply::Abort { token, .. } => format!("abort {}", token.0),
            Apply::Status { is_primary } => format!("primary {is_primary}"),
            other => format!("{other:?}"),
        })
        .collect();
    assert_eq!(told, ["execute 6 None", "execute 7 Some(7)", "abort 2", "primary false"]);
    assert_eq!(replica.engine.role(), Role::Inactive);
    // A replica that is not in the set starts no status rounds, whatever it receives [HARD-334] [PROTO-156].
    replica.wait(Duration::from_secs(60));
    replica.receive(2, Message::NotAccepted(Header { configuration: 2, ..header(at(20, 9, 2), 2) }));
    replica.receive(2, Message::DefunctConfiguration(Header { configuration: 2, ..header(at(0, 0, 2), 2) }));
    assert_eq!(replica.engine.role(), Role::Inactive);
    assert!(!replica.sent_messages().iter().any(|line| line.contains("StatusQuery")));
}

/// The contents of an invitation [PROTO-154] [WIRE-105] [PROTO-150].
#[test]
fn an_invitation_names_log_and_checkpoint() {
    let mut replica = TestReplica::primary(|settings| settings.learn_port = 777);
    let install = crate::engine::CheckpointInfo { decree: Decree(3), size: 44 };
    replica.command(Command::InstallCheckpoint(install));
    let command =
        Command::ChangeConfiguration { members: members([1, 2, 3]), token: crate::engine::ChangeToken(7) };
    replica.command(command);
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    let joins: Vec<Join> = replica
        .sent
        .iter()
        .filter_map(|(to, message)| match message {
            Message::Join(join) if *to == Destination::AllPeers => Some(*join),
            _ => None,
        })
        .collect();
    let [join] = joins[..] else { panic!("{joins:?}") };
    let log =
        LogRange { min_decree_in_log: Decree::ZERO, checkpointed_decree: Decree(3), checkpoint_size: 44 };
    assert_eq!(
        (join.learn_port, join.log, join.header.decree, join.header.configuration),
        (777, log, Decree(6), 2)
    );
    replica.sent_messages();
    replica.wait(Duration::from_millis(2_500));
    assert_eq!(
        replica.sent_messages().iter().filter(|line| line.contains("Join")).count(),
        2,
        "once a second"
    );
}

/// An old primary gets an invitation. It steps down before it learns, but only when it no longer has a
/// majority [HARD-333] [PROTO-152] [HARD-391].
#[test]
fn an_invited_primary_steps_down_first() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.sent_messages();
    let from = Header { configuration: 2, ..header(at(1, 0, 2), 2) };
    let join = Join { header: from, learn_port: 9, log: LogRange::default() };
    // A non-member cannot make it step down [HARD-309].
    replica.receive(99, Message::Join(join));
    assert_eq!(replica.engine.role(), Role::Primary);
    replica.receive(2, Message::Join(join));
    assert_eq!(replica.engine.role(), Role::Primary, "the other one may still be with it");
    replica.receive(3, Message::Join(Join { header: Header { member: id(3), ..from }, ..join }));
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert_eq!(replica.ended(), [(1, Some(crate::engine::AbortReason::NotPrimary))]);
    assert_eq!(replica.fetches.len(), 1);
    assert_eq!(replica.sent_messages(), ["all: StatusQuery 6@4.1"]);
    replica.wait(Duration::from_secs(10));
    assert_eq!(replica.sent_messages(), Vec::<String>::new(), "no vote of the old ballot any more");
}

/// Learning leads through a configuration with this replica as its sole member. No election takes place
/// during the transfer [HARD-341] [HARD-340].
#[test]
fn no_election_in_the_middle_of_a_stream() {
    let held = at(5, 2, 2);
    let disk = recovered(&configuration(1..=3), held, held.ballot);
    let mut replica = TestReplica::new(settings(1), disk, 1);
    replica.receive(2, status_response(at(99, 2, 2), held, 2, 0));
    let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() else { panic!() };
    let change = |position: Position, number: u32, set: &[u64]| {
        let header = Header { configuration: number, ..header(position, 2) };
        let members = Some(members(set.iter().copied()));
        Record::Vote(
            Vote::new(header, &VoteContent { reconfiguration: members, ..VoteContent::default() }).unwrap(),
        )
    };
    let decision = |position: Position, number: u32| {
        Record::Decision(Header { configuration: number, ..header(position, 2) })
    };
    replica.give(vec![Event::Fetched {
        fetch,
        records: vec![
            Record::Vote(vote(held, 2, "held")),
            change(at(6, 2, 2), 1, &[1]),
            decision(at(6, 2, 2), 1),
        ],
    }]);
    assert_eq!(replica.engine.status().configuration, 2);
    assert_eq!((replica.engine.role(), replica.engine.is_primary()), (Role::Initializing, false));
    replica.give(vec![Event::Fetched {
        fetch,
        records: vec![change(at(7, 4, 1), 2, &[2, 3, 4]), decision(at(7, 4, 1), 2)],
    }]);
    assert_eq!(replica.engine.status().configuration, 3);
    replica.give(vec![Event::FetchEnded {
        fetch,
        outcome: crate::engine::FetchOutcome::VotesEnded { empty: false },
    }]);
    assert_eq!(replica.engine.role(), Role::Inactive, "its removal was in the stream");
    assert!(!replica.log.iter().any(|record| matches!(record, Record::Prepare(_))));
}

/// A vote of a non-member, or of another configuration, does not enter the cache [HARD-304].
#[test]
fn strangers_do_not_touch_the_cache() {
    let held = at(5, 2, 2);
    let disk = recovered(&configuration(1..=3), held, held.ballot);
    let mut replica = TestReplica::new(settings(1), disk, 1);
    let foreign = Header { configuration: 2, ..header(at(90, 5, 2), 2) };
    replica.receive_all(vec![
        (9, Message::Vote(vote(at(1 << 60, 1000, 9), 9, "x"))),
        (2, Message::Vote(Vote::new(foreign, &VoteContent::default()).unwrap())),
        (2, Message::Vote(vote(at(6, 2, 2), 2, "x"))),
    ]);
    // If that vote were in the cache, the source with decree 6 would not be sufficient.
    replica.receive(2, status_response(at(6, 2, 2), held, 2, 0));
    assert_eq!(replica.fetches.len(), 1);
    assert_eq!(replica.engine.status().promised, ballot(2, 2));
}

/// The end of leadership does not wait for a slow application. The role changes at once, and the aborts are
/// queued [HARD-328].
#[test]
fn a_demotion_does_not_wait_for_execution() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_execution = true;
    replica.replicate(1, "a");
    replica.replicate(2, "b");
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 2)));
    replica.sent_messages();
    replica.receive(3, prepare(at(7, 9, 3), 3));
    assert_eq!(replica.sent_messages(), ["3: PrepareAccepted 7@9.3"]);
    let executed = replica.engine.status().executed.0;
    assert_eq!(executed, 5, "decree 6 is still being executed");
    assert!(matches!(replica.applied.last(), Some(Apply::Status { is_primary: false })));
}

/// If a replica ends while execution waits for the promotion, execution continues. Only requests of this
/// replica are aborted [HARD-329] [HARD-330].
#[test]
fn an_end_during_a_promotion_releases_execution() {
    let settings = Parameters { promote_while_catching_up: true, ..settings(1) };
    let mut replica = TestReplica::secondary_with(settings, at(5, 2, 2), ballot(2, 2));
    replica.hold_execution = true;
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, status_response(at(6, 2, 2), at(6, 2, 2), 2, 0));
    replica.receive(2, promise(at(6, 3, 1), 2, vote(at(6, 2, 2), 2, "x")));
    assert!(matches!(replica.applied.last(), Some(Apply::Hold(true))));
    let from = Header { configuration: 2, ..header(at(1, 0, 2), 2) };
    let log = LogRange { min_decree_in_log: Decree(50), checkpointed_decree: Decree(60), checkpoint_size: 1 };
    for member in [2, 3] {
        let header = Header { member: id(member), ..from };
        replica.receive(member, Message::Join(Join { header, learn_port: 9, log }));
    }
    let Some(Effect::Fetch { fetch, .. }) = replica.fetches.pop_front() else { panic!() };
    let outcome = crate::engine::FetchOutcome::CheckpointCopied { decree: Decree(60), size: 1 };
    replica.give(vec![Event::FetchEnded { fetch, outcome }]);
    assert_eq!(replica.stopped, Some(crate::engine::StopReason::CheckpointCopied));
    assert!(replica.applied.iter().any(|apply| matches!(apply, Apply::Hold(false))));
    assert_eq!(replica.ended(), []);
}

/// A network that duplicates and reorders messages does not change the
/// result [PROTO-34] [PROTO-12] [PROTO-11] [PROTO-13].
#[test]
fn duplicates_and_reordering_are_harmless() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(3, |_, _| {});
        cluster.unruly = Some(Prng::new(seed));
        cluster.run_until(Duration::from_secs(120), |cluster| cluster.primary().is_some());
        let mut token = 0;
        for _ in 0..10 {
            let Some(primary) = cluster.primary() else {
                cluster.run(Duration::from_secs(1));
                continue;
            };
            token += 1;
            cluster.replicas.get_mut(&primary).unwrap().replicate(token, "request");
            cluster.run(Duration::from_millis(200));
        }
        cluster.run(Duration::from_secs(10));
        cluster.check_agreement();
        let mut ends: BTreeMap<u64, usize> = BTreeMap::new();
        for replica in cluster.replicas.values() {
            for (token, _) in replica.ended() {
                *ends.entry(token).or_default() += 1;
            }
        }
        assert_eq!(ends, (1..=token).map(|token| (token, 1)).collect(), "seed {seed}: every token ends once");
    }
}

/// The decrees proposed under one ballot are consecutive, and start with the one that was proposed again
/// [PROTO-20].
#[test]
fn a_ballot_proposes_an_interval() {
    let mut replica = TestReplica::primary(|_| {});
    for decree in 6..=9 {
        replica.replicate(decree, "x");
        replica.receive(3, Message::VoteAccepted(header(at(decree, 4, 1), 3)));
    }
    let proposed: Vec<u64> = replica
        .log
        .iter()
        .filter(|record| record.position().ballot == ballot(4, 1))
        .filter_map(|record| match record {
            Record::Vote(vote) => Some(vote.decree().0),
            _ => None,
        })
        .collect();
    assert_eq!(proposed, [5, 6, 7, 8, 9]);
}

/// Every message of this replica carries its own id, decree, configuration and ballot, in the version that it
/// speaks [WIRE-77] [WIRE-107] [PROTO-31].
#[test]
fn headers_follow_the_table() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(4, 3));
    let said = |replica: &mut TestReplica| {
        let (_, message) = replica.sent.pop().unwrap();
        let header = *message.header();
        assert_eq!(
            (header.member, header.version),
            (id(1), crate::types::ProtocolVersion::V6),
            "{message:?}"
        );
        (format!("{:?}", message.id()), header.position(), header.configuration, header.checksum)
    };
    let one = |name: &str, position| (name.to_owned(), position, 1, 0);
    replica.receive(2, Message::StatusQuery(header(at(1, 1, 2), 2)));
    assert_eq!(said(&mut replica), one("StatusResponse", at(5, 3, 2)));
    replica.receive(2, Message::Vote(vote(at(5, 3, 2), 2, "held")));
    assert_eq!(said(&mut replica), one("NotAccepted", at(5, 4, 3)));
    replica.receive(3, Message::Vote(vote(at(5, 4, 3), 3, "held")));
    assert_eq!(said(&mut replica), one("VoteAccepted", at(5, 4, 3)));
    replica.receive(3, prepare(at(6, 5, 3), 3));
    let query = replica.sent.pop().unwrap().1;
    assert_eq!(query.header().position(), at(5, 4, 3), "a round follows");
    assert_eq!(said(&mut replica), one("PrepareAccepted", at(6, 5, 3)));
    replica.receive(2, Message::NotAccepted(Header { configuration: 7, ..header(at(1, 1, 2), 2) }));
    let none = Position::new(Decree::ZERO, Ballot::EMPTY);
    assert_eq!(said(&mut replica), ("JoinRequest".to_owned(), none, 7, 0));
    replica.receive(2, Message::NotAccepted(Header { configuration: 0, ..header(at(1, 1, 2), 2) }));
    assert_eq!(said(&mut replica), ("DefunctConfiguration".to_owned(), none, 0, 0));
}

/// After a restart, the configured version applies again until a vote with a later version passes [WIRE-110]
/// [XFER-49] [PROTO-43] [API-123].
#[test]
fn a_restart_speaks_the_configured_version() {
    let old = Parameters { version: crate::types::ProtocolVersion::V4, ..settings(1) };
    let mut replica = TestReplica::secondary_with(old, at(5, 2, 2), ballot(2, 2));
    let version = |replica: &TestReplica| replica.engine.status().version.number();
    assert_eq!(version(&replica), 4, "the vote of version 6 in the log has not passed");
    replica.receive(2, Message::Vote(vote(at(6, 2, 2), 2, "x")));
    assert_eq!(version(&replica), 6);
    assert_eq!(replica.sent.last().unwrap().1.header().version.number(), 6, "raised before the answer");
}
