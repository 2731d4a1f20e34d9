//! Old files go when the disk is nearly full.

use super::*;

/// Three checkpoints and the logs since decree 1, on a disk with `free` bytes left.
fn nearly_full(free: u64) -> MemDisk {
    let disk = disk();
    for first in [1, 11, 21, 31] {
        put_log(&disk, first, &votes(first..=first + 9));
    }
    [10, 20, 30].into_iter().for_each(|decree| put_checkpoint(&disk, decree));
    disk.leave_free(free);
    disk
}

#[test]
fn the_oldest_files_go_first_and_no_more_than_needed() {
    let left = |wanted: u64, current: u64, needed: u64| {
        let disk = nearly_full(100);
        let has_room = open(&disk).make_room(wanted, Some(Decree(current)), Decree(needed));
        (has_room, names(&disk).join(" "))
    };
    assert_eq!(left(100, 30, 31), (true, "1.log 10.codex 11.log 20.codex 21.log 30.codex 31.log".to_owned()));
    assert_eq!(left(101, 30, 31), (true, "10.codex 11.log 20.codex 21.log 30.codex 31.log".to_owned()));
    assert_eq!(left(u64::MAX, 30, 31), (false, "30.codex 31.log".to_owned()));
    // The replica has started from an older checkpoint, or still reads older logs.
    assert_eq!(left(u64::MAX, 20, 21), (false, "20.codex 21.log 30.codex 31.log".to_owned()));
    assert_eq!(left(u64::MAX, 30, 11), (false, "11.log 21.log 30.codex 31.log".to_owned()));
}

#[test]
fn before_a_start_two_intact_checkpoints_stay() {
    let left = |wanted: u64, damaged: &[&str]| {
        let disk = nearly_full(0);
        damaged.iter().for_each(|name| disk.put(&path(name), b"damaged"));
        disk.leave_free(0);
        Directory::make_room_to_start(&(Arc::new(disk.clone()) as _), &root(), wanted);
        let names = names(&disk).join(" ");
        disk.leave_free(1 << 20);
        assert_eq!(start(&disk).0.unwrap().recovered.accepted.decree(), Decree(40));
        names
    };
    assert_eq!(left(1, &[]), "10.codex 11.log 20.codex 21.log 30.codex 31.log");
    assert_eq!(left(u64::MAX, &[]), "20.codex 21.log 30.codex 31.log");
    assert_eq!(left(u64::MAX, &["30.codex"]), "10.codex 11.log 20.codex 21.log 30.codex 31.log");
    assert_eq!(left(u64::MAX, &["10.codex", "30.codex"]), "1.log 11.log 20.codex 21.log 30.codex 31.log");
}

/// [V7-63]
#[test]
fn before_a_start_the_checkpoint_of_an_earlier_build_stays() {
    let disk = nearly_full(1 << 20);
    let state = [&SAVED_BY[..], &2_u32.to_le_bytes()[..]].concat();
    for decree in [33, 36] {
        checkpoint(&disk, decree, vote_of(ProtocolVersion::V4, decree + 1, 1), ballot(1), &state);
    }
    disk.leave_free(0);
    Directory::make_room_to_start(&(Arc::new(disk.clone()) as _), &root(), u64::MAX);
    assert_eq!(names(&disk).join(" "), "20.codex 21.log 30.codex 31.log 33.codex 36.codex");
}
