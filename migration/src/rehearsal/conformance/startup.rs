//! The cases of `rsl conformance` that check a host's command line, readiness and exit codes.

use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use serde_json::json;

use super::Case;
use super::checks::{Failure, ensure, has, same};
use super::fixture::{Fixture, LONG_TIMEOUT, SHORT_TIMEOUT, is_recovered_primary, pause};

pub(crate) const CASES: &[&Case] = &[
    &Case { name: "bad arguments exit 2 with usage", run: bad_arguments },
    &Case { name: "a taken control port exits 3", run: taken_control_port },
    &Case { name: "settings out of range fail the start with 5", run: out_of_range },
    &Case { name: "a directory that cannot be used fails the start with 5", run: bad_directory },
    &Case { name: "unusable thumbprints exit 6, or are ignored", run: bad_thumbprints },
    &Case { name: "every configuration parameter is an option", run: every_parameter },
    &Case { name: "switches are accepted", run: switches },
    &Case { name: "library defaults can be kept", run: original_defaults },
    &Case { name: "a member that cannot become primary does not", run: cannot_become },
    &Case { name: "exit ends with 0, crash with 42", run: exit_and_crash },
    &Case { name: "unload ends with 0", run: unload },
];

/// Name and test default of every configuration parameter.
const PARAMETERS: &[(&str, u32)] = &[
    ("newLeaderGracePeriodSec", 3),
    ("heartBeatIntervalSec", 1),
    ("electionDelaySec", 4),
    ("maxElectionRandomizeSec", 1),
    ("initializeRetryIntervalSec", 1),
    ("prepareRetryIntervalSec", 1),
    ("voteRetryIntervalSec", 1),
    ("voteMaxOutstandingIntervalSec", 300),
    ("cPQueryRetryIntervalSec", 1),
    ("maxCheckpointIntervalSec", 0),
    ("joinMessagesIntervalSec", 1),
    ("maxLogLenMB", 1),
    ("sendTimeoutSec", 5),
    ("receiveTimeoutSec", 5),
    ("maxCacheLengthMB", 50),
    ("maxVotesInLog", 10_000),
    ("maxOutstandingPerReplica", 10),
    ("maxCheckpoints", 4),
    ("maxCheckpointSizeGB", 0),
    ("minCheckpointSpaceFileCount", 0),
    ("maxLogs", 10),
    ("logLenRandomize", 0),
    ("electionRandomize", 50),
    ("fastReadSeqThreshold", 5),
    ("inMemoryExecutionQueueSizeMB", 10),
    ("numReaderThreads", 2),
    ("maxMessageSizeMB", 100),
    ("maxMessageAlertSizeMB", 0),
    ("allowPrimaryPromotionWhileCatchingUp", 0),
    ("addMemberIdToWorkingDir", 0),
    ("cancelDiskIo", 1),
    ("useGlobalAcceptMessagesFlag", 0),
];

fn bad_arguments(fixture: &Fixture) -> Result<(), Failure> {
    let extras: &[&[&str]] = &[
        &["--no-such-option"],
        &["--noSuchParameterSec", "3"],
        &["--electionDelaySec", "soon"],
        &["--cookie"],
    ];
    for extra in extras {
        let (settings, _leases) = fixture.single_member_settings(extra)?;
        let (status, printed) = fixture.run_to_end(settings)?;
        same(&format!("exit code with {extra:?}"), status.code(), Some(2))?;
        ensure(printed.contains("--members"), || format!("no usage was printed with {extra:?}: {printed}"))?;
        ensure(!printed.contains("READY"), || format!("READY with {extra:?}"))?;
    }
    for version in [0, 7] {
        let (mut settings, _leases) = fixture.single_member_settings(&[])?;
        settings.version = version;
        let (status, _) = fixture.run_to_end(settings)?;
        same(&format!("exit code with --version {version}"), status.code(), Some(2))?;
    }
    Ok(())
}

fn taken_control_port(fixture: &Fixture) -> Result<(), Failure> {
    let (settings, _leases) = fixture.single_member_settings(&[])?;
    let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, settings.control_port))?;
    let (status, printed) = fixture.run_to_end(settings)?;
    same("exit code", status.code(), Some(3))?;
    ensure(!printed.contains("READY"), || "it said READY".to_owned())
}

fn out_of_range(fixture: &Fixture) -> Result<(), Failure> {
    for (name, value) in
        [("electionDelaySec", "0"), ("heartBeatIntervalSec", "3601"), ("numReaderThreads", "101")]
    {
        let (settings, _leases) = fixture.single_member_settings(&[&format!("--{name}"), value])?;
        init_failed(fixture.run_to_end(settings)?, &format!("{name} {value}"))?;
    }
    Ok(())
}

fn init_failed((status, printed): (std::process::ExitStatus, String), what: &str) -> Result<(), Failure> {
    same(&format!("exit code with {what}"), status.code(), Some(5))?;
    ensure(printed.lines().any(|line| line.trim_end() == "INIT FAILED"), || {
        format!("no INIT FAILED with {what}: {printed}")
    })
}

fn bad_directory(fixture: &Fixture) -> Result<(), Failure> {
    let (mut settings, _leases) = fixture.single_member_settings(&[])?;
    settings.dir = settings.log_dir.join("a-file");
    std::fs::write(&settings.dir, b"not a directory")?;
    init_failed(fixture.run_to_end(settings.clone())?, "a file as directory")?;
    settings.dir = settings.log_dir.join("no-such-parent").join("r");
    init_failed(fixture.run_to_end(settings)?, "a missing parent directory")
}

fn bad_thumbprints(fixture: &Fixture) -> Result<(), Failure> {
    let (settings, _leases) = fixture.single_member_settings(&["--ssl-thumbs", "not-a-thumbprint"])?;
    match fixture.ready_or_exit(settings)? {
        // Legacy's `SetThumbprintsForSsl` returns true for them, and the replica runs without TLS.
        None => Ok(()),
        Some(status) => same("exit code", status.code(), Some(6)),
    }
}

fn every_parameter(fixture: &Fixture) -> Result<(), Failure> {
    let words: Vec<String> =
        PARAMETERS.iter().flat_map(|(name, value)| [format!("--{name}"), value.to_string()]).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut set = fixture.start_single_member(&words)?;
    has(&set.first().ask("replicate a1")?, "executed", 1)
}

fn switches(fixture: &Fixture) -> Result<(), Failure> {
    let words =
        "--listen-all --independent-heartbeat 0 --serialize-fastreads 1 --cookie c0ffee --print-config";
    let words: Vec<&str> = words.split(' ').collect();
    let mut set = fixture.start_single_member(&words)?;
    has(&set.first().ask("replicate a1")?, "executed", 1)?;
    let printed = std::fs::read_to_string(set.first().host.settings().output())?;
    // The contract does not specify the wording.
    ensure(printed.to_lowercase().contains("election"), || {
        format!("--print-config printed nothing: {printed}")
    })
}

fn original_defaults(fixture: &Fixture) -> Result<(), Failure> {
    // The library's own default adds the member id to the working directory; the test default does not.
    let (settings, _leases) = fixture.single_member_settings(&["--original-defaults"])?;
    let member_dir = settings.dir.join(&settings.member.id);
    let mut running = fixture.start(settings)?;
    running.wait("an answer to status", SHORT_TIMEOUT, |status| status["state"].is_string())?;
    ensure(member_dir.is_dir(), || format!("{} was not created", member_dir.display()))
}

fn cannot_become(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.set(1, &["--cannot-become"])?;
    let running = set.first();
    let asked = running.host.settings().events();
    // The check below is meaningful only after the host has been asked and has refused.
    let deadline = Instant::now() + LONG_TIMEOUT;
    while !std::fs::read_to_string(&asked).unwrap_or_default().contains("CanBecomePrimary") {
        ensure(Instant::now() < deadline, || "CanBecomePrimary was never called".to_owned())?;
        pause();
    }
    let until = Instant::now() + Duration::from_secs(2);
    while Instant::now() < until {
        has(&running.status()?, "isPrimary", false)?;
        pause();
    }
    same("answer to canbecome", running.ask("canbecome 1")?, json!({"ok": true}))?;
    running.wait("it is primary once allowed", LONG_TIMEOUT, is_recovered_primary)?;
    Ok(())
}

fn exit_and_crash(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    same("answer to exit", running.ask("exit")?, json!({"ok": true}))?;
    let status = running
        .host
        .wait_exit(SHORT_TIMEOUT)
        .ok_or_else(|| Failure::broken("it is still running after exit"))?;
    same("exit code of exit", status.code(), Some(0))?;
    running.restart()?;
    running.control.send("crash", SHORT_TIMEOUT)?;
    let status = running
        .host
        .wait_exit(SHORT_TIMEOUT)
        .ok_or_else(|| Failure::broken("it is still running after crash"))?;
    same("exit code of crash", status.code(), Some(42))
}

fn unload(fixture: &Fixture) -> Result<(), Failure> {
    let mut set = fixture.start_single_member(&[])?;
    let running = set.first();
    running.control.send("unload", SHORT_TIMEOUT)?;
    // The only valid answer is "not supported yet". A host that unloads sends none.
    if let Ok(answer) = running.control.receive(Duration::from_secs(2)) {
        return match answer["error"].as_str() {
            Some("not supported yet") => Err(Failure::Unsupported("unload".to_owned())),
            _ => Err(Failure::broken(format!("unload answered {answer}"))),
        };
    }
    let status = running
        .host
        .wait_exit(LONG_TIMEOUT)
        .ok_or_else(|| Failure::broken("it is still running after unload"))?;
    same("exit code of unload", status.code(), Some(0))
}
