//! The optimised build that the long steps share.
//!
//! Cargo picks the features of dependencies by the packages of a command, and by whether it builds tests or
//! examples. Each other choice would compile most of the library again.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use anyhow::{Result, ensure};
use compat_support::native;

use crate::base::cargo::{built_binary, cargo};

/// Builds the example `hot_path`. Gives its path.
pub(crate) fn hot_path() -> Result<PathBuf> {
    build(&[])?;
    Ok(built_binary("release", "examples/hot_path"))
}

/// Builds `rsl` and the library, with RDMA. Gives the path of `rsl`.
pub(crate) fn rsl() -> Result<PathBuf> {
    build(&["--lib", "--bins"])?;
    native::RELEASE_IS_BUILT.store(true, Ordering::Relaxed);
    Ok(built_binary("release", "rsl"))
}

fn build(targets: &[&str]) -> Result<()> {
    let mut command = cargo();
    command.args(["build", "--release", "--features", "rsl-ffi/rdma rsl-cli/rdma"]);
    command.args(["--package", "rsl-core", "--package", "rsl-ffi", "--package", "rsl-cli"]);
    let status = command.args(["--quiet", "--example", "hot_path"]).args(targets).status()?;
    ensure!(status.success(), "the optimised build fails");
    Ok(())
}
