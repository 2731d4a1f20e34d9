//! Callers that write at a fixed rate whatever the answers are, at members whose `apply` takes time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::plan::{Durations, Plan, Weather};
use crate::schedules::{SECOND, sets};
use crate::trace::Trace;
use crate::world::World;
use crate::world::clients::Way;
use crate::world::process::Work;
use crate::world::service::payload_of;
use rsl_core_node::Step;
use rsl_core_protocol::types::{Decree, Instant};

/// A call of `Replicated` waits this much longer than its timeout.
const GRACE: Duration = Duration::from_millis(250);

/// Sets of three with the defaults of a new service, and no clients of their own.
pub(super) fn plans() -> impl Iterator<Item = Plan> {
    more_plans(2)
}

pub(super) fn more_plans(count: usize) -> impl Iterator<Item = Plan> {
    sets(3, &[]).take(count).map(|mut plan| {
        plan.safety = SECOND * 1000;
        // The clients of the plan only read. They also make time advance in small steps.
        plan.load = SECOND / 200;
        plan.writes = 0;
        plan.weather = Weather::FAIR;
        plan.sync = SECOND / 1000;
        plan.durations = Durations::default();
        plan.interruptions = 0;
        plan.long_packet_takes = Duration::ZERO;
        plan.other_defaults = None;
        plan.settings.max_log_len = 100 << 20;
        plan.settings.max_cache_len = 50 << 20;
        plan.node.queue_limit = 1 << 30;
        plan.node.execution_limit = 1 << 30;
        plan.node.skips_batching = false;
        plan.node.applies_on_loop = false;
        plan.service.has_digest = true;
        plan.service.incident = None;
        plan
    })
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
}

pub(super) struct Callers {
    pub(super) world: World<'static>,
    /// The time that one command takes at each member.
    pub(super) apply_takes: [Duration; 3],
    /// The least length of a command.
    pub(super) command_len: usize,
    /// The decree that each member is applying.
    applying: [Decree; 3],
    /// The open attempts at each member by their tokens, each with its beginning.
    open: [BTreeMap<u64, (Instant, Offer)>; 3],
    retries: VecDeque<Offer>,
    /// The token of the last answer at each member.
    last_answered: [u64; 3],
    seen_answers: usize,
    seen_aborts: u64,
    tally: Tally,
}

impl Callers {
    /// Starts the set, and waits until it serves.
    pub(super) fn new(plan: &Plan, apply_takes: Duration) -> Callers {
        let mut callers = Callers {
            world: World::new(plan, Trace::new(None)),
            apply_takes: [apply_takes; 3],
            command_len: 0,
            applying: Default::default(),
            open: Default::default(),
            retries: VecDeque::new(),
            last_answered: [0; 3],
            seen_answers: 0,
            seen_aborts: 0,
            tally: Tally::default(),
        };
        callers.run(SECOND * 10, &[]);
        callers
    }

    /// The members, the primary first.
    pub(super) fn members(&self) -> [usize; 3] {
        let primary = self.world.serving_primaries()[0].node;
        [primary, (primary + 1) % 3, (primary + 2) % 3]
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
            assert_eq!(self.world.step(), Ok(()), "seed {}", self.world.plan.seed);
            self.slow_down_execution();
            self.collect_outcomes();
            if self.world.now >= check_at {
                check_at = check_at + SECOND;
                let now = self.world.now;
                self.tally.was_unready |= self.world.processes().any(|process| !process.is_ready(now));
            }
        }
        std::mem::take(&mut self.tally)
    }

    /// Begins one attempt. A member that is down has no callers.
    pub(super) fn write(&mut self, offer: Offer) {
        let Some(pid) = self.world.pid_of(offer.node) else { return };
        let request = self.world.padded_request(pid, Way::Anywhere(offer.timeout), self.command_len).unwrap();
        self.world.forward(pid, request.expect("the service needs no clocks"), offer.timeout);
        self.open[offer.node].insert(self.world.requests, (self.world.now, offer));
    }

    /// Keeps a member that has begun a decree busy for the time of its commands.
    fn slow_down_execution(&mut self) {
        for (node, machine) in self.world.nodes.iter_mut().enumerate().take(3) {
            let work = machine.process.as_ref().and_then(|process| process.work.as_ref());
            if let Some(Work::Step(Step::Execute { vote, .. })) = work
                && self.applying[node] != vote.decree()
            {
                self.applying[node] = vote.decree();
                let until = self.world.now + self.apply_takes[node] * vote.request_count();
                machine.conditions.hung_execution_until = machine.conditions.hung_execution_until.max(until);
            }
        }
    }

    fn collect_outcomes(&mut self) {
        let now = self.world.now;
        while let Some(request) = self.world.checker.acknowledged_requests().get(self.seen_answers) {
            self.seen_answers += 1;
            let text = String::from_utf8_lossy(payload_of(request));
            let Some(token) = text.split(' ').nth(1).and_then(|token| token.parse().ok()) else { continue };
            let Some((began_at, offer)) = self.open.iter_mut().find_map(|open| open.remove(&token)) else {
                continue;
            };
            assert!(token > self.last_answered[offer.node], "the writes of a member keep their order");
            self.last_answered[offer.node] = token;
            if now > began_at + offer.timeout + GRACE {
                self.fail(offer);
            } else {
                self.tally.answered += 1;
                self.tally.answered_at[offer.node] += 1;
                self.tally.slowest_answer = self.tally.slowest_answer.max(now.since(began_at));
            }
        }
        let aborts = self.world.checker.aborted;
        if std::mem::replace(&mut self.seen_aborts, aborts) == aborts {
            return;
        }
        for node in 0..3 {
            // Both lists are sorted, and the tokens of the checker include ours.
            let mut at_member = self.world.checker.open_requests(node).copied().peekable();
            let has_ended = |token: &u64, _: &mut _| {
                while at_member.next_if(|other| other < token).is_some() {}
                at_member.peek() != Some(token)
            };
            let ended: Vec<_> = self.open[node].extract_if(.., has_ended).collect();
            drop(at_member);
            for (_, (_, offer)) in ended {
                self.fail(offer);
            }
        }
    }

    fn fail(&mut self, offer: Offer) {
        self.tally.failed += 1;
        self.tally.longest_failed = self.tally.longest_failed.max(offer.timeout);
        if let Some(retries) = offer.retries.checked_sub(1) {
            self.retries.push_back(Offer { retries, ..offer });
        }
    }
}
