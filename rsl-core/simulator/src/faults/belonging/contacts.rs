//! Tracks how long each pair of machines has been connected without a fault. A check may blame a member for
//! missing another's fork or lost data only if the two have had enough time to exchange their reports.

use std::time::Duration;

use crate::world::World;
use crate::world::network::ProcessId;

impl World<'_> {
    /// Records that a replica has greeted the process on another machine. A closed connection does not end
    /// that contact.
    pub(crate) fn note_contact(&mut self, from: ProcessId, to: ProcessId) {
        if self.plan.slips.is_some() {
            self.account.contacts.entry((from.node, to.node)).or_insert(self.now);
        }
    }

    pub(crate) fn end_contacts(&mut self, node: usize) {
        self.account.contacts.retain(|(from, to), _| *from != node && *to != node);
    }

    /// How long two machines have been in contact, in either direction.
    pub(super) fn contact_time(&self, one: usize, other: usize) -> Duration {
        let pairs = [(one, other), (other, one)];
        let since = pairs.iter().filter_map(|pair| self.account.contacts.get(pair)).min();
        since.map_or(Duration::ZERO, |since| self.now.since(*since))
    }

    /// Whether a fault may keep this machine from handling or storing what it is told in time.
    fn is_hindered(&self, node: usize) -> bool {
        let conditions = &self.nodes[node].conditions;
        let fault_ends = [
            conditions.slow_disk_until,
            conditions.full_disk_until,
            conditions.slow_execution_until,
            conditions.hung_disk_until,
            conditions.hung_execution_until,
            conditions.gate_closed_until,
        ];
        let has_fault = conditions.broken.is_some() || fault_ends.iter().any(|until| *until > self.now);
        let is_frozen = self.process_at(node).is_some_and(|process| process.frozen_until > self.now);
        has_fault || is_frozen
    }

    /// Ends the contacts with machines that are no peers any more. A contact that a fault disturbs begins
    /// anew.
    pub(super) fn review_contacts(&mut self) {
        let mut contacts = std::mem::take(&mut self.account.contacts);
        contacts.retain(|&(from, to), since| {
            let Some(pid) = self.pid_of(from) else { return false };
            if self.peer_at(pid, to).is_none() {
                return false;
            }
            let is_either_hindered = self.is_hindered(from) || self.is_hindered(to);
            if is_either_hindered || !self.network.is_reliable(pid, to, self.now) {
                *since = self.now;
            }
            true
        });
        self.account.contacts = contacts;
    }
}
