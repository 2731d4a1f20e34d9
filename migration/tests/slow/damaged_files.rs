//! One member starts with a flipped bit in each kind of file in turn. With `--repair-damage` it
//! recovers on its own, reaches the same state as the others, and votes again.

use std::fs;
use std::path::Path;
use std::time::Instant;

use test_support::until_ok;

use crate::fixture::{Plan, READY_TIMEOUT, Set, newest_file, ours, state};

fn flip(path: &Path, at: impl FnOnce(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// A name, and a function that damages the member's directory.
type Damage = (&'static str, fn(&Path));

const DAMAGES: [Damage; 6] = [
    ("the middle of the newest log", |dir| flip(&newest_file(dir, "log").unwrap(), |size| size / 2)),
    ("the last record", |dir| {
        // The requests are longer than a page, so this offset is in a page full of data.
        flip(&newest_file(dir, "log").unwrap(), |size| size - 1500);
    }),
    ("a log is gone", |dir| fs::remove_file(newest_file(dir, "log").unwrap()).unwrap()),
    ("the newest checkpoint", |dir| flip(&newest_file(dir, "codex").unwrap(), |size| size / 2)),
    ("its header", |dir| flip(&newest_file(dir, "codex").unwrap(), |_| 20)),
    ("the identity", |dir| flip(&dir.join("identity.dat"), |size| size / 2)),
];

/// Replicates requests, adds them to `total`, and waits until these members have executed that many.
fn serve(set: &mut Set, total: &mut u64, requests: u64, members: &[usize]) {
    set.replicate(&format!("replicate-random {requests} 3000 1"), requests);
    *total += requests;
    until_ok(|| {
        set.cluster.watch().unwrap();
        let states: Vec<_> =
            members.iter().filter_map(|place| Some(state(&set.cluster.status(*place).ok()?))).collect();
        let is_equal = states.iter().all(|state| *state == states[0]);
        if states.len() == members.len() && is_equal && states[0].0 >= Some(*total) {
            return Ok(());
        }
        Err(format!("{states:?}"))
    });
}

#[test]
fn a_member_with_a_damaged_file_comes_back() {
    let mut set = Plan::new(3, &["--repair-damage", "--maxLogLenMB", "1"]).start(&ours());
    set.wait_for_settled_primary();
    let mut total = 0;
    for (name, damage) in DAMAGES {
        // Write more than one log file holds, so that there are checkpoints.
        serve(&mut set, &mut total, 250, &[0, 1, 2]);
        let primary = set.wait_for_primary();
        let (damaged, other) = ((primary + 1) % 3, (primary + 2) % 3);
        set.cluster.kill(damaged);
        damage(&set.dir(damaged));
        let since = Instant::now();
        set.cluster.restart(damaged, READY_TIMEOUT).unwrap_or_else(|error| panic!("{name}: {error:#}"));
        serve(&mut set, &mut total, 1, &[0, 1, 2]);
        println!("{name}: back after {} ms", since.elapsed().as_millis());
        // Check that it votes: with `other` down, a majority needs it.
        set.cluster.kill(other);
        serve(&mut set, &mut total, 1, &[primary, damaged]);
        set.restart(other);
    }
}
