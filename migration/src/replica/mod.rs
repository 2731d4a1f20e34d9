//! `rsl replica` and `rsl legacy-model`: one replica with the state machine of the host contract, driven over a control port.
//!
//! | file | duty |
//! |---|---|
//! | `params.rs` | the configuration parameters of the command line |
//! | `machine.rs` | the callbacks |
//! | `load.rs` | requests in flight |
//! | `legacy.rs` | the legacy model as a replacement for the engine |
//! | `control.rs`, `commands.rs`, `report.rs` | the control port, its commands, its answers |
//! | `logs.rs` | the files that are written |

mod commands;
mod control;
mod legacy;
mod load;
mod logs;
mod machine;
mod params;
mod report;

use std::fs::OpenOptions;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use rsl_core::engine::{Consensus, Engine, StopReason};
use rsl_core::net::lane::Lanes;
use rsl_core::replica::{ByteSize, Config, Replica, Setup};
use rsl_core::storage::{Restore, restore_or_learn, restore_or_repair};
use rsl_core::types::{MemberSet, Node, ProtocolVersion};
use rsl_persistent_memory::PersistentMemory;
use rsl_rdma::Rdma;
use tracing_subscriber::EnvFilter;

use crate::host::{Member, MemberList};
use crate::tls::TlsArgs;
use crate::{output, text_input};
use commands::Commands;
use logs::{LogFile, TraceWriter};
use machine::{HostMachine, Switches};
use params::ConfigArgs;

/// Exit codes of the contract.
const USAGE: u8 = 2;
const CONTROL_PORT_TAKEN: u8 = 3;
const INIT_FAILED: u8 = 5;
const TLS_FAILED: u8 = 6;

/// Run one replica of a test service that follows the host contract. It prints READY after its start and accepts
/// commands on the control port. Exit code 0 means that it must be started again with the same arguments.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The replica's member id.
    #[arg(long)]
    id: String,
    /// The working directory. Its parent must exist.
    #[arg(long)]
    dir: PathBuf,
    /// The protocol version at the start.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=6))]
    version: u16,
    /// The members: id@ip:port[:learnport][/hostname],...
    #[arg(long, value_name = "LIST")]
    members: Vec<MemberList>,
    /// The entry of this node, if it is not among the members.
    #[arg(long = "self")]
    own: Option<Member>,
    /// Start without a member set (version 4 and later).
    #[arg(long)]
    new_api: bool,
    /// After READY, bootstrap the members and print the result.
    #[arg(long)]
    bootstrap: bool,
    /// Timeout of the bootstrap, in seconds.
    #[arg(long, requires = "bootstrap")]
    bootstrap_timeout: Option<u32>,
    /// The port of the control protocol on 127.0.0.1.
    #[arg(long)]
    control: Option<u16>,
    /// Serve /metrics, /healthz and /readyz at this address, such as 127.0.0.1:9464.
    #[arg(long, value_name = "ADDRESS:PORT")]
    metrics: Option<SocketAddr>,
    /// A file for one line per callback.
    #[arg(long)]
    events: Option<PathBuf>,
    /// A file for one line per executed request.
    #[arg(long)]
    execlog: Option<PathBuf>,
    /// A file for the log entries of the library.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Use the configuration defaults of the library instead of those for tests.
    #[arg(long)]
    original_defaults: bool,
    /// Listen on all addresses.
    #[arg(long)]
    listen_all: bool,
    /// Preallocate the log with zeroes. Only for sets without legacy members.
    #[arg(long)]
    zeroed_log: bool,
    /// For measurements: only the first 64 bytes of a request change the state. Give it to all members or to none.
    #[arg(long)]
    short_hash: bool,
    /// Make the log durable through a journal in this directory, as processes with many replicas should.
    #[arg(long, value_name = "DIR")]
    journal: Option<PathBuf>,
    /// Make the log durable in persistent memory: a directory on a file system with DAX, for this replica alone.
    #[arg(long, value_name = "DIR", conflicts_with = "journal")]
    memory_journal: Option<PathBuf>,
    /// The directory of --memory-journal is in ordinary memory, such as /dev/shm: for measurements only. What is acknowledged
    /// there is lost with the power.
    #[arg(long, requires = "memory_journal")]
    simulated_memory: bool,
    /// Send packets over RDMA to the members that do so too. The network card is the one with the address of this member, or
    /// DEVICE. Needs a build with the feature rdma.
    #[arg(long, value_name = "DEVICE", num_args = 0..=1, default_missing_value = "auto", require_equals = true)]
    rdma: Option<String>,
    /// Use --rdma although TLS is on. RDMA encrypts nothing.
    #[arg(long, requires = "rdma")]
    trust_rdma_network: bool,
    /// Look for work all the time instead of sleeping, on these processors: `--polling=2,3`. It takes two processors whole.
    #[arg(long, value_name = "PROCESSORS", num_args = 0.., value_delimiter = ',', require_equals = true)]
    polling: Option<Vec<usize>>,
    /// As primary, begin to have several votes in flight (version 7). There is no way back: legacy members and earlier
    /// releases then cannot participate.
    #[arg(long)]
    pipelining: bool,
    /// Repair damaged files with what the other members have, at the start and once a day.
    #[arg(long)]
    repair_damage: bool,
    /// The maximum rate for saving or copying checkpoints, in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 0)]
    checkpoint_rate_mb: u32,
    /// Heartbeats continue while a callback runs.
    #[arg(long, value_name = "0/1", value_parser = switch)]
    independent_heartbeat: Option<bool>,
    /// Fast reads and execution exclude each other.
    #[arg(long, value_name = "0/1", value_parser = switch)]
    serialize_fastreads: Option<bool>,
    /// The primary cookie, in hexadecimal.
    #[arg(long, value_name = "HEX")]
    cookie: Option<String>,
    /// Refuse to become primary.
    #[arg(long)]
    cannot_become: bool,
    /// Answer false when there is no checkpoint to load, as some services do.
    #[arg(long)]
    load_null_false: bool,
    /// Print the configuration.
    #[arg(long)]
    print_config: bool,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    config: ConfigArgs,
}

fn switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "0" => Ok(false),
        "1" => Ok(true),
        _ => Err("expected 0 or 1"),
    }
}

impl Args {
    /// Runs the replica until it stops, and returns the process's exit code.
    pub fn run(self) -> ExitCode {
        let restore = if self.repair_damage { restore_or_repair } else { restore_or_learn };
        self.run_core::<Engine>("rsl replica", restore)
    }

    /// Like `run`, but with the legacy model as the consensus core. Use it for rehearsals and
    /// comparisons, never for a service.
    pub fn run_legacy_model(self) -> ExitCode {
        self.run_core::<legacy::MortalModel>("rsl legacy-model", legacy::restore)
    }

    fn run_core<C: Consensus + 'static>(self, name: &str, restore: Restore) -> ExitCode {
        if let Err(why) = self.tls.apply() {
            output::print_error(format_args!("{name}: {why}"));
            return ExitCode::from(TLS_FAILED);
        }
        match self.run_until_end::<C>(restore) {
            Ok(reason) => exit_code(name, reason),
            Err((code, why)) => {
                output::print_error(format_args!("{name}: {why}"));
                ExitCode::from(code)
            }
        }
    }

    /// Runs the replica and returns why it stopped. A failure before READY returns an exit code and
    /// a message.
    fn run_until_end<C: Consensus + 'static>(
        &self,
        restore: Restore,
    ) -> Result<Option<StopReason>, (u8, String)> {
        let usage = |why: String| (USAGE, why);
        let node = self.node().map_err(usage)?;
        let nodes: Result<Vec<Node>, String> = self.members().map(to_node).collect();
        let members = MemberSet { nodes: nodes.map_err(usage)?, ..MemberSet::default() };
        let lanes = self.lanes(&node).map_err(usage)?;
        let cookie = text_input::parse_hex(self.cookie.as_deref().unwrap_or_default());
        let cookie = cookie.map_err(|error| (USAGE, format!("--cookie: {error}")))?;
        let served = self.metrics.map(rsl_core::metrics::Server::start).transpose();
        // Metrics are served until this function returns.
        let _metrics = served.map_err(|error| (USAGE, format!("--metrics: {error}")))?;
        let trace = self.trace().map_err(|error| (USAGE, format!("--trace: {error}")))?;
        let open = |path: &Option<PathBuf>| {
            LogFile::open(path.as_deref()).map_err(|error| (USAGE, error.to_string()))
        };
        let (events, exec_log) = (open(&self.events)?, open(&self.execlog)?);
        let listener = self.control.map(control::listen).transpose();
        let listener = listener.map_err(|error| (CONTROL_PORT_TAKEN, format!("control port: {error}")))?;

        let switches = Switches {
            accept: AtomicBool::new(true),
            may_lead: AtomicBool::new(!self.cannot_become),
            may_save: AtomicBool::new(true),
            loads_nothing: !self.load_null_false,
            primary_cookie: Mutex::new(cookie),
            hashed: if self.short_hash { 64 } else { usize::MAX },
            exec_delay: 0.into(),
            save_delay: 0.into(),
        };
        let machine = Arc::new(HostMachine::new(switches, events, exec_log));
        let new_api = u8::from(self.is_new_api());
        let pid = std::process::id();
        machine.event(&format!("START id={} version={} newApi={new_api} pid={pid}", self.id, self.version));

        let config = self.config.apply(self.original_defaults, Config::builder(&self.dir)).build();
        if self.print_config {
            output::announce(format_args!("{config:?}"));
        }
        let started =
            config.map_err(|error| ("Could not load config", error.to_string())).and_then(|config| {
                if !C::HAS_IDENTITY {
                    legacy::check_names(&config, node.id)
                        .map_err(|error| (error.title(), error.to_string()))?;
                }
                let mut setup = self.setup(config, node, members.clone());
                if let Some(lanes) = lanes {
                    setup = setup.lanes(lanes);
                }
                Replica::start_core::<C>(setup, Arc::clone(&machine) as _, restore)
                    .map_err(|error| (error.title(), error.to_string()))
            });
        let replica = match started {
            Ok(replica) => replica,
            Err((title, why)) => {
                output::announce(format_args!("NOTIFY level=4 id=3 {title}: {why}"));
                output::announce("INIT FAILED");
                return Err((INIT_FAILED, title.to_owned()));
            }
        };
        // Service managers stop a program with Ctrl-C or, on Windows, also with Ctrl-Break, console
        // close, logoff or shutdown. The process has only one replica, so the handler is installed
        // only once.
        let stopping = replica.clone();
        ctrlc::set_handler(move || stopping.unload()).map_err(|error| {
            (1, format!("no thread or pipe to wait for signals (see `ulimit -u`, `ulimit -n`): {error}"))
        })?;
        if let Some(listener) = listener {
            let commands = Arc::new(Commands::new(replica.clone(), machine));
            control::serve(listener, commands).map_err(|error| (1, error.to_string()))?;
        }
        output::announce("READY");
        if self.bootstrap {
            let timeout = Duration::from_secs(self.bootstrap_timeout.unwrap_or(30).into());
            let result = replica.bootstrap(members, timeout);
            output::announce(format_args!("BOOTSTRAP {}", commands::result_name(result)));
        }
        let reason = replica.wait();
        trace.finish();
        Ok(reason)
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().flat_map(|list| &list.0)
    }

    fn is_new_api(&self) -> bool {
        self.new_api || self.bootstrap || self.version >= 4 && self.members.is_empty()
    }

    /// This replica's node, from `--self` or else from `--members`.
    fn node(&self) -> Result<Node, String> {
        let own = self.own.as_ref().or_else(|| self.members().find(|member| member.id == self.id));
        let own = own.ok_or_else(|| {
            let like = self.members().find(|member| member.id.eq_ignore_ascii_case(&self.id));
            let like = like
                .map(|member| format!(" ({} is, with other upper and lower case letters)", member.id))
                .unwrap_or_default();
            format!("--id {} is not among --members{like}, and --self is not given", self.id)
        })?;
        if own.id != self.id {
            return Err(format!("--self is {}, --id is {}", own.id, self.id));
        }
        to_node(own)
    }

    /// The RDMA lanes that --rdma asks for.
    fn lanes(&self, node: &Node) -> Result<Option<Arc<dyn Lanes>>, String> {
        let Some(device) = &self.rdma else { return Ok(None) };
        let rdma = Rdma::open(node.ip, (device != "auto").then_some(device));
        let rdma = rdma.map_err(|error| format!("--rdma: {error}"))?;
        Ok(Some(Arc::new(rdma.trust_network(self.trust_rdma_network))))
    }

    fn setup(&self, config: Config, node: Node, members: MemberSet) -> Setup {
        // The argument parser has checked the range.
        let version = ProtocolVersion::from_number(self.version).unwrap_or(ProtocolVersion::V6);
        let setup = Setup::new(config, version, node)
            .serialize_fast_reads(self.serialize_fastreads.unwrap_or(false))
            .independent_heartbeat(self.independent_heartbeat.unwrap_or(false))
            .listen_on_all(self.listen_all)
            .zeroed_log(self.zeroed_log)
            .pipelining(self.pipelining)
            .repair_damage(self.repair_damage)
            .checkpoint_rate(ByteSize::mib(u64::from(self.checkpoint_rate_mb)));
        let setup = match (&self.journal, &self.memory_journal) {
            (Some(directory), _) => setup.journal(directory),
            (None, Some(directory)) => {
                let memory = if self.simulated_memory {
                    PersistentMemory::simulated()
                } else {
                    PersistentMemory::new()
                };
                setup.journal_on(Arc::new(memory), directory)
            }
            (None, None) => setup,
        };
        let setup = match &self.polling {
            Some(processors) => setup.polling(processors.iter().copied()),
            None => setup,
        };
        if self.is_new_api() {
            return setup;
        }
        setup.members(members)
    }

    /// Sets up logging. With `--trace`, all entries down to debug level go to that file. Otherwise
    /// they go to standard error, filtered by RSL_LOG (default: warn).
    fn trace(&self) -> io::Result<TraceWriter> {
        // The subscriber would report its own errors with `eprintln!`, which panics if standard
        // error is closed.
        let subscriber = tracing_subscriber::fmt().with_ansi(false).log_internal_errors(false);
        let (writer, set) = match &self.trace {
            Some(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path)?;
                let writer = TraceWriter::start(file)?;
                let subscriber = subscriber.with_max_level(tracing::Level::DEBUG).with_writer(writer.clone());
                (writer, tracing::subscriber::set_global_default(subscriber.finish()))
            }
            None => {
                let writer = TraceWriter::start(io::stderr())?;
                let filter = EnvFilter::builder().with_default_directive(tracing::Level::WARN.into());
                let wanted = std::env::var("RSL_LOG").unwrap_or_default();
                let filter = filter.parse(text_input::unquoted(&wanted)).unwrap_or_else(|error| {
                    let why = text_input::explained(&error.to_string(), &wanted);
                    output::print_error(format_args!("RSL_LOG is {wanted}: {why}; using warn"));
                    filter.parse_lossy("")
                });
                let subscriber = subscriber.with_env_filter(filter).with_writer(writer.clone());
                (writer, tracing::subscriber::set_global_default(subscriber.finish()))
            }
        };
        set.map_err(io::Error::other)?;
        Ok(writer)
    }
}

fn to_node(member: &Member) -> Result<Node, String> {
    let id = member.id.parse().map_err(|error| format!("{}: {error}", member.id))?;
    Ok(Node {
        id,
        ip: *member.address.ip(),
        rsl_port: member.address.port(),
        learn_port: member.learn_port.unwrap_or(0),
        app_port: 0,
        host_name: member.host_name.clone().unwrap_or_default().into(),
    })
}

/// Exit code 0 asks for a restart, as legacy does [DEC-3].
fn exit_code(name: &str, reason: Option<StopReason>) -> ExitCode {
    match reason {
        Some(StopReason::CheckpointCopied | StopReason::Relinquished | StopReason::Unloaded) => {
            ExitCode::SUCCESS
        }
        other => {
            output::print_error(format_args!("{name}: ended: {other:?}"));
            ExitCode::FAILURE
        }
    }
}
