//! Tells a member whether it may help to start (*found*) a new set.
//!
//! An empty directory looks the same in a new set and after a lost disk. So the member relies on what the
//! others announce: whether they have the same list of members, and whether any of them knows of log entries.

use super::SetIdentity;
use crate::engine::Founding;

impl SetIdentity {
    /// Determines from the members' announcements whether and how a new set may be founded [V7-54].
    #[must_use]
    pub fn founding(&self) -> Founding {
        let stated = self.ports.keys().filter_map(|member| self.sender_filter.member(*member)?);
        // Ignore members of another set. A set that is restored from a backup may be founded while members of
        // the old set are still running.
        let stated = stated.filter(|known| self.is_known(known.member));
        if stated.clone().any(|known| known.contradicts(self.list())) {
            Founding::ListsDiffer
        } else if stated.clone().any(|known| known.voted_in >= self.configuration.max(1)) {
            Founding::Over
        } else {
            stated
                .into_iter()
                .find(|known| known.is_founder)
                .map_or(Founding::Open, |known| Founding::From(known.member))
        }
    }

    /// Returns true if a configured member reports that the set has had log entries, in its own log or in
    /// another member's.
    #[must_use]
    pub fn has_met_history(&self) -> bool {
        self.ports
            .keys()
            .filter_map(|member| self.sender_filter.member(*member)?)
            .any(|known| known.voted_in > 0 || known.has_met_history)
    }

    /// Returns two bit masks with one bit per member, in order of member id. The first marks the members that
    /// this replica has heard from since it started. The second marks the members that its peers report
    /// having [met](crate::wire::Supplement::met). Only peers with the same member list as this replica
    /// count.
    #[must_use]
    pub fn founders_met(&self) -> (u64, u64) {
        let mut heard = 0;
        let mut stated = 0;
        for (index, member) in self.ports.keys().enumerate() {
            let Some(known) = self.sender_filter.member(*member) else { continue };
            // `ports` lacks this replica, so the members after it move up by one place.
            let place = u32::try_from(index + usize::from(self.member < *member)).ok();
            heard |= place.and_then(|place| 1_u64.checked_shl(place)).unwrap_or(0);
            let supplement =
                known.filter(|known| known.list == self.list()).and_then(|known| known.supplement);
            stated |= supplement.map_or(0, |supplement| supplement.met);
        }
        // The peers' bit sets include this replica, so clear this replica's bit.
        let own = u32::try_from(self.ports.keys().filter(|member| **member < self.member).count()).ok();
        (heard, stated & !own.and_then(|place| 1_u64.checked_shl(place)).unwrap_or(0))
    }
}
