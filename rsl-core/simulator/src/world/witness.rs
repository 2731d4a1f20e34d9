//! The process of a witness. The node calls the host that ships, which has no state. The checks compare
//! states, so the simulator keeps a *shadow*: the state that a member would get from the witness's files.

use std::cell::Cell;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use super::service::{Build, Service};
use crate::plan::Plan;
use rsl_core_node::{Cookie, Host, NodeState, ServiceState, WitnessHost};
use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::Vote;
use rsl_core_storage::CheckpointReader;

pub(crate) struct Witness {
    /// It shares nothing with the node.
    shadow: Service,
    /// The shadow is unknown after a poison command, because it does not learn of skips.
    has_shadow: Cell<bool>,
}

/// The host of the witness with this state.
pub(crate) fn host_of(state: &NodeState) -> WitnessHost<impl Fn() -> Arc<ServiceState>> {
    WitnessHost(|| Arc::clone(&state.service))
}

impl Witness {
    pub(crate) fn new(plan: &Plan) -> Witness {
        let build = Build { has_digest: false, fails_at_poison: true, ..Build::newest(plan) };
        Witness {
            shadow: Service::in_memory(false, plan.service.is_timed, &build),
            has_shadow: Cell::new(true),
        }
    }

    pub(crate) fn shadow(&self) -> Option<&Service> {
        self.has_shadow.get().then_some(&self.shadow)
    }

    pub(crate) fn load(
        &self,
        state: &NodeState,
        mut checkpoint: Option<(&mut CheckpointReader, &Path)>,
        now: Instant,
    ) -> bool {
        let mut bytes = Vec::new();
        let mut decree = None;
        if let Some((reader, _)) = &mut checkpoint {
            decree = Some(reader.header().executed);
            if reader.read_to_end(&mut bytes).is_err() {
                return false;
            }
        }
        let mut unread = &bytes[..];
        let saved = decree.map(|decree| (&mut unread as &mut dyn Read, decree));
        self.has_shadow.set(self.shadow.load(saved, *state.set_identity.lock(), now).is_ok());
        host_of(state).load(checkpoint)
    }

    pub(crate) fn execute(&self, state: &NodeState, vote: &Vote, now: Instant) -> bool {
        if let Some(shadow) = self.shadow() {
            let executed = shadow.execute_with_own(vote, Vec::new(), *state.set_identity.lock(), now);
            self.has_shadow.set(executed.error.is_none());
        }
        host_of(state).execute(vote, &mut || Cookie::NONE)
    }
}
