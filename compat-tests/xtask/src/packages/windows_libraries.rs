//! What Visual Studio links with: the import library of `rsl.dll`, and the static library in Microsoft's ABI.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;
use compat_support::windows::{STATIC_MSVC, cross, cross_target, exports_and_imports};

use crate::packages::contents;

/// Writes `rsl.def`, from which any toolchain makes its import library, and `rsl.lib`, the one of Microsoft's
/// linker, for the `rsl.dll` there. `machine` is its processor in that linker's words.
///
/// llvm-lib writes the short form that Microsoft's own tool writes. That of binutils is spread over sections
/// that `/OPT:REF` may take apart.
pub(crate) fn import_library(directory: &Path, machine: &str) -> Result<()> {
    let (exports, _) = exports_and_imports(&directory.join("rsl.dll"))?;
    let text = format!("LIBRARY rsl.dll\nEXPORTS\n    {}\n", exports.join("\n    "));
    std::fs::write(directory.join("rsl.def"), text)?;
    let mut tool = Command::new("llvm-lib-19");
    tool.current_dir(directory).args(["/def:rsl.def", "/out:rsl.lib"]).arg(format!("/machine:{machine}"));
    native::run(&mut tool)
}

/// Builds the static library in Microsoft's ABI, under the name that it has in legacy packages.
pub(crate) fn static_library(directory: &Path) -> Result<()> {
    const TARGET: &str = "x86_64-pc-windows-msvc";
    let mut cargo = cross(TARGET);
    cargo.args(["cargo", "rustc", "--quiet", "--release", "--package", "rsl-ffi", "--lib"]);
    cargo.args(["--crate-type", "staticlib", "--target", TARGET, "--target-dir"]).arg(cross_target());
    cargo.env("RUSTFLAGS", format!("{} -Cdebuginfo=0", contents::short_paths()?));
    ensure!(cargo.status()?.success(), "the static library does not build in Microsoft's ABI");
    let built = cross_target().join(TARGET).join("release/rsl.lib");
    std::fs::copy(&built, directory.join(STATIC_MSVC)).with_context(|| built.display().to_string())?;
    Ok(())
}
