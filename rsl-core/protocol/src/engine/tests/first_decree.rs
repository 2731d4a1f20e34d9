//! A member that is still at decree 0, while the served logs of the others begin at decree 1 [HARD-397].

use super::harness::{
    TestReplica, at, ballot, configuration, header, recovered, settings, status_response, vote,
};
use crate::engine::{Effect, Event, FetchKind, FetchOutcome, Parameters};
use crate::format::Record;
use crate::types::{Decree, Position};
use crate::wire::{Link, Message, Vote, VoteContent};

/// A replica that holds `held` learns `stream` from a member whose log begins at decree 1. Returns the votes
/// that it logs, and whether each is empty.
fn logged_votes(held: Position, stream: Vec<Vote>) -> Vec<(Position, bool)> {
    let mut replica = TestReplica::new(settings(1), recovered(&configuration(1..=3), held, held.ballot), 1);
    replica.receive(2, status_response(stream.last().unwrap().position(), held, 2, 1));
    let Some(Effect::Fetch { fetch, request, kind: FetchKind::Votes, .. }) = replica.fetches.pop_front()
    else {
        panic!("it asks for votes")
    };
    assert_eq!(request.header().decree, Decree(1));
    let records = stream.into_iter().map(Record::Vote).collect();
    replica.give(vec![
        Event::Fetched { fetch, records },
        Event::FetchEnded { fetch, outcome: FetchOutcome::VotesEnded { empty: false } },
    ]);
    let votes = replica.log.iter().filter_map(|record| match record {
        Record::Vote(vote) => Some((vote.position(), vote.is_empty())),
        _ => None,
    });
    votes.collect()
}

/// The same for a stream of votes with one request each.
fn logged(held: Position, stream: &[Position]) -> Vec<(Position, bool)> {
    logged_votes(held, stream.iter().map(|position| vote(*position, 2, "x")).collect())
}

/// No checkpoint can replace the missing log, but the value of decree 0 is known: it is empty [HARD-397].
#[test]
fn decree_one_is_learned_without_the_log_of_decree_zero() {
    let (zero, one, two) = (at(0, 2, 2), at(1, 2, 2), at(2, 2, 2));
    assert_eq!(logged(zero, &[one, two]), [(one, false), (two, false)], "the same ballot");
    assert_eq!(logged(at(0, 1, 3), &[one]), [(zero, true), (one, false)], "a higher ballot");
    assert_eq!(logged(Position::default(), &[one]), [(zero, true), (one, false)], "an empty directory");
    assert_eq!(logged(at(0, 1, 3), &[at(1, 1, 2), one]), [(zero, true), (one, false)], "a lower one first");
}

/// Decree 1 may activate version 7. The linked votes after it are learned too [HARD-397] [V7-18].
#[test]
fn an_activation_at_decree_one_is_learned_without_decree_zero() {
    let (zero, one, two) = (at(0, 2, 2), at(1, 2, 2), at(2, 2, 2));
    let with_link = |position: Position, link| {
        let mut header = header(position, 2);
        header.payload = position.decree.previous().0;
        Vote::with_link(header, &VoteContent::default(), Some(link)).unwrap()
    };
    let activation = with_link(one, Link::Activation);
    let linked = with_link(two, Link::to(&activation));
    for held in [Position::default(), at(0, 1, 3)] {
        let votes = logged_votes(held, vec![activation.clone(), linked.clone()]);
        assert_eq!(votes, [zero, one, two].map(|position| (position, true)), "from {held:?}");
    }
}

/// A legacy member needs the log of decree 0, so decree 1 remains in the file of decree 0 [HARD-397].
#[test]
fn no_log_file_begins_at_decree_one() {
    let settings = Parameters { max_log_len: 1, ..settings(1) };
    let mut replica = TestReplica::secondary_with(settings, at(0, 2, 2), ballot(2, 2));
    for decree in 1..=2 {
        replica.receive(2, Message::Vote(vote(at(decree, 2, 2), 2, "x")));
    }
    assert_eq!(replica.new_logs, [Decree(2)]);
}
