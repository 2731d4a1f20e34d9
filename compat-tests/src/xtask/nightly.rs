//! `cargo xtask nightly`: what takes too long for every change.
//!
//! Needs more than a new machine has (cargo-fuzz, cargo-deny, apt packages for other targets); what is missing makes
//! its step fail.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use super::sources::{files, root};
use super::steps::{self, Outcome, Steps};
use super::test::{built_binary, cargo, simulate};
use super::{arm, compatibility, dist, dotnet, guest, instructions, mutants, nuget, sanitize, windows};
use crate::managed;

/// Simulated clusters of each profile.
const SEEDS: u64 = 20_000;

/// Runs the long steps (all, or those with one of `only` in their name), each fuzz target for `fuzz_seconds`. True when all
/// passed.
pub(crate) fn run(fuzz_seconds: u64, first_seed: u64, only: Vec<String>) -> Result<bool> {
    let program = build_rsl()?;
    let mut steps = Steps::only(only);
    let seeds = format!("{first_seed}..{}", first_seed.saturating_add(SEEDS));
    for profile in ["ci", "mixed", "pipelining", "nightly"] {
        steps.run(&format!("simulator: {profile}"), || simulate(&seeds, profile));
    }
    steps.run("mutants", || Ok(Outcome::check(mutants::run(&mutants::Options::all())?)));
    steps.beside(demos_and_conformance(&program), |_| ());
    let listed = plans(Command::new(&program).args(["upgrade", "--list"]))?;
    super::upgrades::all(&mut steps, &program, &listed);
    steps.run("get .NET", || steps::command(&mut Command::new(root().join(managed::GET_DOTNET))));
    windows::add_steps(&mut steps, true);
    steps.run("long tests", long_tests);
    steps.run("instructions", || instructions::run(false).map(|()| Outcome::check(true)));
    steps.run("sanitizers", || Ok(Outcome::check(sanitize::run(Vec::new())?)));
    for target in fuzz_targets()? {
        steps.run(&format!("fuzz {target}"), || fuzz(&target, fuzz_seconds));
    }
    steps.run("managed bindings, everywhere", || Ok(Outcome::check(dotnet::run(dotnet::Args::thorough())?)));
    arm::add_steps(&mut steps);
    guest::add_steps(&mut steps, None);
    dist::add_steps(&mut steps);
    steps.run("package of the managed bindings", || Ok(Outcome::check(nuget::run(true)?)));
    steps.run("docs/COMPATIBILITY.md", || Ok(Outcome::check(compatibility::run(true)?)));
    steps.run("licences, bans, sources", || {
        steps::command(cargo().args(["deny", "check", "licenses", "bans", "sources"]))
    });
    Ok(steps.summary())
}

/// The ignored tests. Only the programs that have some are built, because optimising all takes longer than the tests.
fn long_tests() -> Result<Outcome> {
    let mut command = cargo();
    command.args(["test", "--workspace", "--all-features", "--release", "--no-fail-fast"]);
    for source in files(root(), &[".rs"])? {
        let ignores = ["#[ignore", "with_ignored_flag(true)"].iter().any(|mark| source.text.contains(mark));
        if !ignores || source.path.contains("/xtask/") {
            continue;
        }
        match source.path.split('/').collect::<Vec<_>>()[..] {
            [_, "tests", program, ..] => command.args(["--test", program.trim_end_matches(".rs")]),
            _ => bail!("{} has an ignored test, but is no test program", source.path),
        };
    }
    // Those for Windows have a step of their own.
    steps::test_command(command.args(["--", "--ignored", "--skip", "windows_"]))
}

fn demos_and_conformance(rsl: &Path) -> Vec<(String, Command)> {
    let mut all = vec![steps::named("demo: 100 kills", rsl, "demo --kills 100 --requests 50000 --json")];
    let mut add = |name: String, arguments: String| all.push(steps::named(name, rsl, &arguments));
    for scenario in ["bootstrap", "grow", "shrink", "replace-primary", "relinquish", "promote", "upgrade"] {
        add(format!("demo: {scenario}"), format!("demo --scenario {scenario} --json"));
    }
    for version in 1..=6 {
        add(format!("conformance, version {version}"), format!("conformance --protocol {version}"));
        add(
            format!("demo, version {version}"),
            format!("demo --protocol {version} --kills 3 --requests 10000 --json"),
        );
    }
    for version in [3, 6] {
        add(
            format!("conformance of the legacy model, version {version}"),
            format!("conformance --legacy-model --protocol {version}"),
        );
    }
    all
}

/// The names of the plans that `rsl upgrade` brings.
fn plans(list: &mut Command) -> Result<Vec<String>> {
    let listed = list.output().context("rsl upgrade --list")?;
    let listed = String::from_utf8(listed.stdout)?;
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    let names: Vec<String> = names.map(str::to_owned).collect();
    ensure!(!names.is_empty(), "rsl upgrade --list names no plan");
    Ok(names)
}

/// Builds `rsl` optimised; gives the path of the binary.
fn build_rsl() -> Result<PathBuf> {
    let status = cargo().args(["build", "--release", "--package", "migration", "--bin", "rsl"]).status()?;
    ensure!(status.success(), "rsl does not build");
    Ok(built_binary("release", "rsl"))
}

/// Names of the fuzz targets: one file each.
fn fuzz_targets() -> Result<Vec<String>> {
    let sources = files(&root().join("rsl-core/fuzz/fuzz_targets"), &[".rs"])?;
    ensure!(!sources.is_empty(), "no fuzz target found");
    Ok(sources.iter().map(|source| source.path.trim_end_matches(".rs").to_owned()).collect())
}

/// Seeds the corpus and fuzzes on the stable toolchain, without sanitizer: there is no unsafe code to watch.
fn fuzz(target: &str, seconds: u64) -> Result<Outcome> {
    let directory = root().join("rsl-core/fuzz");
    let seeded = cargo().args(["run", "--quiet", "--example", "seeds"]).current_dir(&directory).status();
    ensure!(seeded.context("writing the seeds")?.success(), "the seeds cannot be written");
    let time = format!("-max_total_time={seconds}");
    let mut command = cargo();
    command.args(["fuzz", "run", "-s", "none", target, "--", &time]).current_dir(root().join("rsl-core"));
    steps::command(command.env("RUSTC_BOOTSTRAP", "1"))
}
