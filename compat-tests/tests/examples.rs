//! The examples that are projects of their own: they compile, and the HTTP store survives its leader. It takes the ports that
//! its page names, and a while to compile, so `cargo xtask nightly` runs this.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

/// Builds an example and returns its program.
fn built(name: &str) -> PathBuf {
    let root = compat_tests::native::root();
    let target = compat_tests::native::target().join("examples");
    let manifest = root.join(format!("rsl-core/examples/{name}/Cargo.toml"));
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--manifest-path"]).arg(manifest).arg("--target-dir").arg(&target);
    assert!(build.status().unwrap().success(), "{name} does not compile");
    target.join("debug").join(name)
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
        let end = Instant::now() + PATIENCE;
        while self.0.try_wait().unwrap().is_none() {
            assert!(Instant::now() < end, "it goes on");
            std::thread::sleep(Duration::from_millis(20));
        }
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
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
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

/// Writes at the member that leads, and returns its id.
fn put(path: &str, value: &str) -> u16 {
    let end = Instant::now() + PATIENCE;
    loop {
        for id in 1..=3 {
            if ask(id, "PUT", path, value).is_some_and(|(status, _)| status == 200) {
                return id;
            }
        }
        assert!(Instant::now() < end, "nobody takes {path}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
#[ignore = "long: compiles a web server"]
fn the_http_store_survives_its_leader() {
    let (program, directory) = (built("http-store"), tempfile::tempdir().unwrap());
    let mut members: Vec<Member> = (1..=3).map(|id| Member::start(&program, id, directory.path())).collect();
    let mut last = None;
    for round in 0..3 {
        let leader = put("/keys/colour", &format!("red {round}"));
        if let Some(last) = last.replace(leader) {
            assert_ne!(leader, last, "it was killed and cannot lead at once");
        }
        for id in 1..=3 {
            let answer = ask(id, "GET", "/keys/colour", "");
            assert_eq!(answer, Some((200, format!("red {round}"))), "member {id}");
        }
        let place = usize::from(leader - 1);
        members[place].0.kill().unwrap();
        members[place].0.wait().unwrap();
        put("/keys/shape", "round");
        members[place] = Member::start(&program, leader, directory.path());
        let end = Instant::now() + PATIENCE;
        while ask(leader, "GET", "/keys/shape", "") != Some((200, "round".to_owned())) {
            assert!(Instant::now() < end, "member {leader} does not come back");
        }
    }
    #[cfg(unix)]
    {
        let leader = put("/keys/colour", "green");
        members[usize::from(leader - 1)].terminate();
        assert_ne!(put("/keys/colour", "blue"), leader);
    }
}

#[test]
#[ignore = "long: compiles SQLite"]
fn the_other_examples_compile() {
    built("locks");
    built("sqlite");
}

/// Their input stays open, as in a terminal. The HTTP store has its own test, because it would need the same ports.
#[test]
#[cfg(unix)]
#[ignore = "long: compiles SQLite"]
fn the_other_examples_end_in_order_on_sigterm() {
    for (name, port) in [("locks", 4210), ("sqlite", 4310)] {
        let directory = tempfile::tempdir().unwrap();
        let mut member = Member::start(&built(name), 1, directory.path());
        let end = Instant::now() + PATIENCE;
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(Instant::now() < end, "{name} does not start");
            std::thread::sleep(Duration::from_millis(20));
        }
        member.terminate();
    }
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "long: compiles a web server; needs user namespaces, ip, curl and openssl"]
fn the_http_store_keeps_what_its_stateful_set_relies_on() {
    let script = compat_tests::native::root().join("rsl-core/examples/http-store/deploy/rehearse.sh");
    let rsl = compat_tests::native::rsl().unwrap();
    assert!(Command::new(script).arg(built("http-store")).arg(rsl).status().unwrap().success());
}
