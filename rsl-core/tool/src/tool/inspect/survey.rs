//! Scans a file or a member directory once, reporting contents as it reads and collecting
//! problems.

use std::fs;
use std::io;
use std::path::Path;

use rsl_core::types::{Decree, ProtocolVersion};
use rsl_core_protocol::format::{DEFUNCT_FILE, IDENTITY_FILE, RecordId, TEMP_DIRECTORY, decode_defunct};
use rsl_core_storage::tools::journal_problem;
use rsl_core_storage::{CheckpointReader, IdentityAtStart, ToolDisk};

use super::checkpoint::{Checkpoint, CheckpointView};
use super::dir::{Kind, WorkingDir};
use super::identity;
use super::in_use::{InUse, directory_of};
use super::log::{Entry, Found, LogWalker};

/// The maximum number of problems kept. Further ones are only counted.
const MAX_PROBLEMS: usize = 1000;
const IN_USE: &str = "the directory is in use";

/// Receives what a survey finds, in order.
pub trait Show {
    /// Called at the start of a log.
    ///
    /// # Errors
    /// When writing the output fails. The same holds for every method.
    fn log(&mut self, name: &str, size: u64) -> io::Result<()>;
    /// Called for each entry of the current log.
    ///
    /// # Errors
    /// See [`Show::log`].
    fn entry(&mut self, entry: &Entry) -> io::Result<()>;
    /// Called at the end of a log.
    ///
    /// # Errors
    /// See [`Show::log`].
    fn log_end(&mut self) -> io::Result<()>;
    /// Called for each checkpoint.
    ///
    /// # Errors
    /// See [`Show::log`].
    fn checkpoint(&mut self, name: &str, view: &CheckpointView) -> io::Result<()>;
    /// Called for `defunct.txt`, with its contents and the configuration number that they encode.
    ///
    /// # Errors
    /// See [`Show::log`].
    fn defunct(&mut self, name: &str, bytes: &[u8], number: u32) -> io::Result<()>;
    /// Called with the names in the directory of temporary files.
    ///
    /// # Errors
    /// See [`Show::log`].
    fn temp(&mut self, name: &str, names: &[String]) -> io::Result<()>;
}

/// Shows nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShowNothing;

impl Show for ShowNothing {
    fn log(&mut self, _: &str, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn entry(&mut self, _: &Entry) -> io::Result<()> {
        Ok(())
    }
    fn log_end(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn checkpoint(&mut self, _: &str, _: &CheckpointView) -> io::Result<()> {
        Ok(())
    }
    fn defunct(&mut self, _: &str, _: &[u8], _: u32) -> io::Result<()> {
        Ok(())
    }
    fn temp(&mut self, _: &str, _: &[String]) -> io::Result<()> {
        Ok(())
    }
}

/// What is wrong with the files.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    /// One line per problem, with the file, the offset and a description.
    pub lines: Vec<String>,
    /// The number of further problems that were not kept.
    pub more: u64,
    /// What has not been checked, if a running member may be writing it. That is no problem by itself.
    pub in_use: Option<String>,
}

impl Problems {
    pub(crate) fn add(&mut self, line: String) {
        if self.lines.len() < MAX_PROBLEMS {
            self.lines.push(line);
        } else {
            self.more += 1;
        }
    }

    /// Whether nothing is wrong.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}

/// The kind of path that was surveyed.
#[derive(Clone, Debug)]
pub enum Surveyed {
    /// A single file.
    File,
    /// A member directory.
    Directory(WorkingDir),
}

/// Checks that `path` can be surveyed, so that a caller can fail before it writes any output.
///
/// # Errors
/// When `path` does not exist, or is neither a directory nor a replica's file.
pub fn check(path: &Path) -> io::Result<()> {
    if metadata_of(path)?.is_dir() { Ok(()) } else { kind_of(path).map(drop) }
}

/// Checks that `path` is a directory, for tools that need one.
///
/// # Errors
/// When `path` does not exist or is not a directory.
pub fn require_directory(path: &Path) -> io::Result<()> {
    if metadata_of(path)?.is_dir() {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::NotADirectory,
        "it is a file; the member directory of a replica is needed",
    ))
}

/// Returns the metadata of `path`, following links. The error points out a dangling link.
fn metadata_of(path: &Path) -> io::Result<fs::Metadata> {
    fs::metadata(path).map_err(|error| match fs::read_link(path) {
        _ if error.kind() != io::ErrorKind::NotFound => error,
        Ok(target) => {
            let text = format!("it is a link to {}, which does not exist", target.display());
            io::Error::new(error.kind(), text)
        }
        Err(_) => io::Error::new(error.kind(), "it does not exist"),
    })
}

fn kind_of(path: &Path) -> io::Result<Kind> {
    let named = Kind::of(path);
    // Only a regular file can be read twice.
    let found = if path.is_file() { kind_of_contents(path, named)? } else { None };
    found.or(named).ok_or_else(|| {
        let what = format!(
            "neither its name nor its contents are those of a log, a checkpoint or {DEFUNCT_FILE}. If it is one with a damaged \
             beginning, give it the ending .log or .codex to see the damage"
        );
        io::Error::new(io::ErrorKind::InvalidInput, what)
    })
}

/// Recognises a log or a checkpoint by its beginning, because a backup may have any name. `named` is the kind
/// that the name suggests, and decides where the contents are ambiguous.
fn kind_of_contents(path: &Path, named: Option<Kind>) -> io::Result<Option<Kind>> {
    let mut entries = LogWalker::open(path)?;
    let first = entries.next().transpose()?.map(|entry| entry.found);
    let Some(Found::Record(first_record)) = first else {
        // Fields of a version 3 header or later decode only in a checkpoint.
        let has_checkpoint_header = Checkpoint::open(path).is_ok_and(|found| found.fields.is_some());
        return Ok(if has_checkpoint_header { Some(Kind::Checkpoint) } else { None });
    };
    // From version 3 on, only a log begins with a record.
    let version = ProtocolVersion::from_number(first_record.version);
    if version.is_some_and(ProtocolVersion::has_configuration) {
        return Ok(Some(Kind::Log));
    }

    // A checkpoint of version 1 or 2 begins with a vote too. The application's state follows it, instead of
    // another record.
    let second = entries.next().transpose()?.map(|entry| entry.found);
    let has_state = matches!(second, Some(Found::Garbage { .. } | Found::Fragment { .. }));
    let likely_kind = if has_state && Checkpoint::open(path).is_ok() { Kind::Checkpoint } else { Kind::Log };
    Ok(Some(named.unwrap_or(likely_kind)))
}

/// The number in a name such as `12.codex`.
fn number_in(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

/// Whether a replica would read the file, and take its name for a decree. Elsewhere the number may be a date.
fn is_in_working_directory(path: &Path) -> bool {
    let parent = directory_of(path);
    WorkingDir::open(parent)
        .is_ok_and(|dir| !dir.logs.is_empty() || dir.temp.is_some() || parent.join(IDENTITY_FILE).exists())
}

/// Passes everything at `path` to `show`, and returns the problems found.
///
/// # Errors
/// When a file cannot be read or is not a replica's file, or writing the output fails.
pub fn survey(path: &Path, show: &mut dyn Show) -> io::Result<(Surveyed, Problems)> {
    survey_while(InUse::at(path), path, show)
}

/// Like [`survey`], for a caller that has looked whether `path` is in use.
pub(crate) fn survey_while(
    in_use: Option<InUse>,
    path: &Path,
    show: &mut dyn Show,
) -> io::Result<(Surveyed, Problems)> {
    let mut problems = Problems::default();
    if !metadata_of(path)?.is_dir() {
        let kind = kind_of(path)?;
        let decree = if is_in_working_directory(path) { number_in(path) } else { None };
        let is_newest =
            || WorkingDir::open(directory_of(path)).is_ok_and(|dir| dir.logs.last().copied() == decree);
        let writer = in_use.map(|in_use| Writer { in_use, is_newest: decree.is_some() && is_newest() });
        survey_file(kind, path, decree, writer, show, &mut problems)?;
        return Ok((Surveyed::File, problems));
    }

    let dir = WorkingDir::open(path)?;
    if let Some(line) = identity::damage(&IdentityAtStart::read(&ToolDisk::InPlace, path)) {
        problems.add(line);
    }
    if let Some(line) = rsl_core_storage::difference(&ToolDisk::InPlace, path) {
        problems.add(line);
    }
    if in_use.is_none()
        && let Some(line) = journal_problem(&ToolDisk::InPlace, path)
    {
        problems.add(line);
    }
    // The decree that the newest checkpoint and the logs so far reach. Unknown after a log that was not read.
    let checkpointed = dir.checkpoints.last().copied().unwrap_or(0);
    let mut reached = Some(checkpointed);
    for (kind, file) in dir.files() {
        let name = file.file_name().unwrap_or_default().display();
        let decree = number_in(&file);
        // For a directory at rest, the prediction of its start finds such a gap.
        if in_use.is_some()
            && kind == Kind::Log
            && let Some((last, first)) = reached.take().zip(decree)
            && first.saturating_sub(1) > last
        {
            problems.add(format!("{name}: the decrees {} to {} are missing before it", last + 1, first - 1));
        }

        let writer = in_use.map(|in_use| Writer { in_use, is_newest: dir.logs.last().copied() == decree });
        let known_problems = (problems.lines.len(), problems.more);
        // An unreadable file must not stop the survey of the others.
        let surveyed = match fs::File::open(&file) {
            Ok(_) => survey_file(kind, &file, decree, writer, show, &mut problems),
            Err(error) => {
                problems.add(format!("{name}: {error}"));
                Ok(None)
            }
        };
        if in_use.is_some() && fs::symlink_metadata(&file).is_err() {
            // The member has deleted it meanwhile, so a newer checkpoint exists.
            problems.lines.truncate(known_problems.0);
            problems.more = known_problems.1;
        } else if let Some(highest) = surveyed? {
            reached = Some(highest.max(checkpointed));
        }
    }
    if let Some(names) = &dir.temp {
        show.temp(&format!("{TEMP_DIRECTORY}/"), names)?;
    }
    if in_use.is_some() {
        let note = problems.in_use.get_or_insert_with(|| IN_USE.to_owned());
        note.push_str(". No start is predicted, and no journal is checked: stop the member for that");
    }
    Ok((Surveyed::Directory(dir), problems))
}

/// The running member that a file belongs to.
#[derive(Clone, Copy)]
struct Writer {
    in_use: InUse,
    /// If the file is a log, whether the member appends to it.
    is_newest: bool,
}

/// Returns the highest decree of the log's intact votes, or the one before its name if it has none. The log
/// that a member appends to ends at its first incomplete record beyond what is known to be durable.
fn survey_log(
    path: &Path,
    name: &str,
    writer: Option<Writer>,
    show: &mut dyn Show,
    problems: &mut Problems,
) -> io::Result<u64> {
    let first = number_in(path).unwrap_or(0);
    let appender = writer.filter(|writer| writer.is_newest);
    let mut highest = first.saturating_sub(1);
    let mut end = 0;
    let walker = LogWalker::open(path)?;
    show.log(name, walker.size())?;
    for entry in walker {
        let entry = match entry {
            // A member cuts off the zeroes of a log when it begins the next one.
            Err(error) if writer.is_some() && error.kind() == io::ErrorKind::UnexpectedEof => break,
            entry => entry?,
        };
        if let Some(problem) = entry.problem() {
            if appender.is_some_and(|appender| !appender.in_use.is_durable_after(first, highest)) {
                break;
            }
            if is_damage(&entry) {
                problems.add(format!("{name} at {}: {problem}", entry.offset));
            }
        } else if let Found::Record(record) = &entry.found
            && RecordId::of(record.raw.id) == Some(RecordId::Vote)
        {
            highest = highest.max(record.raw.header.decree.0);
        }
        show.entry(&entry)?;
        end = entry.end();
    }
    if appender.is_some() {
        problems.in_use = Some(format!("{IN_USE}, so {name} is not checked beyond offset {end}"));
    }
    show.log_end()?;
    Ok(highest)
}

/// `decree` is the one that a checkpoint must have. For a log, returns the result of [`survey_log`].
fn survey_file(
    kind: Kind,
    path: &Path,
    decree: Option<u64>,
    writer: Option<Writer>,
    show: &mut dyn Show,
    problems: &mut Problems,
) -> io::Result<Option<u64>> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    match kind {
        Kind::Log => return survey_log(path, &name, writer, show, problems).map(Some),
        Kind::Checkpoint => {
            let mut view = CheckpointView::read(path, decree)?;
            // A checkpoint that a replica would skip counts as damaged, even if every field is
            // readable.
            let opened_as_replica = CheckpointReader::open(&ToolDisk::InPlace, path)
                .and_then(|reader| decree.map_or(Ok(()), |decree| reader.expect_decree(Decree(decree))));
            if let Err(error) = opened_as_replica
                && view.problems.is_empty()
            {
                view.problems.push(error.to_string());
            }
            for problem in &view.problems {
                problems.add(format!("{name}: {problem}"));
            }
            show.checkpoint(&name, &view)?;
        }
        Kind::Defunct => {
            let bytes = fs::read(path)?;
            if bytes.len() != 4 {
                problems.add(format!("{name}: {} bytes where there should be 4", bytes.len()));
            }
            show.defunct(&name, &bytes, decode_defunct(&bytes))?;
        }
    }
    Ok(None)
}

/// Whether a problem with this entry counts as damage. Zero pages at the end do not: they are
/// preallocated space.
fn is_damage(entry: &Entry) -> bool {
    let is_preallocated = matches!(entry.found, Found::Zeros) && entry.to_end;
    !is_preallocated
}
