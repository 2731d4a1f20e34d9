//! A copy of the sources that is mutated, and the commands that must notice it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::patch::Catcher;
use crate::base::cargo::SIMULATOR;
use crate::base::sources::root;

/// The packages whose unit tests may notice a mutant.
const PACKAGES: [&str; 6] =
    ["rsl-core", "rsl-core-protocol", "rsl-core-storage", "rsl-core-node", "rsl-core-net", "legacy-model"];
/// A test binary that runs this long does not end.
const LIMIT: Duration = Duration::from_secs(300);
/// A simulation gets this much more time for each seed. A slow machine needs a fraction of it.
const LIMIT_PER_SEED: Duration = Duration::from_secs(2);
/// How often a running command is checked for its end.
const POLL: Duration = Duration::from_millis(20);

/// A cluster of the profile `swarm` is short and has few kinds of faults, so it takes more of them.
const SWARM_FACTOR: u64 = 3;

/// What a check said.
#[derive(Debug)]
pub(super) enum Verdict {
    Green,
    /// Who noticed what.
    Caught(Finding),
}

/// How a mutant was noticed.
#[derive(Debug)]
pub(super) struct Finding {
    /// The rule of the checker, or the names of the failing tests.
    pub(super) by: String,
    /// The simulator's text; empty for tests.
    pub(super) text: String,
    /// How many seeds were simulated until then.
    pub(super) seeds: Option<u64>,
}

/// The copy, below `target/`: the user's tree is never touched.
pub(super) struct Bench {
    tree: PathBuf,
    build: PathBuf,
}

impl Bench {
    /// Copies the sources. A file that is the same already keeps its time, so that nothing is compiled anew
    /// for it.
    pub(super) fn new() -> Result<Bench> {
        let place = root().join("target/mutation");
        let bench = Bench { tree: place.join("tree"), build: place.join("build") };
        fs::create_dir_all(&bench.tree)?;
        let mut wanted = std::collections::BTreeSet::new();
        for entry in walk(root()).filter_entry(|entry| entry.file_name() != ".git").build() {
            let entry = entry?;
            if !entry.file_type().is_some_and(|kind| kind.is_file()) {
                continue;
            }
            let relative = entry.path().strip_prefix(root())?.to_owned();
            put(&bench.tree.join(&relative), &fs::read(entry.path())?)?;
            wanted.insert(relative);
        }
        for entry in walk(&bench.tree).git_ignore(false).parents(false).build() {
            let entry = entry?;
            let is_file = entry.file_type().is_some_and(|kind| kind.is_file());
            if is_file && !wanted.contains(entry.path().strip_prefix(&bench.tree)?) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(bench)
    }

    /// Puts a file of the copy in another state.
    pub(super) fn write(&self, path: &str, text: &str) -> Result<()> {
        put(&self.tree.join(path), text.as_bytes())
    }

    /// Takes back what a mutant has changed.
    pub(super) fn restore(&self, path: &str) -> Result<()> {
        put(&self.tree.join(path), &fs::read(root().join(path))?)
    }

    fn cargo(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.args(arguments).arg("--locked").current_dir(&self.tree).env("CARGO_TARGET_DIR", &self.build);
        command
    }

    /// Builds and runs a check: the simulator with `seeds` clusters, the unit tests, the model check.
    pub(super) fn check(&self, catcher: Catcher, seeds: u64) -> Result<Verdict> {
        match catcher {
            Catcher::Simulator => self.simulate(seeds, "ci"),
            Catcher::Swarm => self.simulate(seeds * SWARM_FACTOR, "swarm"),
            Catcher::Belonging => self.simulate(seeds * SWARM_FACTOR, "belonging"),
            Catcher::Releases => self.simulate(seeds, "releases"),
            Catcher::Tests => match self.run_unit_tests(&PACKAGES, &[])? {
                Verdict::Green => self.run_tests(&[&SIMULATOR[..], &["--lib"]].concat(), &[]),
                caught @ Verdict::Caught(_) => Ok(caught),
            },
            Catcher::Model => self.run_tests(&[&SIMULATOR[..], &["--test", "model_check"]].concat(), &[]),
        }
    }

    /// Runs one unit test, which has its package in front: `rsl-core-storage tests::x`. A name that no test
    /// has is green.
    pub(super) fn check_one(&self, test: &str) -> Result<Verdict> {
        let (package, name) = test.split_once(' ').with_context(|| format!("{test}: no package"))?;
        self.run_unit_tests(&[package], &["--exact", name])
    }

    /// Runs unit tests of the deterministic crates, which compile faster than the whole library.
    pub(super) fn check_without_drivers(&self, filter: &[&str]) -> Result<Verdict> {
        self.run_unit_tests(&["rsl-core-protocol", "rsl-core-storage"], filter)
    }

    fn run_unit_tests(&self, packages: &[&str], filter: &[&str]) -> Result<Verdict> {
        let named = packages.iter().flat_map(|package| ["--package", package]);
        self.run_tests(&named.chain(["--lib"]).collect::<Vec<_>>(), filter)
    }

    /// Up to the first cluster that breaks a rule.
    fn simulate(&self, seeds: u64, profile: &str) -> Result<Verdict> {
        let built = self.cargo(&["build", "--quiet"]).args(SIMULATOR).output()?;
        ensure!(built.status.success(), "it does not build:\n{}", String::from_utf8_lossy(&built.stderr));
        let name = format!("rsl-sim{}", std::env::consts::EXE_SUFFIX);
        let mut command = Command::new(self.build.join("checked").join(name));
        command.args(["--seeds", &format!("0..{seeds}"), "--profile", profile, "--json", "--no-shrink"]);
        let limit = LIMIT + LIMIT_PER_SEED * u32::try_from(seeds)?;
        let Some((status, output)) = self.run(&mut command, limit)? else {
            return Ok(caught("a seed that does not end", "", None));
        };
        let result: Value = match output.lines().last().map(serde_json::from_str) {
            Some(Ok(result)) => result,
            _ => return Ok(caught("the simulator dies", &status.to_string(), None)),
        };
        let Some(failure) = result["failures"].as_array().and_then(|failures| failures.first()) else {
            if let Some(scope) = result["above_ceiling"][0].as_str() {
                return Ok(caught("too many excused runs", scope, None));
            }
            ensure!(status.success() && result["seeds"] == seeds, "the simulator says {result}");
            return Ok(Verdict::Green);
        };
        let text = |key: &str| failure[key].as_str().unwrap_or_default();
        Ok(caught(text("rule"), text("text"), failure["seed"].as_u64().map(|seed| seed + 1)))
    }

    fn run_tests(&self, which: &[&str], filter: &[&str]) -> Result<Verdict> {
        let mut failed = Vec::new();
        for binary in self.test_binaries(which)? {
            let mut command = Command::new(&binary);
            let Some((status, output)) = self.run(command.args(filter), LIMIT)? else {
                failed.push("a test that does not end".to_owned());
                continue;
            };
            if status.success() {
                ensure!(output.contains("test result: ok."), "{} runs no tests", binary.display());
                continue;
            }
            let names =
                output.lines().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
            let before = failed.len();
            failed.extend(names.map(|name| name.trim_end_matches(" - should panic").to_owned()));
            if failed.len() == before {
                failed.push(format!("the test process dies ({status})"));
            }
        }
        if failed.is_empty() {
            return Ok(Verdict::Green);
        }
        Ok(Verdict::Caught(Finding { by: failed.join(" "), text: String::new(), seeds: None }))
    }

    fn test_binaries(&self, which: &[&str]) -> Result<Vec<PathBuf>> {
        let what = [&["test", "--no-run", "--message-format", "json"], which].concat();
        let built = self.cargo(&what).output()?;
        let output = String::from_utf8_lossy(&built.stdout);
        let messages = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut binaries = Vec::new();
        let mut errors = String::new();
        for message in messages {
            if message["profile"]["test"] == true
                && let Some(path) = message["executable"].as_str()
            {
                binaries.push(PathBuf::from(path));
            }
            if message["message"]["level"] == "error" {
                errors.push_str(message["message"]["rendered"].as_str().unwrap_or_default());
            }
        }
        ensure!(built.status.success(), "the tests do not build:\n{errors}");
        ensure!(!binaries.is_empty(), "no test binary was built");
        Ok(binaries)
    }

    /// Runs a command that was built here, to its end or to the limit (then `None`); gives what it printed.
    fn run(&self, command: &mut Command, limit: Duration) -> Result<Option<(ExitStatus, String)>> {
        let path = self.tree.with_file_name("output.txt");
        let output = File::create(&path)?;
        command.current_dir(self.tree.join("rsl-core")).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output);
        let mut child = command.spawn().with_context(|| format!("starting {command:?}"))?;
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if started.elapsed() > limit {
                child.kill()?;
                child.wait()?;
                return Ok(None);
            }
            std::thread::sleep(POLL);
        };
        Ok(Some((status, String::from_utf8_lossy(&fs::read(&path)?).into_owned())))
    }
}

fn caught(by: &str, text: &str, seeds: Option<u64>) -> Verdict {
    Verdict::Caught(Finding { by: by.to_owned(), text: text.to_owned(), seeds })
}

fn walk(root: &Path) -> ignore::WalkBuilder {
    let mut walk = ignore::WalkBuilder::new(root);
    walk.hidden(false);
    walk
}

/// Writes a file unless it has that content.
fn put(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::write(path, bytes).with_context(|| format!("writing {}", path.display()))
}
