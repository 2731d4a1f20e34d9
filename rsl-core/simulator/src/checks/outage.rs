//! Checks that a majority serves while the other members stay broken (an *outage*). The majority is connected
//! and has lost no data. It must answer within ten election delays plus the time of its transfers, without an
//! operator.

use std::time::Duration;

use super::excuses::Excuse;
use crate::plan::{Stop, node_of};
use crate::world::clients::Load;
use crate::world::disk::Crash;
use crate::world::{Check, Conditions, Event, Phase, World};
use rsl_core_protocol::engine::{Command, Wait};
use rsl_core_protocol::types::{Decree, Instant};

/// The duration of a fault that must outlast its outage.
const LASTING_FAULT_DURATION: Duration = Duration::from_secs(36_000);
/// An outage lasts at least this many election delays and answers, because a broken member may disturb the
/// majority repeatedly.
const MIN_ELECTION_DELAYS: u32 = 8;
const MIN_ANSWERS: u32 = 5;
/// Up to this many outages follow each other, so that a back-off can build up.
const MAX_OUTAGES: u64 = 4;
/// The longest time to start a member that is down, and the longest time for a small copy with the restart or
/// load after it.
const MAX_START_TIME: Duration = Duration::from_secs(1);
const MAX_COPY_TIME: Duration = Duration::from_secs(2);

/// One outage, or the time after its repair. No pause between two answers may exceed [`World::time_bound`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// How many more outages follow this one.
    faults: u64,
    /// The outage lasts for this many more answers, and at least until `until`.
    answers: u32,
    until: Instant,
    /// When the present pause in the answers began, and the set's progress at that time.
    since: Instant,
    before: Option<ProgressSample>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProgressSample {
    acknowledged: u64,
    chosen: Decree,
    copied: u64,
    /// The requests of clients in the history, and those that a full queue has refused.
    requests: usize,
    busy: usize,
}

impl World<'_> {
    /// Whether the sound members that do not stay broken are a majority. Always false with legacy members,
    /// which have no time bound.
    pub(crate) fn has_sound_majority(&self) -> bool {
        let counts =
            |node| self.is_sound(node) && !self.nodes[node].is_stranded && !self.outside.contains(&node);
        !self.plan.models.contains(&true) && self.has_majority(counts)
    }

    pub(crate) fn begin_outages(&mut self) {
        let faults = if self.plan.loses_minority { self.rng.below(MAX_OUTAGES) } else { 0 };
        self.begin_outage(faults);
    }

    /// Breaks as many members as the set can spare, if the plan says so. `self.outside` lists them. `faults`
    /// more outages follow.
    fn begin_outage(&mut self, faults: u64) {
        let mut members: Vec<usize> =
            self.checker.history.members().into_iter().filter_map(node_of).collect();
        // A broken primary is the hardest case.
        let first = self.open().last().map(|end| end.node).filter(|_| self.rng.chance(600));
        members.sort_by_cached_key(|node| (Some(*node) != first, self.rng.bits()));
        members.retain(|_| self.plan.loses_minority);
        for node in members {
            self.outside.push(node);
            if !self.has_sound_majority() {
                self.outside.pop();
            }
        }
        // The time limit begins when the other members have started and finished their pending work.
        let is_down = |node: usize| self.nodes[node].process.is_none() && !self.outside.contains(&node);
        let starts = if (0..self.nodes.len()).any(is_down) { MAX_START_TIME } else { Duration::ZERO };
        let begins = self.calm_at(|node| !self.outside.contains(&node)).max(self.now + starts);
        for node in self.outside.clone() {
            self.counts.absent += 1;
            self.break_for_good(node);
        }
        let delays = if self.outside.is_empty() { 0 } else { MIN_ELECTION_DELAYS };
        let until = begins + self.plan.settings.election_delay * delays;
        self.phase =
            Phase::Outage(Outage { faults, answers: MIN_ANSWERS, until, since: begins, before: None });
    }

    /// Gives a node a random fault that lasts for the whole outage.
    fn break_for_good(&mut self, node: usize) {
        let until = self.now + LASTING_FAULT_DURATION;
        let kind = self.rng.below(9);
        let conditions = &mut self.nodes[node].conditions;
        let what = match kind {
            0 => {
                self.absent.push(node);
                let crash = self.rng.pick(&[Crash::Power, Crash::Kill]);
                self.crash(node, crash, Duration::ZERO);
                "is down"
            }
            1 => {
                self.freeze(node, LASTING_FAULT_DURATION);
                "is frozen"
            }
            2 | 3 => {
                conditions.hung_disk = until;
                "has a disk that hangs"
            }
            // GUARANTEES covers a hung application only with the switches of a new service. Without them,
            // such a primary is not replaced.
            4 if self.plan.all_watch_execution() => {
                conditions.hung_execution = until;
                "has an application that hangs"
            }
            5 => {
                conditions.gate_closed = until;
                conditions.unelectable = until;
                if let Some(end) = self.end(node) {
                    self.command(end, Command::SetAcceptMessages(false));
                }
                "has an application that declines everything"
            }
            6 => {
                conditions.slow_execution = until;
                "has a slow application"
            }
            _ => "runs",
        };
        self.trace.note(self.now, &[30, node as u64, kind], || format!("node {node} {what} for good"));
        // Without a pre-vote, a member that does not hear the primary deposes it once per election delay, so
        // a slower packet may never arrive. `docs/spec/differences.md` names this weakness of a ported
        // service's defaults.
        let may_disturb = self.plan.long_packet_takes.is_zero() || self.plan.all_have_fast_failover();
        if may_disturb && (what == "runs" || self.rng.chance(500)) {
            self.break_links(node, until);
        }
    }

    fn break_links(&mut self, node: usize, until: Instant) {
        let stop = self.rng.pick(&[Stop::Lose, Stop::Lose, Stop::Large, Stop::Transfers]);
        let share = self.rng.pick(&[500, 1000]);
        let is_mutual = self.rng.chance(500);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let outward = self.rng.chance(share);
            let inward = if is_mutual { outward } else { self.rng.chance(500) };
            for (from, to, _) in
                [(node, other, outward), (other, node, inward)].into_iter().filter(|link| link.2)
            {
                self.network.block(from, to, stop, until);
                self.trace.note(self.now, &[31, from as u64, to as u64], || {
                    format!("{stop:?} from {from} to {to} for good")
                });
            }
        }
    }

    fn sample_progress(&self) -> ProgressSample {
        ProgressSample {
            acknowledged: self.checker.acknowledged(),
            chosen: self.checker.history.last_chosen(),
            copied: self.counts.copied,
            requests: self.checker.history.requests(),
            busy: self.checker.busy,
        }
    }

    /// The time within which GUARANTEES promises an answer, if members have made this many copies meanwhile.
    pub(crate) fn time_bound(&self, copies: u64) -> Duration {
        let plan = &self.plan;
        let copies = u32::try_from(copies.min(4)).unwrap_or(0);
        let bytes = plan.long_packet_takes * 4 + (MAX_COPY_TIME + plan.copy_takes) * copies;
        // A sound source whose connection has died costs two timeouts: the learner avoids it for a second
        // one, even if needed [XFER-53].
        let cost = |(source, timeout): (&usize, &Duration)| {
            *timeout * if self.outside.contains(source) { 1 } else { 2 }
        };
        // Each copy can repeat these waits, because the restart after a copied checkpoint forgets which
        // sources were silent.
        let silence = self.silent_sources.iter().map(cost).sum::<Duration>() * (1 + copies);
        // A member may load its state and each copy, and a checkpoint may stop its execution before an
        // election and after it.
        let calls =
            (plan.durations.load + plan.durations.digest) * (1 + copies) + plan.durations.checkpoint() * 2;
        silence
            + calls
            + plan.slowest_delay() * 10
            + plan.service.lease.unwrap_or_default()
            + bytes
            + plan.copy_takes
    }

    /// Checks that the set answers in time, and moves on when the outage has lasted long enough.
    pub(crate) fn watch_outage(&mut self, mut outage: Outage) -> Check {
        let now = self.sample_progress();
        // "No majority runs": a change of the members that was under way can leave too few of them.
        if !self.has_sound_majority() {
            self.excuse(Excuse::NoMajority, "liveness");
            if self.load == Load::Paused {
                self.load = Load::Light;
            }
            self.repair_outside();
            self.demand_progress();
            return Ok(());
        } else if self.now < outage.since {
            return Ok(());
        }
        let before = *outage.before.get_or_insert(now);
        let bound = self.time_bound(now.copied - before.copied);
        // A set that commits requests while its full queue refuses others also counts as serving.
        let is_saturated = now.busy > before.busy && now.requests > before.requests;
        let is_answered = (now.acknowledged > before.acknowledged || is_saturated)
            && now.chosen > before.chosen
            && self.load != Load::Paused;
        if is_answered {
            if now.acknowledged == before.acknowledged {
                self.excuse(Excuse::FullQueue, "liveness");
            }
            outage = Outage {
                answers: outage.answers.saturating_sub(1),
                since: self.now,
                before: Some(now),
                ..outage
            };
        } else if self.now > outage.since + bound {
            if !self.relieve_overload(before.chosen) {
                let text = format!("a sound majority without {:?} serves nothing", self.outside);
                return Err(self.stuck(&text, bound));
            }
            outage = Outage { since: self.now, before: Some(now), ..outage };
        }
        self.phase = Phase::Outage(outage);
        if !is_answered || outage.answers > 0 || self.now < outage.until {
            return Ok(());
        }
        // This part is over. If nobody is broken, the next outage or phase follows. Otherwise the broken
        // members are repaired, once the majority has admitted every member that waits for its vote.
        if self.outside.is_empty() {
            match outage.faults.checked_sub(1) {
                Some(faults) => self.begin_outage(faults),
                None => self.demand_progress(),
            }
        } else if let Some(node) = self.waits_for_admission() {
            if self.now > outage.until + bound {
                let text = format!("a sound majority without {:?} does not admit node {node}", self.outside);
                return Err(self.stuck(&text, bound));
            }
        } else {
            self.repair_outside();
            let until = self.now + self.plan.settings.election_delay * self.rng.pick(&[0, 1, 4]);
            self.phase = Phase::Outage(Outage { answers: 1, until, ..outage });
        }
        Ok(())
    }

    /// Lowers the load if it explains why the set has answered nothing since `decree`. Returns whether the set
    /// gets more time.
    fn relieve_overload(&mut self, decree: Decree) -> bool {
        let has_backlog = self.checker.has_executed_abandoned_after(decree);
        self.load = match self.load {
            Load::Full | Load::Paused if has_backlog => Load::Paused,
            Load::Paused => Load::Light,
            Load::Full | Load::Light => return false,
        };
        self.excuse(Excuse::Overload, "liveness");
        true
    }

    /// Finds a member that is not broken and knows its configuration, but does not vote yet.
    fn waits_for_admission(&self) -> Option<usize> {
        let waits = |node: &usize| {
            let wait = self.nodes[*node]
                .process
                .as_ref()
                .and_then(|run| run.node.engine().and_then(|engine| engine.waits_for()));
            wait.is_some_and(|wait| wait != Wait::Membership) && !self.outside.contains(node)
        };
        self.checker.history.members().into_iter().filter_map(node_of).find(waits)
    }

    /// Repairs the members that stayed broken, and resumes their hung work.
    fn repair_outside(&mut self) {
        self.trace.note(self.now, &[32], || "the outage ends".to_owned());
        self.network.heal();
        self.absent.clear();
        for node in std::mem::take(&mut self.outside) {
            self.nodes[node].conditions = Conditions::default();
            self.thaw(node, self.now + LASTING_FAULT_DURATION / 2);
            self.lift(node);
            self.after(MAX_START_TIME, Event::Start(node));
        }
    }
}
