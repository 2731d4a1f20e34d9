//! A start notices what is missing, and keeps what the remaining files prove.

use super::*;
use crate::format::{Progress, Promise};
use crate::types::Position;

/// Starts with repair. Returns whether the directory counts as lost, and what its files prove.
fn repair(disk: &MemDisk) -> Result<(bool, Progress), RestoreError> {
    let directory = open(disk);
    let restored = restore_or_repair(&directory, &settings(), &mut App::default())?;
    Ok((restored.recovered.relearn.and_then(Promise::lost_in).is_some(), directory.progress().unwrap()))
}

fn note(disk: &MemDisk, chosen: u64, log: u64) {
    let mut progress = Progress::default();
    (progress.configuration, progress.chosen, progress.log) = (1, Decree(chosen), Some(Decree(log)));
    open(disk).keep_progress(&progress).unwrap();
}

fn flip(disk: &MemDisk, file: &Path, offset: usize) {
    let mut bytes = disk.get(file).unwrap();
    bytes[offset] ^= 1;
    disk.put(file, &bytes);
}

/// A log that is shorter than it was shows, and so does a missing newest one. A torn last record does
/// not [HARD-398].
#[test]
fn a_shortfall_shows() {
    for (held, newest_log, is_lost) in [(8, 0, false), (7, 0, false), (6, 0, true), (7, 8, true)] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=held));
        note(&disk, 7, newest_log);
        for _ in 0..2 {
            let (found, proved) = repair(&disk).unwrap();
            assert_eq!((found, proved.chosen), (is_lost, Decree(7)), "{held} {newest_log}");
        }
    }
}

/// Without a progress file, the replica's own checkpoint shows that its logs were emptied or cut [HARD-395].
#[test]
fn a_checkpoint_beyond_the_logs_shows_a_loss() {
    for (records, is_lost) in [(votes(0..=6), false), (votes(0..=3), true), (Vec::new(), true)] {
        let disk = disk();
        put_log(&disk, 0, &records);
        put_checkpoint(&disk, 5);
        assert_eq!(repair(&disk).unwrap().0, is_lost, "{}", records.len());
    }
}

/// The newest linked vote need not have the highest decree [V7-21] [HARD-374].
#[test]
fn a_missing_vote_keeps_decree_and_ballot() {
    let missing = |decree, id| Promise {
        promised: Ballot::EMPTY,
        relearn: Some(Position::new(Decree(decree), ballot(id))),
    };
    assert_eq!(missing(15, 3).merge(missing(10, 4)), missing(15, 4));
    let lost = Promise { promised: Ballot::EMPTY, relearn: Some(Promise::all_lost(1)) };
    assert_eq!((lost.merge(missing(10, 4)), missing(10, 4).merge(lost)), (lost, lost));
}

/// A vote that is known to be missing does not explain a missing log after it [HARD-398].
#[test]
fn a_gap_hides_no_missing_log() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    let relearn = Some(Position::new(Decree(7), ballot(1)));
    open(&disk).remember(Promise { promised: ballot(1), relearn }).unwrap();
    note(&disk, 7, 0);
    assert!(!repair(&disk).unwrap().0);
    note(&disk, 7, 8);
    assert!(repair(&disk).unwrap().0);
}

/// A power failure may tear the progress file. That is no sign of a loss [HARD-398].
#[test]
fn a_damaged_progress_file_shows_no_loss() {
    for offset in 0..Progress::SIZE {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=3));
        note(&disk, 7, 0);
        flip(&disk, &path("progress.dat"), offset);
        assert_eq!(repair(&disk).unwrap(), (false, Progress::DAMAGED));
    }
}

/// The records after damage prove what was chosen. They name the newest vote unless the damage reaches the
/// end [HARD-395].
#[test]
fn records_after_damage_prove_a_history() {
    for (damaged, chosen, newest) in [(&[3][..], 8, Some(9)), (&[3, 6], 8, Some(9)), (&[3, 9], 7, None)] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=9));
        damaged.iter().for_each(|record| flip(&disk, &log_name(0), record * 512 + 180));
        let (is_lost, proved) = repair(&disk).unwrap();
        let newest = newest.map(|decree| Position::new(Decree(decree), ballot(1)));
        assert_eq!((is_lost, proved.chosen, proved.newest), (true, Decree(chosen), newest), "{damaged:?}");
        assert_eq!(repair(&disk).unwrap().1, proved, "the next start knows it too");
    }
}

/// A set that has shrunk to one has nobody to repair it, so its files stay as they are [HARD-395].
#[test]
fn removed_members_repair_nothing() {
    let disk = disk();
    put_log(&disk, 0, &[votes(0..=4), vec![reconfiguration(5, 1, members(1)), decision(5, 1)]].concat());
    flip(&disk, &log_name(0), 2 * 512 + 180);
    let before = disk.get(&log_name(0));
    assert_eq!(repair(&disk).unwrap_err().offset, Some(1024));
    assert_eq!(disk.get(&log_name(0)), before);
}

/// A damaged promise file is named, and repaired like a log [HARD-395].
#[test]
fn a_damaged_promise_file_is_repaired() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    open(&disk).remember(Promise { promised: ballot(7), relearn: None }).unwrap();
    flip(&disk, &path("promise.dat"), 9);
    assert_eq!(start(&disk).0.unwrap_err().path, path("promise.dat"));
    assert!(repair(&disk).unwrap().0);
    assert!(start(&disk).0.unwrap().recovered.relearn.is_some());
}
