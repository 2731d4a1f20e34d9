//! The examples that are projects of their own: they compile, and the HTTP store survives its leader. It
//! takes the ports that its page names, and a while to compile, so `cargo xtask nightly` runs this.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use test_support::{until, until_ok};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs cargo on an example, and returns its program.
fn cargo(action: &str, name: &str) -> PathBuf {
    let root = compat_tests::native::root();
    let target = compat_tests::native::target().join("examples");
    let manifest = root.join(format!("rsl-core/examples/{name}/Cargo.toml"));
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(action.split(' ')).arg("--manifest-path").arg(manifest).arg("--target-dir").arg(&target);
    assert!(cargo.status().unwrap().success(), "cargo {action} fails for {name}");
    target.join("debug").join(name)
}

fn built(name: &str) -> PathBuf {
    cargo("build", name)
}

/// A member that is ended with the test.
struct Member(Child);

impl Member {
    fn start(program: &Path, id: u16, directory: &Path) -> Member {
        let mut command = Command::new(program);
        command.arg(id.to_string()).current_dir(directory).stdout(Stdio::null()).stderr(Stdio::null());
        Member(command.stdin(Stdio::piped()).spawn().unwrap())
    }

    /// Sends SIGTERM, and expects the exit code 0.
    #[cfg(unix)]
    fn terminate(&mut self) {
        assert!(Command::new("kill").arg(self.0.id().to_string()).status().unwrap().success());
        until(|| self.0.try_wait().unwrap().is_some());
        assert_eq!(self.0.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Status and text of an answer.
fn ask(id: u16, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", 8000 + id)).ok()?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).ok()?;
    let length = body.len();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nHost: store\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, text) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, text.to_owned()))
}

/// Writes at a member, as soon as it listens.
fn put(id: u16, path: &str, value: &str) {
    // A write that a leader had when it was killed has an unknown outcome.
    until(|| !matches!(ask(id, "PUT", path, value), None | Some((503 | 504, _))));
    assert_eq!(ask(id, "GET", path, ""), Some((200, value.to_owned())), "member {id}");
}

/// Waits for a member that leads.
fn leader() -> u16 {
    let leads =
        |id: &u16| ask(*id, "GET", "/status", "").is_some_and(|(_, text)| text.contains(r#""leads":true"#));
    until_ok(|| {
        if let Some(id) = (1..=3).find(leads) {
            return Ok(id);
        }
        Err("nobody leads")
    })
}

#[test]
#[ignore = "long: compiles a web server"]
fn the_http_store_survives_its_leader() {
    let (program, directory) = (built("http-store"), tempfile::tempdir().unwrap());
    compat_tests::sample::init(&directory.path().join("data"), &["1", "2", "3"]).unwrap();
    let mut members: Vec<Member> = (1..=3).map(|id| Member::start(&program, id, directory.path())).collect();
    for round in 0..3 {
        (1..=3).for_each(|id| put(id, "/keys/colour", &format!("from {id}")));
        let leader = leader();
        let other = leader % 3 + 1;
        put(other, "/keys/colour", &format!("red {round}"));
        for id in 1..=3 {
            let answer = ask(id, "GET", "/keys/colour", "");
            assert_eq!(answer, Some((200, format!("red {round}"))), "member {id}");
        }
        let place = usize::from(leader - 1);
        members[place].0.kill().unwrap();
        members[place].0.wait().unwrap();
        put(other, "/keys/shape", "round");
        members[place] = Member::start(&program, leader, directory.path());
        let end = Instant::now() + REJOIN_TIMEOUT;
        while ask(leader, "GET", "/keys/shape", "") != Some((200, "round".to_owned())) {
            assert!(Instant::now() < end, "member {leader} does not come back");
        }
    }
    #[cfg(unix)]
    {
        let leader = leader();
        members[usize::from(leader - 1)].terminate();
        put(leader % 3 + 1, "/keys/colour", "blue");
    }
}

#[test]
#[ignore = "long: compiles SQLite"]
fn the_other_examples_compile() {
    built("locks");
    built("sqlite");
}

#[test]
#[ignore = "long: compiles redb"]
fn the_job_queue_passes_its_tests() {
    cargo("build --all-targets", "job-queue");
    cargo("test", "job-queue");
}

/// Their input stays open, as in a terminal. The HTTP store has its own test, because it would need the same
/// ports.
#[test]
#[cfg(unix)]
#[ignore = "long: compiles SQLite"]
fn the_other_examples_end_in_order_on_sigterm() {
    for (name, port) in [("locks", 4210), ("sqlite", 4310)] {
        let directory = tempfile::tempdir().unwrap();
        let mut member = Member::start(&built(name), 1, directory.path());
        until(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
        member.terminate();
    }
}
