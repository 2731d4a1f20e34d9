//! What signals do to a replica.

#![cfg(unix)]

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use migration::host::ports::{self, PortLease};
use migration::host::{Host, HostSettings, Member, Template};
use test_support::until;

const LONG: Duration = Duration::from_secs(60);

fn start(dir: &Path, leases: &[PortLease]) -> Host {
    let member = Member::on_loopback("a", leases[0].first());
    let settings = HostSettings {
        member: member.clone(),
        dir: dir.join("data"),
        version: 6,
        members: vec![member],
        control_port: leases[1].first(),
        log_dir: dir.to_owned(),
        extra: Vec::new(),
    };
    Host::start(&Template::rsl_replica(Path::new(env!("CARGO_BIN_EXE_rsl"))), settings).unwrap()
}

fn end_with(signal: &str, host: &mut Host) -> ExitStatus {
    let sent = Command::new("kill").args([signal, &host.pid().unwrap().to_string()]).status().unwrap();
    assert!(sent.success());
    host.wait_exit(LONG).expect("it goes on")
}

fn events(host: &Host) -> String {
    std::fs::read_to_string(host.settings().events()).unwrap_or_default()
}

/// A replica that is interrupted or terminated unloads: the final callback runs and the exit code is
/// 0 [API-55] [PROTO-170].
#[test]
fn an_interrupt_is_an_orderly_end() {
    for signal in ["-INT", "-TERM"] {
        let (dir, leases) = (tempfile::tempdir().unwrap(), ports::lease(2).unwrap());
        let mut host = start(dir.path(), &leases);
        host.wait_ready(LONG).unwrap();
        assert_eq!(end_with(signal, &mut host).code(), Some(0), "{signal}");
        assert!(events(&host).contains("ShutDown "), "{signal}: {}", events(&host));
    }
}

/// The start tries a port that is taken for five minutes. A signal does not wait for that.
#[test]
fn a_signal_ends_a_start_that_waits() {
    for signal in ["-INT", "-TERM"] {
        let (dir, leases) = (tempfile::tempdir().unwrap(), ports::lease(2).unwrap());
        let _taken = TcpListener::bind(("127.0.0.1", leases[0].first())).unwrap();
        let mut host = start(dir.path(), &leases);
        until(|| events(&host).contains("START"));
        assert_eq!(end_with(signal, &mut host).code(), Some(0), "{signal}");
    }
}

/// The host leaves SIGHUP alone, so that `nohup` works. It ends by that signal unless the test itself ignores
/// it.
#[test]
#[cfg(target_os = "linux")]
fn a_hang_up_is_not_handled() {
    use std::os::unix::process::ExitStatusExt as _;

    let (dir, leases) = (tempfile::tempdir().unwrap(), ports::lease(2).unwrap());
    let mut host = start(dir.path(), &leases);
    host.wait_ready(LONG).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{}/status", host.pid().unwrap())).unwrap();
    let has_hang_up = |name| {
        let mask = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        u64::from_str_radix(mask.trim(), 16).unwrap() & 1 == 1
    };
    assert!(!has_hang_up("SigCgt:"), "{status}");
    if !has_hang_up("SigIgn:") {
        assert_eq!(end_with("-HUP", &mut host).signal(), Some(1));
    }
}

/// The system delivers a signal to process 1 only if that has a handler.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root, for a namespace of processes"]
fn a_command_ends_as_process_1_too() {
    let mut command = Command::new("unshare");
    command.args(["--pid", "--kill-child", env!("CARGO_BIN_EXE_rsl"), "decode"]);
    let mut outer = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
    let children = format!("/proc/{0}/task/{0}/children", outer.id());
    until(|| {
        let inner = std::fs::read_to_string(&children).unwrap_or_default();
        Command::new("kill").args(inner.split_whitespace()).output().unwrap();
        outer.try_wait().unwrap().is_some()
    });
    assert_eq!(outer.wait().unwrap().code(), Some(143));
}
