//! A member's files on Windows, beside backup programs and clean-up jobs.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::windows::fs::OpenOptionsExt as _;
use std::time::Duration;

use windows_sys::Win32::Storage::FileSystem::FILE_SHARE_READ;

use super::*;
use crate::format::{
    DEFUNCT_FILE, JournalKey, LOCK_FILE, OWNER_FILE, PROGRESS_FILE, PROMISE_FILE, Progress, Promise,
    VOUCH_FILE,
};

/// Opens a file as `File.OpenRead` of .NET does.
fn back_up(path: &Path) -> File {
    File::options().read(true).share_mode(FILE_SHARE_READ).open(path).unwrap()
}

fn start(path: &Path) -> (Directory, LogWriter) {
    let directory = Directory::open(Arc::new(OsDisk), path).unwrap();
    let restored = restore(&directory, &settings(), &mut App::default()).unwrap();
    (directory, restored.log)
}

/// Starts a member, which writes `0.log` and `3.log`.
fn start_with_two_logs(path: &Path) -> (Directory, LogWriter) {
    let (directory, mut log) = start(path);
    for decree in 0..=4 {
        log.append(&vote(decree, 1), (decree == 3).then_some(Decree(3))).unwrap();
    }
    log.flush().unwrap();
    (directory, log)
}

fn save_at(directory: &Directory, decree: u64) {
    let next = vote_of(ProtocolVersion::V4, decree + 1, 1);
    save(directory, new_checkpoint(decree, next, ballot(1)), b"the state").unwrap();
}

#[track_caller]
fn assert_only_readable(path: &Path) {
    assert!(!read_file(&ToolDisk::InPlace, path, usize::MAX).unwrap().is_empty());
    File::options().write(true).open(path).unwrap_err();
    fs::remove_file(path).unwrap_err();
    fs::rename(path, path.with_extension("old")).unwrap_err();
}

/// Requires that `action` waits for `held`, for longer than a tool does.
fn waits_for<T: Send>(held: File, action: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let acting = scope.spawn(action);
        std::thread::sleep(Duration::from_secs(2));
        assert!(!acting.is_finished());
        drop(held);
        acting.join().unwrap()
    })
}

#[test]
fn others_may_only_read_the_logs_that_a_restart_needs() {
    for restarts in [false, true] {
        let place = tempfile::tempdir().unwrap();
        let mut running = start_with_two_logs(place.path());
        if restarts {
            drop(running);
            running = start(place.path());
        }
        let (directory, log) = running;
        log.index().serve_older(std::collections::VecDeque::new(), Decree::ZERO);
        assert_only_readable(&place.path().join("0.log"));
        assert_only_readable(&place.path().join("3.log"));
        fs::remove_file(place.path().join(LOCK_FILE)).unwrap_err();

        save_at(&directory, 3);
        log.index().trim(Decree(3));
        assert!(directory.retain(Retention { max_checkpoints: 1, max_logs: 1 }).is_empty());
        assert!(!place.path().join("0.log").exists());
    }
}

#[test]
fn a_journal_is_protected_and_keeps_no_finished_log_open() {
    let place = tempfile::tempdir().unwrap();
    let (mut journal, _) = Journal::open(Arc::new(OsDisk), &place.path().join("journal"), 65_536).unwrap();
    let (_directory, mut log) = start(place.path());
    for decree in 0..=4 {
        log.append(&vote(decree, 1), (decree == 3).then_some(Decree(3))).unwrap();
        log.flush_into(&mut journal, JournalKey([1; 16])).unwrap();
        journal.commit().unwrap();
        log.journaled();
    }
    assert_only_readable(&place.path().join("journal/1.journal"));
    log.index().trim(Decree(3));
    fs::remove_file(place.path().join("0.log")).unwrap();
    // A replica that has failed does not close its log, and may start again in the same process.
    drop(log);
    OsDisk.open(&place.path().join("3.log"), OpenMode::Write).unwrap();
    journal.switch(None).unwrap().release().unwrap();
}

#[test]
fn a_member_does_not_wait_for_its_own_empty_log() {
    let place = tempfile::tempdir().unwrap();
    let (_directory, mut log) = start(place.path());
    log.append(&vote(0, 1), Some(Decree(0))).unwrap();
    log.flush().unwrap();
    log.append(&vote(0, 2), Some(Decree(0))).unwrap();
    log.flush().unwrap_err();
}

#[test]
fn a_start_waits_only_for_the_newest_log() {
    let place = tempfile::tempdir().unwrap();
    save_at(&start_with_two_logs(place.path()).0, 1);
    fs::write(place.path().join("Temp/Cod1.tmp"), "left over").unwrap();
    let names = ["1.codex", "0.log", "Temp/Cod1.tmp", LOCK_FILE, OWNER_FILE];
    let held = names.map(|name| back_up(&place.path().join(name)));
    let running = start(place.path());
    running.0.write_defunct(1).unwrap();
    assert!(matches!(OsDisk.lock(place.path()), Err(LockError::Held { .. })));
    drop(held);
    assert_only_readable(&place.path().join("0.log"));
    drop(running);
    waits_for(back_up(&place.path().join("3.log")), || start(place.path()));
}

/// No write is skipped because of another program [V7-48].
#[test]
fn a_member_waits_for_a_file_that_it_must_replace_remove_or_read() {
    let place = tempfile::tempdir().unwrap();
    let (directory, _log) = start(place.path());
    let path = place.path().join(DEFUNCT_FILE);
    directory.write_defunct(1).unwrap();
    waits_for(back_up(&path), || directory.write_defunct(2)).unwrap();
    let exclusive = File::options().read(true).share_mode(0).open(&path).unwrap();
    assert_eq!(waits_for(exclusive, || read_defunct(&**directory.disk(), place.path())).unwrap(), 2);
    vouch(&OsDisk, place.path()).unwrap();
    waits_for(back_up(&place.path().join(VOUCH_FILE)), || directory.forget_vouch()).unwrap();
    assert!(!directory.is_vouched());
}

#[test]
fn a_refusal_for_another_reason_is_an_error() {
    let place = tempfile::tempdir().unwrap();
    let (directory, _log) = start(place.path());
    fs::create_dir(place.path().join(DEFUNCT_FILE)).unwrap();
    assert_eq!(directory.write_defunct(1).unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[test]
fn work_that_can_be_done_later_does_not_wait() {
    let place = tempfile::tempdir().unwrap();
    let (directory, _log) = start_with_two_logs(place.path());
    save_at(&directory, 1);
    save_at(&directory, 3);
    directory.keep_progress(&Progress::default()).unwrap();
    let held = ["1.codex", PROGRESS_FILE].map(|name| back_up(&place.path().join(name)));
    assert_eq!(directory.keep_progress(&Progress::default()).unwrap_err().kind(), ErrorKind::ResourceBusy);
    let retention = Retention { max_checkpoints: 1, max_logs: 9 };
    assert_eq!(directory.retain(retention).len(), 1);
    drop(held);
    assert!(directory.retain(retention).is_empty());
    assert!(!place.path().join("1.codex").exists());
}

#[test]
fn the_name_of_a_deleted_file_is_free_while_it_has_a_reader() {
    let place = tempfile::tempdir().unwrap();
    let (directory, log) = start(place.path());
    directory.keep_return_mark(Some(Promise::all_lost(1))).unwrap();
    let _reader = File::open(place.path().join(PROMISE_FILE)).unwrap();
    directory.keep_return_mark(None).unwrap();
    assert_eq!(read_promise(&OsDisk, place.path()).unwrap(), Promise::default());
    drop((directory, log));
    start(place.path()).0.keep_return_mark(Some(Promise::all_lost(2))).unwrap();
}

#[test]
fn a_tool_names_the_file_that_is_in_use() {
    let place = tempfile::tempdir().unwrap();
    let directory = Directory::open(Arc::new(ToolDisk::InPlace), place.path()).unwrap();
    directory.write_defunct(1).unwrap();
    let _held = back_up(&place.path().join(DEFUNCT_FILE));
    let error = directory.write_defunct(2).unwrap_err().to_string();
    assert!(error.ends_with("defunct.txt is in use by another program"), "{error}");
}

#[test]
fn a_path_may_have_more_than_260_characters() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("a".repeat(150)).join("b".repeat(150));
    fs::create_dir_all(&path).unwrap();
    save_at(&start_with_two_logs(&path).0, 3);
    let (directory, _log) = start(&path);
    assert!(directory.retain(Retention { max_checkpoints: 1, max_logs: 1 }).is_empty());
    assert!(directory.free_space().unwrap() > 0);
}
