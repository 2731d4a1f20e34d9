//! Fault injection: cut, slow or duplicating links, lost or damaged disks, and paused or frozen
//! replicas.

use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use rsl_core_protocol::format::round_to_page;
use rsl_tool::tool::inspect::dir::WorkingDir;
use rsl_tool::tool::inspect::log::{Found, LogWalker};

use super::fleet::{Fleet, STEP_TIMEOUT};
use super::plan::Way;
use crate::hosts::host::{Link, Network};

/// How long the remaining replicas may take to elect a primary.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

fn network<'f>(fleet: &'f Fleet<'_>) -> Result<&'f Network, String> {
    fleet.network.as_ref().ok_or_else(|| "there are no proxies between the replicas".to_owned())
}

/// Applies `change` to the links between one replica and all others, in the directions given by
/// `way`.
fn each_link(fleet: &Fleet<'_>, index: usize, way: Way, change: impl Fn(&mut Link)) -> Result<(), String> {
    let network = network(fleet)?;
    let own = fleet.id(index);
    for other in (0..fleet.specs.len()).filter(|other| *other != index) {
        let other = fleet.id(other);
        if matches!(way, Way::Out | Way::Both) {
            network.set(own, other, &change);
        }
        if matches!(way, Way::In | Way::Both) {
            network.set(other, own, &change);
        }
    }
    Ok(())
}

/// Cuts the links of one replica.
pub(super) fn isolate(fleet: &Fleet<'_>, index: usize, way: Way) -> Result<(), String> {
    each_link(fleet, index, way, |link| link.cut = true)?;
    fleet.sampler.mark_cut_off(index);
    Ok(())
}

/// Cuts every link between replicas of different groups. The groups hold replica numbers, not indexes.
pub(super) fn partition(fleet: &Fleet<'_>, groups: &[Vec<usize>]) -> Result<(), String> {
    let network = network(fleet)?;
    for (position, group) in groups.iter().enumerate() {
        let outsiders = groups[..position].iter().chain(&groups[position + 1..]).flatten();
        for outsider in outsiders {
            for member in group {
                network.set(fleet.id(member - 1), fleet.id(outsider - 1), |link| link.cut = true);
            }
        }
        let is_minority = group.len() * 2 <= fleet.members.len();
        if is_minority {
            for number in group {
                fleet.sampler.mark_cut_off(number - 1);
            }
        }
    }
    Ok(())
}

/// Slows the links of a replica.
pub(super) fn delay(fleet: &Fleet<'_>, index: usize, by: Duration) -> Result<(), String> {
    each_link(fleet, index, Way::Both, |link| link.delay = by)
}

/// Duplicates packets on the links of a replica.
pub(super) fn duplicate(fleet: &Fleet<'_>, index: usize, every: u64) -> Result<(), String> {
    each_link(fleet, index, Way::Both, |link| link.duplicate_every = every)
}

/// Removes all link faults.
pub(super) fn heal(fleet: &Fleet<'_>) -> Result<(), String> {
    network(fleet)?.heal();
    for index in 0..fleet.specs.len() {
        fleet.sampler.mark_connected(index);
    }
    Ok(())
}

/// Pauses a replica through the API for `time`, resumes it, and waits until it has caught up.
pub(super) fn pause(fleet: &mut Fleet<'_>, index: usize, time: Duration) -> Result<(), String> {
    fleet.ask(index, "pause")?;
    fleet.sampler.mark_cut_off(index);
    let end = Instant::now() + time;
    let waited = fleet.wait_until("the pause to end", time + STEP_TIMEOUT, |_| Ok(Instant::now() >= end));
    // The replica is resumed even if the wait has failed.
    fleet.ask(index, "resume")?;
    fleet.sampler.mark_connected(index);
    waited?;
    fleet.wait_caught_up(index)?;
    fleet.serve(fleet.requests_per_step)
}

/// Freezes a process with SIGSTOP for `time`, or longer if the others still need to elect a
/// primary. Then resumes it and waits until it has caught up.
pub(super) fn freeze(fleet: &mut Fleet<'_>, index: usize, time: Duration) -> Result<(), String> {
    let pid = fleet.cluster.host(index).pid().ok_or("the replica does not run")?;
    signal(pid, "-STOP")?;
    fleet.specs[index].is_down = true;
    let end = Instant::now() + time;
    let waited = fleet.wait_until("the freeze to end", time + STEP_TIMEOUT, |fleet| {
        let now = Instant::now();
        if now < end {
            return Ok(false);
        }
        // Give up eventually: without a majority, no primary is elected.
        Ok(fleet.primary_now().is_some() || now >= end + ELECTION_TIMEOUT)
    });
    signal(pid, "-CONT")?;
    fleet.specs[index].is_down = false;
    // The answer to a timed-out command may still arrive on the old connection.
    fleet.cluster.disconnect(index);
    waited?;
    fleet.wait_caught_up(index)?;
    fleet.serve(fleet.requests_per_step)
}

/// Sends a signal to a host process.
fn signal(pid: u32, signal: &str) -> Result<(), String> {
    if cfg!(not(unix)) {
        return Err("a process cannot be frozen on this system".to_owned());
    }
    let status = std::process::Command::new("kill").args([signal, &pid.to_string()]).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("kill {signal} {pid}: {status}")),
        Err(error) => Err(format!("kill: {error}")),
    }
}

fn dir_of_stopped(fleet: &Fleet<'_>, index: usize) -> Result<std::path::PathBuf, String> {
    if fleet.specs[index].is_down {
        Ok(fleet.dir(index))
    } else {
        Err("the replica runs; kill it first".to_owned())
    }
}

/// Removes all files of a replica that is down.
pub(super) fn lose_disk(fleet: &mut Fleet<'_>, index: usize) -> Result<(), String> {
    let dir = dir_of_stopped(fleet, index)?;
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    fs::remove_dir_all(&dir).map_err(failed)?;
    fs::create_dir(&dir).map_err(failed)?;
    fleet.ledger.forget(index);
    Ok(())
}

/// Damages the end of the newest non-empty log of a replica that is down.
pub(super) fn corrupt_disk(fleet: &mut Fleet<'_>, index: usize) -> Result<(), String> {
    let dir = dir_of_stopped(fleet, index)?;
    corrupt(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    fleet.ledger.forget(index);
    Ok(())
}

/// Flips a bit in the last byte of the last complete record, and truncates any partial record that
/// a kill left after it. Damage followed by more data is not a damaged tail, and neither library
/// would start.
fn corrupt(dir: &Path) -> std::io::Result<()> {
    let listed = WorkingDir::open(dir)?;
    for log in listed.logs.iter().rev().map(|decree| listed.log(*decree)) {
        let mut end_of_last_record = None;
        for entry in LogWalker::open(&log)? {
            let entry = entry?;
            if let Found::Record(record) = &entry.found {
                end_of_last_record = Some(entry.offset + u64::from(record.raw.length));
            }
        }
        let Some(end) = end_of_last_record else { continue };

        let last_byte = end - 1;
        let mut file = fs::OpenOptions::new().read(true).write(true).open(&log)?;
        file.set_len(round_to_page(end))?;
        let mut byte = [0];
        file.seek(SeekFrom::Start(last_byte))?;
        file.read_exact(&mut byte)?;
        file.seek(SeekFrom::Start(last_byte))?;
        return file.write_all(&[byte[0] ^ 1]);
    }
    Err(std::io::Error::other("no log holds a record"))
}
