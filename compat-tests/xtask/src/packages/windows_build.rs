//! The library, the tool and the programs for Windows x86_64, under `target/windows/`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native::programs;
use compat_support::windows::{TARGET, cross, cross_target, directory, program};

use crate::packages::{contents, windows_libraries};

/// Cargo for Windows, optimised or not.
pub(crate) fn cross_cargo(command: &str) -> Command {
    let mut cargo = cross(TARGET);
    cargo.args(["cargo", command, "--quiet", "--target", TARGET, "--target-dir"]).arg(cross_target());
    cargo
}

/// Builds `rsl.dll`, its import libraries, the static library, `rsl.exe`, the C++ host and the samples.
pub(crate) fn build() -> Result<()> {
    let mut cargo = cross_cargo("build");
    // No directories of this machine, and no debug information that only gdb reads; names for backtraces
    // stay.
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
