//! Runs a few seeds of the simulator in every test run, and checks that a seed always gives the same run.

use rsl_core_protocol::types::RareBranch;
use rsl_sim::{Counts, Profile, simulate};

/// [PROTO-5] [PROTO-6] [PROTO-7] [PROTO-11] [PROTO-12] [PROTO-13]
/// [PROTO-14] [PROTO-15] [PROTO-16] [PROTO-17] [PROTO-18] [PROTO-19]
/// [PROTO-20] [PROTO-24] [PROTO-25] [PROTO-26] [SCN-41] [SCN-59] [V7-26] [V7-27]: crashes at any moment, torn
/// tails, losses, partitions, slow, failing and lying disks, refused saves, failed loads, draining; then
/// everything is healed and has to work.
#[test]
fn no_rule_is_broken() {
    let mut reached = Counts::default();
    for seed in 0..16 {
        let outcome = simulate(seed, Profile::Ci, None);
        if let Some(violation) = outcome.violation {
            panic!("seed {seed}: {violation}; replay: rsl-sim --seed {seed} --profile ci --log full");
        }
        reached.crashes += outcome.counts.crashes;
        reached.learned += outcome.counts.learned;
        reached.copied += outcome.counts.copied;
        reached.reloads += outcome.counts.reloads;
        reached.relinquished += outcome.counts.relinquished;
        reached.reads += outcome.counts.reads;
        reached.acknowledged += outcome.counts.acknowledged;
        reached.settled += outcome.counts.settled;
    }
    // The runs must reach the interesting cases.
    assert!(reached.crashes > 100 && reached.acknowledged > 1000, "{reached:?}");
    assert!(reached.learned > 10 && reached.copied > 10 && reached.reloads > 5, "{reached:?}");
    assert!(reached.relinquished > 0 && reached.reads > 1000, "{reached:?}");
    assert!(reached.settled > 30, "{reached:?}");
}

/// [PROTO-11] [PROTO-12] [PROTO-116] [SCN-28] [SCN-51]: sets of three in every mix of engine and legacy
/// model, with crashes, partitions and failing disks. Afterwards the members have to converge.
#[test]
fn old_and_new_replicas_agree() {
    let mut reached = Counts::default();
    for seed in 0..24 {
        let outcome = simulate(seed, Profile::Mixed, None);
        if let Some(violation) = outcome.violation {
            panic!("seed {seed}: {violation}; replay: rsl-sim --seed {seed} --profile mixed --log full");
        }
        reached.crashes += outcome.counts.crashes;
        reached.promotions += outcome.counts.promotions;
        reached.acknowledged += outcome.counts.acknowledged;
        reached.learned += outcome.counts.learned;
        reached.legacy_restarts += outcome.counts.legacy_restarts;
    }
    assert!(reached.crashes > 100 && reached.acknowledged > 1000, "{reached:?}");
    assert!(reached.promotions > 24 && reached.learned > 10, "{reached:?}");
    assert!(reached.legacy_restarts < 5, "an operator is hardly needed: {reached:?}");
}

/// A bare majority is enough to recover from any faults [PROTO-103].
#[test]
fn a_majority_makes_progress_alone() {
    let mut absent = 0;
    for seed in 0..8 {
        let outcome = simulate(seed, Profile::Minority, None);
        assert_eq!(outcome.violation, None, "replay: rsl-sim --seed {seed} --profile minority --log full");
        absent += outcome.counts.absent;
    }
    assert!(absent > 4, "{absent} members stayed down");
}

/// Any combination of faults, even beyond the fault model, with the mistakes of a service and with new sets
/// that are made from the surviving directories [HARD-395] [HARD-398] [V7-12] [V7-18] [V7-50].
#[test]
fn any_faults_leave_one_history() {
    use RareBranch::{Refuted, SkipAgreed, StateTaken, StoppedForDifference, VersionRaised};
    let mut repairs = vec![Refuted, StoppedForDifference, StateTaken, SkipAgreed, VersionRaised];
    let mut reached = Counts::default();
    // Only about one seed in thirty restores a set from logs, and each change of the plans draws them anew.
    for seed in 0..300 {
        if seed >= 48 && reached.cuts > 0 && repairs.is_empty() {
            break;
        }
        let outcome = simulate(seed, Profile::Swarm, None);
        assert_eq!(outcome.violation, None, "replay: rsl-sim --seed {seed} --profile swarm --log full");
        repairs.retain(|branch| outcome.rare[*branch as usize] == 0);
        reached.lost += outcome.counts.lost;
        reached.refused += outcome.counts.refused;
        reached.repaired += outcome.counts.repaired;
        reached.reconfigured += outcome.counts.reconfigured;
        reached.new_sets += outcome.counts.new_sets;
        reached.cuts += outcome.counts.cuts;
        reached.consistent += outcome.counts.consistent;
    }
    assert!(reached.lost > 10 && reached.repaired > 0 && reached.reconfigured > 10, "{reached:?}");
    assert!(reached.new_sets > 0 && reached.refused > 0 && reached.consistent > 1000, "{reached:?}");
    assert!(reached.cuts > 0 && repairs.is_empty(), "{reached:?}, and never {repairs:?}");
}

/// The same seed gives the same run, event for event and line for line. Another seed gives another run.
#[test]
fn a_seed_decides_everything() {
    let run = |seed| {
        let mut lines = Vec::new();
        let outcome = simulate(seed, Profile::Ci, Some(&mut |line| lines.push(line.to_owned())));
        (outcome, lines)
    };
    let (first, lines) = run(7);
    let (second, again) = run(7);
    assert_eq!(first, second);
    assert_eq!(lines, again);
    assert!(lines.len() > 100);
    assert_eq!(simulate(7, Profile::Ci, None).trace, first.trace, "printing changes nothing");
    assert_ne!(run(8).0.trace, first.trace);
}

/// Twins, wrong lists, old and wiped directories, restored machines and a second set lose no acknowledged
/// request [V7-45] [V7-46] [V7-54].
#[test]
fn slips_of_an_operator_lose_nothing() {
    let mut reached = Counts::default();
    for seed in 0..24 {
        let outcome = simulate(seed, Profile::Belonging, None);
        assert_eq!(outcome.violation, None, "replay: rsl-sim --seed {seed} --profile belonging --log full");
        reached.lost += outcome.counts.lost;
        reached.reconfigured += outcome.counts.reconfigured;
        reached.acknowledged += outcome.counts.acknowledged;
    }
    assert!(reached.lost > 5 && reached.reconfigured > 0 && reached.acknowledged > 1000, "{reached:?}");
}
