//! The cases of `rsl conformance` that check a host's state machine, checkpoints, logs and restarts.

use rsl_tool::common::host_state::{HostState, SAVE, pad_request};

use super::Case;
use super::checks::{Failure, ensure, has, hash, number, same};
use super::fixture::{Fixture, LONG_TIMEOUT, Running, SHORT_TIMEOUT, is_recovered_primary};
use crate::hosts::exec_log::Row;
use crate::hosts::host::private;

pub(crate) const CASES: &[&Case] = &[
    &Case { name: "the exec log has a row for every request", run: exec_log },
    &Case { name: "event lines have a time, a name and details", run: events },
    &Case { name: "a checkpoint holds the state of its decree", run: checkpoint },
    &Case { name: "pad sets the size of the checkpoint", run: pad },
    &Case { name: "state survives a kill", run: kill },
    &Case { name: "state survives a kill after a checkpoint", run: kill_after_checkpoint },
];

/// Replicates one request and applies it to `expected`.
fn execute(running: &mut Running, expected: &mut HostState, request: &[u8]) -> Result<(), Failure> {
    follow(running, expected, &format!("replicate {}", hex::encode(request)), request)
}

/// Sends a command that replicates `request`, applies the request to `expected`, and compares the
/// hashes.
fn follow(
    running: &mut Running,
    expected: &mut HostState,
    command: &str,
    request: &[u8],
) -> Result<(), Failure> {
    has(&running.ask(command)?, "executed", 1)?;
    let status = running.status()?;
    expected.apply(number(&status, "lastSeq")?, request);
    same(&format!("hash after `{command}`"), hash(&status)?, expected.hash)
}

fn exec_log(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let requests: [&[u8]; 5] = [b"hello", &[0xa1], &[0xb2; 40], b"0123456789abcdef", b"0123456789abcdefg"];
    let words: Vec<String> = requests.iter().map(hex::encode).collect();
    has(&running.ask(&format!("replicate {}", words.join(" ")))?, "executed", 5)?;
    let rows = running.exec_log(requests.len())?;
    same("rows", rows.len(), requests.len())?;
    let mut expected = HostState::default();
    let mut before: Option<&Row> = None;
    for (row, request) in rows.iter().zip(requests) {
        expected.apply(row.seq, request);
        same("hash", row.hash, expected.hash)?;
        same("length", row.length, request.len() as u64)?;
        same("head", row.head.clone(), hex::encode(&request[..request.len().min(16)]))?;
        ensure(row.cookie, || format!("the primary's own request has no cookie: {row:?}"))?;
        let expected = before.filter(|before| before.seq == row.seq).map_or(0, |before| before.index + 1);
        same("index", row.index, expected)?;
        ensure(before.is_none_or(|before| before.seq <= row.seq), || format!("decrees go back: {rows:?}"))?;
        before = Some(row);
    }
    Ok(())
}

fn events(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    has(&running.ask("checkpoint")?, "executed", 1)?;
    running.wait("the checkpoint is saved", LONG_TIMEOUT, |status| {
        number(status, "saves").is_ok_and(|n| n > 0)
    })?;
    // The last event of a checkpoint is written after `saves` is incremented.
    let path = running.host.settings().events();
    let deadline = std::time::Instant::now() + LONG_TIMEOUT;
    while !std::fs::read_to_string(&path)?.contains(" StateSaved") && std::time::Instant::now() < deadline {
        super::fixture::pause();
    }
    let lines = std::fs::read_to_string(path)?;
    for line in lines.lines() {
        // HH:MM:SS.mmm NAME details
        let time: String = line.chars().take(12).map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        let name = line.get(13..).and_then(|rest| rest.split(' ').next()).unwrap_or_default();
        ensure(time == "00:00:00.000" && !name.is_empty(), || format!("malformed event line: {line}"))?;
    }
    for name in
        ["LoadState", "CanBecomePrimary", "NotifyStatus", "NotifyPrimaryRecovered", "SaveState", "StateSaved"]
    {
        ensure(lines.contains(&format!(" {name}")), || format!("no {name} event: {lines}"))?;
    }
    Ok(())
}

/// Requests a checkpoint, waits until it is the current one, and returns its decree.
fn save(running: &mut Running, expected: &mut HostState) -> Result<u64, Failure> {
    follow(running, expected, "checkpoint", SAVE)?;
    let decree = expected.last_seq;
    running.wait_checkpoint(|newest| newest == decree)?;
    // The callback that sets `lastSaved` runs afterwards.
    let name = decree.to_string();
    running.wait("lastSaved names it", SHORT_TIMEOUT, |status| status["lastSaved"] == name)?;
    Ok(decree)
}

/// Checks that the checkpoint file of `decree` contains the payload of `expected`.
fn payload_matches(running: &Running, decree: u64, expected: &HostState) -> Result<(), Failure> {
    let path = running.host.settings().dir.join(format!("{decree}.codex"));
    let file =
        std::fs::read(&path).map_err(|error| Failure::broken(format!("{}: {error}", path.display())))?;
    let expected = expected.payload();
    // The payloads in these cases fit into one checksum block, so they are contiguous in the file.
    let found = file.windows(expected.len()).any(|window| window == expected);
    ensure(found, || {
        format!("{} does not hold the expected payload of {} bytes", path.display(), expected.len())
    })
}

fn checkpoint(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    execute(running, &mut expected, b"before")?;
    let decree = save(running, &mut expected)?;
    let at_checkpoint = expected.clone();
    execute(running, &mut expected, b"after")?;
    payload_matches(running, decree, &at_checkpoint)
}

fn pad(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    follow(running, &mut expected, "pad 100000", &pad_request(100_000))?;
    has(&running.status()?, "pad", 100_000)?;
    let decree = save(running, &mut expected)?;
    ensure(checkpoint_size(running, decree)? > 100_000, || "the checkpoint is too small".to_owned())?;
    payload_matches(running, decree, &expected)?;
    // Remove the padding, so that the next checkpoint is small again.
    execute(running, &mut expected, &pad_request(0))?;
    let decree = save(running, &mut expected)?;
    ensure(checkpoint_size(running, decree)? < 100_000, || "the padding stays".to_owned())
}

/// The size of the newest checkpoint, which is that of `decree`, as the host reports it or its file shows it.
fn checkpoint_size(running: &mut Running, decree: u64) -> Result<u64, Failure> {
    match private::number(&running.status()?, "checkpointSize") {
        Some(size) => Ok(size),
        None => Ok(running.host.settings().dir.join(format!("{decree}.codex")).metadata()?.len()),
    }
}

/// Kills and restarts the host, and checks that it recovers the state `expected`.
fn survives(running: &mut Running, expected: &HostState) -> Result<(), Failure> {
    running.host.kill();
    running.restart()?;
    running.wait("it is primary again", LONG_TIMEOUT, is_recovered_primary)?;
    let status = running
        .wait("it has executed everything", SHORT_TIMEOUT, |status| status["count"] == expected.count)?;
    same("hash", hash(&status)?, expected.hash)?;
    has(&status, "lastSeq", expected.last_seq)?;
    has(&status, "pad", expected.pad)?;
    let last = expected.last.get(..32).unwrap_or(&expected.last);
    has(&status, "last", hex::encode(last))
}

fn kill(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    for round in 0..3u8 {
        for request in 0..5u8 {
            execute(running, &mut expected, &[round, request, 0xee])?;
        }
        survives(running, &expected)?;
    }
    Ok(())
}

fn kill_after_checkpoint(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    let mut expected = HostState::default();
    execute(running, &mut expected, &pad_request(5000))?;
    save(running, &mut expected)?;
    let loaded_from = expected.count;
    execute(running, &mut expected, b"after the checkpoint")?;
    let before = running.exec_log(3)?.len() as u64;
    survives(running, &expected)?;
    // The checkpoint covers the SAV request and everything before it.
    let expected = before + expected.count - loaded_from;
    let rows = running.exec_log(usize::try_from(expected).unwrap_or(usize::MAX))?.len() as u64;
    same("rows after executing again what follows the checkpoint", rows, expected)
}
