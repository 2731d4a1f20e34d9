//! Runs every `rsl` command with standard output and standard error on a closed pipe or a full disk
//! [HARD-581].

#![cfg(target_os = "linux")]

use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use migration::host::{Control, ports};

const LONG: Duration = Duration::from_secs(60);

/// A pipe whose reader is gone.
fn closed() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

fn full() -> Stdio {
    OpenOptions::new().write(true).open("/dev/full").unwrap().into()
}

/// A directory whose first log record is damaged, so that every tool prints something.
fn damaged_directory() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("0.log"), [0x55; 1024]).unwrap();
    dir
}

fn rsl(words: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rsl"));
    command.args(words.iter().map(|word| word.replace("DIR", dir.to_str().unwrap())));
    command.stdin(Stdio::null()).env("TMPDIR", dir);
    command
}

/// A supervisor can restart only a replica that exits.
#[test]
fn a_replica_that_cannot_start_exits_although_its_pipe_is_full() {
    let dir = damaged_directory();
    let (_reader, mut writer) = std::io::pipe().unwrap();
    // The capacity of a pipe on Linux.
    std::io::Write::write_all(&mut writer, &vec![b'x'; 64 << 10]).unwrap();
    let words =
        ["replica", "--id", "1", "--dir", "DIR/0.log", "--version", "6", "--members", "1@127.0.0.1:1"];
    let mut command = rsl(&words, dir.path());
    let mut child = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
    test_support::until(|| child.try_wait().unwrap().is_some());
    assert!(!child.wait().unwrap().success());
}

/// A tool keeps its exit code when its output pipe is closed. On a full disk it reports the error,
/// and never exits with 0.
#[test]
fn tools_end_without_a_panic() {
    let dir = damaged_directory();
    let file = dir.path().join("input");
    std::fs::write(&file, "{}\n".repeat(10_000)).unwrap();
    for words in [
        &["--help"] as &[&str],
        &["--version"],
        &["upgrade", "--help"],
        &["upgrade", "--list"],
        &["upgrade", "--list", "--json"],
        &["upgrade", "classic-3", "--show"],
        &["upgrade", "no-plan", "--json"],
        &["demo", "--dir", "DIR", "--json"],
        &["decode"],
        &["status", "127.0.0.1:1"],
        &["status", "127.0.0.1:1", "--json"],
        &["inspect", "DIR"],
        &["inspect", "DIR", "--json"],
        &["verify", "DIR"],
        &["verify", "DIR", "--json"],
        &["check-upgrade", "DIR"],
        &["check-upgrade", "DIR", "--json"],
        &["convert", "DIR", "--truncate", "--dry-run"],
        &["convert", "DIR", "--truncate", "--dry-run", "--json"],
        &["conformance", "--only", "no such case"],
        &["conformance", "--host", "false {id} {dir} {version} {members} {control}", "--only", "usage"],
        &["bench", "--host", "no-host"],
        &["raw-append", "--file", "DIR/raw", "--bytes", "512", "--seconds", "0"],
        &["replica", "--id", "1", "--dir", "DIR/no/parent", "--version", "6", "--members", "1@127.0.0.1:1"],
    ] {
        let run = |out: Stdio, errors: Stdio| {
            let mut command = rsl(words, dir.path());
            if words == ["decode"] {
                command.stdin(std::fs::File::open(&file).unwrap());
            }
            let output = command.stdout(out).stderr(errors).spawn().unwrap().wait_with_output().unwrap();
            let _ = std::fs::remove_file(dir.path().join("raw"));
            let code = output.status.code().unwrap_or_else(|| panic!("{words:?}: {}", output.status));
            (code, output.stdout.len(), String::from_utf8(output.stderr).unwrap())
        };
        let (code, printed, errors) = run(Stdio::piped(), Stdio::piped());
        assert_eq!(run(closed(), Stdio::piped()), (code, 0, errors.clone()), "{words:?}, nobody reads");
        assert_eq!(run(closed(), closed()).0, code, "{words:?}, nobody reads anything");
        let (full_code, _, complaint) = run(full(), Stdio::piped());
        // `rsl replica` is exempt, because the host contract fixes its exit codes.
        if printed > 0 && words[0] != "replica" {
            assert_eq!(full_code, if code == 0 { 2 } else { code }, "{words:?}, disk full");
            let expected = "rsl: cannot write to standard output: No space left on device";
            assert!(complaint.contains(expected), "{words:?}: {complaint}");
        }
        assert_eq!(run(full(), full()).0, full_code, "{words:?}, all disks full");
    }
}

/// A replica keeps serving even if its output cannot be written.
#[test]
fn a_replica_needs_no_reader() {
    for (name, stream) in [("closed", closed as fn() -> Stdio), ("full", full)] {
        let dir = tempfile::tempdir().unwrap();
        let leases = ports::lease(2).unwrap();
        let (port, control) = (leases[0].first(), leases[1].first());
        let members = format!("1@127.0.0.1:{port}");
        let words = ["replica", "--id", "1", "--dir", "DIR/r1", "--version", "6", "--members", &members];
        let mut command = rsl(&words, dir.path());
        command.args(["--events", "/dev/full", "--execlog", "/dev/full", "--control", &control.to_string()]);
        let mut replica =
            Stopped(command.env("RSL_LOG", "debug").stdout(stream()).stderr(stream()).spawn().unwrap());
        let deadline = Instant::now() + LONG;
        let executed = loop {
            let answer = Control::connect("1", control, Duration::from_secs(1))
                .and_then(|mut control| control.ask("replicate 01", LONG));
            match answer {
                Ok(answer) if answer["executed"] == 1 => break true,
                _ if Instant::now() >= deadline || replica.0.try_wait().unwrap().is_some() => break false,
                _ => std::thread::sleep(Duration::from_millis(50)),
            }
        };
        assert!(executed, "{name}: {:?}", replica.0.try_wait());
    }
}

/// A process that is killed when the test ends.
struct Stopped(Child);

impl Drop for Stopped {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
