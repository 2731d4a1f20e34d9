//! `rsl bench`: measures the throughput of replica processes, and of the raw disk for comparison.

mod checkpoint;
mod measure;
mod overload;
mod plot;
mod raw;
mod report;
mod sets;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use checkpoint::{Checkpoint, Interval};
use measure::{Measured, Sample, Setting};
use rsl_tool::common::output;
use rsl_tool::common::text_input::values::{milliseconds, seconds};
use rsl_tool::common::tls::make_certificate;

use crate::hosts::host::{Cluster, HostError, HostSettings, Member, Network, Template, ports};
pub(crate) use raw::RawArgs;

/// Measure throughput and latency of replica processes on this machine, and of the bare disk for comparison.
///
/// For each number in flight and size, replica processes on loopback replicate random requests from the
/// primary's own process. A request counts when it is on stable storage of a majority. Then as many processes
/// as there are replicas append records of the same size at the same time, each with an fdatasync. Quote
/// ratios, not absolute figures.
///
/// The column `raw p50` is the median time of such an append. `p50/raw` and `bytes/raw` divide the latency
/// and the payload bandwidth of the requests by those of the bare disk.
///
/// Among the stages, `queue` is the wait of a batch's first request for the primary's loop. `own log` and
/// `peer log` are the write and sync at the primary and at the secondaries. `quorum` lasts from the proposal
/// until a majority has accepted, and `network` is that time minus the slower of the two logs. `execution
/// wait` lasts from the commit until the application begins, and `execute` until it has finished.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of requests in flight. Several values are measured one after the other.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024,4096",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    inflight: Vec<u32>,
    /// The size of a request in bytes. Several values are measured one after the other.
    #[arg(long, value_delimiter = ',', default_value = "16,100,1024,65536",
          value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    size: Vec<u32>,
    /// The request rate of an open loop, per second, instead of a fixed number in flight. The latency counts
    /// from the time at which a request was due, so it includes stalls. The host must support
    /// `replicate-rate`, as `rsl replica` does.
    #[arg(long, value_delimiter = ',', conflicts_with = "inflight",
          value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Vec<u32>,
    /// The number of rounds per measurement, interleaved. The median and the spread are printed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// The duration of each measurement, such as 5s.
    #[arg(long, value_name = "TIME", default_value_t = 5, value_parser = seconds(1..=600))]
    seconds: u64,
    /// After the measurement, save and copy a checkpoint of this many MiB under each load, as a full log
    /// would trigger it. Each phase takes `--seconds`; latency and memory are printed beside the values
    /// without a checkpoint. Best with `--rate`, because a closed loop waits while the replicas stall. Every
    /// replica needs disk space for two checkpoints.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    checkpoint_mb: Option<u64>,
    /// Delay everything between the replicas by this many milliseconds in each direction, as a network would.
    #[arg(long, value_name = "MS", default_value = "0", value_parser = milliseconds(Duration::from_secs(1)))]
    delay_ms: Duration,
    /// Number of replicas.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    replicas: u16,
    /// Protocol version, 1 to 6.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..=6))]
    protocol: u16,
    /// The directory for the files, on the disk to measure. Without it: a temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// How to start a replica, with {id} {dir} {version} {members} {self} {control} {events}; or a short
    /// name: rust or rsl (`rsl replica` of this binary, used without this option), cpp, csharp, legacy-model.
    /// If it is given more than once, each command gets its own set, and the sets are measured in turn. No
    /// exec logs are written: `--execlog` and its value are removed.
    #[arg(long, value_name = "COMMAND")]
    host: Vec<String>,
    /// Ask the application about every message (AcceptMessageFromReplica), which costs two thread switches
    /// per log entry. By default the hosts run with the legacy parameter useGlobalAcceptMessagesFlag, which
    /// avoids the question.
    #[arg(long)]
    ask_accept: bool,
    /// Preallocate the logs with zeroes, in the raw-disk reference too. The hosts must support the option, as
    /// `rsl replica` does.
    #[arg(long)]
    zeroed_log: bool,
    /// Have several log entries in flight (version 7).
    #[arg(long)]
    pipelining: bool,
    /// Let the application read only the beginning of each request. Hashing long ones takes more processor
    /// time than replicating them. The hosts must support the option, as `rsl replica` does.
    #[arg(long)]
    short_hash: bool,
    /// Measure many sets instead: three processes, each with a member of this many sets, and one client per
    /// set. Then one process is killed. Linux only.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000), conflicts_with_all =
          ["inflight", "size", "rate", "rounds", "host", "checkpoint_mb", "delay_ms", "replicas", "protocol", "svg", "tls"])]
    sets: Option<u16>,
    /// With --sets: the replicas of a process share a journal.
    #[arg(long, requires = "sets")]
    journal: bool,
    /// With --sets: the packets of each set take its own connections.
    #[arg(long, requires = "sets")]
    no_trunks: bool,
    /// With --sets: be this member.
    #[arg(long, hide = true, requires = "sets")]
    member: Option<u8>,
    #[command(flatten)]
    overload: overload::Options,
    /// Measure every host a second time, with TLS, as a set of its own.
    #[arg(long)]
    tls: bool,
    /// Draw throughput and latency by requests in flight into this SVG file, for the first host. With
    /// --overload, draw the answered against the offered load.
    #[arg(long, value_name = "FILE", conflicts_with = "rate")]
    svg: Option<PathBuf>,
    /// Print JSON: one object for one measurement, a list for several.
    #[arg(long)]
    json: bool,
}

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(90);
/// The warm-up that estimates the speed sends this many requests per request in flight.
const WARM_UP: u64 = 4;

impl Args {
    /// Runs all measurements and prints them.
    pub(crate) fn run(self) -> ExitCode {
        let result = match self.sets {
            Some(sets) => sets::run(&self, sets).map_err(|error| error.to_string()),
            None if self.overload.is_wanted() => overload::run(&self).map_err(|error| error.to_string()),
            None => self.measure_and_report(),
        };
        match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::print_error(format_args!("rsl bench: {error}"));
                ExitCode::FAILURE
            }
        }
    }

    fn measure_and_report(&self) -> Result<(), String> {
        // By default Linux extends each sleep by 50 us, which the open loop and the delaying proxy
        // would count as latency. The hosts inherit this setting. Other systems have no such file.
        let _ = std::fs::write("/proc/self/timerslack_ns", "1");
        let results = self.measure()?;
        report::print(&results, self.json);
        if let Some(file) = &self.svg {
            let of_first_host: Vec<Measured> =
                results.into_iter().filter(|result| result.setting.host == 0).collect();
            plot::draw(file, &of_first_host)?;
        }
        Ok(())
    }

    fn measure(&self) -> Result<Vec<Measured>, String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut templates = self.templates()?;
        let parent = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let work_dir = tempfile::Builder::new()
            .prefix("rsl-bench-")
            .tempdir_in(&parent)
            .map_err(|error| format!("{}: {error}", parent.display()))?;
        if self.tls {
            let certificates = work_dir.path().join("certificates");
            let thumbprint = make_certificate(&certificates)?;
            let with_tls =
                templates.clone().into_iter().map(|host| host.with_tls(&thumbprint, &certificates));
            templates.extend(with_tls);
        }
        let mut results = Vec::new();
        for &size in &self.size {
            // Each size gets a new replica set, so that the logs of one run do not slow down the
            // next.
            let dir = work_dir.path().join(format!("size-{size}"));
            let mut sets = Vec::new();
            let mut measured: Vec<Measured> = Vec::new();
            for (host, template) in templates.iter().enumerate() {
                sets.push(Bench::start(self, template, &dir.join(format!("host-{host}")))?);
                for setting in self.settings(host, size) {
                    let raw = raw::Raw::default();
                    measured.push(Measured { setting, samples: Vec::new(), raw, checkpoint: None });
                }
            }

            for _ in 0..self.rounds {
                for result in &mut measured {
                    let set = &mut sets[result.setting.host];
                    result.samples.push(set.run(result.setting, self.seconds)?);
                }
            }

            for mut result in measured {
                result.sort();
                if let Some(mib) = self.checkpoint_mb {
                    let set = &mut sets[result.setting.host];
                    result.checkpoint = Some(set.checkpoint(result.setting, mib, self.seconds)?);
                }
                let bytes = result.median().record_bytes(size);
                result.raw =
                    raw::measure(&program, &dir, self.replicas, bytes, self.seconds, self.zeroed_log)?;
                results.push(result);
            }
        }
        Ok(results)
    }

    fn templates(&self) -> Result<Vec<Template>, String> {
        let named = |text: &str| Template::named(text).map(Template::without_exec_log);
        let given: Result<Vec<_>, _> = if self.host.is_empty() {
            named("rust").map(|host| vec![host])
        } else {
            self.host.iter().map(|text| named(text)).collect()
        };
        given.map_err(|error| error.to_string())
    }

    /// The extra command-line arguments of every replica.
    fn host_arguments(&self) -> Vec<String> {
        // Use the production log length of 100 MB, not the tests' 1 MB. A full log triggers a
        // checkpoint, so use a shorter log when measuring checkpoints.
        let log_mb = if self.checkpoint_mb.is_some() { "16" } else { "100" };
        let global_accept = if self.ask_accept { "0" } else { "1" };
        let mut extra = ["--maxLogLenMB", log_mb, "--useGlobalAcceptMessagesFlag", global_accept]
            .map(str::to_owned)
            .to_vec();
        if self.zeroed_log {
            extra.push("--zeroed-log".to_owned());
        }
        if self.pipelining {
            extra.push("--pipelining".to_owned());
        }
        if self.short_hash {
            extra.push("--short-hash".to_owned());
        }
        extra
    }

    /// The loads to measure on the host with this index: open loops if rates are given, else closed ones.
    fn settings(&self, host: usize, size: u32) -> Vec<Setting> {
        let closed_loop = |inflight| Setting {
            host,
            inflight,
            rate: None,
            size,
            replicas: self.replicas,
            protocol: self.protocol,
        };
        if self.rate.is_empty() {
            self.inflight.iter().map(|inflight| closed_loop(*inflight)).collect()
        } else {
            // An open loop has no fixed number in flight.
            self.rate.iter().map(|rate| Setting { rate: Some(*rate), ..closed_loop(0) }).collect()
        }
    }
}

/// A running replica set.
struct Bench {
    cluster: Cluster,
    primary: usize,
    /// Delays what the replicas send.
    _network: Option<Network>,
    // Held to keep the ports reserved.
    _ports: Vec<ports::PortLease>,
}

impl Bench {
    fn start(args: &Args, template: &Template, dir: &Path) -> Result<Bench, String> {
        let count = usize::from(args.replicas);
        let text = |error: HostError| error.to_string();
        // Each replica has three leases: its ports in the member set, its control port, and the ports on
        // which it really listens if a delaying proxy takes the first ones.
        let leases = ports::lease(3 * count).map_err(text)?;
        let (member_leases, other_leases) = leases.split_at(count);
        let (control_leases, proxied_leases) = other_leases.split_at(count);
        let members: Vec<Member> = member_leases
            .iter()
            .enumerate()
            .map(|(index, lease)| Member::on_loopback((101 + index).to_string(), lease.first()))
            .collect();
        let extra = args.host_arguments();

        let delay = args.delay_ms;
        let mut network = (!delay.is_zero()).then(Network::default);
        let mut hosts = Vec::with_capacity(count);
        for (index, member) in members.iter().enumerate() {
            let directory = dir.join(format!("r{}", member.id));
            std::fs::create_dir_all(&directory)
                .map_err(|error| format!("{}: {error}", directory.display()))?;
            let mut real = member.clone();
            if let Some(network) = &mut network {
                real = Member::on_loopback(member.id.clone(), proxied_leases[index].first());
                network.add(member, &real).map_err(text)?;
                for other in &members {
                    network.set(&member.id, &other.id, |link| link.delay = delay);
                }
            }
            hosts.push(HostSettings {
                member: real,
                dir: directory,
                version: args.protocol,
                members: members.clone(),
                control_port: control_leases[index].first(),
                log_dir: dir.to_owned(),
                extra: extra.clone(),
            });
        }

        let mut cluster = Cluster::found(template, hosts, READY_TIMEOUT)?;
        let primary = wait_for_working_primary(&mut cluster)?;
        Ok(Bench { cluster, primary, _network: network, _ports: leases })
    }

    /// Measures intervals of about `seconds` each while a checkpoint is saved and copied.
    fn checkpoint(&mut self, setting: Setting, mib: u64, seconds: u64) -> Result<Checkpoint, String> {
        let speed = match setting.rate {
            Some(rate) => u64::from(rate),
            None => self.speed(&setting, u64::from(setting.inflight) * WARM_UP, seconds)?,
        };
        let mut count = speed * seconds;
        let primary = self.primary;
        checkpoint::measure(&mut self.cluster, primary, mib, |cluster| {
            let answer = replicate(cluster, primary, &setting, count, seconds)?;
            let ops_per_s = answer["ops"].as_f64().unwrap_or(0.0);
            // A closed loop sizes its next interval by the speed of this one.
            if setting.rate.is_none() {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "a count of requests"
                )]
                let next = (ops_per_s * seconds as f64) as u64;
                count = next.max(u64::from(setting.inflight));
            }
            let latency = |name: &str| answer[name].as_u64().ok_or_else(|| format!("no latencies: {answer}"));
            Ok(Interval {
                ops_per_s,
                p50_us: latency("p50us")?,
                p99_us: latency("p99us")?,
                max_us: latency("maxus")?,
            })
        })
    }

    /// Measures for about `seconds`. A closed loop first estimates the speed with a short warm-up.
    fn run(&mut self, setting: Setting, seconds: u64) -> Result<Sample, String> {
        let count = match setting.rate {
            Some(rate) => u64::from(rate) * seconds,
            None => {
                // Get a rough estimate of the speed, then refine it with a longer run.
                let window = u64::from(setting.inflight);
                let speed = self.speed(&setting, window * WARM_UP, seconds)?;
                let speed = self.speed(&setting, (speed / 4).max(window), seconds)?;
                (speed * seconds).max(window)
            }
        };
        // Reading the counters resets them.
        self.stats()?;
        let answer = replicate(&mut self.cluster, self.primary, &setting, count, seconds)?;
        let mut others = self.stats()?;
        let primary = others.remove(self.primary);
        Sample::read(&answer, &primary, &others)
            .ok_or_else(|| format!("not every request was executed: {answer}"))
    }

    /// Measures requests per second by sending `count` requests.
    fn speed(&mut self, setting: &Setting, count: u64, seconds: u64) -> Result<u64, String> {
        let answer = replicate(&mut self.cluster, self.primary, setting, count, seconds)?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count of requests")]
        Ok(answer["ops"].as_f64().unwrap_or(0.0).max(1.0) as u64)
    }

    /// The counters of all replicas.
    fn stats(&mut self) -> Result<Vec<serde_json::Value>, String> {
        (0..self.cluster.len()).map(|index| ask(&mut self.cluster, index, "stats", READY_TIMEOUT)).collect()
    }
}

/// Waits until a primary has executed a request. Being elected is not enough, because other candidates from
/// the first election may still be running and depose it.
fn wait_for_working_primary(cluster: &mut Cluster) -> Result<usize, String> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    let is_interrupted = || false;
    loop {
        let primary =
            cluster.wait_primary(ELECTION_TIMEOUT, is_interrupted).map_err(|error| error.to_string())?;
        let primary = primary.ok_or("no replica became primary")?;
        // One request of 16 bytes, with one in flight and a timeout of 10 s.
        let answer = ask(cluster, primary, "replicate-random 1 16 1 10000", READY_TIMEOUT)?;
        if answer["executed"] == 1 {
            return Ok(primary);
        }
        if Instant::now() > deadline {
            return Err(format!("no request was executed: {answer}"));
        }
    }
}

/// Has the primary replicate `count` random requests, which should take about `seconds`.
fn replicate(
    cluster: &mut Cluster,
    primary: usize,
    setting: &Setting,
    count: u64,
    seconds: u64,
) -> Result<serde_json::Value, String> {
    let limit = Duration::from_secs(30 + 10 * seconds);
    let Setting { size, inflight, rate, .. } = setting;
    let command = match rate {
        Some(rate) => format!("replicate-rate {count} {size} {rate} {}", limit.as_millis()),
        None => format!("replicate-random {count} {size} {inflight} {}", limit.as_millis()),
    };
    ask(cluster, primary, &command, limit)
}

fn ask(
    cluster: &mut Cluster,
    index: usize,
    command: &str,
    limit: Duration,
) -> Result<serde_json::Value, String> {
    let control = cluster.control(index);
    control.and_then(|control| control.ask(command, limit)).map_err(|error| error.to_string())
}
