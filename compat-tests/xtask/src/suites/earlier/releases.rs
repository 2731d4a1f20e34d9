//! The two releases that the check compares: their sources, their `librsl.so`, their `rsl`, and the program
//! in `compat-tests/earlier/rust`.

use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context as _, Result};
use compat_support::native::{self, cargo, root};

/// The commit of [`Release::Previous`].
pub(super) const PREVIOUS_COMMIT: &str = "7778644e";
/// The name of the example that `compat-tests/earlier/rust` is.
const RUST_SERVICES: &str = "earlier_services";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Previous,
    /// The working tree.
    Current,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Release::Previous => "2.0.0",
            Release::Current => "current",
        })
    }
}

/// Everything that the check builds is below this directory, except this library itself.
pub(super) fn directory() -> PathBuf {
    native::target().join("earlier-releases")
}

/// Keeps another run of the check from writing sources while cargo reads them.
pub(super) fn lock() -> Result<File> {
    fs::create_dir_all(directory())?;
    let file = File::create(directory().join("build.lock"))?;
    file.lock()?;
    Ok(file)
}

impl Release {
    pub(super) fn other(self) -> Release {
        match self {
            Release::Previous => Release::Current,
            Release::Current => Release::Previous,
        }
    }

    /// The top of its sources, after [`Release::build`].
    pub(super) fn sources(self) -> PathBuf {
        match self {
            Release::Previous => directory().join("sources").join(self.to_string()),
            Release::Current => root().to_owned(),
        }
    }

    /// The directory for what [`Release::build`] makes, and for the programs in other languages.
    pub(super) fn output(self) -> PathBuf {
        directory().join("programs").join(self.to_string())
    }

    pub(super) fn tool(self) -> Command {
        Command::new(self.output().join("rsl"))
    }

    pub(super) fn rust_services(self) -> Command {
        Command::new(self.output().join(RUST_SERVICES))
    }

    /// Makes its library the `librsl.so` of a directory.
    pub(super) fn link_library(self, directory: &Path) -> Result<()> {
        link(&self.output().join("librsl.so"), directory)
    }

    /// Builds it in its own workspace, once in a process.
    pub(super) fn build(self) -> Result<()> {
        static BUILT: Mutex<Vec<Release>> = Mutex::new(Vec::new());
        let mut already_built = BUILT.lock().expect("nothing panics under this lock");
        if already_built.contains(&self) {
            return Ok(());
        }
        let _lock = lock()?;
        extract_previous()?;
        let mut command = cargo();
        command.args(["build", "--quiet", "--locked", "--package=rsl-ffi", "--package=rsl-cli"]);
        command.args(["--lib", "--bin=rsl", "--example", RUST_SERVICES]).current_dir(self.sources());
        let target = match self {
            Release::Previous => {
                copy_rust_services(&self.sources().join("rsl-core/examples").join(RUST_SERVICES))?;
                command.arg("--package=rsl-core").env("CARGO_INCREMENTAL", "0");
                directory().join("build")
            }
            Release::Current => {
                command.arg("--package=compat-tests");
                native::target()
            }
        };
        native::run(command.arg("--target-dir").arg(&target))?;
        for file in ["librsl.so", "rsl", &format!("examples/{RUST_SERVICES}")] {
            link(&target.join("debug").join(file), &self.output())?;
        }
        already_built.push(self);
        Ok(())
    }
}

/// Takes the sources from git, unless an earlier run has done so.
fn extract_previous() -> Result<()> {
    let sources = Release::Previous.sources();
    if sources.exists() {
        return Ok(());
    }
    fs::create_dir_all(directory().join("sources"))?;
    // The sources get their name only when they are whole.
    let stage = tempfile::tempdir_in(directory())?;
    let archive = stage.path().join("sources.tar");
    let mut git = Command::new("git");
    git.args(["archive", "--prefix=sources/", PREVIOUS_COMMIT, "--output"]).arg(&archive).current_dir(root());
    native::run(&mut git).context("this check needs a clone with the whole history")?;
    native::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&stage))?;
    Ok(fs::rename(stage.path().join("sources"), sources)?)
}

/// Copies the program into the workspace of the previous release.
fn copy_rust_services(copy: &Path) -> Result<()> {
    let original = root().join("compat-tests/earlier/rust");
    fs::create_dir_all(copy)?;
    for entry in fs::read_dir(&original)? {
        let name = entry?.file_name();
        write_if_changed(&copy.join(&name), &fs::read_to_string(original.join(&name))?)?;
    }
    Ok(())
}

/// Cargo compiles a package again if one of its files has a later time.
pub(super) fn write_if_changed(file: &Path, contents: &str) -> Result<()> {
    if fs::read_to_string(file).is_ok_and(|present| present == contents) {
        return Ok(());
    }
    fs::write(file, contents).with_context(|| file.display().to_string())
}

/// Puts a file into a directory, under the same name. A program that runs keeps the file that it has mapped.
pub(super) fn link(file: &Path, directory: &Path) -> Result<()> {
    let name = file.file_name().context("a file has a name")?;
    fs::create_dir_all(directory)?;
    let stage = tempfile::tempdir_in(directory)?;
    fs::hard_link(file, stage.path().join(name)).with_context(|| file.display().to_string())?;
    Ok(fs::rename(stage.path().join(name), directory.join(name))?)
}
