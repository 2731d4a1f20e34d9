//! Restart: the tables in sections 3 and 5 of storage.md.

use super::*;
use crate::format::Progress;
use crate::plan::{SimulatedApplication, plan_with_target};
use crate::replay::PeerRepair;
use crate::types::Position;

/// The executed decree, accepted decree and promise after a successful start.
fn started(disk: &MemDisk) -> (u64, u64, Ballot) {
    let (restored, _) = start(disk);
    let recovered = restored.unwrap().recovered;
    (recovered.executed.0, recovered.accepted.decree().0, recovered.promised)
}

/// Without files, the start creates an empty `0.log` [STOR-59] [STOR-64] [XFER-44] [PROTO-165].
#[test]
fn an_empty_directory_starts_empty() {
    let disk = disk();
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!(app.loads, [None]);
    assert_eq!(recovered.accepted.position(), Position::default());
    assert_eq!((recovered.executed, recovered.checkpoint, recovered.defunct), (Decree(0), None, 0));
    assert_eq!(recovered.state_configuration.number, 1);
    assert_eq!(recovered.state_configuration.members, members(3));
    assert_eq!(recovered.state_configuration.initial_decree, Decree(0));
    assert_eq!(recovered.voting_configuration, recovered.state_configuration);
    assert_eq!(recovered.logs, [LogFileInfo { name: Decree(0), votes: None, len: 0 }]);
    assert_eq!(names(&disk), ["0.log"]);
    assert_eq!(started(&disk), (0, 0, Ballot::EMPTY));
}

/// The last accepted vote is not executed, even if it occurs several times [STOR-60] [XFER-45].
#[test]
fn the_last_vote_is_not_executed() {
    let disk = disk();
    put_log(&disk, 0, &[vote(0, 1), vote(1, 1), vote(2, 1), vote(2, 2), vote(2, 3)]);
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!(app.executed, [1], "decree 0 is never executed");
    assert_eq!((recovered.executed, recovered.accepted.position()), (Decree(1), vote(2, 3).position()));
    assert_eq!(recovered.promised, ballot(3));
}

/// The note that a tolerated tail causes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tolerated {
    Silently,
    Torn,
    Damaged,
    Partial,
}

fn kind(notes: &[Note]) -> Tolerated {
    match notes {
        [] => Tolerated::Silently,
        [Note::TornTail { .. }] => Tolerated::Torn,
        [Note::DamagedTail { .. }] => Tolerated::Damaged,
        [Note::PartialPage { .. }] => Tolerated::Partial,
        other => panic!("{other:?}"),
    }
}

/// What may follow five records. A tolerated tail is removed durably before anything is
/// appended [HARD-32] [HARD-367] [STOR-22] [STOR-11] [STOR-12] [STOR-20]
/// [STOR-29] [STOR-30] [XFER-47] [HARD-33] [HARD-34].
#[test]
fn tails_are_tolerated_as_in_the_table() {
    use Tolerated::{Damaged, Partial, Silently, Torn};
    let good = log(&votes(0..=4));
    let next = log(&[big_vote(5, 1, 2000)]);
    let flipped = |mut bytes: Vec<u8>| {
        bytes[300] ^= 1;
        bytes
    };
    let other = {
        let message = crate::wire::Message::NotAccepted(header(ProtocolVersion::V4, 5, ballot(1)));
        let mut bytes = message.encode_with_checksum().unwrap().to_vec();
        bytes.resize(512, 0);
        bytes
    };
    assert_eq!(next.len(), 2560);
    let zeros = |count: usize| vec![0; count];
    let cases: Vec<(&str, Vec<u8>, Option<Tolerated>)> = vec![
        ("nothing", vec![], Some(Silently)),
        ("a page of zeros", zeros(512), Some(Silently)),
        ("pages of zeros", zeros(5120), Some(Silently)),
        ("zeros, no whole page at the end", zeros(612), Some(Silently)),
        ("a piece of a page of zeros", zeros(100), Some(Partial)),
        ("the start of a page", next[..300].to_vec(), Some(Partial)),
        ("one page of five", next[..512].to_vec(), Some(Torn)),
        ("one page and a byte", next[..513].to_vec(), Some(Torn)),
        ("two pages", next[..1024].to_vec(), Some(Torn)),
        ("a damaged record", flipped(next.clone()), Some(Damaged)),
        ("a damaged record and zeros", [flipped(next.clone()), zeros(1024)].concat(), Some(Damaged)),
        ("a damaged record and a good one", [flipped(next.clone()), next.clone()].concat(), None),
        ("garbage", vec![0x55; 512], None),
        ("zeros and garbage", [zeros(512), vec![0x55; 512]].concat(), None),
        ("another message", other, None),
    ];
    for (name, tail, expected) in cases {
        let disk = disk();
        disk.put(&log_name(0), &[good.clone(), tail].concat());
        let (restored, app) = start(&disk);
        let Some(expected) = expected else {
            let error = restored.expect_err(name);
            assert_eq!(error.offset, Some(good.len() as u64), "{name}");
            assert!(matches!(*error.reason, RestoreReason::Damaged(_)), "{name}: {error}");
            continue;
        };
        let restored = restored.expect(name);
        assert_eq!(kind(&restored.notes), expected, "{name}");
        assert_eq!(app.executed, [1, 2, 3], "{name}");
        assert_eq!(restored.recovered.accepted.decree(), Decree(4), "{name}");
        let left = disk.after_power_failure(|_, _| 0);
        assert_eq!(left.get(&log_name(0)), Some(good.clone()), "{name}: cut off durably");
    }
}

/// The last record is complete but damaged. With a setting, the start fails instead of dropping it [HARD-34].
#[test]
fn damaged_tails_can_be_refused() {
    let disk = disk();
    let mut bytes = log(&votes(0..=4));
    let last = bytes.len() - 512;
    bytes[last + 180] ^= 1;
    disk.put(&log_name(0), &bytes);
    let strict = RestoreSettings { refuse_damaged_tail: true, ..settings() };
    let error = start_with(&disk, &strict, App::default()).0.unwrap_err();
    assert!(
        matches!(*error.reason, RestoreReason::DamagedTail(position) if position == vote(4, 1).position())
    );
    assert_eq!(error.reason.clause(), Some("HARD-34"));
    // A record that extends beyond the end of the file was never acknowledged, so the start succeeds.
    disk.put(&log_name(0), &log(&[vote(0, 1), big_vote(1, 1, 2000)])[..1024]);
    assert!(start_with(&disk, &strict, App::default()).0.is_ok());
}

/// A length beyond the end of the file is a torn tail and allocates no memory [HARD-37] [HARD-360].
#[test]
fn absurd_lengths_are_torn_tails() {
    for length in [513, 0x7FFF_FFFF, 0xFFFF_FE00, 0xFFFF_FE01, u32::MAX] {
        let mut bytes = log(&votes(0..=2));
        let last = bytes.len() - 512;
        bytes[last + 2..last + 6].copy_from_slice(&length.to_le_bytes());
        let disk = disk();
        disk.put(&log_name(0), &bytes);
        assert_eq!(started(&disk), (0, 1, ballot(1)), "length {length}");
    }
}

/// The contents of the padding are ignored, and each record has its own version [STOR-12] [STOR-13].
#[test]
fn padding_and_versions_may_be_anything() {
    let of = |version, decree| Record::Vote(vote_of(version, decree, 1));
    let mut bytes = Vec::new();
    for (decree, version) in (0..).zip(ProtocolVersion::ALL) {
        of(version, decree).append_to(&mut bytes).unwrap();
        *bytes.last_mut().unwrap() = 0xAA;
    }
    let disk = disk();
    disk.put(&log_name(0), &bytes);
    let (restored, app) = start(&disk);
    assert_eq!(restored.unwrap().recovered.accepted.version(), ProtocolVersion::V6);
    assert_eq!(app.executed, [1, 2, 3, 4]);
}

/// An older log may end in a torn record if the next log starts with that decree [STOR-31] [HARD-35].
#[test]
fn torn_records_inside_the_history() {
    let torn = [log(&votes(0..=2)), log(&[big_vote(3, 1, 2000)])[..1024].to_vec()].concat();
    let disk = disk();
    disk.put(&log_name(0), &torn);
    put_log(&disk, 3, &[vote(3, 1), vote(4, 1)]);
    assert_eq!(started(&disk), (3, 4, ballot(1)));
    assert_eq!(disk.get(&log_name(0)), Some(torn.clone()), "only the last log is cut");

    put_log(&disk, 3, &[vote(4, 1)]);
    let error = start(&disk).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::TornInside(Decree(3))), "{error}");
    assert_eq!((error.offset, error.reason.clause()), (Some(1536), Some("HARD-35")));

    // A torn Prepare hides no decree. Legacy leaves it when it starts another log.
    let mut long = prepare(2, 9);
    if let Record::Prepare(prepare) = &mut long {
        prepare.cookie = vec![7; 3000].into();
    }
    disk.put(&log_name(0), &[log(&votes(0..=2)), log(&[long])[..1024].to_vec()].concat());
    put_log(&disk, 3, &[vote(3, 1), vote(4, 1)]);
    assert_eq!(started(&disk), (3, 4, ballot(1)));

    // Only the newest log may end in an incomplete page [HARD-33].
    disk.put(&log_name(0), &[log(&votes(0..=2)), vec![1; 100]].concat());
    let error = start(&disk).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::PartialPage), "{error}");
    // If only empty logs follow it, the log counts as the newest and is truncated in the same way.
    disk.put(&log_name(3), &[]);
    assert_eq!(started(&disk), (1, 2, ballot(1)));
    assert_eq!(disk.get(&log_name(0)).unwrap().len(), 1536);
}

/// Records that no replica writes make the start fail. The error names file and
/// offset [STOR-15] [STOR-17] [STOR-18] [HARD-36] [HARD-375].
#[test]
fn inconsistent_records_fail_the_start() {
    let empty = Record::Vote(empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY));
    let cases: Vec<(&str, Vec<Record>, u64)> = vec![
        ("empty ballot", vec![vote(0, 1), empty], 512),
        ("gap", vec![vote(0, 1), vote(1, 1), vote(3, 1)], 1024),
        ("going back", vec![vote(0, 1), vote(1, 1), vote(2, 1), vote(1, 1)], 1536),
        ("higher ballot in the next decree", vec![vote(0, 1), vote(1, 1), vote(2, 2)], 1024),
        ("lower ballot in the same decree", vec![vote(0, 1), vote(1, 2), vote(1, 1)], 512),
        ("decision without its vote", vec![vote(0, 1), vote(1, 1), decision(1, 1)], 1024),
        (
            "decision of another decree",
            vec![vote(0, 1), reconfiguration(1, 1, members(2)), decision(2, 1)],
            1024,
        ),
        (
            "decision above the vote's ballot",
            vec![vote(0, 1), reconfiguration(1, 1, members(2)), decision(1, 2)],
            1024,
        ),
    ];
    for (name, records, offset) in cases {
        let disk = disk();
        put_log(&disk, 0, &records);
        let error = start(&disk).0.expect_err(name);
        assert_eq!((error.path.clone(), error.offset), (log_name(0), Some(offset)), "{name}: {error}");
        assert_eq!(error.reason.clause(), Some("HARD-375"), "{name}");
    }
}

/// A later log that only repeats older votes changes nothing, as in legacy. New records are not appended
/// after these votes, so that both libraries can start again. A log with a new vote is not a
/// repetition [STOR-59] [STOR-83].
#[test]
fn a_log_that_repeats_others_is_set_aside() {
    for repeated in [0..=2, 2..=4] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=4));
        put_log(&disk, 54, &votes(repeated));
        let mut restored = start(&disk).0.unwrap();
        assert_eq!(restored.recovered.accepted.decree(), Decree(4));
        restored.log.append(&vote(5, 1), None).unwrap();
        restored.log.flush().unwrap();
        drop(restored);
        assert!(disk.get(&path("54.log.unreachable")).is_some() && disk.get(&log_name(54)).is_none());
        assert_eq!(started(&disk), (4, 5, ballot(1)));
    }
    for new in [votes(2..=5), vec![vote(2, 1), vote(3, 1), vote(4, 2)], vec![vote(3, 1), decision(4, 1)]] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=4));
        put_log(&disk, 54, &new);
        let error = start(&disk).0.unwrap_err();
        assert_eq!((error.path.clone(), error.reason.clause()), (log_name(54), Some("HARD-375")), "{error}");
        assert_eq!(disk.get(&log_name(54)).unwrap(), log(&new));
    }
}

/// The rows of the table of STOR-65 that have no separate clause [STOR-61] [STOR-62] [STOR-63] [STOR-6].
#[test]
fn situations_of_the_table() {
    // The directory contains only `3.log`.
    let only = disk();
    put_log(&only, 3, &[vote(3, 1)]);
    let error = start(&only).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::MissingLog(Decree(0))), "{error}");

    // The directory contains `3.codex` and no log. The start creates `4.log` with vote 4.
    let alone = disk();
    put_checkpoint(&alone, 3);
    assert_eq!(started(&alone), (3, 4, ballot(1)));
    assert_eq!(alone.get(&log_name(4)), Some(log(&[vote(4, 1)])));
    assert_eq!(started(&alone), (3, 4, ballot(1)), "and again");

    // The directory contains `3.codex` and `0.log` with the votes 0 to 5. `0.log` stays in use.
    let both = disk();
    put_checkpoint(&both, 3);
    put_log(&both, 0, &votes(0..=5));
    let (restored, app) = start(&both);
    let restored = restored.unwrap();
    assert_eq!((restored.recovered.executed, app.executed), (Decree(4), vec![4]));
    assert_eq!(app.state, b"request of 0request of 1request of 2request of 3request of 4");
    assert_eq!(restored.recovered.checkpoint.map(|found| found.decree), Some(Decree(3)));
    assert_eq!(names(&both), ["0.log", "3.codex"]);

    // The directory contains `3.codex`, `0.log` and `4.log`. Only `4.log` is read, whatever `0.log` contains.
    both.put(&log_name(0), &[0x55; 700]);
    put_log(&both, 4, &votes(4..=6));
    assert_eq!(started(&both), (5, 6, ballot(1)));

    // The directory contains `3.codex` and `5.log`.
    let hole = disk();
    put_checkpoint(&hole, 3);
    put_log(&hole, 5, &[vote(5, 1)]);
    let error = start(&hole).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::MissingLog(Decree(4))), "{error}");
    // The result is the same if the checkpoint cannot be read, although an older one could be used.
    hole.put(&path("3.codex"), b"");
    put_checkpoint(&hole, 1);
    assert!(matches!(*start(&hole).0.unwrap_err().reason, RestoreReason::MissingLog(Decree(4))));

    // The directory contains `9.codex` and `0.log` up to vote 3. The old log is ignored but not deleted.
    let ahead = disk();
    put_checkpoint(&ahead, 9);
    put_log(&ahead, 0, &votes(0..=3));
    let restored = start(&ahead).0.unwrap();
    assert_eq!(restored.recovered.accepted.decree(), Decree(10));
    assert_eq!(
        restored.recovered.logs,
        [LogFileInfo { name: Decree(10), votes: Some((Decree(10), Decree(10))), len: 512 }]
    );
    assert_eq!(names(&ahead), ["0.log", "10.log", "9.codex"]);
}

/// An unusable checkpoint is skipped. The last attempt replays all logs [STOR-45] [STOR-46] [STOR-62].
#[test]
fn unusable_checkpoints_are_passed_over() {
    let full = disk();
    put_checkpoint(&full, 3);
    put_log(&full, 0, &votes(0..=5));
    let checkpoint = full.get(&path("3.codex")).unwrap();
    let state = (checkpoint.len() - 1024 - 8) as u64;

    let with = |bytes: &[u8]| {
        let disk = full.fork();
        disk.put(&path("3.codex"), bytes);
        let (restored, app) = start(&disk);
        (restored.unwrap().recovered.executed.0, app.loads, app.executed)
    };
    assert_eq!(with(&checkpoint), (4, vec![Some(state)], vec![4]));
    let all = vec![1, 2, 3, 4];
    let longer = [checkpoint.clone(), vec![0]].concat();
    let mut damaged = checkpoint.clone();
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(with(&checkpoint[..checkpoint.len() - 1]), (4, vec![None], all.clone()), "too short");
    assert_eq!(with(&longer), (4, vec![None], all.clone()), "too long");
    assert_eq!(with(b""), (4, vec![None], all.clone()), "empty");
    assert_eq!(with(&damaged), (4, vec![Some(state), None], all), "a damaged block is found by loading");

    // An older checkpoint is tried before the replay from the start.
    put_checkpoint(&full, 1);
    full.put(&path("3.codex"), &damaged);
    let (restored, app) = start(&full);
    let restored = restored.unwrap();
    assert_eq!(app.executed, [2, 3, 4]);
    assert_eq!(restored.recovered.checkpoint.map(|found| found.decree), Some(Decree(1)));
    assert!(matches!(restored.notes[..], [Note::CheckpointSkipped { decree: Decree(3), .. }]));

    // The application can reject a checkpoint too.
    let picky = App { refuse_loads: 2, ..App::default() };
    let (restored, app) = start_with(&full, &settings(), picky);
    assert_eq!((app.loads.len(), app.executed), (3, vec![1, 2, 3, 4]));
    assert!(restored.is_ok());
}

/// A file with a wrong name is skipped. Legacy relies on the name [HARD-48].
#[test]
fn a_renamed_checkpoint_is_not_believed() {
    let disk = disk();
    put_checkpoint(&disk, 3);
    put_log(&disk, 0, &votes(0..=5));
    let bytes = disk.get(&path("3.codex")).unwrap();
    disk.put(&path("4.codex"), &bytes);
    let (restored, _) = start(&disk);
    let restored = restored.unwrap();
    assert_eq!(restored.recovered.checkpoint.map(|found| found.decree), Some(Decree(3)));
    assert!(matches!(restored.notes[..], [Note::CheckpointSkipped { decree: Decree(4), .. }]));
}

/// A checkpoint is ahead of a log that has the name of its next vote. The log is continued only if the vote
/// can follow its records, and it is never emptied [HARD-371] [HARD-375].
#[test]
fn a_log_that_cannot_go_on_fails_the_start() {
    let fitting = disk();
    put_checkpoint(&fitting, 9);
    put_log(&fitting, 10, &votes(5..=9));
    assert_eq!(started(&fitting), (9, 10, ballot(1)));
    assert_eq!(fitting.get(&log_name(10)), Some(log(&votes(5..=10))));
    let hole = disk();
    put_checkpoint(&hole, 9);
    put_log(&hole, 10, &votes(5..=7));
    let error = start(&hole).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::Gap { expected: Decree(8), .. }), "{error}");
    assert_eq!((error.path, error.offset), (log_name(10), Some(1536)));
    assert_eq!(hole.get(&log_name(10)), Some(log(&votes(5..=7))));
}

/// The last possible decree has no checkpoint, and its directory is not a first start [HARD-48] [HARD-69].
#[test]
fn a_checkpoint_of_the_last_decree_is_refused() {
    let disk = disk();
    checkpoint(&disk, 3, vote_of(ProtocolVersion::V4, 4, 1), ballot(1), b"");
    let mut header = CheckpointReader::open(&disk, &path("3.codex")).unwrap().header().clone();
    header.executed = Decree(u64::MAX);
    header.next_vote = vote_of(ProtocolVersion::V4, u64::MAX, 1);
    header.size = header.encoded_len();
    disk.remove(&path("3.codex")).unwrap();
    disk.put(&path("18446744073709551615.codex"), &header.encode().unwrap());
    assert!(matches!(*start(&disk).0.unwrap_err().reason, RestoreReason::Irreplaceable { .. }));
}

/// After reconfiguration vote 4 and decision 4, decree 4 is executed, the configuration number increases by
/// one, and a placeholder for decree 5 is accepted [STOR-59].
#[test]
fn a_decision_changes_the_configuration() {
    let disk = disk();
    let mut records = votes(0..=3);
    records.extend([reconfiguration(4, 1, members(2)), decision(4, 1)]);
    put_log(&disk, 0, &records);
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    let expected = Configuration { number: 2, initial_decree: Decree(5), members: members(2) };
    assert_eq!((app.executed, app.configurations), (vec![1, 2, 3, 4], vec![2]));
    assert_eq!(recovered.executed, Decree(4));
    assert_eq!(recovered.accepted.position(), Position::new(Decree(5), Ballot::EMPTY));
    assert_eq!(recovered.accepted.header().configuration, 0);
    assert_eq!(recovered.promised, Ballot::new(2, MemberId::EMPTY));
    assert_eq!(recovered.state_configuration, expected);
    assert_eq!(recovered.voting_configuration, expected);

    // The first vote of the new configuration may have any ballot [STOR-17].
    records.push(vote(5, 7));
    put_log(&disk, 0, &records);
    assert_eq!(started(&disk), (4, 5, ballot(7)));
}

/// A next vote with the empty ballot after a reconfiguration is accepted, and the new log starts empty. The
/// same holds for the checkpoint of a bootstrap, which contains no state [STOR-59] [STOR-52] [XFER-43].
#[test]
fn checkpoints_whose_next_vote_has_no_ballot() {
    let bootstrapped = disk();
    let next = empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY);
    let new = NewCheckpoint { state_saved: false, ..new_checkpoint(0, next, Ballot::EMPTY) };
    save(&open(&bootstrapped), new, &[]).unwrap();
    let (restored, app) = start(&bootstrapped);
    let recovered = restored.unwrap().recovered;
    assert_eq!(app.loads, [None], "there is no state to load");
    assert_eq!(recovered.accepted.position(), Position::new(Decree(1), Ballot::EMPTY));
    assert_eq!((recovered.executed, recovered.promised), (Decree(0), Ballot::EMPTY));
    assert_eq!(recovered.state_configuration.members, members(3), "from the checkpoint");
    assert_eq!(bootstrapped.get(&log_name(1)), Some(vec![]));
}

/// The members come from the files, otherwise from the caller. A used replica needs
/// them [STOR-64] [PROTO-165].
#[test]
fn members_must_be_known() {
    let settings = RestoreSettings { initial_members: None, ..settings() };
    let fresh = disk();
    let restored = start_with(&fresh, &settings, App::default()).0.unwrap();
    assert_eq!(restored.recovered.state_configuration, Configuration::empty(0), "waits for its bootstrap");
    let used = disk();
    put_log(&used, 0, &votes(0..=2));
    let error = start_with(&used, &settings, App::default()).0.unwrap_err();
    assert!(matches!(*error.reason, RestoreReason::NoMembers), "{error}");
    put_checkpoint(&used, 1);
    assert!(start_with(&used, &settings, App::default()).0.is_ok(), "the checkpoint says them");
    // The members that the caller names are then ignored.
    let settings = RestoreSettings { initial_members: Some(members(1)), ..settings };
    let restored = start_with(&used, &settings, App::default()).0.unwrap();
    assert_eq!(restored.recovered.state_configuration.members, members(3));
}

/// The configured version is in force, whatever the files contain. The placeholder shows
/// it [STOR-65] [XFER-49].
#[test]
fn the_configured_version_is_in_force() {
    let disk = disk();
    let new = RestoreSettings { version: ProtocolVersion::V6, ..settings() };
    put_log(&disk, 0, &[vote(0, 1), reconfiguration(1, 1, members(2)), decision(1, 1)]);
    let recovered = start_with(&disk, &new, App::default()).0.unwrap().recovered;
    assert_eq!(recovered.accepted.version(), ProtocolVersion::V6);
}

/// Files of versions 1 and 2 contain no configuration, so that of the caller stays in
/// force [STOR-38] [XFER-50].
#[test]
fn old_checkpoints_leave_the_configuration_to_the_caller() {
    let disk = disk();
    checkpoint(&disk, 3, vote_of(ProtocolVersion::V2, 4, 5), ballot(5), b"state");
    let (restored, app) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!(
        (recovered.executed, recovered.promised, app.state),
        (Decree(3), ballot(5), b"state".to_vec())
    );
    assert_eq!(recovered.state_configuration.number, 1);
    assert_eq!(recovered.state_configuration.members, members(3));
}

/// A replayed request may ask for a checkpoint. It is saved at that decree with the next vote from the
/// log [XFER-46].
#[test]
fn checkpoints_are_saved_while_replaying() {
    let asking = disk();
    put_log(&asking, 0, &votes(0..=5));
    let app = App { save_at: Some(3), ..App::default() };
    let (restored, _) = start_with(&asking, &settings(), app);
    let restored = restored.unwrap();
    assert_eq!(restored.recovered.checkpoint.map(|saved| saved.decree), Some(Decree(3)));
    assert!(!restored.saving_refused);
    let (_, app) = start(&asking);
    assert_eq!((app.loads, app.executed), (vec![Some(36)], vec![4]));
    let reader = CheckpointReader::open(&asking, &path("3.codex")).unwrap();
    assert_eq!(reader.header().next_vote.position(), vote(4, 1).position());
    // The header must contain the members, because a replica that copies the checkpoint learns them from it.
    let configuration = reader.header().configuration.clone().unwrap();
    assert_eq!((configuration.number, configuration.members), (1, members(3)));

    // The start remembers that the application declined. It succeeds in this case and after a failure.
    for (answer, refused) in [(SaveAnswer::Refused, true), (SaveAnswer::Failed, false)] {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=5));
        let app = App { save_at: Some(3), save_answer: Some(answer), ..App::default() };
        let restored = start_with(&disk, &settings(), app).0.unwrap();
        assert_eq!((restored.saving_refused, restored.recovered.checkpoint), (refused, None));
        assert_eq!(names(&disk), ["0.log"], "nothing is left behind");
    }
}

/// Other names are ignored and reported once [STOR-5] [HARD-57] [HARD-517].
#[test]
fn foreign_names_are_ignored_and_reported() {
    let disk = disk();
    put_log(&disk, 0, &votes(0..=2));
    let foreign =
        [" 5.log", "+6.log", "-1.log", "00000.log", "12abc.log", "5.logx", "7.LOG", "abc.codex", "abc.log"];
    for name in foreign {
        disk.put(&path(name), &[0x55; 512]);
    }
    for name in [".hidden.log", "notes.txt", "defunct.txt.bak"] {
        disk.put(&path(name), b"whatever");
    }
    let restored = start(&disk).0.unwrap();
    let reported: Vec<_> = restored
        .notes
        .iter()
        .map(|note| match note {
            Note::ForeignName(name) => name.as_str(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(reported, foreign);
    assert_eq!(restored.recovered.accepted.decree(), Decree(2));
}

/// The age of the newest log relative to the checkpoint, otherwise to the first log [XFER-32] [STOR-25].
#[test]
fn the_lag_of_the_checkpoint() {
    use std::time::Duration;
    let seconds = Duration::from_secs;
    let lag = |checkpoint: Option<u64>, first, newest| {
        let disk = disk();
        put_log(&disk, 0, &votes(0..=2));
        put_log(&disk, 3, &votes(3..=4));
        disk.set_modified(&log_name(0), seconds(first));
        disk.set_modified(&log_name(3), seconds(newest));
        if let Some(modified) = checkpoint {
            put_checkpoint(&disk, 1);
            disk.set_modified(&path("1.codex"), seconds(modified));
        }
        start(&disk).0.unwrap().recovered.checkpoint_lag
    };
    assert_eq!(lag(Some(4), 1, 9), seconds(5));
    assert_eq!(lag(Some(9), 1, 4), Duration::ZERO, "the checkpoint is younger");
    assert_eq!(lag(None, 1, 9), seconds(8));
}

/// A plan predicts the restart and changes nothing.
#[test]
fn a_plan_is_what_a_restart_does() {
    let disk = disk();
    put_checkpoint(&disk, 3);
    disk.put(&log_name(0), &[log(&votes(0..=5)), vec![0; 512]].concat());
    let before = disk.get(&log_name(0));
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let plan = |usable: tools::Usable<'_>| {
        let mut target = SimulatedApplication { usable };
        plan_with_target(&shared, &root(), &settings(), PeerRepair::None, Progress::default(), &mut target).0
    };
    let made = plan(&mut |state| state.verify_rest().is_ok());
    let planned = made.outcome.unwrap();
    assert_eq!(disk.get(&log_name(0)), before);
    let recovered = start(&disk).0.unwrap().recovered;
    assert_eq!(planned.accepted, recovered.accepted);
    assert_eq!((planned.executed, planned.promised), (recovered.executed, recovered.promised));
    assert_eq!((planned.logs, planned.checkpoint), (recovered.logs, recovered.checkpoint));
    assert_eq!(planned.new_log, None);

    let refusing = plan(&mut |_| false);
    assert_eq!(refusing.outcome.unwrap().checkpoint, None, "no checkpoint is usable");
}
