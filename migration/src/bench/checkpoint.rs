//! `rsl bench --checkpoint-mb`: measures latency and memory while a large checkpoint is saved and
//! copied. The checkpoint is triggered as in production: a log fills up, the secondaries save, and
//! the primary copies from one of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::hosts::host::{Cluster, Control, HostError};

/// How long the checkpoint may take.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Throughput and latency during one measurement interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interval {
    pub(crate) ops_per_s: f64,
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    pub(crate) max_us: u64,
}

/// The measurements of a checkpoint under load.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    /// Its size in MiB.
    pub(crate) mib: u64,
    /// The last interval before any replica started saving.
    pub(crate) before: Interval,
    /// The intervals during the checkpoint, sorted by 99th percentile. Never empty.
    pub(crate) during: Vec<Interval>,
    /// The time from the first replica starting to save until the last one has the checkpoint.
    pub(crate) took: Duration,
    /// The memory of the process that grew most. `None` if the OS does not report it.
    pub(crate) memory: Option<Memory>,
}

/// The resident memory of a process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    pub(crate) initial_kib: u64,
    pub(crate) peak_kib: u64,
}

impl Checkpoint {
    /// The interval with the median 99th percentile.
    pub(crate) fn median(&self) -> Interval {
        self.during[self.during.len() / 2]
    }

    /// The interval with the highest 99th percentile.
    pub(crate) fn worst(&self) -> Interval {
        self.during[self.during.len() - 1]
    }
}

/// Runs `load` repeatedly until a checkpoint of `mib` MiB has reached every replica.
pub(crate) fn measure(
    cluster: &mut Cluster,
    primary: usize,
    mib: u64,
    mut load: impl FnMut(&mut Cluster) -> Result<Interval, String>,
) -> Result<Checkpoint, String> {
    let text = |error: HostError| error.to_string();
    let mut before = load(cluster)?;
    let watch = Watch::new(cluster).map_err(text)?;
    // Grow the state to the size of the checkpoint.
    let pad = format!("pad {}", mib << 20);
    let padded =
        cluster.control(primary).and_then(|control| control.ask(&pad, ANSWER_TIMEOUT)).map_err(text)?;
    let decree = padded["seq"].as_u64().ok_or("the host's answer to `pad` has no decree")?;

    let is_saving = AtomicBool::new(false);
    let is_finished = AtomicBool::new(false);
    let mut during = Vec::new();
    let watched = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let watched = watch.run(decree, &is_saving);
            is_finished.store(true, Ordering::Release);
            watched
        });
        let mut failed = None;
        while failed.is_none() && !is_finished.load(Ordering::Acquire) {
            match load(cluster) {
                Ok(interval) if is_saving.load(Ordering::Acquire) => during.push(interval),
                // The baseline is the last interval before the saving begins.
                Ok(interval) => before = interval,
                Err(error) => {
                    failed = Some(error);
                    is_finished.store(true, Ordering::Release);
                }
            }
        }
        let watched = watcher.join().unwrap_or_else(|_| Err("the watcher of the replicas panicked".into()));
        match failed {
            Some(error) => Err(error),
            None => watched,
        }
    });
    let (took, memory) = watched?;

    if during.is_empty() {
        return Err("no request ran while the checkpoint was saved: it is too small to measure".into());
    }
    during.sort_by_key(|interval| interval.p99_us);
    // Shrink the state again, so that the next measurement starts from the same conditions.
    cluster.control(primary).and_then(|control| control.ask("pad 0", ANSWER_TIMEOUT)).map_err(text)?;
    Ok(Checkpoint { mib, before, during, took, memory })
}

/// Polls the replicas, over separate control connections, until all have the checkpoint.
struct Watch {
    controls: Vec<Control>,
    pids: Vec<Option<u32>>,
}

impl Watch {
    fn new(cluster: &Cluster) -> Result<Watch, HostError> {
        let controls =
            cluster.hosts().iter().map(|host| host.control(ANSWER_TIMEOUT)).collect::<Result<_, _>>()?;
        let pids = cluster.hosts().iter().map(crate::hosts::host::Host::pid).collect();
        Ok(Watch { controls, pids })
    }

    /// Waits for a checkpoint of `decree` or later, and sets `is_saving` when the first replica
    /// starts saving. Returns the duration, and the memory of the process that grew most.
    fn run(mut self, decree: u64, is_saving: &AtomicBool) -> Result<(Duration, Option<Memory>), String> {
        let text = |error: HostError| error.to_string();
        let initial_kib: Vec<Option<u64>> = self.pids.iter().map(|pid| resident(*pid)).collect();
        let mut peak_kib = initial_kib.clone();
        let deadline = Instant::now() + CHECKPOINT_TIMEOUT;
        let mut started = None;
        let mut missing: Vec<usize> = (0..self.controls.len()).collect();
        while !missing.is_empty() {
            if Instant::now() > deadline {
                return Err(format!("{} replicas have no checkpoint of decree {decree} yet", missing.len()));
            }
            let mut still_missing = Vec::new();
            for index in missing {
                let status = self.controls[index].ask("status", ANSWER_TIMEOUT).map_err(text)?;
                if status["isSaving"] == 1 && started.is_none() {
                    started = Some(Instant::now());
                    is_saving.store(true, Ordering::Release);
                }
                if !has_checkpoint(&status, decree) {
                    still_missing.push(index);
                }
            }
            missing = still_missing;
            for (peak, pid) in peak_kib.iter_mut().zip(&self.pids) {
                *peak = (*peak).max(resident(*pid));
            }
            std::thread::sleep(POLL_INTERVAL);
        }

        let took =
            started.ok_or("no replica was seen saving a checkpoint: it is too small to measure")?.elapsed();
        let memories = initial_kib
            .into_iter()
            .zip(peak_kib)
            .filter_map(|(initial, peak)| Some(Memory { initial_kib: initial?, peak_kib: peak? }));
        Ok((took, memories.max_by_key(|memory| memory.peak_kib - memory.initial_kib)))
    }
}

/// Whether a replica has the checkpoint of this decree or a later one.
fn has_checkpoint(status: &Value, decree: u64) -> bool {
    status["checkpointedDecree"].as_u64().is_some_and(|newest| newest >= decree)
}

/// Resident memory of a process in KiB.
fn resident(pid: Option<u32>) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid?)).ok()?;
    resident_in(&status)
}

fn resident_in(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_there_once_its_decree_is_reached() {
        let status = |decree: u64| serde_json::json!({"checkpointedDecree": decree});
        assert!(has_checkpoint(&status(7), 7) && has_checkpoint(&status(8), 7));
        assert!(!has_checkpoint(&status(6), 7) && !has_checkpoint(&serde_json::json!({}), 0));
    }

    #[test]
    fn resident_memory_is_read_from_the_status_of_a_process() {
        assert_eq!(resident_in("VmHWM:\t   99 kB\nVmRSS:\t    4711 kB\nVmData: 1 kB\n"), Some(4711));
        assert_eq!(resident_in("VmHWM:\t   99 kB\n"), None);
        #[cfg(target_os = "linux")]
        assert!(resident(Some(std::process::id())).is_some_and(|kib| kib > 100));
    }

    #[test]
    fn the_stretches_are_compared_by_their_tail() {
        let interval = |p99_us| Interval { ops_per_s: 1.0, p50_us: 1, p99_us, max_us: p99_us };
        let during = vec![interval(1), interval(2), interval(9)];
        let checkpoint =
            Checkpoint { mib: 1, before: interval(1), during, took: Duration::ZERO, memory: None };
        assert_eq!((checkpoint.median().p99_us, checkpoint.worst().p99_us), (2, 9));
    }
}
