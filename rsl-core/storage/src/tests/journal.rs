//! The shared journal: power failures, full files, damage, and directories that were used without it.

mod damage;
mod repair;

use super::*;
use crate::format::JournalKey;
use crate::journal::{missing_from_logs, read_journal_mark};

const SIZE: u64 = 64 * 1024;

fn journal_path() -> PathBuf {
    PathBuf::from("/data/journal")
}

fn journal_files(disk: &MemDisk) -> Vec<PathBuf> {
    let is_journal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "journal");
    disk.paths().into_iter().filter(is_journal).collect()
}

fn open_journal(disk: &MemDisk) -> (Journal, EarlierRuns) {
    Journal::open(Arc::new(disk.clone()), &journal_path(), SIZE).unwrap()
}

/// A replica that makes its records durable through the journal.
struct Member {
    directory: Directory,
    log: LogWriter,
    key: JournalKey,
}

impl Member {
    fn start(disk: &MemDisk, journal: &Journal, number: u8, earlier: Option<&mut EarlierRuns>) -> Member {
        let (member, root) = (number.to_string().parse().unwrap(), root());
        let directory = Directory::open_after(Arc::new(disk.clone()), &root, member, true, earlier).unwrap();
        let key = JournalKey([number; 16]);
        let mut restored = restore(&directory, &settings(), &mut App::default()).unwrap();
        directory.use_journal(&journal.mark(key, directory.path())).unwrap();
        restored.log.without_zeroes();
        Member { directory, log: restored.log, key }
    }

    /// Writes the vote of a decree, but does not commit it.
    fn write(&mut self, journal: &mut Journal, decree: u64, new_log: bool) {
        self.log.append(&vote(decree, 1), new_log.then_some(Decree(decree))).unwrap();
        self.log.flush_into(journal, self.key).unwrap();
        self.log.check_invariants();
        self.log.check_journaled(journal, self.key);
    }
}

/// The last decree that a restart finds.
fn last_decree(disk: &MemDisk, number: u8, earlier: Option<&mut EarlierRuns>) -> u64 {
    let member = number.to_string().parse().unwrap();
    let directory = Directory::open_after(Arc::new(disk.clone()), &root(), member, true, earlier).unwrap();
    assert_eq!(read_journal_mark(disk, directory.path()).unwrap(), None);
    restore(&directory, &settings(), &mut App::default()).unwrap().recovered.accepted.decree().0
}

/// After a power failure, a restart finds every record that the journal has committed, whatever
/// part of the logs has reached the disk. Full journal files are used again in the meantime.
#[test]
fn a_power_failure_loses_nothing_that_was_committed() {
    for (kept_of_logs, new_logs) in [(0, false), (700, false), (usize::MAX, false), (0, true), (700, true)] {
        let disk = disk();
        let (mut journal, _) = open_journal(&disk);
        let mut members = [1, 2].map(|number| Member::start(&disk, &journal, number, None));
        let (first, mut spare) = (journal.number(), None);
        for decree in 1..=200 {
            members
                .iter_mut()
                .for_each(|member| member.write(&mut journal, decree, new_logs && decree % 70 == 0));
            journal.commit().unwrap();
            members.iter_mut().for_each(|member| member.log.journaled());
            if journal.is_full() {
                spare = Some(journal.switch(spare.take()).unwrap().release().unwrap());
            }
            journal.check_invariants();
            journal.check_files(&disk);
            for member in &members {
                member.log.check_files(&disk, Decree::ZERO);
            }
        }
        assert!(journal.number() > first + 2, "several files were used");
        members[0].write(&mut journal, 201, false);
        let failed = disk.after_power_failure(|path, unsynced| {
            if path.extension().is_some_and(|extension| extension == "log") {
                kept_of_logs.min(unsynced)
            } else {
                0
            }
        });
        let (again, mut earlier) = open_journal(&failed);
        // With the entries that the journal has read already, and without.
        let last = if kept_of_logs == usize::MAX { 201 } else { 200 };
        assert_eq!(last_decree(&failed, 1, Some(&mut earlier)), last, "{kept_of_logs} {new_logs}");
        let count = |disk| journal_files(disk).len();
        assert!(count(&failed) > 1, "member 2 has not started");
        assert_eq!(last_decree(&failed, 2, Some(&mut earlier)), 200);
        assert_eq!(count(&failed), 1, "the others are not needed");
        drop(again);
        let failed = disk.after_power_failure(|_, _| 0);
        assert_eq!(last_decree(&failed, 2, None), 200);
    }
}

/// After an orderly end the directory needs no journal, and the next process deletes its files.
#[test]
fn an_orderly_end_leaves_a_usual_directory() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    member.write(&mut journal, 1, false);
    journal.commit().unwrap();
    member.log.close().unwrap();
    member.directory.leave_journal().unwrap();
    journal.leave(member.key);
    journal.commit().unwrap();
    drop((member, journal));
    let failed = disk.after_power_failure(|_, _| 0);
    let files = failed.paths().len();
    let (journal, _) = open_journal(&failed);
    assert_eq!(failed.paths().len(), files, "one file is new, and the earlier one is gone");
    drop(journal);
    failed
        .paths()
        .iter()
        .filter(|path| path.starts_with(journal_path()))
        .for_each(|path| failed.remove(path).unwrap());
    assert_eq!(last_decree(&failed, 1, None), 1);
}

/// A damaged block before others is an error that names the journal.
#[test]
fn damage_is_detected() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    for decree in 1..=3 {
        member.write(&mut journal, decree, false);
        journal.commit().unwrap();
    }
    drop((member, journal));
    let file = journal_files(&disk).remove(0);
    let whole = disk.get(&file).unwrap();
    let start = |bytes: &[u8]| {
        let disk = disk.fork();
        disk.put(&file, bytes);
        let opened = Directory::open_after(Arc::new(disk), &root(), member_id(), true, None);
        opened.map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(missing_from_logs(&disk, &root().join("1")).unwrap(), 0);
    let log = root().join("1/0.log");
    let (before, cut) = (disk.fork(), disk.get(&log).unwrap());
    before.put(&log, &cut[..cut.len() - 600]);
    assert_eq!(missing_from_logs(&before, &root().join("1")).unwrap(), 2);
    assert_eq!(last_decree(&before, 1, None), 3);
    assert_eq!(start(&whole), Ok(()));
    let mut damaged = whole.clone();
    damaged[800] ^= 1;
    let error = start(&damaged).unwrap_err();
    assert!(error.contains("the block at 512 is damaged") && error.contains("1.journal"), "{error}");
}

fn member_id() -> MemberId {
    member("1")
}

/// Records that another program has written since are not overwritten.
#[test]
fn a_directory_that_was_used_without_its_journal_keeps_its_log() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    member.write(&mut journal, 1, false);
    member.write(&mut journal, 2, false);
    journal.commit().unwrap();
    drop((member, journal));
    let name = root().join("1/0.log");
    let mut bytes = disk.get(&name).unwrap();
    let other = log(&[big_vote(2, 1, 9), vote(3, 1)]);
    bytes.truncate(bytes.len() - 512);
    bytes.extend_from_slice(&other);
    disk.put(&name, &bytes);
    assert_eq!(last_decree(&disk, 1, None), 3);
    assert_eq!(disk.get(&name).unwrap(), bytes);
    let progress = crate::right_to_vote::progress::read_progress(&disk, &root().join("1")).unwrap();
    assert_eq!(progress.chosen, Decree(2), "a log that ends before the journal's votes has lost something");
    let relearn = crate::read_promise(&disk, &root().join("1")).unwrap().relearn;
    assert!(
        relearn.is_some_and(|mark| mark.decree == Decree(u64::MAX)),
        "the progress file may be damaged later"
    );
}

/// The mark leads from the data directory to the journal, also after both were moved together.
#[test]
fn a_journal_is_found_from_the_data_directory() {
    let top = Path::new(if cfg!(windows) { "C:\\" } else { "/" });
    let from = |data, journal| PathBuf::from(journal_path_from(&top.join(data), &top.join(journal)));
    assert_eq!(from("srv/rsl/7/1", "srv/rsl/journal"), Path::new("../../journal"));
    assert_eq!(from("srv/rsl/7", "srv/rsl/7/journal"), Path::new("journal"));
    assert_eq!(from("srv/rsl", "var/journal"), top.join("var/journal"));
    let relative = journal_path_from(Path::new("data"), Path::new("journal"));
    assert_eq!(Path::new(&relative), Path::new("../journal"));
}

/// A replica that fails and starts again in the same process leaves nothing that keeps the files of this
/// process for ever.
#[test]
fn a_restart_beside_others_needs_no_earlier_records() {
    let disk = disk();
    let (mut journal, mut earlier) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    member.write(&mut journal, 1, false);
    journal.commit().unwrap();
    drop(member);
    assert_eq!(last_decree(&disk, 1, Some(&mut earlier)), 1);
    earlier.take_recovered().into_iter().for_each(|key| journal.leave(key));
    journal.commit().unwrap();
    drop(journal);
    let files = disk.paths().len();
    drop(open_journal(&disk));
    assert_eq!(disk.paths().len(), files, "the new file has replaced the old one");
}

/// The first block of a file that is used again may reach the disk without its beginning. That is no damage.
#[test]
fn a_torn_beginning_of_a_used_file_is_ignored() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    let (first, mut spare, mut decree) = (journal.number(), None, 0);
    while journal.number() < first + 3 {
        decree += 1;
        member.write(&mut journal, decree, false);
        journal.commit().unwrap();
        member.log.journaled();
        if journal.is_full() {
            spare = Some(journal.switch(spare.take()).unwrap().release().unwrap());
        }
    }
    // The switch releases the file and marks it unused, each with a write and a sync. Then the power fails.
    disk.fail_after(Some(4));
    journal.switch(spare).unwrap_err();
    disk.fail_after(None);
    let failed = disk.after_power_failure(|_, _| 0);
    let is_used_again = |path: &PathBuf| {
        let bytes = failed.get(path).unwrap();
        path.extension().is_some_and(|extension| extension == "journal") && bytes[..16] == [0; 16]
    };
    let used_again = failed.paths().into_iter().find(is_used_again).expect("a file is used again");
    let mut torn = failed.get(&used_again).unwrap();
    torn[64..128].fill(7);
    failed.put(&used_again, &torn);
    let (_journal, mut earlier) = open_journal(&failed);
    assert_eq!(last_decree(&failed, 1, Some(&mut earlier)), decree);
}

/// The restart of a zeroed log may write a record, and zeroes after it. With a journal, nothing is written
/// over them.
#[test]
fn a_journaled_log_ends_with_its_last_record() {
    let disk = disk();
    let zeroed = RestoreSettings { zeroes_ahead: 8192, ..settings() };
    let mut log = restore(&open(&disk), &zeroed, &mut App::default()).unwrap().log;
    log.append(&vote(0, 1), None).unwrap();
    log.flush().unwrap();
    log.without_zeroes();
    assert_eq!(disk.after_power_failure(|_, _| 0).get(&log_name(0)).unwrap().len(), 512);
}

/// A run whose directory does not start keeps the files of its own process, and no others.
#[test]
fn an_open_run_keeps_only_its_own_files() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut absent = Member::start(&disk, &journal, 1, None);
    absent.write(&mut journal, 1, false);
    journal.commit().unwrap();
    drop((absent, journal));
    for decree in 1..=5 {
        let (mut journal, mut earlier) = open_journal(&disk);
        let mut member = Member::start(&disk, &journal, 2, Some(&mut earlier));
        earlier.take_recovered().into_iter().for_each(|key| journal.leave(key));
        member.write(&mut journal, decree, false);
        journal.commit().unwrap();
        assert_eq!(journal_files(&disk).len(), 2);
    }
    let disk = disk.after_power_failure(|_, _| 0);
    let (_journal, mut earlier) = open_journal(&disk);
    assert_eq!([1, 2].map(|number| last_decree(&disk, number, Some(&mut earlier))), [1, 5]);
    assert_eq!(journal_files(&disk).len(), 1);
}
