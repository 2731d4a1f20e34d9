//! The same files as .deb and .rpm packages, made by nfpm.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use compat_support::native;

use crate::base::tools::tool;
use crate::packages::contents::{self, Content, Entry, VERSION};
use crate::packages::linux::Processor;

/// A kind of package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// For Debian, Ubuntu and their like.
    Deb,
    /// For Red Hat, Fedora, SUSE, Azure Linux and their like.
    Rpm,
}

impl Kind {
    pub(crate) const ALL: [Kind; 2] = [Kind::Deb, Kind::Rpm];

    /// Where the loader looks for libraries, below `/usr`. That of Debian looks there on every processor.
    pub(crate) fn libraries(self) -> &'static str {
        match self {
            Kind::Deb => "lib",
            Kind::Rpm => "lib64",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Deb => "deb",
            Kind::Rpm => "rpm",
        }
    }

    /// What glibc is called, and what tells the loader about libraries that came or went. Packages of
    /// programs name the library itself as what they need of rpm.
    fn particulars(self) -> String {
        match self {
            Kind::Deb => "depends: ['libc6 (>= 2.28)']\n\
                          deb: {triggers: {activate_noawait: [ldconfig]}}\n"
                .to_owned(),
            Kind::Rpm => format!(
                "depends: ['glibc >= 2.28']\nprovides: ['{}()(64bit)']\nrpm: {{buildhost: localhost}}\n\
                 scripts: {{postinstall: ldconfig.sh, postremove: ldconfig.sh}}\n",
                contents::soname()
            ),
        }
    }
}

/// Makes a package of the entries, with `time` for every file.
pub(crate) fn write(
    kind: Kind,
    processor: Processor,
    entries: &[Entry],
    time: u64,
    output: &Path,
) -> Result<PathBuf> {
    let stage = tempfile::tempdir()?;
    contents::write(entries, &stage.path().join("usr"))?;
    fs::write(stage.path().join("ldconfig.sh"), "/sbin/ldconfig\n")?;
    // The same bytes from the same commit and profile.
    for entry in entries.iter().filter(|entry| !matches!(entry.content, Content::Link(_))) {
        let file = fs::File::options().append(true).open(stage.path().join("usr").join(&entry.path))?;
        file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(time))?;
    }
    let (arch, name) = match kind {
        Kind::Deb => (processor.debian(), format!("rsl_{VERSION}_{}.deb", processor.debian())),
        Kind::Rpm => (processor.name(), format!("rsl-{VERSION}-1.{}.rpm", processor.name())),
    };
    let description = format!(
        "name: rsl\narch: {arch}\nplatform: linux\nversion: {VERSION}\nrelease: 1\nsection: libs\npriority: optional\n\
         maintainer: RSL in Rust\nlicense: MIT\n\
         description: |\n  Replicated State Library\n  Multi-Paxos that keeps a state machine identical on several machines.\n\
         contents: [{{src: usr, dst: /usr, type: tree}}]\n{}",
        kind.particulars()
    );
    fs::write(stage.path().join("nfpm.yaml"), description)?;
    let package = output.join(name);
    let mut nfpm = tool("nfpm");
    nfpm.current_dir(stage.path()).env("SOURCE_DATE_EPOCH", time.to_string());
    nfpm.args(["package", "--config", "nfpm.yaml", "--packager", kind.name(), "--target"]).arg(&package);
    native::run(&mut nfpm)?;
    ensure!(package.is_file(), "{} was not made", package.display());
    Ok(package)
}
