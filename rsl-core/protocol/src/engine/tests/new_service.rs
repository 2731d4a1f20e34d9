//! Fast fail-over, idle sets, leases and forwarded requests.

use std::time::Duration;

use super::harness::*;

use crate::engine::{
    Apply, Command, Concern, CreditFor, Event, Fate, Parameters, ReadToken, RequestToken, Write,
};
use crate::types::Position;
use crate::wire::{Kind, Message};

const SECOND: Duration = Duration::from_secs(1);
const DELAY: Duration = Duration::from_millis(700);

/// Three members with fast fail-over, and the one that leads.
fn fast(lease: Option<Duration>) -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, |_, settings| {
        (settings.election_delay, settings.heartbeat_interval) = (DELAY, SECOND);
        (settings.fast_failover, settings.read_lease) = (true, lease);
    });
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    (cluster, primary)
}

/// How long ago the replica has heard a primary, as it tells a member that asks.
fn heard_ago(replica: &mut TestReplica) -> Duration {
    replica.receive(3, Message::StatusQuery(header(at(0, 0, 3), 3)));
    let Some((_, Message::StatusResponse(status))) = replica.sent.pop() else { panic!("it answers") };
    Duration::from_millis(status.last_received_ago.unsigned_abs())
}

fn others(primary: u64) -> [u64; 2] {
    [primary % 3 + 1, (primary + 1) % 3 + 1]
}

fn notice(cluster: &mut Cluster, member: u64, notice: Event) {
    let replica = cluster.replicas.get_mut(&member).unwrap();
    replica.queued.push(notice);
    replica.give(Vec::new());
}

fn forward(cluster: &mut Cluster, member: u64, token: u64, payload: impl Into<bytes::Bytes>) {
    let write = Write {
        payload: payload.into(),
        token: RequestToken(token),
        until: Some(cluster.replicas[&member].now + 60 * SECOND),
    };
    notice(cluster, member, Event::Writes(vec![write]));
}

/// Each member writes one empty vote, which proves the last request to a restore from its logs [V7-32].
#[test]
fn an_idle_set_writes_one_vote_and_is_ready() {
    let (mut cluster, primary) = fast(None);
    cluster.replicas.get_mut(&primary).unwrap().replicate(1, "last");
    let decree = cluster.replicas[&primary].engine.status().accepted.decree;
    cluster.run(Duration::from_millis(50));
    assert!(cluster.replicas.values().all(|replica| replica.engine.status().executed == decree));
    let records =
        |cluster: &Cluster| cluster.replicas.values().map(|replica| replica.log.len()).sum::<usize>();
    let before = records(&cluster);
    for _ in 0..2 {
        cluster.run(30 * SECOND);
        assert_eq!(records(&cluster), before + 3);
    }
    assert!(cluster.replicas.values().all(|replica| replica.engine.unready(replica.now).is_none()));
}

/// [V7-57]
#[test]
fn only_the_named_successor_stands() {
    let mut cluster = Cluster::new(3, |_, settings| settings.steps_down_in_place = true);
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let first = cluster.primary().unwrap();
    let heir = others(first).into_iter().min().unwrap();
    let ballot = cluster.replicas[&first].engine.promised().id;
    cluster.replicas.get_mut(&first).unwrap().command(Command::RelinquishPrimary);
    cluster.run(SECOND);
    assert_eq!((cluster.primary(), cluster.replicas[&heir].engine.promised().id), (Some(heir), ballot + 1));

    // The others stand if it declines.
    let (next, last) = (others(heir).into_iter().min().unwrap(), others(heir).into_iter().max().unwrap());
    cluster.run(5 * SECOND);
    cluster.replicas.get_mut(&next).unwrap().may_lead = false;
    cluster.replicas.get_mut(&heir).unwrap().command(Command::RelinquishPrimary);
    cluster.run(SECOND);
    assert_eq!(cluster.primary(), Some(last));
}

/// Its application never stands still, but executes one request while the others execute five [V7-57].
#[test]
fn a_slow_primary_hands_over_to_a_willing_member() {
    for willing in 0..3 {
        let mut cluster = Cluster::new(3, |_, settings| {
            (settings.election_delay, settings.fast_failover, settings.watches_execution) =
                (DELAY, true, true);
        });
        cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
        cluster.run(5 * SECOND);
        let slow = cluster.primary().unwrap();
        for (place, member) in others(slow).into_iter().enumerate() {
            cluster.replicas.get_mut(&member).unwrap().may_lead = place == willing;
        }
        for token in 1..=200 {
            let replica = cluster.replicas.get_mut(&slow).unwrap();
            let (status, is_primary) = (replica.engine.status(), replica.engine.is_primary());
            replica.hold_execution = true;
            is_primary.then(|| replica.replicate(token, "work"));
            (token % 5 == 0 && status.executed < status.passed)
                .then(|| replica.execute(status.executed.0 + 1, false));
            cluster.run(Duration::from_millis(50));
        }
        assert_eq!(cluster.primary(), Some(others(slow).get(willing).copied().unwrap_or(slow)));
    }
}

#[test]
fn a_closed_connection_begins_an_election_and_silence_takes_the_delay() {
    for (is_closed, least, most) in [(true, Duration::ZERO, DELAY / 7), (false, DELAY / 2, DELAY * 5 / 4)] {
        let (mut cluster, primary) = fast(None);
        cluster.cut = vec![primary];
        for member in others(primary).into_iter().filter(|_| is_closed) {
            notice(&mut cluster, member, Event::Closed(id(primary)));
        }
        let begun = cluster.replicas[&primary].now;
        cluster.run_until(most, |cluster| cluster.primary_among(&others(primary)).is_some());
        assert!(cluster.replicas[&primary].now.since(begun) >= least);
    }
}

#[test]
fn one_member_alone_causes_no_election() {
    let (mut cluster, primary) = fast(None);
    let (ballot, member) = (cluster.replicas[&primary].engine.promised(), others(primary)[0]);
    notice(&mut cluster, member, Event::Closed(id(primary)));
    cluster.run(5 * SECOND);
    cluster.cut = vec![member];
    cluster.run(30 * SECOND);
    cluster.cut.clear();
    cluster.run(30 * SECOND);
    assert!(cluster.replicas.values().all(|replica| replica.engine.promised() == ballot));
}

/// Otherwise it would second any member that loses its connection.
#[test]
fn a_member_that_catches_up_has_not_lost_the_primary() {
    let disk = recovered(&configuration([1, 2, 3]), at(5, 1, 2), ballot(1, 2));
    let mut replica = TestReplica::new(
        Parameters { heartbeat_interval: SECOND, fast_failover: true, ..settings(1) },
        disk,
        1,
    );

    assert!(heard_ago(&mut replica) > DELAY);
    replica.receive(2, Message::Vote(vote(at(900, 1, 2), 2, "far ahead")));
    replica.wait(SECOND);
    assert_eq!(heard_ago(&mut replica), Duration::ZERO);
    replica.queued.push(Event::Closed(id(2)));
    replica.give(Vec::new());
    assert!(heard_ago(&mut replica) > DELAY);
}

#[test]
fn nobody_else_leads_during_a_lease_unless_it_is_handed_over() {
    let (mut cluster, first) = fast(Some(3 * SECOND));
    let has_lease = |cluster: &Cluster, member: u64| cluster.replicas[&member].engine.lease_until().is_some();
    let second = others(first)[0];
    assert!(has_lease(&cluster, first));
    notice(&mut cluster, first, Event::HandOver(id(second)));
    cluster.run_until(DELAY / 2, |cluster| {
        assert!(!(has_lease(cluster, first) && has_lease(cluster, second)));
        has_lease(cluster, second)
    });

    let until = cluster.replicas[&second].engine.lease_until().unwrap();
    cluster.cut = vec![second];
    cluster.run_until(5 * SECOND, |cluster| cluster.primary_among(&others(second)).is_some());
    // The clocks may differ by so much.
    assert!(cluster.replicas[&second].now.since(until) >= 3 * SECOND / 5);
}

#[test]
fn a_promotion_ends_the_lease() {
    let (mut cluster, first) = fast(Some(3 * SECOND));
    let second = others(first)[0];
    cluster.replicas.get_mut(&second).unwrap().give(vec![Event::Command(Command::AttemptPromotion)]);
    cluster.run_until(DELAY, |cluster| cluster.primary_among(&[second]).is_some());
}

/// Another caller's request has the same bytes. The first primary may have proposed it for this caller, for
/// all that is known here.
#[test]
fn a_forwarded_request_goes_to_the_next_primary_unless_its_bytes_have_passed() {
    let (mut cluster, primary) = fast(None);
    let member = others(primary)[0];
    cluster.replicas.get_mut(&primary).unwrap().replicate(1, "same");
    forward(&mut cluster, member, 2, "same");
    forward(&mut cluster, member, 3, "other");
    cluster.replicas.get_mut(&member).unwrap().sent.clear();
    cluster.run(DELAY / 4);
    cluster.cut = vec![primary];
    cluster.run(5 * SECOND);
    let replica = &cluster.replicas[&member];
    assert!(matches!(&replica.output.returned[..], [(Write { token: RequestToken(2), .. }, Fate::Unknown)]));
    assert_eq!(replica.ended(), [(3, None)]);
}

#[test]
fn callers_with_the_same_bytes_get_one_execution_each() {
    let (mut cluster, primary) = fast(None);
    (1..=3).for_each(|member| forward(&mut cluster, member, member, "same"));
    cluster.run(DELAY / 4);
    let requests = cluster.replicas[&primary].log.iter().filter_map(|record| match record {
        crate::format::Record::Vote(vote) => Some(vote.request_count()),
        _ => None,
    });
    assert_eq!(requests.sum::<u32>(), 3);
    assert!(cluster.replicas.iter().all(|(member, replica)| replica.ended() == [(*member, None)]));
}

/// The primary confirms a long batch before it gives it a place. Meanwhile the same bytes of another caller
/// pass [V7-37].
#[test]
fn long_requests_with_the_same_bytes_get_their_answers() {
    let (mut cluster, primary) = fast(None);
    for member in [primary].into_iter().chain(others(primary)) {
        forward(&mut cluster, member, member, vec![7; 64 << 10]);
    }
    // The next vote takes only the requests of one member.
    notice(&mut cluster, primary, Event::VoteLimit(100 << 10));
    cluster.run(DELAY / 4);
    assert!(cluster.replicas.iter().all(|(member, replica)| replica.ended() == [(*member, None)]));
}

/// Only the primary's connection ends, so the member has no reason to send its batch again [V7-43].
#[test]
fn a_resent_vote_comes_with_the_places_of_its_batches() {
    let (mut cluster, primary) = fast(None);
    let member = others(primary)[0];
    let newest = |cluster: &Cluster| cluster.replicas[&primary].engine.status().accepted.decree;
    let before = newest(&cluster);
    forward(&mut cluster, member, 1, "first");
    cluster.run_until(DELAY / 4, |cluster| newest(cluster) > before);
    cluster.replicas.get_mut(&primary).unwrap().sent.clear();
    notice(&mut cluster, primary, Event::Reset(id(member)));
    forward(&mut cluster, member, 2, "second");
    cluster.run(5 * SECOND);
    assert_eq!(cluster.replicas[&member].ended(), [(1, None), (2, None)]);
}

/// The first batch then stays open until its timeout, and must not keep its place in the window [V7-68].
#[test]
fn a_lost_refusal_does_not_hold_back_later_writes() {
    let mut cluster = Cluster::new(3, |_, settings| {
        (settings.election_delay, settings.heartbeat_interval) = (DELAY, SECOND);
        (settings.fast_failover, settings.credit) = (true, CreditFor::Writes);
        settings.max_vote_len = 4096;
    });
    cluster.run_until(60 * SECOND, |cluster| cluster.primary().is_some());
    cluster.run(5 * SECOND);
    let primary = cluster.primary().unwrap();
    let member = others(primary)[0];
    let has_refused = |cluster: &Cluster| {
        cluster.replicas[&primary].sent.iter().any(|(_, message)| message.kind() == Kind::ForwardRefused)
    };
    forward(&mut cluster, member, 1, vec![7; 8192]);
    cluster.run_until(DELAY / 4, has_refused);
    cluster.replicas.get_mut(&primary).unwrap().sent.clear();
    forward(&mut cluster, member, 2, vec![8; 8192]);
    cluster.run(20 * SECOND);
    forward(&mut cluster, member, 3, "small");
    cluster.run(5 * SECOND);
    assert_eq!(cluster.replicas[&member].ended(), [(3, None)]);
}

/// A turn for reads would put off the next look at the held writes [V7-68].
#[test]
fn reads_take_a_full_turn_while_writes_are_held() {
    let (mut cluster, primary) = fast(None);
    let concern = |cluster: &Cluster| cluster.replicas[&primary].engine.concern(&Event::Read(ReadToken(1)));
    cluster.replicas.get_mut(&primary).unwrap().engine.cx.settings.credit = CreditFor::Writes;
    assert_eq!(concern(&cluster), Concern::Reads);

    // No credit returns, because no other member can store a write.
    for other in others(primary) {
        cluster.replicas.get_mut(&other).unwrap().hold_disk = true;
    }
    let mut token = 0;
    while !cluster.replicas[&primary].engine.awaits_credit() {
        token += 1;
        assert!(token < 100, "no write is held");
        forward(&mut cluster, primary, token, token.to_string());
    }
    assert_eq!(concern(&cluster), Concern::Everything);
}

/// Forwards a request at a secondary, which is then cut off while the others commit that request and an equal
/// one. Returns the cluster, the primary, the secondary, and the `ForwardPlaced` that it has missed.
fn commit_without_the_sender() -> (Cluster, u64, u64, Message) {
    let (mut cluster, primary) = fast(None);
    let member = others(primary)[0];
    let placement = |cluster: &Cluster| {
        let mut sent = cluster.replicas[&primary].sent.iter().map(|(_, message)| message);
        sent.find(|message| message.kind() == Kind::ForwardPlaced).cloned()
    };
    forward(&mut cluster, member, 1, "same");
    cluster.run_until(DELAY / 4, |cluster| placement(cluster).is_some());
    let placement = placement(&cluster).unwrap();
    cluster.cut = vec![member];
    cluster.replicas.get_mut(&primary).unwrap().replicate(2, "same");
    cluster.run_until(DELAY / 4, |cluster| cluster.replicas[&primary].ended() == [(2, None)]);
    (cluster, primary, member, placement)
}

/// Lets the member catch up with one more vote, and expects the answer to its request.
#[track_caller]
fn expect_answer(mut cluster: Cluster, primary: u64, member: u64) {
    cluster.cut.clear();
    cluster.replicas.get_mut(&primary).unwrap().replicate(3, "next");
    cluster.run(5 * SECOND);
    assert_eq!(cluster.primary(), Some(primary));
    assert_eq!(cluster.replicas[&member].ended(), [(1, None)]);
}

/// [V7-39]
#[test]
fn a_request_in_a_fetched_vote_gets_its_answer() {
    let (mut cluster, primary, member, placement) = commit_without_the_sender();
    cluster.replicas.get_mut(&member).unwrap().receive(primary, placement);
    expect_answer(cluster, primary, member);
}

/// [V7-43]
#[test]
fn a_new_connection_brings_the_places_in_committed_votes() {
    let (mut cluster, primary, member, _) = commit_without_the_sender();
    notice(&mut cluster, primary, Event::Reset(id(member)));
    expect_answer(cluster, primary, member);
}

/// [V7-37]
#[test]
fn a_fetch_that_overtakes_the_place_does_not_commit_the_request() {
    let (mut cluster, primary, member, placement) = commit_without_the_sender();
    let source = others(primary)[1];
    cluster.cut.clear();
    cluster.apart = vec![(primary, member)];
    let replica = cluster.replicas.get_mut(&member).unwrap();
    let own = replica.engine.status().accepted;
    let next = Position::new(own.decree.next(), own.ballot);
    replica.receive(source, status_response(next, own, source, 0));
    cluster.run_until(DELAY / 4, |cluster| cluster.replicas[&member].engine.accepted() > own.decree);
    cluster.apart.clear();
    cluster.replicas.get_mut(&member).unwrap().receive(primary, placement);
    expect_answer(cluster, primary, member);
}

/// The primary has confirmed the batch, so the member never sends it again [V7-37].
#[test]
fn a_batch_without_a_place_ends_when_its_vote_is_fetched() {
    let (mut cluster, primary) = fast(None);
    let member = others(primary)[0];
    let confirmation = |cluster: &Cluster| {
        let mut sent = cluster.replicas[&primary].sent.iter().map(|(_, message)| message);
        sent.find(|message| message.kind() == Kind::ForwardRepeated).cloned()
    };
    forward(&mut cluster, member, 1, vec![7; 64 << 10]);
    cluster.run_until(DELAY / 4, |cluster| confirmation(cluster).is_some());
    let message = confirmation(&cluster).unwrap();
    cluster.replicas.get_mut(&member).unwrap().receive(primary, message);
    cluster.cut = vec![member];
    cluster.run(5 * SECOND);
    cluster.cut.clear();
    let has_request =
        |apply: &Apply| matches!(apply, Apply::Execute { vote, .. } if vote.request_count() > 0);
    cluster.run_until(40 * SECOND, |cluster| cluster.replicas[&member].applied.iter().any(has_request));
    let returned = &cluster.replicas[&member].output.returned;
    assert!(matches!(&returned[..], [(Write { token: RequestToken(1), .. }, Fate::Unknown)]));
}
