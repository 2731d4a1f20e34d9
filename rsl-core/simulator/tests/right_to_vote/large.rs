//! The checks with wider bounds, which take too long for every run.

use crate::check::{Check, NOTHING_LOST, Start, Weakness};
use crate::state::{Budget, Event, Flight, Set};
use crate::{
    ANSWERED, FORGOTTEN_PROMISE, FOUNDING, KNOWN, NEXT_DECREE_CHOSEN, NONE, PROMISED_AND_WIPED, SERVED,
    SERVED_OR_ANSWERED, old_directory,
};

const ANYONE: Set = Set::of(&[0, 1, 2]);

#[test]
#[ignore = "long: cargo xtask nightly"]
fn served_among_five() {
    Check { members: 5, ..SERVED }.holds();
    let budget = Budget { elections: 1, wipes: 2, ..NONE };
    Check {
        members: 5,
        budget,
        last_decree: 3,
        losers: Set::of(&[2, 3]),
        reaches: &[Event::Served],
        ..SERVED
    }
    .holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn served_with_two_elections() {
    Check { budget: Budget { elections: 2, wipes: 1, ..NONE }, candidates: ANYONE, ..SERVED }.holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn served_with_several_votes_in_flight() {
    Check { flight: Flight::Several, ..SERVED }.holds();
    Check { flight: Flight::Several, ..FORGOTTEN_PROMISE }.holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn one_wipe_does_not_need_the_second_decree() {
    FORGOTTEN_PROMISE.holds();
    FORGOTTEN_PROMISE.with(Weakness::ServedByNextDecree).holds();
    Check { members: 5, last_decree: 3, ..SERVED }.with(Weakness::ServedByNextDecree).holds();
}

/// The two rules differ only here.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn a_forgotten_promise_and_a_second_wipe() {
    let check = Check {
        prepared: &[PROMISED_AND_WIPED, NEXT_DECREE_CHOSEN],
        ways: SERVED_OR_ANSWERED,
        budget: Budget { wipes: 1, ..NONE },
        last_decree: 3,
        losers: Set::of(&[2]),
        reaches: &[Event::Served, Event::Answered],
        ..FORGOTTEN_PROMISE
    };
    check.holds();
    check.with(Weakness::ServedByNextDecree).breaks(NOTHING_LOST);
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn served_or_answered_after_two_wipes() {
    Check {
        ways: SERVED_OR_ANSWERED,
        budget: Budget { elections: 1, wipes: 2, ..NONE },
        last_decree: 3,
        losers: Set::of(&[0, 2]),
        reaches: &[Event::Served, Event::Answered],
        ..SERVED
    }
    .holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn known() {
    let check = Check { budget: Budget { elections: 2, ..KNOWN.budget }, ..KNOWN };
    check.holds();
    Check { flight: Flight::Several, ..check }.holds();
    Check { members: 4, ..KNOWN }.holds();
    Check { members: 5, ..KNOWN }.holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn answered() {
    Check { members: 4, ..ANSWERED }.holds();
    Check { members: 5, ..ANSWERED }.holds();
    Check { budget: Budget { elections: 2, wipes: 1, ..NONE }, candidates: Set::of(&[1, 2]), ..ANSWERED }
        .holds();
    Check {
        members: 5,
        budget: Budget { wipes: 2, ..NONE },
        candidates: Set::of(&[]),
        losers: Set::of(&[0, 2]),
        ..ANSWERED
    }
    .holds();
}

/// A founder that has started an election may be wiped, and may then use its ballot again.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn founding_by_all() {
    let check =
        Check { budget: Budget { elections: 2, wipes: 1, ..NONE }, candidates: Set::of(&[1, 2]), ..FOUNDING };
    check.holds();
    Check { members: 4, start: Start::Founded, ..check }.holds();
}

#[test]
#[ignore = "long: cargo xtask nightly"]
fn old_directories() {
    let budget = Budget { elections: 1, unmounts: 1, ..NONE };
    Check { budget, candidates: ANYONE, ..old_directory(3) }.holds();
    Check { ways: SERVED_OR_ANSWERED, budget, last_decree: 4, candidates: Set::of(&[1]), ..old_directory(3) }
        .holds();
    for members in [4, 5] {
        Check { budget, candidates: Set::of(&[1]), ..old_directory(members) }.holds();
    }
    Check {
        old_directories: Some(1),
        budget,
        candidates: Set::of(&[1]),
        reaches: &[Event::OldDirectoryVotes],
        ..old_directory(4)
    }
    .holds();
}

/// Five members survive two wipes, but an old directory and the wipe of a member that remembers only with the
/// guards.
#[test]
#[ignore = "long: cargo xtask nightly"]
fn an_old_directory_and_a_wipe_among_five() {
    let budget = Budget { wipes: 1, unmounts: 1, ..NONE };
    let check = Check { budget, losers: Set::of(&[0, 2]), ..old_directory(5) };
    check.breaks(NOTHING_LOST);
    Check { guards_generations: true, ..check }.holds();
}
