//! What an acceptor answers: the tables of PROTO-77..93 for one secondary.

use std::time::Duration;

use super::harness::{TestReplica, at, ballot, header, prepare, status_response, vote};
use crate::engine::Role;
use crate::format::Record;
use crate::types::Position;
use crate::wire::Message;

fn answers(
    accepted: Position,
    promised: crate::types::Ballot,
    message: Message,
) -> (Vec<String>, Role, usize) {
    let mut replica = TestReplica::secondary(accepted, promised);
    replica.receive(2, message);
    let said = replica.sent_messages();
    (said, replica.engine.role(), replica.log.len())
}

/// A secondary at (5, 3.2) receives votes for lower, equal and higher decrees and ballots [SCN-5] [PROTO-66]
/// [PROTO-67] [PROTO-77] [PROTO-78] [PROTO-79] [PROTO-83].
#[test]
fn votes_around_the_accepted_one() {
    let held = at(5, 3, 2);
    for (decree, number, expected, role, records) in [
        (4, 3, vec![], Role::Secondary, 0),
        (5, 3, vec!["2: VoteAccepted 5@3.2"], Role::Secondary, 0),
        (6, 3, vec!["2: VoteAccepted 6@3.2"], Role::Secondary, 1),
        (4, 2, vec!["2: NotAccepted 5@3.2"], Role::Secondary, 0),
        (5, 2, vec!["2: NotAccepted 5@3.2"], Role::Secondary, 0),
        (6, 2, vec!["2: NotAccepted 5@3.2"], Role::Secondary, 0),
        (4, 4, vec![], Role::Secondary, 0),
        (5, 4, vec!["2: VoteAccepted 5@4.2"], Role::Secondary, 1),
        (6, 4, vec!["all: StatusQuery 5@3.2"], Role::Initializing, 0),
        (3, 4, vec!["2: NotAccepted 5@3.2"], Role::Secondary, 0),
        (7, 3, vec!["all: StatusQuery 5@3.2"], Role::Initializing, 0),
    ] {
        let proposal = vote(at(decree, number, 2), 2, "held");
        let got = answers(held, ballot(3, 2), Message::Vote(proposal));
        let expected: Vec<String> = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(got, (expected, role, records), "vote {decree}@{number}.2");
    }
}

/// The worked example of section 8: the replica has promised a higher ballot than the one of its newest vote
/// [SCN-6] [PROTO-22] [PROTO-82] [PROTO-81] [PROTO-93].
#[test]
fn votes_below_the_promise_are_recorded_and_refused() {
    let held = at(5, 1, 2);
    for (decree, number, expected, role, records) in [
        (4, 1, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 0),
        (5, 1, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 0),
        (5, 2, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 1),
        (6, 1, vec!["2: NotAccepted 6@3.3"], Role::Secondary, 1),
        (5, 4, vec!["2: VoteAccepted 5@4.2"], Role::Secondary, 1),
    ] {
        let got = answers(held, ballot(3, 3), Message::Vote(vote(at(decree, number, 2), 2, "held")));
        let expected: Vec<String> = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(got, (expected, role, records), "vote {decree}@{number}.2");
    }
}

/// Prepares below, at and above decree 5 and promise 3.3 [SCN-7] [PROTO-68] [PROTO-88] [PROTO-89] [PROTO-90]
/// [HARD-326].
#[test]
fn prepares_around_the_promise() {
    let held = at(5, 1, 2);
    for (decree, number, member, expected, role, records) in [
        (4, 4, 2, vec![], Role::Secondary, 0),
        (4, 2, 2, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 0),
        (3, 4, 2, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 0),
        (5, 2, 2, vec!["2: NotAccepted 5@3.3"], Role::Secondary, 0),
        (5, 3, 3, vec!["3: PrepareAccepted 5@3.3"], Role::Secondary, 0),
        (5, 4, 2, vec!["2: PrepareAccepted 5@4.2"], Role::Secondary, 1),
        (6, 4, 2, vec!["2: PrepareAccepted 6@4.2", "all: StatusQuery 5@1.2"], Role::Initializing, 1),
    ] {
        let mut replica = TestReplica::secondary(held, ballot(3, 3));
        replica.receive(member, prepare(at(decree, number, member), member));
        let expected: Vec<String> = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(replica.sent_messages(), expected, "Prepare {decree}@{number}.{member}");
        assert_eq!((replica.engine.role(), replica.log.len()), (role, records), "Prepare {decree}@{number}");
    }
}

/// An initializing replica refuses a Prepare, but promises nothing [SCN-8] [PROTO-88] [PROTO-89].
#[test]
fn an_initializing_replica_promises_nothing() {
    for (decree, number, expected) in
        [(4, 4, vec![]), (5, 2, vec!["2: NotAccepted 5@3.3"]), (5, 4, vec![]), (6, 4, vec![])]
    {
        let mut replica = TestReplica::secondary(at(5, 1, 2), ballot(3, 3));
        replica.receive(2, Message::Vote(vote(at(9, 3, 2), 2, "far")));
        assert_eq!(replica.engine.role(), Role::Initializing);
        replica.sent.clear();
        replica.receive(2, prepare(at(decree, number, 2), 2));
        let expected: Vec<String> = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(replica.sent_messages(), expected, "Prepare {decree}@{number}");
        assert_eq!((replica.engine.role(), replica.log.len()), (Role::Initializing, 0));
    }
}

/// NotAccepted at a secondary that holds (5, 3.2) and has promised 3.2 [SCN-9] [PROTO-92] [WIRE-108].
#[test]
fn refusals_raise_the_promise_or_start_a_round() {
    for (decree, number, role, records) in [
        (4, 4, Role::Secondary, 0),
        (5, 2, Role::Secondary, 0),
        (5, 3, Role::Secondary, 0),
        (5, 4, Role::Secondary, 1),
        (6, 3, Role::Initializing, 0),
        (6, 4, Role::Initializing, 0),
    ] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        replica.receive(3, Message::NotAccepted(header(at(decree, number, 2), 3)));
        assert_eq!(
            (replica.engine.role(), replica.log.len()),
            (role, records),
            "NotAccepted {decree}@{number}.2"
        );
        if records == 1 {
            assert!(matches!(&replica.log[0], Record::Prepare(p) if p.header.ballot == ballot(number, 2)));
            assert_eq!(replica.engine.status().promised, ballot(number, 2));
        }
    }
}

/// Of several votes on one connection, only the last one is answered [SCN-16] [PROTO-80] [WIRE-104].
#[test]
fn a_run_of_votes_gets_one_answer() {
    let run = |decree| Message::Vote(vote(at(decree, 3, 2), 2, "held"));
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.receive_all(vec![(2, run(6)), (2, run(7)), (2, run(8))]);
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 8@3.2"]);
    assert_eq!(replica.log.len(), 3);
}

/// An invalid vote after a valid one does not suppress the answer to the valid one, and is not
/// logged [SCN-17] [HARD-327] [HARD-303] [HARD-15].
#[test]
fn the_last_accepted_vote_of_a_run_is_answered() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let damaged = {
        let vote = vote(at(7, 3, 2), 2, "held");
        let mut bytes = vote.encoded().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        crate::wire::Vote::decode(&bytes.into()).unwrap()
    };
    replica.receive_all(vec![(2, Message::Vote(vote(at(6, 3, 2), 2, "held"))), (2, Message::Vote(damaged))]);
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@3.2"]);
    replica.receive_all(vec![
        (2, Message::Vote(vote(at(7, 3, 2), 2, "held"))),
        (2, Message::Vote(vote(at(9, 3, 2), 2, "held"))),
    ]);
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 7@3.2", "all: StatusQuery 7@3.2"]);
}

/// Another value under the same decree and ballot is dropped, without an answer and without a log record
/// [DEC-21].
#[test]
fn a_second_value_under_one_ballot_is_dropped() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.receive(2, Message::Vote(vote(at(5, 3, 2), 2, "other")));
    assert_eq!(replica.sent_messages(), Vec::<String>::new());
    assert_eq!(replica.log.len(), 0);
}

/// Below the promise, the accepted vote may be a synthetic one. The deposed primary has done nothing
/// wrong [XFER-16].
#[test]
fn another_value_below_the_promise_is_refused_without_a_report() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(4, 3));
    replica.receive(2, Message::Vote(vote(at(5, 3, 2), 2, "other")));
    assert_eq!(replica.sent_messages(), ["2: NotAccepted 5@4.3"]);
    assert_eq!(replica.reports, []);
}

/// Status queries are answered in every role, whoever asks [PROTO-48] [WIRE-100].
#[test]
fn anybody_may_ask_for_the_status() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(4, 3));
    replica.receive(77, Message::StatusQuery(header(at(1, 1, 8), 8)));
    let [(_, Message::StatusResponse(response))] = &replica.sent[..] else { panic!("{:?}", replica.sent) };
    assert_eq!(response.header.position(), at(5, 3, 2));
    assert_eq!(response.query, at(1, 1, 8));
    assert_eq!(response.max_ballot, ballot(4, 3));
    assert_eq!(response.state, Role::Secondary as u32);
}

/// Messages of non-members, from wrong addresses, under the replica's own id and of other configurations are
/// dropped [PROTO-56] [WIRE-102] [HARD-23].
#[test]
fn messages_are_verified() {
    let next = vote(at(6, 3, 2), 2, "held");
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    // A message of member 2 from the address of member 3: dropped and disconnected.
    replica.receive(3, Message::Vote(next.clone()));
    assert_eq!((replica.sent_messages(), replica.log.len(), replica.disconnected.len()), (vec![], 0, 1));
    // A message of a non-member.
    replica.receive(9, prepare(at(6, 7, 9), 9));
    assert_eq!((replica.sent_messages(), replica.log.len(), replica.disconnected.len()), (vec![], 0, 2));
    // A message under the replica's own id: dropped, but the connection remains.
    replica.receive(1, prepare(at(6, 7, 1), 1));
    assert_eq!((replica.sent_messages(), replica.log.len(), replica.disconnected.len()), (vec![], 0, 2));
    for (number, expected) in [(0, "2: DefunctConfiguration 0@0."), (2, "2: JoinRequest 0@0.")] {
        let mut other = header(at(6, 7, 2), 2);
        other.configuration = number;
        replica.receive(2, Message::NotAccepted(other));
        assert_eq!(replica.sent_messages(), [expected], "configuration {number}");
    }
    replica.receive(2, Message::Vote(next));
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@3.2"]);
}

/// An implausibly high ballot is refused in every message, so that no member has to choose a higher one
/// [HARD-306].
#[test]
fn absurd_ballots_are_refused() {
    for number in [3 + (1 << 20) + 1, 1 << 31, u32::MAX] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        replica.receive(2, prepare(at(5, number, 2), 2));
        replica.receive(2, Message::Vote(vote(at(5, number, 2), 2, "held")));
        replica.receive(2, Message::NotAccepted(header(at(5, number, 2), 2)));
        assert_eq!((replica.sent_messages(), replica.log.len()), (vec![], 0), "{number}");
        assert_eq!(replica.engine.status().promised, ballot(3, 2));
    }
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.receive(2, prepare(at(5, 3 + (1 << 20), 2), 2));
    assert_eq!(replica.sent_messages(), ["2: PrepareAccepted 5@1048579.2"], "an honest margin passes");
}

/// Without votes, a status round starts after the election delay, not earlier [PROTO-115] [PROTO-119].
#[test]
fn silence_starts_a_round() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "held")));
    replica.sent.clear();
    replica.wait(Duration::from_millis(8_900));
    assert_eq!((replica.sent_messages(), replica.engine.role()), (vec![], Role::Secondary));
    replica.wait(Duration::from_millis(2_200));
    assert_eq!(replica.sent_messages()[0], "all: StatusQuery 6@3.2");
    assert_eq!(replica.engine.role(), Role::Initializing);
    // No member is ahead, and the others have had no newer vote either: the replica stands for election.
    let query = replica.engine.status().accepted;
    replica.receive(3, status_response(at(6, 3, 2), query, 3, 0));
    assert_eq!(replica.engine.role(), Role::Preparing);
    assert_eq!(replica.sent_messages().last().unwrap(), "all: Prepare 6@4.1");
}
