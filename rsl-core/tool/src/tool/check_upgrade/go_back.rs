//! `rsl go-back`: prepares the directory of a stopped member for the legacy library, and says whether the old
//! program may start there.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::json;

use super::is_in_use;
use super::missed_changes::{Missed, Others};
use crate::common::output;
use crate::tool::convert::prepare_for_legacy;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::survey::require_directory;

/// The highest message limit, at which the check finds no danger in the size of a log entry.
const ANY_MESSAGE_SIZE_MB: u64 = 4095;

/// Prepare a stopped member for the legacy library, and say whether the old program may start.
///
/// It moves the records of a journal into the logs, and removes zeroes and an incomplete record from their
/// ends. It never removes a complete record, and this library can start on the result too. It then asks the
/// other members whether this one has missed a change of the members. Exit code 0: the old program may start;
/// 1: it must not, with one line for each reason; 2: the directory cannot be used.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The member directory.
    dir: PathBuf,
    /// One JSON object instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    others: Others,
}

#[derive(Default)]
struct Verdict {
    changes: Vec<String>,
    /// Why the old program must not start.
    reasons: Vec<String>,
    /// The highest protocol version in the files, if they were examined.
    version: Option<u16>,
}

impl Args {
    /// Prepares the directory. The exit code says whether the old program may start.
    pub fn run(self) -> ExitCode {
        let (dir, as_json) = (self.dir.clone(), self.json);
        let Verdict { changes, reasons, version } = match self.prepare() {
            Ok(verdict) => verdict,
            Err(error) => {
                output::print_error(format_args!("rsl go-back: {}: {error}", dir.display()));
                return ExitCode::from(2);
            }
        };
        let may_start = reasons.is_empty();
        if as_json {
            output::print_line(
                json!({ "ok": may_start, "changes": changes, "reasons": reasons, "version": version }),
            );
        } else {
            changes.iter().for_each(|change| output::print_line(format_args!("done: {change}")));
            reasons.iter().for_each(|why| output::print_line(format_args!("obstacle: {why}")));
            output::print_line(match version.filter(|_| may_start) {
                Some(version) => {
                    format!("the old program may start, if it supports protocol version {version}")
                }
                None => {
                    "the old program must not start (see docs/UPGRADING.md#the-way-back-is-closed)".to_owned()
                }
            });
        }
        if may_start { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn prepare(self) -> io::Result<Verdict> {
        let refuse = |reasons| Ok(Verdict { reasons, ..Verdict::default() });
        require_directory(&self.dir)?;
        let files = WorkingDir::open(&self.dir)?;
        if is_in_use(&files) {
            return refuse(vec!["the member still runs: stop it first".to_owned()]);
        }
        // The old program would vote at once, without the entries that this member has acknowledged.
        if files.logs.is_empty() && files.checkpoints.is_empty() {
            return refuse(vec![
                "there is no log here: name the member directory, which has the logs".to_owned(),
            ]);
        }
        let Args { dir, others, json } = self;
        let check =
            super::Args { dir, max_message_size_mb: ANY_MESSAGE_SIZE_MB, no_members: false, json, others };
        // Cutting a log would hide a damaged record at its end.
        let dangers = check.check()?.dangers;
        if !dangers.is_empty() {
            return refuse(dangers);
        }
        let plan = prepare_for_legacy(&check.dir)?;
        if !plan.problems.is_empty() {
            return refuse(plan.problems.iter().map(ToString::to_string).collect());
        }

        let report = check.check()?;
        let mut reasons = [report.no_way_back, report.dangers].concat();
        match report.missed {
            Missed::Unknown(why) if !check.others.offline => {
                reasons.push(format!("{why}; --offline skips this check"))
            }
            Missed::Nothing | Missed::Change(_) | Missed::Unknown(_) => {}
        }
        if report.start.is_none() && reasons.is_empty() {
            reasons.push("no replica can start here: `rsl verify` names the damage".to_owned());
        }
        Ok(Verdict { changes: plan.changes(), reasons, version: Some(report.version) })
    }
}
