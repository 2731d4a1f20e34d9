//! Which cut a time means, and when it is refused. Each archive has a base of decree 10 from second 601.

use std::time::{Duration, UNIX_EPOCH};

use rsl_core_node::replicated::{Kind, Time};

use super::super::plan::plan;
use super::super::segment::Entry;
use super::bases::begun;
use super::files::assert_has;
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
    for (decree, (requests, received)) in (11..).zip(batches) {
        let content = VoteContent { requests: requests.to_vec(), ..VoteContent::default() };
        let vote = Vote::new(header(decree, 1), &content).unwrap();
        store.append(&Entry { received: second(*received), vote }).unwrap();
    }
    store.commit().unwrap();
    match plan(&shared(&disk), Path::new(DIR), Some(Moment::Time(second(until))), None) {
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
