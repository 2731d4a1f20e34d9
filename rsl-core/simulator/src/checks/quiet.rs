//! Checks that the library does not keep itself busy, as it would if each digest or checkpoint caused the
//! next.
//!
//! This is the last phase of a run, and has no faults. Under a light load, digests must stay within their
//! documented share of the time. Then the load ends, and the set must stop writing.

use std::time::Duration;

use super::checker::Violation;
use crate::plan::Plan;
use crate::world::{Check, Phase, World};
use rsl_core_protocol::types::Instant;

/// Each part of the phase lasts at least this long, and for this many digests.
const MIN_LENGTH: Duration = Duration::from_secs(20);
const MIN_DIGESTS: u32 = 20;
/// The number of requests under load.
const REQUESTS: u32 = 20;
/// `docs/spec/services.md` promises at most one digest every two seconds, and that digests take a hundredth
/// of the time. Both values are a tenth lower here, because a clock may run that much too fast.
const DIGEST_INTERVAL: Duration = Duration::from_millis(1_800);
const DIGEST_SHARE: u32 = 90;
/// The digests that the time before the phase may still cause: one under way, one for the last commands, and
/// one for a member that has left that out.
const LATE_DIGESTS: u64 = 3;
/// A digest takes a request and its record. An empty vote may follow each.
const DECREES_PER_DIGEST: u64 = 4;
/// The library's own requests can fill a shorter log than this, and so cause the next checkpoint.
const MIN_QUIET_LOG: u64 = 16 << 10;

/// One of the two parts of the phase: under load, or idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quiet {
    part: Part,
    until: Instant,
    /// What the set had done when the part began.
    before: Work,
    /// The primary at that time.
    leader: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    UnderLoad { next_request_at: Instant },
    Idle,
}

/// What the set has done since the beginning of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Work {
    digests: u64,
    saves: u64,
    /// Copies, starts and promotions. Each may cause a digest and a checkpoint.
    disturbances: u64,
    decrees: u64,
    logs: u64,
}

impl World<'_> {
    pub(crate) fn begin_quiet(&mut self) {
        if self.plan.service.has_digest {
            self.begin_part(Part::UnderLoad { next_request_at: self.now });
        } else if self.must_stop_writing_when_idle() {
            self.begin_part(Part::Idle);
        } else {
            self.phase = Phase::Done;
        }
    }

    /// Whether an idle set stops writing. Without fast fail-over it does not, because empty votes are its
    /// only heartbeats. Checkpoints by time need empty votes too.
    fn must_stop_writing_when_idle(&self) -> bool {
        let plan = &self.plan;
        plan.all_have_fast_failover() && !plan.has_legacy() && plan.settings.max_checkpoint_interval.is_zero()
    }

    fn length_of_part(&self) -> Duration {
        MIN_LENGTH.max(self.plan.durations.digest * MIN_DIGESTS)
    }

    fn begin_part(&mut self, part: Part) {
        let until = self.now + self.length_of_part();
        let leader = self.serving_primaries().last().map(|pid| pid.node);
        self.phase = Phase::Quiet(Quiet { part, until, before: self.work_so_far(), leader });
    }

    fn work_so_far(&self) -> Work {
        let counts = &self.counts;
        Work {
            digests: counts.digests,
            saves: counts.saves_begun,
            disturbances: counts.copied + counts.starts + counts.promotions,
            decrees: self.checker.history.last_chosen().0,
            logs: counts.logs,
        }
    }

    pub(crate) fn watch_quiet(&mut self, quiet: Quiet) -> Check {
        if self.now >= quiet.until {
            self.check_work(quiet)?;
            self.check_lead(quiet)?;
            match quiet.part {
                Part::UnderLoad { .. } => self.begin_part(Part::Idle),
                Part::Idle => self.phase = Phase::Done,
            }
        } else if let Part::UnderLoad { next_request_at } = quiet.part
            && next_request_at <= self.now
        {
            self.submit_special(b"quiet", &[]);
            let part = Part::UnderLoad { next_request_at: self.now + self.length_of_part() / REQUESTS };
            self.phase = Phase::Quiet(Quiet { part, ..quiet });
        }
        Ok(())
    }

    /// Checks that ranks have not moved the lead of an idle set to an equal or a lower one [V7-71].
    fn check_lead(&self, quiet: Quiet) -> Check {
        let Plan { sites, preferred, node, .. } = &self.plan;
        let goes_by_ranks = !sites.priorities.is_empty() && preferred.is_none() && !node.spreads_primaries;
        let after = self.serving_primaries().last().map(|pid| pid.node);
        let Some((before, after)) = quiet.leader.zip(after) else { return Ok(()) };
        let is_idle = quiet.part == Part::Idle && self.work_so_far().digests == quiet.before.digests;
        if goes_by_ranks
            && is_idle
            && before != after
            && sites.priority_of(after) <= sites.priority_of(before)
        {
            return Err(Violation::new(
                "V7-71",
                format!("the lead moves from node {before} to node {after}"),
            ));
        }
        Ok(())
    }

    /// Checks the numbers of digests, decrees and checkpoints in the part that has just ended.
    fn check_work(&self, Quiet { part, before, .. }: Quiet) -> Check {
        let after = self.work_so_far();
        let length = self.length_of_part();
        let settings = &self.plan.settings;
        let members = self.nodes.iter().filter(|node| node.process.is_some()).count() as u64;
        let digests = after.digests - before.digests;
        let saves = after.saves - before.saves;
        let disturbances = after.disturbances - before.disturbances;
        let decrees = after.decrees - before.decrees;

        let interval = DIGEST_INTERVAL.max(self.plan.durations.digest / 2 * DIGEST_SHARE);
        let is_idle = part == Part::Idle;
        let routine_digests = if is_idle { 0 } else { length.as_micros().div_ceil(interval.as_micros()) };
        // Each checkpoint needs a digest, and so does each member that has started.
        let allowed_digests =
            LATE_DIGESTS + u64::try_from(routine_digests).unwrap_or(0) + saves + disturbances;
        let must_stop_writing = is_idle && self.must_stop_writing_when_idle();
        let must_stop_saving = must_stop_writing && settings.max_log_len >= MIN_QUIET_LOG;
        let allowed_saves = 2 + disturbances;
        // A member with a full log asks for a vote to begin the next one. A short log is soon full again.
        let for_new_logs = if settings.max_log_len < MIN_QUIET_LOG { after.logs - before.logs } else { 0 };
        let allowed_decrees = allowed_digests * DECREES_PER_DIGEST + for_new_logs;

        // The allowed digests and saves are per member, and the counts are sums over all members.
        let excess = if digests > allowed_digests * members {
            format!("{members} members take {digests} digests beside {saves} checkpoints")
        } else if must_stop_writing && decrees > allowed_decrees {
            format!("an idle set chooses {decrees} decrees beside {saves} checkpoints")
        } else if must_stop_saving && saves > allowed_saves * members {
            format!("{members} idle members save {saves} checkpoints")
        } else {
            return Ok(());
        };
        Err(Violation::new("quiet", format!("{excess} within {length:?}")))
    }
}
