//! Which base a restore takes, and which ones retention keeps.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rsl_core_node::replicated::{Basis, Kind, Time};

use super::super::clock::{Calendar, Now};
use super::super::names::{Base, INDEX};
use super::super::plan::plan;
use super::super::standing::Standing;
use super::super::store::Store;
use super::files::{append, append_through, arrival, assert_has, open, open_at, outline, path, restore};
use super::history::{State, copy_base, digest};
use super::*;

const DAY: Duration = Duration::from_secs(86_400);
const NEW_BUILD: State = State { time: Time(0), has_keys: false, version: 0, build: 1 };

fn add(store: &mut Store, decree: u64, state: State, standing: Standing) -> Base {
    append_through(store, decree).unwrap();
    let base = copy_base(store, decree, arrival(decree), &state.bytes(), standing).unwrap();
    store.commit().unwrap();
    base
}

/// An archive of a `Replicated` with a checkpoint of decree 10.
pub(super) fn begun() -> (MemDisk, Store) {
    let disk = MemDisk::with_directory(Path::new(DIR));
    let mut store = open(&disk);
    store.continue_after(Decree(10));
    add(&mut store, 10, State::default(), Standing::Confirmed);
    (disk, store)
}

fn log(store: &mut Store, request: &[u8]) {
    append(store, request).and_then(|()| store.commit()).unwrap();
}

fn warnings(disk: &MemDisk, base: Option<u64>) -> String {
    plan(&shared(disk), Path::new(DIR), None, base.map(Decree)).unwrap().warnings.concat()
}

/// Runs the retention, and returns the decrees of the bases that are left.
fn retain(disk: &MemDisk, store: &mut Store, keep: Duration) -> Vec<u64> {
    if let Some(expiry) = store.expired(keep) {
        store.begin_deleting(&expiry);
        let result = expiry.delete(disk, Path::new(DIR));
        store.end_deleting(&expiry, &result);
        result.unwrap();
    }
    disk.paths().iter().filter_map(|path| Some(Base::parse(path.file_name()?.to_str()?)?.decree.0)).collect()
}

/// [V7-58]
#[test]
fn a_choice_needs_one_base_after_it() {
    let (disk, mut store) = begun();
    append_through(&mut store, 12).unwrap();
    log(&mut store, &digest(12, 7, Basis::Operator));
    assert_eq!([store.needed_base(), open(&disk).needed_base()], [Some(Decree(12)); 2]);
    assert_has(&warnings(&disk, None), "has chosen a state at decree 12");
    let rebuilt = disk.fork();
    rebuilt.remove(&path(INDEX)).unwrap();
    assert_eq!(open(&rebuilt).needed_base(), Some(Decree(12)));

    add(&mut store, 13, State::default(), Standing::Confirmed);
    for (decree, value) in [(12, 7), (14, 7), (15, 8)] {
        log(&mut store, &digest(decree, value, Basis::Operator));
        assert_eq!((store.needed_base(), warnings(&disk, None)), (None, String::new()));
        assert_eq!(store.base_for_newest_chosen(), (value == 8).then_some(Decree(15)));
    }
    assert_has(&warnings(&disk, Some(10)), "choose-state");
    assert_eq!((retain(&disk, &mut store, Duration::ZERO), warnings(&disk, None)), (vec![13], String::new()));

    log(&mut store, &digest(16, 9, Basis::Majority));
    log(&mut store, &digest(17, 9, Basis::Operator));
    assert_eq!(store.needed_base(), Some(Decree(17)));
}

/// [V7-63]
#[test]
fn a_base_of_a_newer_build_ranks_second_until_the_version_rises() {
    let (disk, mut store) = begun();
    for decree in [12, 14, 16] {
        add(&mut store, decree, NEW_BUILD, Standing::Confirmed);
    }
    assert_eq!(retain(&disk, &mut store, Duration::ZERO), [10, 16]);
    assert_eq!((restore(&disk, ""), warnings(&disk, None)), ("10 to 17.0".to_owned(), String::new()));
    assert_has(&warnings(&disk, Some(16)), "need a build of version 1 or later");

    log(&mut store, &Kind::Version(1).bare(None));
    assert_eq!((restore(&disk, ""), warnings(&disk, None)), ("16 to 18.0".to_owned(), String::new()));
    assert_eq!(retain(&disk, &mut open(&disk), Duration::ZERO), [16]);
}

#[test]
fn a_copied_state_ranks_second_until_it_is_confirmed() {
    let (disk, mut store) = begun();
    let base = add(&mut store, 12, State::default(), Standing::Awaits(5));
    assert_eq!(
        (restore(&disk, ""), open(&disk).held()[1].standing),
        ("10 to 13.0".to_owned(), Standing::Awaits(5))
    );
    assert_has(&warnings(&disk, Some(12)), "no digest is known to have confirmed it");
    assert_eq!(retain(&disk, &mut store, Duration::ZERO), [10, 12]);

    store.set_standing(base, Standing::Confirmed).and_then(|()| store.commit()).unwrap();
    assert_eq!(restore(&disk, ""), "12 to 13.0");
    disk.remove(&path(INDEX)).unwrap();
    assert_eq!(restore(&disk, "13"), "10 to 13.0");
}

#[test]
fn only_its_decree_takes_a_withdrawn_base() {
    let disk = MemDisk::with_directory(Path::new(DIR));
    let mut store = open(&disk);
    store.continue_after(Decree(10));
    let base = add(&mut store, 10, State::default(), Standing::Awaits(5));
    append_through(&mut store, 12).unwrap();
    store.set_standing(base, Standing::Withdrawn).unwrap();
    assert_eq!(store.needed_base(), Some(Decree(10)));
    assert_has(&restore(&disk, ""), "only --base 10 --until 13.0 takes it");
    assert_has(&warnings(&disk, Some(10)), "the base is withdrawn");
}

#[test]
fn an_older_base_serves_although_only_the_newest_has_the_last_empty_vote() {
    let (disk, mut store) = begun();
    append_through(&mut store, 12).unwrap();
    copy_base(&mut store, 13, arrival(13), &NEW_BUILD.bytes(), Standing::Confirmed).unwrap();
    store.commit().unwrap();
    assert_eq!(restore(&disk, ""), "13 to 14.0");
    let refusal = plan(&shared(&disk), Path::new(DIR), None, Some(Decree(10))).err().unwrap();
    assert_has(&refusal.text, "from the base of decree 10 is --until 13.0");
    assert_eq!((refusal.base, refusal.cuts), (Some(Decree(10)), vec!["13.0".parse().unwrap()]));

    store.note_caught_up(arrival(13), Decree(13));
    store.commit().unwrap();
    assert_eq!([restore(&disk, ""), restore(&disk, "14")], ["10 to 13.0", "13 to 14.0"]);
}

fn day(number: u32) -> SystemTime {
    UNIX_EPOCH + DAY * number
}

/// An archive whose bases have the decrees from 2 on and these dates. Its archiver last ran on day `today`.
fn dated(days: &[u32], today: u32) -> MemDisk {
    let disk = MemDisk::with_directory(Path::new(DIR));
    let mut store = open_at(&disk, day(today));
    store.continue_after(Decree(2));
    for (decree, number) in (2..).zip(days) {
        append_through(&mut store, decree).unwrap();
        copy_base(&mut store, decree, day(*number) - DAY / 2, b"state", Standing::Confirmed).unwrap();
    }
    store.commit().unwrap();
    disk
}

#[test]
fn one_wrong_date_neither_stops_retention_nor_hastens_it() {
    for (days, left) in [
        ([80, 85, 90, 95, 100], vec![4, 5, 6]),
        ([999, 85, 90, 95, 100], vec![4, 5, 6]),
        ([80, 999, 90, 95, 100], vec![4, 5, 6]),
        ([1, 85, 90, 95, 100], vec![4, 5, 6]),
        ([80, 85, 90, 95, 1], vec![4, 5, 6]),
        ([80, 85, 90, 1, 100], vec![4, 5, 6]),
        ([80, 85, 999, 95, 100], vec![3, 4, 5, 6]),
    ] {
        let disk = dated(&days, 100);
        assert_eq!(retain(&disk, &mut open_at(&disk, day(100)), 7 * DAY), left, "{days:?}");
    }
}

#[test]
fn a_clock_that_leaps_ahead_deletes_nothing_until_it_is_borne_out() {
    let disk = dated(&[95, 97, 99], 100);
    for (today, left) in [(101, 3), (500, 3), (500, 3), (102, 3), (500, 3), (501, 1)] {
        let mut store = open_at(&disk, day(today));
        assert_eq!(retain(&disk, &mut store, 7 * DAY).len(), left, "day {today}");
        store.commit().unwrap();
    }

    let at = |number| Now { wall: day(number), steady: Instant::now() };
    let mut calendar = Calendar::new(None, at(100));
    for (other, is_believed) in [(100, false), (500, true)] {
        calendar.compare(at(500), day(other));
        assert_eq!(calendar.advance(at(500), 7 * DAY) == day(500), is_believed);
    }
}

#[test]
fn a_run_without_keep_deletes_nothing_that_the_previous_one_has_kept() {
    for (previous, left) in [(90, vec![3, 4, 5, 6]), (1, vec![4, 5, 6])] {
        let disk = dated(&[5, 8, 50, 96, 99], 100);
        let mut store = open_at(&disk, day(100));
        store.keep = Some(previous * DAY);
        store.commit().unwrap();
        let mut store = open_at(&disk, day(100));
        let keep = store.default_keep();
        assert_eq!(retain(&disk, &mut store, keep), left);
        assert_eq!(restore(&disk, &(left[0] + 1).to_string()), format!("{} to {}.0", left[0], left[0] + 1));
    }
}

#[test]
fn retention_runs_although_the_newest_segment_cannot_be_written_again() {
    let disk = dated(&[80, 85, 100], 100);
    let mut store = open_at(&disk, day(100));
    [b"first", b"later"].into_iter().try_for_each(|request| append(&mut store, request)).unwrap();
    store.flush().unwrap();
    disk.set_broken(true);
    let mut store = open_at(&disk, day(100));
    disk.set_broken(false);
    assert_eq!(retain(&disk, &mut store, 7 * DAY), [3, 4]);
    assert!(store.commit().is_err() && append(&mut store, b"refused").is_err());

    open_at(&disk, day(100)).commit().unwrap();
    let disk = disk.after_power_failure(|_, _| 0);
    assert_eq!((restore(&disk, ""), outline(&disk).unwrap().problems), ("4 to 7.0".to_owned(), vec![]));
}
