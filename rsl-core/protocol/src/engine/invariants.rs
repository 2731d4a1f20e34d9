//! The invariants of the engine, which are checked after every call of the engine, in release builds as well.

use super::context::Role;
use super::core::Engine;
use crate::types::{Ballot, Decree, ProtocolVersion};

/// A copy of the engine's values that must never decrease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    promised: Ballot,
    passed: Decree,
    executed: Decree,
    version: ProtocolVersion,
    configuration: u32,
    defunct: u32,
}

impl Snapshot {
    pub(super) fn of(engine: &Engine) -> Snapshot {
        Snapshot {
            promised: engine.cx.promised,
            passed: engine.cx.passed,
            executed: engine.cx.executed,
            version: engine.cx.version,
            configuration: engine.cx.configuration.number,
            defunct: engine.membership.defunct(),
        }
    }

    /// Compares the state after a call of the engine with the state before it, and checks the new state.
    pub(super) fn check(&self, engine: &Engine) {
        let after = Snapshot::of(engine);
        assert!(after.promised >= self.promised, "promises never fall [PROTO-14]");
        assert!(after.passed >= self.passed, "passed decrees never fall [PROTO-138]");
        assert!(after.executed >= self.executed, "executed decrees never fall [PROTO-138]");
        assert!(after.version >= self.version, "the version never falls [PROTO-43]");
        assert!(after.configuration >= self.configuration, "configurations never fall [PROTO-141]");
        assert!(after.defunct >= self.defunct, "the defunct number never falls");
        check_state(engine);
    }
}

fn check_state(engine: &Engine) {
    let accepted = engine.cx.accepted.position();
    assert!(engine.cx.promised >= accepted.ballot, "a vote is accepted under a promise");
    assert!(engine.cx.executed <= engine.cx.passed, "executed decrees have passed [PROTO-25]");
    assert!(engine.cx.passed <= accepted.decree, "passed decrees were accepted [PROTO-25]");
    engine.leadership.check_invariants(&engine.cx);
    engine.admission.check_invariants(&engine.cx);
    match engine.cx.role {
        Role::Primary => {
            assert_eq!(
                engine.cx.promised.member, engine.cx.settings.member,
                "a primary owns its ballot [PROTO-7]"
            );
            assert_eq!(accepted.ballot, engine.cx.promised, "a primary has proposed under its ballot");
            if let Some(outstanding) = engine.proposer.in_flight().next_back() {
                assert_eq!(outstanding, accepted, "the outstanding vote is the newest");
            }
        }
        Role::Preparing => {
            assert_eq!(engine.cx.promised.member, engine.cx.settings.member, "a candidate owns its ballot");
        }
        Role::Inactive => assert!(!engine.learner.is_fetching_votes(), "an inactive replica learns nothing"),
        Role::Secondary | Role::Initializing => {}
    }
    let may_queue = engine.proposer.is_primary() || engine.cx.role == Role::Primary;
    assert!(may_queue || !engine.proposer.has_queued_votes(), "only a primary queues votes");
}
