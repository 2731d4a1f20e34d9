//! The steps that operate on the set: checkpoints, and changes of configuration, version or
//! primary.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::checks::Check;
use super::fleet::{Fleet, STEP_TIMEOUT, number};
use super::plan::Side;
use crate::hosts::host::private;

/// A command that has had no effect is repeated after this time.
const COMMAND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between attempts to change the primary.
const ELECTION_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until every running member answers, and reports `version` if its host reports one at all.
pub(super) fn await_version(fleet: &mut Fleet<'_>, version: u16) -> Result<(), String> {
    fleet.wait_until(&format!("version {version} on every member"), STEP_TIMEOUT, |fleet| {
        let mut all_have_version = true;
        for index in fleet.running_members() {
            let Some(status) = fleet.status(index) else {
                all_have_version = false;
                continue;
            };
            if let Some(reported) = private::number(&status, "version") {
                all_have_version &= reported == u64::from(version);
            } else {
                let side = fleet.specs[index].side;
                fleet
                    .problems
                    .omit(Check::Course, format!("the protocol version: the {side} host reports none"));
            }
        }
        Ok(all_have_version)
    })
}

/// Requests a checkpoint from the primary, retrying until the request is executed. Then waits until
/// every running member has it.
pub(super) fn checkpoint(fleet: &mut Fleet<'_>) -> Result<(), String> {
    let mut checkpoint_decree = None;
    fleet.wait_until("a checkpoint on every member", STEP_TIMEOUT, |fleet| {
        let Some(decree) = checkpoint_decree else {
            checkpoint_decree = request_checkpoint(fleet);
            return Ok(false);
        };

        let mut all_have_checkpoint = true;
        for index in fleet.running_members() {
            let newest = fleet.status(index).map(|status| private::checkpoint(&status, &fleet.dir(index)));
            all_have_checkpoint &= newest.is_some_and(|newest| newest >= decree);
        }
        Ok(all_have_checkpoint)
    })
}

/// Returns the decree of the checkpoint, or `None` if there is no primary or it fails meanwhile.
fn request_checkpoint(fleet: &mut Fleet<'_>) -> Option<u64> {
    let primary = fleet.primary_now()?;
    let answer = fleet.ask(primary, "checkpoint").ok()?;
    if answer["executed"] == 1 { answer["seq"].as_u64() } else { None }
}

/// Makes the state larger, so that a checkpoint takes time to write and to copy.
pub(super) fn grow(fleet: &mut Fleet<'_>, mebibytes: u64) -> Result<(), String> {
    let primary = fleet.primary()?;
    let answer = fleet.ask(primary, &format!("pad {}", mebibytes << 20))?;
    if answer["executed"] == 1 { Ok(()) } else { Err(format!("pad answered {answer}")) }
}

/// Tells a replica to copy a checkpoint from another member. The 7 is an arbitrary cookie for the callback.
pub(super) fn begin_copy(fleet: &mut Fleet<'_>, index: usize) -> Result<(), String> {
    let answer = fleet.ask(index, "copystate 7")?;
    if answer["rc"] == "RSLSuccess" { Ok(()) } else { Err(format!("copystate answered {answer}")) }
}

/// Repeats [`begin_copy`] until the replica reports one more copied checkpoint.
pub(super) fn copy_checkpoint(fleet: &mut Fleet<'_>, index: usize) -> Result<(), String> {
    let copies_before = number(&fleet.ask(index, "status")?, "copied");
    let mut last_asked: Option<Instant> = None;
    fleet.wait_until("a checkpoint to be copied", STEP_TIMEOUT, |fleet| {
        if last_asked.is_none_or(|time| time.elapsed() > COMMAND_RETRY_INTERVAL) {
            begin_copy(fleet, index)?;
            last_asked = Some(Instant::now());
        }
        let copied = |status: Value| number(&status, "copied") > copies_before && status["lastCopied"] != "";
        Ok(fleet.status(index).is_some_and(copied))
    })
}

/// Changes the membership. With `wait`, waits until every new member is stable in the new
/// configuration and removed members are inactive. Otherwise waits only until one member has the
/// new configuration.
pub(super) fn change_set(
    fleet: &mut Fleet<'_>,
    set: &[usize],
    within: Duration,
    wait: bool,
) -> Result<(), String> {
    let new_members: Vec<usize> = set.iter().map(|number| number - 1).collect();
    fleet.admit(&new_members)?;
    let primary = fleet.primary()?;
    let old_configuration = private::configuration(&fleet.ask(primary, "status")?);
    let command = format!("changeconfig {}", fleet.list(&new_members));
    let mut last_asked: Option<Instant> = None;
    fleet.wait_until("every new member to work in the new set", within, |fleet| {
        let statuses: Vec<Option<Value>> = new_members.iter().map(|index| fleet.status(*index)).collect();
        let has_changed =
            statuses.iter().flatten().any(|status| private::configuration(status) > old_configuration);
        let is_retry_due = last_asked.is_none_or(|time| time.elapsed() > COMMAND_RETRY_INTERVAL);
        if !has_changed && is_retry_due {
            // A primary that was just deposed refuses. The next poll asks its successor.
            if let Some(primary) = fleet.primary_now() {
                let answer = fleet.ask(primary, &command)?;
                last_asked = (answer["rc"] == "RSLSuccess").then(Instant::now);
            }
        }

        let works = |status: &Value| {
            let state = status["state"].as_str().unwrap_or_default();
            // The number rises by two if the change was repeated while it was in progress.
            private::configuration(status) > old_configuration
                && (state == "StablePrimary" || state == "StableSecondary")
        };
        let all_work = statuses.iter().all(|status| status.as_ref().is_some_and(works));
        Ok(all_work || (has_changed && !wait))
    })?;

    let old_members = std::mem::replace(&mut fleet.members, new_members);
    if !wait {
        return fleet.serve(1);
    }
    fleet.wait_inactive(old_members)?;
    fleet.serve(fleet.requests_per_step)
}

/// Bootstraps the replicas with these numbers as the first set, with a timeout of 60 s.
pub(super) fn bootstrap(fleet: &mut Fleet<'_>, set: &[usize]) -> Result<(), String> {
    let indexes: Vec<usize> = set.iter().map(|number| number - 1).collect();
    let answer = fleet.ask(indexes[0], &format!("bootstrap {} 60", fleet.list(&indexes)))?;
    if answer["rc"] != "RSLSuccess" {
        return Err(format!("Bootstrap answered {answer}"));
    }
    fleet.members = indexes;
    fleet.serve(fleet.requests_per_step)
}

/// Asks the primary to step down until another replica leads, and waits until the former has caught up.
pub(super) fn relinquish(fleet: &mut Fleet<'_>) -> Result<(), String> {
    let primary = fleet.primary()?;
    let mut last_asked: Option<Instant> = None;
    fleet.wait_until("another primary", STEP_TIMEOUT, |fleet| {
        let current_primary = fleet.primary_now();
        // The request is easily lost, and the same replica may be elected again.
        if current_primary == Some(primary)
            && last_asked.is_none_or(|time| time.elapsed() > ELECTION_RETRY_INTERVAL)
        {
            // The process may exit before it answers. All that matters is that another replica
            // takes over.
            let _ = fleet.ask(primary, "relinquish");
            last_asked = Some(Instant::now());
        }
        Ok(current_primary.is_some_and(|current| current != primary))
    })?;
    fleet.wait_caught_up(primary)?;
    fleet.serve(fleet.requests_per_step)
}

/// Asks a replica to start an election until it is primary.
pub(super) fn promote(fleet: &mut Fleet<'_>, index: usize) -> Result<(), String> {
    let mut last_asked: Option<Instant> = None;
    // Pause the load for an old replica, which accepts no votes while it queries the others'
    // status. Under load they would get ahead of it, and its single attempt would fail [PROTO-122].
    let was_paused = fleet.traffic.is_paused();
    fleet.traffic.set_paused(was_paused || fleet.specs[index].side == Side::Old);
    let promoted = fleet.wait_until("the promoted replica to be primary", STEP_TIMEOUT, |fleet| {
        if fleet.primary_now() == Some(index) {
            return Ok(true);
        }
        // The request is easily lost during an election or a callback, or in a queue [HARD-332].
        if last_asked.is_none_or(|time| time.elapsed() > ELECTION_RETRY_INTERVAL) {
            fleet.ask(index, "promote")?;
            last_asked = Some(Instant::now());
        }
        Ok(false)
    });
    fleet.traffic.set_paused(was_paused);
    promoted?;
    fleet.serve(fleet.requests_per_step)
}
