//! Runs `dotnet pack` on the project of a NuGet package. The project decides what the package holds.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use compat_support::managed::{self, Sdk};
use compat_support::native;

use crate::base::sources::root;
use crate::packages::contents::VERSION;

/// The runtime identifier of the machines that run these steps.
pub(super) const THIS_SYSTEM: &str = "linux-x64";

/// A file of a native build.
pub(super) struct NativeFile {
    /// The runtime identifier of its system.
    pub(super) runtime: &'static str,
    /// The name that the projects expect, which is the one that cargo gives it.
    pub(super) name: &'static str,
    pub(super) built: PathBuf,
}

impl NativeFile {
    pub(super) fn new(runtime: &'static str, name: &'static str, directory: &Path) -> NativeFile {
        NativeFile { runtime, name, built: directory.join(name) }
    }

    /// Whether it is the library that a service loads.
    pub(super) fn is_library(&self) -> bool {
        ["librsl.so", "rsl.dll"].contains(&self.name)
    }
}

/// Makes the package of a project file in the directory `feed`, and returns its path. Files for this system
/// alone go where `cargo build --release` puts them, so that the project finds them as it does for a user.
pub(super) fn pack(sdk: &Sdk, project: &str, natives: &[NativeFile], feed: &Path) -> Result<PathBuf> {
    let is_for_this_system = natives.iter().all(|file| file.runtime == THIS_SYSTEM);
    let stage = tempfile::tempdir()?;
    for file in natives {
        let below = if is_for_this_system { "release" } else { &format!("{}/native", file.runtime) };
        let directory = stage.path().join(below);
        fs::create_dir_all(&directory)?;
        fs::copy(&file.built, directory.join(file.name)).with_context(|| file.built.display().to_string())?;
    }

    let project = root().join(project);
    let mut command = sdk.msbuild();
    command.arg("pack").arg(&project).args(["-v:q", "-warnaserror"]);
    command.arg(format!("-p:RslOutput={}/", managed::output().display()));
    command.arg(format!("-p:PackageOutputPath={}", feed.display()));
    command.arg(no_registry());
    if is_for_this_system {
        command.env("CARGO_TARGET_DIR", stage.path());
    } else {
        command.arg(format!("-p:NativeLibraries={}", stage.path().display()));
    }
    native::run(&mut command)?;

    let name = project.file_stem().context("a project file")?.display();
    let package = feed.join(format!("{name}.{VERSION}.nupkg"));
    ensure!(package.is_file(), "{} was not made", package.display());
    println!("{}", package.display());
    Ok(package)
}

/// The option of `dotnet` that removes every source of packages.
pub(super) fn no_registry() -> String {
    format!("-p:RestoreConfigFile={}", root().join("compat-tests/toolchain/offline/NuGet.Config").display())
}
