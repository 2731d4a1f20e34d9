//! A primary is to leave, and its successors decline, are busy, or are far away [V7-94] [V7-57].

use std::time::Duration;

use super::{SECOND, sets};
use crate::checks::soundness::voters_of;
use crate::plan::{Durations, Fault, Plan, Stop, Weather, member_set};
use crate::trace::Trace;
use crate::world::{Event, World};
use rsl_core_protocol::types::MemberSet;
use rsl_core_protocol::wire::admin::Edit;

/// The faults last this long, so a change has to end in spite of them.
const LASTS: Duration = Duration::from_secs(240);

/// Sets of three members, with three spare machines.
fn plans(faults: &[(u32, Fault)]) -> impl Iterator<Item = Plan> {
    sets(6, faults).take(4).map(|mut plan| {
        plan.initial = 3;
        plan.bootstrap = true;
        plan.safety = LASTS;
        plan.load = SECOND / 2;
        plan.writes = 1000;
        plan.weather = Weather::FAIR;
        plan.durations = Durations::default();
        plan.frail.clear();
        plan.interruptions = 0;
        plan.service.incident = None;
        plan
    })
}

/// Runs until `is_done` holds, for at most `limit`. Returns whether it holds.
fn run(world: &mut World<'_>, limit: Duration, is_done: impl Fn(&World<'_>) -> bool) -> bool {
    let until = world.now + limit;
    while world.now < until && !is_done(world) {
        assert_eq!(world.step(), Ok(()), "seed {}", world.plan.seed);
    }
    is_done(world)
}

fn begin(plan: &Plan) -> World<'_> {
    let mut world = World::new(plan, Trace::new(None));
    run(&mut world, SECOND * 20, |_| false);
    assert!(
        run(&mut world, SECOND * 10, |world| !world.serving_primaries().is_empty()),
        "seed {}",
        plan.seed
    );
    world
}

fn members(world: &World<'_>) -> MemberSet {
    world.checker.history.configurations().next_back().unwrap().2.clone()
}

/// The nodes that have had a vote beside the three first members, in the order of the configurations.
fn early_voters(world: &World<'_>) -> Vec<usize> {
    let configurations = world.checker.history.configurations();
    let early_voter = |members: &MemberSet| match voters_of(members)[..] {
        [0, 1, 2, node] => Some(node),
        _ => None,
    };
    configurations.filter_map(|(_, _, members)| early_voter(members)).collect()
}

/// Repeats the edit, because the simulated operators give up at random, until these nodes are the voters.
#[track_caller]
fn change(world: &mut World<'_>, edit: &Edit, voters: &[usize]) {
    loop {
        world.after(Duration::ZERO, Event::Wish(edit.clone(), None));
        let is_done = run(world, SECOND * 4, |world| voters_of(&members(world)) == voters);
        assert!(!world.is_healed(), "seed {}: {}", world.plan.seed, world.describe_nodes());
        if is_done {
            return;
        }
    }
}

fn list(nodes: &[usize]) -> Edit {
    Edit::Set(member_set(nodes.iter().copied()).nodes.clone())
}

fn remove_primary(world: &mut World<'_>) {
    let primary = world.serving_primaries()[0].node;
    let others: Vec<usize> = (0..3).filter(|node| *node != primary).collect();
    change(world, &list(&others), &others);
}

#[track_caller]
fn assert_serves(world: &mut World<'_>) {
    let before = world.checker.acknowledged();
    let serves = run(world, SECOND * 10, |world| world.checker.acknowledged() > before);
    assert!(serves, "seed {}: {}", world.plan.seed, world.describe_nodes());
}

#[test]
fn new_voters_that_decline_lose_their_votes_until_a_willing_one_leads() {
    let faults = [3, 4].map(|node| (0, Fault::Unelectable { node, lasts: LASTS }));
    let mut has_taken_vote_back = false;
    for plan in plans(&faults) {
        let mut world = begin(&plan);
        change(&mut world, &list(&[3, 4, 5]), &[3, 4, 5]);
        assert_serves(&mut world);
        has_taken_vote_back |= early_voters(&world).len() > 1;
    }
    assert!(has_taken_vote_back);
}

/// No primary knows of the earlier attempts, whichever successor is the willing one.
#[test]
fn a_service_that_exits_when_deposed_finds_the_willing_successor() {
    for declining in [[3, 4], [3, 5], [4, 5]] {
        let faults = declining.map(|node| (0, Fault::Unelectable { node, lasts: LASTS }));
        for plan in plans(&faults).take(2) {
            let mut world = begin(&plan);
            world.let_deposed_primaries_exit(LASTS);
            let crashes_before = world.counts.crashes;
            change(&mut world, &list(&[3, 4, 5]), &[3, 4, 5]);
            assert!(world.counts.crashes > crashes_before, "seed {}", plan.seed);
            let tried = early_voters(&world);
            assert!(tried.len() <= 3, "seed {}: {tried:?}", plan.seed);
        }
    }
}

#[test]
fn a_successor_that_reaches_no_other_new_voter_hands_back_at_a_cancellation() {
    let block = |(from, to)| (0, Fault::Block { from, to, stop: Stop::Lose, lasts: LASTS });
    let mut faults = [(3, 4), (4, 3), (3, 5), (5, 3)].map(block).to_vec();
    faults.extend([4, 5].map(|node| (0, Fault::Unelectable { node, lasts: LASTS })));
    for plan in plans(&faults) {
        let mut world = begin(&plan);
        change(&mut world, &list(&[3, 4, 5]), &[0, 1, 2, 3]);
        assert!(run(&mut world, SECOND * 10, |world| world
            .serving_primaries()
            .iter()
            .any(|pid| pid.node == 3)));
        assert_serves(&mut world);
        change(&mut world, &Edit::Cancel, &[0, 1, 2]);
        assert_serves(&mut world);
    }
}

#[test]
fn a_busy_successor_takes_over() {
    for mut plan in plans(&[]) {
        plan.load = SECOND / 4;
        // A checkpoint that waits behind the successor's backlog ends the attempt. With the tiny logs of the
        // simulator, there would always be one.
        plan.settings.max_log_len = 1 << 30;
        plan.settings.max_checkpoint_interval = Duration::ZERO;
        plan.other_defaults = None;
        let mut world = begin(&plan);
        let primary = world.serving_primaries()[0].node;
        for node in (0..3).filter(|node| *node != primary) {
            world.nodes[node].conditions.slow_execution_until = world.now + LASTS;
        }
        run(&mut world, SECOND * 3, |_| false);
        remove_primary(&mut world);
    }
}

#[test]
fn a_distant_successor_takes_over() {
    for mut plan in plans(&[]) {
        plan.weather.delay = Duration::from_millis(300);
        plan.settings.election_delay = plan.settings.election_delay.max(SECOND * 3);
        plan.other_defaults = None;
        remove_primary(&mut begin(&plan));
    }
}
