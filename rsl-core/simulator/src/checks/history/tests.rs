//! Which votes the history counts as chosen, and which a replica may forget.

use super::*;
use crate::plan::{member, member_set};
use rsl_core_protocol::types::ProtocolVersion;
use rsl_core_protocol::wire::{Header, VoteContent};

/// A vote that only its proposer held is lost with the proposer's disk. One later acknowledgement does not
/// make a majority.
#[test]
fn a_vote_that_was_lost_with_its_owner_is_not_chosen_later() {
    let (owner, other) = (member(0), member(1));
    for lost in [false, true] {
        let mut history = History::default();
        history.first_configuration(1, member_set(0..3));
        let ballot = Ballot::new(1, owner);
        let header = Header::new(ProtocolVersion::V6, owner, Decree(2), 1, ballot);
        let vote = Vote::new(header, &VoteContent::default()).unwrap();
        let (key, value) = (Key::of(&vote), value_of(&vote));
        history.proposed(&vote).unwrap();
        history.acked(owner, key, value).unwrap();
        history.ended(owner);
        if lost {
            history.lost_disk(owner);
        }
        history.acked(other, key, value).unwrap();
        assert_eq!(history.is_chosen(&key), !lost);
    }
}

/// Decree 3 is in flight when a later primary ends the configuration at decree 2. Only then may a replica
/// forget decree 3, and a majority for it is a violation.
#[test]
fn only_a_vote_past_the_chosen_end_of_its_configuration_is_void() {
    let (old, new) = (Ballot::new(1, member(0)), Ballot::new(2, member(1)));
    let mut history = History::default();
    history.first_configuration(1, member_set(0..3));
    let mut propose = |decree, ballot: Ballot, reconfiguration, before: Option<&Vote>| {
        let header = Header::new(ProtocolVersion::V6, ballot.member, Decree(decree), 1, ballot);
        let content = VoteContent { reconfiguration, ..VoteContent::default() };
        let vote = Vote::with_link(header, &content, before.map(Link::to)).unwrap();
        history.proposed(&vote).unwrap();
        vote
    };
    let first = propose(1, old, None, None);
    let second = propose(2, old, None, Some(&first));
    let third = propose(3, old, None, Some(&second));
    let end = propose(2, new, Some(member_set(1..4)), Some(&first));
    for voter in [1, 2] {
        assert!(!history.is_void(Decree(3), old));
        history.acked(member(voter), Key::of(&end), value_of(&end)).unwrap();
    }
    assert!(history.is_void(Decree(3), old));
    assert!(!history.is_void(Decree(2), old) && !history.is_void(Decree(2), new));
    history.acked(member(0), Key::of(&third), value_of(&third)).unwrap();
    assert!(history.acked(member(2), Key::of(&third), value_of(&third)).is_err());
}

/// A new primary holds the last votes of its predecessor, which puts them at a majority. They are still
/// chosen only together with a vote of the new primary [V7-14].
#[test]
fn votes_of_an_earlier_ballot_are_chosen_only_with_a_later_one() {
    let (old, new) = (Ballot::new(1, member(0)), Ballot::new(3, member(1)));
    let mut history = History::default();
    history.first_configuration(1, member_set(0..3));
    let mut propose = |decree, ballot: Ballot, before: Option<&Vote>| {
        let header = Header::new(ProtocolVersion::V6, ballot.member, Decree(decree), 1, ballot);
        let vote = Vote::with_link(header, &VoteContent::default(), before.map(Link::to)).unwrap();
        history.proposed(&vote).unwrap();
        vote
    };
    let first = propose(1, old, None);
    let second = propose(2, old, Some(&first));
    let (third, again) = (propose(3, old, Some(&second)), propose(3, new, Some(&second)));
    for (voter, vote, chosen) in [(2, &first, 0), (0, &third, 1), (1, &again, 1), (2, &again, 3)] {
        history.acked(member(voter), Key::of(vote), value_of(vote)).unwrap();
        assert_eq!(history.last_chosen(), Decree(chosen));
    }
    assert!(history.chosen.contains_key(&Decree(2)));
}
