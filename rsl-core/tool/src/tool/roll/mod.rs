//! `rsl roll`: restarts the members of a running set one at a time, with the operator's command.

mod commands;
mod course;
mod lock;
mod view;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};
use rsl_core::types::Escaped;
use serde_json::{Value, json};

use self::commands::{Commands, Goal};
pub use self::course::{Operator, Pace, Roll};
use self::lock::Lock;
pub use self::view::Member;
use crate::common::output;
use crate::common::text_input::list_items;
use crate::common::text_input::values::{address, duration};
use crate::common::tls::TlsArgs;
use crate::tool::admin::MAX_TIMEOUT;
use crate::tool::ask::marked_role;
use crate::tool::service_version;

/// Restart the members of a running set one at a time, to swap the library or to upgrade your service.
///
/// Your command replaces the program of one member and restarts it. A shell runs it (`cmd` on Windows), with
/// the variables MEMBER_ID and MEMBER_HOST. It runs only while all voters work and are up to date, first for
/// the followers. Each member must be back, done and caught up before the next one is stopped. The leader
/// comes last. It first hands over, if it and a follower run this library and take commands from here.
///
/// A broken member that is not done comes first, so that you can take a bad rollout back. That needs a
/// majority of the other members.
///
/// In doubt, the roll restarts nothing and says what it waits for. It ends after --timeout, or when your
/// command fails, and shows the state of the set. Run it again to continue, because it skips the members that
/// are done. Exit code 0: all members are done, and work; 1: the roll has stopped.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The members, each as [ID@]HOST:PORT. Name all of them if they run the legacy library. Otherwise the
    /// set tells the others.
    #[arg(required = true, value_name = "MEMBERS")]
    members: Vec<String>,
    /// The command that replaces and restarts one member. Put it in single quotes.
    #[arg(long, value_name = "COMMAND", value_parser = commands::command)]
    run: String,
    /// Show the order of the restarts, and whether the first one could begin now. Only --done is run.
    #[arg(long)]
    dry_run: bool,
    /// Roll a set with fewer than three voters, which pauses during each restart.
    #[arg(long)]
    allow_pause: bool,
    /// How long a restarted member must stay up before the next one is stopped.
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = duration(Duration::ZERO..=MAX_TIMEOUT))]
    settle: Duration,
    /// Stop when one step takes longer than this. A command that hangs is left running.
    #[arg(long, default_value = "10m", value_name = "TIME", value_parser = duration(Duration::from_secs(1)..=MAX_TIMEOUT))]
    timeout: Duration,
    /// The time between two looks at the members. It must exceed the heartbeat interval of a legacy set, if
    /// that is over 4s.
    #[arg(long, default_value = "500ms", value_name = "TIME", value_parser = duration(Duration::from_millis(50)..=Duration::from_secs(3600)))]
    interval: Duration,
    /// The file that keeps out a second roll on this machine. Your command inherits it as its standard input.
    /// The default is rsl-roll.lock in the directory for temporary files.
    #[arg(long, value_name = "FILE")]
    lock: Option<PathBuf>,
    /// Print one JSON object with "ok", and no progress.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    goal: Goal,
    #[command(flatten)]
    tls: TlsArgs,
}

/// How far a roll has come.
#[derive(Default)]
struct Outcome {
    members: Vec<Member>,
    restarted: Vec<String>,
    remaining: Vec<String>,
    /// The set has told its members, so there are no others.
    is_complete: bool,
}

impl Args {
    /// Runs the roll, and prints the state of the set.
    pub fn run(self) -> ExitCode {
        let mut outcome = Outcome::default();
        let result = self.roll(&mut outcome);
        if self.json {
            output::print_line(outcome.json(&result));
        } else {
            self.print(&outcome, &result);
        }
        if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn roll(&self, outcome: &mut Outcome) -> Result<(), String> {
        self.tls.apply_with_environment()?;
        let addresses = list_items(&self.members.join(" "), &['@', ':', '/'])?;
        addresses.iter().try_for_each(|item| address(item).map(drop))?;
        let path = self.lock.clone().unwrap_or_else(|| std::env::temp_dir().join("rsl-roll.lock"));
        let (lock, begun) = Lock::take(&path)?;
        let lock = Some(lock);
        let Args { goal, run, timeout, interval, settle, .. } = self;
        let mut commands = Commands { goal, run, timeout: *timeout, lock, shows_progress: !self.json };
        commands.report(&format!("the goal is {}", goal.text()));

        let pace =
            Pace { interval: *interval, settle: *settle, timeout: *timeout, allows_pause: self.allow_pause };
        let mut roll = Roll::new(&addresses, pace, &mut commands);
        roll.begun = begun;
        let result = if self.dry_run { roll.rehearse() } else { roll.run() };
        if result.is_err() && !roll.restarted.is_empty() {
            // The last view may be older than the command that has failed.
            roll.survey();
        }
        let remaining = roll.remaining().into_iter().map(|member| member.id.clone()).collect();
        let is_complete = roll.view.is_complete;
        *outcome = Outcome { is_complete, members: roll.view.members, restarted: roll.restarted, remaining };

        let Some(lock) = commands.lock else { return result };
        let result = result.and_then(|()| if self.dry_run { Ok(()) } else { lock.record(None) });
        lock.release();
        result
    }

    fn print(&self, outcome: &Outcome, result: &Result<(), String>) {
        if !outcome.members.is_empty() {
            output::print(outcome.table());
        }
        if !outcome.remaining.is_empty() {
            output::print_line(format_args!(
                "still to restart, in this order: {}",
                outcome.remaining.join(", ")
            ));
        }
        match result {
            Err(why) => output::print_error(format_args!("rsl roll: {why}")),
            Ok(()) if !outcome.remaining.is_empty() => output::print_line("the roll could begin now"),
            Ok(()) if outcome.restarted.is_empty() => output::print_line(format_args!(
                "no member needs a restart, because all have reached the goal, which is {}",
                self.goal.text()
            )),
            Ok(()) => output::print_line("all members are done"),
        }
        if result.is_ok() && !outcome.is_complete {
            output::print_line(
                "that holds only for the members that you have named, because none can list the others",
            );
        }
    }
}

impl Outcome {
    fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
        table.set_header(["id", "host", "release", service_version::HEADING, "done", "state"]);
        for member in &self.members {
            let release = member.program.as_ref().map_or("", |program| &program.release);
            let done = member.is_done.map_or("unknown", |is_done| if is_done { "yes" } else { "no" });
            let role = marked_role(if member.leads { "primary" } else { "secondary" }, member.is_witness);
            let state = member.fault.as_ref().unwrap_or(&role);
            let version = member.program.as_ref().and_then(|program| program.service_version);
            let version = version.map(|version| version.to_string()).unwrap_or_default();
            table.add_row([&*member.id, &member.host, release, &version, done, state].map(Escaped));
        }
        table
    }

    fn json(&self, result: &Result<(), String>) -> Value {
        let member = |member: &Member| {
            let program = member.program.as_ref();
            json!({
                "id": member.id,
                "host": member.host,
                "leads": member.leads,
                "release": program.map(|program| &program.release),
                "serviceVersion": program.and_then(|program| program.service_version),
                "done": member.is_done,
                "fault": member.fault,
            })
        };
        json!({
            "ok": result.is_ok(),
            "error": result.as_ref().err(),
            "membersConfirmed": self.is_complete,
            "restarted": self.restarted,
            "remaining": self.remaining,
            "members": Value::from_iter(self.members.iter().map(member)),
        })
    }
}
