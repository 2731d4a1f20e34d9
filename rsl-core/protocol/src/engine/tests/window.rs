//! Several votes in flight [V7-11..18].

use std::time::Duration;

use bytes::Bytes;

use super::harness::{Cluster, TestReplica, at, ballot, header, status_response, vote};
use crate::engine::window::{Newest, Place};
use crate::engine::{AbortReason, Apply, Event, ReadToken, Role, Window};
use crate::format::Record;
use crate::types::{Decree, Position};
use crate::wire::{Header, Join, Link, LogRange, Message, Prepare, Vote, VoteContent};

const LONG: Duration = Duration::from_secs(120);

fn accepted(decree: u64) -> Message {
    Message::VoteAccepted(header(at(decree, 4, 1), 2))
}

/// A vote of member 2 that is linked to `before`, when decree `chosen` had passed.
fn linked(position: Position, before: &Vote, chosen: u64) -> Vote {
    let mut header = header(position, 2);
    header.payload = chosen;
    Vote::with_link(header, &VoteContent::default(), Some(Link::to(before))).unwrap()
}

/// The first vote of the new kind is chosen alone. After it, votes do not wait for each other, and one answer
/// counts for all before it [V7-4] [V7-6] [V7-13] [V7-14].
#[test]
fn votes_do_not_wait_for_each_other() {
    let mut replica = TestReplica::primary(|_| {});
    replica.queued.push(Event::MayPipeline(true));
    for token in 1..=3 {
        replica.replicate(token, "request");
    }
    assert_eq!(replica.sent_messages(), ["all: Vote 6@4.1"]);
    replica.receive(2, accepted(6));
    replica.replicate(4, "request");
    replica.replicate(5, "request");
    assert_eq!(replica.sent_messages(), ["all: Vote 7@4.1", "all: Vote 8@4.1", "all: Vote 9@4.1"]);
    assert_eq!(replica.ended(), [(1, None)]);
    replica.receive(2, accepted(8));
    assert_eq!(replica.ended(), [1, 2, 3, 4].map(|token| (token, None)));
    // An answer that comes late changes nothing.
    replica.receive(2, accepted(7));
    assert_eq!(replica.engine.status().passed, Decree(8));
    // Without the setting, the set continues in the same way.
    replica.queued.push(Event::MayPipeline(false));
    replica.replicate(6, "request");
    assert_eq!(replica.sent_messages(), ["all: Vote 10@4.1"]);
}

/// A member that has promised a higher ballot accepts none of the votes in flight, so it never reaches the
/// newest [PROTO-92].
#[test]
fn a_refusal_of_any_vote_in_flight_counts() {
    let mut replica = TestReplica::primary(|_| {});
    replica.queued.push(Event::MayPipeline(true));
    replica.replicate(1, "request");
    replica.receive(2, accepted(6));
    replica.replicate(2, "request");
    replica.replicate(3, "request");
    for (refused, role) in
        [(at(6, 5, 3), Role::Primary), (at(7, 4, 1), Role::Primary), (at(7, 5, 3), Role::Secondary)]
    {
        replica.receive(2, Message::NotAccepted(header(refused, 2)));
        assert_eq!(replica.engine.status().role, role, "{refused:?}");
    }
    assert_eq!(replica.engine.status().promised, ballot(5, 3));
}

/// No more votes than the limit, and none after one that ends the leadership [V7-11] [V7-19].
#[test]
fn the_window_is_limited() {
    let mut replica = TestReplica::primary(|_| {});
    replica.queued.push(Event::MayPipeline(true));
    replica.engine.cx.settings.window = Window { votes: 2, bytes: 1 << 20 };
    replica.replicate(1, "request");
    replica.receive(2, accepted(6));
    replica.sent.clear();
    for token in 2..=4 {
        replica.replicate(token, "request");
    }
    assert_eq!(replica.sent_messages(), ["all: Vote 7@4.1", "all: Vote 8@4.1"]);
    replica.command(crate::engine::Command::RelinquishPrimary);
    replica.receive(2, accepted(8));
    assert_eq!(replica.sent_messages(), ["all: Vote 9@4.1"]);
    replica.receive(2, accepted(9));
    assert_eq!(replica.sent_messages(), ["all: Successor", "all: Vote 10@4.1"]);
    replica.replicate(5, "late");
    assert_eq!(replica.sent_messages(), [""; 0], "nothing follows a vote that gives up leadership");
    replica.receive(2, accepted(10));
    assert_eq!(replica.ended().last(), Some(&(5, Some(AbortReason::ShuttingDown))));
}

/// A secondary accepts a vote after the one that it is linked to, and passes what the vote
/// names [V7-12] [V7-15].
#[test]
fn a_secondary_takes_linked_votes_in_order() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let first = vote(at(5, 3, 2), 9, "held");
    let six = linked(at(6, 3, 2), &first, 5);
    let seven = linked(at(7, 3, 2), &six, 5);
    let other = linked(at(6, 4, 2), &first, 5);
    let passed = |replica: &TestReplica| replica.engine.status().passed.0;
    assert_eq!(replica.place_of(&seven), Place::Later, "a vote is missing");
    replica.receive_all(vec![(2, Message::Vote(six.clone())), (2, Message::Vote(seven.clone()))]);
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 7@3.2"], "one answer for both");
    assert_eq!(passed(&replica), 5);
    assert_eq!(replica.place_of(&six), Place::Known);
    // Another primary proposes something else instead of both.
    assert_eq!(replica.place_of(&other), Place::Next);
    replica.receive(2, Message::Vote(other.clone()));
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 6@4.2"]);
    assert_eq!(replica.place_of(&seven), Place::Old, "its ballot is below the promise");
    let after = linked(at(7, 4, 2), &other, 6);
    replica.receive(2, Message::Vote(after));
    assert_eq!(passed(&replica), 6);
    assert_eq!(replica.place_of(&linked(at(9, 4, 2), &other, 6)), Place::Later);
    let passed_before = linked(at(5, 5, 2), &first, 4);
    assert_eq!(replica.place_of(&passed_before), Place::Old, "what has passed remains");
}

/// Among linked votes, the later ballot counts; otherwise the later decree [V7-5] [V7-16].
#[test]
fn the_newer_log_leads() {
    let newest = |decree, number, is_linked| Newest { position: at(decree, number, 1), is_linked };
    for (own, other, is_behind) in [
        (newest(9, 3, true), newest(7, 4, true), true),
        (newest(7, 4, true), newest(9, 3, true), false),
        (newest(7, 4, true), newest(8, 4, true), true),
        (newest(5, 9, false), newest(6, 1, true), true),
        (newest(6, 1, true), newest(5, 9, false), false),
        (newest(5, 1, false), newest(5, 2, false), false),
    ] {
        assert_eq!(own.is_behind(&other), is_behind, "{own:?} {other:?}");
    }
}

/// Of what has passed here, only the last decree is worth learning under a later primary's ballot.
#[test]
fn an_earlier_vote_that_was_proposed_again_is_not_ahead() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let first = vote(at(5, 3, 2), 9, "held");
    let six = linked(at(6, 3, 2), &first, 5);
    replica
        .receive_all(vec![(2, Message::Vote(six.clone())), (2, Message::Vote(linked(at(7, 3, 2), &six, 6)))]);
    let newest = |decree| Newest { position: at(decree, 4, 2), is_linked: true };
    assert_eq!([5, 6, 7].map(|decree| replica.is_ahead(&newest(decree))), [false, true, true]);
}

/// A candidate names the ballot of its newest vote. If that is older than this member's, more votes do not
/// help it [V7-16].
#[test]
fn an_older_log_gets_no_promise() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let first = vote(at(5, 3, 2), 9, "held");
    let six = linked(at(6, 4, 2), &first, 5);
    let content = VoteContent { requests: vec![Bytes::from_static(b"request")], ..VoteContent::default() };
    let seven = Vote::with_link(header(at(7, 4, 2), 2), &content, Some(Link::to(&six))).unwrap();
    replica.receive_all(vec![(2, Message::Vote(six)), (2, Message::Vote(seven.clone()))]);
    replica.sent.clear();
    // Its newest vote is one of member 3, which is the third of three.
    let asks = |decree, newest: u64, number| {
        let header = Header { payload: newest << 32 | 3, ..header(at(decree, number, 3), 3) };
        Message::Prepare(Prepare { header, cookie: Bytes::new() })
    };
    replica.receive(3, asks(9, 3, 6));
    assert_eq!(replica.sent_messages(), ["3: NotAccepted 7@4.2"]);
    replica.receive(3, asks(7, 4, 7));
    let [(_, Message::PrepareAccepted(promise))] = &replica.sent[..] else { panic!("{:?}", replica.sent) };
    assert_eq!(promise.vote.position(), seven.position());
    assert!(promise.vote.is_empty(), "a vote of maximal size and its link exceed the message limit");
}

fn elected(count: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::new(count, |_, _| {});
    cluster.replicas.values_mut().for_each(|replica| replica.queued.push(Event::MayPipeline(true)));
    cluster.run_until(LONG, |cluster| cluster.primary().is_some());
    cluster.run(Duration::from_secs(5));
    let primary = cluster.primary().unwrap();
    assert!(cluster.replicas.values().all(|replica| replica.engine.is_pipelining()));
    (cluster, primary)
}

/// A primary is cut off with votes in flight that one other member has. The others elect a new one; what the
/// clients were answered is there, and all end with the same history [V7-17] [V7-18].
#[test]
fn votes_in_flight_outlive_their_primary_or_are_replaced() {
    for count in [3, 5] {
        let (mut cluster, first) = elected(count);
        for token in 1..=10 {
            cluster.replicas.get_mut(&first).unwrap().replicate(token, "request");
        }
        cluster.run(Duration::from_millis(10));
        cluster.cut.push(first);
        for token in 11..=20 {
            cluster.replicas.get_mut(&first).unwrap().replicate(token, "lost");
        }
        cluster.run_until(LONG, |cluster| cluster.primary().is_some_and(|primary| primary != first));
        let second = cluster.primary().unwrap();
        for token in 21..=40 {
            cluster.replicas.get_mut(&second).unwrap().replicate(token, "kept");
        }
        cluster.run(Duration::from_secs(1));
        let kept: Vec<_> = (21..=40).map(|token| (token, None)).collect();
        assert_eq!(cluster.replicas[&second].ended(), kept);
        cluster.cut.clear();
        cluster.run(Duration::from_secs(20));
        assert!(cluster.replicas[&first].ended().ends_with(&[(20, Some(AbortReason::NotPrimary))]));
        cluster.check_agreement();
        let passed = |member: &u64| cluster.replicas[member].engine.status().passed;
        assert!(cluster.replicas.keys().all(|member| passed(member) >= passed(&second).previous()));
    }
}

/// A read at a secondary returns although the newest vote is not known to have passed there: the next one
/// tells.
#[test]
fn reads_see_what_was_answered() {
    let (mut cluster, primary) = elected(3);
    let other = (1..=3).find(|member| *member != primary).unwrap();
    for token in 1..=5 {
        cluster.replicas.get_mut(&primary).unwrap().replicate(token, "request");
    }
    cluster.run(Duration::from_millis(100));
    let passed = cluster.replicas[&primary].engine.status().passed;
    let reader = cluster.replicas.get_mut(&other).unwrap();
    reader.queued.push(Event::Read(ReadToken(1)));
    reader.give(vec![]);
    cluster.run(Duration::from_secs(5));
    let (read, decree) = cluster.replicas.get_mut(&other).unwrap().output.reads.take().unwrap();
    assert!(read == ReadToken(1) && decree >= passed, "{decree} {passed}");
}

/// Another configuration begins by the old rules, and then has several votes in flight again [V7-9].
#[test]
fn another_configuration_begins_anew() {
    let (mut cluster, primary) = elected(3);
    let left: Vec<u64> = (1..=3).filter(|member| *member != primary % 3 + 1).collect();
    for token in 1..=5 {
        cluster.replicas.get_mut(&primary).unwrap().replicate(token, "request");
    }
    cluster.change(primary, 9, left.clone());
    let is_new = |cluster: &Cluster| {
        left.iter().all(|member| {
            let engine = &cluster.replicas[member].engine;
            engine.status().configuration == 2 && engine.is_pipelining()
        })
    };
    cluster.run_until(LONG, is_new);
    cluster.check_agreement();
}

/// A checkpoint contains the vote after its state, not the newest one [V7-20].
#[test]
fn a_checkpoint_has_the_next_vote() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let mut last = vote(at(5, 3, 2), 9, "held");
    for decree in 6..=8 {
        last = linked(at(decree, 3, 2), &last, 5);
        replica.receive(2, Message::Vote(last.clone()));
    }
    replica.queued.push(Event::CopyCheckpoint(Decree(5)));
    replica.give(vec![]);
    let saved = replica.applied.iter().find_map(|apply| match apply {
        Apply::Save(request) => Some((request.at, request.next_vote.as_ref().map(Vote::decree))),
        _ => None,
    });
    assert_eq!(saved, Some((Decree(5), Some(Decree(6)))));
}

/// A source whose log continues with votes older than this replica's newest one cannot fill its
/// memory [V7-18].
#[test]
fn old_votes_of_a_source_are_limited() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    replica.engine.cx.settings.window = Window { votes: 2, bytes: 1_000_000 };
    replica.engine.cx.settings.max_vote_len = 1_000_000;
    let first = vote(at(5, 3, 2), 9, "held");
    let own = linked(at(6, 5, 2), &first, 5);
    replica.receive(2, Message::Vote(own));
    let (fetch, _) = replica.start_learning(LogRange::default());
    let content = VoteContent { requests: vec![vec![7; 800_000].into()], ..VoteContent::default() };
    let mut before = first;
    for decree in 6..11 {
        let header = Header { payload: 5, ..header(at(decree, 4, 2), 2) };
        before = Vote::with_link(header, &content, Some(Link::to(&before))).unwrap();
        let record = Record::Vote(before.clone());
        replica.give(vec![Event::Fetched { fetch, records: vec![record] }]);
        // The limit is a window and two votes: 3 MB.
        assert_eq!(replica.engine.learner.is_fetching(), decree < 9, "{decree}");
    }
}

/// A member that has passed decree 6 takes decree 7 of the next primary, even if it has missed the
/// re-proposal of 6. It may be the only source of a learner. Up to its checkpoint, the same log could hold a
/// vote that was never chosen [V7-12] [V7-18].
#[test]
fn a_source_may_lack_the_reproposal_that_its_votes_are_linked_to() {
    let first = vote(at(5, 3, 2), 9, "held");
    let [old_six, other_six, six] = [3, 4, 5].map(|number| linked(at(6, number, 2), &first, 5));
    let seven = linked(at(7, 5, 2), &six, 6);
    let eight = linked(at(8, 5, 2), &seven, 6);
    for (held, checkpoint, reached) in [
        (&[&six][..], 6, &eight),
        (&[&six, &seven], 6, &eight),
        (&[&other_six], 5, &eight),
        (&[], 5, &eight),
        (&[&other_six], 6, &other_six),
        (&[], 6, &old_six),
    ] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        for &vote in held {
            replica.receive(2, Message::Vote(vote.clone()));
        }
        let log = LogRange { checkpointed_decree: Decree(checkpoint), ..LogRange::default() };
        let (fetch, _) = replica.start_learning(log);
        let records = [&old_six, &seven, &eight].map(|vote| Record::Vote(vote.clone())).to_vec();
        replica.give(vec![Event::Fetched { fetch, records }]);
        assert_eq!(replica.engine.cx.accepted.position(), reached.position(), "from {held:?}");
        assert_eq!(
            replica.log.contains(&Record::Vote(old_six.clone())),
            held.is_empty(),
            "its own vote is newer"
        );
    }
}

/// A copy of the vote that has passed last replaces nothing, however late it comes [V7-12].
#[test]
fn a_late_vote_keeps_those_after_it() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let six = linked(at(6, 3, 2), &vote(at(5, 3, 2), 9, "held"), 5);
    let seven = linked(at(7, 3, 2), &six, 6);
    replica.receive_all(vec![(2, Message::Vote(six.clone())), (2, Message::Vote(seven.clone()))]);
    replica.receive(2, Message::Vote(six));
    assert_eq!((replica.engine.cx.accepted.position(), replica.log.len()), (seven.position(), 2));
}

/// The limit of the cache is for votes that have to wait [PROTO-50].
#[test]
fn a_secondary_keeps_all_votes_of_a_turn() {
    let settings = crate::engine::Parameters { max_cache_len: 100, ..super::harness::settings(1) };
    let mut replica = TestReplica::secondary_with(settings, at(5, 3, 2), ballot(3, 2));
    let first = linked(at(6, 3, 2), &vote(at(5, 3, 2), 9, "held"), 5);
    let votes =
        std::iter::successors(Some(first), |last| Some(linked(at(last.decree().0 + 1, 3, 2), last, 5)));
    replica.receive_all(votes.take(10).map(|vote| (2, Message::Vote(vote))).collect());
    assert_eq!(replica.sent_messages(), ["2: VoteAccepted 15@3.2"]);
}

/// The log of a later primary is newer although it is shorter. That primary may need this replica for its
/// majority, so the replica cannot wait until the other log has grown [V7-16] [V7-18].
#[test]
fn a_longer_log_learns_from_a_newer_one() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    for decree in 6..=9 {
        let next = linked(at(decree, 2, 2), &replica.engine.cx.accepted, 5);
        replica.receive(2, Message::Vote(next));
    }
    let newer = linked(at(7, 3, 2), &vote(at(6, 3, 2), 2, "other"), 5);
    replica.receive(2, Message::Vote(newer.clone()));
    let mut answer = status_response(newer.position(), at(9, 2, 2), 2, 0);
    if let Message::StatusResponse(response) = &mut answer {
        response.header = replica.engine.cx.with_newest(response.header, &Newest::of(&newer));
    }
    replica.receive(2, answer);
    assert!(replica.engine.learner.is_fetching_votes());
}

/// The loss of one record must not bring replaced votes back [V7-21].
#[test]
fn a_vote_that_replaces_others_is_written_twice() {
    let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
    let first = vote(at(5, 3, 2), 9, "held");
    let six = linked(at(6, 3, 2), &first, 5);
    let seven = linked(at(7, 3, 2), &six, 5);
    let goes_back = linked(at(6, 4, 2), &first, 5);
    let same_value = linked(at(6, 5, 2), &first, 5);
    let content = VoteContent { requests: vec![Bytes::from("other")], ..VoteContent::default() };
    let other_value = Vote::with_link(header(at(6, 6, 2), 2), &content, six.link()).unwrap();
    for (vote, copies) in [(six, 1), (seven, 1), (goes_back, 2), (same_value, 1), (other_value, 2)] {
        replica.log.clear();
        replica.receive(2, Message::Vote(vote.clone()));
        assert_eq!(replica.log, vec![Record::Vote(vote); copies]);
    }
}

/// Votes in flight may be those of a deposed primary, so they do not disprove the end of a
/// configuration [HARD-391].
#[test]
fn only_passed_votes_contradict_an_invitation() {
    for (decided, follows) in [(4, false), (6, true)] {
        let mut replica = TestReplica::secondary(at(5, 3, 2), ballot(3, 2));
        let six = linked(at(6, 3, 2), &vote(at(5, 3, 2), 9, "held"), 5);
        let seven = linked(at(7, 3, 2), &six, 5);
        replica.receive_all(vec![(2, Message::Vote(six)), (2, Message::Vote(seven))]);
        let header = Header { configuration: 2, ..header(at(decided, 0, 3), 3) };
        replica.receive(3, Message::Join(Join { header, learn_port: 7, log: LogRange::default() }));
        assert_eq!((replica.fetches.len(), replica.reports.is_empty()), (usize::from(follows), follows));
    }
}
