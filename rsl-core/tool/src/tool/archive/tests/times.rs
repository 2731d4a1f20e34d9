//! Which cut a time means, and when it is refused. Each archive has a base of decree 10 from second 601.

use std::time::{Duration, UNIX_EPOCH};

use rsl_core_node::replicated::{Kind, Time};

use super::super::plan::plan;
use super::super::store::Store;
use super::bases::begun;
use super::files::{assert_has, open_at};
use super::history::KEYED;
use super::*;
use crate::common::text_input::Moment;

fn second(number: u64) -> Time {
    Time::reaching(UNIX_EPOCH + Duration::from_secs(number))
}

fn plain() -> Bytes {
    Kind::Command.bare(None)
}

fn stamped(at: u64) -> Bytes {
    Kind::Command.bare(Some(second(at)))
}

fn keyed(at: u64) -> Bytes {
    KEYED.bare(Some(second(at)))
}

/// The cut of a restore to the second `until`, or its refusal. `batches` has the requests from decree 11 on,
/// each with the second of its receipt.
fn cut(batches: &[(&[Bytes], u64)], until: u64) -> String {
    let (disk, mut store) = begun();
    for (requests, received) in batches {
        receive(&mut store, requests, *received);
    }
    store.commit().unwrap();
    cut_of(&disk, until)
}

fn receive(store: &mut Store, requests: &[Bytes], at: u64) {
    let content = VoteContent { requests: requests.to_vec(), ..VoteContent::default() };
    let vote = Vote::new(header(store.position().unwrap().0 + 1, 1), &content).unwrap();
    store.append(vote, second(at)).unwrap();
}

fn catch_up(store: &mut Store, at: u64) {
    store.note_caught_up(second(at).system(), store.position().unwrap());
}

fn cut_of(disk: &MemDisk, until: u64) -> String {
    match plan(&shared(disk), Path::new(DIR), Some(Moment::Time(second(until))), None) {
        Ok(plan) if plan.warnings.is_empty() => plan.point.cut().to_string(),
        Ok(plan) => panic!("{:?}", plan.warnings),
        Err(refusal) => refusal.text,
    }
}

#[test]
fn timestamps_choose_the_cut_however_late_the_archiver_was() {
    let check = Kind::Check { is_demanded: false }.bare(None);
    assert_eq!(cut(&[(&[stamped(700)], 900), (&[check], 900), (&[stamped(800)], 900)], 750), "13.0");
    assert_has(&cut(&[(&[stamped(700)], 900)], 750), "after the end of the archive");
}

/// The cut for the second 750, if the archiver gets decree 12 with `requests` after it has been caught up.
fn cut_after_catching_up(caught_up: u64, requests: &[Bytes], received: u64) -> String {
    let (disk, mut store) = begun();
    receive(&mut store, &[stamped(700)], 700);
    catch_up(&mut store, caught_up);
    receive(&mut store, requests, received);
    receive(&mut store, &[stamped(900)], 900);
    store.commit().unwrap();
    cut_of(&disk, 750)
}

#[test]
fn a_command_from_a_slow_clock_is_kept_only_if_it_was_received_before_the_time() {
    let refusal = cut_after_catching_up(753, &[stamped(734)], 754);
    assert_has(&refusal, "long after their timestamps");
    assert_has(&refusal, "lies between --until 12.0 and --until 13.0");
    assert_has(&cut_after_catching_up(748, &[stamped(749), keyed(729)], 750), "long after their timestamps");
    assert_eq!(cut_after_catching_up(748, &[stamped(729)], 749), "13.0");
}

#[test]
fn only_a_command_that_is_stamped_over_two_seconds_before_the_archiver_lacked_it_is_doubted() {
    assert_has(&cut_after_catching_up(743, &[stamped(740)], 890), "long after their timestamps");
    assert_eq!(cut_after_catching_up(742, &[stamped(740)], 890), "13.0");
    // The archiver has paused.
    assert_eq!(cut_after_catching_up(701, &[stamped(740)], 890), "13.0");
    // Its clock was ahead.
    assert_eq!(cut_after_catching_up(9000, &[stamped(740)], 890), "13.0");
    let check = Kind::Check { is_demanded: false }.bare(Some(second(734)));
    assert_eq!(cut_after_catching_up(753, &[check], 754), "13.0");
}

#[test]
fn the_next_run_knows_when_the_archiver_was_caught_up() {
    let (disk, mut store) = begun();
    catch_up(&mut store, 753);
    store.commit().unwrap();

    let mut store = open_at(&disk, second(900).system());
    receive(&mut store, &[stamped(734)], 900);
    receive(&mut store, &[stamped(800)], 900);
    // The archiver is killed before it writes an index.
    store.flush().unwrap();
    assert_has(&cut_of(&disk, 750), "lies between --until 11.0 and --until 12.0");
}

#[test]
fn a_command_without_a_timestamp_is_kept_only_if_it_was_received_before_the_time() {
    let received_at =
        |at| cut(&[(&[plain()], 700), (&[plain()], at), (&[keyed(800)], 800), (&[plain()], 810)], 750);
    assert_eq!(received_at(749), "13.0");
    let refusal = received_at(750);
    assert_has(&refusal, "lies between --until 12.0 and --until 13.0");
    assert_has(
        &refusal,
        "12.0 follows a request received at 1970-01-01T00:11:40.000Z, and precedes one received at \
         1970-01-01T00:12:30.000Z",
    );
}

#[test]
fn no_timestamp_dates_another_command() {
    for waited in [keyed(720), stamped(720)] {
        let after = [(&[plain()][..], 800), (std::slice::from_ref(&waited), 800), (&[keyed(800)], 800)];
        assert_has(&cut(&after, 750), "lies between --until 11.0 and --until 13.0");
        let in_its_batch = [(&[waited, plain()][..], 800), (&[keyed(800)], 800)];
        assert_has(&cut(&in_its_batch, 750), "lies between --until 11.0 and --until 12.0");
    }
}

#[test]
fn a_base_from_after_the_time_may_hold_later_commands() {
    let received_at = |at| cut(&[(&[stamped(500)], at), (&[stamped(700)], 700)], 550);
    assert_has(&received_at(700), "If it holds none, the cut for that time is --until 12.0");
    // The log is followed while the base is being copied.
    assert_eq!(received_at(500), "12.0");
    assert_has(&cut(&[(&[stamped(700)], 700)], 550), "The earliest cut that works is --until 11.0");
}

#[test]
fn a_cut_drops_no_command_that_is_stamped_over_two_seconds_earlier() {
    let after_a_jump =
        |at| cut(&[(&[stamped(700)], 700), (&[stamped(9000)], 9000), (&[stamped(at)], 9000)], 750);
    assert_eq!(after_a_jump(748), "12.0");
    assert_has(&after_a_jump(747), "lies between --until 12.0 and --until 14.0");
    assert_has(&cut(&[(&[stamped(747), stamped(750)], 750)], 750), "between --until 11.0 and --until 12.0");

    let reset = Kind::ResetTime.bare(Some(second(749)));
    assert_has(&cut(&[(&[stamped(9000)], 9000), (&[reset], 9000)], 750), "set back across that time");
}

#[test]
fn a_wrong_clock_of_the_archiver_vouches_for_nothing() {
    let fallen = [(&[plain()][..], 700), (&[plain()], 100), (&[keyed(800)], 800)];
    assert_has(
        &cut(&fallen, 750),
        "had fallen at them, so the time lies between --until 12.0 and --until 13.0",
    );
    let mended = [(&[plain()][..], 700), (&[plain()], 100), (&[], 710), (&[keyed(800)], 800)];
    assert_eq!(cut(&mended, 750), "14.0");

    let behind_by_100 = [(&[plain()][..], 640), (&[plain()], 660), (&[keyed(800)], 700)];
    assert_has(&cut(&behind_by_100, 750), "lies between --until 12.0 and --until 13.0");
    let set_is_ahead = [(&[keyed(800)][..], 700), (&[plain()], 710)];
    assert_has(&cut(&set_is_ahead, 750), "lies between --until 11.0 and --until 13.0");
}
