//! The invariants of what a running replica records about its directory, and of what it announces.

use super::IdentityState;
use crate::engine::Role;
use crate::node::context::Context;

impl IdentityState {
    /// Whether the directory may still leave its set for another one [V7-48] [V7-55].
    pub(crate) const fn may_change_set(&self) -> bool {
        self.record.is_provisional || self.record.past.is_cleaned
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        let IdentityState { record, machine, generations, .. } = self;
        let core = &cx.core;
        let number = cx.configuration_number();
        assert!(!self.is_urgent, "an urgent change is written with the records of its turn");
        assert!(record.generation == generations.own(), "the identity file has the generation [V7-46]");
        let announced = machine.announcement().voting_status;
        assert!(announced == Some(generations.voting_status()), "the voting status is announced [V7-46]");
        assert!(record.differs.is_some() == cx.state.differs(), "a divergence survives a restart [V7-47]");
        assert!(!record.past.is_cleaned || core.must_relearn(), "a voter stays in its set [V7-55]");

        let settled = machine.settled();
        let is_recorded = settled.is_none() || settled == record.identity.claim.settled;
        assert!(is_recorded, "a settled identity is in the identity file [V7-26]");
        assert!(settled == *cx.state.set_identity.lock(), "transfers carry the settled identity [V7-45]");

        if core.is_pipelining() {
            assert!(!record.is_provisional, "pipelining ends a provisional identity [V7-48]");
        } else {
            let is_stored = record.past.highest_ballot >= Some(core.promised().id);
            assert!(is_stored, "a ballot is stored before it is logged [V7-48]");
        }
        if cx.has_members() {
            assert!(
                self.configuration.number == number,
                "statements name the engine's configuration [V7-27]"
            );
            let has_non_voting = cx.members.nodes.iter().any(|node| !node.is_voting());
            assert!(record.has_non_voting == has_non_voting, "non-voting members are recorded [V7-25]");
        }
        if core.role() == Role::Primary {
            assert!(record.past.voted_in >= number, "a primary has recorded that it has voted [V7-54]");
        }
        if matches!(core.role(), Role::Primary | Role::Preparing) {
            assert!(!self.has_other_list_for(number), "a replica with a wrong list does not stand [V7-54]");
        }
        generations.check_invariants(cx);
    }
}
