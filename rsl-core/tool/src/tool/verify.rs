//! `rsl verify`: checks a file or a member directory, including every checksum.

use std::io::{self, Write};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::Builder;

use rsl_core_storage::tools::is_unchecked;
use rsl_core_storage::{CheckpointReader, IdentityAtStart, Note, Plan, StoredPosition, ToolDisk};
use serde_json::json;

use crate::common::output;
use crate::tool::archive;
use crate::tool::inspect::dir::WorkingDir;
use crate::tool::inspect::in_use::InUse;
use crate::tool::inspect::restart::{Members, VOUCH, plan_start, refusal, shortfall};
use crate::tool::inspect::survey::{Problems, ShowNothing, Surveyed, survey_while};
use crate::tool::inspect::{identity, store, write_problems};

/// Check a log, a checkpoint, defunct.txt, a member directory or an archive, block checksums included.
///
/// Prints nothing if everything is intact, except a note for an unchecked backup, and for a directory whose
/// state is on disk: its store is not checked. The gaps of an archive are listed, but are no damage.
/// Exit code 0: intact; 1: damaged, or a replica would not start or not vote on the directory, or it contains
/// no replica files, or the file only points to a state on disk and so is no backup, with one line for each
/// problem; 2: cannot be read.
///
/// While a member runs on the directory, its newest log is checked up to the record that may be being
/// written. A note says so. Its journal is not checked, nor whether it would start and vote.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A log or a checkpoint under any name, defunct.txt, a member directory, or an archive.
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

/// What a replica would make of a directory, and the loss of data after which it would not vote.
type Prediction = (Plan, Option<Note>);

/// Each of the two replays, like the survey, reads all logs. So they run beside each other and beside
/// `survey`, and share what the first of them has read from the disk.
fn predict_beside<T>(path: &Path, survey: impl FnOnce() -> io::Result<T>) -> io::Result<(T, Prediction)> {
    std::thread::scope(|scope| {
        let plan =
            Builder::new().spawn_scoped(scope, || plan_start(&WorkingDir::open(path)?, &Members::Assumed))?;
        let loss = Builder::new().spawn_scoped(scope, || shortfall(&WorkingDir::open(path)?))?;
        let surveyed = survey()?;
        let plan = plan.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        let loss = loss.join().unwrap_or_else(|panic| resume_unwind(panic));
        // A directory on which no replica starts has that problem, whatever else cannot be read.
        let loss = if plan.outcome.is_ok() { loss? } else { None };
        Ok((surveyed, (plan, loss)))
    })
}

/// Adds the reasons why a replica would not start, or not vote, on this directory. If its checkpoint only
/// points to a state on disk, returns the position that the store needs.
fn check_start(
    dir: &WorkingDir,
    (plan, loss): Prediction,
    problems: &mut Problems,
) -> Option<StoredPosition> {
    for note in &plan.notes {
        // A file can be valid by itself and still contradict the others.
        if let Note::CheckpointSkipped { decree, reason, .. } = note {
            let prefix = format!("{decree}.codex: ");
            let is_reported = problems.lines.iter().any(|line| line.starts_with(&prefix));
            if !is_reported {
                problems.lines.push(format!("{prefix}{reason}"));
            }
        }
    }
    if let Some(why) = refusal(dir, &plan) {
        problems.lines.push(why);
    }

    problems.lines.extend(loss.map(|note| format!("{note}. {VOUCH}")));
    store::needed_by(&dir.path, plan.outcome.as_ref().ok()?)
}

/// Adds a problem if this file is a checkpoint that only points to a state on disk, and returns the position
/// of that state. Whoever checks a single checkpoint is about to rely on it, and `rsl restore` refuses such a
/// one.
fn check_holds_state(file: &Path, problems: &mut Problems) -> Option<StoredPosition> {
    let position = store::pointer_in(file)?;
    problems.lines.push(format!(
        "{}: it holds no state and is no backup. It only points to a state on disk, at {position}. Keep the store, \
         and take a backup with `rsl backup`",
        file.file_name().unwrap_or_default().display()
    ));
    Some(position)
}

impl Args {
    /// Runs the check. The exit code says whether something is wrong.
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

    /// Writes the result to `out`, and returns whether everything is intact.
    fn check(&self, out: &mut impl Write) -> io::Result<bool> {
        if archive::is_archive(&self.path) {
            return archive::verify(&self.path, self.json, out);
        }
        let in_use = InUse::at(&self.path);
        let survey = || survey_while(in_use, &self.path, &mut ShowNothing);
        let ((surveyed, mut problems), prediction) = if self.path.is_dir() && in_use.is_none() {
            predict_beside(&self.path, survey).map(|(surveyed, prediction)| (surveyed, Some(prediction)))?
        } else {
            (survey()?, None)
        };
        let mut identity = None;
        let store_position = if let Surveyed::Directory(dir) = &surveyed {
            identity = Some(identity::to_json(&IdentityAtStart::read(&ToolDisk::InPlace, &dir.path)));
            if let Some(prediction) = prediction {
                check_start(dir, prediction, &mut problems)
            } else {
                problems.lines.extend(dir.without_history());
                dir.checkpoints.last().and_then(|decree| store::pointer_in(&dir.checkpoint(*decree)))
            }
        } else {
            check_holds_state(&self.path, &mut problems)
        };
        let unchecked = unchecked_note(&self.path);

        if self.json {
            let mut value =
                json!({ "ok": problems.is_empty(), "problems": problems.lines, "more": problems.more });
            if let Some(identity) = identity {
                value["identity"] = identity;
            }
            if let Some(position) = store_position {
                value["store"] = store::to_json(position);
            }
            if problems.in_use.is_some() {
                value["inUse"] = true.into();
            }
            if unchecked.is_some() {
                value["unchecked"] = true.into();
            }
            writeln!(out, "{value}")?;
        } else {
            if let (Surveyed::Directory(_), Some(position)) = (&surveyed, store_position) {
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
