//! Process tests of `rsl legacy-model`: it follows the host contract, and crashes where the legacy
//! library does.

use std::path::Path;
use std::time::{Duration, Instant};

use migration::host::ports::{PortLease, lease};
use migration::host::{Cluster, HostError, HostSettings, Member, Template};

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
