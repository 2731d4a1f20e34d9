//! Tells a member whether it may help to start (*found*) a new set.
//!
//! An empty directory looks the same in a new set and after a lost disk. So the member relies on what the
//! others announce: whether they have the same list of members, and whether any of them knows of log entries.

use super::SetIdentity;
use crate::engine::Founding;
use crate::types::MemberId;

impl SetIdentity {
    /// Determines from the members' announcements whether and how a new set may be founded [V7-54].
    #[must_use]
    pub fn founding(&self) -> Founding {
        // Ignore members of another set. A set that is restored from a backup may be founded while members of
        // the old set are still running.
        let peers = || self.announced_peers().filter(|peer| self.is_known(peer.member));
        // `voted_in` is 0 for a member that has never voted, so it must not match configuration 0.
        let configuration = self.configuration.max(1);
        if peers().any(|peer| peer.contradicts(self.own_list())) {
            Founding::ListsDiffer
        } else if peers().any(|peer| peer.voted_in >= configuration) {
            Founding::Over
        } else if let Some(founder) = peers().find(|peer| peer.is_founder) {
            Founding::From(founder.member)
        } else {
            Founding::Open
        }
    }

    /// Returns true if a configured member reports that the set has had log entries, in its own log or in
    /// another member's.
    #[must_use]
    pub fn has_met_history(&self) -> bool {
        self.announced_peers().any(|peer| peer.voted_in > 0 || peer.has_met_history)
    }

    /// Returns two bit masks with one bit per member, in order of member id. The first marks the members that
    /// this replica has heard from since it started. The second marks the members that its peers report
    /// having [met](crate::wire::Supplement::met). Only peers with the same member list as this replica
    /// count.
    #[must_use]
    pub fn founders_met(&self) -> (u64, u64) {
        let mut heard = 0;
        let mut met_by_peers = 0;
        for &member in self.ports.keys() {
            if self.sender_filter.has_heard_from(member) {
                heard |= self.bit_of(member);
            }
            if let Some(peer) = self.sender_filter.last_caller(member)
                && peer.list == self.own_list()
                && let Some(supplement) = peer.supplement
            {
                met_by_peers |= supplement.met;
            }
        }
        // The peers' masks include this replica, so clear its bit.
        (heard, met_by_peers & !self.bit_of(self.member))
    }

    /// The bit that stands for `member` in a mask. Members after the first 64 have none.
    fn bit_of(&self, member: MemberId) -> u64 {
        let all_members = self.ports.keys().chain([&self.member]);
        let index = all_members.filter(|other| **other < member).count();
        if index < 64 { 1 << index } else { 0 }
    }
}
