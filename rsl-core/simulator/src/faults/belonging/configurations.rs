//! Records the committed configurations, to check that a membership change which reports success has
//! happened.
//!
//! Normally the checker's history has them. That history is no longer updated once an operator's mistake (a
//! *slip*) allows forks, so this module then collects them from each member. Two forks may have different
//! configurations with the same number.

use std::sync::Arc;

use crate::checks::checker::Violation;
use crate::world::{Check, FIRST_SET, World};
use rsl_core_node::Action;
use rsl_core_protocol::engine::Apply;
use rsl_core_protocol::types::MemberSet;

impl World<'_> {
    /// Records the configurations that a host commits or enters. A commit counts by itself, because
    /// `Action::Peers` may wait for a write of the identity file.
    pub(crate) fn account_for_configurations(&mut self, host: usize, actions: &[Action]) {
        // Until the first slip the checker records them. The hosts of an unrelated second set do not count.
        if !self.history_may_fork() || self.network.addresses.set_of(host) != FIRST_SET {
            return;
        }
        for action in actions {
            match action {
                Action::Peers(entered) => self.note_decided(entered.number, &entered.members),
                Action::Apply(work) => {
                    for apply in work {
                        if let Apply::Execute { vote, .. } = apply
                            && let Some(members) = vote.reconfiguration()
                        {
                            self.note_decided(vote.header().configuration + 1, members);
                        }
                    }
                }
                _ => {}
            }
        }
    }

    fn note_decided(&mut self, number: u32, members: &Arc<MemberSet>) {
        let configuration = (number, Arc::clone(members));
        if number > 0 && !self.account.entered.contains(&configuration) {
            self.account.entered.push(configuration);
        }
    }

    /// The numbers and members of all decided configurations.
    pub(crate) fn decided_configurations(&self) -> Vec<(u32, &MemberSet)> {
        let before_slip = self.checker.history.configurations().map(|(number, _, members)| (number, members));
        let after_slip = self.account.entered.iter().map(|(number, members)| (*number, &**members));
        before_slip.chain(after_slip).collect()
    }

    /// The oldest configuration on which a call that begins now may base its answer. After a slip, that is
    /// the newest one in which the set has acknowledged a request.
    pub(crate) fn configuration_floor(&self) -> u32 {
        if self.history_may_fork() {
            self.account.configuration_number
        } else {
            self.checker.history.configurations().next_back().map_or(0, |(number, ..)| number)
        }
    }

    /// Judges an answer from an outdated configuration as a stale read: only an undetectable fork excuses it.
    pub(crate) fn judge_outdated_answer(&mut self, host: usize, violation: Violation) -> Check {
        let excuse = if self.history_may_fork() { self.excuse_for_fork(host) } else { None };
        self.forgive(violation, excuse.as_slice())
    }
}
