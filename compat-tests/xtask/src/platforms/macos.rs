//! `cargo xtask macos`: `cargo check` of the crates for macOS on Apple silicon. Nothing is linked or run.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;

use crate::base::cargo::cargo;
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::crates::{LIBRARIES, TOOL};

const TARGET: &str = "aarch64-apple-darwin";
/// The release of Rust that is taken from conda-forge.
const CONDA_RUST: &str = "1.96";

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
    let mut cargo = if knows_target(Path::new("rustc")) { cargo() } else { cargo_of_conda()? };
    // Another release of Rust may build here, so this stays apart from the other builds.
    let directory = native::target().join("macos");
    cargo.args(["check", "--quiet", "--locked", "--target", TARGET, "--target-dir"]).arg(directory);
    cargo.args(LIBRARIES.iter().chain(&[TOOL]).flat_map(|name| ["--package", name]));
    // The C sources of `ring` need Apple's headers, and a check uses nothing that they would give.
    for tool in ["CC", "AR"] {
        cargo.env(format!("{tool}_{}", TARGET.replace('-', "_")), "true");
    }
    steps::command(&mut cargo)
}

/// Whether this compiler has the standard library of the target. It names the directory also when that is
/// missing.
fn knows_target(rustc: &Path) -> bool {
    let said = Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]).output();
    said.is_ok_and(|said| Path::new(String::from_utf8_lossy(&said.stdout).trim()).is_dir())
}

/// The cargo of conda-forge, which is installed beside the other cross toolchains at the first call.
fn cargo_of_conda() -> Result<Command> {
    let cache = env::var_os("RSL_CROSS_DIR").map(PathBuf::from);
    let cache =
        cache.or_else(|| Some(env::home_dir()?.join(".cache/rsl-cross"))).context("set RSL_CROSS_DIR")?;
    let prefix = std::path::absolute(cache.join(format!("macos-{CONDA_RUST}")))?;
    let bin = prefix.join("bin");
    if !knows_target(&bin.join("rustc")) {
        let mut create = Command::new("micromamba");
        create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
        create.arg("--prefix").arg(&prefix);
        create.args(["rust", &format!("rust-std-{TARGET}")].map(|name| format!("{name}={CONDA_RUST}")));
        let advice = format!(
            "there is no standard library for macOS: run `rustup target add {TARGET}`, or put `micromamba` on the path, \
             which gets it from conda-forge"
        );
        ensure!(create.status().context(advice.clone())?.success(), "micromamba has failed, so {advice}");
    }
    let (mut cargo, path) = (Command::new(bin.join("cargo")), env::var_os("PATH").unwrap_or_default());
    native::outside_of_cargo(cargo.current_dir(native::root()));
    // Its compiler links build scripts with the C compiler of the same directory.
    cargo
        .env("RUSTC", bin.join("rustc"))
        .env("PATH", env::join_paths([bin].into_iter().chain(env::split_paths(&path)))?);
    Ok(cargo)
}
