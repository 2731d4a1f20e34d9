//! `cargo xtask test`: everything that must pass before a change goes in.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};

use super::sources::{files, root};
use super::spec::Selection;
use super::steps::{self, Outcome, Steps};
use super::{
    clauses, dotnet, examples, install, prerequisites, readme, test_programs, tidy, windows_headers,
};
use crate::native;
pub(crate) use crate::native::cargo;

/// Specification files whose clauses are all tested, deferred or exempt; a gap in them fails the run.
const COMPLETE: &[&str] =
    &["wire.md", "storage.md", "protocol.md", "transfer.md", "api.md", "cabi.md", "managed.md", "tls.md"];

/// The packages whose unit tests run on every system.
pub(crate) const UNIT_TESTED: [&str; 10] = [
    "rsl-core",
    "rsl-core-protocol",
    "rsl-core-storage",
    "rsl-core-node",
    "rsl-core-system",
    "rsl-core-net",
    "rsl-sim",
    "legacy-model",
    "rsl-ffi",
    "migration",
];

/// Settings of cargo for the run; those of the caller win. Incremental compilation and debug information lengthen a build
/// from scratch, and a panic names its line without them.
const BUILD_SETTINGS: [(&str, &str); 2] =
    [("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_RELEASE_DEBUG", "false")];

/// Installs what is missing, runs the steps (all, or those with one of `only` in their name) and prints their summary. True
/// when all passed.
pub(crate) fn run(only: Vec<String>) -> Result<bool> {
    let unset: Vec<_> = BUILD_SETTINGS.into_iter().filter(|(name, _)| env::var_os(name).is_none()).collect();
    if !unset.is_empty() {
        // Tests start cargo too, so every descendant needs the settings. Safe Rust sets variables for a child only.
        let mut again = Command::new(env::current_exe()?);
        again.args(env::args_os().skip(1)).envs(unset);
        return Ok(again.status().context("xtask cannot start itself")?.success());
    }
    prerequisites::for_tests()?;
    let mut steps = Steps::only(only);
    steps.run("format", || steps::command(cargo().args(["fmt", "--all", "--check"])));
    steps.run("lints", || {
        let targets = ["clippy", "--quiet", "--workspace", "--all-targets", "--all-features"];
        steps::command(cargo().args(targets).args(["--", "-D", "warnings"]))
    });
    for features in ["", "replicated"] {
        steps.run(&format!("the core with the features [{features}]"), || {
            let check = ["check", "--quiet", "--package", "rsl-core", "--no-default-features", "--features"];
            steps::command(cargo().args(check).arg(features))
        });
    }
    steps.run("lock files", lock_files);
    steps.run("tests", test_programs::run);
    steps.run("tests in the documentation", || {
        steps::test_command(cargo().args(["test", "--quiet", "--workspace", "--all-features", "--doc"]))
    });
    native::WORKSPACE_IS_BUILT.store(steps.includes("tests"), Ordering::Relaxed);
    steps.run("examples", examples::step);
    steps.run("tidy", || Ok(Outcome::check(tidy::run()?)));
    steps.run("clauses of complete files", || {
        let complete: Result<Vec<Selection>, String> = COMPLETE.iter().map(|file| file.parse()).collect();
        Ok(Outcome::check(clauses::run(&complete.map_err(anyhow::Error::msg)?, false)?))
    });
    // The tests have built it.
    let rsl = built_binary("debug", "rsl");
    let waiting = vec![
        steps::named("host contract", &rsl, "conformance"),
        steps::named("host contract, version 3", &rsl, "conformance --protocol 3"),
        steps::named("host contract, legacy model", &rsl, "conformance --legacy-model"),
        steps::named("demo", &rsl, "demo"),
    ];
    steps.beside(waiting, |steps| {
        steps.run("simulator", || simulate("0..800", "ci"));
        steps.run("simulator, with old replicas", || simulate("0..240", "mixed"));
        steps.run("simulator, with many votes in flight", || simulate("0..400", "pipelining"));
        steps.run("simulator, with damaged disks", || simulate("0..400", "damage"));
        steps.run("simulator, with a minority down", || simulate("0..200", "minority"));
        steps.run("simulator, with any faults together", || simulate("0..2000", "swarm"));
    });
    steps.run("headers for Windows", windows_headers::check_usual);
    dotnet::add_steps(&mut steps);
    super::replicated_dotnet::add_steps(&mut steps);
    super::languages::add_steps(&mut steps);
    install::check(&mut steps);
    readme::add_steps(&mut steps);
    super::upgrades::usual(&mut steps, &rsl);
    Ok(steps.summary())
}

/// A new dependency of the library outdates the lock files of packages outside of the workspace, and no other step notices that.
fn lock_files() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for lock in files(root(), &["Cargo.lock"])? {
        let manifest = root().join(lock.path).with_extension("toml");
        let check = ["update", "--quiet", "--workspace", "--locked", "--manifest-path"];
        outcome = outcome.and(steps::command(cargo().args(check).arg(manifest))?);
    }
    Ok(outcome.with_tests())
}

/// Runs seeds of the simulator, optimised: unoptimised it takes ten times as long.
pub(crate) fn simulate(seeds: &str, profile: &str) -> Result<Outcome> {
    let build = "build --quiet --release --package rsl-sim";
    ensure!(cargo().args(build.split(' ')).status()?.success(), "rsl-sim does not build");
    let simulator = built_binary("release", "rsl-sim");
    steps::command(Command::new(simulator).args(["--seeds", seeds, "--profile", profile]))
}

/// Runs test programs of this package, from the build of the whole workspace if there is one.
pub(crate) fn own_tests(programs: &[&str]) -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast"]).args(programs.iter().flat_map(|program| ["--test", program]));
    if native::is_workspace_built() {
        command.args(["--workspace", "--all-features"]).env(native::RSL_IS_BUILT, "yes");
    } else {
        command.args(["--package", "compat-tests"]);
    }
    command
}

/// Where cargo puts a binary of the workspace.
pub(crate) fn built_binary(profile: &str, name: &str) -> PathBuf {
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), Into::into);
    root().join(target).join(profile).join(format!("{name}{}", env::consts::EXE_SUFFIX))
}
