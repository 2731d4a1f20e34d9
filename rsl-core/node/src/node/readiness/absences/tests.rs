//! When a member is missed, and which cause is named.

use super::*;
use crate::types::{Decree, ProtocolVersion};
use crate::wire::{Header, LogRange, StatusResponse};

fn peer() -> MemberId {
    MemberId::from_number(2)
}

fn absences() -> Absences {
    let (warning_delay, ack_timeout) = (Duration::from_secs(3), Duration::from_secs(2));
    let (absent, last_non_acks) = Default::default();
    Absences {
        own: MemberId::from_number(1),
        warning_delay,
        ack_timeout,
        check_at: Instant(0),
        absent,
        last_non_acks,
    }
}

fn at(seconds: u64) -> Instant {
    Instant(seconds * 1_000_000)
}

#[test]
fn a_member_is_missed_after_a_while_and_then_once_a_minute() {
    let mut absences = absences();
    assert_eq!(absences.note(at(0), peer(), Some("brief".into())), None);
    assert_eq!(absences.note(at(2), peer(), None), None);
    let told = (10..100).filter(|now| absences.note(at(*now), peer(), Some("long".into())).is_some());
    assert_eq!(Vec::from_iter(told), [13, 73]);
    assert_eq!(absences.note(at(100), peer(), None), Some(AbsenceReport::Returned(peer())));
}

#[test]
fn the_cause_follows_from_the_last_answer() {
    let (ballot, higher) = (Ballot::new(4, MemberId::from_number(1)), Ballot::new(5, peer()));
    let header = Header::new(ProtocolVersion::V6, peer(), Decree(1), 1, ballot);
    let status = |role: Role| {
        let (query, log) = (header.position(), LogRange::default());
        Message::StatusResponse(StatusResponse {
            header,
            query,
            last_received_ago: 0,
            log,
            max_ballot: ballot,
            state: role as u32,
        })
    };
    let mut absences = absences();
    absences.note(at(0), peer(), Some(String::new()));
    for (answer, cause) in [
        (Message::NotAccepted(Header { ballot: higher, ..header }), "higher ballot"),
        (status(Role::Initializing), "catches up"),
        (status(Role::Secondary), "its disk hangs"),
    ] {
        absences.hear(at(1), &answer);
        assert!(absences.cause(at(2), peer(), ballot).contains(cause), "{cause}");
        assert!(absences.cause(at(5), peer(), ballot).contains("does not answer"));
    }
}
