//! Damage, gaps, power failures and retention, as a restore sees them.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rsl_core::types::CommandPosition;
use rsl_core_node::replicated::{Clients, Kind, Rules, Time};
use rsl_core_storage::tools::ChosenVotes as _;

use super::super::clock::{Calendar, Now};
use super::super::names::{INDEX, segment_name};
use super::super::outline::{Depth, Outline};
use super::super::plan::plan;
use super::super::resume::lock;
use super::super::show::Purpose;
use super::super::standing::Standing;
use super::super::store::Store;
use super::history::copy_base;
use super::*;

pub(super) fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

pub(super) fn outline(disk: &MemDisk) -> Option<Outline> {
    Outline::read(&shared(disk), Path::new(DIR), Depth::Everything).unwrap()
}

pub(super) fn open(disk: &MemDisk) -> Store {
    open_at(disk, arrival(20))
}

/// The clock of the archiver stands still.
pub(super) fn open_at(disk: &MemDisk, wall: SystemTime) -> Store {
    drop(lock(disk, Path::new(DIR)).unwrap());
    let now = Now { wall, steady: Instant::now() };
    Store::open(&shared(disk), Path::new(DIR), SET, outline(disk).as_ref(), Arc::new(move || now)).unwrap()
}

/// In these tests, everything of decree N arrives N minutes after 1970.
pub(super) fn arrival(decree: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(60 * decree)
}

fn add_base(store: &mut Store, decree: u64, state: &[u8]) {
    if store.position() < Some(Decree(decree)) {
        store.continue_after(Decree(decree));
    }
    copy_base(store, decree, arrival(decree), state, Standing::Confirmed).unwrap();
}

pub(super) fn append(store: &mut Store, request: &[u8]) -> std::io::Result<()> {
    let decree = store.position().unwrap().0 + 1;
    let vote = Vote::new(header(decree, 1), &content(request)).unwrap();
    store.append(vote, Time::reaching(arrival(decree)))
}

pub(super) fn append_through(store: &mut Store, last: u64) -> std::io::Result<()> {
    while store.position() < Some(Decree(last)) {
        append(store, b"request")?;
    }
    store.commit()
}

/// A base of decree 10, and the segments 11 to 13, 14 to 16 and 17 to 19.
fn three_segments() -> MemDisk {
    let disk = MemDisk::with_directory(Path::new(DIR));
    add_base(&mut open(&disk), 10, b"state");
    for last in [13, 16, 19] {
        append_through(&mut open(&disk), last).unwrap();
    }
    disk
}

/// The base and the cut of a restore, or its refusal.
pub(super) fn restore(disk: &MemDisk, until: &str) -> String {
    let until = (!until.is_empty()).then(|| until.parse().unwrap());
    match plan(&shared(disk), Path::new(DIR), until, None) {
        Ok(plan) => format!("{} to {}", plan.point.backup_decree(), plan.point.cut()),
        Err(why) => why.text,
    }
}

#[track_caller]
pub(super) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

/// Asserts that the restore names the file, and offers a point that works and is at least `sound`.
#[track_caller]
fn assert_named(disk: &MemDisk, name: &str, sound: u64) {
    assert_has(&outline(disk).unwrap().all_problems(Purpose::Verify).join("\n"), name);
    let refusal = restore(disk, "");
    assert_has(&refusal, name);
    let offer =
        refusal.split_once("The last sound point is --until ").unwrap_or_else(|| panic!("{refusal}")).1;
    assert!(offer.parse::<CommandPosition>().unwrap().decree.0 >= sound, "{refusal}");
    assert_eq!(restore(disk, offer), format!("10 to {offer}"));
}

#[test]
fn every_wrong_byte_every_cut_and_every_missing_segment_is_named() {
    let whole = three_segments();
    assert_eq!(restore(&whole, ""), "10 to 20.0");
    for first in [11, 14, 17] {
        let name = segment_name(Decree(first));
        let bytes = whole.get(&path(&name)).unwrap();
        let entry_len = (bytes.len() - 64) / 3;
        for place in 0..bytes.len() {
            let sound = first + (place.saturating_sub(64) / entry_len) as u64;
            let mut flipped = bytes.clone();
            flipped[place] ^= 0x10;
            for damaged in [&flipped, &bytes[..place]] {
                let disk = whole.fork();
                disk.put(&path(&name), damaged);
                assert_named(&disk, &name, sound);
            }
        }
        let disk = whole.fork();
        disk.remove(&path(&name)).unwrap();
        assert_named(&disk, &name, first);
    }
}

#[test]
fn a_restore_does_without_a_damaged_or_missing_base() {
    let whole = three_segments();
    let mut store = open(&whole);
    add_base(&mut store, 16, b"later state");
    store.commit().unwrap();
    assert_eq!(
        [restore(&whole, ""), restore(&whole, "17"), restore(&whole, "16")],
        ["16 to 20.0", "16 to 17.0", "10 to 16.0"]
    );
    let name = store.bases()[1].name();
    let mut bytes = whole.get(&path(&name)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    for is_missing in [false, true] {
        let disk = whole.fork();
        disk.put(&path(&name), &bytes);
        if is_missing {
            disk.remove(&path(&name)).unwrap();
        }
        let plan = plan(&shared(&disk), Path::new(DIR), None, None).unwrap();
        assert_eq!(plan.point.backup_decree(), Decree(10));
        assert_has(&plan.warnings.concat(), &name);
    }
}

#[test]
fn the_index_is_rebuilt_from_the_files() {
    let disk = three_segments();
    let index = String::from_utf8(disk.get(&path(INDEX)).unwrap()).unwrap();
    disk.put(&path(INDEX), index.replace('\n', "\r\n").as_bytes());
    assert_eq!(outline(&disk).unwrap().problems, [""; 0]);
    disk.put(&path(INDEX), index.replace("19", "18").as_bytes());
    assert_has(&outline(&disk).unwrap().problems[0], "index.json: it is damaged");
    disk.put(&path(INDEX), index.replace("\"format\": 1", "\"format\": 2").as_bytes());
    assert_has(&restore(&disk, ""), "needs a later release");

    disk.remove(&path(INDEX)).unwrap();
    assert_named(&disk, INDEX, 20);
    let found = outline(&disk).unwrap();
    assert_eq!([Purpose::Inspect, Purpose::Verify].map(|purpose| found.all_problems(purpose).len()), [0, 1]);
    open_at(&disk, arrival(19)).commit().unwrap();
    assert_eq!(restore(&disk, ""), "10 to 20.0");
    let rebuilt = String::from_utf8(disk.get(&path(INDEX)).unwrap()).unwrap();
    assert_eq!(rebuilt.split("\"dates").next(), index.split("\"dates").next());
}

#[test]
fn a_gap_is_no_damage_and_no_cut_lies_inside_it() {
    let disk = three_segments();
    let mut store = open(&disk);
    store.continue_after(Decree(30));
    append_through(&mut store, 33).unwrap();
    assert_eq!((store.gaps(), store.needed_base()), (1, Some(Decree(30))));
    assert_has(&restore(&disk, ""), "cannot be restored to its end. The last sound point is --until 20.0");

    add_base(&mut store, 31, b"later state");
    assert_eq!((store.gaps(), store.needed_base(), outline(&disk).unwrap().problems), (1, None, vec![]));
    assert_eq!(
        ["", "20", "32"].map(|until| restore(&disk, until)),
        ["31 to 34.0", "10 to 20.0", "31 to 32.0"]
    );
    for until in ["20.1", "21", "31", "1970-01-01T00:25Z"] {
        assert_has(
            &restore(&disk, until),
            "inside a gap. The nearest cuts that work are --until 20.0 and --until 32.0",
        );
    }
    let times = ["1970-01-01T00:15Z", "1970-01-01T00:32:30Z", "1970-01-01T00:40Z"];
    assert_has(
        &restore(&disk, times[2]),
        "after the end of the archive. The last sound point is --until 34.0",
    );
    store.note_caught_up(arrival(40), Decree(33));
    store.commit().unwrap();
    assert_has(&restore(&disk, times[0]), "lies between --until 15.0 and --until 34.0");
    assert_has(&restore(&disk, times[1]), "lies between --until 33.0 and --until 34.0");
    assert_eq!(restore(&disk, times[2]), "31 to 34.0");
}

#[test]
fn a_base_with_the_unproved_last_vote_leaves_no_gap() {
    for (decree, gaps) in [(20, 0), (21, 1)] {
        let disk = three_segments();
        add_base(&mut open(&disk), decree, b"later state");
        assert_eq!(outline(&disk).unwrap().gaps().len(), gaps);
    }
}

#[test]
fn a_time_that_may_mean_days_or_months_is_refused() {
    use super::super::{every, keep};
    for text in ["30", "1.5", "1M", "6m", "1y 6m"] {
        assert!(keep(text).is_err(), "{text}");
    }
    assert!(every("1").is_err() && every("1M").is_err());
    let seconds = ["0", "90min", "30 Days", "1month"].map(|text| keep(text).unwrap().as_secs());
    assert_eq!(seconds, [0, 5400, 30 * 86_400, 2_630_016]);
    assert_eq!(every("30m"), Ok(Duration::from_secs(1800)));
}

/// Whichever write is the last, the archive keeps what was committed, and an archiver continues it.
#[test]
fn a_power_failure_or_a_full_disk_harms_nothing() {
    for changes in 0.. {
        let mut has_failed = false;
        for (is_full, kept_share) in [(true, 3), (false, 0), (false, 1), (false, 2), (false, 3)] {
            let disk = three_segments();
            disk.settle();
            let mut store = open(&disk);
            if is_full {
                disk.fail_after(Some(changes))
            } else {
                disk.arm(changes)
            }
            let committed =
                [22, 25].into_iter().take_while(|last| append_through(&mut store, *last).is_ok()).last();
            has_failed |= committed != Some(25);

            let disk = disk.after_power_failure(|_, unsynced| unsynced * kept_share / 3);
            disk.fail_after(None);
            let found = outline(&disk).unwrap();
            assert!(
                found.problems.is_empty() && found.end.0 >= committed.unwrap_or(19),
                "{changes}: {:?}",
                found.problems
            );
            assert_eq!(restore(&disk, ""), format!("10 to {}.0", found.end.next()));
            append_through(&mut open(&disk), 30).unwrap();
            assert_eq!(
                (restore(&disk, ""), outline(&disk).unwrap().problems),
                ("10 to 31.0".to_owned(), vec![])
            );
        }
        if !has_failed {
            assert!(changes > 10);
            break;
        }
    }
}

#[test]
fn an_archiver_fetches_again_what_its_newest_segment_has_lost() {
    let name = segment_name(Decree(17));
    for (kept, position) in [(10, 16), (350, 17)] {
        let disk = three_segments();
        disk.put(&path(&name), &disk.get(&path(&name)).unwrap()[..kept]);
        // An archiver that finds no member must not make the archive look complete.
        open(&disk).commit().unwrap();
        assert_has(&restore(&disk, ""), &format!("The last sound point is --until {}.0", position + 1));
        let mut store = open(&disk);
        assert_eq!(store.position(), Some(Decree(position)));
        append_through(&mut store, 21).unwrap();
        assert_eq!((restore(&disk, ""), outline(&disk).unwrap().problems), ("10 to 22.0".to_owned(), vec![]));
    }
}

#[test]
fn a_deleted_or_cut_segment_shows_within_a_minute() {
    let name = segment_name(Decree(14));
    for is_cut in [false, true] {
        let disk = three_segments();
        let mut store = open(&disk);
        store.note_caught_up(arrival(19), Decree(19));
        store.tick().unwrap();
        assert_eq!(store.durably_caught_up(), Some(arrival(19)));
        if is_cut {
            disk.put(&path(&name), &disk.get(&path(&name)).unwrap()[..200]);
        } else {
            disk.remove(&path(&name)).unwrap();
        }
        let now = (store.clock)();
        store.clock = Arc::new(move || Now { steady: now.steady + Duration::from_secs(60), ..now });
        assert_has(&store.tick().unwrap_err().to_string(), &name);
        assert_eq!((store.durably_caught_up(), open(&disk).needed_base()), (None, Some(Decree(16))));
    }
}

#[test]
fn retention_keeps_the_newest_old_base_unless_it_is_damaged() {
    let disk = three_segments();
    let mut store = open(&disk);
    [15, 18].into_iter().for_each(|decree| add_base(&mut store, decree, b"later state"));
    store.calendar = Calendar::new(None, (store.clock)());
    let mut expired = |minutes: u64| store.expired(Duration::from_secs(60 * minutes));
    assert_eq!(
        [11, 6, 4, 1].map(|minutes| expired(minutes).map(|expiry| expiry.kept.decree.0)),
        [None, None, Some(15), Some(18)]
    );
    let expiry = expired(4).unwrap();
    let kept = expiry.kept;

    let damaged = disk.fork();
    let mut bytes = damaged.get(&path(&kept.name())).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    damaged.put(&path(&kept.name()), &bytes);
    assert!(expiry.delete(&damaged, Path::new(DIR)).is_err());
    assert_eq!(damaged.paths(), disk.paths());

    store.begin_deleting(&expiry);
    expiry.delete(&disk, Path::new(DIR)).unwrap();
    let left = outline(&disk).unwrap();
    assert_eq!((left.bases[0], left.segments[0].first, left.problems), (kept, Decree(14), vec![]));
    assert_eq!(restore(&disk, "16"), "15 to 16.0");
}

/// [V7-52]
#[test]
fn skips_come_from_beyond_the_cut_and_beyond_a_gap() {
    let at = |decree| CommandPosition { decree: Decree(decree), index: 0 };
    let state = |skipped| {
        let mut state = Vec::new();
        Rules { skipped, ..Rules::default() }.save(&mut state).unwrap();
        Clients::default().save(Time::default(), &mut state).unwrap();
        state
    };
    let disk = MemDisk::with_directory(Path::new(DIR));
    let mut store = open(&disk);
    add_base(&mut store, 10, &state(vec![at(3)]));
    append_through(&mut store, 16).unwrap();
    append(&mut store, &Kind::Skip(at(11)).bare(None)).unwrap();
    // The request that skips decree 12 is in the gap.
    add_base(&mut store, 30, &state(vec![at(3), at(11), at(12)]));
    for decree in [13, 15] {
        append(&mut store, &Kind::Skip(at(decree)).bare(None)).unwrap();
    }
    store.commit().unwrap();
    assert_eq!(outline(&disk).unwrap().skips(Decree(10), at(15)), Ok(vec![at(11), at(12), at(13)]));

    let point = plan(&shared(&disk), Path::new(DIR), Some("15".parse().unwrap()), None).unwrap().point;
    let members = members();
    let directory = rsl_core::types::DirectoryId::from_bytes([1; 16]).unwrap();
    let member = rsl_core_storage::tools::NewMember {
        id: members.nodes[0].id,
        members: &members,
        token: "",
        directory,
        now: 0,
    };
    point.make(&path("new"), member).unwrap();
    assert_eq!(rsl_core_storage::read_repairs(&disk, &path("new")).unwrap().skips, [at(11), at(12), at(13)]);
}

#[test]
fn the_entries_of_a_segment_share_few_buffers() {
    let disk = MemDisk::with_directory(Path::new(DIR));
    add_base(&mut open(&disk), 10, b"state");
    append_through(&mut open(&disk), 3010).unwrap();
    let mut votes = Vec::new();
    outline(&disk).unwrap().read(Decree(10), Decree(3010), &mut |vote| votes.push(vote.clone())).unwrap();
    // The head of an entry has 28 bytes.
    let is_apart = |pair: &&[Vote]| {
        pair[0].encoded().as_ptr_range().end.addr() + 28 != pair[1].encoded().as_ptr().addr()
    };
    assert_eq!(votes.len(), 3000);
    assert!(votes.windows(2).filter(is_apart).count() <= 3);
}
