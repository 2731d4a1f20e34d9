//! `cargo xtask arm`: builds for Linux on aarch64 and runs the unit tests in an emulator.

use anyhow::Result;
use compat_support::windows::{cross, cross_target};

use crate::base::cargo::{SIMULATOR, SIMULATOR_UNIT_TESTS, UNIT_TESTED};
use crate::base::steps::{self, Outcome, Steps};

const TARGET: &str = "aarch64-unknown-linux-gnu";

/// Builds library and tools, and runs the unit tests under qemu-user. True when all went well.
pub(crate) fn run() -> Result<bool> {
    let mut steps = Steps::default();
    add_steps(&mut steps);
    Ok(steps.summary())
}

/// Runs the steps, for `cargo xtask release` too.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("aarch64: library and tools", || {
        // With an example, dependencies have the same features as for the tests, so both steps share one
        // build.
        steps::command(for_products("build").args(["--lib", "--bins", "--example", "counter"]))
    });
    steps.run("aarch64: unit tests under qemu", unit_tests);
    steps.run("aarch64: simulator under qemu", || {
        let mut cargo = cargo("test");
        cargo.args(SIMULATOR).args(SIMULATOR_UNIT_TESTS);
        steps::test_command(cargo.args(["--", "--test-threads=2"]))
    });
}

fn cargo(command: &str) -> std::process::Command {
    let mut cargo = cross(TARGET);
    cargo.args(["cargo", command, "--quiet", "--target", TARGET, "--target-dir"]).arg(cross_target());
    cargo
}

fn for_products(command: &str) -> std::process::Command {
    let mut cargo = cargo(command);
    cargo.args(UNIT_TESTED.iter().flat_map(|package| ["--package", package]));
    cargo
}

fn unit_tests() -> Result<Outcome> {
    let mut cargo = for_products("test");
    cargo.args(["--no-fail-fast", "--lib", "--bins", "--", "--test-threads=2"]);
    // In qemu-user, starting a program that is not there succeeds.
    cargo.args(["--skip", "a_host_that_fails_hangs_or_is_missing_is_reported"]);
    steps::test_command(&mut cargo)
}
