//! A bad build of the service, which an operator rolls out as the manual says and takes back. All other faults of the plan continue.

use std::time::Duration;

use rsl_core_protocol::types::Decree;

use super::checker::Violation;
use super::disk::Crash;
use super::process::Process;
use super::service::Flaw;
use super::soundness::voters_of;
use super::world::{Check, World};

impl World<'_> {
    fn says_it_is_ready(&self, process: &Process) -> bool {
        process.node.unready(process.clock.shows(self.now)).is_none()
    }

    /// One step of the operator. Returns whether the incident is over.
    pub(super) fn roll_out(&mut self, flaw: Flaw) -> bool {
        let has_flaw = |node: &usize| self.nodes[*node].build.flaw.is_some();
        let (bad, sound): (Vec<usize>, Vec<usize>) = (0..self.nodes.len()).partition(has_flaw);
        let has_stopped =
            |node: &usize| self.nodes[*node].process.as_ref().is_some_and(|process| process.state.differs());
        let is_noticed = bad.iter().any(has_stopped);
        let is_ready = |node: &usize| {
            self.nodes[*node].process.as_ref().is_some_and(|process| self.says_it_is_ready(process))
        };
        let may_continue = bad.iter().all(is_ready) && (bad.is_empty() || flaw != Flaw::Applies);
        let is_over = self.is_healing_overdue();
        if is_over || self.rng.chance(if is_noticed { 200 } else { 20 }) {
            for node in bad {
                let build = &mut self.nodes[node].build;
                (build.flaw, build.version) = (None, self.course.sound_version);
                self.restart_for_release(node);
            }
        } else if may_continue && !sound.is_empty() && self.rng.chance(400) {
            let node = self.rng.pick(&sound);
            if bad.is_empty() {
                self.course.proposed = self.checker.history.last_executed();
            }
            let build = &mut self.nodes[node].build;
            (build.flaw, build.version) = (Some((flaw, self.course.proposed)), self.course.sound_version + 1);
            self.restart_for_release(node);
        }
        is_over
    }

    /// Notes a case of "What nobody can detect": the only voter starts with a bad build, and no digest in its log follows the mistake.
    pub(super) fn note_start_of_release(&mut self, node: usize) {
        let (Some((flaw, past)), Some(process)) = (self.nodes[node].build.flaw, &self.nodes[node].process)
        else {
            return;
        };
        let (loaded, end) =
            (process.machine.restored_from.get(), process.node.core().status().accepted.decree);
        let wrong_until =
            if flaw == Flaw::Replays { Decree(past.0.saturating_sub(1)).max(loaded) } else { loaded };
        let is_covered = self
            .checker
            .population
            .agreed
            .iter()
            .any(|(agreed, entry)| *agreed > wrong_until && *entry <= end);
        let is_spoiled = process.machine.service().is_some_and(|service| service.is_spoiled());
        let may_spoil = is_spoiled || (flaw == Flaw::Replays && process.state.progress.executed() < past);
        let is_only_voter = self
            .checker
            .history
            .configurations()
            .next_back()
            .is_some_and(|(.., members)| voters_of(members) == [node]);
        self.course.is_unwitnessed |= may_spoil && !is_covered && is_only_voter;
    }

    fn restart_for_release(&mut self, node: usize) {
        let build = &self.nodes[node].build;
        self.trace.note(self.now, &[47, node as u64, build.version.into()], || {
            format!("node {node} gets version {} with the flaw {:?}", build.version, build.flaw)
        });
        if self.nodes[node].process.is_some() {
            self.crash(node, Crash::Kill, Duration::from_millis(50));
        }
    }

    /// The set has adopted the version of the bad build, so the operator gives the repaired build that version too.
    pub(super) fn roll_forward(&mut self, node: usize, why: &str) {
        let set =
            why.strip_prefix("the set has version ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        self.course.sound_version =
            self.course.sound_version.max(set.expect("the message names the version"));
        let build = &mut self.nodes[node].build;
        build.version = build.version.max(self.course.sound_version);
    }

    /// Checks that a sound build never gets a spoiled state, and that a member stops only if its state is spoiled [V7-58] [V7-59].
    pub(super) fn check_release(&self, node: usize, process: &Process) -> Check {
        let is_spoiled = process.machine.service().is_some_and(|service| service.is_spoiled());
        if is_spoiled && self.nodes[node].build.flaw.is_none() {
            return Err(Violation::new(
                "V7-59",
                format!("node {node} has a sound build and a spoiled state"),
            ));
        } else if process.state.differs() && !is_spoiled {
            let found = process.node.findings(process.clock.shows(self.now)).differences;
            return Err(Violation::new(
                "V7-58",
                format!("node {node} has a sound state, and has stopped: {found}"),
            ));
        }
        Ok(())
    }
}
