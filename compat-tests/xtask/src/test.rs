//! `cargo xtask test`: the tests and linters, and with `--rest` the other checks of CI.

use std::env;
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::{golden, native};

use crate::base::cargo::{built_binary, cargo, simulator, simulator_test_programs, simulator_unit_tests};
use crate::base::prerequisites;
use crate::base::sources::{files, root};
use crate::base::steps::{self, Outcome, Steps};
use crate::checks::spec::Selection;
use crate::checks::{clauses, tidy};
use crate::languages;
use crate::packages::install;
use crate::platforms::windows_headers;
use crate::suites::{containers, dotnet, examples, readme, test_programs};

/// Specification files whose clauses are all tested, deferred or exempt; a gap in them fails the run.
const COMPLETE: &[&str] =
    &["wire.md", "storage.md", "protocol.md", "transfer.md", "api.md", "cabi.md", "managed.md", "tls.md"];

/// The simulator's steps: what follows "simulator" in the name, the number of seeds, and the profile.
const SIMULATIONS: [(&str, u32, &str); 9] = [
    (", with any faults together", 2000, "swarm"),
    (", with the slips of operators", 700, "belonging"),
    (", with releases of a service", 200, "releases"),
    ("", 800, "ci"),
    (", with old replicas", 240, "mixed"),
    (", with many votes in flight", 400, "pipelining"),
    (", with damaged disks", 400, "damage"),
    (", with a minority down", 200, "minority"),
    (", with and without credit", 320, "overload"),
];

/// Incremental compilation lengthens a build from scratch, so the run turns it off, unless the caller has set
/// this variable.
const INCREMENTAL: &str = "CARGO_INCREMENTAL";

/// Which steps to run.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run what CI runs after the tests: the simulator with its tests, the model checks, and the checks of
    /// other features, the headers for Windows, the alerts, the installation, the examples, the manual and
    /// the containers.
    #[arg(long)]
    rest: bool,
    /// Run only the steps with this in their name, those of `--rest` too; may be repeated.
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
}

/// Installs what is missing, runs the steps and prints their summary. True when all passed.
pub(crate) fn run(Args { rest, only }: Args) -> Result<bool> {
    if env::var_os(INCREMENTAL).is_none() {
        // Tests start cargo too, so every descendant needs the setting. Safe Rust sets variables for a child
        // only.
        let mut again = Command::new(env::current_exe()?);
        again.args(env::args_os().skip(1)).env(INCREMENTAL, "0");
        // Optimising a crate in one piece is a fifth less work. The profile itself keeps many pieces, so that
        // an incremental build can reuse most of them.
        again.env("CARGO_PROFILE_CHECKED_CODEGEN_UNITS", "1");
        return Ok(again.status().context("xtask cannot start itself")?.success());
    }
    // A wrong directory fails now, and not after the build.
    let has_recordings = golden::dir()?.is_some();
    let is_selection = !only.is_empty();
    prerequisites::for_tests(!is_selection)?;
    let mut steps = Steps::only(only);
    if !rest {
        run_tests(&mut steps);
        if !has_recordings && steps.includes("tests") {
            steps.skip("golden tests", golden::LEFT_OUT);
        }
    }
    if rest || is_selection {
        run_rest(&mut steps);
    }
    Ok(steps.summary())
}

fn run_tests(steps: &mut Steps) {
    check_sources(steps);
    let mut programs = Vec::new();
    steps.run("tests, built", || {
        programs = test_programs::build()?;
        Ok(Outcome::check(true))
    });
    steps.run("tests in the documentation", || {
        steps::test_command(cargo().args(["test", "--quiet", "--doc"]).args(native::TESTED))
    });
    // From here on no other step needs cargo's lock of `target/debug`.
    steps.beside(lints(), |steps| {
        steps.run("tests", || test_programs::run(programs));
        test_products(steps);
    });
}

fn run_rest(steps: &mut Steps) {
    steps.run("library for the manual", || native::build_workspace().map(|()| Outcome::check(true)));
    let unit_tests = steps::when_idle(&simulator_unit_tests());
    let programs = steps::when_idle(&simulator_test_programs());
    // These steps only compute, and build outside of `target/debug`. So they can use the time in which the
    // others wait.
    let mut computing = vec![
        ("unit tests of the simulator".to_owned(), unit_tests),
        ("model checks, tests of the simulator".to_owned(), programs),
    ];
    computing.extend(simulations());
    steps.beside(computing, |steps| {
        steps.run("headers for Windows", windows_headers::check_usual);
        check_features(steps);
        steps.run("alerts", test_alerts);
        languages::guide::add_steps(steps);
        languages::add_on_disk_steps(steps);
        install::check(steps);
        readme::add_steps(steps);
        steps.run("examples, built", examples::build);
        steps.run("examples", examples::test);
        readme::add_store_step(steps);
        containers::add_step(steps);
    });
}

/// A step for each profile.
fn simulations() -> impl Iterator<Item = (String, Command)> {
    SIMULATIONS.into_iter().map(|(name, count, profile)| {
        let seeds = format!("0..{count}");
        (format!("simulator{name}, {seeds}"), steps::when_idle(&simulator(&seeds, profile)))
    })
}

/// The steps that run none of our code.
fn check_sources(steps: &mut Steps) {
    steps.run("format", || steps::command(cargo().args(["fmt", "--all", "--check"])));
    steps.run("lock files", lock_files);
    steps.run("tidy", || Ok(Outcome::check(tidy::run()?)));
    steps.run("clauses of complete files", || {
        let complete: Result<Vec<Selection>, String> = COMPLETE.iter().map(|file| file.parse()).collect();
        Ok(Outcome::check(clauses::run(&complete.map_err(anyhow::Error::msg)?, false)?))
    });
}

/// The runs of clippy.
fn lints() -> Vec<(String, Command)> {
    let mut commands = Vec::new();
    // No selection has both the unit tests and the programs with `test = false`.
    for (name, targets) in [("lints", "--all-targets"), ("lints of the slow programs", "--test=*")] {
        let mut clippy = cargo();
        clippy.args(["clippy", "--quiet", "--workspace", "--all-features", targets, "--", "-D", "warnings"]);
        commands.push((name.to_owned(), steps::when_idle(&clippy)));
    }
    commands
}

fn test_alerts() -> Result<Outcome> {
    let tests = root().join("docs/monitoring/rules.test.yml");
    steps::command(prerequisites::promtool()?.args(["test", "rules"]).arg(tests))
}

/// The core compiles without its default features.
fn check_features(steps: &mut Steps) {
    for features in ["", "replicated"] {
        let mut check = cargo();
        check.args(["check", "--quiet", "--package", "rsl-core"]);
        check.args(["--no-default-features", "--features", features]);
        steps.run(&format!("the core with the features [{features}]"), || steps::command(&mut check));
    }
}

/// The steps that use `rsl` and the library as the tests have built them.
fn test_products(steps: &mut Steps) {
    let rsl = built_binary("debug", "rsl");
    let waiting = vec![
        steps::named("host contract", &rsl, "conformance"),
        steps::named("host contract, version 3", &rsl, "conformance --protocol 3"),
        steps::named("host contract, legacy model", &rsl, "conformance --legacy-model"),
        steps::named("demo", &rsl, "demo"),
    ];
    // With `--only`, no earlier step may have built the program.
    if let Some((name, _)) = waiting.iter().find(|(name, _)| steps.includes(name))
        && let Err(error) = native::rsl()
    {
        return steps.run(name, || Err(error));
    }
    dotnet::add_build_step(steps);
    // The tests of the managed bindings take their ports above 30000, and the other steps below. The tests of
    // `Rsl.Replicated` take any there that seem free, so those other steps run one after another.
    steps.side_by_side(dotnet::add_steps, |steps| {
        steps.beside(waiting, |_| ());
        crate::packages::replicated_dotnet::add_steps(steps);
        languages::add_set_step(steps);
        crate::suites::upgrades::usual(steps, &rsl);
    });
}

/// A new dependency of the library outdates the lock files of packages outside of the workspace, and no other
/// step notices that.
fn lock_files() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for lock in files(root(), &["Cargo.lock"])? {
        let manifest = root().join(lock.path).with_extension("toml");
        let check = ["update", "--quiet", "--workspace", "--locked", "--manifest-path"];
        outcome = outcome.and(steps::command(cargo().args(check).arg(manifest))?);
    }
    Ok(outcome.with_tests())
}
