//! `--journal`: replicas are killed under load and lose their unsynced log writes, as in a power
//! failure. Nothing acknowledged is lost, and a clean shutdown leaves a directory that a legacy
//! replica can take over.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use migration::host::{Cluster, HostSettings, Template};
use rsl_core::format::FileName;
use rsl_core::storage::{Listing, OsDisk};
use serde_json::Value;
use test_support::until_ok;

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const READY: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(60);

fn newest_log(dir: &Path) -> PathBuf {
    let logs = Listing::read(&OsDisk, dir).unwrap().logs;
    dir.join(FileName::Log(*logs.last().unwrap()).to_string())
}

/// Whether `rsl verify` succeeds, and its output.
fn verified(dir: &Path) -> (bool, String) {
    let output = Command::new(RSL).arg("verify").arg(dir).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

/// Waits until all replicas have the same state with at least `least` requests, and returns their
/// number.
fn agreed(cluster: &mut Cluster, least: u64) -> u64 {
    until_ok(|| {
        let found: Vec<(Value, Value)> = (0..cluster.len())
            .map(|place| cluster.status(place).unwrap())
            .map(|status| (status["count"].clone(), status["hash"].clone()))
            .collect();
        let count = found[0].0.as_u64().unwrap();
        if found.iter().all(|state| *state == found[0]) && count >= least {
            return Ok(count);
        }
        Err(format!("they differ, or have less than {least}: {found:?}"))
    })
}

#[test]
fn a_power_failure_of_all_replicas_loses_nothing() {
    lose_power(&["--journal"]);
}

/// The journal is memory-mapped, as it is in persistent memory.
#[cfg(target_os = "linux")]
#[test]
fn a_power_failure_loses_nothing_in_persistent_memory() {
    lose_power(&["--simulated-memory", "--memory-journal"]);
}

/// Simulates power failures. The last of `options` must be the one that takes the journal's
/// directory.
fn lose_power(options: &[&str]) {
    let base = tempfile::tempdir().unwrap();
    let (mut all, _leases) = HostSettings::three_on_loopback(base.path(), 6, &[]).unwrap();
    for settings in &mut all {
        let journal = settings.dir.join("journal").display().to_string();
        settings.extra.extend(options.iter().map(|option| (*option).to_owned()).chain([journal]));
    }
    let dirs: Vec<PathBuf> = all.iter().map(|settings| settings.dir.clone()).collect();
    let rust = Template::rsl_replica(Path::new(RSL));
    let mut cluster = Cluster::start(&rust, all, READY).unwrap();
    let mut acknowledged = 0;
    for round in 0..3 {
        // A start syncs the existing log, so the current length is durable.
        let synced: Vec<u64> = dirs.iter().map(|dir| fs::metadata(newest_log(dir)).unwrap().len()).collect();
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let answer = cluster.control(primary).unwrap().ask("replicate-random 300 100 16", PATIENCE).unwrap();
        acknowledged += answer["executed"].as_u64().unwrap();
        // A member that lags would have nothing to lose.
        agreed(&mut cluster, acknowledged);
        (0..3).for_each(|place| cluster.kill(place));
        for (dir, synced) in dirs.iter().zip(synced) {
            let log = newest_log(dir);
            fs::File::options().write(true).open(&log).unwrap().set_len(synced).unwrap();
            let (is_sound, said) = verified(dir);
            assert!(!is_sound && said.contains("journal.dat"), "round {round}: {said}");
        }
        (0..3).for_each(|place| cluster.restart(place, READY).unwrap());
        assert!(agreed(&mut cluster, acknowledged) >= acknowledged);
    }
    assert!(acknowledged > 0);
    for (place, dir) in dirs.iter().enumerate() {
        // The answer may not arrive.
        let _ = cluster.control(place).unwrap().ask("unload", PATIENCE);
        assert!(cluster.stop(place, PATIENCE));
        assert!(!dir.join("journal.dat").exists());
        assert_eq!(verified(dir), (true, String::new()), "{}", dir.display());
    }
}
