//! Logs of votes that are linked to each other: several of them may not have passed, and later ones may
//! replace them [V7-21].

use super::*;
use crate::wire::Link;

/// A vote with a request of its decree, linked to `before`, when decree `chosen` had passed.
pub(super) fn linked(decree: u64, id: u32, before: &Record, chosen: u64) -> Record {
    let Record::Vote(before) = before else { panic!("a vote") };
    let header = Header { payload: chosen, ..header(ProtocolVersion::V6, decree, ballot(id)) };
    let requests = vec![Bytes::from(format!("request of {decree}"))];
    let content = VoteContent { requests, ..VoteContent::default() };
    Record::Vote(Vote::with_link(header, &content, Some(Link::to(before))).unwrap())
}

/// Votes 0 to 2 by the old rules, then linked ones up to decree 6. Decree 3 is the last one that is known to
/// have passed.
pub(super) fn chain() -> Vec<Record> {
    let mut records = votes(0..=2);
    for decree in 3..=6 {
        records.push(linked(decree, 1, records.last().unwrap(), 2.max(decree.min(5) - 2)));
    }
    records
}

/// The decrees that were executed, those that have not passed, and the newest one.
fn started(disk: &MemDisk) -> (Vec<u64>, Vec<u64>, u64) {
    let (restored, app) = start(disk);
    let restored = restored.unwrap();
    let unpassed = restored.unpassed_votes().unwrap().iter().map(|vote| vote.decree().0).collect();
    (app.executed, unpassed, restored.recovered.accepted.decree().0)
}

#[test]
fn only_what_has_passed_is_executed() {
    let disk = disk();
    put_log(&disk, 0, &chain());
    assert_eq!(started(&disk), (vec![1, 2, 3], vec![4, 5], 6));
    // Older records remain, so the next start finds the same.
    assert_eq!(started(&disk), (vec![1, 2, 3], vec![4, 5], 6));
}

/// [V7-18]
#[test]
fn a_start_knows_the_last_passed_vote_if_it_has_replayed_it() {
    let disk = disk();
    let records = chain();
    put_log(&disk, 0, &records);
    let last_passed = || start(&disk).0.unwrap().last_passed_vote().unwrap().map(Record::Vote);
    assert_eq!(last_passed().as_ref(), Some(&records[3]));

    let Record::Vote(next) = records[4].clone() else { unreachable!() };
    save(&open(&disk), new_checkpoint(3, next, ballot(1)), b"state").unwrap();
    assert_eq!(last_passed(), None);
}

/// A later primary has proposed decree 5 again, and then others. It may also continue in another file.
#[test]
fn later_votes_replace_earlier_ones() {
    for split in [false, true] {
        let disk = disk();
        let mut records = chain();
        let again = linked(5, 2, &records[4], 4);
        let next = linked(6, 2, &again, 4);
        if split {
            put_log(&disk, 0, &records[..6]);
            put_log(&disk, 6, &[records[6].clone(), again, next]);
        } else {
            records.extend([again, next]);
            put_log(&disk, 0, &records);
        }
        assert_eq!(started(&disk), (vec![1, 2, 3, 4], vec![5], 6));
        let (restored, _) = start(&disk);
        let restored = restored.unwrap();
        assert_eq!(restored.recovered.accepted.ballot(), ballot(2));
        assert_eq!(restored.unpassed_votes().unwrap()[0].ballot(), ballot(2));
    }
}

/// A later file replaces votes of an earlier one. A learner that got those first could never
/// follow [V7-21] [XFER-3].
#[test]
fn a_learner_does_not_begin_with_a_replaced_vote() {
    let disk = disk();
    let records = chain();
    let again = linked(4, 2, &records[3], 3);
    let next = linked(5, 2, &again, 3);
    put_log(&disk, 0, &records[..6]);
    put_log(&disk, 6, &[records[6].clone(), again, next]);
    let restored = start(&disk).0.unwrap();
    let first_file = |decree| restored.log.index().segments(Decree(decree)).remove(0).path;
    assert_eq!([3, 4, 5].map(first_file), [0, 6, 6].map(log_name));
}

/// One primary after another proposes the last chosen decree again. The newest of these votes is the accepted
/// one.
#[test]
fn the_executed_decree_is_accepted_under_its_last_ballot() {
    let mut records = chain();
    for id in 2..=4 {
        let disk = disk();
        records.push(linked(3, id, &records[2], 2));
        put_log(&disk, 0, &records);
        assert_eq!(started(&disk), (vec![1, 2, 3], vec![], 3));
        assert_eq!(start(&disk).0.unwrap().recovered.accepted.ballot(), ballot(id));
    }
}

/// A later primary has proposed the decree of the own checkpoint again, which replaces all votes after it.
/// The first of them comes back from the checkpoint, as a vote that has not passed. That is safe: it follows
/// a chosen decree, and the promise stays [V7-21].
#[test]
fn an_own_checkpoint_keeps_its_next_vote_when_that_is_replaced() {
    let disk = disk();
    let mut records = chain();
    let Record::Vote(next) = records[4].clone() else { panic!("a vote") };
    records.push(linked(3, 2, &records[2], 2));
    put_log(&disk, 0, &records);
    save(&open(&disk), new_checkpoint(3, next.clone(), ballot(1)), b"state").unwrap();
    for _ in 0..2 {
        assert_eq!(started(&disk), (vec![], vec![], 4));
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!((recovered.accepted.position(), recovered.promised), (next.position(), ballot(2)));
    }
}

/// A copied checkpoint is ahead of the log, which holds later votes that were replaced. Their files are set
/// aside, because the next log needs the name.
#[test]
fn a_checkpoint_ahead_of_replaced_votes_is_continued() {
    let disk = disk();
    let records = chain();
    put_log(&disk, 0, &records[..5]);
    put_log(&disk, 5, &[records[5].clone(), records[6].clone(), linked(3, 2, &records[2], 2)]);
    let Record::Vote(next) = linked(5, 2, &records[4], 4) else { panic!("a vote") };
    let new = NewCheckpoint { member: member("2"), ..new_checkpoint(4, next, ballot(2)) };
    save(&open(&disk), new, b"state").unwrap();
    assert_eq!(started(&disk), (vec![], vec![], 5));
    let (restored, _) = start(&disk);
    let recovered = restored.unwrap().recovered;
    assert_eq!((recovered.accepted.ballot(), recovered.promised), (ballot(2), ballot(2)));
    assert!(names(&disk).contains(&"5.log.unreachable".to_owned()), "{:?}", names(&disk));
}

/// The log holds votes 4 to 6 of a deposed primary, and continues after a copied checkpoint of another
/// history. Without that checkpoint, nothing says that they were chosen. The start refuses, or repairs the
/// log [V7-21] [PROTO-12].
#[test]
fn votes_below_an_unusable_copied_checkpoint_are_not_executed() {
    for (copied, next, new_log) in [(6, 7, true), (4, 5, false), (5, 5, false)] {
        let disk = disk();
        let mut records = chain();
        let other = linked(next, 2, &linked(next - 1, 2, &records[3], 3), next - 1);
        if new_log {
            put_log(&disk, next, &[other]);
        } else {
            records.push(other);
        }
        put_log(&disk, 0, &records);
        disk.put(&root().join(format!("{copied}.codex")), b"damaged");
        let (restored, app) = start(&disk);
        assert_eq!(app.executed, [1, 2, 3], "checkpoint {copied}");
        assert!(restored.unwrap_err().to_string().contains(&format!("{copied}.codex")));
        let mut app = App::default();
        let repaired = restore_or_repair(&open(&disk), &settings(), &mut app).unwrap();
        assert_eq!((app.executed, repaired.unpassed_votes().unwrap().len()), (vec![1, 2, 3], 2));
        assert!(repaired.recovered.relearn.is_some());
    }
}

/// Saves the checkpoint of another member, which is in configuration `number` since that decree or earlier.
pub(super) fn copy_checkpoint(disk: &MemDisk, next: Vote, number: u32) {
    let mut new = new_checkpoint(next.decree().0 - 1, next, ballot(2));
    new.member = member("2");
    new.configuration.number = number;
    if number > 1 {
        new.configuration.initial_decree = Decree(5);
    }
    save(&open(disk), new, b"state").unwrap();
}

/// The directory remembers where a copied checkpoint continued the log, also when an operator deletes that
/// checkpoint. It forgets that after the log is gone [V7-21].
#[test]
fn votes_below_a_deleted_copied_checkpoint_are_not_executed() {
    let disk = disk();
    let records = chain();
    put_log(&disk, 0, &records);
    let Record::Vote(next) = linked(7, 2, &linked(6, 2, &records[3], 3), 6) else { panic!("a vote") };
    copy_checkpoint(&disk, next.clone(), 1);
    assert_eq!(started(&disk), (vec![], vec![], 7));
    assert!(open(&disk).retain(Retention::default()).is_empty());
    let history: Vec<String> = Listing::read(&disk, &root()).unwrap().history().collect();
    assert_eq!(history, ["0.log", "7.log", "6.codex", "6.copied"]);
    disk.remove(&path("6.codex")).unwrap();
    let (restored, app) = start(&disk);
    assert_eq!(app.executed, [1, 2, 3]);
    assert!(restored.unwrap_err().to_string().contains("without 6.codex"));

    copy_checkpoint(&disk, next, 1);
    for _ in 0..2 {
        assert!(open(&disk).retain(Retention { max_checkpoints: 1, max_logs: 1 }).is_empty());
    }
    assert_eq!(names(&disk), ["6.codex", "6.copied", "7.log", "journal.log"]);
}

/// The others have changed the configuration at decree 4. Votes 4 to 6 of the deposed primary mean nothing in
/// the new one, and no start executes them [V7-21].
#[test]
fn votes_in_flight_end_with_their_configuration() {
    let next = |decree, configuration, ballot| {
        let header = Header { configuration, ..header(ProtocolVersion::V6, decree, ballot) };
        Vote::new(header, &VoteContent::default()).unwrap()
    };
    for next in [next(6, 2, ballot(2)), next(5, 2, ballot(2)), next(5, 0, Ballot::EMPTY)] {
        let disk = disk();
        put_log(&disk, 0, &chain());
        copy_checkpoint(&disk, next.clone(), 2);
        for _ in 0..2 {
            let restored = start(&disk).0.unwrap();
            assert_eq!(restored.recovered.accepted.position(), next.position());
            assert_eq!(restored.recovered.voting_configuration.number, 2);
            assert_eq!(restored.unpassed_votes().unwrap(), []);
        }
    }
}

/// A crash has left `7.log` empty, and a later primary has replaced vote 5 there. The log of a checkpoint
/// that is copied then needs the same name. The promise in the old file stays [V7-21].
#[test]
fn a_copied_checkpoint_takes_the_name_of_a_log_that_went_back() {
    let disk = disk();
    let records = chain();
    let again = linked(5, 2, &records[4], 4);
    put_log(&disk, 0, &records);
    put_log(&disk, 7, &[again.clone(), prepare(5, 9)]);
    assert_eq!(started(&disk), (vec![1, 2, 3, 4], vec![], 5));
    let Record::Vote(next) = linked(7, 2, &linked(6, 2, &again, 4), 6) else { panic!("a vote") };
    copy_checkpoint(&disk, next.clone(), 1);
    for _ in 0..2 {
        let recovered = start(&disk).0.unwrap().recovered;
        assert_eq!((recovered.accepted.position(), recovered.promised), (next.position(), ballot(9)));
    }
}

/// Only a decision leads from linked votes to others. Without one, a copied checkpoint is missing between
/// them.
#[test]
fn a_vote_by_the_old_rules_proves_nothing_about_linked_ones() {
    let disk = disk();
    put_log(&disk, 0, &chain());
    put_log(&disk, 6, &[vote(6, 2), vote(7, 2)]);
    let (restored, app) = start(&disk);
    assert!(restored.is_err());
    assert_eq!(app.executed, [1, 2, 3]);
}

/// A vote cannot replace what has passed: such a record is in the wrong place.
#[test]
fn a_vote_before_the_passed_ones_is_damage() {
    let disk = disk();
    let mut records = chain();
    records.push(linked(2, 1, &records[1].clone(), 1));
    put_log(&disk, 0, &records);
    let (restored, _) = start(&disk);
    assert!(matches!(*restored.unwrap_err().reason, RestoreReason::Gap { .. }));
}
