//! The final report of a demo.

use std::path::Path;
use std::time::Duration;

use comfy_table::{Table, presets};
use rsl_core::types::Escaped;
use serde_json::{Value, json};

use crate::hosts::host::private;

/// The state of a replica outside the set.
pub(crate) const INACTIVE: &str = "PaxosInactive";

/// The last line after a run without problems.
pub(super) const OK: &str = "ok: all replicas agree, every acknowledged request was executed exactly once\n";

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The scenario's name, or `None` for the plain demo. `steps` has the duration of each step.
    pub(crate) scenario: Option<String>,
    pub(crate) steps: Vec<(String, Duration)>,
    pub(crate) version: u16,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) acknowledged: u64,
    pub(crate) executed: u64,
    pub(crate) failovers: Vec<Duration>,
    pub(crate) checkpoint: Option<u64>,
    pub(crate) seconds: f64,
    /// The checks that failed.
    pub(crate) problems: Vec<String>,
}

/// The final state of one replica.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) id: String,
    /// The protocol version in force, if the host reports it.
    pub(crate) version: Option<u16>,
    pub(crate) state: String,
    /// Whether it has stopped working in the set, as far as its host can tell.
    pub(crate) has_left: bool,
    pub(crate) primary: bool,
    pub(crate) seq: u64,
    pub(crate) last_seq: u64,
    pub(crate) hash: u64,
    pub(crate) count: u64,
    pub(crate) checkpointed: u64,
    /// Syncs of the log since the process started, if the host counts them.
    pub(crate) syncs: Option<u64>,
}

impl Replica {
    /// Reads the answer to `status` of the replica in `dir`.
    pub(crate) fn read(status: &Value, dir: &Path) -> Result<Self, String> {
        let wrong = |field: &str| format!("bad {field} in status {status}");
        let number = |field: &str| status[field].as_u64().ok_or_else(|| wrong(field));
        let hash = status["hash"].as_str().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let state = status["state"].as_str().ok_or_else(|| wrong("state"))?;
        let version = private::number(status, "version").map(u16::try_from).transpose();
        // The public API shows only the executed configuration, and a replica may be removed without
        // executing that change.
        let may_be_inactive =
            private::field(status, "maxAcceptedConfig").is_none() && state == "Initializing";
        Ok(Self {
            id: status["id"].as_str().ok_or_else(|| wrong("id"))?.to_owned(),
            version: version.map_err(|_| wrong("version"))?,
            state: state.to_owned(),
            has_left: state == INACTIVE || may_be_inactive,
            primary: status["isPrimary"] == true,
            seq: number("seq")?,
            last_seq: number("lastSeq")?,
            hash: hash.ok_or_else(|| wrong("hash"))?,
            count: number("count")?,
            checkpointed: private::checkpoint(status, dir),
            syncs: None,
        })
    }

    /// The version for a table.
    pub(crate) fn shown_version(&self) -> String {
        self.version.map_or_else(|| "-".to_owned(), |version| version.to_string())
    }
}

impl Outcome {
    /// Whether all checks passed.
    pub(crate) fn ok(&self) -> bool {
        self.problems.is_empty()
    }

    /// The whole result as one JSON object.
    pub(crate) fn json(&self) -> Value {
        let milliseconds = |duration: &Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let failovers: Vec<u64> = self.failovers.iter().map(milliseconds).collect();
        let replicas: Vec<Value> = self
            .replicas
            .iter()
            .map(|replica| {
                json!({
                    "id": replica.id,
                    "role": replica.state,
                    "seq": replica.seq,
                    "hash": format!("{:016x}", replica.hash),
                    "count": replica.count,
                    "checkpointedDecree": replica.checkpointed,
                    "syncs": replica.syncs,
                })
            })
            .collect();
        let mut result = json!({
            "ok": self.ok(),
            "protocol": self.version,
            "replicas": replicas,
            "acknowledged": self.acknowledged,
            "executed": self.executed,
            "kills": self.failovers.len(),
            "failover_ms": failovers.iter().max(),
            "failovers_ms": failovers,
            "checkpoint": self.checkpoint,
            "secs": (self.seconds * 1000.0).round() / 1000.0,
            "problems": self.problems,
        });
        if let Some(scenario) = &self.scenario {
            let steps = self.steps.iter().map(|(name, took)| json!({"step": name, "ms": milliseconds(took)}));
            result["scenario"] = scenario.as_str().into();
            result["steps"] = steps.collect();
        }
        result
    }

    /// What has happened, for a reader who knows none of our terms.
    pub(super) fn story(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "{} replicas confirmed {} writes to a client.",
            self.replicas.len(),
            self.acknowledged
        )];
        let pause = |pause: &Duration| {
            format!("The primary was killed meanwhile. Writes continued after {} ms.", pause.as_millis())
        };
        lines.extend(self.failovers.iter().map(pause));
        if self.executed > self.acknowledged {
            let more = self.executed - self.acknowledged;
            lines.push(format!(
                "{more} more writes were stored, but the primary died before it could confirm them. No answer means that the outcome is unknown."
            ));
        }
        if self.ok() {
            lines.push("In the end all replicas had the same state, and no confirmed write was lost or applied twice.".to_owned());
        }
        lines.iter().map(|line| format!("  {line}")).collect()
    }

    /// The result as a table and a line for each finding.
    pub(crate) fn text(&self, kept: Option<&Path>) -> String {
        let mut table = Table::new();
        table.load_style(presets::UTF8_FULL_CONDENSED);
        table.set_header(["replica", "role", "decree", "requests", "state hash", "checkpoint", "syncs"]);
        for replica in &self.replicas {
            table.add_row([
                Escaped(&replica.id).to_string(),
                replica.state.clone(),
                replica.seq.to_string(),
                replica.count.to_string(),
                format!("{:016x}", replica.hash),
                replica.checkpointed.to_string(),
                replica.syncs.map_or_else(|| "-".to_owned(), |syncs| syncs.to_string()),
            ]);
        }
        let mut text = format!("{table}\n");
        text += &format!(
            "protocol {}: {} requests acknowledged, {} executed, in {:.1} s\n",
            self.version, self.acknowledged, self.executed, self.seconds
        );
        for (step, took) in &self.steps {
            text += &format!("{step}: {} ms\n", took.as_millis());
        }
        for (number, failover) in (1..).zip(&self.failovers) {
            text += &format!("kill {number}: served again after {} ms\n", failover.as_millis());
        }
        for problem in &self.problems {
            text += &format!("PROBLEM: {}\n", Escaped(problem));
        }
        if let Some(dir) = kept {
            text += &format!("files kept in {}\n", Escaped(dir.display()));
        }
        text += if self.ok() { OK } else { "FAILED\n" };
        text
    }
}
