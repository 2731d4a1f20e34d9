//! Builds `librsl`, the tool `rsl` and the Rust programs against the library of one release.
//!
//! Each library gets a workspace of generated manifests, which name the unchanged sources. The workspaces
//! have the same lock file and target directory, so they share the crates of others. Every package has a name
//! of its own, because cargo would write programs of the same name to the same file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context as _, Result};
use compat_support::native::{self, cargo, root};
use toml::{Table, Value, toml};

use super::releases::{CURRENT, EARLIER, Release, V1_1, V1_3, directory};
use crate::suites::examples::joint_lock;

/// The examples that are projects of their own.
const PROJECTS: [&str; 4] = ["http-store", "job-queue", "locks", "sqlite"];
/// The programs in `compat-tests/earlier/rust`: the name, the file, and the release whose interface it uses.
const OWN_PROGRAMS: [(&str, &str, Release); 4] = [
    ("ledger", "main.rs", V1_1),
    ("overloaded", "overloaded.rs", V1_3),
    ("import", "import.rs", V1_3),
    ("shop", "shop.rs", V1_3),
];

/// The example `name` of the release `examples`, after [`build`].
pub(super) fn example(name: &str, examples: Release, library: Release) -> Command {
    Command::new(built().join(example_package(name, examples, library)))
}

/// One of the [`OWN_PROGRAMS`], after [`build`].
pub(super) fn own_program(name: &str, library: Release) -> Command {
    Command::new(built().join(package_name(name, library)))
}

/// The `rsl` of a release, after [`build_tool`].
pub(super) fn tool(release: Release) -> Command {
    Command::new(release.output().join("rsl"))
}

/// Builds `rsl` in the release's own workspace, so that its dependencies add no features to the programs.
pub(super) fn build_tool(release: Release) -> Result<()> {
    fs::create_dir_all(release.output())?;
    // The tools of all releases are written to the same file.
    let _lock = lock()?;
    release.extract()?;
    let mut command = cargo();
    command.args(["build", "--quiet", "--locked", "--package=rsl-cli", "--bin=rsl", "--target-dir"]);
    native::run(command.arg(directory().join("build")).current_dir(release.sources()))?;
    link_as(&built().join("rsl"), &release.output(), "rsl")
}

/// Builds the programs for this library, once in a process, and links `librsl.so` into its output.
pub(super) fn build(library: Release) -> Result<()> {
    static BUILT: Mutex<Vec<Release>> = Mutex::new(Vec::new());
    let mut already_built = BUILT.lock().expect("nothing panics under this lock");
    if already_built.contains(&library) {
        return Ok(());
    }
    fs::create_dir_all(library.output())?;
    // Another run of the check must not write the workspace while cargo reads it.
    let _lock = lock()?;
    for release in EARLIER {
        release.extract()?;
    }

    let workspace = directory().join("workspaces").join(library.name);
    write_workspace(&workspace, library)?;
    let own_sources = OWN_PROGRAMS.map(|(_, file, _)| own_source(file));
    native::run(Command::new("rustfmt").args(["--check", "--edition=2024"]).args(own_sources))?;
    let mut command = cargo();
    command.args(["build", "--quiet", "--bins", "--examples", "--target-dir"]).arg(directory().join("build"));
    // Clippy is the compiler, because `cargo clippy` would check all dependencies a second time.
    native::run(command.current_dir(workspace).env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"))?;

    let shared_library = built().join(format!("examples/lib{}.so", package_name("rsl", library)));
    link(&shared_library, &library.output())?;
    already_built.push(library);
    Ok(())
}

/// Makes this file the `librsl.so` of a directory.
pub(super) fn link(shared_library: &Path, directory: &Path) -> Result<()> {
    link_as(shared_library, directory, "librsl.so")
}

fn link_as(file: &Path, directory: &Path, name: &str) -> Result<()> {
    // A program that runs keeps the file that it has mapped.
    let stage = tempfile::tempdir_in(directory)?;
    fs::hard_link(file, stage.path().join(name))?;
    Ok(fs::rename(stage.path().join(name), directory.join(name))?)
}

fn lock() -> Result<File> {
    let file = File::create(directory().join("build.lock"))?;
    file.lock()?;
    Ok(file)
}

fn built() -> PathBuf {
    directory().join("build/debug")
}

fn own_source(file: &str) -> PathBuf {
    root().join("compat-tests/earlier/rust").join(file)
}

fn package_name(program: &str, library: Release) -> String {
    format!("{program}_on_{}", library.name).replace(['.', '-'], "_")
}

fn example_package(name: &str, examples: Release, library: Release) -> String {
    package_name(&format!("{name}_{}", examples.name), library)
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn read_manifest(directory: &Path) -> Result<Table> {
    let file = directory.join("Cargo.toml");
    Ok(fs::read_to_string(&file).with_context(|| text(&file))?.parse()?)
}

fn write_workspace(workspace: &Path, library: Release) -> Result<()> {
    let mut packages = vec![shared_library_package(library)?];
    for (name, file, interface) in OWN_PROGRAMS {
        if library.is_at_least(interface) {
            packages.push(own_package(name, file, library));
        }
    }
    for examples in library.runs_examples_of() {
        packages.push(counter_package(examples, library));
        for project in PROJECTS {
            packages.push(project_package(project, examples, library)?);
        }
    }
    let mut members = Vec::new();
    for Package { name, mut manifest } in packages {
        manifest.extend(toml! { package = { name = (name.clone()), edition = "2024" } });
        // The sources of a release were linted with its own rules.
        manifest.entry("lints").or_insert(toml! { clippy.all = "allow" }.into());
        fs::create_dir_all(workspace.join(&name))?;
        write_if_changed(&workspace.join(&name).join("Cargo.toml"), &manifest.to_string())?;
        members.push(name);
    }
    fs::write(workspace.join("Cargo.toml"), workspace_manifest(members, library)?.to_string())?;
    fs::write(workspace.join("Cargo.lock"), lock_of_all_releases()?.to_string())?;
    // Otherwise clippy finds the rules for the engine in a directory above.
    write_if_changed(&workspace.join("clippy.toml"), "")
}

/// Clippy compiles a package again if its manifest or its rules have a later time.
fn write_if_changed(file: &Path, contents: &str) -> Result<()> {
    if fs::read_to_string(file).is_ok_and(|present| present == contents) {
        return Ok(());
    }
    fs::write(file, contents).with_context(|| text(file))
}

/// It has the shared dependencies of the library's own workspace, to which `rsl-ffi` refers.
fn workspace_manifest(members: Vec<String>, library: Release) -> Result<Table> {
    let original = read_manifest(&library.sources())?;
    let mut dependencies: Table = original["workspace"]["dependencies"].clone().try_into()?;
    for (_, dependency) in &mut dependencies {
        if let Some(Value::String(path)) = dependency.get_mut("path") {
            *path = text(&library.sources().join(&*path));
        }
    }
    Ok(toml! {
        [workspace]
        resolver = "3"
        members = (members)
        dependencies = (dependencies)
        [profile.dev]
        debug = false
        incremental = false
        package.crc-fast.opt-level = 2
    })
}

fn lock_of_all_releases() -> Result<Table> {
    let mut locks = Vec::new();
    for release in EARLIER.into_iter().chain([CURRENT]) {
        for project in PROJECTS {
            let project = release.sources().join("rsl-core/examples").join(project);
            locks.push(fs::read_to_string(project.join("Cargo.lock"))?);
        }
        locks.push(fs::read_to_string(release.sources().join("Cargo.lock"))?);
    }
    joint_lock(&locks.iter().map(String::as_str).collect::<Vec<_>>())
}

struct Package {
    name: String,
    /// Without the table `package`.
    manifest: Table,
}

impl Package {
    /// A program that uses `rsl-core` with its default features.
    fn program(name: String, main: &Path, mut dependencies: Table, library: Release) -> Package {
        dependencies.extend(toml! { rsl-core.path = (text(&library.sources().join("rsl-core"))) });
        let manifest = toml! {
            bin = [{ name = (name.clone()), path = (text(main)) }]
            dependencies = (dependencies)
        };
        Package { name, manifest }
    }
}

/// `rsl-ffi`, as an example. With `--lib`, cargo would write the libraries of two job queues to one file.
fn shared_library_package(library: Release) -> Result<Package> {
    let name = package_name("rsl", library);
    let sources = library.sources().join("rsl-ffi");
    let mut manifest = read_manifest(&sources)?;
    manifest.retain(|key, _| ["dependencies", "target", "features"].contains(&key));
    let source = text(&sources.join("src/lib.rs"));
    manifest
        .extend(toml! { example = [{ name = (name.clone()), path = (source), crate-type = ["cdylib"] }] });
    Ok(Package { name, manifest })
}

fn own_package(name: &str, file: &str, library: Release) -> Package {
    let dependencies = toml! {
        serde = { version = "1", features = ["derive"] }
        serde_json = "1"
        tokio = { version = "1", features = ["macros", "rt-multi-thread", "time"] }
        tracing-subscriber = { version = "0.3", default-features = false, features = ["fmt"] }
    };
    let mut package = Package::program(package_name(name, library), &own_source(file), dependencies, library);
    package.manifest.extend(toml! { lints.rust.warnings = "deny" });
    package
}

fn counter_package(examples: Release, library: Release) -> Package {
    let main = examples.sources().join("rsl-core/examples/counter.rs");
    Package::program(example_package("counter", examples, library), &main, toml! { bytes = "1" }, library)
}

fn project_package(project: &str, examples: Release, library: Release) -> Result<Package> {
    let sources = examples.sources().join("rsl-core/examples").join(project);
    let dependencies = read_manifest(&sources)?["dependencies"].clone().try_into()?;
    let name = example_package(project, examples, library);
    let mut package = Package::program(name, &sources.join("src/main.rs"), dependencies, library);
    let own_library = sources.join("src/lib.rs");
    if own_library.exists() {
        let crate_name = project.replace('-', "_");
        package.manifest.extend(toml! { lib = { name = (crate_name), path = (text(&own_library)) } });
    }
    Ok(package)
}
