//! Learning from a log of linked votes that has taken another way than the learner's own [V7-18].

use std::time::Duration;

use super::harness::{
    TestReplica, at, ballot, configuration, header, recovered, settings, status_response, vote,
};
use crate::engine::window::Newest;
use crate::engine::{Effect, Event, FetchOutcome, Recovered, Restart, Role};
use crate::format::Record;
use crate::types::{Decree, Position};
use crate::wire::{Header, Link, LogRange, Message, Vote, VoteContent};

/// A vote of member 2 that is linked to `before`, when decree `chosen` had passed.
pub(super) fn linked(position: Position, before: &Vote, chosen: u64) -> Vote {
    let header = Header { payload: chosen, ..header(position, 2) };
    Vote::with_link(header, &VoteContent::default(), Some(Link::to(before))).unwrap()
}

/// The vote that a new secondary holds.
pub(super) fn five() -> Vote {
    vote(at(5, 3, 2), 9, "held")
}

fn secondary(held: &[&Vote]) -> TestReplica {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    held.iter().for_each(|&vote| replica.receive(2, Message::Vote(vote.clone())));
    replica
}

/// Learns from a log with these votes. Returns the votes that it logs, each once.
fn learn(replica: &mut TestReplica, source: &[&Vote]) -> Vec<Position> {
    replica.log.clear();
    let (fetch, request) = replica.start_learning(LogRange::default());
    let served = source.iter().filter(|vote| vote.decree() >= request.header().decree);
    let records = served.map(|&vote| Record::Vote(vote.clone())).collect();
    replica.give(vec![Event::Fetched { fetch, records }]);
    let mut logged: Vec<Position> = replica.log.iter().map(Record::position).collect();
    logged.dedup();
    logged
}

/// A crash after any learned record must not bring back a lower ballot than one that the replica has
/// acknowledged.
#[test]
fn an_acknowledged_vote_is_not_replaced_on_the_way() {
    let [six, own_six] = [3, 4].map(|number| linked(at(6, number, 2), &five(), 5));
    let [seven, later_seven] = [5, 6].map(|number| linked(at(7, number, 2), &six, 5));
    for (theirs, logged) in [(&seven, &[][..]), (&later_seven, &[later_seven.position()])] {
        // It had passed decree 6 when it took decree 7, and has restarted since.
        let mut replica = secondary(&[&own_six]);
        replica.engine.accept(seven.clone(), None);
        replica.give(vec![]);
        let eight = linked(Position::new(Decree(8), theirs.ballot()), theirs, 5);
        assert_eq!(learn(&mut replica, &[&six, theirs, &eight]), [logged, &[eight.position()]].concat());
    }
}

/// No record says that decree 6 has passed, so a replay would refuse a lower ballot after its
/// re-proposal [V7-21].
#[test]
fn a_lower_ballot_follows_only_the_vote_that_it_names() {
    let [six, own_six] = [3, 4].map(|number| linked(at(6, number, 2), &five(), 5));
    let seven = linked(at(7, 3, 2), &six, 5);
    let eight = linked(at(8, 5, 2), &seven, 5);
    let mut replica = secondary(&[&six]);
    replica.engine.pass(six.clone(), Vec::new(), None);
    replica.receive(2, Message::Vote(own_six));
    assert_eq!(learn(&mut replica, &[&six, &seven, &eight]), [&six, &seven, &eight].map(Vote::position));
}

/// The source has passed the last vote without a link, and has missed its re-proposal.
#[test]
fn the_first_linked_vote_may_name_a_missing_reproposal() {
    let six = linked(at(6, 4, 2), &vote(at(5, 4, 2), 2, "held"), 5);
    assert_eq!(learn(&mut secondary(&[]), &[&five(), &six]), [six.position()]);
}

/// A member that holds the re-proposal promises nothing to one without it, and may not want to lead
/// itself [V7-16].
#[test]
fn the_reproposal_of_a_passed_decree_is_learned() {
    let [six, again] = [3, 4].map(|number| linked(at(6, number, 2), &five(), 5));
    let seven = linked(at(7, 3, 2), &six, 6);
    let mut running = secondary(&[&six, &seven]);
    running.command(crate::engine::Command::AttemptPromotion);
    let disk = recovered(&configuration([1, 2, 3]), seven.position(), seven.ballot());
    let restart = Restart { last_passed: Some(six), ..Recovered { accepted: seven.clone(), ..disk }.into() };
    let restarted = TestReplica::new(settings(1), restart, 1);

    for mut replica in [running, restarted] {
        let Message::StatusResponse(mut answer) = status_response(again.position(), seven.position(), 2, 0)
        else {
            unreachable!()
        };
        answer.header = replica.engine.cx.with_newest(answer.header, &Newest::of(&again));
        replica.receive(2, Message::StatusResponse(answer));
        let Some(Effect::Fetch { fetch, request, .. }) = replica.fetches.pop_front() else {
            panic!("it learns")
        };
        assert_eq!(request.header().decree, Decree(6));
        replica.give(vec![Event::Fetched { fetch, records: vec![Record::Vote(again.clone())] }]);
        assert_eq!(replica.engine.cx.accepted.position(), again.position());
    }
}

/// The others serve only what their disks have, and the votes in flight come to no member twice [PROTO-79].
#[test]
fn a_quick_member_waits_for_the_disks_of_the_others() {
    let six = linked(at(6, 3, 2), &five(), 5);
    let seven = linked(at(7, 3, 2), &six, 5);
    let eight = linked(at(8, 3, 2), &seven, 5);
    let mut replica = secondary(&[&six, &eight]);
    let answer = |newest: &Vote, own: &Vote| status_response(newest.position(), own.position(), 2, 0);
    replica.receive(2, answer(&six, &six));
    assert_eq!((replica.engine.role(), replica.fetches.len()), (Role::Initializing, 0));
    replica.sent_messages();
    replica.wait(Duration::from_millis(30));
    assert!(replica.sent_messages().iter().any(|message| message.contains("StatusQuery")));
    replica.receive(2, answer(&seven, &six));
    let (fetch, ..) = super::learner::fetch(&mut replica).expect("it fetches the missing vote");
    let ended = Event::FetchEnded { fetch, outcome: FetchOutcome::VotesEnded { empty: false } };
    let records = [&six, &seven].map(|vote| Record::Vote(vote.clone())).into();
    replica.give(vec![Event::Fetched { fetch, records }, ended]);
    replica.receive(2, answer(&seven, &seven));
    assert_eq!(
        (replica.engine.role(), replica.engine.status().accepted),
        (Role::Secondary, eight.position())
    );
}

/// The primary has died with the missing vote [PROTO-79].
#[test]
fn the_wait_for_a_missing_vote_ends() {
    let six = linked(at(6, 3, 2), &five(), 5);
    let eight = linked(at(8, 3, 2), &linked(at(7, 3, 2), &six, 5), 5);
    let mut replica = secondary(&[&six, &eight]);
    let stands = (0..100).any(|_| {
        replica.wait(Duration::from_millis(500));
        replica.receive(3, status_response(six.position(), six.position(), 3, 0));
        replica.sent_messages().iter().any(|message| message.contains("Prepare"))
    });
    assert!(stands);
}
