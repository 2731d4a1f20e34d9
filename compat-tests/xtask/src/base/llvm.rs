//! Finds the tools of the LLVM version that the compiler has. Those of another one cannot read its profiles.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::base::sources::root;

fn rustc(argument: &str) -> Result<String> {
    let output = Command::new("rustc").arg(argument).current_dir(root()).output().context("rustc")?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Rust's name for this platform.
pub(crate) fn host() -> Result<String> {
    rustc("--print=host-tuple")
}

fn major_version(text: &str) -> Option<u32> {
    text.split_once("LLVM version")?.1.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

/// The toolchain's own tool of this name, or Debian's, or one on the path. The error says how to get it.
pub(crate) fn tool(name: &str) -> Result<PathBuf> {
    let version = major_version(&rustc("-vV")?).context("rustc -vV names no version of LLVM")?;
    let mut places = vec![
        Path::new(&rustc("--print=sysroot")?).join("lib/rustlib").join(host()?).join("bin"),
        PathBuf::from(format!("/usr/lib/llvm-{version}/bin")),
    ];
    places.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let fits = |tool: &PathBuf| {
        let output = Command::new(tool).arg("--version").output();
        output.is_ok_and(|output| major_version(&String::from_utf8_lossy(&output.stdout)) == Some(version))
    };
    places.iter().map(|place| place.join(name)).find(fits).with_context(|| {
        format!(
            "{name} of LLVM {version} is missing. Run `rustup component add llvm-tools`, or run \
             `micromamba create -p DIR -c conda-forge llvm-tools={version}` and add DIR/bin to PATH"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compiler_and_the_tools_name_their_version() {
        assert_eq!(major_version("release: 1.95.0\nLLVM version: 22.1.2"), Some(22));
        assert_eq!(major_version("Debian LLVM version 14.0.6\n  Optimized build."), Some(14));
        assert_eq!(major_version("Unknown command!"), None);
    }

    #[test]
    fn a_program_of_another_version_does_not_count() {
        assert!(tool("cargo").unwrap_err().to_string().contains("conda-forge llvm-tools="));
    }
}
