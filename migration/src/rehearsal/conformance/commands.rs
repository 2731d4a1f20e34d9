//! The cases of `rsl conformance` that check a host's control protocol and its commands.

use std::time::{Duration, Instant};

use rsl_tool::common::host_state::HostState;
use rsl_tool::common::random_requests::Random;
use serde_json::{Value, json};

use super::Case;
use super::checks::{Failure, Kind, ensure, fields, has, hash, number, same, text};
use super::fixture::{Fixture, Running, SHORT_TIMEOUT, pause};
use crate::hosts::host::private;

pub(crate) const CASES: &[&Case] = &[
    &Case { name: "status has every field", run: status },
    &Case { name: "malformed lines are answered and end nothing", run: malformed },
    &Case { name: "replicate executes in order and reports", run: replicate },
    &Case { name: "exclusive requests have a decree of their own", run: exclusive },
    &Case { name: "the last request closes admission", run: last },
    &Case { name: "random requests come from the contract's generator", run: random },
    &Case { name: "connections do not wait for each other", run: connections },
    &Case { name: "fast reads", run: fast_reads },
    &Case { name: "config, primary, replicas, stats", run: information },
    &Case { name: "wait-seq waits for a decree or the time", run: wait_seq },
    &Case { name: "settings of callbacks and the API are taken", run: settings },
    &Case { name: "stable and pending", run: stable_and_pending },
    &Case { name: "pause and resume", run: pause_and_resume },
    &Case { name: "copystate", run: copystate },
    &Case { name: "changeconfig", run: changeconfig },
    &Case { name: "bootstrap of a running set is refused", run: bootstrap },
];

const STATUS: &[(&str, Kind)] = &[
    ("id", Kind::Text),
    ("state", Kind::Text),
    ("isPrimary", Kind::Bool),
    ("recovered", Kind::Bool),
    ("version", Kind::Number),
    ("seq", Kind::Number),
    ("highestPassed", Kind::Number),
    ("count", Kind::Number),
    ("hash", Kind::Hex),
    ("lastSeq", Kind::Number),
    ("pad", Kind::Number),
    ("last", Kind::Hex),
    ("maxAcceptedDecree", Kind::Number),
    ("maxAcceptedBallot", Kind::Ballot),
    ("maxAcceptedConfig", Kind::Number),
    ("maxBallot", Kind::Ballot),
    ("checkpointedDecree", Kind::Number),
    ("checkpointSize", Kind::Number),
    ("configNumber", Kind::Number),
    ("stateConfigNumber", Kind::Number),
    ("defunct", Kind::Number),
    ("logs", Kind::List),
    ("saveCheckpointAt", Kind::Number),
    ("copyCheckpointAt", Kind::Number),
    ("isSaving", Kind::Number),
    ("currentPrimary", Kind::Text),
    ("notify", Kind::Number),
    ("saves", Kind::Number),
    ("loads", Kind::Number),
    ("confs", Kind::Number),
    ("abortConfs", Kind::Number),
    ("copied", Kind::Number),
    ("aborts", Kind::Number),
    ("fastReads", Kind::Number),
    ("lastSaved", Kind::Text),
    ("lastCopied", Kind::Text),
    ("acceptCookie", Kind::Text),
];

const REPLICATED: &[(&str, Kind)] = &[
    ("rc", Kind::Text),
    ("issued", Kind::Number),
    ("executed", Kind::Number),
    ("aborted", Kind::Number),
    ("seq", Kind::Number),
    ("hash", Kind::Hex),
    ("secs", Kind::Measure),
    ("ops", Kind::Measure),
    ("p50us", Kind::Measure),
    ("p99us", Kind::Measure),
    ("maxus", Kind::Measure),
];

/// Checks the types of the fields of a status. Returns the optional fields that the host does not report.
fn status_fields(status: &Value) -> Result<Vec<&'static str>, Failure> {
    let is_missing = |name: &str| private::FIELDS.contains(&name) && private::field(status, name).is_none();
    let (missing, present): (Vec<_>, Vec<_>) = STATUS.iter().copied().partition(|(name, _)| is_missing(name));
    fields(status, &present)?;
    Ok(missing.into_iter().map(|(name, _)| name).collect())
}

fn status(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let status = running.status()?;
    let missing = status_fields(&status)?;
    if !missing.is_empty() {
        fixture.omit(format!("the optional fields {}, which the host does not report", missing.join(", ")));
    }
    if let Some(logs) = private::field(&status, "logs") {
        fields(&logs[0], &[("min", Kind::Number), ("max", Kind::Number), ("len", Kind::Number)])?;
    }
    if private::field(&status, "version").is_some() {
        has(&status, "version", fixture.version())?;
    }
    if private::ballot(&status).is_some() && private::field(&status, "maxAcceptedBallot").is_some() {
        has(&status, "maxAcceptedBallot", status["maxBallot"].clone())?;
    }
    has(&status, "id", running.host.id())?;
    has(&status, "state", "StablePrimary")?;
    has(&status, "currentPrimary", running.host.id())?;
    has(&status, "notify", 1)?;
    has(&status, "loads", 1)?;
    has(&status, "count", 0)?;
    has(&status, "last", "")?;
    same("hash", hash(&status)?, HostState::default().hash)
}

fn malformed(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let long = "x".repeat(100_000);
    let lines = [
        "nonsense",
        "STATUS",
        "replicate zz",
        "replicate abc",
        "replicate a1 b",
        "replicate-random",
        "replicate-random ten 16",
        "replicate-random 1 -1",
        "pad",
        "pad many",
        "fastread x",
        "wait-seq",
        "wait-seq soon",
        "exec-delay",
        "cookie 123",
        "changeconfig nobody",
        "bootstrap a@b:c",
        "\u{1}\u{2}\u{ff}",
        &long,
    ];
    for line in lines {
        let answer = running.control.ask_raw(line, SHORT_TIMEOUT)?;
        let short: String = line.chars().take(30).collect();
        ensure(answer["error"].is_string(), || format!("`{short}` was answered with {answer}"))?;
    }
    has(&running.status()?, "count", 0)
}

/// Checks that the answer to a replicate command reports success.
fn replicated(answer: &Value, requests: u64, expected: &HostState) -> Result<(), Failure> {
    fields(answer, REPLICATED)?;
    has(answer, "rc", "RSLSuccess")?;
    has(answer, "issued", requests)?;
    has(answer, "executed", requests)?;
    has(answer, "aborted", 0)?;
    same("hash", hash(answer)?, expected.hash)
}

fn replicate(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    // The host chooses the sequence numbers. The hash and count do not depend on them.
    expected.apply(0, b"hello");
    replicated(&running.ask("replicate 68656c6c6f")?, 1, &expected)?;
    for request in [vec![0xa1], vec![0xb2; 40], b"\0PADshort".to_vec()] {
        expected.apply(0, &request);
    }
    let last = hex::encode(b"\0PADshort");
    replicated(&running.ask(&format!("replicate a1 {} {last}", "b2".repeat(40)))?, 3, &expected)?;
    let big = vec![0x5a; 100_000];
    expected.apply(0, &big);
    replicated(&running.ask(&format!("replicate {}", hex::encode(&big)))?, 1, &expected)?;
    let status = running.status()?;
    has(&status, "count", expected.count)?;
    has(&status, "last", "5a".repeat(32))?;
    has(&status, "lastSeq", running.exec_log(5)?.last().map(|row| row.seq))?;
    let answer = running.ask("replicate-nowait c3")?;
    has(&answer, "rc", "RSLSuccess")?;
    expected.apply(0, &[0xc3]);
    let status = running
        .wait("the request not waited for is executed", SHORT_TIMEOUT, |s| s["count"] == expected.count)?;
    same("hash", hash(&status)?, expected.hash)
}

fn exclusive(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    has(&running.ask("replicate-exclusive a1 b2")?, "executed", 2)?;
    let answer = running.ask("replicate-random-exclusive 10 32 5")?;
    has(&answer, "executed", 10)?;
    let rows = running.exec_log(12)?;
    same("rows in the exec log", rows.len(), 12)?;
    ensure(rows.iter().all(|row| row.index == 0), || format!("two requests share a decree: {rows:?}"))
}

fn last(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let answer = running.ask("replicate-last a1")?;
    has(&answer, "executed", 1)?;
    let answer = running.ask("replicate b2")?;
    ensure(text(&answer, "rc")? != "RSLSuccess", || format!("admission is still open: {answer}"))?;
    has(&answer, "executed", 0)
}

fn random(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    let mut carried = Random::default();
    let mut expect = |random: &mut Random, count: u64, size: usize| {
        for _ in 0..count {
            expected.apply(0, &random.request(size));
        }
        expected.clone()
    };
    replicated(&running.ask("replicate-random 300 100")?, 300, &expect(&mut carried, 300, 100))?;
    replicated(&running.ask("replicate-random 64 16 1")?, 64, &expect(&mut carried, 64, 16))?;
    let mut seeded = Random::seeded(42);
    replicated(&running.ask("replicate-random 500 1 256 20000 42")?, 500, &expect(&mut seeded, 500, 1))?;
    replicated(&running.ask("replicate-random 5 5000 2 20000")?, 5, &expect(&mut seeded, 5, 5000))
}

fn connections(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    // Retry, because a busy machine occasionally stalls for longer than the delay.
    let mut attempts = 5;
    while !answers_meanwhile(running)? {
        attempts -= 1;
        ensure(attempts > 0, || "a second connection waited for the first".to_owned())?;
    }
    Ok(())
}

/// Whether a second connection is answered while the first one waits for a slow request.
fn answers_meanwhile(running: &mut Running) -> Result<bool, Failure> {
    let mut other = running.host.control(SHORT_TIMEOUT)?;
    same("answer", running.ask("exec-delay 1500")?, json!({"ok": true}))?;
    running.control.send("replicate a1", SHORT_TIMEOUT)?;
    let asked = Instant::now();
    running.control.send("exec-delay 0", SHORT_TIMEOUT)?;
    let status = other.ask("status", SHORT_TIMEOUT)?;
    let in_time = asked.elapsed() < Duration::from_millis(1000);
    has(&status, "id", running.host.id())?;
    has(&running.control.receive(SHORT_TIMEOUT)?, "executed", 1)?;
    ensure(asked.elapsed() > Duration::from_millis(1000), || "exec-delay had no effect".to_owned())?;
    same(
        "the second answer of one connection",
        running.control.receive(SHORT_TIMEOUT)?,
        json!({"ok": true}),
    )?;
    Ok(in_time)
}

fn fast_reads(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    running.ask("replicate a1")?;
    let answer = running.ask("fastread")?;
    has(&answer, "rc", "RSLSuccess")?;
    has(&answer, "count", 1)?;
    let state = running.status()?;
    same("hash", hash(&answer)?, hash(&state)?)?;
    let current = number(&answer, "seq")?;
    // This is further ahead than the test default of `fastReadSeqThreshold` allows.
    let answer = running.ask(&format!("fastread {}", current + 1_000_000))?;
    has(&answer, "rc", "RSLFastReadStale")
}

fn information(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let config = running.ask("config")?;
    fields(&config, &[("number", Kind::Number), ("members", Kind::List)])?;
    same("members", config["members"].as_array().map(Vec::len), Some(1))?;
    let primary = running.ask("primary")?;
    ensure(primary.to_string().contains(running.host.id()), || format!("primary answered {primary}"))?;
    let replicas = running.ask("replicas")?;
    ensure(replicas.is_object(), || format!("replicas answered {replicas}"))?;
    let stats = running.ask("stats")?;
    ensure(stats.as_object().is_some_and(|stats| !stats.is_empty()), || format!("stats answered {stats}"))
}

fn wait_seq(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let seq = number(&running.status()?, "seq")?;
    // Heartbeats use decrees, so the sequence number grows without requests.
    let status = running.ask(&format!("wait-seq {} 15000", seq + 1))?;
    status_fields(&status)?;
    ensure(number(&status, "seq")? > seq, || format!("answered too early: {status}"))?;
    let asked = Instant::now();
    let status = running.ask("wait-seq 1000000000 300")?;
    status_fields(&status)?;
    let took = asked.elapsed();
    ensure(took > Duration::from_millis(250) && took < Duration::from_secs(15), || {
        format!("waited {took:?} of 300 ms")
    })
}

fn settings(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut unsupported = Vec::new();
    for command in [
        "election-delay 5",
        "payload 7",
        "allowsave 0",
        "allowsave 1",
        "trysave 0",
        "trysave 1",
        "accept 0",
        "accept 1",
        "global-accept 1",
        "canbecome 1",
        "cookie c0ffee",
        "save-delay 0",
        "exec-delay 0",
    ] {
        match running.ask(command) {
            Ok(answer) => ensure(answer.is_object(), || format!("{command} answered {answer}"))?,
            Err(Failure::Unsupported(_)) => unsupported.push(command),
            Err(failure) => return Err(failure),
        }
    }
    has(&running.ask("replicate a1")?, "executed", 1)?;
    if unsupported.is_empty() { Ok(()) } else { Err(Failure::Unsupported(unsupported.join(", "))) }
}

fn stable_and_pending(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    has(&running.ask("stable")?, "stable", true)?;
    // A heartbeat is also a decree, and may be in flight.
    let deadline = Instant::now() + SHORT_TIMEOUT;
    while running.ask("pending")?["pending"] != false {
        ensure(Instant::now() < deadline, || "something stays pending".to_owned())?;
        pause();
    }
    Ok(())
}

fn pause_and_resume(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    running.ask("pause")?;
    running.ask("resume")?;
    running.wait(
        "it is primary again",
        super::fixture::LONG_TIMEOUT,
        super::fixture::is_recovered_primary,
    )?;
    has(&running.ask("replicate a1")?, "executed", 1)
}

fn copystate(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    fields(&set.first().ask("copystate")?, &[("rc", Kind::Text)])
}

fn changeconfig(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let member = running.host.settings().member.clone();
    fields(&running.ask(&format!("changeconfig {member}"))?, &[("rc", Kind::Text)])?;
    wait_alive(running)
}

fn bootstrap(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let member = running.host.settings().member.clone();
    let answer = running.ask(&format!("bootstrap {member} 5"))?;
    ensure(text(&answer, "rc")? != "RSLSuccess", || format!("a running set was bootstrapped: {answer}"))?;
    wait_alive(running)
}

/// Waits until the host executes a request, to show that the previous command did not break it.
fn wait_alive(running: &mut Running) -> Result<(), Failure> {
    let deadline = Instant::now() + SHORT_TIMEOUT;
    while running.ask("replicate a1")?["rc"] != "RSLSuccess" {
        ensure(Instant::now() < deadline, || "it serves no more".to_owned())?;
        pause();
    }
    Ok(())
}
