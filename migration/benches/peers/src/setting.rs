//! The conditions of a measurement: where the logs are, and which build runs. Each measurement has processes
//! of its own, so that the conditions apply alike to all three nodes, whatever the library.

use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::Sample;
use crate::pauses::{self, Event};
use crate::{Args, Library, Load, delay, etcd, libraft_peer};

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

/// Which build of this benchmark measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    Own,
    /// The program of `--beside`.
    Beside,
}

impl Build {
    fn program(self, args: &Args) -> Result<PathBuf, Box<dyn Error>> {
        Ok(match self {
            Build::Own => std::env::current_exe()?,
            Build::Beside => args.beside.clone().ok_or("there is no other build")?,
        })
    }

    pub fn measure_pause(self, event: Event, args: &Args) -> Result<Duration, Box<dyn Error>> {
        let dir = args.directory()?;
        Measurement::Pause { event, dir: dir.path().to_owned() }.run_in(Command::new(self.program(args)?))
    }
}

impl Setting {
    pub fn measure(
        self,
        build: Build,
        who: Library,
        load: Load,
        args: &Args,
    ) -> Result<Sample, Box<dyn Error>> {
        let dir = match self {
            Setting::SharedDisk | Setting::Profiled => args.directory()?,
            Setting::OwnDevices | Setting::Tmpfs => tempfile::tempdir_in(&args.tmpfs)?,
        };
        if !self.admits(who) {
            return Err("it cannot run in this setting".into());
        }
        if matches!(who, Library::Libraft | Library::Etcd) && (load.rate.is_some() || args.delay_ms > 0) {
            return Err("it has neither an open loop nor a slow network".into());
        }
        let is_profiled = self == Setting::Profiled && build == Build::Own;
        let mut command = match who {
            Library::Libraft => return libraft_peer::measure(args.libraft()?, load, dir.path()),
            Library::Etcd => return etcd::measure_writes(&args.etcd, load, dir.path()),
            _ if is_profiled => Command::new(&args.profiled),
            _ => Command::new(build.program(args)?),
        };
        if self == Setting::OwnDevices {
            command.env("LD_PRELOAD", args.slow_sync()?);
        }
        Measurement::Load { who, load, delay_ms: args.delay_ms, dir: dir.path().to_owned() }.run_in(command)
    }

    /// Whether this setting has an effect on `who`. A package has no build by profile. And neither libraft nor
    /// etcd syncs its log through the C library, so a simulated device would not delay them.
    pub fn admits(self, who: Library) -> bool {
        matches!(self, Setting::SharedDisk | Setting::Tmpfs)
            || !matches!(who, Library::Libraft | Library::Etcd)
    }
}

/// What the process of a measurement is to do. It gets this as JSON, and prints its result as JSON.
#[derive(Serialize, Deserialize)]
pub enum Measurement {
    /// The result is a [`Sample`].
    Load { who: Library, load: Load, delay_ms: u64, dir: PathBuf },
    /// The result is a [`Duration`].
    Pause { event: Event, dir: PathBuf },
}

impl Measurement {
    /// Lets a build of this benchmark measure.
    fn run_in<T: DeserializeOwned>(&self, mut command: Command) -> Result<T, Box<dyn Error>> {
        command.arg("measure").arg(serde_json::to_string(self)?).stderr(Stdio::inherit());
        let output =
            command.output().map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        if !output.status.success() {
            return Err(format!("the measurement ended with {}", output.status).into());
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    pub fn run(json: OsString) -> Result<(), Box<dyn Error>> {
        let result = match serde_json::from_slice(json.as_encoded_bytes())? {
            Measurement::Load { who, load, delay_ms, dir } => {
                delay::DELAY.get_or_init(|| Duration::from_millis(delay_ms));
                serde_json::to_string(&who.measure(load, &dir)?)?
            }
            Measurement::Pause { event, dir } => serde_json::to_string(&pauses::measure(event, &dir)?)?,
        };
        println!("{result}");
        Ok(())
    }
}
