//! Seeds in our own formats, for which there is no golden data.

use std::net::Ipv4Addr;

use bytes::Bytes;
use rsl_core::replicated::Application as _;
use rsl_core::types::{Ballot, Decree, DirectoryId, MemberId, MemberSet, Node, ProtocolVersion, SetId};
use rsl_core_fuzz::NOTE_SEPARATOR;
use rsl_core_fuzz::state::State;
use rsl_core_node::files::send_state;
use rsl_core_node::replicated::{Clients, Kind, RequestId, Time};
use rsl_core_protocol::format::{
    ExecutionNote, FileNote, Identity, JournalBlock, JournalKey, JournalMark, Lineage, Progress, Promise,
    Repairs,
};
use rsl_core_protocol::wire::admin::{Answer, Description, Edit, Request};
use rsl_core_protocol::wire::{
    Announcement, BatchId, Doubt, Forward, Header, InquiryResponse, LaneAddress, LogRange, Message, Named,
    Placement, ReadIndexResponse, StatusResponse, offer_lane,
};
use rsl_core_storage::StoredPosition;

use super::Result;

type Seeds = Vec<Vec<u8>>;

const IP: Ipv4Addr = Ipv4Addr::LOCALHOST;
const DIRECTORY: DirectoryId = DirectoryId::from_bytes([1; 16]).expect("it is not zero");

/// Each target with its seeds.
pub fn all() -> Result<[(&'static str, Seeds); 13]> {
    Ok([
        ("named", [named(ProtocolVersion::V3)?, named(ProtocolVersion::V6)?].concat()),
        ("admin", admin()?),
        ("state_transfer", state_transfer()?),
        ("side_files", side_files()?),
        ("journal", journal()),
        ("replicated", replicated()?),
        ("settings", settings()),
        ("saved_state", saved_state()?),
        ("json_command", json_command()),
        ("trunk", trunk()),
        ("fingerprint", json_command()),
        ("text_input", text_input()),
        ("certificates", certificates()?),
    ])
}

/// Without the checksum at the end, which the target adds.
fn unsealed(bytes: Bytes) -> Vec<u8> {
    bytes[..bytes.len() - 8].to_vec()
}

fn named(version: ProtocolVersion) -> Result<Seeds> {
    let (member, id) = (MemberId::from_number(1), BatchId { run: 5, number: 6 });
    let header = Header::new(version, member, Decree(3), 1, Ballot::new(7, member));
    let (query, log, max_ballot) = (header.position(), LogRange::default(), header.ballot);
    let status = StatusResponse { header, query, last_received_ago: 5, log, max_ballot, state: 2 };
    let (mut forward, mut placement) = (Forward::default(), Placement::default());
    (forward.requests, placement.batches) = (vec!["a".into(), "bc".into()], vec![(id, 0), (id, 2)]);
    let doubt = Some(Doubt { run: 9, has_history: true });
    let mut seeds = Vec::new();
    for named in [
        Named::Busy(header),
        Named::TakeOver(header),
        Named::TransferRequest(header),
        Named::PreferredTransferRequest(header),
        Named::Subscribe(header),
        Named::Heartbeat(header, Default::default()),
        Named::HeartbeatResponse(header, Default::default()),
        Named::Chosen(header, Decree(3)),
        Named::Forward(header, forward),
        Named::ForwardPlaced(header, placement),
        Named::ForwardRepeated(header, id),
        Named::ForwardRefused(header, id),
        Named::VoteLearned(header),
        Named::ReadIndexQuery(Header::anonymous(version), 1),
        Named::ReadIndexResponse(ReadIndexResponse { number: 1, status, is_chosen: true }),
        Named::Inquiry(Header::anonymous(version), 1),
        Named::InquiryResponse(InquiryResponse { number: 1, status, doubt }),
    ] {
        seeds.push(Message::from(named).encode_announcing(None)?.to_vec());
    }
    let (query, lane) = (Message::StatusQuery(header), LaneAddress([7; 32]));
    let announcement = Announcement::new(1, DIRECTORY, IP, 1, 2);
    for announcement in [announcement, announcement.with_lane(Some(lane))] {
        seeds.push(unsealed(query.encode_announcing(Some(&announcement))?));
    }
    seeds.push(unsealed(offer_lane(&query.encode()?, &lane)));
    Ok(seeds)
}

fn admin() -> Result<Seeds> {
    let (id, decree) = (MemberId::from_number(1), Decree(9));
    let node = Node { id, ip: IP, rsl_port: 1, learn_port: 2, app_port: 0, host_name: "host".into() };
    let members = MemberSet { nodes: vec![node.clone()], cookie: "cookie".into() };
    let description =
        Description { members: members.clone(), followers: vec![(id, decree)], ..Description::default() };
    let changes = [Edit::Add(node), Edit::Promote(id), Edit::Remove(id)]
        .map(|edit| Request::Change { edit, force: true });
    let copy = Request::Copy { at_least: Some(decree), pause_ms: 500, is_spare: false };
    let requests = [Request::Describe, Request::Transfer(id), Request::Checkpoint(decree), copy];
    let answers = [
        Answer::Description(Box::new(description)),
        Answer::Failed("why".into()),
        Answer::File(8),
        Answer::State(decree, 1, members),
    ];
    let frames =
        changes.iter().chain(&requests).map(Request::encode).chain(answers.iter().map(Answer::encode));
    let mut seeds = frames.map(|frame| Ok(frame?.to_vec())).collect::<Result<Seeds>>()?;
    seeds.push(b"\\\\.\\pipe\\rsl-admin-0a1b\nS-1-5-18\n".to_vec());
    Ok(seeds)
}

fn state_transfer() -> Result<Seeds> {
    let stream = |pieces| {
        let mut sent = Vec::new();
        send_state(&mut sent, |into| {
            (0..pieces).try_for_each(|_| into.write_all(b"piece").and_then(|()| into.flush()))
        })?;
        Ok(sent)
    };
    (0..3).map(stream).collect()
}

fn side_files() -> Result<Seeds> {
    let promise = Promise { relearn: Some(Promise::all_lost(1)), ..Promise::default() };
    let identity = Identity::new(DIRECTORY, MemberId::from_number(1), IP, 1, 2);
    let mark = JournalMark { key: JournalKey([1; 16]), since: 1, journal: "../journal".to_owned() };
    let mut repairs = Repairs::default();
    repairs.add_skips(&["17.3".parse()?]);
    let mut seeds =
        [Progress::default().encode(), promise.encode(), identity.encode(), mark.encode(), repairs.encode()]
            .map(unsealed)
            .to_vec();
    let set = |byte| SetId::from_bytes([byte; 16]).expect("it is not zero");
    seeds.push(unsealed(Lineage { set: set(1), forks: Vec::new() }.fork(set(2), Decree(9)).encode()));
    seeds.push(ExecutionNote::default().encode().into_bytes());
    seeds.extend(["12.log", "12.codex", "12.copied"].map(Vec::from));
    let mut pointer = Vec::new();
    StoredPosition::default().write_pointer(Decree(1), &mut pointer)?;
    seeds.push(pointer);
    Ok(seeds)
}

fn journal() -> Seeds {
    let file = |number| {
        let (mut first, mut second) = (JournalBlock::default(), JournalBlock::default());
        first.note(FileNote::Size(1024));
        second.add(JournalKey([1; 16]), Decree(0), 0, &[7; 100]);
        [first.finish(number), second.finish(number)].concat()
    };
    vec![file(1), file(1 << 32 | 1)]
}

fn replicated() -> Result<Seeds> {
    let numbers =
        |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    let answers = [&numbers(&[1, 2, 3])[..], b"yes", &numbers(&[4, 5, u64::MAX])].concat();
    let forgotten = [&[1][..], &numbers(&[3, 1, 8, 9])].concat();
    let plain = [b"RSLAPP01", &numbers(&[2])[..], &answers].concat();
    let with_forgotten = [b"RSLAPP02", &plain[8..], &forgotten].concat();
    let with_time = [b"RSLAPP03", &numbers(&[7])[..], &[1], &forgotten, &with_forgotten].concat();
    let head = [b"RSLNOTE1", &numbers(&[1, 1, 5, 7])[..], &2_u32.to_le_bytes()].concat();
    let notes = [head, with_time.clone(), answers].join(&NOTE_SEPARATOR);
    let key = numbers(&[0, 1, 1, 2, 9, 7, u64::MAX]);
    let with_key = [b"RSLAPP07", &key[..], &[1], &[9; 32], &plain].concat();
    let mut seeds = vec![plain, with_forgotten, with_time, with_key];
    seeds.iter().try_for_each(|seed| Clients::load(&mut &seed[..]).map(drop))?;
    seeds.push(notes);
    // A digest in the log, and the position of a subscription.
    seeds.extend([numbers(&[9, 7, 2 << 32 | 1, 3 << 32 | 1]), numbers(&[9, 0x8001_0002])]);
    let id = RequestId { client: 1, number: 2 };
    for kind in [Kind::Command, Kind::Numbered(id), Kind::Checked(id), Kind::Checkpoint, Kind::Alarm] {
        seeds.extend([None, Some(Time(7))].map(|time| [&kind.bare(time)[..], b"command"].concat()));
    }
    Ok(seeds)
}

fn settings() -> Seeds {
    let mut seeds =
        ["1=127.0.0.1:7000", "a=[::1]:7000", "b=localhost:7000", "listen=[::1]:7000"].map(Vec::from).to_vec();
    seeds.extend(["17.3", "0x1f", "dir:certs", "1@127.0.0.1:4000, 2@[::1]:4010;3@host:4020"].map(Vec::from));
    let fingerprint = format!("SHA1 Fingerprint={}", ["AB"; 20].join(":"));
    seeds.extend(["1f".repeat(16), "1f".repeat(20), "1f".repeat(32), fingerprint].map(Vec::from));
    for (name, rest) in [("election_delay", "s 1000ms"), ("queue_limit", ".9"), ("max_logs", "")] {
        seeds.push(format!("{name}={}{rest}", u64::MAX).into());
    }
    for setting in rsl_core::settings::ALL {
        seeds.push(format!("{}={}", setting.name, setting.alone.unwrap_or(setting.default)).into());
        seeds.extend(setting.other_name.map(|name| format!("{name}=10").into()));
    }
    seeds
}

fn saved_state() -> Result<Seeds> {
    let mut seeds = Vec::new();
    for state in [State::default(), State::for_json(), State::for_cbor(), State::deep()] {
        let mut saved = Vec::new();
        state.save(&mut saved)?;
        seeds.push(saved);
    }
    Ok(seeds)
}

fn json_command() -> Seeds {
    [
        r#"{"amount":1,"by":{}}"#,
        r#"{"sum":340282366920938463463374607431768211455,"limit":0.5,"nested":3,"later":null} "#,
        r#"{"parts":[{"amount":2},{"amount":3,"tip":false}],"names":["a","b:\"c"],"steps":[{"key":1}]} "#,
        r#"{"by":{"a":{"kind":"Cash","number":2},"b":{"kind":"Card","number":1}}} "#,
    ]
    .map(Vec::from)
    .to_vec()
}

/// The first byte is the size of the pieces in which the rest arrives.
fn trunk() -> Seeds {
    let header = |length: u32| [&[5; 16][..], &length.to_le_bytes()].concat();
    vec![[&b"\x03RSLTRUNK"[..], &[1; 8], &header(2), b"ab", &header(0), &header(u32::MAX)].concat()]
}

/// A list of members as a cookie holds it.
pub fn wanted_members() -> Result<Vec<u8>> {
    let id = MemberId::from_number(1);
    let node = Node { id, ip: IP, rsl_port: 1, learn_port: 2, app_port: 0, host_name: "host".into() };
    let nobody = MemberSet { nodes: Vec::new(), cookie: Bytes::new() };
    Ok(nobody.with_wish_from(1, &[node], &nobody).ok_or("the cookie has no room")?.cookie.to_vec())
}

fn text_input() -> Seeds {
    let texts = [
        "0x03, 0x00 2a\r\n",
        "2027-01-02T03:04:05+01:00",
        "12.3",
        "1m30s",
        "'1@host:20000:20001, 2@[::1]:5'",
    ];
    texts.map(Vec::from).to_vec()
}

fn certificates() -> Result<Seeds> {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["a".to_owned()])?;
    let pem = cert.pem() + &signing_key.serialize_pem();
    Ok(vec![pem.into_bytes(), [cert.der(), &signing_key.serialize_der()[..]].concat()])
}
