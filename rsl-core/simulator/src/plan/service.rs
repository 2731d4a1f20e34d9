//! What a new service adds to a ported one: fast fail-over, leases, forwarded requests, and a state on disk.

use std::time::Duration;

use super::{Fault, Plan};
use crate::rng::Rng;

/// The features of the service. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// The share of starts with fast fail-over, per thousand.
    pub(crate) fast_failover: u64,
    pub(crate) lease: Option<Duration>,
    pub(crate) saves_in_turn: bool,
    /// Checkpoints are written from a snapshot.
    pub(crate) saves_aside: bool,
    pub(crate) stores_state: bool,
    /// The share of requests that go to any member, per thousand.
    pub(crate) forwards: u64,
}

impl Plan {
    pub(super) fn with_service(mut self) -> Plan {
        let (rng, delay) = (&mut Rng::new(self.seed, 15), self.settings.election_delay);
        // Both move a checkpoint without the state that it points to.
        let moves_checkpoint =
            |fault: &Fault| matches!(fault, Fault::NewSet { .. } | Fault::CopyState { .. });
        let are_moved = self.faults.iter().any(|(_, fault)| match fault {
            Fault::AtPrimary(aimed) => moves_checkpoint(aimed),
            fault => moves_checkpoint(fault),
        });
        if rng.chance(500) {
            self.service = Service {
                fast_failover: rng.pick(&[0, 500, 1000, 1000]),
                lease: rng.chance(400).then(|| rng.between(delay / 2, delay * 3)),
                saves_in_turn: rng.chance(500),
                saves_aside: rng.chance(300),
                stores_state: rng.chance(300) && !are_moved,
                forwards: rng.pick(&[0, 300, 1000]),
            };
        }
        self
    }
}
