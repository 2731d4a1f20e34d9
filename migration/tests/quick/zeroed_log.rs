//! Tests logs preallocated with zeroes. Replicas are killed and restarted. After `rsl convert
//! --truncate`, the legacy library takes over their directories and brings a new replica up to
//! date.

use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::until_ok;

use crate::fixture::{Plan, RSL, Set, State, legacy, newest_log, ours};

/// Replicates `requests` requests, and returns the state that all replicas then reach.
fn replicate(set: &mut Set, requests: u64) -> State {
    let before = set.agreed_on(|_| true);
    set.replicate(&format!("replicate-random {requests} 100 16"), requests);
    let after = set.agreed_on(|_| true);
    assert_eq!(after.0, before.0.map(|count| count + requests));
    after
}

fn ends_with_zeroes(log: &Path, count: usize) -> bool {
    fs::read(log).unwrap().iter().rev().take_while(|&&byte| byte == 0).count() >= count
}

/// DEC-20 [STOR-10] [HARD-61]
#[test]
fn a_killed_replica_with_a_zeroed_log_goes_back_to_the_old_library() {
    let mut set = Plan::new(3, &["--zeroed-log"]).version(4).start(&ours());
    let dirs = set.dirs();
    set.wait_for_settled_primary();
    replicate(&mut set, 300);
    // A log in which records have piled up is written without zeroes for a while. One request at a time
    // brings them back.
    until_ok(|| {
        replicate(&mut set, 1);
        let bare: Vec<_> = dirs.iter().filter(|dir| !ends_with_zeroes(&newest_log(dir), 32 * 1024)).collect();
        if bare.is_empty() { Ok(()) } else { Err(format!("no zeroes in {bare:?}")) }
    });
    set.kill_all();
    assert!(dirs.iter().all(|dir| ends_with_zeroes(&newest_log(dir), 4096)));
    set.restart_all();
    set.wait_for_settled_primary();
    let before = replicate(&mut set, 200);
    set.kill_all();

    fs::remove_dir_all(&dirs[2]).unwrap();
    for dir in &dirs[..2] {
        let converted = Command::new(RSL).arg("convert").arg(dir).arg("--truncate").output().unwrap();
        assert!(converted.status.success(), "{converted:?}");
        assert!(!ends_with_zeroes(&newest_log(dir), 4096));
    }
    for place in 0..3 {
        set.cluster.set_template(place, &legacy());
        set.restart(place);
    }
    set.agreed_on(|state| *state == before);
    set.wait_for_settled_primary();
    replicate(&mut set, 100);
}
