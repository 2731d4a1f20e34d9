//! What a replica offers and sends: during an upgrade, and when its files are damaged.
//!
//! The service is being upgraded from its version 1 to its version 2, and the set is still at version 1.
//! These are versions of the service, not of the protocol. The directory holds one checkpoint of each
//! version, and the log entries 0 to 9.
//!
//! - A build of version 2 loads `NEWER`. It keeps `EARLIER` and the log for a rollback, and offers them to
//!   other members. These files are the *way back*.
//! - A build of version 1 runs after a rollback. It loads `EARLIER`, and skips the *withdrawn* `NEWER`.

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

use super::copies::{CheckpointNeed, Copies};
use super::sending::{SendError, send_checkpoint, send_log};
use crate::files::{FileSettings, Files, StoppedTimer, check_directory};
use crate::service_data::saved_by;
use crate::shared::{CallbackLock, NodeState, RequestQueue};

/// The checkpoint that version 1 of the service has saved.
const EARLIER: Decree = Decree(3);
/// The checkpoint that version 2 has saved, and that version 1 cannot load.
const NEWER: Decree = Decree(6);

/// Each log entry in these tests is padded to one page, and so is the header of a checkpoint.
const PAGE: usize = 512;

// The places at which `flip` damages a file, as distances from its end.
/// A byte in the checksum of the last log entry.
const IN_LAST_ENTRY: usize = PAGE - 12;
/// A byte in the checksum that ends a checkpoint's last block.
const IN_BLOCK_CHECKSUM: usize = 3;
/// The last byte of the state, which precedes that checksum of eight bytes.
const IN_STATE: usize = 8 + 1;

/// A build of the service, with the service's version.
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

/// Starts a build on both checkpoints and one log.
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
    let state_of_version_2 = [&SAVED_BY[..], &2_u32.to_le_bytes()[..]].concat();
    for (executed, state) in [(EARLIER, b"an earlier state".to_vec()), (NEWER, state_of_version_2)] {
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
    let set_version = 1;
    let rollback_version = if build.0 > set_version { Some(set_version) } else { None };
    files.keep_way_back(rollback_version);
    files.find_way_back();
    (disk, files)
}

/// Deletes a file, and returns all files that then count as lost. A missing file is lost only if a restart
/// needs it, and no other file replaces it.
fn delete(files: &Files, name: FileName) -> Vec<FileName> {
    files.directory.disk().remove(&files.directory.file(name)).unwrap();
    check_directory(files, &node_state()).lost
}

/// Scrubs all files. Returns whether that has found new damage, which a new checkpoint must replace.
fn scrub_needs_checkpoint(files: &Files) -> bool {
    let is_running = || true;
    files.scrub(&is_running)
}

/// The checkpoint of the way back. Decree 0 stands for the whole log without a checkpoint.
fn offered(files: &Files) -> Option<Decree> {
    files.offered().map(|range| range.checkpointed_decree)
}

/// [V7-63]
#[test]
fn a_deleted_checkpoint_is_not_offered() {
    let (_, files) = start(Build(2));
    assert_eq!(offered(&files), Some(EARLIER));
    assert!(delete(&files, FileName::Checkpoint(EARLIER)).is_empty(), "a restart needs only NEWER");
    assert_eq!(offered(&files), Some(Decree::ZERO), "the log has the whole history");
}

/// [V7-63]
#[test]
fn a_damaged_checkpoint_is_not_offered() {
    let (disk, files) = start(Build(2));
    assert!(!scrub_needs_checkpoint(&files));
    assert_eq!(offered(&files), Some(EARLIER));
    disk.put(&files.checkpoint_path(EARLIER), b"damaged");
    assert!(!scrub_needs_checkpoint(&files), "a newer checkpoint has replaced it already");
    assert_eq!(offered(&files), None);
}

/// [XFER-56]
#[test]
fn scrubs_replace_a_damaged_file_once() {
    for (name, from_end) in
        [(FileName::Checkpoint(NEWER), IN_BLOCK_CHECKSUM), (FileName::Log(Decree::ZERO), IN_LAST_ENTRY)]
    {
        let (disk, files) = start(Build(2));
        flip(&disk, &files, name, from_end);
        assert!(scrub_needs_checkpoint(&files), "{name}");
        assert!(!scrub_needs_checkpoint(&files), "{name}");
        assert_eq!(files.checkpoints().damaged_files, 1);
    }
}

/// [V7-63]
#[test]
fn the_checkpoints_of_a_withdrawn_build_make_room_for_a_new_one() {
    let (disk, mut files) = start(Build(1));
    // Two more checkpoints that the start has skipped. Only one is marked as saved by version 2.
    let (unmarked, marked) = (Decree(4), Decree(5));
    for (original, copy) in [(EARLIER, unmarked), (NEWER, marked)] {
        disk.put(&files.checkpoint_path(copy), &disk.get(&files.checkpoint_path(original)).unwrap());
    }
    files.checkpoints_skipped_at_startup = vec![unmarked, marked, NEWER];
    let left_by_a_save = || {
        files.making_room(std::io::sink()).write_all(b"a state").unwrap();
        Listing::read(&disk, files.directory.path()).unwrap().checkpoints
    };
    assert_eq!(left_by_a_save(), [EARLIER, unmarked, marked, NEWER]);
    disk.set_full(true);
    assert_eq!(left_by_a_save(), [EARLIER, unmarked, NEWER], "the newest one always stays");
}

/// [HARD-399]
#[test]
fn the_checkpoint_of_a_withdrawn_build_replaces_no_deleted_file() {
    let (_, files) = start(Build(1));
    let (checkpoint, log) = (FileName::Checkpoint(EARLIER), FileName::Log(Decree::ZERO));
    assert_eq!(delete(&files, log), [log]);
    assert_eq!(delete(&files, checkpoint), [checkpoint, log], "version 1 cannot load NEWER");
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

/// Flips a bit `from_end` bytes before the end of a file, and returns the bytes that the file had before.
fn flip(disk: &MemDisk, files: &Files, name: FileName, from_end: usize) -> Vec<u8> {
    let path = files.directory.file(name);
    let good = disk.get(&path).unwrap();
    let mut bad = good.clone();
    bad[good.len() - from_end] ^= 1;
    disk.put(&path, &bad);
    good
}

/// The checkpoint (0 for none) and the first log entry that are offered in place of damaged files.
fn substitute(files: &Files) -> Option<(Decree, Decree)> {
    check_directory(files, &node_state());
    files.substitute().map(|range| (range.checkpointed_decree, range.min_decree_in_log))
}

/// [V7-63] [XFER-56]
#[test]
fn a_transfer_that_meets_damage_ends_the_way_back() {
    let (disk, files) = start_on_logs(Build(2), &[(0, 4), (5, 9)]);
    // Damage entry 4, which follows EARLIER. The entries 7 to 9, which follow NEWER, are in the other log.
    flip(&disk, &files, FileName::Log(Decree::ZERO), IN_LAST_ENTRY);
    assert_eq!(fetch(&files, Message::FetchVotes, NEWER.next()).len(), 3 * PAGE);
    assert_eq!(offered(&files), Some(EARLIER));
    assert!(fetch(&files, Message::FetchVotes, EARLIER.next()).is_empty());
    assert_eq!(offered(&files), None);
}

/// [XFER-56]
#[test]
fn an_older_checkpoint_stands_in_until_the_damaged_one_is_replaced() {
    let (disk, files) = start(Build(1));
    files.set_checkpoint(NEWER);
    let whole = fetch(&files, Message::FetchCheckpoint, NEWER);
    assert_eq!(flip(&disk, &files, FileName::Checkpoint(NEWER), IN_STATE), whole);
    assert!(fetch(&files, Message::FetchCheckpoint, EARLIER).is_empty(), "the damage is not known yet");

    // The transfer finds the damage, and ends before the only block.
    let header = &whole[..whole.len() / PAGE * PAGE];
    assert_eq!(fetch(&files, Message::FetchCheckpoint, NEWER), header);
    assert_eq!(substitute(&files), Some((EARLIER, EARLIER.next())));
    assert_eq!(
        Some(fetch(&files, Message::FetchCheckpoint, EARLIER)),
        disk.get(&files.checkpoint_path(EARLIER))
    );
    assert_eq!(files.checkpoints().damaged_files, 1);

    // A new checkpoint replaces the damaged one.
    files.set_checkpoint(NEWER);
    assert_eq!(files.substitute(), None);
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// [XFER-56]
#[test]
fn a_deleted_checkpoint_is_withdrawn_when_a_member_asks_for_it() {
    let (_, files) = start(Build(1));
    files.set_checkpoint(NEWER);
    assert_eq!(delete(&files, FileName::Checkpoint(NEWER)), [], "a restart can replay the log");
    assert!(fetch(&files, Message::FetchCheckpoint, Decree(5)).is_empty());
    assert_eq!(substitute(&files), None, "nobody has offered that one");
    assert!(fetch(&files, Message::FetchCheckpoint, NEWER).is_empty());
    assert_eq!(substitute(&files), Some((EARLIER, EARLIER.next())));
}

/// A clean-up may delete a checkpoint just before its successor becomes the current one [XFER-56].
#[test]
fn a_checkpoint_that_has_a_successor_may_be_gone() {
    let (disk, files) = start(Build(2));
    disk.put(&files.checkpoint_path(NEWER.next()), b"the next one");
    delete(&files, FileName::Checkpoint(NEWER));
    assert!(fetch(&files, Message::FetchCheckpoint, NEWER).is_empty());
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// Starts on `EARLIER`, makes `NEWER` the current checkpoint, and lets a transfer find damage in it.
fn start_with_damaged_checkpoint() -> Files {
    let (disk, files) = start(Build(1));
    files.set_checkpoint(NEWER);
    flip(&disk, &files, FileName::Checkpoint(NEWER), IN_STATE);
    fetch(&files, Message::FetchCheckpoint, NEWER);
    files
}

/// [XFER-56]
#[test]
fn a_checkpoint_that_a_repair_has_given_up_does_not_stand_in() {
    let mut files = start_with_damaged_checkpoint();
    files.had_pending_repair_at_startup = true;
    assert_eq!(substitute(&files), Some((Decree::ZERO, EARLIER.next())));
}

/// [XFER-56]
#[test]
fn a_checkpoint_older_than_the_loaded_one_does_not_stand_in() {
    let mut files = start_with_damaged_checkpoint();
    files.startup_checkpoint = Some(NEWER);
    assert_eq!(substitute(&files), Some((Decree::ZERO, NEWER.next())));
}

/// [XFER-56]
#[test]
fn a_damaged_log_is_offered_until_a_checkpoint_leads_past_the_damage() {
    let (disk, files) = start(Build(1));
    // Damage entry 6, the decree of NEWER. Three entries follow it.
    let good = flip(&disk, &files, FileName::Log(Decree::ZERO), 3 * PAGE + IN_LAST_ENTRY);
    assert_eq!(fetch(&files, Message::FetchVotes, Decree(4)), good[4 * PAGE..6 * PAGE]);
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

/// Ends a transfer of this file with a read error at `offset`.
fn fail_to_read(files: &Files, name: FileName, offset: usize) {
    let error = SendError::Unreadable { offset: offset as u64, error: std::io::Error::other("a bad sector") };
    files.end_answer(name, error).unwrap();
}

/// [XFER-56]
#[test]
fn an_older_checkpoint_stands_in_after_repeated_read_errors() {
    let (disk, files) = start(Build(1));
    files.set_checkpoint(NEWER);
    let listing = || Listing::read(&disk, files.directory.path()).unwrap();
    let before = listing();
    for _ in 0..3 {
        assert_eq!((substitute(&files), files.checkpoints().damaged_files), (None, 0));
        fail_to_read(&files, FileName::Checkpoint(NEWER), PAGE);
    }
    assert_eq!(substitute(&files), Some((EARLIER, EARLIER.next())));
    files.set_unreadable([FileName::Checkpoint(NEWER)].into());
    assert_eq!(files.checkpoints().damaged_files, 1, "a scrub has failed at the same file");
    files.clean_up();
    assert_eq!(listing(), before, "nothing is deleted");

    // The errors do not count against a new checkpoint of the same name.
    files.set_checkpoint(NEWER);
    fail_to_read(&files, FileName::Checkpoint(NEWER), PAGE);
    assert_eq!((substitute(&files), files.checkpoints().damaged_files), (None, 0));
}

/// [XFER-56]
#[test]
fn an_unreadable_checkpoint_without_a_substitute_is_offered_again() {
    let (_, files) = start(Build(2));
    let name = FileName::Checkpoint(NEWER);
    for errors in [3, 1] {
        for _ in 0..errors {
            fail_to_read(&files, name, PAGE);
        }
        assert_eq!(substitute(&files), Some((Decree::ZERO, NEWER.next())));
        assert!((0..10).any(|_| substitute(&files).is_none()));
        assert_eq!(files.checkpoints().damaged_files, 1);
    }
    assert!(!fetch(&files, Message::FetchCheckpoint, NEWER).is_empty());
    assert_eq!((substitute(&files), files.checkpoints().damaged_files), (None, 0));
}

/// [XFER-56]
#[test]
fn read_errors_do_not_bring_a_checkpoint_with_wrong_bytes_back() {
    let (disk, files) = start(Build(2));
    let name = FileName::Checkpoint(NEWER);
    fail_to_read(&files, name, PAGE);
    flip(&disk, &files, name, IN_STATE);
    fetch(&files, Message::FetchCheckpoint, NEWER);
    fail_to_read(&files, name, PAGE);
    assert!((0..10).all(|_| substitute(&files).is_some()));
}

/// [XFER-56]
#[test]
fn a_log_that_can_be_read_again_is_no_longer_damaged() {
    let (_, files) = start(Build(1));
    for _ in 0..3 {
        fail_to_read(&files, FileName::Log(Decree::ZERO), 5 * PAGE);
    }
    assert_eq!(files.checkpoints().damaged_files, 1);
    fetch(&files, Message::FetchVotes, EARLIER.next());
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// [XFER-56]
#[test]
fn a_checkpoint_leads_past_repeated_read_errors_in_a_log() {
    let (_, files) = start(Build(1));
    for _ in 0..3 {
        assert!(!files.take_need_for_new_log());
        fail_to_read(&files, FileName::Log(Decree::ZERO), 5 * PAGE);
        // This transfer begins after entry 5, so it does not show that the error has passed.
        assert_eq!(fetch(&files, Message::FetchVotes, NEWER.next()).len(), 3 * PAGE);
    }
    assert!(files.take_need_for_new_log());
    files.set_checkpoint(NEWER);
    assert_eq!(substitute(&files), Some((NEWER, NEWER.next())));
}

/// [XFER-56]
#[test]
fn read_errors_that_pass_do_not_add_up() {
    let (_, files) = start(Build(1));
    for _ in 0..3 {
        fail_to_read(&files, FileName::Checkpoint(EARLIER), PAGE);
        fail_to_read(&files, FileName::Log(Decree::ZERO), 5 * PAGE);
        fetch(&files, Message::FetchCheckpoint, EARLIER);
        fetch(&files, Message::FetchVotes, EARLIER.next());
    }
    assert_eq!(files.checkpoints().damaged_files, 0);
}

/// [XFER-55] [XFER-56]
#[test]
fn a_checkpoint_of_several_blocks_is_sent_from_any_offset() {
    let (disk, files) = start(Build(1));
    let path = files.checkpoint_path(EARLIER);
    let mut header = CheckpointReader::open(&disk, &path).unwrap().header().clone();
    // Two full blocks of 512 bytes and a short one. Each ends with a checksum of eight bytes.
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

/// The name of the partial file has no room for an IPv6 address [XFER-55].
#[test]
fn a_copy_returns_to_an_ipv6_source_until_a_restart() {
    for (source, name, is_known_after_restart) in [
        ("10.0.0.1:4001", "Copy-10.0.0.1-4001.tmp", true),
        ("[fd00::7]:4001", "Copy-0.0.0.0-4001.tmp", false),
    ] {
        let source = source.parse().unwrap();
        let (disk, mut files) = start(Build(2));
        files.settings.max_header = 1 << 20;
        let whole = disk.get(&files.checkpoint_path(NEWER)).unwrap();
        let wanted = (NEWER, whole.len() as u64, Ballot::EMPTY);
        files.copy_from(Some(source), wanted, &mut &whole[..whole.len() - 1]).unwrap_err();
        assert!(disk.get(&Path::new("/data/Temp").join(name)).is_some());

        let resumed_at = |files: &Files| {
            let mut request = Header::new(ProtocolVersion::V4, MemberId::EMPTY, NEWER, 1, Ballot::EMPTY);
            let source = files.resume_copy(&mut request, CheckpointNeed::Requested);
            assert_ne!(request.ballot, Ballot::EMPTY, "it asks only for the remainder");
            source.map(|source| source.address)
        };
        assert_eq!(resumed_at(&files), Some(source));
        files.copies = Copies::new(files.directory.partial_copy());
        assert_eq!(resumed_at(&files), is_known_after_restart.then_some(source));
    }
}
