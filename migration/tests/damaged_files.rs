//! One member starts with a flipped bit in each kind of file in turn. With `--repair-damage` it
//! recovers on its own, reaches the same state as the others, and votes again.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use migration::host::{Cluster, HostSettings, Template};
use serde_json::Value;
use test_support::until_ok;

const PATIENCE: Duration = Duration::from_secs(60);

/// The files with this extension, oldest first.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let number = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect();
    found.sort_by_key(number);
    found
}

fn flip(path: &Path, at: impl FnOnce(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// A name, and a function that damages the member's directory.
type Damage = (&'static str, fn(&Path));

const DAMAGES: [Damage; 6] = [
    ("the middle of the newest log", |dir| flip(files(dir, "log").last().unwrap(), |size| size / 2)),
    ("the last record", |dir| {
        // The requests are longer than a page, so this offset is in a page full of data.
        flip(files(dir, "log").last().unwrap(), |size| size - 1500);
    }),
    ("a log is gone", |dir| fs::remove_file(files(dir, "log").last().unwrap()).unwrap()),
    ("the newest checkpoint", |dir| flip(files(dir, "codex").last().unwrap(), |size| size / 2)),
    ("its header", |dir| flip(files(dir, "codex").last().unwrap(), |_| 20)),
    ("the identity", |dir| flip(&dir.join("identity.dat"), |size| size / 2)),
];

struct Set {
    cluster: Cluster,
    count: u64,
}

impl Set {
    /// Replicates requests, and waits until these members have executed them all.
    fn serve(&mut self, requests: u64, members: &[usize]) {
        let primary = self.cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let command = format!("replicate-random {requests} 3000 1");
        let answer = self.cluster.control(primary).unwrap().ask(&command, PATIENCE).unwrap();
        assert_eq!(answer["executed"], requests, "{answer}");
        self.count += requests;
        let state = |status: &Value| (status["count"].as_u64(), status["hash"].clone());
        until_ok(|| {
            self.cluster.watch().unwrap();
            let states: Vec<_> = members
                .iter()
                .filter_map(|place| self.cluster.status(*place).ok())
                .map(|it| state(&it))
                .collect();
            let is_equal = states.iter().all(|state| *state == states[0]);
            if states.len() == members.len() && is_equal && states[0].0 >= Some(self.count) {
                return Ok(());
            }
            Err(format!("{states:?}"))
        });
    }
}

#[test]
fn a_member_with_a_damaged_file_comes_back() {
    let base = tempfile::tempdir().unwrap();
    let extra = ["--repair-damage", "--maxLogLenMB", "1"];
    let (settings, _leases) = HostSettings::three_on_loopback(base.path(), 6, &extra).unwrap();
    let template = Template::rsl_replica(Path::new(env!("CARGO_BIN_EXE_rsl")));
    let cluster = Cluster::start(&template, settings, PATIENCE).unwrap();
    let mut set = Set { cluster, count: 0 };
    for (name, damage) in DAMAGES {
        // Write more than one log file holds, so that there are checkpoints.
        set.serve(250, &[0, 1, 2]);
        let primary = set.cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let (damaged, other) = ((primary + 1) % 3, (primary + 2) % 3);
        set.cluster.kill(damaged);
        damage(&set.cluster.host(damaged).settings().dir);
        let since = Instant::now();
        set.cluster.restart(damaged, PATIENCE).unwrap_or_else(|error| panic!("{name}: {error:#}"));
        set.serve(1, &[0, 1, 2]);
        println!("{name}: back after {} ms", since.elapsed().as_millis());
        // Check that it votes: with `other` down, a majority needs it.
        set.cluster.kill(other);
        set.serve(1, &[primary, damaged]);
        set.cluster.restart(other, PATIENCE).unwrap();
    }
}
