//! A large copy comes from the nearest source.

use std::time::Duration;

use super::harness::{TestReplica, at, configuration, header, recovered, settings};
use super::learner::{answer, fetch};
use crate::engine::Parameters;
use crate::types::Decree;
use crate::wire::{Header, Join, Kind, LogRange, Message, Named};

const NEAR: Duration = Duration::from_millis(1);
const FAR: Duration = Duration::from_millis(30);

/// Member 1 of three, which has accepted decree 5. A checkpoint is large from `far_copy_bytes` on.
fn behind(far_copy_bytes: u64) -> TestReplica {
    let (mut settings, held) = (Parameters { is_new_service: true, ..settings(1) }, at(5, 2, 2));
    settings.limits.far_copy_bytes = far_copy_bytes;
    TestReplica::new(settings, recovered(&configuration(1..=3), held, held.ballot), 1)
}

/// Answers the newest ping in the name of `from`, when `round_trip` has passed since it was sent.
fn pong(replica: &mut TestReplica, from: Header, round_trip: Duration) {
    let sent_at = replica.sent.iter().rev().find_map(|(_, message)| match Named::from(message.clone()) {
        Named::Ping(_, sent_at) => Some(sent_at),
        _ => None,
    });
    let sent_at = sent_at.expect("it has sent a ping");
    replica.wait((sent_at + round_trip).since(replica.now));
    replica.receive(from.member.as_number().unwrap(), Named::Pong(from, sent_at).into());
}

/// Member 2 has a checkpoint of decree 15, and member 3 one of 12. Both logs begin at `first_logged`.
fn offer_checkpoints(replica: &mut TestReplica, first_logged: u64) {
    for (member, checkpoint) in [(2, 15), (3, 12)] {
        replica.receive(member, answer(at(20, 2, 2), at(5, 2, 2), member, first_logged, checkpoint));
    }
}

fn source(replica: &mut TestReplica) -> Option<(u8, Option<u64>)> {
    fetch(replica).map(|(_, member, checkpoint)| (member, checkpoint))
}

/// [XFER-61]
#[test]
fn a_near_checkpoint_is_better_than_a_newer_one() {
    for (second, expected) in [(FAR, (3, Some(12))), (NEAR * 2, (2, Some(15)))] {
        let mut replica = behind(1000);
        offer_checkpoints(&mut replica, 10);
        pong(&mut replica, header(at(20, 2, 2), 3), NEAR);
        assert_eq!(source(&mut replica), None);
        pong(&mut replica, header(at(20, 2, 2), 2), second);
        assert_eq!(source(&mut replica), Some(expected));
    }
}

/// [XFER-61]
#[test]
fn without_answers_to_the_pings_the_newest_checkpoint_is_copied() {
    let mut replica = behind(1000);
    offer_checkpoints(&mut replica, 10);
    replica.wait(Duration::from_millis(250));
    assert_eq!(source(&mut replica), Some((2, Some(15))));
}

/// [XFER-61]
#[test]
fn nothing_is_measured_for_a_small_checkpoint_or_one_that_no_log_continues() {
    for (far_copy_bytes, first_logged) in [(1001, 10), (1000, 14)] {
        let mut replica = behind(far_copy_bytes);
        offer_checkpoints(&mut replica, first_logged);
        assert_eq!(source(&mut replica), Some((2, Some(15))));
        assert!(replica.sent.iter().all(|(_, message)| message.kind() != Kind::Ping));
    }
}

/// `member` invites the replica to configuration 2. Returns its header.
fn invite(replica: &mut TestReplica, member: u64) -> Header {
    let header = Header { configuration: 2, ..header(at(20, 0, 0), member) };
    let log =
        LogRange { min_decree_in_log: Decree(10), checkpointed_decree: Decree(15), checkpoint_size: 1000 };
    replica.receive(member, Message::Join(Join { header, learn_port: 1, log }));
    header
}

/// [XFER-61]
#[test]
fn an_invited_replica_waits_briefly_for_a_near_inviter() {
    for has_near_inviter in [true, false] {
        let mut replica = behind(1000);
        let far = invite(&mut replica, 2);
        pong(&mut replica, far, FAR);
        assert_eq!(source(&mut replica), None);
        if has_near_inviter {
            let near = invite(&mut replica, 3);
            pong(&mut replica, near, NEAR);
            invite(&mut replica, 2);
            invite(&mut replica, 3);
            assert_eq!(source(&mut replica), Some((3, Some(15))));
        } else {
            replica.wait(Duration::from_secs(2));
            invite(&mut replica, 2);
            assert_eq!(source(&mut replica), Some((2, Some(15))));
        }
    }
}
