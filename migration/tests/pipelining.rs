//! `--pipelining`: the set starts to have several votes in flight only after the last legacy member
//! is gone. Killing replicas after that loses no request.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use migration::host::{Cluster, HostSettings, Template};
use serde_json::Value;
use test_support::until_ok;

const RSL: &str = env!("CARGO_BIN_EXE_rsl");
const PATIENCE: Duration = Duration::from_secs(60);

/// Replicates requests. The primary may be deposed meanwhile.
fn replicate(cluster: &mut Cluster, requests: u32) {
    let deadline = Instant::now() + PATIENCE;
    let command = format!("replicate-random {requests} 100 32 10000");
    loop {
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        match cluster.control(primary).unwrap().ask(&command, PATIENCE) {
            Ok(answer) if answer["executed"] == requests => return,
            answer => assert!(Instant::now() < deadline, "{answer:?}"),
        }
    }
}

/// Waits until all replicas have executed the same requests, and returns their number.
fn agreed(cluster: &mut Cluster) -> u64 {
    until_ok(|| {
        let state = |status: Value| (status["count"].clone(), status["hash"].clone());
        let found: Vec<_> = (0..cluster.len()).map(|place| state(cluster.status(place).unwrap())).collect();
        if found.iter().all(|state| *state == found[0]) {
            return Ok(found[0].0.as_u64().unwrap());
        }
        Err(format!("they differ: {found:?}"))
    })
}

fn check_upgrade(dir: &Path) -> String {
    let output = Command::new(RSL).arg("check-upgrade").arg(dir).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// [V7-2] [V7-3] [V7-8] [V7-10] [V7-22]
#[test]
fn the_last_legacy_member_has_to_go_first() {
    let base = tempfile::tempdir().unwrap();
    let (all, _leases) = HostSettings::three_on_loopback(base.path(), 6, &["--pipelining"]).unwrap();
    let dirs: Vec<_> = all.iter().map(|settings| settings.dir.clone()).collect();
    let (ours, old) = (Template::rsl_replica(Path::new(RSL)), Template::rsl_legacy_model(Path::new(RSL)));
    let mut cluster = Cluster::start(&old, all, PATIENCE).unwrap();
    for place in [0, 1] {
        replicate(&mut cluster, 50);
        assert!(cluster.stop(place, PATIENCE));
        cluster.set_template(place, &ours);
        cluster.restart(place, PATIENCE).unwrap();
    }
    replicate(&mut cluster, 200);
    agreed(&mut cluster);
    cluster.kill(0);
    let text = check_upgrade(&dirs[0]);
    assert!(text.contains("way back     open"), "{text}");
    cluster.restart(0, PATIENCE).unwrap();

    cluster.kill(2);
    cluster.set_template(2, &ours);
    cluster.restart(2, PATIENCE).unwrap();
    let mut least = agreed(&mut cluster);
    for round in 0..6 {
        replicate(&mut cluster, 300);
        least += 300;
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        // Kill it while these requests are in flight.
        let last = "replicate-random 2000 100 64 10000";
        cluster.control(primary).unwrap().send(last, PATIENCE).unwrap();
        std::thread::sleep(Duration::from_millis(30));
        let killed = if round % 2 == 0 { vec![primary] } else { vec![0, 1, 2] };
        killed.iter().for_each(|place| cluster.kill(*place));
        killed.iter().for_each(|place| cluster.restart(*place, PATIENCE).unwrap());
    }
    replicate(&mut cluster, 300);
    assert!(agreed(&mut cluster) >= least + 300, "an acknowledged request is lost");
    (0..3).for_each(|place| cluster.kill(place));
    for dir in &dirs {
        let text = check_upgrade(dir);
        assert!(text.contains("way back     closed") && text.contains("version 7"), "{text}");
        let verified = Command::new(RSL).arg("verify").arg(dir).output().unwrap();
        assert!(verified.status.success(), "{verified:?}");
    }
}

/// Waits until a host has printed a line with all these texts.
fn wait_for_line(cluster: &Cluster, place: usize, texts: &[&str]) {
    until_ok(|| {
        let printed = std::fs::read_to_string(cluster.host(place).settings().output()).unwrap();
        if printed.lines().any(|line| texts.iter().all(|text| line.contains(text))) {
            return Ok(());
        }
        Err(format!("no line with {texts:?}: {printed}"))
    });
}

#[test]
fn founders_say_that_they_strand_a_legacy_member() {
    let base = tempfile::tempdir().unwrap();
    let (mut all, _leases) = HostSettings::three_on_loopback(base.path(), 6, &["--new-service"]).unwrap();
    let late = all.pop().unwrap();
    let id = late.member.id.clone();
    let mut cluster = Cluster::start(&Template::rsl_replica(Path::new(RSL)), all, PATIENCE).unwrap();
    let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
    wait_for_line(
        &cluster,
        primary,
        &["founded without these members", "version 7", &format!("members=\"{id}\"")],
    );
    cluster.add(&Template::rsl_legacy_model(Path::new(RSL)), late);
    cluster.restart(2, PATIENCE).unwrap();
    wait_for_line(&cluster, primary, &[&format!("member {id} runs the legacy library"), "version 7"]);
}

/// Founders that all run this release have nothing to say, and neither have those that keep legacy's formats.
#[test]
fn founders_that_strand_nobody_are_silent() {
    let (ours, old) = (Template::rsl_replica(Path::new(RSL)), Template::rsl_legacy_model(Path::new(RSL)));
    for (template, options) in
        [(ours.clone(), &["--new-service", "--wait-for-all-founders"][..]), (ours.mixed_with(vec![old]), &[])]
    {
        let base = tempfile::tempdir().unwrap();
        let (all, _leases) = HostSettings::three_on_loopback(base.path(), 6, options).unwrap();
        let mut cluster = Cluster::start(&template, all, PATIENCE).unwrap();
        replicate(&mut cluster, 50);
        agreed(&mut cluster);
        for host in cluster.hosts() {
            let printed = std::fs::read_to_string(host.settings().output()).unwrap();
            assert!(!printed.contains("with this release"), "{printed}");
        }
    }
}
