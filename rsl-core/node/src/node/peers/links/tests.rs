//! When a connection is probed and replaced, and when the engine is notified of its end.

use std::net::Ipv4Addr;
use std::num::NonZeroU32;

use super::*;
use crate::types::{Ballot, Decree, DirectoryId, ProtocolVersion};
use crate::wire::{Header, LogRange, Named, StatusResponse, Vote, VoteContent};

fn peer() -> MemberId {
    MemberId::from_number(2)
}

fn header() -> Header {
    Header::new(ProtocolVersion::V6, peer(), Decree(1), 1, Ballot::new(1, peer()))
}

fn at(millis: u64) -> Instant {
    Instant(millis * 1000)
}

fn link(connected: bool, unsent: u32) -> PeerLink {
    PeerLink {
        ip: Ipv4Addr::LOCALHOST.into(),
        learn_port: 1,
        member: peer(),
        connected,
        unsent,
        last_send: None,
    }
}

fn vote(len: usize) -> Message {
    let content = VoteContent { requests: vec![vec![1; len].into()], ..VoteContent::default() };
    Message::Vote(Vote::new(header(), &content).unwrap())
}

fn status() -> Message {
    let (header, log) = (header(), LogRange::default());
    let (query, max_ballot) = (header.position(), header.ballot);
    Message::StatusResponse(StatusResponse { header, query, last_received_ago: 0, log, max_ballot, state: 2 })
}

fn announcement(limit: u32) -> Announcement {
    let mut announcement =
        Announcement::new(1, DirectoryId::from_bytes([1; 16]).unwrap(), Ipv4Addr::LOCALHOST, 1, 1);
    announcement.max_vote_len = NonZeroU32::new(limit);
    announcement
}

/// The link to one peer, which runs this release if `is_ours`, and otherwise the legacy library.
fn links(is_ours: bool) -> Links {
    let mut links = Links::new(Duration::from_millis(700));
    links.links.insert(peer(), Link::default());
    links.answered(Instant(0), &status(), is_ours.then(|| announcement(1 << 20)).as_ref());
    links
}

/// All remedies up to this time, each with its time in milliseconds.
fn run(links: &mut Links, until: u64) -> Vec<(u64, Remedy)> {
    let mut all = Vec::new();
    while let Some(now) = links.deadline().filter(|due| *due <= at(until)) {
        all.extend(
            links.take_due(now, &[link(true, 0)]).into_iter().map(|(_, remedy)| (now.0 / 1000, remedy)),
        );
    }
    all
}

/// [V7-43]
#[test]
fn a_connection_without_answers_is_probed_and_then_replaced() {
    let mut links = links(true);
    links.sent(at(0), Destination::AllPeers, &vote(1));
    links.sent(at(900), Destination::Peer(peer()), &vote(1));
    assert_eq!(run(&mut links, 9000), [(1000, Remedy::Probe), (2000, Remedy::Redial)]);

    links.sent(at(10_000), Destination::AllPeers, &vote(1));
    assert_eq!(run(&mut links, 11_500), [(11_000, Remedy::Probe)]);
    links.answered(Instant(0), &status(), Some(&announcement(1 << 20)));
    links.sent(at(11_500), Destination::Peer(peer()), &Named::Chosen(header(), Decree(1)).into());
    assert_eq!(run(&mut links, 20_000), []);

    for peer in [link(false, 0), link(true, 10)] {
        links.sent(at(20_000), Destination::AllPeers, &vote(1));
        assert_eq!(links.take_due(at(30_000), &[peer]), []);
    }
}

/// [V7-43]
#[test]
fn a_long_message_gets_its_time() {
    let (mut ours, mut legacy) = (links(true), links(false));
    ours.sent(at(0), Destination::AllPeers, &vote(1_000_000));
    for now in (500..=5000).step_by(500) {
        assert_eq!(run(&mut ours, now), []);
        ours.extend_timeout(at(now), peer());
    }
    assert_eq!(run(&mut ours, 9000), [(6000, Remedy::Probe), (7000, Remedy::Redial)]);
    legacy.sent(at(0), Destination::AllPeers, &vote(1_000_000));
    assert_eq!(run(&mut legacy, 8500), [(8001, Remedy::Probe)]);

    let due = [(0, 1), (0, 0), (50, 0), (100, 0)]
        .map(|(now, unsent)| ours.claim_receipt(at(now), &link(true, unsent)));
    assert_eq!(due, [false, true, false, true]);
    assert!(!legacy.claim_receipt(at(0), &link(true, 0)));
}

#[test]
fn a_peer_that_closes_every_connection_gets_ever_fewer_repetitions() {
    let (mut links, mut times) = (links(true), vec![0]);
    for _ in 0..9 {
        links.ended(at(times[times.len() - 1]), peer());
        times.extend(run(&mut links, 60_000).into_iter().map(|(at, _)| at));
    }
    assert_eq!(times[1..], [0, 20, 60, 140, 300, 620, 1260, 2260, 3260]);
    links.answered(Instant(0), &Message::VoteAccepted(header()), None);
    links.ended(at(4000), peer());
    assert_eq!(run(&mut links, 60_000), [(4000, Remedy::SendAgain)]);
}

/// [V7-44]
#[test]
fn a_limit_lasts_until_the_peer_announces_another_or_none() {
    let mut links = links(true);
    assert!(!links.answered(Instant(0), &Message::VoteAccepted(header()), None));
    assert_eq!(Vec::from_iter(links.limits()), [(1 << 20, peer())]);
    let bytes = status().encode_announcing(Some(&announcement(2 << 20))).unwrap();
    assert!(links.answered(Instant(0), &status(), Announcement::find(&status(), &bytes).as_ref()));
    assert_eq!(Vec::from_iter(links.limits()), [(2 << 20, peer())]);
    assert!(links.answered(Instant(0), &status(), None) && links.limits().next().is_none());
}

/// Secondaries send each other only summaries, which nobody answers [V7-43].
#[test]
fn a_connection_that_only_carries_summaries_is_probed_too() {
    let (mut legacy, mut links, mut ours) = (links(false), links(true), announcement(1 << 20));
    ours.voting_status = Some(crate::wire::VotingStatus::InDoubt);
    links.answered(at(0), &status(), Some(&ours));
    assert!(!links.needs_probe(at(9_999), peer()) && links.needs_probe(at(10_000), peer()));
    links.expect_answer(at(10_000), peer());
    assert_eq!(run(&mut links, 20_000), [(11_000, Remedy::Probe), (12_000, Remedy::Redial)]);
    assert!(!legacy.needs_probe(at(60_000), peer()));
    legacy.ended(at(60_000), peer());
    assert!(legacy.needs_probe(at(60_000), peer()));
}

/// [V7-43]
#[test]
fn a_late_answer_of_an_earlier_process_leads_to_a_probe() {
    let mut links = links(true);
    let running = announcement(1 << 20);
    let mut earlier = running;
    earlier.incarnation += 1;
    for (answer, needs_probe) in [(running, false), (earlier, true), (running, false)] {
        links.answered(at(1), &status(), Some(&answer));
        links.note_process(peer(), running.incarnation);
        assert_eq!(links.needs_probe(at(2), peer()), needs_probe);
    }
}
