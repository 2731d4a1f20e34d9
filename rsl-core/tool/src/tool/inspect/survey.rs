//! Scans a file or a member directory once, reporting contents as it reads and collecting
//! problems.

use std::fs;
use std::io;
use std::path::Path;

use rsl_core::types::{Decree, ProtocolVersion};
use rsl_core_protocol::format::{DEFUNCT_FILE, IDENTITY_FILE, TEMP_DIRECTORY, decode_defunct};
use rsl_core_storage::tools::journal_problem;
use rsl_core_storage::{CheckpointReader, IdentityAtStart, ToolDisk};

use super::checkpoint::{Checkpoint, CheckpointView};
use super::dir::{Kind, WorkingDir};
use super::identity;
use super::log::{Entry, Found, LogWalker};

/// The maximum number of problems kept. Further ones are only counted.
const MAX_PROBLEMS: usize = 1000;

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
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    WorkingDir::open(parent)
        .is_ok_and(|dir| !dir.logs.is_empty() || dir.temp.is_some() || parent.join(IDENTITY_FILE).exists())
}

/// Passes everything at `path` to `show`, and returns the problems found.
///
/// # Errors
/// When a file cannot be read or is not a replica's file, or writing the output fails.
pub fn survey(path: &Path, show: &mut dyn Show) -> io::Result<(Surveyed, Problems)> {
    let mut problems = Problems::default();
    if metadata_of(path)?.is_dir() {
        let dir = WorkingDir::open(path)?;
        if let Some(line) = identity::damage(&IdentityAtStart::read(&ToolDisk::InPlace, path)) {
            problems.add(line);
        }
        if let Some(line) = rsl_core_storage::difference(&ToolDisk::InPlace, path) {
            problems.add(line);
        }
        if let Some(line) = journal_problem(&ToolDisk::InPlace, path) {
            problems.add(line);
        }
        for (kind, file) in dir.files() {
            // An unreadable file must not stop the survey of the others.
            match fs::File::open(&file) {
                Ok(_) => survey_file(kind, &file, number_in(&file), show, &mut problems)?,
                Err(error) => {
                    let name = file.file_name().unwrap_or_default().display();
                    problems.add(format!("{name}: {error}"));
                }
            }
        }
        if let Some(names) = &dir.temp {
            show.temp(&format!("{TEMP_DIRECTORY}/"), names)?;
        }
        return Ok((Surveyed::Directory(dir), problems));
    }
    let kind = kind_of(path)?;
    let decree = if is_in_working_directory(path) { number_in(path) } else { None };
    survey_file(kind, path, decree, show, &mut problems)?;
    Ok((Surveyed::File, problems))
}

/// `decree` is the one that a checkpoint must have.
fn survey_file(
    kind: Kind,
    path: &Path,
    decree: Option<u64>,
    show: &mut dyn Show,
    problems: &mut Problems,
) -> io::Result<()> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    match kind {
        Kind::Log => {
            let walker = LogWalker::open(path)?;
            show.log(&name, walker.size())?;
            for entry in walker {
                let entry = entry?;
                show.entry(&entry)?;
                if is_damage(&entry)
                    && let Some(problem) = entry.problem()
                {
                    problems.add(format!("{name} at {}: {problem}", entry.offset));
                }
            }
            show.log_end()
        }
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
            show.checkpoint(&name, &view)
        }
        Kind::Defunct => {
            let bytes = fs::read(path)?;
            if bytes.len() != 4 {
                problems.add(format!("{name}: {} bytes where there should be 4", bytes.len()));
            }
            show.defunct(&name, &bytes, decode_defunct(&bytes))
        }
    }
}

/// Whether a problem with this entry counts as damage. Zero pages at the end do not: they are
/// preallocated space.
fn is_damage(entry: &Entry) -> bool {
    let is_preallocated = matches!(entry.found, Found::Zeros) && entry.to_end;
    !is_preallocated
}
