//! The tools that make packages, which `compat-tests/toolchain/tools.sh` gets.

use std::process::Command;

use compat_support::windows::cross;

use crate::base::sources::root;

const SCRIPT: &str = "compat-tests/toolchain/tools.sh";

/// A tool that makes packages.
pub(crate) fn tool(name: &str) -> Command {
    let mut command = Command::new(root().join(SCRIPT));
    command.arg(name).current_dir(root());
    command
}

/// A command of cargo with zig as the linker, for another processor.
pub(crate) fn cross_zigbuild(triple: &str, command_name: &str) -> Command {
    let mut command = cross(triple);
    // cargo-zigbuild keeps a linker that is named already, and that one knows the glibc of this machine only.
    let linker = format!("CARGO_TARGET_{}_LINKER", triple.to_ascii_uppercase().replace('-', "_"));
    command.args(["env", "-u", &linker]).arg(root().join(SCRIPT)).args(["cargo-zigbuild", command_name]);
    command
}
