//! The steps that operate on the set: checkpoints, and changes of configuration, version or
//! primary.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::checks::Check;
use super::fleet::{Fleet, STEP_TIMEOUT, number};
use super::plan::Side;
use crate::hosts::host::private;

/// A command that has had no effect is repeated after this time.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// The interval between attempts to change the primary.
const ELECT_AGAIN: Duration = Duration::from_secs(1);

/// Waits until no running member is silent or reports another version.
pub(super) fn await_version(fleet: &mut Fleet<'_>, version: u16) -> Result<(), String> {
    fleet.until(&format!("version {version} on every member"), STEP_TIMEOUT, |fleet| {
        let members = fleet.members.clone();
        let mut running = members.into_iter().filter(|place| !fleet.seats[*place].away).collect::<Vec<_>>();
        running.retain(|place| {
            let Some(status) = fleet.status(*place) else { return true };
            let spoken = private::number(&status, "version");
            if spoken.is_none() {
                let side = fleet.seats[*place].side;
                fleet
                    .problems
                    .omit(Check::Course, format!("the protocol version: the {side} host reports none"));
            }
            spoken.is_some_and(|spoken| spoken != u64::from(version))
        });
        Ok(running.is_empty())
    })
}

/// Requests a checkpoint from the primary, retrying until the request is executed. Then waits until
/// every running member has it.
pub(super) fn checkpoint(fleet: &mut Fleet<'_>) -> Result<(), String> {
    let mut wanted = None;
    fleet.until("a checkpoint on every member", STEP_TIMEOUT, |fleet| {
        let Some(decree) = wanted else {
            if let Some(primary) = fleet.primary_now() {
                // The primary may fail while the command is in flight.
                let answer = fleet.ask(primary, "checkpoint");
                if let Ok(answer) = answer
                    && answer["executed"] == 1
                {
                    wanted = answer["seq"].as_u64();
                }
            }
            return Ok(false);
        };
        let members = fleet.members.clone();
        let mut running = members.into_iter().filter(|place| !fleet.seats[*place].away).collect::<Vec<_>>();
        running.retain(|place| {
            fleet
                .status(*place)
                .is_none_or(|status| private::checkpoint(&status, &fleet.dir(*place)) < decree)
        });
        Ok(running.is_empty())
    })
}

/// Makes the state larger, so that a checkpoint takes time to write and to copy.
pub(super) fn grow(fleet: &mut Fleet<'_>, mebibytes: u64) -> Result<(), String> {
    let primary = fleet.primary()?;
    let answer = fleet.ask(primary, &format!("pad {}", mebibytes << 20))?;
    if answer["executed"] == 1 { Ok(()) } else { Err(format!("pad answered {answer}")) }
}

pub(super) fn begin_copy(fleet: &mut Fleet<'_>, place: usize) -> Result<(), String> {
    let answer = fleet.ask(place, "copystate 7")?;
    if answer["rc"] == "RSLSuccess" { Ok(()) } else { Err(format!("copystate answered {answer}")) }
}

pub(super) fn copy_checkpoint(fleet: &mut Fleet<'_>, place: usize) -> Result<(), String> {
    let before = number(&fleet.ask(place, "status")?, "copied");
    let mut asked: Option<Instant> = None;
    fleet.until("a checkpoint to be copied", STEP_TIMEOUT, |fleet| {
        if asked.is_none_or(|at| at.elapsed() > ASK_AGAIN) {
            begin_copy(fleet, place)?;
            asked = Some(Instant::now());
        }
        let copied = |status: Value| number(&status, "copied") > before && status["lastCopied"] != "";
        Ok(fleet.status(place).is_some_and(copied))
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
    let to: Vec<usize> = set.iter().map(|number| number - 1).collect();
    fleet.admit(&to)?;
    let primary = fleet.primary()?;
    let configuration = private::configuration;
    let old = configuration(&fleet.ask(primary, "status")?);
    let command = format!("changeconfig {}", fleet.list(&to));
    let mut asked: Option<Instant> = None;
    fleet.until("every new member to work in the new set", within, |fleet| {
        let statuses: Vec<Option<Value>> = to.iter().map(|place| fleet.status(*place)).collect();
        let arrived = statuses.iter().flatten().any(|status| configuration(status) > old);
        if !arrived && asked.is_none_or(|at| at.elapsed() > ASK_AGAIN) {
            // A primary that was just deposed refuses. The next poll asks its successor.
            if let Some(primary) = fleet.primary_now() {
                let answer = fleet.ask(primary, &command)?;
                asked = (answer["rc"] == "RSLSuccess").then(Instant::now);
            }
        }
        let works = |status: &Value| {
            let state = status["state"].as_str().unwrap_or_default();
            // The number rises by two if the change was repeated while it was in progress.
            configuration(status) > old && (state == "StablePrimary" || state == "StableSecondary")
        };
        Ok(arrived && !wait || statuses.iter().all(|status| status.as_ref().is_some_and(works)))
    })?;
    let before = std::mem::replace(&mut fleet.members, to);
    if !wait {
        return fleet.serve(1);
    }
    fleet.leave(before)?;
    fleet.serve(fleet.served)
}

pub(super) fn bootstrap(fleet: &mut Fleet<'_>, set: &[usize]) -> Result<(), String> {
    let places: Vec<usize> = set.iter().map(|number| number - 1).collect();
    let answer = fleet.ask(places[0], &format!("bootstrap {} 60", fleet.list(&places)))?;
    if answer["rc"] != "RSLSuccess" {
        return Err(format!("Bootstrap answered {answer}"));
    }
    fleet.members = places;
    fleet.serve(fleet.served)
}

pub(super) fn relinquish(fleet: &mut Fleet<'_>) -> Result<(), String> {
    let primary = fleet.primary()?;
    let mut asked: Option<Instant> = None;
    fleet.until("another primary", STEP_TIMEOUT, |fleet| {
        let now = fleet.primary_now();
        // The request is easily lost, and the same replica may be elected again.
        if now == Some(primary) && asked.is_none_or(|at| at.elapsed() > ELECT_AGAIN) {
            // The process may exit before it answers. All that matters is that another replica
            // takes over.
            let _ = fleet.ask(primary, "relinquish");
            asked = Some(Instant::now());
        }
        Ok(now.is_some_and(|now| now != primary))
    })?;
    fleet.caught_up(primary)?;
    fleet.serve(fleet.served)
}

pub(super) fn promote(fleet: &mut Fleet<'_>, place: usize) -> Result<(), String> {
    let mut asked: Option<Instant> = None;
    // Pause the load for an old replica, which accepts no votes while it queries the others'
    // status. Under load they would get ahead of it, and its single attempt would fail [PROTO-122].
    let rests = fleet.traffic.is_resting();
    fleet.traffic.rest(rests || fleet.seats[place].side == Side::Old);
    let promoted = fleet.until("the promoted replica to be primary", STEP_TIMEOUT, |fleet| {
        if fleet.primary_now() == Some(place) {
            return Ok(true);
        }
        // The request is easily lost during an election or a callback, or in a queue [HARD-332].
        if asked.is_none_or(|at| at.elapsed() > ELECT_AGAIN) {
            fleet.ask(place, "promote")?;
            asked = Some(Instant::now());
        }
        Ok(false)
    });
    fleet.traffic.rest(rests);
    promoted?;
    fleet.serve(fleet.served)
}
