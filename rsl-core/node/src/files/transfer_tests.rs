//! What a replica offers and sends: during an upgrade, and when its files are damaged.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use rsl_core_protocol::format::{FileName, Record};
use rsl_core_protocol::types::{Ballot, Configuration, Decree, MemberId, MemberSet, Node, ProtocolVersion};
use rsl_core_protocol::wire::{Header, Message, Vote, VoteContent, checksum};
use rsl_core_storage::{
    CheckpointReader, CheckpointWriter, Directory, Listing, MemDisk, NewCheckpoint, RestoreSettings,
    RestoreTarget, Retention, SAVED_BY, SaveAnswer, restore,
};

use super::sending::{send_checkpoint, send_log};
use crate::files::{FileSettings, Files, StoppedTimer, check_directory};
use crate::service_data::saved_by;
use crate::shared::{CallbackLock, NodeState, RequestQueue};

/// The checkpoints that the builds of versions 1 and 2 have saved.
const EARLIER: Decree = Decree(3);
const NEWER: Decree = Decree(6);

/// A build of this version.
struct Build(u32);

impl RestoreTarget for Build {
    fn load(&mut self, state: Option<&mut CheckpointReader>) -> bool {
        state.is_none_or(|state| saved_by(state).unwrap() <= self.0)
    }

    fn execute(&mut self, _: &Vote) -> bool {
        false
    }

    fn reconfigured(&mut self, _: &Configuration) {}

    fn save(&mut self, _: &mut dyn Write) -> SaveAnswer {
        SaveAnswer::Refused
    }
}

/// Starts a build on both checkpoints and one log, in a set of version 1.
fn start(build: Build) -> (MemDisk, Files) {
    start_on_logs(build, &[(0, 9)])
}

/// `logs` has the first and the last decree of each log.
fn start_on_logs(mut build: Build, logs: &[(u64, u64)]) -> (MemDisk, Files) {
    let (path, member, version) = (Path::new("/data"), MemberId::from_number(1), ProtocolVersion::V4);
    let disk = MemDisk::with_directory(path);
    let promised = Ballot::new(1, member);
    let vote = |decree: Decree| {
        Vote::new(Header::new(version, member, decree, 1, promised), &VoteContent::default()).unwrap()
    };
    for &(first, last) in logs {
        let mut log = Vec::new();
        for decree in first..=last {
            Record::Vote(vote(Decree(decree))).append_to(&mut log).unwrap();
        }
        disk.put(&path.join(format!("{first}.log")), &log);
    }
    let directory = Directory::open(Arc::new(disk.clone()), path).unwrap();
    let node = Node {
        id: member,
        ip: Ipv4Addr::LOCALHOST,
        rsl_port: 4000,
        learn_port: 0,
        app_port: 0,
        host_name: "host".into(),
    };
    let members = Arc::new(MemberSet { nodes: vec![node], ..MemberSet::default() });
    let marked = [&SAVED_BY[..], &2_u32.to_le_bytes()[..]].concat();
    for (executed, state) in [(EARLIER, b"an earlier state".to_vec()), (NEWER, marked)] {
        let configuration =
            Configuration { number: 1, initial_decree: Decree(1), members: Arc::clone(&members) };
        let next_vote = vote(executed.next());
        let new = NewCheckpoint {
            member,
            version,
            executed,
            next_vote,
            promised,
            configuration,
            state_saved: true,
        };
        let mut writer = CheckpointWriter::new(&directory, new).unwrap();
        writer.write_all(&state).unwrap();
        writer.finish().unwrap();
    }
    let retention = Retention::default();
    let settings = RestoreSettings {
        member,
        version,
        initial_members: Some(members),
        retention,
        refuse_damaged_tail: false,
        zeroes_ahead: 0,
    };
    let restored = restore(&directory, &settings, &mut build).unwrap();
    let index = Arc::clone(restored.log.index());
    directory.serve_older_logs(&index);
    let settings = FileSettings {
        retention,
        member,
        max_header: 0,
        alert_size: 0,
        alert_space: 0,
        checkpoint_rate: 0,
        reserve: 0,
    };
    let loaded = restored.recovered.checkpoint.map(|info| info.decree);
    let files = Files::new(directory, index, settings, loaded, Arc::new(StoppedTimer));
    files.keep_way_back((build.0 > 1).then_some(1));
    files.find_way_back();
    (disk, files)
}

/// Deletes a file, and returns what the next check misses.
fn delete(files: &Files, name: FileName) -> Vec<FileName> {
    files.directory.disk().remove(&files.directory.file(name)).unwrap();
    check_directory(files, &node_state()).lost
}

fn offered(files: &Files) -> Option<Decree> {
    files.offered().map(|range| range.checkpointed_decree)
}

/// [V7-63]
#[test]
fn a_deleted_checkpoint_is_not_offered() {
    let (_, files) = start(Build(2));
    assert_eq!(offered(&files), Some(EARLIER));
    assert!(delete(&files, FileName::Checkpoint(EARLIER)).is_empty());
    assert_eq!(offered(&files), Some(Decree::ZERO), "the log has the whole history");
}

/// [V7-63]
#[test]
fn a_damaged_checkpoint_is_not_offered() {
    let (disk, files) = start(Build(2));
    assert!(!files.scrub(&|| true));
    assert_eq!(offered(&files), Some(EARLIER));
    disk.put(&files.checkpoint_path(EARLIER), b"damaged");
    assert!(!files.scrub(&|| true), "a newer checkpoint has replaced it already");
    assert_eq!(offered(&files), None);
}

/// [XFER-56]
#[test]
fn scrubs_replace_a_damaged_file_once() {
    for (name, from_end) in [(FileName::Checkpoint(NEWER), 3), (FileName::Log(Decree::ZERO), 500)] {
        let (disk, files) = start(Build(2));
        flip(&disk, &files, name, from_end);
        assert!(files.scrub(&|| true), "{name}");
        assert!(!files.scrub(&|| true), "{name}");
        assert_eq!(files.checkpoints().damaged_files, 1);
    }
}

/// [V7-63]
#[test]
fn the_checkpoints_of_a_withdrawn_build_make_room_for_a_new_one() {
    let (disk, mut files) = start(Build(1));
    let (unmarked, marked) = (Decree(4), Decree(5));
    for (original, copy) in [(EARLIER, unmarked), (NEWER, marked)] {
        disk.put(&files.checkpoint_path(copy), &disk.get(&files.checkpoint_path(original)).unwrap());
    }
    files.skipped = vec![unmarked, marked, NEWER];
    let left_by_a_save = || {
        files.making_room(std::io::sink()).write_all(b"a state").unwrap();
        Listing::read(&disk, files.directory.path()).unwrap().checkpoints
    };
    assert_eq!(left_by_a_save(), [EARLIER, unmarked, marked, NEWER]);
    disk.set_full(true);
    assert_eq!(left_by_a_save(), [EARLIER, unmarked, NEWER]);
}

/// [HARD-399]
#[test]
fn the_checkpoint_of_a_withdrawn_build_replaces_no_deleted_file() {
    let (_, files) = start(Build(1));
    let (checkpoint, log) = (FileName::Checkpoint(EARLIER), FileName::Log(Decree::ZERO));
    assert_eq!(delete(&files, log), [log]);
    assert_eq!(delete(&files, checkpoint), [checkpoint, log]);
}

fn node_state() -> NodeState {
    NodeState::new(RequestQueue::new(1, 1), 0, CallbackLock::default())
}

fn fetch(files: &Files, request: fn(Header) -> Message, decree: Decree) -> Vec<u8> {
    let header = Header::new(ProtocolVersion::V4, MemberId::EMPTY, decree, 1, Ballot::EMPTY);
    let mut bytes = Vec::new();
    files.answer_fetch(&node_state(), &request(header), &mut bytes, &|_, _| {}).unwrap();
    bytes
}

/// Flips a bit, and returns the bytes that the file had before.
fn flip(disk: &MemDisk, files: &Files, name: FileName, from_end: usize) -> Vec<u8> {
    let path = files.directory.file(name);
    let good = disk.get(&path).unwrap();
    let mut bad = good.clone();
    bad[good.len() - from_end] ^= 1;
    disk.put(&path, &bad);
    good
}

/// The checkpoint and the first vote that are offered in place of damaged files.
fn substitute(files: &Files) -> Option<(Decree, Decree)> {
    check_directory(files, &node_state());
    files.substitute().map(|range| (range.checkpointed_decree, range.min_decree_in_log))
}

/// [V7-63] [XFER-56]
#[test]
fn a_transfer_that_meets_damage_ends_the_way_back() {
    let (disk, files) = start_on_logs(Build(2), &[(0, 4), (5, 9)]);
    flip(&disk, &files, FileName::Log(Decree::ZERO), 500);
    assert_eq!(fetch(&files, Message::FetchVotes, NEWER.next()).len(), 3 * 512);
    assert_eq!(offered(&files), Some(EARLIER));
    assert!(fetch(&files, Message::FetchVotes, EARLIER.next()).is_empty());
    assert_eq!(offered(&files), None);
}

/// [XFER-56]
#[test]
fn an_older_checkpoint_stands_in_until_the_damaged_one_is_replaced() {
    let (disk, mut files) = start(Build(1));
    files.set_checkpoint(NEWER);
    let whole = fetch(&files, Message::FetchCheckpoint, NEWER);
    assert_eq!(flip(&disk, &files, FileName::Checkpoint(NEWER), 9), whole);
    assert!(fetch(&files, Message::FetchCheckpoint, EARLIER).is_empty());
    assert_eq!(fetch(&files, Message::FetchCheckpoint, NEWER), whole[..whole.len() / 512 * 512]);
    assert_eq!(substitute(&files), Some((EARLIER, EARLIER.next())));
    assert_eq!(
        Some(fetch(&files, Message::FetchCheckpoint, EARLIER)),
        disk.get(&files.checkpoint_path(EARLIER))
    );
    assert_eq!(files.checkpoints().damaged_files, 1);

    files.starts_under_repair = true;
    assert_eq!(substitute(&files), Some((Decree::ZERO, EARLIER.next())), "its state was given up");
    files.starts_under_repair = false;
    files.loaded = Some(NEWER);
    assert_eq!(substitute(&files), Some((Decree::ZERO, NEWER.next())), "this run has never offered it");

    files.set_checkpoint(NEWER);
    assert_eq!(files.substitute(), None);
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// [XFER-56]
#[test]
fn a_damaged_log_is_offered_until_a_checkpoint_leads_past_the_damage() {
    let (disk, files) = start(Build(1));
    let good = flip(&disk, &files, FileName::Log(Decree::ZERO), 3 * 512 + 500);
    assert_eq!(fetch(&files, Message::FetchVotes, Decree(4)), good[4 * 512..6 * 512]);
    assert!(files.take_need_for_new_log());
    assert!(fetch(&files, Message::FetchVotes, NEWER).is_empty());
    assert!(!files.take_need_for_new_log());
    assert_eq!(substitute(&files), None);
    files.set_checkpoint(NEWER);
    assert_eq!(substitute(&files), Some((NEWER, NEWER.next())));
}

/// [XFER-56]
#[test]
fn a_read_error_is_no_damage() {
    let (disk, files) = start(Build(1));
    let checkpoint = files.open(FileName::Checkpoint(EARLIER)).unwrap();
    let log = files.open(FileName::Log(Decree::ZERO)).unwrap();
    // From now on, every read through these handles fails.
    disk.end_process();
    let error = send_checkpoint(&checkpoint, EARLIER, 0, &mut Vec::new()).unwrap_err();
    files.end_answer(FileName::Checkpoint(EARLIER), error).unwrap();
    let error = send_log(&*log, 0..512, &mut Vec::new()).unwrap_err();
    files.end_answer(FileName::Log(Decree::ZERO), error).unwrap();
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// [XFER-55] [XFER-56]
#[test]
fn a_checkpoint_of_several_blocks_is_sent_from_any_offset() {
    let (disk, files) = start(Build(1));
    let path = files.checkpoint_path(EARLIER);
    let mut header = CheckpointReader::open(&disk, &path).unwrap().header().clone();
    let blocks = [&[1; 504][..], &[2; 504], &[3; 20]]
        .map(|data| [data, &checksum(data).to_le_bytes()].concat())
        .concat();
    header.block_size = 512;
    header.size = header.encoded_len() + blocks.len() as u64;
    let whole = [&header.encode().unwrap()[..], &blocks].concat();
    disk.put(&path, &whole);
    let file = files.open(FileName::Checkpoint(EARLIER)).unwrap();
    for from in 0..=whole.len() {
        let mut sent = Vec::new();
        send_checkpoint(&file, EARLIER, from as u64, &mut sent).unwrap();
        assert_eq!(sent, whole[from..]);
    }
}
