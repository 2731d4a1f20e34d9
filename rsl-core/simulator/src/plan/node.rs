//! Draws the settings that belong to a replica's node and not to its consensus engine, such as queue limits.

use std::time::Duration;

use super::limits::limits;
use super::{Fault, Plan};
use crate::rng::Rng;
use rsl_core_protocol::engine::Limits;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodePlan {
    pub(crate) pipelining: bool,
    pub(crate) found_with_pipelining: bool,
    pub(crate) accept_all_messages: bool,
    pub(crate) applies_on_loop: bool,
    pub(crate) spreads_primaries: bool,
    pub(crate) scrub_interval: Option<Duration>,
    pub(crate) queue_limit: u64,
    pub(crate) execution_limit: u64,
    /// Requests bypass the batching and go straight to the engine, in any role. The batching allows the same
    /// with the right timing, but too seldom to put many votes in flight.
    pub(crate) skips_batching: bool,
    pub(crate) waits_for_all_founders: bool,
    /// The operator swaps legacy members to this library and back. That needs pipelining off, because version
    /// 7 prevents the way back.
    pub(crate) swaps: bool,
    pub(crate) limits: Limits,
    /// No write waits for credit. No real replica runs like that.
    pub(crate) ignores_overload: bool,
}

impl Plan {
    pub(super) fn with_node(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 17);
        let delay = self.settings.election_delay;
        let has_legacy = self.has_legacy();
        let found_with_pipelining = self.window.is_some() && rng.chance(500);
        // The setting `pipelining` must have no effect while a legacy replica is a member.
        let keeps_legacy = has_legacy && self.faults.iter().all(|(_, fault)| *fault != Fault::Reconfigure);
        self.node = NodePlan {
            // A plan with a window of votes pipelines from its founding, by the setting, or both.
            pipelining: match self.window {
                Some(_) => !found_with_pipelining || rng.chance(500),
                None => keeps_legacy && rng.chance(500),
            },
            found_with_pipelining,
            accept_all_messages: rng.chance(300),
            scrub_interval: (self.repairs && rng.chance(300)).then(|| rng.between(delay, delay * 6)),
            queue_limit: rng.pick(&[16 << 10, 1 << 30, 1 << 30]),
            execution_limit: rng.pick(&[1, 2048, 1 << 30, 1 << 30]),
            skips_batching: rng.chance(500),
            waits_for_all_founders: rng.chance(150) && self.liar.is_none(),
            swaps: false,
            limits: limits(self.seed),
            ignores_overload: false,
            applies_on_loop: false,
            spreads_primaries: false,
        };
        self.node.swaps = has_legacy && !self.node.pipelining && rng.chance(600);
        self.node.applies_on_loop = rng.chance(300);
        self.node.spreads_primaries = rng.chance(150) && self.preferred.is_none();
        self.with_churn()
    }
}
