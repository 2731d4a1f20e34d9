//! `cargo xtask nightly`: what takes too long for every change. `cargo xtask release`: other systems, and the
//! packages.
//!
//! Both first install what `cargo xtask test` needs. A step installs what it needs beyond that, and fails if
//! it cannot.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use compat_support::{managed, native};

use crate::base::cargo::{built_binary, cargo, simulator, simulator_tests, workspace_tests};
use crate::base::sources::{files, root};
use crate::base::steps::{self, Outcome, Steps};
use crate::base::{optimised, prerequisites};
use crate::languages;
use crate::packages::{dist, nuget};
use crate::platforms::{arm, guest, macos, windows};
use crate::suites::{containers, dotnet, earlier, instructions, mutants, sanitize};

/// Simulated clusters of each profile, without a budget.
const SEEDS: u64 = 20_000;
/// With these for each minute of a budget, the simulator takes about a quarter of it on two processors.
const SEEDS_PER_MINUTE: u64 = 16;

/// What to run, and for how long.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Fit the seeds and the fuzzing to this time, and begin no step after it. Steps that find more come
    /// first. The command fails if a step has had no time left.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u32>,
    /// How long to fuzz each target. Default: 600, or one for each four minutes of the budget.
    #[arg(long, value_name = "SECONDS")]
    fuzz_seconds: Option<u64>,
    /// The first of the simulator's seeds. Other seeds find other faults.
    #[arg(long, default_value_t = 0, value_name = "SEED")]
    first_seed: u64,
    /// Run only the steps with this in their name; may be repeated.
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
}

/// Runs the long steps. True when all have run and passed.
pub(crate) fn run(Args { minutes, fuzz_seconds, first_seed, only }: Args) -> Result<bool> {
    prerequisites::for_tests(false)?;
    let minutes = minutes.map(u64::from);
    let mut steps = Steps::only(only).within(minutes.map(Duration::from_mins));
    let count = minutes.map_or(SEEDS, |minutes| minutes * SEEDS_PER_MINUTE);
    let seeds = format!("{first_seed}..{}", first_seed.saturating_add(count));
    for profile in
        ["swarm", "belonging", "releases", "ci", "mixed", "pipelining", "damage", "overload", "nightly"]
    {
        steps.run(&format!("simulator: {profile}"), || steps::command(&mut simulator(&seeds, profile)));
    }
    let rsl = built_binary("release", "rsl");
    steps.after_build(|| optimised::rsl().map(drop), demos_and_conformance(&rsl));
    steps.run("ageing", || languages::age(100).map(Outcome::check));
    containers::add_nightly_steps(&mut steps);
    let fuzz_seconds = fuzz_seconds.or(minutes.map(|minutes| minutes.div_ceil(4))).unwrap_or(600);
    for target in fuzz_targets()? {
        steps.run(&format!("fuzz {target}"), || fuzz(&target, fuzz_seconds));
    }
    steps.run("instructions", || {
        prerequisites::install(&[prerequisites::VALGRIND])?;
        instructions::run(false, None).map(|()| Outcome::check(true))
    });
    crate::suites::upgrades::all(&mut steps, &rsl, &plans()?);
    steps.run("sanitizers", || Ok(Outcome::check(sanitize::run(Vec::new())?)));
    steps.run("get .NET", get_dotnet);
    steps.run("long tests", long_tests);
    steps.run("long tests, optimised", optimised_tests);
    steps.run("mutants", || Ok(Outcome::check(mutants::run(&mutants::Options::all())?)));
    Ok(steps.summary())
}

/// Runs the steps for Windows, ARM, macOS, every .NET runtime, guests and packages. True when all passed.
pub(crate) fn release(only: Vec<String>) -> Result<bool> {
    prerequisites::for_tests(false)?;
    let mut steps = Steps::only(only);
    steps.run("get .NET", get_dotnet);
    earlier::add_steps(&mut steps);
    windows::add_steps(&mut steps, true);
    steps.run("managed bindings, everywhere", || Ok(Outcome::check(dotnet::run(dotnet::Args::thorough())?)));
    arm::add_steps(&mut steps);
    macos::add_steps(&mut steps);
    guest::add_steps(&mut steps, None);
    dist::add_steps(&mut steps);
    crate::packages::crates::add_steps(&mut steps);
    steps.run("package of the managed bindings", || Ok(Outcome::check(nuget::run(true)?)));
    steps.run("licences, bans, sources", || {
        steps::command(
            prerequisites::cargo_tool("deny", "0.22.3")?.args(["check", "licenses", "bans", "sources"]),
        )
    });
    steps.run("semver: the API of rsl-core", earlier::compare_rust_api);
    Ok(steps.summary())
}

/// The SDK, and .NET Core 3.1.
fn get_dotnet() -> Result<Outcome> {
    managed::Sdk::get()?;
    steps::command(&mut Command::new(root().join(managed::GET_CORE)))
}

/// The ignored tests, except those that have a step of their own.
fn long_tests() -> Result<Outcome> {
    prerequisites::install(&[("ip", "iproute2"), ("curl", "curl")])?;
    let mut command = workspace_tests();
    command.args(["--", "--ignored", "--skip", "windows_"]);
    // These are not long. They are ignored only without the legacy source, and cannot run then.
    command.args(["--skip", "legacy_source_"]);
    native::build_workspace()?;
    steps::test_command(command.env(native::RSL_IS_BUILT, "yes"))
}

/// The large model checks, which need speed. Each takes gigabytes of memory, so they run one at a time.
fn optimised_tests() -> Result<Outcome> {
    steps::test_command(simulator_tests().args(["--", "--ignored", "--show-output", "--test-threads=1"]))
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
fn plans() -> Result<Vec<String>> {
    let sources = files(&root().join("migration/scenarios"), &[".toml"])?;
    let names = sources.iter().map(|source| source.path.trim_end_matches(".toml").to_owned());
    let names: Vec<String> = names.filter(|name| !name.starts_with("demo-")).collect();
    ensure!(!names.is_empty(), "no plan found");
    Ok(names)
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
    let mut command = prerequisites::cargo_tool("fuzz", "0.13.2")?;
    command.args(["run", "-s", "none", target, "--", &time]).current_dir(root().join("rsl-core"));
    steps::command(command.env("RUSTC_BOOTSTRAP", "1"))
}
