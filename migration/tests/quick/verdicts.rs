//! Every tool refuses what a replica would refuse, with the same message. All tools also report a
//! bad path in the same way.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use migration::inspect::dir::WorkingDir;
use migration::inspect::restart::{Members, plan_start};
use rsl_core::types::{Ballot, Decree, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use rsl_core_storage::{Disk, OsDisk, make_checkpoint};

const MEMBERS: &str = "1@127.0.0.1:20000,2@127.0.0.1:20010,3@127.0.0.1:20020";
const TOOLS: [&[&str]; 5] = [
    &["verify"],
    &["inspect"],
    &["check-upgrade"],
    &["convert", "--truncate"],
    &["convert", "--members", MEMBERS, "--dry-run"],
];

fn rsl(arguments: &[&str], path: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_rsl")).args(arguments).arg(path).output().unwrap()
}

/// An empty vote as a padded log record.
fn vote(decree: u64) -> Vec<u8> {
    let member = MemberId::from_number(1);
    let header = Header::new(ProtocolVersion::V4, member, Decree(decree), 1, Ballot::new(1, member));
    let vote = Vote::new(header, &VoteContent::default()).unwrap();
    let mut bytes = Record::Vote(vote).encode().unwrap().to_vec();
    bytes.resize(512, 0);
    bytes
}

/// Writes an intact `9.codex`.
fn checkpoint(dir: &Path) {
    let node = |number: u8| Node {
        id: MemberId::from_number(number.into()),
        ip: [10, 0, 0, number].into(),
        rsl_port: 20_000,
        learn_port: 20_001,
        app_port: 0,
        host_name: Vec::new().into(),
    };
    let members = MemberSet { nodes: [1, 2, 3].map(node).to_vec(), ..MemberSet::default() };
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    make_checkpoint(&disk, dir, ProtocolVersion::V6, Decree(9), 1, Some(members), &mut |_| Ok(())).unwrap();
}

/// Writes a `9.codex` with a flipped bit in its configuration number [HARD-68].
fn damaged_checkpoint(dir: &Path) {
    checkpoint(dir);
    let path = dir.join("9.codex");
    let mut bytes = fs::read(&path).unwrap();
    bytes[154] ^= 2;
    fs::write(path, bytes).unwrap();
}

/// Every tool exits with code 1 for each directory. It prints the error that a start would report,
/// or says that there is nothing to start from [HARD-69] [STOR-61].
#[test]
fn what_a_start_refuses_every_tool_refuses() {
    type Fill = fn(&Path);
    let nothing = "the directory holds no log and no checkpoint";
    let cases: &[(&str, Fill, &str)] = &[
        ("empty", |_| {}, nothing),
        ("foreign files", |dir| fs::write(dir.join("notes.txt"), "x").unwrap(), nothing),
        ("a promise", |dir| fs::write(dir.join("defunct.txt"), [1, 0, 0, 0]).unwrap(), nothing),
        (
            "directories of members",
            |dir| {
                fs::create_dir(dir.join("101")).unwrap();
                fs::write(dir.join("101/0.log"), vote(0)).unwrap();
            },
            "name one of the directories in it that do: 101",
        ),
        ("a damaged checkpoint alone", damaged_checkpoint, "9.codex: the configuration number in its header"),
        (
            "an empty checkpoint alone",
            |dir| fs::write(dir.join("9.codex"), "").unwrap(),
            "9.codex: the header needs 512",
        ),
        (
            "a late log",
            |dir| fs::write(dir.join("5.log"), vote(5)).unwrap(),
            "the logs from decree 0 on are missing",
        ),
        (
            "a damaged promise file",
            |dir| {
                fs::write(dir.join("0.log"), vote(0)).unwrap();
                fs::write(dir.join("promise.dat"), "x").unwrap();
            },
            "does not start",
        ),
    ];
    for (name, fill, words) in cases {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path());
        let plan = plan_start(&WorkingDir::open(dir.path()).unwrap(), &Members::Assumed).unwrap();
        let refused = plan.outcome.err().map(|error| error.to_string());
        for tool in TOOLS {
            let output = rsl(tool, dir.path());
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(1), "{name}, {tool:?}: {text}");
            assert!(text.contains(words), "{name}, {tool:?}: {text}");
            if let Some(refused) = &refused {
                assert!(text.contains(&format!("does not start: {refused}")), "{name}, {tool:?}: {text}");
            }
        }
    }
}

/// A log or checkpoint that cannot be examined must not be treated as absent. This uses dangling
/// and self-referring links [HARD-64].
#[cfg(unix)]
#[test]
fn links_that_lead_nowhere() {
    use std::os::unix::fs::symlink;
    for (name, target) in [("3.log", "elsewhere/3.log"), ("3.log", "3.log"), ("1.codex", "elsewhere/1.codex")]
    {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("0.log"), [vote(0), vote(1), vote(2)].concat()).unwrap();
        symlink(target, dir.path().join(name)).unwrap();
        let plan = plan_start(&WorkingDir::open(dir.path()).unwrap(), &Members::Assumed).unwrap();
        let refused = plan.outcome.unwrap_err().to_string();
        assert!(refused.contains(name), "{refused}");
        for tool in TOOLS {
            let output = rsl(tool, dir.path());
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(1), "{name} to {target}, {tool:?}: {text}");
            assert!(text.contains(&format!("does not start: {refused}")), "{tool:?}: {text}");
        }
    }
}

/// A checkpoint that a replica skips is reported as damaged, even though the replica starts without
/// it [HARD-68].
#[test]
fn a_damaged_header_is_named() {
    let dir = tempfile::tempdir().unwrap();
    damaged_checkpoint(dir.path());
    fs::write(dir.path().join("0.log"), (0..12).flat_map(vote).collect::<Vec<u8>>()).unwrap();
    for tool in [&["verify"][..], &["inspect"], &["check-upgrade"]] {
        let output = rsl(tool, dir.path());
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(1), "{tool:?}: {text}");
        assert!(
            text.contains("9.codex") && text.contains("it is 3, the next vote has 1"),
            "{tool:?}: {text}"
        );
    }
    let text = String::from_utf8(rsl(&["check-upgrade"], dir.path()).stdout).unwrap();
    assert!(text.contains("a legacy replica finds configuration 3, this library 1"), "{text}");
}

/// `convert --members` replaces the members in the checkpoint and in a reconfiguration that a start
/// would execute. It also removes the directory's identity [HARD-68].
#[test]
fn new_members_are_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    checkpoint(dir.path());
    let one = MemberId::from_number(1);
    let header = Header::new(ProtocolVersion::V6, one, Decree(11), 1, Ballot::new(1, one));
    let old = Node {
        id: one,
        ip: [10, 0, 0, 1].into(),
        rsl_port: 20_000,
        learn_port: 0,
        app_port: 0,
        host_name: Vec::new().into(),
    };
    let members = Arc::new(MemberSet { nodes: vec![old], ..MemberSet::default() });
    let content = VoteContent { reconfiguration: Some(members), ..VoteContent::default() };
    let change = Record::Vote(Vote::new(header, &content).unwrap());
    let mut log = vote(10);
    for record in [change, Record::Decision(header)] {
        record.append_to(&mut log).unwrap();
    }
    fs::write(dir.path().join("10.log"), log).unwrap();
    fs::write(dir.path().join("identity.dat"), "x").unwrap();
    let output = rsl(&["convert", "--members", MEMBERS], dir.path());
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{text}");
    for change in
        ["10.log: members of 1 reconfiguration votes", "9.codex: version 6", "identity.dat: removed"]
    {
        assert!(text.contains(change), "{text}");
    }
    assert!(!dir.path().join("identity.dat").exists());
    let start =
        plan_start(&WorkingDir::open(dir.path()).unwrap(), &Members::Assumed).unwrap().outcome.unwrap();
    assert_eq!((start.executed, start.voting_configuration.number), (Decree(11), 2));
    let ports: Vec<u16> = start.voting_configuration.members.nodes.iter().map(|node| node.rsl_port).collect();
    assert_eq!(ports, [20_000, 20_010, 20_020]);
    assert!(rsl(&["verify"], dir.path()).status.success());
}

/// For a path that does not exist, every tool gives the same reason. The exit code is 2, or 1 for
/// the demo.
#[test]
fn paths_that_are_none() {
    let place = tempfile::tempdir().unwrap();
    let missing = place.path().join("missing");
    #[cfg_attr(not(unix), expect(unused_mut, reason = "only Unix has the case of a link"))]
    let mut cases = vec![(missing.clone(), "it does not exist")];
    #[cfg(unix)]
    {
        let link = place.path().join("link");
        std::os::unix::fs::symlink(&missing, &link).unwrap();
        cases.push((link, "it is a link to"));
    }
    for (path, words) in cases {
        for tool in TOOLS.iter().chain([&["demo", "--from"][..]].iter()) {
            let output = rsl(tool, &path);
            let text = String::from_utf8(output.stderr).unwrap();
            let code = if tool[0] == "demo" { 1 } else { 2 };
            assert_eq!((output.status.code(), output.stdout.len()), (Some(code), 0), "{tool:?}: {text}");
            assert!(text.contains(words) && text.contains(path.to_str().unwrap()), "{tool:?}: {text}");
        }
    }
    // The tools that need a directory say so when given a file.
    let file = place.path().join("0.log");
    fs::write(&file, vote(0)).unwrap();
    for tool in [&["check-upgrade"][..], &["convert", "--truncate"], &["demo", "--from"]] {
        let output = rsl(tool, &file);
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && text.contains("it is a file"), "{tool:?}: {text}");
    }
}
