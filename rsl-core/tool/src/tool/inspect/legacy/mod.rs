//! Predicts whether a legacy replica would start on a directory, fail to initialise, or crash.
//!
//! The rules of the restart are those of [`legacy_model::restart`]. This module reads the files for them,
//! with the reader of STOR-29 and the checks of STOR-37 and STOR-45, including their assertions. It never
//! writes.

mod checkpoint;

use std::io;

use legacy_model::restart::{Crash, Files, Kind, Loaded, Restart, Stop};
pub use legacy_model::restart::{LogRange, State};
use rsl_core::types::ProtocolVersion;
use rsl_core_protocol::format::{self, LEGACY_GUARD_FILE, RecordId, round_to_page};

use super::dir::WorkingDir;
use super::log::{Body, ChecksumState, Entry, Found, LogWalker, Record};
pub(crate) use checkpoint::is_host_directory;
use checkpoint::{Refusal, crashes_legacy, has_long_cookie, open_checkpoint};

/// The size in bytes of legacy's read buffer, used for every record that fits.
const READ_BUFFER: u64 = 10 << 20;
/// The outcome of starting a legacy replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It runs.
    Started,
    /// Its initialisation reports failure.
    InitFailed,
    /// An assertion or a memory fault ends the process.
    ProcessExits,
}

impl Outcome {
    /// `started`, `init_failed` or `process_exits`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Outcome::Started => "started",
            Outcome::InitFailed => "init_failed",
            Outcome::ProcessExits => "process_exits",
        }
    }
}

/// The predicted result of a legacy start.
#[derive(Clone, Debug)]
pub struct LegacyRestart {
    /// Whether the replica starts.
    pub outcome: Outcome,
    /// Why the start fails or crashes, and notable problems that it skips.
    pub notes: Vec<String>,
    /// The restored state. It is complete only if the replica starts.
    pub state: State,
}

/// A file that ends the start.
enum BadFile {
    Fails(String),
    Dies(String),
}

impl From<io::Error> for BadFile {
    fn from(error: io::Error) -> Self {
        BadFile::Fails(error.to_string())
    }
}

/// Simulates the start of a legacy replica on `dir`. `members_passed` says whether the caller
/// supplies a member set, which is the old API and the only option for versions 1 and 2.
///
/// # Errors
/// When a file cannot be read.
pub fn restart(dir: &WorkingDir, members_passed: bool) -> io::Result<LegacyRestart> {
    let mut reader = Reader { dir, is_reference_host: is_host_directory(dir)?, notes: Vec::new() };
    let mut restart = Restart::new(members_passed);
    let result = match dir.legacy_numbers() {
        Ok((checkpoints, logs)) => restart.run(&checkpoints, &logs, &mut reader),
        Err(name) if name == LEGACY_GUARD_FILE => {
            let why = format!("{name} keeps a legacy replica from starting; `rsl check-upgrade` says why");
            Err(BadFile::Fails(why).into())
        }
        Err(name) => Err(BadFile::Fails(format!("no number in the name {name}")).into()),
    };
    let outcome = match result {
        Ok(()) => Outcome::Started,
        Err(stop) => {
            let (outcome, why) = explain(stop);
            reader.notes.push(why);
            outcome
        }
    };
    Ok(LegacyRestart { outcome, notes: reader.notes, state: restart.state().clone() })
}

fn explain(stop: Stop<BadFile>) -> (Outcome, String) {
    let fails = |why| (Outcome::InitFailed, why);
    match stop {
        Stop::NoLog(next) => fails(format!("no log that starts at {next} or below")),
        Stop::NoCheckpoint(first) => fails(format!("no usable checkpoint, and the logs start at {first}")),
        Stop::NoMembers => fails("no member set in checkpoint or log, and the start gives none".into()),
        Stop::Files(BadFile::Fails(why)) => fails(why),
        Stop::Dies(Crash { why, .. }) | Stop::Files(BadFile::Dies(why)) => (Outcome::ProcessExits, why),
    }
}

struct Reader<'a> {
    dir: &'a WorkingDir,
    /// The application is the reference host, so it is known which states it accepts.
    is_reference_host: bool,
    notes: Vec<String>,
}

impl Files for Reader<'_> {
    type Error = BadFile;

    fn load(&mut self, number: u64) -> Result<Option<Loaded>, BadFile> {
        match open_checkpoint(&self.dir.checkpoint(number), self.is_reference_host) {
            Ok(loaded) => Ok(Some(loaded)),
            Err(Refusal::Refused(why)) => {
                self.notes.push(format!("{number}.codex skipped: {why}"));
                Ok(None)
            }
            Err(Refusal::Dies(why)) => Err(BadFile::Dies(format!("{number}.codex: {why}"))),
            Err(Refusal::Io(error)) => Err(error.into()),
        }
    }

    fn load_empty_state(&mut self) {}

    fn begin_log(&mut self, _: u64, _: bool) -> Result<(), BadFile> {
        Ok(())
    }

    fn replay(&mut self, log: u64, restart: &mut Restart) -> Result<(), BadFile> {
        let path = &self.dir.log(log);
        if path.is_dir() {
            return Err(BadFile::Fails(format!("{log}.log is a directory")));
        }
        if !path.exists() {
            // The number came from a non-canonical name. Legacy creates the canonical log, empty.
            self.notes.push(format!("{log}.log is created empty"));
            return Ok(());
        }
        let walker = LogWalker::open(path)?;
        let size = walker.size();
        let mut walker = walker.peekable();
        while let Some(entry) = walker.next() {
            let entry = entry?;
            let location = format!("{log}.log at {}", entry.offset);
            let record = match read_as_legacy(&entry, walker.peek(), size - entry.offset) {
                Reading::Record(record) => record,
                Reading::End(why) => {
                    self.notes.push(format!("{location}: {why}"));
                    return Ok(());
                }
                Reading::Fails(why) => return Err(BadFile::Fails(format!("{location}: {why}"))),
                Reading::Dies(why) => return Err(BadFile::Dies(format!("{location}: {why}"))),
            };
            // Legacy asserts that the record has the size that its decoded message implies.
            let (kind, implied_len) = match &record.body {
                Body::Decoded(format::Record::Vote(vote)) => (Kind::of_vote(vote), entry.len),
                Body::Decoded(prepare @ format::Record::Prepare(_)) => (Kind::Prepare, prepare.padded_len()),
                Body::Decoded(decision @ format::Record::Decision(_)) => {
                    (Kind::Decision, decision.padded_len())
                }
                // Of these the reader passes only a record that is too large to decode. It counts as an
                // ordinary vote.
                Body::NotListed | Body::WrongKind | Body::Malformed(_) => (Kind::Vote(None), entry.len),
            };
            restart
                .record(kind, record.raw.header.position(), entry.len, implied_len)
                .map_err(|crash| BadFile::Dies(format!("{location}: {}", crash.why)))?;
        }
        Ok(())
    }
}

/// What legacy's reader makes of an entry: a record, the end of the log, a failed start or a crash.
enum Reading<'a> {
    Record(&'a Record),
    End(String),
    Fails(String),
    Dies(String),
}

/// Applies the log reader of STOR-29 to one entry. `next` is the following entry, and `bytes_to_end` is the
/// number of bytes from this entry to the end of the file.
fn read_as_legacy<'a>(entry: &'a Entry, next: Option<&io::Result<Entry>>, bytes_to_end: u64) -> Reading<'a> {
    let rest_is_zero = match next {
        None => true,
        Some(Ok(next)) => next.to_end && matches!(next.found, Found::Zeros | Found::Fragment { zero: true }),
        Some(Err(_)) => false,
    };
    let why = entry.problem().unwrap_or_default();
    match &entry.found {
        Found::Record(record) if record.version > ProtocolVersion::V6.number() => {
            Reading::Fails(format!("a log entry of version {}, which legacy does not read", record.version))
        }
        Found::Record(record) => match (&record.body, record.checksum) {
            (Body::WrongKind, _) => Reading::Fails(why),
            (_, ChecksumState::Bad | ChecksumState::Zero) if rest_is_zero => Reading::End(why),
            (_, ChecksumState::Bad | ChecksumState::Zero) => Reading::Fails(why),
            (Body::Malformed(error), ChecksumState::Ok) if crashes_legacy(error) => Reading::Dies(why),
            (Body::Malformed(_), ChecksumState::Ok) => Reading::Fails(why),
            (Body::Decoded(format::Record::Vote(vote)), ChecksumState::Ok) if has_long_cookie(vote) => {
                Reading::Fails("a member set with a cookie that legacy does not read".into())
            }
            (Body::Decoded(_) | Body::NotListed, ChecksumState::Ok) => Reading::Record(record),
        },
        Found::Torn { raw, .. } if RecordId::of(raw.id).is_none() => Reading::Fails(why),
        // The length rounds up to zero in 32 bits, so legacy reads the rest of the file into its
        // default buffer.
        Found::Torn { raw, .. }
            if round_to_page(raw.length.into()) > u64::from(u32::MAX) && bytes_to_end > READ_BUFFER =>
        {
            Reading::Dies(format!("{why}; legacy reads past its buffer"))
        }
        Found::Torn { .. } => Reading::End(why),
        Found::Zeros if entry.to_end => Reading::End(why),
        Found::Zeros | Found::Garbage { .. } | Found::Fragment { .. } => Reading::Fails(why),
    }
}
