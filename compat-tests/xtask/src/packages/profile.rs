//! The profile that guides the optimisation of the library for Linux on x86-64 (PGO).

use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;

use crate::base::cargo::cargo;
use crate::base::llvm;
use crate::languages::workload;
use crate::packages::linux::{self, Processor};

/// Names a profile to use, or is `off`. No two runs of the workload count alike, so only a given profile
/// makes a build repeatable.
const VARIABLE: &str = "RSL_PGO_PROFILE";

fn directory() -> PathBuf {
    native::target().join("package/profile")
}

/// The place of the profile that belongs to the bytes of this file. Cargo builds again when the name changes.
fn place_for(file: &Path) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    hasher.write(&fs::read(file).with_context(|| file.display().to_string())?);
    fs::create_dir_all(directory())?;
    Ok(directory().join(format!("{:016x}.profdata", hasher.finish())))
}

/// Gives the file of the profile, or says why there is none.
pub(super) fn get() -> Result<Option<PathBuf>> {
    let why = match std::env::var_os(VARIABLE) {
        Some(given) if given == "off" => format!("{VARIABLE} is off"),
        Some(given) => return adopt(Path::new(&given)).context(VARIABLE).map(Some),
        None => match llvm::tool("llvm-profdata") {
            Ok(tool) => {
                let advice = format!("no profile can be recorded ({VARIABLE}=off builds without one)");
                return record(&tool).context(advice).map(Some);
            }
            Err(error) => error.to_string(),
        },
    };
    println!("librsl is built without a profile, and will be slower, because {why}");
    Ok(None)
}

fn adopt(given: &Path) -> Result<PathBuf> {
    let profile = place_for(given)?;
    if !profile.exists() {
        fs::copy(given, &profile)?;
    }
    Ok(profile)
}

/// Runs the workload once for each build of the library, so that `dist` and `nuget` ship the same code.
fn record(llvm_profdata: &Path) -> Result<PathBuf> {
    let triple = Processor::X86.linux();
    // This library runs only here, and zig does not link LLVM's runtime for profiles.
    let mut build = cargo();
    build.args(["rustc", "--target", &triple]).env_remove("RSL_SONAME");
    linux::compile_library(build, &directory(), "-Cprofile-generate")?;
    let library = directory().join(triple).join("release");
    let profile = place_for(&library.join("librsl.so"))?;
    if profile.exists() {
        return Ok(profile);
    }
    println!("running the workload for the profile of librsl");
    let counts = tempfile::tempdir_in(directory())?;
    workload::run(&library, counts.path())?;
    for file in fs::read_dir(&counts)? {
        ensure!(file?.metadata()?.len() > 0, "a process has ended without writing its counts");
    }
    let merged = profile.with_extension("new");
    native::run(Command::new(llvm_profdata).args(["merge", "--output"]).arg(&merged).arg(counts.path()))?;
    fs::rename(merged, &profile)?;
    Ok(profile)
}

/// The compiler silently ignores the counts of functions whose symbols have other names.
pub(super) fn check_used(static_library: &Path) -> Result<()> {
    let output = Command::new("readelf").args(["--sections", "--wide"]).arg(static_library).output();
    let sections = output.context("readelf")?.stdout;
    let is_hot = |line: &str| line.contains(".text.hot.") && line.contains("rsl_core_protocol");
    ensure!(
        String::from_utf8_lossy(&sections).lines().any(is_hot),
        "the profile has had no effect on the engine: it must come from the same sources, compiler and options"
    );
    Ok(())
}
