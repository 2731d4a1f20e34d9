//! A restore that is interrupted at any step, and its repeat [HARD-70].

use std::collections::BTreeMap;

use super::new_set::{new_members, shared};
use super::restore_point::{TIMEKEEPING, start_new, timed};
use super::*;
use crate::format::{LEGACY_GUARD_FILE, PROGRESS_FILE, PROMISE_FILE, RESTORING_FILE};
use crate::tools::{BackupError, NewMember, RestorePoint, RestoreTargets, Until, is_being_restored};
use crate::types::{DirectoryId, SetId};
use crate::wire::checksum;

#[derive(Clone, Copy, Debug)]
enum Form {
    Backup,
    WithLogs,
}

const FORMS: [Form; 2] = [Form::Backup, Form::WithLogs];

fn directories() -> Vec<PathBuf> {
    vec![path("new"), path("second")]
}

fn restore_from(disk: &MemDisk, form: Form, backup: &Path) -> Result<SetId, BackupError> {
    let targets = RestoreTargets::reserve(&shared(disk), directories())?;
    let members = &MemberSet { nodes: new_members(), ..MemberSet::default() };
    match form {
        Form::Backup => targets.restore(backup, members, ""),
        Form::WithLogs => {
            let point = RestorePoint::find(&shared(disk), backup, &root(), Until::End, TIMEKEEPING)?;
            let directory = DirectoryId::from_bytes([7; 16]).unwrap();
            let new_member = |id| NewMember { id: member(id), members, token: "", directory, now: 0 };
            point.make_all(targets, &["4", "5"].map(new_member))
        }
    }
}

fn restore_both(disk: &MemDisk, form: Form) -> Result<SetId, BackupError> {
    restore_from(disk, form, &path("backup"))
}

/// The files with their checksums. The guard works by its name alone, so its text is not synced.
fn files(disk: &MemDisk, directory: &Path) -> BTreeMap<PathBuf, Option<u64>> {
    let paths = disk.paths().into_iter().filter(|path| path.parent() == Some(directory));
    let sum = |path: &Path| (!path.ends_with(LEGACY_GUARD_FILE)).then(|| checksum(&disk.get(path).unwrap()));
    paths.map(|path| (path.clone(), sum(&path))).collect()
}

fn is_marked(disk: &MemDisk, directory: &Path) -> bool {
    is_being_restored(disk, directory).unwrap()
}

/// The disk after a kill, a power cut and a full disk, at each step of a restore that begins on `before`.
fn interruptions(before: &MemDisk, form: Form) -> Vec<MemDisk> {
    let whole = before.fork();
    let first = whole.changes();
    restore_both(&whole, form).unwrap();
    let mut disks = Vec::new();
    for calls in 0..whole.changes() - first {
        let killed = before.fork();
        killed.arm(calls);
        restore_both(&killed, form).unwrap_err();
        disks.push(killed.after_power_failure(|_, unsynced| unsynced / 2));
        killed.end_process();
        disks.push(killed);

        let full = before.fork();
        full.fail_after(Some(calls));
        restore_both(&full, form).unwrap_err();
        full.fail_after(None);
        disks.push(full);
    }
    disks
}

/// Checks that each directory is marked or complete, unless nothing was written yet. Returns whether the
/// restore must be repeated.
fn check_interrupted(disk: &MemDisk, whole: &MemDisk) -> bool {
    let is_written =
        |directory: &PathBuf| files(disk, directory).keys().any(|file| !file.ends_with(RESTORING_FILE));
    if !directories().iter().any(is_written) {
        return true;
    }
    for directory in directories() {
        assert!(is_marked(disk, &directory) || files(disk, &directory) == files(whole, &directory));
    }
    directories().iter().any(|directory| is_marked(disk, directory))
}

#[test]
fn an_interrupted_restore_leaves_its_mark_and_can_be_repeated() {
    for form in FORMS {
        let whole = timed();
        let set = restore_both(&whole, form).unwrap();
        for disk in interruptions(&timed(), form) {
            if check_interrupted(&disk, &whole) {
                assert_eq!(restore_both(&disk, form).unwrap(), set);
                let disk = disk.after_power_failure(|_, _| 0);
                for directory in directories() {
                    assert!(!is_marked(&disk, &directory));
                    assert_eq!(Listing::read(&disk, &directory).unwrap().checkpoints, [Decree(2)]);
                }
                assert_eq!(files(&disk, &path("second")), files(&whole, &path("second")), "{form:?}");
            }
        }
    }
}

/// Both directories have all their files, and still their marks.
fn nearly_finished(form: Form) -> MemDisk {
    let disk = timed();
    restore_both(&disk, form).unwrap();
    for directory in directories() {
        disk.put(&directory.join(RESTORING_FILE), b"");
    }
    disk.settle();
    disk
}

#[test]
fn the_repeat_may_have_another_form_and_may_be_interrupted_too() {
    for first in FORMS {
        for (second, state) in [(Form::Backup, "ab@2"), (Form::WithLogs, "ab@2 c@3 d@4 e@6 f@5 g@7")] {
            for disk in interruptions(&nearly_finished(first), second) {
                if directories().iter().any(|directory| is_marked(&disk, directory)) {
                    restore_both(&disk, second).unwrap();
                }
                assert_eq!(start_new(&disk).unwrap().1, state, "{first:?}, then {second:?}");
            }
        }
    }
}

fn assert_refused_and_unchanged(disk: &MemDisk, form: Form, backup: &Path) {
    let before = directories().iter().map(|directory| files(disk, directory)).collect::<Vec<_>>();
    assert!(matches!(restore_from(disk, form, backup), Err(BackupError::NotEmpty(_))), "{form:?}");
    assert_eq!(directories().iter().map(|directory| files(disk, directory)).collect::<Vec<_>>(), before);
}

#[test]
fn a_mark_does_not_give_away_the_files_of_others() {
    for form in FORMS {
        for name in ["0.log", "9.codex", PROGRESS_FILE, "notes.txt"] {
            let disk = nearly_finished(form);
            disk.put(&path("second").join(name), b"kept");
            assert_refused_and_unchanged(&disk, form, &path("backup"));
        }
        assert_refused_and_unchanged(&nearly_finished(Form::Backup), Form::Backup, &path("second/2.codex"));

        let has_voted = nearly_finished(Form::WithLogs);
        has_voted.remove(&path("second").join(PROMISE_FILE)).unwrap();
        assert_refused_and_unchanged(&has_voted, form, &path("backup"));
    }
}

#[test]
fn a_refused_restore_leaves_no_mark_and_a_finished_one_is_not_repeated() {
    for form in FORMS {
        let disk = timed();
        restore_from(&disk, form, &path("missing")).unwrap_err();
        assert!(directories().iter().all(|directory| files(&disk, directory).is_empty()));
        restore_both(&disk, form).unwrap();
        assert_refused_and_unchanged(&disk, form, &path("backup"));
    }
}

#[test]
fn a_second_restore_is_refused_while_the_first_one_runs() {
    for form in FORMS {
        let disk = timed();
        let first = RestoreTargets::reserve(&shared(&disk), directories()).unwrap();
        assert!(matches!(restore_both(&disk, form), Err(BackupError::InUse { .. })), "{form:?}");
        assert!(directories().iter().all(|directory| is_marked(&disk, directory)));

        drop(first);
        restore_both(&disk, form).unwrap();
    }
}

#[test]
fn what_an_earlier_release_has_left_without_a_mark_is_overwritten() {
    for form in FORMS {
        let disk = timed();
        let set = restore_both(&disk, form).unwrap();
        for directory in directories() {
            disk.rename(&directory.join("2.codex"), &directory.join("2.codex.tmp")).unwrap();
        }
        assert_eq!(restore_both(&disk, form).unwrap(), set);
    }
}
