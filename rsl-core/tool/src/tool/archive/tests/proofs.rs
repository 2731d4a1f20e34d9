//! What the records of one log prove, and what contradicts an archive.

use std::sync::Arc;

use rsl_core_protocol::format::Record;
use rsl_core_protocol::wire::Link;

use super::super::proof::Prover;
use super::super::witnesses::Witnesses;
use super::*;

/// A vote after `previous` that names `chosen` as chosen.
fn linked(previous: &Vote, ballot: u32, chosen: u64, request: &str) -> Vote {
    let header = Header { payload: chosen, ..header(previous.decree().0 + 1, ballot) };
    Vote::with_link(header, &content(request.as_bytes()), Some(Link::to(previous))).unwrap()
}

fn change(decree: u64, ballot: u32) -> Vote {
    let content = VoteContent { reconfiguration: Some(Arc::new(members())), ..VoteContent::default() };
    Vote::new(header(decree, ballot), &content).unwrap()
}

/// The requests that a stream from decree 5 on proves. A change is `+`, and a break is `!`.
fn proved_with(loose_links_after: Option<u64>, records: impl IntoIterator<Item = Record>) -> String {
    let mut prover = Prover::new(Decree(5), loose_links_after.map(Decree));
    let mut text = String::new();
    for record in records {
        let Ok(votes) = prover.take(record) else { return text + "!" };
        for vote in votes {
            text += &vote.requests().next().map_or("+".into(), |request| request.escape_ascii().to_string());
        }
    }
    text
}

fn proved<const N: usize>(votes: [&Vote; N]) -> String {
    proved_with(None, votes.map(|vote| Record::Vote(vote.clone())))
}

/// [STOR-60]
#[test]
fn only_the_next_vote_of_the_same_ballot_proves_an_unlinked_one() {
    let first = vote(5, 1, "a");
    assert_eq!(proved([&first]), "");
    assert_eq!(proved([&first, &vote(6, 1, "b"), &vote(7, 1, "c")]), "ab");
    assert_eq!(proved([&first, &vote(5, 2, "x"), &vote(6, 2, "y")]), "x");
    assert_eq!(proved([&first, &vote(6, 2, "y")]), "!", "the member has copied a checkpoint of decree 5");
    assert_eq!(proved([&first, &vote(7, 1, "c")]), "!");
    assert_eq!(proved([&vote(6, 1, "b"), &vote(7, 1, "c")]), "!", "the stream begins too late");
}

#[test]
fn only_a_decision_proves_a_change() {
    let next = |decree| Vote::new(Header { configuration: 2, ..header(decree, 3) }, &content(b"n")).unwrap();
    let stream = |first: Vote, decision: Header| {
        proved_with(
            None,
            [Record::Vote(first), Record::Decision(decision), Record::Vote(next(6)), Record::Vote(next(7))],
        )
    };
    assert_eq!(stream(change(5, 2), header(5, 2)), "+n");
    assert_eq!(stream(change(5, 2), header(5, 1)), "+n");
    assert_eq!(stream(change(5, 1), header(5, 2)), "!", "another change may have been chosen");
    assert_eq!(stream(vote(5, 2, "a"), header(5, 2)), "!");
    assert_eq!(proved([&change(5, 3), &next(6)]), "!");
}

/// [V7-21]
#[test]
fn a_linked_vote_proves_only_what_it_names_as_chosen() {
    let a = linked(&vote(4, 1, ""), 1, 4, "a");
    let b = linked(&a, 1, 4, "b");
    let c = linked(&b, 1, 4, "c");
    assert_eq!(proved([&a, &b, &c]), "");
    assert_eq!(proved([&a, &b, &c, &linked(&c, 1, 6, "d")]), "ab");

    // The next primary has only `a`, and proposes it again.
    let again = a.repropose(Header { payload: 4, ..header(5, 2) }, Default::default()).unwrap();
    let x = linked(&again, 2, 5, "x");
    assert_eq!(proved([&a, &b, &c, &again, &x, &linked(&x, 2, 6, "y")]), "ax");
    // It has not even `a`, and so goes back before the stream.
    let earlier = linked(&vote(3, 1, ""), 2, 3, "e");
    let x = linked(&earlier, 2, 4, "x");
    assert_eq!(proved([&a, &b, &earlier, &x, &linked(&x, 2, 5, "y")]), "x");
    assert_eq!(proved([&a, &vote(6, 1, "b")]), "!", "only a Decision ends the links");
}

/// [V7-18]
#[test]
fn a_link_to_another_vote_counts_only_after_the_checkpoint_of_the_source() {
    let own = linked(&vote(4, 1, ""), 1, 4, "a");
    let next = linked(&linked(&vote(4, 1, ""), 2, 4, "a"), 2, 5, "b");
    let stream =
        |checkpoint| proved_with(checkpoint, [Record::Vote(own.clone()), Record::Vote(next.clone())]);
    assert_eq!([stream(None), stream(Some(5)), stream(Some(4))], ["!", "!", "a"]);
}

#[test]
fn other_requests_contradict_the_archive_and_another_ballot_does_not() {
    let mut witnesses = Witnesses::after(Decree(4));
    [vote(5, 1, "a"), vote(6, 1, ""), change(7, 1)].iter().for_each(|vote| witnesses.add(vote));
    for same in [vote(5, 9, "a"), vote(6, 9, ""), change(7, 9), vote(4, 1, "unknown")] {
        assert!(!witnesses.contradict(&same), "{same:?}");
    }
    for other in [vote(5, 1, "b"), vote(5, 1, ""), vote(6, 1, "a"), change(6, 1), vote(7, 1, "")] {
        assert!(witnesses.contradict(&other), "{other:?}");
    }
    assert_eq!(witnesses.starts(Decree(9), Decree(6)), [5, 6, 7, 9, 10].map(Decree));

    (8..1000).for_each(|decree| witnesses.add(&vote(decree, 1, "a")));
    assert_eq!(witnesses.starts(Decree(999), Decree(0))[0], Decree(968), "the oldest ones are forgotten");
    assert!(!witnesses.contradict(&vote(967, 1, "a")));
}
