//! Benchmarks rsl and other replication libraries on one machine in one run. Interleaves the
//! rounds, and prints medians and ratios.
//!
//! | `--who` | clients | network | persists before it acknowledges |
//! |---|---|---|---|
//! | `rsl` | one thread, callbacks | TCP over loopback, three processes | requests on a majority, one fdatasync per vote |
//! | `rsl-v6` | the same | the same | the same, appended, with one vote in flight: the defaults of ported services |
//! | `rsl-v6-fast` | the same | the same | like `rsl-v6`, over zeroes: a ported service after `UseRSLFastDefaults` |
//! | `rsl-async` | tasks that await `Replicated::write`, with the defaults of a new service | the same | like `rsl` |
//! | `rsl-on-loop` | the same, with `apply_on_loop` | the same | like `rsl` |
//! | `rsl-tls` | the same | the same, with TLS | like `rsl` |
//! | `rsl-secret` | the same | the same, encrypted by `secret_file` | like `rsl` |
//! | `rsl-many` | tasks that await `write_many` with 64 commands | the same | like `rsl` |
//! | `rsl-forwarded` | tasks that await `write_anywhere` at a follower | the same | like `rsl` |
//! | `rsl-json` | tasks that await `write` with a `json_codec!` command for a `serde_state!` | the same | like `rsl` |
//! | `rsl-keyed` | the same with `write_idempotent`, and a new key each time | the same | like `rsl` |
//! | `raft`, 0.7 | one thread | the same | entries and hard state on a majority, one fdatasync per `Ready` |
//! | `omnipaxos`, 0.2 | one thread | the same | entries and rounds on a majority, one fdatasync per turn |
//! | `raft-async`, `omnipaxos-async` | tasks that await each write | the same | like `raft` and `omnipaxos` |
//! | `openraft`, 0.10 | tasks | the same | entries and votes on a majority, one fdatasync for all appends that wait |
//! | `libraft`, 0.15 | callbacks on the leader's loop | the same | entries on a majority, one synchronous write for all appends that wait |
//! | `etcd` | tasks in a fourth process, over gRPC | the same | entries on a majority, and later its database |
//! | `ideal` | tasks | the same, with no protocol | requests on a majority, one fdatasync for all clients |
//!
//! All but `rsl-v6`, libraft and etcd write their logs over zeroes. The last two reserve the room for theirs.
//!
//! The following measure linearizable reads at the leader, which persist nothing. Each read in
//! flight is a task that awaits the value.
//!
//! | `--who` | how the leader learns that its state is current |
//! |---|---|
//! | `rsl-reads` | `Replicated::read`: one round of messages for all waiting reads |
//! | `rsl-lease-reads` | the same with `read_lease`: it asks nobody |
//! | `raft-reads` | ReadIndex with `ReadOnlyOption::Safe`: one round for all reads received in a turn |
//! | `openraft-reads` | `ensure_linearizable` with `ReadPolicy::ReadIndex` |

#![allow(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod accounts;
mod async_peer;
mod client;
mod delay;
mod etcd;
mod http;
mod ideal;
mod libraft_peer;
mod mesh;
mod omnipaxos_peer;
mod openraft_peer;
mod pauses;
mod picture;
mod programs;
mod raft_peer;
mod ratio;
mod report;
mod rounds;
mod rsl_peer;
mod setting;
mod summary;
mod tasks;
mod wal;

use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use clap::{Parser, ValueEnum as _};
use client::{STUCK, Sample, closed_loop, payload};
use mesh::{Mesh, Submit};
use report::Row;
use setting::{Build, Measurement, Setting};
use tasks::Caller;
use wal::Wal;

/// Measure rsl beside other replication libraries.
#[derive(Debug, Parser)]
struct Args {
    /// Requests in flight. Without this and `--rate`: 1,16,64,256,1024,4096.
    #[arg(long, value_delimiter = ',')]
    inflight: Vec<usize>,
    /// Requests per second of an open loop. Latencies count from the time at which a request was due.
    #[arg(long, value_delimiter = ',')]
    rate: Vec<u32>,
    /// Delay everything between the nodes by this many milliseconds in each direction. Not for openraft and
    /// `Replicated`.
    #[arg(long, default_value_t = 0)]
    delay_ms: u64,
    /// Bytes of a request.
    #[arg(long, value_delimiter = ',', default_value = "16,100,1024")]
    size: Vec<usize>,
    /// Seconds per measurement.
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Seconds for which every library gets the load of a closed loop before it is measured.
    #[arg(long, default_value = "0.3", value_parser = seconds)]
    warm_up: Duration,
    /// Another build of this benchmark. It takes turns with this one wherever rsl is measured.
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// Rounds. Each one measures all loads and libraries once, so that a slow minute of the machine hits all
    /// alike.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The summary adds rounds to a row until the intervals of its ratios are within this many percent.
    #[arg(long, default_value_t = 10, requires = "summary", value_name = "PERCENT")]
    within: u32,
    /// The summary gives a ratio no more rounds than this.
    #[arg(long, default_value_t = 100, requires = "summary")]
    most_rounds: u32,
    /// The summary adds no round after this many minutes. It always completes the first `--rounds`.
    #[arg(long, requires = "summary")]
    minutes: Option<f64>,
    /// The summary measures only rsl, in this build and in that of `--beside`.
    #[arg(long, requires_all = ["summary", "beside"])]
    no_peers: bool,
    /// Seconds for which the set remembers a key of `rsl-keyed`. Its warm-up is longer by that time, and its
    /// measurement lasts at least that long. With fewer than 64 writes in flight, it is 1 s.
    #[arg(long, default_value = "2", value_parser = seconds)]
    retention: Duration,
    /// What is measured. Writes are compared with the first that writes, reads with the first that reads.
    #[arg(long, value_delimiter = ',', default_values_t = Library::value_variants().to_vec())]
    who: Vec<Library>,
    /// A directory on the disk to be measured. Without it: a temporary directory.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Measure the first tables of docs/PERFORMANCE.md, with its own loads and libraries, and with pauses.
    #[arg(long, conflicts_with_all = ["inflight", "rate", "size", "who", "delay_ms"])]
    summary: bool,
    /// Only the figures of the summary whose name contains this; may be repeated.
    #[arg(long, requires = "summary")]
    only: Vec<String>,
    /// Leave out the figures of the summary whose name contains this; may be repeated.
    #[arg(long, requires = "summary")]
    without: Vec<String>,
    /// Where the logs are, and which build runs.
    #[arg(long, value_enum, default_value_t = Setting::SharedDisk, conflicts_with = "summary")]
    setting: Setting,
    /// A directory in memory, for the settings `tmpfs` and `own-devices`.
    #[arg(long, default_value = "/dev/shm")]
    tmpfs: PathBuf,
    /// This benchmark as `build-with-profile.sh` builds it, for the setting `profiled`.
    #[arg(long, default_value = "migration/benches/peers/target/profiled/peers")]
    profiled: PathBuf,
    /// Draw the summary into this file.
    #[arg(long, requires = "summary")]
    svg: Option<PathBuf>,
    /// The program of etcd.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// The program of the example http-store, optimised, for the summary.
    #[arg(long, default_value = "rsl-core/examples/http-store/target/release/http-store")]
    http_store: PathBuf,
    #[arg(skip)]
    programs: programs::Programs,
}

fn seconds(text: &str) -> Result<Duration, Box<dyn Error + Send + Sync>> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// The parameters of a closed-loop or open-loop load with one request size.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
struct Load {
    inflight: usize,
    /// Requests per second of an open loop.
    rate: Option<u32>,
    size: usize,
    warm_up: Duration,
    duration: Duration,
    /// How long the set remembers a key.
    retention: Duration,
}

/// A node in a process of its own, as `Mesh::found` starts it.
#[derive(Debug, Parser)]
struct Node {
    #[arg(long)]
    library: Library,
    #[arg(long)]
    id: u64,
    #[arg(long)]
    dir: PathBuf,
    #[arg(long)]
    delay_ms: u64,
    #[arg(long)]
    run: u32,
    #[arg(long, default_value_t = 1)]
    sets: u16,
    /// Where the nodes before this one listen.
    ports: Vec<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
enum Library {
    Rsl,
    RslV6,
    RslV6Fast,
    RslAsync,
    RslOnLoop,
    RslTls,
    RslSecret,
    RslMany,
    RslForwarded,
    RslJson,
    RslKeyed,
    RslReads,
    RslLeaseReads,
    Raft,
    RaftAsync,
    RaftReads,
    Omnipaxos,
    OmnipaxosAsync,
    Openraft,
    OpenraftReads,
    Libraft,
    Etcd,
    Ideal,
}

impl Display for Library {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no variant is hidden").get_name())
    }
}

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Reports a measurement that has failed. The others continue, and the exit code shows it.
fn fail(what: fmt::Arguments<'_>) {
    eprintln!("peers: {what}");
    HAS_FAILED.store(true, Ordering::Relaxed);
}

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    // The benchmark starts its other nodes by running itself with the argument `node`.
    if std::env::args_os().nth(1).is_some_and(|first| first == "node") {
        arguments.next();
        let Node { library, id, dir, delay_ms, run, sets, ports } = Node::parse_from(arguments);
        mesh::RUN.get_or_init(|| run);
        delay::DELAY.get_or_init(|| Duration::from_millis(delay_ms));
        let ran = library.join(id, sets, &ports, &dir);
        return ran.map_or_else(
            |error| {
                eprintln!("peers, node {id}: {error}");
                ExitCode::FAILURE
            },
            |()| ExitCode::SUCCESS,
        );
    }
    // It starts the first node of a measurement with the argument `measure`.
    if arguments.nth(1).is_some_and(|first| first == "measure") {
        return exit_code(Measurement::run(arguments.next().unwrap_or_default()));
    }
    let args = Args::parse();
    // By default Linux extends each sleep by 50 us, which would count as latency. The nodes inherit
    // this setting. Other systems have no such file.
    let _ = std::fs::write("/proc/self/timerslack_ns", "1");
    exit_code(if args.summary { summary::run(&args) } else { run(&args).map(|table| println!("{table}")) })
}

fn exit_code(result: Result<(), Box<dyn Error>>) -> ExitCode {
    match result {
        Ok(()) if HAS_FAILED.load(Ordering::Relaxed) => ExitCode::FAILURE,
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("peers: {error}");
            ExitCode::FAILURE
        }
    }
}

impl Args {
    /// A new directory for one measurement.
    fn directory(&self) -> std::io::Result<tempfile::TempDir> {
        tempfile::tempdir_in(self.dir.clone().unwrap_or_else(std::env::temp_dir))
    }

    fn loads(&self) -> Vec<Load> {
        let is_default = self.inflight.is_empty() && self.rate.is_empty();
        let windows = if is_default { &[1, 16, 64, 256, 1024, 4096] } else { &self.inflight[..] };
        let of_size = |&size| {
            let closed = windows.iter().map(move |&inflight| self.load(inflight, size));
            let open = self.rate.iter().map(move |&rate| Load { rate: Some(rate), ..self.load(0, size) });
            closed.chain(open)
        };
        self.size.iter().flat_map(of_size).collect()
    }

    /// A closed loop.
    fn load(&self, inflight: usize, size: usize) -> Load {
        // The library keeps no key for a shorter time. A few writers would need minutes to fill a table that
        // exceeds the processor's caches, and they wait for the disk anyway.
        let shortest = Duration::from_secs(1);
        let retention = if inflight < 64 { shortest } else { self.retention.max(shortest) };
        Load { inflight, rate: None, size, warm_up: self.warm_up, duration: self.seconds, retention }
    }
}

fn run(args: &Args) -> Result<comfy_table::Table, Box<dyn Error>> {
    let mut contestants = Vec::new();
    for &who in &args.who {
        if !args.setting.admits(who) {
            eprintln!("peers: {who} is SKIPPED, because the setting would have no effect on it");
            continue;
        }
        if !args.is_installed(who) {
            continue;
        }
        contestants.push((who, Build::Own));
        if args.beside.is_some() && who.to_string().starts_with("rsl") {
            contestants.push((who, Build::Beside));
        }
    }
    if contestants.is_empty() {
        return Err("nobody is left to measure".into());
    }
    let of_load =
        |load| contestants.iter().map(move |&(who, build)| Row { load, who, build, samples: Vec::new() });
    let mut rows: Vec<Row> = args.loads().into_iter().flat_map(of_load).collect();
    for round in 1..=args.rounds {
        for row in &mut rows {
            match args.setting.measure(row.build, row.who, row.load, args) {
                Ok(sample) => row.samples.push(sample),
                Err(error) => fail(format_args!("{}, {:?}, {:?}: {error}", row.who, row.build, row.load)),
            }
        }
        eprintln!("round {round} of {}: done", args.rounds);
    }
    Ok(report::table(rows.chunks(contestants.len())))
}

impl Library {
    /// Whether reads are measured, not writes.
    const fn reads(self) -> bool {
        matches!(
            self,
            Library::RslReads | Library::RslLeaseReads | Library::RaftReads | Library::OpenraftReads
        )
    }

    /// Whether it comes from a package of the system, and runs as a program of its own.
    const fn is_packaged(self) -> bool {
        matches!(self, Library::Libraft | Library::Etcd)
    }

    /// Whether the library has no network of its own, and runs on a [`Mesh`].
    const fn is_on_mesh(self) -> bool {
        use Library::{Ideal, Omnipaxos, OmnipaxosAsync, Raft, RaftAsync, RaftReads};
        matches!(self, Raft | RaftAsync | RaftReads | Omnipaxos | OmnipaxosAsync | Ideal)
    }

    /// Runs a node other than the first, until the first one exits.
    fn join(self, id: u64, sets: u16, ports: &[u16], dir: &Path) -> Result<(), Box<dyn Error>> {
        match self {
            Library::Rsl | Library::RslV6 | Library::RslV6Fast => Ok(rsl_peer::run(id, self, dir)?),
            Library::Openraft | Library::OpenraftReads => openraft_peer::run(id, dir),
            _ if self.is_on_mesh() => {
                let wal = self.wal(id, dir)?;
                Ok(self.run(Mesh::join(id, ports)?, wal, channel().0)?)
            }
            _ => async_peer::run(self, id, sets, dir),
        }
    }

    fn wal(self, id: u64, dir: &Path) -> Result<Wal, String> {
        Wal::create(&dir.join(format!("{self}-{id}"))).map_err(|error| error.to_string())
    }

    /// Runs a node on a mesh until it stops.
    fn run(self, mesh: Mesh, wal: Wal, acknowledged: Sender<usize>) -> Result<(), String> {
        let ran = match self {
            Library::Raft | Library::RaftAsync | Library::RaftReads => {
                raft_peer::run(mesh, wal, acknowledged)
            }
            Library::Omnipaxos | Library::OmnipaxosAsync => omnipaxos_peer::run(mesh, wal, &acknowledged),
            Library::Ideal => ideal::follow(mesh, wal),
            _ => Err(format!("{self} has connections of its own").into()),
        };
        ran.map_err(|error| error.to_string())
    }

    /// Measures with three processes. The client runs in the process of the first node.
    fn measure(self, load: Load, dir: &Path) -> Result<Sample, Box<dyn Error>> {
        match self {
            Library::Rsl | Library::RslV6 | Library::RslV6Fast => Ok(rsl_peer::measure(self, load, dir)?),
            Library::Openraft | Library::OpenraftReads => openraft_peer::measure(self, load, dir),
            Library::Ideal => ideal::measure(load, self.wal(1, dir)?, dir),
            _ if self.is_on_mesh() => Ok(self.measure_on_mesh(load, dir)?),
            _ => async_peer::measure(self, load, dir),
        }
    }

    fn measure_on_mesh(self, load: Load, dir: &Path) -> Result<Sample, String> {
        let wal = self.wal(1, dir)?;
        let (mesh, submit, others) = Mesh::found(self, dir).map_err(|error| error.to_string())?;
        let (acknowledged, acks) = channel();
        std::thread::scope(|scope| {
            let node = scope.spawn(move || self.run(mesh, wal, acknowledged));
            let sample = match self {
                Library::RaftReads => awaited(load, Task { node: submit.clone(), size: None }),
                Library::RaftAsync | Library::OmnipaxosAsync => {
                    awaited(load, Task { node: submit.clone(), size: Some(load.size) })
                }
                _ => closed_loop(load, |request| submit.send(request), &acks),
            };
            submit.end()?;
            node.join().map_err(|_| "the first node has panicked")??;
            others.wait()?;
            sample
        })
    }
}

/// A client of the node in this process. It writes requests of `size` bytes, or else it reads.
#[derive(Clone)]
struct Task {
    node: Submit,
    size: Option<usize>,
}

impl Caller for Task {
    async fn call(&mut self, number: u64) -> Result<u64, String> {
        match self.size {
            Some(size) => self.node.write(payload(number, size)).await,
            None => self.node.read().await,
        }
    }
}

/// Measures as many copies of `task` as the load has calls in flight.
fn awaited(load: Load, mut task: Task) -> Result<Sample, String> {
    tasks::runtime(1)?.block_on(async {
        // This first call is answered once the node is the leader.
        let leads = tokio::time::timeout(STUCK, task.call(0)).await;
        leads.map_err(|_| "the first node does not lead")??;
        tasks::tasks(load, |_| task.clone()).await
    })
}
