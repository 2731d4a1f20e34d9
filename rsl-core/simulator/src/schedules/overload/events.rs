//! An overloaded set goes through the events of an ordinary day [V7-68].

use std::time::Duration;

use super::callers::{Callers, NO_TIMEOUT, Tally, more_plans, plans};
use super::{APPLY_TAKES, CAPACITY, MILLISECOND, TIMEOUT, assert_answers, offers};
use crate::plan::{Plan, member};
use crate::schedules::SECOND;
use crate::world::World;
use crate::world::disk::Crash;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

fn is_ready(world: &World<'_>, node: usize) -> bool {
    world.process_at(node).is_some_and(|process| process.is_ready(world.now))
}

/// The share of the capacity that was answered in this time, in percent.
fn percent((took, tally): (Duration, Tally)) -> u128 {
    u128::from(tally.answered) * 100_000 / (u128::from(CAPACITY) * took.as_millis())
}

/// Sets of a `Replicated`, and of a ported service that has turned `watch_execution` on.
fn plans_of_both_interfaces() -> impl Iterator<Item = Plan> {
    plans().flat_map(|plan| {
        let mut ported = plan.clone();
        (ported.service.is_replicated, ported.service.stores_state) = (false, false);
        ported.service.has_digest = false;
        (ported.service.watches_execution, ported.service.fast_failover) = (1000, 1000);
        [plan, ported]
    })
}

#[test]
fn the_onset_of_an_overload_leaves_all_members_ready() {
    for (plan, times) in more_plans(3).zip([2, 10, 30]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let tally = assert_answers(
            &mut callers,
            &offers(&[0, 1, 2], CAPACITY * times, DEFAULT_TIMEOUT),
            CAPACITY,
            85,
        );
        assert!(!tally.was_unready, "{times} times");
    }
}

#[test]
fn writes_without_a_timeout_wait_outside_the_log() {
    for plan in plans_of_both_interfaces() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let flood = offers(&[0], CAPACITY * 3, NO_TIMEOUT);
        for _ in 0..3 {
            let tally = assert_answers(&mut callers, &flood, CAPACITY, 85);
            assert!(tally.failed == 0 && !tally.was_unready, "{tally:?}");
        }

        // No backlog in the log delays the next leader.
        let [primary, ..] = callers.members();
        callers.world.keep_down(primary, Crash::Kill, SECOND * 100);
        let has_leader =
            |world: &World<'_>| world.serving_primaries().iter().any(|pid| is_ready(world, pid.node));
        let (took, _) = callers.run_until(&[], has_leader);
        assert!(took <= SECOND * 3, "{took:?}");
        assert_answers(&mut callers, &flood, CAPACITY, 85);
    }
}

#[test]
fn long_timeouts_carry_no_late_writes_into_the_log() {
    for (plan, patient) in more_plans(3).zip([15, 60, 150]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let load = [offers(&[0, 1, 2], 450, TIMEOUT), offers(&[0, 1, 2], patient, DEFAULT_TIMEOUT)].concat();
        callers.run(SECOND * 10, &load);
        let tally = assert_answers(&mut callers, &load, CAPACITY, 80);
        assert_eq!(tally.longest_failed, TIMEOUT, "{tally:?}");
    }
}

#[test]
fn a_leader_that_is_slower_than_its_followers_finishes_its_import() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [primary, follower, _] = callers.members();
        callers.world.nodes[primary].costs.slowness = 2;
        for _ in 0..CAPACITY * 10 {
            callers.write(offers(&[primary], 1, NO_TIMEOUT)[0]);
        }
        let tally = callers.run(SECOND * 10, &offers(&[follower], 5, DEFAULT_TIMEOUT));
        super::assert_none_fails(callers, tally);
    }
}

#[test]
fn a_member_that_is_behind_catches_up_under_overload() {
    for plan in more_plans(4) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let members = callers.members();
        let overload = offers(&members[..2], CAPACITY * 3, DEFAULT_TIMEOUT);
        callers.run(SECOND * 5, &overload);
        callers.world.hold_state_lock(members[2], SECOND * 10);
        callers.run(SECOND * 10, &overload);
        assert!(!is_ready(&callers.world, members[2]));
        let caught_up = callers.run_until(&overload, |world| is_ready(world, members[2]));
        assert!(percent(caught_up) >= 70 && caught_up.1.none_ready == 0, "{caught_up:?}");
        callers.run(SECOND * 15, &overload);
        assert!(!assert_answers(&mut callers, &overload, CAPACITY, 90).was_unready);
    }
}

#[test]
fn a_minority_that_cannot_keep_up_does_not_set_the_pace() {
    for (plan, is_frozen) in plans().zip([false, true]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let members = callers.members();
        if is_frozen {
            callers.world.freeze(members[2], SECOND * 100);
        } else {
            callers.world.nodes[members[2]].costs.slowness = 3;
        }
        let overload = offers(&members[..2], CAPACITY * 3, DEFAULT_TIMEOUT);
        for _ in 0..3 {
            assert_answers(&mut callers, &overload, CAPACITY, 90);
        }
    }
}

#[test]
fn a_handover_first_proposes_the_held_writes() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [primary, successor, _] = callers.members();
        let first = callers.run(SECOND * 2, &offers(&[primary], CAPACITY * 3, NO_TIMEOUT));
        callers.world.hand_over(callers.world.pid_of(primary).unwrap(), member(successor));
        let rest = callers.run(SECOND * 10, &[]);
        assert_eq!(callers.members()[0], successor);
        assert!(first.failed + rest.failed == 0 && rest.answered > CAPACITY * 3, "{rest:?}");
    }
}

#[test]
fn a_handover_gives_up_the_writes_that_ten_seconds_do_not_cover() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [primary, successor, _] = callers.members();
        callers.run(SECOND * 5, &offers(&[primary], CAPACITY * 10, NO_TIMEOUT));
        callers.world.hand_over(callers.world.pid_of(primary).unwrap(), member(successor));
        let tally = callers.run(SECOND * 12 + MILLISECOND * 500, &[]);
        assert_eq!(callers.members()[0], successor);
        assert!(tally.answered > CAPACITY * 9 && tally.failed > CAPACITY * 30, "{tally:?}");
        assert_eq!(callers.world.checker.finish(), Ok(()));
    }
}
