//! An overloaded set keeps answering, and a set that is only slow refuses nothing [V7-68].

mod callers;
mod events;

use std::time::Duration;

use self::callers::{Callers, Offer, Tally, more_plans, plans};
use super::SECOND;
use crate::plan::{Stop, member};
use crate::world::disk::Crash;

const MILLISECOND: Duration = Duration::from_millis(1);
/// The commands that a member applies in a second, and the time of one.
const CAPACITY: u32 = 200;
const APPLY_TAKES: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Spreads `per_second` writes over `nodes`.
fn offers(nodes: &[usize], per_second: u32, timeout: Duration) -> Vec<Offer> {
    let per_second = per_second / u32::try_from(nodes.len()).unwrap();
    nodes.iter().map(|&node| Offer { node, per_second, timeout, retries: 0 }).collect()
}

/// Runs for 15 s, and requires that `percent` of `capacity` is answered.
#[track_caller]
fn assert_answers(callers: &mut Callers, offers: &[Offer], capacity: u32, percent: u32) -> Tally {
    let tally = callers.run(SECOND * 15, offers);
    let reached = tally.answered * 100 / (capacity * 15);
    assert!(reached >= percent, "seed {}: {reached} % of {offers:?}: {tally:?}", callers.world.plan.seed);
    tally
}

/// Ends the load, and requires that no write has failed.
#[track_caller]
fn assert_none_fails(mut callers: Callers, tally: Tally) {
    let rest = callers.run(SECOND * 20, &[]);
    assert!(tally.answered + rest.answered > 0);
    assert_eq!(tally.failed + rest.failed, 0, "seed {}: {tally:?}", callers.world.plan.seed);
}

/// [V7-68]
#[test]
fn an_overloaded_set_answers_what_it_can_apply() {
    // The load in capacities, and the members that have callers, the primary being 0.
    let cases = [(2, &[0][..]), (2, &[0, 1, 2]), (5, &[1]), (5, &[1, 2]), (10, &[0]), (10, &[0, 1, 2])];
    let plans: Vec<_> = plans().collect();
    for ((times, writers), plan) in cases.into_iter().zip(plans.iter().cycle()) {
        let mut callers = Callers::new(plan, APPLY_TAKES);
        let nodes: Vec<usize> = writers.iter().map(|writer| callers.members()[*writer]).collect();
        let overload = offers(&nodes, times * CAPACITY, TIMEOUT);
        callers.run(SECOND * 25, &overload);
        let tally = assert_answers(&mut callers, &overload, CAPACITY, 85);
        assert!(!tally.was_unready, "{times} times at {writers:?}");

        let light = offers(&nodes, CAPACITY / 2, TIMEOUT);
        callers.run(TIMEOUT * 5, &light);
        let tally = callers.run(SECOND * 2, &light);
        assert!(tally.failed == 0 && tally.slowest_answer < MILLISECOND * 200, "{tally:?}");
        assert_eq!(callers.world.checker.finish(), Ok(()));
    }
}

#[test]
fn a_spike_ends_although_callers_repeat_their_writes() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let with_retries = |per_second| {
            let once = offers(&[0, 1, 2], per_second, TIMEOUT);
            once.into_iter().map(|offer| Offer { retries: 2, ..offer }).collect::<Vec<_>>()
        };
        callers.run(SECOND * 4, &with_retries(CAPACITY * 3));
        callers.run(TIMEOUT * 5, &with_retries(CAPACITY / 2));
        let tally = assert_answers(&mut callers, &with_retries(CAPACITY / 2), CAPACITY / 2, 95);
        assert_eq!(tally.failed, 0);
    }
}

#[test]
fn a_quiet_member_is_not_starved_by_a_flooded_one() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [primary, quiet, _] = callers.members();
        let flood = offers(&[primary], CAPACITY * 5, TIMEOUT);
        callers.run(SECOND * 15, &flood);
        let both = [flood, offers(&[quiet], 40, TIMEOUT)].concat();
        callers.run(SECOND * 5, &both);
        let tally = assert_answers(&mut callers, &both, CAPACITY, 85);
        assert!(tally.answered_at[quiet] > 38 * 15, "{tally:?}");
    }
}

#[test]
fn an_overloaded_set_hands_over_and_fails_over() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let overload = offers(&[0, 1, 2], CAPACITY * 5, TIMEOUT);
        callers.run(SECOND * 15, &overload);
        let [primary, successor, _] = callers.members();
        callers.world.hand_over(callers.world.pid_of(primary).unwrap(), member(successor));
        callers.run(SECOND * 10, &overload);
        assert_eq!(callers.members()[0], successor);
        assert_answers(&mut callers, &overload, CAPACITY, 85);

        callers.world.keep_down(successor, Crash::Kill, SECOND * 100);
        callers.run(SECOND * 5, &overload);
        assert_answers(&mut callers, &overload, CAPACITY, 85);
    }
}

/// A member that stands still once must not take that for its usual speed.
#[test]
fn a_stall_does_not_weaken_the_limit() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 1800);
        callers.run(SECOND, &offers(&[0, 1, 2], 30, SECOND * 10));
        callers.world.plan.durations.steady_sync = None;
        let overload = offers(&[0, 1, 2], CAPACITY * 3, SECOND * 10);
        // The stall makes long steps, beside which the limit begins only when the overload is certain.
        callers.run(SECOND * 35, &overload);
        assert!(!assert_answers(&mut callers, &overload, CAPACITY, 85).was_unready);
    }
}

#[test]
fn frequent_digests_do_not_disturb_the_limit() {
    for mut plan in plans() {
        plan.durations.digest = MILLISECOND * 15;
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let overload = offers(&[0, 1, 2], CAPACITY * 3, TIMEOUT);
        callers.run(SECOND * 15, &overload);
        let digests = callers.world.counts.digests;
        assert_answers(&mut callers, &overload, CAPACITY, 85);
        assert!(callers.world.counts.digests > digests);
    }
}

/// The followers learn of commits late, so the primary may throttle too.
#[test]
fn a_set_with_narrow_links_answers_what_they_carry() {
    for (plan, writers) in more_plans(3).flat_map(|plan| [(plan.clone(), 1), (plan, 3)]) {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        // A request takes about 150 bytes of a vote.
        callers.world.network.byte_takes = SECOND / (CAPACITY * 5 * 150);
        let overload = offers(&callers.members()[..writers], CAPACITY * 15, TIMEOUT);
        callers.run(SECOND * 15, &overload);
        assert_answers(&mut callers, &overload, CAPACITY * 5, 70);
    }
}

#[test]
fn a_stall_does_not_weaken_the_limit_on_narrow_links() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        callers.world.network.byte_takes = SECOND / (CAPACITY * 5 * 150);
        let primary = &callers.members()[..1];
        callers.world.plan.durations.steady_sync = Some(SECOND);
        callers.run(MILLISECOND * 500, &offers(primary, 100, TIMEOUT));
        callers.world.plan.durations.steady_sync = None;
        let overload = offers(primary, CAPACITY * 15, TIMEOUT);
        callers.run(SECOND * 30, &overload);
        assert_answers(&mut callers, &overload, CAPACITY * 5, 70);
    }
}

#[test]
fn a_quick_primary_answers_what_two_slow_followers_apply() {
    for (plan, times) in plans().flat_map(|plan| [(plan.clone(), 2), (plan.clone(), 3), (plan, 10)]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES * 2);
        let [primary, ..] = callers.members();
        callers.world.nodes[primary].costs.slowness = 0;
        let overload = offers(&[primary], CAPACITY / 2 * times, TIMEOUT);
        callers.run(SECOND * 25, &overload);
        assert_answers(&mut callers, &overload, CAPACITY / 2, 70);
    }
}

#[test]
fn a_burst_that_fits_its_timeout_is_answered() {
    for (plan, node) in plans().zip([0, 1]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let trickle = offers(&[callers.members()[node]], 20, SECOND * 20);
        for _ in 0..CAPACITY * 10 {
            callers.write(trickle[0]);
        }
        let tally = callers.run(SECOND * 15, &trickle);
        assert_none_fails(callers, tally);
    }
}

#[test]
fn slow_disks_cost_no_write() {
    for (sync, timeout) in [(MILLISECOND * 500, MILLISECOND * 1700), (MILLISECOND * 1500, SECOND * 10)] {
        for (plan, writers) in plans().zip([1, 3]) {
            let mut callers = Callers::new(&plan, Duration::ZERO);
            let load = offers(&callers.members()[..writers], 900, timeout);
            callers.run(SECOND * 2, &load);
            callers.world.plan.durations.steady_sync = Some(sync);
            let tally = callers.run(SECOND * 20, &load);
            assert_none_fails(callers, tally);
        }
    }
}

/// Sets whose commands are so large that no commit is small.
fn callers_with_large_commands() -> impl Iterator<Item = (Callers, usize)> {
    plans().zip([1, 3]).map(|(plan, writers)| {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        callers.command.len = 40_000;
        (callers, writers)
    })
}

#[test]
fn slow_disks_cost_no_large_write() {
    for (sync, timeout) in [(MILLISECOND * 700, MILLISECOND * 2300), (MILLISECOND * 1500, SECOND * 30)] {
        for (mut callers, writers) in callers_with_large_commands() {
            let load = offers(&callers.members()[..writers], 30, timeout);
            callers.run(SECOND, &load);
            callers.world.plan.durations.steady_sync = Some(sync);
            let tally = callers.run(SECOND * 12, &load);
            assert!(tally.slowest_answer < sync * 4, "{tally:?}");
            assert_none_fails(callers, tally);
        }
    }
}

/// Each vote has several of these writes, also before the disks become slow.
#[test]
fn slow_disks_cost_no_large_write_of_a_busy_set() {
    for (mut callers, writers) in callers_with_large_commands() {
        let load = offers(&callers.members()[..writers], 90, MILLISECOND * 2600);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 60);
        callers.run(SECOND, &load);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 900);
        let tally = callers.run(SECOND * 8, &load);
        assert!(tally.slowest_answer > MILLISECOND * 1700, "{tally:?}");
        assert_eq!(callers.world.checker.busy, 0, "{tally:?}");
    }
}

#[test]
fn one_large_write_does_not_delay_the_limit_on_narrow_links() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        callers.world.network.byte_takes = SECOND / (CAPACITY * 5 * 150);
        let overload = offers(&callers.members()[..1], CAPACITY * 15, TIMEOUT);
        // A member takes its very first commit for the usual one.
        callers.run(SECOND, &offers(&callers.members()[..1], 5, TIMEOUT));
        callers.command.len = 150_000;
        callers.write(Offer { timeout: SECOND * 10, ..overload[0] });
        callers.command.len = 115;
        callers.run(MILLISECOND * 20, &[]);
        callers.run(SECOND * 15, &overload);
        assert_answers(&mut callers, &overload, CAPACITY * 5, 70);
    }
}

/// That looks like slow disks at first.
#[test]
fn a_link_that_narrows_under_large_writes_carries_what_it_can() {
    for (mut callers, writers) in callers_with_large_commands() {
        let load = offers(&callers.members()[..writers], 60, TIMEOUT);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 60);
        callers.run(SECOND, &load);
        callers.world.plan.durations.steady_sync = None;
        callers.world.network.byte_takes = SECOND / (20 * 40_000);
        callers.run(SECOND * 25, &load);
        assert_answers(&mut callers, &load, 20, 70);
    }
}

#[test]
fn narrow_links_answer_the_large_writes_that_they_carry() {
    for (mut callers, writers) in callers_with_large_commands() {
        callers.world.network.byte_takes = SECOND / (20 * 40_000);
        let overload = offers(&callers.members()[..writers], 60, TIMEOUT);
        callers.run(SECOND * 15, &overload);
        assert_answers(&mut callers, &overload, 20, 70);
    }
}

/// Some of these writes time out without any limit too.
#[test]
fn slow_disks_make_no_write_busy_that_barely_fits_its_timeout() {
    for (plan, writers) in plans().zip([1, 3]) {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        let load = offers(&callers.members()[..writers], 300, MILLISECOND * 1200);
        callers.run(SECOND * 2, &load);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 700);
        callers.run(SECOND * 5, &load);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 500);
        assert_answers(&mut callers, &load, 300, 75);
        assert_eq!(callers.world.checker.busy, 0);
    }
}

/// Each burst is late, and the next one follows at once or after a pause.
#[test]
fn repeated_bursts_that_fit_their_timeout_are_answered() {
    for (plan, period) in plans().zip([MILLISECOND * 1620, MILLISECOND * 2200]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let trickle = offers(&callers.members()[..1], 5, TIMEOUT);
        let mut tally = Tally::default();
        for _ in 0..10 {
            for _ in 0..300 {
                callers.write(trickle[0]);
            }
            tally = callers.run(period, &trickle);
            assert_eq!(tally.failed, 0, "{tally:?}");
        }
        assert_none_fails(callers, tally);
    }
}

/// Both followers stand still for so long that the primary throttles its votes.
#[test]
fn a_stall_of_the_followers_costs_no_write() {
    for (plan, stall) in plans().zip([MILLISECOND * 1000, MILLISECOND * 1400]) {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        let [primary, followers @ ..] = callers.members();
        let load = offers(&[primary], 2000, SECOND * 3);
        callers.run(SECOND * 2, &load);
        for follower in followers {
            callers.world.nodes[follower].conditions.hung_execution_until = callers.world.now + stall;
        }
        let tally = callers.run(SECOND * 8, &load);
        assert!(tally.slowest_answer > MILLISECOND * 100, "{tally:?}");
        assert_none_fails(callers, tally);
    }
}

#[test]
fn an_impatient_caller_costs_the_others_no_write() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        callers.world.plan.durations.steady_sync = Some(MILLISECOND * 60);
        let load = [offers(&[0], 20, MILLISECOND * 50), offers(&[0], 150, TIMEOUT)].concat();
        let tally = callers.run(SECOND * 20, &load);
        assert!(tally.answered > 145 * 20 && tally.longest_failed < TIMEOUT, "{tally:?}");
    }
}

#[test]
fn a_long_save_costs_no_write() {
    for mut plan in plans() {
        plan.service.saves_aside = false;
        let mut callers = Callers::new(&plan, APPLY_TAKES / 5);
        let [_, follower, _] = callers.members();
        let load = offers(&[follower], CAPACITY, SECOND * 10);
        callers.run(SECOND * 2, &load);
        callers.world.save_slowly(follower, SECOND * 9);
        let tally = callers.run(SECOND * 15, &load);
        assert!(tally.slowest_answer > SECOND * 7, "{tally:?}");
        assert_none_fails(callers, tally);
    }
}

/// The first writes of such a save time out without any limit too.
#[test]
fn a_save_that_outlasts_the_timeout_costs_no_further_answers() {
    for mut plan in plans() {
        plan.service.saves_aside = false;
        let [with, without] = [false, true].map(|ignores_overload| {
            plan.node.ignores_overload = ignores_overload;
            let mut callers = Callers::new(&plan, APPLY_TAKES / 5);
            let load = offers(&[0, 1, 2], 450, SECOND * 12);
            callers.run(SECOND * 2, &load);
            callers.world.save_slowly(callers.members()[1], SECOND * 16);
            callers.run(SECOND * 45, &load)
        });
        assert!(without.failed > 0 && with.failed <= without.failed * 21 / 20, "{with:?}, {without:?}");
    }
}

#[test]
fn an_election_refuses_no_write() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [primary, first, second] = callers.members();
        let load = offers(&[first, second], CAPACITY / 2, TIMEOUT);
        callers.run(SECOND * 2, &load);
        callers.world.freeze(primary, SECOND * 100);
        let tally = callers.run(SECOND * 10, &load);
        assert!(tally.answered > CAPACITY / 2 * 9, "{tally:?}");
        assert_eq!(callers.world.checker.busy, 0);
    }
}

#[test]
fn an_overloaded_set_stays_ready_when_a_member_restarts() {
    for (plan, percent) in plans().zip([120, 300]) {
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let members = callers.members();
        let overload = |members| offers(members, CAPACITY * percent / 100, SECOND * 30);
        callers.run(SECOND * 12, &overload(&members));
        // One stall of the disks is no reason to send the backlog.
        for node in &mut callers.world.nodes {
            node.conditions.hung_disk_until = callers.world.now + MILLISECOND * 800;
        }
        callers.run(SECOND * 3, &overload(&members));
        callers.world.keep_down(members[2], Crash::Kill, SECOND * 8);
        callers.run(SECOND * 8, &overload(&members[..2]));
        let tally = callers.run(SECOND * 20, &overload(&members));
        // The set yields to the member, which gives its own answers only when it has caught up.
        assert!(tally.none_ready < 3 && tally.answered > CAPACITY * 14, "{percent} %: {tally:?}");
        let later = callers.run(SECOND * 40, &overload(&members));
        assert!(later.none_ready == 0 && tally.answered + later.answered > CAPACITY * 51, "{later:?}");
        assert!(!assert_answers(&mut callers, &overload(&members), CAPACITY, 85).was_unready);
    }
}

/// Each write is a batch of its own until the wait for credit merges them.
#[test]
fn a_store_whose_commits_are_too_slow_answers_all_writes() {
    for (mut plan, writers) in plans().zip([1, 3]) {
        plan.service.stores_state = true;
        let mut callers = Callers::new(&plan, Duration::ZERO);
        for node in &mut callers.world.nodes {
            node.costs.per_batch = MILLISECOND * 20;
        }
        let load = offers(&callers.members()[..writers], 150, SECOND * 10);
        callers.run(SECOND * 15, &load);
        assert_eq!(assert_answers(&mut callers, &load, 150, 85).failed, 0);
    }
}

#[test]
fn a_save_during_a_limit_does_not_make_later_writes_busy() {
    for mut plan in plans() {
        plan.service.saves_aside = false;
        let mut callers = Callers::new(&plan, APPLY_TAKES);
        let [_, follower, _] = callers.members();
        callers.run(SECOND * 5, &offers(&[follower], CAPACITY * 2, SECOND * 20));
        callers.world.save_slowly(follower, SECOND * 9);
        let tally = callers.run(SECOND * 20, &offers(&[follower], CAPACITY / 2, SECOND * 20));
        assert!(tally.slowest_answer > SECOND * 10, "{tally:?}");
        assert_none_fails(callers, tally);
    }
}

/// Each long vote keeps the heartbeats from the follower for several election delays [V7-39].
#[test]
fn large_writes_at_the_leader_do_not_starve_a_follower() {
    for plan in plans() {
        let mut callers = Callers::new(&plan, Duration::ZERO);
        callers.world.network.byte_takes = SECOND / 200_000;
        let [primary, follower, _] = callers.members();
        let users = offers(&[follower], 20, SECOND * 30);
        let upload = offers(&[primary], 1, SECOND * 30)[0];
        let mut uploads = 0;
        let mut slowest = Duration::ZERO;
        for step in 0..800 {
            if step == 230 {
                // The batches that this loses are sent again, although long votes keep arriving.
                callers.world.network.block(follower, primary, Stop::Lose, callers.world.now + SECOND * 3);
            } else if step == 300 {
                callers.world.network.hang_up(callers.world.pid_of(follower).unwrap(), primary, false);
            }
            let tally = callers.run(MILLISECOND * 50, &[]);
            assert_eq!(tally.failed, 0, "{tally:?}");
            slowest = slowest.max(tally.slowest_answer);
            if uploads == 0 || tally.answered_at[primary] > 0 {
                uploads += 1;
                callers.command.len = 500_000;
                callers.write(upload);
                callers.command.len = 0;
            }
            callers.write(users[0]);
        }
        assert!(uploads > 10 && slowest < SECOND * 15, "{uploads} uploads, {slowest:?}");
    }
}

/// Each of the workers awaits one write, so their three seconds of work never form a long batch.
#[test]
fn users_get_their_time_beside_many_workers() {
    for (plan, cost) in plans().zip([MILLISECOND * 2, MILLISECOND * 5]) {
        let mut callers = Callers::new(&plan, cost);
        let [primary, follower, _] = callers.members();
        let users = offers(&[follower], 100, SECOND * 30);
        let worker = offers(&[primary], 1, SECOND * 30)[0];
        let (mut idle_workers, mut slowest) = (60, Duration::ZERO);
        for _ in 0..5000 {
            if idle_workers > 0 {
                idle_workers -= 1;
                callers.write_at_leader(worker, MILLISECOND * 50);
            }
            callers.write(users[0]);
            let tally = callers.run(MILLISECOND * 10, &[]);
            assert_eq!(tally.failed, 0, "{tally:?}");
            idle_workers += tally.answered_at[primary];
            slowest = slowest.max(tally.slowest_answer);
        }
        assert!(slowest < SECOND * 14, "{cost:?}: {slowest:?}");
    }
}
