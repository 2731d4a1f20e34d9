//! A start keeps what it takes out of the log, and changes nothing for a checkpoint that the application
//! refuses [HARD-374].

use super::linked::{chain, copy_checkpoint, linked};
use super::*;

fn contents(disk: &MemDisk) -> Vec<(String, Option<Vec<u8>>)> {
    names(disk).into_iter().map(|name| (name.clone(), disk.get(&path(&name)))).collect()
}

#[test]
fn each_tail_that_is_cut_off_gets_a_file_of_its_own() {
    let (disk, sound) = (disk(), log(&votes(0..=2)));
    let tails = [1, 2].map(|id| log(&[big_vote(3, id, 2000)])[..1024].to_vec());
    for tail in &tails {
        disk.put(&log_name(0), &[&sound[..], tail].concat());
        drop(start(&disk).0.unwrap());
        assert_eq!(disk.get(&log_name(0)).unwrap(), sound);
    }
    let kept = ["0.log.unreachable", "0.log.2.unreachable"].map(|name| disk.get(&path(name)).unwrap());
    assert_eq!(kept, tails);
}

#[test]
fn zeroes_are_not_kept() {
    let disk = disk();
    disk.put(&log_name(0), &[log(&votes(0..=2)), vec![0; 4096]].concat());
    drop(start(&disk).0.unwrap());
    assert!(!names(&disk).iter().any(|name| name.ends_with("unreachable")));
}

/// Somebody has emptied the later logs. Lower decrees in `9.log` would take the name of a future log, and
/// stand in the wrong order at the next start [STOR-83].
#[test]
fn no_vote_goes_into_an_emptied_log_of_a_later_decree() {
    for (kept, next, wanted) in [(Vec::new(), 0, 0), (votes(0..=2), 3, 3)] {
        let disk = disk();
        put_log(&disk, 0, &kept);
        for emptied in [3, 9] {
            put_log(&disk, emptied, &[]);
        }
        let mut writer = start(&disk).0.unwrap().log;
        writer.append(&vote(next, 1), None).unwrap();
        writer.flush().unwrap();
        assert_eq!(disk.get(&log_name(wanted)).unwrap(), log(&[vote(next, 1)]));
        assert_eq!(disk.get(&log_name(9)), None);
    }
}

/// Checkpoint 9 was copied from another member, and only it joins the two ballots [HARD-374].
#[test]
fn a_refused_checkpoint_between_two_ballots_changes_no_file() {
    let disk = disk();
    let later: Vec<_> = (10..=12).map(|decree| vote_of(ProtocolVersion::V6, decree, 2)).collect();
    put_checkpoint(&disk, 1);
    put_log(&disk, 0, &votes(0..=9));
    checkpoint(&disk, 9, later[0].clone(), ballot(2), b"");
    put_log(&disk, 10, &later.into_iter().map(Record::Vote).collect::<Vec<_>>());
    drop(open(&disk));
    let before = contents(&disk);
    let mut app = App { refuse_loads: 1, ..App::default() };
    let error = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Refused { .. }), "{error}");
    assert_eq!((error.path, contents(&disk)), (path("9.codex"), before));
}

/// Checkpoint 9 was copied from another member, so the logs do not lead to it.
#[test]
fn a_refused_checkpoint_changes_no_file() {
    for refuse_loads in [1, 2] {
        let disk = disk();
        put_checkpoint(&disk, 1);
        put_log(&disk, 0, &votes(0..=2));
        put_checkpoint(&disk, 9);
        put_log(&disk, 10, &votes(10..=12));
        drop(open(&disk));
        let before = contents(&disk);
        let error = restore_or_repair(&open(&disk), &settings(), &mut App { refuse_loads, ..App::default() })
            .unwrap_err();
        assert!(matches!(*error.reason, RestoreReason::Refused { .. }), "{error}");
        assert_eq!((error.path, contents(&disk)), (path("9.codex"), before));
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!((recovered.executed, recovered.relearn), (Decree(11), None));
    }
}

/// A start has created the log after the copied checkpoint 9, and the member has logged no vote at all.
#[test]
fn a_refused_checkpoint_keeps_its_empty_log() {
    let disk = disk();
    put_checkpoint(&disk, 1);
    put_log(&disk, 2, &[]);
    put_checkpoint(&disk, 9);
    put_log(&disk, 10, &[]);
    drop(open(&disk));
    let before = contents(&disk);
    let mut app = App { refuse_loads: 1, ..App::default() };
    let error = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Refused { .. }), "{error}");
    assert_eq!((error.path, contents(&disk)), (path("9.codex"), before));
    assert_eq!(start(&disk).0.unwrap().recovered.executed, Decree(9));
}

/// The decrees in the log have no gap, but only the copied checkpoint 6 shows which of them were chosen.
#[test]
fn a_refused_checkpoint_between_linked_votes_changes_no_file() {
    let disk = disk();
    let records = chain();
    put_log(&disk, 0, &records);
    let Record::Vote(next) = linked(7, 2, &linked(6, 2, &records[3], 3), 6) else { panic!("a vote") };
    copy_checkpoint(&disk, next, 1);
    drop(start(&disk).0.unwrap());
    let before = contents(&disk);
    let mut app = App { refuse_loads: 1, ..App::default() };
    let error = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Refused { .. }), "{error}");
    assert_eq!((error.path, contents(&disk)), (path("6.codex"), before));
}

/// The replay saves a later checkpoint, so the refused one is beyond the number to keep.
#[test]
fn a_refused_checkpoint_outlives_a_checkpoint_of_the_replay() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=1));
    put_checkpoint(&disk, 1);
    put_log(&disk, 2, &votes(2..=6));
    let settings =
        RestoreSettings { retention: Retention { max_checkpoints: 1, ..Retention::default() }, ..settings() };
    let app = App { refuse_loads: 1, save_at: Some(4), ..App::default() };
    drop(start_with(&disk, &settings, app).0.unwrap());
    assert!(["1.codex", "4.codex"].iter().all(|name| disk.get(&path(name)).is_some()), "{:?}", names(&disk));
}
