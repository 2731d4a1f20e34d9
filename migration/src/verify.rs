//! `rsl verify`: checks a file or a working directory, including every checksum. Silent on success.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use rsl_core::storage::{IdentityAtStart, Note, OsDisk};
use serde_json::json;

use crate::inspect::identity;
use crate::inspect::restart::{Members, plan_start, refusal};
use crate::inspect::survey::{ShowNothing, Surveyed, survey};
use crate::inspect::write_problems;
use crate::output;

/// Check a log, a checkpoint, defunct.txt or a whole working directory, block checksums included.
///
/// Prints nothing if everything is intact. Exit code 0: intact; 1: damaged, or a replica would not start on the
/// directory, or it contains no replica files, with one line for each problem; 2: cannot be read.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A log or a checkpoint under any name, defunct.txt, or a working directory.
    path: PathBuf,
    /// One JSON value instead of text.
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Runs the check. The exit code says whether something is wrong.
    #[must_use]
    pub fn run(self) -> ExitCode {
        match self.check(&mut output::Lines(output::Stdout)) {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::from(1),
            Err(error) => {
                output::print_error(format_args!("rsl verify: {}: {error}", self.path.display()));
                ExitCode::from(2)
            }
        }
    }

    fn check(&self, out: &mut impl Write) -> io::Result<bool> {
        let (surveyed, mut problems) = survey(&self.path, &mut ShowNothing)?;
        let mut identity = None;
        if let Surveyed::Directory(dir) = &surveyed {
            identity = Some(identity::to_json(&IdentityAtStart::read(&OsDisk, &dir.path)));
            let start = plan_start(dir, &Members::Assumed)?;
            for note in &start.notes {
                // A file can be valid by itself and still contradict the others.
                if let Note::CheckpointSkipped { decree, reason, .. } = note {
                    let line = format!("{decree}.codex: {reason}");
                    if !problems.lines.iter().any(|known| known.starts_with(&format!("{decree}.codex: "))) {
                        problems.lines.push(line);
                    }
                }
            }
            problems.lines.extend(refusal(dir, &start));
        }
        if self.json {
            let mut value =
                json!({ "ok": problems.is_empty(), "problems": problems.lines, "more": problems.more });
            if let Some(identity) = identity {
                value["identity"] = identity;
            }
            writeln!(out, "{value}")?;
        } else {
            write_problems(&problems, out)?;
        }
        Ok(problems.is_empty())
    }
}
