//! `rsl init`, and what counts as a history [V7-69].

use super::*;
use crate::format::{FOUNDER_FILE, IDENTITY_FILE, Progress, RESTORING_FILE};
use crate::tools::{InitError, init};

#[test]
fn init_can_be_repeated() {
    let disk = disk();
    for _ in 0..2 {
        init(&disk, &root()).unwrap();
    }
    let directory = open(&disk);
    assert!(directory.has_founder_mark());
    directory.forget_founder_mark().unwrap();
    assert!(!directory.has_founder_mark());
}

#[test]
fn a_promise_and_the_checkpoint_of_a_bootstrap_are_no_history() {
    let disk = disk();
    put_log(&disk, 1, &[prepare(1, 1), prepare(1, 2)]);
    checkpoint(&disk, 0, empty_vote(ProtocolVersion::V6, 1, Ballot::EMPTY), Ballot::EMPTY, b"");
    let running = open(&disk);
    init(&disk, &root()).unwrap();
    assert!(running.has_founder_mark());
}

#[test]
fn a_directory_with_a_history_is_refused() {
    let histories: [fn(&MemDisk); 4] = [
        |disk| put_log(disk, 0, &[prepare(0, 1), vote(0, 1)]),
        |disk| disk.put(&log_name(0), &[vec![7; 512], log(&[vote(1, 1)])].concat()),
        |disk| put_checkpoint(disk, 5),
        |disk| {
            let mut progress = Progress::default();
            progress.chosen = Decree(5);
            open(disk).keep_progress(&progress).unwrap();
        },
    ];
    for (index, write_history) in histories.into_iter().enumerate() {
        let disk = disk();
        write_history(&disk);
        assert!(matches!(init(&disk, &root()), Err(InitError::HasHistory)), "history {index}");
        assert_eq!(disk.get(&path(FOUNDER_FILE)), None);
    }
}

#[test]
fn an_unfinished_restore_is_refused() {
    let disk = disk();
    disk.put(&path(RESTORING_FILE), b"");
    assert!(matches!(init(&disk, &root()), Err(InitError::UnfinishedRestore)));
}

#[test]
fn the_data_directory_is_not_taken_for_the_member_directory() {
    for sign in [IDENTITY_FILE, FOUNDER_FILE, "5.codex"] {
        let disk = disk();
        disk.create_dir(&path("1")).unwrap();
        disk.put(&path("1").join(sign), b"");
        assert!(matches!(init(&disk, &root()), Err(InitError::HoldsMember(member)) if member == path("1")));
    }
}
