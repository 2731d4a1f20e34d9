//! Logs with preallocated zeroes [DEC-20]: what follows the records while a replica runs, and how a restart
//! handles it after a crash and after a power failure.

use super::*;

/// The number of bytes to zero at a time. They hold six of the small votes of these tests.
const ZEROES: usize = 4096;
/// The step of member 1 in a log that is longer than that.
const STAGGERED: usize = 4 * (ZEROES - ZEROES / 32);

fn over_zeroes() -> RestoreSettings {
    RestoreSettings { zeroes_ahead: ZEROES, ..settings() }
}

fn running(disk: &MemDisk) -> LogWriter {
    start_with(disk, &over_zeroes(), App::default()).0.unwrap().log
}

fn append(writer: &mut LogWriter, records: &[Record]) {
    for record in records {
        writer.append(record, None).unwrap();
    }
    writer.check_invariants();
    writer.flush().unwrap();
    writer.check_invariants();
}

fn file(disk: &MemDisk, name: u64) -> Vec<u8> {
    disk.get(&log_name(name)).unwrap()
}

/// Zeroes follow the records [DEC-20], but the index does not serve them. There are none in older logs, and
/// none after the end of the replica [STOR-10] [HARD-61].
#[test]
fn files_are_cut_when_they_are_left() {
    let disk = disk();
    let mut writer = running(&disk);
    append(&mut writer, &votes(0..=2));
    let records = log(&votes(0..=2));
    assert_eq!(file(&disk, 0), [records.clone(), vec![0; 512 + ZEROES - records.len()]].concat());
    assert_eq!(writer.index().files()[0].len, records.len() as u64);
    let served: u64 = writer.index().segments(Decree(1)).iter().map(|segment| segment.length).sum();
    assert_eq!(served, 1024);
    // No zeroes are written for a long vote. They are for the next short one.
    append(&mut writer, &[big_vote(3, 1, 20_000)]);
    let long = log(&[vote(0, 1), vote(1, 1), vote(2, 1), big_vote(3, 1, 20_000)]);
    assert_eq!(file(&disk, 0), long);
    append(&mut writer, &[vote(4, 1)]);
    assert_eq!(file(&disk, 0).len(), long.len() + 512 + STAGGERED);

    writer.append(&vote(5, 1), Some(Decree(5))).unwrap();
    writer.flush().unwrap();
    let whole = [long, log(&[vote(4, 1)])].concat();
    let left = disk.after_power_failure(|_, _| 0);
    assert_eq!(file(&left, 0), whole, "durably, before the next log is there");
    writer.close().unwrap();
    let left = disk.after_power_failure(|_, _| 0);
    assert_eq!((file(&left, 0), file(&left, 5)), (whole, log(&[vote(5, 1)])));
}

/// After a crash the replica starts with any setting and removes the zeroes [STOR-30] [HARD-32].
#[test]
fn a_killed_replica_leaves_zeroes() {
    for settings in [settings(), over_zeroes()] {
        let disk = disk();
        append(&mut running(&disk), &votes(0..=3));
        let restored = start_with(&disk, &settings, App::default()).0.unwrap();
        assert_eq!(restored.notes, []);
        assert_eq!(restored.recovered.accepted.position(), vote(3, 1).position());
        assert_eq!(file(&disk, 0), log(&votes(0..=3)));
    }
}

/// Each record is written alone, so a record after a torn one proves damage. A flush of three records needs
/// three writes and three syncs, and one more write if zeroes are needed.
#[test]
fn one_record_at_a_time() {
    let disk = disk();
    let mut writer = running(&disk);
    append(&mut writer, &[vote(0, 1)]);
    let before = disk.changes();
    append(&mut writer, &votes(1..=3));
    assert_eq!(disk.changes(), before + 6);
    append(&mut writer, &votes(4..=5));
    append(&mut writer, &votes(6..=9));
    assert_eq!(disk.changes(), before + 6 + 13);
}

/// Many records share a sync. The zeroes are gone before that, durably, and return when single records
/// follow.
#[test]
fn many_records_are_appended_together() {
    let disk = disk();
    let mut writer = running(&disk);
    append(&mut writer, &[vote(0, 1)]);
    let before = disk.changes();
    append(&mut writer, &votes(1..=9));
    assert_eq!(disk.changes(), before + 4, "a cut and a write, each with its sync");
    assert_eq!(file(&disk, 0), log(&votes(0..=9)));
    for decree in 1..=9 {
        assert_eq!(writer.index().segments(Decree(decree))[0].length, 512 * (10 - decree));
    }
    // A log that stays busy does not go back and forth.
    votes(10..=279).chunks(9).for_each(|votes| append(&mut writer, votes));
    assert_eq!(disk.changes(), before + 4 + 2 * 30);
    votes(280..=294).chunks(1).for_each(|vote| append(&mut writer, vote));
    assert_eq!(file(&disk, 0), log(&votes(0..=294)));
    append(&mut writer, &[vote(295, 1)]);
    assert_eq!(file(&disk, 0).len(), 296 * 512 + STAGGERED);
}

/// A linked vote in a file shuts legacy replicas out, and tells the restart of the zeroes without any
/// setting.
#[test]
fn zeroes_follow_a_linked_vote() {
    let disk = disk();
    let records = linked::chain();
    let mut writer = start(&disk).0.unwrap().log;
    records[..4].chunks(1).for_each(|vote| append(&mut writer, vote));
    assert_eq!(file(&disk, 0), log(&records[..4]));
    append(&mut writer, &records[4..5]);
    let mut content = file(&disk, 0);
    assert_eq!(content, [log(&records[..5]), vec![0; 16 * 1024]].concat());

    // Only the second page of the next record arrives.
    let torn = disk.after_power_failure(|_, _| 0);
    content[6 * 512..7 * 512].fill(7);
    torn.put(&log_name(0), &content);
    let recovered = start(&torn).0.unwrap().recovered;
    assert_eq!((recovered.accepted.position(), recovered.relearn), (records[4].position(), None));

    writer.append(&records[5], Some(Decree(5))).unwrap();
    writer.flush().unwrap();
    assert_eq!((file(&disk, 0), file(&disk, 5)), (log(&records[..5]), log(&records[5..6])));
}

/// After a power failure during a write, any pages of the record may survive. An incomplete record was never
/// acknowledged, so it is dropped. The replica participates at once, because after a power failure of all
/// replicas no member may have the record [PROTO-14] [HARD-34].
#[test]
fn any_pages_of_a_torn_record_may_survive() {
    let torn = big_vote(3, 1, 2000);
    let bytes = log(std::slice::from_ref(&torn));
    let pages = bytes.len() / 512;
    assert_eq!(pages, 5);
    for survivors in 0..1 << pages {
        let disk = disk();
        append(&mut running(&disk), &votes(0..=2));
        let mut content = file(&disk, 0);
        for page in (0..pages).filter(|page| survivors >> page & 1 == 1) {
            let at = 512 * (3 + page);
            content[at..at + 512].copy_from_slice(&bytes[512 * page..512 * (page + 1)]);
        }
        disk.put(&log_name(0), &content);
        let restored = start_with(&disk, &over_zeroes(), App::default()).0.unwrap();
        let whole = survivors == (1 << pages) - 1;
        let expected = if whole { torn.position() } else { vote(2, 1).position() };
        let recovered = &restored.recovered;
        assert_eq!((recovered.accepted.position(), recovered.relearn), (expected, None), "{survivors:05b}");
        let noted = matches!(restored.notes[..], [Note::TornTail { .. }]);
        assert_eq!(noted, !whole && survivors != 0, "{survivors:05b}: {:?}", restored.notes);
        assert_eq!(
            file(&disk, 0).len(),
            if whole { 4096 } else { 1536 },
            "cut off before anything is appended"
        );
    }
}

/// Complete records after a missing page were durable, and so was the missing record. It may have been a
/// promise above all later ones, so the start fails, with and without zeroes [STOR-30] [PROTO-14].
#[test]
fn a_missing_page_before_whole_records_is_a_damage() {
    let disk = disk();
    append(&mut running(&disk), &votes(0..=5));
    let mut content = file(&disk, 0);
    content[3 * 512..4 * 512].fill(0);
    disk.put(&log_name(0), &content);
    for settings in [settings(), over_zeroes()] {
        let error = start_with(&disk, &settings, App::default()).0.unwrap_err();
        assert!(matches!(*error.reason, RestoreReason::Damaged(_)), "{error}");
        assert_eq!(file(&disk, 0), content, "nothing is cut off");
    }
}

/// Otherwise no majority could hide the time that the zeroes take.
#[test]
fn members_write_their_zeroes_at_different_entries() {
    let slow_entries = |member| {
        let file = disk().open(&log_name(0), crate::OpenMode::Create).unwrap();
        let mut preallocation = crate::Preallocation::new(0, crate::Preallocation::ZEROES);
        preallocation.stagger(crate::types::MemberId::from_number(member));
        let writes_zeroes = |start: &u64| {
            let before = file.size().unwrap();
            preallocation.reserve(&*file, *start, start + 512).unwrap();
            file.size().unwrap() > before
        };
        (0..3 << 20).step_by(512).filter(writes_zeroes).skip(2).collect::<Vec<_>>()
    };
    let all = [1, 2, 3].map(slow_entries).concat();
    assert!(all.len() > 12);
    assert_eq!(std::collections::BTreeSet::from_iter(&all).len(), all.len());
}

/// Writes records of `length` bytes over the `range` of a log, and returns each step of zeroes in KiB.
fn steps(
    preallocation: &mut crate::Preallocation,
    file: &dyn crate::DiskFile,
    range: std::ops::Range<u64>,
    length: u64,
) -> Vec<u64> {
    let mut steps = Vec::new();
    for start in range.step_by(usize::try_from(length).unwrap()) {
        let before = file.size().unwrap();
        preallocation.reserve(file, start, start + length).unwrap();
        let after = file.size().unwrap();
        if after > before {
            steps.push((after - start - length) / 1024);
        }
    }
    steps
}

/// Each write that needs new zeroes is slow. With short records those are rare, and with longer ones they
/// stay short. A short log gets few zeroes, whatever its records.
#[test]
fn short_records_rarely_wait_for_zeroes() {
    for (length, end, expected) in [
        (1024, 1 << 20, &[128, 512, 512][..]),
        (2048, 8 << 20, &[128, 520, 2608, 4096, 4096]),
        (4096, 4 << 20, &[128, 528, 2656, 4096]),
        (8192, 1 << 20, &[128, 512, 512]),
        (32 << 10, 1 << 20, &[128, 512, 512]),
        (64 << 10, 1 << 20, &[]),
    ] {
        let file = disk().open(&log_name(0), crate::OpenMode::Create).unwrap();
        let mut preallocation = crate::Preallocation::new(0, crate::Preallocation::ZEROES);
        assert_eq!(steps(&mut preallocation, &*file, 0..end, length), expected, "{length}");
    }
}

/// A follower on a device of its own falls behind while it writes a large step, and then removes the zeroes.
#[test]
fn zeroes_that_were_removed_return_only_in_small_steps() {
    const START: u64 = 1 << 20;
    let file = disk().open(&log_name(0), crate::OpenMode::Create).unwrap();
    let mut preallocation = crate::Preallocation::new(START, crate::Preallocation::ZEROES);
    assert_eq!(steps(&mut preallocation, &*file, START..START + 2048, 2048), [4096]);
    preallocation.pause();
    preallocation.reserve(&*file, START + 2048, START + 4096).unwrap();
    while !preallocation.is_zeroed() {
        preallocation.flushed(true);
    }
    assert_eq!(steps(&mut preallocation, &*file, START + 4096..2 * START, 2048), [512, 512]);
}
