//! Callers that write at a fixed rate whatever the answers are, at members whose `apply` takes time.

use std::collections::VecDeque;
use std::time::Duration;

use crate::overload::calls::{Calls, Command, Ended};
use crate::overload::{START_TAKES, quiet_set};
use crate::plan::Plan;
use crate::schedules::SECOND;
use crate::trace::Trace;
use crate::world::World;

/// The timeout of an [`Offer`] whose callers write at the leader, wherever that is.
pub(super) const NO_TIMEOUT: Duration = Duration::MAX;

/// Sets of three with the defaults of a new service, and no clients of their own.
pub(super) fn plans() -> impl Iterator<Item = Plan> {
    more_plans(2)
}

pub(super) fn more_plans(count: u64) -> impl Iterator<Item = Plan> {
    // The clients of the plan only read. They also make time advance in small steps.
    (0..count).map(|seed| Plan { load: SECOND / 200, ..quiet_set(seed, 3) })
}

/// The callers at one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer {
    pub(super) node: usize,
    pub(super) per_second: u32,
    pub(super) timeout: Duration,
    /// How often a caller repeats a write that has failed.
    pub(super) retries: u32,
}

/// The outcomes of the attempts that have ended during some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) answered: u32,
    /// The answers by the member that has taken the write.
    pub(super) answered_at: [u32; 3],
    pub(super) failed: u32,
    /// The longest timeout of a failed attempt.
    pub(super) longest_failed: Duration,
    pub(super) slowest_answer: Duration,
    /// Whether a running member was not ready at the turn of a second.
    pub(super) was_unready: bool,
    /// At how many turns of a second no member was ready.
    pub(super) none_ready: u32,
}

pub(super) struct Callers {
    pub(super) world: World<'static>,
    /// What they write.
    pub(super) command: Command,
    calls: Calls<Offer>,
    retries: VecDeque<Offer>,
    tally: Tally,
}

impl Callers {
    /// Starts the set, and waits until it serves. Each command has this `cost`.
    pub(super) fn new(plan: &Plan, cost: Duration) -> Callers {
        let mut callers = Callers {
            world: World::new(plan, Trace::new(None)),
            command: Command { cost, len: 115 },
            calls: Calls::new(3),
            retries: VecDeque::new(),
            tally: Tally::default(),
        };
        callers.run(START_TAKES, &[]);
        callers
    }

    /// The members, the primary first.
    pub(super) fn members(&self) -> [usize; 3] {
        let primary = self.world.serving_primaries()[0].node;
        [primary, (primary + 1) % 3, (primary + 2) % 3]
    }

    /// Runs until `is_done` holds, and returns how long that has taken, with the outcomes.
    #[track_caller]
    pub(super) fn run_until(
        &mut self,
        offers: &[Offer],
        is_done: impl Fn(&World<'_>) -> bool,
    ) -> (Duration, Tally) {
        let began_at = self.world.now;
        while !is_done(&self.world) {
            assert!(self.world.now < began_at + SECOND * 120, "seed {}", self.world.plan.seed);
            self.tally = self.run(SECOND / 4, offers);
        }
        (self.world.now.since(began_at), std::mem::take(&mut self.tally))
    }

    pub(super) fn run(&mut self, lasts: Duration, offers: &[Offer]) -> Tally {
        let began_at = self.world.now;
        let mut begun = vec![0; offers.len()];
        let mut check_at = began_at;
        while self.world.now < began_at + lasts {
            for (offer, begun) in offers.iter().zip(&mut begun) {
                let due = (self.world.now.since(began_at) * offer.per_second).as_secs();
                for _ in std::mem::replace(begun, due)..due {
                    self.write(*offer);
                }
            }
            while let Some(offer) = self.retries.pop_front() {
                self.write(offer);
            }
            let stepped = self.world.step().and_then(|()| self.calls.collect(&self.world));
            assert_eq!(stepped, Ok(()), "seed {}", self.world.plan.seed);
            self.count_ended();
            if self.world.now >= check_at {
                check_at = check_at + SECOND;
                let now = self.world.now;
                self.tally.was_unready |= self.world.processes().any(|process| !process.is_ready(now));
                self.tally.none_ready +=
                    u32::from(!self.world.processes().any(|process| process.is_ready(now)));
            }
        }
        std::mem::take(&mut self.tally)
    }

    /// Begins one attempt. A member that is down has no callers.
    pub(super) fn write(&mut self, offer: Offer) {
        if offer.timeout == NO_TIMEOUT {
            return self.write_at_leader(offer, self.command.cost);
        }
        let Some(pid) = self.world.pid_of(offer.node) else { return };
        self.calls.write(&mut self.world, pid, offer, (self.command, offer.timeout)).unwrap();
    }

    /// Begins a write without a timeout, which counts for the member of `offer`.
    pub(super) fn write_at_leader(&mut self, offer: Offer, cost: Duration) {
        let command = Command { cost, ..self.command };
        if self.world.plan.service.is_replicated {
            self.calls.write_many(&mut self.world, offer, &[command]).unwrap();
        } else {
            self.calls.replicate(&mut self.world, offer, command).unwrap();
        }
    }

    fn count_ended(&mut self) {
        for Ended { caller: offer, answered_in, .. } in self.calls.ended.drain(..) {
            if let Some(took) = answered_in {
                self.tally.answered += 1;
                self.tally.answered_at[offer.node] += 1;
                self.tally.slowest_answer = self.tally.slowest_answer.max(took);
                continue;
            }
            self.tally.failed += 1;
            self.tally.longest_failed = self.tally.longest_failed.max(offer.timeout);
            if let Some(retries) = offer.retries.checked_sub(1) {
                self.retries.push_back(Offer { retries, ..offer });
            }
        }
    }
}
