//! Draws small capacities for the replicas' tables and queues, and faults that fill them. A run is too short
//! to reach the real limits, so the code for a full table would otherwise never run.

use std::time::Duration;

use super::{Fault, Plan};
use crate::rng::Rng;
use crate::world::disk::Crash;
use rsl_core_protocol::engine::Limits;

/// Half of the runs have the limits that ship. In the others, each limit stays or lies anywhere from its
/// least value to its default.
pub(super) fn limits(seed: u64) -> Limits {
    let rng = &mut Rng::new(seed, 85);
    let mut limits = Limits::DEFAULT;
    if rng.chance(500) {
        return limits;
    }
    let mut shrink = |default: usize, least: usize| match rng.below(3) {
        0 => default,
        1 => least,
        _ => (default >> rng.below(default.ilog2().into())).max(least),
    };
    limits.non_members = shrink(limits.non_members, 1);
    limits.forwarding_runs = shrink(limits.forwarding_runs, 1);
    limits.forwarded_bytes = shrink(limits.forwarded_bytes, 1);
    limits.forwarded_batches = shrink(limits.forwarded_batches, 1);
    limits.batched_bytes = shrink(usize::try_from(limits.batched_bytes).unwrap_or(usize::MAX), 1) as u64;
    limits.read_rounds = shrink(limits.read_rounds, 1);
    limits.unapproved_answers = shrink(limits.unapproved_answers, 1);
    // It must hold the messages of one ordinary write. Otherwise the same message is lost at every write,
    // also after all faults have ended.
    limits.held_messages = shrink(limits.held_messages, 16);
    limits.lag_samples = shrink(limits.lag_samples, 1);
    limits.history_hashes = shrink(limits.history_hashes, 1);
    limits.answer_checksums = shrink(limits.answer_checksums, 1);
    limits
}

impl Plan {
    /// In some runs one member is in a crash loop for a while, or its connections are reset again and again.
    pub(super) fn with_churn(mut self) -> Plan {
        let rng = &mut Rng::new(self.seed, 84);
        if !rng.chance(150) {
            return self;
        }
        let node = rng.index(self.initial);
        let crashes = rng.chance(500);
        let mut at = rng.between(Duration::ZERO, self.safety);
        let pause = rng.millis(100, 3_000);
        for _ in 0..rng.below(60) {
            let fault = if crashes {
                Fault::Crash {
                    node,
                    crash: Crash::Kill,
                    fuse: None,
                    down: rng.between(pause / 10, pause / 2),
                }
            } else {
                Fault::Reset { a: node, b: rng.index(self.initial), late: rng.chance(500) }
            };
            let is_itself = matches!(fault, Fault::Reset { a, b, .. } if a == b);
            if at < self.safety && !is_itself {
                self.faults.push((at, fault));
            }
            at += rng.between(pause / 2, pause);
        }
        self.faults.sort_by_key(|(at, _)| *at);
        self
    }
}
