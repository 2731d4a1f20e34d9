//! `cargo xtask windows`: the library, its tools and programs for Windows x86_64 under `target/windows/`, and their tests
//! under Wine.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::contents;
use super::steps::{self, Outcome, Steps};
use super::test::{UNIT_TESTED, own_tests};
use super::{windows_arm, windows_headers, windows_libraries, windows_package};
use crate::golden;
use crate::native::programs;
use crate::windows::{TARGET, cross, cross_target, directory, program};

/// Builds everything, and with `test` tests it; only the steps with one of `only` in their name. True when all went well.
pub(crate) fn run(test: bool, only: Vec<String>) -> Result<bool> {
    let mut steps = Steps::only(only);
    add_steps(&mut steps, test);
    Ok(steps.summary())
}

/// Runs the steps, for `cargo xtask nightly` too.
pub(crate) fn add_steps(steps: &mut Steps, test: bool) {
    steps.run("Windows: library and tools", || build().map(|()| Outcome::check(true)));
    steps.run("Windows: headers", windows_headers::check);
    if test {
        steps.run("Windows: unit tests under Wine", unit_tests);
        let name = "Windows: golden data under Wine";
        match golden::dir() {
            Ok(None) if steps.includes(name) => steps.skip(name, golden::LEFT_OUT),
            _ => steps.run(name, golden_tests),
        }
        steps.run("Windows: library for ARM64", || windows_arm::build().map(|()| Outcome::check(true)));
        steps.run("Windows: programs and sets under Wine", program_tests);
        steps.run("Windows: archive, used with CMake", windows_package::check);
    }
}

/// Cargo for Windows, optimised or not.
fn cross_cargo(command: &str) -> Command {
    let mut cargo = cross(TARGET);
    cargo.args(["cargo", command, "--quiet", "--target", TARGET, "--target-dir"]).arg(cross_target());
    cargo
}

/// Builds `rsl.dll`, its import libraries, the static library, `rsl.exe`, the C++ host and the samples.
pub(crate) fn build() -> Result<()> {
    let mut cargo = cross_cargo("build");
    // No directories of this machine, and no debug information that only gdb reads; names for backtraces stay.
    cargo.env("RUSTFLAGS", format!("{} -Cdebuginfo=0 -Cstrip=debuginfo", contents::short_paths()?));
    let built = cargo.args(["--release", "--package", "rsl-ffi", "--package", "rsl-cli"]).status()?;
    ensure!(built.success(), "the library does not build for Windows");
    let (from, to) = (cross_target().join(TARGET).join("release"), directory());
    std::fs::create_dir_all(&to)?;
    for name in ["rsl.dll", "librsl.dll.a", "librsl.a", "rsl.exe"] {
        std::fs::copy(from.join(name), to.join(name)).context(name)?;
    }
    windows_libraries::import_library(&to, "x64")?;
    windows_libraries::static_library(&to)?;
    for (name, language, source) in programs()? {
        let output = to.join(name).with_extension("exe");
        program(language, &[source], &output)?;
        println!("{}", output.display());
    }
    Ok(())
}

/// The unit tests of the crates that run on Windows.
fn unit_tests() -> Result<Outcome> {
    let mut cargo = cross_cargo("test");
    cargo.arg("--no-fail-fast").args(UNIT_TESTED.iter().flat_map(|package| ["--package", package]));
    cargo.args(["--package", "rsl-windows-pipe"]);
    // Processes of one prefix share a server, and time is short for elections: few at once.
    steps::test_command(cargo.args(["--lib", "--bins", "--", "--test-threads=2"]))
}

/// What legacy replicas wrote and said, read by the Windows build.
fn golden_tests() -> Result<Outcome> {
    let mut cargo = cross_cargo("test");
    cargo.args(["--no-fail-fast", "--package", "compat-tests", "--package", "rsl-cli"]);
    let of_library = ["wire", "net", "disk", "restore", "corruption", "replay"];
    for test in of_library.into_iter().chain(["formats", "decode", "convert", "check_upgrade", "demo"]) {
        cargo.arg("--test").arg(format!("golden_{test}"));
    }
    steps::test_command(&mut cargo)
}

/// The tests of this machine that look at what was built, and run it under Wine.
fn program_tests() -> Result<Outcome> {
    let mut tests = own_tests(&["windows", "windows_libraries", "golden_cpp", "administration"]);
    tests.args(["--", "windows_", "--ignored", "--test-threads=1"]);
    steps::test_command(&mut tests)
}
