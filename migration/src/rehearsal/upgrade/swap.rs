//! Stops replicas, swaps their program and restarts them on the same directory, checking each
//! directory along the way.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::checks::Check;
use super::directory::{self, Directory, State};
use super::fleet::{Fleet, ReplicaSpec, STEP_POLL_INTERVAL, STEP_TIMEOUT, number};
use super::ledger::Votes;
use super::plan::Side;
use crate::hosts::host::private;

/// How long a host may take to exit when asked to.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of attempts to examine the directory of a running process, which may be in
/// the middle of a write.
const MAX_INSPECTIONS: u32 = 500;

impl Fleet<'_> {
    /// Asks a process to exit.
    fn stop(&mut self, index: usize) {
        if !self.cluster.stop(index, EXIT_TIMEOUT) {
            let side = self.specs[index].side;
            let problem =
                format!("replica {}: the {side} host did not end with code 0 on `exit`", self.name(index));
            self.problems.add(Check::Course, [problem]);
        }
    }

    /// Examines the directory of a stopped process, for the host that will take it over.
    pub(super) fn verify(&mut self, index: usize, for_side: Side, state: State) -> Result<Directory, String> {
        let (found, votes) = self.examine(index, for_side, state)?;
        self.record_directory(index, &found, votes);
        Ok(found)
    }

    /// Examines the directory of a running process that has just been started.
    fn verify_running(&mut self, index: usize) -> Result<(), String> {
        let side = self.specs[index].side;
        let is_intact = |found: &Directory| found.refused.is_none() && found.problems.is_empty();
        let mut result = self.examine(index, side, State::Running);
        for _ in 1..MAX_INSPECTIONS {
            if result.as_ref().is_ok_and(|(found, _)| is_intact(found)) {
                break;
            }
            // The replica was probably writing. Try again.
            std::thread::sleep(STEP_POLL_INTERVAL);
            result = self.examine(index, side, State::Running);
        }

        let (found, votes) = result?;
        self.record_directory(index, &found, votes);
        if let Some(why) = found.refused {
            let name = self.name(index);
            let problem = format!("replica {name} could not start again: {why}");
            self.problems.add(Check::Directories, [problem]);
        }
        Ok(())
    }

    fn examine(&self, index: usize, to: Side, state: State) -> Result<(Directory, Votes), String> {
        let from = self.specs[index].side;
        directory::examine(&self.dir(index), self.id(index), from, to, state, &self.directories)
    }

    /// Records an examined directory with its problems, and compares its votes with the ledger.
    fn record_directory(&mut self, index: usize, found: &Directory, votes: Votes) {
        // A directory that would not start has no executed decree to compare.
        let contradictions = match found.refused {
            None => self.ledger.add(index, &found.replica, votes, found.executed),
            Some(_) => Vec::new(),
        };
        let named = |why: &String| format!("directory of {}: {why}", found.replica);
        self.problems.add(Check::Directories, found.problems.iter().map(named));
        self.problems.add(Check::Decided, contradictions.iter().map(named));
        self.directories.push(found.clone());
    }

    /// Stops all the given replicas, then restarts each on its own directory as its `ReplicaSpec`
    /// specifies. Waits until they have caught up and the set serves requests.
    pub(super) fn swap(&mut self, changes: &[(usize, ReplicaSpec)], kill: bool) -> Result<(), String> {
        for (index, _) in changes {
            if kill {
                self.cluster.kill(*index);
            } else {
                self.stop(*index);
            }
            self.specs[*index].is_down = true;
        }

        let state = if kill { State::Killed } else { State::Stopped };
        let mut directories = Vec::with_capacity(changes.len());
        for (index, next) in changes {
            let found = self.verify(*index, next.side, state)?;
            if let Some(why) = found.refused {
                return Err(format!("the {} host would not start: {why}", next.side));
            }
            directories.push(found);
        }

        // The replicas stay down for as long as the exchange of a program is meant to take.
        let end = Instant::now() + self.swap_time;
        self.wait_until("the exchange", self.swap_time + STEP_TIMEOUT, |_| Ok(Instant::now() >= end))?;
        for (index, next) in changes {
            self.cluster.set_template(*index, self.hosts.of(next.side));
            self.cluster.settings_mut(*index).version = next.version;
            self.specs[*index] = *next;
            self.launch(*index)?;
        }

        // A host that reports no ballot at its start is asked again once it has caught up.
        let mut without_ballot = Vec::new();
        for ((index, _), found) in changes.iter().zip(&directories) {
            let is_ballot_checked = self.compare_start(*index, found)?;
            if !is_ballot_checked {
                without_ballot.push((*index, found.promised));
            }
        }
        for (index, _) in changes {
            self.wait_caught_up(*index)?;
            self.verify_running(*index)?;
        }
        for (index, promised) in without_ballot {
            self.explain_missing_ballot(index, promised);
        }
        self.serve(self.requests_per_step)
    }

    /// Checks that a replica started with at least the decree and ballot that its directory held.
    /// Returns false if the directory held a ballot and the host reported none.
    fn compare_start(&mut self, index: usize, found: &Directory) -> Result<bool, String> {
        // It may have copied a checkpoint by now and be restarting.
        let mut status = Value::Null;
        self.wait_until("the new process to answer", STEP_TIMEOUT, |fleet| {
            status = fleet.status(index).unwrap_or_default();
            Ok(!status.is_null())
        })?;
        let executed = number(&status, "seq");
        let reported = private::ballot(&status);
        if executed < found.executed || reported.is_some_and(|ballot| ballot < found.promised) {
            let ballot = reported.map_or_else(|| "unknown".to_owned(), |ballot| ballot.to_string());
            let problem = format!(
                "replica {} started at decree {executed}, ballot {ballot}; its directory says decree {}, ballot {}",
                self.name(index),
                found.executed,
                found.promised
            );
            self.problems.add(Check::Promises, [problem]);
        }
        Ok(reported.is_some() || found.promised == 0)
    }

    /// Judges a host that has reported no ballot at its start. If it reports one now, it had forgotten its
    /// promise. Otherwise it cannot report ballots at all, and the check is listed as omitted.
    fn explain_missing_ballot(&mut self, index: usize, promised: u64) {
        if self.status(index).is_some_and(|status| private::ballot(&status).is_some()) {
            let name = self.name(index);
            let problem = format!("replica {name} started at ballot 0; its directory says ballot {promised}");
            self.problems.add(Check::Promises, [problem]);
        } else {
            let side = self.specs[index].side;
            self.problems
                .omit(Check::Promises, format!("the ballot after a start: the {side} host reports none"));
        }
    }

    /// Stops all replicas and examines every directory a final time.
    pub(super) fn close(&mut self) {
        for index in (0..self.specs.len()).filter(|index| self.has_run(*index)).collect::<Vec<_>>() {
            let killed = self.specs[index].is_down || self.cluster.host(index).pid().is_none();
            if !killed {
                self.stop(index);
            }
            let side = self.specs[index].side;
            let state = if killed { State::Killed } else { State::Stopped };
            let refused = match self.verify(index, side, state) {
                Ok(found) => found.refused.map(|why| {
                    format!("replica {}: the {side} host would not start again: {why}", self.name(index))
                }),
                Err(why) => Some(why),
            };
            self.problems.add(Check::Directories, refused);
        }
    }
}
