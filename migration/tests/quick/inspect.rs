//! Tests the exit codes, JSON output and text output of `rsl inspect` and `rsl verify`.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use migration::inspect::inspect_json;
use migration::inspect::restart::Members;
use rsl_core::types::{
    Ballot, Configuration, Decree, DirectoryId, MemberId, MemberSet, Node, ProtocolVersion, SetClaim, SetId,
    SetProposal,
};
use rsl_core_protocol::format::{CheckpointHeader, Identity, LOCK_FILE, PROGRESS_FILE, Progress, Record};
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use serde_json::Value;

fn rsl(arguments: &[&str], path: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_rsl")).args(arguments).arg(path).output().unwrap()
}

/// An empty vote as a padded log record.
fn vote(decree: u64) -> Vec<u8> {
    let member = MemberId::from_number(1);
    let header = Header::new(ProtocolVersion::V4, member, Decree(decree), 1, Ballot::new(1, member));
    let mut bytes =
        Record::Vote(Vote::new(header, &VoteContent::default()).unwrap()).encode().unwrap().to_vec();
    bytes.resize(512, 0);
    bytes
}

/// For an intact directory, the exit code is 0, `verify` is silent, and `inspect --json` prints one
/// JSON value.
#[test]
fn sound_files_pass() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0.log"), [vote(0), vote(1)].concat()).unwrap();
    let verified = rsl(&["verify"], dir.path());
    assert_eq!((verified.status.code(), verified.stdout.len()), (Some(0), 0));
    let inspected = rsl(&["inspect", "--json"], dir.path());
    assert_eq!(inspected.status.code(), Some(0));
    let value: serde_json::Value = serde_json::from_slice(&inspected.stdout).unwrap();
    assert_eq!(value["files"]["0.log"]["messages"].as_array().unwrap().len(), 2);
    assert_eq!(value["restart"]["maxAcceptedDecree"], 1);
    assert_eq!(value["restart"]["legacy"], "started");
    let text = String::from_utf8(rsl(&["inspect"], dir.path()).stdout).unwrap();
    assert!(text.contains("legacy replica   started"), "{text}");
    let members = ["inspect", "--members", "1@127.0.0.1:20000,2@127.0.0.1:20010:20011/host"];
    let text = String::from_utf8(rsl(&members, dir.path()).stdout).unwrap();
    assert!(text.contains("2 members known"), "{text}");
    assert_eq!(
        rsl(&["inspect", "--no-members"], dir.path()).status.code(),
        Some(1),
        "nobody says who the members are"
    );
}

/// Damage gives exit code 1, and the output names its location.
#[test]
fn damage_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = [vote(0), vote(1), vote(2)].concat();
    log[512 + 160] ^= 1;
    let path = dir.path().join("0.log");
    std::fs::write(&path, log).unwrap();
    for command in ["inspect", "verify"] {
        for path in [dir.path(), &path] {
            let output = rsl(&[command], path);
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(1), "{text}");
            assert!(text.contains("0.log at 512: Vote 1@1.1 has a wrong checksum"), "{text}");
        }
    }
    std::fs::write(dir.path().join("3.codex"), b"short").unwrap();
    let output = rsl(&["verify", "--json"], &dir.path().join("3.codex"));
    let value: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &value["ok"]), (Some(1), &false.into()));
}

/// A running member's newest log ends at an incomplete record, unless a later one is known to be durable.
#[test]
fn a_write_in_progress_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
    let expect = |code, words: &str| {
        for command in ["inspect", "verify"] {
            let output = rsl(&[command], dir.path());
            let text = String::from_utf8(output.stdout).unwrap();
            assert!(output.status.code() == Some(code) && text.contains(words), "{command}: {text}");
        }
    };
    write("0.log", &[vote(0), vote(1)].concat());
    write("2.log", &[vote(2), vec![0; 512], vote(4)].concat());
    expect(1, "2.log at 512");

    let lock = std::fs::File::create(dir.path().join(LOCK_FILE)).unwrap();
    lock.lock().unwrap();
    expect(0, "2.log is not checked beyond offset 512");
    let mut progress = Progress::default();
    progress.log = Some(Decree(2));
    for (chosen, code, words) in [(3, 1, "2.log at 512"), (2, 0, "is in use")] {
        progress.chosen = Decree(chosen);
        write(PROGRESS_FILE, &progress.encode());
        expect(code, words);
    }

    write("0.log", &[vote(0), vec![1; 512]].concat());
    expect(1, "0.log at 512");
    write("0.log", &vote(0));
    expect(1, "the decrees 1 to 1 are missing");
}

/// What `inspect --json` says of a single file.
fn inspected_file(name: &str, bytes: &[u8]) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    serde_json::from_slice(&inspect_json(&path, &Members::Assumed, Vec::new()).unwrap().1).unwrap()
}

/// A vote of version 4 for decree 4, which proposes a set of one member.
fn change_of_members() -> Vote {
    let id = MemberId::from_number(1);
    let host_name = "host".into();
    let node = Node { id, ip: Ipv4Addr::LOCALHOST, rsl_port: 1, learn_port: 2, app_port: 0, host_name };
    let members = Arc::new(MemberSet { nodes: vec![node], cookie: "".into() });
    let header = Header::new(ProtocolVersion::V4, id, Decree(4), 1, Ballot::new(1, id));
    Vote::new(header, &VoteContent { reconfiguration: Some(members), ..VoteContent::default() }).unwrap()
}

/// A damaged header is shown with the values that it stores, or with the field at which it ends [STOR-32].
#[test]
fn damaged_checkpoint_headers_are_shown_as_stored() {
    let next_vote = change_of_members();
    let members = Arc::clone(next_vote.reconfiguration().unwrap());
    let header = CheckpointHeader {
        version: ProtocolVersion::V4,
        member: MemberId::from_number(1),
        executed: Decree(3),
        promised: next_vote.ballot(),
        configuration: Some(Configuration { number: 1, initial_decree: Decree(1), members }),
        state_saved: false,
        size: 1024,
        block_size: 512,
        next_vote,
    };
    let with = |offset: usize, bytes: &[u8]| {
        let mut file = header.encode().unwrap().to_vec();
        file[offset..offset + bytes.len()].copy_from_slice(bytes);
        inspected_file("3.codex", &file)
    };
    // The header length is at 2, the promise at 86, the state flag at 250, and the next vote at 263.
    let problems: [(usize, &[u8], &str); 11] = [
        (0, &[9], "unknown version 9"),
        (2, &[5, 0], "header: version and length at offset 0 needs 6 bytes, 5 are left"),
        (2, &[6, 0], "header: checksum at offset 6 needs 8 bytes, 0 are left"),
        (2, &[250, 0], "header: state saved at offset 250 needs 1 bytes, 0 are left"),
        (2, &[251, 0], "header: size at offset 251 needs 8 bytes, 0 are left"),
        (2, &[3, 1], "header: checksum block size at offset 259 needs 4 bytes, 0 are left"),
        (86, &[0], "max ballot 0.1 is below the next vote's 1.1"),
        (251, &[1], "the file has 1024 bytes, the header says 1025"),
        (259, &[1], "blocks of 513 bytes"),
        (263 + 6, &[0; 8], "at 263: the next vote has a wrong checksum"),
        (263 + 18, &[3], "at 263: a Prepare in place of the next vote"),
    ];
    for (offset, bytes, problem) in problems {
        assert_eq!(with(offset, bytes)["problems"], serde_json::json!([format!("3.codex: {problem}")]));
    }
    for (offset, field, value) in
        [(6, "checksum", 7), (250, "stateSaved", 7), (259, "checksumBlockSize", 519)]
    {
        assert_eq!(with(offset, &[7])["files"]["3.codex"]["checkpoint"][field], value);
    }
}

/// The undefined bytes after the ids of a record are counted, even if its vote does not decode [STOR-34].
#[test]
fn bytes_after_ids_are_counted() {
    let mut record = Vec::new();
    Record::Vote(change_of_members()).append_to(&mut record).unwrap();
    // The ids of the sender, of the ballot's owner and of the proposed member.
    for id in [20, 100, 171] {
        record[id + 63] = 1;
    }
    let message =
        |record: &[u8]| inspected_file("4.log", record)["files"]["4.log"]["messages"][0]["msg"].take();
    let shown = message(&record);
    assert_eq!((&shown["nonzeroGarbageAfterNul"], &shown["isReconfiguration"]), (&3.into(), &1.into()));
    // The member's host name is now longer than the vote.
    record[171 + 64 + 9] = 1;
    let shown = message(&record);
    assert_eq!((&shown["nonzeroGarbageAfterNul"], &shown["isReconfiguration"]), (&3.into(), &Value::Null));
}

/// The exit codes and output of `inspect --json`, `inspect` and `verify --json`.
fn examined(dir: &Path) -> [(Option<i32>, String); 3] {
    [&["inspect", "--json"][..], &["inspect"], &["verify", "--json"]].map(|command| {
        let output = rsl(command, dir);
        assert!(output.stderr.is_empty(), "{output:?}");
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    })
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// The tools show a directory's set and member, and whether the set is settled. A directory without
/// an identity file is intact [V7-25].
#[test]
fn the_identity_is_shown() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0.log"), [vote(0), vote(1)].concat()).unwrap();
    let [(_, inspected), (_, text), (code, verified)] = examined(dir.path());
    assert_eq!((code, &json(&verified)["identity"]["state"]), (Some(0), &"absent".into()));
    assert_eq!(json(&inspected)["identity"], json(&verified)["identity"]);
    assert!(text.contains("there is no identity file"), "{text}");

    let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
    let member = MemberId::from_number(101);
    let mut identity = Identity::new(directory, member, Ipv4Addr::LOCALHOST, 20_000, 20_001);
    let set = SetId::from_bytes([0x5E; 16]).unwrap();
    let proposal = SetProposal { ballot: Ballot::new(7, member), set, accepted: true };
    let claims = [
        ("open", SetClaim::default(), "without an identity yet".to_owned()),
        (
            "proposed",
            SetClaim { settled: None, proposal: Some(proposal) },
            format!("{set} (identity proposed, not agreed yet)"),
        ),
        ("settled", SetClaim { settled: Some(set), proposal: None }, set.to_string()),
    ];
    for (state, claim, line) in claims {
        identity.claim = claim;
        std::fs::write(dir.path().join("identity.dat"), identity.encode()).unwrap();
        let [(_, inspected), (_, text), (code, verified)] = examined(dir.path());
        let (inspected, verified) = (json(&inspected), json(&verified));
        assert_eq!((code, &inspected["identity"]), (Some(0), &verified["identity"]));
        let found = &verified["identity"];
        assert_eq!(found["state"], state);
        assert_eq!(found["set"], serde_json::json!(claim.settled.map(|set| set.to_string())));
        assert_eq!(found["proposal"]["ballot"].is_array(), claim.proposal.is_some());
        assert_eq!((&found["memberId"], &found["rslPort"]), (&"101".into(), &20_000.into()));
        assert!(text.contains(&format!("  set              {line}\n")), "{text}");
        assert!(text.contains("101, last started at 127.0.0.1:20000"), "{text}");
        assert_eq!(inspected["otherNames"], serde_json::json!([]));
    }
}

/// A damaged identity file is reported with its consequence, and the history is still shown. An
/// unreadable one prevents a start, and the tools say so. Nothing is modified [V7-25].
#[test]
fn a_damaged_identity_is_named_with_what_follows() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0.log"), [vote(0), vote(1)].concat()).unwrap();
    let path = dir.path().join("identity.dat");
    let directory = DirectoryId::from_bytes([0xD1; 16]).unwrap();
    let identity = Identity::new(directory, MemberId::from_number(101), Ipv4Addr::LOCALHOST, 20_000, 20_001);
    let bytes = identity.encode();
    let mut flipped = bytes.to_vec();
    flipped[60] ^= 1;
    for damaged in [&b""[..], &bytes[..1], &bytes[..214], &flipped, b"RSLIDENT\x02\x00"] {
        std::fs::write(&path, damaged).unwrap();
        let [(first, inspected), (second, text), (third, verified)] = examined(dir.path());
        assert_eq!([first, second, third], [Some(1); 3]);
        let inspected = json(&inspected);
        assert_eq!(inspected["identity"]["state"], "damaged");
        assert_eq!(inspected["restart"]["outcome"], "started");
        assert_eq!(inspected["restart"]["maxAcceptedDecree"], 1);
        let line = json(&verified)["problems"][0].as_str().unwrap().to_owned();
        assert!(
            line.starts_with("identity.dat: ")
                && line.contains("a replica that starts here writes a new one"),
            "{line}"
        );
        assert!(text.contains(&format!("! {line}")), "{text}");
        assert_eq!(std::fs::read(&path).unwrap(), damaged);
    }
    std::fs::remove_file(&path).unwrap();
    let refused = || {
        let [(first, inspected), (second, text), (third, verified)] = examined(dir.path());
        assert_eq!([first, second, third], [Some(1); 3]);
        let inspected = json(&inspected);
        assert_eq!(inspected["identity"]["state"], "unreadable");
        assert_eq!(inspected["restart"]["outcome"], "failed");
        assert_eq!(json(&verified)["problems"].as_array().unwrap().len(), 1);
        for text in [text, verified] {
            assert!(text.contains("a replica does not start here"), "{text}");
        }
        let output = rsl(&["check-upgrade", "--json"], dir.path());
        let checked = json(&String::from_utf8(output.stdout).unwrap());
        assert_eq!((output.status.code(), &checked["takeOver"]), (Some(1), &false.into()));
    };
    std::fs::create_dir(&path).unwrap();
    refused();
    std::fs::remove_dir(&path).unwrap();
    #[cfg(unix)]
    {
        // A link to itself is unreadable even for an administrator.
        std::os::unix::fs::symlink("identity.dat", &path).unwrap();
        refused();
    }
}

/// A missing path, or a file that is not a replica's, gives exit code 2 and nothing on stdout.
#[test]
fn unreadable_paths_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes.txt"), b"").unwrap();
    for name in ["missing.log", "notes.txt"] {
        for arguments in [&["inspect"][..], &["inspect", "--json"], &["verify"], &["verify", "--json"]] {
            let output = rsl(arguments, &dir.path().join(name));
            assert_eq!((output.status.code(), output.stdout.len()), (Some(2), 0), "{name}");
            assert!(!output.stderr.is_empty());
        }
    }
}
