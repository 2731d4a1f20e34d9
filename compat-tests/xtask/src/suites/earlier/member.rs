//! The process of one member, and how it is asked.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use compat_support::native;
use compat_support::sample::Sample;

/// What takes longer has failed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// How the lines begin that a sample prints without being asked.
const NOTICES: [&str; 5] = ["ready", "primary", "not primary", "saved ", "checkpoint "];
/// How the lines begin with which a program says that a request had no effect, and that a repeat may succeed.
const REFUSALS: [&str; 6] =
    ["refused", "not done", "too old", "RSLNotPrimary", "not the leader", "no leader has taken"];
/// How the lines begin with which a program says that it does not know whether a request was executed.
const DOUBTS: [&str; 3] = ["perhaps done", "not known", "the outcome is unknown"];

/// How a program takes requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// A line of input gets a line of output.
    Console,
    /// A line of input is a number. The program prints its sum after every request, also while it replays its
    /// log. Each number must exceed the sum so far, so that the answer is the first sum that is as large.
    Counter,
    /// A request has the form `METHOD PATH [BODY [IDEMPOTENCY-KEY]]`.
    Http,
}

pub(super) enum Reply {
    Answer(String),
    Refused(String),
    Unknown(String),
}

impl Reply {
    fn of_line(line: String) -> Reply {
        if begins_with_any(&line, &REFUSALS) {
            Reply::Refused(line)
        } else if begins_with_any(&line, &DOUBTS) {
            Reply::Unknown(line)
        } else {
            Reply::Answer(line)
        }
    }
}

fn begins_with_any(line: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| line.starts_with(beginning))
}

/// It is killed when it is dropped.
pub(super) struct Member {
    process: Sample,
    interface: Interface,
    http_port: u16,
}

impl Member {
    /// Starts it in a directory of its own, where its standard error goes too.
    pub(super) fn start(
        mut command: Command,
        directory: &Path,
        interface: Interface,
        http_port: u16,
    ) -> Result<Member> {
        fs::create_dir_all(directory)?;
        command.stderr(File::options().create(true).append(true).open(directory.join("stderr.txt"))?);
        // Cargo names its own directories there, where another librsl.so may be.
        command.current_dir(directory).env_remove("LD_LIBRARY_PATH");
        Ok(Member { process: Sample::start(&mut command)?, interface, http_port })
    }

    /// Ends it in order, as an operator does.
    pub(super) fn stop(self) -> Result<()> {
        if self.interface == Interface::Http {
            native::run(Command::new("kill").arg(self.process.id().to_string()))?;
        }
        self.process.end()
    }

    pub(super) fn ask(&mut self, request: &str) -> Result<Reply> {
        match self.interface {
            Interface::Console => {
                self.process.say(request)?;
                self.next_reply()
            }
            Interface::Counter => self.add(request),
            Interface::Http => self.ask_over_http(request),
        }
    }

    fn next_reply(&mut self) -> Result<Reply> {
        let line = self.process.line(TIMEOUT, |line| !begins_with_any(line, &NOTICES));
        line.map(Reply::of_line).context("the member has ended, or does not answer")
    }

    fn add(&mut self, request: &str) -> Result<Reply> {
        let number: u64 = request.parse()?;
        self.process.say(request)?;
        loop {
            let reply = self.next_reply()?;
            let Reply::Answer(line) = &reply else { return Ok(reply) };
            // The forms are `12`, `decree 3: 12` and `3: 12 (asked here)`.
            let sum = line.trim_end_matches(" (asked here)").rsplit(' ').next().unwrap_or_default();
            if sum.parse::<u64>().with_context(|| line.clone())? >= number {
                return Ok(Reply::Answer(sum.to_owned()));
            }
        }
    }

    fn ask_over_http(&self, request: &str) -> Result<Reply> {
        let mut stream = match TcpStream::connect((Ipv4Addr::LOCALHOST, self.http_port)) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Ok(Reply::Refused(error.to_string()));
            }
            connected => connected?,
        };
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(http_message(request).as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").context("the response has no head")?;
        let status = head.split(' ').nth(1).context("the response has no status")?;
        let text = format!("{status} {body}");
        Ok(match status {
            "503" => Reply::Refused(text),
            "504" => Reply::Unknown(text),
            _ => Reply::Answer(text),
        })
    }
}

/// With version 1.0, the server sends the body in one piece, and then closes the connection.
fn http_message(request: &str) -> String {
    let mut words = request.split(' ');
    let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
    let key = words.next().map(|key| format!("Idempotency-Key: {key}\r\n")).unwrap_or_default();
    format!("{method} {path} HTTP/1.0\r\n{key}Content-Length: {}\r\n\r\n{body}", body.len())
}
