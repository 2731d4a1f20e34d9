//! The Windows build, for `cargo xtask windows` and the tests of it: where it is, how programs are compiled
//! against it and run under Wine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::native::{Language, root, run, target};

/// The target triple.
pub const TARGET: &str = "x86_64-pc-windows-gnu";

/// Where library, headers' companions and programs go.
#[must_use]
pub fn directory() -> PathBuf {
    target().join("windows")
}

/// A command with the toolchain that can build for `triple` in front.
#[must_use]
pub fn cross(triple: &str) -> Command {
    let mut command = Command::new(root().join("compat-tests/toolchain/cross.sh"));
    command.arg(triple).current_dir(root());
    command
}

/// Where cargo builds for other systems: apart from its own builds, so that neither waits for the other.
#[must_use]
pub fn cross_target() -> PathBuf {
    target().join("cross")
}

/// A Windows program under Wine.
#[must_use]
pub fn wine(program: &Path) -> Command {
    let mut command = Command::new(root().join("compat-tests/toolchain/wine.sh"));
    command.arg(program);
    command
}

/// How `rsl demo --host` and its like start a Windows host. Wine's drive of Unix paths is the current one, so
/// they need no translation.
#[must_use]
pub fn host_template(program: &Path, first: &str) -> String {
    let script = root().join("compat-tests/toolchain/wine.sh");
    format!(
        "'{}' '{}' {first} --id {{id}} --dir {{dir}} --version {{version}} --members {{members}} --self {{self}} \
         --control {{control}} --events {{events}} --execlog {{execlog}}",
        script.display(),
        program.display()
    )
}

/// The library the tests use; built by `cargo xtask windows`.
///
/// # Errors
/// When it has not been built.
pub fn built(name: &str) -> Result<PathBuf> {
    let path = directory().join(name);
    ensure!(path.exists(), "{} is missing: run cargo xtask windows", path.display());
    Ok(path)
}

/// The mingw compiler of a language, as strict as [`crate::native::Build`].
#[must_use]
pub fn compiler(language: Language) -> Command {
    let (name, standard) = match language {
        Language::C => ("x86_64-w64-mingw32-gcc-posix", "-std=c11".to_owned()),
        Language::Cpp(year) => ("x86_64-w64-mingw32-g++-posix", format!("-std=c++{year}")),
    };
    let mut command = Command::new(name);
    command.arg(standard).args(["-Wall", "-Wextra", "-Wpedantic", "-Werror", "-g", "-O1"]);
    command.arg("-I").arg(root().join("include"));
    command
}

/// Compiles a program that needs `rsl.dll` and nothing else beside itself.
///
/// # Errors
/// With what the compiler says.
pub fn program(language: Language, sources: &[PathBuf], output: &Path) -> Result<()> {
    let mut command = compiler(language);
    command.args(sources).arg("-o").arg(output).arg("-static").arg(built("librsl.dll.a")?).arg("-lws2_32");
    run(&mut command)
}

/// Compiles a program with the static library, and with the system libraries that Rust's std names.
///
/// # Errors
/// With what the compiler says.
pub fn static_program(language: Language, sources: &[PathBuf], output: &Path) -> Result<()> {
    let mut command = compiler(language);
    command.args(sources).arg("-o").arg(output).arg("-static").arg(built("librsl.a")?);
    command.args(STATIC_LIBRARIES);
    run(&mut command)
}

/// What `librsl.a` needs: `rustc --print native-static-libs`.
pub const STATIC_LIBRARIES: [&str; 9] = [
    "-ladvapi32",
    "-lbcrypt",
    "-lcrypt32",
    "-lkernel32",
    "-lncrypt",
    "-lntdll",
    "-lsecur32",
    "-luserenv",
    "-lws2_32",
];

/// The static library in Microsoft's ABI.
pub const STATIC_MSVC: &str = "RSLib.lib";

/// What a DLL or program exports and which DLLs it needs, sorted.
///
/// # Errors
/// When llvm-readobj fails.
pub fn exports_and_imports(file: &Path) -> Result<(Vec<String>, Vec<String>)> {
    let text = read_object(file, &["--coff-exports", "--coff-imports"])?;
    let (mut exports, mut imports, mut names) = (Vec::new(), Vec::new(), None);
    for line in text.lines() {
        match line {
            "Export {" => names = Some(&mut exports),
            "Import {" | "DelayImport {" => names = Some(&mut imports),
            _ => {
                // Only the first name of a block is its own.
                if let Some(name) = line.strip_prefix("  Name: ")
                    && let Some(names) = names.take()
                {
                    names.push(name.to_owned());
                }
            }
        }
    }
    exports.sort_unstable();
    for name in &mut imports {
        name.make_ascii_lowercase();
    }
    imports.sort_unstable();
    imports.dedup();
    Ok((exports, imports))
}

/// What llvm-readobj says about a library or program for Windows, on any processor.
///
/// # Errors
/// When it fails.
pub fn read_object(file: &Path, options: &[&str]) -> Result<String> {
    let output = Command::new("llvm-readobj-19").args(options).arg(file).output();
    let output = output.context("llvm-readobj-19 (apt-get install llvm-19)")?;
    ensure!(output.status.success(), "llvm-readobj: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
