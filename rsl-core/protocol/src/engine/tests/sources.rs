//! Sources that go silent or answer late, and sources whose old logs are of no use.

use std::time::Duration;

use super::harness::{TestReplica, at, ballot, configuration, header, prepare, recovered, settings, vote};
use super::learner::{answer, fetch, fetch_after_wait};
use crate::engine::{CheckpointInfo, Command, Event, FetchId, FetchOutcome, Parameters, Report, Role};
use crate::format::Record;
use crate::types::{Ballot, Decree, Position};
use crate::wire::{Header, Join, LogRange, Message, StatusResponse};

/// It has accepted decree 5.
fn behind(stores_state: bool) -> TestReplica {
    let (mut settings, held) = (settings(1), at(5, 2, 2));
    settings.stores_state = stores_state;
    TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1)
}

/// This member is at decree 20, with a checkpoint of decree 15 and the log from `min` on.
fn offer(replica: &mut TestReplica, member: u64, min: u64) -> Option<(FetchId, u8, Option<u64>)> {
    let held = replica.engine.status().accepted;
    replica.receive(member, answer(at(20, 2, 2), held, member, min, 15));
    fetch(replica)
}

fn votes(fetch: FetchId, through: u64) -> Event {
    let records =
        (5..=through).map(|decree| vote(at(decree, 2, 2), 2, if decree == 5 { "held" } else { "x" }));
    Event::Fetched { fetch, records: records.map(Record::Vote).collect() }
}

const fn ended(fetch: FetchId) -> Event {
    Event::FetchEnded { fetch, outcome: FetchOutcome::VotesEnded { empty: false } }
}

/// [XFER-53]
#[test]
fn a_source_of_votes_that_went_silent_goes_last() {
    for other_answers in [true, false] {
        let mut replica = behind(false);
        let (id, ..) = offer(&mut replica, 2, 0).unwrap();
        replica.give(vec![votes(id, 7), Event::SourceSilent(id), ended(id)]);
        assert_eq!(offer(&mut replica, 2, 0), None, "it is the first to answer again");
        if other_answers {
            assert_eq!(offer(&mut replica, 3, 0).unwrap().1, 3);
        } else {
            replica.wait(Duration::from_millis(1_100));
            assert_eq!(offer(&mut replica, 2, 0).unwrap().1, 2);
        }
    }
}

/// [XFER-53]
#[test]
fn a_majority_does_without_the_votes_of_a_silent_source() {
    let (mut replica, held) = (behind(false), at(5, 2, 2));
    let (id, ..) = offer(&mut replica, 2, 0).unwrap();
    replica.give(vec![Event::SourceSilent(id), ended(id)]);
    for _ in 0..4 {
        replica.wait(Duration::from_millis(1_100));
        assert_eq!(offer(&mut replica, 2, 0), None);
        replica.receive(3, answer(held, held, 3, 0, 0));
        assert_eq!(fetch(&mut replica), None);
    }
}

/// [XFER-53]
#[test]
fn a_transfer_gives_way_to_a_candidate_that_does_without_its_source() {
    for (candidate, decree, promises) in [(3, 5, true), (3, 6, false), (2, 5, false)] {
        let (mut replica, held) = (behind(false), at(5, 2, 2));
        offer(&mut replica, 2, 0).unwrap();
        replica.receive(candidate, prepare(at(decree, 3, candidate), candidate));
        replica.receive(3, answer(held, held, 3, 0, 0));
        replica.receive(candidate, prepare(at(decree, 3, candidate), candidate));
        assert_eq!(
            replica.engine.status().promised == ballot(3, candidate),
            promises,
            "{candidate} {decree}"
        );
    }
}

/// The candidate would otherwise return to that source after each Prepare [XFER-53].
#[test]
fn a_silent_source_does_not_end_a_candidacy_by_its_refusal() {
    for (refuser, role) in [(2, Role::Preparing), (3, Role::Initializing)] {
        let (mut replica, held) = (behind(false), at(5, 2, 2));
        let (id, ..) = offer(&mut replica, 2, 0).unwrap();
        replica.give(vec![Event::SourceSilent(id), ended(id)]);
        replica.give(vec![Event::Command(Command::AttemptPromotion)]);
        for _ in 0..100 {
            if replica.engine.role() == Role::Preparing {
                break;
            }
            replica.receive(3, answer(held, held, 3, 0, 0));
            replica.wait(Duration::from_millis(100));
        }
        assert_eq!(replica.engine.role(), Role::Preparing);
        replica.receive(refuser, Message::NotAccepted(header(at(20, 2, 2), refuser)));
        assert_eq!(replica.engine.role(), role, "{refuser}");
    }
}

/// This member invites the replica to configuration 2.
fn invite(replica: &mut TestReplica, member: u64) -> Option<(FetchId, u8, Option<u64>)> {
    let header = Header { configuration: 2, ..header(at(20, 0, 0), member) };
    replica.receive(member, Message::Join(Join { header, learn_port: 1, log: LogRange::default() }));
    fetch(replica)
}

/// A primary commits a change of the members, and can then send no log. If its invitations drew the others
/// into one fetch after another, they would never finish an election [XFER-53].
#[test]
fn an_inviter_that_sends_nothing_does_not_prevent_an_election() {
    let (mut replica, held) = (behind(false), at(5, 2, 2));
    let Parameters { election_delay, .. } = settings(1);
    invite(&mut replica, 2).unwrap();
    replica.wait(election_delay);
    replica.receive(3, prepare(at(5, 3, 3), 3));
    assert_eq!(invite(&mut replica, 2), None);
    replica.receive(3, answer(held, held, 3, 0, 0));
    replica.receive(3, prepare(at(5, 3, 3), 3));
    assert_eq!(replica.engine.status().promised, ballot(3, 3));
    assert_eq!(invite(&mut replica, 2), None, "the candidate still needs a majority for its first vote");
    replica.wait(9 * election_delay / 4);
    assert!(invite(&mut replica, 2).is_some(), "it may be the only inviter");
}

/// [XFER-53]
#[test]
fn an_inviter_that_went_silent_hides_no_other() {
    let mut replica = behind(false);
    let (id, ..) = invite(&mut replica, 2).unwrap();
    replica.wait(Duration::from_secs(5));
    replica.give(vec![Event::SourceSilent(id), ended(id)]);
    replica.wait(Duration::from_secs(4));
    assert_eq!(invite(&mut replica, 2), None);
    let (id, source, _) = invite(&mut replica, 3).unwrap();
    assert_eq!(source, 3);
    replica.give(vec![Event::SourceSilent(id), ended(id)]);
    let Parameters { election_delay, .. } = settings(1);
    replica.wait(3 * election_delay / 2);
    assert_eq!(
        invite(&mut replica, 2),
        None,
        "two silent sources take no turns while another one may invite"
    );
    replica.wait(3 * election_delay / 4);
    assert!(invite(&mut replica, 2).is_some(), "it may be the only inviter");
}

/// Otherwise a member with a hung disk costs one timeout after another, as long as it is the first to invite
/// [XFER-53].
#[test]
fn the_inviter_with_the_oldest_silence_is_heard_first() {
    let mut replica = behind(false);
    for member in [2, 3] {
        let (id, ..) = invite(&mut replica, member).unwrap();
        replica.give(vec![Event::SourceSilent(id), ended(id)]);
    }
    let Parameters { election_delay, .. } = settings(1);
    replica.wait(9 * election_delay / 4);
    assert_eq!(invite(&mut replica, 3), None);
    assert_eq!(invite(&mut replica, 2).unwrap().1, 2);
}

/// Otherwise each gap between these votes costs the wait for another invitation [XFER-15].
#[test]
fn votes_of_the_old_primary_do_not_end_the_fetch_from_an_inviter() {
    let mut replica = behind(false);
    for decree in [8, 12] {
        replica.receive(2, Message::Vote(vote(at(decree, 2, 2), 2, "x")));
    }
    let (id, ..) = invite(&mut replica, 3).unwrap();
    replica.give(vec![votes(id, 20)]);
    assert_eq!(replica.engine.status().accepted, at(20, 2, 2));
}

/// [XFER-53]
#[test]
fn a_source_of_a_checkpoint_that_went_silent_goes_last() {
    let mut replica = behind(false);
    assert_eq!(offer(&mut replica, 2, 16), None);
    let (id, ..) = fetch_after_wait(&mut replica).unwrap();
    let failed = Event::FetchEnded { fetch: id, outcome: FetchOutcome::CheckpointFailed };
    replica.give(vec![Event::SourceSilent(id), failed]);
    (0..5).for_each(|_| replica.wait(Duration::from_millis(1_100)));
    assert_eq!(offer(&mut replica, 2, 16), None);
    assert_eq!(offer(&mut replica, 3, 16).map(|(_, source, decree)| (source, decree)), Some((3, Some(15))));
}

/// [XFER-54]
#[test]
fn a_store_is_given_up_for_an_old_log_that_breaks_off_but_not_for_silence() {
    for (is_silent, expected) in [(false, Some(15)), (true, None)] {
        let (mut replica, mut asked) = (behind(true), Vec::new());
        for _ in 0..20 {
            let offered = offer(&mut replica, 2, 0).or_else(|| fetch_after_wait(&mut replica));
            if let Some((id, _, checkpoint)) = offered {
                asked.push(checkpoint);
                let silence = is_silent.then_some(Event::SourceSilent(id));
                replica.give([votes(id, 5)].into_iter().chain(silence).chain([ended(id)]).collect());
            }
            replica.wait(Duration::from_millis(1_100));
        }
        assert_eq!(asked[..3], [None, None, expected]);
    }
}

/// [XFER-54]
#[test]
fn the_status_names_the_first_decree_that_is_served() {
    let settings = Parameters { max_log_len: 1, ..settings(1) };
    let mut replica = TestReplica::secondary_with(settings, at(5, 3, 2), ballot(3, 2));
    (6..=10).for_each(|decree| replica.receive(2, Message::Vote(vote(at(decree, 3, 2), 2, ""))));
    replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(9), size: 512 }));
    assert_eq!(replica.engine.status().log_range.min_decree_in_log, Decree(10));
    for first in [2, 7] {
        replica.give(vec![Event::ServesFrom(Decree(first))]);
        assert_eq!(replica.engine.status().log_range.min_decree_in_log, Decree(first));
    }
}

/// The other member may answer only after a write to its disk [XFER-53].
#[test]
fn short_status_rounds_do_not_lead_back_to_a_silent_source() {
    let (round, held) = (Duration::from_millis(10), at(5, 2, 2));
    let settings = Parameters { initialize_retry_interval: round, ..settings(1) };
    let mut replica = TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1);
    let (id, ..) = offer(&mut replica, 2, 0).unwrap();
    replica.give(vec![votes(id, 7), Event::SourceSilent(id), ended(id)]);
    for _ in 0..10 {
        replica.wait(round);
        assert_eq!(offer(&mut replica, 2, 0), None);
    }
    replica.wait(20 * round);
    assert_eq!(offer(&mut replica, 2, 0).unwrap().1, 2, "it may be the only source");
}

/// [XFER-58]
#[test]
fn the_last_answer_may_bring_a_newer_checkpoint_or_the_log() {
    for (min, checkpoint, expected) in [(19, 18, (3, Some(18))), (11, 10, (2, Some(15))), (0, 0, (3, None))] {
        let (mut replica, held) = (behind(false), at(5, 2, 2));
        assert_eq!(offer(&mut replica, 2, 16), None);
        replica.wait(Duration::from_millis(200));
        replica.receive(3, answer(at(20, 2, 2), held, 3, min, checkpoint));
        assert_eq!(fetch(&mut replica).map(|(_, source, decree)| (source, decree)), Some(expected));
    }
}

/// Neither further answers nor new status rounds extend the wait, and a second copy has none [XFER-58].
#[test]
fn a_dead_member_delays_the_copy_of_a_checkpoint_once() {
    for round in [10, 1_000].map(Duration::from_millis) {
        let held = at(5, 2, 2);
        let settings = Parameters { initialize_retry_interval: round, ..settings(1) };
        let mut replica = TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1);
        for pause in [83, 83, 83] {
            assert_eq!(offer(&mut replica, 2, 16), None);
            replica.wait(Duration::from_millis(pause));
        }
        assert_eq!(offer(&mut replica, 2, 16), None);
        replica.wait(Duration::from_millis(1));
        let (id, ..) = fetch(&mut replica).expect("250 ms have passed");

        replica.give(vec![Event::FetchEnded { fetch: id, outcome: FetchOutcome::CheckpointFailed }]);
        replica.wait(Duration::from_secs(5));
        assert!(offer(&mut replica, 2, 16).is_some());
    }
}

/// [XFER-58]
#[test]
fn a_replica_that_falls_behind_again_waits_again() {
    let (mut replica, held) = (behind(false), at(5, 2, 2));
    assert_eq!(offer(&mut replica, 2, 16), None);
    replica.receive(2, answer(held, held, 2, 0, 0));
    assert_eq!(replica.engine.role(), Role::Secondary);
    replica.wait(Duration::from_millis(300));

    replica.receive(2, Message::Vote(vote(at(21, 2, 2), 2, "x")));
    assert_eq!(offer(&mut replica, 2, 16), None);
    assert!(fetch_after_wait(&mut replica).is_some());
}

/// Members 1, 3 and 4 of five elect a primary without the one that is ahead [XFER-53] [XFER-58].
#[test]
fn an_election_does_not_wait_for_the_choice_of_a_checkpoint() {
    let held = at(5, 2, 2);
    let mut replica = TestReplica::new(settings(1), recovered(&configuration(1..=5), held, held.ballot), 1);
    replica.receive(3, answer(held, held, 3, 0, 0));
    assert_eq!(offer(&mut replica, 2, 16), None);
    replica.receive(3, prepare(at(5, 3, 3), 3));
    for member in [2, 3, 4] {
        let position = if member == 2 { at(20, 2, 2) } else { held };
        replica.receive(member, answer(position, held, member, 16, 15));
    }
    replica.receive(3, prepare(at(5, 3, 3), 3));
    assert_eq!(replica.engine.status().promised, ballot(3, 3));
}

fn empty(begins_from_checkpoint: bool) -> TestReplica {
    let disk = recovered(&configuration(1..=3), Position::default(), Ballot::EMPTY);
    TestReplica::new(Parameters { begins_from_checkpoint, ..settings(1) }, disk, 1)
}

/// Lets each copy fail. Returns their sources and decrees up to the first fetch of a log. `prompt` runs
/// before each transfer.
fn copies_before_log(replica: &mut TestReplica, prompt: impl Fn(&mut TestReplica)) -> Vec<(u8, u64)> {
    let mut copies = Vec::new();
    loop {
        prompt(replica);
        let (fetch, source, checkpoint) = fetch(replica).unwrap();
        let Some(decree) = checkpoint else { return copies };
        copies.push((source, decree));
        assert!(copies.len() < 10);
        replica.give(vec![Event::FetchEnded { fetch, outcome: FetchOutcome::CheckpointFailed }]);
    }
}

/// Each offer is the first decree of a log, and a checkpoint [XFER-62].
#[test]
fn an_empty_member_tries_the_checkpoints_before_the_whole_log() {
    for (name, is_replicated, offers, expected) in [
        ("the newest first", true, [(0, 12), (0, 15)], vec![(3, 15), (2, 12)]),
        ("only the later answer has one", true, [(0, 0), (0, 15)], vec![(3, 15)]),
        ("nobody has one", true, [(0, 0), (0, 0)], vec![]),
        ("a held version, and a member without a way back", true, [(0, 0), (16, 15)], vec![]),
        ("callbacks", false, [(0, 12), (0, 15)], vec![]),
    ] {
        let mut replica = empty(is_replicated);
        for (member, (min, checkpoint)) in (2..).zip(offers) {
            replica.receive(member, answer(at(20, 2, 2), Position::default(), member, min, checkpoint));
        }
        assert_eq!(copies_before_log(&mut replica, |_| ()), expected, "{name}");
    }
}

/// [XFER-62]
#[test]
fn an_empty_member_tries_the_checkpoint_of_its_inviter_before_the_whole_log() {
    let invite = |replica: &mut TestReplica| {
        let header = Header { configuration: 2, ..header(at(10, 0, 0), 2) };
        let log = LogRange { checkpointed_decree: Decree(15), checkpoint_size: 1000, ..LogRange::default() };
        replica.wait(Duration::from_secs(10));
        replica.receive(2, Message::Join(Join { header, learn_port: 1, log }));
    };
    assert_eq!(copies_before_log(&mut empty(true), invite), [(2, 15); 3]);
    assert_eq!(copies_before_log(&mut empty(false), invite), []);
}

/// Without a working primary, a save would keep the member from the election [XFER-63].
#[test]
fn a_member_that_is_cut_off_from_a_working_primary_saves_without_a_turn() {
    for (last_received_ago, saves) in [(0, true), (60_000, false)] {
        let (settings, held) = (Parameters { saves_in_turn: true, ..settings(1) }, at(5, 2, 2));
        // The engine adds a random part to the election delay.
        let pause = settings.election_delay * 2;
        let mut replica = TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1);
        replica.command(Command::InstallCheckpoint(CheckpointInfo { decree: Decree(2), size: 500 }));
        replica.give(vec![Event::SaveCheckpoint(Decree(6))]);
        for through in [10, 20] {
            assert!(!replica.engine.status().saving);
            let held = replica.engine.status().accepted;
            let Message::StatusResponse(status) = answer(at(through, 2, 2), held, 3, 0, 0) else {
                unreachable!()
            };
            replica.receive(3, Message::StatusResponse(StatusResponse { last_received_ago, ..status }));
            let (id, ..) = fetch(&mut replica).unwrap();
            let Event::Fetched { mut records, .. } = votes(id, through) else { unreachable!() };
            records.retain(|record| matches!(record, Record::Vote(vote) if vote.decree() >= held.decree));
            replica.give(vec![Event::Fetched { fetch: id, records }]);
            replica.wait(pause);
            replica.give(vec![ended(id)]);
        }
        assert_eq!(replica.engine.status().saving, saves);
    }
}

/// [HARD-362]
#[test]
fn a_full_disk_does_not_count_against_the_source() {
    for (outcome, blames) in
        [(FetchOutcome::CheckpointFailed, true), (FetchOutcome::CheckpointNotStored, false)]
    {
        let mut replica = behind(false);
        for _ in 0..5 {
            let (id, ..) = offer(&mut replica, 2, 16).or_else(|| fetch_after_wait(&mut replica)).unwrap();
            replica.give(vec![Event::FetchEnded { fetch: id, outcome }]);
            // The source keeps answering while it is ignored.
            for _ in 0..5 {
                replica.wait(Duration::from_millis(if blames { 0 } else { 1_100 }));
                assert_eq!(offer(&mut replica, 2, 16), None);
            }
            replica.wait(settings(1).election_delay * 2);
        }
        assert_eq!(replica.reports.iter().any(|report| matches!(report, Report::Unproved { .. })), blames);
    }
}
