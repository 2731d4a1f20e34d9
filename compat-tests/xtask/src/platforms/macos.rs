//! `cargo xtask macos`: `cargo check` of the crates for macOS on Apple silicon. Nothing is linked or run.

use anyhow::Result;
use compat_support::windows::{cross, cross_target};

use crate::base::steps::{self, Outcome, Steps};
use crate::packages::crates::{LIBRARIES, TOOL};

const TARGET: &str = "aarch64-apple-darwin";

/// Runs the check. True when it has passed.
pub(crate) fn run() -> bool {
    let mut steps = Steps::default();
    add_steps(&mut steps);
    steps.summary()
}

/// Runs the step, for `cargo xtask release` too.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("macOS: cargo check", check);
}

fn check() -> Result<Outcome> {
    let mut cargo = cross(TARGET);
    cargo
        .args(["cargo", "check", "--quiet", "--locked", "--target", TARGET, "--target-dir"])
        .arg(cross_target());
    cargo.args(LIBRARIES.iter().chain(&[TOOL]).flat_map(|name| ["--package", name]));
    steps::command(&mut cargo)
}
