//! `cargo xtask crates`: packages the crates for a registry, publishes nothing, and uses them outside of the
//! checkout.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use compat_support::sample::{Sample, counters_agree};

use crate::base::cargo::cargo;
use crate::base::sources::root;
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::contents::VERSION;

/// The libraries of the workspace that go to a registry.
pub(crate) const LIBRARIES: [&str; 16] = [
    "legacy-model",
    "rsl-core",
    "rsl-core-net",
    "rsl-core-node",
    "rsl-core-protocol",
    "rsl-core-storage",
    "rsl-core-system",
    "rsl-core-tracing",
    "rsl-ffi",
    "rsl-heap",
    "rsl-persistent-memory",
    "rsl-rdma",
    "rsl-sim",
    "rsl-tool",
    "rsl-windows-chain",
    "rsl-windows-pipe",
];
/// The package of the tool, which goes there too.
pub(crate) const TOOL: &str = "rsl-cli";
/// The largest package that crates.io takes.
const MOST_BYTES: u64 = 10_000_000;

/// Runs the steps: all, or those with one of `only` in their name. True when they passed.
pub(crate) fn run(only: Vec<String>) -> bool {
    let mut steps = Steps::only(only);
    add_steps(&mut steps);
    steps.summary()
}

/// The packages hold the files of the checkout; the git address has those of its last commit.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("crates, packaged and verified", package);
    steps.run("crates, from their packages", from_packages);
    steps.run("crates, from a git address", from_git);
    steps.run("crates, the tool from the checkout", from_checkout);
}

fn package() -> Result<Outcome> {
    // Cargo takes a version for unchanging: in a directory that it knows, it would verify against the
    // packages of an earlier run.
    let fresh = tempfile::tempdir()?;
    let mut command = cargo();
    command.args(["package", "--locked", "--allow-dirty"]).env("CARGO_BUILD_BUILD_DIR", fresh.path());
    steps::command(command.args(LIBRARIES.iter().chain(&[TOOL]).flat_map(|name| ["--package", name])))
}

fn from_packages() -> Result<Outcome> {
    let place = tempfile::tempdir()?;
    let place = place.path();
    let mut install = as_if_published(place)?;
    install.args(["install", "--path"]).arg(unpack(TOOL, place)?);
    let demo = demo(install, place)?;
    service(as_if_published(place)?, &format!("version = \"{VERSION}\""), place)?;
    Ok(demo)
}

/// Cargo clones the repository, so this finds files that are missing in a clone.
fn from_git() -> Result<Outcome> {
    let asked = |words: &[&str]| -> Result<String> {
        let output = Command::new("git").args(words).current_dir(root()).output().context("git")?;
        ensure!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    let address = format!("file://{}", asked(&["rev-parse", "--path-format=absolute", "--git-common-dir"])?);
    let commit = asked(&["rev-parse", "HEAD"])?;
    let place = tempfile::tempdir()?;
    let place = place.path();
    let mut install = cargo_in(place);
    install.args(["install", "--locked", TOOL, "--git", &address, "--rev", &commit]);
    let demo = demo(install, place)?;
    service(cargo_in(place), &format!("git = \"{address}\", rev = \"{commit}\""), place)?;
    Ok(demo)
}

/// The installation that the README shows.
fn from_checkout() -> Result<Outcome> {
    let place = tempfile::tempdir()?;
    let mut install = cargo_in(place.path());
    install.args(["install", "--locked", "--path"]).arg(root().join("migration"));
    demo(install, place.path())
}

/// Cargo outside of the checkout. It shares our target directory, where the crates of others are compiled
/// already.
fn cargo_in(place: &Path) -> Command {
    let mut cargo = cargo();
    cargo.current_dir(place).env("CARGO_TARGET_DIR", native::target());
    cargo
}

/// The same, with the packages of the libraries in place of those of the registry.
fn as_if_published(place: &Path) -> Result<Command> {
    let mut patch = String::from("[patch.crates-io]\n");
    for name in LIBRARIES {
        patch += &format!("{name}.path = '{}'\n", unpack(name, place)?.display());
    }
    fs::create_dir_all(place.join(".cargo"))?;
    fs::write(place.join(".cargo/config.toml"), patch)?;
    Ok(cargo_in(place))
}

/// Unpacks a package below `place`; gives its directory.
fn unpack(name: &str, place: &Path) -> Result<PathBuf> {
    let name = format!("{name}-{VERSION}");
    let package = native::target().join(format!("package/{name}.crate"));
    let bytes = fs::metadata(&package).with_context(|| format!("{name} is not packaged"))?.len();
    ensure!(bytes <= MOST_BYTES, "{name} has {bytes} bytes: too large for crates.io");
    native::run(Command::new("tar").arg("-xzf").arg(package).arg("-C").arg(place))?;
    Ok(place.join(name))
}

/// Completes a `cargo install` of the tool, and runs its demo. Optimising would take minutes and show nothing
/// more.
fn demo(mut install: Command, place: &Path) -> Result<Outcome> {
    native::run(install.args(["--debug", "--root"]).arg(place))?;
    steps::command(Command::new(place.join("bin/rsl")).arg("demo").current_dir(place))
}

/// Builds the counter as a project that gets `rsl-core` from `source`, and sees three replicas agree.
fn service(mut cargo: Command, source: &str, place: &Path) -> Result<()> {
    let project = place.join("service");
    fs::create_dir_all(project.join("src"))?;
    fs::copy(root().join("rsl-core/examples/counter.rs"), project.join("src/main.rs"))?;
    let manifest = format!(
        "[package]\nname = \"counter-service\"\nedition = \"2024\"\n\n\
         [dependencies]\nbytes = \"1\"\nrsl-core = {{ {source} }}\n"
    );
    fs::write(project.join("Cargo.toml"), manifest)?;
    native::run(cargo.arg("build").current_dir(&project))?;
    let program = native::target().join("debug/counter-service");
    let start = |number| Sample::start(Command::new(&program).arg(number).current_dir(&project));
    counters_agree(["1", "2", "3"].into_iter().map(start).collect::<Result<_>>()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    #[test]
    fn every_crate_for_a_registry_is_packaged() {
        let output = cargo().args(["metadata", "--format-version", "1", "--no-deps"]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
        let published =
            metadata["packages"].as_array().unwrap().iter().filter(|package| package["publish"].is_null());
        let names: BTreeSet<&str> = published.map(|package| package["name"].as_str().unwrap()).collect();
        assert_eq!(names, LIBRARIES.into_iter().chain([TOOL]).collect());
    }

    /// A crate that is missing there would drop out of `cargo build` and `cargo test` unnoticed.
    #[test]
    fn every_crate_but_this_one_is_a_default_member() {
        let manifest: toml::Table = fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
        let list = |key: &str| manifest["workspace"][key].as_array().unwrap().clone();
        assert_eq!(
            list("members"),
            [
                list("default-members"),
                ["compat-tests", "compat-tests/support", "compat-tests/xtask"].map(Into::into).to_vec()
            ]
            .concat()
        );
    }
}
