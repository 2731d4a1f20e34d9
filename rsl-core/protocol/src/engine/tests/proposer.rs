//! The primary: batches, majority, durability, resending, and the end of leadership [PROTO-97..131].

use std::time::Duration;

use bytes::Bytes;

use super::harness::{TestReplica, at, ballot, header, link, origin, prepare, vote};
use crate::engine::{
    AbortReason, Apply, ChangeToken, Command, CreditFor, Event, Report, Request, RequestToken, Role,
    StopReason,
};
use crate::format::Record;
use crate::types::{Decree, Instant};
use crate::wire::Message;

fn votes(replica: &TestReplica) -> Vec<(u64, Vec<Bytes>)> {
    let vote = |record: &Record| match record {
        Record::Vote(vote) => Some((vote.decree().0, vote.requests().collect())),
        Record::Prepare(_) | Record::Decision(_) => None,
    };
    replica.log.iter().filter_map(vote).collect()
}

fn accepted(decree: u64, from: u64) -> Message {
    Message::VoteAccepted(header(at(decree, 4, 1), from))
}

fn request(token: u64, payload: &'static [u8]) -> Request {
    let payload = Bytes::from_static(payload);
    Request { payload, token: RequestToken(token), exclusive: false, last_decree: false }
}

/// Only a matching answer of a member counts, and only once [SCN-11] [PROTO-103] [WIRE-8].
#[test]
fn a_vote_passes_on_the_matching_answer() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    let passed = |replica: &TestReplica| replica.engine.status().passed.0;
    assert_eq!(passed(&replica), 5);
    for (decree, number, owner) in [(5, 4, 1), (7, 4, 1), (6, 3, 1), (6, 5, 1), (6, 4, 2)] {
        replica.receive(2, Message::VoteAccepted(header(at(decree, number, owner), 2)));
        assert_eq!(passed(&replica), 5, "answer {decree}@{number}.{owner}");
        assert_eq!(replica.engine.role(), Role::Primary);
    }
    replica.receive(9, accepted(6, 9));
    assert_eq!(passed(&replica), 5, "answer of a stranger");
    replica.receive(2, accepted(6, 2));
    assert_eq!(passed(&replica), 6);
    replica.receive_all(vec![(2, accepted(6, 2)), (3, accepted(6, 3))]);
    assert_eq!((passed(&replica), replica.ended()), (6, vec![(1, None)]));
}

/// Repeated answers of one member count once. With five members, two others have to answer [PROTO-103].
#[test]
fn one_member_is_one_answer() {
    let set = super::harness::configuration(1..=5);
    let disk = super::harness::recovered(&set, at(5, 3, 2), ballot(3, 2));
    let mut replica = TestReplica::new(super::harness::settings(1), disk, 1);
    replica.command(Command::AttemptPromotion);
    for member in [2, 3] {
        replica.receive(member, super::harness::status_response(at(5, 3, 2), at(5, 3, 2), member, 0));
    }
    let promise = |member| super::harness::promise(at(5, 4, 1), member, vote(at(5, 3, 2), 9, "held"));
    replica.receive_all(vec![(2, promise(2)), (2, promise(2))]);
    assert_eq!(replica.engine.role(), Role::Preparing);
    replica.receive(3, promise(3));
    assert_eq!(replica.engine.role(), Role::Primary);
    replica.receive_all(vec![(2, accepted(5, 2)), (2, accepted(5, 2))]);
    assert!(!replica.engine.is_primary());
    replica.receive(4, accepted(5, 4));
    assert!(replica.engine.is_primary());
}

/// The next vote leaves in the turn in which the last one gets its majority, not earlier. It contains
/// everything that was queued meanwhile, in order [SCN-12] [PROTO-65] [PROTO-100] [PROTO-102] [PROTO-5]
/// [SCN-59].
#[test]
fn queued_requests_follow_in_one_vote() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.replicate(2, "b");
    replica.replicate(3, "c");
    assert_eq!(replica.sent_messages(), ["all: Vote 6@4.1"]);
    replica.receive(3, accepted(6, 3));
    assert_eq!(replica.sent_messages(), ["all: Vote 7@4.1"]);
    replica.receive(2, accepted(7, 2));
    assert_eq!(replica.ended(), [(1, None), (2, None), (3, None)]);
    let last = votes(&replica).pop().unwrap();
    assert_eq!(last, (7, vec![Bytes::from_static(b"b"), Bytes::from_static(b"c")]));
}

/// A batch ends at 10 MiB or at the message limit. An exclusive request gets a vote of its own [PROTO-97]
/// [PROTO-98] [WIRE-89] [HARD-559].
#[test]
fn batches_are_bounded() {
    static BIG: [u8; 4 << 20] = [1; 4 << 20];
    let big = |token| request(token, &BIG);
    let batches = |max_vote_len: u64, requests: Vec<Request>| {
        let mut replica = TestReplica::primary(|settings| settings.max_vote_len = max_vote_len);
        replica.replicate(1, "first");
        replica.command(Command::Replicate(requests));
        for decree in 6..12 {
            replica.receive(2, accepted(decree, 2));
        }
        votes(&replica).into_iter().skip(2).map(|(_, requests)| requests.len()).collect::<Vec<_>>()
    };
    assert_eq!(batches(100 << 20, (2..=6).map(big).collect()), [2, 2, 1]);
    assert_eq!(batches(5 << 20, (2..=4).map(big).collect()), [1, 1, 1]);
    let alone = Request { exclusive: true, ..request(3, b"x") };
    assert_eq!(
        batches(100 << 20, vec![request(2, b"a"), alone, request(4, b"b"), request(5, b"c")]),
        [1, 1, 2]
    );
    // Exactly at the limit: without a cookie, the other fields of a version 6 vote take 178 bytes.
    static FIT: [u8; 100] = [1; 100];
    let fit = |token| request(token, &FIT);
    assert_eq!(batches(178 + 3 * 104, (2..=5).map(fit).collect()), [3, 1]);
}

/// After the last decree, requests are refused, heartbeats end, and the replica does not stand for election
/// again [PROTO-99] [HARD-322].
#[test]
fn draining_ends_requests_and_heartbeats() {
    let mut replica = TestReplica::primary(|_| {});
    replica.command(Command::Replicate(vec![Request { last_decree: true, ..request(1, b"last") }]));
    replica.replicate(2, "late");
    replica.receive(2, accepted(6, 2));
    assert_eq!(replica.ended(), [(2, Some(AbortReason::ShuttingDown)), (1, None)]);
    replica.sent_messages();
    replica.wait(Duration::from_secs(30));
    assert_eq!((replica.sent_messages(), replica.engine.role()), (vec![], Role::Primary));
    replica.receive(2, prepare(at(6, 9, 2), 2));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, super::harness::status_response(at(6, 4, 1), at(6, 4, 1), 2, 0));
    assert_eq!(replica.engine.role(), Role::Secondary);
}

/// [PROTO-99] [V7-68]
#[test]
fn the_last_request_and_those_before_it_wait_for_no_credit() {
    let mut replica = TestReplica::primary(|settings| settings.credit = CreditFor::AllRequests);
    replica.replicate(1, "proposed");
    replica.replicate(2, "held");
    assert!(replica.engine.holds_own_writes());
    replica.command(Command::Replicate(vec![Request { last_decree: true, ..request(3, b"last") }]));
    replica.replicate(4, "late");
    assert!(!replica.engine.holds_own_writes());
    (6..=8).for_each(|decree| replica.receive(2, accepted(decree, 2)));
    assert_eq!(replica.ended(), [(4, Some(AbortReason::ShuttingDown)), (1, None), (2, None), (3, None)]);
}

/// A vote is sent while it is logged. The replica counts itself when the record is durable [PROTO-27] O4,
/// [PROTO-28].
#[test]
fn the_own_record_counts_when_durable() {
    let mut replica = TestReplica::primary(|_| {});
    replica.hold_disk = true;
    replica.replicate(1, "a");
    assert_eq!(replica.sent_messages(), ["all: Vote 6@4.1"], "sent before the write is confirmed");
    replica.receive(2, accepted(6, 2));
    assert_eq!(replica.engine.status().passed.0, 5, "one other has it, but not we");
    replica.sync();
    assert_eq!((replica.engine.status().passed.0, replica.ended()), (6, vec![(1, None)]));
}

/// A candidate sends its Prepare before its own promise is durable, but becomes primary only after that
/// [PROTO-27] O3, [PROTO-7] [PROTO-9].
#[test]
fn no_vote_leaves_before_the_own_promise() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.hold_disk = true;
    replica.command(Command::AttemptPromotion);
    replica.receive(2, super::harness::status_response(at(5, 3, 2), at(5, 3, 2), 2, 0));
    assert_eq!(replica.sent_messages().last().unwrap(), "all: Prepare 5@4.1");
    replica.receive(2, super::harness::promise(at(5, 4, 1), 2, vote(at(5, 3, 2), 9, "held")));
    assert_eq!((replica.engine.role(), replica.sent_messages()), (Role::Preparing, vec![]));
    replica.sync();
    assert_eq!(
        (replica.engine.role(), replica.sent_messages()),
        (Role::Primary, vec!["all: Vote 5@4.1".to_owned()])
    );
}

/// The promised ballot in a status answer, and the answer in short form.
fn status_of(replica: &mut TestReplica) -> (crate::types::Ballot, String) {
    replica.receive(3, Message::StatusQuery(header(at(1, 1, 3), 3)));
    let Some((_, Message::StatusResponse(response))) = replica.sent.last() else {
        panic!("{:?}", replica.sent)
    };
    let promised = response.max_ballot;
    (promised, replica.sent_messages().pop().unwrap())
}

/// Promises and acknowledgements leave after their log records are durable [PROTO-27] O1, O2.
#[test]
fn answers_wait_for_the_disk() {
    for (message, expected) in [
        (prepare(at(5, 4, 2), 2), "2: PrepareAccepted 5@4.2"),
        (Message::Vote(vote(at(6, 3, 2), 2, "x")), "2: VoteAccepted 6@3.2"),
        (Message::NotAccepted(header(at(5, 9, 3), 2)), ""),
    ] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        replica.hold_disk = true;
        replica.receive(2, message);
        assert_eq!(replica.sent_messages(), Vec::<String>::new());
        // A status answer does not wait, because it contains only durable state [PROTO-48].
        let before = (ballot(3, 2), "3: StatusResponse 5@3.2".to_owned());
        assert_eq!(status_of(&mut replica), before);
        replica.sync();
        let said = replica.sent_messages();
        assert!(expected.is_empty() || said[0] == expected, "{said:?}");
        assert_ne!(status_of(&mut replica), before);
    }
}

/// When another member gets a higher ballot, the primary aborts its waiting requests in order, then tells the
/// application [SCN-13] [PROTO-131] [PROTO-132] [PROTO-92].
#[test]
fn a_deposed_primary_aborts_in_order() {
    let mut replica = TestReplica::primary(|_| {});
    for (token, text) in [(1, "a"), (2, "b"), (3, "c")] {
        replica.replicate(token, text);
    }
    let from = replica.applied.len();
    replica.receive(2, Message::NotAccepted(header(at(6, 9, 3), 2)));
    assert_eq!(replica.engine.role(), Role::Secondary);
    let refused = Some(AbortReason::NotPrimary);
    assert_eq!(replica.ended(), [(1, refused), (2, refused), (3, refused)]);
    assert!(matches!(replica.applied.last(), Some(Apply::Status { is_primary: false })));
    assert_eq!(replica.applied.len(), from + 4);
    replica.replicate(4, "d");
    assert_eq!(replica.ended().last(), Some(&(4, refused)), "no request is taken any more");
}

/// A request arrives in the same turn as the vote that ends the leadership. It is aborted before the
/// application hears about the role, like earlier requests [API-105] [PROTO-131].
#[test]
fn a_request_in_the_turn_of_the_demotion_is_aborted_first() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    let request = Command::Replicate(vec![request(2, b"late")]);
    let message = Message::Vote(vote(at(6, 9, 2), 2, "other"));
    replica.give(vec![Event::Message { from: origin(2), message }, Event::Command(request)]);
    let refused = Some(AbortReason::NotPrimary);
    assert_eq!(replica.ended(), [(1, refused), (2, refused)]);
    let status = |apply: &Apply| matches!(apply, Apply::Status { is_primary: false });
    let ended = replica.applied.iter().position(status).expect("demoted");
    let later = &replica.applied[ended..];
    assert!(!later.iter().any(|apply| matches!(apply, Apply::Abort { .. })), "{later:?}");
}

/// A request was aborted, but its value is chosen later. It is executed without its token, whoever proposes
/// it [SCN-14] [SCN-15] [HARD-331] [HARD-557].
#[test]
fn an_aborted_request_may_be_executed_without_token() {
    // The same replica is elected again.
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.receive(2, Message::NotAccepted(header(at(6, 9, 3), 2)));
    replica.command(Command::AttemptPromotion);
    replica.receive(2, super::harness::status_response(at(6, 4, 1), at(6, 4, 1), 2, 0));
    let own = replica.engine.status().promised;
    assert_eq!(own, ballot(10, 1));
    replica.receive(2, super::harness::promise(at(6, 10, 1), 2, vote(at(5, 4, 1), 9, "held")));
    replica.receive(2, Message::VoteAccepted(header(at(6, 10, 1), 2)));
    assert_eq!(replica.ended(), [(1, Some(AbortReason::NotPrimary))]);
    let executed = replica.applied.iter().rev().find_map(|apply| match apply {
        Apply::Execute { vote, tokens, .. } => Some((vote.requests().next(), tokens.len())),
        _ => None,
    });
    assert_eq!(executed, Some((Some(Bytes::from_static(b"a")), 0)));

    // Another member is elected.
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.receive(2, Message::Vote(vote(at(6, 9, 2), 2, "a")));
    replica.receive(2, Message::Vote(vote(at(7, 9, 2), 2, "b")));
    assert_eq!(replica.ended(), [(1, Some(AbortReason::NotPrimary))]);
    assert_eq!(replica.engine.status().passed.0, 6);
}

/// The same for a configuration change. It takes effect, and the token ends once [HARD-331] [HARD-557].
#[test]
fn an_aborted_change_may_take_effect_without_token() {
    let mut replica = TestReplica::primary(|_| {});
    let set = super::harness::members([1, 2, 4]);
    replica.command(Command::ChangeConfiguration { members: set, token: ChangeToken(1) });
    replica.receive(2, Message::NotAccepted(header(at(6, 9, 3), 2)));
    let aborted =
        |apply: &Apply| matches!(apply, Apply::AbortChange { token, .. } if *token == ChangeToken(1));
    assert_eq!(replica.applied.iter().filter(|apply| aborted(apply)).count(), 1);
    replica.command(Command::AttemptPromotion);
    replica.receive(2, super::harness::status_response(at(6, 4, 1), at(6, 4, 1), 2, 0));
    replica.receive(2, super::harness::promise(at(6, 10, 1), 2, vote(at(5, 4, 1), 9, "held")));
    replica.receive(2, Message::VoteAccepted(header(at(6, 10, 1), 2)));
    assert_eq!(replica.engine.status().configuration, 2);
    let told = replica.applied.iter().filter_map(|apply| match apply {
        Apply::Execute { vote, change, .. } => vote.reconfiguration().map(|_| change.is_some()),
        _ => None,
    });
    assert_eq!(told.collect::<Vec<_>>(), [false]);
}

/// After a Prepare with a higher ballot, the old ballot is no longer used, and answers to it do not count
/// [PROTO-91] [PROTO-88].
#[test]
fn a_higher_prepare_ends_the_old_ballot() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.sent_messages();
    replica.receive_all(vec![(2, prepare(at(6, 9, 2), 2)), (3, accepted(6, 3))]);
    assert_eq!(replica.sent_messages(), ["2: PrepareAccepted 6@9.2"]);
    assert_eq!(replica.engine.status().passed.0, 5);
    replica.wait(Duration::from_secs(8));
    assert!(!replica.sent_messages().iter().any(|line| line.contains("Vote 6")));
}

/// Which peers get a vote again and when. The bytes are the same [PROTO-106] [PROTO-6] [WIRE-30].
#[test]
fn votes_are_sent_again() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    let start = replica.now;
    let first = match replica.sent.pop() {
        Some((_, Message::Vote(vote))) => vote.encoded().clone(),
        other => panic!("{other:?}"),
    };
    let resent = |replica: &mut TestReplica, after: u64, connected: bool, unsent: u32| {
        let mut links = [link(2, Some(start)), link(3, Some(start))];
        links[0].connected = connected;
        links[0].unsent = unsent;
        replica.now = Instant(start.0 + after * 1_000_000);
        replica.give(vec![Event::Links(links.to_vec())]);
        for (_, message) in &replica.sent {
            if let Message::Vote(vote) = message
                && vote.decree() == Decree(6)
            {
                assert_eq!(vote.encoded(), &first, "every copy is the same");
            }
        }
        let mut said = replica.sent_messages();
        // A primary also queries silent peers every second.
        said.retain(|line| !line.contains("StatusQuery"));
        said
    };
    assert_eq!(resent(&mut replica, 2, true, 0), Vec::<String>::new());
    assert_eq!(resent(&mut replica, 3, false, 0), ["peer 2: Vote 6@4.1"], "not connected: after 3 s");
    assert_eq!(resent(&mut replica, 4, true, 0), Vec::<String>::new());
    assert_eq!(
        resent(&mut replica, 5, true, 1),
        ["peer 3: Vote 6@4.1"],
        "connected: after 5 s; not behind unsent packets"
    );
    replica.receive(3, accepted(6, 3));
    replica.sent_messages();
    assert!(!resent(&mut replica, 12, true, 0).iter().any(|line| line.contains("6@4.1")), "chosen by now");
}

/// Advances the time second by second. Member 2 answers status queries, but not the vote.
fn wait_answered(replica: &mut TestReplica, seconds: u64) {
    for _ in 0..seconds {
        replica.wait(Duration::from_secs(1));
        let asked = replica.sent_messages().iter().any(|line| line.starts_with("peer 2: StatusQuery"));
        if asked {
            let held = replica.engine.status().accepted;
            replica.receive(2, super::harness::status_response(at(5, 4, 1), held, 2, 0));
        }
    }
}

/// After 480 s without a majority for a vote, the primary steps down, even if the other members answer
/// queries. The replica continues [PROTO-109] [HARD-323] [HARD-567].
#[test]
fn a_primary_without_majority_steps_down() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    wait_answered(&mut replica, 479);
    assert_eq!(replica.engine.role(), Role::Primary);
    replica.wait(Duration::from_secs(3));
    assert_eq!(replica.engine.role(), Role::Initializing);
    assert!(replica.reports.contains(&Report::VoteOutstandingTooLong(Decree(6))));
    assert_eq!(replica.ended(), [(1, Some(AbortReason::NotPrimary))]);
    assert!(matches!(replica.applied.last(), Some(Apply::Status { is_primary: false })));
}

/// A primary gives up leadership, but another member gets a higher ballot before that vote is chosen. The
/// replica continues [SCN-30] [PROTO-86] [PROTO-87] [HARD-317] [HARD-320] [PROTO-113] [HARD-316].
#[test]
fn a_primary_outbid_while_relinquishing_serves_on() {
    let mut replica = TestReplica::primary(|_| {});
    replica.command(Command::RelinquishPrimary);
    assert_eq!(replica.sent_messages(), ["all: Successor", "all: Vote 6@4.1"]);
    // Meanwhile it answers neither status queries nor Prepares, and ignores votes.
    replica.receive(3, Message::StatusQuery(header(at(5, 3, 2), 3)));
    replica.receive(3, prepare(at(6, 8, 3), 3));
    replica.receive(3, Message::Vote(vote(at(6, 8, 3), 3, "x")));
    assert_eq!((replica.sent_messages(), replica.engine.role()), (vec![], Role::Primary));
    replica.receive(2, Message::NotAccepted(header(at(6, 9, 3), 2)));
    assert_eq!(replica.engine.role(), Role::Secondary);
    replica.receive(3, Message::StatusQuery(header(at(5, 3, 2), 3)));
    replica.receive(3, prepare(at(6, 10, 3), 3));
    assert_eq!(replica.sent_messages(), ["3: StatusResponse 6@4.1", "3: PrepareAccepted 6@10.3"]);
    assert_eq!(replica.stopped, None);
}

/// The only other member that runs may need this answer to catch up, and then to accept the vote [PROTO-48].
#[test]
fn a_primary_whose_relinquish_vote_waits_answers_again() {
    let mut replica = TestReplica::primary(|_| {});
    replica.command(Command::RelinquishPrimary);
    replica.wait(std::time::Duration::from_secs(1));
    replica.sent.clear();
    replica.receive(3, Message::StatusQuery(header(at(5, 3, 2), 3)));
    assert_eq!(replica.sent_messages(), ["3: StatusResponse 6@4.1"]);
}

/// When the vote that gives up leadership is chosen, the replica stops. Later requests are aborted, and none
/// joins that vote [SCN-29] [PROTO-113] [HARD-319] [HARD-565] [HARD-30].
#[test]
fn a_chosen_relinquish_vote_stops_the_replica() {
    let mut replica = TestReplica::primary(|_| {});
    replica.replicate(1, "a");
    replica.command(Command::RelinquishPrimary);
    replica.replicate(2, "b");
    replica.receive(2, accepted(6, 2));
    replica.receive(2, accepted(7, 2));
    assert_eq!(replica.stopped, Some(StopReason::Relinquished));
    assert_eq!(replica.ended(), [(1, None), (2, Some(AbortReason::ShuttingDown))]);
    assert_eq!(votes(&replica).last(), Some(&(7, vec![])));
    replica.replicate(3, "c");
    assert_eq!(replica.ended().last(), Some(&(3, Some(AbortReason::ShuttingDown))));
}

/// A primary does not give up leadership below version 5, or if no other member can take over [PROTO-46]
/// [WIRE-112] [HARD-564] [HARD-318].
#[test]
fn relinquishing_needs_version_5_and_a_successor() {
    let mut replica = TestReplica::primary(|settings| settings.version = crate::types::ProtocolVersion::V4);
    // The vote that was proposed again was of version 6 and has raised the version. Below 5 there is no flag.
    assert_eq!(replica.engine.status().version, crate::types::ProtocolVersion::V6);
    replica.command(Command::RelinquishPrimary);
    assert_eq!(replica.sent_messages(), ["all: Successor", "all: Vote 6@4.1"]);

    let set = super::harness::configuration([1]);
    let fresh = crate::types::Position::new(Decree::ZERO, crate::types::Ballot::EMPTY);
    let sole = |version| {
        let disk = super::harness::recovered(&set, fresh, crate::types::Ballot::EMPTY);
        let settings = crate::engine::Parameters { version, ..super::harness::settings(1) };
        TestReplica::new(settings, disk, 1)
    };
    let mut alone = sole(crate::types::ProtocolVersion::V6);
    assert!(alone.engine.is_primary());
    alone.command(Command::RelinquishPrimary);
    assert_eq!((alone.reports.clone(), alone.stopped.clone()), (vec![Report::NoSuccessor], None));
    alone.replicate(1, "goes on");
    assert_eq!(alone.ended(), [(1, None)]);
    let mut old = sole(crate::types::ProtocolVersion::V4);
    old.command(Command::RelinquishPrimary);
    assert_eq!(old.reports, []);
}

/// Vote answers carry the application's number, and the primary remembers
/// it [PROTO-185] [PROTO-187] [WIRE-78].
#[test]
fn payloads_travel_with_vote_answers() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.command(Command::SetVotePayload(77));
    replica.receive(2, Message::Vote(vote(at(6, 3, 2), 2, "x")));
    let payload = |replica: &TestReplica| replica.sent.last().map(|(_, message)| message.header().payload);
    assert_eq!(payload(&replica), Some(77));
    replica.receive(3, prepare(at(6, 2, 3), 3));
    assert_eq!(payload(&replica), Some(0), "a plain refusal carries none");

    let mut replica = TestReplica::primary(|_| {});
    let mut answer = header(at(3, 1, 2), 2);
    answer.payload = 5;
    replica.receive(2, Message::VoteAccepted(answer));
    let votes = replica.engine.status().votes;
    let noted = votes.iter().find(|(member, _)| *member == super::harness::id(2)).unwrap().1;
    assert_eq!((noted.decree.0, noted.payload), (5, 5), "the highest decree, the newest payload");
}

/// Between the decision for another configuration and the change, nothing is proposed [HARD-344] [HARD-345]
/// [SCN-58] [PROTO-23] [PROTO-111].
#[test]
fn no_heartbeat_slips_into_a_reconfiguration() {
    let mut replica = TestReplica::primary(|_| {});
    let members = super::harness::members([1, 2, 3]);
    replica.command(Command::ChangeConfiguration { members, token: ChangeToken(1) });
    replica.wait(Duration::from_secs(5));
    replica.sent_messages();
    replica.receive(2, accepted(6, 2));
    let said = replica.sent_messages();
    assert_eq!(said[..2], ["all: ReconfigurationDecision 6@4.1", "all: StatusQuery 7@0."], "{said:?}");
    let later = votes(&replica).into_iter().filter(|(decree, _)| *decree > 6).count();
    assert_eq!(later, 0, "no vote above the reconfiguration in the old configuration");
}

/// If the resend timer expires without an outstanding vote, nothing is sent [HARD-324].
#[test]
fn nothing_outstanding_is_nothing_to_resend() {
    let mut replica = TestReplica::primary(|settings| settings.heartbeat_interval = Duration::from_secs(100));
    assert!(replica.engine.is_primary());
    replica.wait(Duration::from_secs(30));
    assert!(replica.engine.is_primary());
    assert!(
        replica.sent.iter().all(|(_, message)| !matches!(message, Message::Vote(_))),
        "{:?}",
        replica.sent
    );
}
