//! The programs that the benchmark needs beside itself. Each is compiled or looked for once in a run.

use std::cell::OnceCell;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::{Args, Library};

#[derive(Debug, Default)]
pub struct Programs {
    slow_sync: OnceCell<Result<Compiled, String>>,
    libraft: OnceCell<Result<Compiled, String>>,
    has_etcd: OnceCell<bool>,
}

/// A file that lasts as long as this value. It is not in `--tmpfs`, which may forbid code.
#[derive(Debug)]
struct Compiled {
    path: PathBuf,
    _dir: TempDir,
}

fn compile(name: &str, code: &str, flags: &[&str]) -> Result<Compiled, String> {
    let attempt = || {
        let dir = tempfile::tempdir()?;
        let (path, source) = (dir.path().join(name), dir.path().join(name).with_extension("c"));
        std::fs::write(&source, code)?;
        let output = Command::new("cc").args(["-O2", "-o"]).arg(&path).arg(source).args(flags).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim().into());
        }
        Ok::<_, Box<dyn Error>>(Compiled { path, _dir: dir })
    };
    attempt().map_err(|error| format!("cc does not compile {name}.c: {error}"))
}

fn path_of(compiled: &Result<Compiled, String>) -> Result<&Path, String> {
    compiled.as_ref().map(|compiled| compiled.path.as_path()).map_err(String::clone)
}

impl Args {
    /// The library that simulates a device for each process that preloads it.
    pub fn slow_sync(&self) -> Result<&Path, String> {
        let build = || compile("slow_sync", include_str!("slow_sync.c"), &["-shared", "-fPIC"]);
        path_of(self.programs.slow_sync.get_or_init(build))
    }

    /// The program of a node of libraft.
    pub fn libraft(&self) -> Result<&Path, String> {
        let build = || {
            compile("libraft_peer", include_str!("libraft_peer.c"), &["-lraft", "-luv"])
                .inspect_err(|error| eprintln!("peers: libraft is SKIPPED, because {error}"))
        };
        path_of(self.programs.libraft.get_or_init(build))
    }

    /// Whether `who` can be measured here. If not, the first call says why on standard error.
    pub fn is_installed(&self, who: Library) -> bool {
        match who {
            Library::Libraft => self.libraft().is_ok(),
            Library::Etcd => *self.programs.has_etcd.get_or_init(|| {
                let version = Command::new(&self.etcd).arg("--version").output();
                let skip = |error: &_| eprintln!("peers: etcd is SKIPPED, see --etcd: {error}");
                version.inspect_err(skip).is_ok()
            }),
            _ => true,
        }
    }
}
