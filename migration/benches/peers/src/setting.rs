//! The conditions of a measurement: where the logs are, and which build runs. Each measurement has a process
//! of its own, so that the conditions apply alike to all three nodes, whatever the library.

use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::client::Sample;
use crate::{Args, Library, Load, delay};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Setting {
    /// All nodes write to the disk of `--dir`.
    SharedDisk,
    /// A simulated device for each node: the logs are in memory, and each sync sleeps for 1 ms.
    OwnDevices,
    /// The logs are in memory, so that only the cost of the code remains.
    Tmpfs,
    /// Like `shared-disk`, with all libraries built with a profile.
    Profiled,
}

impl Setting {
    pub fn measure(self, who: Library, load: Load, args: &Args) -> Result<Sample, Box<dyn Error>> {
        let dir = match self {
            Setting::SharedDisk | Setting::Profiled => args.directory()?,
            Setting::OwnDevices | Setting::Tmpfs => tempfile::tempdir_in(&args.tmpfs)?,
        };
        let program =
            if self == Setting::Profiled { args.profiled.clone() } else { std::env::current_exe()? };
        let measurement = Measurement { who, load, delay_ms: args.delay_ms, dir: dir.path().to_owned() };
        let mut command = Command::new(&program);
        command.arg("measure").arg(serde_json::to_string(&measurement)?).stderr(Stdio::inherit());
        // The library is not in `--tmpfs`, which may forbid code.
        let code = tempfile::tempdir()?;
        if self == Setting::OwnDevices {
            command.env("LD_PRELOAD", build_slow_sync(code.path())?);
        }
        let output = command.output().map_err(|error| format!("{}: {error}", program.display()))?;
        if !output.status.success() {
            return Err(format!("the measurement ended with {}", output.status).into());
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

/// Compiles `slow_sync.c` into a library in `dir`.
fn build_slow_sync(dir: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let source = dir.join("slow_sync.c");
    let library = dir.join("slow_sync.so");
    std::fs::write(&source, include_str!("slow_sync.c"))?;
    let status = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(source).status();
    if !status.map_err(|error| format!("cc: {error}"))?.success() {
        return Err("slow_sync.c does not compile".into());
    }
    Ok(library)
}

/// What the process of a measurement is to do. It gets this as JSON, and prints a [`Sample`] as JSON.
#[derive(Serialize, Deserialize)]
pub struct Measurement {
    who: Library,
    load: Load,
    delay_ms: u64,
    dir: PathBuf,
}

impl Measurement {
    pub fn run(json: OsString) -> Result<(), Box<dyn Error>> {
        let Measurement { who, load, delay_ms, dir } = serde_json::from_slice(json.as_encoded_bytes())?;
        delay::DELAY.get_or_init(|| Duration::from_millis(delay_ms));
        println!("{}", serde_json::to_string(&who.measure(load, &dir)?)?);
        Ok(())
    }
}
