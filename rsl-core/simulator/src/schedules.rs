//! Rare courses of events, written as schedules of faults. A pinned seed loses its meaning when the generator
//! changes, so each test names its faults, and asserts that a run gets where it is meant to.

mod founding;
mod guarantees;
mod overload;
mod sites;
mod successors;

use std::time::Duration;

use super::plan::{Fault, Incident, Plan, Profile, Service, Stop};
use super::trace::Trace;
use super::world::World;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::{Soundness, voters_of};
use crate::world::disk::{Crash, Harm, Loss};
use crate::world::service::Flaw;
use rsl_core_protocol::engine::{Limits, Role};
use rsl_core_protocol::types::{ProtocolVersion, RareBranch};

const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(50);
/// The timing is left to the seed, so a test tries up to this many runs.
const MAX_RUNS: usize = 60;

/// Sets of a `Replicated` with the shipped defaults and a sound network, and these faults at their seconds.
fn sets(members: usize, faults: &[(u32, Fault)]) -> impl Iterator<Item = Plan> {
    let plans = (0..).map(|seed| Plan::at_one_site(seed, Profile::Belonging));
    plans.filter(|plan| plan.service.is_replicated).take(MAX_RUNS).map(move |plan| Plan {
        initial: members,
        begins_as_legacy: vec![false; members],
        versions: vec![ProtocolVersion::V6; members],
        slips: None,
        preferred: None,
        journal: None,
        journal_in_memory: false,
        non_voting: 0,
        load: MOMENT,
        safety: SECOND * 30,
        faults: faults.iter().map(|(at, fault)| (SECOND * *at, fault.clone())).collect(),
        ..plan
    })
}

/// The plan of a seed that reaches a rare course of events in a set that needs no marks.
fn pinned(seed: u64, profile: Profile) -> Plan {
    Plan { needs_marks: false, ..Plan::at_one_site(seed, profile) }
}

/// The plan for a service with callbacks, which forwards a write without waiting for the members' clocks.
fn with_callbacks(plan: Plan) -> Plan {
    let Service { fast_failover, watches_execution, lease, forwards, .. } = plan.service;
    Plan {
        service: Service { fast_failover, watches_execution, lease, forwards, ..Service::default() },
        ..plan
    }
}

/// Runs the plans until a run has had an event after which `is_reached` holds. None may break a rule.
#[track_caller]
fn reach(plans: impl Iterator<Item = Plan>, is_reached: impl Fn(&World<'_>) -> bool) {
    for plan in plans {
        let mut world = World::new(&plan, Trace::new(None));
        let mut has_reached = false;
        let result = world.run_watched(|world| has_reached |= is_reached(world));
        assert_eq!(result, Ok(()), "seed {}", plan.seed);
        if has_reached || is_reached(&world) {
            return;
        }
    }
    panic!("no run gets there");
}

/// The question to the application must not wait for the state that the skip is to bring back [V7-50].
#[test]
fn a_skip_is_agreed_while_the_application_is_asked_about_each_message() {
    let plans = sets(3, &[]).map(|mut plan| {
        plan.node.accept_all_messages = false;
        plan.service.incident = Some(Incident::Poison { immune: None });
        plan
    });
    reach(plans, |_| RareBranch::SkipAgreed.take_count() > 0);
}

#[test]
fn a_handover_succeeds_between_idle_votes() {
    let faults =
        [0, 1, 2].map(|node| (8 + 4 * node, Fault::HandOver { node: node as usize, at_primary: true }));
    let plans = sets(3, &faults).map(|mut plan| {
        plan.writes = 0;
        plan.service.fast_failover = 0;
        plan.settings.heartbeat_interval = MOMENT;
        plan
    });
    reach(plans, |world| RareBranch::TookOver.take_count() > 0 && !world.is_healed());
}

/// It must wait, and not begin a new history [HARD-395].
#[test]
fn an_old_directory_ends_up_as_the_only_voter() {
    let faults = [
        (5, Fault::OldDirectory { node: 0, is_late: false, lasts: SECOND * 10 - MOMENT }),
        (15, Fault::Replace { members: vec![0] }),
    ];
    reach(sets(3, &faults).map(|plan| Plan { checks_changes: false, ..plan }), |world| {
        let machine = &world.nodes[0];
        let status = machine.process.as_ref().map(|process| process.node.status());
        machine.soundness == Soundness::Lost
            && status.is_some_and(|status| voters_of(&status.state_members) == [0])
    });
}

#[test]
fn a_wiped_member_catches_up_between_long_votes() {
    let mut faults = vec![(10, Fault::Lose { node: 0, loss: Loss::Disk, down: SECOND })];
    faults.extend((10..30).map(|at| (at, Fault::LongRequest)));
    reach(sets(3, &faults).map(|plan| Plan { long_packet_takes: SECOND * 2, ..plan }), |world| {
        let machine = &world.nodes[0];
        RareBranch::LongMessage.take_count() > 0
            && machine.soundness == Soundness::Lost
            && machine.process.is_some()
    });
}

/// [XFER-56]
#[test]
fn a_source_withdraws_the_checkpoint_that_goes_bad_before_a_copy() {
    let faults = [
        (3, Fault::Pad { length: 3_000 }),
        (4, Fault::Checkpoint { node: 1 }),
        (5, Fault::Checkpoint { node: 2 }),
        (12, Fault::RotInTransfer { is_checkpoint: true }),
        (12, Fault::Lose { node: 0, loss: Loss::Disk, down: SECOND }),
    ];
    reach(sets(3, &faults), |_| RareBranch::CheckpointWithdrawn.take_count() > 0);
}

/// No message wakes a secondary whose peers are frozen, and its engine only awaits the election [HARD-399].
#[test]
fn a_secondary_without_news_notices_its_deleted_files() {
    let faults = [
        (15, Fault::Freeze { node: 1, lasts: SECOND * 12 }),
        (15, Fault::Freeze { node: 2, lasts: SECOND * 12 }),
        (18, Fault::DeleteFiles { node: 0, checkpoints: true }),
    ];
    let plans = sets(3, &faults).map(|mut plan| {
        plan.settings.election_delay = SECOND * 10;
        plan.service.fast_failover = 0;
        plan.writes = 0;
        with_callbacks(plan)
    });
    reach(plans, |world| {
        let node = world.nodes[0].process.as_ref().map(|process| &process.node);
        node.is_some_and(|node| node.has_lost_files() && node.status().role == Role::Secondary)
            && !world.is_healed()
    });
}

/// Only a checkpoint of more than a MiB is synced in the background. The disks fail and lose power around its
/// saves and copies [XFER-59].
#[test]
fn a_wiped_member_copies_a_large_checkpoint_between_failures_of_the_disks() {
    const LENGTH: u64 = 2_200_000;
    let mut faults = vec![
        (3, Fault::Pad { length: LENGTH }),
        (8, Fault::Lose { node: 0, loss: Loss::Disk, down: SECOND }),
    ];
    for (at, node) in [(4, 1), (5, 2), (16, 0), (20, 1), (24, 2)] {
        faults.push((at, Fault::Checkpoint { node }));
    }
    faults.extend([
        (9, Fault::Crash { node: 0, crash: Crash::Power, fuse: Some(20), down: SECOND }),
        (20, Fault::BrokenSync { node: 1, down: SECOND }),
        (24, Fault::Crash { node: 2, crash: Crash::Power, fuse: Some(10), down: SECOND }),
    ]);
    faults.sort_by_key(|(at, _)| *at);
    reach(sets(3, &faults), |world| {
        let machine = &world.nodes[0];
        let status = machine.process.as_ref().map(|process| process.node.status());
        machine.soundness == Soundness::Lost
            && status.is_some_and(|status| status.log_range.checkpoint_size > LENGTH)
    });
}

/// [V7-39]
#[test]
fn a_restarted_member_fetches_the_vote_with_its_own_request() {
    let faults: Vec<_> = (3..8).map(|second| (second, Fault::Unload { node: 0 })).collect();
    // About one run in fifteen has the right timing.
    let timings = (0..5)
        .flat_map(|round| sets(3, &faults).map(move |plan| Plan { seed: plan.seed + 1000 * round, ..plan }));
    let plans = timings.map(|mut plan| {
        plan.service.forwards = 1000;
        plan.writes = 1000;
        // A write has to come in the few milliseconds for which the member is behind.
        plan.load = Duration::from_millis(2);
        plan.safety = SECOND * 8;
        with_callbacks(plan)
    });
    reach(plans, |world| {
        world.nodes[0].process.as_ref().is_some_and(|process| {
            !process.transfers.is_empty() && process.forwards.has_place_after(process.node.passed())
        })
    });
}

/// A founder forwards a write before it has stored the identity of its new set [V7-39].
#[test]
fn a_founder_without_the_identity_learns_the_place_of_its_write() {
    let plan = with_callbacks(pinned(9_303_476, Profile::Swarm));
    reach((plan.seed..).take(300).map(|seed| Plan { seed, ..plan.clone() }), |world| {
        world.processes().any(|process| {
            process.state.set_identity.lock().is_none()
                && process.forwards.has_place_after(process.node.passed())
        })
    });
}

/// The audit checks the answer of each repeat [V7-62].
#[test]
fn a_key_is_repeated_across_a_reset_of_the_time() {
    let plans = sets(3, &[]).map(|mut plan| {
        plan.service.is_timed = true;
        plan.service.forwards = 1000;
        plan.service.incident = Some(Incident::TimeAhead);
        plan
    });
    reach(plans, |world| world.checker.population.repeats_across_resets > 0);
}

#[test]
fn a_damaged_member_starts_with_a_bad_build() {
    let faults = [10, 15, 20, 25].map(|at| (at, Fault::Harm { node: 0, harm: Harm::Flip, down: MOMENT }));
    let plans = sets(3, &faults).map(|mut plan| {
        plan.repairs = true;
        plan.service.has_digest = true;
        plan.service.incident = Some(Incident::BadRelease(Flaw::Loads));
        plan
    });
    reach(plans, |world| {
        let machine = &world.nodes[0];
        machine.build.has(Flaw::Loads) && machine.process.as_ref().is_some_and(|process| process.is_repaired)
    });
}

/// The `unaware` nodes are cut off from before the copy of node 2's directory until its return. From then on,
/// nodes 0 and 1 are.
fn old_directory_among(unaware: &[usize]) -> Vec<(u32, Fault)> {
    vec![
        (4, Fault::Split { side: unaware.to_vec(), stop: Stop::Lose, lasts: SECOND * 16 }),
        (5, Fault::OldDirectory { node: 2, is_late: false, lasts: SECOND * 15 }),
        (20, Fault::Split { side: vec![0, 1], stop: Stop::Lose, lasts: SECOND * 10 }),
    ]
}

/// With three witnesses no excuse is even open, and with two the run needs one [V7-46].
#[test]
fn three_of_five_detect_an_old_directory() {
    reach(sets(5, &old_directory_among(&[4])), |world| {
        assert_eq!(world.open_excuses(), []);
        RareBranch::Outdated.take_count() > 0
    });
    reach(sets(5, &old_directory_among(&[3, 4])), |world| {
        world.checker.excuses.contains(Excuse::OldDirectory)
    });
}

/// Without `repair_damage`, a hole in an append keeps a replica from starting [STOR-20].
#[test]
fn a_log_with_a_hole_needs_a_repair() {
    let faults: Vec<_> = (5..30).map(|at| (at, Fault::Holes { node: 0, down: MOMENT })).collect();
    let plans = sets(3, &faults).map(|plan| Plan {
        repairs: false,
        zeroes_ahead: 0,
        long_requests: true,
        sync: MOMENT,
        ..plan
    });
    reach(plans, |world| world.checker.excuses.contains(Excuse::TornAppend) && world.counts.refused > 0);
}

/// One of two members lacks entries, and the other's log goes bad before it sends them. The set waits for an
/// operator, whether an incident is under way or not [XFER-56].
#[test]
fn the_only_log_with_the_newest_entries_goes_bad() {
    let mut faults = vec![(5, Fault::Split { side: vec![0], stop: Stop::Lose, lasts: SECOND * 5 })];
    faults.extend(vec![(9, Fault::Rot { node: 1, harm: Harm::Flip }); 60]);
    for incident in [None, Some(Incident::NeedlessRepair)] {
        let plans = sets(2, &faults).map(|mut plan| {
            plan.service.incident = incident;
            plan
        });
        reach(plans, |world| {
            world.checker.excuses.contains(Excuse::DamagedLogs)
                && world.incident_state.is_open() == incident.is_some()
                && world.waits_for_damaged_logs()
        });
    }
}

/// Each log entry holds one request, and the disks commit fewer entries than the clients write. The queues
/// of a service without credit grow until every write times out before its turn. The set must answer again
/// when the load has fallen. `Replicated` must answer throughout.
#[test]
fn an_overloaded_set_answers_when_the_load_falls() {
    let overloaded = |mut plan: Plan, is_replicated| {
        plan.service.is_replicated = is_replicated;
        plan.node.limits.batched_bytes = 1;
        plan.node.limits.forwarded_bytes = 1;
        plan.node.found_with_pipelining = false;
        plan.service.forwards = 1000;
        plan.service.watches_execution = if is_replicated { plan.service.watches_execution } else { 0 };
        Plan { sync: MOMENT, load: MOMENT / 5, safety: SECOND * 10, loses_minority: true, ..plan }
    };
    let plans = |is_replicated| sets(3, &[]).map(move |plan| overloaded(plan, is_replicated));
    reach(plans(false), |world| world.checker.excuses.contains(Excuse::Overload));
    reach(plans(true), |world| world.checker.busy > 0);
}

/// A member on an unnoticed old directory helps to replace a committed change of the members. The one member
/// that has that change returns, exposes the old directory, and stops for the difference.
#[test]
fn an_old_directory_is_exposed_after_it_has_forked_the_set() {
    let plan = pinned(8_300_219, Profile::Belonging);
    reach(std::iter::once(plan), |world| {
        world.checker.excuses.contains(Excuse::MisledElection) && world.is_exposed_late(0)
    });
}

/// Two wiped members found a set while the third is cut off, and then catch up with its history. One of them
/// loses its log again. The third exposes the other only now, so a majority has lost data, and has to wait.
#[test]
fn a_wiped_founder_is_exposed_after_it_has_caught_up() {
    // About one run in ten with these faults has the right timing.
    let plan = pinned(14_001_136, Profile::Swarm);
    reach((0..60).map(|seed| Plan { seed, ..plan.clone() }), |world| {
        let has_lost_again = world.nodes[0].soundness == Soundness::Lost;
        has_lost_again && world.is_exposed_late(1) && world.checker.excuses.contains(Excuse::NoMajority)
    });
}

/// Newcomers with another list call the founders before the set has begun. The set must begin when the
/// operator has corrected that [V7-54].
#[test]
fn newcomers_with_another_list_delay_the_founding() {
    let plan = pinned(9_101_528, Profile::Swarm);
    reach(std::iter::once(plan), |world| {
        world.checker.excuses.contains(Excuse::WrongList) && world.checker.acknowledged() > 0
    });
}

/// A primary commits a change of the members, and then its log no longer reaches the others. They must elect
/// a primary in spite of its invitations [XFER-53].
#[test]
fn a_set_serves_beside_an_inviter_that_sends_nothing() {
    let plan = pinned(9_202_135, Profile::Swarm);
    let cut = |inbound, stop, lasts| Fault::Isolate { node: 0, inbound, outbound: true, stop, lasts };
    let mut elections = 0;
    // In about one run in twenty, the short cut loses just the news of the commit.
    for seed in 0..100 {
        let changes_at = SECOND * 10;
        let cuts_at = changes_at + Duration::from_millis(seed % 60);
        let faults = vec![
            (SECOND * 6, Fault::Promote { node: 0 }),
            (changes_at, Fault::AtPrimary(Box::new(Fault::Reconfigure))),
            (cuts_at, cut(false, Stop::Lose, MOMENT * 2)),
            (cuts_at + MOMENT * 2, cut(true, Stop::Large, SECOND * 60)),
        ];
        let plan = Plan { seed, faults, safety: SECOND * 70, ..plan.clone() };
        let mut has_elected = false;
        let mut ahead_since = None;
        let result = World::new(&plan, Trace::new(None)).run_watched(|world| {
            let status = |node| world.process_at(node).map(|process| process.node.status());
            let others = || (1..plan.initial).filter_map(status);
            let is_ahead = status(0).is_some_and(|inviter| inviter.configuration == 2);
            if is_ahead && others().all(|own| own.configuration == 1) {
                let waited = world.now.since(*ahead_since.get_or_insert(world.now));
                assert!(waited < SECOND * 30, "seed {seed}: the others make no progress");
                has_elected |= others().any(|own| own.role == Role::Primary);
            }
        });
        assert_eq!(result, Ok(()), "seed {seed}");
        elections += usize::from(has_elected);
    }
    assert!(elections > 0, "no run gets there");
}

/// During an upgrade, a set without a checkpoint gets a new voter. The digest that the first checkpoint needs
/// must not wait for that voter's build [V7-58].
#[test]
fn a_voter_joins_a_set_without_a_checkpoint_during_an_upgrade() {
    // About one run in thirty with these faults has the right timing.
    let plan = pinned(9_501_767, Profile::Swarm);
    reach((0..600).map(|seed| Plan { seed, ..plan.clone() }), |world| {
        let newcomer = world.process_at(5).map(|process| process.node.status());
        world.plan.service.has_versions && newcomer.is_some_and(|status| status.configuration == 2)
    });
}

/// One of two voters has lost its log, and starts with the first list. The set has changed its members, and
/// has no checkpoint from which that voter could join [V7-104].
#[test]
fn a_member_with_an_empty_log_gets_a_first_checkpoint() {
    let plan = pinned(9_700_273, Profile::Swarm);
    reach((0..60).map(|seed| Plan { seed, ..plan.clone() }), |world| {
        world.counts.copied > 0 && world.nodes[0].soundness == Soundness::Lost && world.is_healed()
    });
}

/// The forged vote has to go to another member then [V7-47].
#[test]
fn the_first_secondary_of_a_new_set_becomes_its_primary() {
    let mut plan = Plan { seed: 20, ..pinned(7_200_887, Profile::Swarm) };
    let limits = &mut plan.node.limits;
    *limits = Limits::DEFAULT;
    limits.non_members = 8;
    limits.forwarded_bytes = 512;
    limits.forwarded_batches = 1;
    limits.batched_bytes = 5;
    limits.read_rounds = 1;
    limits.held_messages = 2;
    limits.history_hashes = 1;
    crate::reach_outcome(&plan, |outcome, log| {
        let leaders: String =
            log.iter().filter_map(|line| line.strip_suffix(" is primary: true")?.chars().last()).collect();
        outcome.counts.new_sets > 0 && leaders.starts_with("1110")
    });
}

/// The operator gives both members the state that a command has changed by chance, and corrects the build.
/// They must still have that state after a restart [V7-50].
#[test]
fn the_effect_of_a_stray_command_is_kept_across_restarts() {
    let faults = [(25, Fault::Unload { node: 0 }), (28, Fault::Unload { node: 1 })];
    let plans = sets(2, &faults).flat_map(|mut plan| {
        plan.service.has_digest = true;
        plan.service.has_versions = false;
        plan.service.stops_for_answers = false;
        plan.settings.max_log_len = 1 << 30;
        [0, 1].map(|node| {
            plan.service.incident = Some(Incident::Stray { node });
            plan.clone()
        })
    });
    reach(plans, |world| {
        let mut services = world.processes().filter_map(|process| process.machine.service());
        !world.incident_state.is_open()
            && world.counts.unloaded == 0
            && services.any(|service| service.has_strayed())
    });
}

/// The hole must be in an append of several pages and records, so the power fails while long requests
/// queue [STOR-20].
#[test]
fn a_sole_member_cannot_repair_a_hole() {
    let round = |second: u32| {
        let at = SECOND * second;
        let requests = (0..3).map(move |index| (at + MOMENT / 50 * index, Fault::LongRequest));
        requests.chain([(at + MOMENT * 3 / 2, Fault::Holes { node: 0, down: MOMENT })])
    };
    let plans = sets(1, &[]).map(|plan| Plan {
        repairs: true,
        zeroes_ahead: 0,
        sync: MOMENT,
        long_requests: true,
        writes: 1000,
        faults: (5..30).step_by(2).flat_map(round).collect(),
        ..plan
    });
    reach(plans, |world| world.checker.excuses.contains(Excuse::TornAppend));
}
