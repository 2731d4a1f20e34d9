//! Reads without log records: which decree a read needs.

use std::time::Duration;

use super::harness::{Cluster, TestReplica, at, id, status_response, vote};
use crate::engine::{Destination, Event, ReadToken, Role};
use crate::types::{Ballot, Decree, MemberId, Position};
use crate::wire::{Header, Message, Named};

/// Begins a read and returns the number of the question that it causes.
fn ask(replica: &mut TestReplica, read: u64) -> Position {
    replica.sent.clear();
    replica.queued.push(Event::Read(ReadToken(read)));
    replica.give(vec![]);
    let questions: Vec<Position> = replica
        .sent
        .iter()
        .filter_map(|(to, message)| match message {
            Message::StatusQuery(query) if *to == Destination::AllPeers => {
                assert_eq!((query.member, query.configuration), (MemberId::EMPTY, 0), "nobody asks");
                Some(query.position())
            }
            _ => None,
        })
        .collect();
    assert_eq!(questions.len(), 1, "{questions:?}");
    questions[0]
}

/// The answer of a member whose newest vote has this decree.
fn answer(replica: &mut TestReplica, question: Position, member: u64, decree: u64) {
    replica.receive(member, status_response(at(decree, 3, 2), question, member, 0));
}

/// A read needs the highest decree in the answers of a majority, and waits until it has passed here.
#[test]
fn a_read_needs_the_newest_vote_of_a_majority() {
    let mut replica = TestReplica::secondary(at(5, 4, 2), at(5, 4, 2).ballot);
    let question = ask(&mut replica, 1);
    assert!(replica.output.reads.take().is_none());
    answer(&mut replica, question, 2, 6);
    assert!(replica.output.reads.take().is_none(), "decree 6 has not passed here");
    replica.receive(2, Message::Vote(vote(at(6, 4, 2), 2, "x")));
    assert!(replica.output.reads.take().is_none());
    replica.receive(2, Message::Vote(vote(at(7, 4, 2), 2, "y")));
    assert_eq!(replica.output.reads.take(), Some((ReadToken(1), Decree(6))));
}

/// Late answers to an earlier question, and answers of members that may have lost their history, do not
/// count.
#[test]
fn only_answers_to_the_question_count() {
    let mut replica = TestReplica::secondary(at(5, 4, 2), at(5, 4, 2).ballot);
    replica.receive(2, Message::Vote(vote(at(6, 4, 2), 2, "x")));
    let first = ask(&mut replica, 1);
    answer(&mut replica, first, 2, 5);
    assert_eq!(replica.output.reads.take(), None, "the own vote is newer");
    let second = ask(&mut replica, 2);
    assert_ne!(first, second);
    replica.receive(2, Message::Vote(vote(at(7, 4, 2), 2, "y")));
    assert_eq!(replica.output.reads.take(), Some((ReadToken(1), Decree(6))));
    answer(&mut replica, first, 3, 5);
    answer(&mut replica, Position::new(Decree(5), Ballot::EMPTY), 3, 5);
    let Message::StatusResponse(mut starting) = status_response(at(5, 4, 2), second, 3, 0) else { panic!() };
    starting.state = Role::Initializing as u32;
    replica.receive(3, Message::StatusResponse(starting));
    assert!(replica.output.reads.take().is_none());
    answer(&mut replica, second, 3, 5);
    assert_eq!(replica.output.reads.take(), Some((ReadToken(2), Decree(6))));
}

/// Reads that begin during a question share the next one. A question without a majority is repeated.
#[test]
fn reads_share_questions() {
    let mut replica = TestReplica::secondary(at(5, 4, 2), at(5, 4, 2).ballot);
    replica.receive(2, Message::Vote(vote(at(6, 4, 2), 2, "x")));
    let first = ask(&mut replica, 1);
    replica.sent.clear();
    for read in 2..=4 {
        replica.queued.push(Event::Read(ReadToken(read)));
        replica.give(vec![]);
    }
    assert!(replica.sent.is_empty());
    answer(&mut replica, first, 3, 5);
    let queries = replica.sent.iter().filter(|(_, message)| matches!(message, Message::StatusQuery(_)));
    assert_eq!(queries.count(), 1);
    replica.sent.clear();
    replica.wait(Duration::from_secs(1));
    assert!(replica.sent.iter().any(|(_, message)| matches!(message, Message::StatusQuery(_))));
}

/// A primary first asks the member that has answered last time, and all if that one is late.
#[test]
fn a_primary_first_asks_its_last_majority() {
    let questions = |primary: &mut TestReplica| {
        let question = |(to, message)| match message {
            Message::StatusQuery(query) => Some((to, query.position())),
            _ => None,
        };
        std::mem::take(&mut primary.sent).into_iter().filter_map(question).collect::<Vec<_>>()
    };
    let mut primary = TestReplica::primary(|_| {});
    let first = ask(&mut primary, 1);
    answer(&mut primary, first, 3, 0);
    for (read, quickest, other) in [(2, 3, 2), (3, 2, 3)] {
        assert_eq!(primary.output.reads.take().unwrap().0, ReadToken(read - 1));
        primary.sent.clear();
        primary.queued.push(Event::Read(ReadToken(read)));
        primary.give(vec![]);
        let [(to, question)] = questions(&mut primary)[..] else { panic!("one question") };
        assert_eq!(to, Destination::Peer(id(quickest)));
        primary.wait(Duration::from_millis(10));
        assert_eq!(questions(&mut primary), [(Destination::AllPeers, question)]);
        assert!(primary.output.reads.is_none());
        answer(&mut primary, question, other, 0);
    }
}

/// A repeated query keeps its number, but does not serve a read that began after its first sending [V7-67].
#[test]
fn an_answer_counts_after_a_long_round_trip() {
    let mut primary = TestReplica::primary(|_| {});
    let question = ask(&mut primary, 1);
    primary.queued.push(Event::Read(ReadToken(2)));
    primary.sent.clear();
    primary.wait(Duration::from_millis(1500));
    let is_repeat =
        |message: &Message| matches!(message, Message::StatusQuery(query) if query.position() == question);
    assert_eq!(primary.sent.iter().filter(|(_, message)| is_repeat(message)).count(), 1);
    answer(&mut primary, question, 2, 5);
    assert_eq!(primary.output.reads.take(), Some((ReadToken(1), Decree(5))));
}

/// The successor has only repeated the last vote, so the decree in the answer has passed here [V7-67].
#[test]
fn a_follower_of_a_successor_does_not_confirm_a_primary() {
    let mut primary = TestReplica::primary(|_| {});
    let question = ask(&mut primary, 1);
    primary.receive(3, status_response(at(5, 9, 2), question, 3, 0));
    assert_eq!(primary.output.reads.take(), None);
    answer(&mut primary, question, 2, 5);
    assert_eq!(primary.output.reads.take(), Some((ReadToken(1), Decree(5))));
}

/// A member that reports a far too high decree delays no read when the others are a majority.
#[test]
fn one_wrong_report_delays_no_read() {
    let mut replica = TestReplica::secondary(at(5, 4, 2), at(5, 4, 2).ballot);
    replica.receive(2, Message::Vote(vote(at(6, 4, 2), 2, "x")));
    replica.receive(2, Message::Vote(vote(at(7, 4, 2), 2, "y")));
    let question = ask(&mut replica, 1);
    answer(&mut replica, question, 3, 1_000_000);
    assert!(replica.output.reads.take().is_none());
    replica.receive(2, Message::Vote(vote(at(8, 4, 2), 2, "z")));
    answer(&mut replica, question, 2, 7);
    assert_eq!(replica.output.reads.take(), Some((ReadToken(1), Decree(7))));
}

/// The answer of the primary passes the newest vote of a secondary, if it is that vote and the primary's own.
#[test]
fn the_primary_says_what_is_chosen() {
    let chosen = |says: Position, by: u64| {
        let mut replica = TestReplica::secondary(at(5, 4, 2), at(5, 4, 2).ballot);
        let question = ask(&mut replica, 1);
        let Named::ReadIndexResponse(mut answer) = status_response(says, question, by, 0).into() else {
            unreachable!()
        };
        answer.is_chosen = true;
        replica.receive(by, Named::ReadIndexResponse(answer).into());
        (replica.engine.status().passed, replica.output.reads.take().is_some())
    };
    assert_eq!(chosen(at(5, 4, 2), 2), (Decree(5), true));
    assert_eq!(chosen(at(5, 3, 2), 2).0, Decree(4), "another ballot");
    assert_eq!(chosen(at(4, 4, 2), 2).0, Decree(4), "an earlier decree");
}

/// A deposed primary passes another value for its decree in the turn in which it answers. The answer is from
/// before that [V7-29].
#[test]
fn an_answer_describes_one_moment() {
    let question =
        || (3, Named::ReadIndexQuery(Header::anonymous(crate::types::ProtocolVersion::V6), 1).into());
    let says_chosen = |primary: &mut TestReplica| {
        let sent = std::mem::take(&mut primary.sent);
        sent.iter()
            .any(|(_, message)| matches!(message, Message::StatusResponse(answer) if answer.is_chosen()))
    };
    let mut primary = TestReplica::primary(|_| {});
    primary.receive_all(vec![question()]);
    assert!(says_chosen(&mut primary));
    primary.replicate(1, "never chosen");
    let others = [6, 7].map(|decree| (2, Message::Vote(vote(at(decree, 5, 2), 2, "chosen"))));
    primary.receive_all([question()].into_iter().chain(others).collect());
    assert_eq!(primary.engine.status().passed, Decree(6));
    assert!(!says_chosen(&mut primary));
}

/// In a set of one member, and in a whole set, reads find what was executed.
#[test]
fn reads_of_whole_sets() {
    for count in [1, 3, 5] {
        let mut cluster = Cluster::new(count, |_, _| {});
        cluster.run_until(Duration::from_secs(120), |cluster| cluster.primary().is_some());
        cluster.run(Duration::from_secs(3));
        let primary = cluster.primary().unwrap();
        cluster.replicas.get_mut(&primary).unwrap().replicate(7, "request");
        cluster.run(Duration::from_millis(100));
        let written = cluster.replicas[&primary].engine.status().passed;
        for member in 1..=count {
            cluster.replicas.get_mut(&member).unwrap().queued.push(Event::Read(ReadToken(member)));
        }
        cluster.run(Duration::from_secs(4));
        for (member, replica) in &mut cluster.replicas {
            let found = replica.output.reads.take();
            assert!(
                matches!(found, Some((ReadToken(read), at)) if read == *member && at >= written),
                "{found:?}"
            );
        }
    }
}
