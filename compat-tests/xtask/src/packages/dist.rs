//! `cargo xtask dist`: what is given to others, under `target/dist/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use compat_support::native;

use crate::base::sources::root;
use crate::base::steps::{self, Outcome, Steps};
use crate::packages::contents::{self, Content, Entry, VERSION};
use crate::packages::linux::{self, Processor};
use crate::packages::system_packages::{self, Kind};
use crate::packages::{licences, windows_arm, zip};

/// The file with the checksums of all others.
const CHECKSUMS: &str = "SHA256SUMS";
/// Installs and tries the packages on a distribution with an older glibc.
const OLDER_LINUX: &str = "compat-tests/toolchain/older-linux.sh";

/// Runs the steps of `cargo xtask release`: makes everything, and uses it as its receivers do.
pub(crate) fn add_steps(steps: &mut Steps) {
    steps.run("packages", || Ok(Outcome::check(run(false)?)));
    steps.run("packages, installed on an older Linux", || {
        steps::command(Command::new(root().join(OLDER_LINUX)).arg(directory()))
    });
}

fn directory() -> PathBuf {
    native::target().join("dist")
}

/// Builds the packages, those for Windows unless `linux_only`, and their checksums, and says what they are.
/// True.
pub(crate) fn run(linux_only: bool) -> Result<bool> {
    let output = directory();
    if output.exists() {
        fs::remove_dir_all(&output)?;
    }
    fs::create_dir_all(&output)?;
    for processor in Processor::ALL {
        linux(processor, &output)?;
    }
    if !linux_only {
        crate::packages::windows_build::build()?;
        windows_archive(Processor::X86, &output)?;
        windows_arm::build()?;
        windows_archive(Processor::Arm, &output)?;
    }
    let sums = checksums(&output)?;
    print!("{sums}");
    println!("in {}", output.display());
    Ok(true)
}

/// The packages for Linux: an archive of the files of an installation below one directory, .deb and .rpm.
fn linux(processor: Processor, output: &Path) -> Result<()> {
    let built = linux::build(processor)?;
    let notices = || notices(&processor.linux());
    let mut entries = contents::entries(&built, "lib")?;
    entries.extend(notices()?);
    let name = format!("rsl-{VERSION}-linux-{}", processor.name());
    archive(&name, &entries, output)?;
    // Whoever wants to build the same bytes again needs the profile.
    if built.join(linux::PROFILE).exists() {
        fs::copy(built.join(linux::PROFILE), output.join(format!("{name}.profdata")))?;
    }
    for kind in Kind::ALL {
        let mut entries = contents::entries(&built, kind.libraries())?;
        entries.extend(notices()?);
        system_packages::write(kind, processor, &entries, time()?, output)?;
    }
    Ok(())
}

fn archive(name: &str, entries: &[Entry], output: &Path) -> Result<()> {
    let stage = tempfile::tempdir()?;
    contents::write(entries, &stage.path().join(name))?;
    // The same bytes from the same files: order, owners, modes and times are fixed; gzip writes no time.
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--format=gnu", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", time()?)).args(["--use-compress-program", "gzip -n"]);
    tar.arg("--create").arg("--file").arg(output.join(format!("{name}.tar.gz")));
    native::run(tar.arg("--directory").arg(stage.path()).arg(name))
}

/// The archive for Windows of what `cargo xtask windows` built, or its like for ARM64: the library in `bin`,
/// where Windows looks for it, import libraries in `lib`.
pub(crate) fn windows_archive(processor: Processor, output: &Path) -> Result<PathBuf> {
    let (built, target) = match processor {
        Processor::X86 => (compat_support::windows::directory(), compat_support::windows::TARGET),
        Processor::Arm => (windows_arm::directory(), windows_arm::TARGET),
    };
    let mut entries = contents::windows_entries(&built, processor == Processor::X86)?;
    entries.extend(notices(target)?);
    entries.sort_by(|a, b| a.path.cmp(&b.path));
    let name = format!("rsl-{VERSION}-windows-{}", processor.name());
    let archive = output.join(format!("{name}.zip"));
    zip::write(&entries, &name, &archive)?;
    Ok(archive)
}

/// The licences of others, for every archive.
fn notices(target: &str) -> Result<[Entry; 2]> {
    let notice =
        |name: &str, content| Entry { path: format!("share/doc/rsl/{name}"), content, executable: false };
    let [crates, rust] = licences::FILES;
    Ok([
        notice(crates, Content::Text(licences::notice(target)?)),
        notice(rust, Content::File(licences::standard_library()?)),
    ])
}

/// The time that all files get: `SOURCE_DATE_EPOCH`, else that of the commit.
fn time() -> Result<u64> {
    if let Ok(time) = std::env::var("SOURCE_DATE_EPOCH") {
        return time.parse().context("SOURCE_DATE_EPOCH");
    }
    let log = Command::new("git")
        .args(["log", "-1", "--format=%ct"])
        .current_dir(root())
        .output()
        .context("git")?;
    String::from_utf8(log.stdout)?.trim().parse().context("no commit: set SOURCE_DATE_EPOCH")
}

/// Writes the checksums of the archives, in the form that `sha256sum --check` reads.
fn checksums(output: &Path) -> Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(output)? {
        names.push(entry?.file_name());
    }
    names.sort();
    let sums = Command::new("sha256sum").args(&names).current_dir(output).output().context("sha256sum")?;
    ensure!(sums.status.success(), "sha256sum: {}", String::from_utf8_lossy(&sums.stderr));
    fs::write(output.join(CHECKSUMS), &sums.stdout)?;
    Ok(String::from_utf8(sums.stdout)?)
}
