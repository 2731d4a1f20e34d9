//! HARD clauses about restart: each in-memory directory is restored by legacy's rules and by ours.

use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::super::tests::{member, node};
use super::super::{NoStart, restore as legacy_restore};
use rsl_core_protocol::format::Record;
use rsl_core_protocol::types::{Ballot, Configuration, Decree, MemberSet, Position, ProtocolVersion};
use rsl_core_protocol::wire::{Header, Prepare, Vote, VoteContent};
use rsl_core_storage::{
    CheckpointReader, CheckpointWriter, Directory, MemDisk, NewCheckpoint, RestoreSettings, RestoreTarget,
    Restored, Retention, SaveAnswer, restore,
};

const ROOT: &str = "/data";
const V4: ProtocolVersion = ProtocolVersion::V4;

/// The outcome of a start.
enum Outcome {
    Up(Box<Restored>),
    Failed(String),
    Died(String),
}

type Start = fn(&MemDisk) -> Outcome;
/// The clause ids, and a test that returns whether their fault occurs with the given start
/// function.
type Case = (&'static str, fn(Start) -> bool);

/// An application that accepts every checkpoint and request.
struct App;

impl RestoreTarget for App {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        state.is_none_or(|state| state.read_to_end(&mut Vec::new()).is_ok())
    }

    fn execute(&mut self, _vote: &Vote) -> bool {
        false
    }

    fn reconfigured(&mut self, _configuration: &Configuration) {}

    fn save(&mut self, _into: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}

fn settings() -> RestoreSettings {
    RestoreSettings {
        member: member("1"),
        version: V4,
        initial_members: Some(members()),
        retention: Retention::default(),
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    }
}

fn open(disk: &MemDisk) -> Directory {
    Directory::open(Arc::new(disk.clone()), Path::new(ROOT)).unwrap()
}

fn legacy(disk: &MemDisk) -> Outcome {
    match legacy_restore(&open(disk), &settings(), &mut App) {
        Ok(restored) => Outcome::Up(Box::new(restored)),
        Err(NoStart::Failed(error)) => Outcome::Failed(error.to_string()),
        Err(NoStart::Died(why)) => Outcome::Died(why),
    }
}

fn ours(disk: &MemDisk) -> Outcome {
    match restore(&open(disk), &settings(), &mut App) {
        Ok(restored) => Outcome::Up(Box::new(restored)),
        Err(error) => Outcome::Failed(error.to_string()),
    }
}

fn up(outcome: Outcome) -> Box<Restored> {
    match outcome {
        Outcome::Up(restored) => restored,
        Outcome::Failed(why) | Outcome::Died(why) => panic!("{why}"),
    }
}

fn members() -> Arc<MemberSet> {
    Arc::new(MemberSet { nodes: (1..=3).map(node).collect(), cookie: Bytes::new() })
}

fn ballot(id: u32) -> Ballot {
    Ballot::new(id, member("1"))
}

fn header(version: ProtocolVersion, decree: u64, ballot: Ballot) -> Header {
    Header::new(version, member("1"), Decree(decree), 1, ballot)
}

fn vote_of(version: ProtocolVersion, decree: u64, id: u32, size: usize) -> Vote {
    let content = VoteContent { requests: vec![Bytes::from(vec![0x5A; size])], ..VoteContent::default() };
    Vote::new(header(version, decree, ballot(id)), &content).unwrap()
}

fn vote(decree: u64, id: u32) -> Record {
    Record::Vote(vote_of(V4, decree, id, 10))
}

fn prepare(decree: u64, id: u32) -> Record {
    Record::Prepare(Prepare { header: header(V4, decree, ballot(id)), cookie: Bytes::new() })
}

fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join(name)
}

fn put(disk: &MemDisk, name: &str, records: &[Record]) {
    let mut bytes = Vec::new();
    for record in records {
        record.append_to(&mut bytes).unwrap();
    }
    disk.put(&path(name), &bytes);
}

fn votes(range: std::ops::RangeInclusive<u64>) -> Vec<Record> {
    range.map(|decree| vote(decree, 1)).collect()
}

fn checkpoint(disk: &MemDisk, decree: u64, next_vote: Vote, state_saved: bool) {
    let new = NewCheckpoint {
        member: member("1"),
        version: next_vote.version(),
        executed: Decree(decree),
        promised: next_vote.ballot(),
        next_vote,
        configuration: Configuration { number: 1, initial_decree: Decree(0), members: members() },
        state_saved,
    };
    CheckpointWriter::new(&open(disk), new).unwrap().finish().unwrap();
}

fn empty() -> MemDisk {
    MemDisk::with_directory(Path::new(ROOT))
}

/// A shorter record overwrites the start of a torn one. The leftover bytes fail the next start.
fn stale_bytes_fail_the_start(start: Start) -> bool {
    let disk = empty();
    put(&disk, "0.log", &votes(0..=3));
    let mut bytes = disk.get(&path("0.log")).unwrap();
    let mut torn = Vec::new();
    Record::Vote(vote_of(V4, 4, 1, 6000)).append_to(&mut torn).unwrap();
    bytes.extend_from_slice(&torn[..2048]);
    disk.put(&path("0.log"), &bytes);
    let mut restored = up(start(&disk));
    restored.log.append(&vote(4, 1), None).unwrap();
    restored.log.flush().unwrap();
    drop(restored);
    matches!(start(&disk), Outcome::Failed(_))
}

/// A partial page at the end of the log fails the start.
fn partial_page_fails_the_start(start: Start) -> bool {
    let disk = empty();
    put(&disk, "0.log", &votes(0..=3));
    let mut bytes = disk.get(&path("0.log")).unwrap();
    bytes.extend_from_slice(&[0; 100]);
    disk.put(&path("0.log"), &bytes);
    matches!(start(&disk), Outcome::Failed(_))
}

/// The promise and the vote of decree 0 are forgotten.
fn decree_zero_is_forgotten(start: Start) -> bool {
    let disk = empty();
    put(&disk, "0.log", &[prepare(0, 2), vote(0, 2)]);
    let restored = up(start(&disk)).recovered;
    restored.promised == Ballot::EMPTY && restored.accepted.position() == Position::default()
}

/// A promise made after a bootstrap checkpoint is lost at the second restart.
fn promise_behind_a_bootstrap_is_lost(start: Start) -> bool {
    let disk = empty();
    let next = Vote::new(header(V4, 1, Ballot::EMPTY), &VoteContent::default()).unwrap();
    checkpoint(&disk, 0, next, false);
    put(&disk, "0.log", &[prepare(1, 3)]);
    assert_eq!(up(start(&disk)).recovered.promised, ballot(3));
    up(start(&disk)).recovered.promised != ballot(3)
}

/// A checkpoint whose file name has the wrong decree kills the process.
fn misnamed_checkpoint_is_fatal(start: Start) -> bool {
    let disk = empty();
    put(&disk, "0.log", &votes(0..=4));
    checkpoint(&disk, 3, vote_of(V4, 4, 1, 10), true);
    let bytes = disk.get(&path("3.codex")).unwrap();
    disk.put(&path("4.codex"), &bytes);
    matches!(start(&disk), Outcome::Died(_))
}

/// A file name without a number fails the start.
fn foreign_name_fails_the_start(start: Start) -> bool {
    let disk = empty();
    put(&disk, "0.log", &votes(0..=3));
    put(&disk, "backup.log", &votes(0..=3));
    matches!(start(&disk), Outcome::Failed(_))
}

/// A Prepare below a copied checkpoint kills the process at every start.
fn skipped_prepare_is_fatal(start: Start) -> bool {
    let disk = empty();
    checkpoint(&disk, 5, vote_of(V4, 6, 1, 10), true);
    let records = [votes(0..=3), vec![prepare(3, 4)]].concat();
    put(&disk, "0.log", &records);
    match start(&disk) {
        Outcome::Died(why) => why.contains("HARD-368"),
        outcome => {
            assert_eq!(up(outcome).recovered.promised, ballot(4));
            false
        }
    }
}

/// A promise at the decree of a checkpoint of version 2 is lost.
fn promise_of_an_old_checkpoint_is_lost(start: Start) -> bool {
    let disk = empty();
    checkpoint(&disk, 3, vote_of(ProtocolVersion::V2, 4, 1, 10), true);
    let records = [votes(0..=3), vec![prepare(3, 2)]].concat();
    put(&disk, "0.log", &records);
    up(start(&disk)).recovered.promised != ballot(2)
}

/// A log with a gap that an unusable checkpoint covers kills the process.
fn covered_gap_is_fatal(start: Start) -> bool {
    let disk = empty();
    checkpoint(&disk, 3, vote_of(V4, 4, 1, 10), true);
    put(&disk, "0.log", &votes(0..=5));
    put(&disk, "10.log", &votes(10..=12));
    disk.put(&path("9.codex"), b"damaged");
    matches!(start(&disk), Outcome::Died(_))
}

/// A Decision without its vote kills the process, whereas the clauses require a failed start.
fn lone_decision_is_fatal(start: Start) -> bool {
    let disk = empty();
    let records = [votes(0..=3), vec![Record::Decision(header(V4, 3, ballot(1)))]].concat();
    put(&disk, "0.log", &records);
    match start(&disk) {
        Outcome::Died(_) => true,
        Outcome::Failed(_) => false,
        Outcome::Up(_) => panic!("it starts"),
    }
}

/// The model of legacy's restart has each fault, and our restart has none [HARD-32] [HARD-33]
/// [HARD-36] [HARD-39] [HARD-40] [HARD-41] [HARD-48] [HARD-57] [HARD-367] [HARD-368] [HARD-369]
/// [HARD-370] [HARD-371] [HARD-374] [HARD-375].
#[test]
fn each_fault_is_legacys_and_not_ours() {
    let cases: &[Case] = &[
        ("HARD-32, HARD-367", stale_bytes_fail_the_start),
        ("HARD-33", partial_page_fails_the_start),
        ("HARD-39, HARD-369", decree_zero_is_forgotten),
        ("HARD-40, HARD-371", promise_behind_a_bootstrap_is_lost),
        ("HARD-41, HARD-370", promise_of_an_old_checkpoint_is_lost),
        ("HARD-48", misnamed_checkpoint_is_fatal),
        ("HARD-57", foreign_name_fails_the_start),
        ("HARD-368", skipped_prepare_is_fatal),
        ("HARD-374", covered_gap_is_fatal),
        ("HARD-36, HARD-375", lone_decision_is_fatal),
    ];
    for (clause, shows) in cases {
        assert!(shows(legacy), "{clause}: legacy's restart does not show it");
        assert!(!shows(ours), "{clause}: ours shows it");
    }
}
