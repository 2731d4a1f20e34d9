//! `rsl upgrade`: rehearses a rolling upgrade with real processes under load, and checks what they
//! executed.
//!
//! | file | duty |
//! |---|---|
//! | `plan.rs`, `plan_check.rs` | TOML plans and their validation |
//! | `builtin.rs` | the built-in plans |
//! | `rehearse.rs` | runs a plan, from starting the processes to the verdict |
//! | `scenario.rs` | the same for `rsl demo --scenario` |
//! | `fleet.rs`, `swap.rs` | the processes, the load on them, and in-place swaps |
//! | `course.rs` | runs the steps in order |
//! | `operations.rs`, `faults.rs` | operations on the set, and fault injection |
//! | `directory.rs`, `ledger.rs` | checks of each directory, and of decided values across all |
//! | `sampler.rs` | polls each replica's status |
//! | `view.rs` | the live terminal view |
//! | `verdict.rs`, `checks.rs` | the final checks, and the list of all checks |
//! | `report.rs`, `html.rs`, `junit.rs` | reports as text, JSON, HTML and JUnit XML |

mod builtin;
mod checks;
mod course;
mod directory;
mod faults;
mod fleet;
mod html;
mod junit;
mod ledger;
mod operations;
mod plan;
mod plan_check;
mod recovery;
mod rehearse;
mod report;
mod sampler;
mod scenario;
mod soak;
mod swap;
mod verdict;
mod view;

use std::hash::{BuildHasher as _, Hasher as _};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rsl_tool::common::text_input::values::seconds;
use rsl_tool::common::tls::{self, make_certificate};
use rsl_tool::common::{output, text_input};

use crate::hosts::host::Template;
use crate::rehearsal::demo::{NO_EXEC_LOG, WorkDir};
use fleet::Hosts;
use plan::Plan;
use report::Rehearsal;
use rsl_core::replica::Tls;
pub(crate) use scenario::Scenario;
use soak::Soak;

/// Size of a request in bytes.
const REQUEST_SIZE: usize = 100;

/// Rehearse a rolling upgrade: old and new replicas in one set, under load, replaced on their own
/// directories.
///
/// Runs a plan with replica processes on loopback and checks the result. The exec logs of all replicas must
/// show a single history that follows from the submitted requests. Every acknowledged request must have been
/// executed exactly once. Every directory must be intact whenever its process is down. No replica may start
/// with a lower decree or ballot than its directory contains. Exit code 0: all checks passed; 1: a check
/// failed; 2: the plan or a command cannot be used.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A plan of `--list`, the path of a TOML file, or `soak`: random steps from a seed.
    #[arg(required_unless_present = "list")]
    plan: Option<String>,
    /// List the built-in plans.
    #[arg(long)]
    list: bool,
    /// Print the TOML text of the plan instead of running it, as a template for your own plan.
    #[arg(long, conflicts_with = "list")]
    show: bool,
    /// How to start the old host, with {id} {dir} {version} {members} {self} {control} {events} {execlog}; or
    /// a short name: `legacy-model` (the old library as a process), `rust` (this binary's replica), `cpp`,
    /// `csharp`.
    #[arg(long, value_name = "COMMAND", default_value = "legacy-model")]
    old: String,
    /// How to start the new host.
    #[arg(long, value_name = "COMMAND", default_value = "rust")]
    new: String,
    /// The old host sees directories below FROM as below TO. Backslashes are used if TO contains one.
    #[arg(long, value_name = "FROM=TO")]
    old_dir_map: Vec<String>,
    /// The same for the new host.
    #[arg(long, value_name = "FROM=TO")]
    new_dir_map: Vec<String>,
    /// The protocol version at the start, instead of the plan's.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=6))]
    protocol: Option<u16>,
    /// How long a replica is down while its program is replaced, instead of the plan's time.
    #[arg(long, value_name = "TIME", value_parser = seconds(0..=3600))]
    swap_seconds: Option<u64>,
    /// The directory for the files of the replicas. It must be empty or missing, and is kept. Without it: a
    /// temporary directory, removed if all checks pass.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Protect all connections with TLS. The replicas share a certificate that is made for the rehearsal.
    #[arg(long)]
    tls: bool,
    /// With --tls: use the certificate and the key in this PEM file. The legacy library reads only the
    /// certificate store of its machine, so it needs a certificate that is installed there as well.
    #[arg(long, value_name = "FILE", requires = "tls")]
    certificate: Option<PathBuf>,
    /// For `soak`: how long to run random steps, such as 90s or 10m.
    #[arg(long, value_name = "TIME", default_value_t = 60, value_parser = seconds(1..=1_000_000))]
    seconds: u64,
    /// For `soak`: the seed of the random steps. Without it, a random seed.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Write the report as one HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the steps and the verdict as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print one JSON object with `ok`, `steps`, `replicas`, `acknowledged`, `executed`, `problems`.
    #[arg(long)]
    json: bool,
}

/// An error that ends the command early.
enum Failure {
    /// The command line or the plan is invalid.
    Usage(String),
    /// The rehearsal could not be run.
    Run(String),
}

impl Args {
    /// Runs the plan and prints the verdict.
    pub(crate) fn run(self) -> ExitCode {
        let (code, error) = match self.try_run() {
            Ok(true) => return ExitCode::SUCCESS,
            Ok(false) => return ExitCode::FAILURE,
            Err(Failure::Usage(error)) => (2, error),
            Err(Failure::Run(error)) => (1, error),
        };
        if self.json {
            output::print_line(serde_json::json!({ "ok": false, "error": error }));
        }
        // An error in a plan can span several lines.
        for line in error.lines() {
            output::print_error(format_args!("rsl upgrade: {line}"));
        }
        ExitCode::from(code)
    }

    /// Returns false if a check of the rehearsal has failed.
    fn try_run(&self) -> Result<bool, Failure> {
        if self.list {
            return self.list_plans();
        }
        let name = self.plan.as_deref().unwrap_or_default();
        let (mut plan, soak) = self.plan(name).map_err(Failure::Usage)?;
        plan.swap_seconds = self.swap_seconds.unwrap_or(plan.swap_seconds);
        if self.show {
            output::print(read_plan(name).map_err(Failure::Usage)?);
            return Ok(true);
        }

        let mut hosts = self.hosts(&plan)?;
        let interrupted = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&interrupted);
        rsl_tool::common::signals::on_stop(move || flag.store(true, Ordering::Relaxed))
            .map_err(Failure::Run)?;
        let work_dir = WorkDir::create("rsl-upgrade-", self.dir.as_ref()).map_err(Failure::Run)?;
        if self.tls {
            self.enable_tls(&mut hosts, work_dir.path.join("certificates"))?;
        }

        let shows_live_view = !self.json && std::io::stderr().is_terminal();
        let result = rehearse::rehearse(
            (name, &plan, soak),
            &hosts,
            REQUEST_SIZE,
            &work_dir.path,
            &interrupted,
            shows_live_view,
        );
        let has_passed = result.as_ref().is_ok_and(Rehearsal::ok);
        let kept_dir = work_dir.close(has_passed);
        let rehearsal = match result {
            Ok(rehearsal) => rehearsal,
            Err(error) => {
                let error = match &kept_dir {
                    Some(dir) => format!("{error} (files kept in {})", dir.display()),
                    None => error,
                };
                if let Some(path) = &self.junit {
                    write_junit(path, &junit::not_played(name, &error))?;
                }
                return Err(Failure::Run(error));
            }
        };

        if let Some(path) = &self.html {
            write(path, &html::page(&rehearsal))?;
        }
        if let Some(path) = &self.junit {
            write_junit(path, &junit::document(&rehearsal))?;
        }
        if self.json {
            output::print_line(rehearsal.json());
        } else {
            output::print(rehearsal.text(kept_dir.as_deref()));
        }
        Ok(has_passed)
    }

    /// The old and the new host. Fails if a command lacks a placeholder that the plan needs.
    fn hosts(&self, plan: &Plan) -> Result<Hosts, Failure> {
        let hosts = Hosts {
            old: with_dir_maps(Template::named_old(&self.old), &self.old_dir_map)
                .map_err(|why| Failure::Usage(format!("--old: {why}")))?,
            new: with_dir_maps(Template::named(&self.new), &self.new_dir_map)
                .map_err(|why| Failure::Usage(format!("--new: {why}")))?,
            commands: [self.old.clone(), self.new.clone()],
            tls: Tls::plain(),
        };
        for (side, template) in [("old", &hosts.old), ("new", &hosts.new)] {
            if plan.disturbs_links() && !template.names_self() {
                return Err(Failure::Usage(format!(
                    "--{side}: placeholder {{self}} is missing: the plan disturbs links, for which a replica has to \
                     listen elsewhere than the others think"
                )));
            }
            if !template.names("execlog") {
                return Err(Failure::Usage(format!("--{side}: {NO_EXEC_LOG}")));
            }
        }
        Ok(hosts)
    }

    /// Puts a certificate into the directory `certificates`, and has both hosts use it.
    fn enable_tls(&self, hosts: &mut Hosts, certificates: PathBuf) -> Result<(), Failure> {
        let thumbprint = match &self.certificate {
            Some(file) => tls::copy_certificate(file, &certificates)
                .map_err(|why| Failure::Usage(format!("--certificate {why}")))?,
            None => make_certificate(&certificates).map_err(Failure::Run)?,
        };
        hosts.old = hosts.old.clone().with_tls(&thumbprint, &certificates);
        hosts.new = hosts.new.clone().with_tls(&thumbprint, &certificates);
        // A roll asks the replicas with the settings of the process.
        hosts.tls = tls::with_certificate(Tls::process(), &thumbprint, certificates).map_err(Failure::Run)?;
        Ok(())
    }

    /// Loads the named plan. For `soak`, also returns the generator of its random steps.
    fn plan(&self, name: &str) -> Result<(Plan, Option<Soak>), String> {
        if name == "soak" {
            let seed =
                self.seed.unwrap_or_else(|| std::hash::RandomState::new().build_hasher().finish() >> 32);
            output::print_error(format_args!("replay with: {}", self.replay_command(seed)));
            let (soak, plan) = Soak::new(seed, self.seconds, self.protocol)?;
            return Ok((plan, Some(soak)));
        }
        let text = read_plan(name)?;
        let plan = Plan::parse(&text, self.protocol);
        Ok((plan.map_err(|why| format!("plan {name}: {}", why.trim_end()))?, None))
    }

    /// The command line that reproduces the same random steps.
    fn replay_command(&self, seed: u64) -> String {
        let mut command = format!("rsl upgrade soak --seconds {} --seed {seed}", self.seconds);
        if let Some(version) = self.protocol {
            command += &format!(" --protocol {version}");
        }
        if let Some(seconds) = self.swap_seconds {
            command += &format!(" --swap-seconds {seconds}");
        }
        if self.tls {
            command += " --tls";
        }

        let certificate = self.certificate.as_ref().map(|file| file.to_string_lossy().into_owned());
        let mut options = vec![("--old", &self.old), ("--new", &self.new)];
        options.extend(certificate.iter().map(|file| ("--certificate", file)));
        options.extend(self.old_dir_map.iter().map(|map| ("--old-dir-map", map)));
        options.extend(self.new_dir_map.iter().map(|map| ("--new-dir-map", map)));
        for (name, text) in options {
            // Quoting fails only on a zero byte, which a command-line argument cannot contain.
            let quoted = shlex::try_quote(text).unwrap_or_default();
            command += &format!(" {name} {quoted}");
        }
        command
    }

    fn list_plans(&self) -> Result<bool, Failure> {
        let mut all = Vec::new();
        for (name, text) in builtin::PLANS {
            let plan = Plan::parse(text, None).map_err(|why| Failure::Run(format!("{name}: {why}")))?;
            all.push((name, plan));
        }
        if self.json {
            let all = all.iter().map(|(name, plan)| {
                serde_json::json!({ "name": name, "title": plan.title, "replicas": plan.replicas })
            });
            output::print_line(all.collect::<serde_json::Value>());
            return Ok(true);
        }
        for (name, plan) in all {
            output::print_line(format_args!("{name:<24} {}", plan.title));
        }
        Ok(true)
    }
}

/// Returns the text of the built-in plan or the file with this name.
fn read_plan(name: &str) -> Result<String, String> {
    if let Some(text) = builtin::find(name) {
        return Ok(text.to_owned());
    }
    let path = Path::new(name);
    text_input::read_file(path).map_err(|error| {
        if path.exists() || path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml")) {
            format!("{name}: {error}")
        } else {
            format!("no plan is named {name}; see rsl upgrade --list")
        }
    })
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| Failure::Run(format!("{}: {error}", path.display())))
}

fn write_junit(path: &Path, report: &quick_junit::Report) -> Result<(), Failure> {
    write(path, &report.to_string().map_err(|error| Failure::Run(format!("{}: {error}", path.display())))?)
}

fn with_dir_maps(
    template: Result<Template, crate::hosts::host::HostError>,
    maps: &[String],
) -> Result<Template, String> {
    let template = template.map_err(|error| error.to_string())?;
    maps.iter()
        .try_fold(template, |template, map| template.with_dir_map(map))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    /// Parses a command line that begins with `rsl upgrade`.
    fn parse(line: &str) -> Args {
        let words = shlex::split(line).unwrap().into_iter().skip(1);
        let matches = Args::augment_args(clap::Command::new("upgrade")).get_matches_from(words);
        Args::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn a_soak_is_replayed_with_its_options() {
        let first =
            parse("rsl upgrade soak --seconds 9 --seed 4 --protocol 3 --tls --certificate 'my key.pem'");
        let again = parse(&first.replay_command(4));
        assert_eq!(format!("{again:?}"), format!("{first:?}"));
    }
}
