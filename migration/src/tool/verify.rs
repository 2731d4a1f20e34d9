//! `rsl verify`: checks a file or a member directory, including every checksum.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rsl_core::storage::tools::is_unchecked;
use rsl_core::storage::{CheckpointReader, IdentityAtStart, Note, ToolDisk};
use serde_json::json;

use crate::common::output;
use crate::tool::inspect::restart::{Members, VOUCH, plan_start, refusal, shortfall};
use crate::tool::inspect::survey::{ShowNothing, Surveyed, survey};
use crate::tool::inspect::{identity, store, write_problems};

/// Check a log, a checkpoint, defunct.txt or a whole member directory, block checksums included.
///
/// Prints nothing if everything is intact, except a note for an unchecked backup, and for a directory whose
/// state is on disk: its store is not checked.
/// Exit code 0: intact; 1: damaged, or a replica would not start or not vote on the directory, or it contains
/// no replica files, or the file only points to a state on disk and so is no backup, with one line for each
/// problem; 2: cannot be read.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A log or a checkpoint under any name, defunct.txt, or a member directory.
    path: PathBuf,
    /// One JSON value instead of text.
    #[arg(long)]
    json: bool,
}

/// What to tell the operator about a file of `rsl backup --unchecked`. `None` for any other file.
pub(crate) fn unchecked_note(path: &Path) -> Option<&'static str> {
    let file = CheckpointReader::open(&ToolDisk::InPlace, path).ok()?;
    is_unchecked(file.header()).then_some(
        "this backup is unchecked: it has the state of one member, which may be wrong or out of date",
    )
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
        let pointer;
        if let Surveyed::Directory(dir) = &surveyed {
            identity = Some(identity::to_json(&IdentityAtStart::read(&ToolDisk::InPlace, &dir.path)));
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
            let shortfall = if start.outcome.is_ok() { shortfall(dir)? } else { None };
            problems.lines.extend(shortfall.map(|note| format!("{note}. {VOUCH}")));
            pointer = start.outcome.as_ref().ok().and_then(|start| store::needed_by(&dir.path, start));
        } else {
            pointer = store::pointer_in(&self.path);
            // Whoever checks a single checkpoint is about to rely on it, and `rsl restore` refuses this one.
            problems.lines.extend(pointer.map(|position| {
                format!(
                    "{}: it holds no state and is no backup. It only points to a state on disk, at {position}. Keep the store, \
                     and take a backup with `rsl backup`",
                    self.path.file_name().unwrap_or_default().display()
                )
            }));
        }
        let unchecked = unchecked_note(&self.path);
        if self.json {
            let mut value =
                json!({ "ok": problems.is_empty(), "problems": problems.lines, "more": problems.more });
            if let Some(identity) = identity {
                value["identity"] = identity;
            }
            if let Some(position) = pointer {
                value["store"] = store::to_json(position);
            }
            if unchecked.is_some() {
                value["unchecked"] = true.into();
            }
            writeln!(out, "{value}")?;
        } else {
            if let (Surveyed::Directory(_), Some(position)) = (&surveyed, pointer) {
                writeln!(
                    out,
                    "note: the checkpoint only points to a state on disk, at {position}. The store is not checked, and the \
                     directory is no backup without it"
                )?;
            }
            if let Some(note) = unchecked {
                writeln!(out, "note: {note}")?;
            }
            write_problems(&problems, out)?;
        }
        Ok(problems.is_empty())
    }
}
