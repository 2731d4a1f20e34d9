//! Checks that a majority serves while the other members stay broken (an *outage*).
//!
//! The liveness phase begins here, when the random faults have ended. A few rounds follow each other. Each
//! breaks as many members as the set can spare, watches the others answer clients, repairs the broken ones,
//! and waits for one more answer. The majority is connected and *sound*: it has lost no data. So it needs no
//! operator, and no pause between two answers may exceed the bound that `docs/GUARANTEES.md` promises. That
//! bound is ten election delays plus the time of the transfers.

use std::time::Duration;

use super::excuses::Excuse;
use crate::plan::{Stop, node_of};
use crate::world::clients::Load;
use crate::world::disk::Crash;
use crate::world::{Check, Conditions, Event, Phase, World};
use rsl_core_protocol::engine::{Command, Role, Wait};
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

/// The time bound grows for at most this many copies.
const MAX_COUNTED_COPIES: u64 = 4;

/// The fault of a broken member.
#[derive(Clone, Copy)]
enum LastingFault {
    Down,
    Frozen,
    HungDisk,
    HungApplication,
    DecliningApplication,
    SlowApplication,
    OnlyBrokenLinks,
}

/// A fault is drawn from this list, so one that is listed twice is twice as likely.
const LASTING_FAULTS: [LastingFault; 9] = [
    LastingFault::Down,
    LastingFault::Frozen,
    LastingFault::HungDisk,
    LastingFault::HungDisk,
    LastingFault::HungApplication,
    LastingFault::DecliningApplication,
    LastingFault::SlowApplication,
    LastingFault::OnlyBrokenLinks,
    LastingFault::OnlyBrokenLinks,
];

/// One outage, or the time after its repair. No pause between two answers may exceed [`World::time_bound`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// How many more outages follow this one.
    outages_left: u64,
    /// The outage lasts for this many more answers, and at least until `until`.
    answers_left: u32,
    until: Instant,
    /// When the present pause between two answers began. The first pause may begin in the future.
    pause_began_at: Instant,
    /// The set's progress at that time. `None` until the first pause has begun.
    progress_at_pause: Option<ProgressSample>,
}

impl Outage {
    const fn begin_pause(&mut self, now: Instant, progress: ProgressSample) {
        self.pause_began_at = now;
        self.progress_at_pause = Some(progress);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProgressSample {
    /// The requests that clients have got an answer to.
    acknowledged: u64,
    chosen: Decree,
    /// The checkpoints that members have copied.
    copied: u64,
    /// The requests of clients in the history.
    requests: usize,
    /// The requests that a full queue has refused.
    refused: usize,
}

impl World<'_> {
    /// Whether the sound members that do not stay broken are a majority. Always false with legacy members,
    /// which have no time bound.
    pub(crate) fn must_serve_in_time(&self) -> bool {
        let can_serve = |node| {
            self.is_sound(node) && !self.nodes[node].is_stranded && !self.broken_members.contains(&node)
        };
        !self.plan.has_legacy() && self.has_majority(can_serve)
    }

    /// Draws the number of outages, and begins the first one.
    pub(crate) fn begin_outages(&mut self) {
        let outages_left = if self.plan.loses_minority { self.rng.below(MAX_OUTAGES) } else { 0 };
        self.begin_outage(outages_left);
    }

    /// Breaks as many members as the set can spare, if the plan says so. `self.broken_members` lists them.
    fn begin_outage(&mut self, outages_left: u64) {
        self.choose_broken_members();

        // The time limit begins when the other members have started and finished their pending work.
        let is_unbroken = |node: usize| !self.broken_members.contains(&node);
        let must_start = |node: usize| is_unbroken(node) && self.nodes[node].process.is_none();
        let start_time = if (0..self.nodes.len()).any(must_start) { MAX_START_TIME } else { Duration::ZERO };
        let begins_at = self.pending_work_ends_at(is_unbroken).max(self.now + start_time);

        for node in self.broken_members.clone() {
            self.counts.absent += 1;
            self.break_until_repair(node);
        }
        let election_delays = if self.broken_members.is_empty() { 0 } else { MIN_ELECTION_DELAYS };
        self.phase = Phase::Outage(Outage {
            outages_left,
            answers_left: MIN_ANSWERS,
            until: begins_at + self.plan.settings.election_delay * election_delays,
            pause_began_at: begins_at,
            progress_at_pause: None,
        });
    }

    /// Adds members to `self.broken_members` in a random order, as long as the others are a sound majority.
    fn choose_broken_members(&mut self) {
        // The order is drawn even if the plan breaks nobody. Skipping that would change the run of each seed.
        let candidates = self.draw_order_of_victims();
        if !self.plan.loses_minority {
            return;
        }
        for node in candidates {
            self.broken_members.push(node);
            let is_indispensable = !self.must_serve_in_time();
            if is_indispensable {
                self.broken_members.pop();
            }
        }
    }

    fn draw_order_of_victims(&mut self) -> Vec<usize> {
        let mut members: Vec<usize> =
            self.checker.history.members().into_iter().filter_map(node_of).collect();
        // A broken primary is the hardest case, so the primary often comes first.
        let first_victim = match self.serving_primaries().last() {
            Some(primary) if self.rng.chance(600) => Some(primary.node),
            _ => None,
        };
        members.sort_by_cached_key(|node| {
            let comes_later = Some(*node) != first_victim;
            (comes_later, self.rng.bits())
        });
        members
    }

    /// Gives a node a random fault that lasts for the whole outage, and perhaps broken links too.
    fn break_until_repair(&mut self, node: usize) {
        let until = self.now + LASTING_FAULT_DURATION;
        let drawn = self.rng.index(LASTING_FAULTS.len());
        let fault = match LASTING_FAULTS[drawn] {
            // GUARANTEES covers a hung application only if all members watch the primary's execution.
            // Otherwise such a primary is not replaced.
            LastingFault::HungApplication if !self.plan.all_watch_execution() => {
                LastingFault::OnlyBrokenLinks
            }
            fault => fault,
        };
        let description = self.inject_lasting_fault(node, fault, until);
        self.trace.note(self.now, &[30, node as u64, drawn as u64], || {
            format!("node {node} {description} for good")
        });

        // Without the pre-vote of fast fail-over, a member that does not hear the primary deposes it once per
        // election delay. A packet that takes longer than that may then never arrive.
        // `docs/spec/differences.md` names this weakness of a ported service's defaults.
        let may_break_links = self.plan.long_packet_takes.is_zero() || self.plan.all_have_fast_failover();
        if !may_break_links {
            return;
        }
        if matches!(fault, LastingFault::OnlyBrokenLinks) || self.rng.chance(500) {
            self.break_links(node, until);
        }
    }

    /// Breaks the machine or the application of a node. Returns a description for the trace.
    fn inject_lasting_fault(&mut self, node: usize, fault: LastingFault, until: Instant) -> &'static str {
        let conditions = &mut self.nodes[node].conditions;
        match fault {
            LastingFault::Down => {
                self.absent.push(node);
                let crash = self.rng.pick(&[Crash::Power, Crash::Kill]);
                self.crash(node, crash, Duration::ZERO);
                "is down"
            }
            LastingFault::Frozen => {
                self.freeze(node, LASTING_FAULT_DURATION);
                "is frozen"
            }
            LastingFault::HungDisk => {
                conditions.hung_disk_until = until;
                "has a disk that hangs"
            }
            LastingFault::HungApplication => {
                conditions.hung_execution_until = until;
                "has an application that hangs"
            }
            LastingFault::DecliningApplication => {
                conditions.gate_closed_until = until;
                conditions.unelectable_until = until;
                if let Some(pid) = self.pid_of(node) {
                    self.command(pid, Command::SetAcceptMessages(false));
                }
                "has an application that declines everything"
            }
            LastingFault::SlowApplication => {
                conditions.slow_execution_until = until;
                "has a slow application"
            }
            LastingFault::OnlyBrokenLinks => "runs",
        }
    }

    /// Breaks some or all of a node's links, in one direction or in both.
    fn break_links(&mut self, node: usize, until: Instant) {
        let stopped_traffic = self.rng.pick(&[Stop::Lose, Stop::Lose, Stop::Large, Stop::Transfers]);
        let outward_per_mille = self.rng.pick(&[500, 1000]);
        let is_symmetric = self.rng.chance(500);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let breaks_outward = self.rng.chance(outward_per_mille);
            let breaks_inward = if is_symmetric { breaks_outward } else { self.rng.chance(500) };
            if breaks_outward {
                self.break_link(node, other, stopped_traffic, until);
            }
            if breaks_inward {
                self.break_link(other, node, stopped_traffic, until);
            }
        }
    }

    fn break_link(&mut self, from: usize, to: usize, stop: Stop, until: Instant) {
        self.network.block(from, to, stop, until);
        self.trace.note(self.now, &[31, from as u64, to as u64], || {
            format!("{stop:?} from {from} to {to} for good")
        });
    }

    fn sample_progress(&self) -> ProgressSample {
        ProgressSample {
            acknowledged: self.checker.acknowledged(),
            chosen: self.checker.history.last_chosen(),
            copied: self.counts.copied,
            requests: self.checker.history.requests(),
            refused: self.checker.busy,
        }
    }

    /// The time within which GUARANTEES promises an answer, if members have made this many copies meanwhile.
    pub(crate) fn time_bound(&self, copies: u64) -> Duration {
        let plan = &self.plan;
        let copies = u32::try_from(copies.min(MAX_COUNTED_COPIES)).unwrap_or(0);
        let election = plan.slowest_delay() * 10 + plan.service.lease.unwrap_or_default();
        let transfers =
            plan.long_packet_takes * 4 + plan.copy_takes + (MAX_COPY_TIME + plan.copy_takes) * copies;

        // A member that catches up waits for each source that does not answer.
        let mut source_timeouts = Duration::ZERO;
        for (source, timeout) in &self.silent_sources {
            // A broken source costs one timeout. A sound one whose connection has died costs two, because the
            // member then avoids it for that long again, even if it has no other source [XFER-53].
            let count = if self.broken_members.contains(source) { 1 } else { 2 };
            source_timeouts += *timeout * count;
        }
        // Each copy can repeat these waits, because the restart after a copied checkpoint forgets which
        // sources were silent.
        source_timeouts *= 1 + copies;

        // A member may load its state and each copy, and a checkpoint may stop its execution before an
        // election and after it.
        let application_calls =
            (plan.durations.load + plan.durations.digest) * (1 + copies) + plan.durations.checkpoint() * 2;
        election + transfers + source_timeouts + application_calls
    }

    /// Checks that the set answers in time, and moves on when the outage has lasted long enough.
    pub(crate) fn watch_outage(&mut self, mut outage: Outage) -> Check {
        // A change of the members that was under way can leave too few of them. GUARANTEES calls that "No
        // majority runs".
        if !self.must_serve_in_time() {
            self.excuse(Excuse::NoMajority, "liveness");
            if self.load == Load::Paused {
                self.load = Load::Light;
            }
            self.repair_broken_members();
            self.demand_progress();
            return Ok(());
        }
        if self.now < outage.pause_began_at {
            return Ok(());
        }

        let current = self.sample_progress();
        let earlier = *outage.progress_at_pause.get_or_insert(current);
        let bound = self.time_bound(current.copied - earlier.copied);
        let has_acknowledged = current.acknowledged > earlier.acknowledged;
        // A set that commits requests while its full queue refuses others also counts as serving.
        let is_saturated = current.refused > earlier.refused && current.requests > earlier.requests;
        let has_served = current.chosen > earlier.chosen && (has_acknowledged || is_saturated);

        // While the clients submit nothing, an answer belongs to the backlog of an overload.
        let is_pause_over = has_served && self.load != Load::Paused;
        let is_pause_too_long = self.now > outage.pause_began_at + bound;
        if is_pause_over {
            if !has_acknowledged {
                self.excuse(Excuse::FullQueue, "liveness");
            }
            outage.answers_left = outage.answers_left.saturating_sub(1);
            outage.begin_pause(self.now, current);
        } else if is_pause_too_long {
            let gets_more_time = self.adjust_load_for_overload(earlier.chosen) || self.cure_slow_primary();
            if !gets_more_time {
                let text = format!("a sound majority without {:?} serves nothing", self.broken_members);
                return Err(self.stuck(&text, bound));
            }
            outage.begin_pause(self.now, current);
        }
        self.phase = Phase::Outage(outage);

        let has_lasted_long_enough = outage.answers_left == 0 && self.now >= outage.until;
        if is_pause_over && has_lasted_long_enough {
            self.end_outage(outage, bound)?;
        }
        Ok(())
    }

    /// Moves on from an outage, or from the time after its repair, that has lasted long enough.
    fn end_outage(&mut self, outage: Outage, bound: Duration) -> Check {
        if self.broken_members.is_empty() {
            // Nothing is left to repair, so the next outage or the next phase follows.
            match outage.outages_left.checked_sub(1) {
                Some(outages_left) => self.begin_outage(outages_left),
                None => self.demand_progress(),
            }
            return Ok(());
        }

        // The majority must give each waiting member the right to vote without the help of the broken ones.
        // So the repair waits for that, for at most `bound`.
        if let Some(node) = self.member_awaiting_admission() {
            if self.now <= outage.until + bound {
                return Ok(());
            }
            let text =
                format!("a sound majority without {:?} does not admit node {node}", self.broken_members);
            return Err(self.stuck(&text, bound));
        }

        // The set must also keep answering while the repaired members return.
        self.repair_broken_members();
        let until = self.now + self.plan.settings.election_delay * self.rng.pick(&[0, 1, 4]);
        self.phase = Phase::Outage(Outage { answers_left: 1, until, ..outage });
        Ok(())
    }

    /// Decides whether an overload explains why the set has answered nothing since `decree`. That is so if it
    /// has executed a *backlog*: requests whose callers had given up. Returns whether the set gets more
    /// time.
    pub(super) fn adjust_load_for_overload(&mut self, decree: Decree) -> bool {
        // A set with credit refuses the excess, and has to keep answering [V7-68].
        if self.plan.service.is_replicated || self.plan.all_watch_execution() {
            return false;
        }
        let has_backlog = self.checker.has_executed_abandoned_after(decree);
        self.load = match self.load {
            // The clients submit nothing until the backlog is gone.
            Load::Full | Load::Paused if has_backlog => Load::Paused,
            // It is gone, so they resume.
            Load::Paused => Load::Light,
            // There is no backlog, or the load is too light to excuse one.
            Load::Full | Load::Light => return false,
        };
        self.excuse(Excuse::Overload, "liveness");
        true
    }

    /// Ends the slowness of a primary that has a backlog to apply, if the settings of the set do not let it
    /// hand over. Returns whether there was one.
    fn cure_slow_primary(&mut self) -> bool {
        if self.plan.all_watch_execution() {
            return false;
        }
        let is_slow_primary = |node: &usize| {
            let Some(process) = self.process_at(*node) else { return false };
            let is_slow = self.nodes[*node].conditions.slow_execution_until > self.now;
            let has_backlog = process.state.progress.executed() < process.node.passed();
            is_slow && has_backlog && process.node.role() == Role::Primary
        };
        let Some(node) = self.broken_members.iter().copied().find(is_slow_primary) else { return false };
        self.excuse(Excuse::SlowPrimary, "liveness");
        self.nodes[node].conditions.slow_execution_until = self.now;
        true
    }

    /// Finds a member that is not broken and knows its configuration, but does not vote yet.
    fn member_awaiting_admission(&self) -> Option<usize> {
        let wait_of = |node: usize| self.process_at(node)?.node.engine()?.waits_for();
        let awaits_admission = |node: &usize| {
            wait_of(*node).is_some_and(|wait| wait != Wait::Membership) && !self.broken_members.contains(node)
        };
        self.checker.history.members().into_iter().filter_map(node_of).find(awaits_admission)
    }

    /// Repairs the members that stayed broken, and resumes their hung work.
    fn repair_broken_members(&mut self) {
        self.trace.note(self.now, &[32], || "the outage ends".to_owned());
        self.network.heal();
        self.absent.clear();
        for node in std::mem::take(&mut self.broken_members) {
            self.nodes[node].conditions = Conditions::default();
            // Events beyond this time can only have been postponed by the lasting fault.
            let horizon = self.now + LASTING_FAULT_DURATION / 2;
            self.end_freeze(node, horizon);
            self.end_expired_conditions(node);
            self.after(MAX_START_TIME, Event::Start(node));
        }
    }
}
