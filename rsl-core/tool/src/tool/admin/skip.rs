//! `rsl skip`: shows the command that has crashed a member, and orders the member to skip it.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rsl_core::types::{CommandPosition, MemberId};
use rsl_core_node::replicated::cure_of_unreadable;
use rsl_core_protocol::format::Repair;
use rsl_core_storage::tools::{cancel_skip, order_skip, without_history};
use rsl_core_storage::{Disk, ToolDisk, read_execution, read_repairs};
use serde_json::json;

use super::{Done, escaped, finish, member_id};

/// How long `rsl skip` waits for a restarted member to crash again and unlock its directory, and the pause
/// between two attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Skip a command that crashes every member of a service on `Replicated`.
///
/// Without a position it only shows the command in which the member has crashed. With a position it orders
/// the skip: run it on the directory of each crashed member, and start that member. When all have the order,
/// they commit the skip as a log entry. Exit code 0: done; 1: refused.
///
/// The order is refused for a member that has not crashed at that position, because that member may have
/// applied the command. If a member has applied it, the members with the order copy the state of that member,
/// and nothing is skipped.
///
/// Never skip a command that an earlier build can apply. Members record their progress only once a second, so
/// the tool cannot always refuse that. New members, backups and restores get a committed skip too.
///
/// If the application has failed before any command, a skip does not help, so repair the service or its
/// store. If the message names only a batch, the failure came after its commands, as in `alarm`. For decree
/// 17, list them with `rsl inspect DIR --from 17 --until 18`, and skip the one that causes it.
///
/// If a member is gone or never reaches the command, leave it stopped. Stop the waiting members, and repeat
/// the order with --without. When the absent member returns with a fixed build, it fetches the log up to
/// 4 MiB ahead of what it applies, to learn of the skip before it reaches the command. If it misses the skip,
/// or had applied the command, it stops with a different state, and must take the state of another member.
///
/// To start a fixed build after all, stop all members, and use --cancel for each. If one of them says that
/// the skip is committed, it is final.
#[derive(Debug, clap::Args)]
pub struct SkipArgs {
    /// The member directory, which holds its logs.
    directory: PathBuf,
    /// The position of the command, such as 17.3.
    position: Option<CommandPosition>,
    /// Members that have not crashed at that position, and stay down until the command is skipped. The others
    /// must be a majority. If an absent member has applied the command, a client may have an answer that the
    /// set will not keep.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = member_id, requires = "position")]
    without: Vec<MemberId>,
    /// Take the order back, as long as the members have not agreed on it.
    #[arg(long, conflicts_with = "position")]
    cancel: bool,
    /// Print one JSON object with "ok".
    #[arg(long)]
    json: bool,
}

/// Says what will happen to the command at `position`.
fn report(position: CommandPosition, outcome: &str) -> Done {
    Done::new(
        format!("the command at position {position} {outcome}"),
        json!({ "position": position.to_string() }),
    )
}

impl SkipArgs {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        let failed = |error: std::io::Error| escaped(format_args!("{}: {error}", self.directory.display()));
        finish("skip", self.json, self.act().map_err(failed))
    }

    fn act(&self) -> std::io::Result<Done> {
        let disk: Arc<dyn Disk> = Arc::new(ToolDisk::InPlace);
        if let Some(position) = self.position {
            self.order(&disk, position)?;
            let outcome = if self.without.is_empty() {
                "is skipped when all members have this order and run"
            } else {
                "is skipped when all members but those of --without have this order and run, if they are a majority"
            };
            Ok(report(position, outcome))
        } else if self.cancel {
            let position = cancel_skip(&disk, &self.directory)?;
            Ok(report(position, "is applied at the next start"))
        } else {
            self.show()
        }
    }

    /// Writes the order. Retries while the directory is locked: a service manager restarts the member, which
    /// then crashes again.
    fn order(&self, disk: &Arc<dyn Disk>, position: CommandPosition) -> std::io::Result<()> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let has_crashed = || {
            read_execution(&ToolDisk::InPlace, &self.directory)
                .is_ok_and(|last_run| last_run.unfinished.is_some())
        };
        loop {
            let ordered = order_skip(disk, &self.directory, position, &self.without);
            let is_locked = ordered.as_ref().is_err_and(|error| error.kind() == ErrorKind::ResourceBusy);
            let will_be_unlocked = is_locked && has_crashed();
            if !will_be_unlocked || Instant::now() >= deadline {
                return ordered;
            }
            std::thread::sleep(LOCK_RETRY_INTERVAL);
        }
    }

    /// Reports the command in which the last run has crashed, and the pending and committed skips.
    fn show(&self) -> std::io::Result<Done> {
        if let Some(why) = without_history(&ToolDisk::InPlace, &self.directory) {
            return Err(std::io::Error::other(why));
        }
        let last_run = read_execution(&ToolDisk::InPlace, &self.directory)?;
        let repairs = read_repairs(&ToolDisk::InPlace, &self.directory)?;

        // A panic or an error is recorded at once. A crash of the whole process is not: the next start
        // crashes too and leaves a mark, and the start after that records each command before it applies
        // it [V7-52].
        let why = &last_run.why;
        let mut lines = vec![match &last_run.unfinished {
            Some(unfinished) if why.is_empty() => format!("the last run has ended in {unfinished}"),
            Some(unfinished) => escaped(format_args!("the last run has ended in {unfinished}: {why}")),
            None => "the last run has not ended in a command. If a command crashes the whole process, start the member twice more, and this tool then shows that command".to_owned(),
        }];
        if last_run.unfinished.is_some()
            && let Some(cure) = cure_of_unreadable(why)
        {
            lines.push(format!("do not skip it: {cure}"));
        }

        let pending_skip = match repairs.pending {
            Some(Repair::Skip { position, .. }) => Some(position.to_string()),
            _ => None,
        };
        let skipped: Vec<String> = repairs.skips.iter().map(ToString::to_string).collect();
        if let Some(position) = &pending_skip {
            lines.push(format!("the member waits to skip the command at position {position}"));
        }
        for position in &skipped {
            lines.push(format!("the command at position {position} is skipped"));
        }

        let unfinished = last_run
            .unfinished
            .map(|command| json!({ "decree": command.decree.0, "index": command.index, "reason": why }));
        Ok(Done::new(
            lines.join("\n"),
            json!({ "unfinished": unfinished, "waits_to_skip": pending_skip, "skipped": skipped }),
        ))
    }
}
