//! The repair of a damaged journal: every directory that needed it has all its records, or is marked, or does
//! not open.

use super::*;
use crate::format::Promise;

/// Members 1 and 2 after a power failure. Decrees 1 to 4 are only in the journal, which has two files.
fn after_power_failure() -> MemDisk {
    let disk = disk();
    let (mut journal, _) = Journal::open(Arc::new(disk.clone()), &journal_path(), 4096).unwrap();
    let mut members = [1, 2].map(|number| Member::start(&disk, &journal, number, None));
    for decree in 1..=4 {
        members.iter_mut().for_each(|member| member.write(&mut journal, decree, false));
        journal.commit().unwrap();
        if decree == 2 {
            drop(journal.switch(None).unwrap());
        }
    }
    disk.after_power_failure(|_, _| 0)
}

fn flip(disk: &MemDisk, name: &str) {
    let mut bytes = disk.get(&path(name)).unwrap();
    bytes[20] ^= 1;
    disk.put(&path(name), &bytes);
}

/// Opens the directory of a member as a start does. Returns whether it is marked.
fn open_member(disk: &MemDisk, number: &str, repair_among: Option<u16>) -> Result<bool, String> {
    let (shared, dir): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), path(number));
    let text = |error: &dyn std::fmt::Display| error.to_string();
    if repair_among.is_some() {
        set_damaged_journal_aside(disk, &journal_path()).map_err(|error| text(&error))?;
    }
    let (_, mut earlier) =
        Journal::open_with_id(Arc::clone(&shared), &journal_path(), 4096, 2).map_err(|error| text(&error))?;
    if let Some(count) = repair_among {
        give_up_damaged_journal(&shared, &dir, Some(&members(count))).map_err(|error| text(&error))?;
    }
    let directory = Directory::open_after(shared, &root(), member(number), true, Some(&mut earlier));
    let restored = restore(&directory.map_err(|error| text(&error))?, &settings(), &mut App::default());
    let recovered = restored.map_err(|error| text(&error))?.recovered;
    let is_marked = recovered.relearn.and_then(Promise::lost_in).is_some();
    assert!(
        is_marked || recovered.accepted.decree() == Decree(4),
        "member {number} has lost records unnoticed"
    );
    Ok(is_marked)
}

#[test]
fn a_damaged_mark_is_named_and_repaired() {
    let disk = after_power_failure();
    flip(&disk, "1/journal.dat");
    for repair_among in [None, Some(1)] {
        let error = open_member(&disk, "1", repair_among).unwrap_err();
        assert!(error.contains("journal.dat: the file is damaged"), "{error}");
    }
    assert_eq!(open_member(&disk, "1", Some(3)), Ok(true));
    assert!(disk.get(&path("1/journal.dat.unreachable")).is_some());
    assert_eq!(open_member(&disk, "2", Some(3)), Ok(false), "the journal itself is sound");
}

#[test]
fn files_that_were_set_aside_before_stay() {
    let disk = after_power_failure();
    let names = ["1/journal.dat", "journal/1.journal"];
    for name in names {
        flip(&disk, name);
        disk.put(&path(&format!("{name}.unreachable")), b"earlier");
    }
    assert_eq!(open_member(&disk, "1", Some(3)), Ok(true));
    for name in names {
        assert_eq!(disk.get(&path(&format!("{name}.unreachable"))).unwrap(), b"earlier");
        assert!(disk.get(&path(&format!("{name}.2.unreachable"))).is_some());
    }
}

#[test]
fn a_repair_can_be_interrupted_anywhere() {
    for name in ["journal/1.journal", "journal/2.journal", "1/journal.dat"] {
        let damaged = after_power_failure();
        flip(&damaged, name);
        let error = open_member(&damaged.fork(), "1", None).unwrap_err();
        assert!(error.contains(".journal") || error.contains("journal.dat"), "{error}");
        for changes in 0.. {
            let disk = damaged.fork();
            disk.fail_after(Some(changes));
            let is_done = open_member(&disk, "1", Some(3)).is_ok();
            for left in [disk.fork(), disk.after_power_failure(|_, _| 0)] {
                left.fail_after(None);
                for number in ["2", "1"] {
                    // Without repair it may refuse.
                    drop(open_member(&left.fork(), number, None));
                    let is_affected = number == "1" || name.starts_with("journal");
                    assert_eq!(
                        open_member(&left, number, Some(3)),
                        Ok(is_affected),
                        "{name} after {changes}"
                    );
                }
            }
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn an_absent_journal_is_not_repaired() {
    let disk = after_power_failure();
    journal_files(&disk).iter().for_each(|file| disk.remove(file).unwrap());
    // The first attempt leaves a new journal at the mount point.
    for _ in 0..2 {
        let error = open_member(&disk, "1", Some(3)).unwrap_err();
        assert!(error.contains("the files of the last run are missing"), "{error}");
    }
    assert_eq!(read_promise(&disk, &path("1")).unwrap(), Promise::default());
}

/// [HARD-395] The journal may have held the first votes of a set, so its directories do not count as new ones
/// afterwards.
#[test]
fn a_directory_without_its_journal_has_been_in_use() {
    let disk = after_power_failure();
    flip(&disk, "journal/1.journal");
    assert_eq!(open_member(&disk, "1", Some(3)), Ok(true));
    assert_eq!(crate::right_to_vote::progress::read_progress(&disk, &path("1")).unwrap().configuration, 1);
}

/// [HARD-398] The first record of a log is not in the journal. Without it, the later ones would look like an
/// interrupted write.
#[test]
fn entries_beyond_the_end_of_their_log_show_a_loss() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut writer = Member::start(&disk, &journal, 1, None);
    (1..=4).for_each(|decree| writer.write(&mut journal, decree, decree == 3));
    journal.commit().unwrap();
    let disk = disk.after_power_failure(|_, _| 0);
    disk.put(&path("1/3.log"), &[]);
    let directory = Directory::open_after(Arc::new(disk.clone()), &root(), member("1"), true, None).unwrap();
    let recovered = restore_or_learn(&directory, &settings(), &mut App::default()).unwrap().recovered;
    assert!(recovered.relearn.and_then(Promise::lost_in).is_some(), "{recovered:?}");
    assert_eq!((directory.progress().unwrap().chosen, disk.get(&path("1/3.log"))), (Decree(4), Some(vec![])));
}
