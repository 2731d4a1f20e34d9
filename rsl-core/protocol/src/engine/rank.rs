//! The order in which the members should lead [V7-71].
//!
//! A rank only moves elections and handovers in time, so the members need not agree on it.

use std::collections::{BTreeMap, BTreeSet};

use super::context::Context;
use crate::types::MemberId;

/// The priority of a member that has set none.
pub const DEFAULT_PRIORITY: u32 = 1;

/// The members whose priority differs from [`DEFAULT_PRIORITY`]. They may include this replica.
pub type Priorities = BTreeMap<MemberId, u32>;

/// A greater rank leads first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Witness,
    Priority(u32),
}

impl Rank {
    /// The rank of a full member that leads only while no other one can.
    pub(super) const LAST: Rank = Rank::Priority(0);
}

impl Context {
    pub(super) fn priority_of(&self, member: MemberId) -> u32 {
        self.priorities.get(&member).copied().unwrap_or(DEFAULT_PRIORITY)
    }

    pub(super) fn rank_of(&self, member: MemberId) -> Rank {
        if self.has_witness && self.configuration.members.is_witness(member) {
            Rank::Witness
        } else {
            Rank::Priority(self.priority_of(member))
        }
    }

    pub(super) fn own_rank(&self) -> Rank {
        self.rank_of(self.settings.member)
    }

    /// The number of different ranks above this replica's, among the voters other than the last primary.
    pub(super) fn ranks_above(&self) -> u32 {
        let own = self.own_rank();
        let others = self.voters().filter(|member| *member != self.promised.member);
        let above: BTreeSet<Rank> =
            others.map(|member| self.rank_of(member)).filter(|rank| *rank > own).collect();
        u32::try_from(above.len()).unwrap_or(u32::MAX)
    }
}
