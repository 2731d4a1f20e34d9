//! HARD clauses about messages, roles, requests and elections, tested by feeding inputs to one
//! core.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::super::LegacyModel;
use super::super::tests::{TestReplica, empty_vote, header, member, node, request};
use rsl_core_protocol::engine::{ChangeToken, Command, Consensus, Engine, Event, Role, StopReason};
use rsl_core_protocol::types::{Ballot, Decree, MemberSet};
use rsl_core_protocol::wire::{Message, Prepare, Vote, VoteContent};

/// A scenario. It returns whether legacy's fault occurred, and the replica.
type Shows<C> = fn() -> (bool, TestReplica<C>);

macro_rules! cases {
    ($($clause:literal: $scenario:ident,)*) => {{
        let cases: &[(&str, Shows<LegacyModel>, Shows<Engine>)] =
            &[$(($clause, $scenario::<LegacyModel>, $scenario::<Engine>),)*];
        cases
    }};
}

fn ballot(id: u32, of: u8) -> Ballot {
    Ballot::new(id, member(&of.to_string()))
}

fn prepare(from: u8, decree: u64, id: u32) -> Message {
    Message::Prepare(Prepare { header: header(from, decree, ballot(id, from)), cookie: Bytes::new() })
}

fn accepts<C>(replica: &TestReplica<C>) -> usize {
    replica.said.iter().filter(|message| matches!(message, Message::VoteAccepted(_))).count()
}

/// A non-member's vote with a huge decree hides all later votes.
fn stranger_masks_votes<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::of(3);
    replica.hear(88, Message::Vote(empty_vote(8, 1 << 40, ballot(5, 3))));
    replica.hear(3, Message::Vote(empty_vote(3, 0, ballot(5, 3))));
    let mut status = header(2, 0, Ballot::EMPTY);
    status.ballot = Ballot::EMPTY;
    // The peer heard from a primary recently, so the replica does not start an election.
    replica.hear(
        2,
        Message::StatusResponse(rsl_core_protocol::wire::StatusResponse {
            header: status,
            query: status.position(),
            last_received_ago: 0,
            log: rsl_core_protocol::wire::LogRange::default(),
            max_ballot: Ballot::EMPTY,
            state: 4,
        }),
    );
    replica.wait(Duration::from_millis(20));
    (accepts(&replica) == 0, replica)
}

/// After a promise with the maximum ballot id, the next election has no ballot left and crashes.
fn absurd_ballot_is_fatal<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.hear(3, prepare(3, 0, u32::MAX));
    replica.stand_again();
    (replica.crashed(), replica)
}

/// A primary steps down on a DefunctConfiguration from any sender.
fn anybody_deposes<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    let mut notice = header(9, 0, Ballot::EMPTY);
    notice.configuration = 7;
    replica.hear(99, Message::DefunctConfiguration(notice));
    (replica.core.role() == Role::Initializing, replica)
}

/// A Decision for a vote that is not a reconfiguration crashes the process.
fn false_decision_is_fatal<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.hear(3, Message::ReconfigurationDecision(header(3, 0, ballot(1, 1))));
    (replica.crashed(), replica)
}

/// A relinquishing primary crashes when it receives any vote.
fn vote_kills_relinquishing<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.command(Command::RelinquishPrimary);
    replica.wait(Duration::from_millis(10));
    replica.hear(3, Message::Vote(empty_vote(3, 1, ballot(9, 3))));
    (replica.crashed(), replica)
}

/// A relinquishing primary that is deposed ignores Prepares forever.
fn relinquishing_is_deaf<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.command(Command::RelinquishPrimary);
    replica.wait(Duration::from_millis(10));
    replica.hear(3, Message::NotAccepted(header(3, 1, ballot(8, 3))));
    assert_eq!(replica.core.role(), Role::Secondary);
    replica.said.clear();
    replica.hear(3, prepare(3, 1, 9));
    (!replica.said.iter().any(|message| matches!(message, Message::PrepareAccepted(_))), replica)
}

/// A sole member that relinquishes neither executes nor aborts later requests.
fn sole_member_wedges<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(1);
    replica.command(Command::RelinquishPrimary);
    replica.wait(Duration::from_millis(10));
    replica.replicate(1);
    replica.pass(1);
    (replica.executed.is_empty() && replica.aborted.is_empty(), replica)
}

/// A request batched into the relinquish vote is neither executed nor aborted.
fn relinquish_loses_a_request<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    let commands = [Command::RelinquishPrimary, Command::Replicate(vec![request(1)])];
    replica.give(commands.into_iter().map(Event::Command).collect());
    replica.wait(Duration::from_millis(10));
    replica.peer_accepts();
    replica.wait(Duration::from_millis(10));
    replica.peer_accepts();
    assert_eq!(replica.stopped, Some(StopReason::Relinquished));
    (!replica.executed.contains(&1) && !replica.aborted.contains(&1), replica)
}

/// A vote without a majority for 480 s crashes the process.
fn outstanding_too_long_is_fatal<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.replicate(1);
    for _ in 0..482 {
        assert!(!replica.crashed() || replica.now >= super::super::tests::START + Duration::from_secs(480));
        replica.wait(Duration::from_secs(1));
    }
    (replica.crashed(), replica)
}

/// A candidate keeps a superseded ballot, because it ignores the refusal of a lagging peer.
fn dead_ballot_is_kept<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.replicate(1);
    replica.peer_accepts();
    replica.hear(3, prepare(3, 1, 2));
    replica.stand_again();
    let dead = replica.candidacy().unwrap();
    let mut refusal = header(2, 0, ballot(9, 3));
    refusal.configuration = 1;
    replica.hear(2, Message::NotAccepted(refusal));
    replica.pass(3);
    (replica.candidacy() == Some(dead), replica)
}

/// An accepted vote is not acknowledged if the next vote in the batch fails verification.
fn answer_is_withheld<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.hear(3, Message::Vote(empty_vote(3, 0, ballot(2, 3))));
    replica.said.clear();
    let mut old = header(3, 2, ballot(2, 3));
    old.configuration = 0;
    let old = Vote::new(old, &VoteContent::default()).unwrap();
    let votes = [empty_vote(3, 1, ballot(2, 3)), old];
    let from = TestReplica::<C>::origin(3);
    replica.give(votes.map(|vote| Event::Message { from, message: Message::Vote(vote) }).into());
    assert_eq!(replica.core.status().accepted.decree, Decree(1));
    (accepts(&replica) == 0, replica)
}

/// A shutdown while re-proposing the previous primary's request crashes the process.
fn null_cookie_is_fatal<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    let requests = vec![Bytes::from_static(b"of another primary")];
    let content = VoteContent { requests, ..VoteContent::default() };
    let vote = Vote::new(header(3, 0, ballot(2, 3)), &content).unwrap();
    replica.hear(3, Message::Vote(vote));
    replica.stand_again();
    replica.peer_promises();
    assert_eq!(replica.core.role(), Role::Primary);
    replica.command(Command::Stop(StopReason::Unloaded));
    (replica.crashed(), replica)
}

/// An aborted request is later executed with the same cookie.
fn cookie_comes_twice<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    replica.replicate(1);
    replica.hear(3, prepare(3, 1, 2));
    replica.wait(Duration::from_millis(10));
    assert_eq!(replica.aborted, [1]);
    replica.stand_again();
    replica.peer_promises();
    replica.peer_accepts();
    replica.wait(Duration::from_millis(10));
    assert!(replica.core.is_primary());
    (replica.executed.contains(&1), replica)
}

/// A Decision is ignored if its vote has since been re-proposed under a higher ballot.
fn older_decision_is_ignored<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::elected(3);
    let members = MemberSet { nodes: (1..=2).map(node).collect(), cookie: Bytes::new() };
    let content = VoteContent { reconfiguration: Some(Arc::new(members)), ..VoteContent::default() };
    for id in [2, 4] {
        let vote = Vote::new(header(3, 0, ballot(id, 3)), &content).unwrap();
        replica.hear(3, Message::Vote(vote));
    }
    replica.hear(3, Message::ReconfigurationDecision(header(3, 0, ballot(2, 3))));
    (replica.core.status().configuration == 1, replica)
}

/// A replica with an empty log reports that it has every decree from 0.
fn empty_log_claims_everything<C: Consensus>() -> (bool, TestReplica<C>) {
    let mut replica = TestReplica::<C>::of(3);
    replica.hear(2, Message::StatusQuery(header(2, 0, Ballot::EMPTY)));
    let answer = replica.said.iter().find_map(|message| match message {
        Message::StatusResponse(status) => Some(status.log.min_decree_in_log),
        _ => None,
    });
    (answer.unwrap() == Decree::ZERO, replica)
}

/// The heartbeat thread proposes the next decree in the old configuration, before the
/// ReconfigurationDecision takes effect.
fn heartbeat_outruns_a_decision<C: Consensus>(mut replica: TestReplica<C>) -> bool {
    let members = Arc::new(MemberSet { nodes: (1..=2).map(node).collect(), cookie: Bytes::new() });
    replica.command(Command::ChangeConfiguration { members, token: ChangeToken(1) });
    replica.wait(Duration::from_millis(10));
    // The vote stays outstanding for longer than the heartbeat interval.
    replica.wait(Duration::from_millis(2500));
    replica.said.clear();
    replica.peer_accepts();
    replica.wait(Duration::from_millis(10));
    let old = |message: &Message| matches!(message, Message::Vote(vote) if vote.header().configuration == 1);
    let decided = replica.said.iter().any(|message| matches!(message, Message::ReconfigurationDecision(_)));
    assert!(decided, "{:?}", replica.said);
    replica.said.iter().any(old) && replica.core.status().configuration == 1
}

/// The model has each fault, and the engine has none [HARD-304] [HARD-306] [HARD-307] [HARD-310]
/// [HARD-316] [HARD-317] [HARD-318] [HARD-319] [HARD-323] [HARD-325] [HARD-327] [HARD-330]
/// [HARD-331] [HARD-337] [HARD-372] [HARD-557].
#[test]
fn each_fault_is_the_models_and_not_the_engines() {
    let cases = cases! {
        "HARD-304": stranger_masks_votes,
        "HARD-306": absurd_ballot_is_fatal,
        "HARD-307": anybody_deposes,
        "HARD-310": false_decision_is_fatal,
        "HARD-316": vote_kills_relinquishing,
        "HARD-317": relinquishing_is_deaf,
        "HARD-318": sole_member_wedges,
        "HARD-319": relinquish_loses_a_request,
        "HARD-323": outstanding_too_long_is_fatal,
        "HARD-325": dead_ballot_is_kept,
        "HARD-327": answer_is_withheld,
        "HARD-330": null_cookie_is_fatal,
        "HARD-331, HARD-557": cookie_comes_twice,
        "HARD-337": older_decision_is_ignored,
        "HARD-372": empty_log_claims_everything,
    };
    let mut wrong = Vec::new();
    for (clause, model, engine) in cases {
        let (shows, replica) = model();
        if !shows {
            wrong.push(format!("{clause}: not shown by the model, {:?}", replica.core.status()));
        }
        if let Some(StopReason::Panicked(text)) = &replica.stopped
            && !text.contains(clause)
        {
            wrong.push(format!("{clause}: the model dies of something else: {text}"));
        }
        let (shows, replica) = engine();
        if shows || replica.crashed() {
            wrong.push(format!("{clause}: shown by the engine, {:?}", replica.core.status()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// With independent heartbeats, the model's replicas end up in different configurations. The model
/// without them does not have this fault. Nor does the engine, which always sends its heartbeats
/// itself [HARD-344].
#[test]
fn a_heartbeat_gets_before_a_decision() {
    let independent = || {
        let mut replica = TestReplica::<LegacyModel>::elected(3);
        replica.core =
            std::mem::replace(&mut replica.core, TestReplica::of(3).core).with_independent_heartbeat();
        replica
    };
    assert!(heartbeat_outruns_a_decision(independent()));
    assert!(!heartbeat_outruns_a_decision(TestReplica::<LegacyModel>::elected(3)));
    assert!(!heartbeat_outruns_a_decision(TestReplica::<Engine>::elected(3)));
}
