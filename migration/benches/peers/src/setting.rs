//! The conditions of a measurement: where the logs are, and which build runs. Each measurement has processes
//! of its own, so that the conditions apply alike to all three nodes, whatever the library.

use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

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
        let measurement = Measurement::Pause { event, dir: dir.path().to_owned() };
        measurement.start(Command::new(self.program(args)?), dir)?.finish()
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
        if !who.is_packaged() {
            return self.start(build, who, load, args)?.finish();
        }
        if load.rate.is_some() || args.delay_ms > 0 {
            return Err("it has neither an open loop nor a slow network".into());
        }
        let dir = self.directory(args)?;
        if who == Library::Libraft {
            libraft_peer::measure(args.libraft()?, load, dir.path())
        } else {
            etcd::measure_writes(&args.etcd, load, dir.path())
        }
    }

    /// Starts the nodes of a library that is built into the benchmark.
    pub fn start(
        self,
        build: Build,
        who: Library,
        load: Load,
        args: &Args,
    ) -> Result<Started, Box<dyn Error>> {
        let is_profiled = self == Setting::Profiled && build == Build::Own;
        let mut command =
            Command::new(if is_profiled { args.profiled.clone() } else { build.program(args)? });
        if self == Setting::OwnDevices {
            command.env("LD_PRELOAD", args.slow_sync()?);
        }
        let dir = self.directory(args)?;
        Measurement::Load { who, load, delay_ms: args.delay_ms, dir: dir.path().to_owned() }
            .start(command, dir)
    }

    fn directory(self, args: &Args) -> io::Result<TempDir> {
        match self {
            Setting::SharedDisk | Setting::Profiled => args.directory(),
            Setting::OwnDevices | Setting::Tmpfs => tempfile::tempdir_in(&args.tmpfs),
        }
    }

    /// Whether this setting has an effect on `who`. A package has no build by profile. And neither libraft
    /// nor etcd syncs its log through the C library, so a simulated device would not delay them.
    pub fn admits(self, who: Library) -> bool {
        matches!(self, Setting::SharedDisk | Setting::Tmpfs) || !who.is_packaged()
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

/// The process of a measurement. Its nodes elect a leader, and then idle until [`finish`](Self::finish).
pub struct Started {
    process: Child,
    _dir: TempDir,
}

impl Started {
    /// Waits until the nodes are ready for the load, or the process has ended.
    pub fn wait_until_ready(&mut self) {
        if let Some(output) = &mut self.process.stdout {
            // `finish` reports a process that has failed.
            let _ = output.read_exact(&mut [0]);
        }
    }

    /// Lets the load begin, and returns the result.
    pub fn finish<T: DeserializeOwned>(&mut self) -> Result<T, Box<dyn Error>> {
        drop(self.process.stdin.take());
        let output = io::read_to_string(self.process.stdout.take().ok_or("it has finished before")?)?;
        let status = self.process.wait()?;
        if !status.success() {
            return Err(format!("the measurement ended with {status}").into());
        }
        Ok(serde_json::from_str(&output)?)
    }
}

/// Whether this is the process behind a [`Started`].
static IS_STARTED: AtomicBool = AtomicBool::new(false);

/// Tells the [`Started`] of this process that the nodes are ready, and waits until the load may begin.
pub fn wait_for_turn() -> Result<(), String> {
    if IS_STARTED.load(Ordering::Relaxed) {
        // JSON allows a line break before the result.
        println!();
        io::stdin().read_to_end(&mut Vec::new()).map_err(|error| error.to_string())?;
    }
    Ok(())
}

impl Measurement {
    /// Gives this measurement to a build of the benchmark.
    fn start(&self, mut command: Command, dir: TempDir) -> Result<Started, Box<dyn Error>> {
        command.arg("measure").arg(serde_json::to_string(self)?).stdin(Stdio::piped()).stdout(Stdio::piped());
        let process =
            command.spawn().map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        Ok(Started { process, _dir: dir })
    }

    pub fn run(json: OsString) -> Result<(), Box<dyn Error>> {
        IS_STARTED.store(true, Ordering::Relaxed);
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
