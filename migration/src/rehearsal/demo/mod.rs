//! `rsl demo`: runs replicas on loopback, kills the primary under load, and checks the exec logs.

mod legacy;
pub(crate) mod report;
mod run;

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rsl_tool::common::output;
use rsl_tool::common::tls::make_certificate;

use crate::hosts::host::{MemberList, Template};
use crate::rehearsal::upgrade::Scenario;
use run::Plan;

/// Why a host's command needs `{execlog}`.
pub(crate) const NO_EXEC_LOG: &str =
    "placeholder {execlog} is missing: the verdict compares what the replicas have executed";

/// The runs of a demo without options: the name of the directory, the options of the replicas, and the
/// heading.
const KINDS: [(&str, &[&str], &str); 2] = [
    (
        "new",
        &["--new-service", "--wait-for-all-founders"],
        "A new service. Its replicas elect another primary as soon as their connections to the old one close.",
    ),
    (
        "ported",
        &[],
        "A service ported from Azure RSL. Its replicas keep the old rule, and first wait for the election timeout: 4 s here.",
    ),
];

/// Run a replicated service on this machine, kill its primary under load, and check that nothing was lost.
///
/// Replica processes on loopback elect a primary and replicate requests. The primary is killed (SIGKILL)
/// during the load and restarted, and a checkpoint is forced. At the end the exec logs of all replicas must
/// agree in every decree, and every acknowledged request must have been executed exactly once. The exit code
/// is then 0.
///
/// Without options, this happens twice: with the defaults of a new service, and with those of a service that
/// is ported from Azure RSL.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of replicas, 1 to 9.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    replicas: u16,
    /// Protocol version, 1 to 6; with --from: the highest version found in the files.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=6))]
    protocol: Option<u16>,
    /// The number of requests that must be acknowledged.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    requests: u64,
    /// Size of a request in bytes.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(16..=1_000_000))]
    size: u32,
    /// How often the primary is killed.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    kills: u32,
    /// The directory for the files of the replicas. It must be empty or missing, and is kept. Without it: a
    /// temporary directory, removed if all checks pass.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Start from a copy of the files of a legacy set: a directory with one directory `rID` per replica.
    #[arg(long, value_name = "LEGACYDIR", conflicts_with = "replicas")]
    from: Option<PathBuf>,
    /// The members of a --from set whose files and manifest do not name them.
    #[arg(long, value_name = "ID@IP:PORT[:LEARNPORT],...", requires = "from")]
    members: Option<MemberList>,
    /// Run a scenario under load instead of the kills and the checkpoint.
    #[arg(long, value_enum, conflicts_with_all = ["replicas", "from", "kills", "requests"])]
    scenario: Option<Scenario>,
    /// How to start a replica, with {id} {dir} {version} {members} {self} {control} {events} {execlog};
    /// without it `rsl replica` of this binary. If it is given more than once, the replicas use the commands
    /// in turn, which makes a mixed set; the word `rsl` alone stands for this binary.
    #[arg(long, value_name = "COMMAND")]
    host: Vec<String>,
    /// Have several log entries in flight (version 7).
    #[arg(long, conflicts_with_all = ["from", "scenario"])]
    pipelining: bool,
    /// Protect all connections with TLS. The replicas share a certificate that is made for the demo.
    #[arg(long)]
    tls: bool,
    /// Print one JSON object with `ok`, `replicas`, `acknowledged`, `executed`, `failover_ms`.
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Runs the demo and prints its result.
    pub(crate) fn run(self) -> ExitCode {
        match self.try_run() {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                if self.json {
                    output::print_line(serde_json::json!({ "ok": false, "error": error }));
                }
                output::print_error(format_args!("rsl demo: {error}"));
                ExitCode::FAILURE
            }
        }
    }

    fn try_run(&self) -> Result<bool, String> {
        let (first, others) = self.templates()?;
        let has_exec_logs = others.iter().chain([&first]).all(|host| host.names("execlog"));
        let mut template = first.mixed_with(others);
        let interrupted = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&interrupted);
        rsl_tool::common::signals::on_stop(move || flag.store(true, Ordering::Relaxed))?;

        let work_dir = WorkDir::create("rsl-demo-", self.dir.as_ref())?;
        if self.tls {
            let certificates = work_dir.path.join("certificates");
            let thumbprint = make_certificate(&certificates)?;
            template = template.with_tls(&thumbprint, &certificates);
        }
        if self.is_tour() {
            return self.tour(&template, work_dir, &interrupted);
        }
        let outcome = match self.scenario {
            Some(scenario) => {
                let size = self.size as usize;
                let shows_live_view = !self.json && std::io::stderr().is_terminal();
                scenario.play(&template, self.protocol, size, &work_dir.path, &interrupted, shows_live_view)
            }
            None => {
                let extra: &[&str] = if self.pipelining { &["--pipelining"] } else { &[] };
                self.kills_and_checkpoint(&template, extra, &work_dir.path, &interrupted)
            }
        };
        let ok = outcome.as_ref().is_ok_and(report::Outcome::ok);
        let kept = work_dir.close(ok);
        let mut outcome = outcome.map_err(|error| match &kept {
            Some(dir) => format!("{error} (files kept in {})", dir.display()),
            None => error,
        })?;
        if !ok && !has_exec_logs {
            outcome.problems.insert(0, NO_EXEC_LOG.to_owned());
        }
        if self.json {
            output::print_line(outcome.json());
        } else {
            output::print(outcome.text(kept.as_deref()));
        }
        Ok(ok)
    }
}

impl Args {
    /// Whether to run the tour, which is one demo for each of `KINDS`. An option that selects a kind of set,
    /// a directory or JSON asks for a single run instead.
    fn is_tour(&self) -> bool {
        let selects_set =
            self.protocol.is_some() || self.from.is_some() || self.scenario.is_some() || self.pipelining;
        !selects_set && self.host.is_empty() && self.dir.is_none() && !self.json
    }

    /// Runs the demo for each kind of service, and tells in plain words what has happened.
    fn tour(&self, template: &Template, work_dir: WorkDir, interrupted: &AtomicBool) -> Result<bool, String> {
        for (name, extra, about) in KINDS {
            output::print_line(about);
            let outcome = self.kills_and_checkpoint(template, extra, &work_dir.path.join(name), interrupted);
            if let Ok(outcome) = &outcome {
                for line in outcome.story() {
                    output::print_line(line);
                }
            }
            if !outcome.as_ref().is_ok_and(report::Outcome::ok) {
                let kept = work_dir.close(false).unwrap_or_default();
                let outcome =
                    outcome.map_err(|error| format!("{error} (files kept in {})", kept.display()))?;
                output::print(outcome.text(Some(&kept)));
                return Ok(false);
            }
        }
        output::print(report::OK);
        Ok(true)
    }

    /// The template of the first host, and those of the others in a mixed set.
    fn templates(&self) -> Result<(Template, Vec<Template>), String> {
        let own = Template::rsl_replica(&std::env::current_exe().map_err(|error| error.to_string())?);
        let parse = |text: &String| match text.as_str() {
            "rsl" => Ok(own.clone()),
            text => Template::parse(text).map_err(|error| error.to_string()),
        };
        let mut given = self.host.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let first = if given.is_empty() { own } else { given.remove(0) };
        Ok((first, given))
    }

    fn kills_and_checkpoint(
        &self,
        template: &Template,
        extra: &[&str],
        dir: &Path,
        interrupted: &AtomicBool,
    ) -> Result<report::Outcome, String> {
        let start = match &self.from {
            Some(from) => {
                let given = self.members.as_ref().map(|members| members.0.clone());
                legacy::prepare(from, dir, given, self.protocol)?
            }
            None => legacy::fresh(usize::from(self.replicas), self.protocol.unwrap_or(6))?,
        };
        let plan = Plan {
            requests: self.requests,
            size: self.size as usize,
            kills: self.kills,
            show_progress: !self.json,
            extra: extra.iter().map(|word| (*word).to_owned()).collect(),
        };
        run::run(template, start, &plan, dir, interrupted)
    }
}

/// The directory that the replicas work in.
pub(crate) struct WorkDir {
    pub(crate) path: PathBuf,
    temporary: Option<tempfile::TempDir>,
}

impl WorkDir {
    /// Creates the directory `wanted`, or else a temporary one whose name starts with `prefix`.
    pub(crate) fn create(prefix: &str, wanted: Option<&PathBuf>) -> Result<Self, String> {
        let Some(dir) = wanted else {
            let temporary = tempfile::Builder::new().prefix(prefix).tempdir();
            let temporary = temporary.map_err(|error| format!("no temporary directory: {error}"))?;
            return Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) });
        };
        let failed = |error| format!("{}: {error}", dir.display());
        std::fs::create_dir_all(dir).map_err(failed)?;
        if std::fs::read_dir(dir).map_err(failed)?.next().is_some() {
            return Err(format!("{} is not empty", dir.display()));
        }
        // Use an absolute path, because a host may change its working directory.
        Ok(Self { path: dir.canonicalize().map_err(failed)?, temporary: None })
    }

    /// Removes a temporary directory after a successful run. Returns the path if the directory is
    /// kept.
    pub(crate) fn close(self, ok: bool) -> Option<PathBuf> {
        match self.temporary {
            None => Some(self.path),
            Some(temporary) if !ok => Some(temporary.keep()),
            Some(_) => None,
        }
    }
}
