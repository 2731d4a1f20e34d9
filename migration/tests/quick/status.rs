//! Tests the query, output and exit code of `rsl status`.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};

use migration::host::ports;
use rsl_core::types::{Ballot, Decree, DirectoryId, MemberId, Position, ProtocolVersion, SetId};
use rsl_core_protocol::wire::{Announcement, Header, LogRange, Message, StatusResponse};
use serde_json::Value;

fn learn_port(version: ProtocolVersion, id: &str) -> (String, Receiver<Vec<u8>>) {
    learn_port_of(version, id, None)
}

/// Starts a fake learn port that answers each request with a status in `version`. Without an
/// announcement it imitates a legacy replica. The receiver gets the requests.
fn learn_port_of(
    version: ProtocolVersion,
    id: &str,
    announcement: Option<Announcement>,
) -> (String, Receiver<Vec<u8>>) {
    changed_learn_port(version, id, announcement, |_| {})
}

/// The same with a status that `change` has edited.
fn changed_learn_port(
    version: ProtocolVersion,
    id: &str,
    announcement: Option<Announcement>,
    change: fn(&mut StatusResponse),
) -> (String, Receiver<Vec<u8>>) {
    // If the answer is slow, the tool asks again, and asks the next port too. No other test may have that.
    let lease = ports::lease(1).unwrap().remove(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, lease.first())).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let member = MemberId::from_bytes(id.as_bytes()).unwrap();
    let ballot = Ballot::new(7, member);
    let mut response = StatusResponse {
        header: Header {
            version,
            checksum: 0,
            member,
            decree: Decree(1000),
            configuration: 1,
            ballot,
            payload: 0,
        },
        query: Position::new(Decree(0), Ballot::EMPTY),
        last_received_ago: 12,
        log: LogRange {
            min_decree_in_log: Decree(10),
            checkpointed_decree: Decree(900),
            checkpoint_size: 4096,
        },
        max_ballot: Ballot::new(8, member),
        state: 2,
    };
    change(&mut response);
    let answer = Message::StatusResponse(response).encode_announcing(announcement.as_ref()).unwrap();
    let (seen, requests) = mpsc::channel();
    std::thread::spawn(move || {
        let _lease = lease;
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut request = vec![0; 48];
            // The tool ends with its first answer, and leaves its other connections.
            if stream.read_exact(&mut request).is_ok() {
                _ = seen.send(request);
                _ = stream.write_all(&answer);
            }
        }
    });
    (address, requests)
}

/// The answer may be in any version. The query uses a version that every replica can read [WIRE-34]
/// [WIRE-106].
#[test]
fn replicas_of_any_version_are_asked_and_shown() {
    let (old, old_request) = learn_port(ProtocolVersion::V1, "101");
    let (new, new_request) = learn_port(ProtocolVersion::V6, "alpha");
    let words = ["status", "--timeout", "60", "--json", &old, &new];
    let output = Command::new(env!("CARGO_BIN_EXE_rsl")).args(words).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    for (at, id, version) in [(0, "101", 1), (1, "alpha", 6)] {
        let replica = &answer["replicas"][at];
        assert_eq!(replica["id"], id);
        assert_eq!(replica["version"], version);
        assert_eq!(replica["role"], "secondary");
        assert_eq!(replica["decree"], 1000);
        assert_eq!(replica["ballot"], serde_json::json!([7, id]));
        assert_eq!(replica["maxBallot"], serde_json::json!([8, id]));
        assert_eq!(replica["minDecreeInLog"], 10);
        assert_eq!(replica["checkpointedDecree"], 900);
        assert_eq!(replica["checkpointSize"], 4096);
    }
    for request in [old_request, new_request] {
        let request = Message::decode(&request.recv().unwrap().into()).unwrap();
        assert!(matches!(request, Message::StatusQuery(header) if header.version == ProtocolVersion::V1));
    }
}

/// The output groups replicas by set, with one line per set. A legacy replica has no identity and
/// is not listed there [V7-1].
#[test]
fn the_sets_of_the_replicas_are_shown() {
    let announcement = |set: Option<u8>| {
        let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
        let mut word = Announcement::new(1, directory, Ipv4Addr::LOCALHOST, 20_000, 20_001);
        word.claim.settled = set.and_then(|byte| SetId::from_bytes([byte; 16]));
        Some(word)
    };
    let announcements = [
        announcement(Some(0x5E)),
        None,
        announcement(Some(0x0F)),
        announcement(None),
        announcement(Some(0x5E)),
    ];
    for json in [false, true] {
        let ports = announcements.map(|word| learn_port_of(ProtocolVersion::V6, "alpha", word).0);
        let mut command = Command::new(env!("CARGO_BIN_EXE_rsl"));
        command.args(["status", "--timeout", "60"]).args(&ports).args(json.then_some("--json"));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (ours, other) = ("5e".repeat(16), "0f".repeat(16));
        if json {
            let answer: Value = serde_json::from_str(&text).unwrap();
            let identity = |at: usize| answer["replicas"][at].get("identity");
            assert!(identity(1).is_none(), "{answer}");
            let found = |at: usize| identity(at).map(|found| (&found["state"], &found["set"]));
            assert_eq!(found(0), Some((&"settled".into(), &ours.into())));
            assert_eq!(found(2), Some((&"settled".into(), &other.into())));
            assert_eq!(found(3), Some((&"open".into(), &Value::Null)));
            assert_eq!(identity(3).unwrap()["directory"], "d1".repeat(16));
        } else {
            let sets: Vec<&str> = text.lines().filter(|line| line.starts_with("set ")).collect();
            let expected = [
                format!("set {other}: {}", ports[2]),
                format!("set {ours}: {}, {}", ports[0], ports[4]),
                format!("set without an identity yet: {}", ports[3]),
            ];
            assert_eq!(sets, expected);
            assert!(text.contains("takes requests without"), "{text}");
        }
    }
}

/// A member that lacks a feature of the oldest supported release is not taken for a legacy one.
#[test]
fn a_member_that_is_too_old_is_named() {
    let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
    let mut word = Announcement::new(1, directory, Ipv4Addr::LOCALHOST, 20_000, 20_001);
    word.features = Announcement::REQUEST_HASHES - 1;
    let run = |command: &str| {
        let (port, _) = learn_port_of(ProtocolVersion::V6, "alpha", Some(word));
        Command::new(env!("CARGO_BIN_EXE_rsl")).args([command, &port]).output().unwrap()
    };
    let shown = String::from_utf8(run("status").stdout).unwrap();
    assert!(shown.contains("release too old for this tool: "), "{shown}");

    let refused = run("checkpoint");
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(error.contains("member alpha runs a release before 2.0.0"), "{error}");
}

/// A replica that is still initializing may need the operator.
#[test]
fn a_newcomer_has_no_log_and_gets_no_reassurance() {
    let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
    let word = Announcement::new(1, directory, Ipv4Addr::LOCALHOST, 20_000, 20_001);
    let (port, _) = changed_learn_port(ProtocolVersion::V6, "alpha", Some(word), |status| {
        (status.state, status.log.min_decree_in_log) = (4, Decree(i64::MAX.unsigned_abs()));
    });
    let words = ["status", "--timeout", "60", &port];
    let output = Command::new(env!("CARGO_BIN_EXE_rsl")).args(words).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("without an identity yet") && text.contains(" none "), "{text}");
    assert!(!text.contains("Nothing to do"), "{text}");
}

#[test]
fn a_replica_that_does_not_answer_is_named_and_fails_the_command() {
    let (good, _request) = learn_port(ProtocolVersion::V4, "alpha");
    // Lease the port, so that no other test listens on it.
    let lease = ports::lease(1).unwrap().remove(0);
    let closed = format!("127.0.0.1:{}", lease.first());
    let run = |arguments: &[&str]| {
        let command = ["status", "--timeout", "60"];
        let output = Command::new(env!("CARGO_BIN_EXE_rsl")).args(command).args(arguments).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let (code, text) = run(&[&good, &closed, "no-port"]);
    assert_eq!(code, Some(1));
    assert!(text.contains("alpha") && text.contains("secondary"), "{text}");
    let reason = text.lines().find(|line| line.starts_with(&format!("{closed} does not answer: ")));
    assert!(reason.is_some_and(|line| line.contains("refused")), "the reason is below the table: {text}");
    assert!(!reason.unwrap().contains("learn port"), "it may as well be a packet port: {text}");
    assert!(text.contains("no-port"), "{text}");
    let (code, text) = run(&[&closed, "--json"]);
    assert_eq!(code, Some(1));
    let answer: Value = serde_json::from_str(&text).unwrap();
    assert!(answer["replicas"][0]["error"].as_str().unwrap().contains("refused"), "{answer}");
    assert_eq!(run(&[]).0, Some(2), "no replica named");
}
