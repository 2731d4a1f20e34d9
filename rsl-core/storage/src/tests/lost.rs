//! After a failed write or sync, the page cache still returns the lost bytes. A restart makes them durable
//! before it relies on them.

use super::*;
use crate::log_update::cut_log;

/// Restarts a replica after its process has died. The page cache survives.
fn accepted(disk: &MemDisk) -> Option<u64> {
    let (restored, _) = start(disk);
    restored.ok().map(|restored| restored.recovered.accepted.decree().0)
}

/// The disk after a power failure, without everything that was not durable.
fn dark(disk: &MemDisk) -> MemDisk {
    disk.after_power_failure(|_, _| 0)
}

/// Any call of a log write, or of the following start, may fail. The records that the next successful start
/// finds, and those that it adds, survive a power failure. This holds in an existing and in a new log, also
/// with preallocated zeroes [HARD-63] [STOR-19].
#[test]
fn a_restart_proves_what_a_failed_sync_left() {
    for (new_log, zeroes_ahead) in [(None, 0), (Some(Decree(4)), 0), (None, 4096), (Some(Decree(4)), 4096)] {
        let settings = RestoreSettings { zeroes_ahead, ..settings() };
        let begin = |disk: &MemDisk| {
            let directory = open(disk);
            restore(&directory, &settings, &mut App::default()).map(|restored| (directory, restored))
        };
        let mut kept = 0;
        for (failing_write, failing_start) in
            (0..7).flat_map(|write| (0..16).map(move |start| (write, start)))
        {
            let disk = disk();
            let (directory, mut first) = begin(&disk).unwrap();
            for record in votes(0..=3) {
                first.log.append(&record, None).unwrap();
            }
            first.log.flush().unwrap();
            first.log.append(&vote(4, 1), new_log).unwrap();
            disk.fail_after(Some(failing_write));
            let written = first.log.flush().is_ok();
            disk.fail_after(None);
            drop((first, directory));

            // Only calls after the lock and the listing can fail here.
            let directory = open(&disk);
            disk.fail_after(Some(failing_start));
            drop(restore(&directory, &settings, &mut App::default()));
            disk.fail_after(None);
            drop(directory);

            let (_directory, mut restored) = begin(&disk).unwrap();
            let found = restored.recovered.accepted.decree().0;
            assert!(found == 4 || (found == 3 && !written), "{found}");
            kept += u32::from(found == 4 && !written);
            let what =
                format!("{new_log:?}, zeroes {zeroes_ahead}, calls {failing_write} and {failing_start}");
            assert_eq!(accepted(&dark(&disk)), Some(found), "{what}: believed and lost");
            for decree in found + 1..found + 4 {
                restored.log.append(&vote(decree, 1), None).unwrap();
                restored.log.flush().unwrap();
            }
            assert_eq!(accepted(&dark(&disk)), Some(found + 3), "{what}: later votes are lost");
        }
        assert!(kept > 0, "no start has found a record whose sync had failed");
    }
}

/// A restart writes only the end of a log again. Therefore no earlier byte may wait for a sync, and longer
/// records are synced in pieces [HARD-63].
#[test]
fn no_more_is_unsynced_than_a_restart_writes_anew() {
    let disk = disk();
    let directory = open(&disk);
    let mut restored = restore(&directory, &settings(), &mut App::default()).unwrap();
    let most = super::super::log_writer::MAX_UNSYNCED;
    let before = disk.changes();
    for decree in 0..5 {
        restored.log.append(&big_vote(decree, 1, most / 2), None).unwrap();
    }
    disk.fail_after(Some(5));
    restored.log.flush().unwrap_err();
    disk.fail_after(None);
    assert_eq!(disk.changes() - before, 6, "two pieces are written and synced, the third is not synced");
    let size = disk.get(&log_name(0)).unwrap().len();
    assert!(size > 2 * most && dark(&disk).get(&log_name(0)).unwrap().len() == 2 * most);
    drop((directory, restored));
    assert_eq!(accepted(&disk), Some(4));
    assert_eq!(dark(&disk).get(&log_name(0)).map(|bytes| bytes.len()), Some(size));
}

/// If a write fails in the middle of a record, the writer removes the partial record if possible [HARD-33].
#[test]
fn a_failed_write_is_taken_back() {
    let disk = disk();
    let directory = open(&disk);
    let mut restored = restore(&directory, &settings(), &mut App::default()).unwrap();
    restored.log.append(&vote(0, 1), None).unwrap();
    restored.log.flush().unwrap();
    restored.log.append(&vote(1, 1), None).unwrap();
    disk.tear_next_write(300);
    restored.log.flush().unwrap_err();
    assert_eq!(disk.get(&log_name(0)), Some(log(&[vote(0, 1)])));
}

/// The names of an existing checkpoint and of the promise file may never have been synced. They are synced
/// before the replica relies on them [HARD-50] [HARD-63].
#[test]
fn names_that_are_there_are_synced() {
    let disk = disk();
    let directory = open(&disk);
    let new = || new_checkpoint(3, vote_of(ProtocolVersion::V4, 4, 1), ballot(1));
    let promise = crate::format::Promise { promised: ballot(7), relearn: None };
    // Create, write, sync and rename succeed; the sync of the directory fails.
    disk.fail_after(Some(4));
    directory.remember(promise).unwrap_err();
    disk.fail_after(None);
    assert_eq!(read_promise(&disk, &root()).unwrap(), promise);
    assert_eq!(read_promise(&dark(&disk), &root()).unwrap(), crate::format::Promise::default());
    directory.remember(promise).unwrap();
    assert_eq!(read_promise(&dark(&disk), &root()).unwrap(), promise);

    let calls = {
        let other = super::disk();
        let directory = open(&other);
        let before = other.changes();
        save(&directory, new(), b"state").unwrap();
        other.changes() - before
    };
    disk.fail_after(Some(calls - 1));
    save(&directory, new(), b"state").unwrap_err();
    disk.fail_after(None);
    assert!(disk.get(&path("3.codex")).is_some() && dark(&disk).get(&path("3.codex")).is_none());
    save(&directory, new(), b"state").unwrap();
    assert!(dark(&disk).get(&path("3.codex")).is_some());
}

/// Truncating a log for a legacy replica is repeated if the last attempt was not durable [HARD-63].
#[test]
fn a_cut_that_failed_is_made_again() {
    let disk = disk();
    disk.put(&log_name(0), &[log(&votes(0..=2)), vec![0; 2048]].concat());
    disk.fail_after(Some(1));
    cut_log(&disk, &log_name(0)).unwrap_err();
    disk.fail_after(None);
    assert_eq!(cut_log(&disk, &log_name(0)).unwrap(), 0);
    assert_eq!(dark(&disk).get(&log_name(0)), Some(log(&votes(0..=2))));
}

/// The name of a new directory is durable before files are stored in it, even if the start that created it
/// ended earlier [STOR-2] [HARD-50].
#[test]
fn the_name_of_a_new_directory_is_synced() {
    let disk = disk();
    let fails = |allowed| {
        disk.fail_after(Some(allowed));
        let opened = Directory::open(Arc::new(disk.clone()), &root());
        disk.fail_after(None);
        opened.err().map(|error| error.to_string())
    };
    assert!(fails(1).unwrap().starts_with("/: "), "`Temp` is created, then the parent is synced");
    assert!(fails(0).unwrap().starts_with("/: "), "again, although nothing is created");
    assert_eq!(fails(1), None);
    put_log(&disk, 0, &votes(0..=1));
    assert_eq!(fails(0), None, "a directory in use has a durable name");
}

/// The new log continues past the name of an emptied one [HARD-398].
#[test]
fn an_emptied_log_beyond_the_checkpoint_is_set_aside() {
    let disk = disk();
    put_checkpoint(&disk, 3);
    [4, 6].into_iter().for_each(|name| put_log(&disk, name, &[]));
    assert!(
        restore_or_learn(&open(&disk), &settings(), &mut App::default()).unwrap().recovered.relearn.is_some()
    );
    assert_eq!(Listing::read(&disk, &root()).unwrap().logs, [Decree(4)]);
}

/// A member that has left the set has an empty newest log. It copies a checkpoint when it is added
/// again [HARD-398].
#[test]
fn the_clean_up_keeps_the_last_record() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    put_log(&disk, 4, &[]);
    put_checkpoint(&disk, 9);
    assert!(open(&disk).retain(Retention { max_checkpoints: 1, max_logs: 1 }).is_empty());
    assert_eq!(Listing::read(&disk, &root()).unwrap().logs, [Decree(0), Decree(4)]);
}
