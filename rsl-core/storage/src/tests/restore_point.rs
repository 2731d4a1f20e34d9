//! A new set from a backup and the logs after it: what it executes, what is refused, and its
//! identity [V7-45].

use std::time::{Duration, UNIX_EPOCH};

use super::linked::{chain, linked};
use super::new_set::{as_vote, new_members, shared, two_changes};
use super::*;
use crate::format::{Lineage, Promise};
use crate::tools::{BackupError, NewMember, RestorePoint, Timekeeping, Until, is_being_restored};
use crate::types::{CommandPosition, DirectoryId, SetId};

/// The state of a service with a time, and each of its requests, ends in `@` and one byte of time.
pub(super) const TIMEKEEPING: Timekeeping = Timekeeping {
    of_state: |state| time_in(&std::io::read_to_string(state).unwrap().into_bytes()),
    after: |time, vote| vote.request_slices().filter_map(time_in).fold(time, u64::max),
    alarm: |time| format!(" alarm@{time}").into(),
    skips: |_| Vec::new(),
};

fn time_in(bytes: &[u8]) -> Option<u64> {
    let [.., b'@', digit] = bytes else { return None };
    Some((digit - b'0').into())
}

fn at(text: &str) -> Until {
    Until::Position(text.parse().unwrap())
}

fn time(micros: u64) -> Until {
    Until::Time(UNIX_EPOCH + Duration::from_micros(micros))
}

fn batch(decree: u64, id: u32, requests: &[&'static str]) -> Record {
    let content = VoteContent {
        requests: requests.iter().copied().map(Bytes::from).collect(),
        ..VoteContent::default()
    };
    Record::Vote(Vote::new(header(ProtocolVersion::V6, decree, ballot(id)), &content).unwrap())
}

/// Decree 6 is not proved to be chosen.
fn timed_log(id: u32) -> Vec<Record> {
    let batches: [&[&str]; 7] =
        [&[], &["a@1"], &["b@2"], &[" c@3"], &[" d@4", " e@6", " f@5"], &[" g@7"], &[" h@8"]];
    (0..).zip(batches).map(|(decree, requests)| batch(decree, id, requests)).collect()
}

/// A directory with this log, and the backup of `state` with the next vote `next`.
fn source(records: &[Record], next: &Record, state: &str) -> MemDisk {
    let (disk, next) = (disk(), as_vote(next));
    let decree = next.decree().previous();
    checkpoint(&disk, decree.0, next.clone(), next.ballot(), state.as_bytes());
    disk.rename(&path(&Listing::checkpoint_name(decree)), &path("backup")).unwrap();
    put_log(&disk, 0, records);
    disk.settle();
    disk
}

pub(super) fn timed() -> MemDisk {
    source(&timed_log(1), &timed_log(1)[3], "ab@2")
}

fn restore_as(disk: &MemDisk, until: Until, nodes: Vec<Node>, token: &str) -> Result<SetId, String> {
    let point = RestorePoint::find(&shared(disk), &path("backup"), &root(), until, TIMEKEEPING);
    let point = point.map_err(|error| error.to_string())?;
    let directory = DirectoryId::from_bytes([7; 16]).unwrap();
    let member = NewMember { id: member("4"), members: &point.members(nodes), token, directory, now: 0 };
    point.make(&path("new"), member).map_err(|error| error.to_string())
}

fn restore_until(disk: &MemDisk, until: Until) -> Result<SetId, String> {
    restore_as(disk, until, new_members(), "")
}

pub(super) fn start_new(disk: &MemDisk) -> Result<(Restored, String), RestoreError> {
    let directory = Directory::open(shared(disk), &path("new")).unwrap();
    let mut app = App::default();
    let restored =
        restore_or_repair(&directory, &RestoreSettings { member: member("4"), ..settings() }, &mut app)?;
    Ok((restored, String::from_utf8(app.state).unwrap()))
}

/// The state of a member of the new set after a power failure, or why there is none.
fn state(disk: &MemDisk, until: Until) -> Result<String, String> {
    let disk = disk.fork();
    restore_until(&disk, until)?;
    let (restored, state) = start_new(&disk.after_power_failure(|_, _| 0)).unwrap();
    let recovered = restored.recovered;
    assert_eq!(recovered.voting_configuration.members.nodes, new_members());
    assert_eq!((recovered.voting_configuration.number, recovered.accepted.ballot()), (2, Ballot::EMPTY));
    // The same call makes a directory for a member that has lost its first one [HARD-395].
    assert!(recovered.relearn.and_then(Promise::lost_in).is_some());
    Ok(state)
}

fn assert_refused(disk: &MemDisk, until: Until, reason: &str) {
    let error = restore_until(disk, until).unwrap_err();
    assert!(error.contains(reason), "{until:?}: {error}");
    assert!(disk.list(&path("new")).is_err());
    let found = RestorePoint::find(&shared(disk), &path("backup"), &root(), until, TIMEKEEPING);
    let Err(BackupError::Logs { cut, .. }) = found else { panic!("{error}") };
    match cut {
        Some(cut) => {
            assert!(error.ends_with(&format!("--until {cut}")), "{error}");
            restore_until(&disk.fork(), Until::Position(cut)).unwrap();
        }
        None => assert!(error.ends_with("without --logs"), "{error}"),
    }
}

#[test]
fn the_new_set_executes_what_precedes_the_cut() {
    for (until, expected) in [
        (at("3.0"), "ab@2"),
        (at("4.0"), "ab@2 c@3"),
        (at("4.1"), "ab@2 c@3 d@4 alarm@6"),
        (at("4.3"), "ab@2 c@3 d@4 e@6 f@5"),
        (at("6.0"), "ab@2 c@3 d@4 e@6 f@5 g@7"),
        (Until::End, "ab@2 c@3 d@4 e@6 f@5 g@7"),
        (time(3), "ab@2"),
        (time(6), "ab@2 c@3"),
        (time(7), "ab@2 c@3 d@4 e@6 f@5"),
    ] {
        assert_eq!(state(&timed(), until).as_deref(), Ok(expected), "{until:?}");
    }
}

#[test]
fn a_cut_outside_the_logs_is_refused() {
    for (until, reason) in [
        (at("2.0"), "before the backup"),
        (at("2.1"), "before the backup"),
        (time(2), "before the backup"),
        (at("4.4"), "decree 4 has 3 requests"),
        (at("6.1"), "prove no decree after 5"),
        (at("7.0"), "prove no decree after 5"),
        (time(8), "prove no decree after 5"),
    ] {
        assert_refused(&timed(), until, reason);
    }
    let records = timed_log(1);
    assert_refused(&source(&records[..2], &records[3], "ab@2"), Until::End, "end with decree 1");
    let late = timed();
    late.remove(&log_name(0)).unwrap();
    put_log(&late, 4, &records[4..]);
    assert_refused(&late, at("5.0"), "do not reach back");
}

#[test]
fn a_service_without_a_time_is_cut_by_position() {
    let records = [&votes(0..=2)[..], &[batch(3, 1, &[" a", " b"]), batch(4, 1, &[])]].concat();
    let (ported, untimed) =
        (source(&records, &records[3], "ported"), source(&records, &records[3], "untimed@0"));
    assert_eq!(state(&untimed, at("3.1")).as_deref(), Ok("untimed@0 a"));
    assert_eq!(state(&ported, at("4.0")).as_deref(), Ok("ported a b"));
    assert_refused(&ported, at("3.1"), "name a decree");
    assert_refused(&ported, time(5), "carry no time");
    assert_refused(&untimed, time(5), "carry no time");
}

#[test]
fn old_changes_of_the_members_leave_only_their_cookie() {
    let mut records = two_changes();
    let set = MemberSet { cookie: "newer".into(), ..MemberSet::clone(&members(2)) };
    let content = VoteContent { reconfiguration: Some(Arc::new(set)), ..VoteContent::default() };
    records[11] = Record::Vote(Vote::new(*records[11].header(), &content).unwrap());
    for (until, cookie) in [(at("10.0"), "cookie"), (Until::End, "newer")] {
        let disk = source(&records, &records[6], "");
        assert_eq!(state(&disk, until).as_deref(), Ok("request of 6request of 9"));
        restore_until(&disk, until).unwrap();
        assert_eq!(start_new(&disk).unwrap().0.recovered.voting_configuration.members.cookie, cookie);
    }
}

/// A linked vote with other requests than [`linked`] gives it.
fn other_linked(decree: u64, id: u32, before: &Record, chosen: u64) -> Record {
    let like = as_vote(&linked(decree, id, before, chosen));
    let content = VoteContent { requests: vec![" other".into()], ..VoteContent::default() };
    Record::Vote(Vote::with_link(*like.header(), &content, like.link()).unwrap())
}

/// The next vote of the backup is among those that are replaced [V7-21].
#[test]
fn only_chosen_votes_are_taken() {
    let mut records = chain();
    assert_eq!(state(&source(&records, &records[4], "3"), Until::End).as_deref(), Ok("3"));
    records.push(other_linked(4, 2, &records[3], 3));
    records.push(linked(5, 2, &records[7], 4));
    assert_eq!(state(&source(&records, &records[4], "3"), Until::End).as_deref(), Ok("3 other"));
}

/// The member has copied the checkpoint of decree 6 over the votes of a deposed primary. The directory has no
/// mark of the copy, and that checkpoint is deleted [V7-21].
#[test]
fn votes_below_a_copied_checkpoint_are_not_taken() {
    for witness in ["6.copied", "8.codex"] {
        let records = chain();
        let disk = source(&records, &records[3], "2 ");
        let seventh = linked(7, 2, &other_linked(6, 2, &records[5], 5), 6);
        put_log(&disk, 7, &[seventh.clone(), linked(8, 2, &seventh, 7)]);
        disk.put(&path(witness), &[]);
        assert_refused(&disk, Until::End, "cannot be followed after decree 3");
        assert_refused(&disk, at("5.0"), "prove no decree after 3");
        assert_eq!(state(&disk, at("4.0")).as_deref(), Ok("2 request of 3"));
    }
}

#[test]
fn damage_counts_only_before_the_cut() {
    let (disk, mut bytes) = (timed(), log(&timed_log(1)));
    bytes[5 * 512 + 100] ^= 1;
    disk.put(&log_name(0), &bytes);
    assert_refused(&disk, Until::End, "cannot be followed after decree 3");
    assert_eq!(state(&disk, at("4.0")).as_deref(), Ok("ab@2 c@3"));
}

#[test]
fn logs_of_another_history_are_refused() {
    let (records, reason) = (timed_log(2), "another history");
    for (next, saved) in [
        (batch(3, 2, &[" other@3"]), "ab@2"),
        (batch(3, 1, &[" c@3"]), "ab@2"),
        (batch(3, 3, &[" c@3"]), "ab@2"),
        (records[3].clone(), "ab@1"),
        (records[3].clone(), "ab@3"),
    ] {
        assert_refused(&source(&records, &next, saved), Until::End, reason);
    }
    // The backup is of configuration 1.
    assert_refused(
        &source(&two_changes(), &batch(9, 3, &["request of 9"]), ""),
        Until::End,
        "configuration 2",
    );
}

#[test]
fn the_identity_covers_the_requests_and_the_cut_but_no_ballot() {
    let set = |disk: MemDisk, until| restore_until(&disk, until).unwrap();
    let with_log = |records: &[Record]| source(records, &timed_log(1)[3], "ab@2");
    let (first, mut reversed) = (set(timed(), at("5.0")), new_members());
    reversed.reverse();
    let elected = with_log(&[&timed_log(1)[..4], &timed_log(2)[3..]].concat());
    let same = [set(timed(), at("4.3")), set(timed(), time(7)), set(elected, at("5.0"))];
    assert_eq!(same, [first; 3]);
    assert_eq!(restore_as(&timed(), at("5.0"), reversed, ""), Ok(first));

    let mut other = timed_log(1);
    (other[4], other[5]) = (batch(4, 1, &[" x@4"]), batch(5, 1, &[]));
    let plain = timed();
    let members = MemberSet { nodes: new_members(), ..MemberSet::default() };
    let mut different = Vec::from(
        [
            first,
            set(timed(), at("3.0")),
            set(timed(), at("4.2")),
            set(with_log(&other), at("5.0")),
            set(with_log(&other), at("6.0")),
            restore_as(&timed(), at("5.0"), new_members(), "token").unwrap(),
            tools::restore_with_token(&shared(&plain), &path("backup"), &path("new"), members, "").unwrap(),
        ]
        .map(SetId::to_bytes),
    );
    different.sort_unstable();
    different.dedup();
    assert_eq!(different.len(), 7);
}

#[test]
fn a_power_failure_leaves_no_other_history_under_the_identity() {
    let (whole, until) = (timed(), at("4.1"));
    let before = whole.changes();
    let set = restore_until(&whole, until).unwrap();
    for calls in 0..whole.changes() - before {
        let disk = timed();
        disk.arm(calls);
        restore_until(&disk, until).unwrap_err();
        let (lost, kept) = (disk.after_power_failure(|_, unsynced| unsynced / 2), disk);
        kept.end_process();
        for disk in [lost, kept] {
            let has_identity = matches!(read_lineage(&disk, &path("new")), Ok(Some(_)));
            let lacks_checkpoint = disk.get(&path("new/2.codex")).is_none();
            // The directory must be safe even without the mark.
            assert!(!(lacks_checkpoint && has_identity) || start_new(&disk.fork()).is_err(), "{calls} calls");
            if lacks_checkpoint || is_being_restored(&disk, &path("new")).unwrap() {
                assert_eq!(restore_until(&disk, until), Ok(set), "{calls} calls");
            }
            assert_eq!(start_new(&disk).unwrap().1, "ab@2 c@3 d@4 alarm@6");
            assert_eq!(read_lineage(&disk, &path("new")).unwrap().unwrap().set, set);
        }
    }
}

#[test]
fn a_directory_with_a_history_is_not_overwritten() {
    for names in [&["3.log"][..], &["2.codex.tmp", "0.log"], &["2.codex.tmp", "2.codex"]] {
        let disk = timed();
        disk.create_dir(&path("new")).unwrap();
        names.iter().for_each(|name| disk.put(&path("new").join(name), b"kept"));
        assert!(restore_until(&disk, Until::End).unwrap_err().contains("is not empty"), "{names:?}");
    }
}

#[test]
fn logs_that_change_meanwhile_leave_no_checkpoint() {
    let disk = timed();
    let point =
        RestorePoint::find(&shared(&disk), &path("backup"), &root(), Until::End, TIMEKEEPING).unwrap();
    assert_eq!(point.cut(), CommandPosition::after(Decree(5)));
    let mut other = timed_log(1);
    other[4] = batch(4, 1, &[" x@4"]);
    put_log(&disk, 0, &other);
    let (members, directory) = (&point.members(new_members()), DirectoryId::from_bytes([7; 16]).unwrap());
    let made = point.make(&path("new"), NewMember { id: member("4"), members, token: "", directory, now: 0 });
    assert!(made.unwrap_err().to_string().contains("must not be used"));
    assert_eq!(disk.get(&path("new/2.codex")), None);
}

/// The store may have executed all of the decree that was cut.
#[test]
fn a_store_that_names_no_set_is_replaced_at_the_first_start() {
    let disk = timed();
    let lineage = Some(Lineage { set: restore_until(&disk, at("4.1")).unwrap(), forks: Vec::new() });
    let mut checkpoint = CheckpointReader::open(&disk, &path("new/2.codex")).unwrap();
    let stored = StoredPosition { set: None, decree: Decree(4) };
    let resume = Resume::of(
        stored,
        &Provenance { lineage, is_unused: true, ..Provenance::default() },
        Some(&mut checkpoint),
    );
    assert!(resume.unwrap().loads_checkpoint());
}
