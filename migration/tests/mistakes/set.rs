//! The processes of a set, and the tool.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use migration::host::ports::{PortLease, lease};
use tempfile::TempDir;
use test_support::until;

/// A wall clock that is a year ahead while the file `$AHEAD` exists.
const CLOCK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && access(getenv("AHEAD"), F_OK) == 0) time->tv_sec += 365 * 86400;
    return result;
}
"#;

/// Its members have the ids from 1 on.
pub(crate) struct Set {
    base: TempDir,
    ports: Vec<PortLease>,
    running: Vec<Option<Child>>,
    /// The directory below the base that holds those of the members.
    pub(crate) data: &'static str,
    /// The members up to this id get a list of members. The others wait to be added.
    pub(crate) founders: usize,
    /// Further environment variables for the members that start from now on.
    pub(crate) variables: BTreeMap<&'static str, &'static str>,
}

impl Drop for Set {
    fn drop(&mut self) {
        self.ids().for_each(|id| self.kill(id));
        if std::thread::panicking() {
            self.ids().for_each(|id| eprintln!("member {id}:\n{}", self.output(id)));
        }
    }
}

impl Set {
    pub(crate) fn start(count: usize, version: u32) -> Set {
        let mut set = Set::stopped(count);
        set.init();
        set.ids().for_each(|id| set.restart(id, version));
        set
    }

    pub(crate) fn stopped(count: usize) -> Set {
        let (base, ports) = (tempfile::tempdir().unwrap(), lease(count).unwrap());
        let running = (0..count).map(|_| None).collect();
        let set = Set { base, ports, running, data: "data", founders: count, variables: BTreeMap::new() };
        fs::write(set.path("clock.c"), CLOCK).unwrap();
        let mut compiler = Command::new("cc");
        assert!(
            compiler
                .args(["-shared", "-fPIC", "clock.c", "-o", "clock.so"])
                .current_dir(&set.base)
                .status()
                .unwrap()
                .success()
        );
        set
    }

    /// Lets the founders begin their set.
    pub(crate) fn init(&self) {
        let directories: Vec<_> = (1..=self.founders).map(|id| format!("data/{id}")).collect();
        self.rsl(&format!("init {}", directories.join(" "))).unwrap();
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.ports.len()
    }

    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.base.path().join(name)
    }

    pub(crate) fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1].first())
    }

    pub(crate) fn kill(&mut self, id: usize) {
        if let Some(mut child) = self.running[id - 1].take() {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
    }

    pub(crate) fn restart(&mut self, id: usize, version: u32) {
        self.kill(id);
        let output =
            fs::File::options().create(true).append(true).open(self.path(format!("output-{id}"))).unwrap();
        let mut member = Command::new(env::current_exe().unwrap());
        member.current_dir(&self.base).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(output);
        member
            .env("MEMBER", id.to_string())
            .env("MEMBERS", self.ids().map(|id| self.address(id)).collect::<Vec<_>>().join(","));
        member
            .env("VERSION", version.to_string())
            .env("LUCK", if id == 3 && version < 3 { "bad" } else { "good" });
        member.env("DATA", self.data).env("RSL_ADMIN", "socket").env("RUST_BACKTRACE", "0");
        member.env("LD_PRELOAD", self.path("clock.so")).env("AHEAD", format!("ahead-{id}"));
        member.env("FOUNDERS", self.founders.to_string()).envs(&self.variables);
        self.running[id - 1] = Some(member.spawn().unwrap());
    }

    pub(crate) fn has_ended(&mut self, id: usize) -> bool {
        self.running[id - 1].as_mut().is_none_or(|child| child.try_wait().unwrap().is_some())
    }

    pub(crate) fn output(&self, id: usize) -> String {
        fs::read_to_string(self.path(format!("output-{id}"))).unwrap()
    }

    pub(crate) fn ask(&mut self, id: usize, line: &str) -> Result<String, String> {
        let (child, mut answer) = (self.running[id - 1].as_mut().unwrap(), String::new());
        let asked = writeln!(child.stdin.as_ref().unwrap(), "{line}");
        asked
            .and_then(|()| BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut answer))
            .map_err(|error| error.to_string())?;
        answer.trim_end().strip_prefix("ok ").map(str::to_owned).ok_or(answer)
    }

    /// Repeats a command whose outcome an election has left unknown, or that a member without a state has
    /// refused.
    pub(crate) fn write(&mut self, id: usize, command: &str) -> String {
        let mut answer = Ok(String::new());
        until(|| {
            answer = self.ask(id, command);
            let passes = |error: &String| {
                error.contains("the outcome is unknown") || error.contains("no leader has taken")
            };
            !answer.as_ref().is_err_and(passes)
        });
        answer.unwrap()
    }

    pub(crate) fn metric(&mut self, id: usize, name: &str) -> Option<f64> {
        let metrics = self.ask(id, "metrics").ok()?;
        metrics.split(';').find(|line| line.starts_with(name))?.rsplit_once(' ')?.1.parse().ok()
    }

    /// Runs the tool. Returns all that it prints.
    pub(crate) fn rsl(&self, arguments: &str) -> Result<String, String> {
        let done = Command::new(env!("CARGO_BIN_EXE_rsl"))
            .args(arguments.split(' '))
            .current_dir(&self.base)
            .output()
            .unwrap();
        let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        if done.status.success() { Ok(text) } else { Err(text) }
    }
}
