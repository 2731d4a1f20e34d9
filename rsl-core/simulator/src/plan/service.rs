//! What a new service adds to a ported one: fast fail-over, leases, forwarded requests, and a state on disk.

use std::time::Duration;

use super::{Fault, Plan};
use crate::disk::Loss;
use crate::rng::Rng;

/// The features of the service. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// The shares of starts with these switches, per thousand.
    pub(crate) fast_failover: u64,
    pub(crate) watches_execution: u64,
    pub(crate) lease: Option<Duration>,
    pub(crate) saves_in_turn: bool,
    /// Checkpoints are written from a snapshot.
    pub(crate) saves_aside: bool,
    /// The application runs on the core of `Replicated`, with or without a time. One with a state on disk always does.
    pub(crate) is_replicated: bool,
    pub(crate) is_timed: bool,
    pub(crate) stores_state: bool,
    /// It asks for checkpoints while it executes, as a state on disk in C++ does.
    pub(crate) saves_like_ported: bool,
    /// The share of loads within which the store dies, per thousand.
    pub(crate) dies_in_load: u64,
    /// The share of requests that go to any member, per thousand.
    pub(crate) forwards: u64,
}

impl Plan {
    /// The features that our members may have beside legacy ones.
    pub(super) fn with_features(mut self) -> Plan {
        let (rng, delay) = (&mut Rng::new(self.seed, 15), self.settings.election_delay);
        if rng.chance(500) {
            self.service = Service {
                fast_failover: rng.pick(&[0, 500, 1000]),
                watches_execution: rng.pick(&[0, 1000]),
                lease: rng.chance(300).then(|| rng.between(delay / 2, delay)),
                saves_in_turn: rng.chance(500),
                forwards: rng.pick(&[0, 300]),
                ..Service::default()
            };
        }
        self
    }

    pub(super) fn with_service(mut self) -> Plan {
        let (rng, delay) = (&mut Rng::new(self.seed, 15), self.settings.election_delay);
        if rng.chance(500) {
            self.service = Service {
                fast_failover: rng.pick(&[0, 500, 1000, 1000]),
                watches_execution: rng.pick(&[0, 500, 1000, 1000]),
                lease: rng.chance(400).then(|| rng.between(delay / 2, delay * 3)),
                saves_in_turn: rng.chance(500),
                saves_aside: rng.chance(300),
                stores_state: rng.chance(400),
                forwards: rng.pick(&[0, 300, 1000]),
                is_replicated: rng.chance(600),
                is_timed: rng.chance(500),
                saves_like_ported: rng.chance(300),
                dies_in_load: rng.pick(&[0, 300, 700]),
            };
        }
        for _ in 0..if self.service.stores_state { rng.pick(&[0, 4, 12]) } else { 0 } {
            let node = rng.index(self.models.len());
            let fault = match rng.below(4) {
                0 => Fault::StoreFails { node, writes: rng.below(8) },
                1 => Fault::LoseStore { node, down: rng.any_scale(delay) },
                2 => Fault::Lose { node, loss: Loss::Disk, down: rng.any_scale(delay) },
                _ => Fault::Checkpoint { node },
            };
            self.faults.push((rng.between(delay, self.safety), fault));
        }
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }
}
