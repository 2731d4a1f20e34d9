//! The report of a rehearsal, as text tables or one JSON object.

use std::path::Path;
use std::time::{Duration, Instant};

use comfy_table::{Table, presets};
use rsl_core::types::Escaped;
use serde_json::{Value, json};

use super::checks::{Check, Findings, Verdict};
use super::course::StepRecord;
use super::directory::{Directory, State};
use super::fleet::ProcessStart;
use super::plan::Side;
use super::sampler::{Sample, without_primary};
use crate::hosts::host::Traffic;
use crate::rehearsal::client::Batch;
use crate::rehearsal::demo::report::Replica;

/// The final state of a replica.
pub(super) struct FinalState {
    pub(super) side: Side,
    pub(super) replica: Replica,
}

/// The full results of a rehearsal.
pub(super) struct Rehearsal {
    pub(super) name: String,
    pub(super) title: String,
    /// The commands of the two hosts.
    pub(super) old: String,
    pub(super) new: String,
    pub(super) version: u16,
    /// When it began, in UTC.
    pub(super) date: String,
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) steps: Vec<StepRecord>,
    pub(super) members: Vec<FinalState>,
    /// Ids of all replicas, by index.
    pub(super) ids: Vec<String>,
    pub(super) samples: Vec<Vec<Sample>>,
    pub(super) starts: Vec<ProcessStart>,
    pub(super) answered: Vec<Batch>,
    pub(super) acknowledged: u64,
    pub(super) executed: u64,
    pub(super) directories: Vec<Directory>,
    /// The number of decrees compared across the replicas' logs.
    pub(super) decided: usize,
    /// The proxies' counters, if the plan used proxies.
    pub(super) network: Option<Traffic>,
    /// The number of requests in the replicas' common history.
    pub(super) history: u64,
    pub(super) problems: Findings,
}

/// The impact of a step on availability.
pub(super) struct Impact {
    /// The time during which no replica was seen as the serving primary.
    pub(super) without_primary: Duration,
    /// The longest time without an acknowledged request.
    pub(super) longest_gap: Duration,
    pub(super) acknowledged: u64,
}

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

impl Rehearsal {
    /// Whether all checks passed.
    pub(super) fn ok(&self) -> bool {
        self.problems.is_empty()
    }

    /// The number of items that a check covered, and its verdict.
    pub(super) fn verdict(&self, check: Check) -> (u64, Verdict) {
        let running = self.directories.iter().filter(|directory| directory.state == State::Running).count();
        let checked_count = match check {
            Check::Course => self.steps.len() as u64,
            Check::History | Check::Requests => self.history,
            Check::Acknowledged => self.acknowledged,
            Check::Decided => self.decided as u64,
            Check::Directories => self.directories.len() as u64,
            Check::Promises => running as u64,
        };
        let has_violation = self.problems.of(check).next().is_some();
        let verdict = Verdict::of(checked_count, has_violation);
        let is_partial = verdict == Verdict::Ok && self.problems.omitted(check).next().is_some();
        (checked_count, if is_partial { Verdict::Partial } else { verdict })
    }

    /// Computes the impact of a step on availability.
    pub(super) fn impact(&self, step: &StepRecord) -> Impact {
        let during_step: Vec<Batch> = self
            .answered
            .iter()
            .filter(|batch| (step.began..=step.ended).contains(&batch.at))
            .copied()
            .collect();
        let mut gap_start = step.began;
        let mut longest_gap = Duration::ZERO;
        for gap_end in during_step.iter().map(|batch| batch.at).chain([step.ended]) {
            longest_gap = longest_gap.max(gap_end.saturating_duration_since(gap_start));
            gap_start = gap_end;
        }
        Impact {
            without_primary: without_primary(&self.samples, step.began, step.ended),
            longest_gap,
            acknowledged: during_step.iter().map(|batch| batch.executed).sum(),
        }
    }

    /// The whole result as one JSON object.
    pub(super) fn json(&self) -> Value {
        let steps = self.steps.iter().map(|step| {
            let impact = self.impact(step);
            json!({
                "step": step.name,
                "ok": step.failed.is_none(),
                "error": step.failed,
                "swap": step.swap,
                "ms": milliseconds(step.ended - step.began),
                "without_primary_ms": milliseconds(impact.without_primary),
                "longest_gap_ms": milliseconds(impact.longest_gap),
                "acknowledged": impact.acknowledged,
            })
        });
        let replicas = self.members.iter().map(|FinalState { side, replica }| {
            json!({
                "id": replica.id,
                "host": side.to_string(),
                "version": replica.version,
                "role": replica.state,
                "seq": replica.seq,
                "hash": format!("{:016x}", replica.hash),
                "count": replica.count,
                "checkpointedDecree": replica.checkpointed,
            })
        });
        let directories = self.directories.iter().map(|directory| {
            json!({
                "replica": directory.replica,
                "state": directory.state.name(),
                "from": directory.from.to_string(),
                "to": directory.to.to_string(),
                "executed": directory.executed,
                "ballot": directory.promised,
                "ok": directory.refused.is_none() && directory.problems.is_empty(),
            })
        });
        let checks = Check::ALL.into_iter().map(|check| {
            let (checked_count, verdict) = self.verdict(check);
            json!({
                "check": check.name(),
                "ok": verdict != Verdict::Failed,
                "looked_at": checked_count,
                "problems": self.problems.of(check).collect::<Value>(),
                "not_checked": self.problems.omitted(check).collect::<Value>(),
            })
        });
        let network = self.network.map(|traffic| {
            json!({
                "delivered": traffic.delivered,
                "held": traffic.held,
                "delayed": traffic.delayed,
                "duplicated": traffic.duplicated,
            })
        });
        json!({
            "ok": self.ok(),
            "plan": self.name,
            "date": self.date,
            "title": self.title,
            "protocol": self.version,
            "old": self.old,
            "new": self.new,
            "steps": steps.collect::<Value>(),
            "replicas": replicas.collect::<Value>(),
            "directories": directories.collect::<Value>(),
            "decrees_compared_on_disk": self.decided,
            "network": network,
            "acknowledged": self.acknowledged,
            "executed": self.executed,
            "without_primary_ms": milliseconds(without_primary(&self.samples, self.began, self.ended)),
            "secs": (self.ended - self.began).as_secs_f64(),
            "checks": checks.collect::<Value>(),
            "problems": self.problems.lines().collect::<Value>(),
        })
    }

    /// The result as human-readable text. `kept` is the directory of the replicas' files, if it is kept.
    pub(super) fn text(&self, kept: Option<&Path>) -> String {
        let mut text = format!(
            "{}: {}\nold: {}\nnew: {}\n",
            Escaped(&self.name),
            Escaped(&self.title),
            Escaped(&self.old),
            Escaped(&self.new)
        );
        text += &format!("{}\n{}\n", self.steps_table(), self.replicas_table());
        text += &format!(
            "{} requests acknowledged, {} executed, in {:.1} s\n",
            self.acknowledged,
            self.executed,
            (self.ended - self.began).as_secs_f64()
        );
        if let Some(traffic) = &self.network {
            text += &format!(
                "links: {} packets delivered, {} of them held back by a cut, {} delayed; {} delivered twice\n",
                traffic.delivered, traffic.held, traffic.delayed, traffic.duplicated
            );
        }
        text += &format!("{}\n", self.checks_table());
        for what in Check::ALL.into_iter().flat_map(|check| self.problems.omitted(check)) {
            text += &format!("not checked: {what}\n");
        }
        for problem in Check::ALL.into_iter().flat_map(|check| self.problems.shown(check)) {
            text += &format!("PROBLEM: {}\n", Escaped(problem));
        }
        if let Some(dir) = kept {
            text += &format!("files kept in {}\n", Escaped(dir.display()));
        }
        text += if self.ok() { "ok\n" } else { "FAILED\n" };
        text
    }

    fn steps_table(&self) -> Table {
        let mut steps = Table::new();
        steps.load_style(presets::UTF8_FULL_CONDENSED);
        steps.set_header(["step", "took", "without primary", "longest gap", "requests", ""]);
        for step in &self.steps {
            let impact = self.impact(step);
            steps.add_row([
                step.name.clone(),
                seconds(step.ended - step.began),
                seconds(impact.without_primary),
                seconds(impact.longest_gap),
                impact.acknowledged.to_string(),
                if step.failed.is_some() { "FAILED" } else { "ok" }.to_owned(),
            ]);
        }
        steps
    }

    fn replicas_table(&self) -> Table {
        let mut replicas = Table::new();
        replicas.load_style(presets::UTF8_FULL_CONDENSED);
        replicas.set_header([
            "replica",
            "host",
            "version",
            "role",
            "decree",
            "requests",
            "state hash",
            "checkpoint",
        ]);
        for FinalState { side, replica } in &self.members {
            replicas.add_row([
                Escaped(&replica.id).to_string(),
                side.to_string(),
                replica.shown_version(),
                replica.state.clone(),
                replica.seq.to_string(),
                replica.count.to_string(),
                format!("{:016x}", replica.hash),
                replica.checkpointed.to_string(),
            ]);
        }
        replicas
    }

    fn checks_table(&self) -> Table {
        let mut checks = Table::new();
        checks.load_style(presets::UTF8_FULL_CONDENSED);
        checks.set_header(["check", "checked", ""]);
        for check in Check::ALL {
            let (checked_count, verdict) = self.verdict(check);
            checks.add_row([
                check.text().to_owned(),
                format!("{checked_count} {}", check.unit()),
                verdict.word().to_owned(),
            ]);
        }
        checks
    }
}
