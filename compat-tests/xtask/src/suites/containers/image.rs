//! Builds the example's image without a registry.
//!
//! The last stage of the Containerfile runs as it is. The images that it names are replaced by one that has
//! this machine's shell and libraries, and the programs that were compiled here.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::native;

use super::{deployment_file, docker, output_of};
use crate::base::cargo::built_binary;

/// What `RUN` starts in the last stage.
const SYSTEM_PROGRAMS: [&str; 2] = ["/bin/sh", "/usr/bin/install"];

/// The image is removed with this value.
pub(super) struct Image {
    pub(super) tag: String,
}

impl Drop for Image {
    fn drop(&mut self) {
        if let Err(error) = docker(&["rmi", &self.tag]) {
            println!("{error:#}");
        }
    }
}

pub(super) fn build() -> Result<Image> {
    let context = tempfile::tempdir()?;
    let programs = [native::rsl()?, built_binary("debug", "http-store")];
    for program in &programs {
        let name = program.file_name().context("a program has a name")?;
        copy(program, &context.path().join("bin").join(name))?;
    }
    let system_programs = SYSTEM_PROGRAMS.map(PathBuf::from);
    for file in libraries(programs.iter().chain(&system_programs))?.iter().chain(&system_programs) {
        copy(file, &context.path().join("system").join(file.strip_prefix("/")?))?;
    }

    let containerfile = fs::read_to_string(deployment_file("Containerfile"))?;
    let (_, last_stage) = containerfile.rsplit_once("\nFROM ").context("there is only one stage")?;
    let (_base, steps) = last_stage.split_once('\n').context("the last stage is empty")?;
    let steps = steps.replace("--from=build /out/", "");
    fs::write(context.path().join("Dockerfile"), format!("FROM scratch\nCOPY system/ /\n{steps}"))?;
    let context = context.path().to_string_lossy();
    let tag = format!("http-store:rsl-check-{}", std::process::id());
    docker(&["build", "--network=none", "--force-rm", "--no-cache", "--tag", &tag, &context])?;
    Ok(Image { tag })
}

/// The shared libraries that these programs load, with the loader.
fn libraries<'a>(programs: impl Iterator<Item = &'a PathBuf>) -> Result<BTreeSet<PathBuf>> {
    let mut all = BTreeSet::new();
    for program in programs {
        let listed = output_of(Command::new("ldd").arg(program))?;
        all.extend(listed.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from));
    }
    Ok(all)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file has a directory")?)?;
    fs::copy(from, to).with_context(|| format!("copying {}", from.display()))?;
    Ok(())
}
