//! Every message has its own name, and keeps its bytes.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::{ballot, extended, header, patched, requests, smallest_messages};
use crate::types::ProtocolVersion::{V1, V3, V6};
use crate::types::{Ballot, Decree, Instant, MemberId, Position};
use crate::wire::parcel::{self, Field, bodies};
use crate::wire::{
    BatchId, DecodeError, Doubt, Forward, Header, Heartbeat, HeartbeatResponse, InquiryResponse, Kind,
    LogRange, Message, Named, Placement, Prepare, ReadIndexResponse, StatusResponse,
};
use crate::wire::{Reminder, ServiceReport, Summary};

/// The header that the receiver of a parcel sees.
fn sender() -> Header {
    Header { decree: Decree::ZERO, ballot: Ballot::new(7, MemberId::EMPTY), ..header(V6) }
}

/// The envelope of a parcel, written without the code under test.
fn carrier(kind: u8, numbers: &[u64], tail: &[u8]) -> Prepare {
    let numbers: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
    let cookie = [b"RSL+\x07\0\0\0", &[kind][..], &numbers, tail].concat().into();
    Prepare { header: Header { ballot: Ballot::EMPTY, ..sender() }, cookie }
}

/// Each parcel, and its envelope.
fn parcels() -> Vec<(Named, Prepare)> {
    let (from, id, at) = (sender(), BatchId { run: 5, number: 6 }, Instant(9));
    let (accepted, chosen, fence, lease) = (Decree(4), Decree(3), Decree(2), Duration::from_millis(1));
    let heartbeat = Heartbeat { at, accepted, chosen, fence, asks_for_lease: true, may_save: false };
    let response = HeartbeatResponse {
        at,
        durable_decree: chosen,
        lease,
        wants_to_save: true,
        payload: 8,
        ..HeartbeatResponse::default()
    };
    vec![
        (Named::Heartbeat(from, heartbeat), carrier(1, &[9, 4, 3, 2, 1, 0], b"")),
        (Named::HeartbeatResponse(from, response), carrier(2, &[9, 3, 1000, 1, 8], b"\0\0")),
        (Named::Chosen(from, chosen), carrier(3, &[3], b"")),
        (
            Named::Forward(from, Forward { id, requests: requests(&["a", "bc"]), timing: None }),
            carrier(4, &[5, 6, 2, 1], b"a\x02\0\0\0\0\0\0\0bc\0"),
        ),
        (
            Named::ForwardPlaced(from, Placement { decree: chosen, batches: vec![(id, 4)] }),
            carrier(5, &[3, 1, 5, 6, 4], b""),
        ),
        (Named::ForwardRepeated(from, id), carrier(6, &[5, 6], b"")),
        (Named::ForwardRefused(from, id), carrier(7, &[5, 6], b"")),
    ]
}

/// Each of our own messages, and its envelope.
fn own_messages() -> Vec<(Named, Message)> {
    let (from, nobody) = (header(V6), Header::new(V6, MemberId::EMPTY, Decree::ZERO, 0, Ballot::EMPTY));
    let signal =
        |marker: &[u8; 8]| Message::StatusQuery(Header { checksum: u64::from_le_bytes(*marker), ..from });
    let (read, inquiry) = (Decree(0x4000_0000_0000_0005), Decree(0x6000_0000_0000_0005));
    let (query, log, max_ballot) = (Position::default(), LogRange::default(), ballot(8, "3"));
    let status = StatusResponse { header: from, query, last_received_ago: 0, log, max_ballot, state: 4 };
    let response = |decree, last_received_ago, state| {
        let query = Position::new(decree, Ballot::EMPTY);
        Message::StatusResponse(StatusResponse { query, last_received_ago, state, ..status })
    };
    let read_index = |is_chosen| Named::ReadIndexResponse(ReadIndexResponse { number: 5, status, is_chosen });
    let holds = |doubt| Named::InquiryResponse(InquiryResponse { number: 5, status, doubt });
    let learner = Header { ballot: Ballot::EMPTY, ..from };
    let (incarnation, generation, held) = (1, 2, Decree(3));
    let (checksums, wants_checkpoint) = (vec![(Decree(4), 5)], Decree(6));
    let summary =
        Summary { incarnation, generation, held, checksums, wants_checkpoint, ..Summary::default() };
    let reminder = Reminder { incarnation, generation, held, ..Reminder::default() };
    let at = crate::types::CommandPosition { decree: Decree(8), index: 9 };
    let report = ServiceReport {
        incarnation,
        sent_at: Instant(2),
        wants_answer: true,
        version: 3,
        clock: 4,
        majority_clock: 5,
        answers: vec![(Decree(6), 7)],
        command_checksums: vec![(at, 10)],
        digests: vec![(Decree(11), 12)],
        skips: vec![at],
        ..ServiceReport::default()
    };
    let reported = [1, 2, 1, 3, 4, 5, 1, 6, 7, 1, 8, 9, 10, 1, 11, 12, 1, 8, 9];
    let state = crate::wire::StateReport {
        set_version: 2,
        applied_by: 3,
        digest_since: 4,
        digest_scheme: 5,
        is_sound: true,
        is_chosen: false,
        readable_through: Decree(6),
        started_after: Decree(7),
        digests: vec![(Decree(8), 9)],
        reproduced: None,
    };
    let stated = [2, 3, 4, 5, 1, 0, 6, 7, 1, 8, 9].map(u64::to_le_bytes);
    let mut all = vec![
        (Named::Busy(from), signal(b"RSLbusy ")),
        (Named::TakeOver(from), signal(b"RSLtake ")),
        (Named::TransferRequest(from), signal(b"RSLnamed")),
        (Named::PreferredTransferRequest(from), signal(b"RSLprefd")),
        (Named::Subscribe(from), signal(b"RSLsubs ")),
        (Named::VoteLearned(learner), Message::VoteAccepted(learner)),
        (
            Named::ReadIndexQuery(Header::anonymous(V6), 5),
            Message::StatusQuery(Header { decree: read, ..nobody }),
        ),
        (
            Named::Inquiry(Header::anonymous(V6), 5),
            Message::StatusQuery(Header { decree: inquiry, ..nobody }),
        ),
        (read_index(false), response(read, 0, 4)),
        (read_index(true), response(read, i64::MIN, 4)),
        (holds(None), response(inquiry, 0, 4)),
        (holds(Some(Doubt { run: 9, has_history: false })), response(inquiry, 9, 16)),
        (holds(Some(Doubt { run: 9, has_history: true })), response(inquiry, 9, 17)),
        (Named::Receipt(sender(), ()), Message::Prepare(carrier(8, &[], b""))),
        (Named::Summary(sender(), summary), Message::Prepare(carrier(9, &[1, 2, 3, 1, 4, 5, 6], &[0; 5]))),
        (Named::Reminder(sender(), reminder), Message::Prepare(carrier(10, &[1, 2, 3], &[0; 5]))),
        (
            Named::ForwardsEnded(sender(), vec![BatchId { run: 5, number: 6 }]),
            Message::Prepare(carrier(11, &[1, 5, 6], b"")),
        ),
        (Named::ServiceReport(sender(), report.clone()), Message::Prepare(carrier(12, &reported, &[0; 12]))),
        (
            Named::ServiceAnswer(
                sender(),
                ServiceReport {
                    state: Some(state),
                    digest_took: Some(Duration::from_micros(3)),
                    checked: Some(crate::wire::Checked::Contradicted),
                    max_set_version: Some(5),
                    has_way_back: Some(true),
                    max_by_order: Some(6),
                    ordered_version: Some(7),
                    ..report
                },
            ),
            Message::Prepare(carrier(
                13,
                &reported,
                &[
                    b"\0\0\0\0\x01",
                    stated.as_flattened(),
                    b"\0\x01\x03\0\0\0\0\0\0\0\x01\x04\0\0\0\0\0\0\0\0",
                    b"\x01\x05\0\0\0\0\0\0\0",
                    b"\x01\x01\0\0\0\0\0\0\0",
                    b"\x01\x06\0\0\0\0\0\0\0",
                    b"\x01\x07\0\0\0\0\0\0\0",
                ]
                .concat(),
            )),
        ),
        (
            Named::MemberNote(
                sender(),
                crate::wire::MemberNote { configuration: 3, is_ready: true, ..Default::default() },
            ),
            Message::Prepare(carrier(14, &[3, 1, 0], b"\0\0\0\0")),
        ),
        (
            Named::Successor(sender(), "7".parse().unwrap()),
            Message::Prepare(carrier(15, &[u64::from(b'7'), 0, 0, 0, 0, 0, 0, 0], b"")),
        ),
        (Named::Ping(sender(), Instant(7)), Message::Prepare(carrier(16, &[7], b""))),
        (Named::Pong(sender(), Instant(7)), Message::Prepare(carrier(17, &[7], b""))),
        (Named::Unknown(carrier(0, &[], b"")), Message::Prepare(carrier(0, &[], b""))),
    ];
    all.extend(parcels().into_iter().map(|(named, carrier)| (named, Message::Prepare(carrier))));
    all
}

/// [V7-29] [V7-30] [V7-31]
#[test]
fn every_kind_has_its_name_and_keeps_its_bytes() {
    let mut all = own_messages();
    for message in smallest_messages(V6) {
        assert_eq!(message.kind().to_string(), format!("{:?}", message.id()));
        all.push((message.clone().into(), message));
    }
    for (named, envelope) in &all {
        assert_eq!(
            Message::from(named.clone()).encode_announcing(None),
            envelope.encode_announcing(None),
            "{named:?}"
        );
        assert_eq!(&Named::from(envelope.clone()), named);
        assert_eq!(envelope.kind(), named.kind());
        // A replica that knows only the envelope judges a connection by it, and gets no reminders or pings.
        let is_judged_alike = named.traits().is_answer == envelope.traits().is_answer;
        assert!(
            is_judged_alike
                || matches!(named.kind(), Kind::Reminder | Kind::ServiceAnswer | Kind::Ping | Kind::Pong),
            "{named:?}"
        );
    }
    let seen: BTreeSet<Kind> = all.iter().map(|(named, _)| named.kind()).collect();
    assert_eq!(Vec::from_iter(seen), Kind::ALL);
}

#[test]
fn a_legacy_message_that_resembles_ours_keeps_its_name() {
    let prepare = Prepare { header: header(V6), ..carrier(3, &[3], b"") };
    assert_eq!(Named::from(Message::Prepare(prepare.clone())), Named::Prepare(prepare));
    let query = Header { decree: Decree(1 << 62), ..header(V6) };
    assert_eq!(Named::from(Message::StatusQuery(query)), Named::StatusQuery(query));
}

#[test]
fn a_learner_never_sends_a_ballot() {
    assert_eq!(Message::from(Named::VoteLearned(header(V6))).header().ballot, Ballot::EMPTY);
}

#[test]
fn a_parcel_arrives_whole_or_not_at_all() {
    let mut malformed = vec![carrier(4, &[5, 6, 1, 0], b""), carrier(5, &[3, u64::MAX], b"")];
    for (named, whole) in parcels() {
        assert!(parcel::is_carrier(&whole));
        assert_eq!(Named::from(Message::Prepare(whole.clone())), named);
        let optional_fields = match named {
            Named::HeartbeatResponse(..) => 2,
            Named::Forward(..) => 1,
            _ => 0,
        };
        let least = whole.cookie.len() - optional_fields;
        assert_eq!(
            Named::from(Message::Prepare(Prepare { cookie: whole.cookie.slice(..least), ..whole })),
            named
        );
        malformed.extend((4..least).map(|end| Prepare { cookie: whole.cookie.slice(..end), ..whole }));
    }
    for carrier in malformed {
        assert_eq!(Named::from(Message::Prepare(carrier.clone())), Named::Unknown(carrier));
    }
}

bodies! {
    /// A placement as a later release might declare it.
    struct Later {
        decree: Decree,
        batches: Vec<(BatchId, u32)>,
        executed: Option<Decree>,
        address: Option<Bytes>,
    }
}

fn later() -> Later {
    Later { decree: Decree(3), batches: Vec::new(), executed: None, address: Some("here".into()) }
}

fn read_as_later(message: &Message) -> Later {
    let Message::Prepare(carrier) = message else { panic!("{message:?}") };
    Later::read(&mut parcel::open(carrier).unwrap().2).unwrap()
}

/// [V7-31]
#[test]
fn an_added_field_is_ignored_by_earlier_releases_and_absent_in_their_messages() {
    let present = Named::ForwardPlaced(sender(), Placement { decree: Decree(3), batches: Vec::new() });
    let sent = parcel::pack(&header(V6), 5, &later());
    assert_eq!(read_as_later(&sent), later());
    assert_eq!(Named::from(sent), present);
    assert_eq!(read_as_later(&present.into()), Later { address: None, ..later() });
}

/// [V7-31] [WIRE-12]
#[test]
fn an_added_message_reaches_only_those_that_know_its_id() {
    for (version, number) in [(V1, 8), (V3, 100), (V6, 255)] {
        let sent = parcel::pack(&header(version), number, &later());
        assert!(!sent.has_legacy_id());
        let bytes = sent.encode_announcing(None).unwrap();
        // This decoder knows only the ids of legacy replicas.
        assert_eq!(Message::decode(&bytes), Err(DecodeError::UnknownId(256)));
        let received = Message::decode_packet_payload(&extended(&bytes, b"surplus")).unwrap();
        assert_eq!((&received, read_as_later(&received)), (&sent, later()));
        assert!((0..bytes.len()).all(|end| Message::decode_packet_payload(&bytes.slice(..end)).is_err()));
        let no_parcel = patched(&bytes, version.base_size(), b"RSL-");
        assert_eq!(Message::decode_packet_payload(&no_parcel), Err(DecodeError::UnknownId(256)));
    }
    assert_eq!(Named::from(parcel::pack(&header(V6), 255, &later())).kind(), Kind::Unknown);
}
