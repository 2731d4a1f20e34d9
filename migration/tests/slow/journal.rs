//! `--journal`: replicas are killed under load and lose their unsynced log writes, as in a power
//! failure. Nothing acknowledged is lost, and a clean shutdown leaves a directory that a legacy
//! replica can take over.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::fixture::{Plan, RSL, newest_log, ours};

/// Whether `rsl verify` succeeds, and its output.
fn verified(dir: &Path) -> (bool, String) {
    let output = Command::new(RSL).arg("verify").arg(dir).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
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
    let mut plan = Plan::new(3, &[]);
    for settings in &mut plan.hosts {
        let journal = settings.dir.join("journal").display().to_string();
        settings.extra.extend(options.iter().map(|option| (*option).to_owned()).chain([journal]));
    }
    let mut set = plan.start(&ours());
    let dirs = set.dirs();
    let mut acknowledged = 0;
    for round in 0..3 {
        // A start syncs the existing log, so the current length is durable.
        let synced: Vec<u64> = dirs.iter().map(|dir| fs::metadata(newest_log(dir)).unwrap().len()).collect();
        let primary = set.wait_for_primary();
        let answer = set.ask(primary, "replicate-random 300 100 16");
        acknowledged += answer["executed"].as_u64().unwrap();
        // A member that lags would have nothing to lose.
        set.agreed(acknowledged);
        set.kill_all();
        for (dir, synced) in dirs.iter().zip(synced) {
            let log = newest_log(dir);
            fs::File::options().write(true).open(&log).unwrap().set_len(synced).unwrap();
            let (is_sound, said) = verified(dir);
            assert!(!is_sound && said.contains("journal.dat"), "round {round}: {said}");
        }
        set.restart_all();
        assert!(set.agreed(acknowledged) >= acknowledged);
    }
    assert!(acknowledged > 0);
    for (place, dir) in dirs.iter().enumerate() {
        set.unload(place);
        assert!(!dir.join("journal.dat").exists());
        assert_eq!(verified(dir), (true, String::new()), "{}", dir.display());
    }
}
