//! Damaged logs that other members can repair.

use super::*;
use crate::format::Promise;
use crate::types::Position;

/// Two logs with votes of two pages each, and a promise between them.
fn two_logs() -> MemDisk {
    let disk = disk();
    let votes = |range: std::ops::RangeInclusive<u64>, id| range.map(move |decree| big_vote(decree, id, 700));
    put_log(&disk, 0, &votes(0..=3, 1).chain([prepare(3, 3)]).chain(votes(3..=3, 3)).collect::<Vec<_>>());
    put_log(&disk, 4, &votes(4..=6, 3).collect::<Vec<_>>());
    disk
}

fn repair(disk: &MemDisk) -> Result<Restored, RestoreError> {
    restore_or_repair(&open(disk), &settings(), &mut App::default())
}

const LAST: Decree = Decree(6);

fn lost() -> Option<Position> {
    Some(Promise::all_lost(1))
}

/// One page of a log changes. Without help the start fails or drops the last record, as legacy does. With
/// help it keeps the votes before the damage, and the replica has to learn the rest before it votes. The next
/// start finds the same, also after a crash at any moment of the repair. The damaged file stays.
#[test]
fn votes_before_the_damage_are_kept() {
    let mut repaired = 0;
    for (name, page, is_zero) in [(0, 11), (4, 6)]
        .into_iter()
        .flat_map(|(log, pages)| (0..pages).flat_map(move |page| [(log, page, false), (log, page, true)]))
    {
        let disk = two_logs();
        let mut bytes = disk.get(&log_name(name)).unwrap();
        let at = page * 512;
        if is_zero {
            bytes[at..at + 512].fill(0)
        } else {
            bytes[at + 300] ^= 4
        }
        disk.put(&log_name(name), &bytes);
        let what = format!("{name}.log, page {page}, zero {is_zero}");
        let alone = start(&disk.fork()).0.map(|restored| restored.recovered.accepted.decree());

        let restored = repair(&disk.fork()).unwrap();
        let accepted = restored.recovered.accepted.decree();
        if accepted == LAST {
            // Nobody reads the padding of a record.
            assert_eq!((restored.recovered.relearn, alone.unwrap()), (None, LAST), "{what}");
            continue;
        }
        // A write that was interrupted leaves the same.
        let may_be_torn = is_zero && name == 4 && page == 5;
        if may_be_torn {
            assert_eq!((restored.recovered.relearn, alone.unwrap()), (None, Decree(5)), "{what}");
            continue;
        }
        repaired += 1;
        assert!(alone.is_err() || (name, page) >= (4, 4), "{what}");
        assert_eq!(restored.recovered.relearn, lost(), "{what}");
        let before = if name == 4 { 3 + page as u64 / 2 } else { (page as u64 / 2).saturating_sub(1).min(3) };
        assert_eq!(accepted, Decree(before), "{what}");
        assert!(restored.notes.iter().any(|note| matches!(note, Note::LogDamaged { .. })), "{what}");

        for call in 0.. {
            let disk = disk.fork();
            disk.fail_after(Some(call));
            let is_done = Directory::open(Arc::new(disk.clone()), &root()).is_ok_and(|directory| {
                restore_or_repair(&directory, &settings(), &mut App::default()).is_ok()
            });
            disk.fail_after(None);
            for keep in [0, usize::MAX] {
                let disk = disk.after_power_failure(|_, _| keep);
                let again = repair(&disk).unwrap().recovered;
                assert_eq!(again.relearn, lost(), "{what}, crash after call {call}");
                assert!(again.accepted.decree() <= accepted, "{what}, crash after call {call}");
                if is_done {
                    assert_eq!(again.accepted.decree(), accepted, "{what}");
                    let aside = disk.get(&path(&format!("{}.unreachable", FileName::Log(Decree(name)))));
                    assert!(aside.as_ref() == Some(&bytes), "{what}: the damaged file is kept");
                }
            }
            if is_done {
                break;
            }
        }
    }
    assert!(repaired > 20, "{repaired}");
}

/// A log is missing between others, and one has the records of another place.
#[test]
fn logs_that_do_not_follow_are_set_aside() {
    let missing = disk();
    put_log(&missing, 0, &votes(0..=3));
    put_log(&missing, 7, &votes(7..=9));
    let misplaced = disk();
    put_log(&misplaced, 0, &[votes(0..=3), votes(1..=1), votes(5..=6)].concat());
    for disk in [missing, misplaced] {
        assert!(start(&disk.fork()).0.is_err());
        let restored = repair(&disk).unwrap().recovered;
        assert_eq!((restored.accepted.decree(), restored.relearn), (Decree(3), lost()));
        assert_eq!(
            repair(&disk).unwrap().recovered.relearn,
            lost(),
            "the mark stays until the replica votes again"
        );
    }
}

/// What can still be read after the damage counts: promises, and the last configuration.
#[test]
fn later_records_keep_their_promises() {
    let disk = two_logs();
    let mut bytes = disk.get(&log_name(0)).unwrap();
    bytes[1300] ^= 1;
    disk.put(&log_name(0), &bytes);
    assert_eq!(repair(&disk).unwrap().recovered.promised, ballot(3));
}

/// A sole member has nobody to learn from, and an error of the device is no damage.
#[test]
fn without_others_damage_ends_the_start() {
    let disk = two_logs();
    let mut bytes = disk.get(&log_name(0)).unwrap();
    bytes[300] ^= 1;
    disk.put(&log_name(0), &bytes);
    let alone = RestoreSettings { initial_members: Some(members(1)), ..settings() };
    let error = restore_or_repair(&open(&disk), &alone, &mut App::default()).unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Damaged(_)), "{error}");
}

/// A write over zeroes that ended within its last page does not keep a sole member from starting. A wrong bit
/// does [XFER-44].
#[test]
fn a_sole_member_starts_after_an_interrupted_write() {
    for is_interrupted in [true, false] {
        let disk = two_logs();
        let mut bytes = disk.get(&log_name(4)).unwrap();
        let at = bytes.len() - 400;
        if is_interrupted {
            bytes[at..].fill(0)
        } else {
            bytes[at] ^= 1
        }
        disk.put(&log_name(4), &bytes);
        let alone = RestoreSettings { initial_members: Some(members(1)), zeroes_ahead: 4096, ..settings() };
        let restored = restore_or_repair(&open(&disk), &alone, &mut App::default());
        assert_eq!(
            restored.ok().map(|restored| restored.recovered.accepted.decree()),
            is_interrupted.then_some(Decree(5))
        );
    }
}

/// The log for a copied checkpoint is still empty when one start cannot use that checkpoint. The next one
/// can [HARD-374].
#[test]
fn a_checkpoint_that_was_unusable_once_is_used_again() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    put_log(&disk, 10, &[]);
    let next = empty_vote(ProtocolVersion::V4, 10, ballot(1));
    save(&open(&disk), new_checkpoint(9, next, ballot(1)), b"state").unwrap();
    let path = root().join("9.codex");
    let sound = disk.get(&path).unwrap();
    disk.put(&path, b"unreadable");
    let mut log = start(&disk).0.unwrap().log;
    log.append(&vote(4, 1), None).unwrap();
    log.flush().unwrap();
    disk.put(&path, &sound);
    assert_eq!(start(&disk).0.unwrap().recovered.executed, Decree(9));
}

/// That log has only a promise. Later votes go to a log with a lower name, which it must not hide [HARD-374].
#[test]
fn the_promise_after_an_unusable_checkpoint_is_kept_without_its_log() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    put_log(&disk, 10, &[prepare(10, 7)]);
    disk.put(&root().join("9.codex"), b"unreadable");
    for _ in 0..2 {
        assert_eq!(start(&disk).0.unwrap().recovered.promised, ballot(7));
        assert_eq!(disk.get(&log_name(10)), None);
    }
}

/// Two pages of the last log come from elsewhere. The first makes it look like a copy of an earlier log. The
/// second begins a long record, which hides the vote after it. That vote may have been
/// acknowledged [HARD-374].
#[test]
fn a_log_that_seems_to_repeat_another_hides_no_vote() {
    // The long record ends with the file, or after it.
    for size in [700, 5000] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=3));
        let pages = [&log(&[vote(1, 1)])[..], &log(&[big_vote(2, 1, size)])[..512], &log(&[vote(6, 1)])[..]];
        disk.put(&log_name(4), &pages.concat());
        let Err(error) = start(&disk.fork()).0 else { panic!("{size}: vote 6 is forgotten") };
        assert!(error.to_string().contains("4.log"), "{error}");
        for _ in 0..2 {
            let restored = repair(&disk).unwrap().recovered;
            assert_eq!((restored.accepted.decree(), restored.relearn), (Decree(3), lost()), "{size}");
        }
    }
}

/// A real copy of an earlier log is still ignored, wherever it ends.
#[test]
fn an_incomplete_copy_of_a_log_is_ignored() {
    let copy = log(&[vote(1, 1), big_vote(2, 1, 1500)]);
    for length in (512..=copy.len()).step_by(256) {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=3));
        disk.put(&log_name(4), &copy[..length]);
        let restored = start(&disk).0.unwrap().recovered;
        assert_eq!((restored.accepted.decree(), restored.relearn), (Decree(3), None), "{length}");
    }
}

/// Vote 3 has landed on vote 4, and the first page of a long record on vote 5. Vote 6 counts, although it
/// seems to come too early.
#[test]
fn a_repeated_vote_before_a_long_record_hides_no_vote() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=3));
    let pages = [&log(&[vote(3, 1)])[..], &log(&[big_vote(2, 1, 5000)])[..512], &log(&[vote(6, 1)])[..]];
    disk.put(&log_name(4), &pages.concat());
    let relearn = repair(&disk).unwrap().recovered.relearn;
    assert!(relearn.is_some_and(|relearn| relearn.decree >= LAST), "{relearn:?}");
}
