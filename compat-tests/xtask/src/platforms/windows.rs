//! `cargo xtask windows`: the library, its tools and programs for Windows x86_64 under `target/windows/`, and
//! their tests under Wine.

use anyhow::Result;
use compat_support::golden;

use crate::base::cargo::{SIMULATOR, SIMULATOR_UNIT_TESTS, UNIT_TESTED, own_tests};
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::windows_build::{build, cross_cargo};
use crate::packages::{windows_arm, windows_package};
use crate::platforms::{windows_dotnet, windows_headers};

/// Builds everything, and with `test` tests it; only the steps with one of `only` in their name. True when
/// all went well.
pub(crate) fn run(test: bool, only: Vec<String>) -> Result<bool> {
    let mut steps = Steps::only(only);
    add_steps(&mut steps, test);
    Ok(steps.summary())
}

/// Runs the steps, for `cargo xtask release` too.
pub(crate) fn add_steps(steps: &mut Steps, test: bool) {
    steps.run("Windows: library and tools", || build().map(|()| Outcome::check(true)));
    steps.run("Windows: headers", windows_headers::check);
    if test {
        steps.run("Windows: unit tests under Wine", unit_tests);
        steps.run("Windows: simulator under Wine", simulator_tests);
        let name = "Windows: golden data under Wine";
        match golden::dir() {
            Ok(None) if steps.includes(name) => steps.skip(name, golden::LEFT_OUT),
            _ => steps.run(name, golden_tests),
        }
        steps.run("Windows: library for ARM64", || windows_arm::build().map(|()| Outcome::check(true)));
        steps.run("Windows: programs and sets under Wine", program_tests);
        windows_dotnet::add_steps(steps);
        steps.run("Windows: archive, used with CMake", windows_package::check);
    }
}

/// The unit tests of the crates that run on Windows.
fn unit_tests() -> Result<Outcome> {
    let mut cargo = cross_cargo("test");
    cargo.arg("--no-fail-fast").args(UNIT_TESTED.iter().flat_map(|package| ["--package", package]));
    cargo.args(["--package", "rsl-windows-pipe"]);
    // Processes of one prefix share a server, and time is short for elections: few at once.
    steps::test_command(cargo.args(["--lib", "--bins", "--", "--test-threads=2"]))
}

fn simulator_tests() -> Result<Outcome> {
    let mut cargo = cross_cargo("test");
    steps::test_command(cargo.args(SIMULATOR).args(SIMULATOR_UNIT_TESTS).args(["--", "--test-threads=2"]))
}

/// What legacy replicas wrote and said, read by the Windows build.
fn golden_tests() -> Result<Outcome> {
    let mut cargo = cross_cargo("test");
    cargo.args(["--no-fail-fast", "--package", "compat-tests", "--package", "rsl-cli"]);
    // The C++ trials need a compiler, so `program_tests` has their counterpart.
    steps::test_command(cargo.args(["--test", "golden", "--", "--skip", "[cpp]"]))
}

/// The tests of this machine that look at what was built, and run it under Wine.
fn program_tests() -> Result<Outcome> {
    let mut tests = own_tests(&["programs", "golden"]);
    tests.args(["--", "windows_", "--ignored", "--test-threads=1"]);
    steps::test_command(&mut tests)
}
