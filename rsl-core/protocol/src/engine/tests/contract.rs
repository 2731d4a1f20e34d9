//! What the C++ API promises about the engine: whose messages count, primary cookies, draining, bootstrap.

use std::time::Duration;

use bytes::Bytes;

use super::harness::{
    TestReplica, at, ballot, configuration, header, members, origin, prepare, promise, recovered, settings,
    status_response, vote,
};
use crate::engine::{
    BootstrapResult, BootstrapToken, ChangeToken, Command, Event, Parameters, Request, RequestToken, Role,
};
use crate::types::{Ballot, Configuration, Decree, Position, ProtocolVersion};
use crate::wire::{Join, LogRange, Message};

/// Votes, Prepares, answers and decisions count only if id and source address belong to the same member. The
/// engine drops any other one and closes its connection. It does not check status queries, invitations and
/// reports of defunct configurations in this way [API-18].
#[test]
fn a_member_is_known_by_id_and_address() {
    let held = at(5, 2, 2);
    let checked = |from: u64| {
        vec![
            Message::Vote(vote(at(6, 2, 2), from, "x")),
            prepare(at(6, 9, from), from),
            Message::VoteAccepted(header(held, from)),
            promise(at(5, 9, 1), from, vote(held, from, "held")),
            Message::NotAccepted(header(at(7, 9, 3), from)),
            status_response(at(9, 9, 3), held, from, 0),
            Message::ReconfigurationDecision(header(held, from)),
        ]
    };
    let by = |member: u64, source: u64| {
        checked(member).into_iter().map(move |message| (message, origin(source))).collect::<Vec<_>>()
    };
    // A member's id from another address, a non-member at a member's address, and two members exchanged.
    for (message, from) in [by(2, 9), by(9, 2), by(3, 2)].concat() {
        let name = format!("{:?} of {} from {}", message.id(), message.header().member, from.address);
        let mut replica = TestReplica::secondary(held, ballot(2, 2));
        let before = replica.engine.status();
        replica.give(vec![Event::Message { from, message }]);
        assert_eq!(replica.sent_messages(), [""; 0], "{name}");
        assert_eq!(replica.log, [], "{name}");
        assert_eq!(replica.disconnected, [from.connection], "{name}");
        let after = replica.engine.status();
        assert_eq!(
            (after.accepted, after.promised, after.role),
            (before.accepted, before.promised, before.role),
            "{name}"
        );
    }
    // From the member itself, the first two messages are answered. So it was the check that dropped them.
    let mut replica = TestReplica::secondary(held, ballot(2, 2));
    checked(2).into_iter().take(2).for_each(|message| replica.receive(2, message));
    assert_eq!(replica.log.len(), 2);
    assert_eq!(replica.disconnected, []);

    let mut replica = TestReplica::secondary(held, ballot(2, 2));
    replica.give(vec![Event::Message { from: origin(9), message: Message::StatusQuery(header(held, 9)) }]);
    assert_eq!(replica.sent_messages(), ["9: StatusResponse 5@2.2"]);
    for message in [
        Message::DefunctConfiguration(crate::wire::Header { configuration: 0, ..header(held, 9) }),
        Message::JoinRequest(header(held, 9)),
        Message::Join(Join { header: header(held, 9), learn_port: 1, log: LogRange::default() }),
    ] {
        replica.give(vec![Event::Message { from: origin(9), message }]);
        assert_eq!(replica.disconnected, []);
    }
}

/// The cookies of the Prepares and votes sent since the last call.
fn cookies(replica: &mut TestReplica) -> Vec<Bytes> {
    let sent = std::mem::take(&mut replica.sent);
    let cookie = |message: &Message| match message {
        Message::Prepare(prepare) => Some(prepare.cookie.clone()),
        Message::Vote(vote) => Some(vote.cookie().clone()),
        _ => None,
    };
    sent.iter().filter_map(|(_, message)| cookie(message)).collect()
}

/// Every Prepare and vote carries the cookie of the last CanBecomePrimary that returned true. A call that
/// returns false changes nothing. Version 1 does not encode the cookie [API-27].
#[test]
fn a_cookie_lasts_until_the_next_yes() {
    let mut replica = TestReplica::secondary(at(5, 2, 2), ballot(2, 2));
    replica.lead_cookie = Bytes::from_static(b"first");
    replica.become_primary();
    replica.replicate(1, "x");
    assert_eq!(cookies(&mut replica), ["first"; 3], "Prepare, re-proposal, request");
    // Another member becomes primary and disappears. This replica may not succeed it.
    replica.receive(2, prepare(at(7, 9, 2), 2));
    assert_ne!(replica.engine.role(), Role::Primary);
    (replica.may_lead, replica.lead_cookie) = (false, Bytes::from_static(b"refused"));
    replica.command(Command::AttemptPromotion);
    let held = replica.engine.status().accepted;
    replica.receive(2, status_response(held, held, 2, 0));
    assert_eq!((replica.engine.role(), cookies(&mut replica)), (Role::Secondary, vec![]));
    (replica.may_lead, replica.lead_cookie) = (true, Bytes::from_static(b"second"));
    replica.become_primary();
    replica.replicate(2, "y");
    let sent = cookies(&mut replica);
    assert!(sent.len() >= 3 && sent.iter().all(|cookie| cookie == "second"), "{sent:?}");

    let old = Parameters { version: ProtocolVersion::V1, ..settings(1) };
    let mut replica =
        TestReplica::secondary_with(old, Position::new(Decree::ZERO, Ballot::EMPTY), Ballot::EMPTY);
    replica.lead_cookie = Bytes::from_static(b"first");
    replica.become_primary();
    replica.replicate(1, "x");
    let decoded = |message: &Message| Message::decode(&message.encode().unwrap()).unwrap();
    for (_, message) in &mut replica.sent {
        *message = decoded(message);
    }
    let sent = cookies(&mut replica);
    assert!(sent.len() == 3 && sent.iter().all(Bytes::is_empty), "{sent:?}");
}

/// A replica that drains does not stand for election, even if it is told to. A sole member does [DEC-4]
/// [HARD-561].
#[test]
fn a_draining_replica_stands_only_alone() {
    let last = || {
        Command::Replicate(vec![Request {
            payload: Bytes::from_static(b"last"),
            token: RequestToken(1),
            exclusive: true,
            last_decree: true,
        }])
    };
    let mut replica = TestReplica::primary(|_| {});
    replica.command(last());
    replica.receive(2, Message::VoteAccepted(header(at(6, 4, 1), 1)));
    replica.receive(2, prepare(at(6, 9, 2), 2));
    for _ in 0..3 {
        replica.wait(Duration::from_secs(60));
        replica.command(Command::AttemptPromotion);
        let held = replica.engine.status().accepted;
        replica.receive(2, status_response(held, held, 2, 0));
        assert_eq!(replica.engine.role(), Role::Secondary);
    }

    // A sole member: its term ends with its configuration.
    let set = configuration([1]);
    let mut replica = TestReplica::new(settings(1), recovered(&set, at(5, 2, 1), ballot(2, 1)), 1);
    assert!(replica.engine.is_primary());
    replica.command(last());
    let before = replica.engine.status().accepted;
    replica.command(Command::ChangeConfiguration { members: members([1]), token: ChangeToken(2) });
    replica.wait(Duration::from_secs(60));
    assert!(
        replica.engine.is_primary() && replica.engine.status().accepted.decree == before.decree,
        "nothing is taken any more"
    );
    replica.command(Command::AttemptPromotion);
    replica.wait(Duration::from_secs(60));
    assert!(replica.engine.is_primary());
}

/// Bootstrap needs version 4. Below that, the members were given at the start, and the call can only compare
/// them and wait. A second call ends the first one [API-124].
#[test]
fn bootstrap_is_one_call_of_version_4() {
    let call = |replica: &mut TestReplica, token, set: &[u64], seconds| {
        let (members, token) = (members(set.iter().copied()), BootstrapToken(token));
        let timeout = Duration::from_secs(seconds);
        replica.command(Command::Bootstrap { members, timeout, token });
    };
    let fresh = Position::new(Decree::ZERO, Ballot::EMPTY);
    let old = Parameters { version: ProtocolVersion::V3, ..settings(1) };
    let mut replica = TestReplica::new(old, recovered(&configuration(1..=3), fresh, Ballot::EMPTY), 1);
    call(&mut replica, 1, &[1, 2, 4], 60);
    assert_eq!(replica.bootstraps, [(1, BootstrapResult::Failed)], "at once");
    call(&mut replica, 2, &[1, 2, 3], 5);
    assert_eq!(replica.bootstraps.len(), 1, "waits for a primary");
    replica.wait(Duration::from_secs(6));
    assert_eq!(replica.bootstraps[1..], [(2, BootstrapResult::Failed)]);
    assert_eq!(replica.engine.status().configuration, 1);
    assert_eq!(replica.peers, [2, 3]);

    let unknown = recovered(&Configuration::empty(0), fresh, Ballot::EMPTY);
    let mut replica = TestReplica::new(settings(1), unknown, 1);
    call(&mut replica, 1, &[1, 2, 3], 60);
    call(&mut replica, 2, &[1, 2, 3], 60);
    assert_eq!(replica.bootstraps, [(1, BootstrapResult::Failed)]);
    assert!(replica.sent.iter().any(|(_, message)| matches!(message, Message::Bootstrap(_))));
    replica.wait(Duration::from_secs(61));
    assert_eq!(replica.bootstraps[1..], [(2, BootstrapResult::Failed)]);
    assert_eq!(
        (replica.engine.status().configuration, replica.peers),
        (1, vec![2, 3]),
        "the set stays adopted"
    );
}
