//! Formats, lints and tests the examples that are projects of their own.
//!
//! Cargo picks the features of dependencies for each workspace, so each project would compile the library
//! again. Copies of them in one workspace share it. They build in our target directory, which already has
//! half of their dependencies.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::native::{self, cargo};
use toml::{Table, Value, toml};

use crate::base::sources::{Source, files, root};
use crate::base::steps::{self, Outcome};

/// Writes the workspace, and compiles it. Clippy is the compiler of the examples themselves, because
/// `cargo clippy` would check all their dependencies a second time.
pub(crate) fn build() -> Result<Outcome> {
    build_with(&[])
}

/// Like [`build`], for a large state in `http-store`. Its own crate has the code that encodes the values.
pub(crate) fn build_with_optimised_store() -> Result<Outcome> {
    build_with(&["--config", "profile.dev.package.http-store.opt-level=2"])
}

fn build_with(arguments: &[&str]) -> Result<Outcome> {
    let sources = files(&directory(), &[""])?;
    write_workspace(&workspace(), &projects(&sources), &sources)?;
    steps::command(in_workspace(&["build", "--all-targets"]).args(arguments))
}

/// Checks the format, and runs the tests in the workspace that [`build`] has written.
pub(crate) fn test() -> Result<Outcome> {
    let mut outcome = Outcome::none();
    for project in projects(&files(&directory(), &["Cargo.toml"])?) {
        let manifest = directory().join(project).join("Cargo.toml");
        outcome =
            outcome.and(steps::command(cargo().args(["fmt", "--check", "--manifest-path"]).arg(manifest))?);
    }
    Ok(outcome.and(steps::test_command(&mut in_workspace(&["test", "--no-fail-fast"]))?))
}

fn directory() -> PathBuf {
    root().join("rsl-core/examples")
}

fn workspace() -> PathBuf {
    native::target().join("examples/workspace")
}

fn projects(sources: &[Source]) -> Vec<&str> {
    sources.iter().filter_map(|file| file.path.strip_suffix("/Cargo.toml")).collect()
}

fn in_workspace(arguments: &[&str]) -> Command {
    let mut command = cargo();
    command.args(arguments).args(["--quiet", "--target-dir"]).arg(native::target());
    command.current_dir(workspace()).env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    command
}

fn write_workspace(workspace: &Path, projects: &[&str], sources: &[Source]) -> Result<()> {
    if workspace.exists() {
        fs::remove_dir_all(workspace)?;
    }
    let write = |path: &str, text: &str| {
        let path = workspace.join(path);
        fs::create_dir_all(path.parent().unwrap_or(workspace))?;
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    };
    let mut locks = Vec::new();
    for Source { path, text } in sources {
        if path.ends_with("/Cargo.lock") {
            locks.push(&text[..]);
        } else if path.ends_with("/Cargo.toml") {
            write(path, &member_manifest(text).with_context(|| path.clone())?.to_string())?;
        } else {
            write(path, text)?;
        }
    }
    let members = projects.to_vec();
    let manifest = toml! {
        [workspace]
        resolver = "3"
        members = (members)
        [profile.dev]
        debug = false
        // As in our own workspace. The containers move hundreds of megabytes through these.
        [profile.dev.package]
        crc-fast.opt-level = 2
        zlib-rs.opt-level = 2
    };
    write("Cargo.toml", &manifest.to_string())?;
    write("Cargo.lock", &joint_lock(&locks)?.to_string())?;
    // Otherwise clippy finds the rules for the engine in a directory above.
    write("clippy.toml", "")
}

/// The manifest of a project as a member of the workspace, with warnings as errors.
fn member_manifest(text: &str) -> Result<Table> {
    let mut manifest: Table = text.parse()?;
    manifest.remove("workspace");
    manifest.extend(toml! { lints.rust.warnings = "deny" });
    let library = manifest.get_mut("dependencies").and_then(|all| all.get_mut("rsl-core")?.get_mut("path"));
    *library.context("it has no path to rsl-core")? =
        root().join("rsl-core").to_string_lossy().as_ref().into();
    Ok(manifest)
}

/// The packages of all lock files. Cargo keeps their versions, and finds their dependencies again.
pub(super) fn joint_lock(locks: &[&str]) -> Result<Table> {
    let mut packages = BTreeMap::new();
    for lock in locks {
        let listed = lock.parse::<Table>()?.remove("package").context("a lock file has no packages")?;
        for mut package in listed.try_into::<Vec<Table>>()? {
            package.remove("dependencies");
            packages.insert(["name", "version"].map(|key| package.get(key).map(Value::to_string)), package);
        }
    }
    let packages: Vec<_> = packages.into_values().collect();
    Ok(toml! {
        version = 4
        package = (packages)
    })
}
