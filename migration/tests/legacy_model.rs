//! Process tests of `rsl legacy-model`: it follows the host contract, and crashes where the legacy
//! library does.

use std::path::Path;
use std::time::{Duration, Instant};

use migration::host::ports::{PortLease, lease};
use migration::host::{Cluster, HostError, HostSettings, Member, Template};
use test_support::until;

const READY: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts two hosts from one template, with a limit of three seconds for an outstanding vote.
fn pair(template: &Template, base: &Path) -> (Cluster, Vec<PortLease>) {
    let leases = lease(4).unwrap();
    let members: Vec<Member> =
        (0..2).map(|i| Member::on_loopback((101 + i).to_string(), leases[i].first())).collect();
    let all = members.iter().enumerate().map(|(i, member)| HostSettings {
        member: member.clone(),
        dir: base.join(&member.id),
        version: 4,
        members: members.clone(),
        control_port: leases[2 + i].first(),
        log_dir: base.to_owned(),
        extra: vec!["--voteMaxOutstandingIntervalSec".to_owned(), "3".to_owned()],
    });
    (Cluster::start(template, all.collect(), READY).unwrap(), leases)
}

/// Replicates twenty requests and returns the index of the primary.
fn twenty(cluster: &mut Cluster) -> usize {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let primary = cluster.wait_primary(PATIENCE, || false).unwrap().expect("a primary");
        let answer = cluster.control(primary).unwrap().ask("replicate-random 20 32", PATIENCE).unwrap();
        if answer["executed"] == 20 {
            return primary;
        }
        // The other replica deposed it. Try again.
        assert!(Instant::now() < deadline, "{answer}");
    }
}

/// Supervises the processes for `patience`, or until one fails.
fn watch(cluster: &mut Cluster, patience: Duration) -> Result<(), HostError> {
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        cluster.watch()?;
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn status(rsl: &Path, address: &str) -> serde_json::Value {
    let output = std::process::Command::new(rsl).args(["status", "--json", address]).output().unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    answer["replicas"][0].clone()
}

/// When a vote has no majority for too long, the model's process says why and exits with code 1.
/// Our replica steps down and keeps running [HARD-323] [API-118].
#[test]
fn a_vote_outstanding_too_long_kills_the_model_and_not_ours() {
    let rsl = Path::new(env!("CARGO_BIN_EXE_rsl"));
    let dir = tempfile::tempdir().unwrap();

    let (mut cluster, _leases) = pair(&Template::rsl_legacy_model(rsl), dir.path());
    let primary = twenty(&mut cluster);
    // Like the legacy library, the model sends no announcement and writes no identity file.
    let member = &cluster.host(primary).settings().member;
    let said = status(rsl, &member.learn_address().to_string());
    assert!(said["role"] == "primary" && said["identity"].is_null(), "{said}");
    assert!(!dir.path().join(&member.id).join("identity.dat").exists());
    cluster.kill(1 - primary);
    let Err(HostError::Ended { status, .. }) = watch(&mut cluster, PATIENCE) else { panic!("it lives") };
    assert_eq!(status.code(), Some(1));
    let settings = cluster.host(primary).settings().clone();
    drop(cluster);
    // Background threads copy its output to the file, and may lag.
    let printed = || std::fs::read_to_string(settings.output()).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while !printed().contains("HARD-323") && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    let said = printed();
    assert!(said.contains("Assert -- ") && said.contains("HARD-323"), "{said}");
    // A crashed process runs no further callbacks.
    let events = std::fs::read_to_string(settings.events()).unwrap();
    let (_, since) = events.rsplit_once("NotifyStatus isPrimary=1").expect("it was primary");
    assert!(!events.contains("ShutDown") && !since.contains("NotifyStatus isPrimary=0"), "{events}");

    let ours = dir.path().join("ours");
    std::fs::create_dir(&ours).unwrap();
    let (mut cluster, _leases) = pair(&Template::rsl_replica(rsl), &ours);
    let primary = twenty(&mut cluster);
    cluster.kill(1 - primary);
    let deadline = Instant::now() + PATIENCE;
    watch(&mut cluster, Duration::from_secs(6)).expect("it lives");
    while cluster.status(primary).unwrap()["isPrimary"] != false {
        assert!(Instant::now() < deadline, "it does not step down");
        watch(&mut cluster, Duration::from_millis(20)).expect("it lives");
    }
}

/// Legacy answers on the learn port from threads of its own, so a pause does not show there [PROTO-171].
#[test]
fn the_paused_model_answers_status_queries_and_stands_still() {
    let rsl = Path::new(env!("CARGO_BIN_EXE_rsl"));
    let dir = tempfile::tempdir().unwrap();
    let (all, _leases) = HostSettings::three_on_loopback(dir.path(), 6, &[]).unwrap();
    let mut cluster = Cluster::start(&Template::rsl_legacy_model(rsl), all, READY).unwrap();
    let primary = twenty(&mut cluster);
    let address = |place| cluster.host(place).settings().member.learn_address().to_string();
    let (paused, other) = (address(primary), address((primary + 1) % 3));
    cluster.control(primary).unwrap().ask("pause", PATIENCE).unwrap();
    let before = status(rsl, &paused);
    assert_eq!(before["role"], "primary", "{before}");
    // The others elect a successor. The questions do not make the paused one run.
    let deadline = Instant::now() + PATIENCE;
    while status(rsl, &other)["ballot"] == before["ballot"] {
        let now = status(rsl, &paused);
        assert_eq!((&now["role"], &now["decree"]), (&before["role"], &before["decree"]), "{now}");
        assert!(Instant::now() < deadline, "nobody takes over");
        std::thread::sleep(Duration::from_millis(100));
    }
    cluster.control(primary).unwrap().ask("resume", PATIENCE).unwrap();
    until(|| status(rsl, &paused)["ballot"] != before["ballot"]);
}

/// Only one member is named, by its packet port. The others come from its description, or from its checkpoint.
#[test]
fn no_swap_is_approved_beside_a_member_that_is_paused_or_down() {
    let rsl = Path::new(env!("CARGO_BIN_EXE_rsl"));
    for template in [Template::rsl_legacy_model(rsl), Template::rsl_replica(rsl)] {
        let dir = tempfile::tempdir().unwrap();
        let (all, _leases) = HostSettings::three_on_loopback(dir.path(), 6, &[]).unwrap();
        let mut cluster = Cluster::start(&template, all, READY).unwrap();
        let primary = twenty(&mut cluster);
        let (named, other) = (cluster.host(primary).settings().member.address.to_string(), (primary + 1) % 3);
        let id = cluster.host(other).id().to_owned();
        let verdict = || {
            let mut command = std::process::Command::new(rsl);
            let output =
                command.args(["monitor", &named, "--ready-for-swap", "--interval", "0.2"]).output().unwrap();
            (output.status.success(), String::from_utf8(output.stdout).unwrap())
        };
        let deadline = Instant::now() + PATIENCE;
        cluster.control(primary).unwrap().ask("checkpoint", PATIENCE).unwrap();
        while verdict()
            != (true, "ready: any one replica may be stopped and swapped; secondaries first\n".to_owned())
        {
            assert!(Instant::now() < deadline, "{:?}", verdict());
        }
        cluster.control(other).unwrap().ask("pause", PATIENCE).unwrap();
        let (is_ready, text) = verdict();
        assert!(!is_ready && text.contains(&format!("\n  {id} ")), "{text}");
        cluster.kill(other);
        let (is_ready, text) = verdict();
        assert!(!is_ready && text.contains(&format!("  {id} at 127.0.0.1:")), "{text}");
    }
}

/// An unknown option is an error of usage, as with the old host.
#[test]
fn the_model_refuses_options_that_the_old_host_does_not_know() {
    let dir = tempfile::tempdir().unwrap();
    let lease = lease(1).unwrap();
    let member = Member::on_loopback("1", lease[0].first()).to_string();
    for option in
        ["--pipelining", "--zeroed-log", "--new-service", "--election-delay=3s", "--ssl-member-names"]
    {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_rsl"));
        // A start would fail, because the parent of the directory is missing.
        command.args(["legacy-model", "--id", "1", "--version", "6", "--members", &member, option, "--dir"]);
        let output = command.arg(dir.path().join("missing/data")).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{option}: {said}");
        assert!(said.contains(option.split('=').next().unwrap()) && said.contains("--members"), "{said}");
    }
}
