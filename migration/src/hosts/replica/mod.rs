//! `rsl replica` and `rsl legacy-model`: one replica with the state machine of the host contract, driven over
//! a control port.
//!
//! | file | duty |
//! |---|---|
//! | `params.rs` | a flag for each setting |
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
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use parking_lot::Mutex;
use rsl_core::log;
use rsl_core::replica::{Config, ConfigError, Replica, Setup, StartError, StateMachine, StopReason};
use rsl_core::types::{MemberId, MemberSet, Node, ProtocolVersion};
use rsl_tool::common::text_input::values::{duration, listen_address};
use rsl_tool::common::tls::TlsArgs;
use rsl_tool::common::{output, signals, text_input};

use crate::hosts::host::{Dialect, HostError, Member, MemberList};
use commands::Commands;
use logs::LogFile;
use machine::{HostMachine, Switches};
use params::{GivenOptions, SettingArgs};

/// The exit code of a failure that has no code of its own.
const OTHER_FAILURE: u8 = 1;
/// Exit codes of the contract.
const USAGE: u8 = 2;
const CONTROL_PORT_TAKEN: u8 = 3;
const INIT_FAILED: u8 = 5;
const TLS_FAILED: u8 = 6;

/// How long a signal waits for the start to complete.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Run one replica of a test service that follows the host contract. It prints READY after its start and
/// accepts commands on the control port. Exit code 0 means that it must be started again with the same
/// arguments.
#[derive(Debug, clap::Args)]
pub struct Args {
    // First, because the fields after it take their values out of the matches.
    #[command(flatten)]
    given: GivenOptions,
    /// The replica's member id.
    #[arg(long)]
    id: String,
    /// The member directory. Its parent must exist.
    #[arg(long)]
    dir: PathBuf,
    /// The protocol version at the start.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=6))]
    version: u16,
    /// The members: ID@HOST:PORT[:LEARNPORT],...
    #[arg(long, value_name = "LIST")]
    members: Vec<MemberList>,
    /// The entry of this node, if it is not among the members.
    #[arg(long = "self", value_parser = own_entry)]
    own: Option<Member>,
    /// Start without a member set (version 4 and later).
    #[arg(long)]
    new_api: bool,
    /// After READY, bootstrap the members and print the result.
    #[arg(long)]
    bootstrap: bool,
    /// The timeout of the bootstrap, such as 30s.
    #[arg(long, requires = "bootstrap", value_name = "TIME", value_parser = duration(Duration::ZERO..=Duration::from_secs(u32::MAX.into())))]
    bootstrap_timeout: Option<Duration>,
    /// The port of the control protocol on 127.0.0.1.
    #[arg(long)]
    control: Option<u16>,
    /// Serve /metrics, /healthz and /readyz at this address, such as 127.0.0.1:9464.
    #[arg(long, value_name = "HOST:PORT", value_parser = listen_address)]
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
    /// Use the defaults of new services where they differ from those of ported ones. Only for sets without
    /// legacy members.
    #[arg(long)]
    new_service: bool,
    /// For measurements: only the first 64 bytes of a request change the state. Give it to all members or to
    /// none.
    #[arg(long)]
    short_hash: bool,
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
    settings: SettingArgs,
}

/// Reads `--self`, and leaves the spaces around its id to [`Args::trim_id`].
fn own_entry(text: &str) -> Result<Member, HostError> {
    let id = text.split('@').next().unwrap_or_default().to_owned();
    Ok(Member { id, ..text.parse::<Member>()? })
}

/// A failure before READY.
struct Failure {
    exit_code: u8,
    why: String,
}

impl Failure {
    const fn new(exit_code: u8, why: String) -> Failure {
        Failure { exit_code, why }
    }

    /// The value of a command-line option cannot be used.
    fn of_option(option: &str, error: impl std::fmt::Display) -> Failure {
        Failure::new(USAGE, format!("{option}: {error}"))
    }
}

/// Starts a replica with one of the two consensus cores.
type Start = fn(Setup, MemberId, Arc<dyn StateMachine>) -> Result<Replica, StartError>;

impl Args {
    /// Runs the replica until it stops, and returns the process's exit code.
    pub fn run(self) -> ExitCode {
        self.run_core("rsl replica", |setup, _, machine| Replica::start(setup, machine))
    }

    /// Like `run`, but with the legacy model as the consensus core. Use it for rehearsals and
    /// comparisons, never for a service. Like the old host, it refuses the options that the legacy library
    /// has nothing for.
    pub fn run_legacy_model(self) -> ExitCode {
        if let Some(option) = self.given.0.iter().find(|option| !Dialect::Model.knows(option)) {
            output::print_error(format_args!(
                "rsl legacy-model: unknown option --{option}: the old host does not have it. Give it to `rsl replica` only"
            ));
            output::print_error(
                "usage: rsl legacy-model --id ID --dir DIR --version 1..6 --members LIST [options of the host contract]",
            );
            return ExitCode::from(USAGE);
        }
        self.run_core("rsl legacy-model", legacy::start)
    }

    /// Drops the spaces around the id, as a list of members does. They stay if `--id` and `--self` have the
    /// same ones, because an existing directory and its set know the member by that spelling. The library
    /// warns about such an id.
    fn trim_id(&mut self) {
        if self.own.as_ref().is_some_and(|own| own.id == self.id) {
            return;
        }
        for id in std::iter::once(&mut self.id).chain(self.own.as_mut().map(|own| &mut own.id)) {
            if id.trim() != id.as_str() {
                output::print_error(format_args!(
                    "warning: the id {id:?} has spaces around it, which are ignored"
                ));
                *id = id.trim().to_owned();
            }
        }
    }

    fn run_core(mut self, name: &str, start: Start) -> ExitCode {
        output::limit_waits();
        self.trim_id();
        if let Err(why) = self.tls.apply() {
            output::print_error(format_args!("{name}: {why}"));
            return ExitCode::from(TLS_FAILED);
        }
        match self.run_until_end(start) {
            Ok(reason) => exit_code(name, reason),
            Err(Failure { exit_code: code, why }) => {
                output::print_error(format_args!("{name}: {why}"));
                ExitCode::from(code)
            }
        }
    }

    /// Runs the replica and returns why it stopped.
    fn run_until_end(&self, start: Start) -> Result<Option<StopReason>, Failure> {
        let signal_handler = unload_on_signal().map_err(|why| Failure::new(OTHER_FAILURE, why))?;
        let usage = |why: String| Failure::new(USAGE, why);
        let node = self.node().map_err(usage)?;
        let nodes: Result<Vec<Node>, String> = self.members().map(Member::node).collect();
        let members = MemberSet { nodes: nodes.map_err(usage)?, ..MemberSet::default() };
        let id = node.id;
        self.warn_about_port_overlap(&node);

        // An invalid setting is reported further down, because the contract makes it a failed start.
        let mut setup = self.setup(node, members.clone());
        if let Ok(valid) = setup {
            setup = Ok(rsl_rdma::apply(valid).map_err(|error| Failure::of_option("--rdma", error))?);
        }
        let cookie = text_input::parse_hex(self.cookie.as_deref().unwrap_or_default());
        let cookie = cookie.map_err(|error| Failure::of_option("--cookie", error))?;
        let served = self.metrics.map(rsl_core::metrics::Server::start).transpose();
        // Metrics are served until this function returns.
        let _metrics = served.map_err(|error| Failure::of_option("--metrics", error))?;
        let trace = self.trace().map_err(|error| Failure::of_option("--trace", error))?;
        let open = |path: &Option<PathBuf>| {
            LogFile::open(path.as_deref()).map_err(|error| Failure::new(USAGE, error.to_string()))
        };
        let events = open(&self.events)?;
        let exec_log = open(&self.execlog)?;
        let listener = self.control.map(control::listen).transpose();
        let listener =
            listener.map_err(|error| Failure::new(CONTROL_PORT_TAKEN, format!("control port: {error}")))?;

        let switches = Switches {
            accept: AtomicBool::new(true),
            may_lead: AtomicBool::new(!self.cannot_become),
            may_save: AtomicBool::new(true),
            accepts_empty_state: !self.load_null_false,
            primary_cookie: Mutex::new(cookie),
            hashed_bytes: if self.short_hash { 64 } else { usize::MAX },
            exec_delay: 0.into(),
            save_delay: 0.into(),
        };
        let machine = Arc::new(HostMachine::new(switches, events, exec_log));
        let new_api = u8::from(self.is_new_api());
        let pid = std::process::id();
        machine.event(&format!("START id={} version={} newApi={new_api} pid={pid}", self.id, self.version));

        if self.print_config {
            output::announce(format_args!("{:?}", setup.as_ref().map(Setup::config)));
        }
        let started =
            setup.map_err(StartError::from).and_then(|setup| start(setup, id, Arc::clone(&machine) as _));
        let replica = match started {
            Ok(replica) => replica,
            Err(error) => {
                trace.finish();
                let title = error.title();
                output::announce(format_args!("NOTIFY level=4 id=3 {title}: {error}"));
                output::announce("INIT FAILED");
                return Err(Failure::new(INIT_FAILED, title.to_owned()));
            }
        };

        // The thread that waits for signals lives as long as the process.
        let _ = signal_handler.send(replica.clone());
        drop(signal_handler);
        if let Some(listener) = listener {
            let commands = Arc::new(Commands::new(replica.clone(), machine, trace.clone()));
            control::serve(listener, commands)
                .map_err(|error| Failure::new(OTHER_FAILURE, error.to_string()))?;
        }
        output::announce("READY");
        if self.bootstrap {
            let timeout = self.bootstrap_timeout.unwrap_or(Duration::from_secs(30));
            let result = replica.bootstrap(members, timeout);
            output::announce(format_args!("BOOTSTRAP {}", commands::result_name(result)));
        }
        let reason = replica.wait();
        trace.finish();
        Ok(reason)
    }

    /// Without this warning, the start would wait for its port for minutes with no explanation.
    fn warn_about_port_overlap(&self, node: &Node) {
        let replica_ports = [node.rsl_port, node.effective_learn_port()];
        let metrics_port = self.metrics.map(|address| address.port());
        for (option, port) in [("--control", self.control), ("--metrics", metrics_port)] {
            if let Some(port) = port
                && replica_ports.contains(&port)
            {
                output::print_error(format_args!(
                    "warning: ports overlap: {option} has port {port}, which is the packet port or the learn port of this member"
                ));
            }
        }
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().flat_map(|list| &list.0)
    }

    /// Whether the replica starts without a member set, and gets one by a bootstrap or by joining.
    fn is_new_api(&self) -> bool {
        let is_implied = self.version >= 4 && self.members.is_empty();
        self.new_api || self.bootstrap || is_implied
    }

    /// This replica's node, from `--self` or else from `--members`.
    fn node(&self) -> Result<Node, String> {
        let own = self.own.as_ref().or_else(|| self.members().find(|member| member.id == self.id));
        let own = own.ok_or_else(|| {
            let similar = self.members().find(|member| member.id.eq_ignore_ascii_case(&self.id));
            let similar = similar
                .map(|member| format!(" ({} is, with other upper and lower case letters)", member.id))
                .unwrap_or_default();
            format!("--id {} is not among --members{similar}, and --self is not given", self.id)
        })?;
        if own.id != self.id {
            return Err(format!("--self is {}, --id is {}", own.id, self.id));
        }
        own.node()
    }

    fn setup(&self, node: Node, members: MemberSet) -> Result<Setup, ConfigError> {
        // The argument parser has checked the range.
        let version = ProtocolVersion::from_number(self.version).unwrap_or(ProtocolVersion::V6);
        let setup = Setup::new(Config::builder(&self.dir).build()?, version, node);
        let uses_test_defaults = !self.original_defaults;
        let setup = self.settings.apply(setup, uses_test_defaults, self.new_service)?;
        let setup = rsl_persistent_memory::apply(setup);
        Ok(if self.is_new_api() { setup } else { setup.members(members) })
    }

    /// Sets up logging. With `--trace`, all entries down to debug level go to that file. Otherwise
    /// they go to standard error, filtered by RSL_LOG (default: warn).
    fn trace(&self) -> io::Result<log::Writer> {
        let Some(path) = &self.trace else { return rsl_tool::common::log::to_stderr(tracing::Level::WARN) };
        let writer = log::Writer::start(OpenOptions::new().create(true).append(true).open(path)?)?;
        // The subscriber would report its own errors with `eprintln!`, which panics if standard
        // error is closed.
        let subscriber = tracing_subscriber::fmt().with_ansi(false).log_internal_errors(false);
        let subscriber = subscriber.with_max_level(tracing::Level::DEBUG).with_writer(writer.clone());
        tracing::subscriber::set_global_default(subscriber.finish()).map_err(io::Error::other)?;
        Ok(writer)
    }
}

/// Makes SIGINT and SIGTERM unload the replica, which the caller sends through the returned channel once it
/// has started. A start cannot be cancelled, and may wait for minutes for a port. So if it does not complete
/// soon after the signal, the process exits: there are no requests to abort yet.
fn unload_on_signal() -> Result<Sender<Replica>, String> {
    let (sender, started) = mpsc::channel::<Replica>();
    signals::on_stop(move || match started.recv_timeout(START_TIMEOUT) {
        Ok(replica) => replica.unload(),
        Err(RecvTimeoutError::Timeout) => std::process::exit(0),
        // The process is ending already.
        Err(RecvTimeoutError::Disconnected) => {}
    })?;
    Ok(sender)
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
