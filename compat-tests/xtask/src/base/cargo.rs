//! The commands of cargo that several steps share.

use std::env;
use std::path::PathBuf;
use std::process::Command;

pub(crate) use compat_support::native::cargo;
use compat_support::native::{self, root};

/// The packages whose unit tests run on every system, besides the [`SIMULATOR`].
pub(crate) const UNIT_TESTED: [&str; 10] = [
    "rsl-core",
    "rsl-core-protocol",
    "rsl-core-storage",
    "rsl-core-node",
    "rsl-core-system",
    "rsl-core-net",
    "legacy-model",
    "rsl-ffi",
    "rsl-tool",
    "rsl-cli",
];

/// Selects every test program. The slow ones have `test = false`, which keeps them out of a plain
/// `cargo test`, and also out of `--tests` and `--all-targets`.
const ALL_PROGRAMS: [&str; 4] = ["--lib", "--bins", "--test", "*"];

/// The build of the simulator, its tests and the model checks, which take ten times as long without
/// optimisation.
pub(crate) const SIMULATOR: [&str; 4] = ["--profile", "checked", "--package", "rsl-sim"];

/// The simulator's unit tests. They compile the simulator anew, and a lower optimisation saves much more time
/// there than it costs.
pub(crate) const SIMULATOR_UNIT_TESTS: [&str; 3] =
    ["--lib", "--config", "profile.checked.package.rsl-sim.opt-level=1"];

/// `cargo test` for every program but those of [`simulator_tests`].
pub(crate) fn workspace_tests() -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast"]).args(native::TESTED).args(ALL_PROGRAMS);
    command
}

/// `cargo test` for the simulator's tests and the model checks.
pub(crate) fn simulator_tests() -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast"]).args(SIMULATOR).args(ALL_PROGRAMS);
    command
}

/// [`simulator_tests`] without the unit tests.
pub(crate) fn simulator_test_programs() -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast"]).args(SIMULATOR).args(["--bins", "--test", "*"]);
    command
}

/// `cargo test` for the [`SIMULATOR_UNIT_TESTS`].
pub(crate) fn simulator_unit_tests() -> Command {
    let mut command = cargo();
    command.arg("test").args(SIMULATOR).args(SIMULATOR_UNIT_TESTS);
    command
}

/// Builds the simulator and runs seeds.
pub(crate) fn simulator(seeds: &str, profile: &str) -> Command {
    let mut command = cargo();
    command.args(["run", "--quiet"]).args(SIMULATOR);
    command.args(["--", "--seeds", seeds, "--profile", profile]);
    command
}

/// Runs test programs of this package, from the build of the whole workspace if there is one.
pub(crate) fn own_tests(programs: &[&str]) -> Command {
    let mut command = cargo();
    command.args(["test", "--no-fail-fast"]).args(programs.iter().flat_map(|program| ["--test", program]));
    if native::is_workspace_built() {
        command.args(native::TESTED).env(native::RSL_IS_BUILT, "yes");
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
