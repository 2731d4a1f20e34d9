//! The library as a guest in a service's process: it raises no signal, limits its memory, and keeps names as
//! text.

#![cfg(target_os = "linux")]

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use compat_tests::native::{self, Build, Language, debug_library, root, scratch};
use migration::host::ports::{PortLease, lease};
use tempfile::TempDir;

/// A run of `cpp/tests/guest.cc`, with a directory and ports of its own.
struct Case {
    directory: TempDir,
    ports: PortLease,
    command: Command,
}

impl Case {
    fn new(name: &str) -> Case {
        static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
        let program = PROGRAM.get_or_init(|| {
            let (source, program) = (root().join("compat-tests/cpp/tests/guest.cc"), scratch("cpp-guest"));
            let build = Build::new(Language::Cpp(11)).arg("-Wno-inconsistent-missing-override");
            build.program(&[source], debug_library().unwrap(), &program).unwrap();
            program
        });
        let (directory, ports) = (tempfile::tempdir().unwrap(), lease(1).unwrap().remove(0));
        let mut command = Command::new(program);
        command.args([name, &ports.first().to_string()]).current_dir(directory.path());
        Case { directory, ports, command }
    }

    /// Returns what it has printed.
    fn succeeds(&mut self) -> String {
        let done = self.command.output().unwrap();
        assert!(done.status.success(), "{:?}: {}", done.status, String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }
}

#[test]
fn a_metrics_client_that_hangs_up_raises_no_signal() {
    Case::new("scrape").succeeds();
}

/// [DEC-1] [DEC-16]
#[test]
fn what_is_refused_is_not_copied() {
    Case::new("limits").succeeds();
}

#[test]
fn memory_is_linear_in_the_members() {
    let [few, many] = ["200", "2000"].map(|members| {
        let mut case = Case::new("members");
        case.command.arg(members);
        case.succeeds().trim().parse::<u64>().unwrap()
    });
    assert!(many < few + 1800 * 20, "more than 20 KiB for a member: {few} and {many} KiB");
}

/// [API-23]
#[test]
fn no_setting_ends_the_process() {
    let mut case = Case::new("extremes");
    let variables = [("RSL_POLLING", "1024,18446744073709551615"), ("RSL_RDMA", "no such card")];
    case.command.envs(variables);
    case.succeeds();
}

/// [API-14]
#[test]
fn the_threads_for_log_and_metrics_end_with_the_unload() {
    Case::new("threads").succeeds();
}

#[test]
fn the_log_callback_may_replace_itself() {
    Case::new("init-in-log").succeeds();
}

fn assert_is_text(what: &str, bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    assert!(text.contains("FORGED"), "{what} shows no name:\n{text}");
    for line in text.lines() {
        let begins = line.trim_start_matches([' ', '│', '┆']).starts_with("FORGED");
        assert!(!begins && !line.contains(char::is_control), "{what}: {line:?}");
    }
}

#[test]
fn names_stay_text_in_logs_pages_and_tools() {
    let mut case = Case::new("names");
    let mut service = case.command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    assert!(BufReader::new(service.stdout.take().unwrap()).lines().any(|line| line.unwrap() == "ready"));
    let base = case.directory.path();
    let tool = |words: &[&str]| {
        let done = Command::new(native::rsl().unwrap()).args(words).current_dir(base).output().unwrap();
        assert_is_text(&format!("{words:?}"), &[&done.stdout[..], &done.stderr].concat());
        done.stdout
    };
    let learn_port = &format!("127.0.0.1:{}", case.ports.first() + 1);
    tool(&["status", learn_port]);
    tool(&["monitor", learn_port]);
    let status: serde_json::Value = serde_json::from_slice(&tool(&["status", "--json", learn_port])).unwrap();
    assert_eq!(status["replicas"][0]["id"], "m\nFORGED\x1b[2J\u{9b}");
    drop(service.stdin.take());
    assert!(service.wait().unwrap().success());

    let (data, missing) = ("d\nFORGED\x1b[2J", "x\nFORGED\x1b[2J");
    for command in ["inspect", "check-upgrade", "recover"] {
        tool(&[command, data]);
    }
    tool(&["inspect", "--json", data]);
    for command in ["inspect", "check-upgrade", "verify", "vouch", "upgrade", "decode"] {
        tool(&[command, missing]);
    }
    let read = |path: &Path| std::fs::read(path).unwrap();
    assert_is_text("readyz", &read(&base.join("readyz")));
    let log = std::fs::read_dir(base.join("logs/Logs")).unwrap().next().unwrap().unwrap();
    assert_is_text("log", &read(&log.path()));
}
