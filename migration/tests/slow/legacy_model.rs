//! Process tests of `rsl legacy-model`: it follows the host contract, and crashes where the legacy
//! library does.

use std::path::Path;
use std::time::{Duration, Instant};

use migration::host::ports::lease;
use migration::host::{HostError, Member, Template};
use test_support::until;

use crate::fixture::{EXIT_TIMEOUT, Plan, RETRY_TIMEOUT, RSL, Set, legacy, ours};

/// Starts two hosts from one template, with a limit of three seconds for an outstanding vote.
fn pair(template: &Template, base: &Path) -> Set {
    let extra = ["--voteMaxOutstandingIntervalSec", "3"];
    Plan::with_ids(base, &["101", "102"], &extra).version(4).start(template)
}

/// Replicates twenty requests and returns the index of the primary.
fn twenty(set: &mut Set) -> usize {
    set.replicate_with_retries("replicate-random 20 32", 20)
}

/// Supervises the processes for `duration`, or until one fails.
fn watch(set: &mut Set, duration: Duration) -> Result<(), HostError> {
    let deadline = Instant::now() + duration;
    while Instant::now() < deadline {
        set.cluster.watch()?;
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn status(address: &str) -> serde_json::Value {
    let output = std::process::Command::new(RSL).args(["status", "--json", address]).output().unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    answer["replicas"][0].clone()
}

/// When a vote has no majority for too long, the model's process says why and exits with code 1.
/// Our replica steps down and keeps running [HARD-323] [API-118].
#[test]
fn a_vote_outstanding_too_long_kills_the_model_and_not_ours() {
    let dir = tempfile::tempdir().unwrap();

    let mut set = pair(&legacy(), dir.path());
    let primary = twenty(&mut set);
    // Like the legacy library, the model sends no announcement and writes no identity file.
    let member = &set.members[primary];
    let said = status(&member.learn_address().to_string());
    assert!(said["role"] == "primary" && said["identity"].is_null(), "{said}");
    assert!(!dir.path().join(&member.id).join("identity.dat").exists());
    set.cluster.kill(1 - primary);
    let Err(HostError::Ended { status, .. }) = watch(&mut set, EXIT_TIMEOUT) else { panic!("it lives") };
    assert_eq!(status.code(), Some(1));
    let settings = set.cluster.host(primary).settings().clone();
    set.kill_all();
    // Background threads copy its output to the file, and may lag.
    let printed = || std::fs::read_to_string(settings.output()).unwrap();
    let deadline = Instant::now() + RETRY_TIMEOUT;
    while !printed().contains("HARD-323") && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    let said = printed();
    assert!(said.contains("Assert -- ") && said.contains("HARD-323"), "{said}");
    // A crashed process runs no further callbacks.
    let events = std::fs::read_to_string(settings.events()).unwrap();
    let (_, since) = events.rsplit_once("NotifyStatus isPrimary=1").expect("it was primary");
    assert!(!events.contains("ShutDown") && !since.contains("NotifyStatus isPrimary=0"), "{events}");

    let our_base = dir.path().join("ours");
    std::fs::create_dir(&our_base).unwrap();
    let mut set = pair(&ours(), &our_base);
    let primary = twenty(&mut set);
    set.cluster.kill(1 - primary);
    let deadline = Instant::now() + RETRY_TIMEOUT;
    watch(&mut set, Duration::from_secs(6)).expect("it lives");
    while set.cluster.status(primary).unwrap()["isPrimary"] != false {
        assert!(Instant::now() < deadline, "it does not step down");
        watch(&mut set, Duration::from_millis(20)).expect("it lives");
    }
}

/// Legacy answers on the learn port from threads of its own, so a pause does not show there [PROTO-171].
#[test]
fn the_paused_model_answers_status_queries_and_stands_still() {
    let mut set = Plan::new(3, &[]).start(&legacy());
    let primary = twenty(&mut set);
    let address = |place: usize| set.members[place].learn_address().to_string();
    let (paused, other) = (address(primary), address((primary + 1) % 3));
    set.ask(primary, "pause");
    let before = status(&paused);
    assert_eq!(before["role"], "primary", "{before}");
    // The others elect a successor. The questions do not make the paused one run.
    let deadline = Instant::now() + RETRY_TIMEOUT;
    while status(&other)["ballot"] == before["ballot"] {
        let now = status(&paused);
        assert_eq!((&now["role"], &now["decree"]), (&before["role"], &before["decree"]), "{now}");
        assert!(Instant::now() < deadline, "nobody takes over");
        std::thread::sleep(Duration::from_millis(100));
    }
    set.ask(primary, "resume");
    until(|| status(&paused)["ballot"] != before["ballot"]);
}

/// Only one member is named, by its packet port. The others come from its description, or from its
/// checkpoint.
#[test]
fn no_swap_is_approved_beside_a_member_that_is_paused_or_down() {
    for template in [legacy(), ours()] {
        let mut set = Plan::new(3, &[]).start(&template);
        let primary = twenty(&mut set);
        let (named, other) = (set.members[primary].address.to_string(), (primary + 1) % 3);
        let id = set.cluster.host(other).id().to_owned();
        let verdict = || {
            let mut command = std::process::Command::new(RSL);
            let output =
                command.args(["monitor", &named, "--ready-for-swap", "--interval", "0.2"]).output().unwrap();
            (output.status.success(), String::from_utf8(output.stdout).unwrap())
        };
        let deadline = Instant::now() + RETRY_TIMEOUT;
        set.ask(primary, "checkpoint");
        while verdict()
            != (true, "ready: any one replica may be stopped and swapped; secondaries first\n".to_owned())
        {
            assert!(Instant::now() < deadline, "{:?}", verdict());
        }
        set.ask(other, "pause");
        let (is_ready, text) = verdict();
        assert!(!is_ready && text.contains(&format!("\n  {id} ")), "{text}");
        set.cluster.kill(other);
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
        let mut command = std::process::Command::new(RSL);
        // A start would fail, because the parent of the directory is missing.
        command.args(["legacy-model", "--id", "1", "--version", "6", "--members", &member, option, "--dir"]);
        let output = command.arg(dir.path().join("missing/data")).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{option}: {said}");
        assert!(said.contains(option.split('=').next().unwrap()) && said.contains("--members"), "{said}");
    }
}
