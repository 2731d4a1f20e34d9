//! Tests logs preallocated with zeroes. Replicas are killed and restarted. After `rsl convert
//! --truncate`, the legacy library takes over their directories and brings a new replica up to
//! date.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use migration::host::{Cluster, HostSettings, Template};
use rsl_core::format::FileName;
use rsl_core::storage::{Listing, OsDisk};
use serde_json::Value;
use test_support::until_ok;

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const READY: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(60);

/// Count and hash of a replica.
type State = (Value, Value);

/// Replicates `requests` requests, and returns the state that all replicas then reach.
fn replicate(cluster: &mut Cluster, requests: u32) -> State {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let before = agreed(cluster, None);
        let command = format!("replicate-random {requests} 100 16");
        let answer = cluster.control(primary).unwrap().ask(&command, PATIENCE).unwrap();
        if answer["executed"] == requests {
            let after = agreed(cluster, None);
            assert_eq!(after.0.as_u64(), before.0.as_u64().map(|count| count + u64::from(requests)));
            return after;
        }
        // Another replica deposed the primary. Try again.
        assert!(Instant::now() < deadline, "{answer}");
    }
}

/// Waits until all replicas have the same state, which must equal `wanted` if that is given.
fn agreed(cluster: &mut Cluster, wanted: Option<&State>) -> State {
    until_ok(|| {
        let found: Vec<State> = (0..cluster.len())
            .map(|place| cluster.status(place).unwrap())
            .map(|status| (status["count"].clone(), status["hash"].clone()))
            .collect();
        let wanted = wanted.unwrap_or(&found[0]);
        if found.iter().all(|state| state == wanted) {
            return Ok(found[0].clone());
        }
        Err(format!("they differ: {found:?}"))
    })
}

fn kill_all(cluster: &mut Cluster) {
    (0..cluster.len()).for_each(|place| cluster.kill(place));
}

fn newest_log(dir: &Path) -> PathBuf {
    let logs = Listing::read(&OsDisk, dir).unwrap().logs;
    dir.join(FileName::Log(*logs.last().unwrap()).to_string())
}

fn ends_with_zeroes(log: &Path, count: usize) -> bool {
    fs::read(log).unwrap().iter().rev().take_while(|&&byte| byte == 0).count() >= count
}

/// DEC-20 [STOR-10] [HARD-61]
#[test]
fn a_killed_replica_with_a_zeroed_log_goes_back_to_the_old_library() {
    let base = tempfile::tempdir().unwrap();
    let (all, _leases) = HostSettings::three_on_loopback(base.path(), 4, &["--zeroed-log"]).unwrap();
    let dirs: Vec<PathBuf> = all.iter().map(|settings| settings.dir.clone()).collect();
    let rsl = Path::new(RSL);
    let mut cluster = Cluster::start(&Template::rsl_replica(rsl), all, READY).unwrap();
    replicate(&mut cluster, 300);
    // A log in which records have piled up is written without zeroes for a while. One request at a time brings them back.
    until_ok(|| {
        replicate(&mut cluster, 1);
        let bare: Vec<_> = dirs.iter().filter(|dir| !ends_with_zeroes(&newest_log(dir), 32 * 1024)).collect();
        if bare.is_empty() { Ok(()) } else { Err(format!("no zeroes in {bare:?}")) }
    });
    kill_all(&mut cluster);
    assert!(dirs.iter().all(|dir| ends_with_zeroes(&newest_log(dir), 4096)));
    (0..3).for_each(|place| cluster.restart(place, READY).unwrap());
    let before = replicate(&mut cluster, 200);
    kill_all(&mut cluster);

    fs::remove_dir_all(&dirs[2]).unwrap();
    for dir in &dirs[..2] {
        let converted = Command::new(RSL).arg("convert").arg(dir).arg("--truncate").output().unwrap();
        assert!(converted.status.success(), "{converted:?}");
        assert!(!ends_with_zeroes(&newest_log(dir), 4096));
    }
    for place in 0..3 {
        cluster.set_template(place, &Template::rsl_legacy_model(rsl));
        cluster.restart(place, READY).unwrap();
    }
    agreed(&mut cluster, Some(&before));
    replicate(&mut cluster, 100);
}
