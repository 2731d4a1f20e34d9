//! Process tests of full disks and failing log writes. The replica stops with an error, the others
//! continue, and nothing acknowledged is lost.

#![cfg(unix)]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use migration::exec_log::{self, History};
use migration::host::{Control, Host, HostSettings, Template};
use migration::random_requests::Random;
use serde_json::Value;
use test_support::until_ok;

use crate::fixture::{ANSWER_TIMEOUT, EXIT_TIMEOUT, Plan, READY_TIMEOUT, RETRY_TIMEOUT, RSL, ours, state};

/// Three hosts, of which one may be started through a wrapper. The fixture's set does not fit, because it
/// treats the exit that these tests wait for as an error.
struct Hosts {
    hosts: Vec<Host>,
    /// Holds the ports.
    _plan: Plan,
    /// Seeds of acknowledged batches, each of [`BATCH`] requests.
    acknowledged: Vec<u64>,
    next_seed: u64,
}

const BATCH: u64 = 20;
const SIZE: usize = 2000;

impl Hosts {
    fn start(dir: &Path, templates: [&Template; 3], dirs: &[PathBuf; 3]) -> Hosts {
        // Keep everything in one log file, so that it reaches the size limit.
        let plan = Plan::with_ids(dir, &["101", "102", "103"], &["--maxLogLenMB", "100"]);
        let settings = |place: usize| HostSettings { dir: dirs[place].clone(), ..plan.hosts[place].clone() };
        let mut hosts: Vec<Host> =
            (0..3).map(|place| Host::start(templates[place], settings(place)).unwrap()).collect();
        for host in &mut hosts {
            host.wait_ready(READY_TIMEOUT).unwrap();
        }
        Hosts { hosts, _plan: plan, acknowledged: Vec::new(), next_seed: 1 }
    }

    fn control(&self, place: usize) -> Control {
        self.hosts[place].control(ANSWER_TIMEOUT).unwrap()
    }

    fn status(&mut self, place: usize) -> Option<Value> {
        let running = self.hosts[place].exit_status().is_none() && self.hosts[place].pid().is_some();
        running
            .then(|| self.hosts[place].control(ANSWER_TIMEOUT).ok()?.ask("status", ANSWER_TIMEOUT).ok())
            .flatten()
    }

    fn primary(&mut self) -> usize {
        until_ok(|| {
            let found = (0..3).find(|place| {
                self.status(*place).is_some_and(|s| s["isPrimary"] == true && s["recovered"] == true)
            });
            if let Some(place) = found {
                return Ok(place);
            }
            Err("no primary")
        })
    }

    /// Promotes a replica and waits until it is the primary.
    fn make_primary(&mut self, wanted: usize) {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while self.primary() != wanted {
            assert!(Instant::now() < deadline, "the wanted replica is not promoted");
            self.control(wanted).ask("promote", ANSWER_TIMEOUT).unwrap();
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// Submits a batch of new requests. Returns whether all were acknowledged.
    fn submit(&mut self, place: usize) -> bool {
        let seed = self.next_seed;
        self.next_seed += 2;
        let command = format!("replicate-random {BATCH} {SIZE} {BATCH} 20000 {seed}");
        let Ok(mut control) = self.hosts[place].control(ANSWER_TIMEOUT) else { return false };
        let Ok(answer) = control.ask(&command, ANSWER_TIMEOUT) else { return false };
        let all = answer["executed"] == BATCH;
        if all {
            self.acknowledged.push(seed);
        }
        all
    }

    /// Waits until all hosts have the same state, then merges their exec logs into one history.
    fn settled_history(&mut self) -> History {
        until_ok(|| {
            let states: Vec<_> = (0..3).filter_map(|place| Some(state(&self.status(place)?))).collect();
            if states.len() == 3 && states.iter().all(|state| *state == states[0]) {
                return Ok(());
            }
            Err(format!("the replicas do not agree: {states:?}"))
        });
        let mut history = History::default();
        for host in &self.hosts {
            let text = std::fs::read_to_string(host.settings().exec_log()).unwrap();
            history.add(host.id(), &exec_log::parse(&text).unwrap()).unwrap();
        }
        history
    }

    fn assert_nothing_lost(&mut self) {
        let history = self.settled_history();
        for seed in &self.acknowledged {
            let mut random = Random::seeded(*seed);
            for _ in 0..BATCH {
                let head = hex::encode(&random.request(SIZE)[..16]);
                assert_eq!(history.executions(&head), 1, "request {head} of the acknowledged batch {seed}");
            }
        }
    }
}

/// `rsl replica` with a file size limit. Writes beyond it fail, as on a full disk.
fn rsl_with_file_limit(kib: u32) -> Template {
    let shell = format!("trap \"\" XFSZ; ulimit -f {}; exec \"$0\" \"$@\"", kib * 2);
    let text = format!(
        "sh -c '{shell}' {RSL} replica --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} \
         --control {{control}} --events {{events}} --execlog {{execlog}}"
    );
    Template::parse(&text).unwrap()
}

/// Applies load until `failing` stops on its own. Checks that it says why, and that the others keep
/// serving.
fn fails_alone(set: &mut Hosts, failing: usize) {
    let deadline = Instant::now() + 2 * RETRY_TIMEOUT;
    while set.hosts[failing].exit_status().is_none() {
        let primary = set.primary();
        set.submit(primary);
        assert!(Instant::now() < deadline, "it never noticed that its log cannot be written");
    }
    let status = set.hosts[failing].wait_exit(EXIT_TIMEOUT).unwrap();
    assert!(!status.success(), "{status}");
    // Background threads copy its output to the file, and may lag.
    let log = || std::fs::read_to_string(set.hosts[failing].settings().output()).unwrap();
    while !log().contains("log") && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    let printed = log();
    assert!(printed.contains("log"), "it does not say why it stopped: {printed}");
    assert!(!set.acknowledged.is_empty(), "nothing was acknowledged before");
    // The others must acknowledge five more batches, whichever of them is primary.
    let (wanted, deadline) = (set.acknowledged.len() + 5, Instant::now() + RETRY_TIMEOUT);
    while set.acknowledged.len() < wanted {
        let others = set.primary();
        assert_ne!(others, failing);
        set.submit(others);
        assert!(Instant::now() < deadline, "the others do not go on");
    }
}

/// Starts the stopped replica again without its limit.
fn repair(set: &mut Hosts, place: usize) {
    let settings = set.hosts[place].settings().clone();
    set.hosts[place] = Host::start(&ours(), settings).unwrap();
    set.hosts[place].wait_ready(READY_TIMEOUT).unwrap();
}

fn three_dirs(dir: &Path) -> [PathBuf; 3] {
    [0, 1, 2].map(|place| {
        let own = dir.join(place.to_string());
        std::fs::create_dir(&own).unwrap();
        own
    })
}

/// [PROTO-30] A primary whose log write fails stops; nothing that it acknowledged is lost.
#[test]
fn a_primary_that_cannot_write_its_log_stops_and_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = three_dirs(dir.path());
    let (limited, plain) = (rsl_with_file_limit(1024), ours());
    let mut set = Hosts::start(dir.path(), [&limited, &plain, &plain], &dirs);
    set.make_primary(0);
    fails_alone(&mut set, 0);
    repair(&mut set, 0);
    set.assert_nothing_lost();
}

/// A secondary whose log write fails also stops, and nothing is lost [PROTO-30].
#[test]
fn a_secondary_that_cannot_write_its_log_stops_alone() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = three_dirs(dir.path());
    let (limited, plain) = (rsl_with_file_limit(1024), ours());
    let mut set = Hosts::start(dir.path(), [&limited, &plain, &plain], &dirs);
    set.make_primary(1);
    fails_alone(&mut set, 0);
    repair(&mut set, 0);
    set.assert_nothing_lost();
}

/// A small tmpfs, unmounted when dropped.
struct SmallDisk<'a>(&'a Path);

impl SmallDisk<'_> {
    fn mount(at: &Path) -> SmallDisk<'_> {
        let options = ["-t", "tmpfs", "-o", "size=2m", "none"];
        let status = std::process::Command::new("mount").args(options).arg(at).status().unwrap();
        assert!(status.success(), "this test needs the right to mount");
        SmallDisk(at)
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        // Unmount lazily, because a replica may still have files open there.
        let _ = std::process::Command::new("umount").arg("-l").arg(self.0).status();
    }
}

/// A primary on a disk that is really full stops, and recovers after moving to a larger disk
/// [PROTO-30].
#[test]
#[ignore = "needs the right to mount"]
fn a_primary_on_a_full_disk_stops_and_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = three_dirs(dir.path());
    let disk = SmallDisk::mount(&dirs[0]);
    let plain = ours();
    let mut set = Hosts::start(dir.path(), [&plain, &plain, &plain], &dirs);
    set.make_primary(0);
    fails_alone(&mut set, 0);
    let larger = dir.path().join("larger");
    std::fs::create_dir(&larger).unwrap();
    for entry in std::fs::read_dir(&dirs[0]).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            std::fs::copy(&path, larger.join(path.file_name().unwrap())).unwrap();
        }
    }
    let settings = HostSettings { dir: larger, ..set.hosts[0].settings().clone() };
    set.hosts[0] = Host::start(&plain, settings).unwrap();
    set.hosts[0].wait_ready(READY_TIMEOUT).unwrap();
    set.assert_nothing_lost();
    drop(set);
    drop(disk);
}
