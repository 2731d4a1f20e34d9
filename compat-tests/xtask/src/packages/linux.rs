//! Builds for Linux as others get them: for glibc 2.28 and later, whatever this machine has.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use compat_support::windows::cross_target;

use crate::base::tools::{cross_zigbuild, tool};
use crate::packages::{contents, profile};

/// The oldest glibc that the builds run with.
const GLIBC: (u32, u32) = (2, 28);
/// The profile that the libraries beside it were built with, if there was one.
pub(crate) const PROFILE: &str = "librsl.profdata";

/// A processor that there are packages for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Processor {
    X86,
    Arm,
}

impl Processor {
    pub(crate) const ALL: [Processor; 2] = [Processor::X86, Processor::Arm];

    /// The name that Linux, Rust and rpm have for it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Processor::X86 => "x86_64",
            Processor::Arm => "aarch64",
        }
    }

    /// The name in .deb packages.
    pub(crate) fn debian(self) -> &'static str {
        match self {
            Processor::X86 => "amd64",
            Processor::Arm => "arm64",
        }
    }

    /// Rust's name for Linux on it.
    pub(crate) fn linux(self) -> String {
        format!("{}-unknown-linux-gnu", self.name())
    }
}

/// Where the builds for a processor go.
fn target(processor: Processor) -> PathBuf {
    match processor {
        Processor::X86 => native::target().join("package"),
        Processor::Arm => cross_target(),
    }
}

/// The directory that holds the libraries and `rsl`, when they have been built.
pub(crate) fn directory(processor: Processor) -> PathBuf {
    target(processor).join(processor.linux()).join("shipped")
}

/// Builds the libraries and `rsl`; gives the directory they are in.
pub(crate) fn build(processor: Processor) -> Result<PathBuf> {
    let shipped = library(processor)?;
    let mut build = zigbuild(processor, "zigbuild");
    build.args(["--package", "rsl-cli", "--bins"]);
    compile(build, &target(processor), "")?;
    fs::copy(target(processor).join(processor.linux()).join("release/rsl"), shipped.join("rsl"))?;
    check_glibc(&shipped.join("rsl"))?;
    Ok(shipped)
}

/// Builds only the libraries, with the name of the installed one; gives the directory they are in.
pub(crate) fn library(processor: Processor) -> Result<PathBuf> {
    ensure!(cfg!(all(target_os = "linux", target_arch = "x86_64")), "packages are made on Linux x86_64");
    let profile = match processor {
        Processor::X86 => profile::get()?,
        // A profile fits only the processor and the compiler that it was recorded with.
        Processor::Arm => None,
    };
    let flag = profile.as_ref().map(|file| format!("-Cprofile-use={}", file.display()));
    let mut build = zigbuild(processor, "rustc");
    build.env("RSL_SONAME", contents::soname());
    let own_target = target(processor).join("library");
    compile_library(build, &own_target, &flag.unwrap_or_default())?;
    let built = own_target.join(processor.linux()).join("release");
    check_glibc(&built.join("librsl.so"))?;

    let shipped = directory(processor);
    if shipped.exists() {
        fs::remove_dir_all(&shipped)?;
    }
    fs::create_dir_all(&shipped)?;
    if let Some(profile) = profile {
        profile::check_used(&built.join("librsl.a"))?;
        fs::copy(profile, shipped.join(PROFILE))?;
    }
    for name in ["librsl.so", "librsl.a"] {
        fs::copy(built.join(name), shipped.join(name))?;
    }
    Ok(shipped)
}

/// `cargo xtask library`. True.
pub(crate) fn run() -> Result<bool> {
    println!("in {}", library(Processor::X86)?.display());
    Ok(true)
}

/// A command of cargo that links for the oldest glibc.
fn zigbuild(processor: Processor, name: &str) -> Command {
    let triple = processor.linux();
    let mut command = match processor {
        Processor::X86 => {
            let mut zigbuild = tool("cargo-zigbuild");
            // cargo-zigbuild turns this default off, and the symbols then differ from those in the profile.
            zigbuild.args([name, "--config", "target-applies-to-host=true"]);
            zigbuild
        }
        Processor::Arm => cross_zigbuild(&triple, name),
    };
    command.arg("--target").arg(format!("{triple}.{}.{}", GLIBC.0, GLIBC.1));
    command
}

/// Completes and runs a `cargo rustc`. These options shape the names of the symbols, so the build that
/// records a profile needs the same ones.
pub(super) fn compile_library(mut build: Command, target: &Path, flag: &str) -> Result<()> {
    // Cargo optimises a library at link time only if it is not also built for Rust programs.
    build.args(["--package", "rsl-ffi", "--lib", "--crate-type", "cdylib,staticlib"]);
    build.env("CARGO_PROFILE_RELEASE_LTO", "fat").env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1");
    compile(build, target, flag)
}

fn compile(mut build: Command, target: &Path, flag: &str) -> Result<()> {
    build.args(["--release", "--locked", "--target-dir"]).arg(target);
    build.env("RUSTFLAGS", format!("{} {flag}", contents::short_paths()?)).env_remove("CARGO_BUILD_TARGET");
    ensure!(build.status().context("cargo cannot be started")?.success(), "this build fails: {build:?}");
    Ok(())
}

fn check_glibc(file: &Path) -> Result<()> {
    let needed = glibc(file)?;
    ensure!(needed <= GLIBC, "{} needs glibc {needed:?}", file.display());
    Ok(())
}

/// The newest glibc whose functions a library or program needs: every one has the version in which it came.
fn glibc(file: &Path) -> Result<(u32, u32)> {
    let output = Command::new("readelf").args(["--version-info", "--wide"]).arg(file).output();
    let output = output.context("readelf")?;
    ensure!(output.status.success(), "readelf: {}", String::from_utf8_lossy(&output.stderr));
    let newest = newest_glibc(&String::from_utf8_lossy(&output.stdout));
    newest.with_context(|| format!("{} names no version of glibc", file.display()))
}

fn newest_glibc(versions: &str) -> Option<(u32, u32)> {
    let names = versions.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_"));
    let numbers = names.filter_map(|name| {
        let mut parts = name.split('.').map(str::parse);
        Some((parts.next()?.ok()?, parts.next()?.ok()?))
    });
    numbers.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_of_glibc_counts() {
        let text = "  0x0010:   Name: GLIBC_2.9  Flags: none  Version: 7\n  0x0020:   Name: GLIBC_2.28  Flags: none\n  \
                    0x0030:   Name: GLIBC_2.2.5  Flags: none  Version: 2\n  0x0040: Name: GCC_3.0 Flags: none\n";
        assert_eq!(newest_glibc(text), Some((2, 28)));
        assert_eq!(newest_glibc("No version information found in this file."), None);
    }
}
