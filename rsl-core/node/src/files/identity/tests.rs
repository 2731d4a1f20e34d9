//! Checkpoints on Windows, while another program has the identity file open.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rsl_core_protocol::engine::SaveRequest;
use rsl_core_protocol::format::{DirectoryRecord, IDENTITY_FILE, Identity, LEGACY_GUARD_FILE};
use rsl_core_protocol::types::{
    Ballot, Configuration, Decree, DirectoryId, MemberId, MemberSet, Node, ProtocolVersion,
};
use rsl_core_protocol::wire::{Header, Vote, VoteContent};
use rsl_core_storage::{Directory, LogIndex, OsDisk, Retention, SaveAnswer, read_record};

use crate::files::{FileSettings, Files, Saved, StoppedTimer};

/// What a program lets others do with a file that it has open: nothing, or read it as a backup does.
const SHARE_MODES: [u32; 2] = [0, 1];
/// Only a save that waits for the other program takes this long.
const FOR_EVER: Duration = Duration::from_secs(30);

fn member() -> MemberId {
    MemberId::from_number(1)
}

fn open(path: &Path) -> Files {
    let directory = Directory::open(Arc::new(OsDisk), path).unwrap();
    let index = Arc::new(LogIndex::new(path.to_owned(), Vec::new()));
    let settings = FileSettings {
        retention: Retention::default(),
        member: member(),
        max_header: 0,
        alert_size: 0,
        alert_space: 0,
        checkpoint_rate: 0,
        reserve: 0,
    };
    Files::new(directory, index, settings, None, Arc::new(StoppedTimer))
}

/// The contents of the identity file for the checkpoint of `decree`.
fn record_for(decree: u64, has_non_voting: bool) -> DirectoryRecord {
    let id = DirectoryId::from_bytes([1; 16]).unwrap();
    let mut record = DirectoryRecord::from(Identity::new(id, member(), Ipv4Addr::LOCALHOST, 4000, 4001));
    record.has_non_voting = has_non_voting;
    record.past.history = vec![(Decree(decree), 77)];
    record
}

/// The decree of the hash in the identity file.
fn stored_decree(path: &Path) -> Decree {
    read_record(&OsDisk, path).unwrap().unwrap().past.history[0].0
}

fn save(files: &Files, decree: u64) -> Saved {
    let version = ProtocolVersion::V6;
    let promised = Ballot::new(1, member());
    let node = Node {
        id: member(),
        ip: Ipv4Addr::LOCALHOST,
        rsl_port: 4000,
        learn_port: 4001,
        app_port: 0,
        host_name: "host".into(),
    };
    let members = Arc::new(MemberSet { nodes: vec![node], ..MemberSet::default() });
    let configuration = Configuration { number: 1, initial_decree: Decree(1), members };
    let request = SaveRequest { at: Decree(decree), next_vote: None, promised, version, configuration };
    let header = Header::new(version, member(), request.at.next(), 1, promised);
    let next_vote = Vote::new(header, &VoteContent::default()).unwrap();
    files.save(&request, &next_vote, &mut |_| SaveAnswer::Saved)
}

#[track_caller]
fn assert_saves_without_waiting(files: &Arc<Files>, decree: u64) {
    let (sender, saved) = mpsc::channel();
    let files = Arc::clone(files);
    thread::spawn(move || sender.send(save(&files, decree)));
    let saved = saved.recv_timeout(FOR_EVER).expect("the save waits for the other program");
    assert!(matches!(saved, Saved::Done { .. }), "{saved:?}");
}

/// With non-voting members, a write of the identity file also needs the guard file, which a checkpoint
/// updates too [V7-47] [V7-48].
#[test]
fn a_checkpoint_does_not_wait_for_a_held_identity_file() {
    for (share_mode, has_non_voting) in SHARE_MODES.into_iter().flat_map(|mode| [(mode, false), (mode, true)])
    {
        let place = tempfile::tempdir().unwrap();
        let path = place.path();
        let files = Arc::new(open(path));
        files.set_identity(record_for(1, has_non_voting));
        assert_saves_without_waiting(&files, 1);
        assert_eq!((stored_decree(path), files.take_overdue_identity()), (Decree(1), false));

        // The checkpoint's own write fails.
        let held = File::options().read(true).share_mode(share_mode).open(path.join(IDENTITY_FILE)).unwrap();
        files.set_identity(record_for(2, has_non_voting));
        assert_saves_without_waiting(&files, 2);
        assert!(files.take_overdue_identity());

        // The node's write waits, and the next checkpoint passes it.
        let writer = Arc::clone(&files);
        let writing = thread::spawn(move || writer.write_identity());
        while !files.identity.writing.is_locked() {
            assert!(!writing.is_finished());
            thread::yield_now();
        }
        for decree in [3, 4] {
            assert_saves_without_waiting(&files, decree);
            assert!(files.take_overdue_identity());
        }
        assert!(!writing.is_finished());
        assert_eq!(path.join(LEGACY_GUARD_FILE).exists(), has_non_voting);

        drop(held);
        writing.join().unwrap().unwrap();
        assert_eq!(stored_decree(path), Decree(2));
    }
}
