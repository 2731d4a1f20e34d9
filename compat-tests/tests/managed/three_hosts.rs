//! One set of three hosts - Rust, C++, C# - through elections, kills, copies and configuration changes.
//!
//! A minute and a half each, and they need mono and its compiler: `cargo xtask nightly` runs them.

use std::time::{Duration, Instant};

use compat_tests::managed::{self, Runtime};
use compat_tests::native;
use libtest_mimic::{Failed, Trial};
use migration::host::{HostError, Member, Template};
use migration::tls::make_certificate;
use serde_json::Value;

use crate::set::{ANSWER_TIMEOUT, Plan, Set};

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [(3, false, "version_3"), (6, false, "version_6"), (6, true, "with_tls")].map(
        |(version, tls, name)| {
            Trial::test(name, move || three_languages(version, tls)).with_ignored_flag(true)
        },
    );
    let mut trials = Vec::from(trials);
    if cfg!(unix) {
        trials.push(Trial::test("sigterm", sigterm).with_ignored_flag(true));
    }
    trials
}

/// Trial: each host is killed under load, copies a checkpoint of another one, leads, drops a member and takes
/// it back. All execute the same history.
fn three_languages(version: u16, tls: bool) -> Result<(), Failed> {
    let mut set = start(version, tls)?;
    load(&mut set, 1000);
    for place in 0..3 {
        // The answer of a primary that dies does not come.
        let primary = set.wait_for_primary();
        set.cluster.control(primary)?.send("replicate-random 2000 100 64", ANSWER_TIMEOUT)?;
        set.cluster.kill(place);
        if primary != place {
            set.cluster.control(primary)?.receive(ANSWER_TIMEOUT)?;
        }
        load(&mut set, 100);
        set.restart(place);
        settle(&mut set);
    }
    checkpoint(&mut set);
    for place in 0..3 {
        copy(&mut set, place);
    }
    for place in 0..3 {
        set.promote(place);
        let dropped = (place + 1) % 3;
        change(&mut set, &[place, (place + 2) % 3]);
        set.until("the dropped member is inactive", |set| {
            set.status_if_running(dropped).is_some_and(|status| status["state"] == "PaxosInactive")
        });
        load(&mut set, 100);
        change(&mut set, &[0, 1, 2]);
        load(&mut set, 100);
    }
    settle(&mut set);
    for place in 0..3 {
        assert!(!set.executed(place).is_empty(), "host {place} has executed nothing");
    }
    // 1000, 3 times 100 after a kill, 6 times 100 in changed sets, and a checkpoint.
    let executed = set.history().len();
    assert!(executed > 1000 + 300 + 600, "only {executed} requests were executed");
    Ok(())
}

/// Trial: each host unloads on SIGTERM, and ends with 0.
fn sigterm() -> Result<(), Failed> {
    let mut set = start(6, false)?;
    for place in 0..3 {
        let host = set.cluster.host(place);
        let (pid, events) = (host.pid().ok_or("it does not run")?, host.settings().events());
        native::run(std::process::Command::new("kill").arg(pid.to_string()))?;
        // The cluster starts a host again only after the exit code 0.
        set.until("the host ends", |set| set.cluster.host(place).pid() != Some(pid));
        if !std::fs::read_to_string(&events)?.contains("ShutDown") {
            return Err(format!("no ShutDown in {}", events.display()).into());
        }
    }
    Ok(())
}

fn start(version: u16, tls: bool) -> Result<Set, Failed> {
    managed::build_framework(false)?;
    let cpp = native::build_programs(false)?.swap_remove(0);
    let rust = native::rsl()?;
    let contract = "--id {id} --dir {dir} --version {version} --members {members} --self {self} \
                    --control {control} --events {events} --execlog {execlog}";
    let cpp = Template::parse(&format!("'{}' {contract}", cpp.display()))?;
    let csharp = Template::parse(&Runtime::mono().host_template())?;
    let mut template = Template::rsl_replica(&rust).mixed_with(vec![cpp, csharp]);
    let plan = Plan::new(3, &[]).version(version);
    if tls {
        let certificates = plan.hosts[0].log_dir.join("certificates");
        let thumbprint = make_certificate(&certificates)?;
        template = template.with_tls(&thumbprint, &certificates);
    }
    for host in &plan.hosts {
        std::fs::create_dir_all(&host.dir)?;
    }
    Ok(plan.start(&template))
}

/// A deposed primary may end its process. The next command then needs a new connection.
fn ask_if_running(set: &mut Set, place: usize, command: &str) -> Result<Value, HostError> {
    let answer = set.cluster.control(place).and_then(|control| control.ask(command, ANSWER_TIMEOUT));
    if answer.is_err() {
        set.cluster.disconnect(place);
    }
    answer
}

/// Has requests executed, by whoever is primary; those of one that lost its office are not counted.
fn load(set: &mut Set, count: u64) {
    let mut left = count;
    set.until("the requests are executed", |set| {
        let primary = set.wait_for_primary();
        let answer = ask_if_running(set, primary, &format!("replicate-random {left} 100 64"));
        left = left.saturating_sub(answer.ok().and_then(|a| a["executed"].as_u64()).unwrap_or_default());
        left == 0
    });
}

/// Waits until all have executed the same, and one of them leads.
fn settle(set: &mut Set) {
    set.until("all have executed the same", |set| {
        let states: Vec<Value> = (0..3).filter_map(|place| set.status_if_running(place)).collect();
        let same = |key: &str| states.iter().all(|status| status[key] == states[0][key]);
        states.len() == 3
            && states.iter().any(|status| status["isPrimary"] == true && status["recovered"] == true)
            && same("count")
            && same("hash")
    });
}

/// A checkpoint of all three.
fn checkpoint(set: &mut Set) {
    let mut at = None;
    set.until("a checkpoint is asked for", |set| {
        let primary = set.wait_for_primary();
        // One that has just lost its office does not execute it.
        let answer = ask_if_running(set, primary, "checkpoint").ok().filter(|answer| answer["executed"] == 1);
        at = answer.and_then(|answer| answer["seq"].as_u64());
        at.is_some()
    });
    set.until("all have a checkpoint", |set| {
        (0..3).all(|place| {
            set.status_if_running(place).is_some_and(|status| status["checkpointedDecree"].as_u64() >= at)
        })
    });
}

/// One copies the checkpoint of another.
fn copy(set: &mut Set, place: usize) {
    let copied = |status: &Value| status["copied"].as_u64().unwrap_or_default();
    let before = copied(&set.ask(place, "status"));
    let answer = set.ask(place, "copystate 7");
    assert_eq!(answer["rc"], "RSLSuccess", "copystate of {place} answered {answer}");
    let mut last = Value::Null;
    set.until("a checkpoint is copied", |set| {
        let status = set.status_if_running(place).unwrap_or_default();
        last = status["lastCopied"].clone();
        copied(&status) > before && last != ""
    });
    // Nothing or 0 where no other had one.
    let decree = last.as_str().and_then(|text| text.parse().ok()).or(last.as_u64());
    assert!(decree > Some(0), "{place} copied decree {last}");
}

/// Changes the configuration and waits until every new member works in it.
fn change(set: &mut Set, to: &[usize]) {
    let primary = set.wait_for_primary();
    let number = |status: &Value| status["configNumber"].as_u64().unwrap_or_default();
    let wanted = number(&set.ask(primary, "status")) + 1;
    let list: Vec<Member> = to.iter().map(|place| set.members[*place].clone()).collect();
    let command = format!("changeconfig {}", Member::list(&list));
    let mut asked: Option<Instant> = None;
    set.until("the new configuration works", |set| {
        let all: Vec<Value> =
            to.iter().map(|place| set.status_if_running(*place).unwrap_or_default()).collect();
        // A primary that has just lost its office refuses, or does not bring it to an end: the next one is
        // asked.
        let arrived = all.iter().any(|status| number(status) >= wanted);
        if !arrived && asked.is_none_or(|at| at.elapsed() > Duration::from_secs(15)) {
            let primary = set.wait_for_primary();
            asked = (set.ask(primary, &command)["rc"] == "RSLSuccess").then(Instant::now);
        }
        all.iter().all(|status| {
            number(status) >= wanted && status["state"].as_str().is_some_and(|s| s.starts_with("Stable"))
        })
    });
}
