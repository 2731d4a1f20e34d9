//! The releases that the check compares, and where their sources and programs are.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};
use compat_support::native::{self, root};

/// The sources of the library and of its examples at one commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) name: &'static str,
    /// `None` for the working tree.
    commit: Option<&'static str>,
}

pub(super) const V1_1: Release = Release { name: "1.1.0", commit: Some("67b4d860") };
pub(super) const V1_2: Release = Release { name: "1.2.0", commit: Some("70dc3022") };
pub(super) const V1_3: Release = Release { name: "1.3.0", commit: Some("7dfec82a") };
pub(super) const V1_4: Release = Release { name: "1.4.0", commit: Some("e395bc35") };
pub(super) const CURRENT: Release = Release { name: "current", commit: None };
pub(super) const EARLIER: [Release; 4] = [V1_1, V1_2, V1_3, V1_4];

/// Everything that the check writes is below this directory.
pub(super) fn directory() -> PathBuf {
    native::target().join("earlier-releases")
}

impl Release {
    /// The top of its sources. Those of an earlier release are there after [`Release::extract`].
    pub(super) fn sources(self) -> PathBuf {
        match self.commit {
            Some(_) => directory().join("sources").join(self.name),
            None => root().to_owned(),
        }
    }

    /// The directory for its `librsl.so`, and for the programs in other languages that use it.
    pub(super) fn output(self) -> PathBuf {
        directory().join("programs").join(self.name)
    }

    /// Whether it is this release or a later one.
    pub(super) fn is_at_least(self, other: Release) -> bool {
        self == CURRENT
            || EARLIER.iter().skip_while(|release| **release != other).any(|release| *release == self)
    }

    /// The earlier releases whose examples are built against this library.
    pub(super) fn runs_examples_of(self) -> Vec<Release> {
        if self == CURRENT { EARLIER.into() } else { vec![self] }
    }

    /// Takes the sources from git, unless an earlier run has done so.
    pub(super) fn extract(self) -> Result<()> {
        let Some(commit) = self.commit else { return Ok(()) };
        if self.sources().exists() {
            return Ok(());
        }
        fs::create_dir_all(directory().join("sources"))?;
        // The sources get their name only when they are whole.
        let stage = tempfile::tempdir_in(directory())?;
        let archive = stage.path().join("sources.tar");
        let mut git = Command::new("git");
        git.args(["archive", "--prefix=sources/", commit, "--output"]).arg(&archive).current_dir(root());
        native::run(&mut git).context("this check needs a clone with the whole history")?;
        native::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&stage))?;
        Ok(fs::rename(stage.path().join("sources"), self.sources())?)
    }
}
