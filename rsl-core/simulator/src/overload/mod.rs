//! The profile `overload`, which checks that the limit on a member's writes does no harm [V7-68].
//!
//! A seed draws a [workload], which runs without the limit and then with it. The workload and the first run
//! decide what the limit [promises](promise) for the second.

pub(crate) mod calls;
mod promise;
mod workload;

use std::time::Duration;

use self::calls::{Calls, Ended};
use self::promise::Promise;
use self::workload::{Call, Delay, Rhythm, Source, Workload};
use crate::checks::checker::Violation;
use crate::checks::excuses::Excuse;
use crate::plan::{Durations, Plan, Profile, Service, Weather};
use crate::trace::{Printer, Trace};
use crate::world::{Check, World};
use crate::{Outcome, violation_of};
use rsl_core_protocol::types::{Instant, ProtocolVersion};

/// The time in which a set is founded, and its members learn each other's clocks.
pub(crate) const START_TAKES: Duration = Duration::from_secs(10);
/// A set that has no single leader for longer has no excuse.
const MAX_CHANGE: Duration = Duration::from_secs(20);
/// A write that is open this long after the workload has ended counts as failed.
const LAST_ANSWER: Duration = Duration::from_secs(40);

/// A set of a `Replicated` with the shipped defaults, quick disks, no faults, and no clients that write.
pub(crate) fn quiet_set(seed: u64, members: usize) -> Plan {
    let plans = (0..).map(|step: u64| Plan::at_one_site(seed.wrapping_add(step << 48), Profile::Belonging));
    let mut plans = plans.filter(|plan| plan.service.is_replicated);
    let drawn = plans.next().expect("half of all plans have a `Replicated`");
    let mut plan = Plan {
        seed,
        initial: members,
        begins_as_legacy: vec![false; members],
        versions: vec![ProtocolVersion::V6; members],
        needs_marks: false,
        slips: None,
        preferred: None,
        journal: None,
        journal_in_memory: false,
        non_voting: 0,
        faults: Vec::new(),
        safety: Duration::from_secs(1000),
        load: Duration::from_secs(1),
        writes: 0,
        weather: Weather::FAIR,
        sync: Duration::from_millis(1),
        durations: Durations::default(),
        interruptions: 0,
        long_packet_takes: Duration::ZERO,
        service: Service { has_digest: true, incident: None, ..drawn.service },
        ..drawn
    };
    plan.settings.max_log_len = 100 << 20;
    plan.settings.max_cache_len = 50 << 20;
    plan.node.queue_limit = 1 << 30;
    plan.node.execution_limit = 1 << 30;
    plan.node.skips_batching = false;
    plan.node.applies_on_loop = false;
    plan
}

/// The set of a seed.
pub(crate) fn plan_of(seed: u64) -> Plan {
    plan_for(seed, &Workload::new(seed))
}

fn plan_for(seed: u64, workload: &Workload) -> Plan {
    let mut plan = quiet_set(seed, workload.members);
    plan.service.stores_state = workload.stores_state;
    plan.durations.digest = workload.digest;
    plan.weather.delay += workload.distance;
    if workload.has_sites { with_sites(plan) } else { plan }
}

/// Adds the features of several sites. A witness gets a further machine, because it takes no calls.
fn with_sites(mut plan: Plan) -> Plan {
    let members = plan.initial;
    plan = plan.with_sites();
    if !plan.sites.witnesses.is_empty() {
        plan.sites.witnesses = [members].into();
        plan.initial += 1;
        plan.begins_as_legacy.push(false);
    }
    plan
}

/// How the writes of one run have ended.
#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    answered: u32,
    failed: u32,
    slowest: Duration,
}

impl Answers {
    fn add(&mut self, answered_in: Option<Duration>) {
        match answered_in {
            Some(took) => {
                self.answered += 1;
                self.slowest = self.slowest.max(took);
            }
            None => self.failed += 1,
        }
    }
}

/// What a group of callers has done so far.
#[derive(Clone, Copy)]
struct Progress {
    begun: u32,
    open: u32,
    /// `None` while it waits for its answers, and when it has finished.
    next_at: Option<Instant>,
}

/// One run of a workload.
struct Run<'a> {
    world: World<'a>,
    workload: &'a Workload,
    /// The callers are the indexes of the sources.
    calls: Calls<usize>,
    progress: Vec<Progress>,
    delays_begun: usize,
    first_leader: usize,
    leader: usize,
    /// The last moment at which `leader` was not the only member that took writes.
    unsettled_at: Instant,
    /// The last moment at which only one member did.
    settled_at: Instant,
    longest_change: Duration,
    answers: Answers,
    /// Those of the writes that were not open during a change of the leader.
    under_one_leader: Answers,
}

/// The time of the world that is `offset` into the workload.
fn time_of(offset: Duration) -> Instant {
    Instant(0) + START_TAKES + offset
}

impl<'a> Run<'a> {
    fn new(seed: u64, workload: &'a Workload, uses_credit: bool, trace: Trace<'a>) -> Run<'a> {
        let mut plan = plan_for(seed, workload);
        plan.node.ignores_overload = !uses_credit;
        let begin = |source: &Source| Progress { begun: 0, open: 0, next_at: Some(time_of(source.from)) };
        Run {
            world: World::new(&plan, trace),
            workload,
            calls: Calls::new(plan.size()),
            progress: workload.sources.iter().map(begin).collect(),
            delays_begun: 0,
            first_leader: 0,
            leader: 0,
            unsettled_at: Instant(0),
            settled_at: time_of(Duration::ZERO),
            longest_change: Duration::ZERO,
            answers: Answers::default(),
            under_one_leader: Answers::default(),
        }
    }

    /// Runs until all writes have ended, or until the answers so far `are_enough`.
    fn run(&mut self, are_enough: impl Fn(Answers) -> bool) -> Check {
        self.start()?;
        let give_up_at = time_of(self.workload.lasts + LAST_ANSWER);
        while !are_enough(self.answers) {
            let next_at = self.begin_due()?;
            self.count_ended();
            if next_at.is_none() && !self.calls.are_open() && self.world.now >= time_of(self.workload.lasts) {
                break;
            }
            if self.world.now >= give_up_at {
                let open: u32 = self.progress.iter().map(|progress| progress.open).sum();
                self.answers.failed += open;
                self.under_one_leader.failed += open;
                break;
            }
            self.world.step_until(next_at.unwrap_or(give_up_at))?;
            self.watch_leader();
            self.calls.collect(&self.world)?;
            self.count_ended();
        }
        self.world.checker.finish()
    }

    fn start(&mut self) -> Check {
        let begins_at = time_of(Duration::ZERO);
        while self.world.now < begins_at {
            self.world.step_until(begins_at)?;
        }
        let leader = self.world.serving_primaries().pop();
        self.first_leader = leader.ok_or_else(|| Violation::new("liveness", "a new set has no leader"))?.node;
        self.leader = self.first_leader;
        self.world.network.byte_takes = self.workload.byte_takes;
        for member in 0..self.workload.members {
            let node = self.node_of(member);
            let costs = &mut self.world.nodes[node].costs;
            costs.per_batch = self.workload.cost_per_batch;
            costs.slowness = if self.workload.slow_member == Some(member) { 2 } else { 1 };
        }
        Ok(())
    }

    fn watch_leader(&mut self) {
        let now = self.world.now;
        if let [only] = self.world.serving_primaries()[..] {
            self.settled_at = now;
            if std::mem::replace(&mut self.leader, only.node) == only.node {
                return;
            }
        }
        self.unsettled_at = now;
        self.longest_change = self.longest_change.max(now.since(self.settled_at));
    }

    const fn node_of(&self, member: usize) -> usize {
        (self.first_leader + member) % self.workload.members
    }

    /// Begins the writes and the delays that are due. Returns when the next one is.
    fn begin_due(&mut self) -> Result<Option<Instant>, Violation> {
        let now = self.world.now;
        for index in 0..self.progress.len() {
            if self.progress[index].next_at.take_if(|at| *at <= now).is_some() {
                self.begin_writes(index)?;
            }
        }
        while let Some(&(at, delay)) = self.workload.delays.get(self.delays_begun)
            && time_of(at) <= now
        {
            self.delays_begun += 1;
            match delay {
                Delay::Read { member, lasts } => self.world.hold_state_lock(self.node_of(member), lasts),
                Delay::Save { member, lasts } => self.world.save_slowly(self.node_of(member), lasts),
                Delay::Syncs(takes) => self.world.plan.durations.steady_sync = takes,
            }
        }
        let next_delay_at = self.workload.delays.get(self.delays_begun).map(|(at, _)| time_of(*at));
        Ok(self.progress.iter().filter_map(|progress| progress.next_at).chain(next_delay_at).min())
    }

    fn begin_writes(&mut self, index: usize) -> Check {
        let source = self.workload.sources[index];
        if self.world.now >= time_of(source.until) {
            return Ok(());
        }
        let progress = &mut self.progress[index];
        let numbers = progress.begun..progress.begun + source.writes;
        let commands: Vec<_> = numbers.map(|number| source.command(number)).collect();
        progress.begun += source.writes;
        progress.open += source.writes;
        if let Rhythm::Every(period) = source.rhythm {
            progress.next_at = Some(self.world.now + period);
        }
        let Call::Timed { member, timeout } = source.call else {
            return self.calls.write_many(&mut self.world, index, &commands);
        };
        let (node, began_at) = (self.node_of(member), self.world.now);
        for command in commands {
            match self.world.pid_of(node) {
                Some(pid) => self.calls.write(&mut self.world, pid, index, (command, timeout))?,
                None => self.calls.ended.push(Ended { caller: index, began_at, answered_in: None }),
            }
        }
        Ok(())
    }

    fn count_ended(&mut self) {
        for Ended { caller, began_at, answered_in } in self.calls.ended.drain(..) {
            self.answers.add(answered_in);
            if began_at > self.unsettled_at {
                self.under_one_leader.add(answered_in);
            }
            let progress = &mut self.progress[caller];
            progress.open -= 1;
            if let (0, Rhythm::AfterAnswers(pause)) = (progress.open, self.workload.sources[caller].rhythm) {
                // A call takes a moment even if it is refused.
                progress.next_at = Some(self.world.now + pause.max(Duration::from_millis(1)));
            }
        }
    }
}

/// Simulates a seed. The outcome is that of the last run, and `print` takes the log of the run with the
/// limit.
pub(crate) fn simulate(seed: u64, print: Option<Printer<'_>>) -> Outcome {
    simulate_workload(seed, &Workload::new(seed), print)
}

fn simulate_workload(seed: u64, workload: &Workload, print: Option<Printer<'_>>) -> Outcome {
    let mut free = Run::new(seed, workload, false, Trace::new(None));
    let violation = violation_of(|| free.run(|answers| !promise::fits(workload, answers)));
    let without = free.answers;
    if violation.is_some() || !promise::fits(workload, without) {
        return Outcome::of(&free.world, violation);
    }

    let promise = Promise::new(workload, without);
    let mut trace = Trace::new(print.map(|print| print as Printer<'_>));
    trace.explain(|| vec![format!("{workload:?}"), format!("the promise: {promise:?}")]);
    let mut limited = Run::new(seed, workload, true, trace);
    limited.world.counts.fitting = 1;
    limited.world.counts.promised = promise.is_some().into();
    let violation = violation_of(|| {
        limited.run(|_| false)?;
        let with = limited.answers;
        let Some(promise) = promise.filter(|promise| !promise.is_kept_by(with)) else { return Ok(()) };
        let harm = Violation::new("no harm", format!("{without:?} without the limit, {with:?} with it"));
        let is_due_to_change =
            limited.longest_change <= MAX_CHANGE && promise.is_kept_by(limited.under_one_leader);
        limited.world.forgive(harm, is_due_to_change.then_some(Excuse::NewLeader).as_slice())
    });
    Outcome::of(&limited.world, violation)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The workload of a seed that reaches its case in a set at one site.
    fn pinned(seed: u64) -> Workload {
        Workload { has_sites: false, ..Workload::new(seed) }
    }

    /// A limit that goes by the delay of the writes harms each of these workloads.
    #[test]
    fn the_limit_does_no_harm_beside_an_import() {
        for seed in [56, 88, 116] {
            let outcome = simulate_workload(seed, &pinned(seed), None);
            assert_eq!((outcome.violation, outcome.counts.promised), (None, 1), "seed {seed}");
            assert!(!outcome.excuses.contains(Excuse::NewLeader), "seed {seed}");
        }
    }

    /// Each of the library's own requests costs such a store a commit.
    #[test]
    fn credit_does_no_harm_beside_the_digests_of_a_slow_store() {
        for seed in [148_100_088, 148_100_197] {
            let outcome = simulate_workload(seed, &pinned(seed), None);
            assert_eq!((outcome.violation, outcome.counts.promised), (None, 1), "seed {seed}");
        }
    }

    /// Writes without a timeout take 84 % of a link, and those with one 23 %. For the drawn minute, the queue
    /// stays within the timeout.
    #[test]
    fn above_the_capacity_only_refusals_keep_the_queue_from_growing() {
        let seed = 32_015_939;
        let outcome = simulate_workload(seed, &pinned(seed), None);
        assert_eq!((outcome.violation, outcome.counts.fitting, outcome.counts.promised), (None, 1, 0));

        let mut workload = pinned(seed);
        workload.lasts = Duration::from_mins(6);
        for source in &mut workload.sources {
            source.until = workload.lasts;
        }
        let [without, with] = [false, true].map(|uses_credit| {
            let mut run = Run::new(seed, &workload, uses_credit, Trace::new(None));
            assert_eq!(run.run(|_| false), Ok(()));
            run.answers.slowest
        });
        let timeout = Duration::from_secs(30);
        // A write can wait until the timeout of those before it, and is then still to be sent and applied.
        let longest = timeout + Duration::from_secs(1);
        assert!(with <= longest && without > timeout * 2, "{without:?} without the limit, {with:?} with it");
    }

    #[test]
    fn a_new_leader_excuses_only_the_writes_that_meet_the_change() {
        let second = Duration::from_secs(1);
        let writer = Source { call: Call::AtLeader, ..Source::users(second / 20, Duration::ZERO) };
        let read = Delay::Read { member: 0, lasts: second * 5 };
        let workload = Workload { delays: vec![(second * 5, read)], ..Workload::of(vec![writer]) };
        let mut run = Run::new(0, &workload, true, Trace::new(None));
        assert_eq!(run.run(|_| false), Ok(()));
        let (all, unaffected) = (run.answers, run.under_one_leader);
        assert!(run.leader != run.first_leader && all.slowest > second, "{all:?}");
        assert_eq!(unaffected.failed, 0);
        assert!(unaffected.answered > 200 && unaffected.slowest < second, "{unaffected:?}");
    }
}
