//! Catching up: which source a replica chooses, and how it handles the learned records [XFER-9..22].

use std::collections::BTreeSet;
use std::time::Duration;

use super::harness::{
    TestReplica, at, ballot, configuration, header, link, prepare, recovered, settings, status_response, vote,
};
use crate::engine::{Effect, Event, FetchId, FetchKind, FetchOutcome, PeerLink, Report, Role, StopReason};
use crate::format::Record;
use crate::types::{Decree, Position};
use crate::wire::{LogRange, Message, StatusResponse, Vote};

fn initializing(count: u64, accepted: Position) -> TestReplica {
    let disk = recovered(&configuration(1..=count), accepted, accepted.ballot);
    let replica = TestReplica::new(settings(1), disk, 1);
    assert_eq!(replica.engine.role(), Role::Initializing);
    replica
}

pub(super) fn answer(position: Position, query: Position, member: u64, min: u64, checkpoint: u64) -> Message {
    let Message::StatusResponse(response) = status_response(position, query, member, min) else {
        unreachable!()
    };
    let log = LogRange { checkpointed_decree: Decree(checkpoint), checkpoint_size: 1000, ..response.log };
    Message::StatusResponse(StatusResponse { log, ..response })
}

/// The requested transfer: id, source, and the decree if it is a checkpoint.
pub(super) fn fetch(replica: &mut TestReplica) -> Option<(FetchId, u8, Option<u64>)> {
    let Effect::Fetch { fetch, from, kind, .. } = replica.fetches.pop_front()? else { unreachable!() };
    let decree = match kind {
        FetchKind::Votes => None,
        FetchKind::Checkpoint { decree, .. } => Some(decree.0),
    };
    Some((fetch, super::harness::number_at(from), decree))
}

/// Like `fetch`, when the replica has stopped waiting for further answers [XFER-58].
pub(super) fn fetch_after_wait(replica: &mut TestReplica) -> Option<(FetchId, u8, Option<u64>)> {
    replica.wait(Duration::from_millis(250));
    fetch(replica)
}

/// Which member is ahead, and what the replica fetches from it. The replica has accepted (5, 2.2). Two of the
/// other four members have to answer [XFER-10] [XFER-13] [XFER-20] [HARD-379].
#[test]
fn a_round_decides_by_what_the_others_hold() {
    let held = at(5, 2, 2);
    for (name, second, third, expected) in [
        ("nobody is ahead", (at(5, 2, 2), 0, 0), (at(4, 2, 2), 0, 0), None),
        ("one is ahead with a log", (at(6, 2, 2), 0, 0), (at(5, 2, 2), 0, 0), Some((2, None))),
        ("its log starts at ours", (at(6, 2, 2), 5, 0), (at(5, 2, 2), 0, 0), Some((2, None))),
        ("its log starts above, a checkpoint", (at(9, 2, 2), 6, 7), (at(5, 2, 2), 0, 0), Some((2, Some(7)))),
        ("the other one has the log", (at(9, 2, 2), 6, 7), (at(7, 2, 2), 5, 0), Some((3, None))),
        (
            "the highest checkpoint of those ahead",
            (at(9, 2, 2), 6, 7),
            (at(9, 2, 2), 6, 8),
            Some((3, Some(8))),
        ),
        (
            "no log says so with 2^63-1",
            (at(9, 2, 2), i64::MAX as u64, 7),
            (at(5, 2, 2), 0, 0),
            Some((2, Some(7))),
        ),
        ("a higher ballot is ahead", (at(5, 3, 3), 0, 0), (at(5, 2, 2), 0, 0), Some((2, None))),
        ("a lower ballot is not", (at(6, 1, 3), 0, 0), (at(5, 2, 2), 0, 0), None),
        ("too short and no checkpoint: wait", (at(9, 2, 2), 6, 0), (at(5, 2, 2), 0, 0), None),
        ("a checkpoint below us is useless", (at(9, 2, 2), 6, 4), (at(5, 2, 2), 0, 0), None),
    ] {
        let mut replica = initializing(5, held);
        replica.receive(2, answer(second.0, held, 2, second.1, second.2));
        assert!(replica.fetches.is_empty(), "{name}: one answer is no majority");
        replica.receive(3, answer(third.0, held, 3, third.1, third.2));
        let got = fetch_after_wait(&mut replica).map(|(_, source, checkpoint)| (source, checkpoint));
        assert_eq!(got, expected, "{name}");
    }
    // Answers to another query do not count.
    let mut replica = initializing(3, held);
    replica.receive(2, answer(at(9, 2, 2), at(4, 2, 2), 2, 0, 0));
    assert!(replica.fetches.is_empty());
    // Answers of non-members do not count.
    replica.receive(9, answer(at(9, 2, 2), held, 9, 0, 0));
    replica.receive(8, answer(at(9, 2, 2), held, 8, 0, 0));
    assert!(replica.fetches.is_empty());
}

/// The limit for plausible ballots applies to messages that ask for a promise or a vote. A replica that has
/// just started learns from a set whose ballots are above that limit [HARD-306] [XFER-10].
#[test]
fn a_new_replica_learns_under_high_ballots() {
    let nothing = Position::default();
    let mut replica = initializing(3, nothing);
    let high = 5 << 20;
    replica.receive(2, answer(at(1, high, 2), nothing, 2, 0, 0));
    let records = [0, 1].map(|decree| Record::Vote(vote(at(decree, high, 2), 2, "x")));
    stream(&mut replica, records.into());
    replica.receive(2, Message::Vote(vote(at(2, high, 2), 2, "x")));
    replica.receive(2, answer(at(1, high, 2), at(1, high, 2), 2, 0, 0));
    assert_eq!(replica.engine.status().accepted, at(2, high, 2));
    assert_eq!(replica.engine.role(), Role::Secondary);
}

/// The log is requested from the resolved learn port of a peer [API-94] [XFER-9].
#[test]
fn the_resolved_learn_port_is_asked() {
    let held = at(5, 2, 2);
    let mut replica = initializing(3, held);
    replica.give(vec![Event::Links(vec![PeerLink { learn_port: 7, ..link(2, None) }])]);
    replica.receive(2, answer(at(9, 2, 2), held, 2, 0, 0));
    let Some(Effect::Fetch { from, .. }) = replica.fetches.pop_front() else { panic!("it learns") };
    assert_eq!(from.port(), 7);
}

/// An implausible promise in another replica's log is not adopted [HARD-306].
#[test]
fn an_absurd_promise_is_not_learned() {
    let stray = Record::Prepare(match prepare(at(5, 5 << 20, 2), 2) {
        Message::Prepare(prepare) => prepare,
        other => panic!("{other:?}"),
    });
    let replica = learned(at(5, 2, 2), vec![record(at(5, 2, 2), "held"), stray]);
    assert_eq!(replica.engine.status().promised, ballot(2, 2));
}

/// One of several suitable sources is chosen at random [XFER-12].
#[test]
fn sources_are_chosen_at_random() {
    let held = at(5, 2, 2);
    let sources: BTreeSet<u8> = (0..40)
        .map(|seed| {
            let disk = recovered(&configuration(1..=5), held, held.ballot);
            let mut replica = TestReplica::new(settings(1), disk, seed);
            replica.receive_all(vec![
                (2, answer(at(5, 2, 2), held, 2, 0, 0)),
                (3, answer(at(5, 2, 2), held, 3, 0, 0)),
            ]);
            // Both members have answered. A missing vote then starts a new round, in which both are ahead.
            replica.receive(2, Message::Vote(vote(at(9, 2, 2), 2, "x")));
            replica.receive_all(vec![
                (2, answer(at(9, 2, 2), held, 2, 0, 0)),
                (3, answer(at(9, 2, 2), held, 3, 0, 0)),
            ]);
            fetch(&mut replica).unwrap().1
        })
        .collect();
    assert_eq!(sources, BTreeSet::from([2, 3]), "seeds differ");
}

fn stream(replica: &mut TestReplica, records: Vec<Record>) {
    let (id, ..) = fetch(replica).expect("it learns");
    let empty = records.is_empty();
    replica.give(vec![
        Event::Fetched { fetch: id, records },
        Event::FetchEnded { fetch: id, outcome: FetchOutcome::VotesEnded { empty } },
    ]);
}

fn learned(held: Position, records: Vec<Record>) -> TestReplica {
    let mut replica = initializing(3, held);
    replica.receive(2, answer(at(99, 2, 2), held, 2, 0, 0));
    stream(&mut replica, records);
    replica
}

fn record(position: Position, value: &'static str) -> Record {
    Record::Vote(vote(position, 2, value))
}

/// The replica applies the votes and promises of a transfer, and starts another round at its end [XFER-14]
/// [XFER-15] [XFER-17] [XFER-11] [XFER-19].
#[test]
fn a_stream_is_applied_in_order() {
    let Message::Prepare(promised) = prepare(at(6, 4, 3), 3) else { unreachable!() };
    let replica = learned(
        at(5, 2, 2),
        vec![
            record(at(5, 2, 2), "held"),
            record(at(6, 2, 2), "six"),
            Record::Prepare(promised),
            record(at(6, 4, 3), "six"),
            record(at(7, 4, 3), "seven"),
        ],
    );
    let status = replica.engine.status();
    assert_eq!((status.accepted, status.promised, status.passed.0), (at(7, 4, 3), ballot(4, 3), 6));
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert!(replica.log.len() == 4, "the vote it held is not logged again");
    assert_eq!(
        replica.sent.iter().filter(|(_, message)| matches!(message, Message::StatusQuery(_))).count(),
        2
    );
}

/// Learning ends at the oldest vote in the cache. The cached votes are accepted and answered [SCN-18]
/// [XFER-14].
#[test]
fn live_votes_take_over() {
    let mut replica = initializing(3, at(5, 2, 2));
    let live = |decree, number| Message::Vote(vote(at(decree, number, 2), 2, "live"));
    replica.receive_all(vec![
        (2, live(6, 2)),
        (2, live(7, 2)),
        (2, live(7, 2)),
        (2, live(8, 2)),
        (2, live(8, 3)),
    ]);
    replica.receive(2, answer(at(6, 2, 2), at(5, 2, 2), 2, 0, 0));
    replica.sent_messages();
    stream(
        &mut replica,
        vec![record(at(5, 2, 2), "held"), record(at(6, 2, 2), "live"), record(at(7, 2, 2), "never read")],
    );
    assert_eq!(replica.engine.role(), Role::Secondary);
    assert_eq!(replica.engine.status().accepted, at(8, 3, 2));
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 8@3.2"]);
}

/// If votes are missing between the learned ones and the cache, another round starts [SCN-19] [PROTO-51]
/// [PROTO-79] [XFER-10].
#[test]
fn a_hole_before_the_live_votes_is_noticed() {
    let mut replica = initializing(3, at(5, 2, 2));
    let live = |decree| Message::Vote(vote(at(decree, 2, 2), 2, "live"));
    replica.receive_all(vec![(2, live(6)), (2, live(7)), (2, live(9)), (2, live(10))]);
    replica.receive(2, answer(at(7, 2, 2), at(5, 2, 2), 2, 0, 0));
    stream(&mut replica, vec![record(at(5, 2, 2), "held"), record(at(6, 2, 2), "live")]);
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert_eq!(replica.engine.status().accepted, at(7, 2, 2));
}

/// A full cache is emptied. The newest vote remains, so the transfer has to reach that
/// one [SCN-20] [PROTO-50] [WIRE-101].
#[test]
fn the_cache_is_bounded() {
    static LONG: [u8; 1000] = [b'x'; 1000];
    let text = std::str::from_utf8(&LONG).unwrap();
    // Votes 6, 7 and 8 exceed the first limit, and fit into the second.
    for (max_cache_len, oldest_cached) in [(3000, 9), (4000, 6)] {
        let disk = recovered(&configuration(1..=3), at(5, 2, 2), ballot(2, 2));
        let mut replica =
            TestReplica::new(crate::engine::Parameters { max_cache_len, ..settings(1) }, disk, 1);
        for decree in 6..=9 {
            replica.receive(2, Message::Vote(vote(at(decree, 2, 2), 2, text)));
        }
        replica.receive(2, answer(at(8, 2, 2), at(5, 2, 2), 2, 0, 0));
        let (fetch, ..) = fetch(&mut replica).expect("it learns");
        let last_needed = (5..=9).find(|decree| {
            let records = vec![record(at(*decree, 2, 2), if *decree == 5 { "held" } else { text })];
            replica.give(vec![Event::Fetched { fetch, records }]);
            replica.engine.status().accepted == at(9, 2, 2)
        });
        assert_eq!((last_needed, replica.engine.role()), (Some(oldest_cached), Role::Secondary));
    }
}

/// If a learned vote has a lower ballot than the log, a copy under the log's ballot is logged before it. It
/// is never acknowledged [SCN-21] [XFER-16] [STOR-16] [HARD-377] [WIRE-108] [PROTO-18].
#[test]
fn a_jump_in_the_ballots_is_bridged() {
    let held = at(5, 2, 2);
    let replica = learned(
        held,
        vec![record(at(5, 1, 3), "old"), record(at(6, 1, 3), "six"), record(at(6, 3, 3), "six")],
    );
    let written: Vec<(Position, Option<bytes::Bytes>)> = replica
        .log
        .iter()
        .map(|record| match record {
            Record::Vote(vote) => (vote.position(), vote.requests().next()),
            other => panic!("{other:?}"),
        })
        .collect();
    let six = Some(bytes::Bytes::from_static(b"six"));
    assert_eq!(written, [(at(6, 2, 2), six.clone()), (at(6, 3, 3), six)]);
    assert!(!replica.sent.iter().any(|(_, message)| matches!(message, Message::VoteAccepted(_))));
}

/// A record that does not follow the previous one ends the transfer, and is not applied [WIRE-40] [SCN-22]
/// [XFER-18] [XFER-22] [XFER-14].
#[test]
fn a_bad_record_ends_the_stream() {
    let held = at(5, 2, 2);
    let foreign = {
        let header = crate::wire::Header { configuration: 2, ..header(at(6, 2, 2), 2) };
        Record::Vote(Vote::new(header, &crate::wire::VoteContent::default()).unwrap())
    };
    for (name, records) in [
        ("does not start where asked", vec![record(at(6, 2, 2), "six")]),
        ("a gap", vec![record(held, "held"), record(at(7, 2, 2), "seven")]),
        ("backwards", vec![record(held, "held"), record(at(4, 2, 2), "four")]),
        ("another configuration", vec![record(held, "held"), foreign]),
        ("two values under one ballot", vec![record(held, "other")]),
        ("an absurd ballot", vec![record(held, "held"), record(at(5, u32::MAX, 2), "held")]),
    ] {
        let replica = learned(held, records);
        assert_eq!(replica.engine.status().accepted, held, "{name}");
        assert_eq!((replica.engine.role(), replica.log.len()), (Role::Initializing, 0), "{name}");
    }
}

/// While it learns, a replica caches votes, promises nothing and answers status queries [XFER-21] [HARD-364]
/// [PROTO-48].
#[test]
fn a_learning_replica_answers_queries_only() {
    let mut replica = initializing(3, at(5, 2, 2));
    replica.receive(2, answer(at(9, 2, 2), at(5, 2, 2), 2, 0, 0));
    replica.sent_messages();
    replica.receive(3, prepare(at(6, 7, 3), 3));
    replica.receive(3, Message::Vote(vote(at(6, 2, 2), 3, "x")));
    replica.receive(3, Message::NotAccepted(header(at(9, 9, 3), 3)));
    replica.receive(3, Message::StatusQuery(header(at(1, 1, 3), 3)));
    replica.wait(Duration::from_secs(60));
    assert_eq!(replica.sent_messages(), ["3: StatusResponse 5@2.2"]);
    assert_eq!((replica.engine.role(), replica.log.len()), (Role::Initializing, 0));
    assert_eq!(replica.fetches.len(), 1);
}

/// A secondary learns if a member reports exactly the next decree. Otherwise it continues [XFER-9].
#[test]
fn a_secondary_learns_the_next_decree() {
    for (position, learns) in
        [(at(6, 2, 2), true), (at(6, 3, 3), true), (at(7, 2, 2), false), (at(5, 3, 3), false)]
    {
        let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
        replica.receive(2, answer(position, at(5, 2, 2), 2, 0, 0));
        assert_eq!(fetch(&mut replica).is_some(), learns, "{position}");
        let role = if learns { Role::Initializing } else { Role::Secondary };
        assert_eq!(replica.engine.role(), role);
    }
}

/// A source without records is not asked again in the same round. After two transfers without records, the
/// replica copies a checkpoint [HARD-378] [HARD-372].
#[test]
fn an_empty_source_is_remembered() {
    let held = at(5, 2, 2);
    let mut replica = initializing(3, held);
    for round in 0..2 {
        replica.receive(2, answer(at(9, 2, 2), held, 2, 0, 7));
        let (id, _, checkpoint) = fetch(&mut replica).unwrap();
        assert_eq!(checkpoint, None, "round {round}");
        replica
            .give(vec![Event::FetchEnded { fetch: id, outcome: FetchOutcome::VotesEnded { empty: true } }]);
        replica.receive(2, answer(at(9, 2, 2), held, 2, 0, 7));
        if round == 0 {
            assert!(replica.fetches.is_empty(), "not again in this round");
            replica.wait(Duration::from_millis(1_100));
        }
    }
    assert_eq!(fetch_after_wait(&mut replica).unwrap().2, Some(7));
}

/// If there is no suitable checkpoint, a source without records is asked again in a later round. Found by the
/// simulator (seeds 1522, 2544): a replica waited for ever for a source that it had failed to reach twice
/// [HARD-372].
#[test]
fn an_empty_source_is_not_given_up() {
    let held = at(5, 2, 2);
    let mut replica = initializing(3, held);
    let mut asked = 0;
    for _ in 0..6 {
        replica.receive(2, answer(at(9, 2, 2), held, 2, 0, 0));
        if let Some((id, ..)) = fetch(&mut replica) {
            asked += 1;
            let outcome = FetchOutcome::VotesEnded { empty: true };
            replica.give(vec![Event::FetchEnded { fetch: id, outcome }]);
        }
        replica.wait(Duration::from_millis(1_100));
    }
    assert!(asked > 2, "{asked}");
}

/// A copied checkpoint replaces the state by a restart [SCN-23] [XFER-24] [XFER-25] [STOR-54].
#[test]
fn a_copied_checkpoint_ends_the_replica() {
    let held = at(5, 2, 2);
    let mut replica = initializing(3, held);
    replica.receive(2, answer(at(9, 2, 2), held, 2, 6, 8));
    let (id, _, checkpoint) = fetch_after_wait(&mut replica).unwrap();
    assert_eq!(checkpoint, Some(8));
    let outcome = FetchOutcome::CheckpointCopied { decree: Decree(8), size: 1000 };
    replica.give(vec![Event::FetchEnded { fetch: id, outcome }]);
    assert_eq!(replica.stopped, Some(StopReason::CheckpointCopied));
    assert!(matches!(replica.applied.last(), Some(crate::engine::Apply::StateCopied { decree: Decree(8) })));
}

/// If a copy fails, the replica tries another source, if necessary in another round [SCN-24] [XFER-23]
/// [HARD-361].
#[test]
fn a_failed_copy_is_tried_again() {
    let held = at(5, 2, 2);
    let mut replica = initializing(3, held);
    replica.receive(2, answer(at(9, 2, 2), held, 2, 6, 8));
    let (id, ..) = fetch_after_wait(&mut replica).unwrap();
    replica.give(vec![Event::FetchEnded { fetch: id, outcome: FetchOutcome::CheckpointFailed }]);
    assert_eq!((replica.stopped.clone(), replica.engine.role()), (None, Role::Initializing));
    replica.receive(3, answer(at(9, 2, 2), held, 3, 6, 8));
    assert_eq!(fetch(&mut replica).map(|(_, source, _)| source), Some(3));
}

/// If a part of its history is missing, a replica does not participate before it has learned that again
/// [HARD-374].
#[test]
fn a_replica_with_a_hole_relearns_first() {
    let held = at(5, 2, 2);
    let disk = crate::engine::Recovered {
        relearn: Some(at(9, 2, 2)),
        ..recovered(&configuration(1..=3), held, ballot(2, 2))
    };
    let mut replica = TestReplica::new(settings(1), disk, 1);
    // No member is ahead of the remaining history. The replica neither stands for election nor follows.
    replica.receive(3, answer(held, held, 3, 0, 0));
    replica.receive(3, prepare(at(5, 7, 3), 3));
    replica.receive(3, Message::Vote(vote(at(6, 2, 2), 3, "x")));
    assert_eq!((replica.engine.role(), replica.log.len()), (Role::Initializing, 0));
    replica.wait(Duration::from_millis(1_100));
    replica.receive(2, answer(at(9, 2, 2), held, 2, 0, 0));
    stream(
        &mut replica,
        (5..=9).map(|decree| record(at(decree, 2, 2), if decree == 5 { "held" } else { "x" })).collect(),
    );
    let now = at(9, 2, 2);
    assert_eq!(replica.engine.status().accepted, now);
    replica.receive(3, answer(now, now, 3, 0, 0));
    assert_eq!(replica.engine.role(), Role::Secondary, "it follows again");
}

/// Repeated votes are dropped. A higher ballot of one member does not hide the votes of another [HARD-305]
/// [PROTO-49].
#[test]
fn the_cache_drops_repetitions_by_proposer() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.receive_all(vec![
        (2, Message::Vote(vote(at(6, 2, 2), 2, "x"))),
        (2, Message::Vote(vote(at(6, 2, 2), 2, "x"))),
        (2, Message::Vote(vote(at(5, 2, 2), 2, "held"))),
    ]);
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@2.2"]);
    replica.receive_all(vec![
        (3, Message::Vote(vote(at(6, 5, 3), 3, "x"))),
        (2, Message::Vote(vote(at(6, 4, 2), 2, "x"))),
    ]);
    assert_eq!(replica.sent_messages(), ["3: VoteAccepted 6@5.3", "2: NotAccepted 6@5.3"]);
}

/// A learned record that contradicts an accepted vote ends the transfer and is reported [DEC-21].
#[test]
fn a_contradicting_record_is_reported() {
    for rest in [vec![], vec![record(at(6, 2, 2), "six")]] {
        let replica = learned(at(5, 2, 2), [vec![record(at(5, 2, 2), "other")], rest].concat());
        assert!(replica.reports.contains(&Report::ConflictingVote(super::harness::id(2))));
        assert_eq!(replica.log, []);
    }
}

/// The source has bridged a jump in the ballots with a vote that differs from the one proposed under that
/// ballot. The vote that replaces both is learned [XFER-16].
#[test]
fn a_synthetic_vote_of_the_source_does_not_end_learning() {
    let records = [at(5, 2, 2), at(5, 3, 2), at(6, 3, 2)].map(|position| record(position, "other"));
    let replica = learned(at(5, 2, 2), records.to_vec());
    assert_eq!((&replica.log[..], &replica.reports[..]), (&records[1..], &[][..]));
}

/// Since its start, this replica has learned only a re-proposal. That sets no election timer, but the replica
/// must not wait for ever.
#[test]
fn a_secondary_that_accepts_no_vote_starts_another_round() {
    let held = at(5, 2, 2);
    let mut replica = TestReplica::new(settings(1), recovered(&configuration(1..=3), held, ballot(3, 3)), 1);
    replica.receive(2, Message::Vote(vote(at(5, 3, 2), 2, "a")));
    replica.receive(2, answer(at(6, 3, 2), held, 2, 0, 0));
    let (fetch, ..) = fetch(&mut replica).unwrap();
    replica.give(vec![Event::Fetched { fetch, records: vec![Record::Vote(vote(at(5, 3, 2), 2, "a"))] }]);
    assert_eq!(
        (replica.engine.role(), replica.engine.cx.accepted.position()),
        (Role::Secondary, at(5, 3, 2))
    );
    replica.wait(replica.engine.cx.election_delay);
    assert_eq!(replica.engine.role(), Role::Initializing);
}

/// The replica has helped to choose decree 5, and the other member serves only what follows its checkpoint of
/// that decree. A copy of that checkpoint would leave the other member with the only usable state on disk.
#[test]
fn a_state_on_disk_continues_its_log_before_it_copies_a_checkpoint() {
    let held = at(5, 2, 2);
    let learn = |stores_state, min, first: Position| {
        let mut settings = settings(1);
        settings.stores_state = stores_state;
        let mut replica = TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1);
        replica.receive(2, answer(at(9, 3, 2), held, 2, min, min - 1));
        let (id, _, checkpoint) = fetch_after_wait(&mut replica).unwrap();
        replica.give(vec![Event::Fetched { fetch: id, records: vec![Record::Vote(vote(first, 2, "next"))] }]);
        (checkpoint, replica.engine.status().accepted)
    };
    assert_eq!(learn(true, 6, at(6, 2, 2)), (None, at(6, 2, 2)));
    assert_eq!(learn(true, 6, at(6, 3, 2)), (None, held), "a higher ballot does not prove the own vote");
    assert_eq!(learn(true, 7, at(7, 2, 2)), (Some(6), held), "a vote is missing");
    assert_eq!(learn(false, 6, at(6, 2, 2)), (Some(5), held), "a checkpoint has the whole state");
}
