//! Stops replicas, swaps their program and restarts them on the same directory, checking each
//! directory along the way.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::checks::Check;
use super::directory::{self, Directory, State};
use super::fleet::{Fleet, STEP_POLL_INTERVAL, STEP_TIMEOUT, Seat, number};
use super::ledger::Votes;
use super::plan::Side;
use crate::hosts::host::private;

/// How long a host may take to exit when asked to.
const STOP: Duration = Duration::from_secs(20);
/// The maximum number of attempts to examine the directory of a running process, which may be in
/// the middle of a write.
const MAX_INSPECTIONS: u32 = 500;

impl Fleet<'_> {
    /// Stops a process cleanly, or kills it if `kill` is set.
    pub(super) fn stop(&mut self, place: usize, kill: bool) {
        if kill {
            self.cluster.kill(place);
        } else if !self.cluster.stop(place, STOP) {
            let side = self.seats[place].side;
            let problem =
                format!("replica {}: the {side} host did not end with code 0 on `exit`", self.name(place));
            self.problems.add(Check::Course, [problem]);
        }
    }

    /// Examines the directory of a stopped process, for the host that will take it over.
    pub(super) fn verify(&mut self, place: usize, for_side: Side, killed: bool) -> Result<Directory, String> {
        let state = if killed { State::Killed } else { State::Stopped };
        let (found, votes) = self.examine(place, for_side, state)?;
        self.enter(place, &found, votes);
        Ok(found)
    }

    /// Examines the directory of a running process that has just been started.
    fn verify_running(&mut self, place: usize) -> Result<(), String> {
        let side = self.seats[place].side;
        let mut left = MAX_INSPECTIONS;
        loop {
            left -= 1;
            match self.examine(place, side, State::Running) {
                Ok((found, votes)) if found.refused.is_none() && found.problems.is_empty() || left == 0 => {
                    self.enter(place, &found, votes);
                    if let Some(why) = found.refused {
                        let name = self.name(place);
                        let problem = format!("replica {name} could not start again: {why}");
                        self.problems.add(Check::Directories, [problem]);
                    }
                    return Ok(());
                }
                Err(why) if left == 0 => return Err(why),
                // The replica was probably writing. Try again.
                Ok(_) | Err(_) => std::thread::sleep(STEP_POLL_INTERVAL),
            }
        }
    }

    fn examine(&self, place: usize, to: Side, state: State) -> Result<(Directory, Votes), String> {
        let from = self.seats[place].side;
        directory::examine(&self.dir(place), self.id(place), from, to, state, &self.directories)
    }

    /// Records an examined directory with its problems, and compares its votes with the ledger.
    fn enter(&mut self, place: usize, found: &Directory, votes: Votes) {
        // A directory that would not start has no executed decree to compare.
        let contradictions = match found.refused {
            None => self.ledger.add(place, &found.replica, votes, found.executed),
            Some(_) => Vec::new(),
        };
        let named = |why: &String| format!("directory of {}: {why}", found.replica);
        self.problems.add(Check::Directories, found.problems.iter().map(named));
        self.problems.add(Check::Decided, contradictions.iter().map(named));
        self.directories.push(found.clone());
    }

    /// Stops all the given replicas, then restarts each on its own directory as its `Seat`
    /// specifies. Waits until they have caught up and the set serves requests.
    pub(super) fn swap(&mut self, changes: &[(usize, Seat)], kill: bool) -> Result<(), String> {
        for (place, _) in changes {
            self.stop(*place, kill);
            self.seats[*place].away = true;
        }
        let mut directories = Vec::with_capacity(changes.len());
        for (place, next) in changes {
            let found = self.verify(*place, next.side, kill)?;
            if let Some(why) = found.refused {
                return Err(format!("the {} host would not start: {why}", next.side));
            }
            directories.push(found);
        }
        let end = Instant::now() + self.swap_time;
        self.until("the exchange", self.swap_time + STEP_TIMEOUT, |_| Ok(Instant::now() >= end))?;
        for (place, next) in changes {
            self.cluster.set_template(*place, self.hosts.of(next.side));
            self.cluster.settings_mut(*place).version = next.version;
            self.seats[*place] = *next;
            self.launch(*place)?;
        }
        // A host that reports no ballot at its start is asked again once it has caught up.
        let mut without_ballot = Vec::new();
        for ((place, _), found) in changes.iter().zip(&directories) {
            if !self.compare_start(*place, found)? {
                without_ballot.push((*place, found.promised));
            }
        }
        for (place, _) in changes {
            self.caught_up(*place)?;
            self.verify_running(*place)?;
        }
        for (place, promised) in without_ballot {
            self.explain_missing_ballot(place, promised);
        }
        self.serve(self.served)
    }

    /// Checks that a replica started with at least the decree and ballot that its directory held.
    /// Returns false if the directory held a ballot and the host reported none.
    fn compare_start(&mut self, place: usize, found: &Directory) -> Result<bool, String> {
        // It may have copied a checkpoint by now and be restarting.
        let mut status = Value::Null;
        self.until("the new process to answer", STEP_TIMEOUT, |fleet| {
            status = fleet.status(place).unwrap_or_default();
            Ok(!status.is_null())
        })?;
        let executed = number(&status, "seq");
        let reported = private::ballot(&status);
        if executed < found.executed || reported.is_some_and(|ballot| ballot < found.promised) {
            let ballot = reported.map_or_else(|| "unknown".to_owned(), |ballot| ballot.to_string());
            let problem = format!(
                "replica {} started at decree {executed}, ballot {ballot}; its directory says decree {}, ballot {}",
                self.name(place),
                found.executed,
                found.promised
            );
            self.problems.add(Check::Promises, [problem]);
        }
        Ok(reported.is_some() || found.promised == 0)
    }

    /// Judges a host that has reported no ballot at its start. If it reports one now, it had forgotten its
    /// promise. Otherwise it cannot report ballots at all, and the check is listed as omitted.
    fn explain_missing_ballot(&mut self, place: usize, promised: u64) {
        if self.status(place).is_some_and(|status| private::ballot(&status).is_some()) {
            let name = self.name(place);
            let problem = format!("replica {name} started at ballot 0; its directory says ballot {promised}");
            self.problems.add(Check::Promises, [problem]);
        } else {
            let side = self.seats[place].side;
            self.problems
                .omit(Check::Promises, format!("the ballot after a start: the {side} host reports none"));
        }
    }

    /// Stops all replicas and examines every directory a final time.
    pub(super) fn close(&mut self) {
        for place in (0..self.seats.len()).filter(|place| self.has_run(*place)).collect::<Vec<_>>() {
            let killed = self.seats[place].away || self.cluster.host(place).pid().is_none();
            if !killed {
                self.stop(place, false);
            }
            let side = self.seats[place].side;
            let refused = match self.verify(place, side, killed) {
                Ok(found) => found.refused.map(|why| {
                    format!("replica {}: the {side} host would not start again: {why}", self.name(place))
                }),
                Err(why) => Some(why),
            };
            self.problems.add(Check::Directories, refused);
        }
    }
}
