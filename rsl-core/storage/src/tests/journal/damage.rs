//! A journal that is damaged or incomplete, and logs that fail or are continued without it. A start finds
//! every committed record, or refuses.

use super::*;

/// The disk after a power failure that left nothing of the log, and the last committed decree. The journal
/// has `files` files.
fn only_in_the_journal(files: u64) -> (MemDisk, u64) {
    let disk = disk();
    let (mut journal, _) = Journal::open(Arc::new(disk.clone()), &journal_path(), 4096).unwrap();
    let mut member = Member::start(&disk, &journal, 1, None);
    let mut decree = 0;
    for file in 0..files {
        if file > 0 {
            drop(journal.switch(None).unwrap());
        }
        for _ in 0..2 {
            decree += 1;
            member.write(&mut journal, decree, false);
            journal.commit().unwrap();
        }
    }
    // Damage to the very last block looks like an interrupted write, so that block holds no record here.
    journal.leave(JournalKey([9; 16]));
    journal.commit().unwrap();
    (disk.after_power_failure(|_, _| 0), decree)
}

/// Starts twice, as a supervisor does, each time with and without opening the journal. Returns whether all
/// starts refused.
fn refuses_or_finds(disk: &MemDisk, decree: u64, what: &str) -> bool {
    let mut refused = true;
    for id in [2, 3] {
        let before = disk.fork();
        let opened = Journal::open_with_id(Arc::new(disk.clone()), &journal_path(), 4096, id);
        let with_journal = opened.ok().map(|(_, earlier)| (disk.clone(), Some(earlier)));
        for (disk, mut earlier) in [(before, None)].into_iter().chain(with_journal) {
            match Directory::open_after(Arc::new(disk), &root(), member_id(), true, earlier.as_mut()) {
                Ok(directory) => {
                    let restored = restore(&directory, &settings(), &mut App::default()).expect(what);
                    assert_eq!(restored.recovered.accepted.decree().0, decree, "{what}");
                    refused = false;
                }
                Err(error) => assert!(error.to_string().contains("the journal"), "{what}: {error}"),
            }
        }
    }
    refused
}

#[test]
fn no_damaged_byte_or_page_loses_a_record_unnoticed() {
    for files in [1, 2] {
        let (disk, decree) = only_in_the_journal(files);
        assert!(!refuses_or_finds(&disk.fork(), decree, "no damage"));
        for path in journal_files(&disk) {
            let whole = disk.get(&path).unwrap();
            let check = |damaged: &[u8], what: String| {
                let disk = disk.fork();
                disk.put(&path, damaged);
                refuses_or_finds(&disk, decree, &format!("{}: {what}", path.display()));
            };
            for page in (0..whole.len()).step_by(512) {
                for at in (page..page + 24).chain([page + 50, page + 300]) {
                    let mut damaged = whole.clone();
                    damaged[at] ^= 1 << (at % 8);
                    check(&damaged, format!("byte {at}"));
                }
                let mut damaged = whole.clone();
                damaged[page..page + 512].fill(0);
                check(&damaged, format!("zeroes at {page}"));
                check(&whole[..page], format!("cut at {page}"));
            }
        }
    }
}

/// A start that fails leaves a newer file. The damaged one must not pass for a file that waits to be used
/// again.
#[test]
fn a_damaged_first_block_is_noticed_after_a_failed_start() {
    for files in [1, 2] {
        let (disk, decree) = only_in_the_journal(files);
        let paths = journal_files(&disk);
        drop(open_journal(&disk));
        for path in paths {
            let (disk, mut bytes) = (disk.fork(), disk.get(&path).unwrap());
            bytes[13] ^= 1;
            disk.put(&path, &bytes);
            assert!(refuses_or_finds(&disk, decree, &path.display().to_string()));
        }
    }
}

#[test]
fn missing_files_are_noticed() {
    let (disk, decree) = only_in_the_journal(3);
    for missing in 1..8 {
        let disk = disk.fork();
        for (place, path) in journal_files(&disk).iter().enumerate() {
            if missing & (1 << place) != 0 {
                disk.remove(path).unwrap();
            }
        }
        assert!(refuses_or_finds(&disk, decree, &format!("without the files {missing:03b}")));
    }
}

/// A legacy replica ignores `journal.dat`. What it has written stays when this library returns.
#[test]
fn records_of_another_program_are_kept() {
    for others in
        [vec![vote(1, 1), vote(2, 1), vote(3, 1)], vec![vote(1, 1), big_vote(2, 1, 2000), vote(3, 1)]]
    {
        let (disk, _) = only_in_the_journal(1);
        let name = root().join("1/0.log");
        let bytes = [disk.get(&name).unwrap(), log(&others)].concat();
        disk.put(&name, &bytes);
        assert_eq!(last_decree(&disk, 1, None), 3);
        assert_eq!(disk.get(&name).unwrap(), bytes);
    }
}

/// The system reports a failed sync once. Neither the replica nor the journal may believe the next
/// one [HARD-63].
#[test]
fn a_log_that_failed_to_sync_keeps_its_journal() {
    for closes_first in [false, true] {
        let disk = disk();
        let (mut journal, _) = open_journal(&disk);
        let mut member = Member::start(&disk, &journal, 1, None);
        member.write(&mut journal, 1, false);
        journal.commit().unwrap();
        let mut full = Some(journal.switch(None).unwrap());
        for (closes, fails) in [(closes_first, Some(0)), (!closes_first, None)] {
            disk.fail_after(fails);
            let synced =
                if closes { member.log.close().is_ok() } else { full.take().unwrap().release().is_ok() };
            assert!(!synced, "closes: {closes}, the disk fails: {fails:?}");
        }
    }
}

/// A replica that ends because its disk is full leaves the journal only with a synced log.
#[test]
fn a_log_is_synced_after_a_failed_write() {
    let disk = disk();
    let (mut journal, _) = open_journal(&disk);
    let mut member = Member::start(&disk, &journal, 1, None);
    member.write(&mut journal, 1, false);
    journal.commit().unwrap();
    disk.fail_after(Some(0));
    member.log.append(&vote(2, 1), None).unwrap();
    member.log.flush_into(&mut journal, member.key).unwrap_err();
    disk.fail_after(None);
    member.log.close().unwrap();
    member.directory.leave_journal().unwrap();
    assert_eq!(last_decree(&disk.after_power_failure(|_, _| 0), 1, None), 1);
}

/// No step of a change of files leaves a journal that looks damaged, whether the process continues or the
/// power fails.
#[test]
fn a_failed_switch_is_no_damage() {
    for (steps, reuses, kept) in
        (0..48).map(|case| (case / 4, case & 1 == 0, [0, usize::MAX][usize::from(case & 2 == 0)]))
    {
        let disk = disk();
        let (mut journal, _) = open_journal(&disk);
        let mut member = Member::start(&disk, &journal, 1, None);
        let spare = journal.switch(None).unwrap().release().ok().filter(|_| reuses);
        member.write(&mut journal, 1, false);
        journal.commit().unwrap();
        disk.fail_after(Some(steps));
        drop(journal.switch(spare));
        disk.fail_after(None);
        assert_eq!(last_decree(&disk.after_power_failure(|_, _| kept), 1, None), 1);
        member.write(&mut journal, 2, false);
        if journal.commit().is_ok() {
            drop(journal.switch(None).unwrap());
            assert_eq!(last_decree(&disk.after_power_failure(|_, _| kept), 1, None), 2);
        }
    }
}

#[test]
fn a_journal_with_one_of_the_last_numbers_is_refused() {
    for number in [u64::MAX - 1, u64::MAX] {
        let disk = disk();
        disk.create_dir(&journal_path()).unwrap();
        let mut block = crate::format::JournalBlock::default();
        block.note(crate::format::FileNote::Size(512));
        disk.put(&journal_path().join("1.journal"), block.finish(number));
        let error = Journal::open(Arc::new(disk), &journal_path(), 4096).map(drop).unwrap_err();
        assert!(error.to_string().contains("has used up its file numbers"), "{error}");
    }
}
