//! The raw-disk baseline: processes that append fixed-size records and fdatasync each, like the
//! log.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use rsl_core_storage::{Disk, OpenMode, OsDisk, Preallocation};
use rsl_tool::common::output;
use serde_json::{Value, json};

/// Append records to a file with a sync after each: the reference of `rsl bench`.
#[derive(Debug, clap::Args)]
pub(crate) struct RawArgs {
    /// The file to write; it must not exist.
    #[arg(long)]
    file: PathBuf,
    /// Bytes of a record.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    bytes: u64,
    /// How long.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Over zeroes, as `rsl bench --zeroed-log`.
    #[arg(long)]
    zeroed_log: bool,
}

impl RawArgs {
    /// Runs and prints `{"count", "p50_us", "p99_us", "bytes_per_s"}`.
    pub(crate) fn run(self) -> ExitCode {
        match self.append() {
            Ok(result) => {
                output::print_line(&result);
                ExitCode::SUCCESS
            }
            Err(error) => {
                output::print_error(format_args!("rsl raw-append: {}: {error}", self.file.display()));
                ExitCode::FAILURE
            }
        }
    }

    fn append(&self) -> std::io::Result<Value> {
        let file = OsDisk.open(&self.file, OpenMode::Create)?;
        let mut preallocation =
            Preallocation::new(0, if self.zeroed_log { Preallocation::ZEROES } else { 0 });
        let record = vec![0x5A; usize::try_from(self.bytes).unwrap_or(usize::MAX)];
        let mut times = Vec::new();
        let begin = Instant::now();
        let end = begin + Duration::from_secs(self.seconds);
        let mut offset = 0;
        while Instant::now() < end {
            let start = Instant::now();
            preallocation.reserve(&*file, offset, offset + self.bytes)?;
            file.write_at(offset, &record)?;
            file.sync()?;
            times.push(start.elapsed());
            offset += self.bytes;
        }
        let secs = begin.elapsed().as_secs_f64();
        let bytes_per_s = (times.len() as u64 * self.bytes) as f64 / secs;
        times.sort_unstable();
        let percentile =
            |percent: usize| times.get(times.len() * percent / 100).map_or(0, |time| micros(*time));
        Ok(json!({
            "count": times.len(),
            "p50_us": percentile(50),
            "p99_us": percentile(99),
            "bytes_per_s": bytes_per_s.round(),
        }))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The baseline's results, as medians over the processes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Raw {
    /// The record size in bytes.
    pub(crate) bytes: u64,
    /// Median time of an append with its sync, in microseconds.
    pub(crate) p50_us: u64,
    /// The 99th percentile of that time.
    pub(crate) p99_us: u64,
    /// Bytes per second per process.
    pub(crate) bytes_per_s: f64,
}

/// Measures the baseline by running `count` processes of this binary concurrently.
pub(crate) fn measure(
    program: &Path,
    dir: &Path,
    count: u16,
    bytes: u64,
    seconds: u64,
    zeroed_log: bool,
) -> Result<Raw, String> {
    let text = |error: std::io::Error| error.to_string();
    let files: Vec<PathBuf> = (0..count).map(|index| dir.join(format!("raw-{index}"))).collect();
    let start = |file: &PathBuf| {
        let mut command = Command::new(program);
        command.arg("raw-append").arg("--file").arg(file);
        command.args(["--bytes", &bytes.to_string(), "--seconds", &seconds.to_string()]);
        if zeroed_log {
            command.arg("--zeroed-log");
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(text)
    };
    let children = files.iter().map(start).collect::<Result<Vec<_>, String>>()?;
    let mut p50s = Vec::new();
    let mut p99s = Vec::new();
    let mut rates = Vec::new();
    for child in children {
        let output = child.wait_with_output().map_err(text)?;
        let value: Value = serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        p50s.push(value["p50_us"].as_u64().unwrap_or(0));
        p99s.push(value["p99_us"].as_u64().unwrap_or(0));
        rates.push(value["bytes_per_s"].as_f64().unwrap_or(0.0));
    }
    for file in files {
        std::fs::remove_file(&file).map_err(text)?;
    }
    p50s.sort_unstable();
    p99s.sort_unstable();
    rates.sort_unstable_by(f64::total_cmp);
    let middle = usize::from(count) / 2;
    Ok(Raw { bytes, p50_us: p50s[middle], p99_us: p99s[middle], bytes_per_s: rates[middle] })
}
