//! Runs at the edge of `docs/GUARANTEES.md`, in which the checks must demand no more than that page promises.

use std::time::Duration;

use super::{MOMENT, SECOND, reach, sets};
use crate::checks::excuses::Excuse;
use crate::plan::{Fault, Incident, Plan, Profile, Slips, Step};
use crate::trace::Trace;
use crate::world::disk::Loss;
use crate::world::service::Flaw;
use crate::world::{Phase, World};
use rsl_core_node::replicated::Objects;

/// Sets of three without a digest, whose operator takes these steps at their seconds.
fn sets_with_slips(steps: &[(u32, Step)]) -> impl Iterator<Item = Plan> {
    let faults: Vec<_> = steps.iter().map(|(at, step)| (*at, Fault::Step(step.clone()))).collect();
    let plans: Vec<_> = sets(3, &faults).collect();
    plans.into_iter().map(|mut plan| {
        plan.slips = Some(Slips { first_spare: 3, reports_refusals: true });
        plan.service.has_digest = false;
        plan.node.waits_for_all_founders = false;
        plan.settings.max_log_len = 1 << 30;
        Plan { needs_marks: false, checks_changes: false, ..plan }
    })
}

fn add_fault(plan: &mut Plan, at: Duration, fault: Fault) {
    plan.faults.push((at, fault));
    plan.faults.sort_by_key(|(at, _)| *at);
}

/// Two wiped members found a set. The third has lost its identity and its hashes, and joins them with the
/// state of the earlier set.
#[test]
fn a_damaged_identity_hides_a_fork_before_the_checkpoint() {
    let steps = [
        (5, Step::Quiet(SECOND * 4)),
        (8, Step::DamageIdentity { host: 2, is_listed: true }),
        (8, Step::Wipe { host: 0, is_listed: true }),
        (8, Step::Wipe { host: 1, is_listed: true }),
        (9, Step::Start(0)),
        (9, Step::Start(1)),
        (20, Step::Start(2)),
    ];
    let plans = sets_with_slips(&steps).map(|mut plan| {
        add_fault(&mut plan, SECOND * 6, Fault::Checkpoint { node: 2 });
        plan
    });
    reach(plans, |world| world.checker.excuses.contains(Excuse::LostHashes));
}

/// The latest snapshot has one more request in its store, and no later entry in its log that would show the
/// commit. The others start first, and give that decree to other requests.
#[test]
fn a_restored_store_keeps_an_entry_that_the_set_replaces() {
    let snapshot = |host| Step::Snapshot { host, number: host, pause: None };
    let mut steps = vec![(5, Step::Quiet(SECOND * 5)), (7, snapshot(0)), (7, snapshot(1))];
    steps.extend((0..3).map(|host| (8, Step::Burst { host, count: 1 })));
    steps.push((10, Step::RestoreAll { first: 0 }));
    steps.extend([(11, Step::Start(0)), (11, Step::Start(1)), (20, Step::Start(2))]);
    let plans = sets_with_slips(&steps).zip(0..).map(|(mut plan, millis)| {
        plan.service.stores_state = true;
        add_fault(&mut plan, SECOND * 8 + Duration::from_millis(millis), Fault::Step(snapshot(2)));
        plan
    });
    reach(plans, |world| world.checker.excuses.contains(Excuse::StoreAhead));
}

/// One of two members objects with the digest of its spoiled store, and is then upgraded. Both now contradict
/// that objection, and become ready only through `rsl choose-state` [V7-58].
#[test]
fn an_objection_outlives_the_last_member_with_the_older_build() {
    let plan = Plan::at_one_site(27_030_935, Profile::Swarm);
    reach((plan.seed..).take(60).map(|seed| Plan { seed, ..plan.clone() }), |world| {
        world.phase == Phase::Done && world.checker.excuses.contains(Excuse::UnwitnessedBuild)
    });
}

/// Only a non-voting member can move to another directory. Later a change makes it the only voter, and it
/// returns on its first directory. It has to wait, because the others remember the twin's [V7-46].
#[test]
fn a_member_whose_twin_was_admitted_has_an_old_directory() {
    // Each change draws the one voter anew.
    let change = Step::Change { add: None, remove: None, attempts: 0 };
    let mut steps = vec![
        (3, change.clone()),
        (5, Step::Twin { of: 2, has_same_ip: true, has_copy: false }),
        (6, Step::Stop(2)),
        (9, Step::StateAddress { host: 2, is_of_twin: true }),
        (18, Step::EndTwin),
    ];
    steps.extend((19..30).map(|at| (at, change.clone())));
    reach(sets_with_slips(&steps).map(|plan| Plan { non_voting: 1000, ..plan }), |world| {
        let has_old_directory = world.process_at(2).is_some_and(|process| process.must_relearn());
        has_old_directory && world.checker.excuses.contains(Excuse::NoMajority) && world.counts.lost == 0
    });
}

/// Without heartbeats, a primary does not learn that the others have applied more. Its backlog consists of
/// empty votes, so that no answer comes before its end.
#[test]
fn a_slow_primary_keeps_the_lead_in_a_set_without_heartbeats() {
    let faults = [0, 1, 2].map(|node| (5, Fault::SlowExecution { node, lasts: SECOND * 60 }));
    let mut plan = sets(3, &faults).next().unwrap();
    plan.writes = 0;
    plan.loses_minority = false;
    plan.service.fast_failover = 0;
    plan.service.watches_execution = 0;
    plan.service.saves_in_turn = false;
    plan.settings.heartbeat_interval = MOMENT;
    let mut world = World::new(&plan, Trace::new(None));
    while !world.is_healed() {
        world.step().unwrap();
    }
    // An outage draws this fault too seldom.
    let primary = world.serving_primaries().pop().unwrap().node;
    world.broken_members.push(primary);
    world.nodes[primary].conditions.slow_execution_until = world.now + SECOND * 3_600;
    assert_eq!(world.run_watched(|_| {}), Ok(()));
    assert!(world.checker.excuses.contains(Excuse::SlowPrimary));
}

/// The callers have given up, so only the engine of the primary knows of these writes.
#[test]
fn the_examination_waits_for_a_backlog_of_forwarded_writes() {
    let plans = sets(3, &[]).map(|mut plan| {
        plan.node.limits.batched_bytes = 1;
        plan.node.limits.forwarded_bytes = 1;
        plan.node.found_with_pipelining = false;
        plan.service.forwards = 1000;
        Plan { sync: MOMENT, load: MOMENT / 5, safety: SECOND * 10, ..plan }
    });
    reach(plans, |world| {
        let mut engines = world.processes().filter_map(|process| process.node.engine());
        let has_backlog = engines.any(|engine| engine.queued_len() > 2_000);
        let is_reached = has_backlog && matches!(world.phase, Phase::Examination(_));
        assert!(!is_reached || world.queued_bytes() > 2_000);
        is_reached
    });
}

/// The member refuses its only checkpoint at one of its starts, and copies the state of a bad build.
#[test]
fn a_member_ends_at_a_copy_that_nobody_can_load() {
    let mut faults =
        vec![(2, Fault::SaveState), (3, Fault::Lose { node: 0, loss: Loss::Disk, down: MOMENT })];
    faults.extend((3..15).map(|round| (2 * round, Fault::Unload { node: 0 })));
    let plans = sets(3, &faults).map(|mut plan| {
        plan.service.objects = Objects::Separate;
        plan.service.incident = Some(Incident::BadRelease(Flaw::SavesWhatNobodyLoads));
        plan.settings.max_log_len = 4 << 10;
        Plan { frail: vec![0], ..plan }
    });
    reach(plans, |world| world.processes().any(|process| process.has_unloadable_copy));
}
