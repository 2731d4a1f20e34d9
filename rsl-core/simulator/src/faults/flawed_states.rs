//! Plants bugs in the service, and checks that the library does not rely on the affected member [V7-58].
//!
//! Either the service's database silently loses data (a *spoiled store*), or its digest function fails.
//! Unlike in `releases.rs`, the service's version stays the same. The bug is corrected when the other faults
//! end.
//!
//! | rule | broken when |
//! |---|---|
//! | ready unchecked | a member is ready with a spoiled store, or although all its digests have failed |
//! | promoted unchecked | a step of a wish gives a vote to a spoiled store whose member was never ready |

use std::collections::BTreeSet;
use std::time::Duration;

use rsl_core_node::Order;
use rsl_core_protocol::types::MemberSet;

use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::voters_of;
use crate::rng::Rng;
use crate::world::disk::Crash;
use crate::world::service::{FAILED_DIGEST, Planted};
use crate::world::{Check, World};

#[derive(Debug)]
pub(crate) struct FlawedStates {
    rng: Rng,
    /// The nodes that have been ready at some time.
    were_ready: BTreeSet<usize>,
}

impl FlawedStates {
    pub(crate) fn new(seed: u64) -> FlawedStates {
        FlawedStates { rng: Rng::new(seed, 106), were_ready: BTreeSet::new() }
    }
}

impl World<'_> {
    /// Decides whether the process that starts has the defect of the plan.
    pub(crate) fn plant_defect(&mut self, node: usize) {
        let Some((defect, share)) = self.plan.service.defect else { return };
        let has_defect = !self.is_healed() && self.flawed_states.rng.chance(share);
        self.nodes[node].build.planted = Planted::new(has_defect.then_some(defect));
    }

    /// The operator corrects the service, and deletes the spoiled stores. A digest works again without a
    /// restart.
    pub(crate) fn correct_defect(&mut self) {
        if self.plan.service.defect.is_none() {
            return;
        }
        for node in 0..self.nodes.len() {
            self.nodes[node].build.planted.correct();
            let is_spoiled = self.has_spoiled_store(node);
            // A copy that is under way may be spoiled too.
            let is_copying =
                self.nodes[node].process.as_ref().is_some_and(|process| process.state.progress.lacks_state());
            if is_spoiled || (is_copying && self.plan.service.spoils_stores()) {
                self.crash(node, Crash::Kill, Duration::from_millis(50));
            }
            if is_spoiled {
                self.empty_store(node);
            }
        }
    }

    /// Runs `rsl choose-state` if no majority is without that advice. This happens when a member with an
    /// older build has objected with the digest of a spoiled store, and was then upgraded.
    pub(crate) fn choose_state_where_needed(&mut self) {
        let is_advised = |node: usize| {
            let reason = self.process_at(node).and_then(|one| one.node.unready(one.clock.shows(self.now)));
            reason.is_some_and(|reason| reason.contains("rsl choose-state"))
        };
        if !self.plan.service.spoils_stores() || self.has_majority(|node| !is_advised(node)) {
            return;
        }
        let is_right = |node: &usize| is_advised(*node) && !self.has_spoiled_store(*node);
        if let Some(chosen) = (0..self.nodes.len()).find(is_right) {
            self.excuse(Excuse::UnwitnessedBuild, "liveness");
            self.order(chosen, Order::ChooseState);
        }
    }

    fn has_spoiled_store(&self, node: usize) -> bool {
        let machine = &self.nodes[node];
        let service = machine.process.as_ref().and_then(|process| process.machine.service());
        self.plan.service.spoils_stores()
            && (machine.store.is_spoiled() || service.is_some_and(|service| service.is_spoiled()))
    }

    /// Whether a planted failure of the digest has kept a node from proving its last checkpoint [V7-59].
    pub(crate) fn has_digest_failed_proof(&self, node: usize) -> bool {
        let failure =
            self.nodes[node].process.as_ref().and_then(|process| process.state.service.failed_save(true));
        failure.is_some_and(|why| why.contains(FAILED_DIGEST))
    }

    /// Checks the readiness of a node after its turn.
    pub(crate) fn check_flawed_state(&mut self, node: usize) -> Check {
        if self.plan.service.defect.is_none() {
            return Ok(());
        }
        if self.checker.population.has_spoiled_digest() {
            // "What nobody can detect": a majority of the voters has lost the same data.
            self.incident_state.is_unwitnessed = self.plan.service.spoils_stores();
            return Err(Violation::new("V7-58", "the voters agree on the digest of a spoiled store"));
        }
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let is_spoiled = self.has_spoiled_store(node);
        if process.state.progress.is_refuted() && !is_spoiled {
            return Err(Violation::new("V7-58", format!("node {node} has a sound state, and has stopped")));
        } else if !process.is_ready(self.now) {
            return Ok(());
        }
        self.flawed_states.were_ready.insert(node);
        let why = if is_spoiled {
            "its store has lost data"
        } else if process.machine.service().is_some_and(|service| service.have_all_digests_failed()) {
            "all its digests have failed"
        } else {
            return Ok(());
        };
        Err(Violation::new("ready unchecked", format!("node {node} is ready, although {why}")))
    }

    /// Checks the members that a step of a wish makes voters.
    pub(crate) fn check_promotions(&self, present: &MemberSet, next: &MemberSet) -> Check {
        for node in voters_of(next) {
            let is_new = !voters_of(present).contains(&node);
            if is_new && self.has_spoiled_store(node) && !self.flawed_states.were_ready.contains(&node) {
                let text = format!("node {node} gets a vote, although its store has lost data");
                return Err(Violation::new("promoted unchecked", text));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rsl_core_protocol::types::RareBranch::{DigestFailed, LoadRefuted};

    use crate::plan::Plan;
    use crate::{Profile, simulate_plan};

    /// [V7-58]
    #[test]
    fn no_state_counts_before_it_is_checked() {
        for (seed, branch) in [(13, DigestFailed), (74, LoadRefuted)] {
            let plan = Plan::at_one_site(seed, Profile::Swarm);
            // The plan has the defect. The timing decides whether a run meets it.
            let is_reached = (seed..seed + 60).any(|timing| {
                let outcome = simulate_plan(&Plan { seed: timing, ..plan.clone() }, None);
                assert_eq!(outcome.violation, None, "plan {seed} with seed {timing}");
                outcome.rare[branch as usize] > 0
            });
            assert!(is_reached, "plan {seed} does not reach {branch:?}");
        }
    }
}
