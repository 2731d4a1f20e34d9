//! Sets with a witness or with ranks.

use std::path::Path;

use super::{MOMENT, SECOND, reach, sets};
use crate::plan::{Fault, Plan, Stop};
use crate::trace::Trace;
use crate::world::World;
use crate::world::disk::{Crash, Loss};
use crate::world::process::DIRECTORY;
use crate::{Outcome, Profile, has_witness, reach_outcome, simulate};
use rsl_core_protocol::types::{Instant, RareBranch};
use rsl_core_storage::{Disk, Listing, Retention};

const WITNESS: usize = 2;

/// Two full members and a witness, which keep only short logs.
fn sets_with_witness(faults: &[(u32, Fault)]) -> impl Iterator<Item = Plan> {
    sets(3, faults).map(|mut plan| {
        plan.sites.witnesses.insert(WITNESS);
        plan.settings.max_log_len = 16 << 10;
        plan.retention = Retention { max_checkpoints: 1, max_logs: 1 };
        plan.service.has_digest = true;
        plan.safety = SECOND * 60;
        plan
    })
}

fn run_until(world: &mut World<'_>, second: u32) {
    let end = Instant(0) + SECOND * second;
    while world.now < end {
        assert_eq!(world.step_until(end), Ok(()), "seed {}", world.plan.seed);
    }
}

/// Only the witness's files have the writes that node 1 has missed [V7-72].
#[test]
fn a_witness_that_has_returned_saves_the_writes_of_a_dead_disk() {
    let faults = [
        (10, Fault::Crash { node: 1, crash: Crash::Power, fuse: None, down: SECOND * 20 }),
        (25, Fault::Lose { node: WITNESS, loss: Loss::Disk, down: SECOND }),
        // It answers the witness, but gets no entries and no copy.
        (29, Fault::Block { from: 0, to: 1, stop: Stop::Transfers, lasts: SECOND * 11 }),
        (29, Fault::Block { from: WITNESS, to: 1, stop: Stop::Transfers, lasts: SECOND * 11 }),
        (40, Fault::Lose { node: 0, loss: Loss::Disk, down: SECOND * 3600 }),
    ];
    let is_reached = sets_with_witness(&faults).any(|plan| {
        let mut world = World::new(&Plan { exceeds_model: true, ..plan }, Trace::new(None));
        run_until(&mut world, 39);
        let executed_at = |node| world.process_at(node).map(|process| process.state.progress.executed());
        let needs_witness = executed_at(1) < Some(world.checker.answered);
        let has_returned = world.counts.lost == 1 && world.is_sound(WITNESS);
        if !needs_witness || !has_returned {
            return false;
        }
        run_until(&mut world, 41);
        let acknowledged = world.checker.acknowledged();
        run_until(&mut world, 59);
        assert!(world.counts.lost == 2 && world.pid_of(0).is_none());
        assert!(world.checker.acknowledged() > acknowledged, "{}", world.describe_nodes());
        assert_eq!(world.run(), Ok(()), "seed {}", world.plan.seed);
        true
    });
    assert!(is_reached, "no run gets there");
}

/// The planted witness deletes its old logs, but keeps only a pointer to the checkpoint [V7-72].
#[test]
fn a_witness_that_votes_without_a_checkpoint_is_caught() {
    let mut rules = Vec::new();
    for plan in sets_with_witness(&[]).take(8) {
        let mut world = World::new(&plan, Trace::new(None));
        let violation = loop {
            assert!(!world.is_healed(), "seed {} passes", plan.seed);
            if let Err(violation) = world.step() {
                break violation;
            }
            let disk = &world.nodes[WITNESS].disk;
            let files = Listing::read(disk, Path::new(DIRECTORY)).unwrap_or_default();
            let (Some(checkpoint), [old_logs @ .., _]) = (files.checkpoints.last(), &files.logs[..]) else {
                continue;
            };
            if checkpoint.0 > 1 && !old_logs.is_empty() {
                let logs = old_logs.iter().map(|first| format!("{first}.log"));
                for name in logs.chain(files.checkpoints.iter().map(|decree| format!("{decree}.codex"))) {
                    disk.remove(&Path::new(DIRECTORY).join(name)).unwrap();
                }
            }
        };
        rules.push(violation.rule);
    }
    // The witness's own check of its directory may come before its next vote.
    assert!(rules.iter().all(|rule| ["V7-72", "HARD-399"].contains(rule)), "{rules:?}");
    assert!(rules.contains(&"V7-72"), "{rules:?}");
}

/// [V7-74]
#[test]
fn a_lone_full_member_saves_and_its_witness_copies() {
    let faults = [(5, Fault::Crash { node: 0, crash: Crash::Power, fuse: None, down: SECOND * 3600 })];
    reach(sets_with_witness(&faults), |world| {
        let checkpoint = world.process_at(WITNESS).and_then(|process| process.files.current_checkpoint());
        !world.is_healed() && checkpoint.is_some_and(|decree| decree.0 > 400)
    });
}

/// [V7-71]
#[test]
fn a_member_that_keeps_failing_waits_longer_for_the_lead() {
    let crash = Fault::Crash { node: 0, crash: Crash::Kill, fuse: None, down: MOMENT * 20 };
    let faults: Vec<_> = (1..10).map(|round| (round * 6, crash.clone())).collect();
    let plans = sets(3, &faults).map(|mut plan| {
        plan.sites.priorities.extend([(0, 2), (2, 0)]);
        Plan { safety: SECOND * 60, ..plan }
    });
    reach(plans, |_| RareBranch::PutOffFailingMember.take_count() > 0);
}

/// The jitter of the network makes some round trips several times as long as others [XFER-61].
#[test]
fn a_wiped_member_passes_over_a_far_source() {
    let faults = [20, 35, 50].map(|at| (at, Fault::Lose { node: 0, loss: Loss::Disk, down: SECOND }));
    let plans = sets_with_witness(&faults).map(|mut plan| {
        plan.node.limits.far_copy_bytes = 1;
        plan.weather.jitter = MOMENT;
        plan.sites.compressing.extend([0, 1]);
        Plan { needs_marks: true, ..plan }
    });
    reach(plans, |_| RareBranch::FarSourceAvoided.take_count() > 0);
}

/// [V7-71] [V7-72] [V7-73] [V7-74] [V7-75]
#[test]
fn seeds_reach_the_rare_branches_of_sites() {
    use RareBranch::{
        DigestUnopposed, DigestsTied, LeftElectionToHigherRank, WitnessCopied, WitnessLed,
        YieldedToHigherRank,
    };
    let mut missing = vec![
        LeftElectionToHigherRank,
        YieldedToHigherRank,
        WitnessLed,
        WitnessCopied,
        DigestUnopposed,
        DigestsTied,
    ];
    for seed in (0..).filter(|seed| has_witness(*seed, Profile::Swarm)).take(1000) {
        let Outcome { violation, rare, .. } = simulate(seed, Profile::Swarm, None);
        assert_eq!(violation, None, "seed {seed}");
        missing.retain(|branch| rare[*branch as usize] == 0);
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run reaches {missing:?}");
}

/// One of two full members gets a forged entry, and stops. Its answers must not keep the other from being
/// ready [V7-47] [V7-74].
#[test]
fn a_full_member_stays_ready_beside_one_with_another_log() {
    reach_outcome(&Plan::new(588, Profile::Swarm), |_, log| {
        log.iter().any(|line| line.contains("makes a new set"))
    });
}
