//! The time that the application spends on a decree, and the clock that shows it inside `apply` [V7-68].
//!
//! The simulator performs a step in one call, when its duration has passed. During that call the clock is
//! set back, and each command moves it forward.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rsl_core_protocol::types::Instant;
use rsl_core_protocol::wire::Vote;

use super::{is_of_library, lock, payload_of};

/// A command may state its cost in microseconds, as its third word.
const COST: &str = "cost=";

/// The payload of a request whose command takes `cost`.
pub(crate) fn costly_payload(token: u64, cost: Duration) -> Vec<u8> {
    format!("request {token} {COST}{} ", cost.as_micros()).into_bytes()
}

fn stated_cost(command: &[u8]) -> Option<Duration> {
    let word = command.get(..64).unwrap_or(command).split(|byte| *byte == b' ').nth(2)?;
    let micros = str::from_utf8(word.strip_prefix(COST.as_bytes())?).ok()?.parse().ok()?;
    Some(Duration::from_micros(micros))
}

/// The speed of one machine's application.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Costs {
    /// The factor for the costs that the commands state.
    pub(crate) slowness: u32,
    /// What each batch costs after its commands, like the commit of a store.
    pub(crate) per_batch: Duration,
}

impl Default for Costs {
    fn default() -> Costs {
        Costs { slowness: 1, per_batch: Duration::ZERO }
    }
}

impl Costs {
    fn of_command(self, command: &[u8]) -> Duration {
        stated_cost(command).unwrap_or_default() * self.slowness
    }

    pub(crate) fn of_vote(self, vote: &Vote) -> Duration {
        if vote.request_count() == 0 {
            return Duration::ZERO;
        }
        let commands = vote.request_slices().filter(|request| !is_of_library(request));
        self.per_batch + commands.map(|request| self.of_command(payload_of(request))).sum::<Duration>()
    }
}

/// The costs of the step that is being performed, and how much of its duration is still to pass.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApplyClock(Arc<Mutex<(Costs, Duration)>>);

impl ApplyClock {
    pub(crate) fn begin_step(&self, costs: Costs, takes: Duration) {
        *lock(&self.0) = (costs, takes);
    }

    pub(super) fn pass_command(&self, command: &[u8]) {
        let (costs, left) = &mut *lock(&self.0);
        *left = left.saturating_sub(costs.of_command(command));
    }

    pub(crate) fn end_step(&self) {
        lock(&self.0).1 = Duration::ZERO;
    }

    /// The time within a step that `ends_at`.
    pub(super) fn now(&self, ends_at: Instant) -> Instant {
        ends_at - lock(&self.0).1
    }
}
