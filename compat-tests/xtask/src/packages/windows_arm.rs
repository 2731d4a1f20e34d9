//! Windows on ARM64: the DLL with its import library, and `rsl.exe`. Nothing here can run them.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use compat_support::windows::{built, cross_target};

use crate::base::tools::cross_zigbuild;
use crate::packages::{contents, windows_libraries};

/// The target triple.
pub(crate) const TARGET: &str = "aarch64-pc-windows-gnullvm";

/// Where the libraries go.
pub(crate) fn directory() -> PathBuf {
    native::target().join("windows-arm64")
}

/// Builds `rsl.dll`, `rsl.lib`, `rsl.def` and `rsl.exe`. Needs what `cargo xtask windows` built.
pub(crate) fn build() -> Result<()> {
    let flags = format!("{} -Cdebuginfo=0 -Cstrip=debuginfo", contents::short_paths()?);
    let build = |command: &str, package: &[&str], more: &[OsString]| -> Result<()> {
        let mut cargo = cross_zigbuild(TARGET, command);
        cargo.args(["--release", "--locked", "--package"]).args(package).args(["--target", TARGET]);
        cargo.arg("--target-dir").arg(cross_target()).args(more).env("RUSTFLAGS", &flags);
        ensure!(cargo.status()?.success(), "{package:?} does not build for Windows on ARM64");
        Ok(())
    };
    build("zigbuild", &["rsl-cli", "--bins"], &[])?;
    // cargo-zigbuild keeps Rust's list of exports from zig, which then exports everything: it gets that of
    // the other DLL.
    let mut exports = OsString::from("-Clink-arg=");
    exports.push(built("rsl.def")?);
    build("rustc", &["rsl-ffi", "--lib", "--crate-type", "cdylib"], &["--".into(), exports])?;
    let (from, to) = (cross_target().join(TARGET).join("release"), directory());
    std::fs::create_dir_all(&to)?;
    for name in ["rsl.dll", "rsl.exe"] {
        std::fs::copy(from.join(name), to.join(name)).context(name)?;
    }
    windows_libraries::import_library(&to, "arm64")
}
