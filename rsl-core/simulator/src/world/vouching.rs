//! Simulates an operator who runs `rsl vouch`.
//!
//! A member with a new directory waits before it votes, because it cannot tell that directory from a wiped
//! one. Normally the other members admit it. Where they cannot, the operator *vouches* for the directory,
//! which ends the wait. The liveness phase does so only in the cases that the manual names, and counts an
//! excuse each time.

use std::path::Path;

use super::World;
use super::process::DIRECTORY;
use crate::checks::excuses::Excuse;
use crate::checks::soundness::Soundness;
use rsl_core_protocol::types::Ballot;
use rsl_core_storage::tools::vouch;

impl World<'_> {
    /// Runs `rsl vouch` wherever the manual says that a member waits for it.
    pub(crate) fn vouch_where_needed(&mut self) {
        if self.do_new_directories_need_operator() {
            for node in 0..self.nodes.len() {
                // A node that a change has admitted must vote without this help.
                if !self.is_admitted_by_change(node) {
                    self.vouch_if_new(node);
                }
            }
        }
        self.vouch_for_missing_identities();
    }

    /// Whether the set has a history, and cannot admit new directories by itself.
    fn do_new_directories_need_operator(&self) -> bool {
        let has_anybody_voted = self.nodes.iter().any(|node| node.soundness != Soundness::New);
        let has_anybody_promised = self.processes().any(|process| process.node.promised() > Ballot::EMPTY);
        let has_history = has_anybody_voted || has_anybody_promised;
        if !has_history {
            // The new directories found the set together.
            return false;
        }

        let is_sound_and_present = |node: usize| self.is_sound(node) && !self.absent.contains(&node);
        if self.has_majority(is_sound_and_present) {
            // That majority admits them.
            return false;
        }

        // Fewer voters may be enough to admit them, if all members answer.
        let may_vote =
            |node: usize| self.is_sound(node) || (self.is_intact(node) && self.is_admitted_by_change(node));
        !self.can_admit_without_majority(may_vote)
    }

    /// Vouches for a waiting directory if it has never voted. That is always safe, because it has lost
    /// nothing.
    pub(crate) fn vouch_if_new(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let Some(process) = &machine.process else { return };
        let waits_to_vote = process.must_relearn() && !process.files.directory().is_vouched();
        if machine.soundness == Soundness::New && waits_to_vote {
            if self.is_healed() {
                self.excuse(Excuse::UnadmittedMajority, "liveness");
            }
            self.run_vouch(node);
        }
    }

    /// Vouches for the intact members that lack the identity of the set, if they may have nobody to learn it
    /// from. The manual says: "In a set of three, both other members must run and have the identity.
    /// Otherwise an operator ends the wait."
    fn vouch_for_missing_identities(&mut self) {
        let may_lack_source = self.identity_is_lost || !self.absent.is_empty();
        if !may_lack_source || !self.is_half_of_progress_time_gone() {
            return;
        }
        for node in 0..self.nodes.len() {
            let runs_unvouched =
                self.process_at(node).is_some_and(|process| !process.files.directory().is_vouched());
            if runs_unvouched && self.is_intact(node) && !self.knows_identity(node) {
                self.excuse(Excuse::UnknownIdentity, "liveness");
                self.run_vouch(node);
            }
        }
    }

    /// Runs `rsl vouch` on a node's directory.
    fn run_vouch(&mut self, node: usize) {
        // Even a failed command may leave its file.
        self.has_operator_allowed_founding = true;
        // On a failing disk the operator tries again later.
        if vouch(&self.nodes[node].disk, Path::new(DIRECTORY)).is_ok() {
            self.trace.note(self.now, &[26, node as u64], || format!("the operator vouches for node {node}"));
            if let Some(pid) = self.pid_of(node) {
                self.wake(pid, self.now);
            }
        }
    }
}
