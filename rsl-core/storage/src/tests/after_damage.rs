//! Intact records after a damaged one are never dropped in silence, and a repair leaves a directory that
//! starts again [HARD-374].

use super::linked::{chain, linked};
use super::*;
use crate::format::Promise;

fn repair(disk: &MemDisk) -> Restored {
    restore_or_repair(&open(disk), &settings(), &mut App::default()).unwrap()
}

/// The first page of a record that is longer than any of these logs.
fn torn_head(decree: u64) -> Vec<u8> {
    log(&[big_vote(decree, 1, 50_000)])[..512].to_vec()
}

/// A linked vote may go back, and the log of a candidate may be much longer or shorter than the own
/// one [PROTO-14] [V7-21].
#[test]
fn records_of_far_decrees_count() {
    let goes_back = linked(4, 2, &chain()[3], 3);
    for (before, after) in [
        (chain(), goes_back),
        (chain(), prepare(4, 2)),
        (chain(), prepare(900, 2)),
        (votes(0..=6), prepare(900, 2)),
    ] {
        for damage in [vec![0; 512], torn_head(7)] {
            let disk = disk();
            disk.put(&log_name(0), &[log(&before), damage, log(std::slice::from_ref(&after))].concat());
            let recovered = repair(&disk).recovered;
            assert_eq!(
                (recovered.promised, recovered.relearn.is_some()),
                (ballot(2), true),
                "{}",
                after.position()
            );
        }
    }
}

/// The first damaged record seems to reach beyond the file. The second one may be an acknowledged vote, even
/// if only promises follow.
#[test]
fn a_second_damaged_record_may_have_held_anything() {
    for first in [prepare(2, 2), vote(3, 1)] {
        let records = [first, vote(3, 3), vote(4, 3), prepare(4, 4)];
        for (second, lost_in) in [(None, None), (Some(1), Some(1)), (Some(2), Some(1))] {
            let mut bytes = log(&records);
            bytes[5] = 0x40;
            second.into_iter().for_each(|record: usize| bytes[512 * record + 36] ^= 1);
            let disk = disk();
            disk.put(&log_name(0), &[log(&votes(0..=2)), bytes].concat());
            for _ in 0..2 {
                let relearn = start(&disk).0.unwrap().recovered.relearn.expect("a vote is missing");
                assert_eq!(Promise::lost_in(relearn), lost_in, "{second:?}");
            }
            let chosen = open(&disk).progress().unwrap().chosen;
            assert!(second.is_none() || chosen >= Decree(2), "the sound votes prove a history: {chosen}");
        }
    }
}

/// An old vote has landed on the first page of the newest log, after a gap. It does not lower the decrees
/// that can follow [V7-21].
#[test]
fn a_misplaced_vote_hides_no_later_one() {
    let mut records = chain();
    for decree in 7..=19 {
        records.push(linked(decree, 1, records.last().unwrap(), decree - 1));
    }
    for damage in [vec![0; 512], torn_head(18)] {
        let disk = disk();
        disk.put(&path("13.codex"), b"damaged");
        put_log(&disk, 11, &records[11..=16]);
        disk.put(&log_name(17), &[log(&records[12..=12]), damage, log(&records[19..])].concat());
        let relearn = repair(&disk).recovered.relearn.expect("votes are missing");
        assert!(relearn.decree >= Decree(19), "{relearn}");
    }
}

/// The newest log has no whole vote that would show the gap [HARD-35].
#[test]
fn records_after_damage_in_an_earlier_log_count() {
    let disk = disk();
    disk.put(&log_name(0), &[log(&votes(0..=2)), torn_head(3), log(&votes(4..=5))].concat());
    disk.put(&log_name(6), &torn_head(6));
    assert!(matches!(*start(&disk).0.unwrap_err().reason, RestoreReason::TornInside(Decree(3))));
    assert!(repair(&disk).recovered.relearn.is_some());
}

/// The log after an unusable checkpoint is damaged as well.
#[test]
fn a_log_is_set_aside_once() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=2));
    disk.put(&path("5.codex"), b"damaged");
    put_log(&disk, 6, &[vote(6, 1), vote(1, 1), vote(8, 1)]);
    for _ in 0..2 {
        let recovered = repair(&disk).recovered;
        assert_eq!((recovered.accepted.decree(), recovered.relearn.is_some()), (Decree(2), true));
    }
}

/// Wherever a repair is interrupted, the logs that remain have no gap.
#[test]
fn an_interrupted_repair_is_completed() {
    for calls in 0.. {
        let disk = disk();
        let Record::Vote(next) = vote(3, 1) else { panic!("a vote") };
        save(&open(&disk), new_checkpoint(2, next, ballot(1)), b"state").unwrap();
        disk.put(&log_name(3), &[vec![7; 512], log(&votes(4..=5))].concat());
        put_log(&disk, 6, &votes(6..=7));
        let directory = open(&disk);
        disk.fail_after(Some(calls));
        let is_done = restore_or_repair(&directory, &settings(), &mut App::default()).is_ok();
        drop(directory);
        disk.fail_after(None);
        assert!(repair(&disk).recovered.relearn.is_some(), "after {calls} calls");
        if is_done {
            break;
        }
    }
}

/// A vote of the configuration before has landed among the first ones after a copied checkpoint.
#[test]
fn a_vote_of_an_ended_configuration_replaces_nothing() {
    let own = |decree| {
        let header = Header { configuration: 2, ..header(ProtocolVersion::V6, decree, ballot(2)) };
        Vote::new(header, &VoteContent::default()).unwrap()
    };
    let disk = disk();
    linked::copy_checkpoint(&disk, own(6), 2);
    put_log(&disk, 6, &[Record::Vote(own(6)), chain().remove(3), Record::Vote(own(8))]);
    assert_eq!(repair(&disk).log.index().files()[0].votes, Some((Decree(6), Decree(6))));
}

/// A repair has kept a misplaced vote as the only one of `7.log`. Without the repair's mark, that log has
/// lost its votes.
#[test]
fn a_repaired_log_may_end_before_the_own_checkpoint() {
    for is_repaired in [true, false] {
        let disk = disk();
        let records = chain();
        let Record::Vote(next) = linked(7, 1, &records[6], 6) else { panic!("a vote") };
        put_log(&disk, 0, &records);
        if is_repaired {
            put_log(&disk, 7, &[records[5].clone(), linked(8, 1, &Record::Vote(next.clone()), 6)]);
            repair(&disk);
        } else {
            put_log(&disk, 7, &records[5..6]);
        }
        save(&open(&disk), new_checkpoint(6, next, ballot(1)), b"state").unwrap();
        let accepted = start(&disk).0.ok().map(|restored| restored.recovered.accepted.decree());
        assert_eq!(accepted, is_repaired.then_some(Decree(7)));
    }
}

/// One start cannot load the checkpoint, and cuts the history back below it. The next one loads it. It lacks
/// the promises that were made in between [PROTO-14] [HARD-368].
#[test]
fn promises_below_a_skipped_checkpoint_stay() {
    let disk = disk();
    let Record::Vote(next) = vote(5, 1) else { panic!("a vote") };
    save(&open(&disk), new_checkpoint(4, next, ballot(1)), b"state").unwrap();
    disk.put(&log_name(0), &[log(&votes(0..=2)), vec![7; 512], log(&[vote(4, 1)])].concat());
    put_log(&disk, 5, &[vote(5, 1)]);
    let mut app = App { refuse_loads: 1, ..App::default() };
    let mut log = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap().log;
    for record in [vote(3, 1), vote(4, 1), prepare(5, 9)] {
        log.append(&record, None).unwrap();
    }
    log.append(&vote(5, 1), Some(Decree(5))).unwrap();
    log.flush().unwrap();
    assert_eq!(repair(&disk).recovered.promised, ballot(9));
}
