//! Builds the Rust examples of the previous release against the library of one release.
//!
//! Each library gets a workspace of generated manifests, and the sources change only by
//! [`CHANGELOG_STEPS`]. The workspaces have the same lock file and target directory, so they share the crates
//! of others. Every package has a name of its own, because cargo would write programs of the same name to the
//! same file.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native::{self, cargo};
use toml::{Table, toml};

use super::releases::{Release, directory, lock, write_if_changed};
use crate::base::sources::{Source, files};
use crate::suites::examples::joint_lock;

/// The examples that are projects of their own.
const PROJECTS: [&str; 4] = ["http-store", "job-queue", "locks", "sqlite"];

/// What the changelog asks of a project before it compiles with this library: the project, a text of its
/// `main.rs`, and the replacement. Both stores stay where they are, because the way back needs them there.
const CHANGELOG_STEPS: [(&str, &str, &str); 3] = [
    (
        "job-queue",
        r#"Queue::open(format!("queue-data/store-{id}").as_ref())?"#,
        r#"format!("queue-data/store-{id}")"#,
    ),
    ("job-queue", "start_on_disk(settings, store)", "start_on_disk(settings.store(store), Queue::open)"),
    ("sqlite", "start_on_disk(settings, database)", "start_on_disk(settings, |_| StoreResult::Ok(database))"),
];

/// Builds all examples, so that they share the library, and returns the one with this name.
pub(super) fn build(name: &str, library: Release) -> Result<Command> {
    let _lock = lock()?;
    let workspace = directory().join("workspaces").join(library.to_string());
    write_workspace(&workspace, library)?;
    let target = directory().join("build");
    let mut command = cargo();
    native::run(
        command.args(["build", "--quiet", "--bins", "--target-dir"]).arg(&target).current_dir(workspace),
    )?;
    Ok(Command::new(target.join("debug").join(package_name(name, library))))
}

fn package_name(example: &str, library: Release) -> String {
    format!("{example}_on_{library}").replace(['.', '-'], "_")
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn write_workspace(workspace: &Path, library: Release) -> Result<()> {
    let examples = Release::Previous.sources().join("rsl-core/examples");
    let counter = package_name("counter", library);
    let mut manifests = vec![(
        counter.clone(),
        manifest(counter, &examples.join("counter.rs"), toml! { bytes = "1" }, library),
    )];
    for project in PROJECTS {
        let (name, mut sources) = (package_name(project, library), examples.join(project));
        if library == Release::Current && CHANGELOG_STEPS.iter().any(|step| step.0 == project) {
            let copy = directory().join("adapted").join(project);
            copy_and_adapt(project, &sources, &copy)?;
            sources = copy;
        }
        manifests.push((name, project_manifest(project, &sources, library)?));
    }
    let mut members = Vec::new();
    for (name, manifest) in manifests {
        fs::create_dir_all(workspace.join(&name))?;
        write_if_changed(&workspace.join(&name).join("Cargo.toml"), &manifest.to_string())?;
        members.push(name);
    }
    let manifest = toml! {
        [workspace]
        resolver = "3"
        members = (members)
        [profile.dev]
        debug = false
        incremental = false
        package.crc-fast.opt-level = 2
    };
    fs::write(workspace.join("Cargo.toml"), manifest.to_string())?;
    Ok(fs::write(workspace.join("Cargo.lock"), lock_of_both_releases()?.to_string())?)
}

fn copy_and_adapt(project: &str, original: &Path, copy: &Path) -> Result<()> {
    for Source { path, mut text } in files(original, &[".rs", "Cargo.toml"])? {
        for (_, old, new) in CHANGELOG_STEPS.iter().filter(|step| step.0 == project && path == "src/main.rs")
        {
            ensure!(text.contains(old), "{project} lacks `{old}`");
            text = text.replace(old, new);
        }
        let file = copy.join(path);
        fs::create_dir_all(file.parent().unwrap_or(copy))?;
        write_if_changed(&file, &text)?;
    }
    Ok(())
}

fn lock_of_both_releases() -> Result<Table> {
    let mut locks = Vec::new();
    for release in [Release::Previous, Release::Current] {
        for project in PROJECTS {
            let project = release.sources().join("rsl-core/examples").join(project);
            locks.push(fs::read_to_string(project.join("Cargo.lock"))?);
        }
        locks.push(fs::read_to_string(release.sources().join("Cargo.lock"))?);
    }
    joint_lock(&locks.iter().map(String::as_str).collect::<Vec<_>>())
}

/// That of a program which uses `rsl-core` with its default features.
fn manifest(name: String, main: &Path, mut dependencies: Table, library: Release) -> Table {
    dependencies.extend(toml! { rsl-core.path = (text(&library.sources().join("rsl-core"))) });
    toml! {
        package = { name = (name.clone()), edition = "2024" }
        bin = [{ name = (name), path = (text(main)) }]
        dependencies = (dependencies)
    }
}

fn project_manifest(project: &str, sources: &Path, library: Release) -> Result<Table> {
    let file = sources.join("Cargo.toml");
    let original: Table = fs::read_to_string(&file).with_context(|| text(&file))?.parse()?;
    let dependencies = original["dependencies"].clone().try_into()?;
    let mut manifest =
        manifest(package_name(project, library), &sources.join("src/main.rs"), dependencies, library);
    let own_library = sources.join("src/lib.rs");
    if own_library.exists() {
        let crate_name = project.replace('-', "_");
        manifest.extend(toml! { lib = { name = (crate_name), path = (text(&own_library)) } });
    }
    Ok(manifest)
}
