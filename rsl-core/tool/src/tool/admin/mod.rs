//! The commands for a running set, such as `rsl member` and `rsl backup`. Also `rsl restore` and `rsl skip`,
//! which work on files.
//!
//! A replica answers one short request at a time. This module has the steps of each command, and the waits
//! between them.

mod backup;
mod check;
mod contact;
mod finish_upgrade;
mod held_version;
mod legacy;
mod member;
mod member_list;
mod named;
mod repair;
mod restore;
mod savers;
mod secrets;
mod set;
mod skip;
mod transfer;
mod wish;

use std::process::ExitCode;
use std::time::Duration;

use rsl_core::types::Escaped;
use serde_json::{Value, json};

pub(crate) use backup::checkpoint_for_archive;
pub use backup::{BackupArgs, CheckpointArgs};
pub use check::CheckArgs;
pub use finish_upgrade::FinishUpgradeArgs;
pub use member::MemberArgs;
use named::Named;
pub use repair::{ChooseStateArgs, ResetTimeArgs, TakeStateArgs};
pub use restore::RestoreArgs;
use set::Set;

use crate::common::output;
use crate::common::text_input::values::{duration, member_id};
use crate::common::tls::TlsArgs;
pub use skip::SkipArgs;
pub use transfer::TransferArgs;
pub(super) use transfer::hand_over;

pub(super) const MAX_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The arguments that every command for a running set has.
#[derive(Debug, clap::Args)]
struct Common {
    /// Any member: HOST:PORT (its packet port or its learn port), its local socket, or its member directory.
    /// Or several addresses, separated by commas, of which any that answers will do.
    #[arg(value_name = "MEMBER")]
    member: String,
    /// Give up when a step takes longer than this, such as 30s or 10m. What was begun continues in the set.
    #[arg(long, default_value = "10m", value_name = "TIME", value_parser = duration(Duration::from_millis(1)..=MAX_TIMEOUT))]
    timeout: Duration,
    /// Print one JSON object with "ok", and no progress.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// What a command has done, as text and as the fields of a JSON object.
struct Done {
    text: String,
    fields: Value,
}

impl Done {
    const fn new(text: String, fields: Value) -> Done {
        Done { text, fields }
    }
}

impl Common {
    fn run(&self, name: &str, command: impl FnOnce(&mut Set) -> Result<Done, String>) -> ExitCode {
        let result = self.tls.apply_with_environment().and_then(|()| {
            let shows_progress = !self.json;
            let named = Named::parse(&self.member)?.contact()?;
            let mut set = Set::open(named, self.timeout, shows_progress)?;
            command(&mut set)
        });
        finish(name, self.json, result)
    }
}

/// Prints the result. Exit code 0: done; 1: not done, or not known.
fn finish(name: &str, as_json: bool, result: Result<Done, String>) -> ExitCode {
    let code = if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    match result {
        Ok(Done { mut fields, .. }) if as_json => {
            fields["ok"] = true.into();
            output::print_line(fields);
        }
        Ok(Done { text, .. }) => output::print(format_args!("{text}\n")),
        Err(why) if as_json => output::print_line(json!({ "ok": false, "error": why })),
        Err(why) => output::print_error(format_args!("rsl {name}: {why}")),
    }
    code
}

/// Escapes control characters, because ids and reasons come from the replicas.
fn escaped(text: impl std::fmt::Display) -> String {
    Escaped(text).to_string()
}
