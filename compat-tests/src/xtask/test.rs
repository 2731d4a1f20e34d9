//! `cargo xtask test`: everything that must pass before a change goes in.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};

use super::sources::{files, root};
use super::spec::Selection;
use super::steps::{self, Outcome, Steps};
use super::{clauses, dotnet, install, readme, test_programs, tidy, windows_headers};
use crate::native;

/// Specification files whose clauses are all tested, deferred or exempt; a gap in them fails the run.
const COMPLETE: &[&str] =
    &["wire.md", "storage.md", "protocol.md", "transfer.md", "api.md", "cabi.md", "managed.md", "tls.md"];

/// The packages whose unit tests run on every system.
pub(crate) const UNIT_TESTED: [&str; 5] = ["rsl-core", "rsl-sim", "legacy-model", "rsl-ffi", "migration"];

/// Installs what is missing, runs the steps (all, or those with one of `only` in their name) and prints their summary. True
/// when all passed.
pub(crate) fn run(only: Vec<String>) -> Result<bool> {
    let mut steps = Steps::only(only);
    steps.run("tools", || tools().map(|()| Outcome::check(true)));
    steps.run("format", || steps::command(cargo().args(["fmt", "--all", "--check"])));
    steps.run("lints", || {
        let targets = ["clippy", "--quiet", "--workspace", "--all-targets", "--all-features"];
        steps::command(cargo().args(targets).args(["--", "-D", "warnings"]))
    });
    steps.run("the core builds without drivers", || {
        steps::command(cargo().args(["check", "--quiet", "--package", "rsl-core", "--no-default-features"]))
    });
    steps.run("lock files", lock_files);
    steps.run("tests", test_programs::run);
    steps.run("tests in the documentation", || {
        steps::test_command(cargo().args(["test", "--quiet", "--workspace", "--all-features", "--doc"]))
    });
    native::WORKSPACE_IS_BUILT.store(steps.includes("tests"), Ordering::Relaxed);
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
    });
    steps.run("headers for Windows", windows_headers::check_usual);
    steps.run("managed bindings", dotnet::step);
    install::check(&mut steps);
    readme::add_steps(&mut steps);
    super::upgrades::usual(&mut steps, &rsl);
    steps.run("persistent memory and RDMA devices", || {
        println!(
            "skipped: `cargo xtask guest` tests them in virtual machines; the tests above use stand-ins"
        );
        Ok(Outcome::skipped())
    });
    Ok(steps.summary())
}

/// Packages outside of the workspace are built at night only. A new dependency of the library outdates their lock files.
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
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), Into::into);
    root().join(target).join(profile).join(format!("{name}{}", std::env::consts::EXE_SUFFIX))
}

/// The cargo that runs us, at the top of the repository.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    command
}

/// Rust itself is checked by cargo (`rust-version`); rustfmt and clippy are added when a minimal profile left
/// them out.
fn tools() -> Result<()> {
    for (tool, component) in [("fmt", "rustfmt"), ("clippy", "clippy")] {
        let found = cargo().args([tool, "--version"]).output().is_ok_and(|output| output.status.success());
        if found {
            continue;
        }
        println!("installing {component}");
        let status =
            Command::new("rustup").args(["component", "add", component]).current_dir(root()).status();
        let added = status.with_context(|| format!("{component} is missing and rustup cannot be started"))?;
        ensure!(added.success(), "rustup could not add {component}");
    }
    Ok(())
}
