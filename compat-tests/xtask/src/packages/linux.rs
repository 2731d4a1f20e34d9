//! Builds for Linux as others get them: for glibc 2.28 and later, whatever this machine has.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use compat_support::windows::cross_target;

use crate::base::tools::{cross_zigbuild, tool};
use crate::packages::contents;

/// The oldest glibc that the builds run with.
const GLIBC: (u32, u32) = (2, 28);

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

/// Where the builds for a processor go. Those for ARM are made with the cross toolchain's Rust.
fn target(processor: Processor) -> PathBuf {
    match processor {
        Processor::X86 => native::target().join("package"),
        Processor::Arm => cross_target(),
    }
}

/// The directory that holds the libraries and `rsl`, when they have been built.
pub(crate) fn directory(processor: Processor) -> PathBuf {
    target(processor).join(processor.linux()).join("release")
}

/// Builds the library, with the name of the installed one, and `rsl`; gives the directory they are in.
pub(crate) fn build(processor: Processor) -> Result<PathBuf> {
    ensure!(cfg!(all(target_os = "linux", target_arch = "x86_64")), "packages are made on Linux x86_64");
    let triple = processor.linux();
    let mut build = match processor {
        Processor::X86 => {
            let mut zigbuild = tool("cargo-zigbuild");
            zigbuild.arg("zigbuild");
            zigbuild
        }
        Processor::Arm => cross_zigbuild(&triple, "zigbuild")?,
    };
    build.args(["--release", "--locked", "--package", "rsl-ffi", "--package", "rsl-cli", "--lib", "--bins"]);
    build.arg("--target").arg(format!("{triple}.{}.{}", GLIBC.0, GLIBC.1));
    build.arg("--target-dir").arg(target(processor));
    build.env("RSL_SONAME", contents::soname()).env("RUSTFLAGS", contents::short_paths()?);
    build.env_remove("CARGO_BUILD_TARGET");
    ensure!(build.status().context("cargo-zigbuild")?.success(), "the library does not build for {triple}");
    let built = directory(processor);
    for name in ["librsl.so", "rsl"] {
        let needed = glibc(&built.join(name))?;
        ensure!(needed <= GLIBC, "{name} for {} needs glibc {needed:?}", processor.name());
    }
    Ok(built)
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
