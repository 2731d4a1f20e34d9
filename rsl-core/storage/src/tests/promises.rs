//! Promises survive restarts, wherever they were recorded, and no restart lowers them.

use super::*;
use crate::format::{PROMISE_FILE, Promise};
use crate::types::Position;

fn promised(disk: &MemDisk) -> Ballot {
    start(disk).0.unwrap().recovered.promised
}

/// A `0.log` that contains only Prepare 0 and Vote 0: both are restored, and the vote is not executed. Legacy
/// forgets them [HARD-39] [HARD-369].
#[test]
fn decree_zero_is_not_skipped() {
    let disk = disk();
    put_log(&disk, 0, &[prepare(0, 3)]);
    assert_eq!(promised(&disk), ballot(3));
    put_log(&disk, 0, &[prepare(0, 3), vote(0, 3), prepare(0, 4)]);
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!(recovered.accepted.position(), vote(0, 3).position());
    assert_eq!((recovered.promised, recovered.executed), (ballot(4), Decree(0)));
    assert_eq!(app.executed, [0; 0]);
}

/// Without a checkpoint, `0.log` is read even if `1.log` would be enough, because a learned vote may have a
/// ballot below an earlier promise [HARD-39].
#[test]
fn the_first_log_is_always_read_without_checkpoint() {
    let disk = disk();
    put_log(&disk, 0, &[vote(0, 1), prepare(0, 5)]);
    put_log(&disk, 1, &[vote(1, 1)]);
    assert_eq!(promised(&disk), ballot(5));
}

/// Records at or below the executed decree count for the promise, whether they are above the checkpoint's
/// ballot or not. Legacy crashes on them at every start [HARD-368].
#[test]
fn skipped_records_raise_the_promise() {
    let disk = disk();
    put_checkpoint(&disk, 3);
    let mut records = votes(0..=2);
    records.extend([prepare(2, 7), vote(3, 1)]);
    put_log(&disk, 0, &records);
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!((recovered.promised, recovered.executed, app.executed), (ballot(7), Decree(3), vec![]));
    assert_eq!(recovered.accepted.decree(), Decree(4), "the checkpoint's next vote");
}

/// If a checkpoint is ahead of all logs, the restart creates a log and stores a promise from the old logs
/// there as a Prepare. It never empties an existing log. Legacy loses the promise at the second
/// start [HARD-40] [HARD-371].
#[test]
fn promises_move_into_the_new_log() {
    let disk = disk();
    let next = empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY);
    let new = NewCheckpoint { state_saved: false, ..new_checkpoint(0, next, Ballot::EMPTY) };
    save(&open(&disk), new, &[]).unwrap();
    put_log(&disk, 0, &[prepare(1, 2)]);
    for round in 0..3 {
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!(recovered.promised, ballot(2), "start {round}");
        assert_eq!(recovered.accepted.position(), Position::new(Decree(1), Ballot::EMPTY));
        let mut reader = crate::format::LogScanner::new(&disk.get(&log_name(1)).unwrap()[..]).unwrap().step();
        let Ok(crate::format::Step::Record { record: Record::Prepare(found), .. }) = &mut reader else {
            panic!("{reader:?}")
        };
        assert_eq!((found.header.ballot, found.header.decree), (ballot(2), Decree(1)));
        assert_eq!(found.header.configuration, 1);
        assert_eq!(disk.get(&log_name(1)).unwrap().len(), 512, "written once");
    }
    // The existing log contains a higher promise, which is not repeated.
    put_log(&disk, 1, &[prepare(1, 2), prepare(1, 5)]);
    assert_eq!(promised(&disk), ballot(5));
    assert_eq!(disk.get(&log_name(1)).unwrap().len(), 1024);
}

/// The Prepare follows the next vote, if that is written. It is written only if the checkpoint does not
/// contain the promise [HARD-40].
#[test]
fn the_prepare_follows_the_next_vote() {
    let disk = disk();
    put_checkpoint(&disk, 3);
    put_log(&disk, 0, &[vote(0, 1), prepare(0, 6)]);
    assert_eq!(promised(&disk), ballot(6));
    assert_eq!(disk.get(&log_name(4)), Some(log(&[vote(4, 1), prepare_from(6)])));
    assert_eq!(promised(&disk), ballot(6));

    let carried = super::disk();
    checkpoint(&carried, 3, vote_of(ProtocolVersion::V4, 4, 1), ballot(6), b"");
    put_log(&carried, 0, &[vote(0, 1), prepare(0, 6)]);
    assert_eq!(promised(&carried), ballot(6));
    assert_eq!(carried.get(&log_name(4)), Some(log(&[vote(4, 1)])));
}

fn prepare_from(id: u32) -> Record {
    prepare(4, id)
}

/// A checkpoint of version 1 or 2 has no field for the promise. The promise is stored in a separate file, and
/// no record replaces it [HARD-41] [HARD-370].
#[test]
fn old_checkpoints_leave_the_promise_to_a_file() {
    for version in [ProtocolVersion::V1, ProtocolVersion::V2] {
        // This case saves a checkpoint.
        let disk = disk();
        checkpoint(&disk, 3, vote_of(version, 4, 1), ballot(8), b"state");
        let known = read_promise(&disk, &root()).unwrap();
        assert_eq!(known, Promise { promised: ballot(8), relearn: None });
        assert_eq!(promised(&disk), ballot(8));
        assert_eq!(disk.get(&log_name(4)), Some(log(&[Record::Vote(vote_of(version, 4, 1))])));
        // Here the promise is in logs that are no longer read.
        let disk = super::disk();
        checkpoint(&disk, 3, vote_of(version, 4, 1), ballot(1), b"state");
        put_log(&disk, 0, &[prepare(0, 9)]);
        assert_eq!(promised(&disk), ballot(9));
        assert_eq!(disk.get(&log_name(4)), Some(log(&[Record::Vote(vote_of(version, 4, 1))])));
        assert_eq!(promised(&disk), ballot(9), "and at the next start");
    }
}

/// The promise in the file never decreases. A damaged file makes the start fail, because a promise would be
/// lost [HARD-41].
#[test]
fn the_promise_file() {
    let disk = disk();
    let directory = open(&disk);
    let of = |id, relearn| Promise { promised: ballot(id), relearn };
    let position = |decree, id| Some(Position::new(Decree(decree), ballot(id)));
    directory.remember(of(5, None)).unwrap();
    directory.remember(of(3, position(7, 2))).unwrap();
    directory.remember(of(4, position(6, 2))).unwrap();
    assert_eq!(read_promise(&disk, &root()).unwrap(), of(5, position(7, 2)));
    drop(directory);
    assert_eq!(promised(&disk), ballot(5));
    let mut bytes = disk.get(&path(PROMISE_FILE)).unwrap();
    bytes[20] ^= 1;
    disk.put(&path(PROMISE_FILE), &bytes);
    assert!(matches!(*start(&disk).0.unwrap_err().reason, RestoreReason::Io(_)));
    assert!(!FileName::parse(PROMISE_FILE).is_some_and(|_| true), "matches neither pattern");
}

/// A legacy restart after a bootstrap left an empty `1.log`. The promise in `0.log`, which legacy has
/// forgotten, counts [HARD-371].
#[test]
fn an_empty_log_hides_no_promise() {
    let disk = disk();
    let next = empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY);
    let new = NewCheckpoint { state_saved: false, ..new_checkpoint(0, next, Ballot::EMPTY) };
    save(&open(&disk), new, &[]).unwrap();
    put_log(&disk, 0, &[prepare(1, 2), prepare(1, 5)]);
    put_log(&disk, 1, &[]);
    for round in 0..2 {
        assert_eq!(promised(&disk), ballot(5), "start {round}");
    }
    // If `1.log` contains a record, only that log is read.
    put_log(&disk, 1, &[prepare(1, 3)]);
    disk.remove(&path(PROMISE_FILE)).unwrap();
    assert_eq!(promised(&disk), ballot(3));
}

/// A checkpoint that was copied for the application is ahead of the log. A Prepare that is logged later for
/// an earlier decree counts. It still counts when the logs have continued after the checkpoint, and when its
/// log is deleted later [HARD-368] [PROTO-14].
#[test]
fn a_promise_before_a_copied_checkpoint_counts() {
    let start_with = |saver: &str| {
        let disk = disk();
        let new = NewCheckpoint {
            member: member(saver),
            ..new_checkpoint(22, vote_of(ProtocolVersion::V4, 23, 1), ballot(1))
        };
        save(&open(&disk), new, b"state").unwrap();
        let votes: Vec<_> = (14..=19).map(|decree| vote(decree, 1)).collect();
        put_log(&disk, 14, &[&votes[..], &[prepare(20, 7), vote(20, 1), vote(21, 1), vote(22, 1)]].concat());
        put_log(&disk, 23, &[vote(23, 1)]);
        let first = promised(&disk);
        disk.remove(&log_name(14)).unwrap();
        (first, promised(&disk))
    };
    assert_eq!(start_with("2"), (ballot(7), ballot(7)));
    // A checkpoint that this replica saved contains its promise, so older logs are not read [STOR-63].
    assert_eq!(start_with("1"), (ballot(1), ballot(1)));
}

/// A directory whose logs lack the decrees 3 to 9, because checkpoint 9 was copied.
fn with_gap() -> MemDisk {
    let disk = disk();
    put_checkpoint(&disk, 1);
    put_log(&disk, 0, &votes(0..=2));
    put_checkpoint(&disk, 9);
    put_log(&disk, 10, &[prepare(10, 4), vote(10, 4), vote(11, 4), vote(11, 6), prepare(11, 7)]);
    disk
}

/// If an unusable newer checkpoint covers a gap, the history ends before the gap. The replica starts with the
/// older state, keeps every promise, and knows what it must learn again. It remembers both at every further
/// start [HARD-374].
#[test]
fn an_unusable_checkpoint_over_a_gap() {
    let disk = with_gap();
    assert_eq!(start(&disk).0.unwrap().recovered.accepted.decree(), Decree(11), "all is well");
    let disk = with_gap();
    disk.put(&path("9.codex"), b"damaged");
    let highest = Position::new(Decree(11), ballot(6));
    for round in 0..3 {
        let (restored, app) = start(&disk);
        let restored = restored.unwrap();
        assert_eq!(restored.recovered.accepted.decree(), Decree(2), "start {round}");
        assert_eq!((restored.recovered.executed, app.executed), (Decree(1), vec![]));
        assert_eq!(restored.recovered.promised, ballot(7));
        assert_eq!(restored.recovered.relearn, Some(highest));
        assert_eq!(restored.recovered.logs.len(), 1);
        assert_eq!(
            names(&disk),
            ["0.log", "1.codex", "10.log.unreachable", "9.codex", "9.copied", "journal.log", "promise.dat"]
        );
    }
    // After the decree is logged again with the same or a higher ballot, nothing is left to learn.
    put_log(&disk, 0, &(0..=11).map(|decree| vote(decree, 6)).collect::<Vec<_>>());
    assert_eq!(start(&disk).0.unwrap().recovered.relearn, None);
}

/// The same holds if the first record of the log after a checkpoint is damaged [HARD-374].
#[test]
fn a_damaged_length_behind_a_checkpoint() {
    let disk = disk();
    put_checkpoint(&disk, 12);
    let mut bytes = log(&[vote(13, 1), prepare(13, 4), vote(13, 4), vote(14, 4)]);
    bytes[5] = 0x40;
    disk.put(&log_name(13), &bytes);
    for round in 0..2 {
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!(recovered.accepted.position(), Position::new(Decree(13), ballot(1)), "start {round}");
        assert_eq!(recovered.promised, ballot(4));
        assert_eq!(recovered.relearn, Some(Position::new(Decree(14), ballot(4))));
    }
}

/// A length that extends beyond the file looks like a torn tail, but the votes after that record were
/// acknowledged. The replica remembers their ballots and that it must learn them
/// again [HARD-34] [HARD-37] [HARD-374].
#[test]
fn a_damaged_length_before_whole_records() {
    let with = |records: &[Record]| {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=2));
        let mut bytes = disk.get(&log_name(0)).unwrap();
        let damaged = bytes.len();
        bytes.extend(log(&[vote(3, 1)]));
        bytes[damaged + 5] = 0x40;
        bytes.extend(log(records));
        disk.put(&log_name(0), &bytes);
        (disk, damaged)
    };
    let (disk, damaged) = with(&[vote(4, 1), vote(5, 1), prepare(5, 7), vote(5, 7), vote(6, 7)]);
    let last = Position::new(Decree(6), ballot(7));
    let settings = RestoreSettings { refuse_damaged_tail: true, ..settings() };
    let refused = restore(&open(&disk), &settings, &mut App::default()).unwrap_err();
    assert!(matches!(*refused.reason, RestoreReason::DamagedTail(position) if position == last), "{refused}");
    for round in 0..2 {
        let restored = start(&disk).0.unwrap();
        assert_eq!(restored.recovered.accepted.decree(), Decree(2), "start {round}");
        assert_eq!(restored.recovered.promised, ballot(7));
        assert_eq!(restored.recovered.relearn, Some(last));
        let noted = restored.notes.iter().any(|note| note.clause() == Some("HARD-374"));
        assert_eq!(noted, round == 0, "the tail is cut at the first start");
        assert_eq!(disk.get(&log_name(0)).unwrap().len(), damaged);
    }
    for (records, promised, relearn) in [
        // A promise follows: the damaged vote was acknowledged before it. Then a single vote follows.
        (&[prepare(3, 7)][..], 7, Some(Position::new(Decree(3), ballot(1)))),
        (&[vote(4, 1)][..], 1, Some(Position::new(Decree(4), ballot(1)))),
        // A candidate may be far ahead [PROTO-89].
        (&[prepare(6, 9)][..], 9, Some(Position::new(Decree(3), ballot(1)))),
        // The decree is beyond the possible history, so these are bytes of a request.
        (&[vote(5, 9)][..], 1, None),
        // The decree is older than the history, so these are bytes of a request too.
        (&[vote(1, 9)][..], 1, None),
    ] {
        let (disk, _) = with(records);
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!((recovered.promised, recovered.relearn), (ballot(promised), relearn), "{records:?}");
    }
}

/// The damaged record may have been a promise that only a Decision follows. Or its first page belongs to
/// another record, and nothing tells what it was [HARD-374] [PROTO-14].
#[test]
fn a_damaged_record_is_believed_where_it_fits() {
    let with = |damaged: &[Record], behind: &[Record]| {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=2));
        let mut bytes = disk.get(&log_name(0)).unwrap();
        let end = bytes.len();
        bytes.extend(log(damaged));
        bytes[end + 5] = 0x40;
        bytes.extend(log(behind));
        disk.put(&log_name(0), &bytes);
        let recovered = start(&disk).0.unwrap().recovered;
        (recovered.promised, recovered.relearn)
    };
    let next = Some(Position::new(Decree(3), ballot(1)));
    assert_eq!(with(&[prepare(3, 9)], &[decision(2, 1)]), (next_configuration(9), None));
    assert_eq!(
        with(&[vote(3, 4)], &[decision(3, 4)]),
        (next_configuration(4), Some(Position::new(Decree(3), ballot(4))))
    );
    // The damaged record was the Decision of the last vote.
    assert_eq!(with(&[decision(2, 1)], &[prepare(3, 5)]), (ballot(5), None));
    // The votes after it limit what it can have been, but its ballot counts anyway.
    assert_eq!(with(&[vote(3, 4)], &[vote(4, 1)]), (ballot(4), Some(Position::new(Decree(4), ballot(1)))));
    // The page contains an older vote, and then a vote that is impossible there.
    assert_eq!(with(&[vote(1, 1)], &[prepare(3, 7)]), (ballot(7), next));
    assert_eq!(with(&[vote(8, 1)], &[prepare(3, 7)]), (ballot(7), next));
    assert_eq!(with(&[vote(3, 4)], &[]), (ballot(1), None), "a torn tail is no more than that");
}

/// A damaged length that ends exactly at the end of the file makes the following votes part of the damaged
/// record. It does not count as the last record, and the votes are not forgotten [HARD-34] [HARD-374].
#[test]
fn a_damaged_length_over_whole_records() {
    let disk = disk();
    put_log(&disk, 0, &[vote(0, 1), vote(1, 1), vote(2, 1), vote(2, 5)]);
    let mut bytes = disk.get(&log_name(0)).unwrap();
    let damaged = bytes.len() / 4 * 2;
    bytes[damaged + 3] += 2;
    disk.put(&log_name(0), &bytes);
    for round in 0..2 {
        let restored = start(&disk).0.unwrap();
        assert_eq!(restored.recovered.accepted.decree(), Decree(1), "start {round}");
        assert_eq!(restored.recovered.promised, ballot(5));
        assert_eq!(restored.recovered.relearn, Some(Position::new(Decree(2), ballot(5))));
    }
}

/// The promise in a checkpoint counts even if its state cannot be loaded, because a copied checkpoint may
/// contain a promise that no log contains [PROTO-14].
#[test]
fn an_unusable_checkpoint_keeps_its_promise() {
    let disk = disk();
    put_checkpoint(&disk, 1);
    put_log(&disk, 0, &votes(0..=12));
    checkpoint(&disk, 9, vote_of(ProtocolVersion::V4, 10, 1), ballot(8), b"state");
    let mut app = App { refuse_loads: 1, ..App::default() };
    let restored = restore(&open(&disk), &settings(), &mut app).unwrap();
    assert_eq!(restored.recovered.accepted.decree(), Decree(12));
    assert_eq!(restored.recovered.promised, ballot(8));
}

/// A vote after the gap must be learned again, whatever its ballot [HARD-374].
#[test]
fn a_low_ballot_behind_a_gap_counts() {
    let disk = disk();
    put_log(&disk, 0, &[vote(0, 5), vote(1, 5)]);
    put_log(&disk, 10, &[vote(10, 4)]);
    disk.put(&path("9.codex"), b"damaged");
    for _ in 0..2 {
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!(recovered.relearn, Some(Position::new(Decree(10), ballot(4))));
    }
}

/// The promise after a Decision.
fn next_configuration(promised: u32) -> Ballot {
    Ballot::new(promised + 1, MemberId::EMPTY)
}

/// A vote for two members.
fn change(decree: u64) -> Record {
    reconfiguration(decree, 4, members(2))
}

/// A Decision after the gap raises the promise, and also that of the checkpoint that covers the
/// gap [HARD-374] [PROTO-14] [PROTO-73].
#[test]
fn a_decision_behind_a_gap_raises_the_promise() {
    let start_with = |records: &[Record], has_header: bool| {
        let disk = disk();
        put_checkpoint(&disk, 1);
        put_log(&disk, 0, &votes(0..=2));
        if has_header {
            checkpoint(&disk, 9, vote_of(ProtocolVersion::V4, 10, 4), ballot(6), b"state");
            let mut bytes = disk.get(&path("9.codex")).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            disk.put(&path("9.codex"), &bytes);
        } else {
            disk.put(&path("9.codex"), b"damaged");
        }
        put_log(&disk, 10, records);
        let recovered = restore(&open(&disk), &settings(), &mut App::default()).unwrap().recovered;
        (recovered.promised, recovered.relearn)
    };
    let records = [vote(10, 4), change(11), decision(11, 4)];
    let last = Some(Position::new(Decree(11), ballot(4)));
    assert_eq!(start_with(&records, false), (next_configuration(4), last));
    assert_eq!(start_with(&records, true), (next_configuration(6), last));
    let records = [&records[..], &[prepare(12, 8), vote(12, 8), vote(13, 8)]].concat();
    assert_eq!(start_with(&records, true), (ballot(8), Some(Position::new(Decree(13), ballot(8)))));
}

/// The records after the gap must be in order too. A second gap needs another checkpoint that covers
/// it [HARD-375] [STOR-17] [STOR-18].
#[test]
fn behind_a_gap_the_order_is_demanded() {
    let refused = |records: &[Record], later: &[Record]| {
        let disk = disk();
        put_checkpoint(&disk, 1);
        put_log(&disk, 0, &votes(0..=2));
        disk.put(&path("9.codex"), b"damaged");
        put_log(&disk, 10, records);
        if let Some(first) = later.first() {
            put_log(&disk, first.position().decree.0, later);
        }
        let alone = start(&disk).0.map(|restored| restored.recovered.relearn).map_err(|error| error.reason);
        disk.put(&path("19.codex"), b"damaged");
        (alone, start(&disk).0.map(|restored| restored.recovered.relearn).map_err(|error| error.reason))
    };
    let (alone, covered) = refused(&[vote(10, 4), vote(11, 5)], &[]);
    assert!(
        matches!(alone.as_ref().map_err(|reason| &**reason), Err(RestoreReason::NotNext { .. })),
        "{alone:?}"
    );
    assert!(covered.is_err(), "{covered:?}");
    let (alone, _) = refused(&[vote(10, 4), decision(10, 4)], &[]);
    assert!(matches!(*alone.unwrap_err(), RestoreReason::DecisionWithoutVote(_)));
    let (alone, _) = refused(&[change(10), decision(11, 4)], &[]);
    assert!(matches!(*alone.unwrap_err(), RestoreReason::DecisionWithoutVote(_)));
    let (alone, covered) = refused(&[vote(10, 4), vote(11, 4)], &[vote(20, 4)]);
    assert!(matches!(*alone.unwrap_err(), RestoreReason::Gap { expected: Decree(12), .. }));
    assert_eq!(covered.unwrap(), Some(Position::new(Decree(20), ballot(4))));
    let (alone, _) = refused(&[vote(10, 4), vote(11, 4)], &[vote(12, 4), vote(13, 4)]);
    assert_eq!(alone.unwrap(), Some(Position::new(Decree(13), ballot(4))));
}

/// Votes after a damaged record count even if the record is far after the gap [HARD-374].
#[test]
fn a_damaged_length_behind_a_gap() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=2));
    disk.put(&path("9.codex"), b"damaged");
    let mut records: Vec<_> = (10..=40).map(|decree| vote(decree, 4)).collect();
    let end = log(&records).len();
    records.extend([vote(41, 4), vote(42, 4)]);
    let mut bytes = log(&records);
    bytes[end + 5] = 0x40;
    disk.put(&log_name(10), &bytes);
    for round in 0..2 {
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!(recovered.relearn, Some(Position::new(Decree(42), ballot(4))), "start {round}");
    }
}

/// Any other gap makes the start fail [HARD-374] [HARD-375].
#[test]
fn other_gaps_fail_the_start() {
    let missing = with_gap();
    missing.remove(&path("9.codex")).unwrap();
    let error = start(&missing).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Gap { expected: Decree(3), .. }), "{error}");
    assert_eq!((error.path, error.reason.clause()), (log_name(10), Some("HARD-375")));

    let elsewhere = with_gap();
    elsewhere.rename(&path("9.codex"), &path("8.codex")).unwrap();
    let error = start(&elsewhere).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Gap { .. }), "8.codex does not reach decree 10: {error}");
}

/// A process dies between a write and its sync. The next process reads the record and reports it to others,
/// so a later power failure must not remove the record or the name of its file [STOR-19] [HARD-50].
#[test]
fn what_a_start_has_read_is_durable() {
    let disk = disk();
    let name = log_name(0);
    let file = disk.open(&name, OpenMode::Create).unwrap();
    file.write_at(0, &log(&[vote(0, 1), vote(1, 1), prepare(1, 7)])).unwrap();
    assert_eq!(promised(&disk), ballot(7));
    let disk = disk.after_power_failure(|_, _| 0);
    assert_eq!(promised(&disk), ballot(7));
    assert_eq!(disk.get(&name), Some(log(&[vote(0, 1), vote(1, 1), prepare(1, 7)])));
}

/// A crash leaves the new log empty or with a part of its first record. The promise that should have been
/// written there is not lost [HARD-40] [HARD-371].
#[test]
fn promises_survive_a_crash_of_the_move() {
    let prepared = || {
        let disk = disk();
        let next = empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY);
        let new = NewCheckpoint { state_saved: false, ..new_checkpoint(0, next, Ballot::EMPTY) };
        save(&open(&disk), new, &[]).unwrap();
        put_log(&disk, 0, &[prepare(1, 2)]);
        disk
    };
    let calls = {
        let disk = prepared();
        let before = disk.changes();
        assert_eq!(promised(&disk), ballot(2));
        disk.changes() - before
    };
    assert!(calls > 5, "{calls}");
    for call in 0..calls {
        for keep in [0, 100, usize::MAX] {
            let disk = prepared();
            disk.fail_after(Some(call));
            let outcome = start_or_fail(&disk);
            let disk = disk.after_power_failure(|_, _| keep);
            assert_eq!(promised(&disk), ballot(2), "after call {call}, {keep} bytes kept, start {outcome}");
        }
    }
}

/// Starts on a disk that fails. Returns whether the start succeeded.
fn start_or_fail(disk: &MemDisk) -> bool {
    let Ok(directory) = Directory::open(Arc::new(disk.clone()), &root()) else { return false };
    restore(&directory, &settings(), &mut App::default()).is_ok()
}

/// A member that returns without its history has a mark. The mark survives restarts, learned records and
/// other promises, and it can be removed separately [HARD-395].
#[test]
fn the_mark_of_a_return() {
    let disk = disk();
    let mark = Promise::all_lost(3);
    let relearn = || start(&disk).0.unwrap().recovered.relearn;
    open(&disk).keep_return_mark(Some(mark)).unwrap();
    assert_eq!(relearn(), Some(mark));
    put_log(&disk, 0, &votes(0..=4));
    open(&disk).remember(Promise { promised: ballot(7), relearn: None }).unwrap();
    assert_eq!((relearn(), promised(&disk)), (Some(mark), ballot(7)));
    open(&disk).keep_return_mark(None).unwrap();
    assert_eq!((relearn(), promised(&disk)), (None, ballot(7)));
    let young = super::disk();
    open(&young).keep_return_mark(Some(mark)).unwrap();
    open(&young).keep_return_mark(None).unwrap();
    assert_eq!(young.get(&path(PROMISE_FILE)), None, "nothing is left that legacy would not read");
    let gap = Some(Position::new(Decree(9), ballot(1)));
    open(&disk).remember(Promise { promised: Ballot::EMPTY, relearn: gap }).unwrap();
    open(&disk).keep_return_mark(None).unwrap();
    assert_eq!(relearn(), gap, "another reason to learn stays");
}

/// [HARD-395]: an operator deletes the log files to free space. What was accepted since the checkpoint is
/// unknown then, and the directory says so before a new log makes it look complete, whenever a start ends on
/// the way.
#[test]
fn a_checkpoint_without_logs_says_too_little() {
    let learn = |disk: &MemDisk| restore_or_learn(&open(disk), &settings(), &mut App::default());
    let relearn = |disk: &MemDisk| learn(disk).unwrap().recovered.relearn;
    let lost = Some(Promise::all_lost(1));
    assert_eq!(relearn(&disk()), None, "a first start");
    let disk = disk();
    put_checkpoint(&disk, 9);
    let first = learn(&disk.fork()).unwrap();
    assert_eq!((first.recovered.relearn, first.recovered.accepted.decree()), (lost, Decree(10)));
    assert!(first.notes.contains(&Note::LogsMissing { checkpoint: Decree(9) }));
    for call in 0.. {
        let disk = disk.fork();
        disk.fail_after(Some(call));
        let started = Directory::open(Arc::new(disk.clone()), &root())
            .is_ok_and(|directory| restore_or_learn(&directory, &settings(), &mut App::default()).is_ok());
        disk.fail_after(None);
        for keep in [0, usize::MAX] {
            let disk = disk.after_power_failure(|_, _| keep);
            assert_eq!(relearn(&disk), lost, "after call {call}");
        }
        if started {
            break;
        }
    }
    put_log(&disk, 10, &votes(10..=12));
    assert_eq!(relearn(&disk), None, "nothing is missing");
}
