//! `rsl conformance`: runs the whole host contract against a host program.
//!
//! Each case starts its own hosts in an empty directory and checks one part of the contract:
//! options and exit codes (`startup.rs`), control commands (`commands.rs`), state, checkpoints and
//! logs (`state.rs`), sets of three (`sets.rs`).

mod checks;
mod commands;
mod fixture;
mod sets;
mod startup;
mod state;

use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;

use checks::Failure;
use fixture::Fixture;
use rsl_tool::common::output;

use crate::hosts::host::Template;

/// Check that a program follows the replica host contract.
///
/// Starts the host many times on loopback, one to three hosts at a time, and checks options, exit codes,
/// control commands, logs and checkpoints. A command that the host answers with {"error":"not supported yet"}
/// counts as skipped. Fields that legacy keeps private are optional, and the report names the checks that
/// need them. Exit code 0 if no case failed.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The command that starts the host: a program and arguments with {id} {dir} {version} {members} {self}
    /// {control} {events} {execlog}. Without it: `rsl replica` of this binary.
    #[arg(long, value_name = "COMMAND")]
    host: Option<String>,
    /// Check `rsl legacy-model` of this binary.
    #[arg(long, conflicts_with = "host")]
    legacy_model: bool,
    /// The protocol version of the hosts.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..=6))]
    protocol: u16,
    /// Run only cases whose name contains this.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// The number of cases that run at the same time.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    jobs: u16,
    /// Print one JSON object: {"ok", "passed", "failed", "skipped", "cases": [...]}.
    #[arg(long)]
    json: bool,
}

/// A named test of one part of the contract.
pub(crate) struct Case {
    name: &'static str,
    run: fn(&Fixture) -> Result<(), Failure>,
}

/// The result of a case.
struct CaseResult {
    name: &'static str,
    result: Result<(), Failure>,
    /// The checks that could not be made.
    omissions: Vec<String>,
    took: Duration,
}

impl Args {
    /// Runs the cases and reports.
    pub(crate) fn run(self) -> ExitCode {
        let template = match &self.host {
            Some(text) => Template::parse(text).map_err(|error| error.to_string()),
            None => std::env::current_exe()
                .map(|exe| {
                    if self.legacy_model {
                        Template::rsl_legacy_model(&exe)
                    } else {
                        Template::rsl_replica(&exe)
                    }
                })
                .map_err(|error| format!("cannot find this program: {error}")),
        };
        let template = match template {
            Ok(template) => template,
            Err(error) => {
                output::print_error(format_args!("rsl conformance: {error}"));
                return ExitCode::from(2);
            }
        };
        let all = [startup::CASES, commands::CASES, state::CASES, sets::CASES].concat();
        let wanted = |case: &&Case| self.only.as_ref().is_none_or(|text| case.name.contains(text.as_str()));
        let cases: Vec<&Case> = all.iter().copied().filter(wanted).collect();
        if cases.is_empty() {
            output::print_error("rsl conformance: no case has such a name");
            return ExitCode::from(2);
        }
        let mut ended = self.run_cases(&cases, &template);
        ended.sort_by_key(|end| cases.iter().position(|case| case.name == end.name));
        report(&ended, self.json)
    }

    fn run_cases(&self, cases: &[&Case], template: &Template) -> Vec<CaseResult> {
        let next = AtomicUsize::new(0);
        let ended = Mutex::new(Vec::with_capacity(cases.len()));
        std::thread::scope(|scope| {
            for _ in 0..self.jobs {
                scope.spawn(|| {
                    while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let start = Instant::now();
                        let mut omissions = Vec::new();
                        let result = run_case(case, template, self.protocol, &mut omissions);
                        if !self.json {
                            output::print_line(format_args!("{:<7} {}", verdict(&result), case.name));
                        }
                        ended.lock().push(CaseResult {
                            name: case.name,
                            result,
                            omissions,
                            took: start.elapsed(),
                        });
                    }
                });
            }
        });
        ended.into_inner()
    }
}

fn run_case(
    case: &Case,
    template: &Template,
    version: u16,
    omissions: &mut Vec<String>,
) -> Result<(), Failure> {
    let dir = tempfile::Builder::new().prefix("rsl-conformance-").tempdir();
    let dir = dir.map_err(|error| Failure::broken(format!("no temporary directory: {error}")))?;
    let fixture = Fixture::new(template.clone(), version, dir.path());
    let result = (case.run)(&fixture);
    *omissions = fixture.into_omissions();
    if matches!(result, Err(Failure::Broken(_))) {
        // Keep the hosts' output and logs for debugging.
        let kept = dir.keep();
        return result.map_err(|failure| failure.with(&format!("files kept in {}", Path::display(&kept))));
    }
    result
}

fn verdict(result: &Result<(), Failure>) -> &'static str {
    match result {
        Ok(()) => "ok",
        Err(Failure::Broken(_)) => "FAILED",
        Err(Failure::Unsupported(_)) => "skipped",
    }
}

fn report(ended: &[CaseResult], as_json: bool) -> ExitCode {
    let count = |which: &str| ended.iter().filter(|end| verdict(&end.result) == which).count();
    let passed = count("ok");
    let failed = count("FAILED");
    let skipped = count("skipped");
    // A host that makes every case skip does not conform.
    let ok = failed == 0 && passed > 0;
    if as_json {
        let cases: Vec<_> = ended
            .iter()
            .map(|end| {
                json!({
                    "name": end.name,
                    "result": verdict(&end.result),
                    "why": end.result.as_ref().err().map(ToString::to_string),
                    "not_checked": end.omissions,
                    "secs": (end.took.as_secs_f64() * 1000.0).round() / 1000.0,
                })
            })
            .collect();
        output::print_line(
            json!({ "ok": ok, "passed": passed, "failed": failed, "skipped": skipped, "cases": cases }),
        );
    } else {
        for end in ended {
            for what in &end.omissions {
                output::print_line(format_args!("not checked in \"{}\": {what}", end.name));
            }
            if let Err(why) = &end.result {
                output::print_line(format_args!("{} {}: {why}", verdict(&end.result), end.name));
            }
        }
        output::print_line(format_args!("{passed} passed, {failed} failed, {skipped} skipped"));
    }
    if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
