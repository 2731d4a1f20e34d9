//! Runs the test programs of the workspace, several at a time.
//!
//! `cargo test` runs one after another, and ours mostly wait: for elections, for processes, for disks.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use serde::Deserialize;

use crate::base::cargo::workspace_tests;
use crate::base::progress::Work;
use crate::base::steps::{self, Outcome};

/// Programs that run at once.
const LANES: usize = 3;

/// The programs that take longest. They begin first, so that none of them runs alone at the end.
const LONGEST: [&str; 2] = ["compat-tests/programs", "migration/slow"];

/// A program with tests that cargo has built.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// Of the package; its tests look for their files there.
    directory: PathBuf,
    path: PathBuf,
}

impl Program {
    /// From one line of `cargo test --no-run --message-format=json`, when it tells of a test program.
    fn from_message(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Message {
            executable: Option<PathBuf>,
            manifest_path: PathBuf,
            profile: Profile,
        }
        #[derive(Deserialize)]
        struct Profile {
            test: bool,
        }
        // Other messages have other fields.
        let message: Message = serde_json::from_str(line).ok()?;
        let directory = message.manifest_path.parent()?.to_owned();
        message.executable.filter(|_| message.profile.test).map(|path| Self { directory, path })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command
            .current_dir(&self.directory)
            .env("CARGO_MANIFEST_DIR", &self.directory)
            .env(native::RSL_IS_BUILT, "yes")
            // Tests that wait leave the processors to others.
            .env("RUST_TEST_THREADS", "4");
        command
    }

    /// Package and test, as in `rsl-core/formats`.
    fn name(&self) -> String {
        let part = |path: &Path| path.file_name().unwrap_or(OsStr::new("?")).to_string_lossy().into_owned();
        let file = part(&self.path);
        // The rest is a hash of cargo's.
        let test = file.rsplit_once('-').map_or(file.as_str(), |(test, _)| test);
        format!("{}/{test}", part(&self.directory))
    }
}

/// Runs what [`build`] has built.
pub(crate) fn run(programs: Vec<Program>) -> Result<Outcome> {
    let count = programs.len();
    let queue = Mutex::new(programs.into_iter());
    let outcomes: Vec<Result<Outcome>> = thread::scope(|scope| {
        let lanes: Vec<_> = (0..LANES).map(|_| scope.spawn(|| run_lane(&queue))).collect();
        lanes.into_iter().map(|lane| lane.join().expect("a lane does not panic")).collect()
    });
    println!("\n{count} test programs");
    outcomes
        .into_iter()
        .try_fold(Outcome::none(), |all, outcome| Ok(all.and(outcome?)))
        .map(Outcome::with_tests)
}

/// Runs one program after another until none is left.
fn run_lane(queue: &Mutex<impl Iterator<Item = Program>>) -> Result<Outcome> {
    let mut all = Outcome::none();
    loop {
        let next = queue.lock().expect("no lane panics").next();
        let Some(program) = next else { return Ok(all) };
        let work = Work::begin(&program.name());
        let start = Instant::now();
        // In one piece, when it is known: the lines of several programs would mix.
        let mut output = String::new();
        let outcome = steps::watch_tests(&mut program.command(), |line| {
            work.observe(line);
            output.push_str(line);
            output.push('\n');
        })?;
        println!("\n-- {}, {:.1} s\n{}", program.name(), start.elapsed().as_secs_f64(), output.trim());
        all = all.and(outcome);
    }
}

/// Builds the test programs of the workspace, and the products that they start.
pub(crate) fn build() -> Result<Vec<Program>> {
    let mut build = workspace_tests();
    build.arg("--no-run");
    build.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let built = build.output().context("starting cargo")?;
    ensure!(built.status.success(), "the tests do not build");
    let mut programs: Vec<_> =
        String::from_utf8_lossy(&built.stdout).lines().filter_map(Program::from_message).collect();
    ensure!(!programs.is_empty(), "cargo names no test program");
    programs.sort_by_key(|program| (!LONGEST.contains(&program.name().as_str()), program.name()));
    native::build_workspace()?;
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_cargo_name_the_test_programs() {
        let message = |test: bool, executable: &str| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/x/rsl-core/Cargo.toml","profile":{{"test":{test}}},"executable":{executable}}}"#
            )
        };
        let program = Program::from_message(&message(true, r#""/t/debug/deps/clock_skew-0a1b""#)).unwrap();
        assert_eq!(program.name(), "rsl-core/clock_skew");
        assert_eq!(program.command().get_current_dir(), Some(Path::new("/x/rsl-core")));
        // A program without tests, a library, another kind of message, and what a build script prints.
        assert_eq!(Program::from_message(&message(false, r#""/t/debug/rsl""#)), None);
        assert_eq!(Program::from_message(&message(true, "null")), None);
        assert_eq!(Program::from_message(r#"{"reason":"build-finished","success":true}"#), None);
        assert_eq!(Program::from_message("warning: odd"), None);
    }
}
