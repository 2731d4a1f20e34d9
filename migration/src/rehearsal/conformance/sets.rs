//! The cases of `rsl conformance` that run three hosts as one set.

use std::time::{Duration, Instant};

use rsl_tool::common::host_state::HostState;
use rsl_tool::common::random_requests::Random;
use serde_json::{Value, json};

use super::Case;
use super::checks::{Failure, ensure, has, hash, number, same, text};
use super::fixture::{Fixture, LONG_TIMEOUT, SHORT_TIMEOUT, Set, is_recovered_primary, pause};
use crate::hosts::exec_log::History;
use crate::hosts::host::{Member, private};

pub(crate) const CASES: &[&Case] = &[
    &Case { name: "three hosts elect, replicate and agree", run: agree },
    &Case { name: "a killed primary is replaced and comes back", run: replaced },
    &Case { name: "a requested checkpoint is taken on every replica", run: checkpoints },
    &Case { name: "a secondary can be promoted", run: promoted },
    &Case { name: "a primary that relinquishes ends with 0 and is replaced", run: relinquished },
    &Case { name: "a state copy brings the checkpoint of another replica", run: state_copied },
    &Case { name: "a replica that fell behind copies a checkpoint and ends with 0", run: fell_behind },
    &Case { name: "a set is bootstrapped", run: bootstrapped },
    &Case { name: "a set grows by a configuration change", run: grown },
];

/// Waits until every running host has executed `count` requests. Checks that their hashes agree,
/// and returns the hash.
fn settled(set: &mut Set, count: u64) -> Result<u64, Failure> {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let mut hashes = Vec::new();
        for running in set.hosts.iter_mut().filter(|running| running.host.pid().is_some()) {
            let status = running.status()?;
            if status["count"] == count {
                hashes.push(hash(&status)?);
            }
        }
        let running = set.hosts.iter().filter(|running| running.host.pid().is_some()).count();
        if hashes.len() == running {
            hashes.dedup();
            ensure(hashes.len() == 1, || format!("the hashes differ: {hashes:x?}"))?;
            return Ok(hashes[0]);
        }
        ensure(Instant::now() < deadline, || format!("not every replica executed {count} requests"))?;
        pause();
    }
}

/// Merges all exec logs into one history. Each must have at least `requests` rows, and none may
/// contradict another.
fn one_history(set: &Set, requests: usize) -> Result<History, Failure> {
    let mut history = History::default();
    for running in &set.hosts {
        history.add(running.host.id(), &running.exec_log(requests)?).map_err(Failure::broken)?;
    }
    Ok(history)
}

fn agree(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let primary = set.wait_primary()?;
    for index in (0..3).filter(|index| *index != primary) {
        let answer = set.hosts[index].ask("replicate a1")?;
        has(&answer, "rc", "RSLNotPrimary")?;
        has(&answer, "executed", 0)?;
    }
    let mut expected = HostState::default();
    let mut random = Random::seeded(9);
    for _ in 0..500 {
        expected.apply(0, &random.request(64));
    }
    let answer = set.hosts[primary].ask("replicate-random 500 64 50 15000 9")?;
    has(&answer, "executed", 500)?;
    same("hash on every replica", settled(&mut set, 500)?, expected.hash)?;
    same("requests in the exec logs", one_history(&set, 500)?.len(), 500)?;
    let primary_id = set.hosts[primary].host.id().to_owned();
    for running in &mut set.hosts {
        has(&running.status()?, "currentPrimary", primary_id.as_str())?;
        let config = running.ask("config")?;
        same("members", config["members"].as_array().map(Vec::len), Some(3))?;
    }
    let replicas = set.hosts[primary].ask("replicas")?.to_string();
    for running in &set.hosts {
        ensure(replicas.contains(running.host.id()), || {
            format!("{} is missing: {replicas}", running.host.id())
        })?;
    }
    Ok(())
}

fn replaced(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let first = set.wait_primary()?;
    has(&set.hosts[first].ask("replicate-random 100 32")?, "executed", 100)?;
    set.hosts[first].host.kill();
    let second = set.wait_primary()?;
    ensure(second != first, || "the killed host is primary".to_owned())?;
    has(&set.hosts[second].ask("replicate-random 100 32")?, "executed", 100)?;
    set.hosts[first].restart()?;
    settled(&mut set, 200)?;
    one_history(&set, 200)?;
    Ok(())
}

fn checkpoints(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let primary = set.wait_primary()?;
    has(&set.hosts[primary].ask("replicate-random 20 32")?, "executed", 20)?;
    has(&set.hosts[primary].ask("checkpoint")?, "executed", 1)?;
    let decree = number(&set.hosts[primary].status()?, "lastSeq")?;
    for running in &mut set.hosts {
        running.wait_checkpoint(|newest| newest == decree)?;
        let file = running.host.settings().dir.join(format!("{decree}.codex"));
        ensure(file.is_file(), || format!("{} is missing", file.display()))?;
    }
    has(&set.hosts[primary].control.ask("replicate a1", SHORT_TIMEOUT)?, "executed", 1)
}

fn promoted(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let first = set.wait_primary()?;
    let second = (first + 1) % 3;
    let deadline = Instant::now() + LONG_TIMEOUT;
    // The primary's next vote can defeat an attempt.
    while !is_recovered_primary(&set.hosts[second].status()?) {
        ensure(Instant::now() < deadline, || "the secondary was not promoted".to_owned())?;
        same("answer to promote", set.hosts[second].ask("promote")?, json!({"ok": true}))?;
        std::thread::sleep(Duration::from_secs(1));
    }
    has(&set.hosts[second].ask("replicate a1")?, "executed", 1)
}

fn relinquished(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let first = set.wait_primary()?;
    has(&set.hosts[first].ask("replicate-random 50 32")?, "executed", 50)?;
    same("answer to relinquish", set.hosts[first].ask("relinquish")?, json!({"ok": true}))?;
    if fixture.version() < 5 {
        // Before version 5, votes have no relinquish flag, so nothing happens.
        std::thread::sleep(Duration::from_secs(2));
        return has(&set.hosts[first].ask("replicate a1")?, "executed", 1);
    }
    let ended = set.hosts[first].host.wait_exit(LONG_TIMEOUT);
    let ended = ended.ok_or_else(|| Failure::broken("it is still running after relinquishing"))?;
    same("exit code of the old primary", ended.code(), Some(0))?;
    set.hosts[first].host.kill();
    let second = set.wait_primary()?;
    has(&set.hosts[second].ask("replicate-random 50 32")?, "executed", 50)?;
    set.hosts[first].restart()?;
    settled(&mut set, 100)?;
    Ok(())
}

fn state_copied(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &[])?;
    let primary = set.wait_primary()?;
    has(&set.hosts[primary].ask("replicate-random 20 32")?, "executed", 20)?;
    has(&set.hosts[primary].ask("checkpoint")?, "executed", 1)?;
    for running in &mut set.hosts {
        running.wait_checkpoint(|newest| newest != 0)?;
    }
    let secondary = &mut set.hosts[(primary + 1) % 3];
    let before = number(&secondary.status()?, "copied")?;
    has(&secondary.ask("copystate 7")?, "rc", "RSLSuccess")?;
    // Wait for both fields, because a host may update one before the other.
    let done = secondary.wait("the state is copied", LONG_TIMEOUT, |status| {
        number(status, "copied").is_ok_and(|copied| copied > before) && status["lastCopied"] != ""
    })?;
    ensure(done["lastCopied"] != "0", || format!("nothing was copied: {done}"))
}

fn fell_behind(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(3, &["--maxLogs", "1", "--maxCheckpoints", "1", "--maxLogLenMB", "1"])?;
    let primary = set.wait_primary()?;
    let lagging = (primary + 1) % 3;
    has(&set.hosts[primary].ask("replicate-random 10 32")?, "executed", 10)?;
    let status = set.hosts[lagging].status()?;
    let passed = number(&status, "highestPassed")?;
    let accepted = private::number(&status, "maxAcceptedDecree").unwrap_or(passed + 1);
    set.hosts[lagging].host.kill();
    // It may have accepted a heartbeat since that status query.
    let newest_possibly_held = accepted + 2;
    // Fill several log files, and take checkpoints that make the old ones obsolete.
    for _ in 0..3 {
        has(&set.hosts[primary].ask("replicate-random 150 20000 10 20000")?, "executed", 150)?;
        has(&set.hosts[primary].ask("checkpoint")?, "executed", 1)?;
    }
    let running: Vec<usize> = (0..3).filter(|index| *index != lagging).collect();
    for index in running {
        let dir = set.hosts[index].host.settings().dir.clone();
        let has_gap = |status: &Value| private::oldest_log(status, &dir) > Some(newest_possibly_held + 1);
        set.hosts[index].wait("the old logs are gone", LONG_TIMEOUT, has_gap)?;
    }
    set.hosts[lagging].host.restart()?;
    let ended = set.hosts[lagging].host.wait_exit(LONG_TIMEOUT);
    let ended = ended
        .ok_or_else(|| Failure::broken("it is still running, although no log can bring it up to date"))?;
    same("exit code after copying a checkpoint", ended.code(), Some(0))?;
    // If a peer without the logs answers first, the replica copies a checkpoint and exits again.
    let deadline = Instant::now() + LONG_TIMEOUT;
    // The set has executed 10 + 3 * (150 + 1) = 463 requests.
    while !set.hosts[lagging].status().is_ok_and(|status| status["count"] == 463) {
        ensure(Instant::now() < deadline, || "it does not catch up".to_owned())?;
        if let Some(status) = set.hosts[lagging].host.exit_status() {
            same("exit code after copying a checkpoint", status.code(), Some(0))?;
            // It may exit again before it answers.
            let _ = set.hosts[lagging].restart();
        }
        pause();
    }
    settled(&mut set, 463)?;
    // The replica's exec log lacks the requests that the checkpoint covers.
    one_history(&set, 0)?;
    Ok(())
}

/// Replicates twenty requests and returns the index of the primary.
fn replicate_twenty(set: &mut Set) -> Result<usize, Failure> {
    let primary = set.wait_primary()?;
    has(&set.hosts[primary].ask("replicate-random 20 32")?, "executed", 20)?;
    Ok(primary)
}

fn bootstrapped(fixture: &Fixture) -> Result<(), Failure> {
    if fixture.version() < 4 {
        return Err(Failure::Unsupported("bootstrap exists from version 4 on".to_owned()));
    }
    let (all, _leases) = fixture.settings(3, &["--new-api"])?;
    let mut hosts = Vec::with_capacity(3);
    for (index, mut settings) in all.into_iter().enumerate().rev() {
        if index == 0 {
            // This host starts last and contacts the others, which are already running.
            settings.extra = ["--bootstrap", "--bootstrap-timeout", "30"].map(str::to_owned).to_vec();
        }
        hosts.push(fixture.start(settings)?);
    }
    let mut set = Set::of(hosts);
    replicate_twenty(&mut set)?;
    settled(&mut set, 20)?;
    // The bootstrap call checks for a primary only once a second.
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        // The bootstrapping host was started last, so it has the last index.
        let printed = std::fs::read_to_string(set.hosts[2].host.settings().output())?;
        if printed.lines().any(|line| line.trim_end() == "BOOTSTRAP RSLSuccess") {
            break;
        }
        ensure(Instant::now() < deadline, || printed)?;
        pause();
    }
    // The member set is now stored on disk, so a restart must find it there.
    for running in &mut set.hosts {
        running.restart()?;
    }
    replicate_twenty(&mut set)?;
    settled(&mut set, 40)?;
    Ok(())
}

fn grown(fixture: &Fixture) -> Result<(), Failure> {
    let (all, _leases) = fixture.settings(3, &[])?;
    let members: Vec<Member> = all.iter().map(|settings| settings.member.clone()).collect();
    let mut hosts = Vec::with_capacity(3);
    for mut settings in all {
        // The third host is not a member yet. It gets its address from {self} in the template.
        settings.members = members[..2].to_vec();
        hosts.push(fixture.start(settings)?);
    }
    let mut set = Set::of(hosts);
    let primary = replicate_twenty(&mut set)?;
    let answer = set.hosts[primary].ask(&format!("changeconfig {}", Member::list(&members)))?;
    if fixture.version() < 3 {
        return ensure(text(&answer, "rc")? != "RSLSuccess", || "changed below version 3".to_owned());
    }
    has(&answer, "rc", "RSLSuccess")?;
    let is_changed = |status: &Value| status["stateConfigNumber"].as_u64().is_some_and(|number| number > 1);
    for running in &mut set.hosts {
        running.wait("the configuration is in force", LONG_TIMEOUT, is_changed)?;
    }
    replicate_twenty(&mut set)?;
    settled(&mut set, 40)?;
    let config = set.hosts[2].ask("config")?;
    same("members", config["members"].as_array().map(Vec::len), Some(3))
}
