//! A secondary executes slowly, so that chosen votes wait in its logs. Copying a checkpoint
//! meanwhile must not make it delete those logs [STOR-56] [STOR-57].

use std::path::Path;
use std::time::Duration;

use migration::host::{Cluster, HostSettings, Template};
use rsl_core::storage::{Listing, OsDisk};
use test_support::until;

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn a_copied_checkpoint_leaves_the_logs_that_are_not_executed() {
    let base = tempfile::tempdir().unwrap();
    let options = ["--inMemoryExecutionQueueSizeMB", "1"];
    let (all, _leases) = HostSettings::three_on_loopback(base.path(), 6, &options).unwrap();
    let dirs: Vec<_> = all.iter().map(|settings| settings.dir.clone()).collect();
    let listing = |place: usize| Listing::read(&OsDisk, &dirs[place]).unwrap();
    let mut cluster =
        Cluster::start(&Template::rsl_replica(Path::new(env!("CARGO_BIN_EXE_rsl"))), all, PATIENCE).unwrap();
    let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
    let slow = (primary + 1) % 3;
    let mut ask = |place, command| cluster.control(place).unwrap().ask(command, PATIENCE).unwrap();
    ask(slow, "canbecome 0");
    ask(slow, "exec-delay 1000");
    assert_eq!(ask(primary, "replicate-random 150 100000 1")["executed"], 150);
    let has_late_checkpoint = |place| listing(place).checkpoints.last().is_some_and(|decree| decree.0 > 100);
    until(|| has_late_checkpoint(primary));
    ask(slow, "copystate");
    until(|| has_late_checkpoint(slow));
    ask(slow, "exec-delay 0");
    until(|| ask(slow, "status")["count"] == 150);
}
