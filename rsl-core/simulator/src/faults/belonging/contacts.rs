//! Tracks how long each pair of machines has been connected without a fault. A check may blame a member for
//! missing another's fork or lost data only if the two have had enough time to exchange their reports.

use std::time::Duration;

use crate::world::network::End;
use crate::world::{Conditions, World};

impl World<'_> {
    /// Records that a replica has greeted the process on another machine. A closed connection does not end
    /// that contact.
    pub(crate) fn note_contact(&mut self, from: End, to: End) {
        if self.plan.slips.is_some() {
            self.account.contacts.entry((from.node, to.node)).or_insert(self.now);
        }
    }

    pub(crate) fn end_contacts(&mut self, node: usize) {
        self.account.contacts.retain(|(from, to), _| *from != node && *to != node);
    }

    /// How long two machines have been in contact, in either direction.
    pub(super) fn contact(&self, one: usize, other: usize) -> Duration {
        let pairs = [(one, other), (other, one)];
        let since = pairs.iter().filter_map(|pair| self.account.contacts.get(pair)).min();
        since.map_or(Duration::ZERO, |since| self.now.since(*since))
    }

    /// Whether a fault may keep this machine from handling or storing what it is told in time.
    fn is_hindered(&self, node: usize) -> bool {
        let known = &self.nodes[node];
        let Conditions {
            slow_disk, full_disk, slow_execution, hung_disk, hung_execution, gate_closed, ..
        } = known.conditions;
        let frozen_until = known.process.as_ref().map(|process| process.frozen_until);
        let ends = [slow_disk, full_disk, slow_execution, hung_disk, hung_execution, gate_closed];
        known.conditions.broken.is_some() || ends.into_iter().chain(frozen_until).any(|end| end > self.now)
    }

    /// Ends the contacts with machines that are no peers any more. A contact that a fault disturbs begins
    /// anew.
    pub(super) fn review_contacts(&mut self) {
        let mut contacts = std::mem::take(&mut self.account.contacts);
        contacts.retain(|&(from, to), since| {
            let Some(end) = self.end(from).filter(|end| self.peer_at(*end, to).is_some()) else {
                return false;
            };
            if !self.network.is_reliable(end, to, self.now) || self.is_hindered(from) || self.is_hindered(to)
            {
                *since = self.now;
            }
            true
        });
        self.account.contacts = contacts;
    }
}
