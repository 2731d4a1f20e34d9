//! Runs a demo: starts the replicas, applies load with kills and a checkpoint, and checks the
//! result.

use std::fs;
use std::hash::{BuildHasher as _, Hasher as _};
use std::io::IsTerminal as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use rsl_core_storage::{OsDisk, read_promise};
use rsl_tool::common::text_input;
use serde_json::Value;

use super::legacy::{Start, member_dir};
use super::report::{Outcome, Replica};
use crate::hosts::exec_log::{self, History, Row};
use crate::hosts::host::{Cluster, Host, HostError, HostSettings, Member, Template, ports};
use crate::rehearsal::client::{BATCH, Load};

/// The parameters of a demo.
pub(crate) struct Plan {
    pub(crate) requests: u64,
    pub(crate) size: usize,
    pub(crate) kills: u32,
    pub(crate) show_progress: bool,
    /// Extra command-line arguments for the replicas.
    pub(crate) extra: Vec<String>,
}

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for an election, which waits for several timers.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for executing a batch once there is a primary.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for catching up and for checkpoints.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The longest wait for a late member before the first kill.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the plan in `dir`.
pub(crate) fn run(
    template: &Template,
    start: Start,
    plan: &Plan,
    dir: &Path,
    interrupted: &AtomicBool,
) -> Result<Outcome, String> {
    let text = |error: HostError| error.to_string();
    let hosts: Vec<Member> = start.members.iter().chain(&start.former).cloned().collect();
    let control = ports::lease(hosts.len()).map_err(text)?;
    let logs = dir.join("logs");
    fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
    let mut all = Vec::with_capacity(hosts.len());
    for (member, lease) in hosts.iter().zip(&control) {
        let directory = member_dir(dir, &member.id);
        fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        all.push(HostSettings {
            member: member.clone(),
            dir: directory,
            version: start.version,
            members: start.members.clone(),
            control_port: lease.first(),
            log_dir: logs.clone(),
            extra: plan.extra.clone(),
        });
    }
    let run_id = std::hash::RandomState::new().build_hasher().finish();
    let mut demo = Demo {
        cluster: Cluster::found(template, all, READY_TIMEOUT)?,
        member_count: start.members.len(),
        load: Load::new(run_id, plan.size),
        plan,
        interrupted,
        progress: progress_bar(plan),
        failovers: Vec::new(),
        checkpoint: None,
    };
    let outcome = demo.run(&start);
    demo.progress.finish_and_clear();
    outcome
}

fn progress_bar(plan: &Plan) -> ProgressBar {
    if !plan.show_progress || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg:30} [{bar:30}] {pos}/{len} requests  {per_sec}");
    ProgressBar::new(plan.requests).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// A running demo.
struct Demo<'a> {
    cluster: Cluster,
    /// The number of current members. They come first in the cluster, followed by former members.
    member_count: usize,
    load: Load,
    plan: &'a Plan,
    interrupted: &'a AtomicBool,
    progress: ProgressBar,
    /// The time from each kill to the next acknowledged request.
    failovers: Vec<Duration>,
    /// The decree of the requested checkpoint.
    checkpoint: Option<u64>,
}

/// A primary that was killed and has not been replaced yet.
struct Killed {
    index: usize,
    at: Instant,
}

impl Demo<'_> {
    fn run(&mut self, start: &Start) -> Result<Outcome, String> {
        self.progress.set_message("waiting for a primary");
        self.primary()?;
        let restore_problems = self.check_restored_state(start)?;
        let began = Instant::now();
        self.replicate()?;
        let seconds = began.elapsed().as_secs_f64();
        self.progress.set_message("waiting for all replicas");
        let mut replicas = self.settle()?;
        for (index, replica) in replicas.iter_mut().enumerate() {
            // `stats` resets the counters. This is the only query, so it covers the life of the
            // process.
            let stats = self.cluster.control(index).and_then(|control| control.ask("stats", BATCH_TIMEOUT));
            replica.syncs = stats.ok().and_then(|stats| stats["syncs"].as_u64());
        }

        let mut problems = Vec::new();
        let history = self.history(start, &replicas, &mut problems);
        let (executed, contradictions) = self.load.check(&history);
        problems.extend(contradictions);
        problems.extend(restore_problems);
        let state_of = |replica: &Replica| (replica.hash, replica.count);
        if replicas.iter().any(|replica| state_of(replica) != state_of(&replicas[0])) {
            problems.push("the replicas ended with different states".to_owned());
        }
        Ok(Outcome {
            scenario: None,
            steps: Vec::new(),
            version: start.version,
            replicas,
            acknowledged: self.load.acknowledged(),
            executed,
            failovers: self.failovers.clone(),
            checkpoint: self.checkpoint,
            seconds,
            problems,
        })
    }

    fn check_interrupted(&self) -> Result<(), String> {
        if self.interrupted.load(Ordering::Relaxed) { Err("interrupted".to_owned()) } else { Ok(()) }
    }

    /// Waits for a recovered primary.
    fn primary(&mut self) -> Result<usize, String> {
        let interrupted = self.interrupted;
        let found = self.cluster.wait_primary(ELECTION_TIMEOUT, || interrupted.load(Ordering::Relaxed));
        self.check_interrupted()?;
        let found = found.map_err(|error| error.to_string())?;
        found.ok_or_else(|| format!("no replica became primary within {} s", ELECTION_TIMEOUT.as_secs()))
    }

    /// Replicates until enough requests are acknowledged, with the kills and the checkpoint spread over them.
    fn replicate(&mut self) -> Result<(), String> {
        let mut kills = 0;
        let mut killed: Option<Killed> = None;
        while self.load.acknowledged() < self.plan.requests {
            self.check_interrupted()?;
            let acknowledged = self.load.acknowledged();
            // If the others cannot form a majority, restart the killed replica without waiting for
            // a failover.
            let majority = self.member_count / 2 + 1;
            let survivors = self.member_count - 1;
            if let Some(dead) = &killed
                && survivors < majority
            {
                self.restart_if_down(dead.index)?;
            }

            let primary = self.primary()?;
            let is_checkpoint_due = self.checkpoint.is_none() && acknowledged >= self.plan.requests / 4;
            if is_checkpoint_due && killed.is_none() {
                self.force_checkpoint(primary)?;
                continue;
            }

            let unacknowledged = self.plan.requests - acknowledged;
            let command = self.load.next_command(unacknowledged);
            // The number of acknowledged requests at which the next kill is due.
            let next_kill_at = self.plan.requests * u64::from(kills + 1) / u64::from(self.plan.kills + 1);
            let is_kill_due = kills < self.plan.kills && acknowledged + BATCH >= next_kill_at;
            if is_kill_due && killed.is_none() {
                if kills == 0 {
                    self.wait_until_all_vote();
                }
                self.progress.set_message(format!("kill {} of {}", kills + 1, self.plan.kills));
                let killed_at = self.kill_under_load(primary, &command, kills)?;
                killed = Some(Killed { index: primary, at: killed_at });
                kills += 1;
            } else {
                self.progress.set_message(format!("replica {} is primary", self.cluster.host(primary).id()));
                self.submit(primary, &command)?;
                // The first acknowledgement after a kill ends the failover.
                if self.load.acknowledged() > acknowledged
                    && let Some(dead) = killed.take()
                {
                    self.failovers.push(dead.at.elapsed());
                    self.restart_if_down(dead.index)?;
                }
            }
            self.progress.set_position(self.load.acknowledged().min(self.plan.requests));
        }
        Ok(())
    }

    /// Waits, for a limited time, until every member may vote.
    ///
    /// A member that starts a moment after the others have begun the set gets its right to vote from them. If
    /// the primary dies before that, one voter of three is left, and the set rightly stops.
    fn wait_until_all_vote(&mut self) {
        let begun = Instant::now();
        for index in 0..self.member_count {
            let directory = self.cluster.host(index).settings().dir.clone();
            // A member that may not vote stores `relearn` before its first log entry. So a log entry without
            // that mark shows that it votes.
            let mut may_vote = || {
                self.cluster.status(index).is_ok_and(|status| status["maxAcceptedDecree"].as_u64() > Some(0))
                    && read_promise(&OsDisk, &directory).is_ok_and(|promise| promise.relearn.is_none())
            };
            while !may_vote() && begun.elapsed() < JOIN_TIMEOUT {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }

    fn restart_if_down(&mut self, index: usize) -> Result<(), String> {
        if self.cluster.host(index).pid().is_none() {
            self.cluster.restart(index, READY_TIMEOUT).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Submits a batch and waits for the answer. Losing the primary meanwhile is not an error, but
    /// leaves the batch's outcome unknown.
    fn submit(&mut self, primary: usize, command: &str) -> Result<(), String> {
        let answer = self.cluster.control(primary).and_then(|control| control.ask(command, BATCH_TIMEOUT));
        match answer {
            Ok(answer) => self.record_answer(&answer),
            Err(error @ HostError::Answer { .. }) => Err(error.to_string()),
            Err(_) => {
                self.cluster.disconnect(primary);
                self.cluster.watch().map_err(|error| error.to_string())
            }
        }
    }

    fn record_answer(&mut self, answer: &Value) -> Result<(), String> {
        let executed = answer["executed"].as_u64().ok_or_else(|| format!("no `executed` in {answer}"))?;
        self.load.acknowledge(executed)
    }

    /// Kills the primary while it processes a batch, slightly later with each kill. Returns the
    /// time of the kill.
    fn kill_under_load(
        &mut self,
        primary: usize,
        command: &str,
        earlier_kills: u32,
    ) -> Result<Instant, String> {
        let control = self.cluster.control(primary).map_err(|error| error.to_string())?;
        control.send(command, BATCH_TIMEOUT).map_err(|error| error.to_string())?;
        std::thread::sleep(Duration::from_micros(u64::from(earlier_kills % 16) * 300));
        // An answer sent before the kill counts as an acknowledgement. None can be sent afterwards.
        let answer_before_kill = control.receive(Duration::from_millis(1)).ok();
        self.cluster.kill(primary);
        let killed_at = Instant::now();
        if let Some(answer) = answer_before_kill {
            self.record_answer(&answer)?;
        }
        Ok(killed_at)
    }

    /// Asks for a checkpoint on every replica; remembers its decree.
    fn force_checkpoint(&mut self, primary: usize) -> Result<(), String> {
        let answer =
            self.cluster.control(primary).and_then(|control| control.ask("checkpoint", BATCH_TIMEOUT));
        let answer = answer.map_err(|error| error.to_string())?;
        if answer["executed"].as_u64() == Some(1) {
            self.checkpoint = answer["seq"].as_u64();
        }
        Ok(())
    }

    /// Waits until all replicas are running, the members have executed the same requests and have
    /// the checkpoint, and former members are inactive. Returns the state of the members.
    fn settle(&mut self) -> Result<Vec<Replica>, String> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            self.check_interrupted()?;
            self.cluster.watch().map_err(|error| error.to_string())?;
            for index in 0..self.cluster.len() {
                self.restart_if_down(index)?;
            }
            let replicas: Result<Vec<Replica>, String> =
                (0..self.member_count).map(|index| self.replica(index)).collect();
            let mut former = self.member_count..self.cluster.len();
            if let Ok(replicas) = &replicas {
                let most_executed = replicas.iter().map(|replica| replica.count).max().unwrap_or_default();
                let checkpoint_decree = self.checkpoint.unwrap_or_default();
                let have_settled = replicas.iter().all(|replica| {
                    replica.count == most_executed && replica.checkpointed >= checkpoint_decree
                });
                let has_primary = replicas.iter().any(|replica| replica.primary);
                let has_left = |index| self.replica(index).is_ok_and(|replica| replica.has_left);
                if have_settled && has_primary && former.all(has_left) {
                    return Ok(replicas.clone());
                }
            }
            if Instant::now() >= deadline {
                let state = replicas.map_or_else(|error| error, |all| format!("{all:?}"));
                return Err(format!(
                    "the replicas did not agree within {} s: {state}",
                    SETTLE_TIMEOUT.as_secs()
                ));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn replica(&mut self, index: usize) -> Result<Replica, String> {
        let status = self.cluster.status(index).map_err(|error| error.to_string())?;
        Replica::read(&status, &self.cluster.host(index).settings().dir)
    }

    /// Checks that every replica of a legacy set has restored the state that the legacy exec logs
    /// record. Returns the contradictions.
    fn check_restored_state(&mut self, start: &Start) -> Result<Vec<String>, String> {
        let mut before = History::default();
        let mut problems = Vec::new();
        for (id, rows) in &start.executed_before {
            if let Err(why) = before.add(&format!("legacy {id}"), rows) {
                problems.push(format!("the legacy logs contradict each other: {why}"));
            }
        }
        let Some(last) = before.last().cloned() else { return Ok(problems) };
        for index in 0..self.member_count {
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            loop {
                // A replica exits after copying a checkpoint. It is restarted below.
                let replica = self.replica(index);
                if let Ok(replica) = &replica
                    && replica.last_seq >= last.seq
                {
                    // A replica may be ahead of the logs, if the legacy set accepted a vote that no
                    // replica executed.
                    if replica.last_seq == last.seq && replica.hash != last.hash {
                        problems.push(format!(
                            "replica {} has hash {:016x} at decree {}, the legacy exec log says {:016x}",
                            replica.id, replica.hash, last.seq, last.hash
                        ));
                    }
                    break;
                }
                self.check_interrupted()?;
                if Instant::now() >= deadline {
                    let replica = replica?;
                    return Err(format!(
                        "replica {} stays at decree {}, legacy had executed {}",
                        replica.id, replica.last_seq, last.seq
                    ));
                }
                self.cluster.watch().map_err(|error| error.to_string())?;
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        Ok(problems)
    }

    /// Merges all exec logs into one history, starting with the legacy set's. `members` holds the
    /// members' final states.
    fn history(&self, start: &Start, members: &[Replica], problems: &mut Vec<String>) -> History {
        let mut history = History::default();
        for (id, rows) in &start.executed_before {
            problems.extend(history.add(&format!("legacy {id}"), rows).err());
        }
        for (index, host) in self.cluster.hosts().iter().enumerate() {
            match read_exec_log(host, members.get(index).map(|replica| replica.hash)) {
                Ok(rows) => problems.extend(history.add(host.id(), &rows).err()),
                Err(why) => problems.push(why),
            }
        }
        history
    }
}

/// How long to wait for the last lines of an exec log.
const EXEC_LOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads a host's exec log, waiting until it ends with the state `hash`. A host answers before it
/// logs a decree, so the last lines may be late. The wait is bounded, because requests covered by a
/// copied checkpoint are never logged.
fn read_exec_log(host: &Host, hash: Option<u64>) -> Result<Vec<Row>, String> {
    let path = host.settings().exec_log();
    let deadline = Instant::now() + EXEC_LOG_TIMEOUT;
    loop {
        let text = text_input::read_file(&path);
        let rows = text.and_then(|text| exec_log::parse(&text));
        let rows = rows.map_err(|why| format!("{}: {why}", path.display()))?;
        let is_whole = hash.is_none_or(|hash| rows.last().is_some_and(|row| row.hash == hash));
        if is_whole || Instant::now() >= deadline {
            return Ok(rows);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
