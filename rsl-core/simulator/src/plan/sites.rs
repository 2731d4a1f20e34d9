//! Draws what a set with several sites uses: witnesses, ranks, compressed checkpoints and near copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Incident, Plan, member, member_set, node};
use crate::rng::Rng;
use crate::world::service::Flaw;
use rsl_core_protocol::engine::DEFAULT_PRIORITY;
use rsl_core_protocol::types::{MemberSet, Node};

/// The roles and the settings by which the machines differ. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sites {
    /// The machines that run `rsl witness`.
    pub(crate) witnesses: BTreeSet<usize>,
    /// The machines with the setting `lead_priority`.
    pub(crate) priorities: BTreeMap<usize, u32>,
    /// The machines with the setting `compress`.
    pub(crate) compressing: BTreeSet<usize>,
}

impl Sites {
    pub(crate) fn priority_of(&self, node: usize) -> u32 {
        self.priorities.get(&node).copied().unwrap_or(DEFAULT_PRIORITY)
    }
}

impl Plan {
    /// Call it last, because the roles have to fit the members and the incident.
    pub(crate) fn with_sites(mut self) -> Plan {
        if !self.service.is_replicated && !self.service.stores_state {
            return self;
        }
        let rng = &mut Rng::new(self.seed, 151);
        let nodes = 0..self.size();
        if rng.chance(300) {
            self.sites.priorities = nodes.clone().map(|node| (node, rng.pick(&[0, 1, 1, 2, 2, 7]))).collect();
        }
        let compressing_per_mille = rng.pick(&[0, 0, 0, 0, 500, 1000]);
        self.sites.compressing = nodes.filter(|_| rng.chance(compressing_per_mille)).collect();
        let limits = &mut self.node.limits;
        limits.far_copy_bytes = rng.pick(&[limits.far_copy_bytes, 1, 2_000]);
        limits.batched_bytes_for_witness = rng.pick(&[limits.batched_bytes_for_witness, 1_000]);
        let allows_witnesses =
            !self.service.stores_state && !self.has_legacy() && self.lowest.has_relinquish();
        if allows_witnesses && rng.chance(400) {
            self.add_witnesses(rng);
        }
        self
    }

    /// Makes witnesses of some founders, if the set is large enough, and of some machines that join later.
    fn add_witnesses(&mut self, rng: &mut Rng) {
        let with_own_build = match self.service.incident {
            Some(Incident::BadBuild { node } | Incident::Stray { node }) => Some(node),
            Some(Incident::Poison { immune }) => immune,
            _ => None,
        };
        let mut founders: Vec<usize> =
            (0..self.initial).filter(|node| Some(*node) != with_own_build).collect();
        let allowed = (self.initial / 2).min(self.initial.saturating_sub(2));
        for _ in 0..rng.pick(&[1, 1, 1, allowed]).min(allowed) {
            self.sites.witnesses.insert(founders.swap_remove(rng.index(founders.len())));
        }
        let joiners = self.initial..self.size();
        self.sites.witnesses.extend(joiners.filter(|_| rng.chance(300)));

        // These two mistakes are planted at one member, because the others outvote it. That takes more full
        // members than a bare majority with witnesses has [V7-74].
        let members = self.members();
        let first_full = self.full_founders().next().map(member);
        if !members.has_voting_witness()
            || !members.has_majority(|id| Some(id) == first_full || members.is_witness(id))
        {
            return;
        }
        match self.service.incident {
            Some(Incident::BadBuild { node }) => {
                self.service.incident = Some(Incident::Poison { immune: Some(node) });
            }
            Some(Incident::BadRelease(Flaw::Applies)) => self.add_release(Flaw::AppliesAtSeveral),
            _ => {}
        }
    }

    /// The founders that run the service.
    pub(crate) fn full_founders(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.initial).filter(|node| !self.sites.witnesses.contains(node))
    }

    /// The entry of a machine in a list of members.
    pub(crate) fn entry_of(&self, machine: usize) -> Node {
        if self.sites.witnesses.contains(&machine) { node(machine).as_witness() } else { node(machine) }
    }

    /// The list of these machines, each with its role. It may have too many witnesses.
    pub(crate) fn list_of(&self, machines: impl IntoIterator<Item = usize>) -> Arc<MemberSet> {
        let nodes = machines.into_iter().map(|machine| self.entry_of(machine)).collect();
        Arc::new(MemberSet { nodes, cookie: member_set([]).cookie.clone() })
    }
}
