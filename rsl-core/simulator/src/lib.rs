//! The simulator: a cluster of production replicas on simulated disks, network and clocks, everything decided
//! by one seed.
//!
//! It runs the node that ships (`rsl-core-node`), with its start, its files and the core of `Replicated`.
//! Only clock, disk, network, application and scheduler are simulated. A run has two phases. In the *safety*
//! phase anything may go wrong, and no rule may be broken. Then the faults end (the *healing*), and the
//! *liveness* phase begins: a sound majority must serve while the other members stay broken, and after their
//! repair every member must work.
//!
//! | file | duty |
//! |---|---|
//! | `plan.rs` | what a seed determines: cluster, settings, and faults (`plan/fault.rs`, `plan/swarm.rs`, `plan/slips.rs`) |
//! | `world/` | the scheduler, and the machines, disks, network, processes, clients and operators |
//! | `faults/` | what goes wrong: failures of machines, and mistakes of operators and services |
//! | `checks/` | the rules of safety and liveness, the fault model, and the excuses |
//! | `overload/` | workloads that run with and without the limit on a member's writes |
//! | `rng.rs`, `trace.rs`, `counts.rs` | random choices; the trace and its hash; event counters |
//!
//! # What is checked, and where
//!
//! | rule | when | function |
//! |---|---|---|
//! | PROTO-5, 20, 23 | a vote is proposed | `History::proposed`: the previous decree is chosen; a ballot's decrees are consecutive, and within its configuration |
//! | PROTO-6, 7 | a vote or Prepare leaves | `History::proposed`, `Checker::sent_vote`: one value and the same bytes for a position; the ballot is the sender's, and durable |
//! | PROTO-11, 13 | a vote is acknowledged or durable at its owner | `History::acked`: one value for a position; one value chosen for a decree |
//! | PROTO-12, 19 | a decree is executed | `History::executed`, `Checker::called`: chosen, in order, the same value and the same state hash everywhere |
//! | PROTO-14, 26 | a replica starts | `Checker::recovered`: no durable promise or vote is gone, unless the replica knows that it must fetch it again |
//! | PROTO-15, 17, 21 | a PrepareAccepted leaves | `Checker::sent_promise`: durable, not below an earlier promise, reports what was acknowledged |
//! | PROTO-16, 17 | a VoteAccepted leaves | `Checker::sent_vote_accepted`, `History::acked` |
//! | PROTO-18 | a record is appended | `Checker::appended` |
//! | PROTO-21 | a chosen value is proposed again | follows from PROTO-11 and PROTO-13: another value would be chosen in the end |
//! | PROTO-22 | a VoteAccepted leaves | PROTO-17: no vote below the promised ballot is acknowledged |
//! | PROTO-24 | a checkpoint appears or is loaded | `Checker::checkpoint`, `Checker::called`: header, next vote, state hash of its decree |
//! | PROTO-25 | a replica starts | `Start::check` |
//! | PROTO-99, 168, DEC-12 | a request ends | `World::answered`, `Checker::close_request`, `Checker::ended`: executed or aborted once, none left, none after the last one |
//! | PROTO-141 | a configuration is entered | `Checker::entered` |
//! | PROTO-180, 183 | a client reads | `Checker::read`: the state of the history, never older than what the client has seen |
//! | V7-26, V7-27 | an identity is settled, a message arrives | `World::check_identity`, `World::observe`: one identity for all, and no member is taken for a stranger |
//! | V7-12 | a record is appended | `Checker::appended`: an acknowledged vote is replaced only by a higher ballot |
//! | V7-18 | a transfer is given up | `World::check_learned`: what an intact log holds can be learned |
//! | PROTO-19, HARD-395 | a member votes or answers | `Checker::sent_status`, `Checker::check_log_end`: what it calls chosen is chosen; it holds what was chosen with its help |
//! | HARD-395 | a member votes after a loss | `Checker::check_first_vote_after_loss`: it has heard from all others |
//! | HARD-398 | a replica starts | `Start::check`: a start on a sound directory reports no loss |
//! | consistent reads | a read gets its decree, or is answered | `World::index_reads`, `World::check_read`: not before any decree that was executed when it began |
//! | at most once, outcomes | a service executes a decree | `Population::executed`: a numbered request is applied once, a repeat gets the first answer |
//! | V7-39 | a forwarded request is given back | `World::check_forwards`: it gets its answer while the primary stays |
//! | V7-49 | a node has had a turn | `World::check_service`: no difference is found unless one was planted |
//! | V7-50, V7-52 | a mistake of the service was planted | `World::attend_incident`: the manual's procedure ends the incident; a command is skipped everywhere or nowhere |
//! | V7-51 | a request gets its time | `Population::admit`: wrong clocks of a minority do not affect that time |
//! | V7-53 | a service executes a decree | `Audit::executed`: the set has the version that a command needs; `World::note_service_end`: no original member is too old |
//! | V7-68, no harm | a workload has run twice | `overload::promise`: the limit fails no write of a set that is not near its capacity, and delays none by much |
//! | stored state | a replica starts | `Start::run`: a state on disk fits its sound directory |
//! | liveness | the faults have ended | `World::poll_liveness`, `World::must_serve`: a sound majority serves |
//! | liveness | a minority stays broken | `World::watch_outage`: the others serve in time, without an operator |
//! | liveness | all are healed | `World::examine`: each member is ready, reads, forwards, and takes over |
//! | quiet | all are examined | `World::watch_quiet`: digests keep to their share of the time, and an idle set stops writing |
//! | non-voting | a message leaves | `Checker::sent`: a non-voting member sends no Prepare, promise, vote or acknowledgement |
//! | V7-71 | all are healed | `World::examine`, `World::check_lead`: the lead goes to the highest rank, and not to an equal one |
//! | V7-72, V7-73 | a witness votes or proposes | `World::check_files_of_witness`, `World::check_proposal`: its files give the whole state; it proposes no new request |
//! | checked change | a primary accepts it | `World::submit_change`: a majority of the new voters runs |
//! | new set | a tool has run | `World::make_new_set`: the set serves, with all that a directory had executed |
//! | linearizability | a request is executed | `Checker::ended_well`: it follows all requests that were answered before it was submitted |
//! | XFER-34, 42 | a save, a clean-up | `Checker::saving`, `check_served` |
//! | short turns | every second turn | `World::run_node` calls `ReplicaNode::checked_turn`: the steps that a short turn skips are run too, and must have no effect |

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(test)]
mod busy;
mod checks;
mod counts;
mod faults;
mod overload;
mod plan;
mod rng;
#[cfg(test)]
mod schedules;
mod trace;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use checks::checker::Violation;
pub use checks::excuses::{Excuse, Excuses, Scope};
pub use counts::Counts;
use plan::Plan;
pub use plan::{Defaults, Profile};
use rsl_core_protocol::types::RareBranch;
pub use trace::Printer;
use trace::Trace;
use world::World;

/// The result of simulating one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// Hash of everything that happened; equal hashes mean equal runs.
    pub trace: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// What happened how often.
    pub counts: Counts,
    /// How often each of [`RareBranch::ALL`] was reached.
    pub rare: Vec<u64>,
    /// What the run was forgiven.
    pub excuses: Excuses,
    /// The first rule that was broken.
    pub violation: Option<Violation>,
}

impl Outcome {
    fn of(world: &World<'_>, violation: Option<Violation>) -> Outcome {
        Outcome {
            seed: world.plan.seed,
            trace: world.trace_hash(),
            simulated: Duration::from_micros(world.now().0),
            counts: world.counts(),
            rare: RareBranch::ALL.iter().map(|branch| branch.take_count()).collect(),
            excuses: world.checker.excuses,
            violation,
        }
    }
}

/// Simulates a seed; `print` takes the log. A panic of the code under test counts as a violation.
pub fn simulate(seed: u64, profile: Profile, print: Option<Printer<'_>>) -> Outcome {
    if profile == Profile::Overload {
        return overload::simulate(seed, print);
    }
    simulate_plan(&Plan::new(seed, profile), print)
}

/// Whether the set of a seed has a witness, or may get one.
#[must_use]
pub fn has_witness(seed: u64, profile: Profile) -> bool {
    let plan = if profile == Profile::Overload { overload::plan_of(seed) } else { Plan::new(seed, profile) };
    !plan.sites.witnesses.is_empty()
}

/// Calls `run`, and returns the rule that it breaks. A panic counts as a violation too.
fn violation_of(run: impl FnOnce() -> Result<(), Violation>) -> Option<Violation> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(result) => result.err(),
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Some(Violation::new("panic", text.unwrap_or_default()))
        }
    }
}

fn simulate_plan(plan: &Plan, print: Option<Printer<'_>>) -> Outcome {
    let mut world = World::new(plan, Trace::new(print));
    let violation = violation_of(|| world.run());
    Outcome::of(&world, violation)
}

/// Runs the faults of a plan with the timings from its seed on, until a run `is_wanted`. None may break a
/// rule.
#[cfg(test)]
#[track_caller]
fn reach_outcome(plan: &Plan, mut is_wanted: impl FnMut(&Outcome, &[String]) -> bool) {
    for seed in (plan.seed..).take(600) {
        let mut log = Vec::new();
        let outcome =
            simulate_plan(&Plan { seed, ..plan.clone() }, Some(&mut |line| log.push(line.to_owned())));
        assert_eq!(outcome.violation, None, "seed {seed}");
        if is_wanted(&outcome, &log) {
            return;
        }
    }
    panic!("no run gets there");
}

/// Describes the faults that a failing seed needs in order to fail. It leaves faults out as long as the same
/// rule is still broken, for at most `attempts` runs. `None` if it passes, or its profile has no faults.
#[must_use]
pub fn shrink(seed: u64, profile: Profile, attempts: usize) -> Option<Vec<String>> {
    if profile == Profile::Overload {
        return None;
    }
    let mut plan = Plan::new(seed, profile);
    let rule = simulate_plan(&plan, None).violation?.rule;
    let mut runs_left = attempts;
    let mut chunk_len = plan.faults.len().div_ceil(2);
    while chunk_len > 0 && runs_left > 0 {
        let mut start = 0;
        while start < plan.faults.len() && runs_left > 0 {
            runs_left -= 1;
            let mut shorter = plan.clone();
            let end = (start + chunk_len).min(plan.faults.len());
            shorter.faults.drain(start..end);
            let violation = simulate_plan(&shorter, None).violation;
            if violation.is_some_and(|violation| violation.rule == rule) {
                plan = shorter;
            } else {
                start += chunk_len;
            }
        }
        chunk_len = if chunk_len == 1 { 0 } else { chunk_len.div_ceil(2) };
    }
    Some(plan.faults.iter().map(|(at, fault)| format!("{:.3} {fault:?}", at.as_secs_f64())).collect())
}
